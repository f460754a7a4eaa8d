//! The loads with tags: conditional appends, and what tags cost in Annals.
//!
//! A system is measured with conditions only after it has rejected conflicting appends
//! (`conflicts`). After every load of appends, the log must hold exactly the events that were
//! acknowledged (`ledger`).

mod conflicts;
mod ledger;
mod writers;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use annals_bench::load::{Pace, Worker};
use anyhow::{Context, ensure};

use self::ledger::Ledger;
use self::writers::{BatchWriter, ConditionalWriter, Labels};
use super::append::Events;
use super::{Figures, Setup, servers};
use crate::rows::{Basis, Figure, Index, Load, Row};
use crate::system::System;
use crate::system::annals::Annals;
use crate::system::conditional::{ConditionalSystem, IndexClient, Tagged};
use crate::usage::Usage;

/// Appends of each writer before conditional appends are measured. After them, the tags of two
/// writers no longer share a page of PostgreSQL's index.
const HISTORY_APPENDS: usize = 400;

/// Number of categories, and of tags, among which the events for a read are divided.
const GROUPS: usize = 10;

/// Events per append of the data for a read.
const FILL_BATCH: usize = 1_000;

impl Setup<'_> {
    /// Measures conditional appends on a new node.
    pub(super) async fn conditional<S: ConditionalSystem>(
        &self,
        clients: usize,
        basis: Basis,
    ) -> anyhow::Result<Figures> {
        let mut system = S::start(self.programs, self.place, 1).await?;
        let mut clients = system.conditional_clients(clients + 1).await?;
        let mut auditor = clients.pop().context("no clients")?;
        let ledger = Ledger::default();
        conflicts::check(&mut clients, &ledger).await?;

        let retries = Arc::new(AtomicU64::new(0));
        let mut writers = Vec::new();
        for (number, client) in clients.into_iter().enumerate() {
            let writer = ConditionalWriter::new(client, number, basis, &ledger, &retries);
            writers.push(writer);
        }
        let writers = self.write_history(writers).await?;

        // Like the resources of the servers, retries are counted with the warm-up.
        retries.store(0, Ordering::Relaxed);
        let history = ledger.len();
        let mut figures = self.appends(&mut system, writers, Pace::Closed).await?;
        let appends = (ledger.len() - history) as f64;
        let retries = retries.load(Ordering::Relaxed) as f64;
        figures.insert(Figure::RetriesPercent, 100.0 * retries / appends);

        ledger.verify(&mut auditor).await?;
        Ok(figures)
    }

    /// Measures a row on Annals without its tags and conditions.
    pub(super) async fn without_tags(&self, row: &Row) -> anyhow::Result<Figures> {
        match row.load {
            Load::Conditional { clients, .. } => self.unconditional(clients, 1, Labels::None).await,
            Load::TaggedAppend { clients, events } => {
                self.unconditional(clients, events, Labels::None).await
            }
            Load::ReadIndex { events, .. } => {
                self.read_index::<Annals>(events, Index::Category).await
            }
            load => anyhow::bail!("{load:?} has no tags"),
        }
    }

    /// Measures appends of events with two tags each, without a condition.
    pub(super) async fn tagged_appends(
        &self,
        clients: usize,
        events: usize,
    ) -> anyhow::Result<Figures> {
        self.unconditional(clients, events, Labels::TwoTags).await
    }

    async fn unconditional(
        &self,
        clients: usize,
        events: usize,
        labels: Labels,
    ) -> anyhow::Result<Figures> {
        let mut system = Annals::start(self.programs, self.place, 1).await?;
        let mut clients = system.conditional_clients(clients + 1).await?;
        let mut auditor = clients.pop().context("no clients")?;
        let ledger = Ledger::default();
        let mut writers = Vec::new();
        for (number, client) in clients.into_iter().enumerate() {
            writers.push(BatchWriter::new(client, number, events, labels, &ledger));
        }
        // Single appends are compared with conditional ones, so they get the same history.
        if events == 1 {
            writers = self.write_history(writers).await?;
        }

        let figures = self.appends(&mut system, writers, Pace::Closed).await?;
        ledger.verify(&mut auditor).await?;
        Ok(figures)
    }

    /// Lets all writers send their first requests concurrently, and returns them.
    async fn write_history<W: Worker>(&self, writers: Vec<W>) -> anyhow::Result<Vec<W>> {
        let appends = HISTORY_APPENDS / self.shrink;
        let mut tasks = tokio::task::JoinSet::new();
        for mut writer in writers {
            tasks.spawn(async move {
                for _ in 0..appends {
                    writer.request().await?;
                }
                anyhow::Ok(writer)
            });
        }
        tasks.join_all().await.into_iter().collect()
    }

    /// Measures one reader that reads every group of events through an index. Each group is both a
    /// category and a tag, so all indexes return the same events.
    pub(super) async fn read_index<S: ConditionalSystem<Conditional: IndexClient>>(
        &self,
        events: usize,
        index: Index,
    ) -> anyhow::Result<Figures> {
        let mut system = S::start(self.programs, self.place, 1).await?;
        let mut client = system.conditional_clients(1).await?.remove(0);

        // Consecutive events belong to different groups, so no index can read the log in one piece.
        let batches = (events / self.shrink).div_ceil(FILL_BATCH);
        let mut source = Events::new();
        let mut expected = vec![Vec::new(); GROUPS];
        for batch in 0..batches {
            let members = (0..FILL_BATCH).map(|number| group_member(&mut source, batch, number));
            let members: Vec<Tagged> = members.collect();
            let last = client.fill(&members).await?;
            for (number, position) in ledger::positions(last, FILL_BATCH)?.enumerate() {
                expected[number % GROUPS].push(position);
            }
        }

        client.prepare_reads().await?;

        let before = Usage::of(system.processes())?;
        let begin = Instant::now();
        for (group, positions) in expected.iter().enumerate() {
            let tag = group_tag(group);
            let category = format!("group{group}");
            let matches = client.read_group(index, &category, &tag).await?;
            ensure!(
                matches.positions == *positions,
                "the {} events read from group {group} are not its {} events",
                matches.positions.len(),
                positions.len()
            );
        }
        let seconds = begin.elapsed().as_secs_f64();
        let used = Usage::of(system.processes())?.since(before);

        let events = (batches * FILL_BATCH) as u64;
        let mut figures = Figures::from([(Figure::Rate, events as f64 / seconds)]);
        figures.extend(servers(&mut system, used, events)?);
        Ok(figures)
    }
}

/// Returns an event for a read, by its number in its batch. A group has up to 100 streams.
fn group_member(source: &mut Events, batch: usize, number: usize) -> Tagged {
    let group = number % GROUPS;
    Tagged {
        stream: format!("group{group}-{}", batch % 100),
        tags: vec![group_tag(group), format!("member:{number}")],
        event: source.next(),
    }
}

fn group_tag(group: usize) -> String {
    format!("group:{group}")
}
