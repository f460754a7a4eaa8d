//! Serializes the commands of one program per stream, or per item of a query. This only avoids
//! conflicts: correctness relies on expected revisions and conditions.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{Mutex as Turn, OwnedMutexGuard};

#[derive(Default)]
pub(crate) struct StreamLocks(Mutex<HashMap<String, Weak<Turn<()>>>>);

impl StreamLocks {
    pub(crate) async fn lock(&self, stream: &str) -> OwnedMutexGuard<()> {
        self.turn(stream).lock_owned().await
    }

    pub(crate) fn try_lock(&self, stream: &str) -> Option<OwnedMutexGuard<()>> {
        self.turn(stream).try_lock_owned().ok()
    }

    fn turn(&self, stream: &str) -> Arc<Turn<()>> {
        let mut turns = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(turn) = turns.get(stream).and_then(Weak::upgrade) {
            return turn;
        }

        // Remove unused locks before the map would grow.
        if turns.len() == turns.capacity() {
            turns.retain(|_, turn| turn.strong_count() > 0);
        }
        let turn = Arc::default();
        turns.insert(stream.to_owned(), Arc::downgrade(&turn));
        turn
    }
}
