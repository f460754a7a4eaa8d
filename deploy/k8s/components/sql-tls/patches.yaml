# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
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
              value: "kurrentdb://localhost:2113?tlsCaFile=/etc/annals/tls/ca.crt&userCertFile=/etc/annals/tls/tls.crt&userKeyFile=/etc/annals/tls/tls.key"
            - name: ANNALS_CLUSTER_NAME
              value: "annals"
            - name: ANNALS_TLS_CERT
              value: /etc/annals/tls/tls.crt
            - name: ANNALS_TLS_KEY
              value: /etc/annals/tls/tls.key
            - name: ANNALS_TLS_CA
              value: /etc/annals/tls/ca.crt
            - name: ANNALS_ADMIN_PASSWORD_FILE
              value: /etc/annals/users/admin.password
            # For the console, /api/sql and `annals sql`.
            - name: ANNALS_SQL_ADDRESS
              value: annals-sql.$(POD_NAMESPACE).svc:5433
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
            - { name: users, mountPath: /etc/annals/users, readOnly: true }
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
        - name: users
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: "annals-admin"
                  items: [{ key: "password", path: "admin.password" }]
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
