# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
# Apply it with kubectl apply --server-side -f. overlays/restore has the same objects with comments.
apiVersion: v1
kind: Namespace
metadata:
  labels:
    app.kubernetes.io/part-of: annals
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
  name: annals
---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: data-annals-0
  namespace: annals
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 10Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    checkov.io/skip1: CKV_K8S_35=the clients of object stores take their keys from
      the environment
  labels:
    app.kubernetes.io/component: backup
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-restore
  namespace: annals
spec:
  backoffLimit: 2
  template:
    metadata:
      labels:
        app.kubernetes.io/component: backup
        app.kubernetes.io/instance: annals
        app.kubernetes.io/name: annals
        app.kubernetes.io/part-of: annals
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - backup
        - restore
        - --from
        - $(BACKUP_TO)
        - --data
        - /var/lib/annals/data
        - --node-address
        - annals-0.annals-headless.$(POD_NAMESPACE).svc:2113
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        envFrom:
        - secretRef:
            name: annals-backup
        image: annals/annals:0.3.0
        imagePullPolicy: IfNotPresent
        name: restore
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 250m
            memory: 1Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /var/lib/annals
          name: data
        - mountPath: /tmp
          name: tmp
      enableServiceLinks: false
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: annals
      volumes:
      - name: data
        persistentVolumeClaim:
          claimName: data-annals-0
      - emptyDir:
          sizeLimit: 64Mi
        name: tmp
