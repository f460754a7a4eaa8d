//! A script and its runtime. This is the only module that depends on the JavaScript engine.
//!
//! Each call into a script has a CPU time limit, and each runtime has a memory limit. Some built-in
//! functions, such as a search in a long string, cannot be interrupted. A call that exceeds its
//! limit in one of them fails when it returns. If it never returns, the parent must kill the
//! process.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use annals_system_streams::metadata_keys::{COMMIT_POSITION, ORIGINAL_STREAM, TAGS};
use bytes::Bytes;
use rquickjs::context::EvalOptions;
use rquickjs::function::Args;
use rquickjs::{
    Coerced, Context, Ctx, Exception, FromJs, Function, Object, Persistent, Runtime, Type, Value,
};

use serde_json::value::RawValue;

use crate::cpu_limit::CpuLimit;
use crate::created;
use crate::messages::{Define, Emitted, Event, Link, Problem, ProblemKind, Source};
use crate::metadata::{Cause, ScriptFields};

/// The memory limit for a script and its states.
const MEMORY_BYTES_MAX: usize = 256 << 20;
/// The stack limit for a script. The thread's stack is at least twice as large.
const STACK_BYTES_MAX: usize = 1 << 20;
const CALL_MS_MAX: u64 = 250;
const DEFINE_MS_MAX: u64 = 500;
/// The time limit for reading a thrown value, which may call back into the script.
const ERROR_TIME: Duration = Duration::from_millis(50);
/// Extra time for parsing and serializing a state, which is not charged to the handler.
const NANOS_PER_STATE_BYTE: u64 = 100;

/// The maximum number and total size of the events that one event may emit.
const EMITTED_MAX: usize = 10_000;
const EMITTED_BYTES_MAX: usize = 16 << 20;
const LOG_LINE_BYTES_MAX: usize = 4096;

/// The error message for a script that defines nothing. It matches that of KurrentDB.
pub const EMPTY_SCRIPT: &str = "None of streams and categories are included";

const PRELUDE: &str = include_str!("prelude.js");
const SCRIPT_FILE: &str = "projection.js";

/// The source of the state that a handler receives. `prelude.js` has matching constants.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// The object that the script holds in the slot.
    Live,
    /// The object parsed from this JSON.
    Text(&'a str),
    /// The return value of `$init`.
    New,
}

impl<'a> Origin<'a> {
    fn arguments(self) -> (i32, &'a str) {
        match self {
            Origin::Live => (0, ""),
            Origin::Text(json) => (1, json),
            Origin::New => (2, ""),
        }
    }

    fn len(self) -> usize {
        self.arguments().1.len()
    }
}

/// The side effects of a script while it folds an event.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(crate) emitted: Vec<Emitted>,
    pub(crate) emitted_bytes: usize,
    pub(crate) log: Vec<String>,
    /// Set when an emitted event is rejected. The input event then fails, even if the script
    /// catches the error.
    rejection: Option<String>,
}

/// The state that Rust shares with the host functions that the prelude calls.
struct ScriptHost {
    limit: CpuLimit,
    outbox: RefCell<Outbox>,
    emit_enabled: bool,
    cause: RefCell<Cause>,
    /// The kind of the error that the prelude has thrown in this call, unless it is an ordinary
    /// script error.
    thrown_kind: Cell<Option<ProblemKind>>,
    /// True if the script has read `event.data` in this call, and that was null or undefined.
    lacks_data: Cell<bool>,
    /// True if a deterministic script has ever read the clock or a random number.
    has_used_chance: Cell<bool>,
}

/// The functions of `prelude.js`.
struct Functions {
    set_clock: Persistent<Function<'static>>,
    set_event: Persistent<Function<'static>>,
    partition: Persistent<Function<'static>>,
    forget_events: Persistent<Function<'static>>,
    fold: Persistent<Function<'static>>,
    fold_shared: Persistent<Function<'static>>,
    fold_deletion: Persistent<Function<'static>>,
    write_live: Persistent<Function<'static>>,
    forget_live: Persistent<Function<'static>>,
    result: Persistent<Function<'static>>,
}

/// A defined script.
pub(crate) struct Script {
    // Declared before the context, because persistent values must be dropped before their runtime.
    functions: Functions,
    context: Context,
    host: Rc<ScriptHost>,
    call_time: Duration,
    is_deterministic: bool,
}

impl Script {
    /// Evaluates a script in a new runtime. Returns it with the description of its source.
    pub(crate) fn define(definition: &Define) -> Result<(Self, Source), Problem> {
        let host = Rc::new(ScriptHost {
            limit: CpuLimit::new(),
            outbox: RefCell::default(),
            emit_enabled: definition.emit_enabled,
            cause: RefCell::default(),
            thrown_kind: Cell::new(None),
            lacks_data: Cell::new(false),
            has_used_chance: Cell::new(false),
        });
        let context = new_context(&host)
            .map_err(|error| Problem::new(ProblemKind::Memory, error.to_string()))?;

        // Evaluate the script under the time limit for definitions.
        let time_limit = Duration::from_millis(definition.define_ms_max.unwrap_or(DEFINE_MS_MAX));
        host.limit.begin(time_limit);
        let (functions, source) = context.with(|ctx| {
            let defined = define(&ctx, &host, definition);
            check(&ctx, &host, "compile", defined)
        })?;
        let Some(source) = source else {
            return Err(Problem::new(ProblemKind::Empty, EMPTY_SCRIPT));
        };
        let source = annals_json::from_str(&source).map_err(|error| {
            Problem::new(
                ProblemKind::Script,
                format!("cannot parse the projection definition: {error}"),
            )
        })?;
        let script = Script {
            functions,
            context,
            host,
            call_time: Duration::from_millis(definition.call_ms_max.unwrap_or(CALL_MS_MAX)),
            is_deterministic: definition.deterministic,
        };

        // Discard whatever the script logged during its definition.
        script.take_outbox();
        Ok((script, source))
    }

    /// Sets the event for the following calls. In a deterministic projection, `salt` selects one of
    /// the event's random sequences.
    pub(crate) fn set_event(&self, event: &Event, salt: u32) -> Result<(), Problem> {
        {
            let mut cause = self.host.cause.borrow_mut();
            cause.id.clone_from(&event.id);
            cause.metadata.clone_from(&event.metadata);
            cause.correlation_key.clone_from(&event.correlation_key);
        }
        let data = String::from_utf8_lossy(&event.data);
        let metadata = String::from_utf8_lossy(&event.metadata);
        let link_metadata = link_metadata(event);
        let created = created::text(event.created_ticks);
        self.call::<()>(&self.functions.set_event, 0, 15, |arguments| {
            arguments.push_arg(event.stream.as_str())?;
            arguments.push_arg(event.revision as f64)?;
            arguments.push_arg(event.r#type.as_str())?;
            arguments.push_arg(event.id.as_str())?;
            arguments.push_arg(event.is_json)?;
            arguments.push_arg(&*data)?;
            arguments.push_arg(&*metadata)?;
            arguments.push_arg(event.category.as_deref())?;
            arguments.push_arg(created.as_str())?;
            arguments.push_arg(event.position as f64)?;
            arguments.push_arg(link_metadata.as_deref())?;
            arguments.push_arg(sole_author(event))?;
            if let Some(link) = &event.link {
                arguments.push_arg(link.stream.as_str())?;
                arguments.push_arg(link.created_by.as_deref())?;
                arguments.push_arg(target_author(event, link))?;
            }
            Ok(())
        })?;
        if !self.is_deterministic {
            return Ok(());
        }
        self.call(&self.functions.set_clock, 0, 3, |arguments| {
            arguments.push_arg((event.created_ticks / created::TICKS_PER_MILLISECOND) as f64)?;
            arguments.push_arg(event.position as f64)?;
            arguments.push_arg(salt)
        })
    }

    /// Calls `partitionBy`. Returns `None` if the event has no partition. The parsed parts of the
    /// event are cached under `index` for [`fold`](Self::fold).
    pub(crate) fn partition(&self, index: usize) -> Result<Option<String>, Problem> {
        self.call(&self.functions.partition, 0, 1, |arguments| {
            arguments.push_arg(index as f64)
        })
    }

    /// Frees what [`partition`](Self::partition) has cached.
    pub(crate) fn forget_events(&self) -> Result<(), Problem> {
        self.call(&self.functions.forget_events, 0, 0, |_| Ok(()))
    }

    /// Folds the event into a state. Returns its JSON, or `None` if the script keeps it in the slot.
    pub(crate) fn fold(
        &self,
        slot: usize,
        state: Origin<'_>,
        partition: &str,
        index: usize,
    ) -> Result<Option<String>, Problem> {
        let (origin, text) = state.arguments();
        self.call(&self.functions.fold, state.len(), 5, |arguments| {
            arguments.push_arg(slot as f64)?;
            arguments.push_arg(origin)?;
            arguments.push_arg(text)?;
            arguments.push_arg(partition)?;
            arguments.push_arg(index as f64)
        })
    }

    /// Folds the event into a partition's state and the shared state. Returns one value for each,
    /// as [`fold`](Self::fold) does.
    pub(crate) fn fold_shared(
        &self,
        states: [(usize, Origin<'_>); 2],
        partition: &str,
        index: usize,
    ) -> Result<[Option<String>; 2], Problem> {
        let bytes = states.iter().map(|(_, state)| state.len()).sum();
        let written: Vec<Option<String>> =
            self.call(&self.functions.fold_shared, bytes, 8, |arguments| {
                for (slot, state) in states {
                    let (origin, text) = state.arguments();
                    arguments.push_arg(slot as f64)?;
                    arguments.push_arg(origin)?;
                    arguments.push_arg(text)?;
                }
                arguments.push_arg(partition)?;
                arguments.push_arg(index as f64)
            })?;
        written
            .try_into()
            .map_err(|_| Problem::new(ProblemKind::Script, "the script corrupted its runtime"))
    }

    /// Calls the `$deleted` handler. Returns the same as [`fold`](Self::fold).
    pub(crate) fn fold_deletion(
        &self,
        slot: usize,
        state: Origin<'_>,
        partition: &str,
        is_soft: bool,
    ) -> Result<Option<String>, Problem> {
        let (origin, text) = state.arguments();
        self.call(&self.functions.fold_deletion, state.len(), 5, |arguments| {
            arguments.push_arg(slot as f64)?;
            arguments.push_arg(origin)?;
            arguments.push_arg(text)?;
            arguments.push_arg(partition)?;
            arguments.push_arg(is_soft)
        })
    }

    /// Serializes a state that the script holds. `bytes` is its estimated size, which extends the
    /// time limit.
    pub(crate) fn write_live(&self, slot: usize, bytes: usize) -> Result<String, Problem> {
        self.call(&self.functions.write_live, bytes, 1, |arguments| {
            arguments.push_arg(slot as f64)
        })
    }

    /// Frees a state that the script keeps.
    pub(crate) fn forget_live(&self, slot: usize) -> Result<(), Problem> {
        self.call(&self.functions.forget_live, 0, 1, |arguments| {
            arguments.push_arg(slot as f64)
        })
    }

    /// Applies `transformBy` and `filterBy` to a state. Returns JSON, or `None` if there is no
    /// result.
    pub(crate) fn result(
        &self,
        state: &str,
        shared: Option<&str>,
    ) -> Result<Option<String>, Problem> {
        let state_bytes = state.len() + shared.map_or(0, str::len);
        self.call(&self.functions.result, state_bytes, 2, |arguments| {
            arguments.push_arg(state)?;
            arguments.push_arg(shared)
        })
    }

    /// True if the script is deterministic, and has read the clock or a random number.
    pub(crate) fn has_used_chance(&self) -> bool {
        self.host.has_used_chance.get()
    }

    /// Takes the side effects that have accumulated since the last call.
    pub(crate) fn take_outbox(&self) -> Outbox {
        self.host.outbox.take()
    }

    /// Calls a function of the prelude under the time limit. `push` adds its arguments.
    fn call<R: for<'js> FromJs<'js>>(
        &self,
        function: &Persistent<Function<'static>>,
        state_bytes: usize,
        argument_count: usize,
        push: impl for<'js> FnOnce(&mut Args<'js>) -> rquickjs::Result<()>,
    ) -> Result<R, Problem> {
        let for_state = Duration::from_nanos(state_bytes as u64 * NANOS_PER_STATE_BYTE);
        self.host.limit.begin(self.call_time + for_state);
        self.host.thrown_kind.set(None);
        self.host.lacks_data.set(false);
        self.context.with(|ctx| {
            let called = function.clone().restore(&ctx).and_then(|function| {
                let mut arguments = Args::new(ctx.clone(), argument_count);
                push(&mut arguments)?;
                function.call_arg(arguments)
            });
            check(&ctx, &self.host, "execute", called)
        })
    }
}

impl Problem {
    /// Creates a problem without a location in the script.
    pub(crate) fn new(kind: ProblemKind, text: impl Into<String>) -> Self {
        Problem {
            kind: kind.into(),
            text: text.into(),
            line: None,
            column: None,
        }
    }
}

/// Returns the author that a script sees as `createdBy`. The author of a link decides where and how often
/// its target appears, and the author of the target decides its content. So if they differ, neither
/// vouches for what the script receives.
fn sole_author(event: &Event) -> Option<&str> {
    match &event.link {
        Some(link) if link.created_by != event.created_by => None,
        Some(_) | None => event.created_by.as_deref(),
    }
}

/// Returns the author that a script sees as `link.targetCreatedBy`. There is none if a projection wrote the
/// link while it handled anything but the target itself, such as somebody's link to it. The author of
/// that event has then decided how often the target appears.
fn target_author<'a>(event: &'a Event, link: &Link) -> Option<&'a str> {
    let metadata = event.link_metadata.as_deref().unwrap_or_default();
    if !metadata.is_empty() {
        // The server records the position of the cause, and a script cannot replace it.
        let fields: BTreeMap<String, &RawValue> = annals_json::from_slice(metadata).ok()?;
        if let Some(cause) = fields.get(COMMIT_POSITION)
            && cause.get().parse::<u64>() != Ok(link.target_position)
        {
            return None;
        }
    }
    event.created_by.as_deref()
}

/// Returns the link metadata that a script sees. In KurrentDB every event of a category comes through
/// a link whose `$o` names its stream, so that key is added, and replaces one that a writer supplied.
fn link_metadata(event: &Event) -> Option<String> {
    let written = event.link_metadata.as_deref();
    let Some(stream) = &event.category_stream else {
        return written.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    };

    let mut json = format!(
        r#"{{"{ORIGINAL_STREAM}":{}"#,
        serde_json::Value::from(stream.as_str())
    );
    let fields: Option<BTreeMap<String, &RawValue>> =
        written.and_then(|bytes| annals_json::from_slice(bytes).ok());
    for (key, value) in fields.unwrap_or_default() {
        if key != ORIGINAL_STREAM {
            json.push_str(&format!(
                ",{}:{}",
                serde_json::Value::from(key),
                value.get()
            ));
        }
    }
    json.push('}');
    Some(json)
}

fn new_context(host: &Rc<ScriptHost>) -> rquickjs::Result<Context> {
    let runtime = Runtime::new()?;
    runtime.set_memory_limit(MEMORY_BYTES_MAX);
    runtime.set_max_stack_size(STACK_BYTES_MAX);
    let host = Rc::clone(host);
    runtime.set_interrupt_handler(Some(Box::new(move || host.limit.is_exceeded())));
    Context::full(&runtime)
}

/// Evaluates prelude and script. Returns the functions of the prelude, and the source as JSON unless the
/// script is empty.
fn define<'js>(
    ctx: &Ctx<'js>,
    host: &Rc<ScriptHost>,
    definition: &Define,
) -> rquickjs::Result<(Functions, Option<String>)> {
    let settings = Object::new(ctx.clone())?;
    settings.set("deterministic", definition.deterministic)?;
    settings.set("keepObjects", !definition.serializes_every_state)?;
    let prelude: Function = ctx.eval_with_options(PRELUDE, options("prelude.js"))?;
    let functions: Object = prelude.call((host_functions(ctx, host)?, settings))?;

    ctx.eval_with_options::<Value, _>(definition.script.as_str(), options(SCRIPT_FILE))?;

    let source = functions.get::<_, Function>("finishDefinition")?.call(())?;
    let function = |name: &str| {
        let function: Function = functions.get(name)?;
        Ok::<_, rquickjs::Error>(Persistent::save(ctx, function))
    };
    let functions = Functions {
        set_clock: function("setClock")?,
        set_event: function("setEvent")?,
        partition: function("partition")?,
        forget_events: function("forgetEvents")?,
        fold: function("fold")?,
        fold_shared: function("foldShared")?,
        fold_deletion: function("foldDeletion")?,
        write_live: function("writeLive")?,
        forget_live: function("forgetLive")?,
        result: function("result")?,
    };
    Ok((functions, source))
}

/// Scripts run in sloppy mode unless they opt in to strict mode. Many existing scripts rely on
/// that.
fn options(file: &str) -> EvalOptions {
    let mut options = EvalOptions::default();
    options.strict = false;
    options.filename = Some(file.to_owned());
    options
}

/// The functions that the prelude calls.
fn host_functions<'js>(ctx: &Ctx<'js>, host: &Rc<ScriptHost>) -> rquickjs::Result<Object<'js>> {
    let functions = Object::new(ctx.clone())?;
    let emitting = Rc::clone(host);
    let emit = move |ctx: Ctx<'js>,
                     stream: String,
                     kind: String,
                     is_json: bool,
                     data: String,
                     metadata: String,
                     tags: Option<String>| {
        let Ok(fields) = ScriptFields::new(&metadata, tags.as_deref()) else {
            return Err(Exception::throw_message(&ctx, "the metadata is not JSON"));
        };
        if fields.has_lost_tags {
            emitting.explain_lost_tags();
        }
        let metadata = emitting.cause.borrow().complete(&fields);
        let event = Emitted {
            stream,
            r#type: kind,
            is_json,
            data: Bytes::from(data),
            metadata: Bytes::from(metadata),
        };
        emitting
            .emit(event)
            .map_err(|rejection| Exception::throw_message(&ctx, &rejection))
    };
    functions.set("emit", Function::new(ctx.clone(), emit)?)?;
    let logging = Rc::clone(host);
    let log = move |mut line: String| {
        line.truncate(line.floor_char_boundary(LOG_LINE_BYTES_MAX));
        logging.outbox.borrow_mut().log.push(line);
    };
    functions.set("log", Function::new(ctx.clone(), log)?)?;

    // The prelude calls one of these to classify the error with which the current call may end.
    for (name, kind) in [
        ("inputFailed", ProblemKind::Input),
        ("targetFailed", ProblemKind::Target),
    ] {
        let host = Rc::clone(host);
        let set_kind = Function::new(ctx.clone(), move || host.thrown_kind.set(Some(kind)))?;
        functions.set(name, set_kind)?;
    }
    let reading = Rc::clone(host);
    let data_missing = Function::new(ctx.clone(), move || reading.lacks_data.set(true))?;
    functions.set("dataMissing", data_missing)?;
    let observing = Rc::clone(host);
    let chance_used = Function::new(ctx.clone(), move || observing.has_used_chance.set(true))?;
    functions.set("chanceUsed", chance_used)?;
    Ok(functions)
}

impl ScriptHost {
    /// Adds a line to the script's log, for an author who expects tags in the metadata to count.
    fn explain_lost_tags(&self) {
        let line = format!(
            "{TAGS} in the metadata is not copied. To tag the event, pass {{ tags: [...] }} after the metadata"
        );
        let mut outbox = self.outbox.borrow_mut();
        if outbox.log.last() != Some(&line) {
            outbox.log.push(line);
        }
    }

    fn emit(&self, event: Emitted) -> Result<(), String> {
        let mut outbox = self.outbox.borrow_mut();
        let bytes = outbox.emitted_bytes
            + event.stream.len()
            + event.r#type.len()
            + event.data.len()
            + event.metadata.len();
        let rejection = if !self.emit_enabled {
            "'emit' is not allowed by the projection/configuration/mode".to_owned()
        } else if outbox.emitted.len() == EMITTED_MAX {
            format!("one event emitted more than {EMITTED_MAX} events")
        } else if bytes > EMITTED_BYTES_MAX {
            format!("one event emitted more than {EMITTED_BYTES_MAX} bytes")
        } else {
            outbox.emitted_bytes = bytes;
            outbox.emitted.push(event);
            return Ok(());
        };
        outbox.rejection.get_or_insert_with(|| rejection.clone());
        Err(rejection)
    }
}

/// Converts the outcome of a call into a result. `action` names the call in a timeout message.
///
/// A timeout takes precedence over a rejected `emit`, which takes precedence over an exception.
fn check<T>(
    ctx: &Ctx<'_>,
    host: &ScriptHost,
    action: &str,
    called: rquickjs::Result<T>,
) -> Result<T, Problem> {
    let problem = if host.limit.is_exceeded() {
        timed_out(host, action)
    } else {
        match called {
            // The script may have caught the exception of a rejected `emit`.
            Ok(value) => match take_rejection(host) {
                Some(rejection) => rejection,
                None => return Ok(value),
            },
            Err(error) => {
                let problem = describe_error(ctx, host, error);
                match take_rejection(host) {
                    Some(rejection) => Problem {
                        line: problem.line,
                        column: problem.column,
                        ..rejection
                    },
                    None => problem,
                }
            }
        }
    };

    // Clear any pending exception, which the next call would throw otherwise.
    drop(ctx.catch());
    Err(problem)
}

fn timed_out(host: &ScriptHost, action: &str) -> Problem {
    let (used, allowed) = host.limit.exceeded().unwrap_or_default();
    let text = format!(
        "Projection script took too long to {action} (took: {} ms, allowed: {} ms)",
        used.as_millis(),
        allowed.as_millis()
    );
    Problem::new(ProblemKind::Time, text)
}

/// Takes the first rejection of an emitted event, if there was one.
fn take_rejection(host: &ScriptHost) -> Option<Problem> {
    let text = host.outbox.borrow_mut().rejection.take()?;
    Some(Problem::new(ProblemKind::Emitting, text))
}

/// Describes the error of a failed call.
fn describe_error(ctx: &Ctx<'_>, host: &ScriptHost, error: rquickjs::Error) -> Problem {
    match error {
        rquickjs::Error::Exception => {
            // Reading the exception can run getters of the script, so it needs a time limit too.
            host.limit.begin(ERROR_TIME);
            let mut problem = describe_exception(ctx, host.lacks_data.get());
            if let Some(kind) = host.thrown_kind.take() {
                problem.kind = kind.into();
            }
            problem
        }
        rquickjs::Error::Allocation => out_of_memory(),
        error => Problem::new(ProblemKind::Script, error.to_string()),
    }
}

fn out_of_memory() -> Problem {
    Problem::new(ProblemKind::Memory, "the script exceeded its memory limit")
}

/// Takes the pending exception, and describes it. If the event `lacks_data`, a `TypeError` is due to that.
fn describe_exception(ctx: &Ctx<'_>, lacks_data: bool) -> Problem {
    let thrown = ctx.catch();

    // A script can throw any value, not only an `Error`.
    let Some(object) = thrown.as_object().filter(|object| object.is_error()) else {
        // The engine throws null if it has no memory left to allocate an error.
        if thrown.is_null() || thrown.type_of() == Type::Uninitialized {
            let text = "the script exceeded its memory limit, or threw null";
            return Problem::new(ProblemKind::Memory, text);
        }
        let text = match Coerced::<String>::from_js(ctx, thrown.clone()) {
            Ok(Coerced(text)) => text,
            Err(_) => "the script threw a value".to_owned(),
        };
        return Problem::new(ProblemKind::Script, text);
    };

    let property = |name: &str| match object.get::<_, Coerced<String>>(name) {
        Ok(Coerced(text)) => text,
        Err(_) => String::new(),
    };
    let name = property("name");
    let message = property("message");

    // QuickJS has no distinct error type for an exhausted heap.
    if name == "InternalError" && message == "out of memory" {
        return out_of_memory();
    }

    let kind = if lacks_data && name == "TypeError" {
        ProblemKind::Input
    } else {
        ProblemKind::Script
    };
    let (line, column) = location(&property("stack")).unzip();
    let text = if name == "Error" && !message.is_empty() {
        message
    } else {
        format!("{name}: {message}")
    };
    Problem {
        kind: kind.into(),
        text,
        line,
        column,
    }
}

/// Returns the line and column of the first frame of a stack trace that is in the user's script.
fn location(stack: &str) -> Option<(u32, u32)> {
    let (_, after_file) = stack.split_once(SCRIPT_FILE)?;
    let mut numbers = after_file
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|number| number.parse().ok());
    let line = numbers.next()?;
    let column = numbers.next()?;
    Some((line, column))
}
