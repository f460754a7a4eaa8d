# Backups, evaluated every hour.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-backups.yml
evaluation_interval: 1h
# Alerts use recorded series, so the recording rules run first.
group_eval_order: [annals-recording, annals-slo, annals-backups]
tests:
  - name: no backup is taken for five hours
    interval: 1h
    input_series:
      - series: 'annals_backup_last_success_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0x5 18000x10'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsBackupMissing",severity="warning",alertstate="firing"}
        eval_time: 0h
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsBackupMissing",severity="warning",alertstate="firing"}
        eval_time: 3h
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsBackupMissing",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsBackupOverdue",severity="warning",alertstate="firing"}
        eval_time: 3h
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsBackupMissing",severity="warning",alertstate="firing"}
        eval_time: 7h
        exp_samples: []

  - name: a node with an empty disk knows of no backup
    interval: 1h
    input_series:
      - series: 'annals_backup_last_success_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '1x10'
      - series: 'annals_backup_last_success_timestamp_seconds{cluster="c",job="annals",instance="n2"}'
        values: '0x10'
    promql_expr_test:
      - expr: ALERTS
        eval_time: 5h
        exp_samples: []

  - name: the latest backup is more than a week old
    interval: 1h
    input_series:
      - series: 'annals_backup_last_success_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '1x200'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsBackupOverdue",severity="warning",alertstate="firing"}
        eval_time: 190h
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsBackupOverdue",severity="warning",alertstate="firing"}
        eval_time: 196h
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsBackupOverdue",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1
