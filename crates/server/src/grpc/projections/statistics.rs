//! `Statistics`: status and progress of projections, in the words that official clients look for.

use annals_core::Position;
use annals_core::projection::{Mode, Projection, Rebuild, RunStatus};
use annals_proto::HISTORY_WARNING;
use annals_proto::event_store::client::projections::{StatisticsReq, StatisticsResp, statistics_req, statistics_resp};

use crate::context::Context;
use crate::projections::progress::{is_building, progress};
use crate::projections::waiting::named;
use crate::status::Failure;

/// The projections that indexes replace: `$ce-…`, `$et-…`, `$bc-…` and `$streams`.
pub(super) const BUILT_IN: [&str; 5] =
    ["$streams", "$stream_by_category", "$by_category", "$by_event_type", "$by_correlation_id"];

pub(super) fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Continuous => "Continuous",
        Mode::OneTime => "OneTime",
        Mode::Transient => "Transient",
    }
}

/// Answers a request. Blocking.
pub(super) fn statistics(context: &Context, request: StatisticsReq) -> Result<Vec<StatisticsResp>, Failure> {
    use statistics_req::options::Mode as Asked;
    let mode = request.options.and_then(|options| options.mode);
    let registry = context.node.store().projections();
    let built_in = || BUILT_IN.iter().map(|name| Ok(of_built_in(context, name)));
    let of = |wanted: fn(Mode) -> bool| {
        registry.iter().filter(move |known| wanted(known.mode)).map(|known| told(context, known))
    };
    let details: Vec<_> = match mode {
        Some(Asked::Name(name)) if BUILT_IN.contains(&&*name) => vec![Ok(of_built_in(context, &name))],
        Some(Asked::Name(name)) => vec![told(context, &*named(context, &name)?)],
        Some(Asked::All(_)) => built_in().chain(of(|_| true)).collect(),
        Some(Asked::Continuous(_)) => built_in().chain(of(|mode| mode == Mode::Continuous)).collect(),
        Some(Asked::OneTime(_)) => of(|mode| mode == Mode::OneTime).collect(),
        Some(Asked::Transient(_)) => of(|mode| mode == Mode::Transient).collect(),
        None => return Err(Failure::invalid("mode", "mode is missing")),
    };
    details.into_iter().map(|details| Ok(StatisticsResp { details: Some(details?) })).collect()
}

fn told(context: &Context, projection: &Projection) -> Result<statistics_resp::Details, Failure> {
    let tail = context.node.store().tail();
    let through = progress(context, projection, tail)?.through;
    let checkpoint = if projection.inline.is_some() { through } else { projection.live.checkpoint.position };
    let status = match &projection.status {
        RunStatus::Running if projection.running_rebuild().is_some() => "Running/Rebuilding",
        RunStatus::Running if is_building(context, projection)? => "Running/Building",
        RunStatus::Running => "Running",
        RunStatus::Stopped => "Stopped",
        RunStatus::Aborted => "Aborted/Stopped",
        RunStatus::Faulted(_) => "Faulted",
        RunStatus::Completed => "Completed/Stopped",
    };
    let progress = if projection.status == RunStatus::Completed { 100.0 } else { percent(through, tail) };
    Ok(statistics_resp::Details {
        name: projection.name.to_string(),
        effective_name: projection.name.to_string(),
        mode: mode_name(projection.mode).to_owned(),
        status: status.to_owned(),
        state_reason: with_warnings(reason(context, projection), projection),
        version: projection.version.into(),
        epoch: projection.epoch.into(),
        position: place(through),
        last_checkpoint: place(checkpoint),
        progress,
        events_processed_after_restart: projection.live.events.cast_signed(),
        ..statistics_resp::Details::default()
    })
}

/// Appends the warnings about the history of a projection to its reason, on a line that begins with
/// [`HISTORY_WARNING`]. Official clients have no other field for them.
fn with_warnings(reason: String, projection: &Projection) -> String {
    // The reason may quote an event, which must not be able to pass for a warning.
    let reason = reason.replace(HISTORY_WARNING, "history warning - ");
    let mut warnings = Vec::new();
    if let Some(through) = projection.live.recomputed_through {
        warnings.push(format!(
            "its states were recomputed by a restore to position {through}, and may differ from those of the old cluster"
        ));
    }
    if let Some(first) = projection.live.first_missing {
        warnings.push(format!(
            "its states are incomplete: events of its source were truncated, deleted, expired or scavenged before it \
             folded them, the first at position {first}"
        ));
    }
    if projection.rebuild.as_ref().is_some_and(Rebuild::needs_confirmation) {
        warnings.push("its rebuild has met incomplete history, and waits for confirmation".to_owned());
    }
    if warnings.is_empty() {
        return reason;
    }
    let separator = if reason.is_empty() { "" } else { "\n" };
    format!("{reason}{separator}{HISTORY_WARNING}{}", warnings.join("; "))
}

fn reason(context: &Context, projection: &Projection) -> String {
    let count = match (&projection.status, projection.live.failed) {
        (RunStatus::Faulted(reason), _) => return reason.as_str().to_owned(),
        (_, 0) if projection.rebuild.as_ref().is_some_and(|rebuild| rebuild.fault.is_some()) => {
            return "its rebuild has failed".to_owned();
        }
        (_, 0) => return String::new(),
        (_, 1) => "1 partition".to_owned(),
        (_, failed) => format!("{failed} partitions"),
    };
    // The count has to do while this node cannot show views.
    let failures = context.node.store().failed_partitions(projection.id, projection.live.number).unwrap_or_default();
    let standing = failures.iter().filter(|(_, failure)| !failure.is_retried(projection.definition));
    let more = if standing.clone().count() < failures.len() { ", some catching up" } else { "" };
    match standing.min_by_key(|(_, failure)| failure.through) {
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
    let tail = place(context.node.store().tail());
    statistics_resp::Details {
        name: name.to_owned(),
        effective_name: name.to_owned(),
        mode: "Continuous".to_owned(),
        status: "Running".to_owned(),
        position: tail.clone(),
        last_checkpoint: tail,
        progress: 100.0,
        ..statistics_resp::Details::default()
    }
}

fn place(at: Position) -> String {
    format!("C:{at}/P:{at}")
}

/// Returns the done part of a log in percent: 100 only if nothing is left.
fn percent(through: Position, tail: Position) -> f32 {
    if through >= tail {
        return 100.0;
    }
    let percent = through.get().saturating_mul(100) / tail.get();
    f32::from(u8::try_from(percent).unwrap_or(99).min(99))
}
