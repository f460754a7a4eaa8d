# Every feature that works without TLS.
replicaCount: 1
tls: { mode: disabled }
externalAccess:
  allowInsecure: true
  hostnames: [events.example.net]
  ingress: { enabled: true }
readReplicas: { count: 1 }
backup:
  enabled: true
  destination: /backups/annals
  extraVolumes: [{ name: backups, persistentVolumeClaim: { claimName: backups } }]
  extraVolumeMounts: [{ name: backups, mountPath: /backups }]
connectors: { enabled: true }
sql: { enabled: true }
