//! Parses the statements that act on the session. Queries are left to the engine's parser.
//!
//! [`Command`] is the list of all that a client can do. It has no variant that writes.

mod copy;
mod tokens;

use postgres_types::Type;

use self::tokens::Tokens;
use crate::engine::catalog;
use crate::engine::{self, Error, Statement, Zone};
use crate::protocol::Format;
use crate::protocol::copy::CopyFormat;

/// The first words of PostgreSQL's statements that change something.
const WRITES: [&str; 22] = [
    "alter",
    "analyze",
    "call",
    "checkpoint",
    "cluster",
    "comment",
    "create",
    "delete",
    "do",
    "drop",
    "grant",
    "import",
    "insert",
    "load",
    "lock",
    "merge",
    "refresh",
    "reindex",
    "revoke",
    "truncate",
    "update",
    "vacuum",
];

/// A statement.
#[derive(Clone)]
pub(super) enum Command {
    /// A query or `EXPLAIN`. The engine rejects anything else.
    Query(Box<Statement>),
    Copy {
        query: Box<Statement>,
        format: CopyFormat,
    },
    Declare {
        name: String,
        query: Box<Statement>,
        format: Format,
        is_holdable: bool,
    },
    /// `count` is `None` for all rows.
    Fetch {
        cursor: String,
        count: Option<u64>,
    },
    Move {
        cursor: String,
        count: Option<u64>,
    },
    /// `None` closes all cursors.
    Close(Option<String>),
    Prepare {
        name: String,
        types: Vec<Option<Type>>,
        query: Box<Statement>,
    },
    Execute {
        name: String,
        arguments: Vec<Option<String>>,
    },
    /// `None` removes all statements.
    Deallocate(Option<String>),
    Begin {
        isolation: Option<Isolation>,
        /// The tag of the response, which repeats the statement's spelling.
        tag: &'static str,
    },
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// `None` sets the default.
    Set {
        name: String,
        value: Option<String>,
        scope: Scope,
    },
    /// `None` resets all variables.
    Reset(Option<String>),
    /// `None` shows all variables.
    Show(Option<String>),
    DiscardAll,
    /// A statement that has nothing to act on here, with its tag.
    NoEffect(&'static str),
    /// A `Parse` message without a statement.
    Empty,
}

/// How long the effect of `SET` lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Session,
    /// Until the transaction ends.
    Local,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    pub(super) const ALL: [Isolation; 4] = [
        Isolation::ReadUncommitted,
        Isolation::ReadCommitted,
        Isolation::RepeatableRead,
        Isolation::Serializable,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "read uncommitted",
            Isolation::ReadCommitted => "read committed",
            Isolation::RepeatableRead => "repeatable read",
            Isolation::Serializable => "serializable",
        }
    }
}

impl Command {
    /// Returns the query that the command runs when it is executed.
    pub(super) fn query(&self) -> Option<&Statement> {
        match self {
            Command::Query(query)
            | Command::Copy { query, .. }
            | Command::Declare { query, .. } => Some(query),
            _ => None,
        }
    }

    /// Returns true if the command is allowed in a failed transaction.
    pub(super) fn ends_failure(&self) -> bool {
        matches!(
            self,
            Command::Commit | Command::Rollback | Command::RollbackTo(_) | Command::Empty
        )
    }
}

/// Parses statements that are separated by semicolons.
pub(super) fn parse(text: &str) -> Result<Vec<Command>, Error> {
    let all = tokens::tokenize(text)?;
    let mut commands = Vec::new();
    for mut tokens in tokens::statements(text, &all) {
        commands.push(command(&mut tokens)?);
        tokens.expect_end()?;
    }
    Ok(commands)
}

fn command(tokens: &mut Tokens<'_>) -> Result<Command, Error> {
    let start = *tokens;
    let verb = tokens.next_keyword().unwrap_or_default();
    Ok(match verb.as_str() {
        "begin" => {
            let _ = tokens.accept("transaction") || tokens.accept("work");
            Command::Begin {
                isolation: transaction_modes(tokens)?,
                tag: "BEGIN",
            }
        }
        "start" => {
            tokens.expect("transaction")?;
            Command::Begin {
                isolation: transaction_modes(tokens)?,
                tag: "START TRANSACTION",
            }
        }
        "commit" | "end" => {
            let _ = tokens.accept("transaction") || tokens.accept("work");
            Command::Commit
        }
        "rollback" | "abort" => {
            let _ = tokens.accept("transaction") || tokens.accept("work");
            if tokens.accept("to savepoint") || tokens.accept("to") {
                Command::RollbackTo(tokens.identifier()?)
            } else {
                Command::Rollback
            }
        }
        "savepoint" => Command::Savepoint(tokens.identifier()?),
        "release" => {
            tokens.accept("savepoint");
            Command::Release(tokens.identifier()?)
        }
        "set" => set(tokens)?,
        "reset" => Command::Reset(all_or(tokens, variable_name)?),
        "show" => Command::Show(all_or(tokens, variable_name)?),
        "declare" => declare(tokens)?,
        "fetch" => Command::Fetch {
            count: fetch_count(tokens)?,
            cursor: tokens.identifier()?,
        },
        "move" => Command::Move {
            count: fetch_count(tokens)?,
            cursor: tokens.identifier()?,
        },
        "close" => Command::Close(all_or(tokens, Tokens::identifier)?),
        "prepare" => prepare(tokens)?,
        "execute" => Command::Execute {
            name: tokens.identifier()?,
            arguments: tokens.optional_list(argument)?,
        },
        "deallocate" => {
            tokens.accept("prepare");
            Command::Deallocate(all_or(tokens, Tokens::identifier)?)
        }
        "copy" => copy::parse(tokens)?,
        "discard" if tokens.accept("all") => Command::DiscardAll,
        "unlisten" if tokens.accept("*") => Command::NoEffect("UNLISTEN"),
        "listen" | "unlisten" | "notify" | "discard" => {
            return Err(Error::unsupported(verb.to_uppercase()));
        }
        _ => {
            *tokens = start;
            Command::Query(query(tokens)?)
        }
    })
}

/// Parses all remaining tokens as a query.
fn query(tokens: &mut Tokens<'_>) -> Result<Box<Statement>, Error> {
    let mut lookahead = *tokens;
    if let Some(verb) = lookahead.next_keyword()
        && WRITES.contains(&verb.as_str())
    {
        return Err(read_only(&verb.to_uppercase()));
    }
    engine::parse_one(tokens.take_text()).map(Box::new)
}

fn read_only(statement: &str) -> Error {
    Error::new(
        "25006",
        format!("cannot execute {statement} in a read-only transaction"),
    )
    .with_hint("annals-sql only reads. Append events with a client or the HTTP API.")
}

fn all_or<'a>(
    tokens: &mut Tokens<'a>,
    name: fn(&mut Tokens<'a>) -> Result<String, Error>,
) -> Result<Option<String>, Error> {
    if tokens.accept("all") {
        Ok(None)
    } else {
        name(tokens).map(Some)
    }
}

/// Returns the isolation level. `READ WRITE` is accepted, because drivers send it by default.
fn transaction_modes(tokens: &mut Tokens<'_>) -> Result<Option<Isolation>, Error> {
    const IGNORED: [&str; 5] = [
        "read only",
        "read write",
        "deferrable",
        "not deferrable",
        ",",
    ];
    let mut isolation = None;
    while !tokens.is_empty() {
        if IGNORED.iter().any(|mode| tokens.accept(mode)) {
            continue;
        }
        tokens.expect("isolation level")?;
        let level = Isolation::ALL
            .into_iter()
            .find(|level| tokens.accept(level.name()));
        isolation = Some(level.ok_or_else(|| tokens.unexpected())?);
    }
    Ok(isolation)
}

fn set(tokens: &mut Tokens<'_>) -> Result<Command, Error> {
    use super::transaction::{DEFAULT_ISOLATION, ISOLATION};

    for (words, name, scope) in [
        ("transaction", ISOLATION, Scope::Local),
        (
            "session characteristics as transaction",
            DEFAULT_ISOLATION,
            Scope::Session,
        ),
    ] {
        if tokens.accept(words) {
            return Ok(match transaction_modes(tokens)? {
                Some(level) => Command::Set {
                    name: name.to_owned(),
                    value: Some(level.name().to_owned()),
                    scope,
                },
                None => Command::NoEffect("SET"),
            });
        }
    }

    let scope = if tokens.accept("local") {
        Scope::Local
    } else {
        Scope::Session
    };
    if !tokens.starts_with("session authorization") {
        tokens.accept("session");
    }
    let has_own_syntax = ["time zone", "names", "schema", "role", "session"]
        .iter()
        .any(|words| tokens.starts_with(words));
    let name = variable_name(tokens)?;
    if !(tokens.accept("to") || tokens.accept("=") || has_own_syntax) {
        return Err(tokens.unexpected());
    }
    let value = variable_value(tokens, &name)?;
    Ok(Command::Set { name, value, scope })
}

/// Reads the value of a `SET` statement. `None` means the default.
fn variable_value(tokens: &mut Tokens<'_>, name: &str) -> Result<Option<String>, Error> {
    if tokens.accept("default") || (name == "timezone" && tokens.accept("local")) {
        return Ok(None);
    }
    if name == "timezone" && tokens.accept("interval") {
        return zone_from_interval(tokens).map(Some);
    }

    let mut values = Vec::new();
    while values.is_empty() || tokens.accept(",") {
        let value = tokens.literal().map_or_else(|| tokens.identifier(), Ok)?;
        values.push(if name == "search_path" {
            catalog::quote_identifier(&value)
        } else {
            value
        });
    }
    Ok(Some(values.join(", ")))
}

/// Reads the rest of `INTERVAL '+02:00' HOUR TO MINUTE`, and returns the name of that time zone.
fn zone_from_interval(tokens: &mut Tokens<'_>) -> Result<String, Error> {
    let offset = tokens.string().ok_or_else(|| tokens.unexpected())?;
    tokens.accept("hour to minute");
    Ok(Zone::from_interval(&offset)?.name())
}

fn variable_name(tokens: &mut Tokens<'_>) -> Result<String, Error> {
    const PHRASES: [(&str, &str); 5] = [
        ("time zone", "timezone"),
        ("transaction isolation level", "transaction_isolation"),
        ("session authorization", "session_authorization"),
        ("names", "client_encoding"),
        ("schema", "search_path"),
    ];
    if let Some((_, name)) = PHRASES.iter().find(|(words, _)| tokens.accept(words)) {
        return Ok((*name).to_owned());
    }
    let mut parts = vec![tokens.identifier()?];
    while tokens.accept(".") {
        parts.push(tokens.identifier()?);
    }
    Ok(parts.join(".").to_ascii_lowercase())
}

fn declare(tokens: &mut Tokens<'_>) -> Result<Command, Error> {
    let name = tokens.identifier()?;
    let mut format = Format::Text;
    while !tokens.accept("cursor") {
        if tokens.accept("binary") {
            format = Format::Binary;
        } else if tokens.accept("scroll") {
            return Err(Error::unsupported("a SCROLL cursor"));
        } else if !["no scroll", "insensitive", "asensitive"]
            .iter()
            .any(|option| tokens.accept(option))
        {
            return Err(tokens.unexpected());
        }
    }
    let is_holdable = tokens.accept("with hold");
    if !is_holdable {
        tokens.accept("without hold");
    }
    tokens.expect("for")?;
    Ok(Command::Declare {
        name,
        query: query(tokens)?,
        format,
        is_holdable,
    })
}

/// Parses the direction of `FETCH` or `MOVE`. Returns `None` for all rows.
fn fetch_count(tokens: &mut Tokens<'_>) -> Result<Option<u64>, Error> {
    // A count of zero would return the previous row again.
    let backwards = ["prior", "first", "last", "absolute", "relative", "backward"];
    let forward_only = || Error::new("55000", "cursor can only scan forward");
    if backwards.iter().any(|direction| tokens.accept(direction)) {
        return Err(forward_only());
    }
    let _ = tokens.accept("next") || tokens.accept("forward");
    let count = if tokens.accept("all") {
        None
    } else {
        match tokens
            .literal()
            .map_or(Ok(1), |number| number.parse::<i64>())
        {
            Ok(count @ 1..) => Some(count.unsigned_abs()),
            Ok(_) => return Err(forward_only()),
            Err(_) => return Err(Error::new("42601", "the number of rows must be an integer")),
        }
    };
    let _ = tokens.accept("from") || tokens.accept("in");
    Ok(count)
}

fn prepare(tokens: &mut Tokens<'_>) -> Result<Command, Error> {
    let name = tokens.identifier()?;
    let types = tokens
        .optional_list(|tokens| catalog::type_by_name(tokens.take_item().take_text()).map(Some))?;
    tokens.expect("as")?;
    Ok(Command::Prepare {
        name,
        types,
        query: query(tokens)?,
    })
}

fn argument(tokens: &mut Tokens<'_>) -> Result<Option<String>, Error> {
    let mut item = tokens.take_item();
    let value = if item.accept("null") {
        Some(None)
    } else if let Some(word) = ["true", "false"].into_iter().find(|word| item.accept(word)) {
        Some(Some(word.to_owned()))
    } else {
        item.literal().map(Some)
    };
    match value {
        Some(value) if item.is_empty() => Ok(value),
        _ => Err(Error::unsupported(
            "an argument of EXECUTE that is not a constant",
        )),
    }
}

#[cfg(test)]
mod tests;
