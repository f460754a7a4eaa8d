# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: "annals-backup"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: backup
  annotations:
    checkov.io/skip1: CKV_K8S_35=the clients of object stores take their keys from the environment
spec:
  schedule: "17 2 * * 0"
  # Concurrent jobs would copy the same events twice.
  concurrencyPolicy: Forbid
  # A job that cannot start within five minutes is skipped until its next scheduled time.
  startingDeadlineSeconds: 300
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 21600
      template:
        metadata:
          labels:
            app.kubernetes.io/instance: annals
            app.kubernetes.io/name: annals
            app.kubernetes.io/part-of: annals
            app.kubernetes.io/component: backup
        spec:
          restartPolicy: Never
          serviceAccountName: "annals"
          automountServiceAccountToken: false
          # Service variables that start with ANNALS_ would be read as options.
          enableServiceLinks: false
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              image: "annals/annals:0.3.0"
              imagePullPolicy: IfNotPresent
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              args:
                - backup
                - create
                - --to
                - "$(BACKUP_TO)"
                # An interrupted backup resumes where it stopped.
                - --resume
              envFrom:
                - secretRef: { name: "annals-backup" }
              env:
                - name: POD_NAMESPACE
                  valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
                - name: ANNALS_URL
                  value: "kurrentdb://annals.$(POD_NAMESPACE).svc:2113?tls=false"
              resources:
                limits:
                  memory: 512Mi
                requests:
                  cpu: 250m
                  memory: 512Mi
              volumeMounts:
                - { name: tmp, mountPath: /tmp }
          volumes:
            - name: tmp
              emptyDir: { sizeLimit: 256Mi }
