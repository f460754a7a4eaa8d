//! Formats events for output.

use std::io;

use annals_client::csv::{self as csv_format, EVENT_HEADER};
use annals_client::event_json::EventJson;
use annals_client::{Recorded, Resolved};
use annals_server::time::rfc3339;

use crate::output::{self, Output};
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
#[derive(Clone, Default)]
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

    /// Removes the values that an event matches.
    fn remove_matched(&mut self, resolved: &Resolved) {
        if let Some(event) = &resolved.event {
            self.types.retain(|name| *name != event.event_type);
        }
        if let Some(record) = resolved.original() {
            self.stream_prefixes
                .retain(|prefix| !record.stream.starts_with(prefix.as_str()));
        }
    }
}

/// Prints events as they arrive.
pub(crate) struct Events {
    output: Output,
    numbering: Numbering,
    filter: LocalFilter,
    unmatched: LocalFilter,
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
            unmatched: LocalFilter::default(),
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
            unmatched: filter.clone(),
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

    /// Returns the values of the filter that no printed event has matched.
    pub(crate) fn unmatched(&self) -> &LocalFilter {
        &self.unmatched
    }

    /// Returns true if the output is an export, which must reflect one position or fail.
    pub(crate) fn is_export(&self) -> bool {
        self.output == Output::Csv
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
        self.unmatched.remove_matched(resolved);
        match self.output {
            Output::Json => output::json(&as_json(resolved)?),
            Output::Csv => {
                self.ensure_csv_header()?;
                // A link whose target no longer exists is printed itself.
                match resolved.event.as_ref().or(resolved.link.as_ref()) {
                    Some(event) => csv::row(csv_format::event(event, resolved.link.as_ref())),
                    None => Ok(()),
                }
            }
            Output::Table => {
                // A log without authentication has no authors, so the column starts with the first one.
                let event = resolved.event.as_ref();
                let mut records = resolved.event.iter().chain(&resolved.link);
                // A placeholder does not show which columns the next events need.
                if !self.has_printed_heading && event.is_some_and(Recorded::is_erased) {
                    self.shows_authors = true;
                    self.shows_tags = true;
                }
                let has_author = records.any(|record| record.created_by.is_some());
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
        let origin = match resolved
            .link
            .as_ref()
            .and_then(|link| link.created_by.as_ref())
        {
            Some(linker) => {
                self.origin_cells(&format!("{author}, linked by {linker}"), &event.stream)
            }
            None => self.origin_cells(author, &event.stream),
        };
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

/// Returns the JSON form of an event that was read.
pub(crate) fn as_json(resolved: &Resolved) -> io::Result<EventJson<'_>> {
    EventJson::of_resolved(resolved)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the server sent an empty event"))
}
