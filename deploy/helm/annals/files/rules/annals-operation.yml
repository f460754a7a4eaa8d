# Alerts about versions, certificates, configuration and the process.
# Each alert has a runbook in docs/runbooks/ and a test in tests/monitoring/rules/.
groups:
  - name: annals-operation
    rules:
      - alert: AnnalsCertificateExpiry
        expr: annals_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon"
          description: >-
            The {{ $labels.file }} expires in {{ $value | humanizeDuration }}. After that, new connections fail.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCertificateExpiry.md

      - alert: AnnalsCertificateExpiry
        expr: annals_tls_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within two days"
          description: >-
            The {{ $labels.file }} expires in {{ $value | humanizeDuration }}. After that, new connections fail.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCertificateExpiry.md

      - alert: AnnalsReloadFailed
        expr: |
          annals_config_last_reload_success == 0
          or increase(annals_tls_reloads_total{result="rejected"}[1h]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} failed to reload its configuration or certificate"
          description: >-
            The node cannot use the changed files and continues to run with the previous ones. Its next start will fail.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsReloadFailed.md

      - alert: AnnalsVersionSkew
        expr: cluster:annals_version_skew:count > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} is running mixed versions"
          description: >-
            The nodes have been running different builds for an hour. A rolling upgrade may be stuck.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsVersionSkew.md

      - alert: AnnalsRestarting
        expr: changes(annals_start_timestamp_seconds[15m]) > 2
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is restarting repeatedly"
          description: >-
            The process was started {{ $value | humanize }} times in 15 minutes.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsRestarting.md

      - alert: AnnalsErrorsLogged
        expr: increase(annals_log_lines_total{level="error"}[10m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is logging errors"
          description: >-
            {{ $value | humanize }} errors were logged in 10 minutes. Each of them requires action from an operator.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsErrorsLogged.md

      - alert: AnnalsFileDescriptors
        expr: process_open_fds{job=~".*annals.*"} / process_max_fds{job=~".*annals.*"} > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors"
          description: >-
            It uses {{ $value | humanizePercentage }} of its file descriptor limit.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFileDescriptors.md
