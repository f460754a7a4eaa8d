//! The erasures of each account, and the limits that keep one account from starving the others.
//!
//! Administrators have no share, and take nothing from the pools. The cluster has no limit on unfinished erasures
//! that accounts could use up for each other.
//!
//! # Limitations
//! Each node admits one request of an account at a time, and counts those that were committed before. Requests that
//! reach several nodes at once can therefore exceed [`UNFINISHED_MAX`] by a few. The leader limits the jobs that
//! run, whatever their number.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use annals_core::Revision;
use annals_core::erasure::{self, Actor};
use annals_log::resumable::{Halt, Halts};
use annals_log::{Eraser, Failure, blocking};
use annals_quota::table::{ERASURE_CHANGES, ERASURE_PREVIEWS, ERASURE_REPORTS};
use annals_quota::{Guard, Key, Pool};
use annals_store::Store;
use uuid::Uuid;

use crate::journal::work_of;
use crate::{Erasures, journal};

/// The maximum number of unfinished erasures of an account that is no administrator. A burst of requests
/// fits.
/// Limit (requests): RESOURCE_EXHAUSTED.
const UNFINISHED_MAX: usize = 32;

/// The part of a pool that a call holds until this is dropped.
#[must_use]
pub struct Turn {
    _guard: Option<Guard>,
}

/// The pools, and what this node has read of `$erasures`.
pub(crate) struct Shares {
    previews: Pool,
    reports: Pool,
    changes: Pool,
    pub(crate) index: Arc<parking_lot::Mutex<Index>>,
}

/// The erasures by the party that has requested them.
#[derive(Default)]
pub(crate) struct Index {
    /// The number of links that were read.
    length: u64,
    /// The erasures of each party, in the order of their requests.
    by_party: HashMap<String, Vec<Uuid>>,
    unfinished: Unfinished,
}

/// The erasures of each share that were unfinished when they were last read.
#[derive(Default)]
struct Unfinished {
    by_share: HashMap<String, HashSet<Uuid>>,
}

/// The state of a job, as far as it concerns a share.
#[derive(Clone, Copy)]
enum JobState {
    /// It runs, waits or is suspended, and takes a place.
    Open,
    /// An administrator has freed its place, and may still resume it.
    Cancelled,
    Finished,
}

impl Shares {
    pub(crate) fn new() -> Shares {
        Shares {
            previews: Pool::new(&ERASURE_PREVIEWS),
            reports: Pool::new(&ERASURE_REPORTS),
            changes: Pool::new(&ERASURE_CHANGES),
            index: Arc::default(),
        }
    }

    /// Returns a turn to run a preview, if one is free.
    pub(crate) fn preview_turn(&self, eraser: &Eraser) -> Result<Turn, Failure> {
        let Some(share) = eraser.actor.share() else {
            return Ok(Turn { _guard: None });
        };
        match self.previews.try_take(&Key::account(&share), 1) {
            Ok(guard) => Ok(Turn { _guard: Some(guard) }),
            Err(_exhausted) => Err(Failure::QuotaExceeded(
                "This account or this node is already running too many previews of erasures. Try again, or use \
                 another node."
                    .to_owned(),
            )),
        }
    }

    /// Waits for a turn to build reports.
    pub(crate) async fn report_turn(&self, eraser: &Eraser) -> Turn {
        turn(&self.reports, eraser).await
    }

    /// Waits for a turn to commit a request, a retry or a confirmation.
    pub(crate) async fn change_turn(&self, eraser: &Eraser) -> Turn {
        turn(&self.changes, eraser).await
    }
}

impl Erasures {
    /// Checks that a caller may have a job for this erasure. It must keep the turn until the request or the retry is
    /// committed.
    ///
    /// # Errors
    /// [`Failure::QuotaExceeded`], or the failure of a read.
    pub async fn admit_request(&self, eraser: &Eraser, id: Uuid) -> Result<Turn, Failure> {
        let turn = self.shares.change_turn(eraser).await;

        // A repeated request starts no job.
        let store = self.log.store().clone();
        if blocking(move || journal::erasure(&store, id))
            .await?
            .is_none()
        {
            self.check_share(eraser, id).await?;
        }
        Ok(turn)
    }

    /// Checks that the caller's share has space for a job of this erasure. The caller must have a turn.
    pub(crate) async fn check_share(&self, eraser: &Eraser, id: Uuid) -> Result<(), Failure> {
        let Some(share) = eraser.actor.share() else {
            return Ok(());
        };
        self.log
            .read_barrier(Instant::now() + journal::COMMAND_TIMEOUT)
            .await?;
        let halts = self.log.halts().await?;
        let store = self.log.store().clone();
        let index = self.shares.index.clone();
        blocking(move || {
            let mut index = index.lock();
            index.catch_up(&store)?;
            index
                .unfinished
                .admit(&share, id, |other| job_state(&store, &halts, other))
        })
        .await
    }
}

impl Unfinished {
    /// Counts an erasure against the share of the party that has requested it, if that has one.
    fn add(&mut self, actor: &Actor, id: Uuid) {
        if let Some(share) = actor.share() {
            self.by_share.entry(share).or_default().insert(id);
        }
    }

    /// Checks that a share has a place for the job of an erasure, and forgets its finished ones.
    fn admit(
        &mut self,
        share: &str,
        id: Uuid,
        state_of: impl Fn(Uuid) -> Result<JobState, Failure>,
    ) -> Result<(), Failure> {
        let Some(erasures) = self.by_share.get_mut(share) else {
            return Ok(());
        };
        let others: Vec<Uuid> = erasures
            .iter()
            .copied()
            .filter(|other| *other != id)
            .collect();
        let mut open = 0;
        for other in others {
            match state_of(other)? {
                JobState::Open => open += 1,
                JobState::Cancelled => {}
                JobState::Finished => {
                    erasures.remove(&other);
                }
            }
        }
        if open < UNFINISHED_MAX {
            return Ok(());
        }
        Err(Failure::QuotaExceeded(format!(
            "Quota exceeded: an account can have at most {UNFINISHED_MAX} erasures whose jobs have not finished. \
             Nothing was changed. Try again when one has finished."
        )))
    }
}

impl Index {
    /// Returns up to `limit` erasures of a party before a place in its own list, the latest first, and the place at
    /// which the next page starts. Blocking.
    pub(crate) fn page(
        &mut self,
        store: &Store,
        party: &str,
        before: Option<u64>,
        limit: usize,
    ) -> Result<(Vec<Uuid>, Option<u64>), Failure> {
        self.catch_up(store)?;
        let all = self
            .by_party
            .get(party)
            .map(Vec::as_slice)
            .unwrap_or_default();
        let before = before.and_then(|before| usize::try_from(before).ok());
        let end = before.map_or(all.len(), |before| before.min(all.len()));
        let start = end.saturating_sub(limit);
        let ids = all[start..end].iter().rev().copied().collect();
        Ok((ids, (start > 0).then_some(start as u64)))
    }

    /// Reads the new links. A request and a retry both add one. Blocking.
    fn catch_up(&mut self, store: &Store) -> Result<(), Failure> {
        let list = erasure::erasures_stream();
        for revision in self.length..journal::length(store, &list)? {
            if let Some(id) = journal::listed_at(store, revision)?
                && let Some(recorded) = journal::erasure(store, id)?
            {
                let actor = &recorded.request.actor;
                let link = store.position_at(&list, Revision::saturating(revision))?;
                if link == Some(recorded.position.next())
                    && let Some(party) = actor.party()
                {
                    self.by_party.entry(party).or_default().push(id);
                }
                if !recorded.progress.is_finished {
                    self.unfinished.add(actor, id);
                }
            }
            self.length = revision + 1;
        }
        Ok(())
    }
}

/// Reads the state of the job of an erasure. Blocking.
fn job_state(store: &Store, halts: &Halts, id: Uuid) -> Result<JobState, Failure> {
    if journal::erasure(store, id)?.is_none_or(|recorded| recorded.progress.is_finished) {
        return Ok(JobState::Finished);
    }
    if halts.of(&work_of(id)) == Some(Halt::Cancelled) {
        return Ok(JobState::Cancelled);
    }
    Ok(JobState::Open)
}

async fn turn(pool: &Pool, eraser: &Eraser) -> Turn {
    let Some(share) = eraser.actor.share() else {
        return Turn { _guard: None };
    };
    let key = Key::account(&share);
    Turn {
        _guard: Some(pool.take(&key, 1).await),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Uuid = Uuid::from_u128(1);
    const NEW: Uuid = Uuid::from_u128(1_000);

    /// Returns the state after Ann has requested as many erasures as an account can have.
    fn filled_by_ann(was_admin: bool) -> Unfinished {
        let ann = Actor::Account {
            name: "ann".to_owned(),
            incarnation: Uuid::nil(),
            was_admin,
        };
        let mut unfinished = Unfinished::default();
        for number in 1..=UNFINISHED_MAX {
            unfinished.add(&ann, Uuid::from_u128(number as u128));
        }
        unfinished
    }

    /// True if a share gets a place while the job of [`FIRST`] has this state, and all others are open.
    fn admits(unfinished: &mut Unfinished, share: &str, id: Uuid, first: JobState) -> bool {
        let state_of = |other| {
            Ok(if other == FIRST {
                first
            } else {
                JobState::Open
            })
        };
        let admitted = unfinished.admit(share, id, state_of);
        assert!(matches!(admitted, Ok(()) | Err(Failure::QuotaExceeded(_))));
        admitted.is_ok()
    }

    #[test]
    fn an_account_uses_up_only_its_own_share() {
        let mut unfinished = filled_by_ann(false);
        assert!(!admits(&mut unfinished, "ann", NEW, JobState::Open));
        assert!(admits(&mut unfinished, "bob", NEW, JobState::Open));
    }

    #[test]
    fn the_erasures_of_an_administrator_count_against_no_share() {
        assert!(filled_by_ann(true).by_share.is_empty());
    }

    #[test]
    fn the_retry_of_an_unfinished_erasure_needs_no_further_place() {
        assert!(admits(
            &mut filled_by_ann(false),
            "ann",
            FIRST,
            JobState::Open
        ));
    }

    #[test]
    fn a_job_frees_its_place_when_it_has_finished_and_while_it_is_cancelled() {
        let mut unfinished = filled_by_ann(false);
        assert!(admits(&mut unfinished, "ann", NEW, JobState::Cancelled));
        assert!(!admits(&mut unfinished, "ann", NEW, JobState::Open));
        assert!(admits(&mut unfinished, "ann", NEW, JobState::Finished));
    }
}
