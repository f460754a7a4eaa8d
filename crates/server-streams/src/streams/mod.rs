//! The service `event_store.client.streams.Streams`, which all six official clients speak.
//!
//! One file per family of calls. Each parses its request ([`convert`], [`query`]), calls the node,
//! and converts the response. Errors are [`annals_log::Failure`]s, which only [`annals_server_common::status`] turns into a
//! status.
//!
//! Reads and subscriptions share one cursor ([`annals_reading`]). Its events are encoded as gRPC
//! frames ([`answers`], [`frames`]), which become the body of the call unchanged ([`body`]). The
//! connection's flow control pulls pages from both kinds of reads, one at a time. A client that
//! stops reading costs a page or two of memory, and after a while not even that ([`slow_readers`]).

mod append;
mod batch_append;
mod body;
mod checkpoint;
mod delete;
pub(crate) mod fan_out;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub(crate) mod open;
mod pages;
pub(crate) mod query;
mod read;
mod redaction_watch;
pub mod scan;
pub(crate) mod slow_readers;
mod strict;
pub mod subscribe;

use std::sync::Arc;

use annals_core::limits::MESSAGE_BYTES_MAX;
use annals_proto::event_store::client::streams::streams_server::{Streams, StreamsServer};
use annals_proto::event_store::client::streams::{
    AppendReq, AppendResp, BatchAppendReq, BatchAppendResp, DeleteReq, DeleteResp, ReadReq,
    TombstoneReq, TombstoneResp,
};
use annals_server_common::consistency;
use annals_server_common::grpc::ReplacesBody;
use annals_server_common::records::frames::ANSWER_BYTES_MAX;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};

pub(crate) use self::append::{EventBuffer, Writing};
use self::open::Messages;
use self::query::Query;
use crate::context::Context;

/// The service, wrapped so that reads can send bytes that are already encoded.
pub(crate) type Server = ReplacesBody<StreamsServer<Service>>;

/// The service, with its limits set.
pub(crate) fn service(context: Arc<Context>) -> Server {
    let service = StreamsServer::new(Service { context })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    ReplacesBody(service)
}

/// Serves streams from one node.
#[derive(Clone)]
pub(crate) struct Service {
    context: Arc<Context>,
}

#[tonic::async_trait]
impl Streams for Service {
    /// Always empty: the messages travel as bytes ([`body`]).
    type ReadStream = Messages;
    type BatchAppendStream = BoxStream<'static, Result<BatchAppendResp, Status>>;

    async fn read(&self, request: Request<ReadReq>) -> Result<Response<Messages>, Status> {
        open::answer(&self.context, request, Query::parse).await
    }

    async fn append(
        &self,
        request: Request<Streaming<AppendReq>>,
    ) -> Result<Response<AppendResp>, Status> {
        append::append(&self.context, request)
            .await
            .map_err(|failure| consistency::reject_v1(&self.context, &failure))
    }

    async fn delete(&self, request: Request<DeleteReq>) -> Result<Response<DeleteResp>, Status> {
        self.context
            .answer(delete::delete(&self.context, request).await)
    }

    async fn tombstone(
        &self,
        request: Request<TombstoneReq>,
    ) -> Result<Response<TombstoneResp>, Status> {
        self.context
            .answer(delete::tombstone(&self.context, request).await)
    }

    async fn batch_append(
        &self,
        request: Request<Streaming<BatchAppendReq>>,
    ) -> Result<Response<Self::BatchAppendStream>, Status> {
        self.context
            .answer(batch_append::open(&self.context, request).await)
    }
}
