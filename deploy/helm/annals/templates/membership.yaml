{{- $voters := int .Values.replicaCount }}
# Everything that depends on the number of voters. It is not in the pod template, so that scaling
# restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "annals.metadata" (list . "-membership" "voter") | nindent 2 }}
data:
  # The number of empty nodes that start a new cluster, or 0 for never. Keep it equal to the number
  # of voters: a cluster is then started only if every voter is empty, so the pods that a scale-up
  # adds can never start a second one, even while they cannot find the others.
  BOOTSTRAP_EXPECT: "{{ if .Values.bootstrap }}{{ $voters }}{{ else }}0{{ end }}"
  {{- if .Values.scaleDownHook.enabled }}
  # The first argument of the scale-down hook of the next upgrade or rollback, by its target.
  {{- range list 1 3 }}
  SCALE_TO_{{ . }}: {{ ternary "cluster" "--version" (gt $voters .) | quote }}
  {{- end }}
  {{- end }}
  # The next `helm upgrade` compares its values with these.
  VOTERS: "{{ $voters }}"
  RESTORING: "{{ .Values.restore.enabled }}"
