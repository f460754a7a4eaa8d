{{- $fullname := include "annals.fullname" . }}
{{- if eq .Values.tls.mode "certManager" }}
{{- $settings := .Values.tls.certManager }}
{{- $short := printf "%s.svc" .Release.Namespace }}
{{- $long := printf "%s.%s" $short .Values.clusterDomain }}
{{- if not $settings.issuerRef }}
# A dedicated CA for this cluster. Nodes trust any certificate from this CA that has the node URI
# (docs/guides/security.md), so do not use it to issue anything else.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "annals.metadata" (list . "-root" "") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "annals.metadata" (list . "-ca" "") | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $fullname }}-ca
  secretName: {{ $fullname }}-ca
  duration: 87600h
  # Rotating the CA needs a period in which nodes trust both CAs
  # (docs/guides/security.md#certificate-rotation), so it should not start automatically.
  renewBefore: 720h
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Never }
  issuerRef: { name: {{ $fullname }}-root, kind: Issuer }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "annals.metadata" (list . "-ca" "") | nindent 2 }}
spec:
  ca: { secretName: {{ $fullname }}-ca }
{{- end }}
---
# All pods share one certificate and its Secret. Each pod can impersonate the others, which adds
# little risk when one StatefulSet gives them the same image. The names of read replicas are always
# included, so that replicas can be added without waiting for a new certificate.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "annals.metadata" (list . "-node" "") | nindent 2 }}
spec:
  secretName: {{ include "annals.nodeSecret" . | quote }}
  duration: {{ $settings.duration }}
  renewBefore: {{ $settings.renewBefore }}
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, server auth, client auth]
  # The names to which clients connect: the services, and each pod (through gossip). Clients reject
  # a wildcard that is followed by fewer than two labels.
  dnsNames:
    - {{ $fullname }}.{{ $short }}
    - {{ $fullname }}.{{ $long }}
    - {{ $fullname }}-headless.{{ $short }}
    - {{ $fullname }}-headless.{{ $long }}
    - "*.{{ $fullname }}-headless.{{ $short }}"
    # The pod names in SRV records, which a new node uses for discovery.
    - "*.{{ $fullname }}-headless.{{ $long }}"
    - {{ $fullname }}-discovery.{{ $short }}
    - {{ $fullname }}-replica.{{ $short }}
    - {{ $fullname }}-replica.{{ $long }}
    - "*.{{ $fullname }}-replica-headless.{{ $short }}"
    # For `kubectl exec` and `kubectl port-forward`.
    - localhost
    {{- range $settings.extraDnsNames }}
    - {{ quote . }}
    {{- end }}
    {{- /* A node presents the public certificate only for names that this one lacks. */}}
    {{- if not (include "annals.publicSecret" .) }}
    {{- range .Values.externalAccess.hostnames }}
    - {{ quote . }}
    {{- end }}
    {{- end }}
  # These URIs identify the holder as a cluster node.
  uris:
    {{- $prefix := printf "annals://%s/node" (include "annals.clusterName" .) }}
    - {{ $prefix }}/*.{{ $fullname }}-headless.{{ $short }}
    - {{ $prefix }}/*.{{ $fullname }}-headless.{{ $long }}
    - {{ $prefix }}/*.{{ $fullname }}-replica-headless.{{ $short }}
  issuerRef:
    {{- $settings.issuerRef | default (dict "name" (printf "%s-ca" $fullname) "kind" "Issuer") | toYaml | nindent 4 }}
{{- end }}
{{- with .Values.tls.public.issuerRef }}
---
# For clients outside Kubernetes. Nodes do not use it to authenticate each other.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "annals.metadata" (list $ "-public" "") | nindent 2 }}
spec:
  secretName: {{ include "annals.publicSecret" $ | quote }}
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, server auth]
  dnsNames:
    {{- toYaml $.Values.externalAccess.hostnames | nindent 4 }}
  issuerRef:
    {{- toYaml . | nindent 4 }}
{{- end }}
