//! A session: the protocol after the login, in a process of its own.
//!
//! - A result is complete only if `CommandComplete` follows it. Rows that were sent before an error
//!   are followed by that error, and the portal or cursor is closed.
//! - All work for the client runs in [`Session::guarded`], and so under the statement timeout.
//! - After an error in the extended protocol, all messages up to the next `Sync` are ignored.

mod command;
mod execute;
mod extended;
pub(crate) mod process;
mod results;
mod state;
mod transaction;
mod variables;

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use annals_client::{Client, Credentials};
use futures::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use self::extended::{Portal, Prepared};
use self::process::Control;
use self::transaction::Transaction;
use self::variables::Variables;
use crate::control::{Handoff, Outcome, Report};
use crate::engine::{Engine, Error, Limits, Warning};
use crate::options;
use crate::protocol::backend::{Output, Signal, TransactionStatus};
use crate::protocol::frontend::{Frame, Input, Message};

/// The size of one read, and the amount of output at which it is sent.
const BUFFER_BYTES: usize = 64 * 1024;

struct Session {
    socket: UnixStream,
    input: Input,
    output: Output,
    control: Arc<Control>,
    engine: Engine,
    /// Shared with the snapshots to which a rollback returns.
    variables: Rc<Variables>,
    /// The values that the client knows from `ParameterStatus`.
    reported: HashMap<&'static str, String>,
    /// True while a statement runs whose `Query` message has several. They form a block for `SET LOCAL`.
    is_in_batch: bool,
    /// The explicit or implicit transaction in progress.
    transaction: Option<Transaction>,
    statements: HashMap<String, Rc<Prepared>>,
    /// Portals and cursors, which share their names.
    portals: HashMap<String, Portal>,
    /// The number of portals that were ever created.
    portals_created: u64,
    /// The time at which the session began to handle the current message.
    request_received: Instant,
}

/// Serves a client that has logged in.
async fn serve(mut socket: UnixStream, handoff: Handoff, control: Arc<Control>) {
    let mut output = Output::default();
    output.authentication_ok();
    let (engine, variables) = match configure(&handoff) {
        Ok(parts) => parts,
        Err(error) => {
            output.fatal(&error);
            let _ = socket.write_all(&output.bytes).await;
            return;
        }
    };
    output.parameter_status("annals.cluster_id", &handoff.login.cluster_id);
    output.cancel_key(std::process::id(), handoff.cancel_secret);

    let mut session = Session {
        is_in_batch: false,
        socket,
        input: Input::default(),
        output,
        control,
        engine,
        variables: Rc::new(variables),
        reported: HashMap::new(),
        transaction: None,
        statements: HashMap::new(),
        portals: HashMap::new(),
        portals_created: 0,
        request_received: Instant::now(),
    };
    if let Err(error) = session.run().await {
        session.output.fatal(&error);
    }
    session.report_busy();
    let _ = session.flush().await;
}

/// Creates an engine that acts with the client's credentials, and applies the startup parameters.
fn configure(handoff: &Handoff) -> Result<(Engine, Variables), Error> {
    let Handoff { login, limits, .. } = handoff;
    let mut settings = options::node_settings(&handoff.server).map_err(Error::internal)?;
    let client = match &login.credentials {
        Some(credentials) => {
            settings.credentials = Some(Credentials {
                user: credentials.login.clone(),
                password: credentials.password.clone(),
            });
            Client::new(settings).for_address(credentials.address)
        }
        // Without a password, the certificate would identify the caller once accounts are turned on.
        None => {
            settings.user_certificate = None;
            Client::new(settings)
        }
    };
    let engine_limits = Limits {
        memory_bytes: usize::try_from(limits.statement_memory_max).unwrap_or(usize::MAX),
        spill_bytes: limits.spill_max,
        spill_directory: Some(handoff.temp_dir.clone()),
        threads: limits.threads(),
    };
    let engine = Engine::new(client, &engine_limits)?;
    Ok((
        engine,
        Variables::new(&login.user, &login.parameters, limits)?,
    ))
}

impl Session {
    /// Handles messages until the client leaves. An error ends the session.
    async fn run(&mut self) -> Result<(), Error> {
        self.ready().await?;
        let mut is_skipping = false;
        while let Some(frame) = self.receive().await? {
            match frame.tag {
                b'X' => break,
                b'H' => self.flush().await?,
                b'S' => {
                    is_skipping = false;
                    self.ready().await?;
                }
                _ if is_skipping => {}
                tag => {
                    let result = self.handle(&frame).await;
                    if let Err(error) = &result {
                        self.output.error(error);
                        self.fail_transaction();
                    }
                    if tag == b'Q' {
                        self.ready().await?;
                    } else {
                        is_skipping = result.is_err();
                    }
                }
            }
        }
        Ok(())
    }

    async fn handle(&mut self, frame: &Frame) -> Result<(), Error> {
        self.request_received = Instant::now();
        match frame.decode()? {
            Message::Query(text) => self.simple_query(&text).await,
            Message::Parse {
                name,
                text,
                type_oids,
            } => {
                let started = Instant::now();
                let result = self
                    .guarded(async |session| session.parse(name, &text, &type_oids).await)
                    .await;
                // A statement that is prepared is counted when it is executed.
                result.or_else(|error| self.count_statement(started, Err(error)))
            }
            Message::Bind(bind) => self.bind(bind),
            Message::Describe(target) => self.describe(&target),
            Message::Execute { portal, rows_max } => {
                let started = Instant::now();
                let result = self
                    .guarded(async |session| session.execute_portal(&portal, rows_max).await)
                    .await;
                self.count_statement(started, result)
            }
            Message::Close(target) => {
                self.close(&target);
                Ok(())
            }
        }
    }

    /// Runs the statements of a `Query` message. If one cannot be parsed, none runs.
    async fn simple_query(&mut self, text: &str) -> Result<(), Error> {
        self.statements.remove("");
        self.portals.remove("");
        let started = Instant::now();
        let commands = match self.guarded(async |_| command::parse(text)).await {
            Ok(commands) => commands,
            Err(error) => return self.count_statement(started, Err(error)),
        };
        if commands.is_empty() {
            self.output.signal(Signal::EmptyQuery);
        }
        let is_batch = commands.len() > 1;
        for command in commands {
            let started = Instant::now();
            self.is_in_batch = is_batch;
            let result = self
                .guarded(async |session| session.execute_simple(command).await)
                .await;
            self.is_in_batch = false;
            self.count_statement(started, result)?;
        }
        Ok(())
    }

    /// Runs work until it ends, panics, times out or is cancelled.
    async fn guarded<T>(
        &mut self,
        work: impl AsyncFnOnce(&mut Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.report_busy();
        let timeout = self.variables.statement_timeout();
        let control = self.control.clone();
        let interruption = tokio::select! {
            biased;
            () = control.cancelled() => Error::new("57014", "canceling statement due to user request"),
            () = tokio::time::sleep(timeout) => {
                Error::new("57014", "canceling statement due to statement timeout")
                    .with_hint("SHOW statement_timeout has the limit. --statement-timeout sets its maximum.")
            }
            result = AssertUnwindSafe(work(self)).catch_unwind() => {
                return result.unwrap_or_else(|_| Err(Error::internal("see the log of annals-sql")));
            }
        };

        // Report the error only once the work has really stopped. If it does not stop, the listener
        // kills this process, and reports that instead.
        control.quiet().await;
        Err(interruption)
    }

    fn report_busy(&self) {
        self.control.report(&Report::Busy {
            timeout: self.variables.statement_timeout(),
        });
    }

    /// Reports the end of a statement, and returns its result.
    fn count_statement(&self, started: Instant, result: Result<(), Error>) -> Result<(), Error> {
        let outcome = match &result {
            Ok(()) => Outcome::Succeeded,
            Err(error) if error.code == "57014" => Outcome::Cancelled,
            Err(_) => Outcome::Failed,
        };
        // Neither a statement nor its error message is logged, because both may contain data.
        let duration = started.elapsed();
        let sqlstate = result.as_ref().err().map(|error| error.code);
        tracing::debug!(
            pid = std::process::id(),
            ?outcome,
            sqlstate,
            ?duration,
            "statement ended"
        );
        self.control
            .report(&Report::Statement { outcome, duration });
        result
    }

    fn warn(&mut self, warning: &Warning) {
        if self.variables.wants_warnings() {
            self.output.warning(warning);
        }
    }

    /// Ends an implicit transaction, and reports changed variables and that the session is ready.
    async fn ready(&mut self) -> Result<(), Error> {
        if self.status() == TransactionStatus::Idle {
            self.commit();
        }
        for (name, value) in self.variables.reported() {
            if self.reported.get(name) != Some(&value) {
                self.output.parameter_status(name, &value);
                self.reported.insert(name, value);
            }
        }
        self.output.ready(self.status());
        self.flush().await
    }

    /// Sends all output. If it is cancelled, the rest stays in the buffer.
    async fn flush(&mut self) -> Result<(), Error> {
        let result = self.socket.write_all_buf(&mut self.output.bytes).await;
        result.map_err(|error| Error::new("08006", format!("cannot send to the client: {error}")))
    }

    /// Returns the next message, or `None` if the client has left.
    async fn receive(&mut self) -> Result<Option<Frame>, Error> {
        if self.output.bytes.len() >= BUFFER_BYTES {
            self.flush().await?;
        }
        if let Some(frame) = self.input.next_frame()? {
            return Ok(Some(frame));
        }
        self.flush().await?;

        // Wait. A client that sends its message slowly counts as idle.
        let in_transaction = self.status() != TransactionStatus::Idle;
        let mut idle_timeout = std::pin::pin!(tokio::time::sleep(
            self.variables.idle_timeout(in_transaction)
        ));
        let mut is_reported_idle = false;
        let frame = loop {
            self.input.bytes.reserve(BUFFER_BYTES);
            tokio::select! {
                biased;
                () = self.control.shut_down.cancelled(), if !in_transaction => {
                    return Err(Error::new("57P01", "terminating connection because annals-sql is shutting down"));
                }
                () = &mut idle_timeout => {
                    return Err(if in_transaction {
                        Error::new("25P03", "terminating connection due to idle-in-transaction timeout")
                    } else {
                        Error::new("57P05", "terminating connection due to idle-session timeout")
                    });
                }
                read = self.socket.read_buf(&mut self.input.bytes) => {
                    if !matches!(read, Ok(1..)) {
                        return Ok(None);
                    }
                    if let Some(frame) = self.input.next_frame()? {
                        break frame;
                    }
                }
                () = self.control.quiet(), if !is_reported_idle => {
                    self.control.report(&Report::Idle);
                    is_reported_idle = true;
                }
                () = results::discard_erased(&mut self.portals) => {}
            }
        };
        self.control.forget_cancellation();
        self.report_busy();
        Ok(Some(frame))
    }
}
