//! The header with which a client asks for a [strict read](StrictRead), and continues it in a further call.

use annals_core::Position;
use annals_log::Failure;
use annals_proto::annals::v1::ScanSnapshot;
use annals_reading::Snapshot;
#[cfg(doc)]
use annals_reading::StrictRead;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

/// In a request, `true` or the value from an earlier response. That has the fields of a [`ScanSnapshot`].
pub(super) const STRICT: &str = "annals-strict";

/// A request for a strict read.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Strict {
    /// The snapshot of an earlier call. It is not checked yet.
    pub(super) earlier: Option<ScanSnapshot>,
}

impl Strict {
    /// Returns `None` for a plain read.
    ///
    /// # Errors
    /// [`Failure::Invalid`].
    pub(super) fn from_headers(headers: &MetadataMap) -> Result<Option<Strict>, Failure> {
        let Some(value) = headers.get(STRICT) else {
            return Ok(None);
        };
        if value == "true" {
            return Ok(Some(Strict { earlier: None }));
        }
        let earlier = value.to_str().ok().and_then(parse_snapshot);
        if earlier.is_none() {
            let why = format!("{STRICT} must be true, or the value from an earlier response");
            return Err(Failure::invalid(STRICT, why));
        }
        Ok(Some(Strict { earlier }))
    }

    /// Returns the position that the node must have applied.
    pub(super) fn needs(self) -> Option<Position> {
        self.earlier.map(|earlier| Position::new(earlier.position))
    }
}

/// Returns the value of the header in a response.
pub(super) fn header_value(snapshot: Snapshot) -> MetadataValue<Ascii> {
    let position = snapshot.position.get();
    let time = snapshot.time.ticks();
    let text = format!("{position}.{time}.{}", snapshot.groups);
    MetadataValue::try_from(text).expect("numbers are ASCII")
}

fn parse_snapshot(text: &str) -> Option<ScanSnapshot> {
    let (position, rest) = text.split_once('.')?;
    let (time, groups) = rest.split_once('.')?;
    Some(ScanSnapshot {
        position: position.parse().ok()?,
        time: time.parse().ok()?,
        groups: groups.parse().ok()?,
    })
}
