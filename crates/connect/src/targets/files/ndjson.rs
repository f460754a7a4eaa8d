//! Newline-delimited JSON, compressed with zstd. The last line has the last position.

use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};

use serde_json::json;

use super::FileEnd;
use crate::definition::FilesSettings;
use crate::mapping::{Outbound, base64_object, created, json_data, json_metadata};

/// The position is the first field of a line, and ends within this many bytes.
const POSITION_BYTES_MAX: u64 = 64;

pub(super) fn encode(events: &[Outbound], settings: &FilesSettings) -> io::Result<Vec<u8>> {
    // JSON has line breaks only between tokens, so replacing them changes no value.
    let one_line = |json: &str| json.replace(['\r', '\n'], " ");
    let mut out = BufWriter::new(zstd::Encoder::new(Vec::new(), 0)?);
    for outbound in events {
        let event = &outbound.event;
        let stream = json!(event.stream);
        let event_type = json!(event.event_type);
        let data = json_data(event);
        write!(
            out,
            r#"{{"position":{},"stream":{stream},"revision":{},"type":{event_type}"#,
            event.position, event.revision
        )?;
        write!(
            out,
            r#","id":"{}","created":"{}","binary":{}"#,
            event.id,
            created(event),
            data.is_none()
        )?;
        write!(
            out,
            r#","data":{}"#,
            data.map_or_else(|| base64_object(&event.data), one_line)
        )?;
        write!(
            out,
            r#","metadata":{}"#,
            one_line(json_metadata(event).as_deref().unwrap_or("null"))
        )?;
        write!(out, r#","column_errors":{}"#, json!(outbound.column_errors))?;
        for (name, value) in settings.columns.keys().zip(&outbound.columns) {
            write!(out, r#","{name}":{value}"#)?;
        }
        if settings.has_author_column() {
            write!(out, r#","created_by":{}"#, json!(event.created_by))?;
        }
        out.write_all(b"}\n")?;
    }
    out.into_inner()?.finish()
}

/// Returns the position of the last line, or `None` if the file is damaged.
pub(super) fn end(file: &[u8]) -> Option<FileEnd> {
    // Only the beginning of each line is kept: a small file can expand to a line of any length.
    let mut lines = BufReader::new(zstd::Decoder::new(file).ok()?);
    let mut last = Vec::new();
    while !lines.fill_buf().ok()?.is_empty() {
        last.clear();
        lines
            .by_ref()
            .take(POSITION_BYTES_MAX)
            .read_until(b'\n', &mut last)
            .ok()?;
        if !last.ends_with(b"\n") {
            lines.skip_until(b'\n').ok()?;
        }
    }
    let line = String::from_utf8_lossy(&last);
    if line.is_empty() && !file.is_empty() {
        return Some(FileEnd::Empty);
    }
    let fields = line.strip_prefix(r#"{"position":"#)?;
    let position = fields.split(',').next()?.parse().ok()?;
    Some(FileEnd::At(position))
}
