# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
---
apiVersion: v1
kind: Namespace
metadata:
  name: annals
  labels:
    app.kubernetes.io/part-of: annals
    # The strictest profile: these workloads need no host access.
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
---
# Annals needs no permissions in Kubernetes: it finds its peers by DNS.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "annals"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
automountServiceAccountToken: false
---
# The claim that the StatefulSet would create for its first pod. The StatefulSet adopts an existing
# claim with this name, so the size must be that in its volumeClaimTemplates.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-annals-0
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: voter
  # The claim holds the restored data, so no tool may delete it when the restore is over.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 10Gi }
---
# The job rejects a volume that is not empty. An interrupted restore restarts from the beginning.
apiVersion: batch/v1
kind: Job
metadata:
  name: "annals-restore"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: backup
  annotations:
    checkov.io/skip1: CKV_K8S_35=the clients of object stores take their keys from the environment
spec:
  backoffLimit: 2
  template:
    metadata:
      # The network policy allows pods with these labels to reach the object store.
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
        - name: restore
          image: "annals/annals:0.3.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          # The directory and the address are those that the StatefulSet gives its first pod.
          args:
            - backup
            - restore
            - --from
            - "$(BACKUP_TO)"
            - --data
            - /var/lib/annals/data
            - --node-address
            - annals-0.annals-headless.$(POD_NAMESPACE).svc:2113
          envFrom:
            - secretRef: { name: "annals-backup" }
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 1Gi
          volumeMounts:
            - { name: data, mountPath: /var/lib/annals }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: data
          persistentVolumeClaim: { claimName: data-annals-0 }
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
