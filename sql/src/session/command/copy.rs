//! Parses `COPY … TO STDOUT`, with options in parentheses or in the older syntax without them.

use sqlparser::tokenizer::Token;

use super::tokens::Tokens;
use super::{Command, query, read_only};
use crate::engine::catalog::quote_identifier;
use crate::engine::{self, Error, Statement};
use crate::protocol::copy::{CopyFormat, Lines, Quoting};

/// The options that were given. `None` stands for the default.
#[derive(Default)]
struct Options {
    format: Option<String>,
    delimiter: Option<String>,
    null: Option<String>,
    header: Option<bool>,
    quote: Option<String>,
    escape: Option<String>,
    force_quote: Option<bool>,
    encoding: Option<String>,
    /// Has no effect on `COPY TO`.
    freeze: Option<bool>,
}

/// What follows the name of an option.
enum Argument {
    Absent,
    Star,
    Integer(i32),
    /// A string, or a word with or without double quotes.
    Text(String),
}

/// Parses the tokens after `COPY`.
pub(super) fn parse(tokens: &mut Tokens<'_>) -> Result<Command, Error> {
    let mut options = Options::default();
    if tokens.accept("binary") {
        options.format = Some("binary".to_owned());
    }
    let is_query = options.format.is_none() && tokens.accept("(");
    let query = if is_query {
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

    if !is_query && (tokens.accept("using delimiters") || tokens.accept("delimiters")) {
        options.delimiter = Some(tokens.string().ok_or_else(|| tokens.unexpected())?);
    }
    options.read_all(tokens)?;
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

impl Argument {
    fn read(tokens: &mut Tokens<'_>) -> Result<Self, Error> {
        if tokens.starts_with(",") || tokens.starts_with(")") {
            return Ok(Argument::Absent);
        }
        if tokens.starts_with("(") {
            return Err(Error::unsupported(
                "an option of COPY with a list of columns",
            ));
        }
        if tokens.accept("*") {
            return Ok(Argument::Star);
        }
        if let Some(text) = tokens.string() {
            return Ok(Argument::Text(text));
        }
        match tokens.literal().map(|number| number.parse()) {
            Some(Ok(number)) => Ok(Argument::Integer(number)),
            Some(Err(_)) => Err(Error::unsupported("this number as an option of COPY")),
            None => tokens.identifier().map(Argument::Text),
        }
    }

    fn text(self, option: &str) -> Result<String, Error> {
        match self {
            Argument::Absent => Err(Error::new(
                "42601",
                format!("{option} requires a parameter"),
            )),
            Argument::Star => Ok("*".to_owned()),
            Argument::Integer(number) => Ok(number.to_string()),
            Argument::Text(text) => Ok(text),
        }
    }

    fn boolean(mut self, option: &str) -> Result<bool, Error> {
        if let Argument::Text(text) = &mut self {
            text.make_ascii_lowercase();
        }
        match self {
            Argument::Absent | Argument::Integer(1) => Ok(true),
            Argument::Integer(0) => Ok(false),
            Argument::Text(text) if text == "true" || text == "on" => Ok(true),
            Argument::Text(text) if text == "false" || text == "off" => Ok(false),
            _ => Err(Error::new(
                "42601",
                format!("{option} requires a Boolean value"),
            )),
        }
    }
}

impl Options {
    /// Reads the options at the end of the statement.
    fn read_all(&mut self, tokens: &mut Tokens<'_>) -> Result<(), Error> {
        tokens.accept("with");
        if tokens.starts_with("(") {
            tokens
                .optional_list(|tokens| self.set(&tokens.identifier()?, Argument::read(tokens)?))?;
            return Ok(());
        }
        while !tokens.is_empty() {
            self.read_old_syntax(tokens)?;
        }
        Ok(())
    }

    fn read_old_syntax(&mut self, tokens: &mut Tokens<'_>) -> Result<(), Error> {
        if tokens.accept("force quote *") {
            return self.set("force_quote", Argument::Star);
        }
        if tokens.starts_with("force quote") {
            return Err(Error::unsupported(
                "an option of COPY with a list of columns",
            ));
        }
        let unexpected = tokens.unexpected();
        let name = tokens.next_keyword().unwrap_or_default();
        match name.as_str() {
            "csv" | "binary" => self.set("format", Argument::Text(name)),
            "header" | "freeze" => self.set(&name, Argument::Absent),
            "delimiter" | "null" | "quote" | "escape" | "encoding" => {
                tokens.accept("as");
                let text = tokens.string().ok_or_else(|| tokens.unexpected())?;
                self.set(&name, Argument::Text(text))
            }
            _ => Err(unexpected),
        }
    }

    fn set(&mut self, name: &str, argument: Argument) -> Result<(), Error> {
        match name {
            "format" => set_once(&mut self.format, argument.text(name)?),
            "delimiter" => set_once(&mut self.delimiter, argument.text(name)?),
            "null" => set_once(&mut self.null, argument.text(name)?),
            "quote" => set_once(&mut self.quote, argument.text(name)?),
            "escape" => set_once(&mut self.escape, argument.text(name)?),
            "encoding" => set_once(&mut self.encoding, argument.text(name)?),
            "header" => set_once(&mut self.header, argument.boolean(name)?),
            "freeze" => set_once(&mut self.freeze, argument.boolean(name)?),
            "force_quote" if matches!(argument, Argument::Star) => {
                set_once(&mut self.force_quote, true)
            }
            "force_quote" => Err(invalid("the argument of FORCE_QUOTE must be *")),
            _ => Err(Error::new(
                "42601",
                format!("option \"{name}\" not recognized"),
            )),
        }
    }

    /// Returns the format. Each format accepts only its own options.
    fn validate(self) -> Result<CopyFormat, Error> {
        if !self.encoding.as_deref().is_none_or(is_utf8) {
            return Err(Error::unsupported("an encoding other than UTF8"));
        }
        let has_csv_options =
            self.quote.is_some() || self.escape.is_some() || self.force_quote.is_some();
        let has_line_options =
            self.header == Some(true) || self.delimiter.is_some() || self.null.is_some();
        let lines = match self.format.as_deref().unwrap_or("text") {
            "csv" => self.into_csv()?,
            "text" if !has_csv_options => self.into_text()?,
            "binary" if !has_csv_options && !has_line_options => return Ok(CopyFormat::Binary),
            "text" | "binary" => {
                return Err(invalid("an option of COPY does not apply to this format"));
            }
            _ => return Err(invalid("the format of COPY must be text, csv or binary")),
        };
        check_readable(&lines)?;
        Ok(CopyFormat::Lines(lines))
    }

    fn into_text(self) -> Result<Lines, Error> {
        Ok(Lines {
            delimiter: character(self.delimiter, b'\t')?,
            null: self.null.unwrap_or_else(|| "\\N".to_owned()),
            header: self.header == Some(true),
            quoting: None,
        })
    }

    fn into_csv(self) -> Result<Lines, Error> {
        let quote = character(self.quote, b'"')?;
        let quoting = Quoting {
            quote,
            escape: character(self.escape, quote)?,
            force: self.force_quote.is_some(),
        };
        Ok(Lines {
            delimiter: character(self.delimiter, b',')?,
            null: self.null.unwrap_or_default(),
            header: self.header == Some(true),
            quoting: Some(quoting),
        })
    }
}

fn set_once<T>(option: &mut Option<T>, value: T) -> Result<(), Error> {
    match option.replace(value) {
        None => Ok(()),
        Some(_) => Err(Error::new("42601", "conflicting or redundant options")),
    }
}

/// In the name of an encoding, PostgreSQL ignores case and punctuation.
fn is_utf8(encoding: &str) -> bool {
    let name: String = encoding
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .collect();
    name.eq_ignore_ascii_case("utf8") || name.eq_ignore_ascii_case("unicode")
}

/// Rejects characters with which the output could not be read back.
fn check_readable(lines: &Lines) -> Result<(), Error> {
    let quote = lines.quoting.map(|csv| csv.quote);
    let is_reserved = |byte: u8| byte == b'\r' || byte == b'\n' || quote == Some(byte);
    let is_escape = matches!(lines.delimiter, b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9');
    if is_reserved(lines.delimiter) || (quote.is_none() && is_escape) {
        return Err(invalid("COPY cannot use this delimiter"));
    }
    if lines
        .null
        .bytes()
        .any(|byte| byte == lines.delimiter || is_reserved(byte))
    {
        return Err(invalid(
            "the NULL string of COPY cannot contain the delimiter, the quote or a line break",
        ));
    }
    Ok(())
}

fn invalid(message: &str) -> Error {
    Error::new("22023", message)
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
