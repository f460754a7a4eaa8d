//! A connection to PostgreSQL that keeps no state in the server between transactions.
//!
//! With a connection pooler in transaction mode, each transaction may run on a different server connection, which
//! other clients use too. So settings are made with `set local`, statements are unnamed, and everything runs in a
//! transaction. It also means that no statement outlives a change of its table.

use std::collections::HashMap;
use std::time::Duration;

use annals_client::error::find_cause;
use parking_lot::Mutex;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::types::{Kind, Oid, Type};
use tokio_postgres::{Client, Config, Error};
use tokio_util::task::AbortOnDropHandle;

use super::values::ParameterType;
use crate::access::ConnectorAccess;
use crate::definition::PostgresSettings;
use crate::fault::{ConnectorFault, RejectionReason, Result, misconfigured, with_causes};

/// A frozen worker must not keep the checkpoint locked, and a request that was abandoned must not keep waiting.
const BEGIN: &str =
    "begin; set local idle_in_transaction_session_timeout = '20s'; set local lock_timeout = '30s'";

/// The first words of the statements that `prepare` and `explain` accept.
const PLANNABLE: [&str; 7] = [
    "select", "insert", "update", "delete", "merge", "with", "values",
];

/// The bit for the seconds among the fields that the upper half of the type modifier of an `interval` lists.
const INTERVAL_SECONDS_BIT: i32 = 1 << 12;

/// A column of a table that a statement writes.
pub(super) struct WrittenColumn {
    pub(super) name: String,
    /// Its type, with the precision of the column.
    pub(super) resolved: ParameterType,
}

pub(super) struct PostgresSession {
    pub(super) client: Client,
    _connection: AbortOnDropHandle<std::result::Result<(), Error>>,
    /// The types that were looked up in the catalog. A type never changes its base or its elements.
    types: Mutex<HashMap<Oid, ParameterType>>,
}

impl PostgresSession {
    pub(super) async fn connect(
        settings: &PostgresSettings,
        access: &ConnectorAccess,
    ) -> Result<Self> {
        // The library does not know `verify-full`. Our TLS configuration verifies every certificate anyway.
        let url = settings
            .url
            .0
            .as_str()
            .replace("sslmode=verify-full", "sslmode=require");
        let mut config: Config = url.parse().map_err(misconfigured)?;
        config
            .connect_timeout(Duration::from_secs(10))
            .application_name("annals connector");
        if let Some(password) = &settings.password {
            config.password(password.read(access)?);
        }

        let mut roots = rustls::RootCertStore::empty();
        if config.get_ssl_mode() != SslMode::Disable {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let tls = rustls::ClientConfig::builder_with_provider(crate::crypto::provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions of TLS")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connected = config
            .connect(tokio_postgres_rustls::MakeRustlsConnect::new(tls))
            .await;
        let (client, connection) =
            connected.map_err(|error| connect_fault(error, config.get_ssl_mode()))?;
        let connection = AbortOnDropHandle::new(tokio::spawn(connection));
        Ok(PostgresSession {
            client,
            _connection: connection,
            types: Mutex::default(),
        })
    }

    /// Runs `work` in a transaction, and commits if it succeeds. If the call is cancelled, drop the session.
    pub(super) async fn transaction<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.run(work, "commit").await
    }

    /// Runs `work` in a transaction that is always rolled back.
    pub(super) async fn dry_run<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.run(work, "rollback").await
    }

    async fn run<T>(&self, work: impl Future<Output = Result<T>>, on_success: &str) -> Result<T> {
        self.client.batch_execute(BEGIN).await.map_err(fault)?;
        let result = work.await;

        // The end is awaited even after an error: a pooler could send what is pipelined after it to another client's
        // connection. A rejection only counts if the session is usable afterwards.
        let end = if result.is_ok() {
            on_success
        } else {
            "rollback"
        };
        let ended = self.client.batch_execute(end).await.map_err(event_fault);
        if matches!(result, Ok(_) | Err(ConnectorFault::Rejected(_))) {
            ended?;
        }
        result
    }

    /// Returns the types that PostgreSQL infers for the parameters of a statement. Call it in a transaction:
    /// that locks the statement's tables, so the types hold until it ends.
    pub(super) async fn parameter_oids(&self, sql: &str) -> Result<Vec<Oid>> {
        if !is_plannable(sql) {
            // Dropping the statement closes it.
            let statement = self.client.prepare(sql).await.map_err(fault)?;
            return Ok(statement.params().iter().map(Type::oid).collect());
        }

        // The library's own `prepare` looks up enums and domains with statements that it never closes.
        let prepare = format!("prepare annals_describe as {sql}");
        let describe = "select parameter_types::oid[] from pg_prepared_statements where name = 'annals_describe'";
        let (prepared, described, deallocated) = futures::join!(
            self.client.execute_typed(&prepare, &[]),
            self.client.query_typed_one(describe, &[]),
            self.client.batch_execute("deallocate annals_describe"),
        );
        let row = prepared.and(described).map_err(fault)?;
        deallocated.map_err(fault)?;
        row.try_get(0).map_err(fault)
    }

    /// Resolves domains and arrays down to a scalar type.
    pub(super) async fn resolve(&self, declared: Oid) -> Result<ParameterType> {
        let known = self.types.lock().get(&declared).cloned();
        if let Some(known) = known {
            return Ok(known);
        }

        let lookup = "select typbasetype, typelem, typcategory = 'A', typtypmod from pg_catalog.pg_type where oid = $1";

        // Follow domains to their base types, and arrays to their elements.
        let mut oid = declared;
        let mut is_array = false;
        let mut modifier = -1;
        loop {
            let row = self
                .client
                .query_typed_one(lookup, &[(&oid, Type::OID)])
                .await
                .map_err(fault)?;
            let base: Oid = row.try_get(0).map_err(fault)?;
            let element: Oid = row.try_get(1).map_err(fault)?;
            let is_array_category: bool = row.try_get(2).map_err(fault)?;
            if base != 0 {
                modifier = modifier.max(row.try_get::<_, i32>(3).map_err(fault)?);
                oid = base;
            } else if is_array_category && element != 0 {
                oid = element;
                is_array = true;
            } else {
                break;
            }
        }

        let scalar = Type::from_oid(oid);
        let precision = match scalar {
            Some(Type::MONEY) => {
                // It depends on `lc_monetary`.
                let row = self
                    .client
                    .query_typed_one("select scale(0::money::numeric)", &[])
                    .await
                    .map_err(fault)?;
                Some(row.try_get(0).map_err(fault)?)
            }
            _ => precision_of(scalar.as_ref(), modifier),
        };
        let resolved = ParameterType {
            scalar,
            is_array,
            precision,
        };
        self.types.lock().insert(declared, resolved.clone());
        Ok(resolved)
    }

    /// Returns the columns of a table, in their order.
    pub(super) async fn columns_of(&self, table: &str) -> Result<Vec<WrittenColumn>> {
        self.columns("attrelid = to_regclass($1)", table).await
    }

    /// Returns the columns of all tables that a statement names and writes. The transaction must have described the
    /// statement, which locks those tables. The names distinguish them from the tables of other statements.
    pub(super) async fn columns_written_by(&self, sql: &str) -> Result<Vec<WrittenColumn>> {
        let condition = r"attrelid in (select relation from pg_catalog.pg_locks
            join pg_catalog.pg_class on pg_class.oid = relation
            where pid = pg_backend_pid() and mode = 'RowExclusiveLock'
            and $1 ~* ('(^|\W)' || regexp_replace(relname, '\W', '.', 'g') || '(\W|$)'))";
        self.columns(condition, sql).await
    }

    async fn columns(&self, condition: &str, argument: &str) -> Result<Vec<WrittenColumn>> {
        let lookup = format!(
            "select attname::text, atttypid, atttypmod from pg_catalog.pg_attribute \
             where {condition} and attnum > 0 and not attisdropped order by attnum"
        );
        let rows = self
            .client
            .query_typed(&lookup, &[(&argument, Type::TEXT)])
            .await
            .map_err(fault)?;
        let mut columns = Vec::with_capacity(rows.len());
        for row in rows {
            let mut resolved = self.resolve(row.try_get(1).map_err(fault)?).await?;
            let modifier = row.try_get(2).map_err(fault)?;
            resolved.limit_precision(precision_of(resolved.scalar.as_ref(), modifier));
            columns.push(WrittenColumn {
                name: row.try_get(0).map_err(fault)?,
                resolved,
            });
        }
        Ok(columns)
    }
}

/// Decodes a type modifier into [`ParameterType::precision`]. A negative modifier sets no limit.
fn precision_of(scalar: Option<&Type>, modifier: i32) -> Option<i32> {
    if modifier < 0 {
        return None;
    }
    match *scalar? {
        // After an offset of 4, the scale is in the low 11 bits, with a sign.
        Type::NUMERIC => Some((((modifier - 4) & 0x7ff) ^ 0x400) - 0x400),
        Type::VARCHAR => Some(modifier - 4),
        Type::TIMESTAMP | Type::TIMESTAMPTZ | Type::TIME | Type::TIMETZ => Some(modifier),
        // A type such as `interval day` drops whole fields, so no value is known to be safe.
        Type::INTERVAL if (modifier >> 16) & INTERVAL_SECONDS_BIT == 0 => Some(i32::MIN),
        Type::INTERVAL => Some(modifier & 0xffff),
        _ => None,
    }
}

/// Returns a type for the library that only has an OID. That is enough for an argument in the text format.
pub(super) fn type_with_oid(oid: Oid) -> Type {
    Type::from_oid(oid)
        .unwrap_or_else(|| Type::new(String::new(), oid, Kind::Simple, String::new()))
}

/// True for the statements that `prepare` and `explain` accept. `call` is not one of them.
pub(super) fn is_plannable(sql: &str) -> bool {
    // Skip leading comments.
    let mut rest = sql.trim_start();
    while let Some((_, end)) = [("--", "\n"), ("/*", "*/")]
        .iter()
        .find(|(start, _)| rest.starts_with(start))
    {
        rest = rest
            .split_once(*end)
            .map_or("", |(_, after)| after.trim_start());
    }
    let first_word = rest
        .split(|letter: char| !letter.is_ascii_alphabetic())
        .next()
        .unwrap_or_default();
    PLANNABLE
        .iter()
        .any(|word| word.eq_ignore_ascii_case(first_word))
}

/// Classifies a failure to connect. The library does not expose the kind of an error, only its cause.
fn connect_fault(error: Error, mode: SslMode) -> ConnectorFault {
    let is_handshake = find_cause::<rustls::Error>(&error).is_some();
    let is_network = error.is_closed() || find_cause::<std::io::Error>(&error).is_some();
    if !is_handshake && (is_network || error.code().is_some()) {
        return fault(error);
    }

    // The two sides have not agreed on TLS, or on a way to authenticate.
    let may_be_tls = is_handshake || mode == SslMode::Require;
    let hint = if may_be_tls {
        " (for TLS, name the CA in SSL_CERT_FILE, or set sslmode=disable)"
    } else {
        ""
    };
    ConnectorFault::Misconfigured(format!("{}{hint}", with_causes(&error)))
}

/// Classifies the error of a statement that has no values of events.
pub(super) fn fault(error: Error) -> ConnectorFault {
    let text = error
        .as_db_error()
        .map_or_else(|| with_causes(&error), |error| error.message().to_owned());
    classify(&error, RejectionReason::plain(text))
}

/// Classifies the error of a statement with values of events. With any SQLSTATE, the server's message can quote them.
pub(super) fn event_fault(error: Error) -> ConnectorFault {
    let Some(reported) = error.as_db_error() else {
        return fault(error);
    };
    classify(
        &error,
        RejectionReason::new(summary(reported), reported.message()),
    )
}

/// Describes an error by its SQLSTATE and the objects that it names.
fn summary(error: &DbError) -> String {
    let explained = [
        (SqlState::INSUFFICIENT_PRIVILEGE, "permission denied"),
        (SqlState::UNDEFINED_TABLE, "undefined table"),
        (SqlState::UNDEFINED_COLUMN, "undefined column"),
        (
            SqlState::INVALID_COLUMN_REFERENCE,
            "no key for `on conflict`",
        ),
        (SqlState::INVALID_TEXT_REPRESENTATION, "invalid value"),
        (SqlState::NOT_NULL_VIOLATION, "null value"),
        (SqlState::FOREIGN_KEY_VIOLATION, "foreign key violation"),
        (SqlState::UNIQUE_VIOLATION, "unique violation"),
        (SqlState::CHECK_VIOLATION, "check violation"),
        (SqlState::READ_ONLY_SQL_TRANSACTION, "read-only transaction"),
        (SqlState::LOCK_NOT_AVAILABLE, "lock timeout"),
        (SqlState::DISK_FULL, "disk full"),
    ];
    let mut parts = vec![format!("SQLSTATE {}", error.code().code())];
    if let Some((_, meaning)) = explained.iter().find(|(code, _)| code == error.code()) {
        parts.push((*meaning).to_owned());
    }
    parts.extend(error.table().map(|name| format!("table {name}")));
    parts.extend(error.column().map(|name| format!("column {name}")));
    parts.extend(error.constraint().map(|name| format!("constraint {name}")));
    parts.join(", ")
}

/// Classifies an error by its SQLSTATE (PostgreSQL's manual, appendix A).
fn classify(error: &Error, reason: RejectionReason) -> ConnectorFault {
    let text = reason.to_string();
    match error.code().and_then(|code| code.code().get(..2)) {
        // Cardinality, data, constraint, check option, program limit, and errors raised in PL/pgSQL.
        Some("21" | "22" | "23" | "44" | "54" | "P0") => ConnectorFault::Rejected(reason),
        // Connection, transaction state, rollback, resources, locks, operator intervention, and system errors.
        None | Some("08" | "25" | "40" | "53" | "55" | "57" | "58") => {
            ConnectorFault::Unreachable(text)
        }
        Some(_) => ConnectorFault::Misconfigured(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_is_classified_by_its_first_word_after_comments() {
        assert!(is_plannable(" -- why\n/* how */ INSERT into t values ($1)"));
        assert!(!is_plannable("/* select */ call p($1)"));
        assert!(!is_plannable("-- select"));
    }
}
