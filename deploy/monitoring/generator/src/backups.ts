import { MappingType, SpecialValueMatch, type ValueMapping } from "@grafana/schema";

import { CLUSTER, dashboard, series, stat } from "./panels";

// Every node reports the backups of the whole cluster. A node that is catching up reports older ones.
const LAST_SUCCESS = "annals_backup_last_success_timestamp_seconds";
const FULL = `${CLUSTER},kind="full"`;
const latest = (selector: string) => `(max(${LAST_SUCCESS}{${selector}}) > 0)`;

/** Shows the lack of a backup in red, instead of as an empty panel. */
const NEVER: ValueMapping[] = [
  {
    type: MappingType.SpecialValue,
    options: { match: SpecialValueMatch.Null, result: { text: "no backup", color: "red", index: 0 } },
  },
];

/** The age and size of backups. */
export const backups = dashboard(
  {
    uid: "annals-backups",
    title: "Annals / Backups",
    description: "The age and size of the latest backups, and what a restore would lose.",
  },
  [
    {
      title: "Status",
      panels: [
        stat({
          title: "Latest backup",
          description: "The age of the latest backup of any kind. A restore loses the events of this period.",
          unit: "s",
          width: 8,
          worry: { warn: 26 * 3600, bad: 2 * 86400 },
          mappings: NEVER,
          queries: [{ expr: `time() - ${latest(CLUSTER)}`, legend: "age" }],
        }),
        stat({
          title: "Latest full backup",
          description: "The age of the latest full backup. A restore needs it and every incremental backup since.",
          unit: "s",
          width: 8,
          worry: { warn: 8 * 86400, bad: 15 * 86400 },
          mappings: NEVER,
          queries: [{ expr: `time() - ${latest(FULL)}`, legend: "age" }],
        }),
        stat({
          title: "Events not backed up",
          description: "Log positions after the latest backup. At least one: the event that recorded that backup.",
          unit: "short",
          width: 8,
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
      title: "History",
      panels: [
        series({
          title: "Backup age",
          description: "The age of the latest backup of each kind. It drops to zero whenever a backup completes.",
          unit: "s",
          width: 12,
          queries: [{ expr: `time() - (max by (kind) (${LAST_SUCCESS}{${CLUSTER}}) > 0)`, legend: "{{kind}}" }],
        }),
        series({
          title: "Backup size",
          description: "The size of the files of the latest backup of each kind.",
          unit: "bytes",
          width: 12,
          queries: [{ expr: `max by (kind) (annals_backup_last_bytes{${CLUSTER}})`, legend: "{{kind}}" }],
        }),
      ],
    },
  ],
);
