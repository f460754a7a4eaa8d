//! The flow of a call, and the permit that travels from its admission to its handler.

use std::sync::Arc;

use annals_log::{Caller, Failure};
use http::{Extensions, HeaderMap};
use parking_lot::Mutex;

use super::{Flow, Permit, Sender};
use crate::limits::RemotePeer;

/// Carries a permit to the handler. The extensions of a request must be `Clone`.
#[derive(Clone)]
struct PermitSlot(Arc<Mutex<Option<Permit>>>);

/// Returns the flow of a call with one append.
pub fn flow_of(sender: Sender, headers: &HeaderMap) -> Flow {
    if headers.contains_key(annals_proto::SYSTEM_APPEND) {
        Flow::System(sender)
    } else {
        Flow::Single(sender)
    }
}

/// Stores the permit of an admitted call for [`take_permit`].
pub fn store_permit(extensions: &mut Extensions, permit: Permit) {
    extensions.insert(PermitSlot(Arc::new(Mutex::new(Some(permit)))));
}

/// Returns the permit of a call that makes one append.
///
/// # Errors
/// [`Failure::Broken`]: the call was not admitted.
pub fn take_permit(extensions: &Extensions) -> Result<Permit, Failure> {
    let slot = extensions.get::<PermitSlot>();
    let permit = slot.and_then(|slot| slot.0.lock().take());
    permit.ok_or_else(|| Failure::broken("admitting an append", &NotAdmitted))
}

/// A handler was reached without a permit. This is a bug, but it affects only one request.
#[derive(Debug, thiserror::Error)]
#[error("the call has no permit")]
struct NotAdmitted;

/// Returns the flow of a `BatchAppend` call.
pub fn batch_flow(caller: &Caller, extensions: &Extensions) -> Flow {
    Flow::Batch(match caller.quota_name() {
        Some(name) => Sender::Account(name.into()),
        None => connection(extensions),
    })
}

/// Returns the connection of a call as its sender.
pub fn connection(extensions: &Extensions) -> Sender {
    match RemotePeer::of(extensions) {
        Some(peer) => Sender::Connection(peer.address()),
        None => Sender::Unverified,
    }
}
