//! Read models in PostgreSQL.
//!
//! The table `es_checkpoint` has a row for each model. A transaction locks that row first, so projectors of
//! one model take turns.
//!
//! No prepared statement or setting outlives its transaction. Behind a pooler in transaction mode, the next
//! transaction may run on another server connection, where the same name could mean another client's statement.

use std::sync::Arc;
use std::time::Duration;

use annals_json::Guarded;
use bytes::BytesMut;
use deadpool_postgres::{Manager, Object, Pool, Runtime};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde_json::Value;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Json;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Config, NoTls, Row, Statement};

use super::{ModelError, Target};
use crate::Position;

/// The timeout for obtaining a connection.
const CONNECT: Duration = Duration::from_secs(5);

/// The time after which an unresponsive server is detected.
const TCP_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout keeps a stalled projector from holding the row lock indefinitely.
const BEGIN: &str =
    "begin isolation level read committed; set local idle_in_transaction_session_timeout = '30s';
    set local client_min_messages = warning";

/// Without the lock, two programs that create the table at the same time collide.
const CREATE: &str = "set local client_min_messages = warning; select pg_advisory_xact_lock(hashtext('es_checkpoint'));
    create table if not exists es_checkpoint (model text primary key, position bigint, log text)";

const LOCK: &str = "insert into es_checkpoint values ($1, null)
    on conflict (model) do update set position = es_checkpoint.position returning position";

type Parameters<'a> = &'a [&'a (dyn ToSql + Sync)];

/// A PostgreSQL database: the target of any number of read models, and a pool for queries.
#[derive(Clone)]
pub struct Postgres {
    pool: Pool,
}

/// A transaction of a read model.
pub struct Transaction {
    /// `None` once it is committed.
    connection: Option<Arc<Object>>,
    /// Pipelined statements whose responses are outstanding.
    pending: Vec<BoxFuture<'static, Result<u64, tokio_postgres::Error>>>,
    prepared: Vec<(String, Statement)>,
}

impl Postgres {
    /// Returns the database at a URL such as `postgres://app@localhost/app`, with up to 16 connections
    /// without TLS. It connects when it is first used.
    ///
    /// # Errors
    /// The URL is invalid.
    pub fn connect(url: &str) -> Result<Self, ModelError> {
        let mut config: Config = url.parse()?;
        config
            .keepalives_idle(TCP_TIMEOUT / 3)
            .keepalives_interval(TCP_TIMEOUT / 3)
            .tcp_user_timeout(TCP_TIMEOUT);
        let pool = Pool::builder(Manager::new(config, NoTls))
            .max_size(16)
            .runtime(Runtime::Tokio1);
        Ok(Postgres::new(
            pool.create_timeout(Some(CONNECT))
                .wait_timeout(Some(CONNECT))
                .build()?,
        ))
    }

    /// Like [`Postgres::connect`], to `DATABASE_URL`.
    ///
    /// # Errors
    /// The variable is not set, or is not a valid URL.
    pub fn from_env() -> Result<Self, ModelError> {
        let url = std::env::var("DATABASE_URL")
            .map_err(|_| "set DATABASE_URL, such as postgres://app@localhost/app")?;
        Postgres::connect(&url)
    }

    /// Uses an existing pool, such as one with TLS.
    pub fn new(pool: Pool) -> Self {
        Postgres { pool }
    }

    /// Returns the pool.
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Returns the rows of a query, each as a JSON object with the names of its columns.
    ///
    /// # Errors
    /// The database cannot be reached, or rejects the query.
    pub async fn json(
        &self,
        query: &str,
        parameters: Parameters<'_>,
    ) -> Result<Vec<Value>, ModelError> {
        let mut tx = self.transaction("begin").await?;
        let rows = tx
            .query(
                &format!("select to_json(es_row) from ({query}) es_row"),
                parameters,
            )
            .await?;
        let documents = rows
            .iter()
            .map(|row| row.try_get(0).map(|Json(Guarded(document))| document))
            .collect::<Result<_, _>>()?;
        // Rows keep their statement open.
        drop(rows);
        tx.commit().await?;
        Ok(documents)
    }

    async fn transaction(&self, begin: &str) -> Result<Transaction, ModelError> {
        let connection = Some(Arc::new(self.pool.get().await?));
        let mut tx = Transaction {
            connection,
            pending: Vec::new(),
            prepared: Vec::new(),
        };
        tx.script(begin).await?;
        Ok(tx)
    }
}

impl Target for Postgres {
    type Tx = Transaction;

    async fn checkpoint(&self, model: &str) -> Result<Option<Position>, ModelError> {
        let connection = self.pool.get().await?;
        match connection
            .query_typed_opt(
                "select position from es_checkpoint where model = $1",
                &[(&model, Type::TEXT)],
            )
            .await
        {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {
                connection.batch_execute(CREATE).await?;
                Ok(None)
            }
            row => row?.as_ref().map_or(Ok(None), position),
        }
    }

    async fn begin(&self, model: &str) -> Result<(Transaction, Option<Position>), ModelError> {
        let mut tx = self.transaction(BEGIN).await?;
        let row = tx
            .client()
            .await?
            .query_typed_one(LOCK, &[(&model, Type::TEXT)])
            .await?;
        let checkpoint = position(&row)?;
        Ok((tx, checkpoint))
    }

    async fn replace_log(
        tx: &mut Transaction,
        model: &str,
        log: &str,
    ) -> Result<Option<String>, ModelError> {
        let before = tx
            .query("select log from es_checkpoint where model = $1", &[&model])
            .await?;
        tx.execute(
            "update es_checkpoint set log = $2 where model = $1",
            &[&model, &log],
        )
        .await?;
        Ok(before.first().map_or(Ok(None), |row| row.try_get(0))?)
    }

    async fn commit(
        &self,
        mut tx: Transaction,
        model: &str,
        _: Option<Position>,
        to: Position,
    ) -> Result<(), ModelError> {
        // The row is locked, so it has not changed. This also fails if the model has ignored an error: `commit`
        // would roll back then, and report success.
        let update = "update es_checkpoint set position = $2 where model = $1";
        let position = i64::try_from(to.get())?;
        tx.client()
            .await?
            .execute_typed(update, &[(&model, Type::TEXT), (&position, Type::INT8)])
            .await?;
        tx.commit().await
    }
}

impl Transaction {
    /// Sends a statement without waiting for its response (pipelining). Statements execute in
    /// order. Each distinct SQL string is prepared once per transaction, so pass values as
    /// parameters.
    ///
    /// # Errors
    /// The statement or its parameters are malformed. If it fails in the database, a later call or
    /// the commit fails, and the projector identifies the event that caused it.
    pub async fn execute(
        &mut self,
        sql: &str,
        parameters: Parameters<'_>,
    ) -> Result<(), ModelError> {
        let statement = self.prepare(sql).await?;
        let types = statement.params();
        if types.len() != parameters.len() {
            return Err(format!(
                "{} parameters were given, but the statement takes {}: {sql}",
                parameters.len(),
                types.len()
            )
            .into());
        }
        let values: Vec<Encoded> = parameters
            .iter()
            .zip(types)
            .map(Encoded::new)
            .collect::<Result<_, _>>()?;
        let connection = self.connection().clone();
        let mut result = async move { connection.execute_raw(&statement, values).await }.boxed();
        // tokio-postgres sends a statement when its future is first polled.
        match (&mut result).now_or_never() {
            None => self.pending.push(result),
            Some(result) => self.pending.push(std::future::ready(result).boxed()),
        }
        Ok(())
    }

    /// Returns the rows of a query, which sees all statements before it. It costs a round trip.
    ///
    /// # Errors
    /// It fails, or a statement before it has failed.
    pub async fn query(
        &mut self,
        sql: &str,
        parameters: Parameters<'_>,
    ) -> Result<Vec<Row>, ModelError> {
        let statement = self.prepare(sql).await?;
        Ok(self.client().await?.query(&statement, parameters).await?)
    }

    /// Runs several statements without parameters, such as those that create tables.
    ///
    /// # Errors
    /// As [`Transaction::query`].
    pub async fn script(&mut self, sql: &str) -> Result<(), ModelError> {
        Ok(self.client().await?.batch_execute(sql).await?)
    }

    /// Waits for all statements and returns the connection, for `COPY`, for example. Do not commit on it.
    ///
    /// # Errors
    /// A statement has failed.
    pub async fn client(&mut self) -> Result<&Client, ModelError> {
        for result in std::mem::take(&mut self.pending) {
            result.await?;
        }
        Ok(self.connection())
    }

    async fn commit(mut self) -> Result<(), ModelError> {
        // Dropping the statements closes them, which has to reach the server before the transaction ends.
        self.client().await?;
        self.prepared.clear();
        self.script("commit").await?;
        self.connection = None;
        Ok(())
    }

    async fn prepare(&mut self, sql: &str) -> Result<Statement, ModelError> {
        if let Some((_, statement)) = self.prepared.iter().find(|(known, _)| known == sql) {
            return Ok(statement.clone());
        }
        // The connection delivers responses in order, so an unread one could block this one.
        self.client().await?;
        let connection = self.connection();
        let statement = connection.prepare(sql).await?;
        self.prepared.push((sql.to_owned(), statement.clone()));
        Ok(statement)
    }

    fn connection(&self) -> &Arc<Object> {
        self.connection
            .as_ref()
            .expect("a commit consumes the transaction")
    }
}

impl Drop for Transaction {
    /// Closes the connection, which rolls back. If it returned to the pool, the next user would
    /// continue this transaction.
    fn drop(&mut self) {
        self.pending.clear();
        if let Some(connection) = self.connection.take().and_then(Arc::into_inner) {
            drop(Object::take(connection));
        }
    }
}

fn position(row: &Row) -> Result<Option<Position>, ModelError> {
    let Some(number) = row.try_get::<_, Option<i64>>(0)? else {
        return Ok(None);
    };
    Ok(Some(Position::new(u64::try_from(number)?)))
}

/// A parameter that no longer borrows from the caller.
#[derive(Debug)]
struct Encoded {
    /// `None` for null.
    bytes: Option<BytesMut>,
    format: Format,
}

impl Encoded {
    fn new((value, sql_type): (&&(dyn ToSql + Sync), &Type)) -> Result<Self, ModelError> {
        let mut bytes = BytesMut::new();
        let has_value = matches!(value.to_sql_checked(sql_type, &mut bytes)?, IsNull::No);
        Ok(Encoded {
            bytes: has_value.then_some(bytes),
            format: value.encode_format(sql_type),
        })
    }
}

impl ToSql for Encoded {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, ModelError> {
        let Some(bytes) = &self.bytes else {
            return Ok(IsNull::Yes);
        };
        out.extend_from_slice(bytes);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        self.format
    }

    to_sql_checked!();
}
