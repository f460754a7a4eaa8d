# Versions, certificates, configuration, the process.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-operation.yml
evaluation_interval: 1m
# Alerts ask for what is recorded: that comes first.
group_eval_order: [annals-recording, annals-slo, annals-operation]
tests:
  - name: a certificate ends in little more than two weeks
    interval: 1m
    input_series:
      - series: 'annals_tls_certificate_expiry_timestamp_seconds{cluster="c",job="annals",instance="n1",file="certificate"}'
        values: '1216800x300'
      - series: 'annals_tls_certificate_expiry_timestamp_seconds{cluster="c",job="annals",instance="n1",file="ca"}'
        values: '315360000x300'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsCertificateExpiry",severity="warning",alertstate="firing"}
        eval_time: 110m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsCertificateExpiry",severity="warning",alertstate="firing"}
        eval_time: 190m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsCertificateExpiry",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1",file="certificate"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsCertificateExpiry",severity="critical",alertstate="firing"}
        eval_time: 190m
        exp_samples: []

  - name: a certificate ends in little more than two days
    interval: 1m
    input_series:
      - series: 'annals_tls_certificate_expiry_timestamp_seconds{cluster="c",job="annals",instance="n1",file="certificate"}'
        values: '176400x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsCertificateExpiry",severity="critical",alertstate="firing"}
        eval_time: 50m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsCertificateExpiry",severity="critical",alertstate="firing"}
        eval_time: 80m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsCertificateExpiry",alertstate="firing",severity="critical",cluster="c",job="annals",instance="n1",file="certificate"}'
            value: 1

  - name: a configuration cannot be used
    interval: 1m
    input_series:
      - series: 'annals_config_last_reload_success{cluster="c",job="annals",instance="n1"}'
        values: '1x10 0x60'
      - series: 'annals_config_last_reload_success{cluster="c",job="annals",instance="n2"}'
        values: '1x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsReloadFailed",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsReloadFailed",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsReloadFailed",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1

  - name: a certificate cannot be used
    interval: 1m
    input_series:
      - series: 'annals_tls_reloads_total{cluster="c",job="annals",instance="n1",result="rejected"}'
        values: '0x10 1x60'
      - series: 'annals_tls_reloads_total{cluster="c",job="annals",instance="n1",result="ok"}'
        values: '0x10 1x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsReloadFailed",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsReloadFailed",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsReloadFailed",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1",result="rejected"}'
            value: 1

  - name: an upgrade that is done, and one that is not
    interval: 1m
    input_series:
      - series: 'annals_build_info{cluster="c",job="annals",instance="n1",version="1.0.0",commit="x",rustc="1"}'
        values: '1x300'
      - series: 'annals_build_info{cluster="c",job="annals",instance="n2",version="1.0.0",commit="x",rustc="1"}'
        values: '1x60 stale'
      - series: 'annals_build_info{cluster="c",job="annals",instance="n2",version="1.1.0",commit="x",rustc="1"}'
        values: '_x60 1x300'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsVersionSkew",severity="warning",alertstate="firing"}
        eval_time: 59m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsVersionSkew",severity="warning",alertstate="firing"}
        eval_time: 90m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsVersionSkew",severity="warning",alertstate="firing"}
        eval_time: 150m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsVersionSkew",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1

  - name: a clock that is a little behind, and one that jumps ahead
    interval: 1m
    input_series:
      - series: 'annals_clock_offset_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0x10 -86400x10'
      - series: 'annals_clock_offset_seconds{cluster="c",job="annals",instance="n2"}'
        values: '2x21'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsClockWrong",severity="warning",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsClockWrong",severity="warning",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsClockWrong",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1

  - name: a process that does not stay
    interval: 1m
    input_series:
      - series: 'annals_start_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0x20 0+60x30'
      - series: 'annals_start_timestamp_seconds{cluster="c",job="annals",instance="n2"}'
        values: '0x20 900x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsRestarting",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsRestarting",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsRestarting",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1

  - name: errors are logged
    interval: 1m
    input_series:
      - series: 'annals_log_lines_total{cluster="c",job="annals",instance="n1",level="error"}'
        values: '0x10 0+1x60'
      - series: 'annals_log_lines_total{cluster="c",job="annals",instance="n2",level="error"}'
        values: '3x120'
      - series: 'annals_log_lines_total{cluster="c",job="annals",instance="n2",level="warn"}'
        values: '0+10x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsErrorsLogged",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsErrorsLogged",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsErrorsLogged",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1",level="error"}'
            value: 1

  - name: file descriptors run out
    interval: 1m
    input_series:
      - series: 'process_open_fds{cluster="c",job="annals",instance="n1"}'
        values: '100x10 900x60'
      - series: 'process_max_fds{cluster="c",job="annals",instance="n1"}'
        values: '1024x120'
      - series: 'process_open_fds{job="other",instance="x"}'
        values: '1000x120'
      - series: 'process_max_fds{job="other",instance="x"}'
        values: '1024x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsFileDescriptors",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsFileDescriptors",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsFileDescriptors",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1

  - name: the first rejected certificate creates the series
    interval: 1m
    input_series:
      - series: 'annals_start_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '-9000+0x160'
      - series: 'annals_tls_reloads_total{cluster="c",job="annals",instance="n1",result="rejected"}'
        values: '_x70 1x90'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsReloadFailed",severity="warning",alertstate="firing"}
        eval_time: 69m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsReloadFailed",severity="warning",alertstate="firing"}
        eval_time: 80m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsReloadFailed",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1",result="rejected"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsReloadFailed",severity="warning",alertstate="firing"}
        eval_time: 135m
        exp_samples: []

  - name: a node that has just started rejects a certificate
    interval: 1m
    input_series:
      - series: 'annals_start_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0x60'
      - series: 'annals_tls_reloads_total{cluster="c",job="annals",instance="n1",result="rejected"}'
        values: '_x10 1x50'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsReloadFailed",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsReloadFailed",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1",result="rejected"}'
            value: 1

  - name: a drain waits briefly, and later for a long time
    interval: 1m
    input_series:
      - series: 'annals_drain_waiting_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0x5 30 90 0x10 30+60x30'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsRestartBlocked",severity="warning",alertstate="firing"}
        eval_time: 12m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsRestartBlocked",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsRestartBlocked",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1

  - name: a users file is invalid on one node, and later an account is blocked
    interval: 1m
    input_series:
      - series: 'annals_users_file_invalid{cluster="c",job="annals",instance="n1"}'
        values: '0x60'
      - series: 'annals_users_file_invalid{cluster="c",job="annals",instance="n2"}'
        values: '0x5 1x10 0x44'
      - series: 'annals_users_file_accounts_blocked{cluster="c",job="annals",instance="n1"}'
        values: '0x30 2x30'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsUsersFileNotApplied",severity="warning",alertstate="firing"}
        eval_time: 8m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsUsersFileNotApplied",severity="warning",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsUsersFileNotApplied",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsUsersFileNotApplied",severity="warning",alertstate="firing"}
        eval_time: 25m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsUsersFileNotApplied",severity="warning",alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsUsersFileNotApplied",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1
