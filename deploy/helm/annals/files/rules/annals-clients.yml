# Alerts about what clients experience: errors, latency, limits.
# Each alert has a runbook in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-clients
    rules:
      - alert: AnnalsAppendErrorBudget
        expr: |
          cluster:annals_append_errors:ratio_rate5m{cluster=~".*"} > 14.4 * 0.001
          and cluster:annals_append_errors:ratio_rate1h{cluster=~".*"} > 14.4 * 0.001
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Appends to cluster {{ $labels.cluster }} are failing"
          description: >-
            {{ $value | humanizePercentage }} of appends are failing. At this rate, the monthly error budget (0.1 %) will be exhausted in two days.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsAppendErrorBudget.md

      - alert: AnnalsAppendErrorBudget
        expr: |
          cluster:annals_append_errors:ratio_rate30m{cluster=~".*"} > 6 * 0.001
          and cluster:annals_append_errors:ratio_rate6h{cluster=~".*"} > 6 * 0.001
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Some appends to cluster {{ $labels.cluster }} are failing"
          description: >-
            {{ $value | humanizePercentage }} of appends are failing. At this rate, the monthly error budget (0.1 %) will be exhausted in five days.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsAppendErrorBudget.md

      - alert: AnnalsAppendSlow
        expr: cluster:annals_append_duration_seconds:p99_5m{cluster=~".*"} > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Append latency of cluster {{ $labels.cluster }} is high"
          description: >-
            The p99 append latency is {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsAppendSlow.md

      - alert: AnnalsGrpcErrors
        expr: cluster:annals_grpc_errors:ratio_rate5m{cluster=~".*"} > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Requests to cluster {{ $labels.cluster }} are failing"
          description: >-
            {{ $value | humanizePercentage }} of all requests are failing with server-side errors.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGrpcErrors.md

      - alert: AnnalsGrpcErrors
        expr: cluster:annals_grpc_errors:ratio_rate5m{cluster=~".*"} > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Many requests to cluster {{ $labels.cluster }} are failing"
          description: >-
            {{ $value | humanizePercentage }} of all requests are failing with server-side errors.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGrpcErrors.md

      - alert: AnnalsConnectionsRefused
        expr: increase(annals_connections_refused_total{cluster=~".*"}[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is refusing connections"
          description: >-
            {{ $value | humanize }} connections were refused in 5 minutes because the limit `connections_max` or `connections_per_address_max` was reached.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectionsRefused.md

      - alert: AnnalsSubscribersStalled
        expr: increase(annals_readers_parked_total{cluster=~".*"}[15m]) > 10
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Subscribers of {{ $labels.instance }} have stalled"
          description: >-
            {{ $value | humanize }} readers stopped reading in 15 minutes. The node has released their buffers, and they keep their positions.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsSubscribersStalled.md
