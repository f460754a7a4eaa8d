//! Reports the commands that have sent erased content again ([`crate::writes::resent`]).

use tokio::sync::watch;

use crate::store::Store;
use crate::writes::resent::Resent;

impl Store {
    /// Watches the commands that have sent erased content again, and were not [dismissed](Store::dismiss_resent).
    /// It changes before their outcomes are returned.
    pub fn watch_resent(&self) -> watch::Receiver<Option<Resent>> {
        self.inner.resent.subscribe()
    }

    /// Dismisses a notice for which a scrub was requested, unless a further command has changed it.
    pub fn dismiss_resent(&self, handled: Resent) {
        self.inner
            .resent
            .send_if_modified(|notice| notice.take_if(|current| *current == handled).is_some());
    }
}
