//! Parses `COPY … TO STDOUT`, with options in parentheses or in the older syntax without them.

use sqlparser::tokenizer::Token;

use super::tokens::Tokens;
use super::{Command, query, read_only};
use crate::catalog::quote_identifier;
use crate::engine::{self, Error, Statement};
use crate::protocol::copy::{CopyFormat, Lines, Quoting};

/// The options as they were written.
#[derive(Default)]
struct Options {
    format: Option<String>,
    delimiter: Option<String>,
    null: Option<String>,
    header: Option<String>,
    quote: Option<String>,
    escape: Option<String>,
    force_quote: Option<String>,
    encoding: Option<String>,
}

/// Parses the tokens after `COPY`.
pub(super) fn parse(tokens: &mut Tokens<'_>) -> Result<Command, Error> {
    let query = if tokens.accept("(") {
        let query = query(&mut tokens.take_until(&[Token::RParen]))?;
        tokens.expect(")")?;
        query
    } else {
        table_query(tokens)?
    };
    if tokens.accept("from") {
        return Err(read_only("COPY FROM"));
    }
    tokens.expect("to")?;
    if !tokens.accept("stdout") {
        let hint = "Use COPY ... TO STDOUT, or psql's \\copy.";
        return Err(read_only("COPY to a file or program").with_hint(hint));
    }

    tokens.accept("with");
    let mut options = Options::default();
    if tokens.starts_with("(") {
        tokens.optional_list(|tokens| options.read(tokens))?;
    } else {
        while !tokens.is_empty() {
            options.read_old_syntax(tokens)?;
        }
    }
    Ok(Command::Copy {
        query,
        format: options.validate()?,
    })
}

/// Turns `table (columns)` into a query.
fn table_query(tokens: &mut Tokens<'_>) -> Result<Box<Statement>, Error> {
    let quoted = |tokens: &mut Tokens<'_>| tokens.identifier().map(|name| quote_identifier(&name));
    let mut table = vec![quoted(tokens)?];
    while tokens.accept(".") {
        table.push(quoted(tokens)?);
    }
    let columns = tokens.optional_list(quoted)?;
    let columns = if columns.is_empty() {
        "*".to_owned()
    } else {
        columns.join(", ")
    };
    engine::parse_one(&format!("SELECT {columns} FROM {}", table.join("."))).map(Box::new)
}

impl Options {
    fn read(&mut self, tokens: &mut Tokens<'_>) -> Result<(), Error> {
        let name = tokens.identifier()?;
        let value = if tokens.accept("*") {
            "*".to_owned()
        } else {
            let value = tokens.literal().or_else(|| tokens.next_keyword());
            value.unwrap_or_else(|| "true".to_owned())
        };
        self.set(&name, value)
    }

    fn read_old_syntax(&mut self, tokens: &mut Tokens<'_>) -> Result<(), Error> {
        if tokens.accept("force quote *") {
            return self.set("force_quote", "*".to_owned());
        }
        let name = tokens.identifier()?;
        match name.as_str() {
            "csv" | "binary" => self.set("format", name),
            "header" => self.set("header", "true".to_owned()),
            _ => {
                tokens.accept("as");
                let value = tokens.literal().ok_or_else(|| tokens.unexpected())?;
                self.set(&name, value)
            }
        }
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), Error> {
        let option = match name {
            "format" => &mut self.format,
            "delimiter" => &mut self.delimiter,
            "null" => &mut self.null,
            "header" => &mut self.header,
            "quote" => &mut self.quote,
            "escape" => &mut self.escape,
            "encoding" => &mut self.encoding,
            "force_quote" if value == "*" => &mut self.force_quote,
            "force_quote" => return Err(Error::unsupported("FORCE_QUOTE with a list of columns")),
            _ => {
                return Err(Error::new(
                    "42601",
                    format!("option \"{name}\" not recognized"),
                ));
            }
        };
        match option.replace(value) {
            None => Ok(()),
            Some(_) => Err(Error::new("42601", "conflicting or redundant options")),
        }
    }

    fn validate(self) -> Result<CopyFormat, Error> {
        let invalid = |message: &str| Err(Error::new("22023", message));
        let encoding = self
            .encoding
            .as_deref()
            .unwrap_or("utf8")
            .to_ascii_lowercase();
        if !["utf8", "utf-8"].contains(&encoding.as_str()) {
            return Err(Error::unsupported("an encoding other than UTF8"));
        }
        let header = match self
            .header
            .as_deref()
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            None | Some("false" | "off" | "0") => false,
            Some("true" | "on" | "1") => true,
            Some(_) => return invalid("header requires a Boolean value"),
        };

        // Each format accepts only its own options.
        let has_csv_options =
            self.quote.is_some() || self.escape.is_some() || self.force_quote.is_some();
        let has_line_options = header || self.delimiter.is_some() || self.null.is_some();
        let quoting = match self.format.as_deref().unwrap_or("text") {
            "csv" => {
                let quote = character(self.quote, b'"')?;
                Some(Quoting {
                    quote,
                    escape: character(self.escape, quote)?,
                    force: self.force_quote.is_some(),
                })
            }
            "text" if !has_csv_options => None,
            "binary" if !has_csv_options && !has_line_options => return Ok(CopyFormat::Binary),
            "text" | "binary" => return invalid("an option of COPY does not apply to this format"),
            _ => return invalid("the format of COPY must be text, csv or binary"),
        };

        // Reject characters with which the output could not be read back.
        let delimiter = character(self.delimiter, if quoting.is_some() { b',' } else { b'\t' })?;
        let null = self
            .null
            .unwrap_or_else(|| if quoting.is_some() { "" } else { "\\N" }.to_owned());
        let is_reserved = |byte: u8| {
            [b'\r', b'\n'].contains(&byte) || quoting.is_some_and(|csv| csv.quote == byte)
        };
        let is_escape = matches!(delimiter, b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9');
        if is_reserved(delimiter) || (quoting.is_none() && is_escape) {
            return invalid("COPY cannot use this delimiter");
        }
        if null
            .bytes()
            .any(|byte| byte == delimiter || is_reserved(byte))
        {
            return invalid(
                "the NULL string of COPY cannot contain the delimiter, the quote or a line break",
            );
        }
        Ok(CopyFormat::Lines(Lines {
            delimiter,
            null,
            header,
            quoting,
        }))
    }
}

fn character(value: Option<String>, default: u8) -> Result<u8, Error> {
    match value.as_deref().map(str::as_bytes) {
        None => Ok(default),
        Some([byte]) => Ok(*byte),
        Some(_) => Err(Error::unsupported(
            "a delimiter, quote or escape that is not one byte",
        )),
    }
}
