//! The stream `$erasure-confirmations`: the manual rows that a person has confirmed, and the reports that have
//! become done.
//!
//! Only the server writes the stream. It is permanent, and can be written on a nearly full disk. A confirmation is
//! a statement, and nothing checks it. [`CopyScope`] decides in which reports it closes a row.
//!
//! # Invariants
//! - A confirmation closes only manual rows. The row of a member is never manual, so no confirmation replaces a scrub.
//! - Each event names what it is about, so one that was built from an outdated report, or written twice, is harmless.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use annals_background::Permit;
use annals_core::erasure::{
    self, Claim, Confirmed, CopyScope, CopyState, CopyStatus, REASON_BYTES_MAX,
};
use annals_core::{Append, Command, Event, Expected, Position, Revision, Timestamp};
use annals_log::{Author, Component, Eraser, Failure, Log, blocking};
use annals_raft::{Route, Status};
use annals_store::Store;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::journal::{self, Recorded};
use crate::{Erasures, disclosure, rows};

const COMPLETED: &str = "$erasuresCompleted";

/// The maximum number of keys in one request. It exceeds the number of backups and nodes that a report lists.
const KEYS_MAX: usize = 1_000;

/// The maximum number of claims in one event. A group can select thousands of rows.
const CLAIMS_PER_EVENT_MAX: usize = 1_000;

/// A run of an erasure's job. A retry starts another one, and so does a restore or a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Run {
    erasure: Uuid,
    /// The last revision of the erasure's stream.
    revision: u64,
    cluster: Uuid,
}

/// The data of the event which records that reports are done.
#[derive(Serialize, Deserialize)]
struct Completed {
    runs: Vec<Run>,
}

/// The place of an event in the log.
#[derive(Clone, Copy, Debug)]
struct Stamp {
    position: Position,
    time: Timestamp,
}

/// A claim about one subject.
#[derive(Clone, Debug)]
struct Statement {
    position: Position,
    is_final: bool,
    /// The detail of the rows that it closes.
    detail: Arc<str>,
}

/// The state of the stream. Each list is in the order of the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Confirmations {
    /// The number of events that were read.
    length: u64,
    statements: HashMap<String, Vec<Statement>>,
    completions: HashMap<Run, Vec<Stamp>>,
}

impl Run {
    pub(crate) fn of(recorded: &Recorded, status: &Status) -> Run {
        Run {
            erasure: recorded.request.id,
            revision: recorded.revision.get(),
            cluster: status.cluster.unwrap_or_default(),
        }
    }
}

impl Erasures {
    /// Confirms the manual rows with these keys, all or none. Returns the position of the record, or `None` if
    /// the rows were done already.
    ///
    /// # Errors
    /// [`Failure::ErasureNotFound`] for an unknown erasure or row, [`Failure::Erasure`] for a pending row,
    /// [`Failure::AccessDenied`] for a row that the caller's report does not show, [`Failure::Invalid`], or the failure of the command.
    pub async fn confirm(
        &self,
        eraser: &Eraser,
        id: Uuid,
        keys: &[String],
        reason: &str,
    ) -> Result<Option<Position>, Failure> {
        if reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX {
            let why = format!("the reason must have 1 to {REASON_BYTES_MAX} bytes");
            return Err(Failure::invalid("reason", why));
        }
        if !(1..=KEYS_MAX).contains(&keys.len()) {
            let why = format!("one request names 1 to {KEYS_MAX} rows");
            return Err(Failure::invalid("rows", why));
        }

        let _turn = self.shares.change_turn(eraser).await;
        self.log.permit_erasure_change(eraser, id).await?;

        // The claims describe the rows as they are now.
        let report = self.unabridged_report(id, Permit::foreground()).await?;
        let mut report = self.filtered(eraser, report).await?;
        if report.is_filtered {
            report.copies.retain(disclosure::is_shown);
            if !keys
                .iter()
                .all(|key| report.copies.iter().any(|row| row.key == *key))
            {
                let why = "only administrators confirm rows that the caller's report does not name";
                return Err(self.log.deny(&eraser.caller, "erasures:change", why));
            }
        }
        let mut claims = Vec::new();
        for row in rows::select(&report.copies, keys)? {
            claims.push(claim_of(id, row));
        }
        if claims.is_empty() {
            return Ok(None);
        }

        // One append records all of them.
        let mut events = Vec::new();
        for chunk in claims.chunks(CLAIMS_PER_EVENT_MAX) {
            let confirmed = Confirmed {
                erasure: id,
                reason: reason.to_owned(),
                claims: chunk.to_vec(),
            };
            events.push(journal::json_event(Confirmed::TYPE, confirmed.to_json()));
        }
        let author = Author::ComponentFor(Component::Erasure, &eraser.caller);
        let deadline = Instant::now() + journal::COMMAND_TIMEOUT;
        let position = append(&self.log, author, events, deadline).await?;
        tracing::info!(erasure = %id, rows = claims.len(), "rows of an erasure's report were confirmed");
        Ok(Some(position))
    }
}

impl Confirmations {
    /// Makes the confirmed rows of an erasure done. None of its redactions is after `last_redaction`. Returns the
    /// position of the latest confirmation that this has used, or the start of the log.
    pub(crate) fn close(
        &self,
        erasure: Uuid,
        last_redaction: Position,
        rows: &mut [CopyStatus],
    ) -> Position {
        let mut latest = Position::START;
        for row in rows.iter_mut().filter(|row| row.state == CopyState::Manual) {
            let claim = claim_of(erasure, row);
            let mut statements = self.statements.get(&claim.subject).into_iter().flatten();
            let covering = statements.find(|statement| {
                (statement.is_final && claim.is_final) || statement.position > last_redaction
            });
            if let Some(statement) = covering {
                row.state = CopyState::Done;
                // A row of one erasure may say what remains permanently, and a confirmation does not change that.
                row.detail = if row.scope == CopyScope::Erasure {
                    format!("{}. The row said: {}", statement.detail, row.detail)
                } else {
                    statement.detail.to_string()
                };
                latest = latest.max(statement.position);
            }
        }
        latest
    }

    /// Returns the time of the first record after a position that the report of a run is done.
    pub(crate) fn completed_at(&self, run: Run, after: Position) -> Option<Timestamp> {
        let stamps = self.completions.get(&run)?;
        let first = stamps.iter().find(|stamp| stamp.position > after)?;
        Some(first.time)
    }

    /// True if the report of a run was ever done.
    pub(crate) fn was_completed(&self, run: Run) -> bool {
        self.completions.contains_key(&run)
    }

    /// Adds the next event of the stream. One that cannot be parsed closes nothing.
    fn add(&mut self, stamp: Stamp, event_type: &str, data: &[u8], author: Option<&str>) {
        if event_type == COMPLETED {
            if let Ok(completed) = annals_json::from_slice::<Completed>(data) {
                for run in completed.runs {
                    self.completions.entry(run).or_default().push(stamp);
                }
            }
        } else if let Ok(confirmed) = annals_json::from_slice::<Confirmed>(data) {
            let by = author.map(|name| format!(" by {name}")).unwrap_or_default();
            let date = rows::date(stamp.time);
            let detail: Arc<str> = format!("Confirmed{by} on {date}: {}", confirmed.reason).into();
            for claim in confirmed.claims {
                let statement = Statement {
                    position: stamp.position,
                    is_final: claim.is_final,
                    detail: Arc::clone(&detail),
                };
                self.statements
                    .entry(claim.subject)
                    .or_default()
                    .push(statement);
            }
        }
    }
}

/// Returns the current state of the stream on this node.
pub(crate) async fn current(erasures: &Erasures) -> Result<Arc<Confirmations>, Failure> {
    let known = erasures.confirmations.lock().clone();
    let store = erasures.log.store().clone();
    let current = blocking(move || catch_up(&store, known)).await?;

    let mut shared = erasures.confirmations.lock();
    if shared.length < current.length {
        shared.clone_from(&current);
    }
    Ok(current)
}

/// Records that the reports of these runs are done, and waits until this node has applied that.
pub(crate) async fn record_completion(
    log: &Log,
    runs: Vec<Run>,
    deadline: Instant,
) -> Result<(), Failure> {
    let data = serde_json::to_vec(&Completed { runs }).expect("numbers and ids are always JSON");
    let event = journal::json_event(COMPLETED, data.into());
    let author = Author::Component(Component::Erasure);
    let position = append(log, author, vec![event], deadline).await?;
    Ok(log.wait_for(position, deadline).await?)
}

/// Adds the events that `known` lacks. It is copied only if there are any. Blocking.
fn catch_up(store: &Store, mut known: Arc<Confirmations>) -> Result<Arc<Confirmations>, Failure> {
    let stream = erasure::confirmations_stream();
    for revision in known.length..journal::length(store, &stream)? {
        let confirmations = Arc::make_mut(&mut known);
        if let Some(record) = store.record_at(&stream, Revision::saturating(revision))? {
            let stamp = Stamp {
                position: record.position(),
                time: record.created(),
            };
            confirmations.add(
                stamp,
                record.event_type(),
                record.data_slice(),
                record.created_by(),
            );
        }
        confirmations.length = revision + 1;
    }
    Ok(known)
}

async fn append(
    log: &Log,
    author: Author<'_>,
    events: Vec<Event>,
    deadline: Instant,
) -> Result<Position, Failure> {
    let stream = erasure::confirmations_stream();
    let command = Command::Append(Append::single(stream, Expected::Any, events));
    let outcome = log
        .propose(author, command, Route::Forward, deadline)
        .await?;
    let appended = outcome.into_append()?.map_err(Failure::from_rejection)?;
    Ok(appended.position)
}

/// Returns the claim that confirms a row of an erasure's report.
fn claim_of(erasure: Uuid, row: &CopyStatus) -> Claim {
    let kind = row.kind.as_str();
    match &row.scope {
        CopyScope::Erasure => {
            let digest = Uuid::new_v5(&erasure, row.detail.as_bytes()).simple();
            Claim {
                subject: format!("{erasure}/{}/{digest}", row.key),
                is_final: true,
            }
        }
        CopyScope::Deleted(identity) => Claim {
            subject: format!("{kind}/{identity}"),
            is_final: true,
        },
        CopyScope::Cleaned(identity) => Claim {
            subject: format!("{kind}/{identity}"),
            is_final: false,
        },
    }
}

#[cfg(test)]
mod tests {
    use annals_core::erasure::CopyKind;

    use super::*;

    const FIRST: Uuid = Uuid::from_u128(1);
    const SECOND: Uuid = Uuid::from_u128(2);

    fn stamp(position: u64) -> Stamp {
        Stamp {
            position: Position::new(position),
            time: Timestamp::from_ticks(position),
        }
    }

    fn manual(detail: &str, scope: CopyScope) -> CopyStatus {
        CopyStatus::new(CopyKind::EmittedEvents, "", CopyState::Manual, detail).scoped(scope)
    }

    /// Returns the state after the row was confirmed at position 100, in the report of [`FIRST`].
    fn confirmed(row: &CopyStatus) -> Confirmations {
        let confirmed = Confirmed {
            erasure: FIRST,
            reason: "checked".to_owned(),
            claims: vec![claim_of(FIRST, row)],
        };
        let mut confirmations = Confirmations::default();
        confirmations.add(
            stamp(100),
            Confirmed::TYPE,
            &confirmed.to_json(),
            Some("ann"),
        );
        confirmations
    }

    fn is_closed(
        confirmations: &Confirmations,
        erasure: Uuid,
        last_redaction: u64,
        row: &CopyStatus,
    ) -> bool {
        let mut rows = [row.clone()];
        confirmations.close(erasure, Position::new(last_redaction), &mut rows);
        rows[0].state == CopyState::Done
    }

    #[test]
    fn a_confirmed_row_names_the_author_the_date_the_reason_and_what_was_confirmed() {
        let mut rows = [manual("position 7", CopyScope::Erasure)];
        let confirmations = confirmed(&rows[0]);
        assert_eq!(
            confirmations.close(FIRST, Position::new(9), &mut rows),
            Position::new(100)
        );
        assert_eq!(
            rows[0].detail,
            "Confirmed by ann on 1970-01-01: checked. The row said: position 7"
        );
    }

    #[test]
    fn the_gate_recognises_the_claim_of_a_shared_row() {
        let affects_others = |scope| {
            let confirmed = Confirmed {
                erasure: FIRST,
                reason: "checked".to_owned(),
                claims: vec![claim_of(FIRST, &manual("a", scope))],
            };
            confirmed.affects_other_erasures()
        };
        assert!(!affects_others(CopyScope::Erasure));
        assert!(affects_others(CopyScope::Deleted(FIRST.to_string())));
        assert!(affects_others(CopyScope::Cleaned(FIRST.to_string())));
    }

    #[test]
    fn a_row_of_one_erasure_stays_closed_while_it_says_the_same() {
        let row = manual("position 7", CopyScope::Erasure);
        let confirmations = confirmed(&row);
        assert!(is_closed(&confirmations, FIRST, 200, &row));
        assert!(!is_closed(&confirmations, SECOND, 9, &row));
        let more = manual("positions 7, 8", CopyScope::Erasure);
        assert!(!is_closed(&confirmations, FIRST, 9, &more));
    }

    #[test]
    fn a_retired_copy_is_closed_in_later_reports_unless_its_row_is_pending() {
        let scope = |identity: &str| CopyScope::Deleted(identity.to_owned());
        let confirmations = confirmed(&manual("a", scope("crm")));
        let mut later = manual("b", scope("crm"));
        assert!(is_closed(&confirmations, SECOND, 200, &later));
        assert!(!is_closed(
            &confirmations,
            FIRST,
            9,
            &manual("a", scope("mail"))
        ));

        later.state = CopyState::Pending;
        assert!(!is_closed(&confirmations, SECOND, 200, &later));
    }

    #[test]
    fn a_target_in_use_is_closed_only_for_the_redactions_so_far() {
        let in_use = manual("a", CopyScope::Cleaned("crm".to_owned()));
        let retired = manual("b", CopyScope::Deleted("crm".to_owned()));
        for (when_confirmed, now) in [(&in_use, &in_use), (&in_use, &retired), (&retired, &in_use)]
        {
            let confirmations = confirmed(when_confirmed);
            assert!(is_closed(&confirmations, SECOND, 99, now));
            assert!(!is_closed(&confirmations, FIRST, 101, now));
        }
    }

    #[test]
    fn the_first_completion_after_the_last_confirmation_counts_until_a_retry() {
        let run = Run {
            erasure: FIRST,
            revision: 2,
            cluster: SECOND,
        };
        let data = serde_json::to_vec(&Completed { runs: vec![run] }).expect("JSON");
        let mut confirmations = Confirmations::default();
        confirmations.add(stamp(10), COMPLETED, &data, None);
        confirmations.add(stamp(20), COMPLETED, &data, None);

        let completed_at = |run: Run, after: u64| {
            let time = confirmations.completed_at(run, Position::new(after));
            time.map(Timestamp::ticks)
        };
        assert_eq!(completed_at(run, 0), Some(10));
        assert_eq!(completed_at(run, 15), Some(20));
        assert_eq!(completed_at(run, 25), None);
        assert_eq!(completed_at(Run { revision: 3, ..run }, 0), None);
    }
}
