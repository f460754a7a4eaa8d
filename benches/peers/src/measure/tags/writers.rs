//! Writers that enrol students in courses. Each event has the tags of a course and of a student.
//!
//! A writer takes four new courses and four new students, enrols each student in each course, and
//! starts again. So a query matches at most six events, however fast the system is. No two writers
//! share a tag, so every rejection is an error.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use annals_bench::load::Worker;
use anyhow::{bail, ensure};

use super::ledger::{Ledger, positions};
use crate::measure::append::Events;
use crate::rows::Basis;
use crate::system::annals::conditional::AnnalsEvents;
use crate::system::conditional::{ConditionalClient, Outcome, Tagged};

/// Number of students in a course, and of courses of a student.
const CLASS: usize = 4;

/// An append fails the measurement after this many serialization failures.
const RETRIES_MAX: u64 = 10_000;

/// The tags that events have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Labels {
    None,
    TwoTags,
}

/// The events of one writer.
struct Enrolments {
    writer: usize,
    labels: Labels,
    /// Number of events so far.
    turn: usize,
    source: Events,
}

impl Enrolments {
    fn new(writer: usize, labels: Labels) -> Self {
        Self {
            writer,
            labels,
            turn: 0,
            source: Events::new(),
        }
    }

    fn next(&mut self) -> Tagged {
        let writer = self.writer;
        let course = self.turn / CLASS;
        let student = course / CLASS * CLASS + self.turn % CLASS;
        self.turn += 1;
        // The tags of a writer are adjacent in a sorted index. That is the best case for
        // PostgreSQL, which aborts concurrent appends that use the same page of the index.
        let tags = match self.labels {
            Labels::None => Vec::new(),
            Labels::TwoTags => vec![
                format!("course:{writer:03}-{course:07}"),
                format!("student:{writer:03}-{student:07}"),
            ],
        };
        Tagged {
            stream: format!("enrolments-{writer}"),
            tags,
            event: self.source.next(),
        }
    }
}

/// Appends one event at a time, on condition that neither of its tags has a newer event.
pub(super) struct ConditionalWriter<C> {
    client: C,
    basis: Basis,
    enrolments: Enrolments,
    /// The position and the tags of each event of the current courses and students.
    recent: Vec<(u64, Vec<String>)>,
    /// The position of the previous append, or 0.
    last: u64,
    ledger: Ledger,
    /// The serialization failures of all writers.
    retries: Arc<AtomicU64>,
}

impl<C: ConditionalClient> ConditionalWriter<C> {
    pub(super) fn new(
        client: C,
        number: usize,
        basis: Basis,
        ledger: &Ledger,
        retries: &Arc<AtomicU64>,
    ) -> Self {
        Self {
            client,
            basis,
            enrolments: Enrolments::new(number, Labels::TwoTags),
            recent: Vec::new(),
            last: 0,
            ledger: ledger.clone(),
            retries: retries.clone(),
        }
    }

    /// Reads and checks the events with any of these tags. Returns `after` for the condition.
    async fn read(&mut self, tags: &[String]) -> anyhow::Result<u64> {
        let matches = self.client.read_matches(tags).await?;
        let mut expected = Vec::new();
        for (position, its_tags) in &self.recent {
            if its_tags.iter().any(|tag| tags.contains(tag)) {
                expected.push(*position);
            }
        }
        ensure!(
            matches.positions == expected,
            "a read of {tags:?} returned {:?}, expected {expected:?}",
            matches.positions
        );
        Ok(matches.after)
    }
}

impl<C: ConditionalClient> Worker for ConditionalWriter<C> {
    async fn request(&mut self) -> anyhow::Result<u64> {
        let tagged = self.enrolments.next();
        let after = match self.basis {
            Basis::PreviousAppend => self.last,
            Basis::Read => self.read(&tagged.tags).await?,
        };

        let decided = append_with_retries(&mut self.client, &self.ledger, &tagged, after).await?;
        self.retries.fetch_add(decided.retries, Ordering::Relaxed);
        let Some(position) = decided.position else {
            bail!(
                "an append with {:?} after {after} was rejected",
                tagged.tags
            );
        };
        ensure!(
            position > self.last,
            "position {position} came after {}",
            self.last
        );

        self.last = position;
        self.recent.push((position, tagged.tags));
        if self.recent.len() == CLASS * CLASS {
            self.recent.clear();
        }
        Ok(1)
    }
}

/// The final result of a conditional append.
pub(super) struct Decided {
    /// None if it was rejected.
    pub(super) position: Option<u64>,
    /// Number of serialization failures before that.
    pub(super) retries: u64,
}

/// Sends an append until it is accepted or rejected, and records it if it is accepted.
pub(super) async fn append_with_retries(
    client: &mut impl ConditionalClient,
    ledger: &Ledger,
    tagged: &Tagged,
    after: u64,
) -> anyhow::Result<Decided> {
    for retries in 0..RETRIES_MAX {
        let position = match client.append_if(tagged, after).await? {
            Outcome::Aborted => continue,
            Outcome::Rejected => None,
            Outcome::Written(position) => {
                ledger.record(position, tagged);
                Some(position)
            }
        };
        return Ok(Decided { position, retries });
    }
    bail!("an append had {RETRIES_MAX} serialization failures")
}

/// Appends to Annals without a condition.
pub(super) struct BatchWriter {
    client: AnnalsEvents,
    enrolments: Enrolments,
    /// Events per append.
    events: usize,
    ledger: Ledger,
}

impl BatchWriter {
    pub(super) fn new(
        client: AnnalsEvents,
        number: usize,
        events: usize,
        labels: Labels,
        ledger: &Ledger,
    ) -> Self {
        Self {
            client,
            enrolments: Enrolments::new(number, labels),
            events,
            ledger: ledger.clone(),
        }
    }
}

impl Worker for BatchWriter {
    async fn request(&mut self) -> anyhow::Result<u64> {
        let batch: Vec<Tagged> = (0..self.events).map(|_| self.enrolments.next()).collect();
        let last = self.client.append(&batch).await?;
        for (position, tagged) in positions(last, batch.len())?.zip(&batch) {
            self.ledger.record(position, tagged);
        }
        Ok(batch.len() as u64)
    }
}
