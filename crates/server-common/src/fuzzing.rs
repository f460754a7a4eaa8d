//! What the entry points for the fuzz targets share. Not a public interface.

use annals_log::Failure;
use bytes::Bytes;

use crate::status::ToStatus as _;
use crate::status::v2::Recipient;

/// Describes the result of parsing a request.
pub fn describe<T>(result: Result<T, Failure>) -> String {
    match result {
        Ok(_) => "accepted".to_owned(),
        // Every failure must have a status for every generation of clients.
        Err(failure) => {
            let v1 = failure.v1();
            let v2 = failure.v2(Recipient::default());
            let _ = failure.entry();
            format!(
                "{} {} {}",
                failure.label(),
                v1.code() as i32,
                v2.code() as i32
            )
        }
    }
}

/// Decodes a request.
pub fn message<M: prost::Message + Default>(bytes: &[u8]) -> Option<M> {
    M::decode(Bytes::copy_from_slice(bytes)).ok()
}
