# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-backups
  namespace: annals
spec:
  groups:
    - name: annals-backups
      rules:
      - expr: group by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster="annals/annals"})
          * 7200
        record: cluster:annals_backup_age_seconds:limit
      - expr: group by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster="annals/annals"})
          * 691200
        record: cluster:annals_full_backup_age_seconds:limit
      - alert: AnnalsBackupMissing
        annotations:
          description: The cluster has no record of a full backup. If its disks are lost,
            its events cannot be restored.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsBackupMissing.md
          summary: Cluster {{ $labels.cluster }} has no backup
        expr: max by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster="annals/annals",kind="full"})
          == 0
        for: 1h
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsBackupOverdue
        annotations:
          description: The latest backup was completed {{ $value | humanizeDuration }}
            ago. A restore would lose all events since then.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsBackupOverdue.md
          summary: The latest backup of cluster {{ $labels.cluster }} is too old
        expr: |
          time() - (max by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster="annals/annals"}) > 0)
          > cluster:annals_backup_age_seconds:limit{cluster="annals/annals"}
        for: 5m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsFullBackupOverdue
        annotations:
          description: The latest full backup was completed {{ $value | humanizeDuration
            }} ago. A restore depends on every incremental backup since then.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFullBackupOverdue.md
          summary: The latest full backup of cluster {{ $labels.cluster }} is too old
        expr: |
          time() - (max by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster="annals/annals",kind="full"}) > 0)
          > cluster:annals_full_backup_age_seconds:limit{cluster="annals/annals"}
        for: 5m
        labels:
          namespace: annals
          severity: warning
