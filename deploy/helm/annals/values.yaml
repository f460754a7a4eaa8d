# The values of the Annals chart. docs/guides/kubernetes.md has the procedures that use them.
# values.schema.json rejects unknown keys.

# Replaces the chart's name in the names of objects and in the label app.kubernetes.io/name.
nameOverride: ""
# Replaces the prefix of all object names, which this file calls FULLNAME. Default: the release's
# name if it contains "annals", otherwise RELEASE-annals. More than 33 characters are shortened
# with a hash. It cannot be changed later, because nodes know each other by name.
fullnameOverride: ""
# The DNS domain of the Kubernetes cluster. The node certificate must contain it.
clusterDomain: cluster.local
# Labels for all objects and pods. They replace labels of the chart, except app.kubernetes.io/name,
# instance and component: selectors use those, so the chart rejects them here and in podLabels.
commonLabels: {}

image:
  # The image is not published yet, so push it to your own registry.
  repository: annals/annals
  # Default: the chart's appVersion.
  tag: ""
  # A digest such as sha256:… takes precedence over the tag.
  digest: ""
  # A node that restarts should not depend on the registry.
  pullPolicy: IfNotPresent
# For example [{name: registry}].
imagePullSecrets: []

# --- the cluster ---------------------------------------------------------------------------------

# The number of voters: 1, 3 or 5. Changing it restarts no pod. Never use `kubectl scale`.
replicaCount: 3
# Stops all pods and suspends backups. The volumes and the membership are kept.
stopped: false
# Allows the voters to start a new, empty cluster if the volumes of all of them are empty. Set it
# to false once the cluster exists, so that the loss of all volumes cannot go unnoticed. Changing
# it restarts no pod.
bootstrap: true

# Options for all nodes, by the names in docs/reference/config.md. A change restarts the pods one
# at a time. The chart rejects the options that it sets itself, such as `listen` and `tls_cert`.
config:
  log_format: json
  # A client behind a Service or a gateway cannot follow a redirect to the leader, so every node
  # serves its requests as the leader would.
  requires_leader: serve

# The volume of each voter. Kubernetes does not allow these values to change: see "Expand a full
# volume" in the guide. Volumes are kept when you scale down or uninstall.
persistence:
  size: 10Gi
  # Default: the cluster's default storage class.
  storageClass: ""

scaleDownHook:
  # Removes voters from the cluster before an upgrade or a rollback lowers replicaCount. If you
  # disable it, run `annals cluster scale N` yourself first.
  enabled: true
  # How long the hook waits until the remaining voters have a quorum. Keep it at least a minute
  # below the --timeout of Helm.
  timeoutSeconds: 180

# --- the pods of the voters ----------------------------------------------------------------------

# The memory request equals the limit, which protects the pod from eviction. There is no CPU limit,
# because a throttled node misses Raft heartbeats.
resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 2Gi }
# `required`: never two voters on one machine, because they would fail together. `preferred`: allows
# it, for development. Ignored if `affinity` has a podAntiAffinity.
podAntiAffinity: required
affinity: {}
# Default: spread over zones where possible.
topologySpreadConstraints: []
# These three also apply to the chart's jobs.
nodeSelector: {}
tolerations: []
priorityClassName: ""
# These five also apply to read replicas. podLabels take precedence over commonLabels.
podLabels: {}
podAnnotations: {}
# For variables that are not node options, such as OTEL_EXPORTER_OTLP_HEADERS.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# How long a pod must be ready before a rolling update stops the next one.
minReadySeconds: 10
# How long a stopping node continues to serve, so that Services and load balancers stop sending it
# new connections first. Raise it to the time that your load balancer needs to notice.
drainDelaySeconds: 2
# A stopping voter waits until the cluster keeps its quorum without it. When this time is over,
# Kubernetes stops it regardless, so the default is 30 days.
terminationGracePeriodSeconds: 2592000

# For all pods of the chart. The defaults satisfy the Pod Security profile `restricted`. On
# OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Avoids walking the whole volume at each start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# The account needs no permissions. Its token is mounted only with auth.kubernetes.
serviceAccount:
  create: true
  # Default: FULLNAME, or `default` if create is false.
  name: ""
  annotations: {}

podDisruptionBudget:
  # Allows one voter and one read replica to be evicted at a time.
  enabled: true

# The Service FULLNAME, for clients inside Kubernetes.
service:
  annotations: {}

# --- TLS and accounts ----------------------------------------------------------------------------

tls:
  # certManager:    cert-manager issues and renews the node certificate.
  # existingSecret: you provide it.
  # disabled:       no TLS and no authentication. Anyone who can reach the port is an administrator.
  # Turning TLS on or off needs a full stop: see "Turn TLS on or off" in the guide.
  mode: certManager
  # The cluster's name in certificates (the option cluster_name). Default: FULLNAME.NAMESPACE, so
  # that releases which share a CA reject each other's nodes. Changing it needs a full stop.
  clusterName: ""
  # With mode existingSecret: a Secret with tls.crt, tls.key and ca.crt. The guide lists the names
  # that the certificate needs. Anyone who can read this Secret is an administrator.
  existingSecret: ""
  certManager:
    # The issuer of the node certificate, such as {name: private-ca, kind: ClusterIssuer}. It must
    # provide ca.crt. Anyone who can get a certificate from it can become an administrator.
    # Default: the chart creates a CA for this release alone.
    issuerRef: {}
    duration: 2160h
    renewBefore: 720h
    # Additional names for the node certificate.
    extraDnsNames: []
  # A second certificate, which nodes present to clients that connect to externalAccess.hostnames.
  # It can come from a public CA. Set at most one of the two keys. Without it, those names are
  # added to the node certificate, and clients need the cluster's ca.crt.
  public:
    # A cert-manager issuer, such as {name: letsencrypt, kind: ClusterIssuer}.
    issuerRef: {}
    # A Secret with tls.crt and tls.key.
    existingSecret: ""

# Accounts need TLS. Each password is in a Secret. Without existingSecret, the chart generates the
# Secret once, and keeps it when you uninstall. `helm template`, and therefore Argo CD, cannot read
# the Secret back and would generate a new password each time: use existingSecret there.
auth:
  admin:
    # Default: the generated Secret FULLNAME-admin.
    existingSecret: ""
    passwordKey: password
    # true: the password always follows the Secret, also after a restore.
    # false: the Secret is only the initial password of a new cluster.
    managed: true
  # The leader keeps these accounts as declared. A change to the list restarts the voters one at a
  # time; a changed password does not. Removing an entry does not delete the account, so set
  # `disabled` to lock it.
  #   - login: shop
  #     groups: [sales]
  #     fullName: The shop
  #     disabled: false
  #     existingSecret: shop-password   # default: the generated Secret FULLNAME-user-LOGIN
  #     passwordKey: password
  #     delegates: [analysts]           # groups in Annals that may run projections as this account
  # A service account has API keys in place of a password. `apiKeys` names the keys of its Secret that
  # hold them. To rotate, add a name, move the application to that key, and remove the old name.
  #   - login: billing
  #     service: true
  #     apiKeys: [key]                  # the default
  users: []

  # A hook applies the next four values after each install, upgrade and rollback. See "Company login
  # and permissions" in the guide.
  #
  # The permissions by stream prefix: the document of docs/guides/permissions.md, as YAML. If it is
  # empty, the chart leaves the cluster's policies as they are.
  policies: {}
  # For each OIDC or LDAP provider, its name and its definition in TOML (docs/reference/providers.md).
  # For example: --set-file auth.providers.corp=corp.toml
  providers: {}
  # The names of providers to delete. A provider that is only removed from the values stays in the
  # cluster, and its users keep their access.
  deletedProviders: []
  # Lets pods log in with the tokens of their service accounts.
  kubernetes:
    enabled: false
    # For each NAMESPACE/NAME of a service account, its groups in Annals. All others are rejected.
    serviceAccounts: {}
    # The name of the provider. An identity is NAME:system:serviceaccount:NAMESPACE:ACCOUNT.
    name: k8s
    # The audience that the pods request for their tokens. Give each Annals cluster its own.
    audience: annals
    # The `issuer` that `kubectl get --raw /.well-known/openid-configuration` prints.
    # Default: https://kubernetes.default.svc.CLUSTER_DOMAIN, as with kubeadm.
    issuer: ""
    # The local account as which these identities' projections run.
    runAs: ""
    # Kubernetes lets all service accounts read its public keys by default. If yours does not, this
    # allows it for the nodes, with a ClusterRoleBinding.
    createRoleBinding: false
  # The files that definitions name, such as passwords and CAs, as the sources of a projected volume.
  # A change to the list restarts the nodes one at a time; a changed file does not.
  #   - secret: { name: ldap }
  #   - configMap: { name: company-ca, items: [{ key: ca.crt, path: ldap-ca.pem }] }
  secrets: []

# --- network -------------------------------------------------------------------------------------

# Needs a network plugin that enforces NetworkPolicy. Each `…From` is a list of NetworkPolicy peers.
networkPolicy:
  enabled: true
  # Clients. Default: pods in any namespace that have the label annals-client: "true".
  clientsFrom:
    - namespaceSelector: {}
      podSelector:
        matchLabels: { annals-client: "true" }
  # Prometheus. Metrics share the port with all other traffic, so without TLS these peers have the
  # same access as clients.
  monitoringFrom:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }
  # The egress rules from the nodes to identity providers, if `auth` has providers or secrets.
  # Default: HTTPS, the API server, LDAP and LDAPS at any address. Policies see the port of a
  # Service's pods, not that of the Service.
  providersEgress:
    - ports: [{ port: 443 }, { port: 6443 }, { port: 8443 }, { port: 389 }, { port: 636 }]
  # The egress rules from the nodes to the bucket of the archive. Default: HTTPS, instance metadata
  # and the usual ports of self-hosted stores, at any address.
  archiveEgress:
    - ports: [{ port: 443 }, { port: 80 }, { port: 8333 }, { port: 9000 }]
  # More egress rules for all pods, for example to an OpenTelemetry collector.
  extraEgress: []

# Access for clients and for the console from outside Kubernetes. All three ways pass TLS through
# to the nodes.
externalAccess:
  # The DNS names that clients use. Required with TLS.
  hostnames: []
  # Allows external access with tls.mode disabled, which makes every caller an administrator.
  allowInsecure: false
  # The NetworkPolicy peers from which external traffic arrives, such as the namespace of your
  # gateway or an ipBlock. Default: any address, which includes all pods.
  from: []
  # Clients behind a proxy share its address, so this replaces the default of the option
  # connections_per_address_max (200). A node accepts 2000 connections in total (connections_max).
  connectionsPerAddressMax: 1000
  # The Service FULLNAME-external.
  service:
    enabled: false
    # LoadBalancer or NodePort.
    type: LoadBalancer
    port: 2113
    annotations: {}
    loadBalancerClass: ""
    loadBalancerSourceRanges: []
    # Local preserves the clients' addresses, on which limits and the audit log depend.
    externalTrafficPolicy: Local
  ingress:
    enabled: false
    className: ""
    # Ingress has no standard field for TLS passthrough, so add your controller's annotation, such
    # as haproxy.org/ssl-passthrough: "true".
    annotations: {}
  # A TLSRoute of the Gateway API. The Gateway needs a TLS listener with mode Passthrough.
  gateway:
    enabled: false
    # Use gateway.networking.k8s.io/v1alpha2 if your Gateway API has no v1 of TLSRoute yet.
    apiVersion: gateway.networking.k8s.io/v1
    # For example [{name: public, namespace: gateways, sectionName: tls}].
    parentRefs: []
    annotations: {}

# --- read replicas -------------------------------------------------------------------------------

# Non-voting nodes with a full copy of the log, behind the Service FULLNAME-replica.
readReplicas:
  count: 0
  # Leaves the number of replicas to a HorizontalPodAutoscaler of yours. `count` must be above 0.
  autoscaled: false
  # Options in addition to `config`.
  config: {}
  # The volume is created and deleted with its pod.
  persistence:
    size: 10Gi
    storageClass: ""
  resources:
    requests: { cpu: "1", memory: 2Gi }
    limits: { memory: 2Gi }
  affinity: {}
  # Default: spread over zones and machines where possible.
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# --- backup and restore --------------------------------------------------------------------------

# The leader continuously copies the log to a bucket. With config.archive_local_days, older events are only there.
archive:
  # s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or gs://BUCKET/PREFIX. Default: no archive.
  location: ""
  # A Secret whose keys become environment variables of the nodes, as in backup.existingSecret.
  existingSecret: ""

backup:
  enabled: false
  # The URL of a bucket, as in archive.location. Default: the key BACKUP_TO of existingSecret.
  destination: ""
  # A Secret whose keys become environment variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY,
  # AWS_REGION and, for stores other than Amazon S3, AWS_ENDPOINT.
  existingSecret: ""
  # A cron schedule. Each backup has the whole log.
  schedule: "17 2 * * 0"
  # The time limit of one backup. The next one resumes where it stopped.
  activeDeadlineSeconds: 21600
  # With TLS: the account `backup`, a member of $ops.
  account:
    # If false, create an account yourself, and put ANNALS_URL into backup.existingSecret.
    create: true
    # Default: the generated Secret FULLNAME-user-backup.
    existingSecret: ""
    passwordKey: password
  resources:
    requests: { cpu: 250m, memory: 512Mi }
    limits: { memory: 512Mi }
  # These three also apply to the restore job.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# While this is enabled, no node runs, and a Job restores a backup into a new volume for the first
# voter. It needs `bootstrap: false`, and never overwrites data. See "Restore" in the guide.
restore:
  enabled: false
  # Default: archive.location, backup.destination, or the key BACKUP_TO of the Secret.
  source: ""
  # Default: the Secret of the archive if that is the source, and otherwise backup.existingSecret.
  existingSecret: ""
  # Default: the latest complete backup.
  backupId: ""
  # For point-in-time recovery, set a time (RFC 3339) or a position. Clear these three values when
  # the restore is over.
  toTime: ""
  toPosition: ""
  # If backupId is older than an erasure or a legal hold, name a newer backup whose erasures and
  # holds are applied, or choose to restore the erased data. Clear both when the restore is over.
  erasuresFrom: ""
  ignoreLaterErasures: false
  resources:
    requests: { cpu: 250m, memory: 1Gi }
    limits: { memory: 1Gi }

# --- connectors ----------------------------------------------------------------------------------

# The workers that run connectors (docs/concepts/connectors.md).
connectors:
  enabled: false
  # If one worker fails, another takes over.
  replicaCount: 2
  # With TLS: the account `connectors`, a member of $connectors. It also needs permission to read
  # $all: see "Connectors" in the guide.
  account:
    # If false, create an account yourself, and put ANNALS_URL into the Secret envSecret.
    create: true
    # Default: the generated Secret FULLNAME-user-connectors.
    existingSecret: ""
    passwordKey: password
  # A Secret whose keys definitions can use as { file = "KEY" }. It may be created later.
  filesSecret: ""
  # A Secret whose keys become environment variables, such as the AWS_… keys for s3Buckets.
  envSecret: ""
  # The buckets to which `files` targets may write.
  s3Buckets: []
  # The ARNs of the queues and topics to which `sqs` and `sns` targets may send.
  awsQueues: []
  # The Service FULLNAME-connector, which receives webhooks at /in/NAME, without TLS. The same port
  # serves /metrics without authentication, so forward only /in/ to it from outside.
  webhooks:
    enabled: false
    annotations: {}
    # The NetworkPolicy peers that may send webhooks. Default: any address.
    from: []
  # The NetworkPolicy rules for the connectors' targets. Default: any address.
  egress:
    - {}
  # More flags for `annals-connect run`, such as --files-dir.
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: { cpu: 250m, memory: 512Mi }
    limits: { memory: 512Mi }
  podLabels: {}
  podAnnotations: {}
  affinity: {}
  # Default: spread over machines where possible.
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# --- SQL -----------------------------------------------------------------------------------------

# annals-sql, which serves read-only SQL to PostgreSQL clients at FULLNAME-sql:5433. It has no state
# and no account: each session has the permissions of its caller.
sql:
  # A change restarts the nodes one at a time, because they need the address for the console.
  enabled: false
  replicaCount: 2
  # Options by the names of the flags in `annals-sql --help`, with underscores, such as
  # {sessions_max: 64, statement_timeout: 5m}. The chart rejects those that it sets itself.
  config: {}
  # With TLS, annals-sql has a certificate of its own, so that it never holds the nodes' key.
  tls:
    # A Secret with tls.crt and tls.key, for the name FULLNAME-sql.NAMESPACE.svc. It is required
    # with tls.mode existingSecret. If it is not from the cluster's CA, set config.sql_ca_file too.
    # Default: cert-manager issues it, with the issuer of the node certificate.
    existingSecret: ""
    # Additional names for the certificate from cert-manager.
    extraDnsNames: []
  service:
    annotations: {}
  # The NetworkPolicy peers that may connect, besides the nodes. Default: networkPolicy.clientsFrom.
  clientsFrom: []
  # The disk space for the temporary files of all statements in a pod. Beyond it, the pod is evicted.
  tempSize: 16Gi
  # Sessions may use 80 % of the memory limit, up to 4 GiB (config.memory_max). Beyond that, the
  # largest session is ended.
  resources:
    requests: { cpu: 500m, memory: 2Gi }
    limits: { memory: 2Gi }
  podLabels: {}
  podAnnotations: {}
  affinity: {}
  # Default: spread over machines where possible.
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# --- monitoring ----------------------------------------------------------------------------------

# See docs/guides/monitoring.md. `podMonitor` and `rules` need the Prometheus operator.
monitoring:
  # The label `cluster` of all series and alerts. It must be unique in your Prometheus.
  # Default: NAMESPACE/FULLNAME.
  cluster: ""
  # Scrapes the nodes, connector workers and annals-sql. networkPolicy.monitoringFrom must allow it.
  podMonitor:
    enabled: false
    # The labels by which your Prometheus selects PodMonitors, such as {release: prometheus}.
    labels: {}
    # The alerts assume at most 30s.
    interval: 15s
    # With TLS: a Secret with the keys `username` and `password` of a member of $monitoring. Without
    # it, metrics and alerts name consumer groups and projections by pseudonyms.
    basicAuthSecret: ""
  # Alerts and recording rules for this release alone. They need `podMonitor`, and are removed while
  # the cluster is stopped or being restored.
  rules:
    enabled: false
    # The labels by which your Prometheus selects PrometheusRules.
    labels: {}
    # Labels to add to every alert, such as {team: orders}. `namespace` is always added.
    alertLabels: {}
    # The names of alerts to leave out, such as [AnnalsBackupMissing].
    disabledAlerts: []
    # AnnalsBackupOverdue fires if the latest backup is older. Default: eight days.
    backupMaxAgeSeconds: 691200
  # ConfigMaps for Grafana's dashboard sidecar, which must watch this namespace. The dashboards use
  # the recording rules of `rules`.
  dashboards:
    enabled: false
    # The labels by which the sidecar finds them.
    labels: { grafana_dashboard: "1" }
    # Annotations, such as {grafana_folder: Annals}.
    annotations: {}
