# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
---
# Replicas have a separate budget, because they do not count towards the quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "annals-replica"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: replica
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: replica
---
# The service for readers. It includes only replicas that are ready.
apiVersion: v1
kind: Service
metadata:
  name: "annals-replica"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: replica
spec:
  selector:
    app.kubernetes.io/name: "annals"
    app.kubernetes.io/instance: "annals"
    app.kubernetes.io/component: replica
  ports:
    - port: 2113
      name: grpc
      targetPort: grpc
      appProtocol: https
---
# One DNS name per replica. This is separate from the voters' service, because bootstrap counts the
# nodes that it finds there.
apiVersion: v1
kind: Service
metadata:
  name: "annals-replica-headless"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: replica
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "annals"
    app.kubernetes.io/instance: "annals"
    app.kubernetes.io/component: replica
  ports:
    - port: 2113
      name: grpc
      targetPort: grpc
      appProtocol: https
---
# Read replicas: non-voting nodes with a full copy of the log, for read-heavy workloads.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "annals-replica"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: replica
spec:
  # Scale freely: a replica leaves the cluster automatically when it is stopped.
  replicas: 2
  serviceName: annals-replica-headless
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  # How long a pod must be ready before a rolling update stops the next one.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: replica
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: annals
        app.kubernetes.io/name: annals
        app.kubernetes.io/part-of: annals
        app.kubernetes.io/component: replica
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
      # The quorum never depends on a replica, so it only needs time to redirect its clients.
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
        # Spread over zones and machines where possible.
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "annals"
              app.kubernetes.io/instance: "annals"
              app.kubernetes.io/component: replica
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "annals"
              app.kubernetes.io/instance: "annals"
              app.kubernetes.io/component: replica
      containers:
        - name: annals
          image: "annals/annals:0.3.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # The node's identity is a DNS name that outlives the pod.
            - name: ANNALS_NODE_NAME
              value: $(POD_NAME)
            - name: ANNALS_NODE_ADDRESS
              value: $(POD_NAME).annals-replica-headless.$(POD_NAMESPACE).svc:2113
            - name: ANNALS_LISTEN
              value: 0.0.0.0:2113
            # How a node with an empty volume discovers the cluster, or its peers for bootstrap. The value
            # includes the port's name.
            - name: ANNALS_JOIN
              value: dns+srv://_grpc._tcp.annals-headless.$(POD_NAMESPACE).svc
            # The pod's IP address changes at each start. The node announces it to its peers, so that they do
            # not wait for a DNS cache to expire.
            - name: ANNALS_ANNOUNCE_TO
              value: annals-discovery.$(POD_NAMESPACE).svc:2113
            - name: ANNALS_ANNOUNCE_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            # A subdirectory of the volume, because its root may contain lost+found.
            - name: ANNALS_DATA
              value: /var/lib/annals/data
            # A replica never votes and never takes part in bootstrap.
            - name: ANNALS_REPLICA
              value: "true"
            - name: ANNALS_LEAVE_ON_SHUTDOWN
              value: "true"
            # The server for commands that you run with `kubectl exec`.
            - name: ANNALS_URL
              value: "kurrentdb://localhost:2113?tlsCaFile=/etc/annals/tls/ca.crt&userCertFile=/etc/annals/tls/tls.crt&userKeyFile=/etc/annals/tls/tls.key"
            - name: ANNALS_CLUSTER_NAME
              value: "annals"
            - name: ANNALS_TLS_CERT
              value: /etc/annals/tls/tls.crt
            - name: ANNALS_TLS_KEY
              value: /etc/annals/tls/tls.key
            - name: ANNALS_TLS_CA
              value: /etc/annals/tls/ca.crt
            - name: ANNALS_LOG_FORMAT
              value: "json"
            - name: ANNALS_REQUIRES_LEADER
              value: "serve"
          ports:
            - { name: grpc, containerPort: 2113, protocol: TCP }
          # Liveness means that the process makes progress. It does not depend on leadership or replication
          # lag, which a restart would not fix. Startup may take an hour, because crash recovery can be long.
          # A process that fails these probes cannot drain, so they do not use the pod's grace period.
          startupProbe:
            httpGet: { path: /livez, port: grpc, scheme: HTTPS }
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 3600
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: { path: /livez, port: grpc, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          # A node receives clients within a second of being ready. The threshold outlasts an election.
          readinessProbe:
            httpGet: { path: /readyz, port: grpc, scheme: HTTPS }
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 5
          lifecycle:
            preStop:
              # Waits until the cluster can do without this node, then transfers leadership and redirects
              # clients. This makes rolling updates safe.
              exec:
                command: [/usr/local/bin/annals, node, drain, --local, --stopping, --delay=2s]
          volumeMounts:
            - { name: data, mountPath: /var/lib/annals }
            - { name: tmp, mountPath: /tmp }
            # Mount directories, because subPath mounts are not updated when a Secret changes.
            - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 2Gi
      volumes:
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
        - name: tls
          secret:
            secretName: "annals-node"
            defaultMode: 288 # 0440
        # A replica that has left the cluster rejoins without data, so this volume is created and
        # deleted with its pod. A restarted container clears it.
        - name: data
          ephemeral:
            volumeClaimTemplate:
              spec:
                accessModes: [ReadWriteOnce]
                resources:
                  requests: { storage: 10Gi }
