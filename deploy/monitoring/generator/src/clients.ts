import { NODE, dashboard, quantile, rate, series } from "./panels";

/** Selects client requests and excludes traffic between nodes. */
const CALLS = `${NODE},grpc_service!~"annals.internal.*"`;
const FAILED = "Internal|DataLoss|Unknown|ResourceExhausted|DeadlineExceeded|Unavailable";

/** Request rate, latency and errors, by method. */
export const clients = dashboard(
  {
    uid: "annals-clients",
    title: "Annals / Clients & gRPC",
    description: "Request rate, errors and latency by method, and the state of connections, readers and the process.",
  },
  [
    {
      title: "Requests",
      panels: [
        series({
          title: "Request rate, by method",
          description: "Completed requests. A subscription completes when its client disconnects.",
          unit: "reqps",
          width: 12,
          queries: [
            {
              expr: rate("grpc_server_handled_total", ["grpc_service", "grpc_method"], CALLS),
              legend: "{{grpc_service}}/{{grpc_method}}",
            },
          ],
        }),
        series({
          title: "Request rate, by status",
          description:
            "Canceled means that the client canceled or disconnected. FailedPrecondition and NotFound are normal responses.",
          unit: "reqps",
          width: 12,
          queries: [{ expr: rate("grpc_server_handled_total", ["grpc_code"], CALLS), legend: "{{grpc_code}}" }],
        }),
        series({
          title: "Server error rate, by method",
          description:
            "The fraction of requests to each method that fail with server-side errors. An alert fires above 1 % for ten minutes.",
          unit: "percentunit",
          width: 12,
          queries: [
            {
              expr: `(sum by (grpc_service, grpc_method) (rate(grpc_server_handled_total{${CALLS},grpc_code=~"${FAILED}"}[$__rate_interval]))
                or sum by (grpc_service, grpc_method) (rate(grpc_server_handled_total{${CALLS}}[$__rate_interval])) * 0)
                / (sum by (grpc_service, grpc_method) (rate(grpc_server_handled_total{${CALLS}}[$__rate_interval])) > 0)`,
              legend: "{{grpc_service}}/{{grpc_method}}",
            },
          ],
        }),
        series({
          title: "Latency, by method (p99)",
          description:
            "Time from the request headers to the final status. For a subscription, this is its whole lifetime.",
          unit: "s",
          width: 12,
          queries: [
            {
              expr: quantile(0.99, "grpc_server_handling_seconds", ["grpc_service", "grpc_method"], CALLS),
              legend: "{{grpc_service}}/{{grpc_method}}",
            },
          ],
        }),
        series({
          title: "Requests in flight, by method",
          description: "Requests that have started and not completed, including subscriptions.",
          unit: "short",
          width: 12,
          queries: [
            {
              expr: `sum by (grpc_service, grpc_method) (annals_grpc_inflight{${CALLS}}) > 0`,
              legend: "{{grpc_service}}/{{grpc_method}}",
            },
          ],
        }),
        series({
          title: "Requests between nodes",
          description: "Replication, votes, and appends that a follower forwards to the leader.",
          unit: "reqps",
          width: 12,
          queries: [
            {
              expr: rate("grpc_server_handled_total", ["grpc_method"], `${NODE},grpc_service=~"annals.internal.*"`),
              legend: "{{grpc_method}}",
            },
          ],
        }),
      ],
    },
    {
      title: "Appends and reads",
      panels: [
        series({
          title: "Bytes appended",
          description: "The size of the type, metadata and data of appended events.",
          unit: "Bps",
          width: 8,
          queries: [{ expr: rate("annals_bytes_appended_total", ["instance"]), legend: "{{instance}}" }],
        }),
        series({
          title: "Events per append",
          description: "The average batch size. Many small appends cost more than a few large ones.",
          unit: "short",
          width: 8,
          queries: [
            {
              expr: `${rate("annals_append_batch_events_sum", ["instance"])} / (${rate("annals_append_batch_events_count", ["instance"])} > 0)`,
              legend: "{{instance}}",
            },
          ],
        }),
        series({
          title: "Append latency, by kind (p99)",
          description: "Latency of each append method.",
          unit: "s",
          width: 8,
          queries: [{ expr: quantile(0.99, "annals_append_duration_seconds", ["api"]), legend: "{{api}}" }],
        }),
        series({
          title: "Reads, by kind and result",
          description: "Completed reads and their results.",
          unit: "reqps",
          width: 12,
          queries: [{ expr: rate("annals_read_requests_total", ["api", "result"]), legend: "{{api}} {{result}}" }],
        }),
        series({
          title: "Read latency, by kind (p99)",
          description:
            "Time until the last event is passed to the connection, including time spent waiting for a slow client.",
          unit: "s",
          width: 12,
          queries: [{ expr: quantile(0.99, "annals_read_duration_seconds", ["api"]), legend: "{{api}}" }],
        }),
      ],
    },
    {
      title: "Connections and readers",
      panels: [
        series({
          title: "Connections",
          description: "Open connections from clients and peers, limited by connections_max.",
          unit: "short",
          width: 8,
          queries: [{ expr: `annals_connections{${NODE}}`, legend: "{{instance}}" }],
        }),
        series({
          title: "Connections refused",
          description: "Connections refused because connections_max or connections_per_address_max was reached.",
          unit: "cps",
          width: 8,
          queries: [{ expr: rate("annals_connections_refused_total", ["instance"]), legend: "{{instance}}" }],
        }),
        series({
          title: "Failed TLS handshakes",
          description: "Failures by reason. `failed` usually indicates a certificate problem. Empty without TLS.",
          unit: "cps",
          width: 8,
          queries: [
            {
              expr: `${rate("annals_tls_handshakes_failed_total", ["instance", "reason"])} or vector(0)`,
              legend: "{{instance}} {{reason}}",
            },
          ],
        }),
        series({
          title: "Open subscriptions",
          description: "Subscriptions on the selected nodes, by kind.",
          unit: "short",
          width: 8,
          queries: [{ expr: `sum by (kind) (annals_subscriptions_active{${NODE}})`, legend: "{{kind}}" }],
        }),
        series({
          title: "Slow subscribers",
          description:
            "Live subscriptions that fell more than a page behind, and stalled readers whose buffers were released.",
          unit: "cps",
          width: 8,
          queries: [
            { expr: rate("annals_subscription_slow_total", ["instance"]), legend: "{{instance}} lagging" },
            { expr: rate("annals_readers_parked_total", ["instance"]), legend: "{{instance}} stalled" },
          ],
        }),
        series({
          title: "Events sent",
          description: "Events sent to readers and subscribers.",
          unit: "cps",
          width: 8,
          queries: [{ expr: rate("annals_events_read_total", ["instance"]), legend: "{{instance}}" }],
        }),
      ],
    },
    {
      title: "Process",
      panels: [
        series({
          title: "CPU",
          description: "CPU cores in use.",
          unit: "short",
          width: 6,
          queries: [
            {
              expr: rate("process_cpu_seconds_total", ["instance"], `${NODE}`),
              legend: "{{instance}}",
            },
          ],
        }),
        series({
          title: "Memory",
          description: "Resident set size.",
          unit: "bytes",
          width: 6,
          queries: [{ expr: `process_resident_memory_bytes{${NODE}}`, legend: "{{instance}}" }],
        }),
        series({
          title: "File descriptors",
          description: "Open file descriptors as a fraction of the limit.",
          unit: "percentunit",
          width: 6,
          queries: [
            {
              expr: `process_open_fds{${NODE}} / process_max_fds{${NODE}}`,
              legend: "{{instance}}",
            },
          ],
        }),
        series({
          title: "Log lines, by level",
          description: "Includes lines that were suppressed by rate limiting.",
          unit: "cps",
          width: 6,
          queries: [
            { expr: rate("annals_log_lines_total", ["level"]), legend: "{{level}}" },
            { expr: `sum(rate(annals_log_lines_left_out_total{${NODE}}[$__rate_interval]))`, legend: "suppressed" },
          ],
        }),
      ],
    },
  ],
);
