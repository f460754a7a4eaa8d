# Connectors and their workers.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-connectors.yml
evaluation_interval: 1m
# Alerts use recorded series, so the recording rules run first.
group_eval_order: [annals-recording, annals-slo, annals-connectors]
tests:
  - name: the pod of the worker is replaced, and later disappears
    interval: 1m
    input_series:
      - series: 'up{cluster="c",job="annals-connect",instance="w1"}'
        values: '1x10 stale'
      - series: 'up{cluster="c",job="annals-connect",instance="w2"}'
        values: '_x12 1x10 stale'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsConnectorWorkerDown",severity="warning",alertstate="firing"}
        eval_time: 15m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsConnectorWorkerDown",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsConnectorWorkerDown",alertstate="firing",severity="warning",cluster="c"}'
            value: 1

  - name: one of two workers does not respond
    interval: 1m
    input_series:
      - series: 'up{cluster="c",job="annals-connect",instance="w1"}'
        values: '1x30'
      - series: 'up{cluster="c",job="annals-connect",instance="w2"}'
        values: '1x10 0x20'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsConnectorWorkerDown",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsConnectorWorkerDown",alertstate="firing",severity="warning",cluster="c"}'
            value: 1

  - name: a cluster without workers needs none
    interval: 1m
    input_series:
      - series: 'up{cluster="c",job="annals",instance="n1"}'
        values: '1x30'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsConnectorWorkerDown",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples: []

  - name: a connector moves to another worker, is paused, and then keeps retrying
    interval: 1m
    input_series:
      - series: 'annals_connector_state{cluster="c",job="annals-connect",instance="w1",connector="orders",state="running"}'
        values: '1x10 stale'
      - series: 'annals_connector_state{cluster="c",job="annals-connect",instance="w2",connector="orders",state="paused"}'
        values: '_x12 1x10 stale'
      - series: 'annals_connector_state{cluster="c",job="annals-connect",instance="w2",connector="orders",state="retrying"}'
        values: '_x23 1x30'
      - series: 'annals_connector_state{cluster="other",job="annals-connect",instance="w1",connector="orders",state="running"}'
        values: '1x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsConnectorNotRunning",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsConnectorNotRunning",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsConnectorNotRunning",alertstate="firing",severity="warning",cluster="c",connector="orders"}'
            value: 1

  - name: a connector catches up, and later falls behind
    interval: 1m
    input_series:
      - series: 'annals_connector_lag_seconds{cluster="c",job="annals-connect",instance="w1",connector="orders"}'
        values: '2000-60x20 800+60x40'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsConnectorLag",severity="warning",alertstate="firing"}
        eval_time: 19m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsConnectorLag",severity="warning",alertstate="firing"}
        eval_time: 45m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsConnectorLag",alertstate="firing",severity="warning",cluster="c",connector="orders"}'
            value: 1

  - name: a connector parks an event
    interval: 1m
    input_series:
      - series: 'annals_connector_parked{cluster="c",job="annals-connect",instance="w1",connector="orders"}'
        values: '0x10 1x20'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsConnectorParked",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsConnectorParked",severity="warning",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsConnectorParked",alertstate="firing",severity="warning",cluster="c",connector="orders"}'
            value: 1
