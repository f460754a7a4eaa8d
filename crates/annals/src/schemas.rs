//! JSON schemas for the output of all commands.
//!
//! Schemas are generated from the types that are printed, so neither can change without the other.
//! They are also checked in under `docs/schemas`, where reviewers see every change. Tests compare
//! the two, and run every command here against a real cluster.

use annals_client::erasures::{ErasureJson, HoldJson};
use annals_client::event_json::EventJson;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform as _};
use schemars::{JsonSchema, Schema};
use serde_json::Value;

use crate::commands::{
    auth, backup, catalog, cluster, connector, context, conventions, doctor, erasure, explain,
    export, group, hold, import, log, logs, node, policy, projection, provider, scavenge, schema,
    sql, stream, timer, user, verify, whoami, work,
};

/// The form of a command's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// One object.
    Once,
    /// One object per line.
    Lines,
    /// One object, on standard error.
    StandardError,
}

impl Shape {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Shape::Once => "one object",
            Shape::Lines => "one object per line",
            Shape::StandardError => "one object, on standard error",
        }
    }
}

/// The output of a command with `-o json`.
pub(crate) struct Printed {
    /// The command without `annals`, and the flag that selects this output, if it has several.
    pub(crate) command: &'static str,
    pub(crate) how: Shape,
    /// Name of the schema file, without `.json`.
    pub(crate) name: &'static str,
    make: fn() -> Schema,
}

/// Every command that has `-o json`.
pub(crate) const PRINTED: &[Printed] = &[
    of::<stream::Written>("stream append", Shape::Once, "stream-written"),
    of::<EventJson<'static>>("stream read", Shape::Lines, "event"),
    of::<EventJson<'static>>("stream tail", Shape::Lines, "event"),
    of::<EventJson<'static>>("stream diff", Shape::Lines, "event"),
    of::<stream::Listed>("stream ls", Shape::Lines, "stream-listed"),
    of::<stream::Described>("stream show", Shape::Once, "stream"),
    of::<stream::Written>("stream delete", Shape::Once, "stream-written"),
    of::<stream::Written>("stream tombstone", Shape::Once, "stream-written"),
    of::<erasure::start::ErasureRequested<'static>>(
        "erasure create",
        Shape::Once,
        "erasure-requested",
    ),
    of::<stream::Metadata>("stream meta show", Shape::Once, "stream-metadata"),
    of::<stream::Written>("stream meta set", Shape::Once, "stream-written"),
    of::<EventJson<'static>>("log read", Shape::Lines, "event"),
    of::<EventJson<'static>>("log tail", Shape::Lines, "event"),
    of::<log::LocatedPoint>("log locate", Shape::Once, "moment"),
    of::<catalog::CatalogType>("catalog ls", Shape::Lines, "catalog-type"),
    of::<catalog::CatalogType>("catalog show", Shape::Once, "catalog-type"),
    of::<schema::SchemaCheck>("schema check", Shape::Once, "schema-check"),
    of::<schema::ChangedSchema>("schema apply", Shape::Once, "schema-changed"),
    of::<schema::ListedSchema>("schema ls", Shape::Lines, "schema"),
    of::<schema::ChangedSchema>("schema delete", Shape::Once, "schema-changed"),
    of::<group::ChangedGroup>("group create", Shape::Once, "group-changed"),
    of::<group::Described>("group ls", Shape::Lines, "group"),
    of::<group::Described>("group show", Shape::Once, "group"),
    of::<group::ChangedGroup>("group update", Shape::Once, "group-changed"),
    of::<group::ChangedGroup>("group delete", Shape::Once, "group-changed"),
    of::<EventJson<'static>>("group consume", Shape::Lines, "event"),
    of::<group::consumers::AllowedConsumers>("group consumers", Shape::Once, "group-consumers"),
    of::<group::Parked>("group parked ls", Shape::Lines, "parked-event"),
    of::<group::ChangedGroup>("group parked retry", Shape::Once, "group-changed"),
    of::<group::ChangedGroup>("group parked drop", Shape::Once, "group-changed"),
    of::<projection::DryRunLine>("projection test", Shape::Lines, "projection-tested"),
    of::<projection::ChangedProjection>("projection apply", Shape::Once, "projection-changed"),
    of::<projection::ChangedProjection>("projection create", Shape::Once, "projection-changed"),
    of::<projection::DescribedProjection>("projection ls", Shape::Lines, "projection"),
    of::<projection::DescribedProjection>("projection show", Shape::Once, "projection"),
    of::<projection::FoldedState>("projection state", Shape::Once, "projection-state"),
    of::<projection::FoldedState>("projection state --result", Shape::Once, "projection-state"),
    of::<projection::ListedState>(
        "projection state --all",
        Shape::Lines,
        "projection-partition",
    ),
    of::<projection::FoundLine>("projection state --rows", Shape::Lines, "projection-found"),
    of::<projection::ListedState>("projection query", Shape::Lines, "projection-partition"),
    of::<projection::ChangedProjection>("projection rebuild", Shape::Once, "projection-changed"),
    of::<projection::ListedFailure>("projection parked ls", Shape::Lines, "projection-failure"),
    of::<projection::RetriedEvents>("projection parked retry", Shape::Once, "projection-retried"),
    of::<projection::RetriedEvents>("projection parked drop", Shape::Once, "projection-retried"),
    of::<projection::ScriptVersion>("projection versions", Shape::Lines, "projection-version"),
    of::<projection::ProjectionReaders>("projection grant", Shape::Once, "projection-readers"),
    of::<projection::ProjectionReaders>("projection revoke", Shape::Once, "projection-readers"),
    of::<projection::ChangedProjection>("projection update", Shape::Once, "projection-changed"),
    of::<projection::ChangedProjection>("projection resume", Shape::Once, "projection-changed"),
    of::<projection::ChangedProjection>("projection pause", Shape::Once, "projection-changed"),
    of::<projection::ChangedProjection>("projection reset", Shape::Once, "projection-changed"),
    of::<projection::ChangedProjection>("projection delete", Shape::Once, "projection-changed"),
    of::<sql::SqlRow>("sql", Shape::Lines, "sql-row"),
    of::<connector::TriedLine>("connector test", Shape::Lines, "connector-tried"),
    of::<connector::ChangedConnector>("connector apply", Shape::Lines, "connector-changed"),
    of::<connector::DescribedConnector>("connector ls", Shape::Lines, "connector"),
    of::<connector::DescribedConnector>("connector show", Shape::Once, "connector"),
    of::<connector::ChangedConnector>("connector pause", Shape::Once, "connector-changed"),
    of::<connector::ChangedConnector>("connector resume", Shape::Once, "connector-changed"),
    of::<connector::ChangedConnector>("connector reset", Shape::Once, "connector-changed"),
    of::<connector::ParkedByConnector>("connector parked ls", Shape::Lines, "connector-parked"),
    of::<connector::ChangedConnector>("connector parked retry", Shape::Once, "connector-changed"),
    of::<connector::ChangedConnector>("connector parked drop", Shape::Once, "connector-changed"),
    of::<connector::ChangedConnector>("connector delete", Shape::Once, "connector-changed"),
    of::<user::Account>("user ls", Shape::Lines, "account"),
    of::<user::Account>("user show", Shape::Once, "account"),
    of::<user::ChangedUser>("user create", Shape::Once, "account-changed"),
    of::<user::ChangedUser>("user update", Shape::Once, "account-changed"),
    of::<user::ChangedUser>("user password", Shape::Once, "account-changed"),
    of::<user::key::CreatedKey>("user key create", Shape::Once, "api-key-created"),
    of::<user::key::ListedKey>("user key ls", Shape::Lines, "api-key"),
    of::<user::ChangedUser>("user key revoke", Shape::Once, "account-changed"),
    of::<user::key::GeneratedKey>("user key generate", Shape::Once, "api-key-generated"),
    of::<user::key::Delegates>("user delegates", Shape::Once, "account-delegates"),
    of::<user::ChangedUser>("user disable", Shape::Once, "account-changed"),
    of::<user::ChangedUser>("user enable", Shape::Once, "account-changed"),
    of::<user::external::RevokedIdentity>("user revoke", Shape::Once, "identity-revoked"),
    of::<user::ChangedUser>("user delete", Shape::Once, "account-changed"),
    of::<provider::ChangedProvider>("auth provider apply", Shape::Once, "provider-changed"),
    of::<provider::DescribedProvider>("auth provider ls", Shape::Lines, "provider"),
    of::<provider::DescribedProvider>("auth provider show", Shape::Once, "provider"),
    of::<provider::ChangedProvider>("auth provider delete", Shape::Once, "provider-changed"),
    of::<whoami::DescribedCaller>("auth login", Shape::Once, "caller"),
    of::<whoami::DescribedCaller>("auth whoami", Shape::Once, "caller"),
    of::<cluster::status::Status>("cluster show", Shape::Once, "cluster-status"),
    of::<cluster::Changed>("cluster add", Shape::Once, "member-changed"),
    of::<cluster::Changed>("cluster promote", Shape::Once, "member-changed"),
    of::<cluster::Changed>("cluster remove", Shape::Once, "member-changed"),
    of::<cluster::replace::Replaced>("cluster replace", Shape::Once, "member-replaced"),
    of::<cluster::scale::Scaled>("cluster scale", Shape::Once, "cluster-scaled"),
    of::<cluster::Changed>("cluster transfer-leader", Shape::Once, "member-changed"),
    of::<cluster::Raised>("cluster raise", Shape::Once, "cluster-version-raised"),
    of::<cluster::hash::Hashes>("cluster hash", Shape::Once, "cluster-hash"),
    of::<node::Drained>("node drain", Shape::Lines, "node-drained"),
    of::<node::Resumed>("node resume", Shape::Once, "node-resumed"),
    of::<node::Readiness>("node check", Shape::Once, "node-check"),
    of::<node::Info>("node show", Shape::Once, "node-info"),
    of::<logs::ShownLevel>("node log-level", Shape::Once, "log-level"),
    of::<logs::Logged>("node logs", Shape::Lines, "log-line"),
    of::<node::recover::Outcome>("node recover", Shape::Once, "node-recovered"),
    of::<scavenge::Scavenge>("log scavenge start", Shape::Once, "scavenge"),
    of::<scavenge::Scavenge>("log scavenge show", Shape::Once, "scavenge"),
    of::<scavenge::Scavenge>("log scavenge stop", Shape::Once, "scavenge"),
    of::<work::Work>("work ls", Shape::Lines, "work"),
    of::<work::Work>("work retry", Shape::Once, "work"),
    of::<work::Work>("work cancel", Shape::Once, "work"),
    of::<ErasureJson<'static>>("erasure show", Shape::Once, "erasure"),
    of::<ErasureJson<'static>>("erasure ls", Shape::Lines, "erasure"),
    of::<ErasureJson<'static>>("erasure retry", Shape::Once, "erasure"),
    of::<ErasureJson<'static>>("erasure confirm", Shape::Once, "erasure"),
    of::<stream::Written>("timer set", Shape::Once, "stream-written"),
    of::<stream::Written>("timer cancel", Shape::Once, "stream-written"),
    of::<stream::Written>("timer release", Shape::Once, "stream-written"),
    of::<timer::ListedTimer>("timer ls", Shape::Lines, "timer"),
    of::<hold::ChangedHold>("hold create", Shape::Once, "hold-changed"),
    of::<hold::ChangedHold>("hold delete", Shape::Once, "hold-changed"),
    of::<HoldJson<'static>>("hold ls", Shape::Lines, "hold"),
    of::<policy::AppliedPolicies>("auth policy apply", Shape::Once, "policies-applied"),
    of::<policy::AppliedPolicies>("auth policy delete", Shape::Once, "policies-applied"),
    of::<policy::ShownPolicies>("auth policy show", Shape::Once, "policies"),
    of::<conventions::ShownConventions>("log conventions show", Shape::Once, "conventions"),
    of::<conventions::ShownConventions>("log conventions update", Shape::Once, "conventions"),
    of::<auth::CheckedPermission>("auth check", Shape::Once, "permission"),
    of::<backup::BackupSummary>("backup create", Shape::Once, "backup"),
    of::<backup::Listed>("backup ls", Shape::Lines, "backup-listed"),
    of::<backup::Verified>("backup verify", Shape::Once, "backup-verified"),
    of::<backup::Restored>("backup restore", Shape::Once, "backup-restored"),
    of::<export::Exported>("log export", Shape::StandardError, "export"),
    of::<import::ImportOutput>("log import", Shape::Once, "import"),
    of::<verify::Verified>("node verify", Shape::Once, "verify"),
    of::<doctor::Found>("doctor", Shape::Lines, "finding"),
    of::<explain::Explained>("explain", Shape::Lines, "error-code"),
    of::<context::ListedContext>("context ls", Shape::Lines, "context"),
];

const fn of<T: JsonSchema>(command: &'static str, how: Shape, name: &'static str) -> Printed {
    Printed {
        command,
        how,
        name,
        make: derived::<T>,
    }
}

fn derived<T: JsonSchema>() -> Schema {
    SchemaSettings::draft2020_12()
        .for_serialize()
        .into_generator()
        .into_root_schema_for::<T>()
}

impl Printed {
    /// Returns the schema as it is checked in.
    pub(crate) fn schema(&self) -> Value {
        let mut schema = (self.make)();
        RecursiveTransform(strict).transform(&mut schema);
        schema.insert(
            "$schema".to_owned(),
            "https://json-schema.org/draft/2020-12/schema".into(),
        );
        schema.insert("title".to_owned(), self.name.into());
        schema.to_value()
    }

    /// Returns the text of the schema file.
    pub(crate) fn text(&self) -> String {
        format!("{:#}\n", self.schema())
    }
}

/// Makes a schema strict: it allows no properties that it does not name.
fn strict(schema: &mut Schema) {
    let Some(object) = schema.as_object_mut() else {
        return;
    };
    if let Some(Value::String(description)) = object.get_mut("description") {
        *description = description.replace('\n', " ");
    }
    let required = object.get("required").cloned().unwrap_or_default();
    let is_required = |name: &str| {
        required
            .as_array()
            .is_some_and(|names| names.iter().any(|known| known == name))
    };
    let Some(Value::Object(properties)) = object.get_mut("properties") else {
        return;
    };
    for (name, property) in properties.iter_mut() {
        if !is_required(name) {
            never_null(property);
        }
    }
    object
        .entry("additionalProperties")
        .or_insert(Value::Bool(false));
}

/// Removes null from the type of an optional property, which is omitted instead of null.
fn never_null(property: &mut Value) {
    let Some(object) = property.as_object_mut() else {
        return;
    };
    let is_null =
        |value: &Value| *value == "null" || value.get("type").is_some_and(|kind| kind == "null");
    let without = |values: &Value| -> Option<Vec<Value>> {
        Some(
            values
                .as_array()?
                .iter()
                .filter(|value| !is_null(value))
                .cloned()
                .collect(),
        )
    };
    if let Some([one]) = object.get("type").and_then(without).as_deref() {
        object.insert("type".to_owned(), one.clone());
    }
    if let Some([Value::Object(one)]) = object.get("anyOf").and_then(without).as_deref() {
        object.remove("anyOf");
        object.extend(one.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ignored::arguments::WITHOUT_FORMATS;
    use clap::CommandFactory as _;
    use std::collections::{BTreeMap, BTreeSet};
    use std::path::PathBuf;

    fn directory() -> PathBuf {
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/schemas")
    }

    /// Finds the commands below this one that have no subcommands.
    fn leaves(command: &clap::Command, name: &str, found: &mut BTreeSet<String>) {
        let subs: Vec<_> = command
            .get_subcommands()
            .filter(|sub| sub.get_name() != "help")
            .collect();
        if subs.is_empty() {
            found.insert(name.trim_start().to_owned());
        }
        for sub in subs {
            leaves(sub, &format!("{name} {}", sub.get_name()), found);
        }
    }

    #[test]
    fn every_command_that_prints_json_has_a_schema() {
        let mut cli = crate::Cli::command();
        cli.build();
        let mut found = BTreeSet::new();
        leaves(&cli, "", &mut found);
        found.retain(|name| {
            !WITHOUT_FORMATS.contains(&name.as_str()) && !name.starts_with("cluster bench ")
        });
        let listed: BTreeSet<String> = PRINTED
            .iter()
            .map(|printed| printed.command.to_owned())
            .collect();
        let without_flags = listed.iter().filter(|command| !command.contains(" --"));
        assert_eq!(found, without_flags.cloned().collect());
        assert_eq!(listed.len(), PRINTED.len(), "each is listed once");
    }

    #[test]
    fn the_schemas_are_checked_in_as_they_are() {
        let generated: BTreeMap<String, String> = PRINTED
            .iter()
            .map(|printed| (format!("{}.json", printed.name), printed.text()))
            .collect();
        let files = std::fs::read_dir(directory())
            .expect("docs/schemas")
            .map(|entry| entry.expect("a file").path());
        let found: BTreeMap<String, String> = files
            .map(|path| {
                let name = path
                    .file_name()
                    .and_then(|name| name.to_str())
                    .expect("a name")
                    .to_owned();
                (name, std::fs::read_to_string(path).expect("text"))
            })
            .collect();
        for (name, text) in &generated {
            let same = found.get(name) == Some(text);
            assert!(
                same,
                "stale: annals reference schemas --out docs/schemas ({name})"
            );
        }
        assert_eq!(
            generated.len(),
            found.len(),
            "a schema that nobody prints: {:?}",
            found.keys()
        );
    }

    /// Checks that every property has a description.
    fn check_descriptions(schema: &Value, place: &str) {
        match schema {
            Value::Object(object) => {
                if let Some(Value::Object(properties)) = object.get("properties") {
                    assert_eq!(
                        object.get("additionalProperties"),
                        Some(&Value::Bool(false)),
                        "{place}"
                    );
                    assert!(object.contains_key("required"), "{place}");
                    for (name, property) in properties {
                        let described = property
                            .get("description")
                            .and_then(Value::as_str)
                            .is_some_and(|d| !d.is_empty());
                        assert!(described, "{place}.{name} has no description");
                    }
                }
                object.iter().for_each(|(name, value)| {
                    check_descriptions(value, &format!("{place}/{name}"))
                });
            }
            Value::Array(values) => values
                .iter()
                .for_each(|value| check_descriptions(value, place)),
            _ => {}
        }
    }

    #[test]
    fn schemas_are_strict_and_describe_every_property() {
        for printed in PRINTED {
            check_descriptions(&printed.schema(), printed.name);
        }
    }

    #[test]
    fn one_name_is_one_schema() {
        let mut schemas = BTreeMap::new();
        for printed in PRINTED {
            let text = printed.text();
            assert_eq!(
                *schemas.entry(printed.name).or_insert_with(|| text.clone()),
                text,
                "{}",
                printed.name
            );
        }
    }
}
