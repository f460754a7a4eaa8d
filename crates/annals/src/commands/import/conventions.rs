//! What an import does with the naming conventions of its source.
//!
//! A target whose conventions were never set takes those of the source: the events of `$conventions`
//! are imported like any others. Otherwise the target keeps its own, which is how the conventions of
//! existing events are changed.

use std::sync::{Arc, Mutex};

use annals_backup::history;
use annals_backup::line::PortableEvent;
use annals_backup::target::Target;
use annals_client::ErrorCode;
use annals_client::conventions::{Conventions, InForce};
use annals_client::system_streams::names;

use super::lock::lock;
use crate::failure::Failure;

/// Decides which events of `$conventions` are imported. Clones share what they have seen.
#[derive(Clone, Default)]
pub(super) struct ConventionsFilter {
    /// The conventions of the target before the import.
    target: InForce,
    /// The latest conventions that were read from the source.
    source: Arc<Mutex<Option<Conventions>>>,
}

impl ConventionsFilter {
    /// Reads the conventions of the target.
    pub(super) async fn for_target(target: &Target) -> Result<ConventionsFilter, Failure> {
        Ok(ConventionsFilter {
            target: target.conventions().await?,
            source: Arc::default(),
        })
    }

    /// True if an event of the source must not be imported.
    pub(super) fn omits(&self, event: &PortableEvent) -> bool {
        if event.stream != names::CONVENTIONS {
            return false;
        }
        *lock(&self.source) = history::conventions_in(&event.stream, &event.data);
        self.target.revision.is_some()
    }

    /// Prints how the conventions were treated, if that may be unexpected. `error` has ended the import.
    pub(super) fn report(&self, error: Option<&annals_backup::Error>) {
        let source = lock(&self.source);
        let differ = source
            .as_ref()
            .is_some_and(|source| *source != self.target.conventions);
        if differ && self.target.revision.is_some() {
            eprintln!(
                "note: the source has other naming conventions. The target keeps its own, and indexes the \
                 events by them: see `annals log conventions show`"
            );
        }
        if let Some(annals_backup::Error::Cluster(error)) = error
            && error.code() == Some(ErrorCode::ConventionsFixed)
        {
            eprintln!(
                "note: the source has other naming conventions. To keep those of the target, run `annals \
                 log conventions update` there without flags, and repeat the import"
            );
        }
    }
}
