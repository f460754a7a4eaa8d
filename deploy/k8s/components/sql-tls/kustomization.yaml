# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
#
# Two pods of annals-sql behind the Service annals-sql. It restarts the voters, which need that address.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [resources.yaml]
patches: [{ path: patches.yaml }]
