# Restores a backup into the volume of annals-0, before the cluster is started. The Secret
# annals-backup has the backup's location (BACKUP_TO) and the keys for it (AWS_…).
bootstrap: false
restore: { enabled: true, existingSecret: annals-backup }
