# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
#
# Two connector workers. The Secret annals-connector is their environment. With TLS, it has ANNALS_URL
# for a member of $connectors. Definitions can use the keys of annals-connector-files as files.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [resources.yaml]
