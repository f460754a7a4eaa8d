{{- $settings := .Values.externalAccess }}
{{- $fullname := include "annals.fullname" . }}
{{- $voter := list . "voter" }}
{{- if $settings.service.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "annals.metadata" (list . "-external" "voter") | nindent 2 }}
  {{- with $settings.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $settings.service.type }}
  externalTrafficPolicy: {{ $settings.service.externalTrafficPolicy }}
  {{- with $settings.service.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $settings.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "annals.selector" $voter | nindent 4 }}
  ports:
    # No appProtocol, with which some load balancers would terminate TLS or HTTP.
    - { name: grpc, port: {{ int $settings.service.port }}, targetPort: grpc }
{{- end }}
{{- if $settings.ingress.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "annals.metadata" (list . "" "voter") | nindent 2 }}
  {{- with $settings.ingress.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $settings.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if include "annals.tls" . }}
  # With passthrough, the controller routes by these names and needs no certificate.
  tls:
    - hosts:
        {{- toYaml $settings.hostnames | nindent 8 }}
  {{- end }}
  rules:
    {{- range $settings.hostnames }}
    - host: {{ quote . }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: { name: {{ quote $fullname }}, port: { name: grpc } }
    {{- end }}
{{- end }}
{{- if $settings.gateway.enabled }}
---
apiVersion: {{ $settings.gateway.apiVersion }}
kind: TLSRoute
metadata:
  {{- include "annals.metadata" (list . "" "voter") | nindent 2 }}
  {{- with $settings.gateway.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs:
    {{- toYaml $settings.gateway.parentRefs | nindent 4 }}
  hostnames:
    {{- toYaml $settings.hostnames | nindent 4 }}
  rules:
    - backendRefs: [{ name: {{ quote $fullname }}, port: 2113 }]
{{- end }}
{{- if and .Values.networkPolicy.enabled (include "annals.externalAccess" .) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "annals.metadata" (list . "-external" "voter") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "annals.selector" $voter | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 2113 }]
      {{- with $settings.from }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
