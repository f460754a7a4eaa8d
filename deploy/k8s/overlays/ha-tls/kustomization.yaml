# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
#
# Three nodes on three machines, with TLS, authentication, metrics and alerts. Requires cert-manager,
# the Prometheus operator, and the Secret annals-admin with the initial password in the key `password`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [resources.yaml]
