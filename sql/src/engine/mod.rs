//! Answers queries over the events and the projections of a cluster, as PostgreSQL would.
//!
//! A statement is [parsed](parse), [bound](bind) with PostgreSQL's names and types, [planned](plan)
//! and [run](run) on the [tables](tables). The engine may reject what PostgreSQL accepts, but must
//! not return another answer. So it knows only the syntax, [types](types) and
//! [functions](functions) that are compared with PostgreSQL in `tests/sql`.
//!
//! All tables of a statement are read as of one position, with the permissions of the session.

mod attempts;
mod bind;
pub(crate) mod catalog;
mod error;
mod functions;
mod parse;
mod plan;
mod run;
mod settings;
mod tables;
mod types;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use annals_client::Client;
use annals_client::scan::ScanSnapshot;
use arrow::array::RecordBatch;
use datafusion_execution::TaskContext;
use datafusion_execution::config::SessionConfig;
use datafusion_execution::memory_pool::FairSpillPool;
use datafusion_execution::runtime_env::RuntimeEnvBuilder;
use parking_lot::Mutex;
use postgres_types::Type as WireType;
use sqlparser::ast;
pub(crate) use sqlparser::ast::Statement;
use tokio::sync::{OnceCell, mpsc};
use tokio::task::JoinHandle;

use self::attempts::{Attempts, SharedPosition, depends_on_position};
use self::bind::Binder;
use self::catalog::{Catalog, SessionState};
pub(crate) use self::error::{Error, Warning};
use self::error::{Result, code};
use self::functions::Context;
pub(crate) use self::parse::parse_one;
use self::plan::{Digits, Program};
use self::run::Mode;
pub(crate) use self::settings::Settings;
use self::tables::{Connections, Definition, ErasureWatch, Reads, Snapshot, StateReads, Warnings};
pub(crate) use self::types::Zone;
pub(crate) use self::types::arrays::{sendable, write_text};
use self::types::{Type, Value, cast};

/// The resources that the statements of a session share.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    /// The memory for sorting, grouping, joining, windows and `WITH` queries.
    pub(crate) memory_bytes: usize,
    pub(crate) spill_bytes: u64,
    /// `None`: the system's directory for temporary files.
    pub(crate) spill_directory: Option<PathBuf>,
    /// The number of threads on which an operator evaluates expressions.
    pub(crate) threads: usize,
}

/// What the statements of one transaction share.
#[derive(Debug)]
pub(crate) struct Transaction {
    /// Microseconds since 1970.
    started: i64,
    is_repeatable_read: bool,
    position: OnceCell<Arc<SharedPosition>>,
}

impl Transaction {
    pub(crate) fn new(is_repeatable_read: bool) -> Transaction {
        let started = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_micros() as i64;
        Transaction {
            started,
            is_repeatable_read,
            position: OnceCell::new(),
        }
    }

    pub(crate) fn set_repeatable_read(&mut self, is_repeatable_read: bool) {
        self.is_repeatable_read = is_repeatable_read;
    }

    /// Returns the position of the next statement.
    async fn position(
        &self,
        connection: &Client,
        settings: &Settings,
    ) -> Result<Arc<SharedPosition>> {
        let fix = || async {
            let fixed = tables::fix_position(connection, settings).await;
            fixed.map(SharedPosition::new)
        };
        if !self.is_repeatable_read {
            return fix().await;
        }
        let shared = self.position.get_or_try_init(fix).await?;
        let position = shared.get().position;
        if settings.min_position > Some(position) {
            let message = format!(
                "this transaction reads as of position {position}, which is before annals.min_position"
            );
            return Err(Error::new(code::SERIALIZATION_FAILURE, message)
                .with_hint("Start a new transaction."));
        }
        Ok(Arc::clone(shared))
    }

    /// Also fetches the projections. Neither request waits for the other.
    async fn position_and_projections(
        &self,
        connection: &Client,
        settings: &Settings,
    ) -> Result<(Arc<SharedPosition>, Vec<Arc<Definition>>)> {
        let client = match self.position.get() {
            Some(shared) => connection.at_least(shared.get().position),
            None => tables::with_consistency(connection, settings),
        };
        let (position, projections) = tokio::join!(
            self.position(connection, settings),
            tables::fetch_projections(&client)
        );
        Ok((position?, projections?))
    }
}

/// A column of a result or a table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) ty: WireType,
    /// Those of a `numeric`, if they are known.
    pub(crate) digits: Option<Digits>,
}

/// A statement whose parameters and columns are known. Each execution binds it again, because
/// permissions, projections and the time zone may have changed.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    pub(crate) parameters: Vec<WireType>,
    pub(crate) columns: Vec<Column>,
    statement: Arc<Statement>,
    types: Vec<Type>,
}

/// The outcome of binding a statement.
struct Bound {
    program: Program,
    mode: Mode,
    parameters: Vec<Type>,
    columns: Vec<Column>,
    uses_log: bool,
    catalog: Arc<Catalog>,
    /// The position, if it had to be fixed to find the projections.
    position: Option<Arc<SharedPosition>>,
}

/// The most requests with which a statement reads one table at once.
const RANGES_MAX: usize = 8;

/// The engine of one session.
pub(crate) struct Engine {
    connections: Arc<Connections>,
    /// The connection for the checks of all statements. No scan can fill its window.
    erasure_checks: Client,
    task: Arc<TaskContext>,
    memory_bytes: usize,
    threads: usize,
}

impl Engine {
    pub(crate) fn new(client: Client, limits: &Limits) -> Result<Engine> {
        let pool = Arc::new(FairSpillPool::new(limits.memory_bytes));
        let mut runtime = RuntimeEnvBuilder::new().with_memory_pool(pool);
        if let Some(directory) = &limits.spill_directory {
            runtime = runtime.with_temp_file_path(directory);
        }
        let runtime = runtime
            .with_max_temp_directory_size(limits.spill_bytes)
            .build_arc()?;
        let config = SessionConfig::new()
            .with_target_partitions(1)
            .with_sort_spill_reservation_bytes(limits.memory_bytes / 50);
        Ok(Engine {
            erasure_checks: client.with_own_connection(),
            connections: Arc::new(Connections::new(client)),
            task: Arc::new(
                TaskContext::default()
                    .with_session_config(config)
                    .with_runtime(runtime),
            ),
            memory_bytes: limits.memory_bytes,
            threads: limits.threads.max(1),
        })
    }

    /// Checks a query or an `EXPLAIN`, and infers the types of the parameters that are not declared.
    pub(crate) async fn prepare(
        &self,
        statement: Statement,
        declared: &[Option<WireType>],
        settings: &Settings,
    ) -> Result<Prepared> {
        let convert = |wire: &Option<WireType>| match wire {
            Some(wire) => Type::from_wire(wire)
                .ok_or_else(|| Error::unsupported(format!("a parameter of type {wire}"))),
            None => Ok(Type::Unknown),
        };
        let types = declared.iter().map(convert).collect::<Result<_>>()?;
        let connection = self.connections.lease();
        let bound = bind(
            &statement,
            types,
            &connection,
            settings,
            &Transaction::new(false),
        )
        .await?;

        let types: Vec<_> = bound
            .parameters
            .iter()
            .map(|ty| {
                if *ty == Type::Unknown {
                    Type::Text
                } else {
                    *ty
                }
            })
            .collect();
        let wire_type = |(index, ty): (usize, &Type)| match declared.get(index) {
            Some(Some(wire)) if *wire != WireType::UNKNOWN => wire.clone(),
            _ => ty.to_wire(),
        };
        let parameters = types.iter().enumerate().map(wire_type).collect();
        Ok(Prepared {
            parameters,
            columns: bound.columns,
            statement: Arc::new(statement),
            types,
        })
    }

    /// Starts a statement without parameters.
    pub(crate) async fn query(
        &self,
        statement: Statement,
        settings: &Settings,
        transaction: &Transaction,
        session: Arc<dyn SessionState>,
    ) -> Result<Rows> {
        self.start(
            &statement,
            Vec::new(),
            Vec::new(),
            settings,
            transaction,
            session,
        )
        .await
    }

    /// Starts a prepared statement. The parameters are in the text format of their types.
    pub(crate) async fn execute(
        &self,
        prepared: &Prepared,
        parameters: Vec<Option<String>>,
        settings: &Settings,
        transaction: &Transaction,
        session: Arc<dyn SessionState>,
    ) -> Result<Rows> {
        if parameters.len() != prepared.types.len() {
            let message = format!(
                "the statement has {} parameters, but {} were supplied",
                prepared.types.len(),
                parameters.len()
            );
            return Err(Error::new(code::PROTOCOL_VIOLATION, message));
        }
        let mut values = Vec::new();
        for (text, ty) in parameters.iter().zip(&prepared.types) {
            values.push(match text {
                Some(text) => cast::parse(text, ty.before_lookup(), settings.time_zone)?,
                None => Value::Null,
            });
        }
        let rows = self
            .start(
                &prepared.statement,
                prepared.types.clone(),
                values,
                settings,
                transaction,
                session,
            )
            .await?;
        if rows.columns != prepared.columns {
            return Err(Error::new(
                code::NOT_SUPPORTED,
                "cached plan must not change result type",
            ));
        }
        Ok(rows)
    }

    async fn start(
        &self,
        statement: &Statement,
        types: Vec<Type>,
        parameters: Vec<Value<'static>>,
        settings: &Settings,
        transaction: &Transaction,
        session: Arc<dyn SessionState>,
    ) -> Result<Rows> {
        let connection = self.connections.lease();
        let bound = bind(statement, types, &connection, settings, transaction).await?;
        if bound.parameters.len() > parameters.len() {
            return Err(Error::new(
                code::UNDEFINED_PARAMETER,
                format!("there is no parameter ${}", bound.parameters.len()),
            ));
        }

        // A statement without tables needs no node, unless it fixes the position of its transaction.
        let position = match bound.position {
            Some(position) => position,
            None if bound.uses_log || transaction.is_repeatable_read => {
                transaction.position(&connection, settings).await?
            }
            None => SharedPosition::new(ScanSnapshot::default()),
        };
        let has_pin = bound.mode != Mode::Explain && depends_on_position(&bound.program);
        let fixed = if has_pin {
            position.pin()
        } else {
            position.get()
        };
        let latest = fixed.position;
        let warnings = Arc::<Warnings>::default();
        let reads = Arc::<Reads>::default();
        let context = Context {
            settings: settings.clone(),
            now: transaction.started,
            position: None,
            catalog: bound.catalog,
            session: Some(session),
        };
        let versions = Arc::clone(&position.versions);
        let states = StateReads::new(self.task.memory_pool(), self.memory_bytes, versions);
        let mut snapshot = Snapshot {
            connection,
            fixed,
            latest,
            position: latest,
            context,
            warnings: Arc::clone(&warnings),
            reads: Arc::clone(&reads),
            states: Arc::new(states),
            newer_states: Mutex::default(),
            // Most of the work for a range is the node's, so even one thread can keep up with two.
            ranges_max: self.threads.clamp(2, RANGES_MAX),
        };
        if bound.uses_log {
            if let Some((point, _)) = settings.as_of {
                snapshot.position = snapshot.resolve(point).await?;
            }
            snapshot.context.position = Some(snapshot.position);
        }

        let is_canceled = Arc::<AtomicBool>::default();
        let statement = run::Statement {
            program: Arc::new(bound.program),
            mode: bound.mode,
            parameters,
            snapshot: Arc::new(snapshot),
            task: Arc::clone(&self.task),
            threads: self.threads,
            is_canceled: Arc::clone(&is_canceled),
        };
        let attempts = Attempts {
            statement,
            position,
            has_pin,
            is_repeatable_read: transaction.is_repeatable_read,
            connections: Arc::clone(&self.connections),
        };

        // Operators may compute for long without yielding, so the statement has a thread of its own.
        let (sender, batches) = mpsc::channel(1);
        let runtime = tokio::runtime::Handle::current();
        let outcome = tokio::task::spawn_blocking(move || {
            runtime.block_on(async {
                // Each of DataFusion's operators takes a unit of Tokio's budget before it polls its
                // input. A plan that is deeper than the budget would yield forever.
                let running = tokio::task::unconstrained(attempts.run(&sender));
                tokio::select! {
                    outcome = running => outcome,
                    () = sender.closed() => Ok(()),
                }
            })
        });
        Ok(Rows {
            columns: bound.columns,
            erasures: ErasureWatch::new(self.erasure_checks.clone(), reads),
            batches,
            outcome: Outcome::Running(outcome),
            warnings,
            is_canceled,
        })
    }
}

/// Returns the query of a statement, and what to do with it.
fn classify(statement: &Statement) -> Result<(&ast::Query, Mode)> {
    match statement {
        Statement::Query(query) => Ok((query, Mode::Rows)),
        Statement::Explain {
            describe_alias: ast::DescribeAlias::Explain,
            analyze,
            verbose: _,
            query_plan: false,
            estimate: false,
            statement,
            format: None,
            options,
        } => {
            let (query, Mode::Rows) = classify(statement)? else {
                return Err(Error::unsupported("EXPLAIN of EXPLAIN"));
            };
            let mut analyzes = *analyze;
            for option in options.iter().flatten() {
                let value = option
                    .arg
                    .as_ref()
                    .map_or_else(|| "on".to_owned(), ToString::to_string)
                    .to_ascii_lowercase();
                match (
                    option.name.value.to_ascii_lowercase().as_str(),
                    cast::parse_bool(&value),
                ) {
                    ("analyze", Some(is_on)) => analyzes = is_on,
                    ("verbose" | "costs", Some(_)) => {}
                    ("format", _) if value == "text" => {}
                    _ => return Err(Error::unsupported(format!("the EXPLAIN option {option}"))),
                }
            }
            Ok((
                query,
                if analyzes {
                    Mode::ExplainAnalyze
                } else {
                    Mode::Explain
                },
            ))
        }
        Statement::Explain { .. } | Statement::ExplainTable { .. } => {
            Err(Error::unsupported("this form of EXPLAIN"))
        }
        _ => Err(bind::read_only()),
    }
}

/// Binds a statement. The projections are fetched only if it names one, or asks the catalog about tables.
async fn bind(
    statement: &Statement,
    parameters: Vec<Type>,
    connection: &Client,
    settings: &Settings,
    transaction: &Transaction,
) -> Result<Bound> {
    let (query, mode) = classify(statement)?;
    let mut projections = None;
    let mut position: Option<Arc<SharedPosition>> = None;
    let (program, binder) = loop {
        let mut binder = Binder::new(settings, projections.as_deref(), parameters.clone());
        let program = binder.bind(query);
        if binder.needs_projections && position.is_none() {
            let (fixed, found) = transaction
                .position_and_projections(connection, settings)
                .await?;
            position = Some(fixed);
            projections = Some(found);
        } else if binder.needs_table_list && projections.is_none() {
            // The catalog alone needs no position. It lists what the node knows now.
            projections = Some(tables::fetch_projections(connection).await?);
        } else {
            break (program?, binder);
        }
    };

    let digits = program.digits();
    let column = |(name, id): &(String, usize)| Column {
        name: name.clone(),
        ty: program.columns[*id].1.to_wire(),
        digits: digits.get(id).copied(),
    };
    let columns = match mode {
        Mode::Rows => program.outputs.iter().map(column).collect(),
        Mode::Explain | Mode::ExplainAnalyze => vec![Column {
            name: "QUERY PLAN".to_owned(),
            ty: WireType::TEXT,
            digits: None,
        }],
    };
    Ok(Bound {
        program,
        mode,
        parameters: binder.parameters,
        columns,
        uses_log: binder.uses_log,
        catalog: binder.catalog,
        position,
    })
}

/// The result of a running statement. Dropping it cancels the statement.
///
/// Its arrays have the Arrow type that corresponds to each column's type, except that `numeric`,
/// `uuid`, `json`, `jsonb` and the types of the catalog are strings in their text format.
pub(crate) struct Rows {
    pub(crate) columns: Vec<Column>,
    /// It must be checked before rows are sent.
    pub(crate) erasures: ErasureWatch,
    batches: mpsc::Receiver<RecordBatch>,
    outcome: Outcome,
    warnings: Arc<Warnings>,
    is_canceled: Arc<AtomicBool>,
}

enum Outcome {
    Running(JoinHandle<Result<()>>),
    Ended(Result<()>),
}

impl Rows {
    /// Returns the next batch, or `None` once the result is complete. It is cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<RecordBatch>> {
        if let Some(batch) = self.batches.recv().await {
            return Ok(Some(batch));
        }
        // The batches also end if the statement fails or panics.
        let outcome = match &mut self.outcome {
            Outcome::Running(thread) => thread
                .await
                .unwrap_or_else(|panic| Err(Error::internal(panic))),
            Outcome::Ended(outcome) => outcome.clone(),
        };
        self.outcome = Outcome::Ended(outcome.clone());
        outcome.map(|()| None)
    }

    /// Returns the warnings since the last call. Call it after each [`Rows::next`].
    pub(crate) fn take_warnings(&mut self) -> Vec<Warning> {
        self.warnings.take()
    }
}

impl Drop for Rows {
    fn drop(&mut self) {
        self.is_canceled.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
