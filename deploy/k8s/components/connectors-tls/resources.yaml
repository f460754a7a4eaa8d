# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
---
# In addition to the policy for all pods, which allows DNS and the nodes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "annals-connector"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: connector
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: connector
  policyTypes: [Ingress, Egress]
  ingress:
    # Prometheus.
    - ports: [{ port: 2120 }]
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
    # Webhooks.
    - ports: [{ port: 2120 }]
  # The targets of the connectors.
  egress:
    - {}
---
# Every worker accepts webhooks, at /in/NAME.
apiVersion: v1
kind: Service
metadata:
  name: "annals-connector"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: connector
spec:
  selector:
    app.kubernetes.io/name: "annals"
    app.kubernetes.io/instance: "annals"
    app.kubernetes.io/component: connector
  ports:
    - { name: http, port: 2120, targetPort: metrics }
---
# The workers that run connectors. They keep their state in the cluster, and need no volume.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "annals-connector"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: connector
  annotations:
    checkov.io/skip1: CKV_K8S_35=the clients of object stores take their keys from the environment
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: connector
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: annals
        app.kubernetes.io/name: annals
        app.kubernetes.io/part-of: annals
        app.kubernetes.io/component: connector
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
              app.kubernetes.io/component: connector
      containers:
        - name: connector
          image: "annals/annals:0.3.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [/usr/local/bin/annals-connect]
          args:
            - run
            - --listen=0.0.0.0:2120
            - "--log-format=json"
          envFrom:
            - secretRef: { name: "annals-connector" }
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: ANNALS_CONNECTOR_SECRETS_DIR
              value: /etc/annals/secrets
          ports:
            # Webhooks arrive at the same port.
            - { name: metrics, containerPort: 2120, protocol: TCP }
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 250m
              memory: 512Mi
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
            - { name: secrets, mountPath: /etc/annals/secrets, readOnly: true }
      volumes:
        - name: tmp
          emptyDir: { sizeLimit: 256Mi }
        - name: tls
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: "annals-node"
                  items: [{ key: ca.crt, path: ca.crt }]
        # Definitions can read every file here, so the worker's own password is elsewhere.
        - name: secrets
          secret:
            secretName: "annals-connector-files"
            defaultMode: 288 # 0440
            optional: true
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-connector
  namespace: annals
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: connector
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: 15s
      relabelings:
        # The rules recognise nodes and workers by their job, whatever the release is called.
        - { action: replace, targetLabel: job, replacement: annals-connect }
        - { action: replace, targetLabel: cluster, replacement: "annals/annals" }
        # By default, `instance` is the pod's IP address, which changes at every restart.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-connectors
  namespace: annals
spec:
  groups:
    - name: annals-connectors
      rules:
      - expr: label_replace(vector(2), "cluster", "annals/annals", "", "")
        record: cluster:annals_connector_workers:expected
      - alert: AnnalsConnectorWorkerDown
        annotations:
          description: Prometheus cannot scrape or cannot find {{ $value }} of the workers.
            Without a worker, no connector runs.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectorWorkerDown.md
          summary: A connector worker of cluster {{ $labels.cluster }} is down
        expr: |
          cluster:annals_connector_workers:expected{cluster="annals/annals"}
          - on (cluster) (
            count by (cluster) (group by (cluster, instance) (up{cluster="annals/annals",job=~".*annals-connect.*"} == 1))
            or cluster:annals_connector_workers:expected{cluster="annals/annals"} * 0
          )
          > 0
        for: 3m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsConnectorNotRunning
        annotations:
          description: It is retrying, misconfigured or stopped, or no worker runs it.
            It delivers no events.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectorNotRunning.md
          summary: Connector {{ $labels.connector }} is not running
        expr: |
          group by (cluster, connector) (last_over_time(annals_connector_state{cluster="annals/annals"}[1h]))
          unless on (cluster, connector) annals_connector_state{cluster="annals/annals",state=~"running|paused"}
        for: 5m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsConnectorLag
        annotations:
          description: Its oldest unprocessed event is {{ $value | humanizeDuration }}
            old, and the lag is growing.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectorLag.md
          summary: Connector {{ $labels.connector }} has high lag
        expr: |
          max by (cluster, connector) (annals_connector_lag_seconds{cluster="annals/annals"}) > 300
          and max by (cluster, connector) (delta(annals_connector_lag_seconds{cluster="annals/annals"}[5m])) > 0
        for: 10m
        labels:
          namespace: annals
          severity: warning
      - alert: AnnalsConnectorParked
        annotations:
          description: It could not deliver {{ $value | humanize }} events. Replay or
            drop them.
          runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectorParked.md
          summary: Connector {{ $labels.connector }} has parked (dead-lettered) events
        expr: max by (cluster, connector) (annals_connector_parked{cluster="annals/annals"})
          > 0
        for: 1m
        labels:
          namespace: annals
          severity: warning
