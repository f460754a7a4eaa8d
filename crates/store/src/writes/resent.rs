//! Notices commands that send erased content again.
//!
//! A client may repeat an append or an import after its events were redacted, or send a snapshot of them
//! through a node that lags. That writes no event, but the Raft log has the command, and only a scrub removes
//! it. Every node notices such a command when it applies it, whether or not the client waits for the outcome.
//!
//! # Invariants
//! - This changes no outcome, and nothing that nodes compare.
//! - A notice is written before the effects of its entry. So after a restart, the node either applies that
//!   entry again or finds the notice. A dismissal is not written, because handling a notice twice is harmless.
//! - A notice may be needless, because a stream's head does not show which of its events were redacted. But
//!   a conflict of an ordinary append on a live stream never causes one.
//! - For imports and snapshots, the notice depends on what the command contains, and not on why it was rejected.

use annals_core::decide::{Heads, stale_snapshot};
use annals_core::{Actual, Command, Outcome, Position, Rejection, Revision, Role, StreamName};
use bytes::{Buf, BufMut};
use rocksdb::WriteBatch;

use crate::disk::database::{Database, Reach};
use crate::error::Error;
use crate::format::keys::{Column, Key};
use crate::format::record::Corruption;

/// The size of a stored notice: three positions, each in little-endian order.
const ENCODED_BYTES: usize = 24;

/// One or more commands in the Raft log that may contain erased content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resent {
    /// The tail when the latest of them was applied. A scrub that is requested after this position removes
    /// them all.
    pub at: Position,
    /// The redactions of that content are not before this position.
    pub redacted_from: Position,
    /// Nor are they after this one.
    pub redacted_through: Position,
}

impl Resent {
    /// Adds these commands to those that were noticed earlier.
    pub(crate) fn add_to(self, notice: &mut Option<Resent>) {
        *notice = Some(self.with(*notice));
    }

    /// Returns a notice that covers these commands and earlier ones.
    pub(crate) fn with(self, earlier: Option<Resent>) -> Resent {
        let earlier = earlier.unwrap_or(self);
        Resent {
            at: self.at.max(earlier.at),
            redacted_from: self.redacted_from.min(earlier.redacted_from),
            redacted_through: self.redacted_through.max(earlier.redacted_through),
        }
    }

    /// Writes this notice over the stored one. It becomes durable with the next flush.
    pub(crate) fn save(self, database: &Database, reach: Reach) -> Result<(), Error> {
        let mut value = Vec::with_capacity(ENCODED_BYTES);
        for position in [self.at, self.redacted_from, self.redacted_through] {
            value.put_u64_le(position.get());
        }
        let mut batch = WriteBatch::default();
        batch.put_cf(&database.columns().meta, Key::Resent.encode(), value);
        database.write_within(batch, reach)
    }

    /// Reads the notice that was saved last, whether or not it was dismissed.
    pub(crate) fn load(database: &Database) -> Result<Option<Resent>, Error> {
        let Some(stored) = database.get(Column::Meta, &Key::Resent.encode())? else {
            return Ok(None);
        };
        let mut bytes: &[u8] = &stored;
        if bytes.len() != ENCODED_BYTES {
            let source = Corruption::Length {
                expected: ENCODED_BYTES,
                found: bytes.len(),
            };
            return Err(Error::corrupt(Key::Resent, source));
        }
        Ok(Some(Resent {
            at: Position::new(bytes.get_u64_le()),
            redacted_from: Position::new(bytes.get_u64_le()),
            redacted_through: Position::new(bytes.get_u64_le()),
        }))
    }
}

/// Adds a command to the notice if its outcome shows that it may contain erased content. `heads` is the
/// state before the command.
#[inline]
pub(crate) fn notice<H: Heads>(
    heads: &H,
    command: &Command,
    outcome: &Outcome,
    notice: &mut Option<Resent>,
) -> Result<(), H::Error> {
    match outcome {
        Outcome::Appended(appended) if appended.repeated => {
            notice_repeated(heads, command, &appended.revisions, notice)
        }
        // The content is in new events, which an erasure can redact like any other.
        Outcome::Appended(_) => Ok(()),
        // Whatever the reason, the command has left its content only in the Raft log.
        _ if heads.registers().last_redaction.is_some() => {
            if let Outcome::Rejected(rejection) = outcome {
                notice_deleted(heads, command, rejection, notice)?;
            }
            notice_copies(heads, command, notice)
        }
        _ => Ok(()),
    }
}

/// Examines a command that has found its events at these revisions.
fn notice_repeated<H: Heads>(
    heads: &H,
    command: &Command,
    revisions: &[Option<Revision>],
    notice: &mut Option<Resent>,
) -> Result<(), H::Error> {
    for (stream, revision) in written_streams(command).into_iter().zip(revisions) {
        if let (Some(stream), Some(revision)) = (stream, revision)
            && let Some(latest_redaction) = heads.head(stream)?.redacted_at
            && let Some((_, original)) = heads.event_at(stream, *revision)?
            && original < latest_redaction
        {
            let resent = Resent {
                at: heads.tail(),
                redacted_from: original,
                redacted_through: latest_redaction,
            };
            resent.add_to(notice);
        }
    }
    Ok(())
}

/// Examines a rejected command. A retry to an erased stream can be rejected because that stream is deleted,
/// before any id is compared.
fn notice_deleted<H: Heads>(
    heads: &H,
    command: &Command,
    rejection: &Rejection,
    notice: &mut Option<Resent>,
) -> Result<(), H::Error> {
    for violation in &rejection.violations {
        let is_deleted = matches!(
            violation.actual,
            Actual::SoftDeleted(_) | Actual::Tombstoned
        );
        if is_deleted
            && let Some(latest_redaction) = heads.head(&violation.stream)?.redacted_at
            && written_streams(command).contains(&Some(&violation.stream))
        {
            let resent = Resent {
                at: heads.tail(),
                redacted_from: latest_redaction,
                redacted_through: latest_redaction,
            };
            resent.add_to(notice);
        }
    }
    Ok(())
}

/// Examines a command that has written nothing, for content that was copied before a redaction: an import
/// into a stream with a redacted event, or a snapshot that may be stale.
fn notice_copies<H: Heads>(
    heads: &H,
    command: &Command,
    notice: &mut Option<Resent>,
) -> Result<(), H::Error> {
    for stream in written_streams(command).into_iter().flatten() {
        let original = match stream.snapshot_of() {
            Some(covered) if stale_snapshot(heads, command, &covered)?.is_some() => covered,
            None if matches!(command, Command::Import(_)) => stream.clone(),
            Some(_) | None => continue,
        };
        let Some(latest_redaction) = heads.head(&original)?.redacted_at else {
            continue;
        };

        // The content may be that of any erasure in the stream.
        let first_event = heads.event_at(&original, Revision::FIRST)?;
        let resent = Resent {
            at: heads.tail(),
            redacted_from: first_event.map_or(Position::START, |(_, position)| position),
            redacted_through: latest_redaction,
        };
        resent.add_to(notice);
    }
    Ok(())
}

/// Returns the streams for which a client's command has events, in the order of the revisions in its
/// outcome. A stream that is only checked is `None`.
fn written_streams(command: &Command) -> Vec<Option<&StreamName>> {
    match command {
        Command::Append(append) => append
            .targets
            .iter()
            .map(|target| (target.role == Role::Write).then_some(&target.stream))
            .collect(),
        Command::Import(import) => import
            .events
            .iter()
            .map(|imported| Some(&imported.stream))
            .collect(),
        Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Project(_)
        | Command::Housekeeping(_) => Vec::new(),
    }
}
