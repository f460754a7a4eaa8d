//! The search of the log for the events that were derived from erased ones. The job and the preview both run it.
//!
//! A search makes one scan for each batch of erased events. A copy that is found becomes a cause at once. An
//! effect always follows its cause, so one scan finds a whole chain of them.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use annals_background::{Kind, Permit, StepSize, Task};
use annals_core::access::policies::erase_verdict;
use annals_core::erasure::{Actor, CopyKind, RedactedEvent};
use annals_core::{Position, Principal, StreamName};
use annals_log::{Failure, blocking};
use annals_projections::Projections;
use annals_store::{PageLimit, Record, Store};

use crate::derived::{self, Carried, Causes, Verdict};
use crate::{Erasures, actors};

/// The most that one step of a scan reads.
const SCAN_STEP: StepSize = StepSize {
    entries: 20_000,
    bytes: 4 * 1024 * 1024,
};

/// The party that runs a search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The events of each batch are redacted already.
    Job,
    /// The events are intact, and stay so.
    Preview,
}

/// The search for one erasure. After an error or a cancellation, it must not be used any further.
pub(crate) struct Search {
    store: Store,
    projections: Arc<Projections>,
    task: Task,
    purpose: Purpose,
    /// The party with whose current permissions emitted events are redacted.
    emitted_as: Option<Actor>,
    carried: Carried,
    /// For derived events: the position up to which a scan has already looked for their own effects.
    scanned_through: HashMap<u64, Position>,
    scan: Option<Scan>,
}

/// What a search has found in one page of the log.
pub(crate) struct Page {
    /// The events to redact, each with its kind.
    pub(crate) copies: Vec<(RedactedEvent, CopyKind)>,
    /// The emitted events that this erasure does not redact. The names of their streams stay.
    pub(crate) emitted: Vec<RedactedEvent>,
    /// Those of them that no other erasure has redacted either.
    pub(crate) kept: Vec<RedactedEvent>,
    /// The events that have a partition key from an erased event. They stay.
    pub(crate) partition_keys: Vec<Position>,
    /// The last position that was examined.
    pub(crate) through: Position,
    /// The position at which the scan may end.
    pub(crate) end: Position,
}

/// A scan in progress.
struct Scan {
    /// The events whose effects are sought: those of the batch, and the copies that were found so far.
    causes: Causes,
    /// The positions of the derived ones among them, which may return in a later batch.
    derived: Vec<u64>,
    /// The last position that was examined.
    through: Position,
    end: Position,
}

impl Search {
    /// Creates a search. Its reads are background work of `share`.
    pub(crate) fn new(
        erasures: &Erasures,
        purpose: Purpose,
        share: &str,
        emitted_as: Option<Actor>,
    ) -> Search {
        let kind = match purpose {
            Purpose::Job => Kind::Scavenge,
            Purpose::Preview => Kind::Scan,
        };
        Search {
            store: erasures.log.store().clone(),
            projections: erasures.projections.clone(),
            task: Task::new(erasures.log.background(), kind, share),
            purpose,
            emitted_as,
            carried: Carried::default(),
            scanned_through: HashMap::new(),
            scan: None,
        }
    }

    /// Starts the scan for a batch, and for the stale results that the projections have found for it. The previous
    /// scan must have ended.
    pub(crate) async fn start(
        &mut self,
        mut events: Vec<RedactedEvent>,
        stale_results: Vec<RedactedEvent>,
    ) -> Result<(), Failure> {
        assert!(self.scan.is_none(), "the previous scan has ended");
        let end = self.store.tail();
        let mut derived: Vec<u64> = stale_results.iter().map(|event| event.position).collect();
        events.extend(stale_results);
        let positions: Vec<u64> = events.iter().map(|event| event.position).collect();

        let store = self.store.clone();
        let purpose = self.purpose;
        let (mut causes, starts) = blocking(move || causes_of(&store, &events, purpose)).await?;
        causes.carried = std::mem::take(&mut self.carried);

        // Start at the earliest position that was not yet searched for one of the events.
        let mut through = end;
        for (position, start) in positions.into_iter().zip(starts) {
            let searched = self.scanned_through.get(&position).copied();
            if searched.is_some() {
                derived.push(position);
            }
            through = through.min(searched.unwrap_or(start));
        }
        self.scan = Some(Scan {
            causes,
            derived,
            through,
            end,
        });
        Ok(())
    }

    /// Examines the next page of the log. Returns `None` when the scan has ended.
    pub(crate) async fn next_page(&mut self) -> Result<Option<Page>, Failure> {
        let Some(mut scan) = self.scan.take() else {
            return Ok(None);
        };
        if scan.through >= scan.end {
            self.carried = scan.causes.carried;
            for position in scan.derived {
                self.scanned_through.insert(position, scan.through);
            }
            return Ok(None);
        }

        let permit = self.task.admit().await;
        let store = self.store.clone();
        let projections = self.projections.clone();
        let actor = self.emitted_as.clone();
        let (scan, mut page) = blocking(move || {
            let emitted_as = actors::principal_of(&store, &projections, actor.as_ref())?;
            let page = scan.next_page(&store, permit, emitted_as.as_deref())?;
            Ok::<_, Failure>((scan, page))
        })
        .await?;
        self.scan = Some(scan);

        // A scavenged event stays on the list, because states may have been folded from it.
        if !page.emitted.is_empty() {
            let emitted = page.emitted.clone();
            page.kept = annals_projections::erasure::unredacted(&self.projections, emitted).await?;
        }
        Ok(Some(page))
    }
}

impl Scan {
    /// Examines the next page of the log, whose size the permit limits. The scan must not be at the tail.
    /// Blocking.
    fn next_page(
        &mut self,
        store: &Store,
        permit: Permit,
        emitted_as: Option<&Principal>,
    ) -> Result<Page, Failure> {
        let size = permit.size(SCAN_STEP);
        let limit = PageLimit {
            records: size.entries,
            bytes: size.bytes,
        };

        let policies = store.policies()?;
        let after = self.through;
        let mut copies = Vec::new();
        let mut emitted = Vec::new();
        let mut partition_keys = Vec::new();
        let visit = |record: &Record| {
            self.through = record.position();
            if self.causes.has_derived_key(record) {
                partition_keys.push(record.position());
            }
            let redacts_emitted = emitted_as.is_some_and(|principal| {
                principal.is_admin()
                    || erase_verdict(policies.as_deref(), principal, record.stream()).is_allowed
            });
            match self.causes.examine(record, redacts_emitted) {
                Some(Verdict::Redact(kind)) => {
                    self.derived.push(record.position().get());
                    copies.push((derived::describe(record), kind));
                }
                Some(Verdict::Keep) => emitted.push(derived::describe(record)),
                None => {}
            }
            ControlFlow::<()>::Continue(())
        };
        permit.run(|| store.scan_all_local(after.next(), limit, visit))?;
        assert!(self.through > after, "a page before the tail is not empty");
        Ok(Page {
            copies,
            emitted,
            kept: Vec::new(),
            partition_keys,
            through: self.through,
            end: self.end,
        })
    }
}

/// Returns the events as causes, and for each of them the position after which its copies can be. Blocking.
fn causes_of(
    store: &Store,
    events: &[RedactedEvent],
    purpose: Purpose,
) -> Result<(Causes, Vec<Position>), Failure> {
    let mut causes = Causes::default();
    let mut starts = Vec::with_capacity(events.len());
    let mut redacted_at: HashMap<&str, Option<Position>> = HashMap::new();
    for event in events {
        let stream = event.stream.as_str();
        let mut start = Position::new(event.position - 1);

        // A snapshot can precede the event in its write. Only the first event of a stream can move that
        // start, and finding it reads the whole write.
        if !redacted_at.contains_key(stream) {
            let latest = match purpose {
                Purpose::Job => store.head(&StreamName::new(stream)?)?.redacted_at,
                Purpose::Preview => None,
            };
            redacted_at.insert(stream, latest);
            start = store.cut_at(start)?.map_or(start, |cut| cut.before);
        }
        causes.add(event, start, redacted_at[stream]);
        starts.push(start);
    }
    Ok((causes, starts))
}

/// Describes the events at existing positions, each with its kind if a projection wrote it. Blocking.
pub(crate) fn describe_at(
    store: &Store,
    positions: &[Position],
) -> Result<Vec<(RedactedEvent, CopyKind)>, Failure> {
    let mut events = Vec::with_capacity(positions.len());
    for &position in positions {
        let record = store.local_record(position)?.ok_or(Failure::NotReady)?;
        let event = derived::describe(&record);
        let kind = derived::kind_of(&event);
        events.push((event, kind));
    }
    Ok(events)
}
