//! Admits or rejects a call with one append, from its headers alone.
//!
//! The HTTP API and the console append through the same calls. Under overload most calls end here,
//! so a rejection involves no handler, password check or decoding.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use annals_log::Failure;
use annals_server_common::consistency;
use annals_server_common::overload::calls::{connection, flow_of, store_permit};
use annals_server_common::overload::{Rejected, Sender};
use annals_server_common::status::v2::Recipient;
use axum::response::Response;
use http::request::Parts;
use hyper::body::{Body as _, Incoming};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::calls;
use crate::context::Context;
use crate::http::sender_of;

/// The most bytes of a rejected call that are read before its stream is reset.
const DISCARDED_BYTES_MAX: usize = 1024 * 1024;

/// A gRPC method that makes one append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppendMethod {
    Append,
    AppendSession,
    AppendRecords,
    AppendIf,
}

impl AppendMethod {
    const ALL: [AppendMethod; 4] = [
        Self::Append,
        Self::AppendSession,
        Self::AppendRecords,
        Self::AppendIf,
    ];

    /// Returns the method with this path, if it is one of these.
    pub(crate) fn of(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.path() == path)
    }

    fn path(self) -> &'static str {
        match self {
            Self::Append => "/event_store.client.streams.Streams/Append",
            Self::AppendSession => "/kurrentdb.protocol.v2.streams.StreamsService/AppendSession",
            Self::AppendRecords => "/kurrentdb.protocol.v2.streams.StreamsService/AppendRecords",
            Self::AppendIf => "/annals.v1.Events/Append",
        }
    }

    /// Returns the value of the label `api` in metrics.
    fn api(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::AppendSession => "append_session",
            Self::AppendRecords => "append_records",
            Self::AppendIf => "append_if",
        }
    }
}

/// Admits a call, and stores its permit for the handler.
///
/// # Errors
/// The call must be rejected.
pub(crate) fn admit(context: &Arc<Context>, request: &mut Parts) -> Result<(), Rejected> {
    let sender = sender_before_authentication(context, request);
    let flow = flow_of(sender, &request.headers);
    let admitted = context.overload.try_admit(flow);
    let permit = admitted.inspect_err(|_| context.log.background().record_overload())?;
    store_permit(&mut request.extensions, permit);
    Ok(())
}

/// Returns the sender of a call. A caller cannot use the share of another account by naming it,
/// because only credentials that this node has verified before count.
fn sender_before_authentication(context: &Arc<Context>, request: &Parts) -> Sender {
    let Some(credentials) = sender_of(context, request) else {
        return connection(&request.extensions);
    };
    let Some(header) = credentials.authorization else {
        return Sender::Account(credentials.certified_user.unwrap_or_default());
    };
    match context.access.proved_login(header.as_bytes()) {
        Some(login) => Sender::Account(login.into()),
        None => Sender::Unverified,
    }
}

/// Responds to a call that was not admitted.
pub(crate) fn reject(
    context: &Context,
    method: AppendMethod,
    request: Parts,
    body: Incoming,
    rejected: Rejected,
) -> impl Future<Output = Response> + use<> {
    // After its deadline, the client would no longer learn that the append was not applied.
    let timeout = calls::callers_timeout(&request.headers).unwrap_or(Duration::MAX);
    let delay = rejected.delay.min(timeout / 2);
    let respond_at = Instant::now() + delay;
    let response = rejection(context, method, request);
    async move {
        discard(body).await;
        if !delay.is_zero() {
            tokio::time::sleep_until(respond_at).await;
        }
        response
    }
}

fn rejection(context: &Context, method: AppendMethod, request: Parts) -> Response {
    let failure = Failure::Overloaded;
    context.metrics.append_rejected(method.api(), &failure);
    let status = match method {
        AppendMethod::Append => consistency::reject_v1(context, &failure),
        AppendMethod::AppendSession | AppendMethod::AppendRecords | AppendMethod::AppendIf => {
            let recipient = Recipient::of(&MetadataMap::from_headers(request.headers));
            consistency::reject_v2(context, &failure, recipient)
        }
    };
    calls::rejected(context, method.path(), status)
}

/// Reads the body of a rejected call without decoding it.
///
/// An earlier response would reset the stream. Its remaining frames would then count towards
/// [`crate::listener::LOCAL_RESETS_MAX`], which closes the connection with its accepted appends.
async fn discard(mut body: Incoming) {
    let mut bytes = 0;
    while bytes <= DISCARDED_BYTES_MAX {
        let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await else {
            return;
        };
        bytes += frame.data_ref().map_or(0, bytes::Bytes::len);
    }
}
