# A single node for development, on any Kubernetes cluster, without TLS.
replicaCount: 1
podAntiAffinity: preferred
persistence: { size: 1Gi }
resources:
  requests: { cpu: 100m, memory: 512Mi }
  limits: { memory: 512Mi }
config:
  # A laptop's disk may be nearly full.
  disk_reserve_bytes: 67108864
networkPolicy: { enabled: false }
