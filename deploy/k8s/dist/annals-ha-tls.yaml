# Rendered from deploy/helm/annals by deploy/k8s/render. Do not edit.
# Apply it with kubectl apply --server-side -f. overlays/ha-tls has the same objects with comments.
apiVersion: v1
kind: Namespace
metadata:
  labels:
    app.kubernetes.io/part-of: annals
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
  name: annals
---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
---
apiVersion: v1
data:
  annals-backups-b1aa2e2e.json: |
    {"annotations":{"list":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"enable":true,"expr":"sum by (cluster) (changes(annals_raft_is_leader{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__interval])) > 0","iconColor":"orange","name":"Leader changes","titleFormat":"Leadership changed"}]},"description":"The age and size of the latest backup, and the lag of the archive.","editable":true,"graphTooltip":1,"links":[{"asDropdown":false,"icon":"dashboard","includeVars":true,"keepTime":true,"tags":["annals-b1aa2e2e"],"targetBlank":false,"title":"Annals","tooltip":"","type":"dashboards","url":""}],"panels":[{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Status","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The age of the latest backup. A restore from it loses the events of this period.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"mappings":[{"options":{"match":"null","result":{"color":"red","index":0,"text":"no backup"}},"type":"special"}],"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":691200},{"color":"red","value":1296000}]},"unit":"s"},"overrides":[]},"gridPos":{"h":4,"w":12,"x":0,"y":1},"id":2,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"time() - (max(annals_backup_last_success_timestamp_seconds{cluster=\"$cluster\"}) > 0)","instant":true,"legendFormat":"age","range":false,"refId":"A"}],"title":"Latest backup","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Log positions after the latest backup. At least one: the event that recorded that backup.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null}]},"unit":"short"},"overrides":[]},"gridPos":{"h":4,"w":12,"x":12,"y":1},"id":3,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(annals_position{cluster=\"$cluster\"}) - max(annals_backup_last_position{cluster=\"$cluster\"})","instant":true,"legendFormat":"events","range":false,"refId":"A"}],"title":"Events not backed up","type":"stat"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":5},"id":4,"panels":[],"title":"Archive","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The events of this period would be lost with the cluster. Empty if there is no archive.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":6},"id":5,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(annals_archive_lag_seconds{cluster=\"$cluster\"}) and max(annals_archive_enabled{cluster=\"$cluster\"}) == 1","instant":false,"legendFormat":"lag","range":true,"refId":"A"}],"title":"Archive lag","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Requests to the archive's location that have failed. Each is retried.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":6},"id":6,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(rate(annals_archive_failures_total{cluster=\"$cluster\"}[$__rate_interval])) and max(annals_archive_enabled{cluster=\"$cluster\"}) == 1","instant":false,"legendFormat":"failures","range":true,"refId":"A"}],"title":"Archive failures","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The size of the archive's files of events.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":14},"id":7,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(annals_archive_bytes{cluster=\"$cluster\"}) and max(annals_archive_enabled{cluster=\"$cluster\"}) == 1","instant":false,"legendFormat":"size","range":true,"refId":"A"}],"title":"Archive size","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Files of the archive that still have erased or scavenged events. Erasures wait for them.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":14},"id":8,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(annals_archive_stale_files{cluster=\"$cluster\"}) and max(annals_archive_enabled{cluster=\"$cluster\"}) == 1","instant":false,"legendFormat":"files","range":true,"refId":"A"}],"title":"Files to rewrite","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Events that each node has read from the archive, because it has evicted them.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":22},"id":9,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"rate(annals_archive_events_read_total{cluster=\"$cluster\"}[$__rate_interval])","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Evicted events read","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Reads that have failed because of the archive.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":22},"id":10,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"rate(annals_archive_read_failures_total{cluster=\"$cluster\"}[$__rate_interval])","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Failed reads of evicted events","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":30},"id":11,"panels":[],"title":"History","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The age of the latest backup. It drops to zero whenever a backup completes.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":31},"id":12,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"time() - (max(annals_backup_last_success_timestamp_seconds{cluster=\"$cluster\"}) > 0)","instant":false,"legendFormat":"age","range":true,"refId":"A"}],"title":"Backup age","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The size of the files of the latest backup.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":31},"id":13,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(annals_backup_last_bytes{cluster=\"$cluster\"})","instant":false,"legendFormat":"size","range":true,"refId":"A"}],"title":"Backup size","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["annals","annals-b1aa2e2e"],"templating":{"list":[{"current":{"selected":false,"text":"default","value":"default"},"description":"The Prometheus that scrapes the nodes.","label":"Data source","name":"datasource","query":"prometheus","type":"datasource"},{"hide":2,"name":"cluster","query":"annals/annals","type":"constant"},{"allValue":".*","current":{"selected":true,"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The name of a pod, or the address at which a node is scraped.","includeAll":true,"label":"Node","multi":true,"name":"node","query":{"query":"label_values(annals_build_info{cluster=\"$cluster\"}, instance)","refId":"variable-node"},"refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-1h","to":"now"},"timezone":"browser","title":"Annals / Backups (annals/annals)","uid":"annals-backups-b1aa2e2e"}
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    grafana_dashboard: "1"
  name: annals-backups-dashboard
  namespace: annals
---
apiVersion: v1
data:
  annals-clients-b1aa2e2e.json: |
    {"annotations":{"list":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"enable":true,"expr":"sum by (cluster) (changes(annals_raft_is_leader{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__interval])) > 0","iconColor":"orange","name":"Leader changes","titleFormat":"Leadership changed"}]},"description":"Request rate, errors and latency by method, and the state of connections, readers and the process.","editable":true,"graphTooltip":1,"links":[{"asDropdown":false,"icon":"dashboard","includeVars":true,"keepTime":true,"tags":["annals-b1aa2e2e"],"targetBlank":false,"title":"Annals","tooltip":"","type":"dashboards","url":""}],"panels":[{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Requests","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Completed requests. A subscription completes when its client disconnects.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"reqps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":1},"id":2,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (grpc_service, grpc_method) (rate(grpc_server_handled_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",grpc_service!~\"annals.internal.*\"}[$__rate_interval]))","instant":false,"legendFormat":"{{grpc_service}}/{{grpc_method}}","range":true,"refId":"A"}],"title":"Request rate, by method","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Canceled means that the client canceled or disconnected. FailedPrecondition and NotFound are normal responses.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"reqps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":1},"id":3,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (grpc_code) (rate(grpc_server_handled_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",grpc_service!~\"annals.internal.*\"}[$__rate_interval]))","instant":false,"legendFormat":"{{grpc_code}}","range":true,"refId":"A"}],"title":"Request rate, by status","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The fraction of requests to each method that fail with server-side errors. An alert fires above 1 % for ten minutes.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":9},"id":4,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"(sum by (grpc_service, grpc_method) (rate(grpc_server_handled_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",grpc_service!~\"annals.internal.*\",grpc_code=~\"Internal|DataLoss|Unknown|ResourceExhausted|DeadlineExceeded|Unavailable\"}[$__rate_interval])) or sum by (grpc_service, grpc_method) (rate(grpc_server_handled_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",grpc_service!~\"annals.internal.*\"}[$__rate_interval])) * 0) / (sum by (grpc_service, grpc_method) (rate(grpc_server_handled_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",grpc_service!~\"annals.internal.*\"}[$__rate_interval])) > 0)","instant":false,"legendFormat":"{{grpc_service}}/{{grpc_method}}","range":true,"refId":"A"}],"title":"Server error rate, by method","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Time from the request headers to the final status. For a subscription, this is its whole lifetime.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":9},"id":5,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (grpc_service, grpc_method, le) (rate(grpc_server_handling_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",grpc_service!~\"annals.internal.*\"}[$__rate_interval])))","instant":false,"legendFormat":"{{grpc_service}}/{{grpc_method}}","range":true,"refId":"A"}],"title":"Latency, by method (p99)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Requests that have started and not completed, including subscriptions.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":17},"id":6,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (grpc_service, grpc_method) (annals_grpc_inflight{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",grpc_service!~\"annals.internal.*\"}) > 0","instant":false,"legendFormat":"{{grpc_service}}/{{grpc_method}}","range":true,"refId":"A"}],"title":"Requests in flight, by method","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Replication, votes, and appends that a follower forwards to the leader.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"reqps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":17},"id":7,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (grpc_method) (rate(grpc_server_handled_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",grpc_service=~\"annals.internal.*\"}[$__rate_interval]))","instant":false,"legendFormat":"{{grpc_method}}","range":true,"refId":"A"}],"title":"Requests between nodes","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":25},"id":8,"panels":[],"title":"Appends and reads","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The size of the type, metadata and data of appended events.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"Bps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":26},"id":9,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_bytes_appended_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Bytes appended","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The average batch size. Many small appends cost more than a few large ones.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":26},"id":10,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_append_batch_events_sum{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) / (sum by (instance) (rate(annals_append_batch_events_count{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) > 0)","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Events per append","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Latency of each append method.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":26},"id":11,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (api, le) (rate(annals_append_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"{{api}}","range":true,"refId":"A"}],"title":"Append latency, by kind (p99)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Completed reads and their results.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"reqps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":34},"id":12,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (api, result) (rate(annals_read_requests_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{api}} {{result}}","range":true,"refId":"A"}],"title":"Reads, by kind and result","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Time until the last event is passed to the connection, including time spent waiting for a slow client.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":34},"id":13,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (api, le) (rate(annals_read_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"{{api}}","range":true,"refId":"A"}],"title":"Read latency, by kind (p99)","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":42},"id":14,"panels":[],"title":"Connections and readers","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Open connections from clients and peers, limited by connections_max.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":43},"id":15,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_connections{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Connections","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Connections refused because connections_max or connections_per_address_max was reached.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":43},"id":16,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_connections_refused_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Connections refused","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Failures by reason. `failed` usually indicates a certificate problem. Empty without TLS.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":43},"id":17,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance, reason) (rate(annals_tls_handshakes_failed_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) or vector(0)","instant":false,"legendFormat":"{{instance}} {{reason}}","range":true,"refId":"A"}],"title":"Failed TLS handshakes","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Subscriptions on the selected nodes, by kind.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":51},"id":18,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (kind) (annals_subscriptions_active{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"})","instant":false,"legendFormat":"{{kind}}","range":true,"refId":"A"}],"title":"Open subscriptions","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Live subscriptions that fell more than a page behind, and stalled readers whose buffers were released.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":51},"id":19,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_subscription_slow_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}} lagging","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_readers_parked_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}} stalled","range":true,"refId":"B"}],"title":"Slow subscribers","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Events sent to readers and subscribers.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":51},"id":20,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_events_read_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Events sent","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":59},"id":21,"panels":[],"title":"Process","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"CPU cores in use.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":0,"y":60},"id":22,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(process_cpu_seconds_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"CPU","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Resident set size.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":6,"y":60},"id":23,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"process_resident_memory_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Memory","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Open file descriptors as a fraction of the limit.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":12,"y":60},"id":24,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"process_open_fds{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} / process_max_fds{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"File descriptors","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Includes lines that were suppressed by rate limiting.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":18,"y":60},"id":25,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (level) (rate(annals_log_lines_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{level}}","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(rate(annals_log_lines_left_out_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"suppressed","range":true,"refId":"B"}],"title":"Log lines, by level","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["annals","annals-b1aa2e2e"],"templating":{"list":[{"current":{"selected":false,"text":"default","value":"default"},"description":"The Prometheus that scrapes the nodes.","label":"Data source","name":"datasource","query":"prometheus","type":"datasource"},{"hide":2,"name":"cluster","query":"annals/annals","type":"constant"},{"allValue":".*","current":{"selected":true,"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The name of a pod, or the address at which a node is scraped.","includeAll":true,"label":"Node","multi":true,"name":"node","query":{"query":"label_values(annals_build_info{cluster=\"$cluster\"}, instance)","refId":"variable-node"},"refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-1h","to":"now"},"timezone":"browser","title":"Annals / Clients & gRPC (annals/annals)","uid":"annals-clients-b1aa2e2e"}
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    grafana_dashboard: "1"
  name: annals-clients-dashboard
  namespace: annals
---
apiVersion: v1
data:
  annals-connectors-b1aa2e2e.json: |
    {"annotations":{"list":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"enable":true,"expr":"sum by (cluster) (changes(annals_raft_is_leader{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__interval])) > 0","iconColor":"orange","name":"Leader changes","titleFormat":"Leadership changed"}]},"description":"The state, lag and throughput of each connector. It needs the metrics of the connector workers.","editable":true,"graphTooltip":1,"links":[{"asDropdown":false,"icon":"dashboard","includeVars":true,"keepTime":true,"tags":["annals-b1aa2e2e"],"targetBlank":false,"title":"Annals","tooltip":"","type":"dashboards","url":""}],"panels":[{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Status","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Connector workers that Prometheus can scrape. Without one, no connector runs.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":6,"x":0,"y":1},"id":2,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(up{cluster=\"$cluster\",job=~\".*annals-connect.*\"}) or vector(0)","instant":true,"legendFormat":"workers","range":false,"refId":"A"}],"title":"Workers up","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Connectors that are processing events or waiting for new ones.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":6,"x":6,"y":1},"id":3,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"count(annals_connector_state{cluster=\"$cluster\",state=\"running\"}) or vector(0)","instant":true,"legendFormat":"running","range":false,"refId":"A"}],"title":"Running","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Connectors that are retrying, misconfigured or stopped after an error.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":1},{"color":"red","value":5}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":6,"x":12,"y":1},"id":4,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"count(annals_connector_state{cluster=\"$cluster\",state=~\"retrying|misconfigured|stopped\"}) or vector(0)","instant":true,"legendFormat":"failing","range":false,"refId":"A"}],"title":"Failing","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Events that were parked (dead-lettered). Each needs to be replayed or dropped.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":1},{"color":"red","value":1000}]},"unit":"short"},"overrides":[]},"gridPos":{"h":4,"w":6,"x":18,"y":1},"id":5,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(max by (connector) (annals_connector_parked{cluster=\"$cluster\"})) or vector(0)","instant":true,"legendFormat":"parked","range":false,"refId":"A"}],"title":"Parked events","type":"stat"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":5},"id":6,"panels":[],"title":"Connectors","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"A line shows the period during which a connector was in that state.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"none"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":6},"id":7,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max by (connector, state) (annals_connector_state{cluster=\"$cluster\"})","instant":false,"legendFormat":"{{connector}} {{state}}","range":true,"refId":"A"}],"title":"State","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Log positions that are not processed yet, or offsets for a Kafka source.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":6},"id":8,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max by (connector) (annals_connector_lag_events{cluster=\"$cluster\"})","instant":false,"legendFormat":"{{connector}}","range":true,"refId":"A"}],"title":"Lag (positions)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The age of the oldest unprocessed event. A connector to files lags by up to its cut_seconds.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":6},"id":9,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max by (connector) (annals_connector_lag_seconds{cluster=\"$cluster\"})","instant":false,"legendFormat":"{{connector}}","range":true,"refId":"A"}],"title":"Lag (time)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Throughput in events that reached the target.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":14},"id":10,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (connector) (rate(annals_connector_written_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{connector}}","range":true,"refId":"A"}],"title":"Events written","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The 99th percentile of the time to write one batch to the target.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":14},"id":11,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (connector, le) (rate(annals_connector_batch_seconds_bucket{cluster=\"$cluster\"}[$__rate_interval])))","instant":false,"legendFormat":"{{connector}}","range":true,"refId":"A"}],"title":"Batch latency p99","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Failures after which a connector tried again. Empty until the first one.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":22},"id":12,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (connector) (rate(annals_connector_retries_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{connector}}","range":true,"refId":"A"}],"title":"Retries","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Events that were parked (dead-lettered) and have not been replayed or dropped.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":22},"id":13,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max by (connector) (annals_connector_parked{cluster=\"$cluster\"})","instant":false,"legendFormat":"{{connector}}","range":true,"refId":"A"}],"title":"Parked","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["annals","annals-b1aa2e2e"],"templating":{"list":[{"current":{"selected":false,"text":"default","value":"default"},"description":"The Prometheus that scrapes the nodes.","label":"Data source","name":"datasource","query":"prometheus","type":"datasource"},{"hide":2,"name":"cluster","query":"annals/annals","type":"constant"},{"allValue":".*","current":{"selected":true,"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The name of a pod, or the address at which a node is scraped.","includeAll":true,"label":"Node","multi":true,"name":"node","query":{"query":"label_values(annals_build_info{cluster=\"$cluster\"}, instance)","refId":"variable-node"},"refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-1h","to":"now"},"timezone":"browser","title":"Annals / Connectors (annals/annals)","uid":"annals-connectors-b1aa2e2e"}
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    grafana_dashboard: "1"
  name: annals-connectors-dashboard
  namespace: annals
---
apiVersion: v1
data:
  BOOTSTRAP_EXPECT: "3"
  RESTORING: "false"
  VOTERS: "3"
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-membership
  namespace: annals
---
apiVersion: v1
data:
  annals-overview-b1aa2e2e.json: |
    {"annotations":{"list":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"enable":true,"expr":"sum by (cluster) (changes(annals_raft_is_leader{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__interval])) > 0","iconColor":"orange","name":"Leader changes","titleFormat":"Leadership changed"}]},"description":"Cluster health: nodes, leader, appends, reads and early warnings.","editable":true,"graphTooltip":1,"links":[{"asDropdown":false,"icon":"dashboard","includeVars":true,"keepTime":true,"tags":["annals-b1aa2e2e"],"targetBlank":false,"title":"Annals","tooltip":"","type":"dashboards","url":""}],"panels":[{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Status","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The leader, as confirmed by a quorum. Without one, appends are not accepted.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":4,"x":0,"y":1},"id":2,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"name","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"(annals_raft_is_leader{cluster=\"$cluster\"} == 1) and on (cluster, job, instance) (annals_raft_quorum_acked_seconds{cluster=\"$cluster\"} < 10)","instant":true,"legendFormat":"{{instance}}","range":false,"refId":"A"}],"title":"Leader","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Voters that respond and can participate in consensus. With fewer than a majority, appends are not accepted.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":3,"x":4,"y":1},"id":3,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(cluster:annals_voters_up:count{cluster=\"$cluster\"})","instant":true,"legendFormat":"up","range":false,"refId":"A"}],"title":"Voters up","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Voters that do not respond. With one of three missing, the next failure stops all appends.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":1},{"color":"red","value":2}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":3,"x":7,"y":1},"id":4,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(cluster:annals_raft_voters:max{cluster=\"$cluster\"} - cluster:annals_voters_up:count{cluster=\"$cluster\"})","instant":true,"legendFormat":"missing","range":false,"refId":"A"}],"title":"Voters missing","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The 99th percentile of append latency, including replication.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":0.1},{"color":"red","value":0.5}]},"unit":"s"},"overrides":[]},"gridPos":{"h":4,"w":3,"x":10,"y":1},"id":5,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(cluster:annals_append_duration_seconds:p99_5m{cluster=\"$cluster\"})","instant":true,"legendFormat":"p99","range":false,"refId":"A"}],"title":"Append p99","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The fraction of appends that failed with server-side errors in the last hour. The objective is 0.1 %.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"decimals":3,"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":0.001},{"color":"red","value":0.0144}]},"unit":"percentunit"},"overrides":[]},"gridPos":{"h":4,"w":3,"x":13,"y":1},"id":6,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(cluster:annals_append_errors:ratio_rate1h{cluster=\"$cluster\"})","instant":true,"legendFormat":"errors","range":false,"refId":"A"}],"title":"Append errors","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Days until the first disk is full at the growth rate of the last six hours, capped at one year.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"decimals":0,"thresholds":{"mode":"absolute","steps":[{"color":"red","value":null},{"color":"orange","value":2},{"color":"green","value":14}]},"unit":"d"},"overrides":[]},"gridPos":{"h":4,"w":3,"x":16,"y":1},"id":7,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"clamp_max(min( (annals_disk_free_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} / clamp_min(-deriv(annals_disk_free_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[6h]), 1)) / 86400 ), 365)","instant":true,"legendFormat":"days","range":false,"refId":"A"}],"title":"Disk full in","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Messages that consumer groups have parked (dead-lettered). Each needs to be replayed or dropped.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":1},{"color":"red","value":1000}]},"unit":"short"},"overrides":[]},"gridPos":{"h":4,"w":3,"x":19,"y":1},"id":8,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(annals_group_parked{cluster=\"$cluster\"}) or vector(0)","instant":true,"legendFormat":"parked","range":false,"refId":"A"}],"title":"Parked messages","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The number of distinct builds minus one. If it stays above 0, a rolling upgrade is stuck.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":1},{"color":"red","value":1}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":2,"x":22,"y":1},"id":9,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(cluster:annals_version_skew:count{cluster=\"$cluster\"})","instant":true,"legendFormat":"skew","range":false,"refId":"A"}],"title":"Version skew","type":"stat"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":5},"id":10,"panels":[],"title":"Nodes","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The state of each node over time. Red means that the node is down or not ready.","fieldConfig":{"defaults":{"custom":{"fillOpacity":80,"lineWidth":0},"mappings":[{"options":{"0":{"color":"dark-red","index":0,"text":"down"},"1":{"color":"red","index":1,"text":"not ready"},"2":{"color":"orange","index":2,"text":"candidate"},"3":{"color":"light-blue","index":3,"text":"learner"},"4":{"color":"green","index":4,"text":"follower"},"5":{"color":"purple","index":5,"text":"leader"}},"type":"value"}],"unit":"none"},"overrides":[]},"gridPos":{"h":7,"w":24,"x":0,"y":6},"id":11,"options":{"alignValue":"left","legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"mergeValues":true,"rowHeight":0.9,"showValue":"auto","tooltip":{"mode":"single","sort":"none"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"(1 + max by (cluster, instance) (annals_ready{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} == 0)) or (5 * max by (cluster, instance) (annals_node_info{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",role=\"leader\"})) or (4 * max by (cluster, instance) (annals_node_info{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",role=\"follower\"})) or (3 * max by (cluster, instance) (annals_node_info{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",role=\"learner\"})) or (2 * max by (cluster, instance) (annals_node_info{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",role=\"candidate\"})) or max by (cluster, instance) (up{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} == 0)","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Node state","type":"state-timeline"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":13},"id":12,"panels":[],"title":"Traffic","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Write throughput in events, by the node that received them.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":25,"lineWidth":1,"spanNulls":false,"stacking":{"group":"A","mode":"normal"}},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":14},"id":13,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_events_appended_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Events appended","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Append responses. `wrong_expected_version` is a concurrency conflict, not a server error. A high rate means that writers contend for a stream.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"reqps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":14},"id":14,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (result) (rate(annals_append_requests_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{result}}","range":true,"refId":"A"}],"title":"Appends by result","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Time from the parsed request to its response, including replication.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":14},"id":15,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.5, sum by (le) (rate(annals_append_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"p50","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (le) (rate(annals_append_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"p99","range":true,"refId":"B"}],"title":"Append latency","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Events sent to clients by reads and subscriptions.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":25,"lineWidth":1,"spanNulls":false,"stacking":{"group":"A","mode":"normal"}},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":22},"id":16,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_events_read_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Events read","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Time from the parsed request until the last event is passed to the connection.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":22},"id":17,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.5, sum by (le) (rate(annals_read_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"p50","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (le) (rate(annals_read_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"p99","range":true,"refId":"B"}],"title":"Read latency","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The fraction of appends that fail with server-side errors. The objective is 0.1 %. Client errors do not count.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":22},"id":18,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"(sum by (cluster) (rate(annals_append_requests_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",result=~\"timed_out|overloaded|not_ready|disk_full|broken|shutting_down\"}[$__rate_interval])) or sum by (cluster) (rate(annals_append_requests_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) * 0) / (sum by (cluster) (rate(annals_append_requests_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) > 0)","instant":false,"legendFormat":"{{cluster}}","range":true,"refId":"A"}],"title":"Append error rate","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":30},"id":19,"panels":[],"title":"Throttling","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"A node limits background work while it has appends or short reads to protect, which is normal. An overloaded node also rejects or delays appends.","fieldConfig":{"defaults":{"custom":{"fillOpacity":80,"lineWidth":0},"mappings":[{"options":{"0":{"color":"light-blue","index":0,"text":"unlimited"},"1":{"color":"green","index":1,"text":"background work limited"},"2":{"color":"red","index":2,"text":"overloaded"}},"type":"value"}],"unit":"none"},"overrides":[]},"gridPos":{"h":6,"w":24,"x":0,"y":31},"id":20,"options":{"alignValue":"left","legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"mergeValues":true,"rowHeight":0.9,"showValue":"auto","tooltip":{"mode":"single","sort":"none"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"(2 * max by (cluster, instance) (annals_append_overloaded{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} == 1)) or max by (cluster, instance) (annals_background_limited{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"})","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Admission state","type":"state-timeline"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The time that each node allows for background work. 100 % keeps one thread busy. It is 0 while the node is idle and there is no limit.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":0,"y":37},"id":21,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_background_share{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Background share","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The time that each kind of background work uses, summed over the nodes. 100 % is one thread.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":25,"lineWidth":1,"spanNulls":false,"stacking":{"group":"A","mode":"normal"}},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":6,"y":37},"id":22,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (kind) (rate(annals_background_work_seconds_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{kind}}","range":true,"refId":"A"}],"title":"Background work","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The average number of background tasks that wait for the budget. To speed them up, raise background_latency_increase_percent or background_min_ms_per_second.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":25,"lineWidth":1,"spanNulls":false,"stacking":{"group":"A","mode":"normal"}},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":12,"y":37},"id":23,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (kind) (rate(annals_background_throttled_seconds_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{kind}}","range":true,"refId":"A"}],"title":"Throttled tasks","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The p99 latency of foreground work without background work, as last measured; 0 before that. The share falls when latency rises too far above it.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":18,"y":37},"id":24,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_background_baseline_p99_seconds{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}} {{signal}}","range":true,"refId":"A"}],"title":"Baseline latency","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":45},"id":25,"panels":[],"title":"Early warnings","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Log entries that a peer has not acknowledged yet. Brief peaks of tens are normal under load. Steady growth means that the peer is falling behind.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":46},"id":26,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"peer:annals_raft_lag_entries:max{cluster=\"$cluster\"}","instant":false,"legendFormat":"node {{peer}}","range":true,"refId":"A"}],"title":"Replication lag","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Free space on the disk of the data directory. Take action below 15 %.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"max":1,"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":46},"id":27,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"instance:annals_disk_free:ratio{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Disk free","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Leader changes seen by each node. Each change blocks appends for a second or two.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":46},"id":28,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max by (instance) (increase(annals_raft_leader_changes_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Leader changes","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Events that each group has not processed yet. Growth means that its consumers cannot keep up.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":54},"id":29,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_group_lag_events{cluster=\"$cluster\"}","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Consumer lag","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Each logged error requires action. To list them, run annals node logs --level error.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":54},"id":30,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance, level) (rate(annals_log_lines_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\",level=~\"error|warn\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}} {{level}}","range":true,"refId":"A"}],"title":"Warnings and errors logged","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"How long a node has been waiting to drain. It waits while stopping it is not safe.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":54},"id":31,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_drain_waiting_seconds{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Blocked restarts","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Days until each certificate in use expires. Empty without TLS.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"d"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":62},"id":32,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"min by (instance, file) (annals_tls_certificate_expiry_timestamp_seconds{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} - time()) / 86400","instant":false,"legendFormat":"{{instance}} {{file}}","range":true,"refId":"A"}],"title":"Certificate expiry","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["annals","annals-b1aa2e2e"],"templating":{"list":[{"current":{"selected":false,"text":"default","value":"default"},"description":"The Prometheus that scrapes the nodes.","label":"Data source","name":"datasource","query":"prometheus","type":"datasource"},{"hide":2,"name":"cluster","query":"annals/annals","type":"constant"},{"allValue":".*","current":{"selected":true,"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The name of a pod, or the address at which a node is scraped.","includeAll":true,"label":"Node","multi":true,"name":"node","query":{"query":"label_values(annals_build_info{cluster=\"$cluster\"}, instance)","refId":"variable-node"},"refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-1h","to":"now"},"timezone":"browser","title":"Annals / Overview (annals/annals)","uid":"annals-overview-b1aa2e2e"}
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    grafana_dashboard: "1"
  name: annals-overview-dashboard
  namespace: annals
---
apiVersion: v1
data:
  annals-projections-b1aa2e2e.json: |
    {"annotations":{"list":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"enable":true,"expr":"sum by (cluster) (changes(annals_raft_is_leader{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__interval])) > 0","iconColor":"orange","name":"Leader changes","titleFormat":"Leadership changed"}]},"description":"The state, lag and throughput of each projection, and the processes that run their scripts.","editable":true,"graphTooltip":1,"links":[{"asDropdown":false,"icon":"dashboard","includeVars":true,"keepTime":true,"tags":["annals-b1aa2e2e"],"targetBlank":false,"title":"Annals","tooltip":"","type":"dashboards","url":""}],"panels":[{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Status","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Projections that the nodes report, including stopped ones.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":6,"x":0,"y":1},"id":2,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"count(max by (projection) (annals_projection_faulted{cluster=\"$cluster\"})) or vector(0)","instant":true,"legendFormat":"projections","range":false,"refId":"A"}],"title":"Projections","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Projections that have stopped at an event that their script cannot process.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":1},{"color":"red","value":1}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":6,"x":6,"y":1},"id":3,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(max by (projection) (annals_projection_faulted{cluster=\"$cluster\"})) or vector(0)","instant":true,"legendFormat":"faulted","range":false,"refId":"A"}],"title":"Faulted","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Partitions that are blocked by a failed event, while the others continue.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":1},{"color":"red","value":100}]},"unit":"short"},"overrides":[]},"gridPos":{"h":4,"w":6,"x":12,"y":1},"id":4,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(max by (projection) (annals_projection_failed_partitions{cluster=\"$cluster\"})) or vector(0)","instant":true,"legendFormat":"failed","range":false,"refId":"A"}],"title":"Failed partitions","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The age of the oldest event that a running projection has yet to process.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":60},{"color":"red","value":900}]},"unit":"s"},"overrides":[]},"gridPos":{"h":4,"w":6,"x":18,"y":1},"id":5,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(max by (projection) (annals_projection_lag_seconds{cluster=\"$cluster\"}))","instant":true,"legendFormat":"lag","range":false,"refId":"A"}],"title":"Highest lag","type":"stat"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":5},"id":6,"panels":[],"title":"Projections","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Log positions that are not processed yet. Growth means that the script cannot keep up.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":6},"id":7,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max by (projection) (annals_projection_lag_positions{cluster=\"$cluster\"})","instant":false,"legendFormat":"{{projection}}","range":true,"refId":"A"}],"title":"Lag (positions)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The age of the oldest unprocessed event. Empty while the projection is stopped.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":6},"id":8,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max by (projection) (annals_projection_lag_seconds{cluster=\"$cluster\"})","instant":false,"legendFormat":"{{projection}}","range":true,"refId":"A"}],"title":"Lag (time)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Throughput in events, excluding those that are processed inline.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":14},"id":9,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (projection) (rate(annals_projection_events_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{projection}}","range":true,"refId":"A"}],"title":"Events processed","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Events and links that the script emits.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":14},"id":10,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (projection) (rate(annals_projection_emitted_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{projection}}","range":true,"refId":"A"}],"title":"Events emitted","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"CPU time of the script, as a fraction of one core.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":14},"id":11,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (projection) (rate(annals_projection_engine_seconds_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{projection}}","range":true,"refId":"A"}],"title":"Script CPU","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":22},"id":12,"panels":[],"title":"Engines","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Processes that run scripts.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"none"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":23},"id":13,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_engine_processes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Engine processes","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Private memory of these processes. It counts against the memory limit of the node's container.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":23},"id":14,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_engine_memory_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Engine memory","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Engines that crashed, ran out of memory, or were killed because a script could not be interrupted.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":23},"id":15,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (projection) (rate(annals_projection_engines_killed_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{projection}}","range":true,"refId":"A"}],"title":"Engine exits","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["annals","annals-b1aa2e2e"],"templating":{"list":[{"current":{"selected":false,"text":"default","value":"default"},"description":"The Prometheus that scrapes the nodes.","label":"Data source","name":"datasource","query":"prometheus","type":"datasource"},{"hide":2,"name":"cluster","query":"annals/annals","type":"constant"},{"allValue":".*","current":{"selected":true,"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The name of a pod, or the address at which a node is scraped.","includeAll":true,"label":"Node","multi":true,"name":"node","query":{"query":"label_values(annals_build_info{cluster=\"$cluster\"}, instance)","refId":"variable-node"},"refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-1h","to":"now"},"timezone":"browser","title":"Annals / Projections (annals/annals)","uid":"annals-projections-b1aa2e2e"}
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    grafana_dashboard: "1"
  name: annals-projections-dashboard
  namespace: annals
---
apiVersion: v1
data:
  annals-raft-storage-b1aa2e2e.json: |
    {"annotations":{"list":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"enable":true,"expr":"sum by (cluster) (changes(annals_raft_is_leader{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__interval])) > 0","iconColor":"orange","name":"Leader changes","titleFormat":"Leadership changed"}]},"description":"Consensus, the log and the on-disk state: terms, round-trip times, fsync latency, RocksDB and scavenges.","editable":true,"graphTooltip":1,"links":[{"asDropdown":false,"icon":"dashboard","includeVars":true,"keepTime":true,"tags":["annals-b1aa2e2e"],"targetBlank":false,"title":"Annals","tooltip":"","type":"dashboards","url":""}],"panels":[{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Consensus","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Increases with each election. It differs between nodes only briefly.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"none"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":1},"id":2,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_raft_term{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Term","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Elections in which a node was a candidate. A stable cluster has none.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":1},"id":3,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (increase(annals_raft_elections_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Elections","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Time since a quorum last responded to the leader. Above the election timeout, the leader has lost its quorum.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":1},"id":4,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_raft_quorum_acked_seconds{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Time since quorum acknowledgement","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Log entries that were applied, and those whose outcome is unknown.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":9},"id":5,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_raft_proposals_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}} applied","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_raft_proposals_failed_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}} unknown","range":true,"refId":"B"}],"title":"Entries proposed","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Entries that are proposed but not yet applied. Growth means that the quorum cannot keep up with the write load.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":9},"id":6,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_raft_proposals_pending{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Entries in flight","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The average number of appends that share an entry and its fsync. It increases under load.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":9},"id":7,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_raft_entry_commands_sum{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) / (sum by (instance) (rate(annals_raft_entry_commands_count{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) > 0)","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Appends per entry","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Time from proposing an entry to its outcome, including the network, the fsync on a quorum, and apply.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":17},"id":8,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.5, sum by (le) (rate(annals_raft_commit_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"p50","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (le) (rate(annals_raft_commit_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"p99","range":true,"refId":"B"}],"title":"Commit latency","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Time from sending entries to a peer until its response, including its fsync.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":17},"id":9,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (peer, le) (rate(annals_raft_peer_rtt_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"node {{peer}}","range":true,"refId":"A"}],"title":"Peer round-trip time (p99)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Log entries that a peer has not acknowledged yet.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":17},"id":10,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"peer:annals_raft_lag_entries:max{cluster=\"$cluster\"}","instant":false,"legendFormat":"node {{peer}}","range":true,"refId":"A"}],"title":"Replication lag","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Failures indicate a peer that is down or unreachable.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":25},"id":11,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance, peer) (rate(annals_raft_peer_send_failures_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) or sum by (instance) (annals_raft_is_leader{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}) * 0","instant":false,"legendFormat":"{{instance}} to node {{peer}}","range":true,"refId":"A"}],"title":"Failed requests to peers","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Transfers of events to a peer that needs entries that were already purged from the log. Failed transfers are retried.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":25},"id":12,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (peer, result) (increase(annals_raft_catch_ups_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) or vector(0)","instant":false,"legendFormat":"node {{peer}} {{result}}","range":true,"refId":"A"}],"title":"Catch-up transfers","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Entries after the last purged one. Retention depends on log_keep_entries, log_keep_bytes, and peers that are catching up.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":25},"id":13,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_raft_last_log_index{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} - annals_raft_purged_index{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Entries retained in the log","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":33},"id":14,"panels":[],"title":"Log and state","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Every append waits for an fsync on a majority of the nodes. Above 100 ms, the disk is too slow.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":34},"id":15,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.5, sum by (instance, le) (rate(annals_log_fsync_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"{{instance}} p50","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (instance, le) (rate(annals_log_fsync_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"{{instance}} p99","range":true,"refId":"B"}],"title":"Log fsync latency","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Time from the arrival of an entry until it is durable, including queueing.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":34},"id":16,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (instance, le) (rate(annals_log_append_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Log write latency (p99)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Bytes of entries written to the log.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"Bps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":34},"id":17,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_log_bytes_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Log write throughput","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Time to apply one entry to the state.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":42},"id":18,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (instance, le) (rate(annals_raft_apply_duration_seconds_bucket{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Apply latency (p99)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"With more than a few such entries, local reads on this node are stale.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":42},"id":19,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_raft_commit_index{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} - annals_raft_applied_index{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Committed but not applied","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Entries that would be replayed after a crash. More of them make a restart slower.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":42},"id":20,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_raft_applied_index{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} - annals_raft_durable_index{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Applied but not flushed","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The position of the latest event on each node.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":50},"id":21,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_position{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Latest position","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Stored data that differs from what was written, and RocksDB background errors. Any value above 0 is critical.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"none"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":50},"id":22,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_checksum_failures_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}} checksums","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_rocksdb_background_errors{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}} background","range":true,"refId":"B"}],"title":"Corruption detected","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Disk space available to the process. Below disk_reserve_bytes, appends are rejected.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":50},"id":23,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_disk_free_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Disk free","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":58},"id":24,"panels":[],"title":"RocksDB","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The size of the state on disk, summed over the selected nodes.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":25,"lineWidth":1,"spanNulls":false,"stacking":{"group":"A","mode":"normal"}},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":59},"id":25,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (cf) (annals_rocksdb_sst_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"})","instant":false,"legendFormat":"{{cf}}","range":true,"refId":"A"}],"title":"SST size, by column family","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"State that is held in memory and not yet flushed.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":59},"id":26,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (annals_rocksdb_memtable_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"})","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Memtable size","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Bytes that compaction still has to rewrite. Unbounded growth leads to write stalls.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":59},"id":27,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (annals_rocksdb_compaction_pending_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"})","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Pending compaction","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"A high count slows down reads, and eventually writes.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":67},"id":28,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (annals_rocksdb_l0_files{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"})","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Level 0 files","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The fraction of time during which writes waited for compaction.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":67},"id":29,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_rocksdb_write_stall_seconds_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Write stalls","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Compactions and flushes that are currently running.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"none"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":67},"id":30,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_rocksdb_running_compactions{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}} compactions","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_rocksdb_running_flushes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}} flushes","range":true,"refId":"B"}],"title":"Compactions and flushes","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The fraction of blocks that were found in memory. It drops when many old events are read.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"max":1,"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":75},"id":31,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_rocksdb_block_cache_hits_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) / (sum by (instance) (rate(annals_rocksdb_block_cache_hits_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) + sum by (instance) (rate(annals_rocksdb_block_cache_misses_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval])) > 0)","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Block cache hit ratio","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The block cache, and the cache of recent events that serves live subscriptions.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":75},"id":32,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_rocksdb_block_cache_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}} blocks","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_ring_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}} recent events","range":true,"refId":"B"}],"title":"Cache memory","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Bytes written to the state files. These writes compete with log fsyncs for the disk.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"Bps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":75},"id":33,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_rocksdb_flushed_bytes_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}} flushed","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_rocksdb_compacted_bytes_total{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}} compacted","range":true,"refId":"B"}],"title":"Flush and compaction throughput","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":83},"id":34,"panels":[],"title":"Scavenge","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The fraction of the log that the last scavenge has examined, or 0 if there has been no scavenge.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"max":1,"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":84},"id":35,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_scavenge_position{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"} / clamp_min(annals_scavenge_point{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}, 1)","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Progress","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Bytes of data and metadata that the last scavenge has removed.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":84},"id":36,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_scavenge_reclaimed_bytes{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}}","range":true,"refId":"A"}],"title":"Space reclaimed","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Positions whose files a node still has to rewrite. A second series is 1 while a scavenge is running.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":84},"id":37,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_scavenge_positions_to_give_back{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}} to reclaim","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_scavenge_running{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}","instant":false,"legendFormat":"{{instance}} running","range":true,"refId":"B"}],"title":"Remaining work","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["annals","annals-b1aa2e2e"],"templating":{"list":[{"current":{"selected":false,"text":"default","value":"default"},"description":"The Prometheus that scrapes the nodes.","label":"Data source","name":"datasource","query":"prometheus","type":"datasource"},{"hide":2,"name":"cluster","query":"annals/annals","type":"constant"},{"allValue":".*","current":{"selected":true,"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The name of a pod, or the address at which a node is scraped.","includeAll":true,"label":"Node","multi":true,"name":"node","query":{"query":"label_values(annals_build_info{cluster=\"$cluster\"}, instance)","refId":"variable-node"},"refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-1h","to":"now"},"timezone":"browser","title":"Annals / Raft & storage (annals/annals)","uid":"annals-raft-storage-b1aa2e2e"}
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    grafana_dashboard: "1"
  name: annals-raft-storage-dashboard
  namespace: annals
---
apiVersion: v1
data:
  annals-subscriptions-b1aa2e2e.json: |
    {"annotations":{"list":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"enable":true,"expr":"sum by (cluster) (changes(annals_raft_is_leader{cluster=\"$cluster\",job=~\".*annals.*\",job!~\".*annals-(connect|sql).*\",instance=~\"$node\"}[$__interval])) > 0","iconColor":"orange","name":"Leader changes","titleFormat":"Leadership changed"}]},"description":"Subscriptions, and the consumer lag, in-flight messages and parked (dead-lettered) messages of each consumer group.","editable":true,"graphTooltip":1,"links":[{"asDropdown":false,"icon":"dashboard","includeVars":true,"keepTime":true,"tags":["annals-b1aa2e2e"],"targetBlank":false,"title":"Annals","tooltip":"","type":"dashboards","url":""}],"panels":[{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Status","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Groups that the leader serves.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":4,"x":0,"y":1},"id":2,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"count(annals_group_consumers{cluster=\"$cluster\"}) or vector(0)","instant":true,"legendFormat":"groups","range":false,"refId":"A"}],"title":"Consumer groups","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The total across all groups.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":4,"x":4,"y":1},"id":3,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(annals_group_consumers{cluster=\"$cluster\"}) or vector(0)","instant":true,"legendFormat":"consumers","range":false,"refId":"A"}],"title":"Connected consumers","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Groups that have pending events but no connected consumer.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":1},{"color":"red","value":5}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":4,"x":8,"y":1},"id":4,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"count((annals_group_consumers{cluster=\"$cluster\"} == 0) and (annals_group_lag_events{cluster=\"$cluster\"} > 0)) or vector(0)","instant":true,"legendFormat":"groups","range":false,"refId":"A"}],"title":"Groups without consumers","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Messages that were parked (dead-lettered) and have not been dropped.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":1},{"color":"red","value":1000}]},"unit":"short"},"overrides":[]},"gridPos":{"h":4,"w":4,"x":12,"y":1},"id":5,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(annals_group_parked{cluster=\"$cluster\"}) or vector(0)","instant":true,"legendFormat":"parked","range":false,"refId":"A"}],"title":"Parked messages","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"How long the oldest parked message has been waiting for an operator.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null},{"color":"orange","value":3600},{"color":"red","value":86400}]},"unit":"s"},"overrides":[]},"gridPos":{"h":4,"w":4,"x":16,"y":1},"id":6,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(annals_group_oldest_parked_seconds{cluster=\"$cluster\"}) or vector(0)","instant":true,"legendFormat":"age","range":false,"refId":"A"}],"title":"Oldest parked message","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Open subscriptions on all nodes, excluding consumer groups.","fieldConfig":{"defaults":{"color":{"mode":"thresholds"},"thresholds":{"mode":"absolute","steps":[{"color":"green","value":null}]},"unit":"none"},"overrides":[]},"gridPos":{"h":4,"w":4,"x":20,"y":1},"id":7,"options":{"colorMode":"value","graphMode":"none","justifyMode":"auto","orientation":"auto","percentChangeColorMode":"standard","reduceOptions":{"calcs":["lastNotNull"],"values":false},"showPercentChange":false,"textMode":"value","wideLayout":true},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(annals_subscriptions_active{cluster=\"$cluster\"}) or vector(0)","instant":true,"legendFormat":"open","range":false,"refId":"A"}],"title":"Subscriptions","type":"stat"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":5},"id":8,"panels":[],"title":"Consumer groups","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The distance from the point up to which all events are processed to the end of the source. Growth means that consumers cannot keep up.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":6},"id":9,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_group_lag_events{cluster=\"$cluster\"}","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Consumer lag (events)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The age of the oldest event that is loaded but not yet processed.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":6},"id":10,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_group_lag_seconds{cluster=\"$cluster\"}","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Consumer lag (time)","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Messages that were delivered to a consumer and are awaiting an ack or nack.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":14},"id":11,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_group_in_flight{cluster=\"$cluster\"}","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"In flight","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Messages that are loaded and waiting for a consumer.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":14},"id":12,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_group_waiting{cluster=\"$cluster\"}","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Waiting","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Consumers connected to each group.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"none"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":14},"id":13,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_group_consumers{cluster=\"$cluster\"}","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Consumers","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Messages sent to consumers.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":22},"id":14,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (source, group) (rate(annals_group_delivered_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Delivered","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Messages that were acknowledged or skipped.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":22},"id":15,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (source, group) (rate(annals_group_acked_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Completed","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Messages that timed out or were rejected. A high rate means that consumers are failing or the message timeout is too short.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":22},"id":16,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (source, group) (rate(annals_group_retries_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Redelivered","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Messages that were parked (dead-lettered) and have not been dropped.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":30},"id":17,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_group_parked{cluster=\"$cluster\"}","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Parked","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"How long the processing of that event is overdue.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":30},"id":18,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_group_oldest_parked_seconds{cluster=\"$cluster\"}","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Age of the oldest parked message","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Positions after the last checkpoint, which a new leader would redeliver. Empty before the first checkpoint.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":30},"id":19,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"annals_group_source_end{cluster=\"$cluster\"} - annals_group_checkpoint{cluster=\"$cluster\"}","instant":false,"legendFormat":"{{group}} on {{source}}","range":true,"refId":"A"}],"title":"Checkpoint lag","type":"timeseries"},{"collapsed":false,"gridPos":{"h":1,"w":24,"x":0,"y":38},"id":20,"panels":[],"title":"Subscriptions","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Catch-up and live subscriptions.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"short"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":39},"id":21,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance, kind) (annals_subscriptions_active{cluster=\"$cluster\"})","instant":false,"legendFormat":"{{instance}} {{kind}}","range":true,"refId":"A"}],"title":"Open, by kind and node","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Newly opened subscriptions. A constantly high rate means that clients keep resubscribing.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":39},"id":22,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (kind) (rate(annals_subscriptions_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{kind}}","range":true,"refId":"A"}],"title":"Opened","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Live subscriptions that had to catch up from the log, and stalled readers whose buffers were released.","fieldConfig":{"defaults":{"custom":{"axisPlacement":"auto","drawStyle":"line","fillOpacity":8,"lineWidth":1,"spanNulls":false},"min":0,"unit":"cps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":39},"id":23,"options":{"legend":{"calcs":[],"displayMode":"list","placement":"bottom","showLegend":true},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_subscription_slow_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}} lagging","range":true,"refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(annals_readers_parked_total{cluster=\"$cluster\"}[$__rate_interval]))","instant":false,"legendFormat":"{{instance}} stalled","range":true,"refId":"B"}],"title":"Slow subscribers","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["annals","annals-b1aa2e2e"],"templating":{"list":[{"current":{"selected":false,"text":"default","value":"default"},"description":"The Prometheus that scrapes the nodes.","label":"Data source","name":"datasource","query":"prometheus","type":"datasource"},{"hide":2,"name":"cluster","query":"annals/annals","type":"constant"},{"allValue":".*","current":{"selected":true,"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"The name of a pod, or the address at which a node is scraped.","includeAll":true,"label":"Node","multi":true,"name":"node","query":{"query":"label_values(annals_build_info{cluster=\"$cluster\"}, instance)","refId":"variable-node"},"refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-1h","to":"now"},"timezone":"browser","title":"Annals / Subscriptions (annals/annals)","uid":"annals-subscriptions-b1aa2e2e"}
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
    grafana_dashboard: "1"
  name: annals-subscriptions-dashboard
  namespace: annals
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  ports:
  - appProtocol: https
    name: grpc
    port: 2113
    targetPort: grpc
  selector:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-discovery
  namespace: annals
spec:
  ports:
  - appProtocol: https
    name: grpc
    port: 2113
    targetPort: grpc
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-headless
  namespace: annals
spec:
  clusterIP: None
  ports:
  - appProtocol: https
    name: grpc
    port: 2113
    targetPort: grpc
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: voter
      app.kubernetes.io/instance: annals
      app.kubernetes.io/name: annals
  serviceName: annals-headless
  template:
    metadata:
      labels:
        app.kubernetes.io/component: voter
        app.kubernetes.io/instance: annals
        app.kubernetes.io/name: annals
        app.kubernetes.io/part-of: annals
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/component: voter
                app.kubernetes.io/instance: annals
                app.kubernetes.io/name: annals
            topologyKey: kubernetes.io/hostname
      automountServiceAccountToken: false
      containers:
      - args:
        - serve
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: ANNALS_NODE_NAME
          value: $(POD_NAME)
        - name: ANNALS_NODE_ADDRESS
          value: $(POD_NAME).annals-headless.$(POD_NAMESPACE).svc:2113
        - name: ANNALS_LISTEN
          value: 0.0.0.0:2113
        - name: ANNALS_JOIN
          value: dns+srv://_grpc._tcp.annals-headless.$(POD_NAMESPACE).svc
        - name: ANNALS_ANNOUNCE_TO
          value: annals-discovery.$(POD_NAMESPACE).svc:2113
        - name: ANNALS_ANNOUNCE_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: ANNALS_DATA
          value: /var/lib/annals/data
        - name: ANNALS_BOOTSTRAP_EXPECT
          valueFrom:
            configMapKeyRef:
              key: BOOTSTRAP_EXPECT
              name: annals-membership
        - name: ANNALS_URL
          value: kurrentdb://localhost:2113?tlsCaFile=/etc/annals/tls/ca.crt&userCertFile=/etc/annals/tls/tls.crt&userKeyFile=/etc/annals/tls/tls.key
        - name: ANNALS_CLUSTER_NAME
          value: annals
        - name: ANNALS_TLS_CERT
          value: /etc/annals/tls/tls.crt
        - name: ANNALS_TLS_KEY
          value: /etc/annals/tls/tls.key
        - name: ANNALS_TLS_CA
          value: /etc/annals/tls/ca.crt
        - name: ANNALS_ADMIN_PASSWORD_FILE
          value: /etc/annals/users/admin.password
        - name: ANNALS_LOG_FORMAT
          value: json
        - name: ANNALS_REQUIRES_LEADER
          value: serve
        image: annals/annals:0.3.0
        imagePullPolicy: IfNotPresent
        lifecycle:
          preStop:
            exec:
              command:
              - /usr/local/bin/annals
              - node
              - drain
              - --local
              - --stopping
              - --delay=2s
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: grpc
            scheme: HTTPS
          periodSeconds: 10
          terminationGracePeriodSeconds: 30
          timeoutSeconds: 5
        name: annals
        ports:
        - containerPort: 2113
          name: grpc
          protocol: TCP
        readinessProbe:
          failureThreshold: 5
          httpGet:
            path: /readyz
            port: grpc
            scheme: HTTPS
          periodSeconds: 1
          timeoutSeconds: 3
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: "1"
            memory: 2Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 3600
          httpGet:
            path: /livez
            port: grpc
            scheme: HTTPS
          periodSeconds: 1
          terminationGracePeriodSeconds: 30
          timeoutSeconds: 2
        volumeMounts:
        - mountPath: /var/lib/annals
          name: data
        - mountPath: /tmp
          name: tmp
        - mountPath: /etc/annals/tls
          name: tls
          readOnly: true
        - mountPath: /etc/annals/users
          name: users
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: annals
      terminationGracePeriodSeconds: 2592000
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: voter
            app.kubernetes.io/instance: annals
            app.kubernetes.io/name: annals
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir:
          sizeLimit: 64Mi
        name: tmp
      - name: tls
        secret:
          defaultMode: 288
          secretName: annals-node
      - name: users
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: password
                path: admin.password
              name: annals-admin
  updateStrategy:
    type: RollingUpdate
  volumeClaimTemplates:
  - metadata:
      labels:
        app.kubernetes.io/component: voter
        app.kubernetes.io/instance: annals
        app.kubernetes.io/name: annals
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: voter
      app.kubernetes.io/instance: annals
      app.kubernetes.io/name: annals
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-ca
  namespace: annals
spec:
  commonName: annals-ca
  duration: 87600h
  isCA: true
  issuerRef:
    kind: Issuer
    name: annals-root
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Never
    size: 256
  renewBefore: 720h
  secretName: annals-ca
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-node
  namespace: annals
spec:
  dnsNames:
  - annals.annals.svc
  - annals.annals.svc.cluster.local
  - annals-headless.annals.svc
  - annals-headless.annals.svc.cluster.local
  - '*.annals-headless.annals.svc'
  - '*.annals-headless.annals.svc.cluster.local'
  - annals-discovery.annals.svc
  - annals-replica.annals.svc
  - annals-replica.annals.svc.cluster.local
  - '*.annals-replica-headless.annals.svc'
  - localhost
  duration: 2160h
  issuerRef:
    kind: Issuer
    name: annals-ca
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
    size: 256
  renewBefore: 720h
  secretName: annals-node
  uris:
  - annals://annals/node/*.annals-headless.annals.svc
  - annals://annals/node/*.annals-headless.annals.svc.cluster.local
  - annals://annals/node/*.annals-replica-headless.annals.svc
  usages:
  - digital signature
  - server auth
  - client auth
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-ca
  namespace: annals
spec:
  ca:
    secretName: annals-ca
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-root
  namespace: annals
spec:
  selfSigned: {}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  podMetricsEndpoints:
  - interval: 15s
    path: /metrics
    port: grpc
    relabelings:
    - action: replace
      replacement: annals
      targetLabel: job
    - action: replace
      replacement: annals/annals
      targetLabel: cluster
    - action: replace
      sourceLabels:
      - __meta_kubernetes_pod_name
      targetLabel: instance
    scheme: https
    tlsConfig:
      ca:
        secret:
          key: ca.crt
          name: annals-node
      serverName: annals-headless.annals.svc
  selector:
    matchExpressions:
    - key: app.kubernetes.io/component
      operator: In
      values:
      - voter
      - replica
    matchLabels:
      app.kubernetes.io/instance: annals
      app.kubernetes.io/name: annals
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-backups
  namespace: annals
spec:
  groups:
  - name: annals-backups
    rules:
    - expr: group by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster="annals/annals"})
        * 691200
      record: cluster:annals_backup_age_seconds:limit
    - alert: AnnalsArchiveLag
      annotations:
        description: A restore from the archive would lose the events of the last
          {{ $value | humanizeDuration }}.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsArchiveLag.md
        summary: The archive of cluster {{ $labels.cluster }} is behind
      expr: max by (cluster, job) (annals_archive_lag_seconds{cluster="annals/annals"})
        > 60
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsArchiveUnreadable
      annotations:
        description: Reads of evicted events fail on this node. Appends and reads
          of newer events are not affected.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsArchiveUnreadable.md
        summary: Node {{ $labels.instance }} of cluster {{ $labels.cluster }} cannot
          read the archive
      expr: increase(annals_archive_read_failures_total{cluster="annals/annals"}[3m])
        > 0
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsBackupMissing
      annotations:
        description: The cluster has no record of a backup. Neither replication nor
          the archive protects against a wrong erasure.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsBackupMissing.md
        summary: Cluster {{ $labels.cluster }} has no backup
      expr: max by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster="annals/annals"})
        == 0
      for: 1h
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsBackupOverdue
      annotations:
        description: The latest backup was completed {{ $value | humanizeDuration
          }} ago. A restore from it would lose all events since then.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsBackupOverdue.md
        summary: The latest backup of cluster {{ $labels.cluster }} is too old
      expr: |
        time() - (max by (cluster, job) (annals_backup_last_success_timestamp_seconds{cluster="annals/annals"}) > 0)
        > cluster:annals_backup_age_seconds:limit{cluster="annals/annals"}
      for: 5m
      labels:
        namespace: annals
        severity: warning
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-clients
  namespace: annals
spec:
  groups:
  - name: annals-clients
    rules:
    - alert: AnnalsAppendErrorBudget
      annotations:
        description: '{{ $value | humanizePercentage }} of appends are failing. At
          this rate, the monthly error budget (0.1 %) will be exhausted in two days.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsAppendErrorBudget.md
        summary: Appends to cluster {{ $labels.cluster }} are failing
      expr: |
        cluster:annals_append_errors:ratio_rate5m{cluster="annals/annals"} > 14.4 * 0.001
        and cluster:annals_append_errors:ratio_rate1h{cluster="annals/annals"} > 14.4 * 0.001
      for: 2m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsAppendErrorBudget
      annotations:
        description: '{{ $value | humanizePercentage }} of appends are failing. At
          this rate, the monthly error budget (0.1 %) will be exhausted in five days.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsAppendErrorBudget.md
        summary: Some appends to cluster {{ $labels.cluster }} are failing
      expr: |
        cluster:annals_append_errors:ratio_rate30m{cluster="annals/annals"} > 6 * 0.001
        and cluster:annals_append_errors:ratio_rate6h{cluster="annals/annals"} > 6 * 0.001
      for: 15m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsAppendSlow
      annotations:
        description: The p99 append latency is {{ $value | humanizeDuration }}.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsAppendSlow.md
        summary: Append latency of cluster {{ $labels.cluster }} is high
      expr: cluster:annals_append_duration_seconds:p99_5m{cluster="annals/annals"}
        > 0.1
      for: 10m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsGrpcErrors
      annotations:
        description: '{{ $value | humanizePercentage }} of all requests are failing
          with server-side errors.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGrpcErrors.md
        summary: Requests to cluster {{ $labels.cluster }} are failing
      expr: cluster:annals_grpc_errors:ratio_rate5m{cluster="annals/annals"} > 0.01
      for: 10m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsGrpcErrors
      annotations:
        description: '{{ $value | humanizePercentage }} of all requests are failing
          with server-side errors.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGrpcErrors.md
        summary: Many requests to cluster {{ $labels.cluster }} are failing
      expr: cluster:annals_grpc_errors:ratio_rate5m{cluster="annals/annals"} > 0.05
      for: 5m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsConnectionsRefused
      annotations:
        description: '{{ $value | humanize }} connections were refused in 5 minutes
          because the limit `connections_max` or `connections_per_address_max` was
          reached.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsConnectionsRefused.md
        summary: '{{ $labels.instance }} is refusing connections'
      expr: increase(annals_connections_refused_total{cluster="annals/annals"}[5m])
        > 0
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsSubscribersStalled
      annotations:
        description: '{{ $value | humanize }} readers stopped reading in 15 minutes.
          The node has released their buffers, and they keep their positions.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsSubscribersStalled.md
        summary: Subscribers of {{ $labels.instance }} have stalled
      expr: increase(annals_readers_parked_total{cluster="annals/annals"}[15m]) >
        10
      for: 15m
      labels:
        namespace: annals
        severity: warning
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-cluster
  namespace: annals
spec:
  groups:
  - name: annals-cluster
    rules:
    - expr: clamp_min(max by (cluster, job) (annals_raft_voters{cluster="annals/annals"}
        + annals_raft_learners{cluster="annals/annals"}), 3)
      record: cluster:annals_nodes:expected
    - alert: AnnalsDown
      annotations:
        description: Prometheus cannot scrape any node, or finds none to scrape. Either
          the cluster is down, or it is no longer monitored.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsDown.md
        summary: No node of cluster {{ $labels.cluster }} is up
      expr: |
        (
          group by (cluster) (last_over_time(up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}[1d]))
          unless on (cluster) up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"} == 1
        )
        or on () absent(up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"})
      for: 3m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsNoLeader
      annotations:
        description: No leader is confirmed by a quorum. Appends and linearizable
          reads fail. Subscriptions end. Local reads continue to work.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsNoLeader.md
        summary: Cluster {{ $labels.cluster }} has no leader
      expr: cluster:annals_leaders:count{cluster="annals/annals"} == 0
      for: 1m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsQuorumLost
      annotations:
        description: Only {{ $value }} of its voters are up, fewer than a majority.
          Appends fail until more voters are back.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsQuorumLost.md
        summary: Cluster {{ $labels.cluster }} has lost its quorum
      expr: |
        cluster:annals_voters_up:count{cluster="annals/annals"} < on (cluster, job) floor(cluster:annals_raft_voters:max{cluster="annals/annals"} / 2) + 1
        or sum by (cluster, job) (up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}) == 0
      for: 1m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsQuorumAtRisk
      annotations:
        description: Only {{ $value }} of its voters are up, a bare majority. One
          more failure stops all appends.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsQuorumAtRisk.md
        summary: Cluster {{ $labels.cluster }} cannot tolerate another failure
      expr: |
        cluster:annals_voters_up:count{cluster="annals/annals"} == on (cluster, job) (floor(cluster:annals_raft_voters:max{cluster="annals/annals"} / 2) + 1)
        and on (cluster, job) cluster:annals_raft_voters:max{cluster="annals/annals"} > 1
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsMemberDown
      annotations:
        description: The node could not be scraped for 10 minutes. Its process, its
          host or the network to it is down.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsMemberDown.md
        summary: '{{ $labels.instance }} is down or unreachable'
      expr: up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}
        == 0
      for: 10m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsMemberMissing
      annotations:
        description: Prometheus finds no target for {{ $value }} of its nodes. A pod
          may be pending, or may have been deleted.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsMemberMissing.md
        summary: Cluster {{ $labels.cluster }} is missing a node
      expr: |
        cluster:annals_nodes:expected{cluster="annals/annals"}
        - on (cluster, job) count by (cluster, job) (group by (cluster, job, instance) (up{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}))
        > 0
      for: 10m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsNotReady
      annotations:
        description: The node is running, but /readyz reports that it should not receive
          client traffic. Requests that reach it anyway may be rejected.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsNotReady.md
        summary: '{{ $labels.instance }} is not ready'
      expr: annals_ready{cluster="annals/annals"} == 0
      for: 10m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsFrequentElections
      annotations:
        description: The leader changed {{ $value | humanize }} times in 15 minutes,
          not counting restarts. Each change blocks appends for about a second.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFrequentElections.md
        summary: Cluster {{ $labels.cluster }} has frequent leader elections
      expr: |
        max by (cluster, job) (increase(annals_raft_leader_changes_total{cluster="annals/annals"}[15m]))
        - (
          2 * sum by (cluster, job) (changes(annals_start_timestamp_seconds{cluster="annals/annals"}[15m]))
          or max by (cluster, job) (annals_raft_leader_changes_total{cluster="annals/annals"}) * 0
        )
        >= 4
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsReplicationLag
      annotations:
        description: It lags the leader by {{ $value | humanize }} log entries and
          is not catching up.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsReplicationLag.md
        summary: Node {{ $labels.peer }} of cluster {{ $labels.cluster }} has high
          replication lag
      expr: |
        peer:annals_raft_lag_entries:max{cluster="annals/annals"} > 1000
        and deriv(peer:annals_raft_lag_entries:max{cluster="annals/annals"}[5m]) >= 0
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsLearnerStuck
      annotations:
        description: This non-voting node lags by {{ $value | humanize }} log entries,
          and has been far behind for an hour. It cannot be promoted to voter, and
          reads from it return stale data.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsLearnerStuck.md
        summary: Learner {{ $labels.instance }} is not catching up
      expr: |
        (
          annals_node_info{cluster="annals/annals",role="learner"}
          * on (cluster, job, instance) group_left ()
          (
            max by (cluster, job) (annals_raft_commit_index{cluster="annals/annals"})
            - on (cluster, job) group_right () max by (cluster, job, instance) (annals_raft_applied_index{cluster="annals/annals"})
          )
        ) > 1000
      for: 1h
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsCatchUpFailing
      annotations:
        description: In 30 minutes, {{ $value | humanize }} attempts to transfer the
          missing events to it failed, and none succeeded.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCatchUpFailing.md
        summary: Node {{ $labels.peer }} of cluster {{ $labels.cluster }} cannot catch
          up
      expr: |
        sum by (cluster, job, peer) (increase(annals_raft_catch_ups_total{cluster="annals/annals",result="failed"}[30m])) > 3
        unless on (cluster, job, peer) sum by (cluster, job, peer) (increase(annals_raft_catch_ups_total{cluster="annals/annals",result="ok"}[30m])) > 0
      for: 0m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsOutdatedDisk
      annotations:
        description: Entries that the node has acknowledged are missing from its disk,
          which was wiped, swapped, or replaced with an older copy. The cluster has
          excluded the node to prevent data loss.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsOutdatedDisk.md
        summary: Node {{ $labels.peer }} of cluster {{ $labels.cluster }} has an outdated
          disk
      expr: |
        sum by (cluster, job, peer) (
          increase(annals_raft_peers_outdated_total{cluster="annals/annals"}[15m]) > 0
          or (
            (annals_raft_peers_outdated_total{cluster="annals/annals"} unless annals_raft_peers_outdated_total{cluster="annals/annals"} offset 15m)
            and on (cluster, job, instance) annals_start_timestamp_seconds{cluster="annals/annals"} offset 15m
          )
          or (annals_raft_peers_outdated_total{cluster="annals/annals"} and on (cluster, job, instance) time() - annals_start_timestamp_seconds{cluster="annals/annals"} < 900)
        ) > 0
      for: 0m
      labels:
        namespace: annals
        severity: critical
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-groups
  namespace: annals
spec:
  groups:
  - name: annals-groups
    rules:
    - alert: AnnalsGroupLag
      annotations:
        description: '{{ $value | humanize }} events have not been processed yet,
          and the lag is growing.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGroupLag.md
        summary: Group {{ $labels.group }} on {{ $labels.source }} has high consumer
          lag
      expr: |
        max by (cluster, job, source, group) (annals_group_lag_events{cluster="annals/annals"}) > 1000
        and max by (cluster, job, source, group) (deriv(annals_group_lag_events{cluster="annals/annals"}[15m])) > 0
      for: 15m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsGroupParked
      annotations:
        description: Its consumers failed to process {{ $value | humanize }} messages.
          Replay or drop them.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGroupParked.md
        summary: Group {{ $labels.group }} on {{ $labels.source }} has parked (dead-lettered)
          messages
      expr: max by (cluster, job, source, group) (annals_group_parked{cluster="annals/annals"})
        > 0
      for: 30m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsGroupOldestParked
      annotations:
        description: The oldest message has been parked for {{ $value | humanizeDuration
          }}.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGroupOldestParked.md
        summary: Group {{ $labels.group }} on {{ $labels.source }} has old parked
          (dead-lettered) messages
      expr: max by (cluster, job, source, group) (annals_group_oldest_parked_seconds{cluster="annals/annals"})
        > 86400
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsGroupWithoutConsumers
      annotations:
        description: Events are pending, but no consumer is connected.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsGroupWithoutConsumers.md
        summary: Group {{ $labels.group }} on {{ $labels.source }} has no consumers
      expr: |
        max by (cluster, job, source, group) (annals_group_consumers{cluster="annals/annals"}) == 0
        and max by (cluster, job, source, group) (annals_group_lag_events{cluster="annals/annals"}) > 0
      for: 10m
      labels:
        namespace: annals
        severity: warning
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-operation
  namespace: annals
spec:
  groups:
  - name: annals-operation
    rules:
    - alert: AnnalsCertificateExpiry
      annotations:
        description: The {{ $labels.file }} expires in {{ $value | humanizeDuration
          }}. After that, new connections fail.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCertificateExpiry.md
        summary: A certificate of {{ $labels.instance }} expires soon
      expr: annals_tls_certificate_expiry_timestamp_seconds{cluster="annals/annals"}
        - time() < 14 * 86400
      for: 1h
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsCertificateExpiry
      annotations:
        description: The {{ $labels.file }} expires in {{ $value | humanizeDuration
          }}. After that, new connections fail.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCertificateExpiry.md
        summary: A certificate of {{ $labels.instance }} expires within two days
      expr: annals_tls_certificate_expiry_timestamp_seconds{cluster="annals/annals"}
        - time() < 2 * 86400
      for: 5m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsReloadFailed
      annotations:
        description: The node cannot use the changed files and continues to run with
          the previous ones. Its next start will fail.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsReloadFailed.md
        summary: '{{ $labels.instance }} failed to reload its configuration or certificate'
      expr: |
        annals_config_last_reload_success{cluster="annals/annals"} == 0
        or (
          annals_tls_reloads_total{cluster="annals/annals",result="rejected"} > 0
          and (
            increase(annals_tls_reloads_total{cluster="annals/annals"}[1h]) > 0
            or (
              (annals_tls_reloads_total{cluster="annals/annals"} unless annals_tls_reloads_total{cluster="annals/annals"} offset 1h)
              and on (cluster, job, instance) annals_start_timestamp_seconds{cluster="annals/annals"} offset 1h
            )
            or (annals_tls_reloads_total{cluster="annals/annals"} and on (cluster, job, instance) time() - annals_start_timestamp_seconds{cluster="annals/annals"} < 3600)
          )
        )
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsUsersFileNotApplied
      annotations:
        description: A node cannot read `users_file` or a password file, or the leader
          cannot apply a declared account. Previous passwords and groups remain in
          effect.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsUsersFileNotApplied.md
        summary: The declared users of cluster {{ $labels.cluster }} are not applied
      expr: |
        max by (cluster, job) (annals_users_file_invalid{cluster="annals/annals"}) > 0
        or max by (cluster, job) (annals_users_file_accounts_blocked{cluster="annals/annals"}) > 0
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsVersionSkew
      annotations:
        description: The nodes have been running different builds for an hour. A rolling
          upgrade may be stuck.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsVersionSkew.md
        summary: Cluster {{ $labels.cluster }} is running mixed versions
      expr: cluster:annals_version_skew:count{cluster="annals/annals"} > 0
      for: 1h
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsClockWrong
      annotations:
        description: The difference is {{ $value | humanizeDuration }}. A clock is
          wrong, or was wrong earlier.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsClockWrong.md
        summary: The clock of {{ $labels.instance }} differs from the log's time
      expr: abs(annals_clock_offset_seconds{cluster="annals/annals"}) > 60
      for: 1m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsRestarting
      annotations:
        description: The process was started {{ $value | humanize }} times in 15 minutes.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsRestarting.md
        summary: '{{ $labels.instance }} is restarting repeatedly'
      expr: changes(annals_start_timestamp_seconds{cluster="annals/annals"}[15m])
        > 2
      for: 0m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsRestartBlocked
      annotations:
        description: The node has been waiting to drain for {{ $value | humanizeDuration
          }}. It keeps running, because stopping it now is not safe for the cluster.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsRestartBlocked.md
        summary: The restart of {{ $labels.instance }} is blocked
      expr: annals_drain_waiting_seconds{cluster="annals/annals"} > 0
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsErrorsLogged
      annotations:
        description: '{{ $value | humanize }} errors were logged in 10 minutes. Each
          of them requires action from an operator.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsErrorsLogged.md
        summary: '{{ $labels.instance }} is logging errors'
      expr: |
        increase(annals_log_lines_total{cluster="annals/annals",level="error"}[10m]) > 0
        and annals_log_lines_total{cluster="annals/annals"}
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsFileDescriptors
      annotations:
        description: It uses {{ $value | humanizePercentage }} of its file descriptor
          limit.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFileDescriptors.md
        summary: '{{ $labels.instance }} is running out of file descriptors'
      expr: process_open_fds{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}
        / process_max_fds{cluster="annals/annals",job=~".*annals.*",job!~".*annals-(connect|sql).*"}
        > 0.8
      for: 10m
      labels:
        namespace: annals
        severity: warning
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-projections
  namespace: annals
spec:
  groups:
  - name: annals-projections
    rules:
    - alert: AnnalsProjectionFaulted
      annotations:
        description: Its script cannot process an event. Its state becomes increasingly
          stale until the script is fixed.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionFaulted.md
        summary: Projection {{ $labels.projection }} is faulted
      expr: max by (cluster, job, projection) (annals_projection_faulted{cluster="annals/annals"})
        == 1
      for: 1m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsProjectionLag
      annotations:
        description: It lags by {{ $value | humanize }} log positions, and the lag
          is growing.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionLag.md
        summary: Projection {{ $labels.projection }} has high lag
      expr: |
        max by (cluster, job, projection) (annals_projection_lag_positions{cluster="annals/annals"}) > 10000
        and max by (cluster, job, projection) (deriv(annals_projection_lag_positions{cluster="annals/annals"}[15m])) > 0
      for: 15m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsProjectionPartitionsFailed
      annotations:
        description: Its script cannot process an event in {{ $value }} partitions.
          The other partitions continue.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionPartitionsFailed.md
        summary: Projection {{ $labels.projection }} has failed partitions
      expr: max by (cluster, job, projection) (annals_projection_failed_partitions{cluster="annals/annals"})
        > 0
      for: 1m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsProjectionEngineKilled
      annotations:
        description: The process that runs its script has exited more than twice in
          15 minutes.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsProjectionEngineKilled.md
        summary: The engine of projection {{ $labels.projection }} is exiting repeatedly
      expr: max by (cluster, job, projection) (increase(annals_projection_engines_killed_total{cluster="annals/annals"}[15m]))
        > 2
      for: 1m
      labels:
        namespace: annals
        severity: warning
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-recording
  namespace: annals
spec:
  groups:
  - interval: 15s
    name: annals-recording
    rules:
    - expr: max by (cluster, job) (annals_raft_voters{cluster="annals/annals"})
      record: cluster:annals_raft_voters:max
    - expr: |
        count by (cluster, job) (
          group by (cluster, job, instance) (annals_node_info{cluster="annals/annals",role=~"leader|follower|candidate",phase!~"waiting|removed|outdated|stopped"})
        )
        or (max by (cluster, job) (annals_raft_voters{cluster="annals/annals"}) * 0)
      record: cluster:annals_voters_up:count
    - expr: |
        count by (cluster, job) (
          group by (cluster, job, instance) (annals_raft_is_leader{cluster="annals/annals"} == 1)
          and on (cluster, job, instance) (annals_raft_quorum_acked_seconds{cluster="annals/annals"} < 10 or annals_raft_voters{cluster="annals/annals"} == 1)
        )
        or (max by (cluster, job) (annals_raft_voters{cluster="annals/annals"}) * 0)
      record: cluster:annals_leaders:count
    - expr: count by (cluster, job) (count by (cluster, job, version, commit) (annals_build_info{cluster="annals/annals"}))
        - 1
      record: cluster:annals_version_skew:count
    - expr: |
        max by (cluster, job, peer) (
          (
            max by (cluster, job, instance) (annals_raft_last_log_index{cluster="annals/annals"})
            - on (cluster, job, instance) group_right () annals_raft_peer_match_index{cluster="annals/annals"}
          )
          and on (cluster, job, instance) (annals_raft_is_leader{cluster="annals/annals"} == 1)
        )
      record: peer:annals_raft_lag_entries:max
    - expr: |
        histogram_quantile(
          0.99,
          sum by (cluster, job, le) (rate(annals_append_duration_seconds_bucket{cluster="annals/annals"}[5m]))
        )
      record: cluster:annals_append_duration_seconds:p99_5m
    - expr: |
        histogram_quantile(
          0.99,
          sum by (cluster, job, instance, le) (rate(annals_log_fsync_duration_seconds_bucket{cluster="annals/annals"}[5m]))
        )
      record: instance:annals_log_fsync_duration_seconds:p99_5m
    - expr: annals_disk_free_bytes{cluster="annals/annals"} / annals_disk_total_bytes{cluster="annals/annals"}
      record: instance:annals_disk_free:ratio
    - expr: sum by (cluster, job) (rate(annals_events_appended_total{cluster="annals/annals"}[5m]))
      record: cluster:annals_events_appended:rate5m
  - interval: 15s
    name: annals-slo
    rules:
    - expr: |
        (
          sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals",result=~"timed_out|overloaded|not_ready|disk_full|broken|shutting_down"}[5m]))
          or (sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals"}[5m])) * 0)
        )
        / (sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals"}[5m])) > 0)
      record: cluster:annals_append_errors:ratio_rate5m
    - expr: |
        (
          sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals",result=~"timed_out|overloaded|not_ready|disk_full|broken|shutting_down"}[30m]))
          or (sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals"}[30m])) * 0)
        )
        / (sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals"}[30m])) > 0)
      record: cluster:annals_append_errors:ratio_rate30m
    - expr: |
        (
          sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals",result=~"timed_out|overloaded|not_ready|disk_full|broken|shutting_down"}[1h]))
          or (sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals"}[1h])) * 0)
        )
        / (sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals"}[1h])) > 0)
      record: cluster:annals_append_errors:ratio_rate1h
    - expr: |
        (
          sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals",result=~"timed_out|overloaded|not_ready|disk_full|broken|shutting_down"}[6h]))
          or (sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals"}[6h])) * 0)
        )
        / (sum by (cluster, job) (rate(annals_append_requests_total{cluster="annals/annals"}[6h])) > 0)
      record: cluster:annals_append_errors:ratio_rate6h
    - expr: |
        (
          sum by (cluster, job) (rate(grpc_server_handled_total{cluster="annals/annals",job=~".*annals.*",grpc_code=~"Internal|DataLoss|Unknown|ResourceExhausted|DeadlineExceeded",grpc_service!~"annals.internal.*"}[5m]))
          or (sum by (cluster, job) (rate(grpc_server_handled_total{cluster="annals/annals",job=~".*annals.*",grpc_service!~"annals.internal.*"}[5m])) * 0)
        )
        / (sum by (cluster, job) (rate(grpc_server_handled_total{cluster="annals/annals",job=~".*annals.*",grpc_service!~"annals.internal.*"}[5m])) > 0)
      record: cluster:annals_grpc_errors:ratio_rate5m
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-storage
  namespace: annals
spec:
  groups:
  - name: annals-storage
    rules:
    - alert: AnnalsCorruptionDetected
      annotations:
        description: A checksum does not match, a key is missing, or RocksDB reports
          an error. In a cluster, the other nodes have intact copies.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsCorruptionDetected.md
        summary: '{{ $labels.instance }} has detected corrupt data'
      expr: |
        max_over_time(annals_checksum_failures_total{cluster="annals/annals"}[15m]) > 0
        or max_over_time(annals_rocksdb_background_errors{cluster="annals/annals"}[15m]) > 0
      for: 0m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsFsyncSlow
      annotations:
        description: The p99 fsync latency of its log is {{ $value | humanizeDuration
          }}. If a majority of the voters has slow disks, appends are slow.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFsyncSlow.md
        summary: The disk of {{ $labels.instance }} is slow
      expr: instance:annals_log_fsync_duration_seconds:p99_5m{cluster="annals/annals"}
        > 0.5
      for: 10m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsFsyncSlow
      annotations:
        description: The p99 fsync latency of its log is {{ $value | humanizeDuration
          }}. If a majority of the voters has disks this slow, appends time out.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsFsyncSlow.md
        summary: The disk of {{ $labels.instance }} is very slow
      expr: instance:annals_log_fsync_duration_seconds:p99_5m{cluster="annals/annals"}
        > 1
      for: 10m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsDiskFilling
      annotations:
        description: '{{ $value | humanize1024 }}B are free. Either appends will be
          rejected within a day at the current rate, or less than 15 % of the disk
          is free in addition to the reserve.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsDiskFilling.md
        summary: The disk of {{ $labels.instance }} is filling up
      expr: |
        annals_disk_free_bytes{cluster="annals/annals"} and (
          (
            predict_linear(annals_disk_free_bytes{cluster="annals/annals"}[6h], 24 * 3600) < annals_disk_reserve_bytes{cluster="annals/annals"}
            and instance:annals_disk_free:ratio{cluster="annals/annals"} < 0.4
          )
          or annals_disk_free_bytes{cluster="annals/annals"} < annals_disk_reserve_bytes{cluster="annals/annals"} + 0.15 * annals_disk_total_bytes{cluster="annals/annals"}
        )
      for: 30m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsDiskFilling
      annotations:
        description: '{{ $value | humanize1024 }}B are free. Either appends will be
          rejected within an hour at the current rate, or little more than the reserve
          is free.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsDiskFilling.md
        summary: The disk of {{ $labels.instance }} is nearly full
      expr: |
        annals_disk_free_bytes{cluster="annals/annals"} and (
          (
            predict_linear(annals_disk_free_bytes{cluster="annals/annals"}[30m], 3600) < annals_disk_reserve_bytes{cluster="annals/annals"}
            and instance:annals_disk_free:ratio{cluster="annals/annals"} < 0.4
          )
          or annals_disk_free_bytes{cluster="annals/annals"} < 1.5 * annals_disk_reserve_bytes{cluster="annals/annals"}
          or instance:annals_disk_free:ratio{cluster="annals/annals"} < 0.05
        )
      for: 2m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsDiskFull
      annotations:
        description: '{{ $value | humanize1024 }}B are free, less than `disk_reserve_bytes`.
          Appends are rejected while this node is the leader.'
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsDiskFull.md
        summary: '{{ $labels.instance }} is rejecting appends because its disk is
          nearly full'
      expr: annals_disk_free_bytes{cluster="annals/annals"} < annals_disk_reserve_bytes{cluster="annals/annals"}
      for: 0m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsWriteStall
      annotations:
        description: RocksDB is throttling writes because compaction cannot keep up.
          The node is falling behind.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsWriteStall.md
        summary: '{{ $labels.instance }} has RocksDB write stalls'
      expr: rate(annals_rocksdb_write_stall_seconds_total{cluster="annals/annals"}[5m])
        > 0.01 or annals_rocksdb_write_stopped{cluster="annals/annals"} == 1
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsScavengeOverdue
      annotations:
        description: The last complete scavenge was {{ $value | humanizeDuration }}
          ago. Deleted and expired events still use disk space.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsScavengeOverdue.md
        summary: Cluster {{ $labels.cluster }} has not been scavenged for two weeks
      expr: time() - (max by (cluster, job) (annals_scavenge_last_success_timestamp_seconds{cluster="annals/annals"})
        > 0) > 14 * 86400
      for: 1h
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsScavengeStuck
      annotations:
        description: A scavenge is running, but has not examined any event for 30
          minutes.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsScavengeStuck.md
        summary: A scavenge of cluster {{ $labels.cluster }} is not making progress
      expr: |
        max by (cluster, job) (annals_scavenge_running{cluster="annals/annals"}) == 1
        and max by (cluster, job) (changes(annals_scavenge_position{cluster="annals/annals"}[30m])) == 0
      for: 10m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsTimersLate
      annotations:
        description: A timer has been due for {{ $value | humanizeDuration }} without
          firing.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsTimersLate.md
        summary: Timers of cluster {{ $labels.cluster }} are late
      expr: max by (cluster, job) (annals_timer_lag_seconds{cluster="annals/annals"})
        > 300
      for: 5m
      labels:
        namespace: annals
        severity: warning
    - alert: AnnalsWorkSuspended
      annotations:
        description: The work has crashed a node or failed repeatedly. It does not
          continue until an operator retries it.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsWorkSuspended.md
        summary: Cluster {{ $labels.cluster }} has suspended work of the kind {{ $labels.kind
          }}
      expr: max by (cluster, job, kind) (annals_work_suspended{cluster="annals/annals"})
        > 0
      for: 1m
      labels:
        namespace: annals
        severity: critical
    - alert: AnnalsWorkPaused
      annotations:
        description: The node has been running with the option pause_work for an hour.
        runbook_url: https://github.com/annals-db/annals/blob/main/docs/runbooks/AnnalsWorkPaused.md
        summary: '{{ $labels.instance }} runs no erasures, scavenges, projections,
          groups or timers'
      expr: annals_work_paused{cluster="annals/annals"} == 1
      for: 1h
      labels:
        namespace: annals
        severity: warning
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals
  namespace: annals
spec:
  egress:
  - ports:
    - port: 2113
    to:
    - podSelector:
        matchLabels:
          app.kubernetes.io/instance: annals
          app.kubernetes.io/name: annals
  - ports:
    - port: 53
      protocol: UDP
    - port: 53
      protocol: TCP
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/instance: annals
          app.kubernetes.io/name: annals
    ports:
    - port: 2113
  - from:
    - namespaceSelector: {}
      podSelector:
        matchLabels:
          annals-client: "true"
    ports:
    - port: 2113
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
    ports:
    - port: 2113
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: annals
      app.kubernetes.io/name: annals
  policyTypes:
  - Ingress
  - Egress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: backup
    app.kubernetes.io/instance: annals
    app.kubernetes.io/name: annals
    app.kubernetes.io/part-of: annals
  name: annals-backup
  namespace: annals
spec:
  egress:
  - {}
  podSelector:
    matchLabels:
      app.kubernetes.io/component: backup
      app.kubernetes.io/instance: annals
      app.kubernetes.io/name: annals
  policyTypes:
  - Egress
