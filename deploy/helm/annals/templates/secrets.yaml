{{- range include "annals.accounts" . | fromJsonArray }}
{{- if not .existingSecret }}
{{- $existing := (lookup "v1" "Secret" $.Release.Namespace .secret).data | default dict }}
---
# Generated once. It has only letters and digits, because it goes into connection strings.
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
  {{ quote .passwordKey }}: {{ get $existing .passwordKey | default (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
{{- end }}
