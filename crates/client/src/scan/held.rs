//! Checks whether an erasure has affected rows that were read earlier and are still in memory.

use annals_proto::annals::v1::check_held_request::Rows;
use annals_proto::annals::v1::{CheckHeldReply, CheckHeldRequest};
use backon::BackoffBuilder as _;

use super::{BACKOFF, ScanQuery, pause};
use crate::client::rpc;
use crate::read::service;
use crate::{Client, Error};

/// The rows that a scan or a select may have returned.
#[derive(Clone, Debug, PartialEq)]
pub struct HeldRows(CheckHeldRequest);

/// The result of [`HeldRows::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    /// The rows may have erased content, and must be discarded.
    Erased,
    /// No erasure up to this position has affected them.
    CleanThrough(u64),
}

impl HeldRows {
    /// Describes the events that match the conditions of a query, after one position and up to another. The node
    /// had applied `read_since` before it read them.
    pub fn events(query: &ScanQuery, after: u64, until: u64, read_since: u64) -> HeldRows {
        HeldRows(CheckHeldRequest {
            rows: Some(Rows::Scan(query.request())),
            after,
            until,
            read_since,
            checked: read_since,
        })
    }

    /// Describes the states of a projection. The node had applied `read_since` before it read them.
    pub fn states(projection: &str, read_since: u64) -> HeldRows {
        HeldRows(CheckHeldRequest {
            rows: Some(Rows::Projection(projection.to_owned())),
            read_since,
            checked: read_since,
            ..CheckHeldRequest::default()
        })
    }

    /// Examines the erasures after `checked`, which is the result of the previous check, or 0. It includes every
    /// erasure whose report was done before the call.
    ///
    /// # Errors
    /// The caller may no longer read the projection, or no node was available for about ten seconds.
    pub async fn check(&self, client: &Client, checked: u64) -> Result<Held, Error> {
        let mut message = self.0.clone();
        message.checked = message.checked.max(checked);
        let mut backoff = BACKOFF.build();
        loop {
            match send(client, &message).await {
                Ok(reply) if reply.erased => return Ok(Held::Erased),
                Ok(reply) if reply.more => message.checked = reply.checked,
                Ok(reply) => return Ok(Held::CleanThrough(reply.checked)),
                Err(error) if error.is_retryable() => pause(client, &mut backoff, error).await?,
                Err(error) => return Err(error),
            }
        }
    }
}

async fn send(client: &Client, message: &CheckHeldRequest) -> Result<CheckHeldReply, Error> {
    rpc!(client, service.check_held(message)).await
}
