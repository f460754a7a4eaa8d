# Projections.
# Only the node that runs a projection reports it. The rules drop `instance`, so that an alert survives a move.
# Each alert has a runbook in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-projections
    rules:
      - alert: AnnalsProjectionFaulted
        expr: max by (cluster, job, projection) (annals_projection_faulted{cluster=~".*"}) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Projection {{ $labels.projection }} is faulted"
          description: >-
            Its script cannot process an event. Its state becomes increasingly stale until the script is fixed.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionFaulted.md

      - alert: AnnalsProjectionLag
        expr: |
          max by (cluster, job, projection) (annals_projection_lag_positions{cluster=~".*"}) > 10000
          and max by (cluster, job, projection) (deriv(annals_projection_lag_positions{cluster=~".*"}[15m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Projection {{ $labels.projection }} has high lag"
          description: >-
            It lags by {{ $value | humanize }} log positions, and the lag is growing.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionLag.md

      - alert: AnnalsProjectionPartitionsFailed
        expr: max by (cluster, job, projection) (annals_projection_failed_partitions{cluster=~".*"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Projection {{ $labels.projection }} has failed partitions"
          description: >-
            Its script cannot process an event in {{ $value }} partitions. The other partitions continue.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionPartitionsFailed.md

      - alert: AnnalsProjectionEngineKilled
        expr: max by (cluster, job, projection) (increase(annals_projection_engines_killed_total{cluster=~".*"}[15m])) > 2
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The engine of projection {{ $labels.projection }} is exiting repeatedly"
          description: >-
            The process that runs its script has exited more than twice in 15 minutes.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionEngineKilled.md
