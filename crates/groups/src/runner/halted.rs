//! The responses of a group that is suspended, cancelled or paused.
//!
//! Such a group reads no events. It can still be listed, changed and deleted, and it tells its consumers
//! why they cannot connect.

use std::ops::ControlFlow;
use std::sync::Arc;

use annals_log::resumable::Halt;
use annals_log::{Failure, Log};
use tokio::sync::watch;

use super::{Runner, Shared};
use crate::definition::Definition;
use crate::handle::{Info, Request};
use crate::requests::Requests;
use crate::stats::GroupStats;

/// Responds to requests until the halt ends or changes. Returns `Break` if the group was closed.
pub(super) async fn respond(
    log: &Arc<Log>,
    definition: &Definition,
    requests: &mut Requests,
    stats: &watch::Sender<GroupStats>,
    halt: Halt,
) -> ControlFlow<()> {
    // The consumers were disconnected when the runner was dropped.
    stats.send_modify(|stats| {
        stats.consumers = 0;
        stats.in_flight = 0;
    });

    let work = definition.work();
    let rejection = || Failure::GroupFailed {
        name: definition.name.clone(),
        why: halt.to_string(),
    };
    loop {
        let request = tokio::select! {
            request = requests.next() => request,
            _ = log.halt_changed(&work, Some(halt)) => return ControlFlow::Continue(()),
        };
        match request {
            None => return ControlFlow::Break(()),
            Some(Request::Close { reply, .. }) => {
                let _ = reply.send(());
                return ControlFlow::Break(());
            }
            Some(Request::Join { reply, .. }) => {
                let _ = reply.send(Err(rejection()));
            }
            Some(Request::Replay { reply, .. }) => {
                let _ = reply.send(Err(rejection()));
            }
            Some(Request::Truncate { reply, .. }) => {
                let _ = reply.send(Err(rejection()));
            }
            Some(Request::Info(reply)) => {
                // This runner reads no events, so it takes nothing from the account's memory.
                let shared = Shared::default();
                let loaded =
                    Runner::load(log.clone(), definition.clone(), &shared, stats.clone()).await;
                if let Ok(mut runner) = loaded {
                    let _ = reply.send(Info {
                        halt: Some(halt),
                        ..runner.info().await
                    });
                }
            }
            Some(Request::Leave(_) | Request::Answer { .. } | Request::Discard { .. }) => {}
        }
    }
}
