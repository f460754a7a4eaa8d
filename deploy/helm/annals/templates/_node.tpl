{{/*
The parts that voters and read replicas share. The argument of each template is
(list ROOT COMPONENT), where COMPONENT is "voter" or "replica".
*/}}

{{/*
The environment. Options are part of the pod template, so a change restarts the pods one at a
time, and a rollback undoes it. Nothing here may depend on replicaCount.
*/}}
{{- define "annals.nodeEnv" -}}
{{- $root := index . 0 }}
{{- $values := $root.Values }}
{{- $isVoter := eq (index . 1) "voter" }}
{{- $fullname := include "annals.fullname" $root -}}
- name: POD_NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
{{ include "annals.namespaceEnv" $root }}
# The node's identity is a DNS name that outlives the pod.
- name: ANNALS_NODE_NAME
  value: $(POD_NAME)
- name: ANNALS_NODE_ADDRESS
  value: $(POD_NAME).{{ $fullname }}{{ if not $isVoter }}-replica{{ end }}-headless.$(POD_NAMESPACE).svc:2113
- name: ANNALS_LISTEN
  value: 0.0.0.0:2113
# How a node with an empty volume discovers the cluster, or its peers for bootstrap. The value
# includes the port's name.
- name: ANNALS_JOIN
  value: dns+srv://_grpc._tcp.{{ $fullname }}-headless.$(POD_NAMESPACE).svc
# The pod's IP address changes at each start. The node announces it to its peers, so that they do
# not wait for a DNS cache to expire.
- name: ANNALS_ANNOUNCE_TO
  value: {{ $fullname }}-discovery.$(POD_NAMESPACE).svc:2113
- name: ANNALS_ANNOUNCE_IP
  valueFrom: { fieldRef: { fieldPath: status.podIP } }
# A subdirectory of the volume, because its root may contain lost+found.
- name: ANNALS_DATA
  value: /var/lib/annals/data
{{- if $isVoter }}
# The only option outside the pod template: it follows the number of voters, and scaling must not
# restart any pod.
- name: ANNALS_BOOTSTRAP_EXPECT
  valueFrom: { configMapKeyRef: { name: {{ $fullname }}-membership, key: BOOTSTRAP_EXPECT } }
{{- else }}
# A replica never votes and never takes part in bootstrap.
- name: ANNALS_REPLICA
  value: "true"
- name: ANNALS_LEAVE_ON_SHUTDOWN
  value: "true"
{{- end }}
# The server for commands that you run with `kubectl exec`.
- name: ANNALS_URL
  value: {{ include "annals.nodeUrl" (list $root "localhost") | quote }}
{{- if include "annals.tls" $root }}
- name: ANNALS_CLUSTER_NAME
  value: {{ include "annals.clusterName" $root | quote }}
- name: ANNALS_TLS_CERT
  value: /etc/annals/tls/tls.crt
- name: ANNALS_TLS_KEY
  value: /etc/annals/tls/tls.key
- name: ANNALS_TLS_CA
  value: /etc/annals/tls/ca.crt
{{- if and $isVoter (include "annals.publicSecret" $root) }}
- name: ANNALS_TLS_PUBLIC_CERT
  value: /etc/annals/public/tls.crt
- name: ANNALS_TLS_PUBLIC_KEY
  value: /etc/annals/public/tls.key
{{- end }}
{{- if include "annals.hasAuthSecrets" $root }}
- name: ANNALS_AUTH_SECRETS_DIR
  value: /etc/annals/auth
{{- end }}
{{- if $isVoter }}
- name: ANNALS_ADMIN_PASSWORD_FILE
  value: /etc/annals/users/admin.password
{{- if include "annals.usersFile" $root }}
- name: ANNALS_USERS_FILE
  value: /etc/annals/users/users.toml
{{- end }}
{{- end }}
{{- else }}
# No TLS and no authentication: anyone who can reach the port is an administrator.
- name: ANNALS_INSECURE
  value: "true"
{{- end }}
{{- if $values.archive.location }}
- name: ANNALS_ARCHIVE
  value: {{ quote $values.archive.location }}
{{- end }}
{{- if $values.sql.enabled }}
# For the console, /api/sql and `annals sql`.
- name: ANNALS_SQL_ADDRESS
  value: {{ $fullname }}-sql.$(POD_NAMESPACE).svc:5433
{{- end }}

{{- /* The defaults for external access, then `config`, then the options of replicas. */}}
{{- $options := dict }}
{{- if and $isVoter (include "annals.externalAccess" $root) }}
  {{- $_ := set $options "connections_per_address_max" $values.externalAccess.connectionsPerAddressMax }}
  {{- if and $values.externalAccess.hostnames (not (include "annals.tls" $root)) }}
    {{- $_ := set $options "allowed_hosts" $values.externalAccess.hostnames }}
  {{- end }}
{{- end }}
{{- range $layer := list $values.config (ternary dict $values.readReplicas.config $isVoter) }}
  {{- range $name, $value := $layer }}
    {{- $_ := set $options $name $value }}
  {{- end }}
{{- end }}
{{- range $name, $value := $options }}
{{- if not (kindIs "invalid" $value) }}
- name: ANNALS_{{ upper $name }}
  value: {{ include "annals.text" $value | quote }}
{{- end }}
{{- end }}
{{- with $values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The container, without its resources. */}}
{{- define "annals.nodeContainer" -}}
{{- $root := index . 0 }}
{{- $isVoter := eq (index . 1) "voter" }}
{{- /* The kubelet does not verify the certificate. Probes contain no secrets. */}}
{{- $scheme := ternary "HTTP" "HTTPS" (empty (include "annals.tls" $root)) -}}
name: annals
{{ include "annals.container" $root }}
args: [serve]
{{- if and $root.Values.archive.location $root.Values.archive.existingSecret }}
envFrom:
  - secretRef: { name: {{ quote $root.Values.archive.existingSecret }} }
{{- end }}
env:
  {{- include "annals.nodeEnv" . | nindent 2 }}
ports:
  - { name: grpc, containerPort: 2113, protocol: TCP }
# Liveness means that the process makes progress. It does not depend on leadership or replication
# lag, which a restart would not fix. Startup may take an hour, because crash recovery can be long.
# A process that fails these probes cannot drain, so they do not use the pod's grace period.
startupProbe:
  httpGet: { path: /livez, port: grpc, scheme: {{ $scheme }} }
  periodSeconds: 1
  timeoutSeconds: 2
  failureThreshold: 3600
  terminationGracePeriodSeconds: 30
livenessProbe:
  httpGet: { path: /livez, port: grpc, scheme: {{ $scheme }} }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
  terminationGracePeriodSeconds: 30
# A node receives clients within a second of being ready. The threshold outlasts an election.
readinessProbe:
  httpGet: { path: /readyz, port: grpc, scheme: {{ $scheme }} }
  periodSeconds: 1
  timeoutSeconds: 3
  failureThreshold: 5
lifecycle:
  preStop:
    # Waits until the cluster can do without this node, then transfers leadership and redirects
    # clients. This makes rolling updates safe.
    exec:
      command: [/usr/local/bin/annals, node, drain, --local, --stopping, --delay={{ int $root.Values.drainDelaySeconds }}s]
volumeMounts:
  - { name: data, mountPath: /var/lib/annals }
  - { name: tmp, mountPath: /tmp }
  {{- if include "annals.tls" $root }}
  # Mount directories, because subPath mounts are not updated when a Secret changes.
  - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
  {{- if include "annals.hasAuthSecrets" $root }}
  - { name: auth, mountPath: /etc/annals/auth, readOnly: true }
  {{- end }}
  {{- if $isVoter }}
  - { name: users, mountPath: /etc/annals/users, readOnly: true }
  {{- if include "annals.publicSecret" $root }}
  - { name: public, mountPath: /etc/annals/public, readOnly: true }
  {{- end }}
  {{- end }}
  {{- end }}
  {{- with $root.Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* The volumes, except `data`. Only a leader manages accounts, so replicas get no passwords. */}}
{{- define "annals.nodeVolumes" -}}
{{- $root := index . 0 -}}
- name: tmp
  emptyDir: { sizeLimit: 64Mi }
{{- if include "annals.tls" $root }}
- name: tls
  secret:
    secretName: {{ include "annals.nodeSecret" $root | quote }}
    defaultMode: 288 # 0440
{{- if include "annals.hasAuthSecrets" $root }}
{{ include "annals.authVolume" $root }}
{{- end }}
{{- if eq (index . 1) "voter" }}
- name: users
  projected:
    defaultMode: 288 # 0440
    sources:
      {{- if include "annals.usersFile" $root }}
      - downwardAPI:
          items:
            - path: users.toml
              fieldRef: { apiVersion: v1, fieldPath: "metadata.annotations['annals/users']" }
      {{- end }}
      {{- range include "annals.accounts" $root | fromJsonArray }}
      {{- if .files }}
      - secret:
          name: {{ quote .secret }}
          items: [{{ range $index, $file := .files }}{{ if $index }}, {{ end }}{ key: {{ quote $file.key }}, path: {{ quote $file.path }} }{{ end }}]
      {{- end }}
      {{- end }}
{{- with include "annals.publicSecret" $root }}
- name: public
  secret:
    secretName: {{ quote . }}
    defaultMode: 288 # 0440
{{- end }}
{{- end }}
{{- end }}
{{- with $root.Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The specification of a claim. Argument: a `persistence` section of the values. */}}
{{- define "annals.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ .size }} }
{{- end }}
