# The archive, evaluated every minute.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-backups.yml
evaluation_interval: 1m
# Alerts use recorded series, so the recording rules run first.
group_eval_order: [annals-recording, annals-slo, annals-backups]
tests:
  - name: the bucket of the archive is down, and then the leader catches up
    interval: 1m
    input_series:
      - series: 'annals_archive_lag_seconds{cluster="c",job="annals",instance="n1"}'
        values: '4x5 60+60x10 4x10'
      - series: 'annals_archive_lag_seconds{cluster="c",job="annals",instance="n2"}'
        values: '0x27'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsArchiveLag",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsArchiveLag",severity="warning",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsArchiveLag",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsArchiveLag",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples: []

  - name: one node cannot read the archive, and another one has failed once
    interval: 1m
    input_series:
      - series: 'annals_archive_read_failures_total{cluster="c",job="annals",instance="n1"}'
        values: '0x5 3+3x10 33x10'
      - series: 'annals_archive_read_failures_total{cluster="c",job="annals",instance="n2"}'
        values: '0x5 1x21'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsArchiveUnreadable",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsArchiveUnreadable",severity="warning",alertstate="firing"}
        eval_time: 13m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsArchiveUnreadable",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsArchiveUnreadable",severity="warning",alertstate="firing"}
        eval_time: 22m
        exp_samples: []
