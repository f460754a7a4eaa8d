{{- /*
Rejects values that cannot work, and says what to do instead. It renders nothing.
tests/deploy/chart.py has a test for each message.
*/}}
{{- $values := .Values }}
{{- $fullname := include "annals.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- $voters := int $values.replicaCount }}
{{- $tls := include "annals.tls" . }}

{{- /* --- the cluster and its options --- */}}

{{- if not (has $voters (list 1 3 5)) }}
  {{- fail (printf "replicaCount is %d, but must be 1, 3 or 5. An even number of voters tolerates no more failures than one voter fewer. To stop the cluster, set stopped=true. For more read capacity, set readReplicas.count." $voters) }}
{{- end }}

{{- $fixed := "the chart derives it from the names of the release" }}
{{- $owned := dict
  "listen" "the port is always 2113" "data" "use persistence"
  "node_name" $fixed "node_address" $fixed "join" $fixed "announce_to" $fixed "announce_ip" $fixed
  "bootstrap" "use the value bootstrap" "bootstrap_expect" "use replicaCount and bootstrap" "voters_max" "use replicaCount"
  "replica" "use readReplicas.count" "leave_on_shutdown" "use readReplicas.count"
  "insecure" "use tls.mode" "authentication" "use tls.mode" "cluster_name" "use tls.clusterName"
  "tls_cert" "use tls.mode" "tls_key" "use tls.mode" "tls_ca" "use tls.mode"
  "tls_public_cert" "use tls.public" "tls_public_key" "use tls.public"
  "admin_password_file" "use auth.admin" "users_file" "use auth.users" "auth_secrets_dir" "use auth.secrets"
  "archive" "use archive.location" "connector_worker" "use connectors.enabled" "url" "it is not a node option"
}}
{{- if $values.sql.enabled }}
  {{- $_ := set $owned "sql_address" "with sql.enabled, the chart sets it" }}
{{- end }}
{{- range $name := concat (keys $values.config) (keys $values.readReplicas.config) }}
  {{- if hasKey $owned $name }}
    {{- fail (printf "Remove %s from config: %s." $name (get $owned $name)) }}
  {{- end }}
{{- end }}
{{- range $values.extraEnv }}
  {{- if hasKey $owned (.name | trimPrefix "ANNALS_" | lower) | and (hasPrefix "ANNALS_" .name) }}
    {{- fail (printf "Remove %s from extraEnv: the chart sets this option itself." .name) }}
  {{- end }}
{{- end }}
{{- range $component := ternary (list "voter") (list "voter" "replica") (empty $values.readReplicas.count) }}
  {{- $variables := list }}
  {{- range include "annals.nodeEnv" (list $ $component) | fromYamlArray }}
    {{- if has .name $variables }}
      {{- fail (printf "Remove %s from extraEnv: the variable is already set. Set node options in config." .name) }}
    {{- end }}
    {{- $variables = append $variables .name }}
  {{- end }}
{{- end }}
{{- range $path, $variables := dict "backup.extraEnv" $values.backup.extraEnv "connectors.extraEnv" $values.connectors.extraEnv }}
  {{- range $variables }}
    {{- if has .name (list "ANNALS_URL" "ANNALS_CONNECTOR_SECRETS_DIR" "ANNALS_CONNECTOR_S3_BUCKETS" "ANNALS_CONNECTOR_AWS_QUEUES") }}
      {{- fail (printf "Remove %s from %s: the chart sets this variable itself." .name $path) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* --- labels and annotations --- */}}

{{- $labels := dict "commonLabels" $values.commonLabels "podLabels" $values.podLabels "connectors.podLabels" $values.connectors.podLabels "sql.podLabels" $values.sql.podLabels }}
{{- range $path, $map := $labels }}
  {{- range list "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
    {{- if hasKey ($map | default dict) . }}
      {{- fail (printf "Remove %s from %s: the chart selects its pods by this label." . $path) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if hasKey ($values.podAnnotations | default dict) "annals/users" }}
  {{- fail "Remove annals/users from podAnnotations: the chart keeps the accounts in it. Use auth.users." }}
{{- end }}

{{- /* --- TLS and accounts --- */}}

{{- if ne (eq $values.tls.mode "existingSecret") (not (empty $values.tls.existingSecret)) }}
  {{- fail "Set both tls.mode=existingSecret and tls.existingSecret, the name of a Secret with tls.crt, tls.key and ca.crt, or neither of them." }}
{{- end }}
{{- if and (not $tls) (or $values.auth.users $values.auth.admin.existingSecret) }}
  {{- fail "Accounts need TLS: with tls.mode=disabled, every caller is an administrator. Enable TLS, or remove auth.users and auth.admin.existingSecret." }}
{{- end }}
{{- $logins := list }}
{{- range include "annals.accounts" . | fromJsonArray }}
  {{- if has .login $logins }}
    {{- fail (printf "The account %s is declared twice. Remove it from auth.users. The accounts admin, backup and connectors are configured in auth.admin, backup.account and connectors.account." .login) }}
  {{- end }}
  {{- $logins = append $logins .login }}
  {{- if not (or .existingSecret (regexMatch "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$" .login)) }}
    {{- fail (printf "The login %s cannot be part of the name of a Secret. Set existingSecret for this account, or use only lower-case letters, digits and hyphens." .login) }}
  {{- end }}
{{- end }}
{{- range $values.auth.users }}
  {{- if ternary (hasKey . "passwordKey") (hasKey . "apiKeys") (.service | default false) }}
    {{- fail (printf "The account %s has either a password (passwordKey), or service=true and API keys (apiKeys)." .login) }}
  {{- end }}
{{- end }}

{{- /* --- identity providers and policies --- */}}

{{- $auth := $values.auth }}
{{- $providers := include "annals.providers" . | fromJson }}
{{- if and (not $tls) (or $providers $auth.deletedProviders $auth.policies $auth.secrets) }}
  {{- fail "Providers and policies need TLS: with tls.mode=disabled, every caller is an administrator. Enable TLS, or remove them from auth." }}
{{- end }}
{{- if and $auth.kubernetes.enabled (not ($auth.kubernetes.serviceAccounts | default dict | values | compact)) }}
  {{- fail "Set auth.kubernetes.serviceAccounts, for example to {shop/api: [orders]}. A service account without a group is rejected." }}
{{- end }}
{{- if and $auth.kubernetes.enabled (get ($auth.providers | default dict) $auth.kubernetes.name) }}
  {{- fail (printf "The provider %s is declared twice. Rename it in auth.providers, or set auth.kubernetes.name." $auth.kubernetes.name) }}
{{- end }}
{{- range $name, $definition := $providers }}
  {{- if not (regexMatch (printf "(?m)^\\s*name\\s*=\\s*[\"']%s[\"']" $name) $definition) }}
    {{- fail (printf "auth.providers.%s must be a definition in TOML with the line: name = \"%s\"" $name $name) }}
  {{- end }}
  {{- if has $name ($auth.deletedProviders | default list) }}
    {{- fail (printf "The provider %s is both declared and deleted. Remove it from auth.deletedProviders, or remove its declaration." $name) }}
  {{- end }}
{{- end }}

{{- /* --- external access --- */}}

{{- $access := $values.externalAccess }}
{{- if and $values.tls.public.issuerRef $values.tls.public.existingSecret }}
  {{- fail "Set only one of tls.public.issuerRef and tls.public.existingSecret." }}
{{- end }}
{{- if and (include "annals.publicSecret" .) (not $tls) }}
  {{- fail "A public certificate needs TLS between the nodes too. Set tls.mode to certManager or existingSecret." }}
{{- end }}
{{- if and (include "annals.externalAccess" .) (not $tls) (not $access.allowInsecure) }}
  {{- fail "External access without TLS makes everyone who can reach the address an administrator. Enable TLS, or set externalAccess.allowInsecure=true." }}
{{- end }}
{{- if and $access.gateway.enabled (not $tls) }}
  {{- fail "A TLSRoute needs TLS. Enable TLS, or use externalAccess.service." }}
{{- end }}
{{- $needsNames := or $access.ingress.enabled $values.tls.public.issuerRef (and $tls (include "annals.externalAccess" .)) }}
{{- if and $needsNames (not $access.hostnames) }}
  {{- fail "Set externalAccess.hostnames to the DNS names that external clients use." }}
{{- end }}
{{- if and $access.gateway.enabled (not $access.gateway.parentRefs) }}
  {{- fail "Set externalAccess.gateway.parentRefs to a Gateway that has a TLS listener with mode Passthrough." }}
{{- end }}
{{- if and (include "annals.externalAccess" .) (ne (toString $values.config.requires_leader) "serve") }}
  {{- fail "External clients cannot follow a redirect to the leader. Set config.requires_leader=serve." }}
{{- end }}

{{- /* --- backup, restore and connectors --- */}}

{{- $backup := $values.backup }}
{{- $restore := $values.restore }}
{{- if and $backup.enabled (not (or $backup.destination $backup.existingSecret)) }}
  {{- fail "Set backup.destination to s3://BUCKET/PREFIX, and backup.existingSecret to a Secret with the keys for it." }}
{{- end }}
{{- if and $backup.enabled $backup.destination (not (regexMatch "^(s3|az|gs)://" $backup.destination)) }}
  {{- $isMounted := false }}
  {{- range $backup.extraVolumeMounts }}
    {{- $isMounted = or $isMounted (hasPrefix (printf "%s/" (clean .mountPath)) (printf "%s/" (clean $backup.destination))) }}
  {{- end }}
  {{- if not $isMounted }}
    {{- fail "A backup in a directory of the job's pod would be lost with the pod. Set backup.destination to s3://BUCKET/PREFIX, or to a directory in backup.extraVolumeMounts." }}
  {{- end }}
{{- end }}
{{- if and $tls $backup.enabled (not $backup.account.create) (not $backup.existingSecret) }}
  {{- fail "With backup.account.create=false, set backup.existingSecret to a Secret that has the key ANNALS_URL." }}
{{- end }}
{{- if and $tls $values.connectors.enabled (not $values.connectors.account.create) (not $values.connectors.envSecret) }}
  {{- fail "With connectors.account.create=false, set connectors.envSecret to a Secret that has the key ANNALS_URL." }}
{{- end }}
{{- if $restore.enabled }}
  {{- if $values.bootstrap }}
    {{- fail "A restore needs bootstrap=false. Keep that value afterwards, so that the nodes do not start an empty cluster if the restore has failed." }}
  {{- end }}
  {{- if not (or $restore.source $restore.existingSecret $values.archive.location $backup.destination $backup.existingSecret) }}
    {{- fail "Set restore.source to s3://BUCKET/PREFIX, and restore.existingSecret to a Secret with the keys for it." }}
  {{- end }}
  {{- if and $restore.toTime (include "annals.text" $restore.toPosition) }}
    {{- fail "Set only one of restore.toTime and restore.toPosition." }}
  {{- end }}
{{- else if or $restore.backupId $restore.toTime (include "annals.text" $restore.toPosition) }}
  {{- fail "Clear restore.backupId, restore.toTime and restore.toPosition while restore.enabled is false, for example with --set restore.toTime=\"\". A later restore would otherwise stop at this old target." }}
{{- else if or $restore.erasuresFrom $restore.ignoreLaterErasures }}
  {{- fail "Clear restore.erasuresFrom and restore.ignoreLaterErasures while restore.enabled is false. A later restore could otherwise bring back erased data." }}
{{- end }}

{{- /* --- SQL --- */}}

{{- if $values.sql.enabled }}
  {{- range list "server" "listen" "http_listen" "tls_cert" "tls_key" "temp_dir" }}
    {{- if hasKey ($values.sql.config | default dict) . }}
      {{- fail (printf "Remove %s from sql.config: the chart sets this option itself." .) }}
    {{- end }}
  {{- end }}
  {{- $sqlSecret := $values.sql.tls.existingSecret }}
  {{- if and (eq $values.tls.mode "existingSecret") (not $sqlSecret) }}
    {{- fail "With tls.mode=existingSecret, set sql.tls.existingSecret to a Secret with the certificate and key of annals-sql." }}
  {{- end }}
  {{- if and $sqlSecret (not $tls) }}
    {{- fail "A certificate for SQL needs TLS between the nodes too. Enable TLS, or remove sql.tls.existingSecret." }}
  {{- end }}
  {{- if and $tls (eq (include "annals.sqlSecret" .) (include "annals.nodeSecret" .)) }}
    {{- fail "annals-sql needs a certificate of its own, because the holder of the node certificate is an administrator. Set sql.tls.existingSecret to another Secret." }}
  {{- end }}
{{- end }}

{{- /*
--- changes to an installed release ---

`lookup` finds nothing under `helm template`, so these checks do not protect GitOps tools that use
it. Nor do they protect `helm rollback`, which renders no templates.
*/}}

{{- $installed := (lookup "v1" "ConfigMap" $namespace (printf "%s-membership" $fullname)).data | default dict }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" $namespace $fullname }}
{{- $stopping := include "annals.stopped" . }}

{{- /* The claims that exist and are not being deleted, by the ordinal of their pod. */}}
{{- $claims := dict }}
{{- range until 5 }}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $fullname .) }}
  {{- if and $claim (not $claim.metadata.deletionTimestamp) }}
    {{- $_ := set $claims (toString .) $claim.metadata.name }}
  {{- end }}
{{- end }}

{{- if $statefulSet }}
  {{- /* The cluster name is set exactly if TLS is on, so one comparison covers both. */}}
  {{- $installedName := "" }}
  {{- range (first $statefulSet.spec.template.spec.containers).env }}
    {{- if eq .name "ANNALS_CLUSTER_NAME" }}
      {{- $installedName = .value }}
    {{- end }}
  {{- end }}
  {{- $wantedName := ternary "" (include "annals.clusterName" .) (empty $tls) }}
  {{- $isRunning := or (int $statefulSet.spec.replicas) (int (dig "status" "replicas" 0 $statefulSet)) }}
  {{- if and (ne $installedName $wantedName) $isRunning (not $stopping) }}
    {{- fail "Turning TLS on or off, or changing tls.clusterName, needs a full stop, because the old and the new pods cannot talk to each other. Upgrade with stopped=true, wait until the pods are gone, and then upgrade with the new values and stopped=false." }}
  {{- end }}
{{- end }}

{{- range $file, $_ := (lookup "v1" "ConfigMap" $namespace (printf "%s-auth" $fullname)).data }}
  {{- $name := trimSuffix ".toml" $file }}
  {{- if and $tls (ne $name $file) (not (hasKey $providers $name)) (not (has $name ($auth.deletedProviders | default list))) }}
    {{- fail (printf "The provider %s is no longer in the values, but its users would keep their access. Add it to auth.deletedProviders." $name) }}
  {{- end }}
{{- end }}

{{- $installedVoters := int $installed.VOTERS }}
{{- if and $installedVoters $values.scaleDownHook.enabled }}
  {{- if and (lt $voters $installedVoters) $statefulSet (eq (int $statefulSet.spec.replicas) 0) }}
    {{- fail (printf "A stopped cluster cannot remove voters. Start it with replicaCount=%d first, and then scale down. If its volumes are gone, as before a restore, set scaleDownHook.enabled=false for this upgrade." $installedVoters) }}
  {{- end }}
  {{- $leftOver := list }}
  {{- range untilStep $installedVoters $voters 1 }}
    {{- with get $claims (toString .) }}
      {{- $leftOver = append $leftOver . }}
    {{- end }}
  {{- end }}
  {{- if $leftOver }}
    {{- fail (printf "An earlier scale-down left volumes behind, and a removed node cannot rejoin with its old data. Check that `annals cluster show` does not list their nodes, and run: kubectl -n %s delete pvc %s. If it does list them, keep the volumes, and set scaleDownHook.enabled=false for this upgrade." $namespace (join " " $leftOver)) }}
  {{- end }}
{{- end }}

{{- $wasRestoring := eq (toString $installed.RESTORING) "true" }}
{{- if and $restore.enabled (not $wasRestoring) $claims }}
  {{- fail (printf "A restore never overwrites data, and these volumes exist: %s. Restore into another namespace or release. Or upgrade with stopped=true and delete the volumes, which loses all events that are not in the backup." (values $claims | sortAlpha | join " ")) }}
{{- end }}
{{- if and $wasRestoring (not $stopping) }}
  {{- $job := lookup "batch/v1" "Job" $namespace (printf "%s-restore" $fullname) }}
  {{- if not (dig "status" "succeeded" 0 $job) }}
    {{- fail (printf "The restore has not completed: see `kubectl -n %s logs job/%s-restore`. Wait for it. To abandon it, upgrade with restore.enabled=false and stopped=true." $namespace $fullname) }}
  {{- end }}
{{- end }}
