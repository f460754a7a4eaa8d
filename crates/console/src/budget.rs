//! Bounds on the memory and the work of all requests together.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::sync::{Arc, Weak};
use std::time::Duration;

use annals_client::Client;
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::OptionFuture;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::problem::{HttpProblem, Result};

/// Bytes of bodies that are being received, or wait to be sent.
const BYTES_MAX: usize = 128 * 1024 * 1024;
/// Bodies up to this size are not counted: a connection holds as much anyway.
pub(crate) const SMALL_BYTES: usize = 64 * 1024;
/// Answers that are made at once. Each may hold a few of the largest events.
const TURNS: FairShare = FairShare { of_node: 16, of_caller: 6 };
/// Subscriptions of the API, and pages that are kept up to date. Each may hold one of the largest events.
const STREAMS: FairShare = FairShare { of_node: 128, of_caller: 32 };

struct FairShare {
    of_node: usize,
    of_caller: usize,
}

/// Permits of which no caller gets all. Without accounts there is only the bound of the node.
struct FairPermits {
    all: Arc<Semaphore>,
    of_caller: usize,
    by_credentials: Mutex<HashMap<u64, Weak<Semaphore>>>,
}

pub(crate) type FairPermit = (Option<OwnedSemaphorePermit>, OwnedSemaphorePermit);

impl FairPermits {
    fn new(FairShare { of_node, of_caller }: FairShare) -> Self {
        FairPermits { all: Arc::new(Semaphore::new(of_node)), of_caller, by_credentials: Mutex::default() }
    }

    async fn take(&self, client: &Client) -> FairPermit {
        let own = client.headers().get("authorization").map(|credentials| {
            let mut known = self.by_credentials.lock();
            known.retain(|_, own| own.strong_count() > 0);
            let key = known.hasher().hash_one(credentials.as_bytes());
            let own =
                known.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(self.of_caller)));
            known.insert(key, Arc::downgrade(&own));
            own
        });
        let own = OptionFuture::from(own.map(Semaphore::acquire_owned)).await.and_then(|own| own.ok());
        (own, self.all.clone().acquire_owned().await.expect("it is never closed"))
    }
}

pub(crate) struct BodyBudget {
    bytes: Arc<Semaphore>,
    turns: FairPermits,
    streams: FairPermits,
}

/// Bytes that give their share back when they are dropped.
struct HeldBytes(Bytes, #[expect(dead_code, reason = "held for its drop")] OwnedSemaphorePermit);

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl BodyBudget {
    pub(crate) fn new() -> Self {
        BodyBudget {
            bytes: Arc::new(Semaphore::new(BYTES_MAX)),
            turns: FairPermits::new(TURNS),
            streams: FairPermits::new(STREAMS),
        }
    }

    /// Counts bytes until the last reference to them is dropped.
    pub(crate) fn hold(&self, bytes: impl Into<Bytes>) -> Result<Bytes> {
        let bytes = bytes.into();
        let share = self.take(bytes.len().saturating_sub(SMALL_BYTES))?;
        Ok(Bytes::from_owner(HeldBytes(bytes, share)))
    }

    /// Receives a body of at most `limit` bytes, which count as they arrive.
    pub(crate) async fn receive(&self, body: Body, limit: usize) -> Result<Bytes> {
        let (mut chunks, mut whole, mut share) = (body.into_data_stream(), Vec::new(), self.take(0)?);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| HttpProblem::invalid(format!("the body was not received: {error}")))?;
            if whole.len() + chunk.len() > limit {
                let why = format!("the body has more than {limit} bytes");
                return Err(HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "ANN-2009", why));
            }
            if whole.len() + chunk.len() > SMALL_BYTES {
                share.merge(self.take(chunk.len())?);
            }
            whole.extend_from_slice(&chunk);
        }
        Ok(Bytes::from_owner(HeldBytes(whole.into(), share)))
    }

    /// Waits for a turn to make an answer. The node must have accepted the caller.
    pub(crate) async fn turn(&self, client: &Client) -> FairPermit {
        self.turns.take(client).await
    }

    /// Takes a place for server-sent events.
    pub(crate) async fn place(&self, client: &Client) -> Result<FairPermit> {
        tokio::time::timeout(Duration::from_secs(1), self.streams.take(client)).await.map_err(|_| overloaded())
    }

    fn take(&self, bytes: usize) -> Result<OwnedSemaphorePermit> {
        self.bytes.clone().try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX)).map_err(|_| overloaded())
    }
}

fn overloaded() -> HttpProblem {
    HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "ANN-2008", "this node holds too much for HTTP clients; try again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_answers_are_refused_until_others_are_sent_and_small_ones_never() {
        let budget = BodyBudget::new();
        let all = budget.hold(vec![0; BYTES_MAX + SMALL_BYTES]).expect("it fits");
        assert!(budget.hold(vec![0; SMALL_BYTES + 1]).is_err());
        assert!(budget.hold(vec![0; SMALL_BYTES]).is_ok());
        drop(all);
        assert!(budget.hold(vec![0; SMALL_BYTES + 1]).is_ok());
    }
}
