{{- $voter := list . "voter" }}
{{- $usersFile := include "annals.usersFile" . | trim }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "annals.metadata" (list . "" "voter") | nindent 2 }}
  {{- if and .Values.archive.location .Values.archive.existingSecret }}
  annotations:
    checkov.io/skip1: CKV_K8S_35=the clients of object stores take their keys from the environment
  {{- end }}
spec:
  # A voter must be removed from the cluster before this is lowered, except to 0: see "Scale up or
  # down" in docs/guides/kubernetes.md.
  replicas: {{ if include "annals.stopped" . }}0{{ else }}{{ .Values.replicaCount }}{{ end }}
  serviceName: {{ include "annals.fullname" . }}-headless
  # OrderedReady would wait for pod 0, which is not ready until a quorum of pods is running. This
  # field is immutable.
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  # How long a pod must be ready before a rolling update stops the next one.
  minReadySeconds: {{ int .Values.minReadySeconds }}
  # A volume holds a voter's state, so it is never deleted automatically.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  selector:
    matchLabels:
      {{- include "annals.selector" $voter | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "annals.podLabelsWith" (list . .Values.podLabels) | nindent 8 }}
        app.kubernetes.io/component: voter
      {{- if or $usersFile .Values.podAnnotations }}
      annotations:
        {{- with $usersFile }}
        # The file users.toml. As part of the pod, it always matches the passwords that the pod
        # mounts, and a rollback undoes a change to it.
        annals/users: |
          {{- nindent 10 . }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "annals.serviceAccountName" . | quote }}
      {{- include "annals.pod" (list . .Values) | nindent 6 }}
      # The preStop hook waits for as long as stopping this node would cost the quorum.
      terminationGracePeriodSeconds: {{ int64 .Values.terminationGracePeriodSeconds }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey .Values.affinity "podAntiAffinity") }}
        # Two voters on the same machine would fail together.
        podAntiAffinity:
          {{- if eq .Values.podAntiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "annals.selector" $voter | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "annals.selector" $voter | nindent 20 }}
          {{- end }}
        {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        # Spread over zones, if there are any. This is not enforced: a volume is bound to its zone,
        # and a pod that cannot be scheduled there would never run again.
        {{- include "annals.spread" (list . "voter" "topology.kubernetes.io/zone") | nindent 8 }}
        {{- end }}
      containers:
        - {{ include "annals.nodeContainer" $voter | indent 10 | trim }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
      volumes:
        {{- include "annals.nodeVolumes" $voter | nindent 8 }}
  volumeClaimTemplates:
    # Immutable unless you delete the StatefulSet. To grow a volume, see docs/guides/kubernetes.md.
    - metadata:
        name: data
        labels:
          {{- include "annals.selector" $voter | nindent 10 }}
      spec:
        {{- include "annals.claimSpec" .Values.persistence | nindent 8 }}
