//! Parses requests about groups, in both generations of fields.
//!
//! Invalid settings for a group are rejected as "failed", with the reason, as clients expect.
//! Malformed requests are an invalid argument.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use annals_server_common::limits::pools::key_of;
use annals_server_common::records::convert::{self, Ids};
use annals_server_common::records::span;
use annals_core::group::{GroupName, InvalidRetryDelay, RetryDelay, Settings, Strategy};
use annals_core::system_streams::names;
use annals_core::tag::Tag;
use annals_core::{EventId, PointInTime, Position, Revision, StreamName};
use annals_groups::{Definition, Selection};
use annals_log::{Caller, Failure, blocking, blocking_in_turn};
use annals_proto::event_store::client::persistent_subscriptions::create_req::all_options::FilterOptions;
use annals_proto::event_store::client::persistent_subscriptions::create_req::all_options::filter_options::{
    Expression, Filter,
};
use annals_proto::event_store::client::persistent_subscriptions::{
    CreateReq, DeleteReq, GetInfoReq, ListReq, ReplayParkedReq, TruncateParkedReq, UpdateReq, create_req, delete_req,
    get_info_req, list_req, read_req, replay_parked_req, truncate_parked_req, update_req,
};
use annals_proto::event_store::client::{StreamIdentifier, Uuid as WireUuid};
use annals_store::IndexName;
use tonic::metadata::MetadataMap;

use crate::context::Context;

const ALL: &str = "$all";

/// The default number of unacknowledged events of a consumer.
const SLOTS_DEFAULT: usize = 10;

/// A requested definition.
pub(super) struct RequestedGroup {
    pub(super) name: GroupName,
    start: Start,
    selection: Option<Selection>,
    settings: Settings,
}

/// The requested start of a group.
enum Start {
    Beginning,
    /// With this revision or position.
    At(u64),
    /// After this point in the log.
    After(PointInTime),
    End,
}

impl Start {
    /// Returns the position of the log after which the group starts, if the request names one.
    fn checkpoint(&self, name: &GroupName) -> Result<Option<Position>, Failure> {
        // The revisions of a tag are positions.
        let source = StreamName::new(name.source.clone())?;
        let is_numbered_by_position = name.is_all() || Tag::of_stream(&source).is_some();
        Ok(match self {
            Start::At(at) if is_numbered_by_position => at.checked_sub(1).map(Position::new),
            Start::After(PointInTime::Position(position)) => Some(*position),
            Start::Beginning | Start::At(_) | Start::After(PointInTime::Time(_)) | Start::End => {
                None
            }
        })
    }
}

/// Checks the revision after which a group on a stream or an index starts.
async fn check_start_revision(
    context: &Context,
    source: &StreamName,
    revision: u64,
) -> Result<(), Failure> {
    if let Some(index) = IndexName::parse(source) {
        // The statistics of the group reveal the length of its source anyway.
        return span::check_index_checkpoint(context, index, revision).await;
    }
    // The tests of the official clients create groups that start at a later revision of a stream.
    if !span::stream_reaches(context, source, revision).await? {
        span::warn_of_start_beyond_end("consumer group", source, revision);
    }
    Ok(())
}

impl RequestedGroup {
    /// Resolves the start and returns the definition. "The end" becomes the current end of the
    /// source, and a point in time becomes the last revision or position before it. The caller must have the
    /// permission to define the group.
    pub(super) async fn resolve(
        self,
        context: &Arc<Context>,
        caller: &Caller,
    ) -> Result<Definition, Failure> {
        let RequestedGroup {
            name,
            start,
            selection,
            settings,
        } = self;

        // A filter that cannot be compiled later would stop the group. Compiling one can take 10 ms.
        if let Some(selection) = selection.clone() {
            let compile = move || annals_groups::selected(&selection);
            let compiled =
                blocking_in_turn(&context.pools.page_reads, &key_of(caller), compile).await;
            compiled.map_err(|failure| failed(&name, failure.message()))?;
        }

        let source = StreamName::new(name.source.clone())?;
        if let Some(problem) = span::source_problem(context, &source).await? {
            return Err(failed(&name, problem));
        }
        if let Some(checkpoint) = start.checkpoint(&name)? {
            let tail = span::tail_covering(context, checkpoint).await?;
            span::check_checkpoint(checkpoint, tail)
                .map_err(|failure| failed(&name, failure.message()))?;
        }
        if let Start::At(at) = &start
            && let Some(revision) = at.checked_sub(1)
            && start.checkpoint(&name)?.is_none()
        {
            check_start_revision(context, &source, revision).await?;
        }

        let store = context.log.store().clone();
        let (after, from_end) = match start {
            Start::Beginning => (None, false),
            Start::At(at) => (at.checked_sub(1), false),
            Start::After(moment) => {
                moment
                    .check_start(SystemTime::now().into())
                    .map_err(|error| failed(&name, error.to_string()))?;
                let group = name.clone();
                let after = blocking(move || {
                    let position = span::locate(&store, moment)?.position;
                    annals_groups::last_at(&store, &group, position)
                })
                .await?;
                (after, false)
            }
            Start::End => {
                let group = name.clone();
                let after = blocking(move || annals_groups::end(&store, &group)).await?;
                (after, true)
            }
        };
        Ok(Definition {
            name,
            incarnation: uuid::Uuid::new_v4(),
            after,
            from_end,
            selection,
            settings,
            // The leader sets it when it creates the group.
            account: None,
        })
    }
}

fn failed(name: &GroupName, why: impl Into<String>) -> Failure {
    Failure::GroupFailed {
        name: name.clone(),
        why: why.into(),
    }
}

fn missing(field: &str) -> Failure {
    Failure::invalid(field, format!("{field} is missing"))
}

/// Checks the name of a group.
fn named(source: Result<String, Failure>, group: String) -> Result<GroupName, Failure> {
    let name = GroupName {
        source: source?,
        group,
    };
    if name.group.is_empty() {
        return Err(failed(&name, "the group's name is empty"));
    }
    Ok(name)
}

/// Parses the name of a stream.
fn stream(wire: Option<StreamIdentifier>) -> Result<String, Failure> {
    Ok(convert::stream(wire)?.as_str().to_owned())
}

fn all() -> Result<String, Failure> {
    Ok(ALL.to_owned())
}

/// Rejects `$all` here, because a group on it is created with other options.
fn not_all(name: GroupName) -> Result<GroupName, Failure> {
    if name.is_all() {
        Err(failed(
            &name,
            "a group on $all must use the options for $all, not a stream name",
        ))
    } else {
        Ok(name)
    }
}

fn revision(name: &GroupName, revision: u64) -> Result<Start, Failure> {
    match revision {
        u64::MAX => Ok(Start::End),
        0 => Ok(Start::Beginning),
        at if Revision::new(at).is_some() => Ok(Start::At(at)),
        at => Err(failed(
            name,
            format!("a revision must be below 2^63, not {at}"),
        )),
    }
}

fn position(name: &GroupName, commit: u64, prepare: u64) -> Result<Start, Failure> {
    match commit {
        u64::MAX => Ok(Start::End),
        0 => Ok(Start::Beginning),
        at if at < 1 << 63 && prepare <= at => Ok(Start::At(Position::new(at).get())),
        at => Err(failed(name, format!("{at} is not a valid position"))),
    }
}

/// Reads the settings of a request. Requests to create and to update a group have the same fields,
/// but different types.
macro_rules! raw_settings {
    ($request:ident, $settings:ident, $strategy:ident) => {{
        use $request::settings::{CheckpointAfter, MessageTimeout};
        RawSettings {
            resolve_links: $settings.resolve_links,
            extra_statistics: $settings.extra_statistics,
            message_timeout: $settings.message_timeout.map(|time| match time {
                MessageTimeout::MessageTimeoutTicks(ticks) => Time::Ticks(ticks),
                MessageTimeout::MessageTimeoutMs(ms) => Time::Millis(ms),
            }),
            checkpoint_after: $settings.checkpoint_after.map(|time| match time {
                CheckpointAfter::CheckpointAfterTicks(ticks) => Time::Ticks(ticks),
                CheckpointAfter::CheckpointAfterMs(ms) => Time::Millis(ms),
            }),
            max_retry_count: $settings.max_retry_count,
            min_checkpoint_count: $settings.min_checkpoint_count,
            max_checkpoint_count: $settings.max_checkpoint_count,
            max_subscriber_count: $settings.max_subscriber_count,
            live_buffer_size: $settings.live_buffer_size,
            read_batch_size: $settings.read_batch_size,
            history_buffer_size: $settings.history_buffer_size,
            strategy: $strategy,
        }
    }};
}

/// Parses the stream and the start of a new group. A point-in-time name creates a group on the
/// underlying stream that starts after that point ([`annals_core::moment`]).
fn name_and_start(
    wire: Option<StreamIdentifier>,
    group: String,
    start: impl FnOnce(&GroupName) -> Result<Start, Failure>,
) -> Result<(GroupName, Start), Failure> {
    let (stream, period) = convert::stream_at(wire)?;
    let moment = period.map(convert::subscription_start).transpose()?;
    let name = named(Ok(stream.as_str().to_owned()), group)?;
    if moment.is_some() && name.is_all() {
        return Err(failed(
            &name,
            "a group on $all cannot use a point-in-time name: specify a start position instead",
        ));
    }
    let name = not_all(name)?;
    match (start(&name)?, moment) {
        (start, None) => Ok((name, start)),
        (Start::Beginning, Some(moment)) => Ok((name, Start::After(moment))),
        (_, Some(_)) => Err(failed(
            &name,
            "a group that starts at a point in time cannot have another start position",
        )),
    }
}

pub(super) fn create(request: CreateReq) -> Result<RequestedGroup, Failure> {
    use create_req::all_options::{AllOption, FilterOption};
    use create_req::options::StreamOption;
    use create_req::stream_options::RevisionOption;
    let options = request.options.ok_or_else(|| missing("options"))?;
    let settings = options.settings.ok_or_else(|| missing("settings"))?;
    let (name, start, selection) = match options.stream_option {
        Some(StreamOption::Stream(wanted)) => {
            let (name, start) = name_and_start(
                wanted.stream_identifier,
                options.group_name,
                |name| match wanted.revision_option {
                    Some(RevisionOption::Revision(at)) => revision(name, at),
                    Some(RevisionOption::Start(_)) => Ok(Start::Beginning),
                    Some(RevisionOption::End(_)) => Ok(Start::End),
                    None => Err(missing("revision_option")),
                },
            )?;
            (name, start, None)
        }
        Some(StreamOption::All(wanted)) => {
            let name = named(all(), options.group_name)?;
            let start = match wanted.all_option {
                Some(AllOption::Position(at)) => {
                    position(&name, at.commit_position, at.prepare_position)?
                }
                Some(AllOption::Start(_)) => Start::Beginning,
                Some(AllOption::End(_)) => Start::End,
                None => return Err(missing("all_option")),
            };
            let selection = match wanted.filter_option {
                Some(FilterOption::Filter(filter)) => Some(selection(&name, filter)?),
                Some(FilterOption::NoFilter(_)) | None => None,
            };
            (name, start, selection)
        }
        // The older form, which .NET and Node still send.
        None => {
            let at = settings.revision;
            let (name, start) =
                name_and_start(options.stream_identifier, options.group_name, |name| {
                    revision(name, at)
                })?;
            (name, start, None)
        }
    };
    let strategy = match settings.consumer_strategy.as_str() {
        "" => numbered(&name, settings.named_consumer_strategy)?,
        text => {
            Strategy::from_name(text).ok_or_else(|| failed(&name, "unknown consumer strategy"))?
        }
    };
    let raw_settings = raw_settings!(create_req, settings, strategy);
    let settings = raw_settings.settings(&name)?;
    Ok(RequestedGroup {
        name,
        start,
        selection,
        settings,
    })
}

pub(super) fn update(request: UpdateReq) -> Result<RequestedGroup, Failure> {
    use update_req::all_options::AllOption;
    use update_req::options::StreamOption;
    use update_req::stream_options::RevisionOption;
    let options = request.options.ok_or_else(|| missing("options"))?;
    let settings = options.settings.ok_or_else(|| missing("settings"))?;
    let (name, start) = match options.stream_option {
        Some(StreamOption::Stream(wanted)) => {
            let name = not_all(named(stream(wanted.stream_identifier), options.group_name)?)?;
            let start = match wanted.revision_option {
                Some(RevisionOption::Revision(at)) => revision(&name, at)?,
                Some(RevisionOption::Start(_)) => Start::Beginning,
                Some(RevisionOption::End(_)) => Start::End,
                None => return Err(missing("revision_option")),
            };
            (name, start)
        }
        Some(StreamOption::All(wanted)) => {
            let name = named(all(), options.group_name)?;
            let start = match wanted.all_option {
                Some(AllOption::Position(at)) => {
                    position(&name, at.commit_position, at.prepare_position)?
                }
                Some(AllOption::Start(_)) => Start::Beginning,
                Some(AllOption::End(_)) => Start::End,
                None => return Err(missing("all_option")),
            };
            (name, start)
        }
        None => {
            let name = not_all(named(
                stream(options.stream_identifier),
                options.group_name,
            )?)?;
            let start = revision(&name, settings.revision)?;
            (name, start)
        }
    };
    let strategy = numbered(&name, settings.named_consumer_strategy)?;
    let raw_settings = raw_settings!(update_req, settings, strategy);
    let settings = raw_settings.settings(&name)?;
    Ok(RequestedGroup {
        name,
        start,
        selection: None,
        settings,
    })
}

/// Returns the retry delay in the headers of a request, if it has one.
pub(super) fn retry_delay(headers: &MetadataMap) -> Result<Option<RetryDelay>, Failure> {
    let Some(value) = headers.get(annals_proto::RETRY_DELAY) else {
        return Ok(None);
    };
    let text = value.to_str().map_err(|_| InvalidRetryDelay);
    match text.and_then(str::parse) {
        Ok(delay) => Ok(Some(delay)),
        Err(error) => Err(Failure::invalid(
            annals_proto::RETRY_DELAY,
            error.to_string(),
        )),
    }
}

fn numbered(name: &GroupName, number: i32) -> Result<Strategy, Failure> {
    match number {
        0 => Ok(Strategy::DispatchToSingle),
        1 => Ok(Strategy::RoundRobin),
        2 => Ok(Strategy::Pinned),
        annals_proto::PINNED_BY_CORRELATION => Ok(Strategy::PinnedByCorrelation),
        _ => Err(failed(name, "unknown consumer strategy")),
    }
}

fn selection(name: &GroupName, filter: FilterOptions) -> Result<Selection, Failure> {
    let (by_stream, Expression { regex, prefix }) = match filter.filter {
        Some(Filter::StreamIdentifier(expression)) => (true, expression),
        Some(Filter::EventType(expression)) => (false, expression),
        None => return Err(missing("filter")),
    };
    if !regex.is_empty() && !prefix.is_empty() {
        return Err(failed(
            name,
            "a filter has either a regex or prefixes, not both",
        ));
    }
    // In a read, such a prefix selects an index. Here it would match no event.
    if by_stream
        && prefix
            .iter()
            .any(|prefix| prefix.starts_with(names::INDEX_FILTER))
    {
        let why = "the filter of a group cannot name an index: create the group on the stream of the index, \
                   such as $ce-order";
        return Err(failed(name, why));
    }
    Ok(Selection {
        by_stream,
        prefixes: prefix,
        regex,
    })
}

/// A time in one of the units of the protocol.
#[derive(Clone, Copy)]
enum Time {
    /// Of 100 ns.
    Ticks(i64),
    Millis(i32),
}

/// The settings of either request.
struct RawSettings {
    resolve_links: bool,
    extra_statistics: bool,
    message_timeout: Option<Time>,
    checkpoint_after: Option<Time>,
    max_retry_count: i32,
    min_checkpoint_count: i32,
    max_checkpoint_count: i32,
    max_subscriber_count: i32,
    live_buffer_size: i32,
    read_batch_size: i32,
    history_buffer_size: i32,
    strategy: Strategy,
}

impl RawSettings {
    fn settings(self, name: &GroupName) -> Result<Settings, Failure> {
        let counted = |what: &str, number: i32| {
            u32::try_from(number).map_err(|_| failed(name, format!("{what} is negative: {number}")))
        };
        let sized = |what: &str, number: i32| counted(what, number).map(|number| number as usize);
        let timed = |what: &str, time: Option<Time>| {
            let negative = |number: i64| failed(name, format!("{what} is negative: {number}"));
            match time {
                None => Ok(Duration::ZERO),
                Some(Time::Millis(ms)) => u64::try_from(ms)
                    .map(Duration::from_millis)
                    .map_err(|_| negative(i64::from(ms))),
                Some(Time::Ticks(ticks)) => u64::try_from(ticks)
                    .map(|ticks| Duration::from_nanos(ticks.saturating_mul(100)))
                    .map_err(|_| negative(ticks)),
            }
        };
        let max_consumers = sized("max_subscriber_count", self.max_subscriber_count)?;
        let settings = Settings {
            resolve_links: self.resolve_links,
            extra_statistics: self.extra_statistics,
            message_timeout: timed("message_timeout", self.message_timeout)?,
            max_retries: counted("max_retry_count", self.max_retry_count)?,
            // It is not a field of the request.
            retry_delay: RetryDelay::NONE,
            checkpoint_after: Some(timed("checkpoint_after", self.checkpoint_after)?)
                .filter(|time| !time.is_zero()),
            min_checkpoint: u64::from(counted("min_checkpoint_count", self.min_checkpoint_count)?),
            max_checkpoint: u64::from(counted("max_checkpoint_count", self.max_checkpoint_count)?),
            max_consumers: Some(max_consumers).filter(|max| *max > 0),
            live_buffer: sized("live_buffer_size", self.live_buffer_size)?,
            read_batch: sized("read_batch_size", self.read_batch_size)?,
            history_buffer: sized("history_buffer_size", self.history_buffer_size)?,
            strategy: self.strategy,
        };
        settings
            .validate()
            .map_err(|invalid| failed(name, invalid.to_string()))?;
        Ok(settings)
    }
}

/// Reads the name of a group. Five requests have oneofs of the same shape but different types.
macro_rules! name {
    ($oneof:path, $option:expr, $group:expr) => {{
        use $oneof as Wire;
        match $option {
            Some(Wire::StreamIdentifier(identifier)) => named(stream(Some(identifier)), $group),
            Some(Wire::All(_)) => named(all(), $group),
            None => Err(missing("stream_option")),
        }
    }};
}

/// Returns the group to consume, the number of events that may be unacknowledged, and the form of
/// ids.
pub(super) fn read(options: read_req::Options) -> Result<(GroupName, usize, Ids), Failure> {
    let name = name!(
        read_req::options::StreamOption,
        options.stream_option,
        options.group_name
    )?;
    let slots = usize::try_from(options.buffer_size)
        .ok()
        .filter(|slots| *slots > 0)
        .unwrap_or(SLOTS_DEFAULT);
    let ids = match options.uuid_option.and_then(|option| option.content) {
        Some(read_req::options::uuid_option::Content::String(_)) => Ids::Text,
        Some(read_req::options::uuid_option::Content::Structured(_)) | None => Ids::Structured,
    };
    Ok((name, slots, ids))
}

/// Returns the valid ids. Invalid ones cannot belong to any message.
pub(super) fn ids(wire: &[WireUuid]) -> Vec<EventId> {
    wire.iter()
        .filter_map(|id| EventId::new(convert::uuid(Some(id), "ids").ok()?))
        .collect()
}

pub(super) fn delete(request: DeleteReq) -> Result<GroupName, Failure> {
    let options = request.options.ok_or_else(|| missing("options"))?;
    name!(
        delete_req::options::StreamOption,
        options.stream_option,
        options.group_name
    )
}

pub(super) fn get_info(request: GetInfoReq) -> Result<GroupName, Failure> {
    let options = request.options.ok_or_else(|| missing("options"))?;
    name!(
        get_info_req::options::StreamOption,
        options.stream_option,
        options.group_name
    )
}

/// Returns the group, and the revision up to which parked messages are replayed, exclusive.
pub(super) fn replay(request: ReplayParkedReq) -> Result<(GroupName, Option<u64>), Failure> {
    use replay_parked_req::options::StopAtOption;
    let options = request.options.ok_or_else(|| missing("options"))?;
    let name = name!(
        replay_parked_req::options::StreamOption,
        options.stream_option,
        options.group_name
    )?;
    let before = match options.stop_at_option {
        Some(StopAtOption::StopAt(at)) => Some(stop_at(&name, at)?),
        Some(StopAtOption::NoLimit(_)) | None => None,
    };
    Ok((name, before))
}

/// As [`replay`], for parked messages that are dropped.
pub(super) fn truncate(request: TruncateParkedReq) -> Result<(GroupName, Option<u64>), Failure> {
    use truncate_parked_req::options::StopAtOption;
    let options = request.options.ok_or_else(|| missing("options"))?;
    let name = name!(
        truncate_parked_req::options::StreamOption,
        options.stream_option,
        options.group_name
    )?;
    let before = match options.stop_at_option {
        Some(StopAtOption::StopAt(at)) => Some(stop_at(&name, at)?),
        Some(StopAtOption::NoLimit(_)) | None => None,
    };
    Ok((name, before))
}

fn stop_at(name: &GroupName, at: i64) -> Result<u64, Failure> {
    u64::try_from(at).map_err(|_| failed(name, format!("stop_at is negative: {at}")))
}

/// Returns the source whose groups are listed. None for all groups.
pub(super) fn list(request: ListReq) -> Result<Option<String>, Failure> {
    use list_req::options::ListOption;
    use list_req::stream_option::StreamOption;
    let options = request.options.ok_or_else(|| missing("options"))?;
    match options.list_option.ok_or_else(|| missing("list_option"))? {
        ListOption::ListAllSubscriptions(_) => Ok(None),
        ListOption::ListForStream(of) => {
            match of.stream_option.ok_or_else(|| missing("stream_option"))? {
                StreamOption::Stream(identifier) => stream(Some(identifier)).map(Some),
                StreamOption::All(_) => all().map(Some),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use annals_proto::event_store::client::Empty;
    use annals_proto::event_store::client::persistent_subscriptions::create_req::settings::{
        CheckpointAfter, MessageTimeout,
    };

    use super::*;

    fn identifier(name: &str) -> Option<StreamIdentifier> {
        Some(StreamIdentifier {
            stream_name: name.as_bytes().to_vec().into(),
        })
    }

    #[test]
    fn the_start_of_a_group_on_the_log_or_on_a_tag_is_a_checkpoint() {
        let checkpoint = |source: &str| {
            let name = GroupName {
                source: source.to_owned(),
                group: "g".to_owned(),
            };
            Start::At(7).checkpoint(&name).expect("a valid name")
        };
        assert_eq!(checkpoint("$all"), Some(Position::new(6)));
        assert_eq!(checkpoint("$tag-a"), Some(Position::new(6)));
        assert_eq!(checkpoint("order-1"), None);
    }

    #[test]
    fn a_filter_with_a_prefix_that_would_be_ignored_is_rejected() {
        let name = GroupName {
            source: ALL.to_owned(),
            group: "g".to_owned(),
        };
        let is_valid = |regex: &str, prefix: &str| {
            let expression = Expression {
                regex: regex.to_owned(),
                prefix: vec![prefix.to_owned()],
            };
            let options = FilterOptions {
                filter: Some(Filter::StreamIdentifier(expression)),
                ..FilterOptions::default()
            };
            selection(&name, options).is_ok()
        };
        assert!(is_valid("", "order-"));
        assert!(!is_valid("^cart-", "order-"));
        assert!(!is_valid("", "$idx-ce-order"));
    }

    fn settings() -> create_req::Settings {
        create_req::Settings {
            max_retry_count: 10,
            min_checkpoint_count: 10,
            max_checkpoint_count: 1_000,
            live_buffer_size: 500,
            read_batch_size: 20,
            history_buffer_size: 500,
            named_consumer_strategy: 1,
            message_timeout: Some(MessageTimeout::MessageTimeoutMs(30_000)),
            checkpoint_after: Some(CheckpointAfter::CheckpointAfterTicks(20_000_000)),
            ..create_req::Settings::default()
        }
    }

    fn older(settings: create_req::Settings) -> CreateReq {
        let options = create_req::Options {
            stream_option: None,
            stream_identifier: identifier("orders"),
            group_name: "g".into(),
            settings: Some(settings),
        };
        CreateReq {
            options: Some(options),
        }
    }

    #[test]
    fn the_legacy_request_form_is_equivalent() {
        let requested = create(older(create_req::Settings {
            revision: u64::MAX,
            ..settings()
        }))
        .expect("valid");
        assert_eq!(requested.name.to_string(), "orders::g");
        assert!(matches!(requested.start, Start::End));
        assert_eq!(requested.settings, Settings::default());
        assert!(matches!(
            create(older(settings())).expect("valid").start,
            Start::Beginning
        ));
    }

    #[test]
    fn invalid_group_settings_are_rejected_with_the_reason() {
        for (wrong, why) in [
            (
                create_req::Settings {
                    read_batch_size: 500,
                    ..settings()
                },
                "read_batch_size",
            ),
            (
                create_req::Settings {
                    named_consumer_strategy: 7,
                    ..settings()
                },
                "strategy",
            ),
            (
                create_req::Settings {
                    consumer_strategy: "Best".into(),
                    ..settings()
                },
                "strategy",
            ),
            (
                create_req::Settings {
                    max_retry_count: -1,
                    ..settings()
                },
                "max_retry_count",
            ),
            (
                create_req::Settings {
                    revision: 1 << 63,
                    ..settings()
                },
                "revision",
            ),
        ] {
            match create(older(wrong)).map(|_| ()) {
                Err(Failure::GroupFailed { why: told, .. }) => {
                    assert!(told.contains(why), "{told}")
                }
                other => panic!("{why}: {other:?}"),
            }
        }
    }

    #[test]
    fn a_filter_with_a_regex_and_prefixes_is_rejected() {
        let name = named(all(), "g".to_owned()).expect("a name");
        let filter = |regex: &str| FilterOptions {
            filter: Some(Filter::EventType(Expression {
                regex: regex.to_owned(),
                prefix: vec!["Order".to_owned()],
            })),
            ..FilterOptions::default()
        };
        assert!(selection(&name, filter("")).is_ok());
        assert!(matches!(
            selection(&name, filter("^Shop")),
            Err(Failure::GroupFailed { .. })
        ));
    }

    #[test]
    fn a_strategy_name_takes_precedence_over_its_number() {
        let requested = create(older(create_req::Settings {
            consumer_strategy: "PinnedByCorrelation".into(),
            ..settings()
        }));
        assert_eq!(
            requested.expect("valid").settings.strategy,
            Strategy::PinnedByCorrelation
        );
    }

    #[test]
    fn all_is_rejected_as_a_stream_name() {
        let stream = create_req::StreamOptions {
            stream_identifier: identifier("$all"),
            revision_option: Some(create_req::stream_options::RevisionOption::Start(Empty {})),
        };
        let options = create_req::Options {
            stream_option: Some(create_req::options::StreamOption::Stream(stream)),
            stream_identifier: None,
            group_name: "g".into(),
            settings: Some(settings()),
        };
        assert!(matches!(
            create(CreateReq {
                options: Some(options)
            }),
            Err(Failure::GroupFailed { .. })
        ));
    }
}
