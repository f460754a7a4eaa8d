import { BigValueTextMode } from "@grafana/schema";

import { CLUSTER, NODE, dashboard, quantile, rate, series, stat, timeline } from "./panels";

const ERRORS = "timed_out|overloaded|not_ready|disk_full|broken|shutting_down";

/** Cluster health on one screen, for the engineer on call. */
export const overview = dashboard(
  {
    uid: "annals-overview",
    title: "Annals / Overview",
    description: "Cluster health: nodes, leader, appends, reads and early warnings.",
  },
  [
    {
      title: "Status",
      panels: [
        stat({
          title: "Leader",
          description: "The leader, as confirmed by a quorum. Without one, appends are not accepted.",
          unit: "none",
          width: 4,
          text: BigValueTextMode.Name,
          queries: [
            {
              expr: `(annals_raft_is_leader{${CLUSTER}} == 1) and on (cluster, job, instance) (annals_raft_quorum_acked_seconds{${CLUSTER}} < 10)`,
              legend: "{{instance}}",
            },
          ],
        }),
        stat({
          title: "Voters up",
          description:
            "Voters that respond and can participate in consensus. With fewer than a majority, appends are not accepted.",
          unit: "none",
          width: 3,
          queries: [{ expr: `sum(cluster:annals_voters_up:count{${CLUSTER}})`, legend: "up" }],
        }),
        stat({
          title: "Voters missing",
          description: "Voters that do not respond. With one of three missing, the next failure stops all appends.",
          unit: "none",
          width: 3,
          worry: { warn: 1, bad: 2 },
          queries: [
            {
              expr: `sum(cluster:annals_raft_voters:max{${CLUSTER}} - cluster:annals_voters_up:count{${CLUSTER}})`,
              legend: "missing",
            },
          ],
        }),
        stat({
          title: "Append p99",
          description: "The 99th percentile of append latency, including replication.",
          unit: "s",
          width: 3,
          worry: { warn: 0.1, bad: 0.5 },
          queries: [{ expr: `max(cluster:annals_append_duration_seconds:p99_5m{${CLUSTER}})`, legend: "p99" }],
        }),
        stat({
          title: "Append errors",
          description:
            "The fraction of appends that failed with server-side errors in the last hour. The objective is 0.1 %.",
          unit: "percentunit",
          width: 3,
          decimals: 3,
          worry: { warn: 0.001, bad: 0.0144 },
          queries: [{ expr: `max(cluster:annals_append_errors:ratio_rate1h{${CLUSTER}})`, legend: "errors" }],
        }),
        stat({
          title: "Disk full in",
          description:
            "Days until the first disk is full at the growth rate of the last six hours, capped at one year.",
          unit: "d",
          width: 3,
          decimals: 0,
          worry: { warn: 14, bad: 2 },
          queries: [
            {
              expr: `clamp_max(min(
                (annals_disk_free_bytes{${NODE}} / clamp_min(-deriv(annals_disk_free_bytes{${NODE}}[6h]), 1)) / 86400
              ), 365)`,
              legend: "days",
            },
          ],
        }),
        stat({
          title: "Parked messages",
          description:
            "Messages that consumer groups have parked (dead-lettered). Each needs to be replayed or dropped.",
          unit: "short",
          width: 3,
          worry: { warn: 1, bad: 1000 },
          queries: [{ expr: `sum(annals_group_parked{${CLUSTER}}) or vector(0)`, legend: "parked" }],
        }),
        stat({
          title: "Version skew",
          description: "The number of distinct builds minus one. If it stays above 0, a rolling upgrade is stuck.",
          unit: "none",
          width: 2,
          worry: { warn: 1, bad: 1 },
          queries: [{ expr: `max(cluster:annals_version_skew:count{${CLUSTER}})`, legend: "skew" }],
        }),
      ],
    },
    {
      title: "Nodes",
      panels: [
        timeline({
          title: "Node state",
          description: "The state of each node over time. Red means that the node is down or not ready.",
          unit: "none",
          width: 24,
          height: 7,
          states: [
            { value: 0, text: "down", color: "dark-red" },
            { value: 1, text: "not ready", color: "red" },
            { value: 2, text: "candidate", color: "orange" },
            { value: 3, text: "learner", color: "light-blue" },
            { value: 4, text: "follower", color: "green" },
            { value: 5, text: "leader", color: "purple" },
          ],
          queries: [
            {
              expr: `
                (1 + max by (cluster, instance) (annals_ready{${NODE}} == 0))
                or (5 * max by (cluster, instance) (annals_node_info{${NODE},role="leader"}))
                or (4 * max by (cluster, instance) (annals_node_info{${NODE},role="follower"}))
                or (3 * max by (cluster, instance) (annals_node_info{${NODE},role="learner"}))
                or (2 * max by (cluster, instance) (annals_node_info{${NODE},role="candidate"}))
                or max by (cluster, instance) (up{${NODE}} == 0)`,
              legend: "{{instance}}",
            },
          ],
        }),
      ],
    },
    {
      title: "Traffic",
      panels: [
        series({
          title: "Events appended",
          description: "Write throughput in events, by the node that received them.",
          unit: "cps",
          width: 8,
          stacked: true,
          queries: [{ expr: rate("annals_events_appended_total", ["instance"]), legend: "{{instance}}" }],
        }),
        series({
          title: "Appends by result",
          description:
            "Append responses. `wrong_expected_version` is a concurrency conflict, not a server error. A high rate means that writers contend for a stream.",
          unit: "reqps",
          width: 8,
          queries: [{ expr: rate("annals_append_requests_total", ["result"]), legend: "{{result}}" }],
        }),
        series({
          title: "Append latency",
          description: "Time from the parsed request to its response, including replication.",
          unit: "s",
          width: 8,
          queries: [
            { expr: quantile(0.5, "annals_append_duration_seconds", []), legend: "p50" },
            { expr: quantile(0.99, "annals_append_duration_seconds", []), legend: "p99" },
          ],
        }),
        series({
          title: "Events read",
          description: "Events sent to clients by reads and subscriptions.",
          unit: "cps",
          width: 8,
          stacked: true,
          queries: [{ expr: rate("annals_events_read_total", ["instance"]), legend: "{{instance}}" }],
        }),
        series({
          title: "Read latency",
          description: "Time from the parsed request until the last event is passed to the connection.",
          unit: "s",
          width: 8,
          queries: [
            { expr: quantile(0.5, "annals_read_duration_seconds", []), legend: "p50" },
            { expr: quantile(0.99, "annals_read_duration_seconds", []), legend: "p99" },
          ],
        }),
        series({
          title: "Append error rate",
          description:
            "The fraction of appends that fail with server-side errors. The objective is 0.1 %. Client errors do not count.",
          unit: "percentunit",
          width: 8,
          queries: [
            {
              expr: `(sum by (cluster) (rate(annals_append_requests_total{${NODE},result=~"${ERRORS}"}[$__rate_interval]))
                or sum by (cluster) (rate(annals_append_requests_total{${NODE}}[$__rate_interval])) * 0)
                / (sum by (cluster) (rate(annals_append_requests_total{${NODE}}[$__rate_interval])) > 0)`,
              legend: "{{cluster}}",
            },
          ],
        }),
      ],
    },
    {
      title: "Throttling",
      panels: [
        timeline({
          title: "Admission state",
          description:
            "A node limits background work while it has appends or short reads to protect, which is normal. An overloaded node also rejects or delays appends.",
          unit: "none",
          width: 24,
          height: 6,
          states: [
            { value: 0, text: "unlimited", color: "light-blue" },
            { value: 1, text: "background work limited", color: "green" },
            { value: 2, text: "overloaded", color: "red" },
          ],
          queries: [
            {
              expr: `
                (2 * max by (cluster, instance) (annals_append_overloaded{${NODE}} == 1))
                or max by (cluster, instance) (annals_background_limited{${NODE}})`,
              legend: "{{instance}}",
            },
          ],
        }),
        series({
          title: "Background share",
          description:
            "The time that each node allows for background work. 100 % keeps one thread busy. It is 0 while the node is idle and there is no limit.",
          unit: "percentunit",
          width: 6,
          queries: [{ expr: `annals_background_share{${NODE}}`, legend: "{{instance}}" }],
        }),
        series({
          title: "Background work",
          description: "The time that each kind of background work uses, summed over the nodes. 100 % is one thread.",
          unit: "percentunit",
          width: 6,
          stacked: true,
          queries: [{ expr: rate("annals_background_work_seconds_total", ["kind"]), legend: "{{kind}}" }],
        }),
        series({
          title: "Throttled tasks",
          description:
            "The average number of background tasks that wait for the budget. To speed them up, raise background_latency_increase_percent or background_min_ms_per_second.",
          unit: "short",
          width: 6,
          stacked: true,
          queries: [{ expr: rate("annals_background_throttled_seconds_total", ["kind"]), legend: "{{kind}}" }],
        }),
        series({
          title: "Baseline latency",
          description:
            "The p99 latency of foreground work without background work, as last measured; 0 before that. The share falls when latency rises too far above it.",
          unit: "s",
          width: 6,
          queries: [{ expr: `annals_background_baseline_p99_seconds{${NODE}}`, legend: "{{instance}} {{signal}}" }],
        }),
      ],
    },
    {
      title: "Early warnings",
      panels: [
        series({
          title: "Replication lag",
          description:
            "Log entries that a peer has not acknowledged yet. Brief peaks of tens are normal under load. Steady growth means that the peer is falling behind.",
          unit: "short",
          width: 8,
          queries: [{ expr: `peer:annals_raft_lag_entries:max{${CLUSTER}}`, legend: "node {{peer}}" }],
        }),
        series({
          title: "Disk free",
          description: "Free space on the disk of the data directory. Take action below 15 %.",
          unit: "percentunit",
          width: 8,
          max: 1,
          queries: [{ expr: `instance:annals_disk_free:ratio{${NODE}}`, legend: "{{instance}}" }],
        }),
        series({
          title: "Leader changes",
          description: "Leader changes seen by each node. Each change blocks appends for a second or two.",
          unit: "short",
          width: 8,
          queries: [
            {
              expr: `max by (instance) (increase(annals_raft_leader_changes_total{${NODE}}[$__rate_interval]))`,
              legend: "{{instance}}",
            },
          ],
        }),
        series({
          title: "Consumer lag",
          description: "Events that each group has not processed yet. Growth means that its consumers cannot keep up.",
          unit: "short",
          width: 8,
          queries: [{ expr: `annals_group_lag_events{${CLUSTER}}`, legend: "{{group}} on {{source}}" }],
        }),
        series({
          title: "Warnings and errors logged",
          description: "Each logged error requires action. To list them, run annals node logs --level error.",
          unit: "cps",
          width: 8,
          queries: [
            {
              expr: rate("annals_log_lines_total", ["instance", "level"], `${NODE},level=~"error|warn"`),
              legend: "{{instance}} {{level}}",
            },
          ],
        }),
        series({
          title: "Blocked restarts",
          description: "How long a node has been waiting to drain. It waits while stopping it is not safe.",
          unit: "s",
          width: 8,
          queries: [{ expr: `annals_drain_waiting_seconds{${NODE}}`, legend: "{{instance}}" }],
        }),
        series({
          title: "Certificate expiry",
          description: "Days until each certificate in use expires. Empty without TLS.",
          unit: "d",
          width: 8,
          queries: [
            {
              expr: `min by (instance, file) (annals_tls_certificate_expiry_timestamp_seconds{${NODE}} - time()) / 86400`,
              legend: "{{instance}} {{file}}",
            },
          ],
        }),
      ],
    },
  ],
);
