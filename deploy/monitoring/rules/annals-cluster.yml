# Alerts about the cluster: leaders, members, replication.
# Each alert has a runbook in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-cluster
    rules:
      # The nodes that should be scraped: all members of the cluster.
      # The Helm chart raises this to the number that it declares.
      - record: cluster:annals_nodes:expected
        expr: max by (cluster, job) (annals_raft_voters{cluster=~".*"} + annals_raft_learners{cluster=~".*"})

      - alert: AnnalsDown
        # The first part finds a cluster that had targets within a day, and `absent` one that had none.
        # The delay gives the Prometheus operator time to unload the rules of a cluster that was stopped on purpose.
        expr: |
          (
            group by (cluster) (last_over_time(up{cluster=~".*",job=~".*annals.*",job!~".*annals-(connect|sql).*"}[1d]))
            unless on (cluster) up{cluster=~".*",job=~".*annals.*",job!~".*annals-(connect|sql).*"} == 1
          )
          or on () absent(up{cluster=~".*",job=~".*annals.*",job!~".*annals-(connect|sql).*"})
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} is up"
          description: >-
            Prometheus cannot scrape any node, or finds none to scrape. Either the cluster is down, or it is no longer monitored.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsDown.md

      - alert: AnnalsNoLeader
        expr: cluster:annals_leaders:count{cluster=~".*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no leader"
          description: >-
            No leader is confirmed by a quorum. Appends and linearizable reads fail. Subscriptions end. Local reads continue to work.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsNoLeader.md

      - alert: AnnalsQuorumLost
        expr: |
          cluster:annals_voters_up:count{cluster=~".*"} < on (cluster, job) floor(cluster:annals_raft_voters:max{cluster=~".*"} / 2) + 1
          or sum by (cluster, job) (up{cluster=~".*",job=~".*annals.*",job!~".*annals-(connect|sql).*"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.cluster }} has lost its quorum"
          description: >-
            Only {{ $value }} of its voters are up, fewer than a majority. Appends fail until more voters are back.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsQuorumLost.md

      - alert: AnnalsQuorumAtRisk
        expr: |
          cluster:annals_voters_up:count{cluster=~".*"} == on (cluster, job) (floor(cluster:annals_raft_voters:max{cluster=~".*"} / 2) + 1)
          and on (cluster, job) cluster:annals_raft_voters:max{cluster=~".*"} > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} cannot tolerate another failure"
          description: >-
            Only {{ $value }} of its voters are up, a bare majority. One more failure stops all appends.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsQuorumAtRisk.md

      - alert: AnnalsMemberDown
        expr: up{cluster=~".*",job=~".*annals.*",job!~".*annals-(connect|sql).*"} == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is down or unreachable"
          description: >-
            The node could not be scraped for 10 minutes. Its process, its host or the network to it is down.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsMemberDown.md

      - alert: AnnalsMemberMissing
        # AnnalsMemberDown needs a target that fails. A pod that is pending or deleted has no target.
        expr: |
          cluster:annals_nodes:expected{cluster=~".*"}
          - on (cluster, job) count by (cluster, job) (group by (cluster, job, instance) (up{cluster=~".*",job=~".*annals.*",job!~".*annals-(connect|sql).*"}))
          > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} is missing a node"
          description: >-
            Prometheus finds no target for {{ $value }} of its nodes. A pod may be pending, or may have been deleted.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsMemberMissing.md

      - alert: AnnalsNotReady
        expr: annals_ready{cluster=~".*"} == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: >-
            The node is running, but /readyz reports that it should not receive client traffic. Requests that reach it anyway may be rejected.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsNotReady.md

      - alert: AnnalsFrequentElections
        # A rolling restart must not count. Each restart explains two changes, because a node with a higher
        # priority takes the leadership back.
        expr: |
          max by (cluster, job) (increase(annals_raft_leader_changes_total{cluster=~".*"}[15m]))
          - (
            2 * sum by (cluster, job) (changes(annals_start_timestamp_seconds{cluster=~".*"}[15m]))
            or max by (cluster, job) (annals_raft_leader_changes_total{cluster=~".*"}) * 0
          )
          >= 4
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} has frequent leader elections"
          description: >-
            The leader changed {{ $value | humanize }} times in 15 minutes, not counting restarts. Each change blocks appends for about a second.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFrequentElections.md

      - alert: AnnalsReplicationLag
        expr: |
          peer:annals_raft_lag_entries:max{cluster=~".*"} > 1000
          and deriv(peer:annals_raft_lag_entries:max{cluster=~".*"}[5m]) >= 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.peer }} of cluster {{ $labels.cluster }} has high replication lag"
          description: >-
            It lags the leader by {{ $value | humanize }} log entries and is not catching up.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsReplicationLag.md

      - alert: AnnalsLearnerStuck
        expr: |
          (
            annals_node_info{cluster=~".*",role="learner"}
            * on (cluster, job, instance) group_left ()
            (
              max by (cluster, job) (annals_raft_commit_index{cluster=~".*"})
              - on (cluster, job) group_right () max by (cluster, job, instance) (annals_raft_applied_index{cluster=~".*"})
            )
          ) > 1000
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Learner {{ $labels.instance }} is not catching up"
          description: >-
            This non-voting node lags by {{ $value | humanize }} log entries, and has been far behind for an hour. It cannot be promoted to voter, and reads from it return stale data.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsLearnerStuck.md

      - alert: AnnalsCatchUpFailing
        expr: |
          sum by (cluster, job, peer) (increase(annals_raft_catch_ups_total{cluster=~".*",result="failed"}[30m])) > 3
          unless on (cluster, job, peer) sum by (cluster, job, peer) (increase(annals_raft_catch_ups_total{cluster=~".*",result="ok"}[30m])) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.peer }} of cluster {{ $labels.cluster }} cannot catch up"
          description: >-
            In 30 minutes, {{ $value | humanize }} attempts to transfer the missing events to it failed, and none succeeded.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCatchUpFailing.md

      - alert: AnnalsOutdatedDisk
        # The series first appears with the value 1, which `increase` does not see. It is new if the node
        # did not report it 15 minutes ago, or has started since then.
        expr: |
          sum by (cluster, job, peer) (
            increase(annals_raft_peers_outdated_total{cluster=~".*"}[15m]) > 0
            or (
              (annals_raft_peers_outdated_total{cluster=~".*"} unless annals_raft_peers_outdated_total{cluster=~".*"} offset 15m)
              and on (cluster, job, instance) annals_start_timestamp_seconds{cluster=~".*"} offset 15m
            )
            or (annals_raft_peers_outdated_total{cluster=~".*"} and on (cluster, job, instance) time() - annals_start_timestamp_seconds{cluster=~".*"} < 900)
          ) > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "Node {{ $labels.peer }} of cluster {{ $labels.cluster }} has an outdated disk"
          description: >-
            Entries that the node has acknowledged are missing from its disk, which was wiped, swapped, or replaced with an older copy. The cluster has excluded the node to prevent data loss.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsOutdatedDisk.md
