{{- if .Values.serviceAccount.create }}
# Annals needs no permissions in Kubernetes: it finds its peers by DNS.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "annals.serviceAccountName" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annals.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
