{{- $settings := .Values.restore }}
{{- if $settings.enabled }}
{{- $fullname := include "annals.fullname" . }}
{{- $archive := .Values.archive }}
{{- $source := $settings.source | default $archive.location | default .Values.backup.destination }}
{{- $secret := .Values.backup.existingSecret }}
{{- if and $archive.location (eq $source $archive.location) }}
  {{- $secret = $archive.existingSecret }}
{{- end }}
# The claim that the StatefulSet would create for its first pod. The StatefulSet adopts an existing
# claim with this name, so the size must be that in its volumeClaimTemplates.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $fullname }}-0
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "annals.labels" . | nindent 4 }}
    app.kubernetes.io/component: voter
  # The claim holds the restored data, so no tool may delete it when the restore is over.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  {{- include "annals.claimSpec" .Values.persistence | nindent 2 }}
---
# The job rejects a volume that is not empty. An interrupted restore restarts from the beginning.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "annals.metadata" (list . "-restore" "backup") | nindent 2 }}
  annotations:
    checkov.io/skip1: CKV_K8S_35=the clients of object stores take their keys from the environment
spec:
  backoffLimit: 2
  template:
    metadata:
      # The network policy allows pods with these labels to reach the object store.
      labels:
        {{- include "annals.podLabels" . | nindent 8 }}
        app.kubernetes.io/component: backup
    spec:
      restartPolicy: Never
      serviceAccountName: {{ include "annals.serviceAccountName" . | quote }}
      {{- include "annals.pod" (list . .Values) | nindent 6 }}
      {{- with .Values.affinity.nodeAffinity }}
      # This pod decides where the volume is created, and the first voter must be able to run there.
      affinity:
        nodeAffinity:
          {{- toYaml . | nindent 10 }}
      {{- end }}
      containers:
        - name: restore
          {{- include "annals.container" . | nindent 10 }}
          # The directory and the address are those that the StatefulSet gives its first pod.
          args:
            - backup
            - restore
            - --from
            - {{ include "annals.text" $source | default "$(BACKUP_TO)" | quote }}
            - --data
            - /var/lib/annals/data
            - --node-address
            - {{ $fullname }}-0.{{ $fullname }}-headless.$(POD_NAMESPACE).svc:2113
            {{- range $flag, $value := dict "backup" $settings.backupId "to-time" $settings.toTime "to-position" $settings.toPosition "erasures-from" $settings.erasuresFrom }}
            {{- /* The comparison is of text, so that position 0 is not taken for "not set". */}}
            {{- with include "annals.text" $value }}
            - {{ printf "--%s=%s" $flag . | quote }}
            {{- end }}
            {{- end }}
            {{- if and $archive.location (eq $source $archive.location) (hasKey .Values.config "archive_local_days") }}
            - --archive-local-days={{ include "annals.text" .Values.config.archive_local_days }}
            {{- end }}
            {{- if $settings.ignoreLaterErasures }}
            - --ignore-later-erasures
            {{- end }}
          {{- with $settings.existingSecret | default $secret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          env:
            {{- include "annals.namespaceEnv" . | nindent 12 }}
            {{- with .Values.backup.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources:
            {{- toYaml $settings.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/annals }
            - { name: tmp, mountPath: /tmp }
            {{- with .Values.backup.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: { claimName: data-{{ $fullname }}-0 }
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
        {{- with .Values.backup.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
