//! Warnings about events that a dry run cannot fold because they no longer exist.

use std::collections::HashMap;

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
