//! Limits on the memory and the concurrency of all HTTP requests together.
//!
//! Each resource has a limit for the node and a lower quota for each account, so that one account
//! cannot starve the others. Without authentication, only the node's limit applies.
//!
//! A task that holds a response slot must not wait for memory: slow clients could then block all slots.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use annals_client::{Client, ErrorCode};
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt as _;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::problem::{HttpProblem, Result};

/// The bytes of bodies that are being received or wait to be sent. The node drops a response that the
/// client does not read.
const BYTES: Quota = Quota {
    per_node: 128 * 1024 * 1024,
    per_account: 48 * 1024 * 1024,
};
/// Bodies up to this size are not charged, because a connection buffers as much anyway.
pub(crate) const SMALL_BYTES: usize = 64 * 1024;
/// The responses that are built concurrently. Each can hold a few events of the maximum size.
const RESPONSES: Quota = Quota {
    per_node: 8,
    per_account: 2,
};
/// API subscriptions, pages with live updates, and exports. They need a response slot to load a large event.
const SUBSCRIPTIONS: Quota = Quota {
    per_node: 128,
    per_account: 32,
};
/// The SQL statements that run concurrently. Each can hold an answer of the maximum size.
const STATEMENTS: Quota = Quota {
    per_node: 8,
    per_account: 4,
};
/// How long a statement waits for a slot before it is rejected.
const STATEMENT_WAIT: Duration = Duration::from_secs(5);
/// The large appends that are passed on to the node concurrently. Each is copied twice on the way: into
/// a gRPC message, and out of it.
const LARGE_APPENDS: Quota = Quota {
    per_node: 4,
    per_account: 1,
};
/// An append is large if its body has more bytes than this.
const LARGE_APPEND_BYTES: usize = 4 * 1024 * 1024;
/// How long a new subscription waits for a slot before it is rejected.
const SUBSCRIPTION_WAIT: Duration = Duration::from_secs(1);

struct Quota {
    per_node: usize,
    per_account: usize,
}

/// Returns the account that an `authorization` header authenticates.
type LoginOf = Arc<dyn Fn(&[u8]) -> Option<String> + Send + Sync>;

/// A semaphore of which no account can take all permits.
struct FairSemaphore {
    node: Arc<Semaphore>,
    per_account: usize,
    /// The semaphores of the accounts that currently hold or wait for permits, by login name.
    accounts: Mutex<HashMap<String, Weak<Semaphore>>>,
    login_of: LoginOf,
}

/// Permits of a [`FairSemaphore`], released on drop.
pub(crate) struct FairPermit {
    /// `None` if the caller has no account, or if the permit is empty.
    account: Option<OwnedSemaphorePermit>,
    node: OwnedSemaphorePermit,
}

impl FairSemaphore {
    fn new(quota: Quota, login_of: LoginOf) -> Self {
        FairSemaphore {
            node: Arc::new(Semaphore::new(quota.per_node)),
            per_account: quota.per_account,
            accounts: Mutex::default(),
            login_of,
        }
    }

    async fn acquire(&self, client: &Client, count: usize) -> FairPermit {
        debug_assert!(count <= self.per_account, "this would wait forever");
        let count = u32::try_from(count).unwrap_or(u32::MAX);

        // Wait for the account first, so that an account over its quota holds none of the node's permits.
        let mut account = None;
        if let Some(semaphore) = self.account_semaphore(client, count) {
            let permit = semaphore.acquire_many_owned(count).await;
            account = Some(permit.expect("the semaphore is never closed"));
        }
        let node = self.node.clone().acquire_many_owned(count).await;
        let node = node.expect("the semaphore is never closed");
        FairPermit { account, node }
    }

    fn try_acquire(&self, client: &Client, count: usize) -> Result<FairPermit> {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let take = |semaphore: Arc<Semaphore>| {
            semaphore
                .try_acquire_many_owned(count)
                .map_err(|_| overloaded())
        };
        let account = match self.account_semaphore(client, count) {
            Some(semaphore) => Some(take(semaphore)?),
            None => None,
        };
        let node = take(self.node.clone())?;
        Ok(FairPermit { account, node })
    }

    /// Returns the semaphore of the caller's account, unless there is no account or nothing to charge.
    fn account_semaphore(&self, client: &Client, count: u32) -> Option<Arc<Semaphore>> {
        if count == 0 {
            return None;
        }
        let headers = client.headers();
        let authorization = headers.get("authorization")?;
        let login = (self.login_of)(authorization.as_bytes())?;

        let mut accounts = self.accounts.lock();
        accounts.retain(|_, semaphore| semaphore.strong_count() > 0);
        if let Some(semaphore) = accounts.get(&login).and_then(Weak::upgrade) {
            return Some(semaphore);
        }
        let semaphore = Arc::new(Semaphore::new(self.per_account));
        accounts.insert(login, Arc::downgrade(&semaphore));
        Some(semaphore)
    }
}

impl FairPermit {
    /// Adds permits of the same semaphore and the same caller.
    fn merge(&mut self, other: FairPermit) {
        self.node.merge(other.node);
        let earlier = std::mem::replace(&mut self.account, other.account);
        if let Some(account) = &mut self.account
            && let Some(earlier) = earlier
        {
            account.merge(earlier);
        }
    }

    /// Releases all but `count` permits.
    fn shrink_to(&mut self, count: usize) {
        let excess = self.node.num_permits().saturating_sub(count);
        drop(self.node.split(excess));
        if let Some(account) = &mut self.account {
            drop(account.split(excess));
        }
    }

    /// Keeps these permits until the last clone or slice of the result is dropped. Copies nothing.
    fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ChargedBytes {
            bytes,
            _permit: self,
        })
    }
}

struct ChargedBytes {
    bytes: Bytes,
    _permit: FairPermit,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Memory for a body that has not been built yet.
pub(crate) struct BodyReservation(FairPermit);

impl BodyReservation {
    /// Charges a body until its last reference is dropped, and releases the rest of the reservation.
    pub(crate) fn hold(self, body: impl Into<Bytes>) -> Bytes {
        let body = body.into();
        let mut permit = self.0;
        permit.shrink_to(charged_bytes(body.len()));
        permit.attach_to(body)
    }
}

/// The resources that all HTTP requests on a node share.
pub(crate) struct BodyBudget {
    bytes: FairSemaphore,
    responses: FairSemaphore,
    large_appends: FairSemaphore,
    statements: FairSemaphore,
    subscriptions: FairSemaphore,
}

impl BodyBudget {
    pub(crate) fn new(login_of: impl Fn(&[u8]) -> Option<String> + Send + Sync + 'static) -> Self {
        let login_of: LoginOf = Arc::new(login_of);
        BodyBudget {
            bytes: FairSemaphore::new(BYTES, login_of.clone()),
            responses: FairSemaphore::new(RESPONSES, login_of.clone()),
            large_appends: FairSemaphore::new(LARGE_APPENDS, login_of.clone()),
            statements: FairSemaphore::new(STATEMENTS, login_of.clone()),
            subscriptions: FairSemaphore::new(SUBSCRIPTIONS, login_of),
        }
    }

    /// Charges a body until its last reference is dropped. Fails with 429 if it does not fit.
    pub(crate) fn hold(&self, client: &Client, body: impl Into<Bytes>) -> Result<Bytes> {
        let body = body.into();
        let permit = self.bytes.try_acquire(client, charged_bytes(body.len()))?;
        Ok(permit.attach_to(body))
    }

    /// Reserves memory for a body of `bytes`. Fails with 429 if it does not fit.
    pub(crate) fn try_reserve(&self, client: &Client, bytes: usize) -> Result<BodyReservation> {
        let permit = self.bytes.try_acquire(client, charged_bytes(bytes))?;
        Ok(BodyReservation(permit))
    }

    /// Waits until there is memory for a body of up to `bytes`. The caller must not hold a response slot.
    pub(crate) async fn reserve(&self, client: &Client, bytes: usize) -> BodyReservation {
        BodyReservation(self.bytes.acquire(client, charged_bytes(bytes)).await)
    }

    /// Receives a request body, and charges it as it arrives.
    ///
    /// Fails with 413 if it exceeds `limit` bytes, and with 429 if it does not fit into the budget.
    pub(crate) async fn receive(&self, client: &Client, body: Body, limit: usize) -> Result<Bytes> {
        let mut chunks = body.into_data_stream();
        let mut received = Vec::new();
        let mut permit = self.bytes.try_acquire(client, 0)?;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| {
                HttpProblem::invalid(format!("cannot read the request body: {error}"))
            })?;
            let total = received.len() + chunk.len();
            if total > limit {
                return Err(HttpProblem::too_large(format!(
                    "the request body exceeds {limit} bytes"
                )));
            }
            if total > SMALL_BYTES {
                permit.merge(self.bytes.try_acquire(client, chunk.len())?);
            }
            received.extend_from_slice(&chunk);
        }
        Ok(permit.attach_to(received.into()))
    }

    /// Waits for a slot in which to build a response. The caller must already be authenticated.
    pub(crate) async fn response_slot(&self, client: &Client) -> FairPermit {
        self.responses.acquire(client, 1).await
    }

    /// Waits for a slot in which to pass on an append. A small append needs none.
    ///
    /// The body must have been received completely, so that a slow client cannot hold a slot.
    pub(crate) async fn append_slot(&self, client: &Client, body_bytes: usize) -> FairPermit {
        let slots = usize::from(body_bytes > LARGE_APPEND_BYTES);
        self.large_appends.acquire(client, slots).await
    }

    /// Takes a slot for a SQL statement. Fails with 429 if none becomes free soon.
    pub(crate) async fn statement_slot(&self, client: &Client) -> Result<FairPermit> {
        let slot = self.statements.acquire(client, 1);
        tokio::time::timeout(STATEMENT_WAIT, slot)
            .await
            .map_err(|_| {
                HttpProblem::new(
                    StatusCode::TOO_MANY_REQUESTS,
                    ErrorCode::LimitExceeded,
                    "too many SQL statements are running on this node; retry later",
                )
            })
    }

    /// Takes a slot for a stream of server-sent events, or for an export. Fails with 429 if none becomes free soon.
    pub(crate) async fn subscription_slot(&self, client: &Client) -> Result<FairPermit> {
        let slot = self.subscriptions.acquire(client, 1);
        tokio::time::timeout(SUBSCRIPTION_WAIT, slot)
            .await
            .map_err(|_| overloaded())
    }
}

fn charged_bytes(body_bytes: usize) -> usize {
    body_bytes.saturating_sub(SMALL_BYTES)
}

/// Renders a large body on a blocking thread. On a thread of the runtime it would delay other requests.
pub(crate) async fn render_blocking<T: Send + 'static>(
    render: impl FnOnce() -> T + Send + 'static,
) -> T {
    match tokio::task::spawn_blocking(render).await {
        Ok(rendered) => rendered,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and this request with it.
        Err(_) => std::future::pending().await,
    }
}

fn overloaded() -> HttpProblem {
    HttpProblem::new(
        StatusCode::TOO_MANY_REQUESTS,
        ErrorCode::LimitExceeded,
        "the memory or subscription quota for HTTP clients is exceeded; retry later",
    )
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tonic::metadata::MetadataMap;
    use tonic::transport::Endpoint;

    use super::*;

    /// Returns a budget for which the last word of the `authorization` header is the login name.
    fn budget() -> BodyBudget {
        BodyBudget::new(|header| {
            String::from_utf8_lossy(header)
                .rsplit(' ')
                .next()
                .map(str::to_owned)
        })
    }

    fn caller(scheme: &str, login: &str) -> Client {
        let mut headers = MetadataMap::new();
        let header = format!("{scheme} {login}");
        headers.insert("authorization", header.parse().expect("ASCII"));
        Client::on_channel(
            Endpoint::from_static("http://unused").connect_lazy(),
            headers,
        )
    }

    fn charged(budget: &BodyBudget) -> usize {
        BYTES.per_node - budget.bytes.node.available_permits()
    }

    #[tokio::test]
    async fn a_full_quota_rejects_large_responses_but_not_small_ones() {
        let budget = budget();
        let ann = caller("Basic", "ann");
        let all = budget
            .hold(&ann, vec![0; BYTES.per_account + SMALL_BYTES])
            .expect("it fits");
        assert!(budget.hold(&ann, vec![0; SMALL_BYTES + 1]).is_err());
        assert!(budget.hold(&ann, vec![0; SMALL_BYTES]).is_ok());
        drop(all);
        assert!(budget.hold(&ann, vec![0; SMALL_BYTES + 1]).is_ok());
    }

    #[tokio::test]
    async fn an_account_has_one_quota_for_all_its_credentials_and_cannot_starve_others() {
        let budget = budget();
        let large = || vec![0; BYTES.per_account];
        let _held = budget
            .receive(&caller("Basic", "ann"), large().into(), usize::MAX)
            .await
            .expect("it fits");
        assert!(budget.hold(&caller("bearer ", "ann"), large()).is_err());
        let _held = budget
            .hold(&caller("Basic", "ben"), large())
            .expect("it fits");
        assert!(
            budget.hold(&caller("Basic", "cy"), large()).is_err(),
            "the node has a limit too"
        );
    }

    #[tokio::test]
    async fn large_appends_of_one_account_take_turns_and_delay_no_other_append() {
        let budget = budget();
        let ann = caller("Basic", "ann");
        let ben = caller("Basic", "ben");
        let large = LARGE_APPEND_BYTES + 1;

        let first = budget.append_slot(&ann, large).await;
        let mut second = std::pin::pin!(budget.append_slot(&ann, large));
        assert!(second.as_mut().now_or_never().is_none());

        let small = budget.append_slot(&ann, LARGE_APPEND_BYTES);
        assert!(small.now_or_never().is_some());
        assert!(budget.append_slot(&ben, large).now_or_never().is_some());

        drop(first);
        assert!(second.now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_body_is_not_copied_and_stays_charged_until_its_last_slice_is_dropped() {
        let budget = budget();
        let reservation = budget
            .reserve(&caller("Basic", "ann"), SMALL_BYTES + 1_000)
            .await;
        assert_eq!(charged(&budget), 1_000);

        let body = vec![0_u8; SMALL_BYTES + 10];
        let address = body.as_ptr();
        let body = reservation.hold(body);
        assert_eq!(body.as_ptr(), address);

        let unsent = body.slice(SMALL_BYTES..);
        drop(body);
        assert_eq!(charged(&budget), 10);
        drop(unsent);
        assert_eq!(charged(&budget), 0);
    }

    #[tokio::test]
    async fn a_request_body_over_its_limit_is_rejected_and_released() {
        let budget = budget();
        let chunks = (0..4).map(|_| Ok::<_, std::io::Error>(vec![0_u8; SMALL_BYTES]));
        let body = Body::from_stream(futures::stream::iter(chunks));
        let received = budget
            .receive(&caller("Basic", "ann"), body, 3 * SMALL_BYTES)
            .await;
        assert_eq!(received.err().map(|problem| problem.status), Some(413));
        assert_eq!(charged(&budget), 0);
    }

    #[tokio::test]
    async fn an_account_that_waits_for_a_response_slot_does_not_block_others() {
        let budget = budget();
        let ann = caller("Basic", "ann");
        let mut slots = Vec::new();
        for _ in 0..RESPONSES.per_account {
            slots.push(budget.response_slot(&ann).await);
        }
        assert!(budget.response_slot(&ann).now_or_never().is_none());
        assert!(
            budget
                .response_slot(&caller("Basic", "ben"))
                .now_or_never()
                .is_some()
        );
        slots.pop();
        assert!(budget.response_slot(&ann).now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_reservation_counts_until_it_is_dropped() {
        let budget = budget();
        let ann = caller("Basic", "ann");
        let reserved = budget
            .try_reserve(&ann, BYTES.per_account)
            .expect("it fits");
        assert!(budget.try_reserve(&ann, BYTES.per_account).is_err());
        drop(reserved);
        assert!(budget.try_reserve(&ann, BYTES.per_account).is_ok());
    }
}
