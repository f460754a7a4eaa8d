//! Evicts events to an archive, and restores from one. Neither changes anything in the model.

use std::path::Path;

use annals_backup::Place;
use annals_client::{Cursor, Direction, Error, ReadOptions, Source};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{World, text};
use crate::model_based::model::LINK;
use crate::model_based::node::{Node, eventually};
use crate::support::http;

const EVICTED_POSITION: &str = "annals_archive_evicted_position ";

impl World {
    /// Starts a node of the current cluster.
    pub(super) async fn start_node(&self, data: &Path, port: u16) -> Result<Node> {
        let Some(location) = &self.outside.archive else {
            return Node::start(data, port, self.node.caller).await;
        };
        let archive = format!("archive={}", text(location));
        let options = [&archive, "archive_interval_ms=10", "archive_local_days=0"];
        Node::start_with(data, port, self.node.caller, &options).await
    }

    pub(super) async fn evict(&mut self) -> Result<()> {
        let everything = ReadOptions {
            source: Source::All {
                from: Cursor::End,
                filter: None,
                resolve_links: false,
            },
            direction: Direction::Backwards,
            count: u64::MAX,
        };
        let events = self.node.admin.read(everything).await?.collect().await?;
        let last_evictable = events.iter().find(|event| {
            !event.stream.starts_with('$')
                && event.event_type != LINK
                && !event.event_type.starts_with('$')
        });
        let wanted = last_evictable.map_or(0, |event| event.position);

        // A new leader evicts at once.
        if self.outside.archive.is_none() {
            self.outside.archive = Some(self.new_path("archive"));
        }
        self.restart(false).await?;
        eventually("the events are evicted", async || {
            let metrics = http(self.node.port, "GET", "/metrics", &[]).context("no metrics")?;
            let value = metrics
                .body
                .lines()
                .find_map(|line| line.strip_prefix(EVICTED_POSITION));
            let evicted: u64 = value.context("the metric is missing")?.parse()?;
            Ok((evicted >= wanted).then_some(()))
        })
        .await?;
        self.wait_for_erasures().await
    }

    pub(super) async fn restore_from_archive(&mut self) -> Result<()> {
        // A node that has evicted events copies them from its previous archive.
        let has_evicted = self.outside.archive.is_some();
        let location = self.new_path("archive");
        let tail = self.node.admin.cluster().status().await?.tail;
        self.outside.archive = Some(location.clone());
        self.restart(false).await?;

        eventually("the archive is current", async || {
            self.restorable_end(&location, tail).await
        })
        .await?;
        self.node.stop("KILL").await?;

        // The node may have replaced the states meanwhile.
        let end = self.restorable_end(&location, tail).await?;
        let end = end.context("the archive has lost its states")?;
        let flags: &[&str] = if has_evicted {
            &["--archive-local-days", "0"]
        } else {
            &[]
        };
        let (ran, data, port) = self.run_restore_from(&location, Some(end), flags)?;
        ensure!(
            ran.code == 0,
            "the restore from the archive failed: {ran:#?}"
        );
        let archive = has_evicted.then(|| self.new_path("archive"));
        self.move_to(&data, port, archive).await?;
        self.outside.is_restored = true;
        self.wait_for_erasures().await
    }

    /// Until then, the reports of erasures would list the archive of another cluster as their own.
    pub(super) async fn wait_until_former_archive_is_closed(&self) -> Result<()> {
        eventually("the former archive is closed", async || {
            let read = self.node.admin.read(ReadOptions::stream("$archive"));
            let last = match async { read.await?.collect().await }.await {
                Ok(mut events) => events.pop().context("the stream has an event")?,
                Err(Error::StreamNotFound(_)) => return Ok(Some(())),
                Err(error) => return Err(error.into()),
            };
            let entry: Value = serde_json::from_slice(&last.data)?;
            let is_closed = match &self.outside.archive {
                Some(location) => entry["status"]["location"] == text(location),
                None => last.event_type == "$archiveClosed",
            };
            Ok(is_closed.then_some(()))
        })
        .await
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
