//! Limits on the memory and the concurrency of all HTTP requests together.
//!
//! Each is a pool of [`annals_quota::table`]. Without authentication, only the limits of the node apply.
//!
//! A task that holds a response slot must not wait for memory: slow clients could then block all slots.

use std::time::Duration;

use annals_client::{Client, ErrorCode};
use annals_quota::{Guard, Key, Pool, table};
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt as _;
use http::StatusCode;

use crate::problem::{HttpProblem, Result};

/// Bodies up to this size are not charged, because a connection buffers as much anyway.
pub(crate) const SMALL_BYTES: usize = 64 * 1024;
/// How long a statement waits for a slot before it is rejected.
const STATEMENT_WAIT: Duration = Duration::from_secs(5);
/// An append is large if its body has more bytes than this. It is copied twice on its way to the node:
/// into a gRPC message, and out of it.
const LARGE_APPEND_BYTES: usize = 4 * 1024 * 1024;
/// How long a new subscription waits for a slot before it is rejected.
const SUBSCRIPTION_WAIT: Duration = Duration::from_secs(1);

/// Returns the account whose share a request with this `authorization` header uses.
type LoginOf = Box<dyn Fn(&[u8]) -> Option<String> + Send + Sync>;

/// Memory for a body that has not been built yet.
pub(crate) struct BodyReservation(Guard);

impl BodyReservation {
    /// Charges a body until its last reference is dropped, and releases the rest of the reservation.
    pub(crate) fn hold(self, body: impl Into<Bytes>) -> Bytes {
        let body = body.into();
        let mut guard = self.0;
        guard.shrink_to(charged_bytes(body.len()));
        guard.attach_to(body)
    }
}

/// The resources that all HTTP requests on a node share.
pub(crate) struct BodyBudget {
    bytes: Pool,
    responses: Pool,
    large_appends: Pool,
    statements: Pool,
    subscriptions: Pool,
    login_of: LoginOf,
}

impl BodyBudget {
    pub(crate) fn new(login_of: impl Fn(&[u8]) -> Option<String> + Send + Sync + 'static) -> Self {
        BodyBudget {
            bytes: Pool::new(&table::HTTP_BODIES),
            responses: Pool::new(&table::HTTP_RESPONSES),
            large_appends: Pool::new(&table::HTTP_LARGE_APPENDS),
            statements: Pool::new(&table::HTTP_STATEMENTS),
            subscriptions: Pool::new(&table::HTTP_SUBSCRIPTIONS),
            login_of: Box::new(login_of),
        }
    }

    /// Returns the key of a caller. Its credentials are not looked up if there is nothing to charge.
    fn key(&self, client: &Client, amount: usize) -> Key {
        if amount == 0 {
            return Key::Exempt;
        }
        let headers = client.headers();
        let authorization = headers.get("authorization").map(|value| value.as_bytes());
        match (self.login_of)(authorization.unwrap_or_default()) {
            Some(login) => Key::account(&login),
            None => Key::Exempt,
        }
    }

    async fn take(&self, pool: &Pool, client: &Client, amount: usize) -> Guard {
        let key = self.key(client, amount);
        pool.take(&key, amount).await
    }

    fn try_take_bytes(&self, client: &Client, amount: usize) -> Result<Guard> {
        let taken = self.bytes.try_take(&self.key(client, amount), amount);
        taken.map_err(|_| overloaded())
    }

    /// Charges a body until its last reference is dropped. Fails with 429 if it does not fit.
    pub(crate) fn hold(&self, client: &Client, body: impl Into<Bytes>) -> Result<Bytes> {
        let body = body.into();
        Ok(self.try_reserve(client, body.len())?.hold(body))
    }

    /// Reserves memory for a body of `bytes`. Fails with 429 if it does not fit.
    pub(crate) fn try_reserve(&self, client: &Client, bytes: usize) -> Result<BodyReservation> {
        let guard = self.try_take_bytes(client, charged_bytes(bytes))?;
        Ok(BodyReservation(guard))
    }

    /// Waits until there is memory for a body of up to `bytes`. The caller must not hold a response slot.
    pub(crate) async fn reserve(&self, client: &Client, bytes: usize) -> BodyReservation {
        BodyReservation(self.take(&self.bytes, client, charged_bytes(bytes)).await)
    }

    /// Builds a body in a response slot, and charges it. This waits for memory instead of failing, for a
    /// response that has begun. The body is expected to have about `expected_bytes`.
    ///
    /// A larger body that does not fit is dropped and built again later, so nothing is held while it waits.
    pub(crate) async fn build_when_free<T, F>(
        &self,
        client: &Client,
        mut expected_bytes: usize,
        build: impl Fn() -> F,
    ) -> Result<(Bytes, T)>
    where
        F: Future<Output = Result<(String, T)>>,
    {
        loop {
            // With the margin, a body that is slightly larger need not be built twice.
            let reserved_bytes = expected_bytes + expected_bytes / 8;
            let reservation = self.reserve(client, reserved_bytes).await;
            let _slot = self.response_slot(client).await;
            let (body, rest) = build().await?;
            if body.len() <= reserved_bytes {
                return Ok((reservation.hold(body), rest));
            }

            drop(reservation);
            if let Ok(reservation) = self.try_reserve(client, body.len()) {
                return Ok((reservation.hold(body), rest));
            }
            expected_bytes = body.len();
        }
    }

    /// Receives a request body, and charges it as it arrives.
    ///
    /// Fails with 413 if it exceeds `limit` bytes, and with 429 if it does not fit into the budget.
    pub(crate) async fn receive(&self, client: &Client, body: Body, limit: usize) -> Result<Bytes> {
        let mut chunks = body.into_data_stream();
        let mut received = Vec::new();
        let mut guard = self.bytes.empty(&Key::Exempt);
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
            if guard.amount() > 0 {
                guard.try_grow(chunk.len()).map_err(|_| overloaded())?;
            } else if total > SMALL_BYTES {
                guard = self.try_take_bytes(client, chunk.len())?;
            }
            received.extend_from_slice(&chunk);
        }
        Ok(guard.attach_to(received.into()))
    }

    /// Waits for a slot in which to build a response. The caller must already be authenticated.
    pub(crate) async fn response_slot(&self, client: &Client) -> Guard {
        self.take(&self.responses, client, 1).await
    }

    /// Waits for a slot in which to pass on an append. A small append needs none.
    ///
    /// The body must have been received completely, so that a slow client cannot hold a slot.
    pub(crate) async fn append_slot(&self, client: &Client, body_bytes: usize) -> Guard {
        let slots = usize::from(body_bytes > LARGE_APPEND_BYTES);
        self.take(&self.large_appends, client, slots).await
    }

    /// Takes a slot for a SQL statement. Fails with 429 if none becomes free soon.
    pub(crate) async fn statement_slot(&self, client: &Client) -> Result<Guard> {
        let slot = self.take(&self.statements, client, 1);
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
    pub(crate) async fn subscription_slot(&self, client: &Client) -> Result<Guard> {
        let slot = self.take(&self.subscriptions, client, 1);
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

    const SHARE_BYTES: usize = table::HTTP_BODIES.size.expect("it is fixed").share;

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
        budget.bytes.usage().used
    }

    #[tokio::test]
    async fn a_full_quota_rejects_large_responses_but_not_small_ones() {
        let budget = budget();
        let ann = caller("Basic", "ann");
        let all = budget
            .hold(&ann, vec![0; SHARE_BYTES + SMALL_BYTES])
            .expect("it fits");
        assert!(budget.hold(&ann, vec![0; SMALL_BYTES + 1]).is_err());
        assert!(budget.hold(&ann, vec![0; SMALL_BYTES]).is_ok());
        drop(all);
        assert!(budget.hold(&ann, vec![0; SMALL_BYTES + 1]).is_ok());
    }

    #[tokio::test]
    async fn an_account_has_one_quota_for_all_its_credentials_and_cannot_starve_others() {
        let budget = budget();
        let large = || vec![0; SHARE_BYTES];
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
        for _ in 0..budget.responses.size().share {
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
    async fn a_body_of_a_begun_response_waits_for_memory_without_a_slot() {
        let budget = budget();
        let ann = caller("Basic", "ann");
        let all = budget
            .try_reserve(&ann, SHARE_BYTES + SMALL_BYTES)
            .expect("it fits");

        let build = || std::future::ready(Ok(("x".repeat(SMALL_BYTES + 10), ())));
        let mut building = std::pin::pin!(budget.build_when_free(&ann, 0, build));
        assert!(building.as_mut().now_or_never().is_none());
        assert_eq!(budget.responses.usage().used, 0);

        drop(all);
        let (body, ()) = building.await.expect("it fits now");
        assert_eq!(body.len(), SMALL_BYTES + 10);
        assert_eq!(charged(&budget), 10);
    }

    #[tokio::test]
    async fn a_reservation_counts_until_it_is_dropped() {
        let budget = budget();
        let ann = caller("Basic", "ann");
        let reserved = budget.try_reserve(&ann, SHARE_BYTES).expect("it fits");
        assert!(budget.try_reserve(&ann, SHARE_BYTES).is_err());
        drop(reserved);
        assert!(budget.try_reserve(&ann, SHARE_BYTES).is_ok());
    }
}
