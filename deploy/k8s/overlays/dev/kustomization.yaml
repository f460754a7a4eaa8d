# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
#
# A single node for development, on any Kubernetes cluster, without TLS.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [resources.yaml]
