# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
#
# Restores a backup into the volume of annals-0, before the cluster is started. The Secret
# annals-backup has the backup's location (BACKUP_TO) and the keys for it (AWS_…).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [resources.yaml]
