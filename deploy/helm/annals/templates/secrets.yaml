{{- range include "annals.accounts" . | fromJsonArray }}
{{- if and .files (not .existingSecret) }}
{{- $existing := (lookup "v1" "Secret" $.Release.Namespace .secret).data | default dict }}
---
# Generated once. It has only letters, digits and underscores, because it goes into connection strings.
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote .secret }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "annals.labels" $ | nindent 4 }}
  annotations:
    # The volumes outlive the release, and so must the passwords of their accounts.
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- $isService := .service }}
  {{- range .files }}
  {{- $generated := randAlphaNum 32 }}
  {{- if $isService }}
    {{- $generated = printf "annals_%s_%s" (randAlphaNum 32 | sha256sum | trunc 16) (randAlphaNum 64 | sha256sum) }}
  {{- end }}
  {{ quote .key }}: {{ get $existing .key | default (b64enc $generated) | quote }}
  {{- end }}
{{- end }}
{{- end }}
