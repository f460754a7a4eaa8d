# Alerts about versions, certificates, configuration and the process.
# Each alert has a runbook in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-operation
    rules:
      - alert: AnnalsCertificateExpiry
        expr: annals_tls_certificate_expiry_timestamp_seconds{cluster=~".*"} - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon"
          description: >-
            The {{ $labels.file }} expires in {{ $value | humanizeDuration }}. After that, new connections fail.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCertificateExpiry.md

      - alert: AnnalsCertificateExpiry
        expr: annals_tls_certificate_expiry_timestamp_seconds{cluster=~".*"} - time() < 2 * 86400
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within two days"
          description: >-
            The {{ $labels.file }} expires in {{ $value | humanizeDuration }}. After that, new connections fail.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCertificateExpiry.md

      - alert: AnnalsReloadFailed
        # The counter first appears with the value 1, which `increase` does not see. It is new if the node
        # did not report it an hour ago, or has started since then. It ends when the node restarts.
        expr: |
          annals_config_last_reload_success{cluster=~".*"} == 0
          or (
            annals_tls_reloads_total{cluster=~".*",result="rejected"} > 0
            and (
              increase(annals_tls_reloads_total{cluster=~".*"}[1h]) > 0
              or (
                (annals_tls_reloads_total{cluster=~".*"} unless annals_tls_reloads_total{cluster=~".*"} offset 1h)
                and on (cluster, job, instance) annals_start_timestamp_seconds{cluster=~".*"} offset 1h
              )
              or (annals_tls_reloads_total{cluster=~".*"} and on (cluster, job, instance) time() - annals_start_timestamp_seconds{cluster=~".*"} < 3600)
            )
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} failed to reload its configuration or certificate"
          description: >-
            The node cannot use the changed files and continues to run with the previous ones. Its next start will fail.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsReloadFailed.md

      - alert: AnnalsUsersFileNotApplied
        expr: |
          max by (cluster, job) (annals_users_file_invalid{cluster=~".*"}) > 0
          or max by (cluster, job) (annals_users_file_accounts_blocked{cluster=~".*"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The declared users of cluster {{ $labels.cluster }} are not applied"
          description: >-
            A node cannot read `users_file` or a password file, or the leader cannot apply a declared account. Previous passwords and groups remain in effect.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsUsersFileNotApplied.md

      - alert: AnnalsVersionSkew
        expr: cluster:annals_version_skew:count{cluster=~".*"} > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} is running mixed versions"
          description: >-
            The nodes have been running different builds for an hour. A rolling upgrade may be stuck.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsVersionSkew.md

      - alert: AnnalsClockWrong
        expr: abs(annals_clock_offset_seconds{cluster=~".*"}) > 60
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the log's time"
          description: >-
            The difference is {{ $value | humanizeDuration }}. A clock is wrong, or was wrong earlier.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsClockWrong.md

      - alert: AnnalsRestarting
        expr: changes(annals_start_timestamp_seconds{cluster=~".*"}[15m]) > 2
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is restarting repeatedly"
          description: >-
            The process was started {{ $value | humanize }} times in 15 minutes.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsRestarting.md

      - alert: AnnalsRestartBlocked
        expr: annals_drain_waiting_seconds{cluster=~".*"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The restart of {{ $labels.instance }} is blocked"
          description: >-
            The node has been waiting to drain for {{ $value | humanizeDuration }}. It keeps running, because stopping it now is not safe for the cluster.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsRestartBlocked.md

      - alert: AnnalsErrorsLogged
        # The second line excludes a node that is gone, such as one that was removed by scaling down.
        expr: |
          increase(annals_log_lines_total{cluster=~".*",level="error"}[10m]) > 0
          and annals_log_lines_total{cluster=~".*"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is logging errors"
          description: >-
            {{ $value | humanize }} errors were logged in 10 minutes. Each of them requires action from an operator.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsErrorsLogged.md

      - alert: AnnalsFileDescriptors
        expr: process_open_fds{cluster=~".*",job=~".*annals.*",job!~".*annals-(connect|sql).*"} / process_max_fds{cluster=~".*",job=~".*annals.*",job!~".*annals-(connect|sql).*"} > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors"
          description: >-
            It uses {{ $value | humanizePercentage }} of its file descriptor limit.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFileDescriptors.md
