import { CLUSTER, NODE, dashboard, rate, series, stat } from "./panels";

// A projection moves between nodes, so the node selector does not apply.
const each = (metric: string) => `max by (projection) (${metric}{${CLUSTER}})`;
const legend = "{{projection}}";
const by = ["projection"];

/** Projections and their engines. */
export const projections = dashboard(
  {
    uid: "annals-projections",
    title: "Annals / Projections",
    description: "The state, lag and throughput of each projection, and the processes that run their scripts.",
  },
  [
    {
      title: "Status",
      panels: [
        stat({
          title: "Projections",
          description: "Projections that the nodes report, including stopped ones.",
          unit: "none",
          width: 6,
          queries: [{ expr: `count(${each("annals_projection_faulted")}) or vector(0)`, legend: "projections" }],
        }),
        stat({
          title: "Faulted",
          description: "Projections that have stopped at an event that their script cannot process.",
          unit: "none",
          width: 6,
          worry: { warn: 1, bad: 1 },
          queries: [{ expr: `sum(${each("annals_projection_faulted")}) or vector(0)`, legend: "faulted" }],
        }),
        stat({
          title: "Failed partitions",
          description: "Partitions that are blocked by a failed event, while the others continue.",
          unit: "short",
          width: 6,
          worry: { warn: 1, bad: 100 },
          queries: [{ expr: `sum(${each("annals_projection_failed_partitions")}) or vector(0)`, legend: "failed" }],
        }),
        stat({
          title: "Highest lag",
          description: "The age of the oldest event that a running projection has yet to process.",
          unit: "s",
          width: 6,
          worry: { warn: 60, bad: 900 },
          queries: [{ expr: `max(${each("annals_projection_lag_seconds")})`, legend: "lag" }],
        }),
      ],
    },
    {
      title: "Projections",
      panels: [
        series({
          title: "Lag (positions)",
          description: "Log positions that are not processed yet. Growth means that the script cannot keep up.",
          unit: "short",
          width: 12,
          queries: [{ expr: each("annals_projection_lag_positions"), legend }],
        }),
        series({
          title: "Lag (time)",
          description: "The age of the oldest unprocessed event. Empty while the projection is stopped.",
          unit: "s",
          width: 12,
          queries: [{ expr: each("annals_projection_lag_seconds"), legend }],
        }),
        series({
          title: "Events processed",
          description: "Throughput in events, excluding those that are processed inline.",
          unit: "cps",
          width: 8,
          queries: [{ expr: rate("annals_projection_events_total", by, CLUSTER), legend }],
        }),
        series({
          title: "Events emitted",
          description: "Events and links that the script emits.",
          unit: "cps",
          width: 8,
          queries: [{ expr: rate("annals_projection_emitted_total", by, CLUSTER), legend }],
        }),
        series({
          title: "Script CPU",
          description: "CPU time of the script, as a fraction of one core.",
          unit: "percentunit",
          width: 8,
          queries: [{ expr: rate("annals_projection_engine_seconds_total", by, CLUSTER), legend }],
        }),
      ],
    },
    {
      title: "Engines",
      panels: [
        series({
          title: "Engine processes",
          description: "Processes that run scripts.",
          unit: "none",
          width: 8,
          queries: [{ expr: `annals_engine_processes{${NODE}}`, legend: "{{instance}}" }],
        }),
        series({
          title: "Engine memory",
          description: "Private memory of these processes. It counts against the memory limit of the node's container.",
          unit: "bytes",
          width: 8,
          queries: [{ expr: `annals_engine_memory_bytes{${NODE}}`, legend: "{{instance}}" }],
        }),
        series({
          title: "Engine exits",
          description:
            "Engines that crashed, ran out of memory, or were killed because a script could not be interrupted.",
          unit: "cps",
          width: 8,
          queries: [{ expr: rate("annals_projection_engines_killed_total", by, CLUSTER), legend }],
        }),
      ],
    },
  ],
);
