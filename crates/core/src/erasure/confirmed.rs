//! A person's statement that manual rows of a report need no further action. No rule reads it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The data of an event in [`super::confirmations_stream`]. The event has the author and the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmed {
    /// The erasure in whose report the rows were confirmed.
    pub erasure: Uuid,
    /// Why they need no further action; at most [`super::REASON_BYTES_MAX`] bytes.
    pub reason: String,
    /// One claim for each row.
    pub claims: Vec<Claim>,
}

/// The confirmation of one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    /// Identifies the row in every report to which the claim applies. If that is one report, it starts with the id
    /// of the erasure and a slash.
    pub subject: String,
    /// True if it also covers the redactions that come after it.
    pub is_final: bool,
}

impl Confirmed {
    /// The type of the event.
    pub const TYPE: &str = "$erasureConfirmed";

    /// True if a claim applies to the report of another erasure too.
    pub fn affects_other_erasures(&self) -> bool {
        let prefix = format!("{}/", self.erasure);
        self.claims
            .iter()
            .any(|claim| !claim.subject.starts_with(&prefix))
    }

    /// Returns the data of the event.
    pub fn to_json(&self) -> Bytes {
        super::to_json(self)
    }
}
