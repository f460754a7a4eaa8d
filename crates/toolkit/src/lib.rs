//! Event sourcing for applications, on Annals or KurrentDB.
//!
//! - A [`Decider`] has the rules of one kind of entity, as two pure functions. Its events are an enum.
//! - A [`Repository`] loads an entity, decides and appends in one call, with optimistic
//!   concurrency.
//! - A [`QueryDecider`] has rules that span entities. A [`QueryRepository`] builds its state from the
//!   events that match a [`Query`] (a dynamic consistency boundary). This needs a [`QueryStore`].
//! - A [`ReadModel`](read_model::ReadModel) folds events into tables, each event exactly once.
//! - A [`Process`](process::Process), or saga, reacts to events and timers with commands.
//! - [`testing`] has helpers for given-when-then tests.
//!
//! All of it works on a [`Store`]: [`Memory`] in tests, and `Annals` or `Kurrent` with the features
//! `annals` or `kurrent`. The features `postgres` and `axum` add read models in PostgreSQL and the module
//! `web`. The guides start with docs/tutorials/first-application.md.
//!
//! ```
#![doc = include_str!("../examples/order.rs")]
//! ```
#![forbid(unsafe_code)]

mod backoff;
mod codec;
mod decider;
mod envelope;
mod event;
mod loaded;
pub mod process;
mod query;
mod query_repository;
mod query_store;
pub mod read_model;
mod repository;
mod status;
mod store;
mod stores;
mod stream_locks;
pub mod testing;
mod upcast;
#[cfg(feature = "axum")]
pub mod web;

#[cfg(feature = "kurrent")]
pub use annals_client as client;
pub use annals_json as json;
pub use codec::{CodecError, Decoder};
pub use decider::{Decider, Snapshot};
pub use envelope::Envelope;
pub use event::{NewEvent, Position, Recorded, Time};
pub use loaded::Loaded;
pub use query::{Query, QueryItem, Tagged};
pub use query_repository::{QueryDecider, QueryRepository};
pub use query_store::{AppendOutcome, ConditionalAppend, Matches, QueryStore};
pub use repository::{Done, Error, Repository};
pub use status::{Behind, Failure, Status};
pub use store::{
    Appended, Expected, History, Part, SavedState, Store, StoreError, StreamEnd, Subscription,
    SubscriptionItem,
};
#[cfg(feature = "annals")]
pub use stores::annals::Annals;
#[cfg(feature = "kurrent")]
pub use stores::kurrent::Kurrent;
pub use stores::memory::Memory;
pub use upcast::{Upcast, Upcasts};
pub use uuid::Uuid;

/// Any error. `?` converts other errors to it, and `.into()` converts a string.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Returns the text of an error with its causes.
fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        // Many errors already include their cause in their message.
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// The code of the guides is compiled and run as tests.
#[cfg(all(doctest, feature = "annals", feature = "postgres"))]
mod guides {
    #[doc = include_str!("../../../docs/guides/commands.md")]
    mod commands {}
    #[doc = include_str!("../../../docs/guides/modelling.md")]
    mod modelling {}
    #[doc = include_str!("../../../docs/guides/read-models.md")]
    mod read_models {}
    #[doc = include_str!("../../../docs/guides/processes.md")]
    mod processes {}
    #[doc = include_str!("../../../docs/guides/changing-events.md")]
    mod changing_events {}
    #[doc = include_str!("../../../docs/guides/testing-applications.md")]
    mod testing {}
}
