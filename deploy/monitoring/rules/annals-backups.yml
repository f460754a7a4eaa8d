# Alerts about backups and the archive.
# Every node reads the time of the last backup from the log, so it survives restarts and leader changes.
# A node that is still catching up reports an earlier time or 0, so the rules take the maximum.
# Each alert has a runbook in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-backups
    rules:
      # The maximum age of the latest backup in seconds. The Helm chart replaces it with its value.
      - record: cluster:annals_backup_age_seconds:limit
        expr: group by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster=~".*"}) * 8 * 86400

      - alert: AnnalsArchiveLag
        expr: max by (cluster, job) (annals_archive_lag_seconds{cluster=~".*"}) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The archive of cluster {{ $labels.cluster }} is behind"
          description: >-
            A restore from the archive would lose the events of the last {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsArchiveLag.md

      - alert: AnnalsArchiveUnreadable
        expr: increase(annals_archive_read_failures_total{cluster=~".*"}[3m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} of cluster {{ $labels.cluster }} cannot read the archive"
          description: >-
            Reads of evicted events fail on this node. Appends and reads of newer events are not affected.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsArchiveUnreadable.md

      - alert: AnnalsBackupMissing
        expr: max by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster=~".*"}) == 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no backup"
          description: >-
            The cluster has no record of a backup. Neither replication nor the archive protects against a wrong erasure.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsBackupMissing.md

      - alert: AnnalsBackupOverdue
        expr: |
          time() - (max by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster=~".*"}) > 0)
          > cluster:annals_backup_age_seconds:limit{cluster=~".*"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The latest backup of cluster {{ $labels.cluster }} is too old"
          description: >-
            The latest backup was completed {{ $value | humanizeDuration }} ago. A restore from it would lose all events since then.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsBackupOverdue.md
