//! The permissions of a group's consumers, as the task of the group enforces them.
//!
//! The request handler of a consumer checks each message again before sending it. That alone is not
//! enough: a client that never reads its messages would hold them until they time out and are
//! parked.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use annals_core::group::{ConsumerId, Delivery, Origin};
use annals_core::{Permission, Principal, StreamName};

use super::Runner;
use crate::permission::{permit_consumer, required_stream};

/// The interval at which events that no consumer may read are offered again.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Runner {
    /// Returns the messages to deliver now, each for a consumer that may read it.
    pub(super) fn permitted_deliveries(&mut self) -> Vec<Delivery> {
        let now = self.now();
        let Runner {
            group,
            consumers,
            loaded,
            log,
            source,
            ..
        } = self;
        // Each pair of principal and stream is checked only once per round of deliveries. A name is
        // not enough: two tokens of one identity can have different groups, and one can have expired.
        // `principals` keeps each principal alive, so that its address identifies it.
        let mut principals: HashMap<ConsumerId, Option<Arc<Principal>>> = HashMap::new();
        let mut decided: HashMap<(*const Principal, StreamName), bool> = HashMap::new();
        let may_receive = |consumer: ConsumerId, place: Origin| {
            let Some(caller) = consumers.caller(consumer) else {
                return false;
            };
            let Some(message) = loaded.get(&place) else {
                return true;
            };
            let Some(stream) = required_stream(&message.event, source) else {
                return true;
            };
            // An error counts as a denial: the event is withheld and offered again later.
            let principal = principals
                .entry(consumer)
                .or_insert_with(|| log.principal(caller).ok());
            let Some(principal) = principal else {
                return false;
            };
            let may_read = |(_, stream): &(*const Principal, StreamName)| {
                log.has_permission(caller, Permission::Read, stream)
                    .unwrap_or(false)
            };
            *decided
                .entry((Arc::as_ptr(principal), stream))
                .or_insert_with_key(may_read)
        };
        group.deliver_permitted(now, may_receive)
    }

    /// Disconnects a consumer that has lost its permission. Its messages go to the others, and this does
    /// not count as a retry.
    pub(super) fn disconnect_if_denied(&mut self, consumer: ConsumerId) {
        let Some(caller) = self.consumers.caller(consumer) else {
            return;
        };
        if let Err(failure) = permit_consumer(&self.log, caller, &self.definition.name) {
            self.consumers.disconnect(consumer, failure);
            self.leave(consumer);
        }
    }

    /// Applies changes of accounts and ACLs to the connected consumers.
    pub(super) fn recheck_permissions(&mut self) {
        // Permissions change only with the log.
        let tail = self.log.store().tail();
        if self.permissions_as_of != tail {
            self.permissions_as_of = tail;
            for consumer in self.consumers.ids() {
                self.disconnect_if_denied(consumer);
            }
        }

        // Periodically offer withheld events again, in case a consumer has gained the permission.
        let events = self.group.withheld();
        if events == 0 {
            self.withheld_since = None;
            return;
        }
        let now = self.now();
        match self.withheld_since {
            None => {
                tracing::warn!(group = %self.definition.name, events, "events are withheld until a consumer has permission to read them");
                self.withheld_since = Some(now);
            }
            Some(since) if now >= since + RECHECK_INTERVAL => {
                self.group.offer_again();
                self.withheld_since = Some(now);
            }
            Some(_) => {}
        }
    }
}
