//! Detects redactions that happen while a response is being sent.
//!
//! A reader's pages are encoded ahead of time, and wait in memory until the client takes them. After a
//! redaction they may have erased content, so the body frees them and reads their events again
//! ([`super::slow_readers`]).

use annals_core::Position;
use annals_store::Store;

/// The latest redaction that a reader's pages reflect.
pub(super) struct RedactionWatch {
    store: Store,
    last_redaction: Option<Position>,
}

impl RedactionWatch {
    /// Starts watching. This must precede the read of the first page.
    pub(super) fn new(store: &Store) -> Self {
        RedactionWatch {
            store: store.clone(),
            last_redaction: store.registers().last_redaction,
        }
    }

    /// Returns true if events were redacted since the previous call.
    pub(super) fn take_change(&mut self) -> bool {
        let latest = self.store.registers().last_redaction;
        std::mem::replace(&mut self.last_redaction, latest) != latest
    }
}
