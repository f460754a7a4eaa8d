# What takes hours and days: looked at every half hour.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-storage.yml
  - ../../../deploy/monitoring/rules/annals-clients.yml
evaluation_interval: 30m
# Alerts ask for what is recorded: that comes first.
group_eval_order: [annals-recording, annals-slo, annals-storage, annals-clients]
tests:
  - name: a disk with room
    interval: 5m
    input_series:
      - series: 'annals_disk_free_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '800000-50x120'
      - series: 'annals_disk_total_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '1000000x120'
      - series: 'annals_disk_reserve_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '1000x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsDiskFilling",severity="warning",alertstate="firing"}
        eval_time: 8h
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsDiskFilling",severity="critical",alertstate="firing"}
        eval_time: 8h
        exp_samples: []

  - name: a disk that is full tomorrow
    interval: 5m
    input_series:
      - series: 'annals_disk_free_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '390000-2500x120'
      - series: 'annals_disk_total_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '1000000x120'
      - series: 'annals_disk_reserve_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '1000x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsDiskFilling",severity="warning",alertstate="firing"}
        eval_time: 7h
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsDiskFilling",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1",dir="data"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsDiskFilling",severity="critical",alertstate="firing"}
        eval_time: 7h
        exp_samples: []

  - name: a disk with little room that does not shrink
    interval: 5m
    input_series:
      - series: 'annals_disk_free_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '140000x120'
      - series: 'annals_disk_total_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '1000000x120'
      - series: 'annals_disk_reserve_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '1000x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsDiskFilling",severity="warning",alertstate="firing"}
        eval_time: 7h
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsDiskFilling",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1",dir="data"}'
            value: 1

  - name: the last scavenge is long ago, or there never was one
    interval: 5m
    input_series:
      - series: 'annals_scavenge_last_success_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '1x4500'
      - series: 'annals_scavenge_last_success_timestamp_seconds{cluster="c",job="annals",instance="n2"}'
        values: '0x4500'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsScavengeOverdue",severity="warning",alertstate="firing"}
        eval_time: 13d
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsScavengeOverdue",severity="warning",alertstate="firing"}
        eval_time: 15d
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsScavengeOverdue",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1

  - name: rejections that are answers cost nothing
    interval: 1m
    input_series:
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="ok"}'
        values: '0+1000x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="timed_out"}'
        values: '0+0x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="wrong_expected_version"}'
        values: '0+500x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="not_leader"}'
        values: '0+500x400'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsAppendErrorBudget",severity="critical",alertstate="firing"}
        eval_time: 6h
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsAppendErrorBudget",severity="warning",alertstate="firing"}
        eval_time: 6h
        exp_samples: []

  - name: one append in a thousand may fail
    interval: 1m
    input_series:
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="ok"}'
        values: '0+1000x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="timed_out"}'
        values: '0+1x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="wrong_expected_version"}'
        values: '0+0x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="not_leader"}'
        values: '0+0x400'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsAppendErrorBudget",severity="critical",alertstate="firing"}
        eval_time: 6h
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsAppendErrorBudget",severity="warning",alertstate="firing"}
        eval_time: 6h
        exp_samples: []

  - name: one append in a hundred is too many
    interval: 1m
    input_series:
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="ok"}'
        values: '0+1000x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="timed_out"}'
        values: '0+10x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="wrong_expected_version"}'
        values: '0+0x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="not_leader"}'
        values: '0+0x400'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsAppendErrorBudget",severity="critical",alertstate="firing"}
        eval_time: 6h
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsAppendErrorBudget",severity="warning",alertstate="firing"}
        eval_time: 6h
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsAppendErrorBudget",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1

  - name: one append in thirty is far too many
    interval: 1m
    input_series:
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="ok"}'
        values: '0+1000x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="timed_out"}'
        values: '0+33x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="wrong_expected_version"}'
        values: '0+0x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="not_leader"}'
        values: '0+0x400'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsAppendErrorBudget",severity="critical",alertstate="firing"}
        eval_time: 2h
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsAppendErrorBudget",alertstate="firing",severity="critical",cluster="c",job="annals"}'
            value: 1
