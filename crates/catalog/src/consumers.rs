//! The consumer groups, projections and connectors that a caller may see, and the events that they select.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use annals_client::system_streams::names;
use annals_client::{Client, Error, Kind, Lifetimes};
use futures::{StreamExt as _, stream};

/// The number of projections that are described at once.
const CONCURRENT_REQUESTS: usize = 8;

/// A reader of events that the cluster knows of. It has no record of subscriptions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Consumer {
    /// What it is.
    pub kind: ConsumerKind,
    /// The name of the group, the projection or the connector.
    pub name: String,
    /// The stream or the index of a group, which is a part of its identity. Empty for the others.
    pub source: String,
    /// Shared, because each event type has a copy of its consumers, and a script can name thousands of types.
    selections: Arc<[Selection]>,
}

/// The kinds of consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConsumerKind {
    /// A consumer group. The filter of one on `$all` is unknown, so it counts for every type.
    Group,
    /// A projection.
    Projection,
    /// A sink connector, once a worker has loaded it.
    Connector,
}

/// The events of some streams that have one of some types.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Selection {
    /// Streams, indexes such as `$ce-order`, or `$all`.
    sources: Vec<String>,
    /// The prefixes of further streams.
    prefixes: Vec<String>,
    /// `None` for all types.
    types: Option<Vec<String>>,
}

impl ConsumerKind {
    /// Returns the name in lower case, as the command line has it.
    pub fn as_str(self) -> &'static str {
        match self {
            ConsumerKind::Group => "group",
            ConsumerKind::Projection => "projection",
            ConsumerKind::Connector => "connector",
        }
    }
}

impl fmt::Display for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.as_str(), self.name)?;
        if !self.source.is_empty() {
            write!(f, " on {}", self.source)?;
        }
        Ok(())
    }
}

impl Consumer {
    /// True if it selects events of a type that were found in these categories and streams.
    pub(crate) fn selects(
        &self,
        event_type: &str,
        categories: &BTreeSet<String>,
        streams: &BTreeSet<String>,
    ) -> bool {
        let has_source = |source: &String| {
            if let Some(category) = source.strip_prefix(names::CATEGORY) {
                categories.contains(category)
            } else if let Some(indexed_type) = source.strip_prefix(names::EVENT_TYPE) {
                indexed_type == event_type
            } else {
                source == names::ALL || streams.contains(source)
            }
        };
        let has_prefix = |prefix: &String| {
            let mut later = streams.range::<String, _>((Bound::Included(prefix), Bound::Unbounded));
            later
                .next()
                .is_some_and(|stream| stream.starts_with(prefix))
        };
        self.selections.iter().any(|selection| {
            let types = selection.types.as_ref();
            let has_type = types.is_none_or(|types| types.iter().any(|name| name == event_type));
            has_type
                && (selection.sources.iter().any(has_source)
                    || selection.prefixes.iter().any(has_prefix))
        })
    }
}

pub(crate) async fn list(client: &Client, with_connectors: bool) -> Result<Vec<Consumer>, Error> {
    let mut consumers = groups(client).await?;
    consumers.extend(projections(client).await?);
    if with_connectors {
        consumers.extend(connectors(client).await?);
    }
    consumers.sort();
    Ok(consumers)
}

/// Returns nothing for an object that the caller may not see, or that was deleted meanwhile.
fn unless_hidden<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(Error::AccessDenied(_)) => Ok(T::default()),
        Err(error) if error.kind() == Kind::NotFound => Ok(T::default()),
        result => result,
    }
}

async fn groups(client: &Client) -> Result<Vec<Consumer>, Error> {
    let groups = unless_hidden(client.groups().list(None).await)?;
    let consumers = groups.into_iter().map(|group| Consumer {
        kind: ConsumerKind::Group,
        name: group.group_name,
        selections: Arc::new([Selection {
            sources: vec![group.event_source.clone()],
            prefixes: Vec::new(),
            types: None,
        }]),
        source: group.event_source,
    });
    Ok(consumers.collect())
}

async fn projections(client: &Client) -> Result<Vec<Consumer>, Error> {
    let mut listed = unless_hidden(client.projections().list(Lifetimes::Continuous).await)?;
    // The built-in ones stand for the indexes.
    listed.retain(|projection| !projection.name.starts_with('$'));
    let requests = listed.into_iter().map(|projection| async move {
        let described = client.projections().describe(&projection.name).await;
        (projection.name, described)
    });

    let mut consumers = Vec::new();
    let mut replies = stream::iter(requests).buffered(CONCURRENT_REQUESTS);
    while let Some((name, described)) = replies.next().await {
        let Some(selected) = unless_hidden(described)?.selection else {
            continue;
        };
        let mut sources = selected.streams;
        for category in selected.categories {
            sources.push(format!("{}{category}", names::CATEGORY));
        }
        if selected.all {
            sources.push(names::ALL.to_owned());
        }
        let selection = Selection {
            sources,
            prefixes: Vec::new(),
            types: if selected.all_types {
                None
            } else {
                Some(selected.types)
            },
        };
        consumers.push(Consumer {
            kind: ConsumerKind::Projection,
            name,
            source: String::new(),
            selections: Arc::new([selection]),
        });
    }
    Ok(consumers)
}

async fn connectors(client: &Client) -> Result<Vec<Consumer>, Error> {
    let mut consumers = Vec::new();
    for mut connector in unless_hidden(client.connectors().list().await)? {
        if connector.entry.is_source {
            continue;
        }
        let Some(target) = connector.report.history.systems.pop() else {
            continue;
        };
        let mut selections = Vec::new();
        for selected in target.selections {
            let mut sources = Vec::from_iter(selected.stream);
            if sources.is_empty() && selected.prefixes.is_empty() {
                sources.push(names::ALL.to_owned());
            }
            selections.push(Selection {
                sources,
                prefixes: selected.prefixes,
                types: if selected.types.is_empty() {
                    None
                } else {
                    Some(selected.types)
                },
            });
        }
        consumers.push(Consumer {
            kind: ConsumerKind::Connector,
            name: connector.name,
            source: String::new(),
            selections: selections.into(),
        });
    }
    Ok(consumers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_selects_by_source_or_prefix_and_by_type() {
        let strings = |names: &[&str]| {
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<Vec<_>>()
        };
        let categories = BTreeSet::from_iter(strings(&["order"]));
        let streams = BTreeSet::from_iter(strings(&["order-1", "order-2"]));
        let selects = |sources: &[&str], prefixes: &[&str], types: Option<&[&str]>| {
            let consumer = Consumer {
                kind: ConsumerKind::Group,
                name: String::new(),
                source: String::new(),
                selections: Arc::new([Selection {
                    sources: strings(sources),
                    prefixes: strings(prefixes),
                    types: types.map(strings),
                }]),
            };
            consumer.selects("Placed", &categories, &streams)
        };
        for source in ["$all", "$ce-order", "$et-Placed", "order-2"] {
            assert!(selects(&[source], &[], None), "{source}");
            assert!(
                selects(&[source], &[], Some(&["Paid", "Placed"])),
                "{source}"
            );
            assert!(!selects(&[source], &[], Some(&["Paid"])), "{source}");
        }
        assert!(!selects(
            &["$ce-cart", "$et-Paid", "order-3"],
            &["order-3", "cart-"],
            None
        ));
        assert!(selects(&[], &["order-"], None));
    }
}
