{{- $settings := .Values.backup }}
{{- if $settings.enabled }}
{{- $tls := include "annals.tls" . }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "annals.metadata" (list $ "-backup" "backup") | nindent 2 }}
  annotations:
    checkov.io/skip1: CKV_K8S_35=the clients of object stores take their keys from the environment
spec:
  schedule: {{ quote $settings.schedule }}
  {{- if include "annals.stopped" $ }}
  suspend: true
  {{- end }}
  # Concurrent jobs would copy the same events twice.
  concurrencyPolicy: Forbid
  # A job that cannot start within five minutes is skipped until its next scheduled time.
  startingDeadlineSeconds: 300
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int64 $settings.activeDeadlineSeconds }}
      template:
        metadata:
          labels:
            {{- include "annals.podLabels" $ | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          restartPolicy: Never
          serviceAccountName: {{ include "annals.serviceAccountName" $ | quote }}
          {{- include "annals.pod" (list $ $.Values) | nindent 10 }}
          containers:
            - name: backup
              {{- include "annals.container" $ | nindent 14 }}
              args:
                - backup
                - create
                - --to
                - {{ include "annals.text" $settings.destination | default "$(BACKUP_TO)" | quote }}
                # An interrupted backup resumes where it stopped.
                - --resume
              {{- with $settings.existingSecret }}
              envFrom:
                - secretRef: { name: {{ quote . }} }
              {{- end }}
              env:
                {{- include "annals.namespaceEnv" $ | nindent 16 }}
                {{- if or $settings.account.create (not $tls) }}
                - name: ANNALS_URL
                  value: {{ include "annals.accountUrl" (list $ "backup") | quote }}
                {{- end }}
                {{- with $settings.extraEnv }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              resources:
                {{- toYaml $settings.resources | nindent 16 }}
              volumeMounts:
                - { name: tmp, mountPath: /tmp }
                {{- if $tls }}
                - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
                {{- end }}
                {{- with $settings.extraVolumeMounts }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
          volumes:
            - name: tmp
              emptyDir: { sizeLimit: 256Mi }
            {{- if $tls }}
            {{- include "annals.accountVolume" (list $ "backup") | nindent 12 }}
            {{- end }}
            {{- with $settings.extraVolumes }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
{{- end }}
