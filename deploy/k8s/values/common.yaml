# Values for all manifests. They keep the manifests free of generated Secrets.
tls: { mode: disabled, clusterName: annals }
auth:
  admin: { managed: false }
# kubectl runs no hooks: run `annals cluster scale` before you scale down.
scaleDownHook: { enabled: false }
