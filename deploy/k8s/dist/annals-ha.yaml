# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
# Apply it with kubectl apply --server-side -f. overlays/ha has the same objects with comments.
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
data:
  BOOTSTRAP_EXPECT: "3"
  RESTORING: "false"
  VOTERS: "3"
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-membership
  namespace: annals
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  ports:
  - appProtocol: kubernetes.io/h2c
    name: grpc
    port: 2113
    targetPort: grpc
  selector:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-discovery
  namespace: annals
spec:
  ports:
  - appProtocol: kubernetes.io/h2c
    name: grpc
    port: 2113
    targetPort: grpc
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-headless
  namespace: annals
spec:
  clusterIP: None
  ports:
  - appProtocol: kubernetes.io/h2c
    name: grpc
    port: 2113
    targetPort: grpc
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: voter
      app.kubernetes.io/instance: annals
      app.kubernetes.io/name: annals
  serviceName: annals-headless
  template:
    metadata:
      labels:
        app.kubernetes.io/component: voter
        app.kubernetes.io/instance: annals
        app.kubernetes.io/name: annals
        app.kubernetes.io/part-of: annals
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/component: voter
                app.kubernetes.io/instance: annals
                app.kubernetes.io/name: annals
            topologyKey: kubernetes.io/hostname
      automountServiceAccountToken: false
      containers:
      - args:
        - serve
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: ANNALS_NODE_NAME
          value: $(POD_NAME)
        - name: ANNALS_NODE_ADDRESS
          value: $(POD_NAME).annals-headless.$(POD_NAMESPACE).svc:2113
        - name: ANNALS_LISTEN
          value: 0.0.0.0:2113
        - name: ANNALS_JOIN
          value: dns+srv://_grpc._tcp.annals-headless.$(POD_NAMESPACE).svc
        - name: ANNALS_ANNOUNCE_TO
          value: annals-discovery.$(POD_NAMESPACE).svc:2113
        - name: ANNALS_ANNOUNCE_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: ANNALS_DATA
          value: /var/lib/annals/data
        - name: ANNALS_BOOTSTRAP_EXPECT
          valueFrom:
            configMapKeyRef:
              key: BOOTSTRAP_EXPECT
              name: annals-membership
        - name: ANNALS_URL
          value: kurrentdb://localhost:2113?tls=false
        - name: ANNALS_INSECURE
          value: "true"
        - name: ANNALS_LOG_FORMAT
          value: json
        - name: ANNALS_REQUIRES_LEADER
          value: serve
        image: annals/annals:0.3.0
        imagePullPolicy: IfNotPresent
        lifecycle:
          preStop:
            exec:
              command:
              - /usr/local/bin/annals
              - node
              - drain
              - --local
              - --stopping
              - --delay=2s
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: grpc
            scheme: HTTP
          periodSeconds: 10
          terminationGracePeriodSeconds: 30
          timeoutSeconds: 5
        name: annals
        ports:
        - containerPort: 2113
          name: grpc
          protocol: TCP
        readinessProbe:
          failureThreshold: 5
          httpGet:
            path: /readyz
            port: grpc
            scheme: HTTP
          periodSeconds: 1
          timeoutSeconds: 3
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: "1"
            memory: 2Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 3600
          httpGet:
            path: /livez
            port: grpc
            scheme: HTTP
          periodSeconds: 1
          terminationGracePeriodSeconds: 30
          timeoutSeconds: 2
        volumeMounts:
        - mountPath: /var/lib/annals
          name: data
        - mountPath: /tmp
          name: tmp
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: annals
      terminationGracePeriodSeconds: 2592000
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: voter
            app.kubernetes.io/instance: annals
            app.kubernetes.io/name: annals
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir:
          sizeLimit: 64Mi
        name: tmp
  updateStrategy:
    type: RollingUpdate
  volumeClaimTemplates:
  - metadata:
      labels:
        app.kubernetes.io/component: voter
        app.kubernetes.io/instance: annals
        app.kubernetes.io/name: annals
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: voter
      app.kubernetes.io/instance: annals
      app.kubernetes.io/name: annals
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  egress:
  - ports:
    - port: 2113
    to:
    - podSelector:
        matchLabels:
          app.kubernetes.io/instance: annals
          app.kubernetes.io/name: annals
  - ports:
    - port: 53
      protocol: UDP
    - port: 53
      protocol: TCP
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/instance: annals
          app.kubernetes.io/name: annals
    ports:
    - port: 2113
  - from:
    - namespaceSelector: {}
      podSelector:
        matchLabels:
          annals-client: "true"
    ports:
    - port: 2113
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
    ports:
    - port: 2113
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: annals
      app.kubernetes.io/name: annals
  policyTypes:
  - Ingress
  - Egress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: backup
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-backup
  namespace: annals
spec:
  egress:
  - {}
  podSelector:
    matchLabels:
      app.kubernetes.io/component: backup
      app.kubernetes.io/instance: annals
      app.kubernetes.io/name: annals
  policyTypes:
  - Egress
