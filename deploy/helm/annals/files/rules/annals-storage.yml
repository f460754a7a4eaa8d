# Alerts about disks and the data on them.
# Each alert has a runbook in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-storage
    rules:
      - alert: AnnalsCorruptionDetected
        # A node may exit when it finds corruption. The alert must outlast its series.
        expr: |
          max_over_time(annals_checksum_failures_total{cluster=~".*"}[15m]) > 0
          or max_over_time(annals_rocksdb_background_errors{cluster=~".*"}[15m]) > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has detected corrupt data"
          description: >-
            A checksum does not match, a key is missing, or RocksDB reports an error. In a cluster, the other nodes have intact copies.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCorruptionDetected.md

      - alert: AnnalsFsyncSlow
        expr: instance:annals_log_fsync_duration_seconds:p99_5m{cluster=~".*"} > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow"
          description: >-
            The p99 fsync latency of its log is {{ $value | humanizeDuration }}. If a majority of the voters has slow disks, appends are slow.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFsyncSlow.md

      - alert: AnnalsFsyncSlow
        expr: instance:annals_log_fsync_duration_seconds:p99_5m{cluster=~".*"} > 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is very slow"
          description: >-
            The p99 fsync latency of its log is {{ $value | humanizeDuration }}. If a majority of the voters has disks this slow, appends time out.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFsyncSlow.md

      - alert: AnnalsDiskFilling
        # With less than the reserve free, appends are rejected. The first line is the value that the alert shows.
        expr: |
          annals_disk_free_bytes{cluster=~".*"} and (
            (
              predict_linear(annals_disk_free_bytes{cluster=~".*"}[6h], 24 * 3600) < annals_disk_reserve_bytes{cluster=~".*"}
              and instance:annals_disk_free:ratio{cluster=~".*"} < 0.4
            )
            or annals_disk_free_bytes{cluster=~".*"} < annals_disk_reserve_bytes{cluster=~".*"} + 0.15 * annals_disk_total_bytes{cluster=~".*"}
          )
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is filling up"
          description: >-
            {{ $value | humanize1024 }}B are free. Either appends will be rejected within a day at the current rate, or less than 15 % of the disk is free in addition to the reserve.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsDiskFilling.md

      - alert: AnnalsDiskFilling
        expr: |
          annals_disk_free_bytes{cluster=~".*"} and (
            (
              predict_linear(annals_disk_free_bytes{cluster=~".*"}[30m], 3600) < annals_disk_reserve_bytes{cluster=~".*"}
              and instance:annals_disk_free:ratio{cluster=~".*"} < 0.4
            )
            or annals_disk_free_bytes{cluster=~".*"} < 1.5 * annals_disk_reserve_bytes{cluster=~".*"}
            or instance:annals_disk_free:ratio{cluster=~".*"} < 0.05
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: >-
            {{ $value | humanize1024 }}B are free. Either appends will be rejected within an hour at the current rate, or little more than the reserve is free.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsDiskFilling.md

      - alert: AnnalsDiskFull
        expr: annals_disk_free_bytes{cluster=~".*"} < annals_disk_reserve_bytes{cluster=~".*"}
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is rejecting appends because its disk is nearly full"
          description: >-
            {{ $value | humanize1024 }}B are free, less than `disk_reserve_bytes`. Appends are rejected while this node is the leader.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsDiskFull.md

      - alert: AnnalsWriteStall
        expr: rate(annals_rocksdb_write_stall_seconds_total{cluster=~".*"}[5m]) > 0.01 or annals_rocksdb_write_stopped{cluster=~".*"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has RocksDB write stalls"
          description: >-
            RocksDB is throttling writes because compaction cannot keep up. The node is falling behind.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsWriteStall.md

      - alert: AnnalsScavengeOverdue
        expr: time() - (max by (cluster, job) (annals_scavenge_last_success_timestamp_seconds{cluster=~".*"}) > 0) > 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} has not been scavenged for two weeks"
          description: >-
            The last complete scavenge was {{ $value | humanizeDuration }} ago. Deleted and expired events still use disk space.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsScavengeOverdue.md

      - alert: AnnalsScavengeStuck
        expr: |
          max by (cluster, job) (annals_scavenge_running{cluster=~".*"}) == 1
          and max by (cluster, job) (changes(annals_scavenge_position{cluster=~".*"}[30m])) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A scavenge of cluster {{ $labels.cluster }} is not making progress"
          description: >-
            A scavenge is running, but has not examined any event for 30 minutes.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsScavengeStuck.md

      - alert: AnnalsTimersLate
        expr: max by (cluster, job) (annals_timer_lag_seconds{cluster=~".*"}) > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Timers of cluster {{ $labels.cluster }} are late"
          description: >-
            A timer has been due for {{ $value | humanizeDuration }} without firing.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsTimersLate.md

      - alert: AnnalsWorkSuspended
        expr: max by (cluster, job, kind) (annals_work_suspended{cluster=~".*"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.cluster }} has suspended work of the kind {{ $labels.kind }}"
          description: >-
            The work has crashed a node or failed repeatedly. It does not continue until an operator retries it.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsWorkSuspended.md

      - alert: AnnalsWorkPaused
        expr: annals_work_paused{cluster=~".*"} == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} runs no erasures, scavenges, projections, groups or timers"
          description: >-
            The node has been running with the option pause_work for an hour.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsWorkPaused.md
