//! Delivers parked events again, when an operator has requested that.
//!
//! A request is part of the connector's definition. The checkpoint counts the requests that are done (`replayed` and
//! `replayed_single`) and is written together with the replayed event, so a replay has the same delivery guarantee
//! as any other event. The event's record is removed afterwards. If the event is rejected again, it gets a new record.

use annals_client::connectors::{ConnectorMark, ParkedRecord};
use annals_client::{Place, Query, Recorded};

use super::{ConnectorSink, EventSource};
use crate::erasure::RedactionWatch;
use crate::fault::Result;
use crate::parking;
use crate::state::Transition;
use crate::targets::SinkTarget;

impl ConnectorSink<'_> {
    /// Executes every replay request that the checkpoint does not cover yet.
    pub(super) async fn replay_requested(
        &mut self,
        target: &mut dyn SinkTarget,
        redactions: &mut RedactionWatch<'_>,
    ) -> Result<()> {
        // The target's checkpoint may cover replays that the report did not.
        self.remove_replayed().await?;
        self.replay_singles(target, redactions).await?;
        self.replay_range(target, redactions).await
    }

    /// Replays the parked events that were requested individually.
    async fn replay_singles(
        &mut self,
        target: &mut dyn SinkTarget,
        redactions: &mut RedactionWatch<'_>,
    ) -> Result<()> {
        let progress = self.progress;
        let entry = self.entry;
        for request in &entry.single_replays {
            let done = progress.checkpoint();
            if request.version <= done.replayed_single {
                continue;
            }
            let mark = ConnectorMark {
                replayed_single: request.version,
                ..done
            };

            // The record may have been dropped since the request was made.
            let parked = progress.client.connectors().parked(&progress.name).await?;
            if parked.contains(request.revision)
                && let Some(record) = self.first_record_from(request.revision).await?
                && record.revision == request.revision
            {
                self.replay_record(target, redactions, &record, mark)
                    .await?;
            }

            progress.apply(Transition::Processed(mark));
            self.remove_replayed().await?;
        }
        Ok(())
    }

    /// Replays all parked events before the requested revision, oldest first.
    async fn replay_range(
        &mut self,
        target: &mut dyn SinkTarget,
        redactions: &mut RedactionWatch<'_>,
    ) -> Result<()> {
        let progress = self.progress;
        let end = self.entry.replay_before;
        let mut done = progress.checkpoint();
        if done.replayed >= end {
            return Ok(());
        }

        let parked = progress.client.connectors().parked(&progress.name).await?;
        while done.replayed < end
            && let Some(record) = self.first_record_from(done.replayed).await?
            && record.revision < end
        {
            done.replayed = record.revision + 1;
            // A record that was removed individually is still in the stream.
            if parked.contains(record.revision) {
                self.replay_record(target, redactions, &record, done)
                    .await?;
            }
            progress.apply(Transition::Processed(done));
        }
        self.remove_replayed().await
    }

    /// Delivers one parked event with `mark` as its checkpoint. Does nothing if the event no longer exists, was
    /// skipped, or is not selected by the current definition.
    async fn replay_record(
        &mut self,
        target: &mut dyn SinkTarget,
        redactions: &mut RedactionWatch<'_>,
        record: &ParkedRecord,
        mark: ConnectorMark,
    ) -> Result<()> {
        if let Some(event) = self
            .read_parked_event(record, redactions.min_position)
            .await?
            && !self.entry.skipped.contains(&event.position)
            && let Some(outbound) = self.mapping.map(event, mark)
        {
            self.deliver(target, redactions, &[outbound], EventSource::Replay)
                .await?;
        }
        Ok(())
    }

    /// Removes the records whose replay the checkpoint covers. It is idempotent.
    pub(super) async fn remove_replayed(&self) -> Result<()> {
        let progress = self.progress;
        let done = progress.checkpoint();
        if done.replayed == 0 && done.replayed_single == 0 {
            return Ok(());
        }

        // Store the report first, because that fails if this worker was replaced.
        progress.store().await?;

        let connectors = progress.client.connectors();
        connectors
            .drop_parked(&progress.name, done.replayed)
            .await?;
        let parked = connectors.parked(&progress.name).await?;
        for request in &self.entry.single_replays {
            if request.version <= done.replayed_single && parked.contains(request.revision) {
                connectors
                    .remove_parked(&progress.name, request.revision)
                    .await?;
            }
        }
        Ok(())
    }

    async fn first_record_from(&self, revision: u64) -> Result<Option<ParkedRecord>> {
        parking::first_record_from(&self.progress.client, &self.progress.name, revision).await
    }

    /// Reads a parked event from the log, which has it even if its stream hides it. Returns `None` if a scavenge or an
    /// erasure has removed it, or if it was parked before a reset.
    async fn read_parked_event(
        &self,
        record: &ParkedRecord,
        min_position: u64,
    ) -> Result<Option<Recorded>> {
        if record.generation != self.entry.generation {
            return Ok(None);
        }
        let Some(position) = record.position else {
            return Ok(None);
        };
        let query = Query {
            after: Some(Place::Position(position.saturating_sub(1))),
            until: Some(Place::Position(position)),
            ..Query::default()
        };
        let client = self.progress.client.at_least(position.max(min_position));
        let reading = client.events().read(&query).await?;
        Ok(reading.collect().await?.pop())
    }
}
