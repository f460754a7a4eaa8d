# Disks, and what is on them.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-storage.yml
evaluation_interval: 1m
# Alerts ask for what is recorded: that comes first.
group_eval_order: [annals-recording, annals-slo, annals-storage]
tests:
  - name: damaged data is found
    interval: 1m
    input_series:
      - series: 'annals_checksum_failures_total{cluster="c",job="annals",instance="n1"}'
        values: '0x10 1x60'
      - series: 'annals_rocksdb_background_errors{cluster="c",job="annals",instance="n2"}'
        values: '0x20 2x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsCorruptionDetected",severity="critical",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsCorruptionDetected",severity="critical",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsCorruptionDetected",alertstate="firing",severity="critical",cluster="c",job="annals",instance="n1"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsCorruptionDetected",severity="critical",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsCorruptionDetected",alertstate="firing",severity="critical",cluster="c",job="annals",instance="n1"}'
            value: 1
          - labels: 'ALERTS{alertname="AnnalsCorruptionDetected",alertstate="firing",severity="critical",cluster="c",job="annals",instance="n2"}'
            value: 1

  - name: a disk that is fast
    interval: 1m
    input_series:
      - series: 'annals_log_fsync_duration_seconds_bucket{cluster="c",job="annals",instance="n1",le="0.0128"}'
        values: '0+1000x120'
      - series: 'annals_log_fsync_duration_seconds_bucket{cluster="c",job="annals",instance="n1",le="0.4096"}'
        values: '0+1005x120'
      - series: 'annals_log_fsync_duration_seconds_bucket{cluster="c",job="annals",instance="n1",le="+Inf"}'
        values: '0+1005x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsFsyncSlow",severity="warning",alertstate="firing"}
        eval_time: 60m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsFsyncSlow",severity="critical",alertstate="firing"}
        eval_time: 60m
        exp_samples: []

  - name: a disk that is slow
    interval: 1m
    input_series:
      - series: 'annals_log_fsync_duration_seconds_bucket{cluster="c",job="annals",instance="n1",le="0.4096"}'
        values: '0+1000x120'
      - series: 'annals_log_fsync_duration_seconds_bucket{cluster="c",job="annals",instance="n1",le="0.8192"}'
        values: '0+1050x120'
      - series: 'annals_log_fsync_duration_seconds_bucket{cluster="c",job="annals",instance="n1",le="+Inf"}'
        values: '0+1050x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsFsyncSlow",severity="warning",alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsFsyncSlow",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsFsyncSlow",severity="critical",alertstate="firing"}
        eval_time: 60m
        exp_samples: []

  - name: a disk that is very slow
    interval: 1m
    input_series:
      - series: 'annals_log_fsync_duration_seconds_bucket{cluster="c",job="annals",instance="n1",le="1.6384"}'
        values: '0+1000x120'
      - series: 'annals_log_fsync_duration_seconds_bucket{cluster="c",job="annals",instance="n1",le="3.2768"}'
        values: '0+1050x120'
      - series: 'annals_log_fsync_duration_seconds_bucket{cluster="c",job="annals",instance="n1",le="+Inf"}'
        values: '0+1050x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsFsyncSlow",severity="critical",alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsFsyncSlow",severity="critical",alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsFsyncSlow",alertstate="firing",severity="critical",cluster="c",job="annals",instance="n1"}'
            value: 1

  # In MiB: 10 GiB of which 1 is the reserve, and 200 MiB are written each minute.
  - name: a small disk that fills fast is told of before appends are rejected
    interval: 1m
    input_series:
      - series: 'annals_disk_free_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '10000-200x50'
      - series: 'annals_disk_total_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '10240x120'
      - series: 'annals_disk_reserve_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '1024x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsDiskFilling",severity="critical",alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsDiskFilling",severity="critical",alertstate="firing"}
        eval_time: 34m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsDiskFilling",alertstate="firing",severity="critical",cluster="c",job="annals",instance="n1",dir="data"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsDiskFull",severity="critical",alertstate="firing"}
        eval_time: 44m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsDiskFull",severity="critical",alertstate="firing"}
        eval_time: 45m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsDiskFull",alertstate="firing",severity="critical",cluster="c",job="annals",instance="n1",dir="data"}'
            value: 1

  - name: a disk that is nearly full
    interval: 1m
    input_series:
      - series: 'annals_disk_free_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '60000x10 40000x60'
      - series: 'annals_disk_total_bytes{cluster="c",job="annals",instance="n1",dir="data"}'
        values: '1000000x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsDiskFilling",severity="critical",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsDiskFilling",severity="critical",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsDiskFilling",alertstate="firing",severity="critical",cluster="c",job="annals",instance="n1",dir="data"}'
            value: 1

  - name: writes wait for compaction
    interval: 1m
    input_series:
      - series: 'annals_rocksdb_write_stall_seconds_total{cluster="c",job="annals",instance="n1"}'
        values: '0x10 0+3x60'
      - series: 'annals_rocksdb_write_stopped{cluster="c",job="annals",instance="n2"}'
        values: '0x30 1x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsWriteStall",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsWriteStall",severity="warning",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsWriteStall",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsWriteStall",severity="warning",alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsWriteStall",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1
          - labels: 'ALERTS{alertname="AnnalsWriteStall",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n2"}'
            value: 1

  - name: a scavenge does not get on
    interval: 1m
    input_series:
      - series: 'annals_scavenge_running{cluster="c",job="annals",instance="n1"}'
        values: '1x120'
      - series: 'annals_scavenge_position{cluster="c",job="annals",instance="n1"}'
        values: '0+100x20 2000x100'
      - series: 'annals_scavenge_running{cluster="c",job="annals",instance="n2"}'
        values: '0x120'
      - series: 'annals_scavenge_position{cluster="c",job="annals",instance="n2"}'
        values: '5x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsScavengeStuck",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsScavengeStuck",severity="warning",alertstate="firing"}
        eval_time: 80m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsScavengeStuck",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1

  - name: timers are late on the leader, and then fire
    interval: 1m
    input_series:
      - series: 'annals_timer_lag_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0+60x20 0x10'
      - series: 'annals_timer_lag_seconds{cluster="c",job="annals",instance="n2"}'
        values: '0x31'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsTimersLate",severity="warning",alertstate="firing"}
        eval_time: 8m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsTimersLate",severity="warning",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsTimersLate",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsTimersLate",severity="warning",alertstate="firing"}
        eval_time: 25m
        exp_samples: []

  - name: an erasure is suspended, and then retried
    interval: 1m
    input_series:
      - series: 'annals_work_suspended{cluster="c",job="annals",instance="n1",kind="erasure"}'
        values: '0x10 1x10 0x10'
      - series: 'annals_work_suspended{cluster="c",job="annals",instance="n2",kind="erasure"}'
        values: '0x10 1x10 0x10'
      - series: 'annals_work_suspended{cluster="c",job="annals",instance="n1",kind="group"}'
        values: '0x32'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsWorkSuspended",severity="critical",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsWorkSuspended",severity="critical",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsWorkSuspended",alertstate="firing",severity="critical",cluster="c",job="annals",kind="erasure"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsWorkSuspended",severity="critical",alertstate="firing"}
        eval_time: 30m
        exp_samples: []

  - name: one node still pauses its work
    interval: 1m
    input_series:
      - series: 'annals_work_paused{cluster="c",job="annals",instance="n1"}'
        values: '1x90'
      - series: 'annals_work_paused{cluster="c",job="annals",instance="n2"}'
        values: '1x30 0x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsWorkPaused",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsWorkPaused",severity="warning",alertstate="firing"}
        eval_time: 80m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsWorkPaused",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1
