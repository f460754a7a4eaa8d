//! The leader's work for consumer groups: it starts their tasks, and creates, changes and deletes groups.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::group::GroupName;
use annals_core::share::{self, Kind};
use annals_log::{Caller, Failure, blocking};
use annals_raft::{LeaderTask, Leadership};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, watch};

use crate::definition::Definition;
use crate::definition_log::{Change, Definitions};
use crate::registry::{Groups, Leading};
use crate::{journal, runner};

/// The maximum number of groups in a cluster.
const GROUPS_MAX: usize = Kind::Group.limits().cluster;

/// The timeout of a new leader's read barrier, after which it retries.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

impl Groups {
    /// Serves the groups whenever this node is the leader and is not drained. Runs until the
    /// process stops.
    pub async fn run(self: Arc<Self>, drained: watch::Receiver<bool>) {
        let task = LeaderTask {
            name: "consumer groups",
            stop: self.log.stopping().clone(),
            drained: Some(drained),
        };
        task.run(self.log.watch_status(), |leadership| {
            serve(self.clone(), leadership)
        })
        .await;
    }
}

async fn serve(groups: Arc<Groups>, leadership: Leadership) -> Result<(), Failure> {
    loop {
        // Startup is cancellable. Otherwise shutdown would wait for a quorum, which never forms if
        // all nodes are stopping.
        let started = leadership
            .stop
            .run_until_cancelled(Leading::start(&groups, &leadership))
            .await;
        let Some(leading) = started.transpose()? else {
            return Ok(());
        };
        *groups.leading.lock() = Some(leading);
        tokio::select! {
            () = leadership.stop.cancelled() => break,
            () = groups.reload.notified() => groups.end(),
        }
    }
    if !leadership.lost.is_cancelled() {
        // This node is still the leader, so the runners can write their final checkpoints.
        groups.close_all().await;
    }
    groups.end();
    Ok(())
}

impl Leading {
    /// Loads the definitions and starts a runner for each group.
    async fn start(groups: &Groups, leadership: &Leadership) -> Result<Arc<Leading>, Failure> {
        // After a reload, a drain or a loss of its quorum, this leader's own earlier writes may still commit.
        let log = &groups.log;
        let previous_term = groups.started_in_term.lock().replace(leadership.term);
        if previous_term == Some(leadership.term) {
            journal::write_barrier(log).await;
        }

        // Apply everything that earlier leaders wrote before reading it.
        log.read_barrier(Instant::now() + BARRIER_TIMEOUT).await?;
        let store = log.store().clone();
        let definitions = blocking(move || journal::load_definitions(&store)).await?;

        // An earlier leader may have stopped in the middle of a deletion.
        if let Some(name) = &definitions.last_deleted
            && let Err(failure) = journal::remove(log, name).await
        {
            tracing::warn!(group = %name, failure = failure.message(), "cannot delete the streams of a deleted group");
        }

        let leading = Arc::new(Leading {
            log: log.clone(),
            reload: groups.reload.clone(),
            term: leadership.term,
            stop: leadership.lost.child_token(),
            shared: Arc::default(),
            definitions: Arc::new(tokio::sync::Mutex::new(definitions)),
            handles: Mutex::default(),
        });
        let stored = leading.lock_definitions().await;
        leading.start_runners(&stored).await;
        Ok(leading)
    }

    /// Creates a group and starts its runner. Durable on return.
    ///
    /// # Errors
    /// [`Failure::GroupExists`], [`Failure::GroupFailed`] if there are too many groups or the names
    /// are too long, [`share::Exhausted`] as a failure, or a failure to write the definition.
    pub async fn create(
        self: &Arc<Self>,
        caller: &Caller,
        definition: Definition,
    ) -> Result<(), Failure> {
        let principal = self.log.principal(caller)?;
        let definition = Definition {
            account: share::account_of(&principal),
            ..definition
        };
        let name = definition.name.clone();
        let mut stored = self.lock_definitions().await;

        // Validate the new group against the existing ones.
        if stored.get(&name).is_some() {
            return Err(Failure::GroupExists(name));
        }
        if let Some(account) = &definition.account {
            let others = stored.iter().filter_map(|other| other.account.as_deref());
            Kind::Group.admit(account, others)?;
        }
        if stored.iter().count() >= GROUPS_MAX {
            return Err(Failure::GroupFailed {
                name,
                why: format!("the limit of {GROUPS_MAX} groups is reached"),
            });
        }
        if definition.streams().is_none() {
            return Err(Failure::GroupFailed {
                name,
                why: "the combined stream and group name is too long".into(),
            });
        }

        // The new group must not resume where an earlier one has stopped, or replay what that has parked.
        journal::discard_leftovers(&self.log, &definition).await?;

        // Commit the definition before the group is served.
        log_warnings(&definition, None);
        let change = stored.defining(definition.clone());
        let leading = self.clone();
        let caller = caller.clone();
        to_completion(async move {
            leading.save(&caller, &mut stored, change).await?;
            leading.start_runner(definition).await;
            Ok(())
        })
        .await
    }

    /// Replaces the definition of a group with the result of `update`, and restarts the group. Its
    /// consumers are disconnected.
    ///
    /// # Errors
    /// [`Failure::GroupNotFound`], or a failure to write the definition.
    pub async fn update(
        self: &Arc<Self>,
        caller: &Caller,
        name: &GroupName,
        update: impl FnOnce(&Definition) -> Definition,
    ) -> Result<(), Failure> {
        let mut stored = self.lock_definitions().await;
        let Some(current) = stored.get(name) else {
            return Err(Failure::GroupNotFound(name.clone()));
        };
        let definition = update(current);
        log_warnings(&definition, Some(current));

        let change = stored.defining(definition.clone());
        let leading = self.clone();
        let caller = caller.clone();
        to_completion(async move {
            leading.save(&caller, &mut stored, change).await?;
            leading.start_runner(definition).await;
            Ok(())
        })
        .await
    }

    /// Removes a group with its checkpoints and parked messages. Its consumers are disconnected.
    ///
    /// # Errors
    /// [`Failure::GroupNotFound`], or a failure to write the definitions or to delete the streams.
    pub async fn delete(
        self: &Arc<Self>,
        caller: &Caller,
        name: &GroupName,
    ) -> Result<(), Failure> {
        let mut stored = self.lock_definitions().await;
        if stored.get(name).is_none() {
            return Err(Failure::GroupNotFound(name.clone()));
        }

        let change = stored.deleting(name);
        let leading = self.clone();
        let caller = caller.clone();
        let name = name.clone();
        to_completion(async move {
            leading.save(&caller, &mut stored, change).await?;

            // Close the runner first, so that its final checkpoint is deleted too.
            leading.close_runner(&name).await;
            let removed = journal::remove(&leading.log, &name).await;
            removed.map_err(Failure::unfinished)
        })
        .await
    }

    /// Restarts all groups. Their consumers are disconnected.
    ///
    /// # Errors
    /// The node is stopping.
    pub async fn restart(self: &Arc<Self>) -> Result<(), Failure> {
        let stored = self.lock_definitions().await;
        let leading = self.clone();
        to_completion(async move {
            leading.start_runners(&stored).await;
            Ok(())
        })
        .await
    }

    /// Starts a runner for a group, once all writes of the previous one are applied. Requests
    /// that arrive meanwhile wait for the new runner.
    async fn start_runner(&self, definition: Definition) {
        let name = definition.name.clone();
        let (handle, runner) = runner::prepare(
            self.log.clone(),
            self.shared.clone(),
            definition,
            self.stop.clone(),
        );
        let previous = self.handles.lock().insert(name.clone(), handle);
        if let Some(previous) = previous {
            previous.close(Failure::GroupDropped(name)).await;
            let settled = journal::write_barrier(&self.log);
            self.stop.run_until_cancelled(settled).await;
        }
        tokio::spawn(runner);
    }

    async fn start_runners(&self, definitions: &Definitions) {
        let all = definitions.iter().cloned();
        futures::future::join_all(all.map(|definition| self.start_runner(definition))).await;
    }

    /// Unregisters the runner of a group and waits until it has closed.
    async fn close_runner(&self, name: &GroupName) {
        let removed = self.handles.lock().remove(name);
        if let Some(handle) = removed {
            handle.close(Failure::GroupDropped(name.clone())).await;
        }
    }

    async fn lock_definitions(&self) -> OwnedMutexGuard<Definitions> {
        self.definitions.clone().lock_owned().await
    }

    /// Commits a change and, if that succeeds, applies it to `stored`.
    async fn save(
        &self,
        caller: &Caller,
        stored: &mut Definitions,
        change: Change,
    ) -> Result<(), Failure> {
        // After a reload, `stored` is a stale copy, and its successor would not see the change.
        if self.stop.is_cancelled() {
            return Err(Failure::NotReady);
        }
        if let Err(failure) = journal::save_change(&self.log, caller, stored, change).await {
            if requires_reload(&failure) {
                self.stop.cancel();
                self.reload.notify_one();
            }
            return Err(failure);
        }

        // If this fails, the next change tries again.
        if let Err(failure) = journal::truncate_definitions(&self.log, stored.first_needed()).await
        {
            tracing::warn!(
                failure = failure.message(),
                "cannot truncate the superseded definitions of groups"
            );
        }
        Ok(())
    }
}

/// True if the log may have a change that this node does not know: the failed one, or one with which it
/// conflicts. A reload disconnects the consumers of all groups, so no other rejection causes one.
fn requires_reload(failure: &Failure) -> bool {
    failure.may_have_applied() || matches!(failure, Failure::Decided { .. })
}

/// Runs a change of a group to its end, even if its caller cancels the request. Otherwise the log could
/// have a change that this node does not know, and the next change would restart all groups.
async fn to_completion(
    change: impl Future<Output = Result<(), Failure>> + Send + 'static,
) -> Result<(), Failure> {
    match tokio::spawn(change).await {
        Ok(result) => result,
        Err(error) => Err(Failure::broken("changing a group", &error)),
    }
}

/// Logs the settings that may have no effect. The protocol cannot return a warning.
fn log_warnings(definition: &Definition, before: Option<&Definition>) {
    for warning in definition.warnings(before) {
        tracing::warn!(group = %definition.name, "{warning}");
    }
}

#[cfg(test)]
mod tests {
    use annals_core::{Position, StreamName};

    use super::*;

    #[test]
    fn no_rejection_that_a_caller_can_provoke_restarts_the_groups() {
        for rejection in [
            Failure::Unauthenticated,
            Failure::Overloaded,
            Failure::invalid("data", "too long"),
        ] {
            assert!(!requires_reload(&rejection), "{rejection:?}");
        }

        let deleted = Failure::StreamDeleted {
            stream: StreamName::new("definitions").expect("a name"),
            tombstoned: true,
        };
        assert!(requires_reload(&deleted.decided(Position::START)));
        assert!(requires_reload(&Failure::TimedOut("no quorum".to_owned())));
    }
}
