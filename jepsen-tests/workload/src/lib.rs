//! The clients of the cluster under test, and the history of what they observed.
//!
//! The path of one append: a [process](mod@process) chooses streams from the shared [`board`] and
//! generates events ([`payload`]). A [call](calls) reads the clock, sends the request and maps the
//! response to an outcome. The [`Recorder`] writes it to the history, and the board is updated.
//!
//! Invariants
//! - A call is recorded exactly once, by the function that made it, with the time before its first
//!   byte was sent and the time after its response was parsed.
//! - Only processes retry, and each retry is a separate record.
//! - A call that was never sent, because no connection could be opened, is counted but not
//!   recorded: it provides no information.
//! - Only the protocol definitions are shared with the product. Its client is not used, and the
//!   outcomes follow `docs/concepts/consistency.md` alone.

#![forbid(unsafe_code)]

mod access;
mod application;
mod board;
pub mod calls;
mod endpoints;
mod enrolment;
mod erasure;
mod final_phase;
mod groups;
mod hashes;
pub mod payload;
mod plan;
mod prober;
mod process;
mod projections;
mod reads;
mod recorder;
mod revocation;
mod scavenge;
mod subscriptions;
mod timers;
pub mod wire;
mod workload;
mod writes;

pub use access::{ADMIN, AccessLoad, AccessSeen, start_access};
pub use application::create_application;
pub use endpoints::{Account, Endpoints};
pub use enrolment::{EnrolmentLoad, start_enrolments};
pub use erasure::{Copies, ERASED_PREFIX, ErasureLoad, KEPT_PREFIX, start_erasures};
pub use final_phase::{FinalOptions, FinalState, final_phase};
pub use groups::{GroupPlan, Groups};
pub use payload::seen_digest;
pub use plan::Plan;
pub use projections::{ProjectionPlan, Projections};
pub use recorder::{Counts, Recorder};
pub use revocation::{RevocationLoad, SIGNING_KEYS_FILE, signing_keys, start_revocations};
pub use scavenge::{ScavengeLoad, start_scavenges};
pub use subscriptions::Subscriptions;
pub use timers::{TimerLoad, start_timers};
pub use workload::{Running, start};

/// Ends the process when any thread panics, so that a crashed client is not mistaken for an idle
/// one.
pub fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::abort();
    }));
}
