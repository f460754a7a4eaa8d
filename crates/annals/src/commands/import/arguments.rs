//! The flags of `annals log import`.

use std::path::PathBuf;

use annals_backup::history::EventSelection;

/// Flags of `annals log import`.
#[derive(clap::Args)]
#[command(after_help = "\
Streams, order, revisions, event ids, types, data, metadata and timestamps are preserved.
Timestamps in a log never decrease, so import before applications write to the cluster. If a
timestamp cannot be preserved, the import fails with exit code 4 unless --allow-new-times is
given.

Imports are idempotent: events that are already in the cluster are not written again, so you
can rerun an import from the start. With --state, --resume continues where the import stopped.
Afterwards the imported events are read back and compared with the source, one by one and by
count and hash. The exit code is 4 if they differ or if events were skipped.

If the source is missing events of a stream, for example after a scavenge, the import writes a
stub for each, and first prints their number. It fails with exit code 4 if they would take more
than half of a node's usable disk space.

An invalid event, such as one whose stream name is too long, stops the import after all earlier
events have been written. The error names its line. Use --rename to rename a stream, or
--skip-rejected to write such lines to a file unchanged and continue.

System streams, whose names start with $, are omitted unless --system is given. Stream metadata
is imported with its stream. Consumer groups, erasures, legal holds, sessions, identity providers,
revoked identities, and the records of backups and former nodes are never imported. Neither are
events that were erased in the target, and the snapshots of their streams.

The naming conventions of the source are imported, unless those of the target were set.

With --dry-run, nothing is written. The command reads the events, ACLs, accounts, consumer groups
and scripts of a KurrentDB cluster, and reports what Annals will reject, deny or treat
differently. It then checks the source as an import does before it writes. The exit code is 4 if
something is rejected or denied, or could not be checked.

Examples:
  annals log import --from 'kurrentdb://admin:changeit@old:2113?tls=false' --dry-run
  annals log import --file events.ndjson
  annals log import --from 'kurrentdb://admin:changeit@old:2113?tls=false' --state import.json
  annals log import --file events.ndjson --rename old-name=new-name --skip-rejected rejected.ndjson")]
pub(crate) struct Arguments {
    /// File with one event per line, as written by `annals log export`; - for standard input.
    #[arg(
        long,
        value_name = "FILE|-",
        required_unless_present = "from",
        conflicts_with = "from"
    )]
    pub(super) file: Option<PathBuf>,

    /// Connection string of a source server that supports the KurrentDB protocol.
    #[arg(long, value_name = "URL")]
    pub(super) from: Option<String>,

    /// Import only streams whose names start with this prefix. May be repeated.
    #[arg(long, value_name = "PREFIX")]
    pub(super) prefix: Vec<String>,

    /// Include system streams, such as those that store accounts.
    #[arg(long)]
    pub(super) system: bool,

    /// Append to streams that already contain other events.
    #[arg(long)]
    pub(super) append: bool,

    /// With --append, declare that the source continues the history of this cluster, as after a
    /// restore. If its first event of a stream has the next revision, its metadata and deletions
    /// apply to the earlier events too.
    #[arg(long, requires = "append")]
    pub(super) same_history: bool,

    /// Also import events whose timestamps cannot be preserved. They get the timestamp of the
    /// previous event, or the current time if theirs is in the future.
    #[arg(long)]
    pub(super) allow_new_times: bool,

    /// Also import events that have the id of an event that was erased in another stream. If they
    /// are the same events under another stream name, this brings erased content back.
    #[arg(long)]
    pub(super) allow_erased_ids: bool,

    /// Import a stream under a different name. The last `=` separates the names. May be repeated.
    /// Pass it again with --resume.
    #[arg(long, value_name = "OLD=NEW")]
    pub(super) rename: Vec<String>,

    /// Write events that cannot be imported to this file, and continue.
    #[arg(long, value_name = "FILE")]
    pub(super) skip_rejected: Option<PathBuf>,

    /// Save the progress of the import in this file.
    #[arg(long, value_name = "FILE")]
    pub(super) state: Option<PathBuf>,

    /// Resume the import from the saved progress.
    #[arg(long, requires = "state")]
    pub(super) resume: bool,

    /// Do not compare source and target afterwards.
    #[arg(long)]
    pub(super) no_verify: bool,

    /// Write nothing. Report what Annals will reject, deny or treat differently than the source
    /// server.
    #[arg(long, conflicts_with_all = ["file", "state", "resume", "no_verify"])]
    pub(super) dry_run: bool,
}

/// Returns the streams that `--prefix` and `--system` select.
pub(super) fn selection(arguments: &Arguments) -> EventSelection {
    EventSelection {
        prefixes: arguments.prefix.clone(),
        system: arguments.system,
        ..EventSelection::default()
    }
}
