# Projections.
# Each alert has a page in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-projections
    rules:
      - alert: AnnalsProjectionFaulted
        expr: annals_projection_faulted == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Projection {{ $labels.projection }} stands still"
          description: >-
            Its script cannot fold an event. What it keeps grows older until somebody changes the script.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionFaulted.md

      - alert: AnnalsProjectionLag
        expr: |
          annals_projection_lag_positions > 10000
          and deriv(annals_projection_lag_positions[15m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Projection {{ $labels.projection }} falls behind"
          description: >-
            It has still to go through {{ $value | humanize }} positions of the log, and their number grows.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionLag.md

      - alert: AnnalsProjectionPartitionsFailed
        expr: annals_projection_failed_partitions > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Projection {{ $labels.projection }} has partitions that stand still"
          description: >-
            Its script cannot fold an event in {{ $value }} of them. The others go on.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionPartitionsFailed.md

      - alert: AnnalsProjectionEngineKilled
        expr: increase(annals_projection_engines_killed_total[15m]) > 2
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Projection {{ $labels.projection }} loses its engine again and again"
          description: >-
            The process that runs its script has ended more than twice in 15 minutes.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionEngineKilled.md
