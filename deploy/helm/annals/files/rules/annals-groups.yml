# Consumer groups (persistent subscriptions).
# Only the leader reports these series. The rules drop `instance`, so that an alert survives a leader change.
# Each alert has a runbook in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-groups
    rules:
      - alert: AnnalsGroupLag
        expr: |
          max by (cluster, job, source, group) (annals_group_lag_events{cluster=~".*"}) > 1000
          and max by (cluster, job, source, group) (deriv(annals_group_lag_events{cluster=~".*"}[15m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} on {{ $labels.source }} has high consumer lag"
          description: >-
            {{ $value | humanize }} events have not been processed yet, and the lag is growing.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGroupLag.md

      - alert: AnnalsGroupParked
        expr: max by (cluster, job, source, group) (annals_group_parked{cluster=~".*"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} on {{ $labels.source }} has parked (dead-lettered) messages"
          description: >-
            Its consumers failed to process {{ $value | humanize }} messages. Replay or drop them.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGroupParked.md

      - alert: AnnalsGroupOldestParked
        expr: max by (cluster, job, source, group) (annals_group_oldest_parked_seconds{cluster=~".*"}) > 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} on {{ $labels.source }} has old parked (dead-lettered) messages"
          description: >-
            The oldest message has been parked for {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGroupOldestParked.md

      - alert: AnnalsGroupWithoutConsumers
        expr: |
          max by (cluster, job, source, group) (annals_group_consumers{cluster=~".*"}) == 0
          and max by (cluster, job, source, group) (annals_group_lag_events{cluster=~".*"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} on {{ $labels.source }} has no consumers"
          description: >-
            Events are pending, but no consumer is connected.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGroupWithoutConsumers.md
