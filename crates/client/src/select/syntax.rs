//! Parses conditions and orders, for the command line, the HTTP API and the console.
//!
//! Values stay strings. The node parses them, because it knows the types of the columns.

use std::str::FromStr;

use super::{Condition, Operator, Order, Value};

/// The comparisons with one value. A symbol comes before any other that is a prefix of it.
const SYMBOLS: [(&str, Operator); 8] = [
    ("!=", Operator::NotEqual),
    ("<>", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("^=", Operator::Prefix),
    ("=", Operator::Equal),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

/// The reason why a string is not a condition, an order or a page token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSyntax {
    /// The column or the operator is missing.
    #[error(
        "expected a condition such as status=Delayed, delay>=30, gate^=B, status in (Delayed, Cancelled) \
         or gate is null"
    )]
    Condition,
    /// A value is missing.
    #[error(
        "a value is missing; write \"\" for the empty string, or `is null` for a missing value"
    )]
    MissingValue,
    /// A value without quotes looks like more than a value.
    #[error(
        "put this value in quotes, or give each condition separately: a value without quotes cannot be \
         null, start with an operator, or contain `and` or `or` followed by a comparison"
    )]
    AmbiguousValue,
    /// A quote is not closed, or is followed by more text.
    #[error("a value that starts with a quote must end with it; write a quote inside it twice")]
    Quote,
    /// The name of a column is missing or invalid.
    #[error("expected the name of a column, with a leading - for descending order")]
    Order,
    /// The token was not returned by a node.
    #[error("expected the token that the previous page returned")]
    PageToken,
}

impl FromStr for Condition {
    type Err = InvalidSyntax;

    fn from_str(text: &str) -> Result<Self, InvalidSyntax> {
        let (column, rest) = split_word(text.trim());
        if column.is_empty() {
            return Err(InvalidSyntax::Condition);
        }
        let (operator, values) = comparison(rest.trim_start())?;
        Ok(Condition {
            column: column.to_owned(),
            operator,
            values,
        })
    }
}

impl FromStr for Order {
    type Err = InvalidSyntax;

    fn from_str(text: &str) -> Result<Self, InvalidSyntax> {
        let text = text.trim();
        let name = text.strip_prefix('-').unwrap_or(text);
        match split_word(name) {
            (column, "") if !column.is_empty() => Ok(Order {
                column: column.to_owned(),
                descending: text.starts_with('-'),
            }),
            _ => Err(InvalidSyntax::Order),
        }
    }
}

/// Parses the part of a condition that follows the column.
fn comparison(text: &str) -> Result<(Operator, Vec<Value>), InvalidSyntax> {
    for (symbol, operator) in SYMBOLS {
        if let Some(rest) = text.strip_prefix(symbol) {
            let (value, _) = value(rest, None)?;
            return Ok((operator, vec![value]));
        }
    }

    let (keyword, rest) = split_word(text);
    if keyword.eq_ignore_ascii_case("in") {
        return Ok((Operator::In, list(rest.trim())?));
    }
    let lowercase = text.to_ascii_lowercase();
    match lowercase.split_whitespace().collect::<Vec<_>>()[..] {
        ["is", "null"] => Ok((Operator::IsNull, Vec::new())),
        ["is", "not", "null"] => Ok((Operator::IsNotNull, Vec::new())),
        _ => Err(InvalidSyntax::Condition),
    }
}

/// Parses `(a, b, …)`.
fn list(text: &str) -> Result<Vec<Value>, InvalidSyntax> {
    let inner = text
        .strip_prefix('(')
        .and_then(|text| text.strip_suffix(')'));
    let mut rest = Some(inner.ok_or(InvalidSyntax::Condition)?);
    let mut values = Vec::new();
    while let Some(text) = rest {
        let (value, following) = value(text, Some(','))?;
        values.push(value);
        rest = following;
    }
    Ok(values)
}

/// Parses a value that ends at `separator` or at the end. Also returns the text after the separator.
fn value(text: &str, separator: Option<char>) -> Result<(Value, Option<&str>), InvalidSyntax> {
    let text = text.trim_start();
    if let Some(quote @ ('"' | '\'')) = text.chars().next() {
        let (value, rest) = quoted(&text[1..], quote)?;
        let rest = rest.trim_start();
        let following = separator.and_then(|separator| rest.strip_prefix(separator));
        if following.is_none() && !rest.is_empty() {
            return Err(InvalidSyntax::Quote);
        }
        return Ok((Value::Literal(value), following));
    }

    let (value, following) = match separator.and_then(|separator| text.split_once(separator)) {
        Some((value, following)) => (value.trim_end(), Some(following)),
        None => (text.trim_end(), None),
    };
    if value.is_empty() {
        return Err(InvalidSyntax::MissingValue);
    }
    if is_ambiguous(value) {
        return Err(InvalidSyntax::AmbiguousValue);
    }
    Ok((Value::Literal(value.to_owned()), following))
}

/// Reads up to the closing quote. Returns the value and the text after it.
fn quoted(mut text: &str, quote: char) -> Result<(String, &str), InvalidSyntax> {
    let mut value = String::new();
    loop {
        let (part, rest) = text.split_once(quote).ok_or(InvalidSyntax::Quote)?;
        value.push_str(part);
        match rest.strip_prefix(quote) {
            Some(rest) => {
                value.push(quote);
                text = rest;
            }
            None => return Ok((value, rest)),
        }
    }
}

/// Returns true for what is probably a mistake: `a==1`, `a=null` or `a=1 and b=2`. As a value of a
/// text column, each of them would silently match nothing.
fn is_ambiguous(value: &str) -> bool {
    const OPERATOR_CHARACTERS: [char; 3] = ['=', '<', '>'];
    let lowercase = value.to_ascii_lowercase();
    let continues_after = |conjunction: &str| match lowercase.split_once(conjunction) {
        Some((_, rest)) => {
            rest.contains(OPERATOR_CHARACTERS) || rest.contains(" is ") || rest.contains(" in (")
        }
        None => false,
    };
    lowercase == "null"
        || value.starts_with(OPERATOR_CHARACTERS)
        || continues_after(" and ")
        || continues_after(" or ")
}

/// Splits a text after its leading letters, digits and underscores.
fn split_word(text: &str) -> (&str, &str) {
    let is_separator = |character: char| !character.is_ascii_alphanumeric() && character != '_';
    text.split_at(text.find(is_separator).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_parsed() {
        let cases: [(&str, Operator, &[&str]); 13] = [
            ("a=Delayed", Operator::Equal, &["Delayed"]),
            (" a = New York, NY ", Operator::Equal, &["New York, NY"]),
            (
                "a=Trinidad and Tobago",
                Operator::Equal,
                &["Trinidad and Tobago"],
            ),
            ("a=''", Operator::Equal, &[""]),
            ("a!='null'", Operator::NotEqual, &["null"]),
            ("a<>O'Hare", Operator::NotEqual, &["O'Hare"]),
            ("a<=-5", Operator::LessOrEqual, &["-5"]),
            ("a>2024-01-01", Operator::Greater, &["2024-01-01"]),
            (r#"a^=" ""b""#, Operator::Prefix, &[" \"b"]),
            ("a in (x, 'y, z' ,ü)", Operator::In, &["x", "y, z", "ü"]),
            ("a IN('x')", Operator::In, &["x"]),
            ("a is null", Operator::IsNull, &[]),
            ("a IS  NOT NULL", Operator::IsNotNull, &[]),
        ];
        for (text, operator, values) in cases {
            let literal = |value: &&str| Value::Literal((*value).to_owned());
            let expected = Condition {
                column: "a".to_owned(),
                operator,
                values: values.iter().map(literal).collect(),
            };
            assert_eq!(text.parse(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_mistake_is_not_taken_for_a_value() {
        for (text, error) in [
            ("", InvalidSyntax::Condition),
            ("=1", InvalidSyntax::Condition),
            ("a", InvalidSyntax::Condition),
            ("a like b", InvalidSyntax::Condition),
            ("a in x,y", InvalidSyntax::Condition),
            ("a=", InvalidSyntax::MissingValue),
            ("a in (x,)", InvalidSyntax::MissingValue),
            ("a==1", InvalidSyntax::AmbiguousValue),
            ("a=>1", InvalidSyntax::AmbiguousValue),
            ("a=NULL", InvalidSyntax::AmbiguousValue),
            ("a=x AND b>2", InvalidSyntax::AmbiguousValue),
            ("a=x or b is null", InvalidSyntax::AmbiguousValue),
            ("a='x", InvalidSyntax::Quote),
            ("a='x' and b='y'", InvalidSyntax::Quote),
        ] {
            assert_eq!(text.parse::<Condition>(), Err(error), "{text}");
        }
    }

    #[test]
    fn a_leading_minus_reverses_an_order() {
        let parse = |text: &str| {
            let order: Order = text.parse().ok()?;
            Some((order.column, order.descending))
        };
        assert_eq!(parse("delay"), Some(("delay".to_owned(), false)));
        assert_eq!(parse("-delay"), Some(("delay".to_owned(), true)));
        for text in ["", "-", "--delay", "delay desc"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
