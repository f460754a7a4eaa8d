//! Repairs the checksums of arbitrary bytes, for the fuzz targets.

use super::*;

/// The same bytes with correct checksums, so that the fuzz targets get past them.
pub(crate) fn with_valid_checksums(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    if bytes.len() < STREAM_AT {
        return bytes;
    }
    if bytes[0] == VERSION_WITH_FIELDS || is_stub(&bytes) {
        return with_valid_header_checksum(bytes);
    }
    bytes[0] = VERSION;
    let stream_end = STREAM_AT + usize::from(u16_at(&bytes, STREAM_LEN_AT));
    let data_at = stream_end
        + usize::from(u16_at(&bytes, TYPE_LEN_AT))
        + u32_at(&bytes, METADATA_LEN_AT) as usize;
    if data_at > bytes.len() {
        return bytes;
    }
    let data_len = u32::try_from(bytes.len() - data_at).expect("a short input");
    bytes[DATA_LEN_AT..STREAM_AT].copy_from_slice(&data_len.to_le_bytes());
    let type_end = stream_end + usize::from(u16_at(&bytes, TYPE_LEN_AT));
    if let (Ok(event_type), Some((content, properties)), Some(id)) = (
        std::str::from_utf8(&bytes[stream_end..type_end]),
        labels(bytes[1]),
        id_at(&bytes),
    ) {
        let metadata = &bytes[type_end..data_at];
        let data = &bytes[data_at..];
        let checksum = event::checksum(id, event_type, content, properties, metadata, data);
        bytes[CHECKSUM_AT..STREAM_LEN_AT].copy_from_slice(&checksum.to_le_bytes());
    }
    let crc = header_crc(&bytes[..stream_end]);
    bytes[CRC_AT..POSITION_AT].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// The same stub, or record with optional fields, with a correct checksum of its header and fields.
fn with_valid_header_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let type_at = STREAM_AT + usize::from(u16_at(&bytes, STREAM_LEN_AT));
    let trailer_at = bytes.len().saturating_sub(fields::trailer_len(&bytes));
    let crc = if is_stub(&bytes) {
        header_crc(&bytes)
    } else {
        let header = &bytes[..type_at.min(bytes.len())];
        crc32c::crc32c_append(header_crc(header), &bytes[trailer_at..])
    };
    bytes[CRC_AT..POSITION_AT].copy_from_slice(&crc.to_le_bytes());
    bytes
}
