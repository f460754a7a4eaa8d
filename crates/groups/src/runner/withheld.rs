//! Events that wait because no connected consumer may read them.
//!
//! Anybody who may create a stream in a category can add such events to a group on that category. They
//! must not stop the group, so a group that is full of them parks the oldest.
//!
//! # Invariants
//! - Nothing is parked here while the group has room.
//! - An event is not parked here if a connected consumer may read it.
//! - A full group waits for an absent consumer that may read an event, but only for the message timeout.
//!   The stranger can choose who may read its events, or link to the events of others.

use std::collections::HashSet;

use annals_core::StreamName;
use annals_core::group::{ConsumerId, Origin, WITHHELD_MAX};
use annals_log::{Caller, Failure, blocking};

use super::permissions::RECHECK_INTERVAL;
use super::{Completion, Runner};
use crate::permission::{required_stream, unreadable_for_absent, unreadable_for_connected};

/// The maximum number of events that are parked after one search.
const PARK_BATCH_MAX: usize = 1_000;

const REASON: &str = "No connected consumer of the group may read this event, and too many such events were waiting.";

impl Runner {
    /// Starts a search for streams that no consumer may read, if withheld events have stopped the group.
    pub(super) fn search_unreadable(&mut self) {
        // The wait starts again only when the group is back within its ordinary limits. Otherwise each
        // further batch of such events would stall it for another timeout.
        if self.group.withheld() == 0 && self.has_room() {
            self.blocked_since = None;
        }

        let now = self.now();
        let is_due = self.next_search.is_some_and(|next| now >= next);
        if !is_due || self.group.withheld() == 0 || self.has_room() || !self.parking.is_empty() {
            return;
        }
        // A group that is full because its consumers are slow or failing regains capacity when they
        // acknowledge.
        let (_, _, in_flight) = self.group.sizes();
        if in_flight + self.group.delayed() > 0 && self.group.withheld() < WITHHELD_MAX {
            return;
        }

        let blocked_for = now.saturating_sub(*self.blocked_since.get_or_insert(now));
        let waits_for_absent = blocked_for < self.definition.settings.message_timeout;
        let streams: HashSet<StreamName> = self
            .loaded
            .values()
            .filter_map(|loaded| required_stream(&loaded.event, &self.source))
            .collect();
        let connected: Vec<Caller> = self
            .consumers
            .ids()
            .into_iter()
            .filter_map(|id| self.consumers.caller(id).cloned())
            .collect();
        let log = self.log.clone();
        let name = self.definition.name.clone();
        let next_consumer = self.consumers.next();
        self.next_search = None;
        let search = move || -> Result<HashSet<StreamName>, Failure> {
            let unreadable = unreadable_for_connected(&log, &connected, streams)?;
            if waits_for_absent {
                return unreadable_for_absent(&log, &name, unreadable);
            }
            Ok(unreadable)
        };
        self.run_in_background(async move {
            let result = blocking(search).await;
            Completion::Unreadable {
                next_consumer,
                result,
            }
        });
    }

    /// Parks the oldest events of the streams that a search has found.
    pub(super) fn park_unreadable(
        &mut self,
        next_consumer: ConsumerId,
        found: Result<HashSet<StreamName>, Failure>,
    ) {
        let now = self.now();
        self.next_search = Some(now + RECHECK_INTERVAL);
        let streams = match found {
            Ok(streams) => streams,
            Err(failure) => {
                tracing::warn!(group = %self.definition.name, failure = failure.message(), "cannot read the permissions of consumers");
                return;
            }
        };
        // A consumer that has joined during the search may be allowed to read them.
        if next_consumer != self.consumers.next() {
            self.next_search = Some(now);
            return;
        }

        // Park the oldest events of those streams, up to the batch limit.
        let mut places: Vec<Origin> = Vec::new();
        for (place, loaded) in &self.loaded {
            if required_stream(&loaded.event, &self.source)
                .is_some_and(|stream| streams.contains(&stream))
            {
                places.push(*place);
            }
        }
        places.sort_unstable();
        let mut events: usize = 0;
        for place in places {
            if events == PARK_BATCH_MAX {
                break;
            }
            if let Some(park) = self.group.park_withheld(place, REASON) {
                self.park(park);
                events += 1;
            }
        }
        if events > 0 {
            tracing::warn!(group = %self.definition.name, events, "parked events that no connected consumer has permission to read");
            self.next_search = Some(now);
        }
    }
}
