//! Tags and conditions in PostgreSQL: a table of events, and a table with a row for each tag.
//!
//! An append is one statement at the isolation level SERIALIZABLE, which inserts the event if it
//! finds no match. PostgreSQL tracks what a statement has read by the pages of an index, and aborts
//! one of two concurrent appends that use the same page. The check therefore reads only the index
//! on (tag, position), and never the index of the events, whose last page every append changes.
//!
//! Positions are assigned before the commit. So the highest position among the matches is a safe
//! `after` only because the appends that match a query of this load never run concurrently.

use anyhow::Context;
use bytes::Bytes;
use tokio_postgres::Statement;
use tokio_postgres::error::SqlState;

use super::{PAGE, Postgres, connect};
use crate::rows::Index;
use crate::system::conditional::{
    ConditionalClient, ConditionalSystem, IndexClient, Matches, Outcome, Tagged,
};
use crate::system::{EVENT_TYPE, Event};

const SCHEMA: &str = "
    create table tagged_events (
        position bigserial primary key, id uuid not null, type text not null,
        tags text[] not null, data bytea not null);
    create table tags (tag text, position bigint, primary key (tag, position));";

/// Statements are planned once, while the tables are nearly empty. A sequential scan would be slow
/// later, and would conflict with every other append.
const PLANNER: &str = "
    set plan_cache_mode = force_generic_plan;
    set enable_seqscan = off;
    set enable_bitmapscan = off;";

const SERIALIZABLE: &str = "set default_transaction_isolation = serializable";

/// Parameters: the tags, `after`, the id, the type, the data. Returns no row after a conflict.
const APPEND: &str = "
    with added as (
        insert into tagged_events (id, type, tags, data)
        select $3::uuid, $4::text, $1::text[], $5::bytea
        where not exists (select from tags where tag = any($1::text[]) and position > $2::bigint)
        returning position),
    indexed as (
        insert into tags (tag, position) select unnest($1::text[]), position from added)
    select position from added";

const READ_MATCHES: &str = "
    select position, id, type, tags, data from tagged_events
    where position = any(array(select position from tags where tag = any($1::text[])))
    order by position";

/// Parameters: the type, and arrays of the ids, the tags (separated by spaces) and the data.
const FILL: &str = "
    with added as (
        insert into tagged_events (id, type, tags, data)
        select id, $1::text, string_to_array(tags, ' '), data
        from unnest($2::uuid[], $3::text[], $4::bytea[]) with ordinality as new (id, tags, data, turn)
        order by turn returning position, tags),
    indexed as (
        insert into tags (tag, position) select unnest(tags), position from added)
    select max(position) from added";

const READ_PAGE_OF_TAG: &str = "
    select position, id, type, tags, data from tagged_events
    where position = any(array(
        select position from tags where tag = $1 and position > $2 order by position limit $3))
    order by position";

const READ_PAGE: &str = "
    select position, id, tags, data from tagged_events
    where position > $1 order by position limit $2";

impl ConditionalSystem for Postgres {
    type Conditional = PostgresTags;

    async fn conditional_clients(&mut self, count: usize) -> anyhow::Result<Vec<PostgresTags>> {
        let port = self.ports[0];
        connect(port).await?.batch_execute(SCHEMA).await?;
        futures::future::try_join_all((0..count).map(|_| PostgresTags::new(port))).await
    }
}

/// A client with two connections, of which it uses one at a time.
pub(crate) struct PostgresTags {
    /// At SERIALIZABLE.
    writer: tokio_postgres::Client,
    append: Statement,
    /// At READ COMMITTED, so that reads take no predicate locks and abort no appends.
    reader: tokio_postgres::Client,
    read_matches: Statement,
}

impl PostgresTags {
    async fn new(port: u16) -> anyhow::Result<Self> {
        let writer = connect(port).await?;
        writer.batch_execute(PLANNER).await?;
        writer.batch_execute(SERIALIZABLE).await?;
        let reader = connect(port).await?;
        reader.batch_execute(PLANNER).await?;
        Ok(Self {
            append: writer.prepare(APPEND).await?,
            writer,
            read_matches: reader.prepare(READ_MATCHES).await?,
            reader,
        })
    }
}

impl IndexClient for PostgresTags {
    async fn fill(&mut self, events: &[Tagged]) -> anyhow::Result<u64> {
        let ids: Vec<_> = events.iter().map(|one| one.event.id).collect();
        let tags: Vec<_> = events.iter().map(|one| one.tags.join(" ")).collect();
        let data: Vec<_> = events.iter().map(|one| &one.event.data[..]).collect();
        let row = self
            .writer
            .query_one(FILL, &[&EVENT_TYPE, &ids, &tags, &data])
            .await?;
        position_of(&row)
    }

    async fn prepare_reads(&mut self) -> anyhow::Result<()> {
        Ok(self.reader.batch_execute("vacuum analyze").await?)
    }

    /// The index of tags stands for all three kinds.
    async fn read_group(&mut self, _: Index, _: &str, tag: &str) -> anyhow::Result<Matches> {
        let page = self.reader.prepare(READ_PAGE_OF_TAG).await?;
        let mut matches = Matches::default();
        loop {
            let after = i64::try_from(matches.after)?;
            let rows = self.reader.query(&page, &[&tag, &after, &PAGE]).await?;
            if rows.is_empty() {
                return Ok(matches);
            }
            for row in rows {
                matches.add(position_of(&row)?, row.get(4))?;
            }
        }
    }
}

impl ConditionalClient for PostgresTags {
    async fn append_if(&mut self, tagged: &Tagged, after: u64) -> anyhow::Result<Outcome> {
        let after = i64::try_from(after)?;
        let id = tagged.event.id;
        let data = tagged.event.data.as_ref();
        // This also waits for the commit, which may fail after the row was returned.
        let result = self
            .writer
            .query_opt(
                &self.append,
                &[&tagged.tags, &after, &id, &EVENT_TYPE, &data],
            )
            .await;
        match result {
            Ok(Some(row)) => Ok(Outcome::Written(position_of(&row)?)),
            Ok(None) => Ok(Outcome::Rejected),
            Err(error) if error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) => {
                Ok(Outcome::Aborted)
            }
            Err(error) => Err(error).context("an append failed"),
        }
    }

    async fn read_matches(&mut self, tags: &[String]) -> anyhow::Result<Matches> {
        let mut matches = Matches::default();
        for row in self.reader.query(&self.read_matches, &[&tags]).await? {
            matches.add(position_of(&row)?, row.get(4))?;
        }
        Ok(matches)
    }

    async fn read_back(
        &mut self,
        mut visit: impl FnMut(u64, &[String], &Event),
    ) -> anyhow::Result<()> {
        let mut last = 0_i64;
        loop {
            let rows = self.reader.query(READ_PAGE, &[&last, &PAGE]).await?;
            if rows.is_empty() {
                return Ok(());
            }
            for row in rows {
                let tags: Vec<String> = row.get(2);
                let event = Event {
                    id: row.get(1),
                    data: Bytes::copy_from_slice(row.get(3)),
                };
                visit(position_of(&row)?, &tags, &event);
                last = row.get(0);
            }
        }
    }
}

/// Returns the first column of a row.
fn position_of(row: &tokio_postgres::Row) -> anyhow::Result<u64> {
    let position: i64 = row.get(0);
    Ok(u64::try_from(position)?)
}
