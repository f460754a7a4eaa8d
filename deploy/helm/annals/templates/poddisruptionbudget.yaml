{{- if .Values.podDisruptionBudget.enabled }}
# Allows `kubectl drain` and autoscalers to evict one pod at a time. Rolling updates ignore the
# budget; they are serialized by each node's drain (preStop).
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "annals.metadata" (list . "" "voter") | nindent 2 }}
spec:
  maxUnavailable: 1
  # unhealthyPodEvictionPolicy keeps its default: a pod that is not ready may still be needed for
  # a quorum.
  selector:
    matchLabels:
      {{- include "annals.selector" (list . "voter") | nindent 6 }}
{{- end }}
