//! Validates the data of events, and explains a mismatch without quoting it.

use std::fmt;

use jsonschema::error::ValidationErrorKind;
use jsonschema::{Draft, PatternOptions, ValidationError};
use serde_json::Value;

use crate::bounds::{self, Expansion, InvalidSchema};
use crate::formats;
use crate::inlining::inline_references;

/// The memory of one compiled pattern, in bytes. Each repetition of `\p{L}` takes about 50 kB.
const PATTERN_MEMORY_MAX: usize = 10 * 1024 * 1024;

/// To explain why no alternative matches, the library keeps all errors of all alternatives. It is asked to only if
/// they cannot exceed this many bytes.
const EXPLANATION_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The size of an error without its pointer, and the least text of a schema that can cause one for a value.
const ERROR_BYTES: usize = 1_024;
const ASSERTION_BYTES: usize = r#""a","#.len();

/// The longest pointer and the longest reason of a [`Violation`], in characters.
const TEXT_CHARS_MAX: usize = 200;

/// A compiled schema.
#[derive(Debug)]
pub struct Validator {
    compiled: jsonschema::Validator,
    expansion: Expansion,
}

/// The first place at which data does not match a schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// The JSON pointer into the data. Empty for the data as a whole.
    pub pointer: String,
    /// What is wrong there.
    pub reason: String,
}

impl Validator {
    /// Compiles a schema. Unlike the specification's default, known formats such as `date-time` are enforced.
    ///
    /// # Errors
    /// [`InvalidSchema`].
    pub fn new(schema: &Value) -> Result<Validator, InvalidSchema> {
        let expansion = bounds::expand(schema)?;

        // The original comes first, so that an error points into it.
        let mut compiled = compile(schema)?;
        if expansion.has_references {
            compiled = compile(&inline_references(schema))?;
        }
        Ok(Validator {
            compiled,
            expansion,
        })
    }

    /// Returns the product of this size and that of the expanded schema, in bytes. The longest time that such data
    /// can take grows with it.
    pub fn cost(&self, data_bytes: usize) -> usize {
        data_bytes.saturating_mul(self.expansion.bytes)
    }

    /// Returns true if [`Validator::validate`] would succeed. It is faster for data that does not match.
    pub fn matches(&self, is_json: bool, data: &[u8]) -> bool {
        is_json && parse(data).is_ok_and(|value| self.compiled.is_valid(&value))
    }

    /// Validates the data of an event. `is_json` is true if its writer has declared it as JSON.
    ///
    /// # Errors
    /// It does not match. Data that [`parse`] rejects never does.
    pub fn validate(&self, is_json: bool, data: &[u8]) -> Result<(), Violation> {
        if !is_json {
            return Err(Violation::of_whole(
                "the content type is not application/json",
            ));
        }
        let value = parse(data).map_err(|why| Violation::of_whole(&format!("the data {why}")))?;
        if self.compiled.is_valid(&value) {
            return Ok(());
        }

        let assertions = self.expansion.bytes / ASSERTION_BYTES;
        let explanation_bytes = assertions.saturating_mul(data.len() + error_bytes(&value, 0));
        if self.expansion.has_alternatives && explanation_bytes > EXPLANATION_BYTES_MAX {
            return Err(Violation::of_whole(
                "the data does not match. It is too large to find out where, because the schema has anyOf or oneOf",
            ));
        }
        let Err(error) = self.compiled.validate(&value) else {
            return Err(Violation::of_whole("the data does not match"));
        };
        let cause = closest_cause(&error);
        Err(Violation {
            pointer: clip(cause.instance_path().as_str()),
            reason: clip(&cause.masked_with("the value").to_string()),
        })
    }
}

fn compile(schema: &Value) -> Result<jsonschema::Validator, InvalidSchema> {
    let linear_patterns = PatternOptions::regex().size_limit(PATTERN_MEMORY_MAX);
    jsonschema::options()
        .with_draft(Draft::Draft202012)
        .offline()
        .with_pattern_options(linear_patterns)
        .should_validate_formats(true)
        .with_format("date", formats::is_date)
        .with_format("time", formats::is_time)
        .with_format("date-time", formats::is_date_time)
        .build(schema)
        .map_err(|error| InvalidSchema::Malformed {
            pointer: error.instance_path().to_string(),
            why: clip(&error.to_string()),
        })
}

/// Parses data or a schema.
///
/// # Errors
/// It is not JSON, exceeds the limits of [`annals_json::tree`], or has a key twice in one object, so that readers
/// would disagree about its value. The message is the predicate of a sentence.
pub fn parse(json: &[u8]) -> Result<Value, String> {
    let value =
        annals_json::tree(json).map_err(|error| format!("cannot be parsed as JSON: {error}"))?;
    if members_of_tree(&value) != members_of_text(json) {
        return Err("has an object with a duplicate key".to_owned());
    }
    Ok(value)
}

fn members_of_tree(value: &Value) -> usize {
    match value {
        Value::Object(members) => {
            members.len() + members.values().map(members_of_tree).sum::<usize>()
        }
        Value::Array(elements) => elements.iter().map(members_of_tree).sum(),
        Value::String(_) | Value::Number(_) | Value::Bool(_) | Value::Null => 0,
    }
}

/// Counts the colons outside of strings. Valid JSON has one for each member.
fn members_of_text(json: &[u8]) -> usize {
    let mut members = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => {
                bytes.next();
            }
            b'"' => is_in_string = !is_in_string,
            b':' if !is_in_string => members += 1,
            _ => {}
        }
    }
    members
}

/// Returns the size of one error for each value in a tree, whose own pointer has this length.
fn error_bytes(value: &Value, pointer_bytes: usize) -> usize {
    const INDEX_BYTES: usize = "/1000000".len();
    let mut bytes = ERROR_BYTES + pointer_bytes;
    for element in value.as_array().into_iter().flatten() {
        bytes += error_bytes(element, pointer_bytes + INDEX_BYTES);
    }
    // A pointer can need two bytes for each byte of a key.
    for (key, member) in value.as_object().into_iter().flatten() {
        bytes += error_bytes(member, pointer_bytes + 1 + 2 * key.len());
    }
    bytes
}

/// If no alternative matches, returns the error of the one that the writer has probably meant. A field with a
/// constant, such as a version, selects it.
fn closest_cause<'e>(error: &'e ValidationError<'e>) -> &'e ValidationError<'e> {
    let (ValidationErrorKind::AnyOf { context } | ValidationErrorKind::OneOfNotValid { context }) =
        error.kind()
    else {
        return error;
    };
    let rules_out = |cause: &ValidationError<'_>| match cause.kind() {
        ValidationErrorKind::Constant { .. } => true,
        ValidationErrorKind::Type { .. } => {
            cause.instance_path().as_str() == error.instance_path().as_str()
        }
        _ => false,
    };
    let candidates = context
        .iter()
        .filter(|causes| !causes.iter().any(rules_out));
    let closest = candidates.min_by_key(|causes| causes.len());
    match closest.and_then(|causes| causes.first()) {
        Some(cause) => closest_cause(cause),
        None => error,
    }
}

fn clip(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

impl Violation {
    fn of_whole(reason: &str) -> Violation {
        Violation {
            pointer: String::new(),
            reason: clip(reason),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.pointer.is_empty() {
            write!(f, "at {}, ", self.pointer)?;
        }
        f.write_str(&self.reason)
    }
}
