//! Queries, and appends with a condition (dynamic consistency boundaries). Annals only.
//!
//! To decide on a command, read the events that match a query ([`crate::Query::matching`]), and append
//! with a [`Condition`] that has the same query and the position of that read ([`crate::Reading::as_of`]).

use std::collections::BTreeMap;

use annals_proto::annals::v1 as pb;

use crate::client::rpc;
use crate::read::service;
use crate::{Client, Error, Expected, NewEvent};

/// Matches the events of application streams that match any item. Without items it matches all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventQuery {
    /// At most 64.
    pub items: Vec<QueryItem>,
}

/// Matches the events that have any of the types, and all of the tags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryItem {
    /// At most 64. Empty for every type.
    pub types: Vec<String>,
    /// At most 16.
    pub tags: Vec<String>,
}

/// An append is rejected if an event after a position matches a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The events on which the decision depends.
    pub fail_if_events_match: EventQuery,
    /// The position of the read on which the decision is based. With 0, no event may match at all.
    pub after: u64,
}

/// The request of [`Client::append_if`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConditionalAppend {
    /// The events in their order, each with its stream. At least one.
    pub events: Vec<(String, NewEvent)>,
    /// The states that streams or indexes must be in. A stream without a check may be in any state.
    pub checks: Vec<(String, Expected)>,
    /// The condition on the whole log.
    pub condition: Option<Condition>,
}

/// The result of [`Client::append_if`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendedIf {
    /// The revision of the last event of each stream that was written.
    pub revisions: BTreeMap<String, u64>,
    /// The position of the last event.
    pub position: u64,
    /// True if an earlier request has appended these events.
    pub repeated: bool,
}

impl Client {
    /// Appends events to any streams atomically, if all checks and the condition hold. Durable on return.
    ///
    /// # Errors
    /// [`Error::ConditionFailed`]: nothing was written. Otherwise as for [`Client::append_many`].
    pub async fn append_if(&self, append: &ConditionalAppend) -> Result<AppendedIf, Error> {
        let message = append.request();
        let reply = rpc!(self, service.append(&message)).await?;
        let revisions = reply.revisions.into_iter();
        Ok(AppendedIf {
            revisions: revisions.map(|last| (last.stream, last.revision)).collect(),
            position: reply.position,
            repeated: reply.repeated,
        })
    }
}

impl ConditionalAppend {
    fn request(&self) -> pb::AppendRequest {
        let events = self.events.iter().map(|(stream, event)| pb::NewEvent {
            id: event.id.to_string(),
            stream: stream.clone(),
            r#type: event.event_type.clone(),
            data: event.data.clone(),
            is_json: event.json,
            metadata: event.metadata.clone(),
            tags: Vec::new(),
        });
        let checks = self
            .checks
            .iter()
            .map(|(stream, expected)| pb::StreamCheck {
                stream: stream.clone(),
                expected: expected.number(),
            });
        let condition = self
            .condition
            .as_ref()
            .map(|condition| pb::AppendCondition {
                fail_if_events_match: Some(condition.fail_if_events_match.message()),
                after: condition.after,
            });
        pb::AppendRequest {
            events: events.collect(),
            checks: checks.collect(),
            condition,
        }
    }
}

impl EventQuery {
    pub(crate) fn message(&self) -> pb::Query {
        let items = self.items.iter().map(|item| pb::QueryItem {
            types: item.types.clone(),
            tags: item.tags.clone(),
        });
        pb::Query {
            items: items.collect(),
        }
    }
}
