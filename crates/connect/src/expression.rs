//! Expressions: the part of jq that ends for every input, and looks at nothing but that input.

mod matches;

use std::collections::BTreeMap;

use jaq_core::data::JustLut;
use jaq_core::load::lex::{StrPart, Tok, Token};
use jaq_core::load::{Arena, File, Lexer, Loader, span};
use jaq_core::{Compiler, Ctx, Filter, Vars};
use jaq_json::Val;
use serde::Deserialize;
use serde_json::value::RawValue;

const LEFT_OUT: &[&str] = &[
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
/// The library's own parses any JSON, and a text full of brackets would overflow the stack. The time
/// for a number grows with the square of its length: see [`DIGITS_MAX`].
const PRELUDE: &str = r#"def tonumber:
    if isnumber then . elif length <= 1000 and test("^-?[0-9][0-9.eE+-]*$") then fromjson
    else error("this is no number") end;"#;
const EXPRESSION_BYTES_MAX: usize = 2_000;
/// Opening brackets of an expression, and levels of a document.
const BRACKETS_MAX: usize = 64;
const DIGITS_MAX: usize = 1_000;
/// Stands in for `*`. It is the same for numbers, and an error for texts, which jq would repeat until the
/// memory is full.
const TIMES: &str = "* -1 * - ";

/// A compiled expression.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct JqExpression {
    pub(crate) text: String,
    filter: Filter<JustLut<Val>>,
}

/// The document that expressions get.
pub(crate) struct JqInput {
    document: Val,
    pub(crate) is_json: bool,
}

impl TryFrom<String> for JqExpression {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.len() > EXPRESSION_BYTES_MAX || text.matches(['(', '[', '{']).count() > BRACKETS_MAX {
            return Err(format!("an expression has at most {EXPRESSION_BYTES_MAX} bytes and {BRACKETS_MAX} brackets"));
        }
        let invalid = || format!("`{text}` is no expression of jq; a fixed text has two pairs of quotes: '\"orders\"'");
        let words = words(&Lexer::new(&text).lex().map_err(|_| invalid())?);
        if let Some(word) = words.iter().find(|word| LEFT_OUT.contains(word)) {
            return Err(format!("`{word}` is not in the part of jq that connectors have"));
        }
        let mut code = text.clone();
        words.iter().rev().filter(|word| **word == "*").for_each(|star| code.replace_range(span(&text, star), TIMES));
        let (code, arena) = (format!("{PRELUDE} {code}"), Arena::default());
        let loader = Loader::new(jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs()));
        let modules = loader.load(&arena, File { code: code.as_str(), path: () }).map_err(|_| invalid())?;
        let ours = matches::functions();
        let replaced = ours.each_ref().map(|(name, ..)| *name);
        let library = jaq_core::funs().chain(jaq_std::funs()).chain(jaq_json::funs());
        let functions = library.filter(|(name, ..)| !replaced.contains(name)).chain(ours);
        let filter = Compiler::default().with_funs(functions).compile(modules).map_err(|_| invalid())?;
        Ok(JqExpression { text, filter })
    }
}

impl JqExpression {
    /// Returns its one value; null if it has none.
    pub(crate) fn value(&self, input: &JqInput) -> Result<Val, String> {
        if !input.is_json && self.text.contains(".data") {
            return Err(format!("`{}`: the data are not JSON, or too deep", self.text));
        }
        let context = Ctx::<JustLut<Val>>::new(&self.filter.lut, Vars::new([]));
        let mut values = self.filter.id.run((context, input.document.clone()));
        let value = values.next().transpose().map_err(|failure| {
            format!(
                "`{}`: {}",
                self.text,
                failure.get_err().map_or_else(|_| "it has halted".to_owned(), |error| error.to_string())
            )
        })?;
        match values.next() {
            None => Ok(value.unwrap_or_default()),
            Some(_) => Err(format!("`{}` has several values", self.text)),
        }
    }

    /// Returns its value, which must be a text or a number.
    pub(crate) fn name(&self, input: &JqInput) -> Result<String, String> {
        match self.value(input)? {
            value @ (Val::TStr(_) | Val::Num(_)) => Ok(text(&value)),
            other => Err(format!("`{}` is {other}, and no text", self.text)),
        }
    }

    pub(crate) fn holds(&self, input: &JqInput) -> Result<bool, String> {
        match self.value(input)? {
            Val::Bool(holds) => Ok(holds),
            other => Err(format!("`{}` is {other}, and neither true nor false", self.text)),
        }
    }
}

impl JqInput {
    /// Returns a document with these fields, and `data`.
    pub(crate) fn new<'a>(fields: impl IntoIterator<Item = (&'a str, Val)>, data: Option<Val>) -> Self {
        let is_json = data.is_some();
        JqInput { document: object(fields.into_iter().chain([("data", data.unwrap_or_default())])), is_json }
    }
}

pub(crate) fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Val)>) -> Val {
    Val::obj(fields.into_iter().map(|(name, value)| (name.to_owned().into(), value)).collect())
}

/// Parses JSON. Numbers keep all their digits.
pub(crate) fn parse(json: &[u8]) -> Option<Val> {
    // The parser of jq takes more than JSON, and has no limits.
    let json = as_json(json)?.as_bytes();
    let (mut depth, mut digits, mut is_text, mut bytes) = (0, 0, false, json.iter());
    while let Some(byte) = bytes.next() {
        match (byte, is_text) {
            (b'"', _) => is_text = !is_text,
            (b'\\', _) => _ = bytes.next(),
            (b'[' | b'{', false) => depth += 1,
            (b']' | b'}', false) => depth -= 1,
            _ => {}
        }
        digits = if byte.is_ascii_digit() && !is_text { digits + 1 } else { 0 };
        if depth > BRACKETS_MAX || digits > DIGITS_MAX {
            return None;
        }
    }
    jaq_json::read::parse_single(json).ok()
}

/// Returns a field of a JSON object, if it is a text.
pub(crate) fn field(json: &[u8], name: &str) -> Option<String> {
    serde_json::from_str(serde_json::from_slice::<BTreeMap<String, &RawValue>>(json).ok()?.get(name)?.get()).ok()
}

/// Returns bytes as text if they are JSON.
pub(crate) fn as_json(bytes: &[u8]) -> Option<&str> {
    serde_json::from_slice::<&RawValue>(bytes).ok().map(|json| json.get())
}

/// Returns a text without its quotes, and other values as JSON.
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
        let input = JqInput::new([], parse(data.as_bytes()));
        JqExpression::try_from(expression.to_owned())?.value(&input).map(|value| value.to_string())
    }

    #[test]
    fn what_may_not_end_or_looks_outside_is_refused_but_fields_may_have_such_names() {
        for expression in ["def f: f; f", "[repeat(1)]", r#""\(env.HOME)""#, "$ENV", "halt", "input"] {
            assert!(JqExpression::try_from(expression.to_owned()).is_err(), "{expression}");
        }
        assert_eq!(value(".data.range", r#"{"range": 9007199254740993}"#).as_deref(), Ok("9007199254740993"));
    }

    #[test]
    fn only_numbers_are_multiplied() {
        assert_eq!(value("1 + .data[0]*.data[1] * -2 - 3", "[3, 5]").as_deref(), Ok("-32"));
        for data in [r#"["9", 9000000000000000000]"#, r#"[9000000000000000000, "9"]"#] {
            assert!(value(".data[0] * .data[1]", data).is_err());
        }
        assert!(value(".data | [length, gmtime?]", "-9223372036854775808").is_ok());
    }

    #[test]
    fn no_event_overflows_the_stack() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(value(".data", &deep).is_err());
        assert!(value(".data | tonumber", &format!("\"{deep}\"")).is_err());
        assert!(value(".data | tonumber", &format!("\"{}\"", "9".repeat(DIGITS_MAX + 1))).is_err());
        assert_eq!(value(".data | tonumber + 1", "\"41\"").as_deref(), Ok("42"));
    }
}
