# Every feature at once, with TLS by cert-manager.
config: { memory_bytes: 1000000000, allowed_hosts: [annals.example] }
tls:
  public:
    issuerRef: { name: letsencrypt, kind: ClusterIssuer }
auth:
  users:
    - { login: shop, groups: [sales], fullName: 'The "shop"' }
    - { login: Ann@example.net, existingSecret: ann, passwordKey: secret, disabled: true }
    - { login: billing, service: true, apiKeys: [old, new], delegates: [sales] }
  policies:
    streamPolicies:
      orders: { $r: [sales], $w: [sales], $d: [], $mr: [sales], $mw: [] }
    streamRules: [{ startsWith: order-, policy: orders }]
  providers:
    corp: |
      name = "corp"
      groups = { shop-team = ["sales"] }
      oidc = { issuer = "https://login.example.net", audience = "annals", ca_file = "corp-ca.pem" }
  deletedProviders: [former]
  kubernetes: { enabled: true, createRoleBinding: true, serviceAccounts: { shop/api: [sales] } }
  secrets: [{ configMap: { name: company-ca, items: [{ key: ca.crt, path: corp-ca.pem }] } }]
externalAccess:
  hostnames: [events.example.net]
  service: { enabled: true, loadBalancerSourceRanges: [192.0.2.0/24] }
  ingress: { enabled: true, className: haproxy, annotations: { haproxy.org/ssl-passthrough: "true" } }
  gateway: { enabled: true, parentRefs: [{ name: public, namespace: gateways }] }
readReplicas: { count: 2 }
archive: { location: s3://archive/annals, existingSecret: s3-archive }
backup: { enabled: true, destination: s3://backups/annals, existingSecret: s3 }
connectors:
  enabled: true
  filesSecret: connector-secrets
  envSecret: s3
  s3Buckets: [lake, archive]
  awsQueues: ["arn:aws:sqs:eu-central-1:123456789012:orders"]
  webhooks: { enabled: true }
sql:
  enabled: true
  config: { sessions_max: 64, statement_timeout: 5m }
  tls: { extraDnsNames: [sql.example.net] }
