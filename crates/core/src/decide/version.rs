//! Decides a raise of the cluster version ([`crate::cluster_version`]).

use super::{Decision, Heads, Placing, own_event};
use crate::cluster_version::{ClusterVersion, RAISED, STREAM};
use crate::event::Content;
use crate::{Outcome, Position, StreamName, Timestamp};

/// Raises the cluster version. The outcome is the version after the command. It differs from `to` if
/// the cluster is already past that version, or if a log with events would skip a version.
pub(super) fn decide_raise<H: Heads>(heads: &H, to: ClusterVersion) -> Result<Decision, H::Error> {
    let version = heads.registers().cluster_version();
    // A new log starts with one event, however many versions there are.
    let starts_log = heads.tail() == Position::START;
    if to != version.next() && !starts_log {
        return Ok(Decision::of(Outcome::ClusterVersion(version)));
    }
    let stream = StreamName::new(STREAM).expect("the name of a stream");
    let mut place = Placing::new(heads);
    let data = format!(r#"{{"version":{to}}}"#);
    let event = own_event(
        &stream,
        place.next_position(),
        RAISED,
        Content::Json,
        data.into(),
    );
    place.event(&stream, event)?;
    // Timestamps never decrease. So the first event of a log gets the earliest possible one, and a
    // history that is imported after it keeps its timestamps.
    let created = if heads.tail() == Position::START {
        vec![Timestamp::default()]
    } else {
        Vec::new()
    };
    Ok(Decision {
        events: place.into_events(),
        created,
        ..Decision::of(Outcome::ClusterVersion(to))
    })
}
