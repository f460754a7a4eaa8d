//! Parquet, with one row group. The footer has the last position.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use annals_client::Recorded;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jaq_json::Val;
use parquet::basic::{Compression, Type as PhysicalType};
use parquet::data_type::{BoolType, ByteArray, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::errors::Result;
use parquet::file::metadata::{FileMetaData, KeyValue, ParquetMetaDataReader};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::reader::{FileReader as _, RowGroupReader, SerializedFileReader};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;

use super::rewrite::{ErasedFile, KEPT_COLUMNS};
use super::{FILE_BYTES_MAX, FileEnd};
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
/// Bounds the memory for a file that another program has written. The largest batch has fewer events.
const ROWS_MAX: usize = 1 << 20;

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
    last_position(footer.file_metadata()).map(FileEnd::At)
}

fn last_position(footer: &FileMetaData) -> Option<u64> {
    let last = footer
        .key_value_metadata()?
        .iter()
        .find(|pair| pair.key == LAST)?;
    last.value.as_ref()?.parse().ok()
}

/// Removes the content of the rows at some positions. The file keeps its own columns, which may be those of an earlier
/// definition. `first` is the position in its name. Returns `None` if it is not as [`encode`] writes it.
pub(super) fn erase(file: Bytes, first: u64, erased: &BTreeSet<u64>) -> Option<ErasedFile> {
    // Check the layout.
    let reader = SerializedFileReader::new(file).ok()?;
    let footer = reader.metadata().file_metadata();
    if !has_own_layout(footer) {
        return None;
    }
    if reader.num_row_groups() == 0 {
        return Some(ErasedFile::Unchanged);
    }
    let source = reader.get_row_group(0).ok()?;
    let rows = usize::try_from(source.metadata().num_rows()).ok()?;
    let bytes = u64::try_from(source.metadata().total_byte_size()).ok()?;
    if reader.num_row_groups() > 1 || rows > ROWS_MAX || bytes > FILE_BYTES_MAX {
        return None;
    }

    // Find the rows. Their positions must ascend from the one in the name to the one in the footer.
    let mut positions = Vec::with_capacity(rows);
    for position in read_column::<Int64Type>(&*source, 0, rows)? {
        positions.push(position?.cast_unsigned());
    }
    let last = last_position(footer)?;
    if positions.first() != Some(&first)
        || positions.last() != Some(&last)
        || !positions.is_sorted()
    {
        return None;
    }
    let is_erased: Vec<bool> = positions
        .iter()
        .map(|position| erased.contains(position))
        .collect();
    if !is_erased.contains(&true) {
        return Some(ErasedFile::Unchanged);
    }

    // Encode one column at a time again, so that no dictionary keeps an erased value.
    let schema = footer.schema_descr();
    let properties = properties(Some(last.to_string()));
    let mut out =
        SerializedFileWriter::new(Vec::new(), schema.root_schema_ptr(), properties.into()).ok()?;
    let mut group = out.next_row_group().ok()?;
    let mut is_changed = false;
    for (index, column) in schema.columns().iter().enumerate() {
        is_changed |= match column.physical_type() {
            PhysicalType::BOOLEAN => {
                copy_column::<BoolType>(&*source, &mut group, index, &is_erased)?
            }
            PhysicalType::INT64 => {
                copy_column::<Int64Type>(&*source, &mut group, index, &is_erased)?
            }
            PhysicalType::DOUBLE => {
                copy_column::<DoubleType>(&*source, &mut group, index, &is_erased)?
            }
            PhysicalType::BYTE_ARRAY => {
                copy_column::<ByteArrayType>(&*source, &mut group, index, &is_erased)?
            }
            _ => return None,
        };
    }
    group.close().ok()?;

    if is_changed {
        out.into_inner().ok().map(ErasedFile::Changed)
    } else {
        Some(ErasedFile::Unchanged)
    }
}

/// True if a file comes from this library, starts with the columns that an erased row keeps, and has only flat,
/// optional columns. The name of the library matters because other programs copy the keys of a footer.
fn has_own_layout(footer: &FileMetaData) -> bool {
    let columns = footer.schema_descr().columns();
    let names = columns.iter().map(|column| column.name());
    let is_flat = columns.iter().all(|column| {
        column.path().parts().len() == 1
            && column.max_def_level() == 1
            && column.max_rep_level() == 0
    });
    let is_own_library = footer
        .created_by()
        .is_some_and(|library| library.starts_with("parquet-rs"));
    is_own_library && is_flat && names.take(KEPT_COLUMNS.len()).eq(KEPT_COLUMNS)
}

/// Copies a column, with null in the erased rows unless they keep it. Returns true if that has removed a value.
fn copy_column<T: DataType>(
    source: &dyn RowGroupReader,
    group: &mut RowGroup<'_>,
    index: usize,
    is_erased: &[bool],
) -> Option<bool> {
    let mut values = read_column::<T>(source, index, is_erased.len())?;
    let mut is_changed = false;
    if index >= KEPT_COLUMNS.len() {
        for (value, is_erased) in values.iter_mut().zip(is_erased) {
            if *is_erased {
                is_changed |= value.take().is_some();
            }
        }
    }
    write_column::<T>(group, values.into_iter()).ok()?;
    Some(is_changed)
}

/// Returns the value of each row in an optional column.
fn read_column<T: DataType>(
    source: &dyn RowGroupReader,
    index: usize,
    rows: usize,
) -> Option<Vec<Option<T::T>>> {
    let mut column = T::get_column_reader(source.get_column_reader(index).ok()?)?;
    let mut levels: Vec<i16> = Vec::new();
    let mut non_null: Vec<T::T> = Vec::new();
    column
        .read_records(rows, Some(&mut levels), None, &mut non_null)
        .ok()?;
    if levels.len() != rows {
        return None;
    }

    let mut non_null = non_null.into_iter();
    let mut values = Vec::with_capacity(rows);
    for level in levels {
        values.push(if level == 0 {
            None
        } else {
            Some(non_null.next()?)
        });
    }
    Some(values)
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
