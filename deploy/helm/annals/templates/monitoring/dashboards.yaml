{{- /*
One ConfigMap for each file of deploy/monitoring/dashboards, which deploy/k8s/render copies to
files/dashboards. The sidecar puts the dashboards of all releases into one directory, and Grafana
rejects duplicates. So each release has its own file names, uids, titles and tag.
*/}}
{{- $settings := .Values.monitoring.dashboards }}
{{- if $settings.enabled }}
{{- $cluster := include "annals.monitoring.cluster" . }}
{{- $id := sha256sum $cluster | trunc 8 }}
{{- $tag := printf "annals-%s" $id }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
  {{- $name := base $path | trimPrefix "annals-" | trimSuffix ".json" }}
  {{- $dashboard := $.Files.Get $path | mustFromJson }}
  {{- $_ := set $dashboard "uid" (printf "%s-%s" $dashboard.uid $id) }}
  {{- $_ := set $dashboard "title" (printf "%s (%s)" $dashboard.title $cluster) }}

  {{- /* Link only to the dashboards of this release, and show only its cluster. */}}
  {{- $_ := set $dashboard "tags" (append $dashboard.tags $tag) }}
  {{- range $dashboard.links }}
    {{- $_ := set . "tags" (list $tag) }}
  {{- end }}
  {{- $variables := list }}
  {{- range $dashboard.templating.list }}
    {{- $constant := dict "name" "cluster" "type" "constant" "query" $cluster "hide" 2 }}
    {{- $variables = append $variables (ternary $constant . (eq .name "cluster")) }}
  {{- end }}
  {{- $_ := set $dashboard.templating "list" $variables }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "annals.monitoring.metadata" (list $ (printf "-%s-dashboard" $name) $settings.labels) | nindent 2 }}
  {{- with $settings.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{ $dashboard.uid }}.json: |
    {{- toRawJson $dashboard | nindent 4 }}
{{- end }}
{{- end }}
