//! The names of the streams of a consumer group, which the server and its clients must compute alike.
//!
//! They contain `SOURCE::GROUP` as in KurrentDB, because applications rely on that. But `mailer` on
//! `X::Invoice` and `Invoice::mailer` on `X` must not share a stream, so such a `GROUP` is escaped.

use crate::names::GROUP;

/// Returns the name of the stream with a group's checkpoints. It may be too long for a stream.
pub fn checkpoints(source: &str, group: &str) -> String {
    stream(source, group, "checkpoint")
}

/// True for every name that [`checkpoints`] returns, and for no other stream of a group.
pub fn holds_checkpoints(stream: &str) -> bool {
    stream.starts_with(GROUP) && stream.ends_with("-checkpoint")
}

/// Returns the name of the stream with a group's parked (dead-lettered) messages. It may be too long for a stream.
pub fn parked(source: &str, group: &str) -> String {
    stream(source, group, "parked")
}

/// Percent-encodes the colons in the name of a group, so that the source before it ends at the last `::`.
pub fn escaped(group: &str) -> String {
    group.replace('%', "%25").replace(':', "%3A")
}

fn stream(source: &str, group: &str, suffix: &str) -> String {
    let is_ambiguous = group.contains("::") || group.starts_with(':') || group.contains('%');
    let group = if is_ambiguous {
        escaped(group)
    } else {
        group.to_owned()
    };
    format!("{GROUP}{source}::{group}-{suffix}")
}
