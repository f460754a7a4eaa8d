//! The changes to accounts and permissions that a restore undoes.
//!
//! They are events, so a restore loses those after its end. That makes revoked credentials valid
//! again. The restore does not repeat them, because it may be meant to undo one. It names them instead.

use std::collections::BTreeSet;

use annals_core::system_streams::names;
use annals_core::{Position, Revision};
use annals_store::Record;

use crate::erasures::LaterErasures;
use crate::manifest::Manifest;
use crate::place::Place;
use crate::segment;

/// The prefix of the stream that holds the metadata of another. Deleting an account appends to it.
const METASTREAM: &str = "$$";

/// The streams that decide who may log in or what a user may do, apart from those of single users.
const SETTINGS: [&str; 3] = [names::PROVIDERS, names::POLICIES, names::SETTINGS];

/// What the old cluster changed after the end of a restore, as far as the backups show it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaterChanges {
    /// The logins of the accounts that were changed or deleted, without those that were created later.
    pub accounts: BTreeSet<String>,
    /// The external identities that were revoked, disabled or enabled.
    pub identities: BTreeSet<String>,
    /// The streams of providers and permissions that were changed.
    pub settings: BTreeSet<String>,
    /// The last position that was examined.
    pub through: u64,
    /// The reason why a backup could not be read to its end.
    pub read_error: Option<String>,
}

impl LaterChanges {
    /// Reads the records after `end` from the restored backup, or from the newer one in `later`. An
    /// unreadable file ends the search without an error, because the restore does not need it.
    pub async fn find(
        place: &Place,
        manifest: &Manifest,
        later: &LaterErasures,
        end: Position,
    ) -> LaterChanges {
        let (place, manifest) = match later {
            LaterErasures::OfNewerBackup { place, manifest } => (place, &**manifest),
            LaterErasures::OfSameBackup | LaterErasures::Ignored => (place, manifest),
        };
        let mut changes = LaterChanges {
            through: end.get(),
            ..LaterChanges::default()
        };
        let mut created = BTreeSet::new();
        for (index, file) in manifest.segments.iter().enumerate() {
            if file.last <= end.get() {
                continue;
            }
            let pick = move |record: Record, _| {
                let is_wanted = record.position() > end && is_of_access(record.stream());
                is_wanted.then(|| (record.stream().to_owned(), record.revision()))
            };
            match segment::pick_from(place, manifest, index, pick).await {
                Ok(events) => {
                    for (stream, revision) in events {
                        changes.add(&stream, revision, &mut created);
                    }
                    changes.through = file.last;
                }
                Err(error) => {
                    changes.read_error = Some(error.to_string());
                    break;
                }
            }
        }
        changes.accounts.retain(|login| !created.contains(login));
        changes
    }

    /// Notes an event for which [`is_of_access`] holds. `created` collects the logins of new accounts.
    fn add(&mut self, stream: &str, revision: Revision, created: &mut BTreeSet<String>) {
        if let Some(login) = login_of(stream) {
            if revision == Revision::FIRST && stream.starts_with(names::ACCOUNT) {
                created.insert(login.to_owned());
            }
            self.accounts.insert(login.to_owned());
        } else if let Some(name) = stream.strip_prefix(names::IDENTITY) {
            self.identities.insert(name.to_owned());
        } else {
            self.settings.insert(stream.to_owned());
        }
    }
}

fn is_of_access(stream: &str) -> bool {
    login_of(stream).is_some() || stream.starts_with(names::IDENTITY) || SETTINGS.contains(&stream)
}

/// Returns the login of the account to which a stream or a metastream belongs.
fn login_of(stream: &str) -> Option<&str> {
    let described = stream.strip_prefix(METASTREAM).unwrap_or(stream);
    described.strip_prefix(names::ACCOUNT)
}
