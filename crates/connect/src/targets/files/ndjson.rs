//! Newline-delimited JSON, compressed with zstd. A line is the JSON form of an event, followed by the columns of
//! the definition. The last line has the last position.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};

use annals_client::event_json::EventJson;
use serde_json::json;

use super::FileEnd;
use super::rewrite::{ErasedFile, KEPT_COLUMNS};
use crate::definition::FilesSettings;
use crate::mapping::Outbound;

/// Only the stream and the revision precede the position, so it ends within this many bytes of a line.
const POSITION_BYTES_MAX: u64 = 4096;
/// Bounds the memory for a line that another program has written. It is far more than an event and its columns need.
const LINE_BYTES_MAX: u64 = 256 << 20;

pub(super) fn encode(events: &[Outbound], settings: &FilesSettings) -> io::Result<Vec<u8>> {
    let mut out = BufWriter::new(zstd::Encoder::new(Vec::new(), 0)?);
    for outbound in events {
        let line = EventJson::new(&outbound.event).to_line();
        let fields = line.strip_suffix('}').expect("an event is an object");
        out.write_all(fields.as_bytes())?;
        write!(out, r#","column_errors":{}"#, json!(outbound.column_errors))?;
        for (name, value) in settings.columns.keys().zip(&outbound.columns) {
            write!(out, r#","{name}":{value}"#)?;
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
    if last.is_empty() && !file.is_empty() {
        return Some(FileEnd::Empty);
    }
    position_of(&last).map(FileEnd::At)
}

/// Removes the content of the lines at some positions. `first` is the position in the file's name. Returns `None` if
/// the file is not as [`encode`] writes it.
pub(super) fn erase(file: &[u8], first: u64, erased: &BTreeSet<u64>) -> Option<ErasedFile> {
    if file.is_empty() {
        return None;
    }
    let mut lines = BufReader::new(zstd::Decoder::new(file).ok()?);
    let mut out = zstd::Encoder::new(Vec::new(), 0).ok()?;
    let mut line = Vec::new();
    let mut previous: Option<u64> = None;
    let mut is_changed = false;

    while !lines.fill_buf().ok()?.is_empty() {
        // Read a whole line. The positions must ascend from the one in the name.
        line.clear();
        lines
            .by_ref()
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)
            .ok()?;
        let position = position_of(&line)?;
        let is_in_order = previous.map_or(position == first, |previous| position > previous);
        if !is_in_order || !line.ends_with(b"\n") {
            return None;
        }
        previous = Some(position);

        if erased.contains(&position) {
            let blank = without_content(&line)?;
            is_changed |= blank != line;
            line = blank;
        }
        out.write_all(&line).ok()?;
    }

    if is_changed {
        out.finish().ok().map(ErasedFile::Changed)
    } else {
        Some(ErasedFile::Unchanged)
    }
}

/// Returns a line in which all fields are null, except those that an erased row keeps.
fn without_content(line: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Vec::new();
    annals_json::for_each_field(line, |name, value| {
        let value = if KEPT_COLUMNS.contains(&name) {
            value
        } else {
            "null"
        };
        fields.push(format!("{}:{value}", json!(name)));
    })
    .ok()?;
    Some(format!("{{{}}}\n", fields.join(",")).into_bytes())
}

fn position_of(line: &[u8]) -> Option<u64> {
    let start = line.get(..POSITION_BYTES_MAX as usize).unwrap_or(line);
    annals_json::salvage_value(start, "position")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::definition::{ConnectorDefinition, ConnectorRoute, TargetSettings};
    use crate::testing::{event, map};

    #[test]
    fn a_line_is_the_json_form_of_the_event_and_has_its_position() {
        let toml = "name = 'test'\n[source]\nfrom = 'start'\n[target]\nkind = 'files'\npath = '/a'\nformat = 'ndjson'";
        let definition: ConnectorDefinition = toml.parse().expect("the definition is valid");
        let ConnectorRoute::Sink(_, TargetSettings::Files(settings)) = &definition.route else {
            panic!("the connector does not write files");
        };
        let mut order = event(&"\"".repeat(512), "{\n\"position\":1}");
        order.position = 4711;
        order.metadata = Bytes::from(vec![0xff; 10_000]);

        let outbound = map(&definition, order.clone()).expect("it is selected");
        let file = encode(&[outbound], settings).expect("it is encoded");
        assert!(matches!(end(&file), Some(FileEnd::At(4711))));

        let line = zstd::decode_all(&file[..]).expect("it is compressed");
        let line = String::from_utf8(line).expect("UTF-8");
        let without_columns = line.replace(r#","column_errors":null"#, "");
        assert_eq!(without_columns, EventJson::new(&order).to_line() + "\n");
    }
}
