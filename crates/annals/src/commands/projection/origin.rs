//! Determines whether the states of a projection were computed by its current script alone.
//!
//! An update keeps the states, so the script does not show that, but `$projections-NAME` does. Each
//! of its events is a definition, or restates the live one. The definition of a rebuild is not live at
//! first, so only it is directly followed by the restatement of another definition.

use annals_client::system_streams::names;
use annals_client::{Client, Cursor, Direction, Error, ReadOptions, Source};
use annals_proto::annals::v1::versions_reply::Version;

/// An event of `$projections-NAME`.
struct Entry {
    revision: u64,
    /// The revision of the live definition, unless this is a definition.
    restates: Option<u64>,
    is_deleted: bool,
    has_current_script: bool,
}

/// Returns true if the latest events show that no other script has contributed to the states.
/// A reset leaves no event there, so false means only that one may have.
pub(super) async fn is_only_script(
    client: &Client,
    name: &str,
    current: &Version,
) -> Result<bool, Error> {
    let options = ReadOptions {
        source: Source::Stream {
            name: format!("{}{name}", names::PROJECTION),
            from: Cursor::At(current.revision + 1),
            resolve_links: false,
        },
        direction: Direction::Backwards,
        count: 50,
    };
    let mut entries = Vec::new();
    for event in client.read(options).await?.collect().await? {
        let script: Option<String> = annals_json::field(&event.data, "query");
        let deleted: Option<bool> = annals_json::field(&event.data, "deleted");
        entries.push(Entry {
            revision: event.revision,
            restates: annals_json::field(&event.data, "restates"),
            is_deleted: deleted == Some(true),
            has_current_script: script.as_ref() == Some(&current.script),
        });
    }
    Ok(started_with_script(&entries, current.revision))
}

/// Follows the live definitions back through updates that kept the script, to a creation or a rebuild.
fn started_with_script(entries: &[Entry], mut live: u64) -> bool {
    let at = |revision: u64| entries.iter().find(|entry| entry.revision == revision);
    while at(live).is_some_and(|entry| entry.has_current_script) {
        let restated = at(live + 1).and_then(|next| next.restates);
        let is_rebuild = restated.is_some_and(|revision| revision != live);
        if is_rebuild || live == 0 {
            return true;
        }
        let Some(previous) = at(live - 1) else {
            return false;
        };
        if previous.is_deleted {
            return true;
        }
        live = previous.restates.unwrap_or(previous.revision);
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_creation_or_a_rebuild_starts_the_states() {
        // `n` and `o` define the new and the old script. A digit restates that revision, and `x` deletes.
        for (history, live, expected) in [
            ("n", 0, true),
            ("n00n", 3, true),
            ("on01", 1, true),
            ("on01n", 4, true),
            ("o0xn", 3, true),
            ("on", 1, false),
            ("on1", 1, false),
            ("onn", 2, false),
            ("no01n", 4, false),
            ("on0n", 3, false),
        ] {
            let entry = |(symbol, revision): (char, u64)| Entry {
                revision,
                restates: symbol.to_digit(10).map(u64::from),
                is_deleted: symbol == 'x',
                has_current_script: symbol == 'n',
            };
            let entries: Vec<Entry> = history.chars().zip(0_u64..).map(entry).collect();
            assert_eq!(started_with_script(&entries, live), expected, "{history}");
        }
    }
}
