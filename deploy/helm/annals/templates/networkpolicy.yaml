{{- if .Values.networkPolicy.enabled }}
# Probes need no rule: a kubelet always reaches the pods of its node.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "annals.metadata" (list . "" "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "annals.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # Traffic between Annals nodes, and from their jobs and workers.
    - from:
        - podSelector:
            matchLabels:
              {{- include "annals.selectorLabels" . | nindent 14 }}
      ports: [{ port: 2113 }]
    {{- with .Values.networkPolicy.clientsFrom }}
    # Clients.
    - from:
        {{- toYaml . | nindent 8 }}
      ports: [{ port: 2113 }]
    {{- end }}
    {{- with .Values.networkPolicy.monitoringFrom }}
    # Prometheus. Metrics share the port with all other traffic, so without TLS it has the same
    # access as clients.
    - from:
        {{- toYaml . | nindent 8 }}
      ports: [{ port: 2113 }]
    {{- end }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "annals.selectorLabels" . | nindent 14 }}
      ports: [{ port: 2113 }]
    # DNS lookups, to any destination.
    - ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
---
# Backup and restore jobs may connect to an object store at any address.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "annals.metadata" (list . "-backup" "backup") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "annals.selector" (list . "backup") | nindent 6 }}
  policyTypes: [Egress]
  egress:
    - {}
{{- if and .Values.archive.location .Values.networkPolicy.archiveEgress }}
---
# The leader writes to the bucket of the archive, and every node reads evicted events from it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "annals.metadata" (list . "-to-archive" "") | nindent 2 }}
spec:
  podSelector:
    {{- include "annals.votersAndReplicas" . | nindent 4 }}
  policyTypes: [Egress]
  egress:
    {{- toYaml .Values.networkPolicy.archiveEgress | nindent 4 }}
{{- end }}
{{- end }}
