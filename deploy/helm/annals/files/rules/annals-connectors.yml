# Alerts about connectors and their workers. The job of the workers must contain "annals-connect".
# Only the worker that runs a connector reports it. The rules drop `instance`, so that an alert survives a failover.
# Each alert has a runbook in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-connectors
    rules:
      # The connector workers that should be scraped: the current targets, or one if the last target
      # disappeared within a day.
      # The Helm chart replaces this with the number that it declares.
      - record: cluster:annals_connector_workers:expected
        expr: |
          count by (cluster) (group by (cluster, instance) (up{cluster=~".*",job=~".*annals-connect.*"}))
          or group by (cluster) (last_over_time(up{cluster=~".*",job=~".*annals-connect.*"}[1d]))

      - alert: AnnalsConnectorWorkerDown
        expr: |
          cluster:annals_connector_workers:expected{cluster=~".*"}
          - on (cluster) (
            count by (cluster) (group by (cluster, instance) (up{cluster=~".*",job=~".*annals-connect.*"} == 1))
            or cluster:annals_connector_workers:expected{cluster=~".*"} * 0
          )
          > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "A connector worker of cluster {{ $labels.cluster }} is down"
          description: >-
            Prometheus cannot scrape or cannot find {{ $value }} of the workers. Without a worker, no connector runs.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectorWorkerDown.md

      - alert: AnnalsConnectorNotRunning
        # A connector without a worker has no series. Neither has a deleted one, so deleting a connector fires this for an hour.
        expr: |
          group by (cluster, connector) (last_over_time(annals_connector_state{cluster=~".*"}[1h]))
          unless on (cluster, connector) annals_connector_state{cluster=~".*",state=~"running|paused"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Connector {{ $labels.connector }} is not running"
          description: >-
            It is retrying, misconfigured or stopped, or no worker runs it. It delivers no events.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectorNotRunning.md

      - alert: AnnalsConnectorLag
        # A connector to files lags by up to its cut_seconds.
        expr: |
          max by (cluster, connector) (annals_connector_lag_seconds{cluster=~".*"}) > 300
          and max by (cluster, connector) (delta(annals_connector_lag_seconds{cluster=~".*"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Connector {{ $labels.connector }} has high lag"
          description: >-
            Its oldest unprocessed event is {{ $value | humanizeDuration }} old, and the lag is growing.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectorLag.md

      - alert: AnnalsConnectorParked
        expr: max by (cluster, connector) (annals_connector_parked{cluster=~".*"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Connector {{ $labels.connector }} has parked (dead-lettered) events"
          description: >-
            It could not deliver {{ $value | humanize }} events. Replay or drop them.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectorParked.md
