//! The cache of the parsed permissions by prefix.
//!
//! The key is the position of the document, which is a register. So a decision costs no lookup in the
//! database, whether or not there is a document.

use std::sync::Arc;

use annals_core::Position;
use annals_core::access::policies::Policies;
use parking_lot::Mutex;

use crate::error::Error;
use crate::format::record::Record;

/// The document that was parsed last, with its position.
#[derive(Default)]
pub(crate) struct PoliciesCache(Mutex<Option<(Position, Arc<Policies>)>>);

impl PoliciesCache {
    /// Returns the document at a position. `load` returns its record or its stub, which keeps the data.
    pub(crate) fn get(
        &self,
        at: Position,
        load: impl FnOnce() -> Result<Record, Error>,
    ) -> Result<Arc<Policies>, Error> {
        // The lock is held while parsing, so that concurrent readers do not all parse a new document.
        let mut cached = self.0.lock();
        if let Some((position, policies)) = &*cached
            && *position == at
        {
            return Ok(Arc::clone(policies));
        }
        let policies = Arc::new(Policies::parse_stored(load()?.data_slice()));
        *cached = Some((at, Arc::clone(&policies)));
        Ok(policies)
    }
}
