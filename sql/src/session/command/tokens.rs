//! Splits a text into statements, and reads their tokens. The tokenizer is the one that the engine
//! uses, so both agree on where strings and comments end.

use std::ops::Range;

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Location, Token, Tokenizer};

use crate::engine::Error;

/// A token other than white space, and its bytes in the text.
pub(super) struct Spanned {
    token: Token,
    bytes: Range<usize>,
}

pub(super) fn tokenize(text: &str) -> Result<Vec<Spanned>, Error> {
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, text)
        .tokenize_with_location()
        .map_err(|error| Error::new("42601", format!("syntax error: {error}")))?;

    // The tokenizer counts lines and characters. Convert those into offsets in one pass.
    let mut characters = text.chars();
    let mut location = Location::new(1, 1);
    let mut offset_of = |wanted: Location| {
        while location < wanted {
            location = match characters.next() {
                Some('\n') => Location::new(location.line + 1, 1),
                Some(_) => Location::new(location.line, location.column + 1),
                None => break,
            };
        }
        text.len() - characters.as_str().len()
    };
    let significant = tokens
        .into_iter()
        .filter(|token| !matches!(token.token, Token::Whitespace(_)));
    let spanned = significant.map(|token| Spanned {
        bytes: offset_of(token.span.start)..offset_of(token.span.end),
        token: token.token,
    });
    Ok(spanned.collect())
}

/// Returns the statements that are not empty.
pub(super) fn statements<'a>(
    text: &'a str,
    tokens: &'a [Spanned],
) -> impl Iterator<Item = Tokens<'a>> {
    let statements = tokens.split(|spanned| spanned.token == Token::SemiColon);
    statements
        .filter(|rest| !rest.is_empty())
        .map(move |rest| Tokens { text, rest })
}

/// The tokens of a statement that have not been read yet.
#[derive(Clone, Copy)]
pub(super) struct Tokens<'a> {
    text: &'a str,
    rest: &'a [Spanned],
}

impl<'a> Tokens<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns true if these keywords or symbols are next. They are separated by spaces.
    pub(super) fn starts_with(&self, words: &str) -> bool {
        let mut rest = self.rest.iter();
        let matches = |word: &str| {
            rest.next()
                .is_some_and(|next| self.source(next).eq_ignore_ascii_case(word))
        };
        words.split(' ').all(matches)
    }

    /// Like [`Tokens::starts_with`], and consumes the tokens if they match.
    pub(super) fn accept(&mut self, words: &str) -> bool {
        let matches = self.starts_with(words);
        if matches {
            self.rest = &self.rest[words.split(' ').count()..];
        }
        matches
    }

    pub(super) fn expect(&mut self, words: &str) -> Result<(), Error> {
        if self.accept(words) {
            Ok(())
        } else {
            Err(self.unexpected())
        }
    }

    pub(super) fn expect_end(&self) -> Result<(), Error> {
        if self.is_empty() {
            Ok(())
        } else {
            Err(self.unexpected())
        }
    }

    /// Returns a syntax error for the next token.
    pub(super) fn unexpected(&self) -> Error {
        let message = match self.rest.first() {
            Some(next) => format!("syntax error at or near \"{:.100}\"", self.source(next)),
            None => "syntax error at end of input".to_owned(),
        };
        Error::new("42601", message)
    }

    /// Consumes an unquoted word, and returns it in lower case.
    pub(super) fn next_keyword(&mut self) -> Option<String> {
        self.next_if(|token| match token {
            Token::Word(word) if word.quote_style.is_none() => {
                Some(word.value.to_ascii_lowercase())
            }
            _ => None,
        })
    }

    pub(super) fn identifier(&mut self) -> Result<String, Error> {
        let name = self.next_keyword().or_else(|| {
            self.next_if(|token| match token {
                Token::Word(word) if !word.value.is_empty() => Some(word.value.clone()),
                _ => None,
            })
        });
        name.ok_or_else(|| self.unexpected())
    }

    /// Consumes a string constant.
    pub(super) fn string(&mut self) -> Option<String> {
        self.next_if(|token| match token {
            Token::SingleQuotedString(text)
            | Token::EscapedStringLiteral(text)
            | Token::UnicodeStringLiteral(text) => Some(text.clone()),
            Token::DollarQuotedString(text) => Some(text.value.clone()),
            _ => None,
        })
    }

    /// Consumes a string, or a number with its sign.
    pub(super) fn literal(&mut self) -> Option<String> {
        if let Some(text) = self.string() {
            return Some(text);
        }
        let mut tokens = *self;
        let sign = ["-", "+"].into_iter().find(|sign| tokens.accept(sign));
        let value = tokens.next_if(|token| match token {
            Token::Number(number, _) => Some(format!("{}{number}", sign.unwrap_or_default())),
            _ => None,
        })?;
        *self = tokens;
        Some(value)
    }

    /// Reads a list in parentheses, if there is one.
    pub(super) fn optional_list<T>(
        &mut self,
        mut item: impl FnMut(&mut Tokens<'a>) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        if self.accept("(") {
            while items.is_empty() || self.accept(",") {
                items.push(item(self)?);
            }
            self.expect(")")?;
        }
        Ok(items)
    }

    /// Consumes one item of a list.
    pub(super) fn take_item(&mut self) -> Tokens<'a> {
        self.take_until(&[Token::Comma, Token::RParen])
    }

    /// Consumes the tokens before the first of `ends` that is not in parentheses.
    pub(super) fn take_until(&mut self, ends: &[Token]) -> Tokens<'a> {
        let mut depth = 0usize;
        let end = self.rest.iter().position(|next| {
            let is_end = depth == 0 && ends.contains(&next.token);
            match next.token {
                Token::LParen => depth += 1,
                Token::RParen => depth = depth.saturating_sub(1),
                _ => {}
            }
            is_end
        });
        let (taken, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        Tokens {
            text: self.text,
            rest: taken,
        }
    }

    /// Consumes all tokens, and returns their text.
    pub(super) fn take_text(&mut self) -> &'a str {
        let rest = std::mem::take(&mut self.rest);
        match rest.first().zip(rest.last()) {
            Some((first, last)) => &self.text[first.bytes.start..last.bytes.end],
            None => "",
        }
    }

    fn next_if<T>(&mut self, convert: impl FnOnce(&Token) -> Option<T>) -> Option<T> {
        let (next, rest) = self.rest.split_first()?;
        let value = convert(&next.token)?;
        self.rest = rest;
        Some(value)
    }

    fn source(&self, spanned: &Spanned) -> &'a str {
        &self.text[spanned.bytes.clone()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bare_semicolon_ends_a_statement() {
        let text =
            "select 'ä;', \"b;\" -- c;\r\n, $x$;$x$ /* ; /* ; */ */ , E'\\';';;\n show é ; -- end";
        let tokens = tokenize(text).expect("valid tokens");
        let texts: Vec<_> = statements(text, &tokens)
            .map(|mut tokens| tokens.take_text())
            .collect();
        assert_eq!(
            texts,
            [
                "select 'ä;', \"b;\" -- c;\r\n, $x$;$x$ /* ; /* ; */ */ , E'\\';'",
                "show é"
            ]
        );
    }
}
