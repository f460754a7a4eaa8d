{{- $voter := list . "voter" }}
# The service for clients. It includes only pods that are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "annals.metadata" (list . "" "voter") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    {{- include "annals.selector" $voter | nindent 4 }}
  ports:
    - port: 2113
      {{- include "annals.servicePort" . | nindent 6 }}
---
# One DNS name per pod, for peer discovery, node-to-node traffic and clients that use gossip.
apiVersion: v1
kind: Service
metadata:
  {{- include "annals.metadata" (list . "-headless" "voter") | nindent 2 }}
spec:
  clusterIP: None
  # A node is not ready until it has a leader, and no leader is elected until nodes that are not
  # ready can find each other.
  publishNotReadyAddresses: true
  # Voters only: bootstrap counts the nodes that this service lists.
  selector:
    {{- include "annals.selector" $voter | nindent 4 }}
  ports:
    - port: 2113
      {{- include "annals.servicePort" . | nindent 6 }}
---
# A fixed address that leads to any voter, ready or not. A starting node announces its IP address
# here, because DNS may still return the previous addresses of all pods.
apiVersion: v1
kind: Service
metadata:
  {{- include "annals.metadata" (list . "-discovery" "voter") | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "annals.selector" $voter | nindent 4 }}
  ports:
    - port: 2113
      {{- include "annals.servicePort" . | nindent 6 }}
