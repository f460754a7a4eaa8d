//! Compares what each account of the source may do in KurrentDB and in Annals.
//!
//! The comparison assumes that the accounts, `$settings`, the stream policies and the ACLs are the same in
//! both. The decision of Annals comes from [`access::judge`], like that of a node.

use std::collections::BTreeMap;
use std::convert::Infallible;

use annals_client::User;
use annals_core::access::policies::{Applicable, Policies};
use annals_core::access::{self, ADMINS, Consumable, Defaults, Guarded, Verdict};
use annals_core::conventions::CategoryRule;
use annals_core::system_streams::{StreamKind, kind_of, names};
use annals_core::{Acl, Metadata, Permission, Principal, Proof, Revision, StreamName};

use super::{Findings, Rule};
use crate::admission::shown;
use crate::history::EventSelection;
use crate::line::PortableEvent;

/// Stands for all application streams that have neither an ACL nor a rule.
const ANY_STREAM: &str = "(any stream without an ACL)";

/// The maximum number of accounts that one case names.
const LOGINS_MAX: usize = 10;

/// A consumer group of the source.
pub(super) struct ConsumerGroup {
    pub(super) source: String,
    pub(super) name: String,
    /// The number of its parked (dead-lettered) events.
    pub(super) parked: i64,
}

/// The latest permissions in the log of the source.
#[derive(Default)]
pub(super) struct Permissions {
    /// The metadata of each stream whose metadata the rules examine.
    metadata: BTreeMap<String, Vec<u8>>,
    settings: Option<Vec<u8>>,
    policies: Option<Vec<u8>>,
}

/// Everything that decides a permission.
struct Comparison<'a> {
    metadata: &'a BTreeMap<String, Vec<u8>>,
    defaults: Defaults,
    policies: Option<Policies>,
    /// The enabled accounts that are not administrators.
    accounts: Vec<Principal>,
}

/// The accounts for which one permission changes, as a part of a sentence.
type Change = (Rule, String);

impl Permissions {
    /// Notes the next event of the source. `selection` is that of the import.
    pub(super) fn observe(&mut self, event: &PortableEvent, selection: &EventSelection) {
        if event.is_tombstone() {
            self.metadata.remove(&event.stream);
        } else if event.stream == names::SETTINGS {
            self.settings = Some(event.data.to_vec());
        } else if event.stream == names::POLICIES {
            self.policies = Some(event.data.to_vec());
        } else if let Some(stream) = event.stream.strip_prefix("$$") {
            let has_acl = annals_core::metadata::may_have_key(&event.data, "$acl");
            let is_examined = match kind_of(stream) {
                None => has_acl && selection.includes(stream),
                Some(StreamKind::Index) => true,
                Some(StreamKind::Log | StreamKind::Settings | StreamKind::Unlisted) => has_acl,
                // KurrentDB writes the metadata of its other streams itself.
                Some(_) => false,
            };
            if is_examined {
                self.metadata.insert(stream.to_owned(), event.data.to_vec());
            } else {
                self.metadata.remove(stream);
            }
        }
    }

    /// Checks the permissions of the accounts on all streams and groups.
    pub(super) fn check(
        &self,
        accounts: &[User],
        groups: &[ConsumerGroup],
        findings: &mut Findings,
    ) {
        let comparison = Comparison {
            metadata: &self.metadata,
            defaults: self.check_settings(findings),
            policies: self.check_policies(findings),
            accounts: check_accounts(accounts, findings),
        };
        for (stream, metadata) in &self.metadata {
            check_metadata(stream, metadata, findings);
        }
        comparison.check_streams(findings);
        for group in groups {
            comparison.check_group(group, findings);
        }
    }

    fn check_settings(&self, findings: &mut Findings) -> Defaults {
        let Some(settings) = &self.settings else {
            return Defaults::default();
        };
        findings.add(Rule::Settings, names::SETTINGS.to_owned());
        if let Err(problem) = Defaults::check(settings) {
            let example = format!("{}: {problem}", names::SETTINGS);
            findings.add(Rule::InvalidSettings, example);
        }
        Defaults::parse(settings)
    }

    fn check_policies(&self, findings: &mut Findings) -> Option<Policies> {
        let document = self.policies.as_ref()?;
        findings.add(Rule::Settings, names::POLICIES.to_owned());
        match Policies::parse(document) {
            Ok(policies) => Some(policies),
            Err(problem) => {
                let example = format!("{}: {problem}", names::POLICIES);
                findings.add(Rule::InvalidSettings, example);
                None
            }
        }
    }
}

impl Comparison<'_> {
    /// Reports the permissions that change on streams with an ACL, and by default.
    fn check_streams(&self, findings: &mut Findings) {
        let defaults = [ANY_STREAM, names::ALL, names::STREAMS, names::SETTINGS];
        let without_metadata = defaults
            .into_iter()
            .filter(|name| !self.metadata.contains_key(*name));

        // Many application streams have the same ACL and the same rule, and therefore the same changes.
        let mut known: BTreeMap<(Option<&str>, Option<&str>), Vec<Change>> = BTreeMap::new();
        for name in without_metadata.chain(self.metadata.keys().map(String::as_str)) {
            // An invalid name is reported with its events.
            let Ok(stream) = StreamName::new(name.to_owned()) else {
                continue;
            };
            let changes = if stream.is_system() {
                self.changes(&stream)
            } else {
                let rule = Applicable::of(self.policies.as_ref(), &stream).rule;
                let key = (self.acl_json(name), rule.map(|rule| rule.prefix()));
                let changes = known.entry(key).or_insert_with(|| self.changes(&stream));
                changes.clone()
            };
            for (rule, change) in changes {
                findings.add(rule, format!("{}: {change}", shown(name)));
            }
        }
    }

    /// Returns the permissions on a stream that some account loses or gains.
    fn changes(&self, stream: &StreamName) -> Vec<Change> {
        let permissions: &[Permission] = if stream.is_virtual() {
            &[Permission::Read]
        } else {
            &Permission::ALL
        };
        let acl = self.acl(stream);
        let mut changes = Vec::new();
        for &permission in permissions {
            let mut lost = Vec::new();
            let mut gained = Vec::new();
            for account in &self.accounts {
                let before = self.in_kurrentdb(account, stream, acl.as_ref(), permission);
                let after = self
                    .in_annals(account, stream, acl.as_ref(), permission)
                    .is_allowed;
                if before && !after {
                    lost.push(account.name.as_str());
                } else if after && !before {
                    gained.push(account.name.as_str());
                }
            }
            for (rule, logins) in [
                (Rule::LostPermission, lost),
                (Rule::GainedPermission, gained),
            ] {
                if !logins.is_empty() {
                    changes.push((rule, format!("{} of {}", permission.key(), listed(&logins))));
                }
            }
        }
        changes
    }

    /// Reports a group, and the accounts that may no longer consume from it.
    fn check_group(&self, group: &ConsumerGroup, findings: &mut Findings) {
        let subject = format!("{} on {}", shown(&group.name), shown(&group.source));
        findings.add(Rule::Group, format!("{subject}: {} parked", group.parked));
        let source = match StreamName::new(group.source.clone()) {
            Ok(source) => source,
            Err(error) => {
                findings.add(Rule::Name, format!("the group {subject}: {error}"));
                return;
            }
        };

        // In KurrentDB, every reader may consume. The new cluster has no lists of consumers yet.
        let acl = self.acl(&source);
        let consumable = Consumable {
            source: &source,
            default_consumers: &[],
            policies: self.policies.as_ref(),
            categories: CategoryRule::DEFAULT,
        };
        let mut stopped = Vec::new();
        for account in &self.accounts {
            let verdict = |permission| self.in_annals(account, &source, acl.as_ref(), permission);
            let delete = || Ok::<_, Infallible>(verdict(Permission::Delete));
            let Ok(consume) = access::judge_consuming(account, consumable, delete);
            let may_consume = verdict(Permission::Read).is_allowed && consume.is_allowed;
            if !may_consume && self.in_kurrentdb(account, &source, acl.as_ref(), Permission::Read) {
                stopped.push(account.name.as_str());
            }
        }
        if !stopped.is_empty() {
            findings.add(Rule::Consumers, format!("{subject}: {}", listed(&stopped)));
        }
    }

    fn acl_json(&self, stream: &str) -> Option<&str> {
        annals_json::last_value(self.metadata.get(stream)?, "$acl")
    }

    fn acl(&self, stream: &StreamName) -> Option<Acl> {
        self.acl_json(stream.as_str()).map(Acl::parse)
    }

    /// Decides a permission as KurrentDB does. Stream policies replace all ACLs there, and each permission is
    /// independent of the others.
    fn in_kurrentdb(
        &self,
        account: &Principal,
        stream: &StreamName,
        acl: Option<&Acl>,
        permission: Permission,
    ) -> bool {
        let policies = Applicable::of(self.policies.as_ref(), stream);
        let policy = match policies.rule {
            Some(rule) => Some(rule.policy().acl()),
            None => policies.default.map(|policy| policy.acl()),
        };
        let defaults = if stream.is_system() {
            &self.defaults.system
        } else {
            &self.defaults.user
        };
        let mut sources = [policy, acl, Some(defaults)].into_iter().flatten();
        match sources.find_map(|source| source.names(permission)) {
            Some(allowed) => account.is_among(allowed),
            None => !stream.is_system(),
        }
    }

    fn in_annals(
        &self,
        account: &Principal,
        stream: &StreamName,
        acl: Option<&Acl>,
        permission: Permission,
    ) -> Verdict {
        let guarded = Guarded {
            stream,
            acl,
            policies: Applicable::of(self.policies.as_ref(), stream),
        };
        let grant = access::grant(account, stream, permission);
        let defaults = || Ok::<_, Infallible>(self.defaults.clone());
        let Ok(verdict) = access::judge(account, guarded, permission, grant, defaults);
        verdict
    }
}

/// Reports invalid logins, and returns the accounts whose permissions can change.
fn check_accounts(accounts: &[User], findings: &mut Findings) -> Vec<Principal> {
    let mut ordinary = Vec::new();
    for account in accounts.iter().filter(|account| !account.disabled) {
        if let Err(error) = access::check_login(&account.login) {
            let example = format!("the account {}: {error}", shown(&account.login));
            findings.add(Rule::Name, example);
        }
        if !account.groups.iter().any(|group| group == ADMINS) {
            ordinary.push(Principal {
                name: account.login.clone(),
                groups: account.groups.clone(),
                proof: Proof::Account(Revision::FIRST),
            });
        }
    }
    ordinary
}

/// Checks the latest metadata of a stream.
fn check_metadata(stream: &str, json: &[u8], findings: &mut Findings) {
    let acl = annals_json::last_value(json, "$acl");
    if let Err(problem) = Acl::check_metadata(json) {
        findings.add(Rule::InvalidAcl, format!("{}: {problem}", shown(stream)));
    }
    if acl.is_some() && stream.starts_with('$') {
        findings.add(Rule::Settings, format!("the ACL of {}", shown(stream)));
    }

    // KurrentDB itself sets `$tb` on an index, when its projection is reset.
    if kind_of(stream) == Some(StreamKind::Index) {
        let metadata = Metadata::parse(json);
        if metadata.max_count.is_some() || metadata.max_age_seconds.is_some() {
            findings.add(Rule::IndexRetention, shown(stream));
        }
    }
}

/// Joins the first [`LOGINS_MAX`] logins, and counts the others.
fn listed(logins: &[&str]) -> String {
    if logins.len() <= LOGINS_MAX {
        return logins.join(", ");
    }
    let others = logins.len() - LOGINS_MAX;
    format!("{} and {others} more", logins[..LOGINS_MAX].join(", "))
}

#[cfg(test)]
mod tests {
    use annals_core::access::OPS;

    use super::*;
    use crate::compatibility::tests::examples;
    use crate::line::tests::event;

    fn account(login: &str, groups: &[&str]) -> User {
        User {
            login: login.to_owned(),
            full_name: String::new(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            disabled: false,
        }
    }

    /// Checks a source with these streams and data, and with the group `g` on each of `sources`.
    fn checked(events: &[(&str, &str)], sources: &[&str]) -> Findings {
        let mut permissions = Permissions::default();
        for (stream, data) in events {
            permissions.observe(&event(stream, "T", data), &EventSelection::default());
        }
        let accounts = [
            account("admin", &[ADMINS]),
            account("ops", &[OPS]),
            account("ann", &["sales"]),
            account("bob", &[]),
        ];
        let mut groups = Vec::new();
        for source in sources {
            groups.push(ConsumerGroup {
                source: (*source).to_owned(),
                name: "g".to_owned(),
                parked: 0,
            });
        }
        let mut findings = Findings::default();
        permissions.check(&accounts, &groups, &mut findings);
        findings
    }

    #[test]
    fn with_the_default_permissions_only_the_indexes_change() {
        let findings = checked(&[], &["order-1", "$ce-order", "$all"]);
        let rules: Vec<Rule> = findings.iter().map(|finding| finding.rule).collect();
        assert_eq!(rules, [Rule::GainedPermission, Rule::Group]);
        assert_eq!(
            examples(&findings, Rule::GainedPermission),
            [r#""$streams": $r of ops, ann, bob"#]
        );
    }

    #[test]
    fn consumers_without_ops_stop_where_deleting_is_restricted() {
        let settings = ("$settings", r#"{"$userStreamAcl":{"$d":"$admins"}}"#);
        let deletable = ("$$order-2", r#"{"$acl":{"$r":"sales","$d":"sales"}}"#);
        let findings = checked(&[settings, deletable], &["order-1", "order-2"]);
        assert_eq!(
            examples(&findings, Rule::Consumers),
            [r#""g" on "order-1": ann, bob"#]
        );
        assert_eq!(examples(&findings, Rule::Settings), ["$settings"]);
    }

    #[test]
    fn a_consumer_that_a_policy_names_does_not_stop() {
        let policies = r#"{"streamPolicies":{"orders":{"$r":["$all"],"$w":[],"$d":[],"$mr":[],"$mw":[],
            "$consume":["ann"]}},"streamRules":[{"startsWith":"order-","policy":"orders"}]}"#;
        let findings = checked(&[("$policies", policies)], &["order-1"]);
        assert_eq!(
            examples(&findings, Rule::Consumers),
            [r#""g" on "order-1": bob"#]
        );
    }

    #[test]
    fn readers_of_a_system_stream_may_not_consume_from_it() {
        let readers = r#"{"$acl":{"$r":["sales","$ops"]}}"#;
        let events = [("$$$ce-order", readers), ("$$$all", readers)];
        let findings = checked(&events, &["$all", "$ce-order"]);
        assert_eq!(
            examples(&findings, Rule::Consumers),
            [r#""g" on "$all": ann"#, r#""g" on "$ce-order": ann"#]
        );
        assert_eq!(examples(&findings, Rule::Settings).len(), 2);
    }

    #[test]
    fn only_the_latest_acl_without_mw_takes_that_permission_away() {
        let restricted = r#"{"$acl":{"$w":"sales"}}"#;
        let events = [
            ("$$a", restricted),
            ("$$b", restricted),
            ("$$explicit", r#"{"$acl":{"$w":"sales","$mw":"$all"}}"#),
            ("$$replaced", restricted),
            ("$$replaced", "{}"),
        ];
        assert_eq!(
            examples(&checked(&events, &[]), Rule::LostPermission),
            [r#""a": $mw of ops, bob"#, r#""b": $mw of ops, bob"#]
        );
    }

    #[test]
    fn the_default_for_system_streams_does_not_open_the_settings() {
        let settings = r#"{"$systemStreamAcl":{"$r":"bob","$w":"ann"}}"#;
        let findings = checked(&[("$settings", settings)], &[]);
        assert_eq!(
            examples(&findings, Rule::LostPermission),
            [r#""$settings": $r of bob"#, r#""$settings": $w of ann"#]
        );
    }

    #[test]
    fn an_acl_that_stream_policies_have_overridden_applies_again() {
        let policies = r#"{"streamPolicies":{"open":{"$r":["$all"],"$w":["$all"],"$d":["$all"],
            "$mr":["$all"],"$mw":["$all"]},"closed":{"$r":[],"$w":[],"$d":[],"$mr":[],"$mw":[]}},
            "streamRules":[],"defaultStreamRules":{"userStreams":"open","systemStreams":"closed"}}"#;
        let acl = r#"{"$acl":{"$r":["ann","ops"],"$mw":"$all"}}"#;
        let findings = checked(&[("$policies", policies), ("$$a", acl)], &[]);
        assert_eq!(
            examples(&findings, Rule::LostPermission),
            [r#""a": $r of bob"#]
        );
    }

    #[test]
    fn invalid_documents_and_the_retention_of_an_index_are_reported() {
        let events = [
            ("$$named", r#"{"$acl":"$userStreamAcl"}"#),
            ("$$unknown", r#"{"$acl":{"$x":"ann"}}"#),
            ("$$unparsable", r#"{"$acl":"#),
            ("$$$ce-order", r#"{"$maxCount":5}"#),
            ("$$$et-Placed", r#"{"$tb":5}"#),
            ("$settings", r#"{"$userStreamACL":{}}"#),
            ("$policies", "{"),
        ];
        let findings = checked(&events, &[]);
        assert_eq!(examples(&findings, Rule::InvalidAcl).len(), 3);
        assert_eq!(examples(&findings, Rule::InvalidSettings).len(), 2);
        assert_eq!(
            examples(&findings, Rule::IndexRetention),
            [r#""$ce-order""#]
        );
    }

    #[test]
    fn a_login_that_annals_does_not_accept_is_reported() {
        let mut findings = Findings::default();
        check_accounts(&[account("corp:ann", &[])], &mut findings);
        assert_eq!(examples(&findings, Rule::Name).len(), 1);
    }
}
