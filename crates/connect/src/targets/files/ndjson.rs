//! Newline-delimited JSON, compressed with zstd. A line is the JSON form of an event, followed by the columns of
//! the definition. The last line has the last position.

use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};

use annals_client::event_json::EventJson;
use serde_json::json;

use super::FileEnd;
use crate::definition::FilesSettings;
use crate::mapping::Outbound;

/// Only the stream and the revision precede the position, so it ends within this many bytes of a line.
const POSITION_BYTES_MAX: u64 = 4096;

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
    let position = annals_json::salvage_value(&last, "position")?;
    position.parse().ok().map(FileEnd::At)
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
