{{- $settings := .Values.monitoring.podMonitor }}
{{- if $settings.enabled }}
{{- $tls := include "annals.tls" . }}
{{- if and $settings.basicAuthSecret (not $tls) }}
  {{- fail "monitoring.podMonitor.basicAuthSecret needs TLS, because there are no accounts without it" }}
{{- end }}
# A PodMonitor instead of a ServiceMonitor, because the metrics of a pod that is not ready matter most.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "annals.monitoring.metadata" (list . "" $settings.labels) | nindent 2 }}
spec:
  selector:
    {{- include "annals.votersAndReplicas" . | nindent 4 }}
  podMetricsEndpoints:
    - port: grpc
      path: /metrics
      interval: {{ $settings.interval }}
      {{- if $tls }}
      scheme: https
      tlsConfig:
        ca: { secret: { name: {{ include "annals.nodeSecret" . | quote }}, key: ca.crt } }
        # Pods are scraped by IP address, which is not in the certificate.
        serverName: {{ include "annals.fullname" . }}-headless.{{ .Release.Namespace }}.svc
      {{- end }}
      {{- with $settings.basicAuthSecret }}
      basicAuth:
        username: { name: {{ quote . }}, key: username }
        password: { name: {{ quote . }}, key: password }
      {{- end }}
      relabelings:
        {{- include "annals.monitoring.relabelings" (list . "annals") | nindent 8 }}
{{- if .Values.connectors.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "annals.monitoring.metadata" (list . "-connector" $settings.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "annals.selector" (list . "connector") | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: {{ $settings.interval }}
      relabelings:
        {{- include "annals.monitoring.relabelings" (list . "annals-connect") | nindent 8 }}
{{- end }}
{{- if .Values.sql.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "annals.monitoring.metadata" (list . "-sql" $settings.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "annals.selector" (list . "sql") | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: {{ $settings.interval }}
      relabelings:
        {{- include "annals.monitoring.relabelings" (list . "annals-sql") | nindent 8 }}
{{- end }}
{{- end }}
