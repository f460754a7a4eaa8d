# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
#
# A backup every Sunday. The Secret annals-backup has
# BACKUP_TO (s3://BUCKET/PREFIX), the keys for it (AWS_…) and, with TLS, ANNALS_URL for a member of $ops.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [resources.yaml]
