//! Checks a KurrentDB cluster before a migration: what Annals will reject, deny or treat differently.
//!
//! [`check`] reads the source through the public protocol, and writes nothing. The rules are pure
//! functions of what it has read: `content` for events, `permissions` for ACLs and consumer groups, and
//! `projections` for definitions. Only scripts are judged by the target, which compiles them.
//!
//! The source does not show which account does what. So a finding about permissions names every account
//! that loses one, whether or not it uses it. Identities from LDAP or OAuth and the filters of
//! subscriptions are not checked.

mod content;
mod findings;
mod permissions;
mod projections;

use annals_client::{Client, ErrorCode, Place, QueryScript};

pub use self::findings::{Finding, Findings, Rule, Severity};
use self::permissions::{ConsumerGroup, Permissions};
use self::projections::Definitions;
use crate::admission::Renames;
use crate::error::Error;
use crate::history::{EventSelection, Reader};
use crate::line::PortableEvent;

/// Reads the whole source, and returns what a migration to the target would change. `selection` and
/// `renames` are those of the import. `on_progress` is called with each position of the source.
///
/// # Errors
/// The log of the source cannot be read. If its accounts or groups cannot be listed, or if the target
/// cannot compile a script, that is a finding of [`Rule::Unchecked`].
pub async fn check(
    source: &Client,
    target: &Client,
    selection: &EventSelection,
    renames: &Renames,
    mut on_progress: impl FnMut(u64),
) -> Result<Findings, Error> {
    let mut findings = Findings::default();
    let mut permissions = Permissions::default();
    let mut definitions = Definitions::default();

    // One pass over the log finds the events, the ACLs and the scripts.
    let everything = EventSelection {
        system: true,
        ..EventSelection::default()
    };
    let mut reader = Reader::new(source.clone(), everything, None);
    while let Some(event) = reader.next().await? {
        on_progress(event.position);
        let event = PortableEvent::from(event);
        content::check(&event, selection, renames, &mut findings);
        permissions.observe(&event, selection);
        definitions.observe(&event);
    }

    // The formats in which accounts and groups are stored are not public, so list those.
    let accounts = source.users().list(None).await.unwrap_or_else(|error| {
        let subject = format!("the accounts and their permissions: {error}");
        findings.add(Rule::Unchecked, subject);
        Vec::new()
    });
    let groups = list_groups(source).await.unwrap_or_else(|error| {
        findings.add(Rule::Unchecked, format!("the consumer groups: {error}"));
        Vec::new()
    });
    permissions.check(&accounts, &groups, &mut findings);
    definitions.check(&mut findings);

    // The target compiles each script.
    for (name, script) in definitions.scripts() {
        match compile(target, script).await {
            Ok(()) => {}
            Err(error) if rejects_script(&error) => {
                findings.add(Rule::Script, format!("{name:?}: {error}"));
            }
            Err(error) => findings.add(Rule::Unchecked, format!("the script of {name:?}: {error}")),
        }
    }
    Ok(findings)
}

async fn list_groups(source: &Client) -> Result<Vec<ConsumerGroup>, annals_client::Error> {
    let mut groups = Vec::new();
    for info in source.groups().list(None).await? {
        groups.push(ConsumerGroup {
            source: info.event_source,
            name: info.group_name,
            parked: info.parked_message_count,
        });
    }
    Ok(groups)
}

/// Runs a script as a query over no events, which stores and emits nothing.
async fn compile(target: &Client, script: &str) -> Result<(), annals_client::Error> {
    let projections = target.projections();
    let start = Some(Place::Position(0));
    let mut responses = projections
        .query(QueryScript::Text(script), None, start)
        .await?;
    while responses.next().await?.is_some() {}
    Ok(())
}

/// True if the script is the reason why a query has failed.
fn rejects_script(error: &annals_client::Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::InvalidRequest | ErrorCode::InvalidScript)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the examples of one rule.
    pub(super) fn examples(findings: &Findings, rule: Rule) -> Vec<String> {
        let finding = findings.iter().find(|finding| finding.rule == rule);
        finding.map_or_else(Vec::new, |finding| finding.examples.clone())
    }

    #[test]
    fn a_target_that_cannot_run_a_query_does_not_reject_the_script() {
        let denied = annals_client::Error::AccessDenied("ann".into());
        let unreachable = annals_client::Error::NoNode("down".into());
        assert!(!rejects_script(&denied));
        assert!(!rejects_script(&unreachable));
    }
}
