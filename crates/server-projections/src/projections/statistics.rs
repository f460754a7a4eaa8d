//! `Statistics`: the status and progress of projections, in the terms that official clients look
//! for.

use annals_core::projection::{Mode, Projection, Rebuild, RunStatus};
use annals_core::system_streams::names;
use annals_core::{Position, Principal};
use annals_log::resumable::Halt;
use annals_log::{Failure, blocking};
use annals_projections::permissions::{self, Visibility};
use annals_projections::progress::{is_building, progress};
use annals_projections::waiting::{halt_of, named};
use annals_projections::{last_rejection, recreated, unreadable};
use annals_proto::HISTORY_WARNING;
use annals_proto::event_store::client::projections::statistics_req::options::Mode as Requested;
use annals_proto::event_store::client::projections::{
    StatisticsReq, StatisticsResp, statistics_resp,
};
use annals_proto::{OMISSION_CAUSES, REJECTION_WARNING};
use tonic::Request;

use crate::context::{Context, Shared};

pub(super) const BY_CATEGORY: &str = "$by_category";
pub(super) const BY_CORRELATION_ID: &str = "$by_correlation_id";
pub(super) const STREAM_BY_CATEGORY: &str = "$stream_by_category";

/// The reason why [`STREAM_BY_CATEGORY`] is stopped.
pub(super) const NO_STREAM_BY_CATEGORY: &str = "$stream_by_category is not supported, so there are no $category-… streams. Read $ce-… or $streams instead.";

/// The value of a statistic that this node does not measure. KurrentDB uses it for an unknown progress.
const NOT_MEASURED: i32 = -1;

/// KurrentDB's system projections. Indexes replace all but [`STREAM_BY_CATEGORY`].
pub(super) const BUILT_IN: [&str; 5] = [
    names::STREAMS,
    STREAM_BY_CATEGORY,
    BY_CATEGORY,
    "$by_event_type",
    BY_CORRELATION_ID,
];

pub(super) fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Continuous => "Continuous",
        Mode::OneTime => "OneTime",
        Mode::Transient => "Transient",
    }
}

/// Shown in place of a failure reason, which may quote events, to those who may see only the
/// status.
pub(super) const REASON_WITHHELD: &str =
    "the reason is shown to accounts that may read this projection";

/// Handles a request. A list contains only the projections that the caller may see.
pub(super) async fn statistics(
    context: &Shared,
    request: Request<StatisticsReq>,
) -> Result<Vec<StatisticsResp>, Failure> {
    let caller = context.authorize(&request).await?.caller;
    let requested = request
        .into_inner()
        .options
        .and_then(|options| options.mode);
    let requested = requested.ok_or_else(|| Failure::invalid("mode", "mode is missing"))?;
    if let Requested::Name(name) = &requested
        && !BUILT_IN.contains(&name.as_str())
    {
        permissions::permit_read(&context.projections, &caller, name, Visibility::Status).await?;
    }

    let principal = permissions::limited_principal(&context.projections, &caller)?;
    let context = context.clone();
    let details =
        blocking(move || visible_details(&context, principal.as_deref(), &requested)).await?;
    Ok(details
        .into_iter()
        .map(|details| StatisticsResp {
            details: Some(details),
        })
        .collect())
}

/// Returns the details of the requested projections that the principal may see. Blocking.
fn visible_details(
    context: &Context,
    principal: Option<&Principal>,
    requested: &Requested,
) -> Result<Vec<statistics_resp::Details>, Failure> {
    let store = context.log.store();
    let registry = store.projections();
    let of_mode = |mode| {
        registry
            .iter()
            .filter(|projection| projection.mode == mode)
            .cloned()
            .collect()
    };
    let (built_in, projections): (&[&str], Vec<_>) = match requested {
        Requested::Name(name) if BUILT_IN.contains(&name.as_str()) => {
            return Ok(vec![of_built_in(context, name)]);
        }
        Requested::Name(name) => (&[], vec![named(&context.projections, name)?]),
        Requested::All(_) => (&BUILT_IN, registry.iter().cloned().collect()),
        Requested::Continuous(_) => (&BUILT_IN, of_mode(Mode::Continuous)),
        Requested::OneTime(_) => (&[], of_mode(Mode::OneTime)),
        Requested::Transient(_) => (&[], of_mode(Mode::Transient)),
    };

    let mut details: Vec<_> = built_in
        .iter()
        .map(|name| of_built_in(context, name))
        .collect();
    for projection in projections {
        let visibility = permissions::visibility(store, principal, &projection)?;
        let reason = match visibility {
            Visibility::Nothing => continue,
            Visibility::Status => reason_without_contents(&projection),
            Visibility::Contents => reason(context, &projection),
        };

        // These warnings reveal a part of the script or its past, and are too costly for a list.
        let is_single = matches!(requested, Requested::Name(_));
        let mut script_warnings = Vec::new();
        if is_single && visibility == Visibility::Contents {
            script_warnings.extend(unreadable::warning(&context.projections, &projection)?);
            script_warnings.extend(recreated::warning(store, &projection)?);
        }

        // A rebuild continues while the live generation is faulted, so a halt concerns that too.
        let has_work = projection.is_running() || projection.running_rebuild().is_some();
        let halt = if has_work {
            halt_of(&context.projections, &projection)
        } else {
            None
        };
        let reason = match halt {
            Some(halt) => format!("{halt}\n{reason}").trim_end().to_owned(),
            None => reason,
        };
        let rejected_at = last_rejection(store, &projection)?;
        let reason = with_warnings(reason, &projection, rejected_at, script_warnings);
        details.push(details_of(context, &projection, halt, reason)?);
    }
    Ok(details)
}

fn details_of(
    context: &Context,
    projection: &Projection,
    halt: Option<Halt>,
    reason: String,
) -> Result<statistics_resp::Details, Failure> {
    let tail = context.log.store().tail();
    let through = progress(&context.projections, projection, tail)?.through;
    let checkpoint = if projection.inline.is_some() {
        through
    } else {
        projection.live.checkpoint.position
    };
    let status = match &projection.status {
        RunStatus::Running if halt.is_some() => "Running",
        RunStatus::Running if projection.running_rebuild().is_some() => "Running/Rebuilding",
        RunStatus::Running if is_building(&context.projections, projection)? => "Running/Building",
        RunStatus::Running => "Running",
        RunStatus::Stopped => "Stopped",
        RunStatus::Aborted => "Aborted/Stopped",
        RunStatus::Faulted(_) => "Faulted",
        RunStatus::Completed => "Completed/Stopped",
    };
    let status = match halt {
        Some(halt) => format!("{status}/{}", halt.as_status()),
        None => status.to_owned(),
    };
    let progress = if projection.status == RunStatus::Completed {
        100.0
    } else {
        percent(through, tail)
    };
    // Only the node that runs a projection has its counters.
    let engine_ms = match context.projections.stats(projection.id) {
        Some(stats) => (stats.engine_micros.get() / 1_000).cast_signed(),
        None => i64::from(NOT_MEASURED),
    };
    Ok(statistics_resp::Details {
        name: projection.name.to_string(),
        effective_name: projection.name.to_string(),
        mode: mode_name(projection.mode).to_owned(),
        status,
        state_reason: reason,
        version: projection.version.into(),
        epoch: projection.epoch.into(),
        position: place(through),
        last_checkpoint: place(checkpoint),
        progress,
        events_processed_after_restart: projection.live.events.cast_signed(),
        core_processing_time: engine_ms,
        reads_in_progress: NOT_MEASURED,
        writes_in_progress: NOT_MEASURED,
        partitions_cached: NOT_MEASURED,
        buffered_events: i64::from(NOT_MEASURED),
        write_pending_events_before_checkpoint: NOT_MEASURED,
        write_pending_events_after_checkpoint: NOT_MEASURED,
        checkpoint_status: String::new(),
    })
}

/// Appends the warnings about the history of a projection to its reason, on a line that starts with
/// [`HISTORY_WARNING`]. Official clients have no other field for them.
fn with_warnings(
    reason: String,
    projection: &Projection,
    rejected_at: Option<u64>,
    script_warnings: Vec<String>,
) -> String {
    // The reason may quote an event, which must not be able to pass for a warning.
    let reason = reason.replace(HISTORY_WARNING, "history warning - ");
    let mut warnings = Vec::new();
    if let Some(position) = rejected_at {
        warnings.push(format!(
            "{REJECTION_WARNING}, the last at position {position}: they have changed no state and emitted nothing \
             (the stream {} links to them, with the reasons in its metadata)",
            projection.name.failures()
        ));
    }
    warnings.extend(script_warnings);
    if let Some(through) = projection.live.recomputed_through {
        warnings.push(format!(
            "its states were recomputed by a restore to position {through}, and may differ from those of the old cluster"
        ));
    }
    if let Some(first) = projection.live.first_missing {
        warnings.push(format!(
            "its states are incomplete: events of its source {OMISSION_CAUSES}, the first at position {first}"
        ));
    }
    if projection
        .rebuild
        .as_ref()
        .is_some_and(Rebuild::needs_confirmation)
    {
        warnings
            .push("its rebuild has met incomplete history, and waits for confirmation".to_owned());
    }
    if warnings.is_empty() {
        return reason;
    }
    let separator = if reason.is_empty() { "" } else { "\n" };
    format!(
        "{reason}{separator}{HISTORY_WARNING}{}",
        warnings.join("; ")
    )
}

/// Describes a failure without partition names or script errors.
fn reason_without_contents(projection: &Projection) -> String {
    let has_failed_rebuild = projection
        .rebuild
        .as_ref()
        .is_some_and(|rebuild| rebuild.fault.is_some());
    match projection.live.failed {
        _ if projection.is_faulted() => REASON_WITHHELD.to_owned(),
        0 if has_failed_rebuild => "its rebuild has failed".to_owned(),
        0 => String::new(),
        1 => format!("1 partition failed, {REASON_WITHHELD}"),
        failed => format!("{failed} partitions failed, {REASON_WITHHELD}"),
    }
}

fn reason(context: &Context, projection: &Projection) -> String {
    let count = match (&projection.status, projection.live.failed) {
        (RunStatus::Faulted(reason), _) => return reason.as_str().to_owned(),
        (_, 0)
            if projection
                .rebuild
                .as_ref()
                .is_some_and(|rebuild| rebuild.fault.is_some()) =>
        {
            return "its rebuild has failed".to_owned();
        }
        (_, 0) => return String::new(),
        (_, 1) => "1 partition".to_owned(),
        (_, failed) => format!("{failed} partitions"),
    };
    // If this node cannot read views yet, only the count is reported.
    let failures = context
        .log
        .store()
        .failed_partitions(projection.id, projection.live.number)
        .unwrap_or_default();
    let blocked = failures
        .iter()
        .filter(|(_, failure)| !failure.is_retried(projection.definition));
    let more = if blocked.clone().count() < failures.len() {
        ", some catching up"
    } else {
        ""
    };
    match blocked.min_by_key(|(_, failure)| failure.through) {
        Some((partition, first)) => format!(
            "{count} failed{more}, first: '{}' at position {}: {}",
            partition.as_str(),
            first.through.next(),
            first.reason.as_str()
        ),
        None => format!("{count} catching up after a failure"),
    }
}

fn of_built_in(context: &Context, name: &str) -> statistics_resp::Details {
    let tail = place(context.log.store().tail());
    let details = statistics_resp::Details {
        name: name.to_owned(),
        effective_name: name.to_owned(),
        mode: "Continuous".to_owned(),
        ..statistics_resp::Details::default()
    };
    if name == STREAM_BY_CATEGORY {
        return statistics_resp::Details {
            status: "Stopped".to_owned(),
            state_reason: NO_STREAM_BY_CATEGORY.to_owned(),
            position: place(Position::START),
            last_checkpoint: place(Position::START),
            ..details
        };
    }
    statistics_resp::Details {
        status: "Running".to_owned(),
        position: tail.clone(),
        last_checkpoint: tail,
        progress: 100.0,
        ..details
    }
}

fn place(at: Position) -> String {
    format!("C:{at}/P:{at}")
}

/// Returns the progress through the log in percent. It is 100 only if nothing is left.
fn percent(through: Position, tail: Position) -> f32 {
    if through >= tail {
        return 100.0;
    }
    let percent = through.get().saturating_mul(100) / tail.get();
    f32::from(u8::try_from(percent).unwrap_or(99).min(99))
}
