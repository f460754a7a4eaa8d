//! Expressions: the subset of jq that terminates for every input, and reads nothing but that input.

mod input;
mod matches;
mod paths;

use std::collections::BTreeMap;

use jaq_core::data::JustLut;
use jaq_core::load::lex::{StrPart, Tok, Token};
use jaq_core::load::{Arena, File, Lexer, Loader, span};
use jaq_core::{Compiler, Ctx, Filter, Vars};
use jaq_json::{Num, Val};
use serde::Deserialize;
use serde_json::value::RawValue;

pub(crate) use self::input::JqInput;
use self::paths::FieldPath;
use crate::json;

/// The words of jq that could loop forever, exhaust memory or the stack, or depend on the environment.
const UNSUPPORTED: &[&str] = &[
    "*=",
    "combinations",
    "debug",
    "debug_empty",
    "def",
    "env",
    "fromjson",
    "halt",
    "halt_error",
    "import",
    "include",
    "localtime",
    "now",
    "range",
    "recurse",
    "repeat",
    "stderr",
    "stderr_empty",
    "strflocaltime",
    "toboolean",
    "totype",
    "until",
    "while",
];
/// The library's `tonumber` parses any JSON, so a string full of brackets would overflow the stack. The time
/// for a number grows with the square of its length: see [`input::NUMBER_BYTES_MAX`].
const PRELUDE: &str = r#"def tonumber:
    if isnumber then . elif length <= 1000 and test("^-?[0-9][0-9.eE+-]*$") then fromjson
    else error("not a number") end;"#;
const EXPRESSION_BYTES_MAX: usize = 2_000;
/// The maximum number of opening brackets in an expression. It bounds the recursion of the parser.
const BRACKETS_MAX: usize = 64;
/// From 2^53 on, floating-point arithmetic skips integers.
const EXACT_FLOAT_END: f64 = (1u64 << 53) as f64;
/// Replaces `*`. It is equivalent for numbers, and an error for strings, which jq would repeat until the
/// memory is full.
const TIMES: &str = "* -1 * - ";

/// The fields of an event that remain known after it was redacted.
const STUB_FIELDS: [&str; 5] = ["stream", "revision", "position", "id", "type"];

/// A compiled expression.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct JqExpression {
    pub(crate) text: String,
    filter: Filter<JustLut<Val>>,
    /// The parts of the input that it can read.
    reads: Vec<FieldPath>,
}

impl TryFrom<String> for JqExpression {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let brackets = text.matches(['(', '[', '{']).count();
        if text.len() > EXPRESSION_BYTES_MAX || brackets > BRACKETS_MAX {
            return Err(format!(
                "an expression must have at most {EXPRESSION_BYTES_MAX} bytes and {BRACKETS_MAX} brackets"
            ));
        }
        let invalid = || {
            format!(
                "`{text}` is not a valid jq expression; a string literal needs two pairs of quotes: '\"orders\"'"
            )
        };

        // Check that the expression stays within the subset.
        let tokens = Lexer::new(&text).lex().map_err(|_| invalid())?;
        let words = words(&tokens);
        if let Some(word) = words.iter().find(|word| UNSUPPORTED.contains(word)) {
            return Err(format!(
                "`{word}` is not in the subset of jq that connectors support"
            ));
        }

        // Replace each multiplication, starting at the end so that the earlier offsets stay valid.
        let mut code = text.clone();
        for word in words.iter().rev() {
            if *word == "*" {
                code.replace_range(span(&text, word), TIMES);
            }
        }

        let filter = compile(&format!("{PRELUDE} {code}")).ok_or_else(invalid)?;
        let reads = paths::read_by(&text).ok_or_else(invalid)?;
        Ok(JqExpression {
            text,
            filter,
            reads,
        })
    }
}

/// Compiles jq code with the standard library. Returns `None` if it is invalid.
fn compile(code: &str) -> Option<Filter<JustLut<Val>>> {
    let arena = Arena::default();
    let definitions = jaq_core::defs()
        .chain(jaq_std::defs())
        .chain(jaq_json::defs());
    let modules = Loader::new(definitions)
        .load(&arena, File { code, path: () })
        .ok()?;

    // The word `env` is already rejected. Without the function, no other spelling can reach the environment either.
    let replacements = matches::functions();
    let replaced = replacements.each_ref().map(|(name, ..)| *name);
    let library = jaq_core::funs()
        .chain(jaq_std::funs())
        .chain(jaq_json::funs());
    let functions = library
        .filter(|(name, ..)| !replaced.contains(name) && *name != "env")
        .chain(replacements);
    Compiler::default()
        .with_funs(functions)
        .compile(modules)
        .ok()
}

impl JqExpression {
    /// False if the result cannot depend on a top-level field of the input.
    pub(crate) fn may_read(&self, field: &str) -> bool {
        // The empty path is the whole input.
        self.reads
            .iter()
            .any(|path| path.first().is_none_or(|first| first == field))
    }

    /// True if the result depends only on the fields of an event that remain known after it was redacted.
    pub(crate) fn reads_only_stub(&self) -> bool {
        self.reads.iter().all(|path| {
            path.first()
                .is_some_and(|first| STUB_FIELDS.contains(&first.as_str()))
        })
    }

    /// Returns a string with which every result starts. It may be empty.
    pub(crate) fn constant_prefix(&self) -> String {
        paths::constant_prefix(&self.text)
    }

    /// Evaluates the expression. It must produce at most one value, which must be valid JSON. No value means null.
    pub(crate) fn value(&self, input: &JqInput) -> Result<Val, String> {
        let failed = |reason: String| format!("`{}`: {reason}", self.text);
        let document = input.document_with(&self.reads).map_err(failed)?;

        let context = Ctx::<JustLut<Val>>::new(&self.filter.lut, Vars::new([]));
        let mut values = self.filter.id.run((context, document));
        let value = values
            .next()
            .transpose()
            .map_err(|failure| match failure.get_err() {
                Ok(error) => failed(error.to_string()),
                Err(_) => failed("the expression halted".to_owned()),
            })?;
        if values.next().is_some() {
            return Err(format!("`{}` has several values", self.text));
        }
        let value = value.unwrap_or_default();
        check_is_json(&value).map_err(failed)?;
        Ok(value)
    }

    /// Evaluates an expression whose value must be a string or a number.
    pub(crate) fn string(&self, input: &JqInput) -> Result<String, String> {
        match self.value(input)? {
            value @ (Val::TStr(_) | Val::Num(_)) => Ok(text(&value)),
            other => Err(format!("`{}` is {other}, which is not a string", self.text)),
        }
    }

    /// Evaluates an expression whose value must be a boolean.
    pub(crate) fn is_true(&self, input: &JqInput) -> Result<bool, String> {
        match self.value(input)? {
            Val::Bool(holds) => Ok(holds),
            other => Err(format!(
                "`{}` is {other}, which is neither true nor false",
                self.text
            )),
        }
    }
}

/// Rejects the values that jq has beyond those of JSON. They would be printed as invalid JSON, or be changed.
fn check_is_json(value: &Val) -> Result<(), String> {
    let mut unchecked = vec![value];
    while let Some(value) = unchecked.pop() {
        match value {
            Val::Num(Num::Float(float)) if !float.is_finite() => {
                return Err(format!("{value} is not a JSON number"));
            }
            Val::TStr(bytes) if std::str::from_utf8(bytes).is_err() => {
                return Err("a string is not UTF-8".to_owned());
            }
            Val::BStr(_) => return Err("JSON has no byte strings".to_owned()),
            Val::Arr(elements) => unchecked.extend(elements.iter()),
            Val::Obj(members) => {
                for (key, member) in members.iter() {
                    if !matches!(key, Val::TStr(_)) {
                        return Err(format!("the key {key} is not a string"));
                    }
                    unchecked.extend([key, member]);
                }
            }
            Val::Null | Val::Bool(_) | Val::Num(_) | Val::TStr(_) => {}
        }
    }
    Ok(())
}

pub(crate) fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Val)>) -> Val {
    Val::obj(
        fields
            .into_iter()
            .map(|(name, value)| (name.to_owned().into(), value))
            .collect(),
    )
}

/// Returns a value as plain digits if it is exactly an integer, in any spelling.
pub(crate) fn integer_text(value: &Val) -> Option<String> {
    // Only arithmetic produces floats, and it may have rounded such a large one.
    if matches!(value, Val::Num(Num::Float(float)) if float.abs() >= EXACT_FLOAT_END) {
        return None;
    }
    json::plain_integer(&text(value))
}

/// Returns a field of a JSON object, if it is a string.
pub(crate) fn field(json: &[u8], name: &str) -> Option<String> {
    let fields: BTreeMap<String, &RawValue> = annals_json::from_slice(json).ok()?;
    annals_json::from_str(fields.get(name)?.get()).ok()
}

/// Returns a string without its quotes, and other values as JSON.
pub(crate) fn text(value: &Val) -> String {
    match value {
        Val::TStr(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        other => other.to_string(),
    }
}

/// Returns all names and operators, in their order.
fn words<'a>(tokens: &[Token<&'a str>]) -> Vec<&'a str> {
    let of_part = |part: &StrPart<&'a str, _>| match part {
        StrPart::Term(inner) => words(std::slice::from_ref(inner)),
        StrPart::Str(_) | StrPart::Char(_) => Vec::new(),
    };
    let of_token = |Token(word, kind): &Token<&'a str>| match kind {
        Tok::Word | Tok::Sym => vec![*word],
        Tok::Block(inner) => words(inner),
        Tok::Str(parts) => parts.iter().flat_map(of_part).collect(),
        Tok::Var | Tok::Fmt | Tok::Num => Vec::new(),
    };
    tokens.iter().flat_map(of_token).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn value(expression: &str, data: &str) -> Result<String, String> {
        let input = JqInput::new([], data.as_bytes(), None);
        JqExpression::try_from(expression.to_owned())?
            .value(&input)
            .map(|value| value.to_string())
    }

    #[test]
    fn what_may_not_terminate_or_reads_the_environment_is_rejected_but_fields_may_have_such_names()
    {
        let endless = ["def f: f; f", "[repeat(1)]", "halt"];
        let outside = [
            r#""\(env.HOME)""#,
            r#"@base64 "\({a: env})""#,
            "$ENV",
            "{$ENV}",
            "$__prog_args",
            "input",
            "input_filename",
            r#"import "/etc/passwd" as $p; $p"#,
            r#"include "a"; ."#,
            "std::env",
        ];
        for expression in endless.into_iter().chain(outside) {
            assert!(
                JqExpression::try_from(expression.to_owned()).is_err(),
                "{expression}"
            );
        }
        assert_eq!(
            value(".data.range", r#"{"range": 9007199254740993}"#).as_deref(),
            Ok("9007199254740993")
        );
    }

    #[test]
    fn only_numbers_are_multiplied() {
        assert_eq!(
            value("1 + .data[0]*.data[1] * -2 - 3", "[3, 5]").as_deref(),
            Ok("-32")
        );
        for data in [
            r#"["9", 9000000000000000000]"#,
            r#"[9000000000000000000, "9"]"#,
        ] {
            assert!(value(".data[0] * .data[1]", data).is_err());
        }
        assert!(value(".data | [length, gmtime?]", "-9223372036854775808").is_ok());
    }

    #[test]
    fn a_result_is_always_json() {
        for (expression, data) in [
            ("{a: [.data + 1]}", "1e999"),
            (".data / 0", "0"),
            ("{(.data): 1}", "1"),
            (".data | tobytes", r#""a""#),
            (".data | @base64d", r#""/w==""#),
        ] {
            assert!(value(expression, data).is_err(), "{expression}");
        }
        assert_eq!(
            value(".data", r#"[1e999, "\u0000"]"#).as_deref(),
            Ok(r#"[1e999,"\u0000"]"#)
        );
    }

    #[test]
    fn no_event_overflows_the_stack() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(value(".data", &deep).is_err());
        assert!(value(".data | tonumber", &format!("\"{deep}\"")).is_err());
        assert!(
            value(
                ".data | tonumber",
                &format!("\"{}\"", "9".repeat(input::NUMBER_BYTES_MAX + 1))
            )
            .is_err()
        );
        assert_eq!(value(".data | tonumber + 1", "\"41\"").as_deref(), Ok("42"));
    }
}
