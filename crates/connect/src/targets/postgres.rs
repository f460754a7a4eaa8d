//! PostgreSQL: rows and checkpoint in one transaction.
//!
//! The checkpoint's row names its owner. Each transaction begins by updating that row, so whoever takes over
//! waits for a commit that is under way, and the worker before can begin no other.

use std::time::Duration;

use annals_client::connectors::ConnectorMark;
use async_trait::async_trait;
use bytes::BytesMut;
use futures::future::join_all;
use jaq_json::Val;
use tokio_postgres::config::SslMode;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Config, Error, Statement, Transaction};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::SinkTarget;
use crate::checkpoint::TargetCheckpoint;
use crate::definition::PostgresSettings;
use crate::expression;
use crate::fault::{ConnectorFault, Result, misconfigured, with_causes};
use crate::mapping::{Outbound, json_data, json_metadata};
use crate::progress::ConnectorProgress;
use crate::seeded::{self, ConnectorBug};

const CHECKPOINTS: &str = "annals_connector_checkpoint";
const CHECKPOINT_COLUMNS: &str = "name text primary key, owner uuid not null, checkpoint jsonb not null, events text";
const EVENT_COLUMNS: &str = "position bigint, stream text not null, revision bigint not null, type text not null, \
    id uuid, created timestamptz not null, data jsonb, bytes bytea, metadata jsonb, primary key (position, id)";

pub(super) struct PostgresTarget<'a> {
    client: Client,
    _connection: AbortOnDropHandle<std::result::Result<(), Error>>,
    /// The table that gets every event, if there are no rules.
    table: Option<&'a str>,
    /// One for each rule, or the one for that table.
    statements: Vec<Statement>,
    owner: Uuid,
}

/// A value that is sent as text, which PostgreSQL parses as the type that the statement needs.
#[derive(Debug)]
struct SqlArgument<'a>(&'a Val);

pub(super) async fn connect(settings: &PostgresSettings) -> Result<PostgresTarget<'_>> {
    // The library has no word for it, and every certificate is verified.
    let url = settings.url.0.as_str().replace("sslmode=verify-full", "sslmode=require");
    let mut config: Config = url.parse().map_err(misconfigured)?;
    config.connect_timeout(Duration::from_secs(10)).application_name("annals connector");
    if let Some(password) = &settings.password {
        config.password(password.read()?);
    }
    let mut roots = rustls::RootCertStore::empty();
    if config.get_ssl_mode() != SslMode::Disable {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    let tls = rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let (client, connection) =
        config.connect(tokio_postgres_rustls::MakeRustlsConnect::new(tls)).await.map_err(fault)?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    // A frozen worker must not keep the checkpoint locked, and a call that is given up must not wait on.
    client
        .batch_execute("set idle_in_transaction_session_timeout = '20s'; set lock_timeout = '30s'")
        .await
        .map_err(fault)?;
    let mut statements = Vec::new();
    for rule in &settings.on {
        let statement = client.prepare(&rule.sql).await.map_err(fault)?;
        if statement.params().len() != rule.args.len() {
            return Err(ConnectorFault::Misconfigured(format!(
                "`{}` takes {} `args`",
                rule.sql,
                statement.params().len()
            )));
        }
        statements.push(statement);
    }
    let table = settings.on.is_empty().then(|| settings.table.as_deref().unwrap_or("annals_events"));
    Ok(PostgresTarget { client, _connection, table, statements, owner: Uuid::new_v4() })
}

#[async_trait]
impl SinkTarget for PostgresTarget<'_> {
    async fn take_over(&mut self, origin: &TargetCheckpoint, truncate: bool) -> Result<Option<ConnectorMark>> {
        self.create(CHECKPOINTS, CHECKPOINT_COLUMNS).await.map_err(fault)?;
        if let Some(table) = self.table {
            self.create(table, EVENT_COLUMNS).await.map_err(fault)?;
            // After a reset, the table may have some of the events.
            let insert = format!(
                "insert into {table} (position, stream, revision, type, id, created, data, bytes, metadata) \
                 select * from unnest($1::bigint[], $2::text[], $3::bigint[], $4::text[], $5::uuid[], \
                 $6::timestamptz[], $7::text[]::jsonb[], $8::bytea[], $9::text[]::jsonb[]) \
                 on conflict (position, id) do nothing"
            );
            self.statements = vec![self.client.prepare(&insert).await.map_err(fault)?];
        }
        let transaction = self.client.transaction().await.map_err(fault)?;
        let take = format!(
            "insert into {CHECKPOINTS} values ($1, $2, $3::text::jsonb, $4) \
             on conflict (name) do update set owner = $2, events = $4 returning checkpoint::text"
        );
        let row =
            transaction.query_one(&take, &[&origin.connector, &self.owner, &origin.at(origin.mark), &self.table]).await;
        let stored =
            TargetCheckpoint::decode(row.and_then(|row| row.try_get::<_, String>(0)).map_err(fault)?.as_bytes())?;
        let mark = origin.continued(&stored)?;
        if let Some(table) = self.table.filter(|_| truncate && stored.generation != origin.generation) {
            let others = format!("select from {CHECKPOINTS} where events = $1 and name <> $2");
            if transaction.execute(&others, &[&table, &origin.connector]).await.map_err(fault)? > 0 {
                return Err(ConnectorFault::Stop(format!(
                    "{table} has rows of another connector: reset without --truncate"
                )));
            }
            transaction.batch_execute(&format!("truncate {table}")).await.map_err(fault)?;
        }
        advance(&transaction, self.owner, origin, mark).await?;
        transaction.commit().await.map_err(fault).map(|()| Some(mark))
    }

    async fn write(
        &mut self,
        events: &[Outbound],
        origin: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()> {
        let (transaction, statements) = (self.client.transaction().await.map_err(fault)?, &self.statements);
        advance(&transaction, self.owner, origin, events[events.len() - 1].mark).await?;
        if self.table.is_some() {
            insert(&transaction, &statements[0], events).await.map_err(fault)?;
        } else {
            let mut calls = Vec::new();
            for (rule, values) in events.iter().flat_map(|outbound| &outbound.values) {
                let call =
                    transaction.execute_raw(&statements[*rule], values.iter().map(SqlArgument).collect::<Vec<_>>());
                calls.push(async { call.await.map(|_| progress.touch()) });
            }
            // They are sent in the order of their first polls, without waiting for answers.
            join_all(calls).await.into_iter().try_for_each(|done| done.map_err(fault))?;
        }
        transaction.commit().await.map_err(fault)
    }
}

impl PostgresTarget<'_> {
    /// Looks first: `if not exists` alone needs the right to create tables.
    async fn create(&self, table: &str, columns: &str) -> std::result::Result<(), Error> {
        if self.client.query_one("select to_regclass($1) is null", &[&table]).await?.try_get(0)? {
            let lock = "select pg_advisory_xact_lock(hashtext('annals connector'))";
            self.client.batch_execute(&format!("{lock}; create table if not exists {table} ({columns})")).await?;
        }
        Ok(())
    }
}

async fn advance(
    transaction: &Transaction<'_>,
    owner: Uuid,
    origin: &TargetCheckpoint,
    mark: ConnectorMark,
) -> Result<()> {
    let update = format!("update {CHECKPOINTS} set checkpoint = $3::jsonb where name = $1 and owner = $2 returning 1");
    let rows = transaction
        .query_typed(&update, &[(&origin.connector, Type::TEXT), (&owner, Type::UUID), (&origin.at(mark), Type::TEXT)])
        .await;
    if rows.map_err(fault)?.is_empty() && !seeded::is(ConnectorBug::NoFence) {
        return Err(ConnectorFault::Unreachable("another worker has taken over".to_owned()));
    }
    Ok(())
}

async fn insert(
    transaction: &Transaction<'_>,
    statement: &Statement,
    events: &[Outbound],
) -> std::result::Result<u64, Error> {
    let events = || events.iter().map(|outbound| &outbound.event);
    let json = Vec::from_iter(events().map(json_data));
    let columns: [&(dyn ToSql + Sync); 9] = [
        &Vec::from_iter(events().map(|event| event.position.cast_signed())),
        &Vec::from_iter(events().map(|event| &event.stream)),
        &Vec::from_iter(events().map(|event| event.revision.cast_signed())),
        &Vec::from_iter(events().map(|event| &event.event_type)),
        &Vec::from_iter(events().map(|event| event.id)),
        &Vec::from_iter(events().map(|event| event.created)),
        &json,
        &Vec::from_iter(events().zip(&json).map(|(event, json)| json.is_none().then_some(&event.data[..]))),
        &Vec::from_iter(events().map(json_metadata)),
    ];
    transaction.execute(statement, &columns).await
}

/// Sorts an error by its class (PostgreSQL's manual, appendix A).
fn fault(error: Error) -> ConnectorFault {
    let text = error.as_db_error().map_or_else(|| with_causes(&error), |error| error.message().to_owned());
    match error.code().and_then(|code| code.code().get(..2)) {
        Some("21" | "22" | "23" | "44" | "54" | "P0") => ConnectorFault::Refused(text),
        None if text.contains("TLS") => {
            ConnectorFault::Misconfigured(format!("{text} (name the CA in SSL_CERT_FILE, or write sslmode=disable)"))
        }
        None | Some("08" | "25" | "40" | "53" | "55" | "57" | "58") => ConnectorFault::Unreachable(text),
        Some(_) => ConnectorFault::Misconfigured(text),
    }
}

impl ToSql for SqlArgument<'_> {
    fn to_sql(
        &self,
        kind: &Type,
        out: &mut BytesMut,
    ) -> std::result::Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        let text = match self.0 {
            Val::Null => return Ok(IsNull::Yes),
            value if [Type::JSON, Type::JSONB].contains(kind) => value.to_string(),
            value => expression::text(value),
        };
        out.extend_from_slice(text.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}
