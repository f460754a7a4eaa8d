//! Warnings about events that a dry run cannot fold because they no longer exist.

use std::collections::HashMap;

use annals_client::{Client, Error, Item, Place, Query};

use crate::commands::{warn_if_scavenged, warn_incomplete_states};

/// Warns if the streams and indexes that a script reads are missing events. An empty `lists` means
/// the whole log. Only Annals servers support the check, so errors are ignored.
///
/// Each list is read up to `limit` entries, like the events of the dry run itself.
pub(super) async fn warn_for_server(client: &Client, lists: Vec<String>, limit: usize) {
    let mut sources: Vec<Option<String>> = lists.into_iter().map(Some).collect();
    if sources.is_empty() {
        sources.push(None);
    }
    for stream in sources {
        if warn_for_list(client, stream, limit).await.unwrap_or(false) {
            return;
        }
    }
}

/// Returns true if it warned about an event that is certainly missing.
async fn warn_for_list(
    client: &Client,
    stream: Option<String>,
    limit: usize,
) -> Result<bool, Error> {
    // The log has no links to follow, and shows everything that was not scavenged.
    let limit = if stream.is_some() { limit as u64 } else { 0 };
    // Only a read with a bound gets the headers about missing events.
    let after = Some(Place::Position(0));
    let query = Query {
        stream,
        after,
        limit: Some(limit),
        resolve_links: true,
        ..Query::default()
    };
    let mut reading = match client.events().read(&query).await {
        Err(Error::StreamDeleted(stream)) => {
            eprintln!("warning: the history is incomplete: the stream {stream} was deleted");
            return Ok(true);
        }
        reading => reading?,
    };
    if let Some(first) = reading.caveats().first_missing {
        warn_incomplete_states(first);
        return Ok(true);
    }
    while let Some(item) = reading.next().await? {
        // A link to a later event is skipped, like one without a target.
        if let Item::Event(resolved) = item
            && let Some(link) = &resolved.link
            && resolved
                .event
                .as_ref()
                .is_none_or(|target| target.position > link.position)
        {
            warn_incomplete_states(link.position);
            return Ok(true);
        }
    }
    warn_if_scavenged(&query, &reading);
    Ok(false)
}

/// Warns if the revisions in a file skip events of a stream that the script reads.
pub(super) fn warn_for_file(text: &str, is_read: impl Fn(&str) -> bool) {
    #[derive(serde::Deserialize)]
    struct Line {
        stream: String,
        revision: Option<u64>,
        position: Option<u64>,
        link: Option<Link>,
    }
    #[derive(serde::Deserialize)]
    struct Link {
        position: Option<u64>,
    }
    let mut lengths: HashMap<String, u64> = HashMap::new();
    for Line {
        stream,
        revision,
        position,
        link,
    } in text
        .lines()
        .filter_map(|line| annals_json::from_str(line).ok())
    {
        // The targets of links come in any order.
        if link.is_some_and(|link| link.position != position) {
            continue;
        }
        let next = lengths.get(&stream).copied().unwrap_or(0);
        let revision = revision.unwrap_or(next);
        let is_gap = revision > next && revision != annals_backup::history::TOMBSTONE;
        if is_gap && !stream.starts_with('$') && is_read(&stream) {
            eprintln!(
                "warning: the history is incomplete: the file is missing revision {next} of the stream {stream}"
            );
            return;
        }
        lengths.insert(stream, revision.saturating_add(1));
    }
}
