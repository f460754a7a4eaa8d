//! The settings that the log itself records: the permissions by prefix, and the naming conventions.

use std::sync::Arc;

use annals_core::Revision;
use annals_core::access::policies::Policies;
use annals_core::conventions::{CategoryRule, Conventions};

use crate::Store;
use crate::disk::database::Reach;
use crate::error::Error;
use crate::format::record::Record;
use crate::writes::conventions::parse_stored;

impl Store {
    /// The permissions by prefix that are in force; `None` if no document was ever written.
    ///
    /// # Errors
    /// [`Error`].
    pub fn policies(&self) -> Result<Option<Arc<Policies>>, Error> {
        let state = self.state();
        let Some(at) = state.policies_position() else {
            return Ok(None);
        };
        let load = || state.record(at, Reach::Disk);
        state.policies.get(at, load).map(Some)
    }

    /// The event that has those permissions, or its stub.
    ///
    /// # Errors
    /// [`Error`].
    pub fn policies_record(&self) -> Result<Option<Record>, Error> {
        let state = self.state();
        let position = state.policies_position();
        position.map(|at| state.record(at, Reach::Disk)).transpose()
    }

    /// Returns the rule for categories. It is final if the log had an application event or a projection
    /// before this call.
    pub fn category_rule(&self) -> CategoryRule {
        let in_force = self.state().conventions_in_force();
        in_force.map_or(CategoryRule::DEFAULT, |in_force| in_force.category)
    }

    /// Returns the conventions, and the revision of the event that has set them, if one has. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn conventions(&self) -> Result<(Conventions, Option<Revision>), Error> {
        let state = self.state();
        let Some(in_force) = state.conventions_in_force() else {
            return Ok((Conventions::default(), None));
        };
        let record = state.record(in_force.position, Reach::Disk)?;
        Ok((parse_stored(&record)?, Some(record.revision())))
    }
}
