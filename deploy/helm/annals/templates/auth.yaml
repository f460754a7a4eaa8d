{{- /*
Identity providers and policies are stored in the cluster's log, so a hook applies them after each
install, upgrade and rollback. Each of its commands changes nothing if the cluster already has that
state. The image has no shell, so each command is a container.
*/}}
{{- $auth := .Values.auth }}
{{- $fullname := include "annals.fullname" . }}
{{- $providers := include "annals.providers" . | fromJson }}

{{- /* The policies precede the providers, so that a new identity never has the default permissions. */}}
{{- $steps := list }}
{{- range $auth.deletedProviders }}
  {{- $steps = append $steps (list (printf "delete-%s" .) "auth" "provider" "delete" . "--if-exists" "--yes") }}
{{- end }}
{{- if $auth.policies }}
  {{- $steps = append $steps (list "policies" "auth" "policy" "apply" "/etc/annals/definitions/policies.json") }}
{{- end }}
{{- range $name, $_ := $providers }}
  {{- $steps = append $steps (list (printf "apply-%s" $name) "auth" "provider" "apply" (printf "/etc/annals/definitions/%s.toml" $name)) }}
{{- end }}

{{- if $steps }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "annals.metadata" (list . "-auth" "hook") | nindent 2 }}
{{- if or $providers $auth.policies }}
data:
  {{- range $name, $definition := $providers }}
  {{ $name }}.toml: {{ toJson $definition }}
  {{- end }}
  {{- with $auth.policies }}
  policies.json: {{ toRawJson . | toJson }}
  {{- end }}
{{- end }}
{{- if not (include "annals.stopped" .) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "annals.metadata" (list . "-auth" "hook") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # Without --wait, Helm starts the hook before the nodes are ready. The retries take about five
  # minutes, and their pods are kept, so that the error can be read.
  backoffLimit: 5
  # A pod that could not start must not apply old definitions long after Helm has given up.
  activeDeadlineSeconds: 900
  template:
    metadata:
      labels:
        {{- include "annals.podLabels" . | nindent 8 }}
        app.kubernetes.io/component: hook
    spec:
      restartPolicy: Never
      {{- include "annals.pod" (list . .Values) | nindent 6 }}
      {{- range $index, $step := $steps }}
      {{- if eq (add1 $index) (len $steps) }}
      containers:
      {{- else if eq $index 0 }}
      initContainers:
      {{- end }}
        - name: {{ first $step }}
          {{- include "annals.container" $ | nindent 10 }}
          args: {{ rest $step | toJson }}
          env:
            {{- include "annals.namespaceEnv" $ | nindent 12 }}
            - name: ANNALS_URL
              value: {{ include "annals.nodeUrl" (list $ (include "annals.serviceHost" $)) | quote }}
          {{- include "annals.commandResources" $ | nindent 10 }}
          volumeMounts:
            - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
            - { name: definitions, mountPath: /etc/annals/definitions, readOnly: true }
      {{- end }}
      volumes:
        - name: tls
          secret:
            secretName: {{ include "annals.nodeSecret" . | quote }}
            defaultMode: 288 # 0440
        - name: definitions
          configMap: { name: {{ $fullname }}-auth }
{{- end }}
{{- end }}

{{- if and .Values.networkPolicy.enabled .Values.networkPolicy.providersEgress (or $providers $auth.secrets) }}
---
# Nodes connect to identity providers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "annals.metadata" (list . "-to-providers" "") | nindent 2 }}
spec:
  podSelector:
    {{- include "annals.votersAndReplicas" . | nindent 4 }}
  policyTypes: [Egress]
  egress:
    {{- toYaml .Values.networkPolicy.providersEgress | nindent 4 }}
{{- end }}

{{- if and $auth.kubernetes.enabled $auth.kubernetes.createRoleBinding }}
---
# The role allows reading the API server's discovery document and public keys, and nothing else.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $fullname }}-issuer-discovery-{{ .Release.Namespace }}
  labels:
    {{- include "annals.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:service-account-issuer-discovery
subjects:
  - kind: ServiceAccount
    name: {{ include "annals.serviceAccountName" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
