//! Examines a schema before it is compiled, with its references expanded.
//!
//! Validation applies each subschema of that expansion at most once to each value of the data. So a limit on the
//! expansion bounds the time for each byte of an event.

use percent_encoding::percent_decode_str;
use regex_syntax::ast::{self, Ast, RepetitionKind, RepetitionRange};
use serde_json::{Map, Value};

use crate::formats;

/// The maximum size of one schema with its references expanded, in bytes. A pattern counts as more than its text.
/// Limit (schemas): INVALID_ARGUMENT.
const EXPANDED_BYTES_MAX: usize = 64 * 1024;
/// The maximum nesting of subschemas, after references are expanded.
/// Limit (schemas): INVALID_ARGUMENT.
const DEPTH_MAX: usize = 48;

/// The maximum number of characters and classes of a pattern, with its counted repetitions written out. A search can
/// take a step for each of them at each byte.
/// Limit (schemas): INVALID_ARGUMENT.
const PATTERN_STATES_MAX: usize = 1_024;

/// A compiled pattern takes far more time and memory than its text suggests.
const PATTERN_BYTES: usize = 512;
/// `unevaluatedProperties` and `unevaluatedItems` apply the subschemas beside them again.
const UNEVALUATED_FACTOR: usize = 4;

/// The value of `$schema` for the one draft that is supported.
pub const DIALECT: &str = "https://json-schema.org/draft/2020-12/schema";

/// The keywords whose value is a subschema, a list of them, or an object of them.
pub(crate) const SUBSCHEMA: &str = "additionalProperties contains else if items not propertyNames then unevaluatedItems \
                         unevaluatedProperties";
pub(crate) const SUBSCHEMA_LIST: &str = "allOf anyOf oneOf prefixItems";
pub(crate) const SUBSCHEMA_OBJECT: &str = "dependentSchemas patternProperties properties";
/// The keywords whose subschemas count only where a reference leads to them.
pub(crate) const DEFINITIONS: &str = "$defs definitions";
/// The other assertions, and the annotations.
const PLAIN: &str = "const dependentRequired enum exclusiveMaximum exclusiveMinimum format maxContains maxItems \
                     maxLength maxProperties maximum minContains minItems minLength minProperties minimum \
                     multipleOf pattern required type uniqueItems \
                     $comment contentEncoding contentMediaType default deprecated description examples readOnly \
                     title writeOnly";

/// The keywords that have an effect only beside another.
const COMPANIONS: [(&str, &str); 4] = [
    ("then", "if"),
    ("else", "if"),
    ("minContains", "contains"),
    ("maxContains", "contains"),
];

/// The reason why a schema cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSchema {
    /// Its expansion is too large.
    #[error("it exceeds {EXPANDED_BYTES_MAX} bytes when its references are expanded")]
    TooLarge,
    /// Its expansion is nested too deeply, or never ends.
    #[error("it has a cyclic $ref, or more than {DEPTH_MAX} levels of subschemas")]
    TooDeep,
    /// This reference leads out of the schema, or to nothing.
    #[error("the $ref {0} must name a definition in the same schema, such as \"#/$defs/address\"")]
    Reference(String),
    /// It names another draft.
    #[error("$schema must be {DIALECT:?}, or absent")]
    Dialect,
    /// This keyword would have no effect, or cannot be bounded.
    #[error(
        "the keyword {0:?} is unknown or not supported there. Your own annotations must start with x-"
    )]
    Keyword(String),
    /// This format would accept everything.
    #[error("the format {0} is not supported. To keep it as an annotation, write x-format")]
    Format(String),
    /// The first keyword has no effect without the second.
    #[error("the keyword {0:?} has no effect without {1:?}")]
    Incomplete(&'static str, &'static str),
    /// This pattern is too large, or only a backtracking engine could match it.
    #[error(
        "the pattern {0:?} is malformed, needs backtracking, or repeats more than {PATTERN_STATES_MAX} characters"
    )]
    Pattern(String),
    /// It violates the specification.
    #[error("at {pointer:?}: {why}")]
    Malformed {
        /// The JSON pointer into the schema.
        pointer: String,
        /// The message of the compiler.
        why: String,
    },
}

/// What validation has to know about a schema.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Expansion {
    /// At most [`EXPANDED_BYTES_MAX`].
    pub(crate) bytes: usize,
    /// True if it has `anyOf` or `oneOf`.
    pub(crate) has_alternatives: bool,
    /// True if it has `$ref`.
    pub(crate) has_references: bool,
}

/// Expands a schema, in a time that its limit bounds.
pub(crate) fn expand(root: &Value) -> Result<Expansion, InvalidSchema> {
    let mut walk = Walk {
        root,
        expansion: Expansion::default(),
    };
    walk.subschema(root, 0, 1)?;
    Ok(walk.expansion)
}

pub(crate) fn is_among(keywords: &str, keyword: &str) -> bool {
    keywords.split_whitespace().any(|known| known == keyword)
}

struct Walk<'a> {
    root: &'a Value,
    expansion: Expansion,
}

impl Walk<'_> {
    /// Adds a subschema that validation may apply `times` times to one value.
    fn subschema(
        &mut self,
        schema: &Value,
        depth: usize,
        times: usize,
    ) -> Result<(), InvalidSchema> {
        if depth > DEPTH_MAX {
            return Err(InvalidSchema::TooDeep);
        }
        self.count("{},".len(), times)?;
        // The compiler rejects anything else but a boolean.
        let Value::Object(keywords) = schema else {
            return Ok(());
        };

        for (keyword, needed) in COMPANIONS {
            if keywords.contains_key(keyword) && !keywords.contains_key(needed) {
                return Err(InvalidSchema::Incomplete(keyword, needed));
            }
        }

        let has_unevaluated = keywords.keys().any(|key| key.starts_with("unevaluated"));
        let factor = if has_unevaluated {
            UNEVALUATED_FACTOR
        } else {
            1
        };
        for (keyword, value) in keywords {
            self.keyword(keyword, value, depth, times * factor)?;
        }
        Ok(())
    }

    fn keyword(
        &mut self,
        keyword: &str,
        value: &Value,
        depth: usize,
        times: usize,
    ) -> Result<(), InvalidSchema> {
        self.count(keyword.len() + r#""":"#.len(), times)?;
        self.expansion.has_alternatives |= matches!(keyword, "anyOf" | "oneOf");

        match keyword {
            "$schema" if value == DIALECT => Ok(()),
            "$schema" => Err(InvalidSchema::Dialect),
            // Further down, it would change the meaning of the references there.
            "$id" if depth == 0 => Ok(()),
            "$ref" => {
                self.expansion.has_references = true;
                let target = resolve(self.root, value)?;
                self.subschema(target, depth + 1, times)
            }
            "format" if !value.as_str().is_some_and(formats::is_supported) => {
                Err(InvalidSchema::Format(value.to_string()))
            }
            "pattern" => self.pattern(value.as_str().unwrap_or_default(), times),
            _ if is_among(SUBSCHEMA, keyword) => self.subschema(value, depth + 1, times),
            _ if is_among(SUBSCHEMA_LIST, keyword) => {
                for schema in value.as_array().into_iter().flatten() {
                    self.subschema(schema, depth + 1, times)?;
                }
                Ok(())
            }
            _ if is_among(SUBSCHEMA_OBJECT, keyword) => {
                for (name, schema) in value.as_object().into_iter().flat_map(Map::iter) {
                    if keyword == "patternProperties" {
                        self.pattern(name, times)?;
                    }
                    self.count(name.len(), times)?;
                    self.subschema(schema, depth + 1, times)?;
                }
                Ok(())
            }
            _ if is_among(DEFINITIONS, keyword) => Ok(()),
            _ if is_among(PLAIN, keyword) || keyword.starts_with("x-") => {
                self.count(value.to_string().len(), times)
            }
            _ => Err(InvalidSchema::Keyword(keyword.to_owned())),
        }
    }

    fn pattern(&mut self, pattern: &str, times: usize) -> Result<(), InvalidSchema> {
        self.count(pattern.len() + PATTERN_BYTES, times)?;
        let translated = jsonschema_regex::to_rust_regex(pattern).ok();
        let parsed =
            translated.and_then(|translated| ast::parse::Parser::new().parse(&translated).ok());
        match parsed.as_ref().map(states) {
            Some(states) if states <= PATTERN_STATES_MAX => self.count(states, times),
            Some(_) | None => Err(InvalidSchema::Pattern(pattern.to_owned())),
        }
    }

    fn count(&mut self, bytes: usize, times: usize) -> Result<(), InvalidSchema> {
        self.expansion.bytes += bytes * times;
        if self.expansion.bytes > EXPANDED_BYTES_MAX {
            return Err(InvalidSchema::TooLarge);
        }
        Ok(())
    }
}

/// Returns the target of a reference, which must be one of the definitions at the root. No `$id` can be on the way
/// there, so the compiler resolves it in the same way.
pub(crate) fn resolve<'a>(root: &'a Value, reference: &Value) -> Result<&'a Value, InvalidSchema> {
    let invalid = || InvalidSchema::Reference(reference.to_string());
    let fragment = reference.as_str().and_then(|text| text.strip_prefix('#'));
    let pointer = percent_decode_str(fragment.ok_or_else(invalid)?).decode_utf8_lossy();
    let segments: Vec<&str> = pointer.split('/').collect();
    match segments[..] {
        [""] => Err(InvalidSchema::TooDeep),
        ["", definitions, _] if is_among(DEFINITIONS, definitions) => {
            root.pointer(&pointer).ok_or_else(invalid)
        }
        _ => Err(invalid()),
    }
}

/// Counts the characters and classes of a pattern, with its counted repetitions written out.
fn states(pattern: &Ast) -> usize {
    let sum = |parts: &[Ast]| parts.iter().map(states).fold(0, usize::saturating_add);
    match pattern {
        Ast::Concat(concatenation) => sum(&concatenation.asts),
        Ast::Alternation(alternation) => sum(&alternation.asts),
        Ast::Group(group) => states(&group.ast),
        Ast::Repetition(repetition) => {
            let count = match repetition.op.kind {
                RepetitionKind::Range(
                    RepetitionRange::Exactly(count)
                    | RepetitionRange::AtLeast(count)
                    | RepetitionRange::Bounded(_, count),
                ) => count.max(1),
                RepetitionKind::ZeroOrOne
                | RepetitionKind::ZeroOrMore
                | RepetitionKind::OneOrMore => 1,
            };
            states(&repetition.ast).saturating_mul(count as usize)
        }
        _ => 1,
    }
}
