//! Names of consumer groups.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The full name of a group: its source, and its name within that.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupName {
    /// The stream, or `$all` for the log.
    pub source: String,
    /// The name.
    pub group: String,
}

impl GroupName {
    /// Returns true if the source is the whole log.
    pub fn is_all(&self) -> bool {
        self.source == annals_system_streams::names::ALL
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}::{}", self.source, self.group)
    }
}
