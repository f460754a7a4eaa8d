//! Records later erasures and legal holds, and the backups of the old cluster, in a restored log.
//!
//! It applies the commands that an administrator and the job would propose, so the same rules decide
//! them. The events that they redact are stubs already.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use annals_core::archive;
use annals_core::backup::Completed;
use annals_core::erasure::{
    self, Actor, Answer, Change, EVENTS_MAX, Hold, Progress, Request, Subject,
};
use annals_core::former_nodes::Restore;
use annals_core::system_streams::names;
use annals_core::{
    Append, Command, Event, Expected, Outcome, Position, Principal, Proposal, Revision, StreamName,
};
use annals_raft::restore::{RestoreError, RestoredState};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::ledger::Erasure;
use super::{Applied, AppliedErasure, Plan, followed};
use crate::error::Error;
use crate::unrestored::{Unrestored, UnrestoredEvent};

impl Plan {
    /// Adds to a restored log what the ledger has after its end, and the archive that has its evicted events. Blocks.
    ///
    /// # Errors
    /// [`Error::Erasures`] if the restored log does not allow an erasure, or the disk fails.
    pub(crate) fn record(
        self,
        state: &mut RestoredState,
        archive: Option<archive::Status>,
    ) -> Result<Applied, Error> {
        assert_eq!(
            state.store().tail().get(),
            self.end,
            "the plan is for this log"
        );
        let mut recorder = Recorder {
            state,
            applied: Applied::default(),
        };

        recorder.list_unrestored(&self.ledger.unrestored)?;

        // Until an archive is rewritten, it may have copies that a scavenge had hidden from the job of an erasure.
        let mut clean_through = None;
        if let Some(writers) = &self.archive_writers {
            let statuses = recorder.archive_statuses()?;
            clean_through = Some(writers.clean_through(&statuses, self.end));
        }

        for (erasure, erased) in self.ledger.erasures.iter().zip(&self.erased) {
            if erased.is_empty() {
                continue;
            }

            // Leave out the events whose redaction the restored log has.
            let mut unrecorded = Vec::new();
            for position in erased {
                let redacted_at = erasure.redactions.events.get(position);
                if redacted_at.is_none_or(|at| *at > self.end) {
                    unrecorded.push(Position::new(*position));
                }
            }
            if unrecorded.is_empty() {
                if followed::needs_job(erasure, clean_through) {
                    recorder.reopen(erasure.started.id, erasure.emitted.clone())?;
                    recorder.applied.unfinished.push(erasure.started.id);
                }
                continue;
            }
            if erasure.finished_at.is_none() {
                recorder.applied.unfinished.push(erasure.started.id);
            }
            recorder.clear_obstacles(erasure, &unrecorded)?;
            recorder.erase(erasure, &unrecorded, self.end)?;
            recorder.applied.may_miss_scavenged_copies = self.was_scavenged_since;
        }

        // The reports of erasures must list the copies that the old cluster has left.
        recorder.report_clusters(&self.backups.clusters)?;
        recorder.report_backups(&self.backups.reports)?;
        if let Some(mut status) = archive {
            status.evictable_through = recorder.state.store().eviction().last.get();
            let entry = archive::Entry { status, file: None };
            recorder.report(names::ARCHIVE, archive::UPDATED, &entry)?;
        }

        // The holds come last, because one that was placed after an erasure did not prevent it.
        if self.ledger.holds_changed_at > self.end || !recorder.applied.lifted_holds.is_empty() {
            for hold in &self.ledger.holds.holds {
                recorder.place_hold(hold)?;
            }
        }
        Ok(recorder.applied)
    }
}

/// Applies commands to a restored state, and keeps the report about them.
struct Recorder<'a> {
    state: &'a mut RestoredState,
    applied: Applied,
}

impl Recorder<'_> {
    /// Records the erased events that came after the end of the restored log.
    fn list_unrestored(&mut self, events: &BTreeSet<UnrestoredEvent>) -> Result<(), Error> {
        let stream = StreamName::new(names::UNRESTORED).expect("our own names are valid");
        let events = Vec::from_iter(events.iter().cloned());
        for chunk in events.chunks(EVENTS_MAX) {
            let list = Unrestored {
                events: chunk.to_vec(),
            };
            let data = serde_json::to_vec(&list).expect("a plain struct is always JSON");
            let append = json_append(stream.clone(), Unrestored::TYPE, data.into());
            expect_appended(self.state.append_undated(append)?)?;
        }
        self.applied.unrestored_events = events.len() as u64;
        Ok(())
    }

    /// Lifts the holds that cover these events. The old cluster redacted the events, so it must have
    /// lifted the holds before.
    fn clear_obstacles(&mut self, erasure: &Erasure, positions: &[Position]) -> Result<(), Error> {
        let store = self.state.store().clone();
        let mut holds = store.holds().map_err(unreadable)?.holds;
        for &position in positions {
            let stub = store.local_record(position).map_err(unreadable)?;
            let stub = stub.expect("the position was ingested");
            assert!(
                stub.is_reclaimed(),
                "event {position} was ingested as a stub"
            );

            // A later event had replaced this one in the old cluster, but here it is current.
            if erasure::has_server_state(stub.stream()) {
                let head = store.head(&stub.stream_name()).map_err(unreadable)?;
                if head.last == Some(stub.revision()) {
                    return Err(Error::Erasures(format!(
                        "erasure {} removes the event at position {position}, which is the latest of stream {:?} in \
                         the restored log. The server depends on it: restore a later position",
                        erasure.started.id,
                        stub.stream()
                    )));
                }
            }

            while let Some(index) = holds.iter().position(|hold| hold.covers(stub.stream())) {
                self.lift_hold(holds.remove(index).name)?;
            }
        }
        Ok(())
    }

    /// Records an erasure of these ascending positions, in a log that was restored up to `end`.
    fn erase(&mut self, erasure: &Erasure, positions: &[Position], end: u64) -> Result<(), Error> {
        let id = erasure.started.id;
        let mut report = AppliedErasure {
            id,
            events: positions.len() as u64,
            deleted_streams: Vec::new(),
        };
        let mut remaining = positions.to_vec();

        if erasure.requested_at <= end {
            self.reopen(id, erasure.emitted.clone())?;
        } else {
            let subject = self.subject_of(erasure, positions)?;
            remaining.retain(|position| !subject.events.contains(position));
            report.deleted_streams = subject.streams.iter().map(ToString::to_string).collect();
            let request = Request {
                id,
                subject,
                reason: erasure.started.reason.clone(),
                rebuild: erasure.started.rebuild,
                emitted: erasure.emitted.is_some(),
                actor: erasure.started.actor.clone(),
            };
            self.change(Change::Start(request), erasure.requested_by.as_deref())?;

            // The repeated request has the time of the restore, but reports must show the original one.
            let progress = Progress {
                emitted: erasure.emitted.clone(),
                originally_requested: Some(erasure.request_time.ticks()),
                ..Progress::initial(&erasure.started)
            };
            self.append(erasure::stream_of(id), Progress::TYPE, progress.to_json())?;
        }

        for chunk in remaining.chunks(EVENTS_MAX) {
            let redaction = Change::Redact {
                erasure: id,
                positions: chunk.to_vec(),
            };
            self.change(redaction, None)?;
        }
        self.applied.erasures.push(report);
        Ok(())
    }

    /// Returns the part of an erasure's subject that the restored log has. It is empty if the log has only derived
    /// copies, because the request would put their names into `$redactions`.
    fn subject_of(&self, erasure: &Erasure, positions: &[Position]) -> Result<Subject, Error> {
        let mut streams = Vec::new();
        for erased in &erasure.started.streams {
            let stream = StreamName::new(erased.name.clone())
                .map_err(|invalid| Error::Erasures(invalid.to_string()))?;
            let head = self.state.store().head(&stream).map_err(unreadable)?;
            if head.last.is_some() {
                streams.push(stream);
            }
        }

        let mut events = positions.to_vec();
        events.retain(|position| erasure.started.positions.contains(&position.get()));
        Ok(Subject {
            tombstone: erasure.started.tombstone && !streams.is_empty(),
            events,
            streams,
        })
    }

    /// Makes the job of an erasure in the restored log run again, if it has finished there.
    fn reopen(&mut self, id: Uuid, emitted: Option<Actor>) -> Result<(), Error> {
        let store = self.state.store();
        let stream = erasure::stream_of(id);
        let last = store.head(&stream).map_err(unreadable)?.last;
        let last = last.expect("the request was ingested");
        let latest = store.record_at(&stream, last).map_err(unreadable)?;
        let latest = latest.and_then(|record| annals_json::from_slice(record.data_slice()).ok());
        let Some(finished) = latest.filter(|progress: &Progress| progress.is_finished) else {
            return Ok(());
        };

        let progress = Progress {
            rebuild: finished.rebuild,
            emitted,
            originally_requested: finished.originally_requested,
            ..Progress::default()
        };
        self.append(stream, Progress::TYPE, progress.to_json())
    }

    /// Returns the status that each valid event of `$archive` has, by its revision.
    fn archive_statuses(&self) -> Result<BTreeMap<u64, archive::Status>, Error> {
        let store = self.state.store();
        let stream = archive::stream();
        let head = store.head(&stream).map_err(unreadable)?;
        let mut statuses = BTreeMap::new();
        for revision in 0..Revision::after(head.last).get() {
            let record = store.record_at(&stream, Revision::saturating(revision));
            if let Some(record) = record.map_err(unreadable)?
                && let Ok(entry) = annals_json::from_slice::<archive::Entry>(record.data_slice())
            {
                statuses.insert(revision, entry.status);
            }
        }
        Ok(statuses)
    }

    /// Records those clusters that the restored log does not name yet.
    fn report_clusters(&mut self, clusters: &BTreeSet<Uuid>) -> Result<(), Error> {
        let earlier: Vec<Restore> = self.read_all(names::RECOVERIES, Restore::TYPE)?;
        for &former_cluster in clusters {
            let restore = Restore { former_cluster };
            if !earlier.contains(&restore) {
                self.report(names::RECOVERIES, Restore::TYPE, &restore)?;
            }
        }
        Ok(())
    }

    /// Records those backups of which the restored log has no report.
    fn report_backups(&mut self, backups: &[Completed]) -> Result<(), Error> {
        let earlier: Vec<Completed> = self.read_all(names::BACKUPS, Completed::TYPE)?;
        let mut reported: HashSet<&str> = earlier.iter().map(|report| &report.backup[..]).collect();
        for backup in backups {
            if reported.insert(&backup.backup) {
                self.report(names::BACKUPS, Completed::TYPE, backup)?;
            }
        }
        Ok(())
    }

    /// Returns the data of a stream's valid events of one type.
    fn read_all<T: DeserializeOwned>(
        &self,
        stream: &'static str,
        event_type: &str,
    ) -> Result<Vec<T>, Error> {
        let store = self.state.store();
        let stream = StreamName::new(stream).expect("our own names are valid");
        let head = store.head(&stream).map_err(unreadable)?;
        let mut values = Vec::new();
        for revision in 0..Revision::after(head.last).get() {
            let record = store.record_at(&stream, Revision::saturating(revision));
            if let Some(record) = record.map_err(unreadable)?
                && record.event_type() == event_type
                && let Ok(value) = annals_json::from_slice(record.data_slice())
            {
                values.push(value);
            }
        }
        Ok(values)
    }

    /// Appends a record that does not affect the timestamps of a later import.
    fn report(
        &mut self,
        stream: &'static str,
        event_type: &'static str,
        value: &impl Serialize,
    ) -> Result<(), Error> {
        let stream = StreamName::new(stream).expect("our own names are valid");
        let head = self.state.store().head(&stream).map_err(unreadable)?;
        if head.tombstoned {
            // That must not prevent a restore. The reports of erasures show it.
            return Ok(());
        }
        let data = serde_json::to_vec(value).expect("a plain struct is always JSON");
        let append = json_append(stream, event_type, data.into());
        expect_appended(self.state.append_undated(append)?)
    }

    fn append(
        &mut self,
        stream: StreamName,
        event_type: &'static str,
        data: Bytes,
    ) -> Result<(), Error> {
        let append = json_append(stream, event_type, data);
        let proposal = Proposal::of_node(Command::Append(append));
        expect_appended(self.state.apply(proposal)?)
    }

    fn lift_hold(&mut self, name: String) -> Result<(), Error> {
        self.change(Change::LiftHold(name.clone()), None)?;
        self.applied.lifted_holds.push(name);
        Ok(())
    }

    /// Places a hold unless it is in force. It replaces an earlier one with its name.
    fn place_hold(&mut self, hold: &Hold) -> Result<(), Error> {
        let holds = self.state.store().holds().map_err(unreadable)?;
        match holds.named(&hold.name) {
            Some(existing) if existing == hold => return Ok(()),
            Some(_) => self.lift_hold(hold.name.clone())?,
            None => {}
        }
        self.change(Change::PlaceHold(hold.clone()), None)?;
        self.applied.placed_holds.push(hold.name.clone());
        Ok(())
    }

    /// Applies a change, with the author that it had in the old cluster.
    fn change(&mut self, change: Change, author: Option<&str>) -> Result<(), Error> {
        let proposal = Proposal {
            principal: Principal::vouched(author.unwrap_or_default()),
            seed: None,
            audit: None,
            command: Command::from(change),
        };
        match self.state.apply(proposal)? {
            Outcome::Erasure(Answer::Applied(_)) => Ok(()),
            Outcome::Erasure(Answer::Rejected(rejection)) => Err(Error::Erasures(format!(
                "the restored log rejects one: {rejection}"
            ))),
            other => Err(unexpected(&other)),
        }
    }
}

fn json_append(stream: StreamName, event_type: &'static str, data: Bytes) -> Append {
    let event = Event::system_json(Uuid::new_v4(), event_type, data);
    Append::single(stream, Expected::Any, vec![event])
}

fn expect_appended(outcome: Outcome) -> Result<(), Error> {
    match outcome {
        Outcome::Appended(_) => Ok(()),
        other => Err(unexpected(&other)),
    }
}

fn unreadable(error: annals_store::Error) -> Error {
    RestoreError::from(error).into()
}

fn unexpected(outcome: &Outcome) -> Error {
    Error::Erasures(format!("a command had the unexpected outcome {outcome:?}"))
}
