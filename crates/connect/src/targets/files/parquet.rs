//! Parquet, with one row group. The footer has the last position.

use std::time::UNIX_EPOCH;

use annals_client::Recorded;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jaq_json::Val;
use parquet::basic::Compression;
use parquet::data_type::{BoolType, ByteArray, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::errors::Result;
use parquet::file::metadata::{KeyValue, ParquetMetaDataReader};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;

use super::FileEnd;
use crate::definition::{ColumnType, FilesSettings};
use crate::expression;
use crate::mapping::{Outbound, json_data, json_metadata};

/// The key of the last position in the footer.
const LAST: &str = "annals.last";
/// The schema of the built-in columns, in the order in which [`write_builtin_columns`] writes them.
const COLUMNS: &str = "optional int64 position; optional binary stream (STRING); optional int64 revision; \
    optional binary type (STRING); optional binary id (STRING); optional int64 created (TIMESTAMP(MICROS,true)); \
    optional boolean json; optional binary data (STRING); optional binary data_base64 (STRING); \
    optional binary metadata (STRING); optional binary metadata_base64 (STRING); \
    optional binary column_errors (STRING);";

type RowGroup<'a> = SerializedRowGroupWriter<'a, Vec<u8>>;

pub(super) fn encode(rows: &[Outbound], settings: &FilesSettings) -> Result<Vec<u8>> {
    let schema = parse_message_type(&schema(settings))?;
    let last_position = rows.last().map(|last| last.event.position.to_string());
    let properties = properties(last_position);

    let mut file = SerializedFileWriter::new(Vec::new(), schema.into(), properties.into())?;
    if !rows.is_empty() {
        let mut group = file.next_row_group()?;
        write_builtin_columns(&mut group, rows)?;
        write_defined_columns(&mut group, rows, settings)?;
        if settings.has_author_column() {
            let authors = rows
                .iter()
                .map(|row| row.event.created_by.clone().map(string));
            write_column::<ByteArrayType>(&mut group, authors)?;
        }
        group.close()?;
    }
    file.into_inner()
}

/// Table formats copy the smallest and the largest value of each column into their manifests, which no erasure reaches.
/// So only `position` and `created` have statistics.
fn properties(last_position: Option<String>) -> WriterProperties {
    WriterProperties::builder()
        .set_compression(Compression::ZSTD(Default::default()))
        .set_statistics_enabled(EnabledStatistics::None)
        .set_column_statistics_enabled("position".into(), EnabledStatistics::Page)
        .set_column_statistics_enabled("created".into(), EnabledStatistics::Page)
        .set_key_value_metadata(Some(vec![KeyValue::new(LAST.to_owned(), last_position)]))
        .build()
}

fn schema(settings: &FilesSettings) -> String {
    let mut defined = String::new();
    for (name, column) in &settings.columns {
        defined += &match column.r#type {
            ColumnType::Text => format!("optional binary {name} (STRING);"),
            ColumnType::Integer => format!("optional int64 {name};"),
            ColumnType::Double => format!("optional double {name};"),
            ColumnType::Boolean => format!("optional boolean {name};"),
        };
    }
    if settings.has_author_column() {
        defined += "optional binary created_by (STRING);";
    }
    format!("message events {{ {COLUMNS} {defined} }}")
}

fn write_builtin_columns(group: &mut RowGroup<'_>, rows: &[Outbound]) -> Result<()> {
    let events = || rows.iter().map(|row| &row.event);

    let positions = events().map(|event| Some(event.position.cast_signed()));
    let streams = events().map(|event| Some(event.stream.as_str().into()));
    let revisions = events().map(|event| Some(event.revision.cast_signed()));
    let types = events().map(|event| Some(event.event_type.as_str().into()));
    let ids = events().map(|event| Some(string(event.id.to_string())));
    let data = events().map(|event| (&event.data, json_data(event).is_some()));
    let metadata = events().map(|event| (&event.metadata, json_metadata(event).is_some()));
    let column_errors = rows.iter().map(|row| row.column_errors.clone().map(string));

    write_column::<Int64Type>(group, positions)?;
    write_column::<ByteArrayType>(group, streams)?;
    write_column::<Int64Type>(group, revisions)?;
    write_column::<ByteArrayType>(group, types)?;
    write_column::<ByteArrayType>(group, ids)?;
    write_column::<Int64Type>(group, events().map(created_micros))?;
    write_column::<BoolType>(group, events().map(|event| Some(event.is_json())))?;
    write_content(group, data)?;
    write_content(group, metadata)?;
    write_column::<ByteArrayType>(group, column_errors)
}

/// Writes the two columns of the data or the metadata: one for JSON, and one for other bytes in base64. Both are
/// null if there is no content. Each item has the bytes, and whether they are JSON.
fn write_content<'a>(
    group: &mut RowGroup<'_>,
    contents: impl Iterator<Item = (&'a Bytes, bool)>,
) -> Result<()> {
    let mut values = Vec::new();
    let mut encoded = Vec::new();
    for (bytes, is_json) in contents {
        if is_json {
            values.push(Some(ByteArray::from(bytes.clone())));
            encoded.push(None);
        } else if bytes.is_empty() {
            values.push(None);
            encoded.push(None);
        } else {
            values.push(None);
            encoded.push(Some(string(STANDARD.encode(bytes))));
        }
    }
    write_column::<ByteArrayType>(group, values.into_iter())?;
    write_column::<ByteArrayType>(group, encoded.into_iter())
}

/// Writes the columns that the definition adds. The mapping has converted each value to the type of its column, so
/// parsing it cannot fail.
fn write_defined_columns(
    group: &mut RowGroup<'_>,
    rows: &[Outbound],
    settings: &FilesSettings,
) -> Result<()> {
    for (index, column) in settings.columns.values().enumerate() {
        let values = rows.iter().map(|row| match &row.columns[index] {
            Val::Null => None,
            value => Some(expression::text(value)),
        });
        match column.r#type {
            ColumnType::Text => {
                write_column::<ByteArrayType>(group, values.map(|value| value.map(string)))?
            }
            ColumnType::Integer => {
                write_column::<Int64Type>(group, values.map(|value| value?.parse().ok()))?
            }
            ColumnType::Double => {
                write_column::<DoubleType>(group, values.map(|value| value?.parse().ok()))?
            }
            ColumnType::Boolean => {
                write_column::<BoolType>(group, values.map(|value| value?.parse().ok()))?
            }
        }
    }
    Ok(())
}

/// Returns the last position from the footer, or `None` if the file is damaged.
pub(super) fn end(file: Bytes) -> Option<FileEnd> {
    let footer = ParquetMetaDataReader::new().parse_and_finish(&file).ok()?;
    if footer.file_metadata().num_rows() == 0 {
        return Some(FileEnd::Empty);
    }
    let last = footer
        .file_metadata()
        .key_value_metadata()?
        .iter()
        .find(|pair| pair.key == LAST)?;
    last.value.as_ref()?.parse().ok().map(FileEnd::At)
}

/// Writes the next column of the schema.
fn write_column<T: DataType>(
    group: &mut RowGroup<'_>,
    values: impl Iterator<Item = Option<T::T>>,
) -> Result<()> {
    // Parquet stores only the non-null values, and for each row a definition level that is 0 for null.
    let mut levels = Vec::new();
    let mut non_null = Vec::new();
    for value in values {
        levels.push(i16::from(value.is_some()));
        non_null.extend(value);
    }

    let mut column = group.next_column()?.expect("the schema has this column");
    column
        .typed::<T>()
        .write_batch(&non_null, Some(&levels), None)?;
    column.close()
}

fn created_micros(event: &Recorded) -> Option<i64> {
    let since_epoch = event.created.duration_since(UNIX_EPOCH).ok()?;
    since_epoch.as_micros().try_into().ok()
}

fn string(text: String) -> ByteArray {
    ByteArray::from(text.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::{ConnectorDefinition, ConnectorRoute, TargetSettings};
    use crate::testing::{event, map};

    #[test]
    fn only_the_position_and_the_time_have_statistics() {
        let toml = "name = 'test'\n[source]\nfrom = 'start'\n[target]\nkind = 'files'\npath = '/a'\nformat = 'parquet'";
        let definition: ConnectorDefinition = toml.parse().expect("the definition is valid");
        let ConnectorRoute::Sink(_, TargetSettings::Files(settings)) = &definition.route else {
            panic!("the connector does not write files");
        };
        let outbound = map(&definition, event("order-1", "{}")).expect("it is selected");
        let file = Bytes::from(encode(&[outbound], settings).expect("it is encoded"));

        let footer = ParquetMetaDataReader::new()
            .parse_and_finish(&file)
            .expect("it has a footer");
        let columns = footer.row_group(0).columns().iter();
        let with_statistics: Vec<String> = columns
            .filter(|column| column.statistics().is_some())
            .map(|column| column.column_path().string())
            .collect();
        assert_eq!(with_statistics, ["position", "created"]);
    }
}
