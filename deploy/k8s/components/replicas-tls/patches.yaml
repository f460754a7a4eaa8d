# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-cluster
  namespace: annals
spec:
  groups:
    - name: annals-cluster
      rules:
      - expr: clamp_min(max by (cluster, job) (annals_raft_voters{cluster="annals/annals"}
          + annals_raft_learners{cluster="annals/annals"}), 5)
        record: cluster:annals_nodes:expected
      - alert: AnnalsDown
        annotations:
          description: Prometheus cannot scrape any node, or finds none to scrape. Either
            the cluster is down, or it is no longer monitored.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsDown.md
          summary: No node of cluster {{ $labels.cluster }} is up
        expr: |
          (
            group by (cluster) (last_over_time(up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}[1d]))
            unless on (cluster) up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"} == 1
          )
          or on () absent(up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"})
        for: 3m
        labels:
          namespace: annals
          severity: critical
      - alert: AnnalsNoLeader
        annotations:
          description: No leader is confirmed by a quorum. Appends and linearizable reads
            fail. Subscriptions end. Local reads continue to work.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsNoLeader.md
          summary: Cluster {{ $labels.cluster }} has no leader
        expr: cluster:annals_leaders:count{cluster="annals/annals"} == 0
        for: 1m
        labels:
          namespace: annals
          severity: critical
      - alert: AnnalsQuorumLost
        annotations:
          description: Only {{ $value }} of its voters are up, fewer than a majority.
            Appends fail until more voters are back.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsQuorumLost.md
          summary: Cluster {{ $labels.cluster }} has lost its quorum
        expr: |
          cluster:annals_voters_up:count{cluster="annals/annals"} < on (cluster, job) floor(cluster:annals_raft_voters:max{cluster="annals/annals"} / 2) + 1
          or sum by (cluster, job) (up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}) == 0
        for: 1m
        labels:
          namespace: annals
          severity: critical
      - alert: AnnalsQuorumAtRisk
        annotations:
          description: Only {{ $value }} of its voters are up, a bare majority. One more
            failure stops all appends.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsQuorumAtRisk.md
          summary: Cluster {{ $labels.cluster }} cannot tolerate another failure
        expr: |
          cluster:annals_voters_up:count{cluster="annals/annals"} == on (cluster, job) (floor(cluster:annals_raft_voters:max{cluster="annals/annals"} / 2) + 1)
          and on (cluster, job) cluster:annals_raft_voters:max{cluster="annals/annals"} > 1
        for: 5m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsMemberDown
        annotations:
          description: The node could not be scraped for 10 minutes. Its process, its
            host or the network to it is down.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsMemberDown.md
          summary: '{{ $labels.instance }} is down or unreachable'
        expr: up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}
          == 0
        for: 10m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsMemberMissing
        annotations:
          description: Prometheus finds no target for {{ $value }} of its nodes. A pod
            may be pending, or may have been deleted.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsMemberMissing.md
          summary: Cluster {{ $labels.cluster }} is missing a node
        expr: |
          cluster:annals_nodes:expected{cluster="annals/annals"}
          - on (cluster, job) count by (cluster, job) (group by (cluster, job, instance) (up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}))
          > 0
        for: 10m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsNotReady
        annotations:
          description: The node is running, but /readyz reports that it should not receive
            client traffic. Requests that reach it anyway may be rejected.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsNotReady.md
          summary: '{{ $labels.instance }} is not ready'
        expr: annals_ready{cluster="annals/annals"} == 0
        for: 10m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsFrequentElections
        annotations:
          description: The leader changed {{ $value | humanize }} times in 15 minutes,
            not counting restarts. Each change blocks appends for about a second.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFrequentElections.md
          summary: Cluster {{ $labels.cluster }} has frequent leader elections
        expr: |
          max by (cluster, job) (increase(annals_raft_leader_changes_total{cluster="annals/annals"}[15m]))
          - (
            2 * sum by (cluster, job) (changes(annals_start_timestamp_seconds{cluster="annals/annals"}[15m]))
            or max by (cluster, job) (annals_raft_leader_changes_total{cluster="annals/annals"}) * 0
          )
          >= 4
        for: 5m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsReplicationLag
        annotations:
          description: It lags the leader by {{ $value | humanize }} log entries and is
            not catching up.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsReplicationLag.md
          summary: Node {{ $labels.peer }} of cluster {{ $labels.cluster }} has high replication
            lag
        expr: |
          peer:annals_raft_lag_entries:max{cluster="annals/annals"} > 1000
          and deriv(peer:annals_raft_lag_entries:max{cluster="annals/annals"}[5m]) >= 0
        for: 5m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsLearnerStuck
        annotations:
          description: This non-voting node lags by {{ $value | humanize }} log entries,
            and has been far behind for an hour. It cannot be promoted to voter, and reads
            from it return stale data.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsLearnerStuck.md
          summary: Learner {{ $labels.instance }} is not catching up
        expr: |
          (
            annals_node_info{cluster="annals/annals",role="learner"}
            * on (cluster, job, instance) group_left ()
            (
              max by (cluster, job) (annals_raft_commit_index{cluster="annals/annals"})
              - on (cluster, job) group_right () max by (cluster, job, instance) (annals_raft_applied_index{cluster="annals/annals"})
            )
          ) > 1000
        for: 1h
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsCatchUpFailing
        annotations:
          description: In 30 minutes, {{ $value | humanize }} attempts to transfer the
            missing events to it failed, and none succeeded.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCatchUpFailing.md
          summary: Node {{ $labels.peer }} of cluster {{ $labels.cluster }} cannot catch
            up
        expr: |
          sum by (cluster, job, peer) (increase(annals_raft_catch_ups_total{cluster="annals/annals",result="failed"}[30m])) > 3
          unless on (cluster, job, peer) sum by (cluster, job, peer) (increase(annals_raft_catch_ups_total{cluster="annals/annals",result="ok"}[30m])) > 0
        for: 0m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsOutdatedDisk
        annotations:
          description: Entries that the node has acknowledged are missing from its disk,
            which was wiped, swapped, or replaced with an older copy. The cluster has
            excluded the node to prevent data loss.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsOutdatedDisk.md
          summary: Node {{ $labels.peer }} of cluster {{ $labels.cluster }} has an outdated
            disk
        expr: |
          sum by (cluster, job, peer) (
            increase(annals_raft_peers_outdated_total{cluster="annals/annals"}[15m]) > 0
            or (
              (annals_raft_peers_outdated_total{cluster="annals/annals"} unless annals_raft_peers_outdated_total{cluster="annals/annals"} offset 15m)
              and on (cluster, job, instance) annals_start_timestamp_seconds{cluster="annals/annals"} offset 15m
            )
            or (annals_raft_peers_outdated_total{cluster="annals/annals"} and on (cluster, job, instance) time() - annals_start_timestamp_seconds{cluster="annals/annals"} < 900)
          ) > 0
        for: 0m
        labels:
          namespace: annals
          severity: critical
