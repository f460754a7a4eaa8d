{{/*
Identity providers and policies. The argument of each template is the root context.
*/}}

{{/* True if the nodes have an auth_secrets_dir. */}}
{{- define "annals.hasAuthSecrets" -}}
{{ if or .Values.auth.secrets .Values.auth.kubernetes.enabled }}true{{ end }}
{{- end }}

{{/* The volume `auth`, which is the nodes' auth_secrets_dir. The kubelet keeps its files up to date. */}}
{{- define "annals.authVolume" -}}
- name: auth
  projected:
    defaultMode: 288 # 0440
    sources:
      {{- if .Values.auth.kubernetes.enabled }}
      # The node's own token and the cluster's CA, with which it fetches the API server's keys.
      - serviceAccountToken: { path: kubernetes-token, expirationSeconds: 3600 }
      - configMap:
          name: kube-root-ca.crt
          items: [{ key: ca.crt, path: kubernetes-ca.pem }]
      {{- end }}
      {{- with .Values.auth.secrets }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
{{- end }}

{{/* The definition of the provider for the tokens of service accounts. JSON strings are valid TOML. */}}
{{- define "annals.kubernetesProvider" -}}
{{- $settings := .Values.auth.kubernetes -}}
name = {{ toRawJson $settings.name }}
{{- with $settings.runAs }}
run_as = {{ toRawJson . }}
{{- end }}

[oidc]
issuer = {{ $settings.issuer | default (printf "https://kubernetes.default.svc.%s" .Values.clusterDomain) | toRawJson }}
audience = {{ toRawJson $settings.audience }}
jwks_url = "https://kubernetes.default.svc/openid/v1/jwks"
jwks_token_file = "kubernetes-token"
ca_file = "kubernetes-ca.pem"

[subjects]
{{- range $account, $groups := $settings.serviceAccounts }}
{{- if $groups }}
{{ printf "system:serviceaccount:%s" (replace "/" ":" $account) | toRawJson }} = {{ toRawJson $groups }}
{{- end }}
{{- end }}
{{ end }}

{{/* The definitions of all providers, as a JSON object with their names as keys. */}}
{{- define "annals.providers" -}}
{{- $providers := dict }}
{{- range $name, $definition := .Values.auth.providers }}
  {{- if $definition }}
    {{- $_ := set $providers $name $definition }}
  {{- end }}
{{- end }}
{{- if .Values.auth.kubernetes.enabled }}
  {{- $_ := set $providers .Values.auth.kubernetes.name (include "annals.kubernetesProvider" .) }}
{{- end }}
{{- toJson $providers }}
{{- end }}
