{{- /*
`helm test` appends an event, reads it, and compares the logs of all nodes. It then deletes the
stream, so the read of the next run can only succeed if that run's append did. The image has no
shell, so each step is a container.
*/}}
{{- $stream := "annals-helm-test" }}
{{- $tls := include "annals.tls" . }}
{{- $url := include "annals.accountUrl" (list . "admin") }}
{{- if not .Values.auth.admin.managed }}
  {{- /* The password in the Secret may be outdated. */}}
  {{- $url = include "annals.nodeUrl" (list . (include "annals.serviceHost" .)) }}
{{- end }}
{{- /*
`helm install --wait` returns when the pods are ready. Each machine's rules for the Service follow
some seconds later, and refuse connections until then. The first step therefore uses discovery, which
tries the Service once a second, for a minute.
*/}}
{{- $waitingUrl := printf "%s&maxDiscoverAttempts=60&discoveryInterval=1000" (replace "kurrentdb://" "kurrentdb+discover://" $url) }}
{{- $steps := list
  (list "wait" "cluster" "show")
  (list "append" "stream" "append" $stream "--type=HelmTest" "--data={}")
  (list "read" "stream" "read" $stream)
  (list "compare" "cluster" "hash")
  (list "delete" "stream" "delete" $stream "--yes")
}}
apiVersion: v1
kind: Pod
metadata:
  {{- include "annals.metadata" (list . "-test" "test") | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    checkov.io/skip1: CKV_K8S_8=the containers run one command each
    checkov.io/skip2: CKV_K8S_9=the containers run one command each
spec:
  restartPolicy: Never
  {{- include "annals.pod" (list . .Values) | nindent 2 }}
  initContainers:
  {{- range $index, $step := $steps }}
  {{- if eq (add1 $index) (len $steps) }}
  containers:
  {{- end }}
    - name: {{ first $step }}
      {{- include "annals.container" $ | nindent 6 }}
      args: {{ rest $step | toJson }}
      env:
        {{- include "annals.namespaceEnv" $ | nindent 8 }}
        - name: ANNALS_URL
          value: {{ eq $index 0 | ternary $waitingUrl $url | quote }}
      {{- include "annals.commandResources" $ | nindent 6 }}
      {{- if $tls }}
      volumeMounts:
        - { name: tls, mountPath: /etc/annals/tls, readOnly: true }
      {{- end }}
  {{- end }}
  {{- if $tls }}
  volumes:
    {{- if .Values.auth.admin.managed }}
    {{- include "annals.accountVolume" (list . "admin") | nindent 4 }}
    {{- else }}
    - name: tls
      secret:
        secretName: {{ include "annals.nodeSecret" . | quote }}
        defaultMode: 288 # 0440
    {{- end }}
  {{- end }}
