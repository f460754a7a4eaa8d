# No cert-manager and no generated Secret, as for a GitOps tool, with the pods' settings changed.
replicaCount: 5
clusterDomain: example.internal
commonLabels: { team: shop }
image: { repository: registry.example.net/annals, digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef" }
imagePullSecrets: [{ name: registry }]
persistence: { size: 100Gi, storageClass: fast }
tls: { mode: existingSecret, existingSecret: node, public: { existingSecret: public } }
auth:
  admin: { existingSecret: admin, managed: false }
podAntiAffinity: preferred
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{ matchExpressions: [{ key: disk, operator: In, values: [ssd] }] }]
topologySpreadConstraints: [{ topologyKey: rack, maxSkew: 1, whenUnsatisfiable: DoNotSchedule }]
nodeSelector: { pool: databases }
tolerations: [{ key: databases, operator: Exists }]
priorityClassName: high
podLabels: { tier: data }
podAnnotations: { example.net/owner: shop }
extraEnv: [{ name: OTEL_SERVICE_NAME, value: events }]
extraVolumes: [{ name: extra, configMap: { name: extra } }]
extraVolumeMounts: [{ name: extra, mountPath: /etc/extra }]
serviceAccount: { annotations: { example.net/role: backups } }
networkPolicy:
  extraEgress: [{ ports: [{ port: 4317 }] }]
externalAccess:
  hostnames: [events.example.net]
  from: [{ ipBlock: { cidr: 192.0.2.0/24 } }]
  service: { enabled: true, type: NodePort }
readReplicas: { count: 1, autoscaled: true, config: { memory_bytes: 1073741824 } }
bootstrap: false
restore: { enabled: true, source: s3://backups/annals, toPosition: 10000000000 }
sql:
  enabled: true
  tls: { existingSecret: sql }
  clientsFrom: [{ podSelector: { matchLabels: { app: grafana } } }]
