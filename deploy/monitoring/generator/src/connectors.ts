import { CLUSTER, dashboard, quantile, rate, series, stat } from "./panels";

// Workers report these series, so the node selector does not apply. A connector moves between workers.
const each = (metric: string) => `max by (connector) (${metric}{${CLUSTER}})`;
const legend = "{{connector}}";
const by = ["connector"];

/** Connectors and their workers. */
export const connectors = dashboard(
  {
    uid: "annals-connectors",
    title: "Annals / Connectors",
    description: "The state, lag and throughput of each connector. It needs the metrics of the connector workers.",
  },
  [
    {
      title: "Status",
      panels: [
        stat({
          title: "Workers up",
          description: "Connector workers that Prometheus can scrape. Without one, no connector runs.",
          unit: "none",
          width: 6,
          queries: [{ expr: `sum(up{${CLUSTER},job=~".*annals-connect.*"}) or vector(0)`, legend: "workers" }],
        }),
        stat({
          title: "Running",
          description: "Connectors that are processing events or waiting for new ones.",
          unit: "none",
          width: 6,
          queries: [
            { expr: `count(annals_connector_state{${CLUSTER},state="running"}) or vector(0)`, legend: "running" },
          ],
        }),
        stat({
          title: "Failing",
          description: "Connectors that are retrying, misconfigured or stopped after an error.",
          unit: "none",
          width: 6,
          worry: { warn: 1, bad: 5 },
          queries: [
            {
              expr: `count(annals_connector_state{${CLUSTER},state=~"retrying|misconfigured|stopped"}) or vector(0)`,
              legend: "failing",
            },
          ],
        }),
        stat({
          title: "Parked events",
          description: "Events that were parked (dead-lettered). Each needs to be replayed or dropped.",
          unit: "short",
          width: 6,
          worry: { warn: 1, bad: 1000 },
          queries: [{ expr: `sum(${each("annals_connector_parked")}) or vector(0)`, legend: "parked" }],
        }),
      ],
    },
    {
      title: "Connectors",
      panels: [
        series({
          title: "State",
          description: "A line shows the period during which a connector was in that state.",
          unit: "none",
          width: 8,
          queries: [
            {
              expr: `max by (connector, state) (annals_connector_state{${CLUSTER}})`,
              legend: "{{connector}} {{state}}",
            },
          ],
        }),
        series({
          title: "Lag (positions)",
          description: "Log positions that are not processed yet, or offsets for a Kafka source.",
          unit: "short",
          width: 8,
          queries: [{ expr: each("annals_connector_lag_events"), legend }],
        }),
        series({
          title: "Lag (time)",
          description: "The age of the oldest unprocessed event. A connector to files lags by up to its cut_seconds.",
          unit: "s",
          width: 8,
          queries: [{ expr: each("annals_connector_lag_seconds"), legend }],
        }),
        series({
          title: "Events written",
          description: "Throughput in events that reached the target.",
          unit: "cps",
          width: 12,
          queries: [{ expr: rate("annals_connector_written_total", by, CLUSTER), legend }],
        }),
        series({
          title: "Batch latency p99",
          description: "The 99th percentile of the time to write one batch to the target.",
          unit: "s",
          width: 12,
          queries: [{ expr: quantile(0.99, "annals_connector_batch_seconds", by, CLUSTER), legend }],
        }),
        series({
          title: "Retries",
          description: "Failures after which a connector tried again. Empty until the first one.",
          unit: "cps",
          width: 12,
          queries: [{ expr: rate("annals_connector_retries_total", by, CLUSTER), legend }],
        }),
        series({
          title: "Parked",
          description: "Events that were parked (dead-lettered) and have not been replayed or dropped.",
          unit: "short",
          width: 12,
          queries: [{ expr: each("annals_connector_parked"), legend }],
        }),
      ],
    },
  ],
);
