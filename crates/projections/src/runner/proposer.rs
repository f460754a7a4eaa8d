//! Proposes a runner's commands, and tracks the registry entry on which they are based.
//!
//! A step counts as committed only once it is applied on this node, which may be a follower. So the
//! states that the runner reads are never older than its checkpoint.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::erasure::Rejection;
use annals_core::projection::{
    Answer, Change, Checkpoint, Ending, Generation, Projection, Reason, Step,
};
use annals_core::system_streams::names;
use annals_core::{Command, Housekeeping, Outcome, Permission, Principal};
use annals_log::{Author, Component, Failure, LEADERLESS_MAX};
use annals_raft::{Route, WaitLimits};
use annals_store::Store;
use tokio::sync::watch;

use super::round::Round;
use super::{Interruption, Turn};
use crate::blame::{BatchOutcome, EventFailure, FailureKind};
use crate::handle::{Projections, work_of};
use crate::stats::Stats;
use crate::step;

/// How long to wait for a command to be committed, and again for it to be applied on this node.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// Takes the place of a failure reason in the node's log. A reason can quote events. Operators can read
/// that log without permission to read the projection, and no erasure reaches it.
pub(super) const REASON_NOT_LOGGED: &str = "see `annals projection show`";

/// A runner's connection to the log.
pub(super) struct Proposer {
    projections: Arc<Projections>,
    /// The projection's entry in this node's registry.
    entry: watch::Receiver<Arc<Projection>>,
    /// The entry as of the runner's last step. The next step is based on it.
    projection: Arc<Projection>,
    stats: Arc<Stats>,
    round: Round,
}

impl Proposer {
    pub(super) fn new(
        projections: Arc<Projections>,
        entry: watch::Receiver<Arc<Projection>>,
        stats: Arc<Stats>,
    ) -> Proposer {
        let projection = entry.borrow().clone();
        Proposer {
            projections,
            entry,
            projection,
            stats,
            round: Round::default(),
        }
    }

    pub(super) fn projections(&self) -> &Arc<Projections> {
        &self.projections
    }

    pub(super) fn store(&self) -> &Store {
        self.projections.log.store()
    }

    /// Returns the projection as of the runner's last step.
    pub(super) fn projection(&self) -> &Arc<Projection> {
        &self.projection
    }

    pub(super) fn stats(&self) -> &Arc<Stats> {
        &self.stats
    }

    /// Returns a generation as of the runner's last step.
    pub(super) fn generation(&self, number: u32) -> &Generation {
        self.projection
            .generation(number)
            .expect("a runner restarts when a generation is removed")
    }

    /// Returns a step that follows the generation's checkpoint and has no effects yet.
    pub(super) fn empty_step(&self, generation: u32) -> Step {
        step::empty(&self.projection, self.generation(generation))
    }

    /// Waits until the entry on this node differs from the one that the runner knows. Cancel safe.
    pub(super) async fn changed(&mut self) -> Interruption {
        let known = &self.projection;
        let differs = |current: &Arc<Projection>| {
            current.version != known.version || current.generations().ne(known.generations())
        };
        // An error means that the projection was deleted or moved to another node, which is a change too.
        let _ = self.entry.wait_for(differs).await;
        Interruption::Changed
    }

    /// Proposes a step with the owner's permissions, and waits until it is applied on this node. If the
    /// log rejects something that the step writes, nothing is applied and the result is a failed event.
    pub(super) async fn commit_step(
        &mut self,
        step: Step,
        owner: Arc<Principal>,
    ) -> Result<BatchOutcome<()>, Interruption> {
        let generation = step.generation;
        let folded_events = step.events;
        let emitted_events = step.emitted.len();
        let expected_version = version_after(&step);

        // Propose the step. The admission gate can reject it, and so can `apply`.
        let author = Author::Projection { owner: &owner };
        let response = match self.propose(author, Command::Project(Box::new(step))).await {
            Ok(outcome) => outcome.into_projection().map_err(Failure::from)?,
            Err(failure) => {
                return classify_rejection(generation, failure).map(BatchOutcome::EventFailed);
            }
        };
        let checkpoint = match response {
            Ok(Answer::Stepped(checkpoint)) => checkpoint,
            // The step was superseded. Restart once this node has the entry that superseded it.
            Ok(_) => return Err(self.wait_until_applied().await),
            Err(rejection) => {
                let stream = match rejection.violations.first() {
                    Some(violation) => violation.stream.to_string(),
                    None => String::new(),
                };
                let reason =
                    format!("it writes to the stream {stream}, which was permanently deleted");
                return Ok(BatchOutcome::EventFailed(EventFailure::target(
                    &stream, reason,
                )));
            }
        };
        self.round.note_step();
        self.stats.steps.add(1);
        self.stats.events.add(folded_events.into());
        self.stats.emitted.add(emitted_events as u64);

        // Continue only if this node has applied the step, and nothing else has changed the projection.
        // The wait also ends for our own step, so the entry decides whether its result is an interruption.
        let interruption = self.wait_until_applied().await;
        let current = self.entry.borrow().clone();
        let is_as_expected = current.version == expected_version
            && has_only_moved(&self.projection, &current, generation, checkpoint);
        if !is_as_expected {
            return Err(interruption);
        }
        self.projection = current;
        Ok(BatchOutcome::Done(()))
    }

    /// Ends the turn of one job, to which the steps since the previous turn belong.
    pub(super) fn end_turn(&mut self, turn: Turn) {
        self.round.end_turn(turn);
    }

    /// Reports the progress of the projection, if it has made any since the previous round.
    pub(super) fn end_round(&mut self) {
        if self.round.is_progress() {
            let work = work_of(&self.projection);
            self.projections.log.note_progress(&work);
        }
        self.round = Round::default();
    }

    /// True if an erasure may have caused the change that ended this run. Its commands increment the
    /// version, and leave the definitions and the status as they are.
    pub(super) fn may_be_fenced(&self) -> bool {
        if self.store().registers().last_redaction.is_none() {
            return false;
        }
        let known = &self.projection;
        let current = self.entry.borrow();
        current.version != known.version
            && current.status == known.status
            && current.definition == known.definition
            && current.last_generation == known.last_generation
    }

    /// Marks a generation as faulted.
    pub(super) async fn fault(&mut self, generation: u32, reason: &str) -> Interruption {
        let reason = Reason::new(reason);
        tracing::warn!(
            projection = %self.projection.name,
            generation,
            reason = REASON_NOT_LOGGED,
            "projection faulted"
        );
        self.end(generation, Ending::Faulted(reason)).await
    }

    /// Ends a generation, unless its checkpoint or the projection has changed in the meantime.
    pub(super) async fn end(&mut self, generation: u32, ending: Ending) -> Interruption {
        let change = Change::End {
            projection: self.projection.id,
            version: self.projection.version,
            generation,
            after: self.generation(generation).checkpoint.position,
            ending,
        };
        self.change(change).await
    }

    /// Proposes a change of the projection. The runner restarts in any case: if this change has no
    /// effect, another one has come first.
    pub(super) async fn change(&mut self, change: Change) -> Interruption {
        let author = Author::Component(Component::Projections);
        let command = Housekeeping::ChangeProjection(change).into();
        match self.propose(author, command).await {
            Ok(_) => self.wait_until_applied().await,
            Err(failure) => Interruption::Infrastructure(failure),
        }
    }

    /// Waits until this node has applied a change of the entry that the leader has committed.
    /// Returns the reason to restart, for a caller that did not expect that change.
    async fn wait_until_applied(&mut self) -> Interruption {
        tokio::time::timeout(COMMAND_TIMEOUT, self.changed())
            .await
            .unwrap_or(Interruption::Infrastructure(Failure::NotReady))
    }

    async fn propose(&self, author: Author<'_>, command: Command) -> Result<Outcome, Failure> {
        let limits = WaitLimits {
            outcome: Instant::now() + COMMAND_TIMEOUT,
            leader: LEADERLESS_MAX,
        };
        let log = &self.projections.log;
        log.propose(author, command, Route::Forward, limits).await
    }
}

/// Returns the projection's version after a step. A step that leaves the checkpoint in place increments
/// the version instead, so that it cannot be applied twice either.
fn version_after(step: &Step) -> u32 {
    if step.through == step.after {
        step.version.wrapping_add(1)
    } else {
        step.version
    }
}

/// Returns true if the checkpoints of `current` are those of `previous`, except that one generation has
/// moved to `checkpoint`.
fn has_only_moved(
    previous: &Projection,
    current: &Projection,
    moved_generation: u32,
    checkpoint: Checkpoint,
) -> bool {
    let expected = previous.generations().map(|generation| {
        if generation.number == moved_generation {
            checkpoint
        } else {
            generation.checkpoint
        }
    });
    let actual = current
        .generations()
        .map(|generation| generation.checkpoint);
    actual.eq(expected)
}

/// Returns the event failure for a step that the log rejected because of what it writes.
///
/// # Errors
/// A legal hold faults the generation, whatever its policy for failed events is: the step succeeds once the hold
/// is lifted, so no event may be skipped. Any other failure is an infrastructure error, after which the outcome
/// of the step may be unknown.
fn classify_rejection(generation: u32, failure: Failure) -> Result<EventFailure, Interruption> {
    match failure {
        Failure::AccessDenied {
            operation, stream, ..
        } => {
            if operation == Permission::Read.operation() {
                let reason =
                    format!("it links to the stream {stream}, which its owner may not read");
                return Ok(EventFailure::new(FailureKind::Name(stream), reason));
            }
            // The permission to write an index is the permission to use its type or tag.
            for (prefix, what) in [(names::EVENT_TYPE, "type"), (names::TAG, "tag")] {
                if let Some(name) = stream.strip_prefix(prefix) {
                    let reason = format!(
                        "its owner may not write to the stream {stream}, so it cannot emit this {what}"
                    );
                    return Ok(EventFailure::new(
                        FailureKind::TypeOrTag(name.to_owned()),
                        reason,
                    ));
                }
            }
            let reason = if operation == Permission::Delete.operation() {
                format!("its owner needs $d or $mw to truncate the stream {stream} after a reset")
            } else {
                format!("its owner may not write to the stream {stream}")
            };
            Ok(EventFailure::target(&stream, reason))
        }
        Failure::AppendTooLarge { size, max } => {
            let reason = format!("the append of {size} bytes exceeds the limit of {max} bytes");
            Ok(EventFailure::new(FailureKind::Limit, reason))
        }
        // The script or the schema is more likely wrong than the event, so nothing may be dropped for it.
        Failure::SchemaMismatch(why) => Ok(EventFailure::new(FailureKind::Thrown, why)),
        Failure::Invalid { why, .. } => Ok(EventFailure::new(FailureKind::Input, why)),
        Failure::Erasure(rejection) if matches!(*rejection, Rejection::Immutable { .. }) => {
            let reason = format!("{rejection} Enable the projection after the hold is lifted.");
            Err(Interruption::Fault { generation, reason })
        }
        other => Err(Interruption::Infrastructure(other)),
    }
}

#[cfg(test)]
mod tests {
    use annals_core::Position;

    use super::*;
    use crate::fixtures;

    fn checkpoint_at(position: u64) -> Checkpoint {
        Checkpoint {
            position: Position::new(position),
            ..Checkpoint::default()
        }
    }

    #[test]
    fn a_step_moves_either_the_checkpoint_or_the_version() {
        let projection = fixtures::projection();
        let mut step = step::empty(&projection, &projection.live);
        assert_eq!(version_after(&step), projection.version + 1);

        step.through = step.after.next();
        assert_eq!(version_after(&step), projection.version);
    }

    #[test]
    fn a_runner_notices_a_step_of_another_runner() {
        let previous = fixtures::projection();
        let live = previous.live.number;
        let mut current = previous.clone();
        assert!(
            !has_only_moved(&previous, &current, live, checkpoint_at(7)),
            "not applied yet"
        );

        current.live.checkpoint = checkpoint_at(7);
        assert!(has_only_moved(&previous, &current, live, checkpoint_at(7)));

        current.live.checkpoint = checkpoint_at(9);
        assert!(
            !has_only_moved(&previous, &current, live, checkpoint_at(7)),
            "moved further"
        );
    }

    #[test]
    fn a_denied_link_blames_the_input_and_a_denied_write_the_target() {
        let kind_when_denied = |permission: Permission| {
            let denied = Failure::AccessDenied {
                operation: permission.operation(),
                stream: "orders".to_owned(),
                who: None,
                reason: None,
            };
            classify_rejection(1, denied)
                .expect("an event failure")
                .kind
        };
        let target = FailureKind::Target(Some("orders".to_owned()));
        assert_eq!(
            kind_when_denied(Permission::Read),
            FailureKind::Name("orders".to_owned())
        );
        assert_eq!(kind_when_denied(Permission::Write), target);
        assert_eq!(kind_when_denied(Permission::Delete), target);
    }

    #[test]
    fn a_denied_index_is_a_forbidden_type_or_tag() {
        for index in ["$et-Paid", "$tag-Paid"] {
            let denied = Failure::AccessDenied {
                operation: Permission::Write.operation(),
                stream: index.to_owned(),
                who: None,
                reason: None,
            };
            let failure = classify_rejection(1, denied).expect("an event failure");
            assert_eq!(failure.kind, FailureKind::TypeOrTag("Paid".to_owned()));
        }
    }

    #[test]
    fn a_step_that_a_hold_rejects_faults_the_generation() {
        let rejection = Rejection::Immutable {
            hold: "audit-7".to_owned(),
            stream: "ledger".to_owned(),
        };
        let classified = classify_rejection(2, rejection.into());
        assert!(matches!(
            classified,
            Err(Interruption::Fault { generation: 2, reason }) if reason.contains("audit-7")
        ));
    }

    #[test]
    fn an_unavailable_log_is_not_the_failure_of_an_event() {
        let classified = classify_rejection(1, Failure::NotReady);
        assert!(matches!(classified, Err(Interruption::Infrastructure(_))));
    }
}
