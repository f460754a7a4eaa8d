//! PostgreSQL: rows and checkpoint in one transaction.
//!
//! The checkpoint's row names its owner. Each transaction starts by updating that row. So a new owner waits for a
//! commit that is in flight, and the previous owner cannot commit another one. The update also expects the checkpoint
//! that this worker wrote last, because a restore of the database can take that back and keep the owner.

mod assignments;
mod session;
mod times;
mod values;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use annals_client::Recorded;
use annals_client::connectors::ConnectorMark;
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use tokio_postgres::types::{ToSql, Type};
use uuid::Uuid;

use self::assignments::{AssignedColumn, PlainWrite};
use self::session::{PostgresSession, event_fault, fault, is_plannable, type_with_oid};
pub(crate) use self::values::JsonbFit;
use self::values::{ParameterType, SqlArgument};
use super::SinkTarget;
use crate::access::ConnectorAccess;
use crate::checkpoint::TargetCheckpoint;
use crate::definition::{PostgresSettings, SqlRule};
use crate::fault::{ConnectorFault, RejectionReason, Result};
use crate::mapping::{Outbound, json_metadata};
use crate::progress::ConnectorProgress;
use crate::state::Transition;

const CHECKPOINTS: &str = "annals_connector_checkpoint";
const CHECKPOINT_COLUMNS: &str =
    "name text primary key, owner uuid not null, checkpoint jsonb not null, events text";
const EVENT_COLUMNS: &str = "position bigint, stream text not null, revision bigint not null, type text not null, \
    id uuid, created timestamptz not null, data jsonb, bytes bytea, metadata jsonb, created_by text, \
    primary key (position, id)";

/// The condition on the checkpoint's row. Its parameters are the connector, the owner and the checkpoint.
const IS_UNCHANGED: &str = "name = $1 and owner = $2 and checkpoint = $3::jsonb";
const WAS_CHANGED: &str = "another worker has taken over, or the database was restored";

pub(super) struct PostgresTarget<'a> {
    session: PostgresSession,
    /// The table that gets every event, if there are no rules.
    table: Option<&'a str>,
    rules: &'a [SqlRule],
    on_erase: Option<&'a SqlRule>,
    /// Identifies this connection in the checkpoint's row. It is the fencing token.
    owner: Uuid,
    insert_mode: InsertMode,
    /// True if `table` had a column for the author when this connection took over.
    has_author_column: bool,
    /// The checkpoint in the database, from the takeover on.
    stored: TargetCheckpoint,
}

/// How events are inserted into the table. It may have some of them already: after a reset, or from another
/// connector. Skipping those with `on conflict` costs PostgreSQL a second index lookup and a WAL record for each row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InsertMode {
    /// Existing rows are skipped, until a batch has none.
    Probing,
    /// No existing rows are expected. A batch that is rejected is written again in the mode `Skipping`.
    Plain,
    /// Existing rows are skipped, for the rest of this connection.
    Skipping,
}

/// One execution of a rule's statement.
struct SqlCall<'a> {
    outbound: &'a Outbound,
    sql: &'a str,
    arguments: Vec<(SqlArgument, Type)>,
}

pub(super) async fn connect<'a>(
    settings: &'a PostgresSettings,
    access: &ConnectorAccess,
) -> Result<PostgresTarget<'a>> {
    let session = PostgresSession::connect(settings, access).await?;
    let target = PostgresTarget {
        session,
        table: settings.event_table(),
        rules: &settings.on,
        on_erase: settings.on_erase.as_ref(),
        owner: Uuid::new_v4(),
        insert_mode: InsertMode::Probing,
        has_author_column: false,
        stored: TargetCheckpoint::default(),
    };

    // Check that each statement is valid and has the right number of arguments.
    for rule in target.rules {
        target.session.dry_run(target.parameters(rule)).await?;
    }
    Ok(target)
}

#[async_trait]
impl SinkTarget for PostgresTarget<'_> {
    async fn check(&self, sample: &[Outbound]) -> Result<Vec<String>> {
        // Check the tables and the statements. A problem with them would make every event fail.
        self.session.dry_run(self.check_own_tables()).await?;
        for rule in self.rules.iter().chain(self.on_erase) {
            let explaining = async {
                // `on_erase` may name the table that the worker will create.
                self.create_tables().await?;
                self.explain(rule).await
            };
            match self.session.dry_run(explaining).await {
                // The null arguments may violate a domain.
                Ok(()) | Err(ConnectorFault::Rejected(_)) => {}
                Err(other) => return Err(other),
            }
        }

        // Warn of problems that affect only some events.
        let mut warnings = self.session.dry_run(self.rounding_columns()).await?;
        match self.session.dry_run(self.check_arguments(sample)).await {
            Ok(()) => {}
            Err(ConnectorFault::Rejected(reason)) => warnings.push(format!(
                "PostgreSQL would reject an event: {}",
                reason.detail()
            )),
            Err(other) => return Err(other),
        }
        Ok(warnings)
    }

    async fn take_over(
        &mut self,
        initial: &TargetCheckpoint,
        truncate: bool,
        progress: &ConnectorProgress,
    ) -> Result<Option<ConnectorMark>> {
        self.session.transaction(self.create_tables()).await?;
        self.has_author_column = self.session.transaction(self.finds_author_column()).await?;
        self.stored = self
            .session
            .transaction(self.claim_checkpoint(initial, truncate, progress))
            .await?;

        // No event is written before the report can tell a reset from a restore to an earlier generation.
        if progress.snapshot().target_start.is_none() {
            progress.apply(Transition::TargetStartsAfter(initial.mark.position));
            progress.store().await?;
        }
        Ok(Some(self.stored.mark))
    }

    async fn write(
        &mut self,
        events: &[Outbound],
        _: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()> {
        let next = TargetCheckpoint {
            mark: super::last_mark(events),
            ..self.stored.clone()
        };
        match self.table {
            Some(table) => self.commit_rows(table, events, &next).await?,
            None => self.commit_statements(events, &next, progress).await?,
        }
        self.stored = next;
        Ok(())
    }

    async fn confirm_unchanged(&self) -> Result<()> {
        let query = format!("select from {CHECKPOINTS} where {IS_UNCHANGED}");
        let stored = self.stored.encode();
        let arguments: [(&(dyn ToSql + Sync), Type); 3] = [
            (&self.stored.connector, Type::TEXT),
            (&self.owner, Type::UUID),
            (&stored, Type::TEXT),
        ];
        let finding = async {
            let found = self.session.client.execute_typed(&query, &arguments).await;
            found.map_err(fault)
        };
        if self.session.dry_run(finding).await? == 0 {
            return Err(ConnectorFault::Unreachable(WAS_CHANGED.to_owned()));
        }
        Ok(())
    }

    fn erased_before(&self) -> Option<u64> {
        Some(self.stored.erased_before.unwrap_or(0))
    }

    async fn erase(
        &mut self,
        erasures: &[Outbound],
        erased_before: u64,
        _: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()> {
        let next = TargetCheckpoint {
            erased_before: Some(erased_before),
            ..self.stored.clone()
        };
        self.commit_statements(erasures, &next, progress).await?;
        self.stored = next;
        Ok(())
    }
}

impl PostgresTarget<'_> {
    /// Executes the statements for some events, and moves the checkpoint to `next`, in one transaction.
    async fn commit_statements(
        &self,
        events: &[Outbound],
        next: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()> {
        let work = async {
            self.advance(next).await?;
            self.apply_rules(events, progress).await
        };
        self.session.transaction(work).await
    }

    /// Inserts events into the table, and moves the checkpoint to `next`, in one transaction.
    async fn commit_rows(
        &mut self,
        table: &str,
        events: &[Outbound],
        next: &TargetCheckpoint,
    ) -> Result<()> {
        loop {
            let work = async {
                self.advance(next).await?;
                self.insert(table, events).await
            };
            let result = self.session.transaction(work).await;
            match (self.insert_mode, result) {
                // The transaction was rolled back. An existing row is no reason to park an event, so only the result
                // of the second attempt counts.
                (InsertMode::Plain, Err(ConnectorFault::Rejected(_))) => {
                    self.insert_mode = InsertMode::Skipping;
                }
                (InsertMode::Probing, Ok(rows)) if rows == events.len() as u64 => {
                    self.insert_mode = InsertMode::Plain;
                    return Ok(());
                }
                (_, result) => return result.map(drop),
            }
        }
    }
}

// Each of these methods must be called in a transaction.
impl PostgresTarget<'_> {
    async fn create_tables(&self) -> Result<()> {
        let client = &self.session.client;
        let event_table = self.table.map(|table| (table, EVENT_COLUMNS));
        for (table, columns) in [(CHECKPOINTS, CHECKPOINT_COLUMNS)]
            .into_iter()
            .chain(event_table)
        {
            // `if not exists` alone would need the permission to create tables.
            let lookup = client
                .query_typed_one("select to_regclass($1) is null", &[(&table, Type::TEXT)])
                .await;
            let is_missing: bool = lookup.and_then(|row| row.try_get(0)).map_err(fault)?;
            if is_missing {
                let lock = "select pg_advisory_xact_lock(hashtext('annals connector'))";
                let create = format!("{lock}; create table if not exists {table} ({columns})");
                client.batch_execute(&create).await.map_err(fault)?;
            }
        }
        Ok(())
    }

    /// Returns true if the event table has a column for the author. The user may have created the table, which is
    /// never altered. A column of that name with another type, a default or `not null` serves another purpose.
    async fn finds_author_column(&self) -> Result<bool> {
        let query = "select from pg_catalog.pg_attribute \
            where attrelid = to_regclass($1) and attname = 'created_by' and atttypid = 'text'::regtype \
            and not atthasdef and not attnotnull";
        let client = &self.session.client;
        let found = client
            .execute_typed(query, &[(&self.table, Type::TEXT)])
            .await;
        Ok(found.map_err(fault)? > 0)
    }

    /// Makes this worker the owner of the checkpoint, and returns the one at which it continues.
    async fn claim_checkpoint(
        &self,
        initial: &TargetCheckpoint,
        truncate: bool,
        progress: &ConnectorProgress,
    ) -> Result<TargetCheckpoint> {
        let client = &self.session.client;
        let stored = self.upsert_checkpoint(initial).await?;
        let mark = initial.resume_mark(&stored)?;

        // Whatever was done to the tables for the reset, such as emptying them, has been undone.
        let is_new_generation = stored.generation != initial.generation;
        if is_new_generation && progress.snapshot().target_start.is_some() {
            let erased_before = stored.erased_before.unwrap_or(0);
            progress.apply(Transition::ErasedAtMostBefore(erased_before));
            let reason = "the database was restored to a time before the connector's last reset: rebuild its tables";
            return Err(ConnectorFault::Stop(reason.to_owned()));
        }

        // A reset with `--truncate` empties the table once, in the transaction that starts the generation.
        if truncate
            && is_new_generation
            && let Some(table) = self.table
        {
            let others = format!("select from {CHECKPOINTS} where events = $1 and name <> $2");
            let others = client
                .execute_typed(
                    &others,
                    &[(&table, Type::TEXT), (&initial.connector, Type::TEXT)],
                )
                .await;
            if others.map_err(fault)? > 0 {
                let reason =
                    format!("{table} has rows of another connector: reset without --truncate");
                return Err(ConnectorFault::Stop(reason));
            }
            client
                .batch_execute(&format!("truncate {table}"))
                .await
                .map_err(fault)?;
        }
        let claimed = TargetCheckpoint {
            erased_before: stored.erased_before,
            mark,
            ..initial.clone()
        };
        // This transaction has locked the row.
        let update = format!("update {CHECKPOINTS} set checkpoint = $2::jsonb where name = $1");
        let json = claimed.encode();
        let arguments: [(&(dyn ToSql + Sync), Type); 2] =
            [(&claimed.connector, Type::TEXT), (&json, Type::TEXT)];
        client
            .execute_typed(&update, &arguments)
            .await
            .map_err(fault)?;
        Ok(claimed)
    }

    /// Sets the owner of the checkpoint's row. Returns the stored checkpoint, which is `initial` for a new row.
    async fn upsert_checkpoint(&self, initial: &TargetCheckpoint) -> Result<TargetCheckpoint> {
        let upsert = format!(
            "insert into {CHECKPOINTS} values ($1, $2, $3::jsonb, $4) \
             on conflict (name) do update set owner = $2, events = $4 returning checkpoint::text"
        );
        let checkpoint = initial.encode();
        let arguments: [(&(dyn ToSql + Sync), Type); 4] = [
            (&initial.connector, Type::TEXT),
            (&self.owner, Type::UUID),
            (&checkpoint, Type::TEXT),
            (&self.table, Type::TEXT),
        ];
        let row = self
            .session
            .client
            .query_typed_one(&upsert, &arguments)
            .await
            .map_err(fault)?;
        let stored: String = row.try_get(0).map_err(fault)?;
        TargetCheckpoint::decode(stored.as_bytes())
    }

    /// Replaces the checkpoint, unless another worker owns it or it is not the one that this worker wrote last.
    async fn advance(&self, next: &TargetCheckpoint) -> Result<()> {
        let update =
            format!("update {CHECKPOINTS} set checkpoint = $4::jsonb where {IS_UNCHANGED}");
        let expected_json = self.stored.encode();
        let next_json = next.encode();
        let arguments: [(&(dyn ToSql + Sync), Type); 4] = [
            (&next.connector, Type::TEXT),
            (&self.owner, Type::UUID),
            (&expected_json, Type::TEXT),
            (&next_json, Type::TEXT),
        ];
        let updated = self
            .session
            .client
            .execute_typed(&update, &arguments)
            .await
            .map_err(fault)?;
        if updated == 0 {
            return Err(ConnectorFault::Unreachable(WAS_CHANGED.to_owned()));
        }
        Ok(())
    }

    /// Inserts a row for each event, according to the [`InsertMode`]. Returns the number of new rows.
    async fn insert(&self, table: &str, batch: &[Outbound]) -> Result<u64> {
        let on_conflict = match self.insert_mode {
            InsertMode::Plain => "",
            InsertMode::Probing | InsertMode::Skipping => "on conflict (position, id) do nothing",
        };
        let (author_column, author_parameter) = if self.has_author_column {
            (", created_by", ", $10")
        } else {
            ("", "")
        };
        let insert = format!(
            "insert into {table} (position, stream, revision, type, id, created, data, bytes, metadata{author_column}) \
             select * from unnest($1, $2, $3, $4, $5, $6, $7::jsonb[], $8, $9::jsonb[]{author_parameter}) {on_conflict}"
        );

        // Each parameter is an array with the values of one column.
        let events = || batch.iter().map(|outbound| &outbound.event);
        let positions = Vec::from_iter(events().map(|event| event.position.cast_signed()));
        let streams = Vec::from_iter(events().map(|event| name_column(&event.stream)));
        let revisions = Vec::from_iter(events().map(|event| event.revision.cast_signed()));
        let types = Vec::from_iter(events().map(|event| name_column(&event.event_type)));
        let ids = Vec::from_iter(events().map(|event| event.id));
        let created = Vec::from_iter(events().map(|event| event.created));
        let (data, bytes): (Vec<_>, Vec<_>) = batch.iter().map(data_columns).unzip();
        let metadata = Vec::from_iter(events().map(metadata_column));
        let authors =
            Vec::from_iter(events().map(|event| event.created_by.as_deref().map(name_column)));
        let mut columns: Vec<(&(dyn ToSql + Sync), Type)> = vec![
            (&positions, Type::INT8_ARRAY),
            (&streams, Type::TEXT_ARRAY),
            (&revisions, Type::INT8_ARRAY),
            (&types, Type::TEXT_ARRAY),
            (&ids, Type::UUID_ARRAY),
            (&created, Type::TIMESTAMPTZ_ARRAY),
            (&data, Type::TEXT_ARRAY),
            (&bytes, Type::BYTEA_ARRAY),
            (&metadata, Type::TEXT_ARRAY),
        ];
        if self.has_author_column {
            columns.push((&authors, Type::TEXT_ARRAY));
        }
        self.session
            .client
            .execute_typed(&insert, &columns)
            .await
            .map_err(if batch.is_empty() { fault } else { event_fault })
    }

    /// Executes the rules that apply to each event, in order.
    async fn apply_rules(&self, events: &[Outbound], progress: &ConnectorProgress) -> Result<()> {
        let calls = self.calls(events).await?;

        // The statements are sent in the order of their first polls, without waiting for the responses.
        let mut executions = Vec::with_capacity(calls.len());
        for call in &calls {
            executions.push(async move {
                let result = self.execute(call.sql, &call.arguments).await;
                progress.watchdog.restart();
                result.map_err(|error| event_fault(error).at_event(&call.outbound.origin()))
            });
        }
        join_all(executions).await.into_iter().collect()
    }

    /// Encodes the arguments of every rule that applies, for the types that the statements have now.
    async fn calls<'a>(&'a self, events: &'a [Outbound]) -> Result<Vec<SqlCall<'a>>> {
        let mut parameters_by_rule = BTreeMap::new();
        let mut calls = Vec::new();
        for outbound in events {
            for (index, values) in &outbound.rule_arguments {
                let rule = self
                    .rules
                    .get(*index)
                    .or(self.on_erase)
                    .expect("the mapping has these rules");
                let parameters = match parameters_by_rule.entry(*index) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(unknown) => unknown.insert(self.parameters(rule).await?),
                };
                let mut arguments = Vec::with_capacity(values.len());
                for ((value, expression), (declared, resolved)) in
                    values.iter().zip(&rule.args).zip(&*parameters)
                {
                    let rejected = |reason| {
                        let summary = format!("`{}` does not fit its type", expression.text);
                        let detail = format!("`{}`: {reason}", expression.text);
                        ConnectorFault::Rejected(RejectionReason::new(summary, detail))
                    };
                    arguments.push((resolved.encode(value).map_err(rejected)?, declared.clone()));
                }
                calls.push(SqlCall {
                    outbound,
                    sql: &rule.sql,
                    arguments,
                });
            }
        }
        Ok(calls)
    }

    /// Returns the declared and the resolved type of each parameter of a rule.
    async fn parameters(&self, rule: &SqlRule) -> Result<Vec<(Type, ParameterType)>> {
        let oids =
            self.session
                .parameter_oids(&rule.sql)
                .await
                .map_err(|failure| match failure {
                    // No event is involved yet: the statement itself has an invalid constant.
                    ConnectorFault::Rejected(reason) => {
                        ConnectorFault::Misconfigured(reason.to_string())
                    }
                    other => other,
                })?;
        if oids.len() != rule.args.len() {
            return Err(ConnectorFault::Misconfigured(format!(
                "`{}` requires {} `args`",
                rule.sql,
                oids.len()
            )));
        }
        let mut parameters = Vec::with_capacity(oids.len());
        for oid in oids {
            parameters.push((type_with_oid(oid), self.session.resolve(oid).await?));
        }

        if parameters
            .iter()
            .any(|(_, resolved)| resolved.precision_kind().is_some())
        {
            self.limit_to_columns(&rule.sql, &mut parameters).await?;
        }
        Ok(parameters)
    }

    /// Gives each parameter the lowest precision of the columns that it can reach. A column such as `numeric(10, 2)`
    /// has a precision that the type of its parameter lacks.
    async fn limit_to_columns(
        &self,
        sql: &str,
        parameters: &mut [(Type, ParameterType)],
    ) -> Result<()> {
        let write = PlainWrite::parse(sql);
        let columns = match &write {
            Some(write) => self.session.columns_of(write.table).await?,
            None => self.session.columns_written_by(sql).await?,
        };
        let index_of = |assigned: AssignedColumn<'_>| {
            columns
                .iter()
                .enumerate()
                .position(|(index, column)| assigned.is(index, &column.name))
        };
        for (parameter, (_, resolved)) in parameters.iter_mut().enumerate() {
            // If the columns of a parameter are unknown, it must fit all of them.
            let assigned = write.as_ref().and_then(|write| write.columns_of(parameter));
            let known: Option<Vec<usize>> =
                assigned.and_then(|assigned| assigned.into_iter().map(index_of).collect());
            for index in known.unwrap_or_else(|| (0..columns.len()).collect()) {
                let column = &columns[index].resolved;
                if column.precision_kind().is_some()
                    && column.precision_kind() == resolved.precision_kind()
                {
                    resolved.limit_precision(column.precision);
                }
            }
        }
        Ok(())
    }

    async fn execute(
        &self,
        sql: &str,
        arguments: &[(SqlArgument, Type)],
    ) -> std::result::Result<(), tokio_postgres::Error> {
        let mut typed: Vec<(&(dyn ToSql + Sync), Type)> = Vec::with_capacity(arguments.len());
        for (argument, declared) in arguments {
            typed.push((argument, declared.clone()));
        }
        self.session.client.execute_typed(sql, &typed).await?;
        Ok(())
    }

    /// Does what a worker does at its start, to find missing permissions, columns and keys. Roll it back.
    async fn check_own_tables(&self) -> Result<()> {
        self.create_tables().await?;
        // No connector has the empty name, so this waits for no worker.
        self.upsert_checkpoint(&TargetCheckpoint::default()).await?;
        match self.table {
            Some(table) => self.insert(table, &[]).await.map(drop),
            None => Ok(()),
        }
    }

    /// Plans a statement without running it. That checks permissions and the key of an `on conflict`.
    async fn explain(&self, rule: &SqlRule) -> Result<()> {
        let parameters = self.parameters(rule).await?;
        if !is_plannable(&rule.sql) {
            return Ok(());
        }
        let nulls: Vec<_> = parameters
            .into_iter()
            .map(|(declared, _)| (SqlArgument(None), declared))
            .collect();
        self.execute(&format!("explain {}", rule.sql), &nulls)
            .await
            .map_err(fault)
    }

    /// Warns of columns such as `numeric(10, 2)` in the tables to which rules write numbers. The worker rejects
    /// arguments that they would round, but cannot see the result of a calculation such as `price * $1`.
    async fn rounding_columns(&self) -> Result<Vec<String>> {
        let mut takes_numeric = false;
        for rule in self.rules {
            let parameters = self.parameters(rule).await?;
            takes_numeric |= parameters
                .iter()
                .any(|(_, resolved)| resolved.scalar == Some(Type::NUMERIC));
        }
        if !takes_numeric {
            return Ok(Vec::new());
        }

        // Describing the statements has locked the tables that they write.
        let query = "select format('%s.%I is %s', attrelid::regclass, attname, format_type(atttypid, atttypmod)) \
            from pg_catalog.pg_attribute join pg_catalog.pg_locks on relation = attrelid \
            where pid = pg_backend_pid() and mode = 'RowExclusiveLock' \
            and atttypid in ('numeric'::regtype, 'numeric[]'::regtype) and atttypmod >= 0";
        let mut warnings = Vec::new();
        for row in self
            .session
            .client
            .query_typed(query, &[])
            .await
            .map_err(fault)?
        {
            let column: String = row.try_get(0).map_err(fault)?;
            warnings.push(format!(
                "{column}, so arguments with more decimal places are rejected and calculations are rounded; \
                 `numeric` keeps them"
            ));
        }
        Ok(warnings)
    }

    /// Lets PostgreSQL parse the arguments for some events, without running the statements.
    async fn check_arguments(&self, sample: &[Outbound]) -> Result<()> {
        self.create_tables().await?;
        let calls = self.calls(sample).await?;
        let mut checks = Vec::with_capacity(calls.len());
        for call in &calls {
            checks.push(self.execute("select", &call.arguments));
        }
        let results = join_all(checks).await;
        results
            .into_iter()
            .try_for_each(|result| result.map_err(event_fault))
    }
}

/// Returns the columns `data` and `bytes`. The second has the original data unless the first represents it exactly.
fn data_columns(outbound: &Outbound) -> (Option<&str>, Option<&[u8]>) {
    let data = &outbound.event.data[..];
    let json = || std::str::from_utf8(data).expect("valid JSON is UTF-8");
    match outbound.data_fit {
        JsonbFit::Exact => (Some(json()), None),
        JsonbFit::Lossy => (Some(json()), Some(data)),
        JsonbFit::Impossible => (None, Some(data)),
    }
}

/// Returns the column `stream` or `type`. `text` cannot hold NUL, so it is escaped, and `metadata` has the original.
fn name_column(name: &str) -> Cow<'_, str> {
    if name.contains('\0') {
        Cow::Owned(name.replace('\0', r"\u0000"))
    } else {
        Cow::Borrowed(name)
    }
}

/// Returns the column `metadata`. An object with the key `base64` is a wrapper, which has the bytes. It is used for
/// what `jsonb` cannot hold exactly, for JSON that could be taken for a wrapper, and for an event with an escaped
/// name, together with the original of that name.
fn metadata_column(event: &Recorded) -> Option<String> {
    let mut wrapper = serde_json::Map::new();
    for (field, name) in [
        ("stream_base64", &event.stream),
        ("type_base64", &event.event_type),
    ] {
        if name.contains('\0') {
            wrapper.insert(field.to_owned(), STANDARD.encode(name).into());
        }
    }
    if wrapper.is_empty() {
        if event.metadata.is_empty() {
            return None;
        }
        if let Some(json) = json_metadata(event)
            && matches!(JsonbFit::of(json.trim_ascii()), JsonbFit::Exact)
            && annals_json::last_value(&event.metadata, "base64").is_none()
        {
            return Some(json.to_owned());
        }
    }
    wrapper.insert("base64".to_owned(), STANDARD.encode(&event.metadata).into());
    Some(serde_json::Value::Object(wrapper).to_string())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::testing::event;

    #[test]
    fn json_metadata_is_never_taken_for_a_wrapper() {
        let column = |metadata: &'static [u8]| {
            let mut order = event("order-1", "{}");
            order.metadata = Bytes::from_static(metadata);
            metadata_column(&order)
        };
        let wrapper = r#"{"base64":"/wA="}"#;
        assert_eq!(column(b""), None);
        assert_eq!(column(b"{}").as_deref(), Some("{}"));
        assert_eq!(column(b"\xff\x00").as_deref(), Some(wrapper));
        assert_ne!(column(wrapper.as_bytes()).as_deref(), Some(wrapper));
    }
}
