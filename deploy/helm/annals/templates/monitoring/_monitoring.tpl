{{/* The label `cluster`, which ties the PodMonitors, rules and dashboards of a release together. */}}
{{- define "annals.monitoring.cluster" -}}
{{ .Values.monitoring.cluster | default (printf "%s/%s" .Release.Namespace (include "annals.fullname" .)) }}
{{- end }}

{{/* The metadata of an object, with more labels. Argument: (list ROOT SUFFIX LABELS). */}}
{{- define "annals.monitoring.metadata" -}}
{{- $metadata := include "annals.metadata" (list (index . 0) (index . 1) "") | fromYaml }}
{{- $_ := set $metadata "labels" (merge (dict) (index . 2) $metadata.labels) }}
{{- toYaml $metadata }}
{{- end }}

{{/* The labels of a scrape target. Argument: (list ROOT JOB). */}}
{{- define "annals.monitoring.relabelings" -}}
# The rules recognise nodes and workers by their job, whatever the release is called.
- { action: replace, targetLabel: job, replacement: {{ index . 1 }} }
- { action: replace, targetLabel: cluster, replacement: {{ include "annals.monitoring.cluster" (index . 0) | quote }} }
# By default, `instance` is the pod's IP address, which changes at every restart.
- { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}

{{/* The expression of a rule, adjusted to the values if it records an expectation. Argument: (list ROOT RULE). */}}
{{- define "annals.monitoring.expression" -}}
{{- $root := index . 0 }}
{{- $rule := index . 1 }}
{{- $values := $root.Values }}
{{- $record := $rule.record | default "" }}
{{- $cluster := include "annals.monitoring.cluster" $root }}
{{- $reported := printf "group by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster=%q})" $cluster }}
{{- if eq $record "cluster:annals_nodes:expected" }}
  {{- /* A pod that has never started is not a member yet. The number of autoscaled replicas is unknown. */}}
  {{- $replicas := ternary 0 $values.readReplicas.count $values.readReplicas.autoscaled }}
  {{- printf "clamp_min(%s, %d)" $rule.expr (add $values.replicaCount $replicas) }}
{{- else if eq $record "cluster:annals_connector_workers:expected" }}
  {{- printf `label_replace(vector(%d), "cluster", %q, "", "")` (int $values.connectors.replicaCount) $cluster }}
{{- else if eq $record "cluster:annals_backup_age_seconds:limit" }}
  {{- printf "%s * %d" $reported (int64 $values.monitoring.rules.backupMaxAgeSeconds) }}
{{- else }}
  {{- $rule.expr }}
{{- end }}
{{- end }}
