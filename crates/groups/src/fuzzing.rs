//! Entry points for the fuzz targets (`fuzz/`). Not a public interface.

use annals_core::Revision;

use crate::definition_log::{Change, Definitions};

/// Checks that a change of group definitions that can be decoded survives a round trip.
pub fn definitions(bytes: &[u8]) -> String {
    match Change::decode(bytes) {
        Ok(change) => {
            let again = Change::decode(&change.encode()).expect("as it was encoded");
            assert_eq!(again, change);
            let mut definitions = Definitions::default();
            definitions.apply(Revision::FIRST, change);
            format!("{} groups", definitions.iter().count().min(3))
        }
        Err(error) => error.to_string(),
    }
}
