{{- $settings := .Values.sql }}
{{- if $settings.enabled }}
{{- $sql := list . "sql" }}
{{- $tls := include "annals.tls" . }}
{{- $isProxy := eq .Values.tls.mode "certManager" }}
# Read-only SQL on the PostgreSQL protocol. It has no state, and no account of its own.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "annals.metadata" (list . "-sql" "sql") | nindent 2 }}
spec:
  replicas: {{ if include "annals.stopped" . }}0{{ else }}{{ int $settings.replicaCount }}{{ end }}
  selector:
    matchLabels:
      {{- include "annals.selector" $sql | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "annals.podLabelsWith" (list . $settings.podLabels) | nindent 8 }}
        app.kubernetes.io/component: sql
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
        {{- include "annals.spread" (list . "sql" "kubernetes.io/hostname") | nindent 8 }}
        {{- end }}
      containers:
        - name: sql
          {{- include "annals.container" . | nindent 10 }}
          command: [/usr/local/bin/annals-sql]
          env:
            {{- include "annals.namespaceEnv" . | nindent 12 }}
            # Discovery lets it prefer read replicas and followers to the leader.
            - name: ANNALS_SQL_SERVER
              value: kurrentdb+discover://{{ include "annals.serviceHost" . }}:2113?{{ if $tls }}tlsCaFile=/etc/annals/tls/ca.crt{{ else }}tls=false{{ end }}{{ if $isProxy }}&userCertFile=/etc/annals/proxy/tls.crt&userKeyFile=/etc/annals/proxy/tls.key{{ end }}
            {{- if $tls }}
            - name: ANNALS_SQL_TLS_CERT
              value: /etc/annals/tls/tls.crt
            - name: ANNALS_SQL_TLS_KEY
              value: /etc/annals/tls/tls.key
            {{- end }}
            - name: ANNALS_SQL_LISTEN
              value: 0.0.0.0:5433
            - name: ANNALS_SQL_HTTP_LISTEN
              value: 0.0.0.0:2121
            {{- $defaults := dict "log_format" (.Values.config.log_format | default "text") }}
            {{- range $name, $value := mergeOverwrite $defaults ($settings.config | default dict) }}
            {{- if not (kindIs "invalid" $value) }}
            - name: ANNALS_SQL_{{ upper $name }}
              value: {{ include "annals.text" $value | quote }}
            {{- end }}
            {{- end }}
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
            {{- toYaml $settings.resources | nindent 12 }}
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            {{- if $tls }}
            - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
            {{- end }}
            {{- if $isProxy }}
            - { name: proxy, mountPath: /etc/annals/proxy, readOnly: true }
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: { sizeLimit: {{ $settings.tempSize }} }
        {{- if $tls }}
        - name: tls
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: {{ include "annals.nodeSecret" . | quote }}
                  items: [{ key: ca.crt, path: ca.crt }]
              - secret:
                  name: {{ include "annals.sqlSecret" . | quote }}
                  items: [{ key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }]
        {{- end }}
        {{- if $isProxy }}
        - name: proxy
          secret:
            secretName: {{ include "annals.fullname" . }}-sql-proxy
            defaultMode: 288 # 0440
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "annals.metadata" (list . "-sql" "sql") | nindent 2 }}
  {{- with $settings.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # A client cancels a statement through a second connection, which must reach the same pod.
  sessionAffinity: ClientIP
  selector:
    {{- include "annals.selector" $sql | nindent 4 }}
  ports:
    - { name: postgresql, port: 5433, targetPort: postgresql }
{{- if and $tls (not $settings.tls.existingSecret) }}
{{- $fullname := include "annals.fullname" . }}
{{- $host := printf "%s-sql.%s.svc" $fullname .Release.Namespace }}
---
# It has no URI and no client usage, so the nodes take it neither for a node nor for a user.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "annals.metadata" (list . "-sql" "sql") | nindent 2 }}
spec:
  secretName: {{ include "annals.sqlSecret" . | quote }}
  duration: {{ .Values.tls.certManager.duration }}
  renewBefore: {{ .Values.tls.certManager.renewBefore }}
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, server auth]
  dnsNames:
    - {{ $host }}
    - {{ $host }}.{{ .Values.clusterDomain }}
    # For `kubectl port-forward`.
    - localhost
    {{- range $settings.tls.extraDnsNames }}
    - {{ quote . }}
    {{- end }}
  issuerRef:
    {{- .Values.tls.certManager.issuerRef | default (dict "name" (printf "%s-ca" $fullname) "kind" "Issuer") | toYaml | nindent 4 }}
{{- end }}
{{- if $isProxy }}
{{- $fullname := include "annals.fullname" . }}
---
# It has no permissions. With it, nodes throttle and audit each SQL client by its own address.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "annals.metadata" (list . "-sql-proxy" "sql") | nindent 2 }}
spec:
  secretName: {{ $fullname }}-sql-proxy
  duration: {{ .Values.tls.certManager.duration }}
  renewBefore: {{ .Values.tls.certManager.renewBefore }}
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, client auth]
  uris:
    - annals://{{ include "annals.clusterName" . }}/user/$proxy
  issuerRef:
    {{- .Values.tls.certManager.issuerRef | default (dict "name" (printf "%s-ca" $fullname) "kind" "Issuer") | toYaml | nindent 4 }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
# In addition to the policy for all pods, which allows DNS and the nodes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "annals.metadata" (list . "-sql" "sql") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "annals.selector" $sql | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The nodes, for the console and /api/sql, and clients.
    - ports: [{ port: 5433 }]
      from:
        - podSelector:
            {{- include "annals.votersAndReplicas" . | nindent 12 }}
        {{- with $settings.clientsFrom | default .Values.networkPolicy.clientsFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with .Values.networkPolicy.monitoringFrom }}
    # Prometheus.
    - ports: [{ port: 2121 }]
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "annals.metadata" (list . "-to-sql" "sql") | nindent 2 }}
spec:
  podSelector:
    {{- include "annals.votersAndReplicas" . | nindent 4 }}
  policyTypes: [Egress]
  egress:
    - ports: [{ port: 5433 }]
      to:
        - podSelector:
            matchLabels:
              {{- include "annals.selector" $sql | nindent 14 }}
{{- end }}
{{- end }}
