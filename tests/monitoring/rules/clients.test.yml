# What clients get.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-clients.yml
evaluation_interval: 1m
# Alerts ask for what is recorded: that comes first.
group_eval_order: [annals-recording, annals-slo, annals-clients]
tests:
  - name: a burst that is over does not wake anybody
    interval: 1m
    input_series:
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="ok"}'
        values: '0+1000x400'
      - series: 'annals_append_requests_total{cluster="c",job="annals",instance="n1",api="append",result="timed_out"}'
        values: '0x60 0+200x10 2000x300'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsAppendErrorBudget",severity="critical",alertstate="firing"}
        eval_time: 80m
        exp_samples: []

  - name: appends are fast
    interval: 1m
    input_series:
      - series: 'annals_append_duration_seconds_bucket{cluster="c",job="annals",instance="n1",api="append",le="0.0512"}'
        values: '0+1000x120'
      - series: 'annals_append_duration_seconds_bucket{cluster="c",job="annals",instance="n1",api="append",le="0.2048"}'
        values: '0+1005x120'
      - series: 'annals_append_duration_seconds_bucket{cluster="c",job="annals",instance="n1",api="append",le="+Inf"}'
        values: '0+1005x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsAppendSlow",severity="warning",alertstate="firing"}
        eval_time: 60m
        exp_samples: []

  - name: appends are slow
    interval: 1m
    input_series:
      - series: 'annals_append_duration_seconds_bucket{cluster="c",job="annals",instance="n1",api="append",le="0.1024"}'
        values: '0+1000x120'
      - series: 'annals_append_duration_seconds_bucket{cluster="c",job="annals",instance="n1",api="append",le="0.2048"}'
        values: '0+1050x120'
      - series: 'annals_append_duration_seconds_bucket{cluster="c",job="annals",instance="n1",api="append",le="+Inf"}'
        values: '0+1050x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsAppendSlow",severity="warning",alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsAppendSlow",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1

  - name: what callers do wrong is their affair
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="event_store.client.streams.Streams",grpc_method="Read",grpc_code="OK"}'
        values: '0+100x120'
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="event_store.client.streams.Streams",grpc_method="Read",grpc_code="NotFound"}'
        values: '0+50x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGrpcErrors",severity="warning",alertstate="firing"}
        eval_time: 60m
        exp_samples: []

  - name: two calls in a hundred fail
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="event_store.client.streams.Streams",grpc_method="Read",grpc_code="OK"}'
        values: '0+1000x120'
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="event_store.client.streams.Streams",grpc_method="Read",grpc_code="Internal"}'
        values: '0+20x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGrpcErrors",severity="warning",alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsGrpcErrors",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsGrpcErrors",severity="critical",alertstate="firing"}
        eval_time: 60m
        exp_samples: []

  - name: ten calls in a hundred fail
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="event_store.client.streams.Streams",grpc_method="Read",grpc_code="OK"}'
        values: '0+1000x120'
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="event_store.client.streams.Streams",grpc_method="Read",grpc_code="Internal"}'
        values: '0+100x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGrpcErrors",severity="critical",alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsGrpcErrors",alertstate="firing",severity="critical",cluster="c",job="annals"}'
            value: 1

  - name: calls between nodes do not count
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="event_store.client.streams.Streams",grpc_method="Read",grpc_code="OK"}'
        values: '0+1000x120'
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="event_store.client.streams.Streams",grpc_method="Read",grpc_code="Internal"}'
        values: '0+0x120'
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="annals.internal.v1.Replication",grpc_method="Read",grpc_code="OK"}'
        values: '0+10x120'
      - series: 'grpc_server_handled_total{cluster="c",job="annals",instance="n1",grpc_service="annals.internal.v1.Replication",grpc_method="Read",grpc_code="Unknown"}'
        values: '0+1000x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGrpcErrors",severity="warning",alertstate="firing"}
        eval_time: 60m
        exp_samples: []

  - name: connections are refused
    interval: 1m
    input_series:
      - series: 'annals_connections_refused_total{cluster="c",job="annals",instance="n1"}'
        values: '0x20 0+5x60'
      - series: 'annals_connections_refused_total{cluster="c",job="annals",instance="n2"}'
        values: '7x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsConnectionsRefused",severity="warning",alertstate="firing"}
        eval_time: 19m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsConnectionsRefused",severity="warning",alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsConnectionsRefused",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1

  - name: readers that do not read
    interval: 1m
    input_series:
      - series: 'annals_readers_parked_total{cluster="c",job="annals",instance="n1"}'
        values: '0x20 0+2x90'
      - series: 'annals_readers_parked_total{cluster="c",job="annals",instance="n2"}'
        values: '0x20 3x90'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsSubscribersStalled",severity="warning",alertstate="firing"}
        eval_time: 19m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsSubscribersStalled",severity="warning",alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsSubscribersStalled",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n1"}'
            value: 1

  - name: append throughput is summed over the nodes
    interval: 1m
    input_series:
      - series: 'annals_events_appended_total{cluster="c",job="annals",instance="n1"}'
        values: '0+60x30'
      - series: 'annals_events_appended_total{cluster="c",job="annals",instance="n2"}'
        values: '0+60x30'
      - series: 'annals_events_appended_total{cluster="c",job="annals",instance="n3"}'
        values: '0+60x30'
    promql_expr_test:
      - expr: cluster:annals_events_appended:rate5m
        eval_time: 10m
        exp_samples:
          - labels: 'cluster:annals_events_appended:rate5m{cluster="c",job="annals"}'
            value: 3

  - name: the errors of another program's gRPC server do not count
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{job="etcd",instance="e1",grpc_service="KV",grpc_code="Internal"}'
        values: '0+60x30'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsGrpcErrors",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples: []
