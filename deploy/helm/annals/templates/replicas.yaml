{{- $settings := .Values.readReplicas }}
{{- if $settings.count }}
{{- $replica := list . "replica" }}
# Read replicas: non-voting nodes with a full copy of the log, for read-heavy workloads.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "annals.metadata" (list . "-replica" "replica") | nindent 2 }}
  {{- if and .Values.archive.location .Values.archive.existingSecret }}
  annotations:
    checkov.io/skip1: CKV_K8S_35=the clients of object stores take their keys from the environment
  {{- end }}
spec:
  {{- if include "annals.stopped" . }}
  replicas: 0
  {{- else if not $settings.autoscaled }}
  # Scale freely: a replica leaves the cluster automatically when it is stopped.
  replicas: {{ int $settings.count }}
  {{- end }}
  serviceName: {{ include "annals.fullname" . }}-replica-headless
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  # How long a pod must be ready before a rolling update stops the next one.
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "annals.selector" $replica | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "annals.podLabelsWith" (list . .Values.podLabels) | nindent 8 }}
        app.kubernetes.io/component: replica
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "annals.serviceAccountName" . | quote }}
      {{- include "annals.pod" (list . $settings) | nindent 6 }}
      # The quorum never depends on a replica, so it only needs time to redirect its clients.
      terminationGracePeriodSeconds: 120
      {{- with $settings.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- with $settings.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        # Spread over zones and machines where possible.
        {{- include "annals.spread" (list . "replica" "topology.kubernetes.io/zone") | nindent 8 }}
        {{- include "annals.spread" (list . "replica" "kubernetes.io/hostname") | nindent 8 }}
        {{- end }}
      containers:
        - {{ include "annals.nodeContainer" $replica | indent 10 | trim }}
          resources:
            {{- toYaml $settings.resources | nindent 12 }}
      volumes:
        {{- include "annals.nodeVolumes" $replica | nindent 8 }}
        # A replica that has left the cluster rejoins without data, so this volume is created and
        # deleted with its pod. A restarted container clears it.
        - name: data
          ephemeral:
            volumeClaimTemplate:
              spec:
                {{- include "annals.claimSpec" $settings.persistence | nindent 16 }}
---
# The service for readers. It includes only replicas that are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "annals.metadata" (list . "-replica" "replica") | nindent 2 }}
spec:
  selector:
    {{- include "annals.selector" $replica | nindent 4 }}
  ports:
    - port: 2113
      {{- include "annals.servicePort" . | nindent 6 }}
---
# One DNS name per replica. This is separate from the voters' service, because bootstrap counts the
# nodes that it finds there.
apiVersion: v1
kind: Service
metadata:
  {{- include "annals.metadata" (list . "-replica-headless" "replica") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "annals.selector" $replica | nindent 4 }}
  ports:
    - port: 2113
      {{- include "annals.servicePort" . | nindent 6 }}
{{- if .Values.podDisruptionBudget.enabled }}
---
# Replicas have a separate budget, because they do not count towards the quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "annals.metadata" (list . "-replica" "replica") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "annals.selector" $replica | nindent 6 }}
{{- end }}
{{- end }}
