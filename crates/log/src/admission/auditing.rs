//! The audit entries of a command, derived from the command itself.
//!
//! - Every deletion, every change of metadata, and every append to a stream that the table of system
//!   streams marks as audited has an entry, whichever protocol it came through.
//! - The entries are part of the proposal, and `apply` writes them if the command takes effect. So neither a
//!   disconnect nor a crash can separate them from it.

use annals_core::access::ACCOUNT_PREFIX;
use annals_core::erasure;
use annals_core::projection::Change;
use annals_core::system_streams::{StreamKind, SystemStream, names};
use annals_core::{
    Append, AuditEntries, Command, Expected, Housekeeping, Permission, Role, StreamName,
};
use annals_store::Store;

use super::author::{Author, Component};
use crate::audit::{self, Decision};
use crate::blocking::blocking;
use crate::resumable;

/// An operation and its object, such as `streams:delete` on `order-1`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Action {
    name: &'static str,
    on: String,
}

impl Action {
    fn new(name: &'static str, on: impl Into<String>) -> Action {
        Action {
            name,
            on: on.into(),
        }
    }
}

/// Returns the entries of an admitted command. Most appends have none.
pub(super) async fn entries(
    store: &Store,
    author: Author<'_>,
    command: &Command,
) -> Option<Box<AuditEntries>> {
    let caller = author.caller().filter(|caller| caller.is_audited())?;
    let mut entries = Vec::new();
    for Action { name, on } in actions_of(store, author, command).await {
        entries.push(audit::event(caller, name, &on, Decision::Allowed, ""));
    }
    AuditEntries::of(entries)
}

async fn actions_of(store: &Store, author: Author<'_>, command: &Command) -> Vec<Action> {
    let changes_account = matches!(
        author,
        Author::ComponentFor(Component::Accounts | Component::Providers, _)
    );
    let changes_erasure = matches!(author, Author::ComponentFor(Component::Erasure, _));
    let changes_work = matches!(author, Author::ComponentFor(Component::Work, _));
    match command {
        // The entry is one of the events of this append.
        Command::Append(_) if changes_account => Vec::new(),
        Command::Append(append) if changes_erasure => report_actions(append),
        Command::Append(append) if changes_work => {
            let mut actions = Vec::new();
            for (_, event) in &append.events {
                if let Some(change) = resumable::Change::parse(event.data()) {
                    let name = match change.halt {
                        Some(_) => "work:cancel",
                        None => "work:retry",
                    };
                    actions.push(Action::new(name, change.work.to_string()));
                }
            }
            actions
        }
        Command::Append(append) => {
            let mut actions = Vec::new();
            for (index, target) in (0u32..).zip(&append.targets) {
                if target.role != Role::Write {
                    continue;
                }
                let Some(action) = write_action(&target.stream) else {
                    continue;
                };
                // Entries for individual connectors replace the generic entry for the write.
                let details = Box::pin(connector_actions(store, append, index)).await;
                if details.is_empty() {
                    actions.push(action);
                }
                actions.extend(details);
            }
            actions
        }
        Command::Delete { stream, .. } => match stream.as_str().strip_prefix(ACCOUNT_PREFIX) {
            Some(login) => vec![Action::new("users:delete", login)],
            None => vec![Action::new(Permission::Delete.operation(), stream.as_str())],
        },
        Command::Tombstone { stream, .. } => {
            vec![Action::new("streams:tombstone", stream.as_str())]
        }
        // The import as a whole has an entry too. It covers the streams of applications and their metadata.
        Command::Import(import) => {
            let mut actions: Vec<Action> = Vec::new();
            for imported in &import.events {
                let is_listed = SystemStream::of(imported.stream.as_str())
                    .is_some_and(|row| row.kind != StreamKind::Unlisted);
                if is_listed {
                    actions.extend(write_action(&imported.stream));
                }
            }
            actions.sort();
            actions.dedup();
            actions
        }
        Command::Housekeeping(housekeeping) => match housekeeping {
            Housekeeping::StartScavenge { id } => {
                vec![Action::new("operations:startScavenge", id.to_string())]
            }
            Housekeeping::StopScavenge { id } => {
                let object = id.map(|id| id.to_string()).unwrap_or_default();
                vec![Action::new("operations:stopScavenge", object)]
            }
            Housekeeping::ChangeProjection(change) => {
                projection_action(change).into_iter().collect()
            }
            Housekeeping::Erasure(change) => erasure_actions(change),
            // No caller requests these through the gate.
            Housekeeping::Reclaim(_)
            | Housekeeping::Expire { .. }
            | Housekeeping::AllocateNode { .. }
            | Housekeeping::AcquireLease(_)
            | Housekeeping::ReleaseLease { .. }
            | Housekeeping::RaiseClusterVersion { .. } => Vec::new(),
        },
        Command::Project(_) => Vec::new(),
    }
}

/// Returns the entries for the appends to the records of erasures that a caller causes: a confirmation, or a retry.
fn report_actions(append: &Append) -> Vec<Action> {
    let mut actions = Vec::new();
    for (_, event) in &append.events {
        if let Ok(confirmed) = annals_json::from_slice::<erasure::Confirmed>(event.data()) {
            let id = confirmed.erasure.to_string();
            actions.push(Action::new("erasures:confirm", id));
        }
    }
    for target in &append.targets {
        let stream = target.stream.as_str();
        if stream != names::CONFIRMATIONS
            && let Some(id) = stream.strip_prefix(names::ERASURE)
        {
            actions.push(Action::new("erasures:retry", id));
        }
    }
    actions
}

/// Returns the entries for a command about an erasure or a legal hold.
fn erasure_actions(change: &erasure::Change) -> Vec<Action> {
    match change {
        erasure::Change::Start(request) => {
            let mut actions = vec![Action::new("erasures:start", request.id.to_string())];
            for stream in &request.subject.streams {
                actions.push(Action::new("streams:erase", stream.as_str()));
            }
            actions
        }
        erasure::Change::PlaceHold(hold) => vec![Action::new("holds:place", &hold.name)],
        erasure::Change::LiftHold(name) => vec![Action::new("holds:lift", name)],
        // Only the job of an erasure proposes this.
        erasure::Change::Redact { .. } => Vec::new(),
    }
}

/// Returns the entry for a change of a projection; none for the changes that runners and the leader make.
fn projection_action(change: &Change) -> Option<Action> {
    let action = match change {
        Change::IfDefined { change, .. } => return projection_action(change),
        Change::Create { .. } => "projections:create",
        Change::Update { .. } => "projections:update",
        Change::Enable { .. } => "projections:enable",
        Change::Disable { .. } => "projections:disable",
        Change::Reset { .. } => "projections:reset",
        Change::Delete { .. } => "projections:delete",
        Change::Rebuild { .. } => "projections:rebuild",
        Change::CancelRebuild { .. } => "projections:cancelRebuild",
        Change::ConfirmRebuild { .. } => "projections:confirmRebuild",
        Change::Retry { .. } => "projections:retry",
        Change::Skip { .. } => "projections:skip",
        Change::Switch { .. }
        | Change::Assign(_)
        | Change::End { .. }
        | Change::Fence { .. }
        | Change::ReplaceReason { .. } => return None,
    };
    Some(Action::new(action, change.name()?.as_str()))
}

/// Returns the entry for an append to a stream, if that is audited.
fn write_action(stream: &StreamName) -> Option<Action> {
    let row = SystemStream::of(stream.as_str())?;
    let changes_permissions = stream.is_metastream() || row.kind == StreamKind::Settings;
    if changes_permissions {
        Some(Action::new(
            Permission::WriteMetadata.operation(),
            stream.as_str(),
        ))
    } else if row.audited {
        Some(Action::new(Permission::Write.operation(), stream.as_str()))
    } else {
        None
    }
}

/// Returns an entry for each connector that is changed by an append to the stream of definitions.
///
/// Each event in that stream holds all definitions, so the changes are found by comparing the new
/// event with the one that the append expects. The result is empty for other streams, and if the
/// expected event is unknown.
async fn connector_actions(store: &Store, append: &Append, index: u32) -> Vec<Action> {
    let target = &append.targets[index as usize];
    if SystemStream::of(target.stream.as_str())
        .is_none_or(|row| row.kind != StreamKind::ConnectorDefinitions)
    {
        return Vec::new();
    }
    let mut events = append.events.iter().filter(|(target, _)| *target == index);
    let (Some((_, event)), None) = (events.next(), events.next()) else {
        return Vec::new();
    };

    let store = store.clone();
    let target = target.clone();
    let after = event.data().clone();
    let compare = move || {
        let before = match target.expected {
            Expected::NoStream => "{}".into(),
            Expected::Exactly(revision) => store.record_at(&target.stream, revision).ok()??.data(),
            Expected::Any | Expected::Exists | Expected::SoftDeleted | Expected::Tombstoned => {
                return None;
            }
        };
        connector_changes(&before, &after)
    };
    blocking(compare).await.unwrap_or_default()
}

/// Compares two documents with the definitions of connectors. None if one of them cannot be parsed.
fn connector_changes(before: &[u8], after: &[u8]) -> Option<Vec<Action>> {
    let before = annals_json::object(before).ok()?;
    let after = annals_json::object(after).ok()?;
    let mut actions = Vec::new();
    for (name, new) in &after {
        let Some(old) = before.get(name) else {
            actions.push(Action::new("connectors:create", name));
            continue;
        };
        let mut changes = Vec::new();
        if old["definition"] != new["definition"] {
            changes.push("connectors:update");
        }
        if old["generation"] != new["generation"] {
            changes.push("connectors:reset");
        }
        if old["paused"] != new["paused"] {
            changes.push(if new["paused"] == true {
                "connectors:pause"
            } else {
                "connectors:resume"
            });
        }
        if changes.is_empty() && old != new {
            // A replay, a skipped event, or a restart.
            changes.push("connectors:change");
        }
        actions.extend(changes.into_iter().map(|change| Action::new(change, name)));
    }
    let deleted = before.keys().filter(|name| !after.contains_key(*name));
    actions.extend(deleted.map(|name| Action::new("connectors:delete", name)));
    Some(actions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_a_connector_has_an_entry_that_names_it() {
        let before = br#"{"gone":{},"kept":{"version":1},"reset":{"generation":1},"edited":{"definition":"a"}}"#;
        let after =
            br#"{"new":{},"kept":{"version":1},"reset":{"generation":2},"edited":{"definition":"b","paused":true}}"#;
        let expected = [
            ("connectors:update", "edited"),
            ("connectors:pause", "edited"),
            ("connectors:create", "new"),
            ("connectors:reset", "reset"),
            ("connectors:delete", "gone"),
        ];
        assert_eq!(
            connector_changes(before, after),
            Some(expected.map(|(name, on)| Action::new(name, on)).to_vec())
        );
        assert_eq!(connector_changes(before, b"[]"), None);
    }
}
