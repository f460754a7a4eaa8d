# A backup every Sunday. The Secret annals-backup has
# BACKUP_TO (s3://BUCKET/PREFIX), the keys for it (AWS_…) and, with TLS, ANNALS_URL for a member of $ops.
backup:
  enabled: true
  existingSecret: annals-backup
  account: { create: false }
