//! A pipelined stream of appends to one peer. No response reaches the consensus library if the
//! library would read more into it than the peer confirmed.

use std::collections::VecDeque;
use std::time::Duration;

use annals_proto::annals::internal::v1 as pb;
use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt};
use openraft::base::BoxStream;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{PeerRequests, RpcError, unreadable};
use crate::codec;
use crate::types::{LogId, TypeConfig, Vote};

/// How long a follower may take to make an append durable. Disks occasionally stall for seconds,
/// and a new stream has to find the matching log position again.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The most appends that are encoded but not yet sent.
const PIPELINE: usize = 16;

/// No further request is made while those without a response have this many bytes of entries. A follower keeps
/// entries in memory until they are durable, and the library reads ahead by count. So for a follower with a slow
/// disk, only this bounds the memory of both nodes.
const WINDOW_BYTES: usize = 32 * 1024 * 1024;

/// Sends the requests of `input` over the stream that `open` opens, and yields the responses.
pub(crate) async fn append_stream<'s, S, A>(
    calls: &'s impl PeerRequests,
    mut input: S,
    open: impl AsyncFnOnce(ReceiverStream<pb::AppendRequest>) -> Result<A, RpcError>,
) -> Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    A: Stream<Item = Result<pb::AppendResponse, Status>> + Send + Unpin + 's,
{
    // The first request names the leadership. Without one, no stream is opened.
    let Some(first) = input.next().await else {
        return Ok(stream::empty().boxed());
    };
    let (requests, outgoing) = mpsc::channel(PIPELINE);
    let responses = open(ReceiverStream::new(outgoing)).await?;
    let mut session = Session {
        calls,
        input: Some(input),
        requests: Some(requests),
        next: None,
        responses,
        leadership: first.vote,
        requested: VecDeque::new(),
        requested_bytes: 0,
        in_flight: VecDeque::new(),
        waiting_since: tokio::time::Instant::now(),
    };
    session.prepare(&first);
    let responses = stream::unfold(Some(session), |session| async move {
        let mut session = session?;
        let response = session.next_response().await?;
        // Anything but a plain success ends the stream.
        let session = matches!(response, Ok(Ok(_))).then_some(session);
        Some((response, session))
    });
    Ok(responses.boxed())
}

/// The log ids before and at the end of a request's entries, and the size of those entries.
struct RequestedRange {
    previous: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
}

/// One stream of appends to one peer.
///
/// A response names only a log id, so it can seem to cover a request that was made after it was
/// sent, such as an empty request right after one with entries. If the consensus library dated its
/// last confirmation by that request, a leader that was replaced meanwhile could serve a stale read.
/// The library's releases differ in this. A response is therefore dropped if it would also seem to
/// cover a later request that is in flight. The response to that request covers both.
///
/// The input is polled here rather than by a separate task, so that it is dropped with the session.
struct Session<'s, C, S, A> {
    calls: &'s C,
    input: Option<S>,
    requests: Option<mpsc::Sender<pb::AppendRequest>>,
    next: Option<pb::AppendRequest>,
    responses: A,
    leadership: Vote,
    /// The requests that the library has made and that have no response yet.
    requested: VecDeque<RequestedRange>,
    /// The sum of their sizes.
    requested_bytes: usize,
    /// For each of them that was sent, the index that had been acknowledged at that time.
    in_flight: VecDeque<Option<u64>>,
    waiting_since: tokio::time::Instant,
}

impl<C, S, A> Session<'_, C, S, A>
where
    C: PeerRequests,
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    A: Stream<Item = Result<pb::AppendResponse, Status>> + Unpin,
{
    async fn next_response(&mut self) -> Option<Result<AppendResult<TypeConfig>, RpcError>> {
        loop {
            let late = self.waiting_since + RESPONSE_TIMEOUT;
            let has_room = self.next.is_none() && self.requested_bytes < WINDOW_BYTES;
            tokio::select! {
                // Responses first: they commit what clients wait for.
                biased;
                response = self.responses.next() => match self.responded(response) {
                    Some(Ok(Ok(matched))) if self.covers_later_request(matched.as_ref()) => {}
                    response => return response,
                },
                permit = reserve(self.requests.clone()), if self.next.is_some() => {
                    match (permit, self.next.take()) {
                        (Some(permit), Some(request)) => {
                            if self.in_flight.is_empty() {
                                self.waiting_since = tokio::time::Instant::now();
                            }
                            let (acks, peer) = self.calls.acks();
                            self.in_flight.push_back(acks.acknowledged(peer, &self.leadership));
                            drop(permit.send(request));
                        }
                        // The transport dropped its end. Its error follows on the response stream.
                        _ => { self.input = None; self.requests = None; }
                    }
                }
                request = next_of(&mut self.input), if has_room && self.input.is_some() => {
                    match request {
                        Some(request) => self.prepare(&request),
                        None => { self.input = None; self.requests = None; }
                    }
                }
                () = tokio::time::sleep_until(late), if !self.in_flight.is_empty() => {
                    let status = Status::deadline_exceeded(format!("an append got no response within {RESPONSE_TIMEOUT:?}"));
                    return Some(Err(self.calls.failed(status)));
                }
            }
        }
    }

    fn responded(
        &mut self,
        response: Option<Result<pb::AppendResponse, Status>>,
    ) -> Option<Result<AppendResult<TypeConfig>, RpcError>> {
        match response {
            Some(Ok(response)) => {
                self.calls.responded(self.waiting_since.elapsed());
                let acknowledged = self.in_flight.pop_front().flatten();
                if let Some(answered) = self.requested.pop_front() {
                    self.requested_bytes -= answered.bytes;
                }
                self.waiting_since = tokio::time::Instant::now();
                Some(match codec::decode_append_response(&response.body) {
                    Ok(response) => self.check_for_loss(response, acknowledged),
                    Err(error) => Err(unreadable(&error)),
                })
            }
            None if self.in_flight.is_empty() => None,
            None => Some(Err(self.calls.failed(Status::unavailable(
                "the stream ended with appends still in flight",
            )))),
            Some(Err(status)) => Some(Err(self.calls.failed(status))),
        }
    }
}

impl<C: PeerRequests, S, A> Session<'_, C, S, A> {
    /// Makes a request the next one to send.
    fn prepare(&mut self, request: &AppendEntriesRequest<TypeConfig>) {
        let (header, entries) = codec::encode_append(request);
        let bytes = entries.iter().map(Bytes::len).sum();
        let last_entry = request.entries.last().map(|entry| entry.log_id);
        self.requested.push_back(RequestedRange {
            previous: request.prev_log_id,
            last: last_entry.or(request.prev_log_id),
            bytes,
        });
        self.requested_bytes += bytes;
        self.next = Some(pb::AppendRequest { header, entries });
    }

    /// True if the library would attribute this response to a later request too.
    fn covers_later_request(&self, matched: Option<&LogId>) -> bool {
        self.requested
            .front()
            .is_some_and(|next| next.last.as_ref() <= matched || next.previous.as_ref() < matched)
    }

    /// Returns the response, or an error if it retracts what was acknowledged before its request
    /// was sent.
    fn check_for_loss(
        &self,
        response: AppendResult<TypeConfig>,
        acknowledged: Option<u64>,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        match &response {
            Ok(Some(matched)) => {
                let (acks, peer) = self.calls.acks();
                acks.note(peer, &self.leadership, matched.index());
            }
            Err(AppendError::Conflict {
                log_id: missing, ..
            }) => {
                if let Some(acknowledged) =
                    acknowledged.filter(|acknowledged| missing.index() <= *acknowledged)
                {
                    return Err(self.calls.lost(missing.index(), acknowledged));
                }
            }
            Ok(None) | Err(AppendError::HigherVote(_)) => {}
        }
        Ok(response)
    }
}

async fn reserve(
    requests: Option<mpsc::Sender<pb::AppendRequest>>,
) -> Option<mpsc::OwnedPermit<pb::AppendRequest>> {
    requests?.reserve_owned().await.ok()
}

async fn next_of<S: Stream + Unpin>(input: &mut Option<S>) -> Option<S::Item> {
    input.as_mut()?.next().await
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use openraft::errors::Unreachable;
    use parking_lot::Mutex;

    use super::*;
    use crate::network::acks::AckTracker;
    use crate::types::{EncodedBatch, Entry};

    const FOLLOWER: u64 = 2;

    /// A follower that records whether it was found to have lost entries.
    #[derive(Default)]
    struct Follower {
        acks: AckTracker,
        lost: Mutex<Option<(u64, u64)>>,
    }

    impl PeerRequests for Follower {
        fn failed(&self, status: Status) -> RpcError {
            RpcError::Unreachable(Unreachable::from_string(status.to_string()))
        }

        fn responded(&self, _: Duration) {}

        fn acks(&self) -> (&AckTracker, u64) {
            (&self.acks, FOLLOWER)
        }

        fn lost(&self, missing: u64, acknowledged: u64) -> RpcError {
            *self.lost.lock() = Some((missing, acknowledged));
            self.failed(Status::data_loss("lost"))
        }
    }

    fn leadership() -> Vote {
        Vote::new_committed(1, 1)
    }

    fn entry(index: u64) -> LogId {
        LogId::new(
            crate::types::LeaderId {
                term: 1,
                node_id: 1,
            },
            index,
        )
    }

    fn after(index: u64) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: leadership(),
            prev_log_id: Some(entry(index)),
            entries: Vec::new(),
            leader_commit: None,
        }
    }

    fn response(response: &AppendResult<TypeConfig>) -> Result<pb::AppendResponse, Status> {
        Ok(pb::AppendResponse {
            body: codec::encode_append_response(response),
        })
    }

    /// Sends one request, runs `before`, and then responds with `given`.
    async fn responded(
        follower: &Follower,
        given: AppendResult<TypeConfig>,
        before: impl FnOnce(),
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let (responses, coming) = mpsc::channel(1);
        let (sent, mut arrived) = mpsc::channel(1);
        let input = stream::iter([after(5)]).chain(stream::pending());
        let mut session = append_stream(
            follower,
            input,
            async move |mut requests: ReceiverStream<_>| {
                tokio::spawn(async move {
                    while let Some(request) = requests.next().await {
                        sent.send(request).await.expect("somebody waits for it");
                    }
                });
                Ok(ReceiverStream::new(coming))
            },
        )
        .await
        .expect("opened");
        let mut next = session.next();
        tokio::select! {
            biased;
            _ = &mut next => panic!("there is no answer yet"),
            request = arrived.recv() => assert!(request.is_some()),
        }
        before();
        responses
            .send(response(&given))
            .await
            .expect("somebody waits for it");
        next.await.expect("an answer")
    }

    #[tokio::test]
    async fn a_follower_that_takes_back_what_it_acknowledged_never_reaches_the_library() {
        let follower = Follower::default();
        let matched = responded(&follower, Ok(Some(entry(7))), || {}).await;
        assert_eq!(matched.expect("a plain answer"), Ok(Some(entry(7))));
        let conflict = responded(
            &follower,
            Err(AppendError::Conflict {
                log_id: entry(5),
                hint: None,
            }),
            || {},
        )
        .await;
        assert!(conflict.is_err(), "{conflict:?}");
        assert_eq!(*follower.lost.lock(), Some((5, 7)));
    }

    fn with_entries(from: u64, to: u64) -> AppendEntriesRequest<TypeConfig> {
        let entry = |index| Entry {
            log_id: entry(index),
            payload: openraft::EntryPayload::Blank,
        };
        AppendEntriesRequest {
            entries: (from..=to).map(entry).collect(),
            ..after(from - 1)
        }
    }

    /// Returns the responses that reach the library when the peer responds to these requests in
    /// order. All requests are made before the first response is read.
    async fn delivered(requests: Vec<AppendEntriesRequest<TypeConfig>>, given: &[u64]) -> Vec<u64> {
        let follower = Follower::default();
        let (responses, coming) = mpsc::channel(8);
        let (sent, mut arrived) = mpsc::channel(8);
        let count = requests.len();
        let input = stream::iter(requests).chain(stream::pending());
        let mut session = append_stream(
            &follower,
            input,
            async move |mut requests: ReceiverStream<_>| {
                tokio::spawn(async move {
                    while let Some(request) = requests.next().await {
                        sent.send(request).await.expect("somebody waits for it");
                    }
                });
                Ok(ReceiverStream::new(coming))
            },
        )
        .await
        .expect("opened");
        let mut next = session.next();
        for _ in 0..count {
            tokio::select! {
                biased;
                _ = &mut next => panic!("there is no answer yet"),
                request = arrived.recv() => assert!(request.is_some()),
            }
        }
        for index in given {
            responses
                .send(response(&Ok(Some(entry(*index)))))
                .await
                .expect("somebody waits for it");
        }
        drop(responses);
        let mut delivered = Vec::new();
        while let Some(Ok(Ok(Some(matched)))) = next.await {
            delivered.push(matched.index());
            next = session.next();
        }
        delivered
    }

    #[tokio::test]
    async fn a_response_is_never_attributed_to_a_later_empty_request() {
        let requests = vec![with_entries(6, 7), after(7), after(7), with_entries(8, 9)];
        assert_eq!(
            delivered(requests, &[7]).await,
            [0; 0],
            "two requests are open that end where it matched"
        );
        let requests = vec![with_entries(6, 7), after(7), after(7), with_entries(8, 9)];
        assert_eq!(delivered(requests, &[7, 7, 7, 9]).await, [7, 9]);
    }

    #[tokio::test]
    async fn every_response_to_a_request_with_entries_is_delivered() {
        let requests = vec![with_entries(6, 7), with_entries(8, 8), with_entries(9, 12)];
        assert_eq!(delivered(requests, &[7, 8, 12]).await, [7, 8, 12]);
    }

    #[tokio::test]
    async fn a_follower_that_does_not_respond_gets_no_more_than_the_window() {
        let quarter = EncodedBatch::new(Bytes::from(vec![0; WINDOW_BYTES / 4]));
        let input = stream::iter(6..16).map(move |index| {
            let mut request = with_entries(index, index);
            request.entries[0].payload = openraft::EntryPayload::Normal(quarter.clone());
            request
        });
        let follower = Follower::default();
        let (responses, coming) = mpsc::channel(1);
        let mut opened = None;
        let open = async |requests: ReceiverStream<_>| {
            opened = Some(requests.into_inner());
            Ok(ReceiverStream::new(coming))
        };
        let mut session = append_stream(&follower, input, open).await.expect("opened");
        let sent = opened.expect("the stream is open");

        assert!(session.next().now_or_never().is_none());
        assert_eq!(sent.len(), 4);

        let first = response(&Ok(Some(entry(6))));
        responses.send(first).await.expect("the session is open");
        assert!(matches!(session.next().await, Some(Ok(Ok(_)))));
        assert!(session.next().now_or_never().is_none());
        assert_eq!(sent.len(), 5);
    }

    #[tokio::test]
    async fn a_conflict_that_was_overtaken_by_an_acknowledgement_is_no_loss() {
        let follower = Follower::default();
        let meanwhile = || follower.acks.note(FOLLOWER, &leadership(), 9);
        let conflict = responded(
            &follower,
            Err(AppendError::Conflict {
                log_id: entry(5),
                hint: None,
            }),
            meanwhile,
        )
        .await;
        assert_eq!(
            conflict.expect("a plain answer"),
            Err(AppendError::Conflict {
                log_id: entry(5),
                hint: None
            })
        );
        assert_eq!(*follower.lost.lock(), None);
    }
}
