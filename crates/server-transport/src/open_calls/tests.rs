use std::convert::Infallible;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::*;

const READ: &str = "/event_store.client.streams.Streams/Read";
const BATCH_APPEND: &str = "/event_store.client.streams.Streams/BatchAppend";

/// An open call whose credentials have ended.
struct Fixture {
    all: OpenCalls,
    handler: mpsc::Sender<Result<Bytes, Infallible>>,
    signal: CredentialsEnded,
    body: Body,
}

impl Fixture {
    fn open(path: &str, is_grpc: bool) -> Self {
        let all = OpenCalls::new(&Config::default());
        let mut extensions = Extensions::new();
        let lifetime = all.lifetime(path, is_grpc, &mut extensions);
        let lifetime = lifetime.expect("its response can stay open");
        lifetime.caller.set(&Caller::Node);

        let (handler, frames) = mpsc::channel(4);
        let response = Response::new(Body::from_stream(ReceiverStream::new(frames)));
        Fixture {
            all,
            handler,
            signal: CredentialsEnded::of(&extensions),
            body: lifetime.limit(response).into_body(),
        }
    }

    /// Checks the calls at this time after the call has opened.
    async fn sweep(all: &OpenCalls, after: Duration) -> usize {
        let calls: Vec<_> = all.0.calls.lock().values().cloned().collect();
        let opened_at = calls[0].upgrade().expect("it is open").opened_at;
        let rejection = || Status::unauthenticated("");
        all.sweep(opened_at + after, |_| true, rejection).await
    }

    fn send(&self, data: &'static [u8]) {
        let sent = self.handler.try_send(Ok(Bytes::from_static(data)));
        sent.expect("the body is open");
    }

    /// Polls the body once, and describes the result.
    fn poll(&mut self) -> String {
        let mut cx = TaskContext::from_waker(Waker::noop());
        match Pin::new(&mut self.body).poll_frame(&mut cx) {
            Poll::Pending => "pending".to_owned(),
            Poll::Ready(None) => "end".to_owned(),
            Poll::Ready(Some(Err(_))) => "error".to_owned(),
            Poll::Ready(Some(Ok(frame))) => match frame.trailers_ref() {
                Some(trailers) => {
                    let status = Status::from_header_map(trailers).expect("a status");
                    format!("{:?}", status.code())
                }
                None => format!("{:?}", &frame.data_ref().expect("data")[..]),
            },
        }
    }
}

#[tokio::test]
async fn an_idle_call_ends_at_once_unless_it_is_young() {
    let mut call = Fixture::open(READ, true);
    assert_eq!(call.poll(), "pending");
    assert_eq!(Fixture::sweep(&call.all, Duration::ZERO).await, 0);
    assert_eq!(Fixture::sweep(&call.all, YOUNG_CALL).await, 1);
    assert!(call.handler.is_closed());
    assert_eq!([call.poll(), call.poll()], ["Unauthenticated", "end"]);

    drop(call.body);
    assert!(call.all.0.calls.lock().is_empty());
}

#[tokio::test]
async fn a_message_is_completed_and_the_next_one_is_not_sent() {
    let mut call = Fixture::open(READ, true);
    call.send(&[0, 0, 0, 0, 2, 7]);
    call.poll();
    Fixture::sweep(&call.all, YOUNG_CALL).await;
    call.send(&[8, 0, 0, 0, 0, 1, 9]);
    assert_eq!([call.poll(), call.poll()], ["[8]", "Unauthenticated"]);
}

#[tokio::test]
async fn a_handler_with_writes_in_flight_can_respond_to_them() {
    let mut call = Fixture::open(BATCH_APPEND, true);
    assert_eq!(call.poll(), "pending");
    assert_eq!(Fixture::sweep(&call.all, YOUNG_CALL).await, 1);
    assert_eq!(Fixture::sweep(&call.all, YOUNG_CALL + FINISH_TIME).await, 0);
    assert!(call.signal.is_raised());
    call.send(&[0; 5]);
    assert_eq!(call.poll(), "[0, 0, 0, 0, 0]");
}

#[tokio::test]
async fn unread_responses_to_writes_are_an_unknown_outcome() {
    let mut call = Fixture::open(BATCH_APPEND, true);
    Fixture::sweep(&call.all, STALL_MAX).await;
    assert_eq!(call.poll(), "Aborted");
}

#[tokio::test]
async fn an_http_response_that_does_not_end_itself_fails() {
    let mut call = Fixture::open("/api/subscribe", false);
    assert_eq!(call.poll(), "pending");
    Fixture::sweep(&call.all, YOUNG_CALL).await;
    assert_eq!(call.poll(), "pending");
    Fixture::sweep(&call.all, YOUNG_CALL + FINISH_TIME).await;
    assert_eq!(call.poll(), "error");
}

#[test]
fn appends_and_calls_between_nodes_are_not_tracked() {
    for path in [
        "/event_store.client.streams.Streams/Append",
        "/annals.internal.v1.Replication/Forward",
    ] {
        assert_eq!(Ending::of(path, true), None, "{path}");
    }
}
