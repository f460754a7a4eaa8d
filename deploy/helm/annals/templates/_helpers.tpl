{{/*
Names, labels and the parts that all pods share. Unless a template says otherwise, its argument is
the root context. A template that answers a question returns "true" or the empty string.

Quote every scalar that can consist of a value alone: 123, no and null are valid names.
*/}}

{{- define "annals.name" -}}
{{ .Values.nameOverride | default .Chart.Name | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/*
The prefix of all object names. It has at most 33 characters, because the name of a CronJob has at
most 52, and suffixes have up to 19. A hash keeps long names distinct.
*/}}
{{- define "annals.fullname" -}}
{{- $chart := include "annals.name" . }}
{{- $name := printf "%s-%s" .Release.Name $chart }}
{{- if .Values.fullnameOverride }}
  {{- $name = .Values.fullnameOverride }}
{{- else if contains $chart .Release.Name }}
  {{- $name = .Release.Name }}
{{- end }}
{{- /* The name of a release may contain dots or start with a digit, but that of a Service may not. */}}
{{- $valid := $name | replace "." "-" }}
{{- if regexMatch "^[0-9]" $valid }}
  {{- $valid = printf "annals-%s" $valid }}
{{- end }}
{{- if or (ne $valid $name) (gt (len $name) 33) }}
  {{- printf "%s-%s" ($valid | trunc 24 | trimSuffix "-") (sha256sum $name | trunc 8) }}
{{- else }}
  {{- $name }}
{{- end }}
{{- end }}

{{/* Selects all pods of the release. Add app.kubernetes.io/component to select some of them. */}}
{{- define "annals.selectorLabels" -}}
app.kubernetes.io/name: {{ include "annals.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/*
The labels of pods, except the component. They contain no version, so that a new chart alone
restarts nothing. checks.yaml keeps the values from replacing a label that a selector uses.
*/}}
{{- define "annals.podLabels" -}}
{{- $defaults := dict
  "app.kubernetes.io/name" (include "annals.name" .)
  "app.kubernetes.io/instance" .Release.Name
  "app.kubernetes.io/part-of" "annals"
}}
{{- mergeOverwrite $defaults (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/* The same with the `podLabels` of the values, which take precedence. Argument: (list ROOT LABELS). */}}
{{- define "annals.podLabelsWith" -}}
{{- $defaults := include "annals.podLabels" (index . 0) | fromYaml }}
{{- mergeOverwrite $defaults (index . 1 | default dict) | toYaml }}
{{- end }}

{{/* The labels of all other objects. */}}
{{- define "annals.labels" -}}
{{- $defaults := dict
  "app.kubernetes.io/version" .Chart.AppVersion
  "app.kubernetes.io/managed-by" .Release.Service
  "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_")
}}
{{- mergeOverwrite $defaults (include "annals.podLabels" . | fromYaml) | toYaml }}
{{- end }}

{{/* The name, namespace and labels of an object. Argument: (list ROOT SUFFIX COMPONENT). */}}
{{- define "annals.metadata" -}}
{{- $root := index . 0 -}}
name: {{ print (include "annals.fullname" $root) (index . 1) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "annals.labels" $root | nindent 2 }}
  {{- with index . 2 }}
  app.kubernetes.io/component: {{ . }}
  {{- end }}
{{- end }}

{{/* Selects the pods of one component. Argument: (list ROOT COMPONENT). */}}
{{- define "annals.selector" -}}
{{ include "annals.selectorLabels" (index . 0) }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* A label selector for all nodes. */}}
{{- define "annals.votersAndReplicas" -}}
matchLabels:
  {{- include "annals.selectorLabels" . | nindent 2 }}
matchExpressions:
  - { key: app.kubernetes.io/component, operator: In, values: [voter, replica] }
{{- end }}

{{- define "annals.serviceAccountName" -}}
{{- $default := ternary (include "annals.fullname" .) "default" .Values.serviceAccount.create }}
{{- .Values.serviceAccount.name | default $default }}
{{- end }}

{{/* True if no node may run. */}}
{{- define "annals.stopped" -}}
{{ if or .Values.stopped .Values.restore.enabled }}true{{ end }}
{{- end }}

{{- define "annals.externalAccess" -}}
{{- $access := .Values.externalAccess }}
{{- if or $access.service.enabled $access.ingress.enabled $access.gateway.enabled }}true{{ end }}
{{- end }}

{{/*
A value as the text of an argument or an environment variable. Helm reads the numbers in a values
file as floats, and would print 1000000000 as 1e+09. Kubernetes would expand $(NAME).
*/}}
{{- define "annals.text" -}}
{{- if kindIs "string" . }}
  {{- replace "$" "$$" . }}
{{- else if and (kindIs "float64" .) (eq (floor .) .) }}
  {{- printf "%.0f" . }}
{{- else }}
  {{- toRawJson . | replace "$" "$$" }}
{{- end }}
{{- end }}

{{/* --- TLS ---------------------------------------------------------------------------------- */}}

{{- define "annals.tls" -}}
{{ if ne .Values.tls.mode "disabled" }}true{{ end }}
{{- end }}

{{- define "annals.clusterName" -}}
{{ .Values.tls.clusterName | default (printf "%s.%s" (include "annals.fullname" .) .Release.Namespace) }}
{{- end }}

{{/* The name of the Secret with the node certificate and ca.crt. */}}
{{- define "annals.nodeSecret" -}}
{{- if eq .Values.tls.mode "existingSecret" }}
  {{- .Values.tls.existingSecret }}
{{- else }}
  {{- include "annals.fullname" . }}-node
{{- end }}
{{- end }}

{{/* The name of the Secret with the public certificate, or the empty string. */}}
{{- define "annals.publicSecret" -}}
{{- if .Values.tls.public.issuerRef }}
  {{- include "annals.fullname" . }}-public
{{- else }}
  {{- .Values.tls.public.existingSecret }}
{{- end }}
{{- end }}

{{/* The name of the Secret with the certificate of annals-sql. */}}
{{- define "annals.sqlSecret" -}}
{{ .Values.sql.tls.existingSecret | default (printf "%s-sql" (include "annals.fullname" .)) }}
{{- end }}

{{/* The port of a Service that leads to nodes. gRPC and HTTP share it. */}}
{{- define "annals.servicePort" -}}
name: grpc
targetPort: grpc
appProtocol: {{ if include "annals.tls" . }}https{{ else }}kubernetes.io/h2c{{ end }}
{{- end }}

{{/* --- connection strings ------------------------------------------------------------------- */}}

{{/* The host of the Service for clients, for a container that has "annals.namespaceEnv". */}}
{{- define "annals.serviceHost" -}}
{{ include "annals.fullname" . }}.$(POD_NAMESPACE).svc
{{- end }}

{{- define "annals.namespaceEnv" -}}
- name: POD_NAMESPACE
  valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
{{- end }}

{{/* Connects as an administrator, with the node certificate. Argument: (list ROOT HOST). */}}
{{- define "annals.nodeUrl" -}}
{{- if include "annals.tls" (index . 0) -}}
kurrentdb://{{ index . 1 }}:2113?tlsCaFile=/etc/annals/tls/ca.crt&userCertFile=/etc/annals/tls/tls.crt&userKeyFile=/etc/annals/tls/tls.key
{{- else -}}
kurrentdb://{{ index . 1 }}:2113?tls=false
{{- end }}
{{- end }}

{{/* Connects with the files of "annals.accountVolume". Argument: (list ROOT LOGIN). */}}
{{- define "annals.accountUrl" -}}
{{- $root := index . 0 }}
{{- $host := include "annals.serviceHost" $root }}
{{- if include "annals.tls" $root -}}
kurrentdb://{{ index . 1 }}@{{ $host }}:2113?tlsCaFile=/etc/annals/tls/ca.crt&passwordFile=/etc/annals/tls/password
{{- else -}}
kurrentdb://{{ $host }}:2113?tls=false
{{- end }}
{{- end }}

{{/* --- accounts ----------------------------------------------------------------------------- */}}

{{/*
All accounts whose passwords the chart knows, as a JSON array. Each has the keys of an entry of
auth.users, and also `secret`, the name of its Secret, and `files`, the items of that Secret as the
nodes mount them. It is empty without TLS.
*/}}
{{- define "annals.accounts" -}}
{{- $fullname := include "annals.fullname" . }}
{{- $declared := list }}
{{- if include "annals.tls" . }}
  {{- $declared = append $declared (merge (dict "login" "admin" "groups" (list "$admins")) .Values.auth.admin) }}
  {{- if and .Values.backup.enabled .Values.backup.account.create }}
    {{- $declared = append $declared (merge (dict "login" "backup" "groups" (list "$ops")) .Values.backup.account) }}
  {{- end }}
  {{- if and .Values.connectors.enabled .Values.connectors.account.create }}
    {{- $declared = append $declared (merge (dict "login" "connectors" "groups" (list "$connectors")) .Values.connectors.account) }}
  {{- end }}
  {{- $declared = concat $declared .Values.auth.users }}
{{- end }}
{{- $accounts := list }}
{{- range $declared }}
  {{- $generated := printf "%s-user-%s" $fullname .login }}
  {{- if eq .login "admin" }}
    {{- $generated = printf "%s-admin" $fullname }}
  {{- end }}
  {{- $account := deepCopy . }}
  {{- $_ := set $account "secret" (.existingSecret | default $generated) }}
  {{- $_ := set $account "passwordKey" (.passwordKey | default "password") }}
  {{- $files := list }}
  {{- if .service }}
    {{- range ternary .apiKeys (list "key") (hasKey . "apiKeys") }}
      {{- $files = append $files (dict "key" . "path" (printf "%s.keys/%s" $account.login .)) }}
      {{- /* A client presents a key as its password. */}}
      {{- $_ := set $account "passwordKey" . }}
    {{- end }}
  {{- else }}
    {{- $files = list (dict "key" $account.passwordKey "path" (printf "%s.password" .login)) }}
  {{- end }}
  {{- $_ := set $account "files" $files }}
  {{- $accounts = append $accounts $account }}
{{- end }}
{{- toJson $accounts }}
{{- end }}

{{/* The contents of the option users_file, or the empty string. JSON strings are valid TOML. */}}
{{- define "annals.usersFile" -}}
{{- range include "annals.accounts" . | fromJsonArray }}
{{- if or (ne .login "admin") $.Values.auth.admin.managed }}
[[user]]
login = {{ toRawJson .login }}
{{- if .service }}
service = true
key_files = [{{ range $index, $file := .files }}{{ if $index }}, {{ end }}"/etc/annals/users/{{ $file.path }}"{{ end }}]
{{- else }}
password_file = "/etc/annals/users/{{ .login }}.password"
{{- end }}
groups = {{ .groups | default list | toRawJson }}
{{- with .delegates }}
delegates = {{ toRawJson . }}
{{- end }}
{{- with .fullName }}
full_name = {{ toRawJson . }}
{{- end }}
{{- if .disabled }}
disabled = true
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The volume `tls` of a client: the CA, and the password if the chart knows the account. It does not
contain the node's key. Argument: (list ROOT LOGIN).
*/}}
{{- define "annals.accountVolume" -}}
{{- $root := index . 0 }}
{{- $login := index . 1 -}}
- name: tls
  projected:
    defaultMode: 288 # 0440
    sources:
      - secret:
          name: {{ include "annals.nodeSecret" $root | quote }}
          items: [{ key: ca.crt, path: ca.crt }]
      {{- range include "annals.accounts" $root | fromJsonArray }}
      {{- if eq .login $login }}
      - secret:
          name: {{ quote .secret }}
          items: [{ key: {{ quote .passwordKey }}, path: password }]
      {{- end }}
      {{- end }}
{{- end }}

{{/* --- pods --------------------------------------------------------------------------------- */}}

{{/*
The fields that all pods have. Argument: (list ROOT PLACEMENT), where PLACEMENT is the part of the
values that has nodeSelector, tolerations and priorityClassName.
*/}}
{{- define "annals.pod" -}}
{{- $values := (index . 0).Values }}
{{- $placement := index . 1 -}}
automountServiceAccountToken: false
# Service variables that start with ANNALS_ would be read as options.
enableServiceLinks: false
securityContext:
  {{- toYaml $values.podSecurityContext | nindent 2 }}
{{- with $values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $placement.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $placement.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $placement.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* The fields that all containers have. */}}
{{- define "annals.container" -}}
{{- $image := .Values.image }}
{{- $tag := include "annals.text" ($image.tag | default .Chart.AppVersion) }}
{{- if $image.digest -}}
image: {{ printf "%s@%s" $image.repository $image.digest | quote }}
{{- else -}}
image: {{ printf "%s:%s" $image.repository $tag | quote }}
{{- end }}
imagePullPolicy: {{ $image.pullPolicy }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{/* The resources of a container that runs one short command. */}}
{{- define "annals.commandResources" -}}
resources:
  requests: { cpu: 10m, memory: 64Mi }
  limits: { memory: 256Mi }
{{- end }}

{{/* A preference to spread a component's pods. Argument: (list ROOT COMPONENT TOPOLOGY_KEY). */}}
{{- define "annals.spread" -}}
- topologyKey: {{ index . 2 }}
  maxSkew: 1
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels:
      {{- include "annals.selector" . | nindent 6 }}
{{- end }}
