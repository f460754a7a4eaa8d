//! Rejects text that the tokenizer reads differently from PostgreSQL.
//!
//! Most differences are about where a token ends. The tokenizer reads `0b101` as the number 0 and the
//! alias `b101`, so the parser never sees that something is wrong.

use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use crate::engine::error::{Error, Result, code, excerpt};

const OPERATOR_CHARACTERS: &str = "+-*/<>=~!@#%^&|`?";
/// An operator with one of these characters includes a sign that follows it directly.
const SIGN_TAKERS: &str = "~!@#%^&|`?";

/// A token, and its spelling in the statement.
struct Lexeme<'a> {
    token: &'a Token,
    text: &'a str,
}

impl Lexeme<'_> {
    fn is_operator(&self) -> bool {
        let is_comment = matches!(self.token, Token::Whitespace(_));
        !is_comment
            && self
                .text
                .chars()
                .all(|character| OPERATOR_CHARACTERS.contains(character))
    }
}

/// Checks all tokens of a statement, including its white space.
pub(super) fn check(sql: &str, tokens: &[TokenWithSpan]) -> Result<()> {
    let lexemes = lexemes(sql, tokens);
    for lexeme in &lexemes {
        check_spelling(lexeme)?;
    }
    for pair in lexemes.windows(2) {
        check_number_end(&pair[0], &pair[1])?;
        check_operator_end(&pair[0], &pair[1])?;
    }
    if lexemes.windows(3).any(is_unicode_identifier) {
        return Err(Error::unsupported("an identifier with Unicode escapes"));
    }
    Ok(())
}

/// Cuts a statement at the end of each token. The tokenizer counts lines and characters, not bytes.
fn lexemes<'a>(sql: &'a str, tokens: &'a [TokenWithSpan]) -> Vec<Lexeme<'a>> {
    let mut characters = sql.chars();
    let mut location = Location::new(1, 1);
    let mut lexemes = Vec::with_capacity(tokens.len());
    for TokenWithSpan { token, span } in tokens {
        let rest = characters.as_str();
        while location < span.end {
            location = match characters.next() {
                Some('\n') => Location::new(location.line + 1, 1),
                Some(_) => Location::new(location.line, location.column + 1),
                None => break,
            };
        }
        let text = &rest[..rest.len() - characters.as_str().len()];
        lexemes.push(Lexeme { token, text });
    }
    lexemes
}

fn check_spelling(lexeme: &Lexeme<'_>) -> Result<()> {
    let text = lexeme.text;
    let is_valid = match lexeme.token {
        Token::DoubleEq => return Err(undefined_operator(text)),
        Token::Word(word) => !word.value.is_empty(),
        // To PostgreSQL, a space outside of ASCII is a letter.
        Token::Whitespace(_) => text.starts_with([' ', '\t', '\n', '\r', '\x0c', '-', '/']),
        // `$1$` starts with a parameter.
        Token::DollarQuotedString(_) => {
            !text[1..].starts_with(|first: char| first.is_ascii_digit())
        }
        // The tokenizer reads the digits of an escape as a number, which may have a sign.
        Token::EscapedStringLiteral(_) => !text
            .replace(r"\\", "")
            .to_ascii_lowercase()
            .contains(r"\u+"),
        _ => true,
    };
    if is_valid {
        return Ok(());
    }
    Err(syntax_error("syntax error", text))
}

/// Rejects `123abc`, `1e`, `0b101` and `1_000`.
fn check_number_end(number: &Lexeme<'_>, next: &Lexeme<'_>) -> Result<()> {
    let is_letter = |character: char| character.is_alphabetic() || character == '_';
    if matches!(number.token, Token::Number(_, _)) && next.text.starts_with(is_letter) {
        let text = [number.text, next.text].concat();
        return Err(syntax_error("trailing junk after numeric literal", &text));
    }
    Ok(())
}

/// Rejects two operators that are one in PostgreSQL, as in `2^-1`.
fn check_operator_end(first: &Lexeme<'_>, second: &Lexeme<'_>) -> Result<()> {
    if !first.is_operator() || !second.is_operator() {
        return Ok(());
    }
    let takes_sign = first
        .text
        .contains(|character| SIGN_TAKERS.contains(character));
    let is_sign = second
        .text
        .chars()
        .all(|character| matches!(character, '+' | '-'));
    if is_sign && !takes_sign {
        return Ok(());
    }
    let symbol = [first.text, second.text].concat();
    Err(undefined_operator(&symbol).with_hint("Put a space between two operators."))
}

/// True for `U&"name"`, which the tokenizer reads as an operation on two columns.
fn is_unicode_identifier(lexemes: &[Lexeme<'_>]) -> bool {
    matches!(lexemes[0].text, "U" | "u")
        && lexemes[1].text == "&"
        && lexemes[2].text.starts_with('"')
}

fn syntax_error(problem: &str, near: &str) -> Error {
    Error::new(
        code::SYNTAX_ERROR,
        format!("{problem} at or near \"{}\"", excerpt(near)),
    )
}

fn undefined_operator(symbol: &str) -> Error {
    Error::new(
        code::UNDEFINED_FUNCTION,
        format!("operator {} does not exist", excerpt(symbol)),
    )
}
