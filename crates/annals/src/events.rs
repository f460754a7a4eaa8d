//! Formats events for output.

use std::io;

use annals_client::csv::{self as csv_format, EVENT_HEADER};
use annals_client::{Recorded, Resolved};
use annals_server::time::rfc3339;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::output::{self, Output, Time};
use crate::{colour, csv};

/// The number in the first column of an event's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Numbering {
    /// The revision: all events are of one stream.
    Revision,
    /// The position, followed by the stream.
    Position,
}

/// The conditions that the command checks itself, because a read has only one filter.
#[derive(Default)]
pub(crate) struct LocalFilter {
    /// The event must have one of these types, if there are any.
    pub(crate) types: Vec<String>,
    /// The name of its stream must start with one of these, if there are any. For a link, the
    /// link's own stream counts, as it does in the server's filters.
    pub(crate) stream_prefixes: Vec<String>,
}

impl LocalFilter {
    fn matches(&self, resolved: &Resolved) -> bool {
        let has_type = |event: &Recorded| self.types.contains(&event.event_type);
        let has_prefix = |record: &Recorded| {
            let mut prefixes = self.stream_prefixes.iter();
            prefixes.any(|prefix| record.stream.starts_with(prefix))
        };
        (self.types.is_empty() || resolved.event.as_ref().is_some_and(has_type))
            && (self.stream_prefixes.is_empty() || resolved.original().is_some_and(has_prefix))
    }
}

/// Prints events as they arrive.
pub(crate) struct Events {
    output: Output,
    numbering: Numbering,
    filter: LocalFilter,
    limit: Option<u64>,
    printed: u64,
    has_printed_heading: bool,
    /// True if the table has the column of authors.
    shows_authors: bool,
    /// True if the table has the column of tags.
    shows_tags: bool,
}

impl Events {
    pub(crate) fn new(output: Output, numbering: Numbering) -> Self {
        Events {
            output,
            numbering,
            filter: LocalFilter::default(),
            limit: None,
            printed: 0,
            has_printed_heading: false,
            shows_authors: false,
            shows_tags: false,
        }
    }

    /// Skips the events that fail a filter, and is full after `limit` others.
    pub(crate) fn only(self, filter: LocalFilter, limit: Option<u64>) -> Self {
        Events {
            filter,
            limit,
            ..self
        }
    }

    /// Returns the limit for the server, which cannot know how many events are skipped here.
    pub(crate) fn read_limit(&self) -> Option<u64> {
        if self.is_filtered() { None } else { self.limit }
    }

    /// Returns true if events can be skipped here.
    pub(crate) fn is_filtered(&self) -> bool {
        !self.filter.types.is_empty() || !self.filter.stream_prefixes.is_empty()
    }

    /// Returns the number of events that were printed.
    pub(crate) fn printed(&self) -> u64 {
        self.printed
    }

    /// Returns true once the limit is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.limit == Some(self.printed)
    }

    /// Prints the header of CSV, unless it has been printed. CSV has one even without rows.
    pub(crate) fn ensure_csv_header(&mut self) -> io::Result<()> {
        if self.output == Output::Csv && !self.has_printed_heading {
            self.has_printed_heading = true;
            csv::header(&EVENT_HEADER)?;
        }
        Ok(())
    }

    /// Prints an event, if it passes the filter.
    pub(crate) fn print(&mut self, resolved: &Resolved) -> io::Result<()> {
        if !self.filter.matches(resolved) {
            return Ok(());
        }
        self.printed += 1;
        match self.output {
            Output::Json => output::json(&Line::of(resolved)?),
            Output::Csv => {
                self.ensure_csv_header()?;
                // A link whose target no longer exists is printed itself.
                match resolved.event.as_ref().or(resolved.link.as_ref()) {
                    Some(event) => csv::row(csv_format::event(event)),
                    None => Ok(()),
                }
            }
            Output::Table => {
                // A log without authentication has no authors, so the column starts with the first one.
                let event = resolved.event.as_ref();
                let has_author = event.is_some_and(|event| event.created_by.is_some());
                if has_author && !self.shows_authors {
                    self.shows_authors = true;
                    self.has_printed_heading = false;
                }
                let tags = event.map(Recorded::tags).unwrap_or_default();
                if !tags.is_empty() && !self.shows_tags {
                    self.shows_tags = true;
                    self.has_printed_heading = false;
                }
                if !self.has_printed_heading {
                    self.has_printed_heading = true;
                    self.print_heading()?;
                }
                self.print_row(resolved, &tags)
            }
        }
    }

    fn print_heading(&self) -> io::Result<()> {
        let number = match self.numbering {
            Numbering::Revision => "REVISION",
            Numbering::Position => "POSITION",
        };
        let origin = self.origin_cells("CREATED BY", "STREAM");
        let tags = self.tags_cell("TAGS");
        output::heading(&format!(
            "{number}  {:<27}  {origin}{:<24}  {tags}DATA",
            "CREATED", "TYPE"
        ))
    }

    /// Returns the cells of the author and of the stream, if the table has these columns.
    fn origin_cells(&self, author: &str, stream: &str) -> String {
        let mut cells = String::new();
        if self.shows_authors {
            cells += &format!("{author:<16}  ");
        }
        if self.numbering == Numbering::Position {
            cells += &format!("{stream:<24}  ");
        }
        cells
    }

    /// Returns the cell of the tags, if the table has that column.
    fn tags_cell(&self, text: &str) -> String {
        match text {
            _ if !self.shows_tags => String::new(),
            "" => format!("{:<24}  ", "-"),
            text => format!("{text:<24}  "),
        }
    }

    fn print_row(&self, resolved: &Resolved, tags: &[String]) -> io::Result<()> {
        let Some(original) = resolved.original() else {
            return output::line("(nothing)");
        };
        let number = match self.numbering {
            Numbering::Revision => original.revision,
            Numbering::Position => original.position,
        };
        let Some(event) = &resolved.event else {
            let created = rfc3339(original.created);
            return output::line(&format!(
                "{number:>8}  {created}  the event that {} links to no longer exists",
                original.stream
            ));
        };
        let author = event.created_by.as_deref().unwrap_or("-");
        let origin = self.origin_cells(author, &event.stream);
        let before = format!("{number:>8}  {}  {origin}", rfc3339(event.created));
        output::styled(
            &before,
            colour::NAME,
            &format!("{:<24}", event.event_type),
            &format!("  {}{}", self.tags_cell(&tags.join(" ")), data(event)),
        )
    }
}

fn data(event: &Recorded) -> String {
    match std::str::from_utf8(&event.data) {
        Ok(text) if !text.chars().any(|c| c.is_control() && !c.is_whitespace()) => {
            text.replace(['\n', '\r'], " ")
        }
        Ok(_) | Err(_) => format!("({} bytes)", event.data.len()),
    }
}

/// One line of a read.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum Line {
    /// An event.
    Found(Box<Event>),
    /// A link to an event that no longer exists.
    Gone(Gone),
}

/// An event.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("oneOf" = [{ "required": ["data"] }, { "required": ["dataBase64"] }]))]
pub(crate) struct Event {
    /// Stream of the event.
    stream: String,
    /// Revision in the stream; the first event has 0.
    revision: u64,
    /// Position in the log; the first event has 1.
    position: u64,
    /// Id of the event.
    id: Uuid,
    /// Type of the event.
    #[serde(rename = "type")]
    event_type: String,
    /// Time at which it was written.
    created: Time,
    /// Authenticated author, if the server has recorded one.
    #[serde(skip_serializing_if = "Option::is_none")]
    created_by: Option<String>,
    /// Its tags, if it has any. They are also in the metadata, as $tags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    /// Content type of the data, such as application/json.
    content_type: String,
    /// The data as JSON, if it is JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Box<RawValue>>,
    /// The data in base64, if it is not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    /// The metadata as JSON, if there is some and it is JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Box<RawValue>>,
    /// The metadata in base64, if there is some and it is not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata_base64: Option<String>,
    /// The link that points to the event, if links are resolved. A link has no link of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    link: Option<Box<Event>>,
}

/// A link to an event that no longer exists.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Gone {
    /// Always null: the event no longer exists.
    event: (),
    /// The link.
    link: Box<Event>,
}

impl Line {
    pub(crate) fn of(resolved: &Resolved) -> io::Result<Line> {
        let link = resolved
            .link
            .as_ref()
            .map(|link| Event::of(link).map(Box::new))
            .transpose()?;
        match (&resolved.event, link) {
            (Some(event), link) => Ok(Line::Found(Box::new(Event {
                link,
                ..Event::of(event)?
            }))),
            (None, Some(link)) => Ok(Line::Gone(Gone { event: (), link })),
            (None, None) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the server sent an empty event",
            )),
        }
    }
}

impl Event {
    fn of(event: &Recorded) -> io::Result<Event> {
        let (data, data_base64) = payload(&event.data, event.is_json())?;
        let (metadata, metadata_base64) = if event.metadata.is_empty() {
            (None, None)
        } else {
            payload(&event.metadata, true)?
        };
        Ok(Event {
            stream: event.stream.clone(),
            revision: event.revision,
            position: event.position,
            id: event.id,
            event_type: event.event_type.clone(),
            created: event.created.into(),
            created_by: event.created_by.clone(),
            tags: event.tags(),
            content_type: event.content_type.clone(),
            data,
            data_base64,
            metadata,
            metadata_base64,
            link: None,
        })
    }
}

/// Returns the payload as JSON, byte for byte where it fits on one line, or otherwise as base64.
fn payload(bytes: &[u8], json: bool) -> io::Result<(Option<Box<RawValue>>, Option<String>)> {
    let base64 = || Ok((None, Some(BASE64.encode(bytes))));
    match annals_json::from_slice::<&RawValue>(bytes) {
        // Each event must fit on one line. In valid JSON, a line break can only be whitespace.
        Ok(value) if json && value.get().contains(['\n', '\r']) => {
            let one_line = value.get().replace(['\n', '\r'], "");
            Ok((Some(RawValue::from_string(one_line)?), None))
        }
        Ok(value) if json => Ok((Some(value.to_owned()), None)),
        Ok(_) | Err(_) => base64(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::time::UNIX_EPOCH;

    fn event_json(resolved: &Resolved) -> String {
        serde_json::to_string(&Line::of(resolved).expect("an event")).expect("JSON")
    }

    fn event(content_type: &str, data: &'static [u8]) -> Recorded {
        Recorded {
            stream: "s\"1".to_owned(),
            revision: 3,
            position: 4,
            id: uuid::Uuid::from_u128(5),
            event_type: "T".to_owned(),
            created: UNIX_EPOCH,
            created_by: None,
            content_type: content_type.to_owned(),
            metadata: bytes::Bytes::new(),
            data: bytes::Bytes::from_static(data),
        }
    }

    #[test]
    fn every_event_is_one_line_of_valid_json() {
        let cases: [(&str, &[u8], &str, Value); 4] = [
            (
                "application/json",
                br#"{"a": 1.50}"#,
                "data",
                json!({"a": 1.5}),
            ),
            ("application/json", b"{\n\"a\":1}", "data", json!({"a": 1})),
            (
                "application/json",
                b"no json",
                "dataBase64",
                json!("bm8ganNvbg=="),
            ),
            (
                "application/octet-stream",
                b"\x00\xff",
                "dataBase64",
                json!("AP8="),
            ),
        ];
        for (content_type, data, key, expected) in cases {
            let link = Some(event("application/octet-stream", b"0@x"));
            let text = event_json(&Resolved {
                event: Some(event(content_type, data)),
                link,
            });
            assert!(!text.contains('\n'));
            let value: Value = annals_json::from_str(&text).expect("valid");
            assert_eq!(value[key], expected);
            assert_eq!(value["link"]["position"], 4);
        }
        let gone = event_json(&Resolved {
            event: None,
            link: Some(event("", b"")),
        });
        assert!(annals_json::from_str::<Value>(&gone).expect("valid")["event"].is_null());
    }
}
