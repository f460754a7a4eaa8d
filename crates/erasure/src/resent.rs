//! Requests another scrub when a client has sent erased content again ([`Resent`]).
//!
//! # Invariants
//! - A notice is dismissed only after this node has applied a request that covers it. So the report of the
//!   erasure is pending from the moment of the command until every node has scrubbed.
//! - The delay before a request doubles while such commands keep arriving. A client that retries forever
//!   therefore causes about one scrub per minute.

use std::time::{Duration, Instant};

use annals_log::Failure;
use annals_raft::Phase;
use annals_store::Resent;

use crate::{Erasures, journal, scrub};

/// The first and the longest delay between a notice and its request.
const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(60);

/// The time without a notice after which the delay starts again at its minimum.
const QUIET_PERIOD: Duration = Duration::from_secs(600);

/// Requests a scrub for each notice of this node. Returns when the process stops.
pub(crate) async fn run(erasures: &Erasures) {
    let log = &erasures.log;
    let work = async {
        let mut notices = log.store().watch_resent();
        let mut delay = DELAY_MIN;
        loop {
            let waiting_since = Instant::now();
            if notices.wait_for(Option::is_some).await.is_err() {
                return;
            }
            if waiting_since.elapsed() >= QUIET_PERIOD {
                delay = DELAY_MIN;
            }
            tokio::time::sleep(delay).await;
            let notice = notices.borrow().expect("only this task dismisses notices");

            // Every node has the notice. The leader goes first, so that its request is usually the only one.
            let status = log.status();
            let is_leader = matches!(status.leader, Some((leader, _)) if leader == status.node);
            if !is_leader {
                tokio::time::sleep(delay * 2).await;
            }
            if let Err(error) = request_scrub(erasures, notice).await {
                tracing::warn!(%error, "cannot request the removal of erased content that was sent again; retrying");
            }
            delay = (delay * 2).min(DELAY_MAX);
        }
    };
    log.stopping().run_until_cancelled(work).await;
}

/// Requests a scrub unless another node has done so, and dismisses the notice.
async fn request_scrub(erasures: &Erasures, notice: Resent) -> Result<(), Failure> {
    let log = &erasures.log;

    // A node that is still applying its log may not have reached the request yet.
    let mut status = log.watch_status();
    let ready = status.wait_for(|status| status.phase == Phase::Ready);
    if ready.await.is_err() {
        return Err(Failure::ShuttingDown);
    }

    if !scrub::current(erasures).await?.covers(notice) {
        tracing::info!(after = %notice.at, "a client may have sent erased content again; requesting a scrub");
        let position = scrub::request_again(log, notice).await?;
        let deadline = Instant::now() + journal::COMMAND_TIMEOUT;
        log.wait_for(position, deadline).await?;
    }
    log.store().dismiss_resent(notice);
    Ok(())
}
