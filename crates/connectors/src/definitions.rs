//! Changes of the definitions. Each event of `$connectors` has all of them, so a change rewrites that document.

use annals_core::system_streams::connectors::{
    self, ConnectorEntry, ConnectorReport, DEFINITIONS, REPORT,
};
use annals_core::system_streams::{CONNECTOR_WORKERS, names};
use annals_core::{EventType, Expected, StreamName};
use annals_log::Failure;
use serde_json::json;

use crate::documents::{Written, to_json, unfinished};
use crate::streams::{self, Entries};
use crate::{Connectors, invalid};

/// The maximum number of connectors in a cluster. Each uses two of the subscriptions that a worker may have.
const CONNECTORS_MAX: usize = 200;

/// The type of the events of `$connectors`.
const DEFINED: &str = "$ConnectorsDefined";

const ADMINS: &str = annals_core::access::ADMINS;

impl Connectors<'_> {
    /// Returns all connectors by name.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`], or [`Failure::Invalid`] if the definitions cannot be parsed.
    pub async fn entries(&self) -> Result<Entries, Failure> {
        Ok(self.latest::<Entries>(&streams::definitions()).await?.1)
    }

    /// Returns one connector.
    ///
    /// # Errors
    /// [`Failure::ConnectorNotFound`], or as [`Connectors::entries`].
    pub async fn entry(&self, name: &str) -> Result<ConnectorEntry, Failure> {
        let mut entries = self.entries().await?;
        entries.remove(name).ok_or_else(|| missing(name))
    }

    /// Gives workers their permissions on those streams of a connector that have no metadata yet. It must precede
    /// [`Connectors::apply`], and so must the creation of the connector's group.
    ///
    /// # Errors
    /// [`Failure::Invalid`] for the name, or the failure of a write.
    pub async fn prepare(&self, name: &str) -> Result<(), Failure> {
        connectors::check_name(name).map_err(invalid)?;

        // Workers may read all of these streams. The columns name who may write events, and who may write metadata.
        let permissions = [
            (DEFINITIONS.to_owned(), ADMINS, ADMINS),
            (names::CONNECTOR_OWNERS.to_owned(), ADMINS, ADMINS),
            (connectors::reports(name), CONNECTOR_WORKERS, ADMINS),
            (connectors::offsets(name), CONNECTOR_WORKERS, ADMINS),
            (
                connectors::parked(name),
                CONNECTOR_WORKERS,
                CONNECTOR_WORKERS,
            ),
        ];
        for (stream, write, write_metadata) in permissions {
            let acl = json!({
                "$r": CONNECTOR_WORKERS,
                "$w": write,
                "$d": ADMINS,
                "$mr": CONNECTOR_WORKERS,
                "$mw": write_metadata,
            });
            let metadata = json!({ "$acl": acl }).to_string();
            let metastream = StreamName::new(stream)?.metastream();
            self.write(
                &metastream,
                Expected::NoStream,
                EventType::METADATA,
                metadata,
            )
            .await?;
        }
        Ok(())
    }

    /// Creates a connector, or replaces its definition. An existing connector keeps its checkpoint.
    ///
    /// # Errors
    /// [`Failure::Invalid`] if the kind would change or there are too many connectors, or the failure of the write.
    pub async fn apply(&self, name: &str, new: &ConnectorEntry) -> Result<(), Failure> {
        // A deleted connector of this name may have received its version from a clock that is ahead.
        let reports = StreamName::new(connectors::reports(name))?;
        let (_, report) = self.latest::<ConnectorReport>(&reports).await?;
        self.rewrite(|all| {
            let last_version = all.get(name).map_or(report.version, |old| old.version);
            define(all, name, new, self.next_version(last_version))
        })
        .await
    }

    /// Pauses a connector, or resumes one that is paused or has stopped.
    ///
    /// # Errors
    /// [`Failure::ConnectorNotFound`], or the failure of the write.
    pub async fn set_paused(&self, name: &str, paused: bool) -> Result<(), Failure> {
        self.change(name, |entry| {
            entry.paused = paused;
            Ok(())
        })
        .await
    }

    /// Resets a connector, so that it starts again after a position. Its parked events are dropped.
    ///
    /// # Errors
    /// As [`Connectors::set_paused`].
    pub async fn reset(&self, name: &str, after: u64, truncate: bool) -> Result<(), Failure> {
        let parked = self.parked(name).await?;
        self.change(name, |entry| {
            entry.generation = entry.version;
            entry.after = after;
            entry.truncate = truncate;
            entry.replay_before = 0;
            entry.single_replays.clear();
            entry.skipped.clear();
            Ok(())
        })
        .await?;
        let dropped = self.drop_parked(name, parked.revisions.end, None).await;
        dropped.map(drop).map_err(unfinished)
    }

    /// Removes a connector with its parked events. The caller must then delete the connector's group, and call
    /// [`Connectors::report_deletion`].
    ///
    /// # Errors
    /// As [`Connectors::set_paused`].
    pub async fn remove(&self, name: &str) -> Result<(), Failure> {
        self.rewrite(|all| all.remove(name).map(drop).ok_or_else(|| missing(name)))
            .await?;
        let dropped = self.drop_parked(name, u64::MAX, None).await;
        dropped.map(drop).map_err(unfinished)
    }

    /// Appends the final report of a deleted connector. It fences the worker, so later events cannot be in the target.
    ///
    /// # Errors
    /// [`Failure::unfinished`], because the connector is removed already.
    pub async fn report_deletion(&self, name: &str) -> Result<(), Failure> {
        let stream = StreamName::new(connectors::reports(name)).map_err(Failure::unfinished)?;
        loop {
            let (expected, mut report) = match self.latest::<ConnectorReport>(&stream).await {
                Ok(latest) => latest,
                // A report that cannot be parsed stays, so that erasures continue to name the connector.
                Err(Failure::Invalid { .. }) => return Ok(()),
                Err(failure) => return Err(unfinished(failure)),
            };
            if expected == Expected::NoStream {
                return Ok(());
            }
            report.history.is_deleted = true;
            report.history.deleted_at = Some(streams::now_millis(self.log.store()));
            report.error = None;

            // After a conflict, the worker has reported in the meantime.
            let json = to_json(&report);
            let written = self.write(&stream, expected, REPORT, json).await;
            if written.map_err(unfinished)? == Written::Applied {
                return Ok(());
            }
        }
    }

    /// Modifies one connector, and gives it a new version.
    pub(crate) async fn change(
        &self,
        name: &str,
        change: impl Fn(&mut ConnectorEntry) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.rewrite(|all| {
            let entry = all.get_mut(name).ok_or_else(|| missing(name))?;
            entry.version = self.next_version(entry.version);
            change(entry)
        })
        .await
    }

    /// Modifies the definitions with optimistic concurrency. After a conflict, `change` is called again.
    async fn rewrite(
        &self,
        change: impl Fn(&mut Entries) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let stream = streams::definitions();
        loop {
            let (expected, mut all) = self.latest::<Entries>(&stream).await?;
            change(&mut all)?;
            let json = to_json(&all);
            if self.write(&stream, expected, DEFINED, json).await? == Written::Applied {
                return Ok(());
            }
        }
    }

    /// Versions are times, so that a connector is newer than a deleted one whose checkpoint a target still has.
    fn next_version(&self, last: u64) -> u64 {
        streams::now_millis(self.log.store()).max(last.saturating_add(1))
    }
}

/// Adds a connector, or replaces its definition.
fn define(
    all: &mut Entries,
    name: &str,
    new: &ConnectorEntry,
    version: u64,
) -> Result<(), Failure> {
    if let Some(old) = all.get_mut(name) {
        if old.kind != new.kind || old.is_source != new.is_source {
            return Err(invalid(
                "the kind of a connector cannot be changed: delete it first, or use a different name",
            ));
        }
        old.definition.clone_from(&new.definition);
        old.version = version;
        return Ok(());
    }

    if all.len() >= CONNECTORS_MAX {
        return Err(invalid("there are too many connectors"));
    }
    let entry = ConnectorEntry {
        version,
        generation: version,
        ..new.clone()
    };
    all.insert(name.to_owned(), entry);
    Ok(())
}

fn missing(name: &str) -> Failure {
    Failure::ConnectorNotFound(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sink(kind: &str, definition: &str, after: u64) -> ConnectorEntry {
        ConnectorEntry {
            kind: kind.to_owned(),
            definition: definition.to_owned(),
            after,
            ..ConnectorEntry::default()
        }
    }

    #[test]
    fn a_new_definition_keeps_the_checkpoint_and_the_kind() {
        let mut all = Entries::new();
        define(&mut all, "crm", &sink("http", "first", 7), 1).expect("it is created");
        define(&mut all, "crm", &sink("http", "second", 99), 2).expect("it is changed");
        assert!(define(&mut all, "crm", &sink("kafka", "third", 7), 3).is_err());

        let expected = ConnectorEntry {
            version: 2,
            generation: 1,
            ..sink("http", "second", 7)
        };
        assert_eq!(all["crm"], expected);
    }
}
