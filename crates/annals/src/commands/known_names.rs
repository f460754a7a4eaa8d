//! Warnings about names that are probably mistakes.
//!
//! Logins and groups share one namespace in ACLs and rules, and a group exists only by being used. So
//! the server cannot reject a misspelt name. These checks run after a change, and never fail it.

use std::collections::BTreeSet;

use annals_client::system_streams::{CONNECTOR_WORKERS, names};
use annals_client::{Client, Cursor, Error, User};
use annals_identity::Provider;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::commands::event_at;

/// The groups that have a meaning even if they have no members.
const BUILT_IN_GROUPS: [&str; 7] = [
    "$all",
    "$admins",
    "$ops",
    "$deployers",
    "$snapshots",
    "$monitoring",
    CONNECTOR_WORKERS,
];

/// The maximum number of names in one warning.
const LISTED_MAX: usize = 20;

/// The accounts and identity providers of a cluster.
struct KnownNames {
    accounts: Vec<User>,
    providers: Vec<Provider>,
}

/// The data of an event in `$providers`.
#[derive(Deserialize)]
struct StoredProviders {
    providers: Vec<StoredProvider>,
}

#[derive(Deserialize)]
struct StoredProvider {
    definition: Provider,
}

impl KnownNames {
    /// Requires an administrator. It reads the stream of providers, because listing them would wait for
    /// each to respond.
    async fn fetch(client: &Client) -> Result<KnownNames, Error> {
        let accounts = client.users().list(None).await?;
        let mut providers = Vec::new();
        if let Some(event) = event_at(client, names::PROVIDERS, Cursor::End).await? {
            let stored: StoredProviders = annals_json::from_slice(&event.data)
                .map_err(|_| Error::Protocol("the identity providers cannot be read"))?;
            providers.extend(stored.providers.into_iter().map(|one| one.definition));
        }
        Ok(KnownNames {
            accounts,
            providers,
        })
    }

    /// Returns the groups that an account is in, or that a provider's mapping grants.
    fn groups(&self) -> BTreeSet<&str> {
        let mut groups = BTreeSet::new();
        for account in &self.accounts {
            groups.extend(account.groups.iter().map(String::as_str));
        }
        for provider in &self.providers {
            let targets = provider.groups.values().chain(provider.subjects.values());
            groups.extend(targets.flatten().map(String::as_str));
        }
        groups
    }

    /// Returns true for `<provider>:<subject>` with an existing provider. Subjects cannot be checked.
    fn may_be_identity(&self, name: &str) -> bool {
        name.split_once(':')
            .is_some_and(|(provider, _)| self.providers.iter().any(|known| known.name == provider))
    }
}

/// Warns about the keys and names without effect in an event that was appended to a stream.
pub(super) async fn check_event(client: &Client, stream: &str, data: &[u8]) {
    if stream.starts_with("$$") {
        check_metadata(client, &annals_json::object(data).unwrap_or_default()).await;
    } else if stream == names::SETTINGS {
        let settings = annals_json::object(data).unwrap_or_default();
        let grantees: Vec<String> = settings.values().flat_map(names_in_acl).collect();
        check_grantees(client, &grantees).await;
    } else if stream == names::POLICIES {
        check_policies(client, &String::from_utf8_lossy(data)).await;
    }
}

/// Warns about the keys without effect in the metadata of a stream, and about the unknown names in its ACL.
pub(super) async fn check_metadata(client: &Client, metadata: &Map<String, Value>) {
    for key in metadata.keys() {
        if key == "$cacheControl" {
            eprintln!("warning: $cacheControl is stored, but has no effect in Annals");
        } else if let Some(meant) = intended_key(key) {
            eprintln!(
                "warning: {key:?} is stored as a custom key and has no effect; did you mean {meant:?}?"
            );
        }
    }
    if let Some(acl) = metadata.get("$acl") {
        check_grantees(client, &names_in_acl(acl)).await;
    }
}

/// Returns the system key of stream metadata that a custom key resembles.
fn intended_key(key: &str) -> Option<&'static str> {
    if key.starts_with('$') {
        return None;
    }
    match normalized(key).as_str() {
        "maxcount" => Some("$maxCount"),
        "maxage" => Some("$maxAge"),
        "tb" | "truncatebefore" => Some("$tb"),
        "acl" => Some("$acl"),
        _ => None,
    }
}

/// Returns the logins and groups in an ACL. Each permission has one name or a list.
fn names_in_acl(acl: &Value) -> Vec<String> {
    let mut names = Vec::new();
    for granted in acl.as_object().into_iter().flat_map(Map::values) {
        let list = match granted {
            Value::Array(list) => list.as_slice(),
            one => std::slice::from_ref(one),
        };
        names.extend(list.iter().filter_map(Value::as_str).map(str::to_owned));
    }
    names
}

/// Warns about the unused policies of a valid document, and about its names that stand for nobody.
pub(super) async fn check_policies(client: &Client, document: &str) {
    let document = annals_json::tree(document.as_bytes()).unwrap_or_default();
    for policy in unused_policies(&document) {
        eprintln!(
            "warning: the policy {policy} has no effect, because no rule or default names it"
        );
    }

    warn_about_unknown(client, names_in_policies(&document)).await;
}

/// Warns about the logins and groups that stand for nobody. Only an administrator can find that out.
pub(super) async fn check_grantees(client: &Client, grantees: &[String]) {
    if let Ok(caller) = client.identities().who_am_i().await
        && caller.groups.iter().any(|group| group == "$admins")
    {
        warn_about_unknown(client, grantees.iter().map(String::as_str).collect()).await;
    }
}

/// Warns about the delegates without members. Unlike in an ACL, a login or `$all` stands for nobody here.
pub(super) async fn check_delegates(client: &Client, delegates: &[String]) {
    let known = match KnownNames::fetch(client).await {
        Ok(known) => known,
        Err(error) => return eprintln!("warning: the delegates were not checked: {error}"),
    };
    let groups = known.groups();
    for delegate in delegates {
        if !groups.contains(delegate.as_str()) {
            eprintln!(
                "warning: no account or mapping of a provider has the group {delegate}, so it grants nothing yet. \
                 Delegates are groups, not logins."
            );
        }
    }
}

/// Warns about the groups that look built-in and are not, such as `$admin` and `ops`. An ACL can still name them.
pub(super) fn check_groups(groups: &[String]) {
    for group in groups {
        if BUILT_IN_GROUPS.contains(&group.as_str()) {
            continue;
        }
        let hint = match similar_group(group) {
            Some(built_in) => format!("; did you mean '{built_in}'?"),
            None if group.starts_with('$') => String::new(),
            None => continue,
        };
        eprintln!(
            "warning: {group} is not a built-in group, so it grants nothing unless an ACL or a rule names it{hint}"
        );
    }
}

/// Returns the built-in group that has this name, apart from `$` and case.
fn similar_group(group: &str) -> Option<&'static str> {
    let group = normalized(group);
    BUILT_IN_GROUPS
        .into_iter()
        .find(|built_in| normalized(built_in) == group)
}

/// Returns a name in lower case, without `$` and separators.
fn normalized(name: &str) -> String {
    name.replace(['$', '_', '-'], "").to_lowercase()
}

async fn warn_about_unknown(client: &Client, mut unknown: BTreeSet<&str>) {
    unknown.retain(|name| !BUILT_IN_GROUPS.contains(name));
    if unknown.is_empty() {
        return;
    }
    let known = match KnownNames::fetch(client).await {
        Ok(known) => known,
        Err(error) => {
            return eprintln!(
                "warning: the names of accounts and groups were not checked: {error}"
            );
        }
    };

    let mut existing = known.groups();
    existing.extend(known.accounts.iter().map(|account| account.login.as_str()));
    unknown.retain(|name| !existing.contains(name) && !known.may_be_identity(name));
    if unknown.is_empty() {
        return;
    }

    let listed: Vec<&str> = unknown.iter().copied().take(LISTED_MAX).collect();
    let more = match unknown.len() - listed.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    eprintln!(
        "warning: no account, group of an account or mapping of a provider has these names: {}{more}\n  \
         They grant nothing until one does. Check their spelling.",
        listed.join(", ")
    );
}

/// Returns the names of the policies that neither a rule nor a default refers to.
fn unused_policies(document: &Value) -> BTreeSet<&str> {
    let policies = document["streamPolicies"].as_object().into_iter().flatten();
    let mut unused: BTreeSet<&str> = policies.map(|(name, _)| name.as_str()).collect();

    let rules = document["streamRules"].as_array().into_iter().flatten();
    let defaults = &document["defaultStreamRules"];
    let references = rules
        .map(|rule| &rule["policy"])
        .chain([&defaults["userStreams"], &defaults["systemStreams"]]);
    for name in references.filter_map(Value::as_str) {
        unused.remove(name);
    }
    unused
}

/// Returns the logins and groups in the lists of all policies.
fn names_in_policies(document: &Value) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    let Some(policies) = document["streamPolicies"].as_object() else {
        return names;
    };
    for policy in policies.values().filter_map(Value::as_object) {
        for list in policy.values().filter_map(Value::as_array) {
            names.extend(list.iter().filter_map(Value::as_str));
        }
    }
    names
}

/// Warns if the login of a new account already has another meaning.
pub(super) async fn check_new_login(client: &Client, login: &str) {
    let known = match KnownNames::fetch(client).await {
        Ok(known) => known,
        Err(error) => {
            return eprintln!("warning: {login} was not compared with the names in use: {error}");
        }
    };

    // An account that is in the group of its own name was meant to have its permissions.
    let own_group = login.to_owned();
    let is_member = |account: &User| account.login == login && account.groups.contains(&own_group);
    if !known.accounts.iter().any(is_member) && known.groups().contains(login) {
        eprintln!(
            "warning: {login} is also the name of a group. ACLs and rules do not distinguish the two, so \
             the account gets what they grant to that group, and the reverse."
        );
    }

    let is_directory = |provider: &&Provider| provider.ldap.is_some();
    if let Some(directory) = known.providers.iter().find(is_directory) {
        eprintln!(
            "warning: if the LDAP provider {} has a user {login}, that user can no longer log in with this \
             name, because a local account takes precedence. The directory was not searched.",
            directory.name
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_key_is_recognized_without_its_dollar() {
        for (key, meant) in [
            ("maxCount", Some("$maxCount")),
            ("max_count", Some("$maxCount")),
            ("MAX-AGE", Some("$maxAge")),
            ("truncateBefore", Some("$tb")),
            ("acl", Some("$acl")),
            ("$maxCount", None),
            ("owner", None),
        ] {
            assert_eq!(intended_key(key), meant, "{key}");
        }
    }

    #[test]
    fn an_acl_has_single_names_and_lists() {
        let acl = serde_json::json!({"$r": "ann", "$w": ["bob", "shop"]});
        assert_eq!(names_in_acl(&acl), ["ann", "bob", "shop"]);
    }

    #[test]
    fn a_built_in_group_is_recognized_without_its_dollar() {
        assert_eq!(similar_group("ops"), Some("$ops"));
        assert_eq!(similar_group("Admins"), Some("$admins"));
        assert_eq!(similar_group("shops"), None);
    }

    #[test]
    fn a_policy_without_a_rule_or_a_default_is_unused() {
        let document = serde_json::json!({
            "streamPolicies": {"ruled": {}, "users": {}, "system": {}, "forgotten": {}},
            "streamRules": [{"startsWith": "order-", "policy": "ruled"}],
            "defaultStreamRules": {"userStreams": "users", "systemStreams": "system"},
        });
        assert_eq!(unused_policies(&document), BTreeSet::from(["forgotten"]));
    }
}
