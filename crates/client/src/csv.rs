//! Writes CSV as PostgreSQL's `COPY` does, for the command line, the HTTP API and the console.
//!
//! Quoting follows RFC 4180, and a line ends with a line feed. NULL is an empty field, and the empty
//! string is `""`. Values are never changed.
//!
//! ```
//! let mut text = String::new();
//! annals_client::csv::write_row(&mut text, [Some("a,b"), Some(""), None, Some("c")]);
//! assert_eq!(text, "\"a,b\",\"\",,c\n");
//! ```

use std::borrow::Cow;

use chrono::{DateTime, SecondsFormat, Utc};

use crate::Recorded;
use crate::select::{Column, Row};

/// The columns of [`event`].
pub const EVENT_HEADER: [&str; 13] = [
    "position",
    "stream",
    "revision",
    "type",
    "id",
    "created",
    "data",
    "metadata",
    "data_hex",
    "metadata_hex",
    "created_by",
    "link_stream",
    "link_created_by",
];

/// The space that is reserved after a large field for the rest of its line.
const LINE_REST_BYTES: usize = 4 * 1024;

/// Appends one line. `None` is NULL.
pub fn write_row<T: AsRef<str>>(out: &mut String, fields: impl IntoIterator<Item = Option<T>>) {
    for (index, field) in fields.into_iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        if let Some(text) = field {
            write_field(out, text.as_ref());
        }
    }
    out.push('\n');
}

fn write_field(out: &mut String, text: &str) {
    // If a large field filled the buffer exactly, the comma after it would double and copy the buffer.
    if text.len() > LINE_REST_BYTES {
        out.reserve(text.len() + LINE_REST_BYTES);
    }

    // PostgreSQL reads a line with only `\.` as the end of the data.
    let is_special = text.is_empty() || text == r"\.";
    // A search for one character is many times faster than a search for any of several.
    let needs_quotes = is_special
        || [',', '"', '\r', '\n']
            .iter()
            .any(|mark| text.contains(*mark));
    if !needs_quotes {
        out.push_str(text);
        return;
    }
    out.push('"');
    for part in text.split_inclusive('"') {
        out.push_str(part);
        if part.ends_with('"') {
            out.push('"');
        }
    }
    out.push('"');
}

/// Returns the fields of an event, in the order of [`EVENT_HEADER`].
///
/// Data or metadata that is not text is in the column that ends with `_hex`, and the other column is
/// NULL. Both columns of the metadata are NULL if the event has none.
///
/// `link` is the link through which the event was read. An index entry for the event itself does not count.
pub fn event<'a>(event: &'a Recorded, link: Option<&'a Recorded>) -> [Option<Cow<'a, str>>; 13] {
    let link = link.filter(|link| link.position != event.position);
    let created = DateTime::<Utc>::from(event.created);
    let (data, data_hex) = text_or_hex(&event.data);
    let (metadata, metadata_hex) = if event.metadata.is_empty() {
        (None, None)
    } else {
        text_or_hex(&event.metadata)
    };
    [
        Some(event.position.to_string().into()),
        Some(event.stream.as_str().into()),
        Some(event.revision.to_string().into()),
        Some(event.event_type.as_str().into()),
        Some(event.id.to_string().into()),
        Some(created.to_rfc3339_opts(SecondsFormat::Micros, true).into()),
        data,
        metadata,
        data_hex,
        metadata_hex,
        event.created_by.as_deref().map(Cow::Borrowed),
        link.map(|link| link.stream.as_str().into()),
        link.and_then(|link| link.created_by.as_deref())
            .map(Cow::Borrowed),
    ]
}

fn text_or_hex(bytes: &[u8]) -> (Option<Cow<'_, str>>, Option<Cow<'_, str>>) {
    match std::str::from_utf8(bytes) {
        // Many readers of CSV reject a zero byte.
        Ok(text) if !text.contains('\0') => (Some(text.into()), None),
        Ok(_) | Err(_) => (None, Some(hexadecimal(bytes).into())),
    }
}

/// Returns two lower-case digits for each byte. Formatting them would take seconds for the largest event.
fn hexadecimal(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    // Unlike `push`, this checks no capacity for each digit.
    let pairs: Vec<[u8; 2]> = bytes
        .iter()
        .map(|byte| {
            [
                DIGITS[usize::from(byte >> 4)],
                DIGITS[usize::from(byte & 0xf)],
            ]
        })
        .collect();
    let digits = pairs.into_flattened();
    String::from_utf8(digits).expect("the digits are ASCII")
}

/// Returns the names of the fields of [`state`].
pub fn state_header(columns: &[Column], with_state: bool) -> Vec<&str> {
    let mut header = vec!["partition"];
    header.extend(columns.iter().map(|column| column.name.as_str()));
    if with_state {
        header.push("state");
    }
    header
}

/// Returns the fields of a state: its partition, its values and, if requested, its JSON.
pub fn state(row: &Row, with_state: bool) -> Vec<Option<String>> {
    let mut fields = vec![Some(row.partition.clone())];
    fields.extend(row.values.iter().map(|value| value.to_text()));
    if with_state {
        fields.push(Some(String::from_utf8_lossy(&row.state).into_owned()));
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_quoted_only_if_it_must_be() {
        for (field, expected) in [
            (None, "\n"),
            (Some(""), "\"\"\n"),
            (Some(" a ü "), " a ü \n"),
            (Some("\"a\"\"b"), "\"\"\"a\"\"\"\"b\"\n"),
            (Some("a\r\nb"), "\"a\r\nb\"\n"),
            (Some(r"\."), "\"\\.\"\n"),
        ] {
            let mut text = String::new();
            write_row(&mut text, [field]);
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn a_large_field_does_not_double_the_buffer() {
        let large = "a".repeat(100_000);
        let mut text = String::new();
        write_row(&mut text, [Some(large.as_str()), None, Some("")]);
        assert!(text.capacity() < 110_000, "{} bytes", text.capacity());
    }

    #[test]
    fn a_link_has_its_own_author() {
        let recorded = |stream: &str, position: u64, author: &str| Recorded {
            stream: stream.to_owned(),
            revision: 0,
            position,
            id: uuid::Uuid::nil(),
            event_type: "T".to_owned(),
            created: std::time::UNIX_EPOCH,
            created_by: Some(author.to_owned()),
            content_type: String::new(),
            metadata: bytes::Bytes::new(),
            data: bytes::Bytes::new(),
        };
        let target = recorded("account-1", 1, "bank");
        for (link, end) in [
            (recorded("eve-1", 2, "eve"), ",bank,eve-1,eve\n"),
            (recorded("$ce-account", 1, ""), ",bank,,\n"),
        ] {
            let mut line = String::new();
            write_row(&mut line, event(&target, Some(&link)));
            assert!(line.ends_with(end), "{line}");
        }
    }

    #[test]
    fn content_that_is_not_text_is_hexadecimal() {
        assert_eq!(text_or_hex(b"{}"), (Some("{}".into()), None));
        assert_eq!(text_or_hex(b"a\0"), (None, Some("6100".into())));
        assert_eq!(text_or_hex(b"\xff"), (None, Some("ff".into())));
    }
}
