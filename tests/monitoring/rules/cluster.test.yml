# Whether the cluster can do its work.
# Each alert is seen to fire, and not to fire where it must not.
rule_files:
  - ../../../deploy/monitoring/rules/annals-recording.yml
  - ../../../deploy/monitoring/rules/annals-cluster.yml
evaluation_interval: 1m
# Alerts ask for what is recorded: that comes first.
group_eval_order: [annals-recording, annals-slo, annals-cluster]
tests:
  - name: a leader with a quorum is one, a leader without is none
    interval: 1m
    input_series:
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n1"}'
        values: '3x120'
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n2"}'
        values: '3x120'
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n3"}'
        values: '3x120'
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n1"}'
        values: '1x120'
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n2"}'
        values: '0x120'
      - series: 'annals_raft_quorum_acked_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0x10 60+60x60'
      - series: 'annals_raft_quorum_acked_seconds{cluster="c",job="annals",instance="n2"}'
        values: '0x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsNoLeader",severity="critical",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsNoLeader",severity="critical",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsNoLeader",alertstate="firing",severity="critical",cluster="c",job="annals"}'
            value: 1

  - name: nobody leads
    interval: 1m
    input_series:
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n1"}'
        values: '3x120'
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n1"}'
        values: '1x5 0x60'
      - series: 'annals_raft_quorum_acked_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0x120'
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n2"}'
        values: '3x120'
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n2"}'
        values: '0x120'
      - series: 'annals_raft_quorum_acked_seconds{cluster="c",job="annals",instance="n2"}'
        values: '0x120'
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n3"}'
        values: '3x120'
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n3"}'
        values: '0x120'
      - series: 'annals_raft_quorum_acked_seconds{cluster="c",job="annals",instance="n3"}'
        values: '0x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsNoLeader",severity="critical",alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsNoLeader",severity="critical",alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsNoLeader",alertstate="firing",severity="critical",cluster="c",job="annals"}'
            value: 1

  - name: voters go one after the other
    interval: 1m
    input_series:
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n1"}'
        values: '3x120'
      - series: 'annals_node_info{cluster="c",job="annals",instance="n1",node="1",role="leader",phase="ready",address="n1:2113"}'
        values: '1x120'
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n2"}'
        values: '3x20 stale'
      - series: 'annals_node_info{cluster="c",job="annals",instance="n2",node="2",role="follower",phase="ready",address="n2:2113"}'
        values: '1x20 stale'
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n3"}'
        values: '3x10 stale'
      - series: 'annals_node_info{cluster="c",job="annals",instance="n3",node="3",role="follower",phase="ready",address="n3:2113"}'
        values: '1x10 stale'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsQuorumAtRisk",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsQuorumAtRisk",severity="warning",alertstate="firing"}
        eval_time: 19m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsQuorumAtRisk",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsQuorumLost",severity="critical",alertstate="firing"}
        eval_time: 19m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsQuorumLost",severity="critical",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsQuorumLost",alertstate="firing",severity="critical",cluster="c",job="annals"}'
            value: 1

  - name: one node alone is its own quorum
    interval: 1m
    input_series:
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n1"}'
        values: '1x120'
      - series: 'annals_node_info{cluster="c",job="annals",instance="n1",node="1",role="leader",phase="ready",address="n1:2113"}'
        values: '1x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsQuorumAtRisk",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsQuorumLost",severity="critical",alertstate="firing"}
        eval_time: 30m
        exp_samples: []

  - name: all nodes are gone at once
    interval: 1m
    input_series:
      - series: 'up{cluster="c",job="annals",instance="n1"}'
        values: '1x10 0x60'
      - series: 'up{cluster="c",job="annals",instance="n2"}'
        values: '1x10 0x60'
      - series: 'up{cluster="c",job="annals",instance="n3"}'
        values: '1x10 0x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsQuorumLost",severity="critical",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsQuorumLost",severity="critical",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsQuorumLost",alertstate="firing",severity="critical",cluster="c",job="annals"}'
            value: 1

  - name: a node that waits or was removed is no voter
    interval: 1m
    input_series:
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n1"}'
        values: '3x120'
      - series: 'annals_node_info{cluster="c",job="annals",instance="n1",node="1",role="leader",phase="ready",address="n1:2113"}'
        values: '1x120'
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n2"}'
        values: '3x120'
      - series: 'annals_node_info{cluster="c",job="annals",instance="n2",node="2",role="follower",phase="ready",address="n2:2113"}'
        values: '1x120'
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n3"}'
        values: '3x120'
      - series: 'annals_node_info{cluster="c",job="annals",instance="n3",node="3",role="follower",phase="outdated",address="n3:2113"}'
        values: '1x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsQuorumAtRisk",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsQuorumAtRisk",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1

  - name: a node does not answer
    interval: 1m
    input_series:
      - series: 'up{cluster="c",job="annals",instance="n1"}'
        values: '1x120'
      - series: 'up{cluster="c",job="annals",instance="n2"}'
        values: '1x5 0x60'
      - series: 'up{job="node-exporter",instance="n9"}'
        values: '0x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsMemberDown",severity="warning",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsMemberDown",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsMemberDown",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n2"}'
            value: 1

  - name: a node is not ready
    interval: 1m
    input_series:
      - series: 'annals_ready{cluster="c",job="annals",instance="n1"}'
        values: '1x120'
      - series: 'annals_ready{cluster="c",job="annals",instance="n2"}'
        values: '0x4 1x20 0x40'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsNotReady",severity="warning",alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsNotReady",severity="warning",alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsNotReady",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n2"}'
            value: 1

  - name: one election is none too many, five are
    interval: 1m
    input_series:
      - series: 'annals_raft_leader_changes_total{cluster="c",job="annals",instance="n1"}'
        values: '1x10 2x30 2+1x40'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsFrequentElections",severity="warning",alertstate="firing"}
        eval_time: 15m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsFrequentElections",severity="warning",alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsFrequentElections",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1

  - name: a peer stays behind
    interval: 1m
    input_series:
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n1"}'
        values: '1x120'
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n2"}'
        values: '0x120'
      - series: 'annals_raft_last_log_index{cluster="c",job="annals",instance="n1"}'
        values: '100000+0x120'
      - series: 'annals_raft_peer_match_index{cluster="c",job="annals",instance="n1",peer="3"}'
        values: '99900x10 90000x60'
      - series: 'annals_raft_last_log_index{cluster="c",job="annals",instance="n2"}'
        values: '100000+0x120'
      - series: 'annals_raft_peer_match_index{cluster="c",job="annals",instance="n2",peer="3"}'
        values: '0x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsReplicationLag",severity="warning",alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsReplicationLag",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsReplicationLag",alertstate="firing",severity="warning",cluster="c",job="annals",peer="3"}'
            value: 1

  - name: a peer is far behind and catches up
    interval: 1m
    input_series:
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n1"}'
        values: '1x120'
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n2"}'
        values: '0x120'
      - series: 'annals_raft_last_log_index{cluster="c",job="annals",instance="n1"}'
        values: '100000+0x120'
      - series: 'annals_raft_peer_match_index{cluster="c",job="annals",instance="n1",peer="3"}'
        values: '20000+500x100'
      - series: 'annals_raft_last_log_index{cluster="c",job="annals",instance="n2"}'
        values: '100000+0x120'
      - series: 'annals_raft_peer_match_index{cluster="c",job="annals",instance="n2",peer="3"}'
        values: '0x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsReplicationLag",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples: []

  - name: a learner does not catch up
    interval: 1m
    input_series:
      - series: 'annals_raft_commit_index{cluster="c",job="annals",instance="n1"}'
        values: '10000+0x120'
      - series: 'annals_raft_commit_index{cluster="c",job="annals",instance="n4"}'
        values: '10000+0x120'
      - series: 'annals_raft_applied_index{cluster="c",job="annals",instance="n4"}'
        values: '10x120'
      - series: 'annals_node_info{cluster="c",job="annals",instance="n4",node="4",role="learner",phase="ready",address="n4:2113"}'
        values: '1x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsLearnerStuck",severity="warning",alertstate="firing"}
        eval_time: 30m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsLearnerStuck",severity="warning",alertstate="firing"}
        eval_time: 70m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsLearnerStuck",alertstate="firing",severity="warning",cluster="c",job="annals",instance="n4",node="4",role="learner",phase="ready",address="n4:2113"}'
            value: 1

  - name: a replica keeps up
    interval: 1m
    input_series:
      - series: 'annals_raft_commit_index{cluster="c",job="annals",instance="n1"}'
        values: '10000+0x120'
      - series: 'annals_raft_commit_index{cluster="c",job="annals",instance="n4"}'
        values: '10000+0x120'
      - series: 'annals_raft_applied_index{cluster="c",job="annals",instance="n4"}'
        values: '9990x120'
      - series: 'annals_node_info{cluster="c",job="annals",instance="n4",node="4",role="learner",phase="ready",address="n4:2113"}'
        values: '1x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsLearnerStuck",severity="warning",alertstate="firing"}
        eval_time: 90m
        exp_samples: []

  - name: no transfer to a peer is completed
    interval: 1m
    input_series:
      - series: 'annals_raft_catch_ups_total{cluster="c",job="annals",instance="n1",peer="3",result="failed"}'
        values: '0x10 0+1x50'
      - series: 'annals_raft_catch_ups_total{cluster="c",job="annals",instance="n1",peer="3",result="ok"}'
        values: '4x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsCatchUpFailing",severity="warning",alertstate="firing"}
        eval_time: 8m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsCatchUpFailing",severity="warning",alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsCatchUpFailing",alertstate="firing",severity="warning",cluster="c",job="annals",peer="3"}'
            value: 1

  - name: transfers fail until one is completed
    interval: 1m
    input_series:
      - series: 'annals_raft_catch_ups_total{cluster="c",job="annals",instance="n1",peer="3",result="failed"}'
        values: '0x10 0+1x50'
      - series: 'annals_raft_catch_ups_total{cluster="c",job="annals",instance="n1",peer="3",result="ok"}'
        values: '0x35 1x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsCatchUpFailing",severity="warning",alertstate="firing"}
        eval_time: 40m
        exp_samples: []

  - name: a peer runs on an old copy of its disk
    interval: 1m
    input_series:
      - series: 'annals_raft_peers_outdated_total{cluster="c",job="annals",instance="n1",peer="3"}'
        values: '0x20 1x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsOutdatedDisk",severity="critical",alertstate="firing"}
        eval_time: 19m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsOutdatedDisk",severity="critical",alertstate="firing"}
        eval_time: 22m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsOutdatedDisk",alertstate="firing",severity="critical",cluster="c",job="annals",peer="3"}'
            value: 1

  - name: what a person reads about a cluster without a leader
    interval: 1m
    input_series:
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n1"}'
        values: '3x60'
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n1"}'
        values: '0x60'
      - series: 'annals_raft_quorum_acked_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 5m
        alertname: AnnalsNoLeader
        exp_alerts:
          - exp_labels: {cluster: c, job: annals, severity: critical}
            exp_annotations:
              summary: Cluster c has no leader
              description: >-
                No leader is confirmed by a quorum. Appends and linearizable reads fail.
                Subscriptions end. Local reads continue to work.
              runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsNoLeader.md

  - name: all pods are deleted, while another cluster and a connector worker keep running
    interval: 1m
    input_series:
      - series: 'up{cluster="c",job="annals",instance="n1"}'
        values: '1x10 stale'
      - series: 'up{cluster="c",job="annals",instance="n2"}'
        values: '1x10 stale'
      - series: 'up{cluster="c",job="annals",instance="n3"}'
        values: '1x10 stale'
      - series: 'up{cluster="c",job="annals-connect",instance="w1"}'
        values: '1x120'
      - series: 'up{cluster="other",job="annals",instance="n1"}'
        values: '1x120'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsDown",severity="critical",alertstate="firing"}
        eval_time: 13m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsDown",severity="critical",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsDown",alertstate="firing",severity="critical",cluster="c"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsDown",severity="critical",alertstate="firing"}
        eval_time: 2h
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsDown",alertstate="firing",severity="critical",cluster="c"}'
            value: 1

  - name: all targets remain, but none responds
    interval: 1m
    input_series:
      - series: 'up{cluster="c",job="annals",instance="n1"}'
        values: '1x10 0x20 1x20'
      - series: 'up{cluster="c",job="annals",instance="n2"}'
        values: '1x10 0x20 1x20'
      - series: 'up{cluster="c",job="annals",instance="n3"}'
        values: '1x10 0x20 1x20'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsDown",severity="critical",alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsDown",alertstate="firing",severity="critical",cluster="c"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsDown",severity="critical",alertstate="firing"}
        eval_time: 33m
        exp_samples: []

  - name: no node was ever scraped
    interval: 1m
    input_series:
      - series: 'up{job="node-exporter",instance="n9"}'
        values: '1x60'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsDown",severity="critical",alertstate="firing"}
        eval_time: 2m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsDown",severity="critical",alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsDown",alertstate="firing",severity="critical"}'
            value: 1

  - name: a connector worker or annals-sql that is down is not a node
    interval: 1m
    input_series:
      - series: 'up{cluster="c",job="annals",instance="n1"}'
        values: '1x60'
      - series: 'up{cluster="c",job="annals-connect",instance="w1"}'
        values: '0x60'
      - series: 'up{cluster="c",job="annals-sql",instance="s1"}'
        values: '0x60'
    promql_expr_test:
      - expr: ALERTS
        eval_time: 30m
        exp_samples: []

  - name: the pod of a read replica disappears, and returns under its name
    interval: 1m
    input_series:
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n1"}'
        values: '3x60'
      - series: 'annals_raft_learners{cluster="c",job="annals",instance="n1"}'
        values: '1x60'
      - series: 'up{cluster="c",job="annals",instance="n1"}'
        values: '1x60'
      - series: 'up{cluster="c",job="annals",instance="n2"}'
        values: '1x60'
      - series: 'up{cluster="c",job="annals",instance="n3"}'
        values: '1x60'
      - series: 'up{cluster="c",job="annals",instance="r1"}'
        values: '1x10 stale _x18 1x30'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsMemberMissing",severity="warning",alertstate="firing"}
        eval_time: 19m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsMemberMissing",severity="warning",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsMemberMissing",alertstate="firing",severity="warning",cluster="c",job="annals"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsMemberMissing",severity="warning",alertstate="firing"}
        eval_time: 32m
        exp_samples: []

  - name: the first report of an outdated disk creates the series
    interval: 1m
    input_series:
      - series: 'annals_start_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '-9000+0x60'
      - series: 'annals_raft_peers_outdated_total{cluster="c",job="annals",instance="n1",peer="3"}'
        values: '_x20 1x40'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsOutdatedDisk",severity="critical",alertstate="firing"}
        eval_time: 19m
        exp_samples: []
      - expr: ALERTS{alertname="AnnalsOutdatedDisk",severity="critical",alertstate="firing"}
        eval_time: 22m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsOutdatedDisk",alertstate="firing",severity="critical",cluster="c",job="annals",peer="3"}'
            value: 1
      - expr: ALERTS{alertname="AnnalsOutdatedDisk",severity="critical",alertstate="firing"}
        eval_time: 40m
        exp_samples: []

  - name: a leader that has just started finds an outdated disk
    interval: 1m
    input_series:
      - series: 'annals_start_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '_x20 1200x40'
      - series: 'annals_raft_peers_outdated_total{cluster="c",job="annals",instance="n1",peer="3"}'
        values: '_x22 1x38'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsOutdatedDisk",severity="critical",alertstate="firing"}
        eval_time: 24m
        exp_samples:
          - labels: 'ALERTS{alertname="AnnalsOutdatedDisk",alertstate="firing",severity="critical",cluster="c",job="annals",peer="3"}'
            value: 1

  - name: an old report of an outdated disk is not new after a gap in the scrapes
    interval: 1m
    input_series:
      - series: 'annals_start_timestamp_seconds{cluster="c",job="annals",instance="n1"}'
        values: '_x20 -9000+0x40'
      - series: 'annals_raft_peers_outdated_total{cluster="c",job="annals",instance="n1",peer="3"}'
        values: '_x20 1x40'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsOutdatedDisk",severity="critical",alertstate="firing"}
        eval_time: 22m
        exp_samples: []

  - name: a single voter is the leader without any acknowledgement
    interval: 1m
    input_series:
      - series: 'annals_raft_voters{cluster="c",job="annals",instance="n1"}'
        values: '1x20'
      - series: 'annals_raft_is_leader{cluster="c",job="annals",instance="n1"}'
        values: '1x20'
      - series: 'annals_raft_quorum_acked_seconds{cluster="c",job="annals",instance="n1"}'
        values: '0+60x20'
    promql_expr_test:
      - expr: ALERTS{alertname="AnnalsNoLeader",severity="critical",alertstate="firing"}
        eval_time: 10m
        exp_samples: []
