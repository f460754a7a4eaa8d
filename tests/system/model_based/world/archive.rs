//! Restores from an archive. That changes nothing in the model, as for a backup.

use std::path::Path;

use annals_backup::Place;
use anyhow::{Context as _, Result, ensure};

use super::{World, text};
use crate::model_based::node::{Node, eventually};

impl World {
    pub(super) async fn restore_from_archive(&mut self) -> Result<()> {
        let location = self.new_path("archive");
        let tail = self.node.admin.cluster().status().await?.tail;
        let option = format!("archive={}", text(&location));
        self.follower = None;
        self.node.stop("TERM").await?;
        let Node {
            data, port, caller, ..
        } = &self.node;
        self.node =
            Node::start_with(data, *port, *caller, &[&option, "archive_interval_ms=10"]).await?;

        eventually("the archive is current", async || {
            self.restorable_end(&location, tail).await
        })
        .await?;
        self.node.stop("KILL").await?;

        // The node may have replaced the states meanwhile.
        let end = self.restorable_end(&location, tail).await?;
        let end = end.context("the archive has lost its states")?;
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

    /// Returns the latest position from `tail` on for which the archive has the records and the states of all projections.
    async fn restorable_end(&self, location: &Path, tail: u64) -> Result<Option<u64>> {
        let place = Place::open(text(location))?;
        let Some(archive) = place.listing().await?.complete.pop() else {
            return Ok(None);
        };
        let mut ends = Vec::from_iter(archive.state_copies().iter().map(|states| states.through));
        if self.model.projections.is_empty() {
            ends.push(archive.through);
        }
        Ok(ends
            .into_iter()
            .rfind(|end| (tail..=archive.through).contains(end)))
    }
}
