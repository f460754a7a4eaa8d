//! The subcommands of `annals projection`, with their help.

use std::path::PathBuf;

use clap_complete::engine::ArgValueCandidates;

use super::dry_run::DryRun;
use super::{apply, failed, readers, rebuild, states};
use crate::complete;
use crate::consent::Consent;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Run a script on this machine and print each step. Needs no server.
    #[command(after_help = "\
Each line of the file of events is in the format of `annals log export`. Only stream, type and data
are required. To run a script on the events of a server, see `annals projection query`.

Examples:
  annals projection test totals.js --events events.ndjson
  annals log export --stream order-1 | annals projection test totals.js --events /dev/stdin")]
    Test(DryRun),
    /// Deploy a script: create the projection, or rebuild it if the script has changed.
    #[command(after_help = "\
Repeating the command has no further effect. A changed script takes over as with `rebuild`, and
the command waits for that. So does a script that `update` has installed over the states of another.
A rebuild with any other script is cancelled, unless it has the same or a later version: then the
command fails. Exits with code 1 if the script has an error or the projection has failed, even if
nothing was changed.

Examples:
  annals projection apply totals --file totals.js
  annals projection apply alerts --file alerts.js --emit --run-as reports")]
    Apply(apply::Flags),
    /// Create a projection from a script and wait until it is running.
    #[command(after_help = "\
Exits with code 1 if the script has an error or fails on one of the first events. The message
shows the line.

Examples:
  annals projection create totals --file totals.js
  annals projection create alerts --file alerts.js --emit
  annals projection create totals --file totals.js --run-as reports
  annals projection create --one-time --file audit.js")]
    Create {
        /// Name of the projection.
        #[arg(required_unless_present = "one_time", conflicts_with = "one_time")]
        name: Option<String>,
        /// File with the script, or with the JSON of an inline projection; - for standard input.
        #[arg(long, value_name = "FILE|-")]
        file: PathBuf,
        /// Allow the script to emit events and links.
        #[arg(long, conflicts_with = "one_time")]
        emit: bool,
        /// Track the streams that it emits to, for `delete --emitted-streams`.
        #[arg(long, conflicts_with = "one_time", requires = "emit")]
        track_emitted_streams: bool,
        /// Process the current log once and stop. The server chooses a name, which is printed.
        #[arg(long)]
        one_time: bool,
        /// Run it as this account, which must name one of your groups as a delegate. Default: your
        /// own account, or the default of your identity provider.
        #[arg(long, value_name = "LOGIN")]
        run_as: Option<String>,
    },
    /// List projections and their status.
    #[command(after_help = "\
Examples:
  annals projection ls
  annals projection ls --system -o json")]
    Ls {
        /// Include the built-in projections, whose names start with $.
        #[arg(long)]
        system: bool,
    },
    /// Show the status, the columns, the indexes and the script of a projection.
    #[command(after_help = "\
Examples:
  annals projection show totals
  annals projection show totals -o json")]
    Show {
        /// Name of the projection.
        #[arg(add = ArgValueCandidates::new(complete::projections))]
        name: String,
    },
    /// Print one state of a projection, list its states, or filter and sort them by their columns.
    #[command(after_help = "\
A missing state is printed as an empty object. For a past state, see `query --at`.

A condition is a column, or `partition`, followed by one of these:
  =VALUE  !=VALUE  <VALUE  <=VALUE  >VALUE  >=VALUE  ^=PREFIX
  in (VALUE, VALUE)    is null    is not null
As in SQL, a missing value (NULL) meets only `is null`. It sorts after all other values, and
so comes first in descending order. An order that no index has needs a --limit.

Examples:
  annals projection state totals --at-least 4711
  annals projection state customers --partition ada --result -o json
  annals projection state customers --all --prefix a --limit 20
  annals projection state flights --where status=Delayed --order -delay
  annals projection state flights --where 'delay>=30' --where 'gate is null' --count
  annals projection state flights --columns status,delay -o csv")]
    State(states::StateFlags),
    /// Run a script on the server, now or as of a point in time, and print the states. Stores
    /// nothing.
    #[command(after_help = "\
Nothing is emitted. Queries are deterministic: Date.now() returns the timestamp of each event,
and Math.random() is seeded from its position.

Examples:
  annals projection query --file totals.js
  annals projection query customers --partition ada --at 2026-03-01T12:00:00Z
  annals projection query totals --at 2h -o json")]
    Query(states::QueryFlags),
    /// Rebuild all states in the background, then switch to them atomically.
    #[command(after_help = "\
Readers see the old states until the switch, and nothing is emitted twice. The rebuild continues
if this command is interrupted. Exits with code 1 if the rebuild fails on an event; the old
script then keeps running.

If the new states lack source events, the command asks for confirmation before the switch. Such
events were truncated, deleted, expired or scavenged, are links that cannot be followed, are
marked as JSON but have invalid data, or were rejected. Without a terminal the command exits with
code 2, and the rebuild waits for --confirm or --cancel.

Examples:
  annals projection rebuild totals --file totals.js
  annals projection rebuild totals --rate 5000 --no-wait
  annals projection rebuild totals --cancel")]
    Rebuild(rebuild::RebuildFlags),
    /// List, retry and drop the failed events that block a projection or its partitions.
    #[command(subcommand)]
    Parked(ParkedCommand),
    /// Print the kept versions of a projection's script, latest first.
    #[command(after_help = "\
Examples:
  annals projection versions totals
  annals projection versions totals -o json")]
    Versions {
        /// Name of the projection.
        #[arg(add = ArgValueCandidates::new(complete::projections))]
        name: String,
    },
    /// Allow accounts or groups to read a projection: its states, results, failures and scripts.
    #[command(after_help = "\
Only administrators can grant this. Once a projection has a list of readers, the default in $settings
no longer applies to it.

Examples:
  annals projection grant totals sales ann
  annals projection grant totals '$all'")]
    Grant(readers::ReaderFlags),
    /// Remove accounts or groups from the readers of a projection.
    #[command(after_help = "\
Examples:
  annals projection revoke totals ann
  annals projection revoke totals '$all' -o json")]
    Revoke(readers::ReaderFlags),
    /// Replace the script of a projection, keeping its states.
    #[command(after_help = "\
The new script applies subsequent events to the existing states. To reprocess all events, use
`rebuild` instead. Failed events are retried. If the new script has an error, the old one is kept.
The script runs with the permissions of the owner, which changes only with --run-as.

Examples:
  annals projection update totals --file totals.js
  annals projection update totals --file totals.js --emit")]
    Update {
        /// Name of the projection.
        #[arg(add = ArgValueCandidates::new(complete::projections))]
        name: String,
        /// File with the new script; - for standard input.
        #[arg(long, value_name = "FILE|-")]
        file: PathBuf,
        /// Allow the script to emit events and links. Default: unchanged.
        #[arg(long)]
        emit: bool,
        /// Do not allow the script to emit events and links.
        #[arg(long, conflicts_with = "emit")]
        no_emit: bool,
        /// Make this account the owner. It must name one of your groups as a delegate. Default:
        /// unchanged.
        #[arg(long, value_name = "LOGIN")]
        run_as: Option<String>,
    },
    /// Resume a projection from its checkpoint and wait until it is running.
    #[command(after_help = "\
Examples:
  annals projection resume totals
  annals projection resume totals -o json")]
    Resume {
        /// Name of the projection.
        #[arg(add = ArgValueCandidates::new(complete::projections))]
        name: String,
    },
    /// Pause a projection. Its states can still be read.
    #[command(after_help = "\
Examples:
  annals projection pause totals
  annals projection pause totals --abort")]
    Pause {
        /// Name of the projection.
        #[arg(add = ArgValueCandidates::new(complete::projections))]
        name: String,
        /// Stop without writing a checkpoint. KurrentDB then reprocesses some events; Annals never
        /// does.
        #[arg(long)]
        abort: bool,
    },
    /// Remove all states of a projection and reprocess all events.
    #[command(after_help = "\
The projection emits its events again. A stream that contains only its earlier output is truncated
first. In contrast, `rebuild` emits nothing and serves the old states in the meantime. Events that
were truncated or deleted are not reprocessed. A stopped projection starts when it is resumed.
A rebuild that is in progress is cancelled, and its script is not used.

Examples:
  annals projection reset totals
  annals projection reset totals --yes")]
    Reset {
        /// Name of the projection.
        #[arg(add = ArgValueCandidates::new(complete::projections))]
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Stop a projection and delete it with its states. Emitted events are kept.
    #[command(after_help = "\
Examples:
  annals projection delete totals
  annals projection delete totals --yes")]
    Delete {
        /// Name of the projection.
        #[arg(add = ArgValueCandidates::new(complete::projections))]
        name: String,
        /// Also delete the streams that it has tracked (--track-emitted-streams), unless others wrote to them.
        #[arg(long)]
        emitted_streams: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(clap::Subcommand)]
pub(crate) enum ParkedCommand {
    /// List what is blocked by a failed event: partitions, the projection, or its rebuild.
    #[command(after_help = "\
Examples:
  annals projection parked ls customers
  annals projection parked ls customers -o json")]
    Ls {
        /// Name of the projection.
        #[arg(add = ArgValueCandidates::new(complete::projections))]
        name: String,
    },
    /// Retry the failed events that block a projection or its partitions.
    #[command(after_help = "\
Changing the script (`update`) retries them automatically. Exits with code 1 if an event fails again,
or if only a rebuild or another partition is blocked.

Examples:
  annals projection parked retry customers
  annals projection parked retry customers --partition ada")]
    Retry(failed::FailedPart),
    /// Skip the failed events that block a projection or its partitions, and continue.
    #[command(after_help = "\
The events stay in the log, so a rebuild or reset processes them again. Exits with code 1 if they
were skipped but a later event fails, or if only a rebuild or another partition is blocked.

Examples:
  annals projection parked drop customers --partition ada
  annals projection parked drop totals --yes")]
    Drop {
        #[command(flatten)]
        part: failed::FailedPart,
        #[command(flatten)]
        consent: Consent,
    },
}
