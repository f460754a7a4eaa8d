# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
#
# High availability without TLS: three nodes on three machines, in a private network.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [resources.yaml]
