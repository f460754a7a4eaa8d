# Three nodes on three machines, with TLS, authentication, metrics and alerts. Requires cert-manager,
# the Prometheus operator, and the Secret annals-admin with the initial password in the key `password`.
replicaCount: 3
tls: { mode: certManager }
auth:
  admin: { existingSecret: annals-admin }
monitoring:
  podMonitor: { enabled: true }
  rules: { enabled: true }
  dashboards: { enabled: true }
