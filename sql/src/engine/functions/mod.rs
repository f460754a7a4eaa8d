//! The functions and operators that statements can use, and the choice among their overloads.
//!
//! What is not registered here is rejected. Each name is compared with PostgreSQL in
//! `tests/sql/answers` and listed in `docs/reference/sql.md`; a test fails otherwise.
//!
//! If PostgreSQL has an overload that we lack, and its arguments could be converted to those of
//! one that we have, register it as [`Body::Rejected`]. Otherwise the call would return the result
//! of the wrong overload.

pub(crate) mod aggregate;
mod array;
pub(crate) mod catalog;
mod format;
mod format_number;
mod json;
mod math;
pub(crate) mod pattern;
mod privileges;
mod read_time;
pub(crate) mod record;
mod session;
mod text;
mod time;
pub(crate) mod window;

use std::fmt;
use std::sync::{Arc, LazyLock};

use self::aggregate::Fold;
use self::window::Ranking;
use super::Settings;
use super::catalog::{Catalog, SessionState};
use super::error::{Error, Result, code};
use super::types::system::CHARACTER;
use super::types::{Type, Value, Zone};

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    let mut registry = Registry(Vec::new());
    math::register(&mut registry);
    text::register(&mut registry);
    pattern::register(&mut registry);
    time::register(&mut registry);
    format::register(&mut registry);
    format_number::register(&mut registry);
    read_time::register(&mut registry);
    array::register(&mut registry);
    json::register(&mut registry);
    record::register(&mut registry);
    session::register(&mut registry);
    aggregate::register(&mut registry);
    window::register(&mut registry);
    catalog::register(&mut registry);
    registry
});

/// What functions know about their statement.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(crate) settings: Settings,
    /// The start of the transaction, in microseconds since 1970.
    pub(crate) now: i64,
    /// The result of `annals_position()`, if the statement uses the log.
    pub(crate) position: Option<u64>,
    pub(crate) catalog: Arc<Catalog>,
    /// `None` in tests that have no session.
    pub(crate) session: Option<Arc<dyn SessionState>>,
}

impl Context {
    pub(crate) fn zone(&self) -> Zone {
        self.settings.time_zone
    }

    /// Returns the session that runs the statement.
    pub(crate) fn session(&self) -> Result<&dyn SessionState> {
        let session = self.session.as_deref();
        session.ok_or_else(|| Error::internal("the statement has no session"))
    }
}

/// The arguments of a call. They have the types of the function's parameters.
pub(crate) struct Arguments<'a> {
    pub(crate) values: &'a [Value<'a>],
    /// The type of the result.
    pub(crate) ty: Type,
    pub(crate) context: &'a Context,
}

impl<'a> std::ops::Deref for Arguments<'a> {
    type Target = [Value<'a>];

    fn deref(&self) -> &Self::Target {
        self.values
    }
}

pub(crate) type Scalar = fn(&Arguments<'_>) -> Result<Value<'static>>;
/// Takes a JSON value, a key and the type of the result, which may borrow from the JSON value.
pub(crate) type Borrowing = for<'a> fn(&'a str, &str, Type) -> Result<Value<'a>>;
/// The rows of a set-returning function.
pub(crate) type RowSet = Box<dyn Iterator<Item = Vec<Value<'static>>> + Send>;
pub(crate) type SetReturning = fn(&Arguments<'_>) -> Result<RowSet>;

/// How a function is computed.
#[derive(Clone, Copy)]
pub(crate) enum Body {
    Scalar(Scalar),
    /// Has the names and types of its columns. One column without a name takes the function's.
    Set(SetReturning, &'static [(&'static str, Type)]),
    Aggregate(Fold),
    Window(Ranking),
    /// Has a hint for the user.
    Rejected(&'static str),
}

/// One overload of a function or an operator.
pub(crate) struct Function {
    pub(crate) name: &'static str,
    parameters: Vec<Type>,
    /// [`Type::Any`] stands for the type of the first argument, or for that of its elements if the
    /// parameter is an array. [`Type::AnyArray`] stands for an array of the first argument.
    result: Type,
    /// True if the last parameter may be repeated.
    is_variadic: bool,
    /// True if a NULL argument makes the result NULL, without a call.
    pub(crate) is_strict: bool,
    /// True if two calls with the same arguments may differ.
    pub(crate) is_volatile: bool,
    /// True if it needs a catalog that lists the tables.
    pub(crate) reads_tables: bool,
    pub(crate) body: Body,
    /// Gives the same result as the body without a copy, if the first argument is in a batch.
    pub(crate) borrowing: Option<Borrowing>,
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl Function {
    /// Returns the type of the parameter for an argument.
    pub(crate) fn parameter(&self, index: usize) -> Type {
        self.parameters[index.min(self.parameters.len() - 1)]
    }

    pub(crate) fn result(&self, arguments: &[Type]) -> Result<Type> {
        match (self.result, arguments) {
            (Type::Any, [Type::Array(element), ..]) if self.parameter(0) == Type::AnyArray => {
                Ok(**element)
            }
            (Type::Any, [first, ..]) => Ok(*first),
            (Type::AnyArray, [first, ..]) => first.array(),
            (ty, _) => Ok(ty),
        }
    }

    /// True if an untyped argument for [`Type::Any`] is text. For other functions it is an error.
    pub(crate) fn takes_untyped(&self) -> bool {
        self.is_variadic || matches!(self.body, Body::Aggregate(Fold::Count | Fold::JsonObject))
    }

    /// True if it only counts its arguments or passes them on, and so never needs their text.
    pub(crate) fn ignores_text(&self) -> bool {
        matches!(
            self.result,
            Type::Any | Type::AnyArray | Type::Int4 | Type::Int8
        )
    }

    pub(crate) fn is_operator(&self) -> bool {
        is_operator(self.name)
    }

    fn accepts(&self, arguments: &[Type]) -> bool {
        let count = self.parameters.len();
        let has_count = arguments.len() == count || (self.is_variadic && arguments.len() > count);
        has_count
            && arguments
                .iter()
                .enumerate()
                .all(|(index, ty)| ty.widens_to(self.parameter(index)))
    }

    fn variadic(&mut self) -> &mut Self {
        self.is_variadic = true;
        self
    }

    fn reading_tables(&mut self) -> &mut Self {
        self.reads_tables = true;
        self
    }

    fn accepting_nulls(&mut self) -> &mut Self {
        self.is_strict = false;
        self
    }
}

struct Registry(Vec<Function>);

impl Registry {
    fn add(
        &mut self,
        name: &'static str,
        parameters: &[Type],
        result: Type,
        body: Body,
    ) -> &mut Function {
        self.0.push(Function {
            name,
            parameters: parameters.to_vec(),
            result,
            is_variadic: false,
            is_strict: true,
            is_volatile: false,
            reads_tables: false,
            body,
            borrowing: None,
        });
        self.0.last_mut().expect("one was added")
    }

    fn scalar(
        &mut self,
        name: &'static str,
        parameters: &[Type],
        result: Type,
        body: Scalar,
    ) -> &mut Function {
        self.add(name, parameters, result, Body::Scalar(body))
    }

    /// Registers a function that returns a set of single values.
    fn set(&mut self, name: &'static str, parameters: &[Type], result: Type, body: SetReturning) {
        self.add(name, parameters, result, Body::Set(body, &[]));
    }

    fn reject(&mut self, name: &'static str, parameters: &[Type], hint: &'static str) {
        self.add(name, parameters, Type::Unknown, Body::Rejected(hint));
    }
}

fn is_operator(name: &str) -> bool {
    !name.starts_with(|first: char| first.is_alphabetic() || first == '_')
}

/// Chooses the overload that PostgreSQL would (chapter "Type Conversion" of its manual).
pub(crate) fn resolve(name: &str, arguments: &[Type]) -> Result<&'static Function> {
    // PostgreSQL would often choose a variant that ignores the trailing blanks of the other arguments.
    if arguments.contains(&CHARACTER) {
        let error = Error::unsupported(format!("{name} with an argument of type character"));
        return Err(error.with_hint("Cast it to text."));
    }
    let mut candidates: Vec<&'static Function> = REGISTRY
        .0
        .iter()
        .filter(|function| function.name == name && function.accepts(arguments))
        .collect();

    // Each step keeps the best of the candidates that are left.
    if is_operator(name) {
        prefer_equal_operands(&mut candidates, arguments);
    }
    prefer_fewest_conversions(&mut candidates, arguments);
    prefer_categories(&mut candidates, arguments);
    prefer_type_of_others(&mut candidates, arguments);

    // PostgreSQL also has `trunc(macaddr)`, so it does not take an untyped argument for a number.
    if name == "trunc" && arguments == [Type::Unknown] {
        return Err(ambiguous(name, arguments));
    }

    let function = match candidates[..] {
        [] => return Err(undefined(name, arguments)),
        [function] => function,
        _ => return Err(ambiguous(name, arguments)),
    };
    match function.body {
        Body::Rejected(hint) => Err(Error::unsupported(describe(name, arguments)).with_hint(hint)),
        _ => Ok(function),
    }
}

/// An untyped operand of a binary operator has the type of the other one, if that is possible.
fn prefer_equal_operands(candidates: &mut Vec<&'static Function>, arguments: &[Type]) {
    if let [Type::Unknown, other] | [other, Type::Unknown] = *arguments {
        keep_best(candidates, |function| function.parameters == [other, other]);
    }
}

/// Prefers exact matches, then conversions to the preferred type of a category.
fn prefer_fewest_conversions(candidates: &mut Vec<&'static Function>, arguments: &[Type]) {
    let count = |function: &Function, fits: fn(Type, Type) -> bool| {
        let typed = arguments
            .iter()
            .enumerate()
            .filter(|(_, ty)| **ty != Type::Unknown);
        typed
            .filter(|(index, ty)| fits(**ty, function.parameter(*index)))
            .count()
    };
    keep_best(candidates, |function| {
        count(function, |ty, parameter| ty == parameter)
    });
    keep_best(candidates, |function| {
        count(function, |ty, parameter| {
            ty == parameter || parameter.is_preferred()
        })
    });
}

/// An untyped argument is text if possible. Otherwise all candidates must agree on its category, and
/// it gets the preferred type of that.
fn prefer_categories(candidates: &mut Vec<&'static Function>, arguments: &[Type]) {
    let untyped = (0..arguments.len()).filter(|index| arguments[*index] == Type::Unknown);
    if !untyped
        .clone()
        .all(|index| has_one_category(candidates, index))
    {
        return;
    }
    for index in untyped {
        keep_best(candidates, |function| {
            function.parameter(index) == Type::Text
        });
        let mut types = candidates.iter().map(|function| function.parameter(index));
        if let Some(preferred) = types.clone().find(|ty| ty.is_preferred())
            && types.all(|ty| ty.widens_to(preferred))
        {
            candidates.retain(|function| function.parameter(index) == preferred);
        }
    }
}

/// If all typed arguments have one type, the untyped ones have it too.
fn prefer_type_of_others(candidates: &mut Vec<&'static Function>, arguments: &[Type]) {
    let mut typed = arguments.iter().filter(|ty| **ty != Type::Unknown);
    if let Some(first) = typed.next()
        && typed.all(|ty| ty == first)
    {
        let assumed = vec![*first; arguments.len()];
        keep_best(candidates, |function| function.accepts(&assumed));
    }
}

/// True if a candidate takes text at this position, or all take types of one category.
fn has_one_category(candidates: &[&'static Function], index: usize) -> bool {
    let category = |function: &&Function| match function.parameter(index) {
        ty if ty.is_number() => Type::Float8,
        Type::Date | Type::Time | Type::Timestamp => Type::Timestamptz,
        Type::Json => Type::Jsonb,
        other => other,
    };
    let categories: Vec<_> = candidates.iter().map(category).collect();
    categories.contains(&Type::Text) || categories.windows(2).all(|pair| pair[0] == pair[1])
}

fn keep_best<S: Ord>(candidates: &mut Vec<&'static Function>, score: impl Fn(&Function) -> S) {
    let best = candidates.iter().map(|function| score(function)).max();
    candidates.retain(|function| Some(score(function)) == best);
}

fn describe(name: &str, arguments: &[Type]) -> String {
    match arguments {
        [left, right] if is_operator(name) => format!("operator {left} {name} {right}"),
        [operand] if is_operator(name) => format!("operator {name} {operand}"),
        _ => {
            let types: Vec<_> = arguments.iter().map(Type::to_string).collect();
            format!("function {name}({})", types.join(", "))
        }
    }
}

fn ambiguous(name: &str, arguments: &[Type]) -> Error {
    let message = format!("{} is not unique", describe(name, arguments));
    Error::new(code::AMBIGUOUS_FUNCTION, message).with_hint("Add explicit type casts.")
}

pub(crate) fn undefined(name: &str, arguments: &[Type]) -> Error {
    let hint = if arguments.contains(&Type::Json) {
        "Extract text with ->>, or cast json to jsonb, as in data::jsonb."
    } else {
        "Add explicit type casts, or see the SQL reference for the supported functions and operators."
    };
    Error::new(
        code::UNDEFINED_FUNCTION,
        format!("{} does not exist", describe(name, arguments)),
    )
    .with_hint(hint)
}

fn invalid_parameter(message: impl Into<String>) -> Error {
    Error::new(code::INVALID_PARAMETER, message)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_function_is_compared_with_postgresql_and_documented() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let read = |path: &Path| std::fs::read_to_string(path).expect("the file is readable");
        let reference = read(&root.join("docs/reference/sql.md"));
        let files =
            std::fs::read_dir(root.join("tests/sql/answers")).expect("the directory exists");
        let compared: String = files
            .map(|file| read(&file.expect("it is listed").path()))
            .collect();

        // These have no counterpart with the same result. `test_statements.py` checks them.
        let incomparable = [
            "annals_position",
            "current_database",
            "current_user",
            "pg_backend_pid",
            "session_user",
            "version",
        ];
        // The functions of the catalog come last. `catalog.sql` compares them.
        let mut of_catalog = Registry(Vec::new());
        catalog::register(&mut of_catalog);
        let general = &REGISTRY.0[..REGISTRY.0.len() - of_catalog.0.len()];

        let mut missing = Vec::new();
        for function in general {
            let name = function.name;
            if matches!(function.body, Body::Rejected(_)) {
                continue;
            }
            let uses = if function.is_operator() {
                vec![format!(" {name} ")]
            } else {
                vec![format!(" {name}("), format!("({name}(")]
            };
            if !uses.iter().any(|call| compared.contains(call)) && !incomparable.contains(&name) {
                missing.push(format!("{name} is not compared"));
            }
            if !reference.contains(&format!("`{}`", name.replace('|', "\\|"))) {
                missing.push(format!("{name} is not documented"));
            }
        }
        missing.dedup();
        assert_eq!(missing, Vec::<String>::new());
    }
}
