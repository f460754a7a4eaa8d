//! The origin of events: their authenticated author, and the salt of their checksums.
//!
//! The admission gate puts both into the [`Proposal`], and `apply` stores them in each
//! record that the command writes. No client can choose either, and a stub keeps neither.

use sha2::{Digest, Sha256};

use crate::projection::Registry;
use crate::{Command, Position, Proposal};

/// Precedes the name of a projection in the author of the events that it writes. No login name
/// starts with `$`.
pub const PROJECTION_AUTHOR: &str = "$projection:";

/// Random bytes that the checksum of one event covers.
///
/// A stub keeps the checksum. Without a salt, that would confirm a guess at content with few possible
/// values, such as a date of birth.
pub type Salt = [u8; 16];

/// The random value from which the salts of all events of one command are derived. It is stored only
/// in the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SaltSeed(pub [u8; 16]);

impl SaltSeed {
    /// Returns the salt of the event at a position. It reveals nothing about the salts of the
    /// command's other events.
    pub fn salt_at(&self, position: Position) -> Salt {
        let digest = Sha256::new()
            .chain_update(self.0)
            .chain_update(position.get().to_le_bytes())
            .finalize();
        let (salt, _) = digest.split_first_chunk().expect("a digest has 32 bytes");
        *salt
    }
}

/// The origin of all events of one command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin<'a> {
    /// The name of the caller, or [`PROJECTION_AUTHOR`] and the name of a projection. `None` for the
    /// server's own events, and for callers of a cluster without authentication.
    pub created_by: Option<std::borrow::Cow<'a, str>>,
    /// The seed of the salts, if the events are salted.
    pub seed: Option<&'a SaltSeed>,
}

impl<'a> Origin<'a> {
    /// Returns the origin of the events that a proposal writes. `projections` is
    /// called only for the step of a projection.
    #[inline]
    pub fn of(proposal: &'a Proposal, projections: impl FnOnce() -> Registry) -> Origin<'a> {
        let name = proposal.principal.name.as_str();
        let created_by = if let Command::Project(step) = &proposal.command {
            // The owner lends its permissions to a projection, but does not choose what it writes.
            projections()
                .get(step.projection)
                .map(|projection| format!("{PROJECTION_AUTHOR}{}", projection.name).into())
        } else if name.is_empty() {
            None
        } else {
            Some(name.into())
        };
        Origin {
            created_by,
            seed: proposal.seed.as_ref(),
        }
    }
}
