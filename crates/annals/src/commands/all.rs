//! `annals log read` and `annals log tail`: the events of all streams.

use annals_client::scan::{self, ScanQuery};
use annals_client::{
    Client, Cursor, Direction, EventQuery, Filter, Place, Query, ReadOptions, Resolved, Source,
};

use crate::Connection;
use crate::commands::{cursor, follow, no_match, print_query, print_read, subscription_cursor};
use crate::event_query;
use crate::events::{Events, LocalFilter, Numbering};
use crate::failure::Failure;
use crate::when::{self, TimeRange};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Print the events of all streams.
    #[command(after_help = "\
By default this reads $all, which requires that permission and includes the events of deleted
streams. With --stream, --category, --type, --tag, --correlation or --query it uses the indexes
instead, and prints only events that you could read in their streams now, outside of system
streams.

Examples:
  annals log read --category order --type OrderPaid --since 2024-01 --until 2024-01 -o csv
  annals log read --tag course:c1 --type StudentEnrolled
  annals log read --backwards --limit 10
  annals log read --since 2h --filter-type '^Order'
  annals log read --filter-stream orders- -o json")]
    Read {
        #[command(flatten)]
        selection: EventFilter,
        #[command(flatten)]
        names: IndexedNames,
        /// Print only events that match any item of this query:
        /// {"items": [{"types": […], "tags": […]}, …]}.
        #[arg(long, value_name = "JSON", value_parser = event_query::parse,
              conflicts_with_all = ["IndexedNames", "filter_type", "resolve_links", "from"])]
        query: Option<EventQuery>,
        /// First event to print: start, end, or a position.
        #[arg(long, value_parser = cursor, conflicts_with_all = ["at", "since", "until"])]
        from: Option<Cursor>,
        #[command(flatten)]
        range: TimeRange,
        /// Print the latest events first.
        #[arg(long)]
        backwards: bool,
        /// Print at most this many events.
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
    },
    /// Print the events of all streams as they arrive.
    #[command(after_help = "\
By default this reads $all. With --type, --tag or --query it uses the indexes instead, and prints
only events that you could read in their streams, outside of system streams.

Examples:
  annals log tail
  annals log tail --tag course:c1 --type StudentEnrolled
  annals log tail --from start --filter-type '^Order' -o json")]
    Tail {
        #[command(flatten)]
        selection: EventFilter,
        #[command(flatten)]
        matching: Matching,
        /// First event to print: start, end, or a position.
        #[arg(long, value_parser = cursor, default_value = "end")]
        from: Cursor,
        /// Start after this point in time: a position, a day in UTC, a timestamp with a time zone,
        /// or an age such as 2h.
        #[arg(long, value_name = "WHEN", value_parser = when::since, conflicts_with = "from")]
        since: Option<Place>,
        /// Stop after this many events.
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
    },
}

/// Flags that select events of `$all`.
#[derive(clap::Args)]
pub(crate) struct EventFilter {
    /// Print only events whose type matches this regular expression.
    #[arg(long, value_name = "REGEX")]
    filter_type: Option<String>,

    /// Print only events of streams whose names start with this prefix. May be repeated.
    #[arg(long, value_name = "PREFIX")]
    filter_stream: Vec<String>,

    /// Resolve links to the events they point to.
    #[arg(long)]
    resolve_links: bool,
}

/// Flags that select events with a query.
#[derive(clap::Args)]
#[group(multiple = true, conflicts_with_all = ["filter_type", "resolve_links"])]
pub(crate) struct Matching {
    /// Print only events of this type. May be repeated.
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,

    /// Print only events with this tag. If it is repeated, an event must have all of the tags.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,

    /// Print only events that match any item of this query:
    /// {"items": [{"types": […], "tags": […]}, …]}.
    #[arg(long, value_name = "JSON", value_parser = event_query::parse, conflicts_with_all = ["types", "tags"])]
    query: Option<EventQuery>,
}

/// Flags that select events with a scan. An event must match one value of each flag, and every tag.
#[derive(clap::Args)]
#[group(multiple = true, conflicts_with_all = ["filter_type", "resolve_links", "from"])]
pub(crate) struct IndexedNames {
    /// Print only events of this stream. May be repeated.
    #[arg(long = "stream", value_name = "NAME")]
    streams: Vec<String>,

    /// Print only events of this category, by default of streams named NAME-…. May be repeated.
    #[arg(long = "category", value_name = "NAME")]
    categories: Vec<String>,

    /// Print only events of this type. May be repeated.
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,

    /// Print only events with this tag. If it is repeated, an event must have all of the tags.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,

    /// Print only events with this correlation id. May be repeated.
    #[arg(long = "correlation", value_name = "ID")]
    correlations: Vec<String>,

    /// Print only events that this account has written. May be repeated. Authors have no index, so
    /// add another flag or a time range on a large log.
    #[arg(long, value_name = "LOGIN")]
    created_by: Vec<String>,
}

impl IndexedNames {
    fn is_empty(&self) -> bool {
        let lists = [
            &self.streams,
            &self.categories,
            &self.types,
            &self.tags,
            &self.correlations,
            &self.created_by,
        ];
        lists.iter().all(|list| list.is_empty())
    }
}

impl EventFilter {
    /// Returns the one filter that the server applies to a read of `$all`.
    fn server_filter(&self) -> Option<Filter> {
        match &self.filter_type {
            Some(regex) => Some(Filter::TypeRegex(regex.clone())),
            None if self.filter_stream.is_empty() => None,
            None => Some(Filter::StreamPrefix(self.filter_stream.clone())),
        }
    }

    /// Returns the filter for the stream prefixes, which the server may not have applied.
    fn local_filter(&self) -> LocalFilter {
        LocalFilter {
            stream_prefixes: self.filter_stream.clone(),
            ..LocalFilter::default()
        }
    }

    fn source(&self, from: Cursor) -> Source {
        Source::All {
            from,
            filter: self.server_filter(),
            resolve_links: self.resolve_links,
        }
    }

    fn query(&self, base: Query) -> Query {
        Query {
            resolve_links: self.resolve_links,
            filter: self.server_filter(),
            ..base
        }
    }
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?;
    let events = Events::new(connection.output, Numbering::Position);
    match command {
        Command::Read {
            selection,
            names,
            query: matching,
            from,
            range,
            backwards,
            limit,
        } => {
            let events = events.only(selection.local_filter(), limit);
            let (direction, default) = if backwards {
                (Direction::Backwards, Cursor::End)
            } else {
                (Direction::Forwards, Cursor::Start)
            };
            if !names.is_empty() {
                return print_scan(&client, names, range, direction, events).await;
            }
            if matching.is_some() {
                let query = Query {
                    matching,
                    direction,
                    limit: events.read_limit(),
                    ..range.query()
                };
                return print_query(&client, &query, events).await.map(|_| ());
            }
            if !range.is_everything() {
                let query = selection.query(Query {
                    direction,
                    limit: events.read_limit(),
                    ..range.query()
                });
                return print_query(&client, &query, events).await.map(|_| ());
            }
            let from = match from.unwrap_or(default) {
                // Backwards, the protocol excludes the position, but `--from` is always inclusive.
                Cursor::At(position) if backwards => Cursor::At(position + 1),
                from => from,
            };
            let options = ReadOptions {
                source: selection.source(from),
                direction,
                count: events.read_limit().unwrap_or(u64::MAX),
            };
            print_read(&client, options, events).await
        }
        Command::Tail {
            selection,
            matching,
            from,
            since,
            limit,
        } => {
            let from = subscription_cursor(from);
            // `--type` selects from what the caller may read, as it does for `log read`. A subscription
            // cannot warn about an unreadable event with a tag, so it fails, like one to `$tag-X`.
            let skip_unreadable = matching.query.is_none() && matching.tags.is_empty();
            let flags = event_query::of_flags(matching.types, matching.tags);
            let matching = matching.query.or(flags);
            let subscription = match (matching.clone(), since) {
                (matching @ Some(_), since) => {
                    let query = Query {
                        matching,
                        skip_unreadable,
                        after: start_of_tail(&client, from, since).await?,
                        ..Query::default()
                    };
                    client.events().watch(query).await?
                }
                (None, None) => client.subscribe(selection.source(from)).await?,
                (None, after) => {
                    let query = selection.query(Query {
                        after,
                        ..Query::default()
                    });
                    client.events().watch(query).await?
                }
            };

            // The unread events of the subscription can block its connection.
            let checker = client.with_own_connection();
            if let Some(matching) = &matching {
                no_match::check_matching(&checker, matching).await;
            }
            if selection.filter_type.is_some() {
                let query = selection.query(Query::default());
                no_match::check_events(&checker, "--filter-type", query).await;
            }
            for prefix in &selection.filter_stream {
                no_match::check_prefix(&checker, prefix).await;
            }
            follow(subscription, events.only(selection.local_filter(), limit)).await
        }
    }
}

/// Returns the place after which a subscription to a query starts. `None` is the start of the log.
async fn start_of_tail(
    client: &Client,
    from: Cursor,
    since: Option<Place>,
) -> Result<Option<Place>, Failure> {
    if since.is_some() {
        return Ok(since);
    }
    let position = match from {
        Cursor::Start => return Ok(None),
        Cursor::At(position) => position,
        Cursor::End => client.events().end().await?,
    };
    Ok(Some(Place::Position(position)))
}

/// Prints the events with these names. If the node fails, the scan resumes on another one.
async fn print_scan(
    client: &Client,
    names: IndexedNames,
    range: TimeRange,
    direction: Direction,
    mut events: Events,
) -> Result<(), Failure> {
    if let Some(name) = names.streams.iter().find(|name| name.starts_with('$')) {
        return Err(Failure::usage(format!(
            "{name} is a system stream or an index; read it with: annals stream read"
        )));
    }
    let query = ScanQuery {
        streams: names.streams,
        categories: names.categories,
        types: names.types,
        tags: names.tags,
        correlations: names.correlations,
        created_by: names.created_by,
        after: range.since,
        until: range.until,
        as_of: range.at,
        direction,
        limit: events.read_limit(),
        ..ScanQuery::default()
    };
    let mut scanning = client.events().scan(&query).await?;
    events.ensure_csv_header()?;
    let mut has_warned = false;
    while let Some(page) = scanning.next().await? {
        if page.omits_unreadable && !has_warned {
            eprintln!("warning: {}", scan::OMITS_UNREADABLE);
            has_warned = true;
        }
        for event in scan::events(&page)? {
            events.print(&Resolved {
                event: Some(event),
                link: None,
            })?;
            if events.is_full() {
                return Ok(());
            }
        }
    }
    super::report_unmatched(&events);
    if events.printed() > 0 {
        no_match::check_alternatives(client, &query, "--stream", |scan| &mut scan.streams).await;
        no_match::check_alternatives(client, &query, "--category", |scan| &mut scan.categories)
            .await;
        no_match::check_alternatives(client, &query, "--type", |scan| &mut scan.types).await;
        no_match::check_alternatives(client, &query, "--correlation", |scan| {
            &mut scan.correlations
        })
        .await;
        no_match::check_alternatives(client, &query, "--created-by", |scan| &mut scan.created_by)
            .await;
    }
    Ok(())
}
