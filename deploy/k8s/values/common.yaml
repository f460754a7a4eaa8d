# Values for all manifests. They keep the manifests applicable over those of release 0.2.0, and
# free of generated Secrets.
legacySelectors: true
tls: { mode: disabled, clusterName: annals }
auth:
  admin: { managed: false }
# kubectl runs no hooks: run `annals cluster scale` before you scale down.
scaleDownHook: { enabled: false }
