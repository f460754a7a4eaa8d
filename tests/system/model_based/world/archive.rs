//! Restores from an archive. That changes nothing in the model, as for a backup.

use std::path::Path;

use annals_backup::Place;
use anyhow::{Result, ensure};

use super::{World, text};
use crate::model_based::node::{Node, eventually};

impl World {
    pub(super) async fn restore_from_archive(&mut self) -> Result<()> {
        let location = self.new_path("archive");
        let option = format!("archive={}", text(&location));
        self.follower = None;
        self.node.stop("TERM").await?;
        let Node {
            data, port, caller, ..
        } = &self.node;
        self.node =
            Node::start_with(data, *port, *caller, &[&option, "archive_interval_ms=10"]).await?;

        let end = self.wait_until_archived(&location).await?;
        self.node.stop("KILL").await?;
        let (ran, data, port) = self.run_restore_from(&location, Some(end))?;
        ensure!(
            ran.code == 0,
            "the restore from the archive failed: {ran:#?}"
        );
        self.move_to(&data, port).await?;
        self.outside.is_restored = true;

        // Until then, the reports of erasures would wait for the archive of the old cluster.
        eventually("the archive is closed", async || {
            let read = self
                .node
                .command(&["stream", "read", "$archive", "-o", "json"])?;
            let last = read.lines().pop().unwrap_or_default();
            Ok((last["type"] == "$archiveClosed").then_some(()))
        })
        .await?;
        self.wait_for_erasures().await
    }

    /// Waits until the archive has the whole log and the states of all projections. Returns the position of those.
    async fn wait_until_archived(&self, location: &Path) -> Result<u64> {
        let place = Place::open(text(location))?;
        let tail = self.node.admin.cluster().status().await?.tail;
        eventually("the archive is current", async || {
            let Some(archive) = place.listing().await?.complete.pop() else {
                return Ok(None);
            };
            let end = match archive.state_copies().pop() {
                Some(states) => states.through,
                None if self.model.projections.is_empty() => archive.through,
                None => return Ok(None),
            };
            Ok((archive.through >= end.max(tail)).then_some(end))
        })
        .await
    }
}
