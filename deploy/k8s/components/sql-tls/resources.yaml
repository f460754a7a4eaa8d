# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
---
# In addition to the policy for all pods, which allows DNS and the nodes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "annals-sql"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: sql
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: sql
  policyTypes: [Ingress]
  ingress:
    # The nodes, for the console and /api/sql, and clients.
    - ports: [{ port: 5433 }]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "annals"
              app.kubernetes.io/instance: "annals"
            matchExpressions:
              - { key: app.kubernetes.io/component, operator: In, values: [voter, replica] }
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              annals-client: "true"
    # Prometheus.
    - ports: [{ port: 2121 }]
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "annals-to-sql"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: sql
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
    matchExpressions:
      - { key: app.kubernetes.io/component, operator: In, values: [voter, replica] }
  policyTypes: [Egress]
  egress:
    - ports: [{ port: 5433 }]
      to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "annals"
              app.kubernetes.io/instance: "annals"
              app.kubernetes.io/component: sql
---
apiVersion: v1
kind: Service
metadata:
  name: "annals-sql"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: sql
spec:
  # A client cancels a statement through a second connection, which must reach the same pod.
  sessionAffinity: ClientIP
  selector:
    app.kubernetes.io/name: "annals"
    app.kubernetes.io/instance: "annals"
    app.kubernetes.io/component: sql
  ports:
    - { name: postgresql, port: 5433, targetPort: postgresql }
---
# Read-only SQL on the PostgreSQL protocol. It has no state, and no account of its own.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "annals-sql"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: sql
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: sql
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: annals
        app.kubernetes.io/name: annals
        app.kubernetes.io/part-of: annals
        app.kubernetes.io/component: sql
    spec:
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
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "annals"
              app.kubernetes.io/instance: "annals"
              app.kubernetes.io/component: sql
      containers:
        - name: sql
          image: "annals/annals:0.3.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [/usr/local/bin/annals-sql]
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # Discovery lets it prefer read replicas and followers to the leader.
            - name: ANNALS_SQL_SERVER
              value: kurrentdb+discover://annals.$(POD_NAMESPACE).svc:2113?tlsCaFile=/etc/annals/tls/ca.crt&userCertFile=/etc/annals/proxy/tls.crt&userKeyFile=/etc/annals/proxy/tls.key
            - name: ANNALS_SQL_TLS_CERT
              value: /etc/annals/tls/tls.crt
            - name: ANNALS_SQL_TLS_KEY
              value: /etc/annals/tls/tls.key
            - name: ANNALS_SQL_LISTEN
              value: 0.0.0.0:5433
            - name: ANNALS_SQL_HTTP_LISTEN
              value: 0.0.0.0:2121
            - name: ANNALS_SQL_LOG_FORMAT
              value: "json"
          ports:
            - { name: postgresql, containerPort: 5433, protocol: TCP }
            - { name: metrics, containerPort: 2121, protocol: TCP }
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Ready means that a node responds.
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 5
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 2Gi
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
            - { name: proxy, mountPath: /etc/annals/proxy, readOnly: true }
      volumes:
        - name: tmp
          emptyDir: { sizeLimit: 16Gi }
        - name: tls
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: "annals-node"
                  items: [{ key: ca.crt, path: ca.crt }]
              - secret:
                  name: "annals-sql"
                  items: [{ key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }]
        - name: proxy
          secret:
            secretName: annals-sql-proxy
            defaultMode: 288 # 0440
---
# It has no URI and no client usage, so the nodes take it neither for a node nor for a user.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: "annals-sql"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: sql
spec:
  secretName: "annals-sql"
  duration: 2160h
  renewBefore: 720h
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, server auth]
  dnsNames:
    - annals-sql.annals.svc
    - annals-sql.annals.svc.cluster.local
    # For `kubectl port-forward`.
    - localhost
  issuerRef:
    kind: Issuer
    name: annals-ca
---
# It has no permissions. With it, nodes throttle and audit each SQL client by its own address.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: "annals-sql-proxy"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: sql
spec:
  secretName: annals-sql-proxy
  duration: 2160h
  renewBefore: 720h
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, client auth]
  uris:
    - annals://annals/user/$proxy
  issuerRef:
    kind: Issuer
    name: annals-ca
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-sql
  namespace: annals
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: sql
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: 15s
      relabelings:
        # The rules recognise nodes and workers by their job, whatever the release is called.
        - { action: replace, targetLabel: job, replacement: annals-sql }
        - { action: replace, targetLabel: cluster, replacement: "annals/annals" }
        # By default, `instance` is the pod's IP address, which changes at every restart.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
