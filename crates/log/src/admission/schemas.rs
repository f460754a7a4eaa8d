//! Validates new events against the schemas of their types ([`annals_schemas`]).
//!
//! # Invariants
//! - Every event for an application's stream is validated, unless it is imported. A timer is validated when it is
//!   set, and again when it fires if the schemas have changed.
//! - A node that lags may accept an event under an earlier schema. It rejects one only under the latest.
//! - A mismatch is reported only to an author who may append the event, because the report describes the schema.
//! - The retry of an append that was stored before the schema still succeeds.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock};

use annals_core::system_streams::SCAVENGED_EVENT_TYPE;
use annals_core::system_streams::names::SCHEMAS;
use annals_core::{
    Command, Content, Event, Metadata, Outcome, Position, Proposal, StreamName, timer,
};
use annals_quota::{Key, Pool, table};
use annals_schemas::{Document, Enforcement, Entry, InvalidSchema, Validator};
use annals_store::{ListWatch, Store};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::author::Author;
use super::wait::Wait;
use crate::blocking::blocking;
use crate::failure::Failure;
use crate::handle::Log;

/// A command is validated on its async thread up to this [`Validator::cost`], and up to this size of its data.
/// That takes about as long as the switch to another thread. A mismatch is always explained on another one.
const INLINE_COST_MAX: usize = 1 << 21;
const INLINE_BYTES_MAX: usize = 4 * 1024;

/// The schemas that this node has applied.
pub(crate) struct Schemas {
    latest: Mutex<Latest>,
    validations: Pool,
    rejected: AtomicU64,
    accepted: AtomicU64,
}

/// The numbers of events that have not matched their schemas since this node started.
#[derive(Clone, Copy, Debug)]
pub struct SchemaViolations {
    /// The first such event of each rejected command.
    pub rejected: u64,
    /// The events that have passed, because their schema only warns.
    pub accepted: u64,
}

struct Latest {
    changes: ListWatch,
    /// Replaced after each change, and filled by the first command that needs it.
    in_force: Arc<OnceCell<Arc<InForce>>>,
}

/// The content of one event of `$schemas`.
#[derive(Default)]
struct InForce {
    /// The position of that event.
    position: Option<Position>,
    types: HashMap<String, Arc<TypeSchema>>,
}

/// The result of a [`check`] that has rejected nothing.
pub(super) enum Verdict {
    /// The proposal may be replicated.
    Valid,
    /// It has an invalid event, but this outcome takes precedence: a denial, or that of an earlier attempt.
    Decided(Outcome),
}

/// A schema that is not turned off.
struct TypeSchema {
    entry: Entry,
    /// Compiled for the first event of its type.
    validator: OnceLock<Result<Validator, InvalidSchema>>,
    /// Any account can cause a mismatch, so only the first one is logged.
    warning: Once,
}

/// An event whose type has a schema.
struct Candidate {
    /// Its index among the events of its command.
    number: usize,
    event: Event,
    schema: Arc<TypeSchema>,
}

/// The result of validating a command.
#[derive(Default)]
struct Findings {
    /// The message for the first event that has to be rejected.
    rejection: Option<String>,
    /// The number of mismatches under [`Enforcement::Warn`].
    warnings: u64,
}

impl Schemas {
    pub(crate) fn new(store: &Store) -> Schemas {
        Schemas {
            latest: Mutex::new(Latest {
                changes: store.watch_stream(&stream()),
                in_force: Arc::default(),
            }),
            validations: Pool::new(&table::SCHEMA_VALIDATIONS),
            rejected: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
        }
    }

    /// Returns the schemas that this node has applied.
    async fn in_force(&self, store: &Store) -> Result<Arc<InForce>, Failure> {
        let cell = {
            let mut latest = self.latest.lock();
            if latest.changes.take_change() {
                latest.in_force = Arc::default();
            }
            Arc::clone(&latest.in_force)
        };
        let load_blocking = || {
            let store = store.clone();
            Box::pin(blocking(move || load(&store).map(Arc::new)))
        };
        cell.get_or_try_init(load_blocking).await.cloned()
    }

    async fn validate(
        &self,
        in_force: &InForce,
        command: &Command,
        author: Author<'_>,
        wait: Wait<'_>,
    ) -> Result<Findings, Failure> {
        let candidates = in_force.candidates(command);
        if is_cheap(&candidates) && candidates.iter().all(Candidate::is_known_to_match) {
            return Ok(Findings::default());
        }
        let turn = tokio::time::timeout_at(
            wait.limits.outcome.into(),
            self.validations.take(&key_of(author), 1),
        )
        .await;
        let turn = turn.map_err(|_elapsed| Failure::Overloaded)?;
        blocking(move || {
            let _turn = turn;
            validate(&candidates)
        })
        .await
    }
}

impl InForce {
    /// Returns the events of a command that have a schema.
    fn candidates(&self, command: &Command) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        for (number, (stream, event)) in new_events(command).into_iter().enumerate() {
            if let Some(schema) =
                validated_type(stream, event).and_then(|name| self.types.get(name))
            {
                candidates.push(Candidate {
                    number,
                    event: event.clone(),
                    schema: Arc::clone(schema),
                });
            }
        }
        candidates
    }
}

impl Candidate {
    /// False also if its schema is not compiled yet.
    fn is_known_to_match(&self) -> bool {
        let is_json = self.event.content() == Content::Json;
        matches!(self.schema.validator.get(), Some(Ok(validator)) if validator.matches(is_json, self.event.data()))
    }
}

impl Log {
    /// Returns the numbers of events that have not matched their schemas on this node.
    pub fn schema_violations(&self) -> SchemaViolations {
        SchemaViolations {
            rejected: self.schemas.rejected.load(Ordering::Relaxed),
            accepted: self.schemas.accepted.load(Ordering::Relaxed),
        }
    }
}

/// Validates the events of a proposal.
///
/// # Errors
/// [`Failure::SchemaMismatch`].
pub(super) async fn check(
    log: &Log,
    author: Author<'_>,
    proposal: &Proposal,
    wait: Wait<'_>,
) -> Result<Verdict, Failure> {
    let in_force = log.schemas.in_force(log.store()).await?;
    // One slow validation would delay all timers that fire together with it.
    let is_validated =
        matches!(author, Author::Timer { validated_at, .. } if validated_at > in_force.position);
    if in_force.types.is_empty() || is_validated {
        return Ok(Verdict::Valid);
    }
    // Boxed so that it does not enlarge the future of every append.
    Box::pin(enforce(log, &in_force, author, proposal, wait)).await
}

async fn enforce(
    log: &Log,
    in_force: &InForce,
    author: Author<'_>,
    proposal: &Proposal,
    wait: Wait<'_>,
) -> Result<Verdict, Failure> {
    let schemas = &log.schemas;
    let command = &proposal.command;
    let mut findings = schemas.validate(in_force, command, author, wait).await?;

    // This node may lack a newer schema, or the first attempt of this append.
    if findings.rejection.is_some() {
        wait.for_earlier_appends(log).await?;
        let latest = schemas.in_force(log.store()).await?;
        if latest.position != in_force.position {
            findings = schemas.validate(&latest, command, author, wait).await?;
        }
    }
    let Some(why) = findings.rejection else {
        if findings.warnings > 0 {
            schemas
                .accepted
                .fetch_add(findings.warnings, Ordering::Relaxed);
        }
        return Ok(Verdict::Valid);
    };

    let store = log.store().clone();
    let proposal = proposal.clone();
    let outcome = blocking(move || store.dry_run(&proposal)).await?;
    let is_retry = matches!(&outcome, Outcome::Appended(appended) if appended.repeated);
    if is_retry || matches!(outcome, Outcome::Denied(_)) {
        return Ok(Verdict::Decided(outcome));
    }
    schemas.rejected.fetch_add(1, Ordering::Relaxed);
    Err(Failure::SchemaMismatch(why))
}

/// Validates an event of `$schemas`.
pub(super) async fn check_document(event: &Event) -> Result<(), Failure> {
    let data = event.data().clone();
    let checked = blocking(move || Document::parse(&data)?.check()).await;
    checked.map_err(|why| Failure::invalid("data", format!("{SCHEMAS}: {why}")))
}

/// Rejects the deletion of `$schemas`, because its document would stay in force.
pub(super) fn check_deletion(stream: &StreamName) -> Result<(), Failure> {
    if stream.as_str() != SCHEMAS {
        return Ok(());
    }
    let why = format!("{SCHEMAS} cannot be deleted or expire. Use `annals schema delete`");
    Err(Failure::invalid("stream", why))
}

/// Rejects a `$maxCount` for `$schemas`. A restore to an earlier point in time needs the document of that time.
pub(super) fn check_retention(metastream: &StreamName, event: &Event) -> Result<(), Failure> {
    match metastream.described() {
        Some(described) if Metadata::parse(event.data()).max_count.is_some() => {
            check_deletion(&described)
        }
        Some(_) | None => Ok(()),
    }
}

/// Validates an imported event of `$schemas`. A stub stands for a document that its source has redacted.
pub(super) async fn check_imported(event: &Event) -> Result<(), Failure> {
    if event.event_type().as_str() == SCAVENGED_EVENT_TYPE {
        return Ok(());
    }
    check_document(event).await
}

fn stream() -> StreamName {
    StreamName::new(SCHEMAS).expect("our own names are valid")
}

/// Reads the schemas that are not turned off. Blocking.
fn load(store: &Store) -> Result<InForce, Failure> {
    let Some(last) = store.head(&stream())?.last else {
        return Ok(InForce::default());
    };
    // It is a stub while an import has not brought the next document yet.
    let Some(record) = store.record_at(&stream(), last)? else {
        return Ok(InForce::default());
    };
    let document = Document::parse(record.data_slice())
        .map_err(|error| Failure::broken("reading the schemas", &error))?;

    let mut types = HashMap::new();
    for (event_type, entry) in document.types {
        if entry.enforce != Enforcement::Off {
            let schema = TypeSchema {
                entry,
                validator: OnceLock::new(),
                warning: Once::new(),
            };
            types.insert(event_type, Arc::new(schema));
        }
    }
    Ok(InForce {
        position: Some(record.position()),
        types,
    })
}

/// Returns the events that a caller, a script or a timer has supplied.
fn new_events(command: &Command) -> Vec<(&StreamName, &Event)> {
    match command {
        Command::Append(append) => {
            let stream = |target: u32| &append.targets[target as usize].stream;
            let events = append.events.iter();
            events
                .map(|(target, event)| (stream(*target), event))
                .collect()
        }
        Command::Project(step) => {
            let emitted = step.emitted.iter();
            emitted.map(|(stream, event)| (stream, event)).collect()
        }
        // An import is history, and is kept as it was. The other commands have no events of their author.
        Command::Import(_)
        | Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Housekeeping(_) => Vec::new(),
    }
}

/// Returns the type whose schema applies to an event. The types in system streams, such as the names of snapshots,
/// are not those of applications.
fn validated_type<'e>(stream: &StreamName, event: &'e Event) -> Option<&'e str> {
    let event_type = event.event_type().as_str();
    if !stream.is_system() {
        return Some(event_type);
    }
    timer::split(stream.as_str())?;
    timer::type_to_fire(event_type)
}

fn key_of(author: Author<'_>) -> Key {
    let name = match author {
        Author::Caller(caller) | Author::ComponentFor(_, caller) => caller.quota_name(),
        Author::Projection { owner } => Some(owner.name.as_str()),
        Author::Timer { set_by, .. } => Some(set_by),
        Author::Component(_) => None,
    };
    name.filter(|name| !name.is_empty())
        .map_or(Key::Exempt, Key::account)
}

fn is_cheap(candidates: &[Candidate]) -> bool {
    let mut bytes = 0;
    let mut cost = 0;
    for candidate in candidates {
        let Some(Ok(validator)) = candidate.schema.validator.get() else {
            return false;
        };
        // Even an empty event takes some time.
        let data_bytes = candidate.event.data().len().max(64);
        bytes += data_bytes;
        cost += validator.cost(data_bytes);
    }
    bytes <= INLINE_BYTES_MAX && cost <= INLINE_COST_MAX
}

/// Validates events up to the first that has to be rejected. Blocking.
fn validate(candidates: &[Candidate]) -> Result<Findings, Failure> {
    let mut findings = Findings::default();
    for Candidate {
        number,
        event,
        schema,
    } in candidates
    {
        let validator = schema
            .validator
            .get_or_init(|| Validator::new(&schema.entry.schema));
        let validator = validator
            .as_ref()
            .map_err(|error| Failure::broken("compiling a schema", error))?;
        let Err(violation) = validator.validate(event.content() == Content::Json, event.data())
        else {
            continue;
        };

        let stored_type = event.event_type().as_str();
        let event_type = timer::type_to_fire(stored_type).unwrap_or(stored_type);
        if schema.entry.enforce == Enforcement::Warn {
            findings.warnings += 1;
            schema.warning.call_once(|| {
                tracing::warn!(
                    event_type,
                    "an event does not match its schema; find it with `annals schema check`"
                );
            });
            continue;
        }
        findings.rejection = Some(format!(
            "event {number} of the append does not match the schema of {event_type}: {violation}"
        ));
        break;
    }
    Ok(findings)
}
