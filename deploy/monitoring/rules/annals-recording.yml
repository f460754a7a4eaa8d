# Recording rules: series that dashboards and alerts use often, computed once.
#
# `cluster` is a scrape label that nodes do not export. Set it for every cluster
# (docs/guides/monitoring.md). Without it, all scraped nodes count as one cluster.
#
# These conventions apply to all files in this directory, and tests/monitoring checks them:
#
# - Every selector starts with a matcher for `cluster` that matches everything. The Helm chart
#   replaces it with the name of its installation, so that installations can share a Prometheus.
# - Series end. Service discovery removes the target of a deleted pod, so `up` disappears instead
#   of becoming 0.
# - A replaced pod keeps its `instance`, and its old and new series can overlap for a while. Rules
#   therefore count instances instead of series, and aggregate the "one" side of every join.
groups:
  - name: annals-recording
    interval: 15s
    rules:
      # The number of voters, as reported by the members.
      - record: cluster:annals_raft_voters:max
        expr: max by (cluster, job) (annals_raft_voters{cluster=~".*"})
      # Voters that respond to the scrape and can participate in consensus.
      - record: cluster:annals_voters_up:count
        expr: |
          count by (cluster, job) (
            group by (cluster, job, instance) (annals_node_info{cluster=~".*",role=~"leader|follower|candidate",phase!~"waiting|removed|outdated|stopped"})
          )
          or (max by (cluster, job) (annals_raft_voters{cluster=~".*"}) * 0)
      # Leaders that a quorum has confirmed recently. A leader that has lost its quorum still
      # reports itself as the leader. A single voter needs no confirmation.
      - record: cluster:annals_leaders:count
        expr: |
          count by (cluster, job) (
            group by (cluster, job, instance) (annals_raft_is_leader{cluster=~".*"} == 1)
            and on (cluster, job, instance) (annals_raft_quorum_acked_seconds{cluster=~".*"} < 10 or annals_raft_voters{cluster=~".*"} == 1)
          )
          or (max by (cluster, job) (annals_raft_voters{cluster=~".*"}) * 0)
      # The number of distinct versions minus one: 0 when all nodes run the same version.
      - record: cluster:annals_version_skew:count
        expr: count by (cluster, job) (count by (cluster, job, version, commit) (annals_build_info{cluster=~".*"})) - 1
      # Entries that a peer has not acknowledged yet.
      - record: peer:annals_raft_lag_entries:max
        expr: |
          max by (cluster, job, peer) (
            (
              max by (cluster, job, instance) (annals_raft_last_log_index{cluster=~".*"})
              - on (cluster, job, instance) group_right () annals_raft_peer_match_index{cluster=~".*"}
            )
            and on (cluster, job, instance) (annals_raft_is_leader{cluster=~".*"} == 1)
          )
      - record: cluster:annals_append_duration_seconds:p99_5m
        expr: |
          histogram_quantile(
            0.99,
            sum by (cluster, job, le) (rate(annals_append_duration_seconds_bucket{cluster=~".*"}[5m]))
          )
      - record: instance:annals_log_fsync_duration_seconds:p99_5m
        expr: |
          histogram_quantile(
            0.99,
            sum by (cluster, job, instance, le) (rate(annals_log_fsync_duration_seconds_bucket{cluster=~".*"}[5m]))
          )
      - record: instance:annals_disk_free:ratio
        expr: annals_disk_free_bytes{cluster=~".*"} / annals_disk_total_bytes{cluster=~".*"}
      - record: cluster:annals_events_appended:rate5m
        expr: sum by (cluster, job) (rate(annals_events_appended_total{cluster=~".*"}[5m]))

  # The service level objective: 99.9 % of appends succeed or are rejected with a client
  # error, such as a wrong expected version. A redirect to the leader (not_leader) is part
  # of the protocol and does not count as an error either.
  - name: annals-slo
    interval: 15s
    rules:
      - record: cluster:annals_append_errors:ratio_rate5m
        expr: |
          (
            sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*",result=~"timed_out|overloaded|not_ready|disk_full|broken|shutting_down"}[5m]))
            or (sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*"}[5m])) * 0)
          )
          / (sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*"}[5m])) > 0)
      - record: cluster:annals_append_errors:ratio_rate30m
        expr: |
          (
            sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*",result=~"timed_out|overloaded|not_ready|disk_full|broken|shutting_down"}[30m]))
            or (sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*"}[30m])) * 0)
          )
          / (sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*"}[30m])) > 0)
      - record: cluster:annals_append_errors:ratio_rate1h
        expr: |
          (
            sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*",result=~"timed_out|overloaded|not_ready|disk_full|broken|shutting_down"}[1h]))
            or (sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*"}[1h])) * 0)
          )
          / (sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*"}[1h])) > 0)
      - record: cluster:annals_append_errors:ratio_rate6h
        expr: |
          (
            sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*",result=~"timed_out|overloaded|not_ready|disk_full|broken|shutting_down"}[6h]))
            or (sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*"}[6h])) * 0)
          )
          / (sum by (cluster, job) (rate(annals_append_requests_total{cluster=~".*"}[6h])) > 0)
      # The fraction of client requests that failed with a server-side error.
      - record: cluster:annals_grpc_errors:ratio_rate5m
        expr: |
          (
            sum by (cluster, job) (rate(grpc_server_handled_total{cluster=~".*",job=~".*annals.*",grpc_code=~"Internal|DataLoss|Unknown|ResourceExhausted|DeadlineExceeded",grpc_service!~"annals.internal.*"}[5m]))
            or (sum by (cluster, job) (rate(grpc_server_handled_total{cluster=~".*",job=~".*annals.*",grpc_service!~"annals.internal.*"}[5m])) * 0)
          )
          / (sum by (cluster, job) (rate(grpc_server_handled_total{cluster=~".*",job=~".*annals.*",grpc_service!~"annals.internal.*"}[5m])) > 0)
