# kubectl apply --server-side -f this file. Made by deploy/k8s/render from
# overlays/dev, where comments say why things are as they are; not to be edited.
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
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
---
apiVersion: v1
data:
  ANNALS_BOOTSTRAP_EXPECT: "1"
  ANNALS_DISK_RESERVE_BYTES: "67108864"
  ANNALS_INSECURE: "true"
  ANNALS_LOG_FORMAT: json
  ANNALS_REQUIRES_LEADER: serve
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: voter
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
    app.kubernetes.io/name: annals
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: voter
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
    app.kubernetes.io/name: annals
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: voter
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
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: voter
      app.kubernetes.io/name: annals
  serviceName: annals-headless
  template:
    metadata:
      labels:
        app.kubernetes.io/component: voter
        app.kubernetes.io/name: annals
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: voter
                  app.kubernetes.io/name: annals
              topologyKey: kubernetes.io/hostname
            weight: 100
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
        - name: ANNALS_DATA
          value: /var/lib/annals/data
        envFrom:
        - configMapRef:
            name: annals
        image: annals/annals:0.2.0
        imagePullPolicy: IfNotPresent
        lifecycle:
          preStop:
            exec:
              command:
              - /usr/local/bin/annals
              - node
              - drain
              - --local
              - --timeout
              - 80s
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: grpc
          periodSeconds: 10
          timeoutSeconds: 5
        name: annals
        ports:
        - containerPort: 2113
          name: grpc
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /readyz
            port: grpc
          periodSeconds: 5
          timeoutSeconds: 3
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 100m
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 1800
          httpGet:
            path: /livez
            port: grpc
          periodSeconds: 2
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
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: voter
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
        app.kubernetes.io/name: annals
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 1Gi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: voter
      app.kubernetes.io/name: annals
