//! Messages for a name or a pattern that matches nothing.
//!
//! They go to standard error in every output format, and do not change the exit code: an empty result
//! is valid, but a misspelt name must not look like one.

use std::time::Duration;

use annals_client::scan::{self, ScanQuery};
use annals_client::system_streams::{NamePattern, StreamKind, TABLE, kind_of, names};
use annals_client::{Client, Direction, Error, EventQuery, Item, Query, QueryItem};

use crate::layers::distance;

/// After [`names::GROUP`], the name of the stream whose ACL lists the consumers of groups without their own list.
const DEFAULT_CONSUMERS: &str = "default-consumers";

/// The last parts of the names of a consumer group's streams.
const GROUP_SUFFIXES: [&str; 3] = ["checkpoint", "parked", "consumers"];

/// The longest time for which a check delays its command. A filter may have to search the whole log.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports an empty result. `what` is a plural, such as `events`.
pub(super) fn report(what: &str) {
    eprintln!("no {what} found");
}

/// Warns if a command that also applies to future streams names one that does not exist yet.
pub(super) async fn check_stream(client: &Client, name: &str) {
    check_system_name(name);
    if kind_of(name) == Some(StreamKind::Index) {
        let query = Query {
            stream: Some(name.to_owned()),
            ..Query::default()
        };
        check_events(client, &format!("the index {name:?}"), query).await;
    } else if let Some(names) = first_stream(client, name).await
        && !names.iter().any(|found| found == name)
    {
        eprintln!("warning: there is no stream {name:?} yet, or you may not read it");
    }
}

/// Warns if a name starts with `$`, but is not that of a system stream.
pub(super) fn check_system_name(name: &str) {
    let name = name.strip_prefix("$$").unwrap_or(name);
    if is_unknown_system_name(name) {
        let hint = closest_system_name(name)
            .map(|known| format!("; did you mean {known:?}?"))
            .unwrap_or_default();
        eprintln!("warning: {name:?} is not one of the system streams of Annals{hint}");
    }
}

fn is_unknown_system_name(name: &str) -> bool {
    // The row of consumer groups covers the whole prefix, of which only a few forms have a meaning.
    if let Some(rest) = name.strip_prefix(names::GROUP)
        && rest != DEFAULT_CONSUMERS
    {
        return !rest.rsplit_once('-').is_some_and(|(group, suffix)| {
            group.contains("::") && GROUP_SUFFIXES.contains(&suffix)
        });
    }
    kind_of(name) == Some(StreamKind::Unlisted)
}

/// Returns the system stream with the most similar name, unless more than a third of that name differs.
fn closest_system_name(name: &str) -> Option<String> {
    // Try every exact name, and the given one with each prefix and each suffix.
    let mut candidates = vec![[names::GROUP, DEFAULT_CONSUMERS].concat()];
    for row in TABLE {
        match (row.pattern, name.split_once('-')) {
            (NamePattern::Exact(exact), _) => candidates.push(exact.to_owned()),
            (NamePattern::Prefix(prefix), Some((_, rest))) => {
                candidates.push(format!("{prefix}{rest}"))
            }
            (NamePattern::Prefix(_), None) => {}
        }
    }
    if let Some((group, _)) = name.rsplit_once('-') {
        candidates.extend(GROUP_SUFFIXES.map(|suffix| format!("{group}-{suffix}")));
    }

    let lowercase = name.to_lowercase();
    let edits = |known: &str| distance(&known.to_lowercase(), &lowercase);
    candidates.retain(|known| !is_unknown_system_name(known) && edits(known) * 3 <= known.len());
    candidates.into_iter().min_by_key(|known| edits(known))
}

/// Warns as [`check_stream`] does, for a prefix of stream names.
pub(super) async fn check_prefix(client: &Client, prefix: &str) {
    if let Some(names) = first_stream(client, prefix).await
        && names.is_empty()
    {
        eprintln!("warning: no stream that you may read starts with {prefix:?} yet");
    }
}

/// Warns if a query has no events so far. `what` describes it.
pub(super) async fn check_events(client: &Client, what: &str, query: Query) {
    let query = Query {
        direction: Direction::Backwards,
        limit: Some(1),
        ..query
    };
    match tokio::time::timeout(CHECK_TIMEOUT, stream_of_first(client, &query)).await {
        Ok(Ok(None) | Err(Error::StreamNotFound(_))) => {
            eprintln!("warning: no event that you may read matches {what} yet");
        }
        Ok(Ok(Some(_)) | Err(_)) => {}
        Err(_) => eprintln!("warning: a short search has found no event that matches {what}"),
    }
}

/// Warns as [`check_events`] does, for each type of each item, so that one match does not hide the rest.
pub(super) async fn check_matching(client: &Client, matching: &EventQuery) {
    for item in &matching.items {
        let mut alternatives: Vec<&[String]> = item.types.chunks(1).collect();
        if alternatives.is_empty() {
            alternatives.push(&[]);
        }
        for types in alternatives {
            let mut parts: Vec<String> = types
                .iter()
                .map(|name| format!("the type {name:?}"))
                .collect();
            parts.extend(item.tags.iter().map(|tag| format!("the tag {tag:?}")));
            let items = vec![QueryItem {
                types: types.to_vec(),
                tags: item.tags.clone(),
            }];
            let query = Query {
                matching: Some(EventQuery { items }),
                skip_unreadable: true,
                ..Query::default()
            };
            check_events(client, &parts.join(" and "), query).await;
        }
    }
}

/// Warns about each value of a repeated flag that has added nothing to a scan. `list` returns the flag's values.
pub(super) async fn check_alternatives(
    client: &Client,
    query: &ScanQuery,
    flag: &str,
    list: fn(&mut ScanQuery) -> &mut Vec<String>,
) {
    let mut narrowed = query.clone();
    narrowed.limit = Some(1);
    let values = std::mem::take(list(&mut narrowed));
    if values.len() < 2 {
        return;
    }
    for value in values {
        *list(&mut narrowed) = vec![value.clone()];
        if matches!(has_row(client, &narrowed).await, Ok(false)) {
            report_value(flag, &value);
        }
    }
}

/// Warns if a read that asks for a snapshot does not start with one.
pub(super) async fn check_snapshot(client: &Client, query: &Query) {
    let Some(name) = &query.snapshot else {
        return;
    };
    let query = Query {
        limit: Some(1),
        resolve_links: false,
        ..query.clone()
    };
    if let Ok(Some(stream)) = stream_of_first(client, &query).await
        && kind_of(&stream) != Some(StreamKind::Snapshot)
    {
        eprintln!("warning: the stream has no usable snapshot {name:?}");
    }
}

/// Reports a value of a repeated flag that has matched nothing, although others have.
pub(super) fn report_value(flag: &str, value: &str) {
    eprintln!("warning: no events found for {flag} {value:?}");
}

/// Returns the stream of the first event of a query, if it has one.
async fn stream_of_first(client: &Client, query: &Query) -> Result<Option<String>, Error> {
    let mut reading = client.events().read(query).await?;
    while let Some(item) = reading.next().await? {
        if let Item::Event(resolved) = item {
            return Ok(resolved.original().map(|event| event.stream.clone()));
        }
    }
    Ok(None)
}

async fn has_row(client: &Client, query: &ScanQuery) -> Result<bool, Error> {
    let mut scanning = client.events().scan(query).await?;
    while let Some(page) = scanning.next().await? {
        if !scan::events(&page)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns at most one name that starts with the prefix. `None` if the server cannot list them.
async fn first_stream(client: &Client, prefix: &str) -> Option<Vec<String>> {
    // `$all` and the indexes are in no listing.
    if prefix.starts_with('$') {
        return None;
    }
    let cluster = client.cluster();
    let listing = cluster.list_streams(prefix, "", 1, false);
    let listed = tokio::time::timeout(CHECK_TIMEOUT, listing)
        .await
        .ok()?
        .ok()?;
    Some(listed.into_iter().map(|stream| stream.name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_system_stream_is_unknown_and_has_a_suggestion() {
        for (misspelt, meant) in [
            ("$setting", "$settings"),
            ("$ALL", "$all"),
            ("$CE-Order", "$ce-Order"),
            (
                "$persistentsubscription-default-consumer",
                "$persistentsubscription-default-consumers",
            ),
            (
                "$persistentsubscription-a::g-parket",
                "$persistentsubscription-a::g-parked",
            ),
        ] {
            assert!(is_unknown_system_name(misspelt), "{misspelt}");
            assert!(!is_unknown_system_name(meant), "{meant}");
            assert_eq!(closest_system_name(misspelt).as_deref(), Some(meant));
        }
        assert!(!is_unknown_system_name("setting"));
        assert_eq!(closest_system_name("$mine"), None);
    }
}
