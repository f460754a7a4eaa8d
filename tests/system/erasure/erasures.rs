//! The calls of the service `Erasures`, and assertions about a report.
//!
//! The calls use the protocol directly, so a report is exactly what a node has returned.

use annals_client::{Client, Error, ErrorCode};
use annals_proto::annals::v1::erasure_copy::State;
use annals_proto::annals::v1::erasures_client::ErasuresClient;
use annals_proto::annals::v1::legal_hold::Scope;
use annals_proto::annals::v1::{
    Erasure, ErasureCopy, EventReference, GetErasureRequest, LegalHold, LiftHoldRequest,
    RetryErasureRequest, StartErasureRequest,
};
use anyhow::ensure;
use tonic::transport::Channel;
use tonic::{Extensions, Request};
use uuid::Uuid;

use super::until;

pub(crate) const REASON: &str = "ticket 4711";

/// The kind of the rows that stand for the files of one node.
pub(crate) const NODE_FILES: &str = "node-files";

/// Returns a request that redacts one event, and what was emitted for it.
pub(crate) fn of_event(position: u64) -> StartErasureRequest {
    let event = EventReference {
        position,
        ..EventReference::default()
    };
    StartErasureRequest {
        id: Uuid::now_v7().to_string(),
        reason: REASON.to_owned(),
        events: vec![event],
        emitted: true,
        ..StartErasureRequest::default()
    }
}

/// Returns a request that erases a stream, and what was emitted for it.
pub(crate) fn of_stream(stream: &str) -> StartErasureRequest {
    StartErasureRequest {
        id: Uuid::now_v7().to_string(),
        reason: REASON.to_owned(),
        streams: vec![stream.to_owned()],
        emitted: true,
        ..StartErasureRequest::default()
    }
}

/// The service on one node, as one account.
pub(crate) struct Erasures(pub(crate) Client);

impl Erasures {
    async fn service(&self) -> Result<ErasuresClient<Channel>, Error> {
        Ok(ErasuresClient::new(self.0.channel().await?))
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.0.headers(), Extensions::default(), message)
    }

    pub(crate) async fn start(&self, request: &StartErasureRequest) -> Result<Erasure, Error> {
        let request = self.request(request.clone());
        Ok(self.service().await?.start(request).await?.into_inner())
    }

    pub(crate) async fn get(&self, id: &str) -> Result<Erasure, Error> {
        let request = self.request(GetErasureRequest { id: id.to_owned() });
        Ok(self.service().await?.get(request).await?.into_inner())
    }

    pub(crate) async fn retry(&self, id: &str) -> Result<Erasure, Error> {
        let request = self.request(RetryErasureRequest {
            id: id.to_owned(),
            ..RetryErasureRequest::default()
        });
        Ok(self.service().await?.retry(request).await?.into_inner())
    }

    pub(crate) async fn place_hold(
        &self,
        name: &str,
        scope: Scope,
        immutable: bool,
    ) -> Result<u64, Error> {
        let request = self.request(LegalHold {
            name: name.to_owned(),
            scope: Some(scope),
            reason: REASON.to_owned(),
            immutable,
        });
        let reply = self.service().await?.place_hold(request).await?;
        Ok(reply.into_inner().position)
    }

    pub(crate) async fn lift_hold(&self, name: &str) -> Result<u64, Error> {
        let name = name.to_owned();
        let request = self.request(LiftHoldRequest { name });
        let reply = self.service().await?.lift_hold(request).await?;
        Ok(reply.into_inner().position)
    }

    /// Waits until the job has finished and exactly this many rows are pending. Returns that report.
    pub(crate) async fn wait_until_pending(&self, id: &str, rows: usize) -> Erasure {
        until(&format!("{rows} pending rows"), async || {
            let report = self.get(id).await?;
            let pending = in_state(&report, State::Pending).len();
            ensure!(report.job_finished && pending == rows, "{report:#?}");
            Ok(report)
        })
        .await
    }

    /// Waits until the cluster has done all that it can. Returns that report.
    pub(crate) async fn wait(&self, id: &str) -> Erasure {
        self.wait_until_pending(id, 0).await
    }
}

pub(crate) fn in_state(report: &Erasure, state: State) -> Vec<&ErasureCopy> {
    let copies = report.copies.iter();
    copies.filter(|copy| copy.state() == state).collect()
}

/// Returns the state that the report has for the files of a node.
#[track_caller]
pub(crate) fn state_of_node(report: &Erasure, port: u16) -> State {
    // Both the name and the address of a node have its port.
    let is_of_node =
        |copy: &&ErasureCopy| copy.kind == NODE_FILES && copy.name.contains(&port.to_string());
    let rows: Vec<&ErasureCopy> = report.copies.iter().filter(is_of_node).collect();
    assert_eq!(rows.len(), 1, "the rows for node {port} in {report:#?}");
    rows[0].state()
}

/// Asserts that a request was rejected with this code, and returns the message.
#[track_caller]
pub(crate) fn assert_rejected<T: std::fmt::Debug>(
    result: Result<T, Error>,
    code: ErrorCode,
) -> String {
    let error = result.expect_err("the request is rejected");
    assert_eq!(error.code(), Some(code), "{error}");
    error.to_string()
}
