//! The retention of system streams: the column [`SystemStream::retention`] of the table.
//!
//! The leader searches the streams whose retention [is automatic](Retention::is_automatic), and proposes
//! to reclaim what has expired. No metadata is written for that, so the owner of a stream does nothing.
//!
//! `apply` consults only [`is_permanent`]. A change to the set of permanent streams therefore needs a new
//! cluster version, and any other change of the column does not.

use crate::{StreamKind, SystemStream, kind_of};

/// The end of the name of a stream with parked (dead-lettered) events.
const PARKED: &str = "-parked";

/// The events that a system stream keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// It stores no events.
    Derived,
    /// No event is ever reclaimed or redacted, because a restore or a catch-up derives state from all.
    Permanent,
    /// As for an application's stream: only an operator's scavenge reclaims what the metadata hides.
    Operator,
    /// The events that its metadata hides are reclaimed automatically. That is also true of the
    /// variants below.
    Metadata,
    /// This many of its latest events.
    Last(u64),
    /// As [`Retention::Last`], but streams of parked events have [`Retention::Operator`]. They can
    /// quote events, and an erasure removes the content of a stub from the files only if a scavenge made it.
    LastUnlessParked(u64),
    /// As [`Retention::Operator`], but a projection's script expires when it is no longer in use, unless the
    /// projection exists and the script is among this many of its latest. The name of a stream does not show
    /// whether it has scripts or results, so the search finds them through the registry.
    LastScripts(u64),
    /// The events after the latest one that this other stream, which has [`Retention::Last`], does not keep.
    Like(&'static str),
    /// Its first event, for this many seconds. A second event ends the stream, and both expire at once.
    UntilEnded(u64),
}

impl Retention {
    /// Returns the retention of a stream. The result is never [`Retention::LastUnlessParked`] or
    /// [`Retention::LastScripts`].
    pub fn of(stream: &str) -> Retention {
        match SystemStream::of(stream).map_or(Retention::Operator, |row| row.retention) {
            Retention::LastUnlessParked(_) if holds_parked_events(stream) => Retention::Operator,
            Retention::LastUnlessParked(events) => Retention::Last(events),
            Retention::LastScripts(_) => Retention::Operator,
            retention => retention,
        }
    }

    /// True if any event of such a stream can be reclaimed without an operator's scavenge.
    pub fn is_automatic(self) -> bool {
        match self {
            Retention::Derived
            | Retention::Permanent
            | Retention::Operator
            | Retention::LastScripts(_) => false,
            Retention::Metadata
            | Retention::Last(_)
            | Retention::LastUnlessParked(_)
            | Retention::Like(_)
            | Retention::UntilEnded(_) => true,
        }
    }
}

/// True if the events of a stream are never reclaimed or redacted.
pub fn is_permanent(stream: &str) -> bool {
    Retention::of(stream) == Retention::Permanent
}

/// True for the stream in which a consumer group or a connector parks events.
pub fn holds_parked_events(stream: &str) -> bool {
    let may_park = matches!(
        kind_of(stream),
        Some(StreamKind::Group | StreamKind::Connector)
    );
    may_park && stream.ends_with(PARKED)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TABLE, Writers, group_streams};

    #[test]
    fn the_permanent_streams_are_part_of_the_rules_of_apply() {
        let permanent: Vec<&str> = TABLE
            .iter()
            .map(|row| row.pattern.as_str())
            .filter(|name| is_permanent(name))
            .collect();
        let expected = [
            "$conventions",
            "$archive",
            "$clusterVersion",
            "$redactions",
            "$erasures",
            "$erasure-",
            "$scrubs",
            "$holds",
            "$halts",
            "$projections-$registry",
        ];
        assert_eq!(permanent, expected);
    }

    #[test]
    fn data_of_applications_and_evidence_for_erasures_never_expire() {
        for name in [
            "order-1",
            "$$order-1",
            "$snapshot-cart@order-1",
            "$projections-carts-result",
            "$connector-mail-parked",
            group_streams::parked("order-1", "mail-checkpoint").as_str(),
            "$backups",
            "$system",
            "$mine",
        ] {
            assert_eq!(Retention::of(name), Retention::Operator, "{name}");
        }
        let checkpoints = group_streams::checkpoints("order-1", "mail-parked");
        assert_eq!(Retention::of(&checkpoints), Retention::Last(2));
        assert_eq!(Retention::of("$audit"), Retention::Metadata);
    }

    #[test]
    fn only_groups_and_connectors_have_parked_events() {
        assert!(holds_parked_events("$connector-mail-parked"));
        assert!(holds_parked_events(&group_streams::parked(
            "order-1", "mail"
        )));
        for name in [
            "order-parked",
            "$snapshot-cart@order-parked",
            "$timer-order-1@car-parked",
            "$projections-x-parked",
            "$mine-parked",
            "$$$connector-mail-parked",
            "$connector-mail",
        ] {
            assert!(!holds_parked_events(name), "{name}");
        }
    }

    #[test]
    fn each_retention_fits_its_row() {
        for row in TABLE {
            match row.retention {
                Retention::Derived => assert_eq!(row.writers, Writers::Derived, "{row:?}"),
                Retention::Last(events)
                | Retention::LastUnlessParked(events)
                | Retention::LastScripts(events) => {
                    assert!(events > 0, "{row:?}");
                }
                Retention::Like(other) => {
                    assert!(
                        matches!(Retention::of(other), Retention::Last(_)),
                        "{row:?}"
                    );
                }
                Retention::Permanent
                | Retention::Operator
                | Retention::Metadata
                | Retention::UntilEnded(_) => {}
            }
        }
    }
}
