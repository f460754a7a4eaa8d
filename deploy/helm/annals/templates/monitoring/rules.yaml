{{- /*
One PrometheusRule for each file of deploy/monitoring/rules, which deploy/k8s/render copies to
files/rules. Every selector there has a matcher for all clusters. Replacing it restricts the rules
to this release, so that any number of releases can share a Prometheus.
*/}}
{{- $settings := .Values.monitoring.rules }}
{{- if $settings.enabled }}
{{- if not .Values.monitoring.podMonitor.enabled }}
  {{- fail "monitoring.rules.enabled needs monitoring.podMonitor.enabled, which sets the labels that the rules select" }}
{{- end }}
{{- $scope := printf "cluster=%q" (include "annals.monitoring.cluster" .) }}
{{- /* Aggregation drops `namespace`, by which Alertmanager often routes. */}}
{{- $alertLabels := merge (dict) $settings.alertLabels (dict "namespace" .Release.Namespace) }}
{{- $alerts := list }}

{{- range $path, $_ := .Files.Glob "files/rules/*.yml" }}
  {{- $name := base $path | trimPrefix "annals-" | trimSuffix ".yml" }}
  {{- $source := $.Files.Get $path | fromYaml }}
  {{- $groups := list }}
  {{- range $group := required (printf "%s has no groups" $path) $source.groups }}
    {{- $rules := list }}
    {{- range $rule := $group.rules }}
      {{- $expression := include "annals.monitoring.expression" (list $ $rule) }}
      {{- $_ := set $rule "expr" (replace `cluster=~".*"` $scope $expression) }}
      {{- if $rule.alert }}
        {{- $alerts = append $alerts $rule.alert }}
        {{- $_ := merge $rule.labels $alertLabels }}
      {{- end }}
      {{- if not (has ($rule.alert | default "record") $settings.disabledAlerts) }}
        {{- $rules = append $rules $rule }}
      {{- end }}
    {{- end }}
    {{- if $rules }}
      {{- $groups = append $groups (set $group "rules" $rules) }}
    {{- end }}
  {{- end }}

  {{- /* What is not meant to run must not alert. */}}
  {{- $unused := and (eq $name "connectors") (not $.Values.connectors.enabled) }}
  {{- if and $groups (not $unused) (not (include "annals.stopped" $)) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "annals.monitoring.metadata" (list $ (printf "-%s" $name) $settings.labels) | nindent 2 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
  {{- end }}
{{- end }}

{{- if not $alerts }}
  {{- fail "the chart has no files/rules: run deploy/k8s/render" }}
{{- end }}
{{- range $settings.disabledAlerts }}
  {{- if not (has . $alerts) }}
    {{- fail (printf "monitoring.rules.disabledAlerts: there is no alert %q" .) }}
  {{- end }}
{{- end }}
{{- end }}
