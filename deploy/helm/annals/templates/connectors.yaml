{{- $settings := .Values.connectors }}
{{- if $settings.enabled }}
{{- $connector := list . "connector" }}
{{- $tls := include "annals.tls" . }}
# The workers that run connectors. They keep their state in the cluster, and need no volume.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "annals.metadata" (list . "-connector" "connector") | nindent 2 }}
  annotations:
    checkov.io/skip1: CKV_K8S_35=the clients of object stores take their keys from the environment
spec:
  replicas: {{ if include "annals.stopped" . }}0{{ else }}{{ int $settings.replicaCount }}{{ end }}
  selector:
    matchLabels:
      {{- include "annals.selector" $connector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "annals.podLabelsWith" (list . $settings.podLabels) | nindent 8 }}
        app.kubernetes.io/component: connector
      {{- with $settings.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "annals.serviceAccountName" . | quote }}
      {{- include "annals.pod" (list . $settings) | nindent 6 }}
      {{- with $settings.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- with $settings.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        {{- include "annals.spread" (list . "connector" "kubernetes.io/hostname") | nindent 8 }}
        {{- end }}
      containers:
        - name: connector
          {{- include "annals.container" . | nindent 10 }}
          command: [/usr/local/bin/annals-connect]
          args:
            - run
            - --listen=0.0.0.0:2120
            - {{ print "--log-format=" (.Values.config.log_format | default "text") | quote }}
            {{- range $settings.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- with $settings.envSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          env:
            {{- include "annals.namespaceEnv" . | nindent 12 }}
            {{- if or $settings.account.create (not $tls) }}
            - name: ANNALS_URL
              value: {{ include "annals.accountUrl" (list . "connectors") | quote }}
            {{- end }}
            {{- if $settings.filesSecret }}
            - name: ANNALS_CONNECTOR_SECRETS_DIR
              value: /etc/annals/secrets
            {{- end }}
            {{- with $settings.s3Buckets }}
            - name: ANNALS_CONNECTOR_S3_BUCKETS
              value: {{ join "," . | quote }}
            {{- end }}
            {{- with $settings.awsQueues }}
            - name: ANNALS_CONNECTOR_AWS_QUEUES
              value: {{ join "," . | quote }}
            {{- end }}
            {{- with $settings.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
            {{- toYaml $settings.resources | nindent 12 }}
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            {{- if $tls }}
            - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
            {{- end }}
            {{- if $settings.filesSecret }}
            - { name: secrets, mountPath: /etc/annals/secrets, readOnly: true }
            {{- end }}
            {{- with $settings.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: { sizeLimit: 256Mi }
        {{- if $tls }}
        {{- include "annals.accountVolume" (list . "connectors") | nindent 8 }}
        {{- end }}
        {{- with $settings.filesSecret }}
        # Definitions can read every file here, so the worker's own password is elsewhere.
        - name: secrets
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
            optional: true
        {{- end }}
        {{- with $settings.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- if $settings.webhooks.enabled }}
---
# Every worker accepts webhooks, at /in/NAME.
apiVersion: v1
kind: Service
metadata:
  {{- include "annals.metadata" (list . "-connector" "connector") | nindent 2 }}
  {{- with $settings.webhooks.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    {{- include "annals.selector" $connector | nindent 4 }}
  ports:
    - { name: http, port: 2120, targetPort: metrics }
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
# In addition to the policy for all pods, which allows DNS and the nodes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "annals.metadata" (list . "-connector" "connector") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "annals.selector" $connector | nindent 6 }}
  policyTypes: [Ingress, Egress]
  {{- if or .Values.networkPolicy.monitoringFrom $settings.webhooks.enabled }}
  ingress:
    {{- with .Values.networkPolicy.monitoringFrom }}
    # Prometheus.
    - ports: [{ port: 2120 }]
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- if $settings.webhooks.enabled }}
    # Webhooks.
    - ports: [{ port: 2120 }]
      {{- with $settings.webhooks.from }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- with $settings.egress }}
  # The targets of the connectors.
  egress:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
