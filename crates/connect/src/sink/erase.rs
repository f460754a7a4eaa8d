//! Runs `on_erase` for the events that were redacted before an attempt.
//!
//! This happens after the takeover and before any delivery. It uses the same fenced writes as a delivery, with the
//! checkpoint that the target already has. Progress is stored afterwards, so a crash repeats `on_erase`.

use std::collections::BTreeSet;

use annals_client::connectors::{ExternalSystem, Redaction, Removal};

use super::ConnectorSink;
use crate::erasure::RedactionWatch;
use crate::fault::{ConnectorFault, Result};
use crate::mapping::Outbound;
use crate::state::Transition;
use crate::targets::{EventFile, FilesTarget, SinkTarget};

/// Files are rewritten once for all redactions, or for each of this many events. That bounds the memory.
const REWRITTEN_POSITIONS_MAX: usize = 1_000_000;

/// The record of the checked files is stored after this many, so that a long check survives a restart.
const CHECKED_FILES_MAX: usize = 100;

impl ConnectorSink<'_> {
    /// Runs `on_erase` for all redactions that `redactions` starts after, unless it has run before.
    pub(super) async fn erase_redacted(
        &self,
        target: &mut dyn SinkTarget,
        redactions: &RedactionWatch<'_>,
    ) -> Result<()> {
        let progress = self.progress;
        let system = &redactions.system;
        if system.removal != Removal::OnErase {
            return Ok(());
        }

        self.erase_in_restored_files(target, redactions).await?;

        let mut next = system.erased_before;
        while next < redactions.checked {
            if let Some(files) = target.as_files() {
                let positions = self.erased_positions(system, &mut next, redactions).await?;
                let rewriting = files.rewrite(positions, progress);
                let rewritten = progress.watchdog.watch(rewriting).await;
                rewritten.map_err(|fault| fault.at_event("on_erase"))?;
                progress.apply(Transition::ErasedBefore(next));
            } else {
                for redaction in self.redactions_from(next, redactions).await? {
                    let erasures = self.map_erasures(&redaction, redactions)?;
                    next = redaction.record.revision + 1;
                    self.write_erasures(target, &erasures, next).await?;
                    progress.apply(Transition::ErasedBefore(next));
                }
            }

            // The redactions that did not concern the target need not be examined again either.
            let storing = target.erase(&[], next, &self.initial, progress);
            progress.watchdog.watch(storing).await?;
            progress.store().await?;
        }
        Ok(())
    }

    /// Repeats the earlier erasures in the files that were replaced or added since. If that fails, their rows in the
    /// reports open again.
    pub(super) async fn erase_in_restored_files(
        &self,
        target: &dyn SinkTarget,
        redactions: &RedactionWatch<'_>,
    ) -> Result<()> {
        let progress = self.progress;
        let Some(files) = target.as_files() else {
            return Ok(());
        };

        let listing = progress
            .watchdog
            .watch(files.unchecked_files(progress))
            .await;
        let mut unchecked = listing.inspect_err(|fault| self.doubt_files(target, fault))?;
        if unchecked.is_empty() {
            return Ok(());
        }

        for group in unchecked.chunks_mut(CHECKED_FILES_MAX) {
            if let Err(fault) = self.erase_in(files, group, redactions).await {
                progress.apply(Transition::ErasedAtMostBefore(0));
                return Err(fault.at_event("on_erase"));
            }
        }
        if let Some((earlier, later)) = files.overlapping_files() {
            let warning =
                format!("{earlier} and {later} overlap, so queries count some events twice");
            progress.apply(Transition::Warned(warning));
        }
        Ok(())
    }

    /// Opens the rows of all erasures again if a fault shows that another program has changed the files. An outage is
    /// no sign of that.
    pub(super) fn doubt_files(&self, target: &dyn SinkTarget, fault: &ConnectorFault) {
        let has_rewritten_files = target.as_files().is_some() && target.erased_before().is_some();
        if has_rewritten_files && !matches!(fault, ConnectorFault::Unreachable(_)) {
            self.progress.apply(Transition::ErasedAtMostBefore(0));
        }
    }

    /// Removes the content of all redactions from some files.
    async fn erase_in(
        &self,
        files: &FilesTarget<'_>,
        unchecked: &mut [EventFile],
        redactions: &RedactionWatch<'_>,
    ) -> Result<()> {
        let progress = self.progress;

        // The files may come from another path, so they can have any event.
        let anywhere = ExternalSystem::unknown("", Removal::OnErase);

        // Each file is read even if nothing was erased, because the record needs its last position.
        let mut next = 0;
        loop {
            let positions = self
                .erased_positions(&anywhere, &mut next, redactions)
                .await?;
            let rewriting = files.rewrite_unchecked(unchecked, positions, progress);
            progress.watchdog.watch(rewriting).await?;
            if next >= redactions.checked {
                break;
            }
        }
        let recording = files.record_checked(unchecked);
        progress.watchdog.watch(recording).await
    }

    /// Returns the erased positions that a system may have, from the redaction `next` on, and moves `next` past them.
    /// A rewrite costs the same for one row as for many, so this stops only at [`REWRITTEN_POSITIONS_MAX`].
    async fn erased_positions(
        &self,
        system: &ExternalSystem,
        next: &mut u64,
        redactions: &RedactionWatch<'_>,
    ) -> Result<BTreeSet<u64>> {
        let mut positions = BTreeSet::new();
        while *next < redactions.checked && positions.len() < REWRITTEN_POSITIONS_MAX {
            for redaction in self.redactions_from(*next, redactions).await? {
                let revision = redaction.record.revision;
                for event in &redaction.events {
                    if system.may_have(event, revision) {
                        positions.insert(event.position);
                    }
                }
                *next = revision + 1;
            }
        }
        Ok(positions)
    }

    /// Returns at least one of the checked redactions, from the revision `next` on.
    async fn redactions_from(
        &self,
        next: u64,
        redactions: &RedactionWatch<'_>,
    ) -> Result<Vec<Redaction>> {
        let connectors = self.progress.client.connectors();
        let mut page = connectors.redactions_from(next).await?;
        page.retain(|redaction| redaction.record.revision < redactions.checked);
        if page.is_empty() {
            let reason = format!("the redactions from revision {next} on cannot be read");
            return Err(ConnectorFault::Misconfigured(reason));
        }
        Ok(page)
    }

    /// Maps the events of a redaction that the target may have.
    fn map_erasures(
        &self,
        redaction: &Redaction,
        redactions: &RedactionWatch<'_>,
    ) -> Result<Vec<Outbound>> {
        let mark = self.progress.snapshot().written;
        let mut erasures = Vec::new();
        for event in &redaction.events {
            if !redactions.system.may_have(event, redaction.record.revision) {
                continue;
            }
            let mapped = self.mapping.map_erasure(event, &redaction.record, mark);
            erasures.extend(mapped.map_err(|error| {
                // The stream of a derived event may be named after the erased content.
                let position = event.position;
                ConnectorFault::Misconfigured(format!("on_erase: position {position}: {error}"))
            })?);
        }
        Ok(erasures)
    }

    /// Writes the erasures of one redaction. `next` is the revision after it.
    async fn write_erasures(
        &self,
        target: &mut dyn SinkTarget,
        erasures: &[Outbound],
        next: u64,
    ) -> Result<()> {
        let progress = self.progress;

        // A receiver gets one request for each, and ownership must not go unconfirmed for so long.
        let write_size = if target.as_receiver().is_some() {
            1
        } else {
            erasures.len().max(1)
        };
        for part in erasures.chunks(write_size) {
            progress.confirm_ownership_if_due().await?;
            let writing = target.erase(part, next, &self.initial, progress);
            match progress.watchdog.watch(writing).await {
                Ok(()) => {}
                // An erasure is never parked or skipped. It is retried until the target accepts it.
                Err(ConnectorFault::Rejected(reason)) => {
                    return Err(ConnectorFault::Misconfigured(format!("on_erase: {reason}")));
                }
                Err(fault) => return Err(fault.at_event("on_erase")),
            }
        }

        if let Some(first) = erasures.first() {
            let position = first.event.position;
            let events = erasures.len();
            tracing::info!(
                connector = progress.name,
                position,
                events,
                "on_erase has run"
            );
        }
        Ok(())
    }
}
