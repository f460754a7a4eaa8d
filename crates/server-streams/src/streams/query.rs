//! Parsed read requests.
//!
//! The protocol allows four combinations of the oneofs in a `ReadReq`. Everything else is an
//! invalid argument, and so is every number that cannot be a revision or a position.

use annals_core::filter::{Filter, Subject};
use annals_core::system_streams::names;
use annals_core::tag::Tag;
use annals_core::{Period, PointInTime, Position, Revision, StreamName, snapshot};
use annals_log::Failure;
use annals_proto::event_store::client::streams::ReadReq;
use annals_proto::event_store::client::streams::read_req::Options;
use annals_proto::event_store::client::streams::read_req::options::filter_options::{
    self, Expression, Window,
};
use annals_proto::event_store::client::streams::read_req::options::{
    AllOptions, CountOption, FilterOption, FilterOptions, ReadDirection, StreamOption,
    StreamOptions, UuidOption, all_options::AllOption, stream_options::RevisionOption, uuid_option,
};
use annals_reading::{ReadOptions, ReadScope, SelectedBy, Selection, Source, Start};
use annals_server_common::records::convert::{self, Ids};
use annals_server_common::records::read_memory::ReadMemory;
use annals_server_common::records::span::{RequestedPlace, RequestedSpan};
use annals_store::{Direction, IndexName};

use super::strict::Strict;

/// The filter window in events, if the client leaves it to the server.
const WINDOW_DEFAULT: u32 = 32;

/// A valid read request.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) source: Source,
    /// The filter of a read of the log, until [`Query::compile_filter`] has moved it into `source`.
    pub(crate) uncompiled: Option<UncompiledFilter>,
    /// The part of the source that is wanted.
    pub(crate) span: RequestedSpan,
    pub(crate) amount: Amount,
    pub(crate) options: ReadOptions,
    /// The spelling of ids in the responses.
    pub(crate) ids: Ids,
    /// At 1 or more, the client understands responses with stream positions.
    pub(crate) compatibility: u32,
    /// Set from the headers, after parsing.
    pub(crate) strict: Option<Strict>,
    /// True if the client accepts [batches](annals_proto::batch). Also set from the headers.
    pub(crate) is_batched: bool,
}

/// A filter with a regular expression. Compiling one can take 10 ms, so parsing a request does not.
#[derive(Debug)]
pub(crate) struct UncompiledFilter {
    subject: Subject,
    expression: Expression,
    checkpoint_every: u64,
}

/// The number of events to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Amount {
    Count {
        direction: Direction,
        count: u64,
    },
    /// All existing and future events, forwards.
    Subscription,
}

impl Query {
    /// Parses a request of a caller with these permissions.
    ///
    /// # Errors
    /// [`Failure::Invalid`] names the first invalid field.
    pub(super) fn parse(request: ReadReq, scope: ReadScope) -> Result<Query, Failure> {
        let options = request.options.ok_or_else(|| missing("options"))?;
        let amount = amount(&options)?;
        let resolve_links = options.resolve_links;
        let ids = ids(options.uuid_option)?;
        let compatibility = options
            .control_option
            .map_or(0, |control| control.compatibility);
        let filter = match options
            .filter_option
            .ok_or_else(|| missing("filter_option"))?
        {
            FilterOption::Filter(filter) => Some(filter),
            FilterOption::NoFilter(_) => None,
        };
        let mut span = RequestedSpan::default();
        let mut uncompiled = None;
        let source = match (
            options
                .stream_option
                .ok_or_else(|| missing("stream_option"))?,
            filter,
        ) {
            (StreamOption::Stream(stream), None) => stream_source(stream, amount, &mut span)?,
            (StreamOption::Stream(_), Some(_)) => {
                return Err(Failure::invalid(
                    "filter_option",
                    "a filter cannot be used when reading a single stream",
                ));
            }
            (StreamOption::All(all), filter) => {
                let selection = selection(filter, amount, &mut uncompiled)?;
                Source::All {
                    start: all_start(all)?,
                    selection,
                }
            }
        };
        Ok(Query {
            source,
            uncompiled,
            span,
            amount,
            options: ReadOptions {
                resolve_links,
                scope,
            },
            ids,
            compatibility,
            strict: None,
            is_batched: false,
        })
    }

    /// Compiles the regular expression of the filter, if there is one, in a turn of the reader's account. The reader must
    /// have the permission for the source.
    ///
    /// # Errors
    /// [`Failure::Invalid`]: the expression is invalid.
    pub(super) async fn compile_filter(&mut self, memory: &ReadMemory) -> Result<(), Failure> {
        let Some(uncompiled) = self.uncompiled.take() else {
            return Ok(());
        };
        let Source::All { selection, .. } = &mut self.source else {
            unreachable!("only a read of the log has a filter");
        };
        *selection = Some(memory.in_turn(|| uncompiled.compile()).await?);
        Ok(())
    }

    /// Returns the position of the log after which a subscription starts, if the request names one.
    pub(super) fn checkpoint(&self) -> Option<Position> {
        if self.amount != Amount::Subscription {
            return None;
        }
        // The revisions of a tag are positions. Those of streams and other indexes are not.
        let is_tag = matches!(self.source, Source::Tag { .. });
        match self.span.after {
            Some(RequestedPlace::Moment(PointInTime::Position(position))) => return Some(position),
            Some(RequestedPlace::Revision(revision)) if is_tag => {
                return Some(Position::new(revision));
            }
            Some(RequestedPlace::Moment(PointInTime::Time(_)) | RequestedPlace::Revision(_))
            | None => {}
        }
        match &self.source {
            Source::All { start, .. }
            | Source::Query { start, .. }
            | Source::Merged { start, .. } => match start {
                Start::At(position) => Some(*position),
                Start::Beginning | Start::End => None,
            },
            Source::Tag { start, .. } => match start {
                Start::At(revision) => Some(Position::new(revision.get())),
                Start::Beginning | Start::End => None,
            },
            Source::Stream { .. } | Source::Loaded { .. } | Source::Index { .. } => None,
        }
    }

    /// Returns the revision of a stream or an index after which a subscription starts, if the request names one.
    pub(super) fn revision_checkpoint(&self) -> Option<u64> {
        if self.amount != Amount::Subscription {
            return None;
        }
        let start = match &self.source {
            Source::Stream { start, .. } | Source::Index { start, .. } => *start,
            Source::Loaded { .. } => Start::Beginning,
            Source::Tag { .. }
            | Source::Query { .. }
            | Source::All { .. }
            | Source::Merged { .. } => return None,
        };
        match (self.span.after, start) {
            (Some(RequestedPlace::Revision(revision)), _) => Some(revision),
            (None, Start::At(revision)) => Some(revision.get()),
            (Some(RequestedPlace::Moment(_)), _) | (None, Start::Beginning | Start::End) => None,
        }
    }
}

impl UncompiledFilter {
    fn compile(self) -> Result<Selection, Failure> {
        let Expression { regex, prefix } = self.expression;
        let filter = Filter::new(self.subject, &regex, prefix)?;
        Ok(Selection {
            by: SelectedBy::Filter(filter),
            checkpoint_every: self.checkpoint_every,
        })
    }
}

fn missing(field: &str) -> Failure {
    Failure::invalid(field, format!("{field} is missing"))
}

fn amount(options: &Options) -> Result<Amount, Failure> {
    let direction = match ReadDirection::try_from(options.read_direction) {
        Ok(ReadDirection::Forwards) => Direction::Forward,
        Ok(ReadDirection::Backwards) => Direction::Backward,
        Err(_) => {
            return Err(Failure::invalid(
                "read_direction",
                "the direction is neither forwards nor backwards",
            ));
        }
    };
    match (
        options
            .count_option
            .as_ref()
            .ok_or_else(|| missing("count_option"))?,
        direction,
    ) {
        (CountOption::Count(count), direction) => Ok(Amount::Count {
            direction,
            count: *count,
        }),
        (CountOption::Subscription(_), Direction::Forward) => Ok(Amount::Subscription),
        (CountOption::Subscription(_), Direction::Backward) => Err(Failure::invalid(
            "read_direction",
            "a subscription cannot read backwards",
        )),
    }
}

fn ids(option: Option<UuidOption>) -> Result<Ids, Failure> {
    Ok(
        match option.ok_or_else(|| missing("uuid_option"))?.content {
            Some(uuid_option::Content::String(_)) => Ids::Text,
            // Unset inside means structured.
            Some(uuid_option::Content::Structured(_)) | None => Ids::Structured,
        },
    )
}

/// Returns the source that a stream name denotes: a stream, an index, or a point-in-time view
/// ([`annals_core::moment`]).
fn stream_source(
    options: StreamOptions,
    amount: Amount,
    span: &mut RequestedSpan,
) -> Result<Source, Failure> {
    let (name, period) = convert::stream_at(options.stream_identifier)?;
    let start = match options
        .revision_option
        .ok_or_else(|| missing("revision_option"))?
    {
        RevisionOption::Start(_) => Start::Beginning,
        RevisionOption::End(_) | RevisionOption::Revision(u64::MAX) => Start::End,
        RevisionOption::Revision(revision) => {
            Start::At(Revision::new(revision).ok_or_else(|| {
                Failure::invalid(
                    "revision",
                    format!("a revision must be below 2^63, not {revision}"),
                )
            })?)
        }
    };
    if let Some(period) = period {
        *span = span_of(period, amount, start)?;
    }
    if period.is_some() && name.as_str() == "$all" {
        let start = match start {
            Start::Beginning => Start::Beginning,
            Start::End => Start::End,
            Start::At(_) => {
                return Err(Failure::invalid(
                    "revision",
                    "a point-in-time read of $all has no revisions: a read starts at the start or \
                     the end, and a subscription starts after the position in the name, as in \
                     $at-4711@$all",
                ));
            }
        };
        return Ok(Source::All {
            start,
            selection: None,
        });
    }
    if let Some(named) = name.as_str().strip_prefix(snapshot::LOAD) {
        let rejected = |why| {
            Err(Failure::invalid(
                "stream_identifier",
                format!("{name}: {why}"),
            ))
        };
        if span.after.is_some() {
            return rejected("a snapshot read must go forwards from the start");
        }
        return match (snapshot::split(named), amount, start) {
            (None, _, _) => {
                rejected("expected $load-<snapshot>@<stream>, as in $load-cart-3@order-1")
            }
            (
                Some((snapshot, stream)),
                Amount::Count {
                    direction: Direction::Forward,
                    ..
                },
                Start::Beginning,
            ) => loaded(snapshot, StreamName::new(stream.to_owned())?),
            (Some(_), _, _) => rejected("a snapshot read must go forwards from the start"),
        };
    }
    Ok(Source::named(name, start))
}

/// Returns the bounds that the period in a stream name sets for a read or a subscription.
fn span_of(
    period: Period,
    amount: Amount,
    start: Start<Revision>,
) -> Result<RequestedSpan, Failure> {
    let mut span = RequestedSpan::default();
    match (amount, period) {
        (Amount::Count { .. }, Period::At(point)) => span.as_of = Some(point),
        (Amount::Count { .. }, Period::Range { after, until }) => {
            span.after = after.map(RequestedPlace::Moment);
            span.until = until.map(RequestedPlace::Moment);
        }
        (Amount::Subscription, period) => {
            let after = convert::subscription_start(period)?;
            // A resumed subscription continues from its own position.
            if start == Start::Beginning {
                span.after = Some(RequestedPlace::Moment(after));
            }
        }
    }
    Ok(span)
}

/// Returns a source that reads a stream from its latest snapshot with this name.
///
/// # Errors
/// [`Failure::Invalid`]: this stream has no snapshots, or none of this name.
pub(crate) fn loaded(snapshot: &str, stream: StreamName) -> Result<Source, Failure> {
    let name = StreamName::new(format!("{}{snapshot}@{stream}", snapshot::PREFIX))?;
    if name.snapshot_of().as_ref() != Some(&stream) {
        return Err(Failure::invalid(
            "snapshot",
            format!(
                "{snapshot:?} is not a valid snapshot name for {stream}: a name cannot contain @, \
                 and system streams have no snapshots"
            ),
        ));
    }
    Ok(Source::Loaded { name, stream })
}

fn all_start(options: AllOptions) -> Result<Start<Position>, Failure> {
    match options.all_option.ok_or_else(|| missing("all_option"))? {
        AllOption::Start(_) => Ok(Start::Beginning),
        AllOption::End(_) => Ok(Start::End),
        AllOption::Position(position) if position.commit_position == u64::MAX => Ok(Start::End),
        AllOption::Position(position)
            if position.commit_position < position.prepare_position
                || position.commit_position >= 1 << 63 =>
        {
            Err(Failure::InvalidPosition)
        }
        AllOption::Position(position) => Ok(Start::At(Position::new(position.commit_position))),
    }
}

/// Returns the selection of a read of the log. A filter with a regular expression goes into `uncompiled` instead.
///
/// # Errors
/// [`Failure::Invalid`] or [`Failure::IndexNotFound`].
pub(crate) fn selection(
    options: Option<FilterOptions>,
    amount: Amount,
    uncompiled: &mut Option<UncompiledFilter>,
) -> Result<Option<Selection>, Failure> {
    let Some(options) = options else {
        return Ok(None);
    };
    let window = match options.window.ok_or_else(|| missing("window"))? {
        Window::Max(max) => max.max(1),
        Window::Count(_) => WINDOW_DEFAULT,
    };
    let multiplier = match (options.checkpoint_interval_multiplier, amount) {
        (0, Amount::Subscription) => {
            return Err(Failure::invalid(
                "checkpointIntervalMultiplier",
                "the checkpoint interval must be at least 1",
            ));
        }
        // .NET sends 0 in counted reads, which have no checkpoints.
        (multiplier, Amount::Subscription | Amount::Count { .. }) => multiplier.max(1),
    };
    let checkpoint_every = u64::from(window) * u64::from(multiplier);

    let (subject, expression) = match options.filter.ok_or_else(|| missing("filter"))? {
        filter_options::Filter::StreamIdentifier(expression) => (Subject::Stream, expression),
        filter_options::Filter::EventType(expression) => (Subject::EventType, expression),
    };
    if subject == Subject::Stream
        && let Some(by) = index_name(&expression)?
    {
        return Ok(Some(Selection {
            by,
            checkpoint_every,
        }));
    }
    let filter = UncompiledFilter {
        subject,
        expression,
        checkpoint_every,
    };
    if filter.expression.regex.is_empty() {
        return filter.compile().map(Some);
    }
    *uncompiled = Some(filter);
    Ok(None)
}

/// Returns the secondary index that an expression names. It does if its single prefix starts with
/// `$idx-`.
fn index_name(expression: &Expression) -> Result<Option<SelectedBy>, Failure> {
    const INDEX: &str = names::INDEX_FILTER;
    if !expression.regex.is_empty()
        || !expression
            .prefix
            .iter()
            .any(|prefix| prefix.starts_with(INDEX))
    {
        return Ok(None);
    }
    let [name] = expression.prefix.as_slice() else {
        return Err(Failure::invalid(
            "prefix",
            "an index cannot be combined with other prefixes",
        ));
    };
    let unknown = || Failure::IndexNotFound(name.clone());
    // Validated as a stream name, because the same index can also be read as a stream.
    let stream =
        |kind: &str, key: &str| StreamName::new(format!("{kind}{key}")).map_err(|_| unknown());
    let known = match &name[INDEX.len()..] {
        "all" => Some(SelectedBy::NotSystem),
        rest if let Some(tag) = rest.strip_prefix("tag-") => {
            Tag::new(tag).ok().map(SelectedBy::Tag)
        }
        rest => match (rest.strip_prefix("ce-"), rest.strip_prefix("et-")) {
            (Some(category), _) => {
                IndexName::parse(&stream(names::CATEGORY, category)?).map(SelectedBy::Index)
            }
            (None, Some(event_type)) => {
                IndexName::parse(&stream(names::EVENT_TYPE, event_type)?).map(SelectedBy::Index)
            }
            (None, None) => None,
        },
    };
    known.map(Some).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use annals_proto::event_store::client::streams::read_req::options::{
        ControlOption, Position as Place, SubscriptionOptions,
    };
    use annals_proto::event_store::client::{Empty, StreamIdentifier};

    use super::*;

    fn stream(revision: Option<RevisionOption>) -> Option<StreamOption> {
        let stream_identifier = Some(StreamIdentifier {
            stream_name: "s".into(),
        });
        Some(StreamOption::Stream(StreamOptions {
            stream_identifier,
            revision_option: revision,
        }))
    }

    fn all(start: AllOption) -> Option<StreamOption> {
        Some(StreamOption::All(AllOptions {
            all_option: Some(start),
        }))
    }

    fn at(commit_position: u64, prepare_position: u64) -> Option<StreamOption> {
        all(AllOption::Position(Place {
            commit_position,
            prepare_position,
        }))
    }

    fn valid() -> Options {
        Options {
            read_direction: 0,
            resolve_links: false,
            uuid_option: Some(UuidOption { content: None }),
            control_option: None,
            stream_option: stream(Some(RevisionOption::Start(Empty {}))),
            count_option: Some(CountOption::Count(1)),
            filter_option: Some(FilterOption::NoFilter(Empty {})),
        }
    }

    fn subscription() -> Option<CountOption> {
        Some(CountOption::Subscription(SubscriptionOptions {}))
    }

    fn parse(options: Options) -> Result<Query, Failure> {
        Query::parse(
            ReadReq {
                options: Some(options),
            },
            ReadScope::ALL,
        )
    }

    fn prefixes(list: &[&str]) -> FilterOptions {
        let expression = Expression {
            regex: String::new(),
            prefix: list.iter().map(|text| (*text).to_owned()).collect(),
        };
        FilterOptions {
            filter: Some(filter_options::Filter::StreamIdentifier(expression)),
            window: Some(Window::Max(10)),
            checkpoint_interval_multiplier: 2,
        }
    }

    fn filtered(
        filter: FilterOptions,
        count_option: Option<CountOption>,
    ) -> Result<Query, Failure> {
        let filter_option = Some(FilterOption::Filter(filter));
        parse(Options {
            filter_option,
            count_option,
            stream_option: all(AllOption::Start(Empty {})),
            ..valid()
        })
    }

    #[test]
    fn every_oneof_is_needed() {
        assert!(Query::parse(ReadReq { options: None }, ReadScope::ALL).is_err());
        assert!(parse(valid()).is_ok());
        let broken = [
            Options {
                uuid_option: None,
                ..valid()
            },
            Options {
                stream_option: None,
                ..valid()
            },
            Options {
                count_option: None,
                ..valid()
            },
            Options {
                filter_option: None,
                ..valid()
            },
            Options {
                stream_option: stream(None),
                ..valid()
            },
            Options {
                stream_option: Some(StreamOption::All(AllOptions { all_option: None })),
                ..valid()
            },
            Options {
                read_direction: 2,
                ..valid()
            },
            Options {
                read_direction: -1,
                ..valid()
            },
        ];
        for options in broken {
            assert!(
                matches!(parse(options.clone()), Err(Failure::Invalid { .. })),
                "{options:?}"
            );
        }
    }

    #[test]
    fn a_subscription_goes_forwards_and_a_stream_has_no_filter() {
        assert!(
            parse(Options {
                count_option: subscription(),
                ..valid()
            })
            .is_ok()
        );
        assert!(
            parse(Options {
                count_option: subscription(),
                read_direction: 1,
                ..valid()
            })
            .is_err()
        );
        let filter_option = Some(FilterOption::Filter(prefixes(&["a"])));
        assert!(
            parse(Options {
                filter_option,
                ..valid()
            })
            .is_err()
        );
    }

    #[test]
    fn the_largest_number_is_the_end() {
        let query = parse(Options {
            stream_option: stream(Some(RevisionOption::Revision(u64::MAX))),
            ..valid()
        });
        assert!(matches!(
            query.expect("valid").source,
            Source::Stream {
                start: Start::End,
                ..
            }
        ));
        let query = parse(Options {
            stream_option: at(u64::MAX, u64::MAX),
            ..valid()
        });
        assert!(matches!(
            query.expect("valid").source,
            Source::All {
                start: Start::End,
                ..
            }
        ));
    }

    #[test]
    fn invalid_revisions_and_positions_are_rejected() {
        for revision in [1 << 63, u64::MAX - 1] {
            let stream_option = stream(Some(RevisionOption::Revision(revision)));
            assert!(
                parse(Options {
                    stream_option,
                    ..valid()
                })
                .is_err(),
                "{revision}"
            );
        }
        for (commit, prepare) in [
            (1, 2),
            (1 << 63, 1 << 63),
            (u64::MAX - 1, u64::MAX - 1),
            (0, u64::MAX),
        ] {
            let rejected = parse(Options {
                stream_option: at(commit, prepare),
                ..valid()
            })
            .expect_err("no place");
            assert_eq!(rejected, Failure::InvalidPosition, "{commit} {prepare}");
        }
        assert!(
            parse(Options {
                stream_option: at(5, 3),
                ..valid()
            })
            .is_ok()
        );
    }

    #[test]
    fn a_filter_needs_a_window_and_a_subscription_an_interval() {
        assert!(filtered(prefixes(&["a"]), subscription()).is_ok());
        assert!(
            filtered(
                FilterOptions {
                    window: None,
                    ..prefixes(&["a"])
                },
                subscription()
            )
            .is_err()
        );
        assert!(
            filtered(
                FilterOptions {
                    filter: None,
                    ..prefixes(&["a"])
                },
                subscription()
            )
            .is_err()
        );
        assert!(filtered(prefixes(&[]), subscription()).is_err());
        let without_interval = FilterOptions {
            checkpoint_interval_multiplier: 0,
            ..prefixes(&["a"])
        };
        assert!(filtered(without_interval.clone(), subscription()).is_err());
        assert!(filtered(without_interval, Some(CountOption::Count(1))).is_ok());
    }

    #[test]
    fn a_checkpoint_comes_every_so_many_windows() {
        let every = |filter| match filtered(filter, subscription()).expect("valid").source {
            Source::All {
                selection: Some(selection),
                ..
            } => selection.checkpoint_every,
            other => panic!("{other:?}"),
        };
        assert_eq!(every(prefixes(&["a"])), 20);
        assert_eq!(
            every(FilterOptions {
                window: Some(Window::Count(Empty {})),
                ..prefixes(&["a"])
            }),
            64
        );
        let largest = FilterOptions {
            window: Some(Window::Max(u32::MAX)),
            checkpoint_interval_multiplier: u32::MAX,
            ..prefixes(&["a"])
        };
        assert_eq!(every(largest), u64::from(u32::MAX) * u64::from(u32::MAX));
    }

    #[test]
    fn a_prefix_can_name_an_index() {
        let by = |list: &[&str]| match filtered(prefixes(list), Some(CountOption::Count(1)))?.source
        {
            Source::All {
                selection: Some(selection),
                ..
            } => Ok(selection.by),
            other => panic!("{other:?}"),
        };
        assert!(matches!(by(&["$idx-all"]), Ok(SelectedBy::NotSystem)));
        assert!(
            matches!(by(&["$idx-ce-a"]), Ok(SelectedBy::Index(IndexName::Category(name))) if name == "a")
        );
        assert!(
            matches!(by(&["$idx-et-T"]), Ok(SelectedBy::Index(IndexName::EventType(name))) if name == "T")
        );
        assert!(matches!(by(&["a"]), Ok(SelectedBy::Filter(_))));
        let long = format!("$idx-ce-{}", "x".repeat(600));
        for unknown in ["$idx-user-a", "$idx-", "$idx-ce-", "$idx-ce-a\nb", &long] {
            assert!(
                matches!(by(&[unknown]), Err(Failure::IndexNotFound(_))),
                "{unknown}"
            );
        }
        assert!(matches!(
            by(&["$idx-all", "a"]),
            Err(Failure::Invalid { .. })
        ));
    }

    #[test]
    fn reads_and_subscriptions_of_a_tag_omit_no_event() {
        for count_option in [Some(CountOption::Count(1)), subscription()] {
            let stream_identifier = Some(StreamIdentifier {
                stream_name: "$tag-a".into(),
            });
            let options = StreamOptions {
                stream_identifier,
                revision_option: Some(RevisionOption::Start(Empty {})),
            };
            let query = parse(Options {
                stream_option: Some(StreamOption::Stream(options)),
                count_option,
                ..valid()
            });
            let source = query.expect("valid").source;
            assert!(matches!(
                source,
                Source::Tag {
                    fails_if_unreadable: true,
                    ..
                }
            ));
        }
    }

    #[test]
    fn a_name_can_be_that_of_an_index() {
        let stream_identifier = Some(StreamIdentifier {
            stream_name: "$ce-order".into(),
        });
        let options = StreamOptions {
            stream_identifier,
            revision_option: Some(RevisionOption::Start(Empty {})),
        };
        let query = parse(Options {
            stream_option: Some(StreamOption::Stream(options)),
            control_option: Some(ControlOption { compatibility: 1 }),
            ..valid()
        });
        let query = query.expect("valid");
        assert!(
            matches!(query.source, Source::Index { index: IndexName::Category(name), .. } if name == "order")
        );
        assert_eq!(query.compatibility, 1);
    }
}
