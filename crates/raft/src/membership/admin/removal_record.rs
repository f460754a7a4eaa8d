//! Records in `$system` that a member is about to leave, so that the reports of erasures can list it.

use std::time::Instant;

use annals_core::former_nodes::{NodeKey, Removal};
use annals_core::system_streams::names;
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Outcome, Properties, Proposal,
    StreamName,
};
use bytes::Bytes;
use openraft::storage::RaftStateMachine;
use uuid::Uuid;

use super::Actor;
use crate::error::{AdminError, AppendError};
use crate::request::proposer::CommandKind;
use crate::types::{NodeInfo, TypeConfig};

impl<M: RaftStateMachine<TypeConfig>> Actor<M> {
    /// Appends the record of a removal. Call it before the membership changes.
    ///
    /// # Errors
    /// The record may not have been committed. The member must then stay.
    pub(super) async fn record_removal(
        &self,
        node: u64,
        info: &NodeInfo,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let removal = Removal {
            key: NodeKey {
                cluster: self.identity.cluster,
                node,
            },
            name: info.name.clone(),
            address: info.address.clone(),
        };
        let log_index = self.metrics().last_log_index.unwrap_or(0);
        let command = Proposal::of_node(command_for(&removal, log_index)).encode();

        let appended = self
            .proposer
            .append(command, CommandKind::Housekeeping, deadline);
        match appended.await {
            Ok(Outcome::Appended(_)) => Ok(()),
            // The stream is tombstoned. That must not block the removal, and reports show it.
            Ok(outcome) => {
                tracing::warn!(node, ?outcome, "cannot record the removal of a node");
                Ok(())
            }
            Err(AppendError::NotLeader { .. }) => Err(AdminError::NoLeader),
            // The membership is unchanged.
            Err(error) => Err(AdminError::Unreachable(format!(
                "the removal of node {node} could not be recorded: {error}"
            ))),
        }
    }
}

/// Returns the append of a record. `log_index` gives each attempt its own event id, without the randomness
/// that the simulation does not allow.
fn command_for(removal: &Removal, log_index: u64) -> Command {
    let attempt = Uuid::from_u64_pair(removal.key.node, log_index);
    let id = Uuid::from_u128(removal.key.cluster.as_u128() ^ attempt.as_u128());
    let event = Event::new(
        EventId::new(id).expect("the random id of a cluster differs from these numbers"),
        EventType::new(Removal::TYPE).expect("our own types are valid"),
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        removal.to_json(),
    );
    let stream = StreamName::new(names::RECOVERIES).expect("our own names are valid");
    Command::Append(Append::single(stream, Expected::Any, vec![event]))
}
