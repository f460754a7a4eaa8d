//! Suggests a schedule for scavenges, if applications hide events and nothing reclaims them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_client::system_streams::names;
use annals_client::{
    Client, Cursor, Direction, Error, ErrorCode, Item, ReadOptions, Recorded, Source,
};
use annals_proto::annals::v1::ScavengeReply;

use super::{Check, Finding};

/// The number of the latest changes of metadata, and of deletions, that are examined.
const EXAMINED_MAX: u64 = 200;

/// A more recent scavenge suggests that the operator has a timer. The alert `AnnalsScavengeOverdue` has
/// the same limit.
const AGE_MAX: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// The keys of a stream's metadata that hide events.
const RETENTION_KEYS: [&str; 3] = ["$maxAge", "$maxCount", "$tb"];

/// The event type under which the deletions of streams are indexed.
const DELETIONS: &str = "$deleted";

pub(super) const SCAVENGES: Check = Check {
    name: "scavenge",
    code: ErrorCode::DoctorDiskSpace,
};

/// Returns a warning if a schedule is missing. Only the streams that the caller may read count.
pub(super) async fn check(client: &Client) -> Result<Option<Finding>, Error> {
    let last = client.cluster().scavenge_status().await?;
    if is_regular(&last, SystemTime::now()) {
        return Ok(None);
    }
    let metadata = latest(client, "$metadata", true).await?;
    let deletions = latest(client, DELETIONS, false).await?;
    let has_retention = metadata
        .iter()
        .any(|event| hides_events(&event.stream, &event.data));
    if !has_retention
        && !deletions
            .iter()
            .any(|link| leads_to_application(&link.data))
    {
        return Ok(None);
    }
    Ok(Some(Finding::warn(
        SCAVENGES,
        "streams are deleted or have a retention, but no scavenge is scheduled to reclaim their space",
        "set scavenge_schedule on all nodes, for example to \"daily 03:00\"",
    )))
}

fn is_regular(last: &ScavengeReply, now: SystemTime) -> bool {
    // A tick is 100 ns.
    let started = UNIX_EPOCH + Duration::from_micros(last.started / 10);
    last.is_scheduled || started + AGE_MAX > now
}

/// True if this is the metadata of an application's stream, and has a retention.
fn hides_events(metastream: &str, metadata: &[u8]) -> bool {
    let Ok(keys) = annals_json::object(metadata) else {
        return false;
    };
    !metastream.starts_with("$$$") && RETENTION_KEYS.iter().any(|key| keys.contains_key(*key))
}

/// True if a link of the form `REVISION@STREAM` leads to an application's stream.
fn leads_to_application(link: &[u8]) -> bool {
    let link = String::from_utf8_lossy(link);
    link.split_once('@')
        .is_some_and(|(_, stream)| !stream.starts_with('$'))
}

/// Returns the latest entries of the index of an event type.
async fn latest(
    client: &Client,
    event_type: &str,
    resolve_links: bool,
) -> Result<Vec<Recorded>, Error> {
    let options = ReadOptions {
        source: Source::Stream {
            name: format!("{}{event_type}", names::EVENT_TYPE),
            from: Cursor::End,
            resolve_links,
        },
        direction: Direction::Backwards,
        count: EXAMINED_MAX,
    };
    let mut events = Vec::new();
    let read = async {
        let mut reading = client.read(options).await?;
        while let Some(item) = reading.next().await? {
            if let Item::Event(resolved) = item {
                events.extend(resolved.event);
            }
        }
        Ok::<(), Error>(())
    };

    // The index may not exist.
    match read.await {
        Ok(()) | Err(Error::StreamNotFound(_)) => Ok(events),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_or_a_recent_scavenge_is_enough() {
        let now = UNIX_EPOCH + AGE_MAX * 2;
        let last = |is_scheduled, started: Duration| ScavengeReply {
            is_scheduled,
            started: started.as_secs() * 10_000_000,
            ..ScavengeReply::default()
        };
        assert!(!is_regular(&last(false, Duration::ZERO), now));
        assert!(!is_regular(&last(false, AGE_MAX), now));
        assert!(is_regular(&last(false, AGE_MAX * 2), now));
        assert!(is_regular(&last(true, Duration::ZERO), now));
    }

    #[test]
    fn only_hidden_events_of_applications_need_a_scavenge() {
        assert!(hides_events("$$order-1", br#"{"$maxAge":60}"#));
        assert!(!hides_events("$$order-1", br#"{"$acl":{}}"#));
        assert!(!hides_events("$$$audit", br#"{"$maxAge":60}"#));
        assert!(leads_to_application(b"7@order-1"));
        assert!(!leads_to_application(b"7@$$$user-ann"));
    }
}
