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
            - name: ANNALS_URL
              value: "kurrentdb://annals.$(POD_NAMESPACE).svc:2113?tls=false"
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
            - { name: secrets, mountPath: /etc/annals/secrets, readOnly: true }
      volumes:
        - name: tmp
          emptyDir: { sizeLimit: 256Mi }
        # Definitions can read every file here, so the worker's own password is elsewhere.
        - name: secrets
          secret:
            secretName: "annals-connector-files"
            defaultMode: 288 # 0440
            optional: true
