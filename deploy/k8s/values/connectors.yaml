# Two connector workers. The Secret annals-connector is their environment. With TLS, it has ANNALS_URL
# for a member of $connectors. Definitions can use the keys of annals-connector-files as files.
connectors:
  enabled: true
  envSecret: annals-connector
  filesSecret: annals-connector-files
  account: { create: false }
  webhooks: { enabled: true }
