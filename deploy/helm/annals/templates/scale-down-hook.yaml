{{- /*
Removes voters from the cluster before their pods are stopped.

A rollback runs the hook that was stored with the revision to which it returns, and nobody knew then
from which size that would be. So the hook decides when it runs. It reads the ConfigMap of the
revision that is still installed, which has the first argument for each target size: `cluster` if
that is a scale-down, and otherwise `--version`, with which annals exits at once. (The image has no
shell.) Only a real scale-down therefore needs a running cluster, and the hook needs no access to
the Kubernetes API.
*/}}
{{- $voters := int .Values.replicaCount }}
{{- if and .Values.scaleDownHook.enabled (lt $voters 5) }}
{{- $fullname := include "annals.fullname" . }}
{{- $installed := (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-membership" $fullname)).data }}
{{- $events := "pre-upgrade,pre-rollback" }}
{{- if and $installed (le (int $installed.VOTERS) $voters) }}
  {{- /* This upgrade is known not to scale down, so it does not have to wait for a pod. */}}
  {{- $events = "pre-rollback" }}
{{- end }}
# The default if nothing is installed yet. Argo CD also runs this hook before the first sync.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "annals.metadata" (list . "-scale-down" "hook") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  SCALE_TO_{{ $voters }}: "--version"
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "annals.metadata" (list . "-scale-down" "hook") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # The command retries until its timeout.
  backoffLimit: 0
  # A pod that could not start must not remove voters long after Helm has given up.
  activeDeadlineSeconds: {{ add 60 (int .Values.scaleDownHook.timeoutSeconds) }}
  template:
    metadata:
      labels:
        {{- include "annals.podLabels" . | nindent 8 }}
        app.kubernetes.io/component: hook
    spec:
      restartPolicy: Never
      {{- include "annals.pod" (list . .Values) | nindent 6 }}
      containers:
        - name: scale-down
          {{- include "annals.container" . | nindent 10 }}
          args:
            - $(SCALE_TO_{{ $voters }})
            - scale
            - "{{ $voters }}"
            - --yes
            - --no-wait
            # Time for the readiness probe to take each node out of the Service before it is removed.
            - --delay={{ add 8 (int .Values.drainDelaySeconds) }}s
            - --timeout={{ int .Values.scaleDownHook.timeoutSeconds }}s
          # The last source takes precedence.
          envFrom:
            - configMapRef: { name: {{ $fullname }}-scale-down }
            - configMapRef: { name: {{ $fullname }}-membership, optional: true }
          env:
            {{- include "annals.namespaceEnv" . | nindent 12 }}
            - name: ANNALS_URL
              value: {{ include "annals.nodeUrl" (list . (include "annals.serviceHost" .)) | quote }}
          {{- include "annals.commandResources" . | nindent 10 }}
          {{- if include "annals.tls" . }}
          volumeMounts:
            - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
      volumes:
        - name: tls
          secret:
            secretName: {{ include "annals.nodeSecret" . | quote }}
            defaultMode: 288 # 0440
            # The revision that this hook precedes may be the one that creates the Secret.
            optional: true
          {{- end }}
{{- end }}
