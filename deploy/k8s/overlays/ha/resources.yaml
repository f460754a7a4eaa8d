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
# Probes need no rule: a kubelet always reaches the pods of its node.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "annals"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
  policyTypes: [Ingress, Egress]
  ingress:
    # Traffic between Annals nodes, and from their jobs and workers.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "annals"
              app.kubernetes.io/instance: "annals"
      ports: [{ port: 2113 }]
    # Clients.
    - from:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              annals-client: "true"
      ports: [{ port: 2113 }]
    # Prometheus. Metrics share the port with all other traffic, so without TLS it has the same
    # access as clients.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports: [{ port: 2113 }]
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "annals"
              app.kubernetes.io/instance: "annals"
      ports: [{ port: 2113 }]
    # DNS lookups, to any destination.
    - ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
---
# Backup and restore jobs may connect to an object store at any address.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "annals-backup"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: backup
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: backup
  policyTypes: [Egress]
  egress:
    - {}
---
# Allows `kubectl drain` and autoscalers to evict one pod at a time. Rolling updates ignore the
# budget; they are serialized by each node's drain (preStop).
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "annals"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: voter
spec:
  maxUnavailable: 1
  # unhealthyPodEvictionPolicy keeps its default: a pod that is not ready may still be needed for
  # a quorum.
  selector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: voter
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
# Everything that depends on the number of voters. It is not in the pod template, so that scaling
# restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: "annals-membership"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: voter
data:
  # The number of empty nodes that start a new cluster, or 0 for never. Keep it equal to the number
  # of voters: a cluster is then started only if every voter is empty, so the pods that a scale-up
  # adds can never start a second one, even while they cannot find the others.
  BOOTSTRAP_EXPECT: "3"
  # The next `helm upgrade` compares its values with these.
  VOTERS: "3"
  RESTORING: "false"
---
# The service for clients. It includes only pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: "annals"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: voter
spec:
  selector:
    app.kubernetes.io/name: "annals"
    app.kubernetes.io/instance: "annals"
    app.kubernetes.io/component: voter
  ports:
    - port: 2113
      name: grpc
      targetPort: grpc
      appProtocol: kubernetes.io/h2c
---
# One DNS name per pod, for peer discovery, node-to-node traffic and clients that use gossip.
apiVersion: v1
kind: Service
metadata:
  name: "annals-headless"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: voter
spec:
  clusterIP: None
  # A node is not ready until it has a leader, and no leader is elected until nodes that are not
  # ready can find each other.
  publishNotReadyAddresses: true
  # Voters only: bootstrap counts the nodes that this service lists.
  selector:
    app.kubernetes.io/name: "annals"
    app.kubernetes.io/instance: "annals"
    app.kubernetes.io/component: voter
  ports:
    - port: 2113
      name: grpc
      targetPort: grpc
      appProtocol: kubernetes.io/h2c
---
# A fixed address that leads to any voter, ready or not. A starting node announces its IP address
# here, because DNS may still return the previous addresses of all pods.
apiVersion: v1
kind: Service
metadata:
  name: "annals-discovery"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: voter
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "annals"
    app.kubernetes.io/instance: "annals"
    app.kubernetes.io/component: voter
  ports:
    - port: 2113
      name: grpc
      targetPort: grpc
      appProtocol: kubernetes.io/h2c
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "annals"
  namespace: "annals"
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    app.kubernetes.io/component: voter
spec:
  # A voter must be removed from the cluster before this is lowered, except to 0: see "Scale up or
  # down" in docs/guides/kubernetes.md.
  replicas: 3
  serviceName: annals-headless
  # OrderedReady would wait for pod 0, which is not ready until a quorum of pods is running. This
  # field is immutable.
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  # How long a pod must be ready before a rolling update stops the next one.
  minReadySeconds: 10
  # A volume holds a voter's state, so it is never deleted automatically.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  selector:
    matchLabels:
      app.kubernetes.io/name: "annals"
      app.kubernetes.io/instance: "annals"
      app.kubernetes.io/component: voter
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: annals
        app.kubernetes.io/name: annals
        app.kubernetes.io/part-of: annals
        app.kubernetes.io/component: voter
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
      # The preStop hook waits for as long as stopping this node would cost the quorum.
      terminationGracePeriodSeconds: 2592000
      affinity:
        # Two voters on the same machine would fail together.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: "annals"
                  app.kubernetes.io/instance: "annals"
                  app.kubernetes.io/component: voter
      topologySpreadConstraints:
        # Spread over zones, if there are any. This is not enforced: a volume is bound to its zone,
        # and a pod that cannot be scheduled there would never run again.
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "annals"
              app.kubernetes.io/instance: "annals"
              app.kubernetes.io/component: voter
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
              value: $(POD_NAME).annals-headless.$(POD_NAMESPACE).svc:2113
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
            # The only option outside the pod template: it follows the number of voters, and scaling must not
            # restart any pod.
            - name: ANNALS_BOOTSTRAP_EXPECT
              valueFrom: { configMapKeyRef: { name: annals-membership, key: BOOTSTRAP_EXPECT } }
            # The server for commands that you run with `kubectl exec`.
            - name: ANNALS_URL
              value: "kurrentdb://localhost:2113?tls=false"
            # No TLS and no authentication: anyone who can reach the port is an administrator.
            - name: ANNALS_INSECURE
              value: "true"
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
            httpGet: { path: /livez, port: grpc, scheme: HTTP }
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 3600
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: { path: /livez, port: grpc, scheme: HTTP }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          # A node receives clients within a second of being ready. The threshold outlasts an election.
          readinessProbe:
            httpGet: { path: /readyz, port: grpc, scheme: HTTP }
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
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 2Gi
      volumes:
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
  volumeClaimTemplates:
    # Immutable unless you delete the StatefulSet. To grow a volume, see docs/guides/kubernetes.md.
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: "annals"
          app.kubernetes.io/instance: "annals"
          app.kubernetes.io/component: voter
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
