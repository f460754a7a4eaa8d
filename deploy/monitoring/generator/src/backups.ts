import { MappingType, SpecialValueMatch, type ValueMapping } from "@grafana/schema";

import { CLUSTER, dashboard, series, stat } from "./panels";

// Every node reports the backups of the whole cluster. A node that is catching up reports older ones.
const LAST_SUCCESS = "annals_backup_last_success_timestamp_seconds";
const AGE = `time() - (max(${LAST_SUCCESS}{${CLUSTER}}) > 0)`;

/** Only the leader has figures. A cluster without an archive must not look like one without lag. */
const ofArchive = (expr: string) => `max(${expr}) and max(annals_archive_enabled{${CLUSTER}}) == 1`;

/** Shows the lack of a backup in red, instead of as an empty panel. */
const NEVER: ValueMapping[] = [
  {
    type: MappingType.SpecialValue,
    options: { match: SpecialValueMatch.Null, result: { text: "no backup", color: "red", index: 0 } },
  },
];

/** The age and size of backups, and the state of the archive. */
export const backups = dashboard(
  {
    uid: "annals-backups",
    title: "Annals / Backups",
    description: "The age and size of the latest backup, and the lag of the archive.",
  },
  [
    {
      title: "Status",
      panels: [
        stat({
          title: "Latest backup",
          description: "The age of the latest backup. A restore from it loses the events of this period.",
          unit: "s",
          width: 12,
          worry: { warn: 8 * 86400, bad: 15 * 86400 },
          mappings: NEVER,
          queries: [{ expr: AGE, legend: "age" }],
        }),
        stat({
          title: "Events not backed up",
          description: "Log positions after the latest backup. At least one: the event that recorded that backup.",
          unit: "short",
          width: 12,
          queries: [
            {
              expr: `max(annals_position{${CLUSTER}}) - max(annals_backup_last_position{${CLUSTER}})`,
              legend: "events",
            },
          ],
        }),
      ],
    },
    {
      title: "Archive",
      panels: [
        series({
          title: "Archive lag",
          description: "The events of this period would be lost with the cluster. Empty if there is no archive.",
          unit: "s",
          width: 12,
          queries: [{ expr: ofArchive(`annals_archive_lag_seconds{${CLUSTER}}`), legend: "lag" }],
        }),
        series({
          title: "Archive failures",
          description: "Requests to the archive's location that have failed. Each is retried.",
          unit: "ops",
          width: 12,
          queries: [
            {
              expr: ofArchive(`rate(annals_archive_failures_total{${CLUSTER}}[$__rate_interval])`),
              legend: "failures",
            },
          ],
        }),
        series({
          title: "Archive size",
          description: "The size of the archive's files of events.",
          unit: "bytes",
          width: 12,
          queries: [{ expr: ofArchive(`annals_archive_bytes{${CLUSTER}}`), legend: "size" }],
        }),
        series({
          title: "Files to rewrite",
          description: "Files of the archive that still have erased or scavenged events. Erasures wait for them.",
          unit: "short",
          width: 12,
          queries: [{ expr: ofArchive(`annals_archive_stale_files{${CLUSTER}}`), legend: "files" }],
        }),
        series({
          title: "Evicted events read",
          description: "Events that each node has read from the archive, because it has evicted them.",
          unit: "ops",
          width: 12,
          queries: [
            { expr: `rate(annals_archive_events_read_total{${CLUSTER}}[$__rate_interval])`, legend: "{{instance}}" },
          ],
        }),
        series({
          title: "Failed reads of evicted events",
          description: "Reads that have failed because of the archive.",
          unit: "ops",
          width: 12,
          queries: [
            { expr: `rate(annals_archive_read_failures_total{${CLUSTER}}[$__rate_interval])`, legend: "{{instance}}" },
          ],
        }),
      ],
    },
    {
      title: "History",
      panels: [
        series({
          title: "Backup age",
          description: "The age of the latest backup. It drops to zero whenever a backup completes.",
          unit: "s",
          width: 12,
          queries: [{ expr: AGE, legend: "age" }],
        }),
        series({
          title: "Backup size",
          description: "The size of the files of the latest backup.",
          unit: "bytes",
          width: 12,
          queries: [{ expr: `max(annals_backup_last_bytes{${CLUSTER}})`, legend: "size" }],
        }),
      ],
    },
  ],
);
