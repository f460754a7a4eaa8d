# Projections.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-projections.yml
evaluation_interval: 1m
# Alerts ask for what is recorded: that comes first.
group_eval_order: [annals-recording, annals-slo, annals-projections]
tests:
  - name: a projection stands still
    interval: 1m
    input_series:
      - series: 'annals_projection_faulted{cluster="c",job="annals",instance="n1",projection="totals"}'
        values: '0x10 1x30'
      - series: 'annals_projection_faulted{cluster="c",job="annals",instance="n1",projection="well"}'
        values: '0x40'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsProjectionFaulted",severity="warning",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsProjectionFaulted",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsProjectionFaulted",alertstate="firing",severity="warning",cluster="c",job="annals",projection="totals"}'
            value: 1

  - name: a projection falls behind, another catches up
    interval: 1m
    input_series:
      - series: 'annals_projection_lag_positions{cluster="c",job="annals",instance="n1",projection="totals"}'
        values: '10x10 10+5000x60'
      - series: 'annals_projection_lag_positions{cluster="c",job="annals",instance="n1",projection="new"}'
        values: '500000-5000x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsProjectionLag",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsProjectionLag",severity="warning",alertstate="firing"}
        eval_time: 50m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsProjectionLag",alertstate="firing",severity="warning",cluster="c",job="annals",projection="totals"}'
            value: 1

  - name: a projection has partitions that stand still
    interval: 1m
    input_series:
      - series: 'annals_projection_failed_partitions{cluster="c",job="annals",instance="n1",projection="totals"}'
        values: '0x10 2x30'
      - series: 'annals_projection_failed_partitions{cluster="c",job="annals",instance="n1",projection="well"}'
        values: '0x40'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsProjectionPartitionsFailed",severity="warning",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsProjectionPartitionsFailed",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsProjectionPartitionsFailed",alertstate="firing",severity="warning",cluster="c",job="annals",projection="totals"}'
            value: 1

  - name: a projection loses its engine again and again
    interval: 1m
    input_series:
      - series: 'annals_projection_engines_killed_total{cluster="c",job="annals",instance="n1",projection="totals"}'
        values: '0x10 1+1x30'
      - series: 'annals_projection_engines_killed_total{cluster="c",job="annals",instance="n1",projection="well"}'
        values: '0x40'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsProjectionEngineKilled",severity="warning",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsProjectionEngineKilled",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsProjectionEngineKilled",alertstate="firing",severity="warning",cluster="c",job="annals",projection="totals"}'
            value: 1
