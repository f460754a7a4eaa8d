# Consumer groups.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-groups.yml
evaluation_interval: 1m
# Alerts ask for what is recorded: that comes first.
group_eval_order: [annals-recording, annals-slo, annals-groups]
tests:
  - name: a group falls behind
    interval: 1m
    input_series:
      - series: 'annals_group_lag_events{cluster="c",job="annals",instance="n1",source="orders",group="mailer"}'
        values: '10x10 10+500x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGroupLag",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsGroupLag",severity="warning",alertstate="firing"}
        eval_time: 50m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsGroupLag",alertstate="firing",severity="warning",cluster="c",job="annals",source="orders",group="mailer"}'
            value: 1

  - name: a group catches up, another is quick
    interval: 1m
    input_series:
      - series: 'annals_group_lag_events{cluster="c",job="annals",instance="n1",source="orders",group="mailer"}'
        values: '50000-500x60'
      - series: 'annals_group_lag_events{cluster="c",job="annals",instance="n1",source="orders",group="b"}'
        values: '0 5 3 20 7 0x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGroupLag",severity="warning",alertstate="firing"}
        eval_time: 50m
        exp_samples: []

  - name: messages are parked
    interval: 1m
    input_series:
      - series: 'annals_group_parked{cluster="c",job="annals",instance="n1",source="orders",group="mailer"}'
        values: '0x10 3x90'
      - series: 'annals_group_parked{cluster="c",job="annals",instance="n1",source="orders",group="b"}'
        values: '0x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGroupParked",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsGroupParked",severity="warning",alertstate="firing"}
        eval_time: 50m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsGroupParked",alertstate="firing",severity="warning",cluster="c",job="annals",source="orders",group="mailer"}'
            value: 1

  - name: parked messages are forgotten
    interval: 1m
    input_series:
      - series: 'annals_group_oldest_parked_seconds{cluster="c",job="annals",instance="n1",source="orders",group="mailer"}'
        values: '86000+60x60'
      - series: 'annals_group_oldest_parked_seconds{cluster="c",job="annals",instance="n1",source="orders",group="b"}'
        values: '0x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGroupOldestParked",severity="warning",alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsGroupOldestParked",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsGroupOldestParked",alertstate="firing",severity="warning",cluster="c",job="annals",source="orders",group="mailer"}'
            value: 1

  - name: nobody consumes
    interval: 1m
    input_series:
      - series: 'annals_group_consumers{cluster="c",job="annals",instance="n1",source="orders",group="mailer"}'
        values: '1x10 0x60'
      - series: 'annals_group_lag_events{cluster="c",job="annals",instance="n1",source="orders",group="mailer"}'
        values: '5x120'
      - series: 'annals_group_consumers{cluster="c",job="annals",instance="n1",source="orders",group="done"}'
        values: '0x120'
      - series: 'annals_group_lag_events{cluster="c",job="annals",instance="n1",source="orders",group="done"}'
        values: '0x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGroupWithoutConsumers",severity="warning",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsGroupWithoutConsumers",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsGroupWithoutConsumers",alertstate="firing",severity="warning",cluster="c",job="annals",source="orders",group="mailer"}'
            value: 1

  - name: a leader change does not restart the wait
    interval: 1m
    input_series:
      - series: 'annals_group_parked{cluster="c",job="annals",instance="n1",source="orders",group="mailer"}'
        values: '2x20 stale'
      - series: 'annals_group_parked{cluster="c",job="annals",instance="n2",source="orders",group="mailer"}'
        values: '_x21 2x40'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGroupParked",severity="warning",alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsGroupParked",alertstate="firing",severity="warning",cluster="c",job="annals",source="orders",group="mailer"}'
            value: 1
