//! Fault injection for tests.

use std::sync::Arc;

use crate::{
    AppendOutcome, Appended, ConditionalAppend, History, Matches, Part, Position, Query,
    QueryStore, Recorded, SavedState, Store, StoreError, StreamEnd, Subscription,
};

/// A store that calls a hook before and after each append. The hook may return an error, or exit
/// the program. Every call also yields to other tasks, as a network request would.
#[derive(Clone)]
pub struct FailPoints<S> {
    store: S,
    hook: Arc<dyn Fn(FailPoint) -> Result<(), StoreError> + Send + Sync>,
}

/// A point at which [`FailPoints`] calls its hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailPoint {
    /// Nothing is written yet.
    BeforeAppend,
    /// The events are written, and the caller does not know it yet.
    AfterAppend,
}

impl<S> FailPoints<S> {
    /// Wraps a store.
    pub fn new(
        store: S,
        hook: impl Fn(FailPoint) -> Result<(), StoreError> + Send + Sync + 'static,
    ) -> Self {
        FailPoints {
            store,
            hook: Arc::new(hook),
        }
    }
}

impl<S: Store> Store for FailPoints<S> {
    async fn append(&self, parts: &[Part]) -> Result<Appended, StoreError> {
        (self.hook)(FailPoint::BeforeAppend)?;
        let appended = yielding(self.store.append(parts)).await?;
        (self.hook)(FailPoint::AfterAppend).map(|()| appended)
    }

    async fn read(&self, stream: &str, from: u64, max: usize) -> Result<Vec<Recorded>, StoreError> {
        yielding(self.store.read(stream, from, max)).await
    }

    async fn read_history(
        &self,
        stream: &str,
        from: u64,
        max: usize,
    ) -> Result<History, StoreError> {
        yielding(self.store.read_history(stream, from, max)).await
    }

    async fn last(&self, stream: &str) -> Result<Option<Recorded>, StoreError> {
        yielding(self.store.last(stream)).await
    }

    async fn end(&self, stream: &str) -> Result<StreamEnd, StoreError> {
        yielding(self.store.end(stream)).await
    }

    fn follow(&self, after: Position, types: &[&str]) -> Subscription {
        self.store.follow(after, types)
    }

    async fn log_id(&self) -> Result<Option<String>, StoreError> {
        self.store.log_id().await
    }

    async fn save_snapshot(
        &self,
        stream: &str,
        name: &str,
        saved: SavedState,
    ) -> Result<(), StoreError> {
        yielding(self.store.save_snapshot(stream, name, saved)).await
    }

    async fn load_snapshot(
        &self,
        stream: &str,
        name: &str,
        max: usize,
    ) -> Result<(Option<SavedState>, History), StoreError> {
        yielding(self.store.load_snapshot(stream, name, max)).await
    }
}

impl<S: QueryStore> QueryStore for FailPoints<S> {
    async fn read_query(
        &self,
        query: &Query,
        after: Position,
        max: usize,
    ) -> Result<Matches, StoreError> {
        yielding(self.store.read_query(query, after, max)).await
    }

    async fn append_if(&self, append: &ConditionalAppend) -> Result<AppendOutcome, StoreError> {
        (self.hook)(FailPoint::BeforeAppend)?;
        let outcome = yielding(self.store.append_if(append)).await?;
        if let AppendOutcome::Appended(_) = outcome {
            (self.hook)(FailPoint::AfterAppend)?;
        }
        Ok(outcome)
    }
}

async fn yielding<T>(call: impl Future<Output = T>) -> T {
    tokio::task::yield_now().await;
    let result = call.await;
    tokio::task::yield_now().await;
    result
}
