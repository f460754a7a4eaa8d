use std::convert::Infallible;

use annals_system_streams::{Readers, StreamKind, SystemStream, TABLE};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::access::{ADMINS, Defaults, Guarded, Source, Verdict, grant, judge, needed};
use crate::{Permission, Proof, Revision};

/// A policy that gives every permission on streams to these names.
fn policy(names: &[&str]) -> Value {
    json!({"$r": names, "$w": names, "$d": names, "$mr": names, "$mw": names})
}

/// A document with one rule for each prefix. The policy `ann` is for Ann, and `all` for every account.
fn document(prefixes: &[&str], policy_name: &str) -> Value {
    let rules: Vec<Value> = prefixes
        .iter()
        .map(|prefix| json!({"startsWith": prefix, "policy": policy_name}))
        .collect();
    json!({
        "streamPolicies": {"ann": policy(&["ann"]), "all": policy(&["$all"])},
        "streamRules": rules,
    })
}

fn parse(document: &Value) -> Result<Policies, Invalid> {
    Policies::parse(document.to_string().as_bytes())
}

fn principal(name: &str, groups: &[&str]) -> Principal {
    Principal {
        name: name.to_owned(),
        groups: groups.iter().map(|group| (*group).to_owned()).collect(),
        proof: Proof::Account(Revision::FIRST),
    }
}

/// The permissions of a cluster in which every stream has the same ACL.
struct Cluster {
    policies: Policies,
    acl: Option<Acl>,
    settings: &'static str,
}

impl Cluster {
    fn with(document: &Value) -> Cluster {
        Cluster {
            policies: parse(document).expect("a valid document"),
            acl: None,
            settings: "",
        }
    }

    /// Returns the first denial, or the last verdict.
    fn verdict(&self, who: &Principal, permission: Permission, name: &str) -> Verdict {
        let stream = StreamName::new(name.to_owned()).expect("a valid name");
        let (stream, permissions) = needed(who, &stream, permission);
        let categories = || CategoryRule::DEFAULT;
        let guarded = Guarded {
            stream: &stream,
            acl: self.acl.as_ref(),
            policies: Applicable::with_category(Some(&self.policies), &stream, categories),
        };
        let mut last = None;
        for &permission in permissions {
            let settings = || Ok::<_, Infallible>(Defaults::parse(self.settings.as_bytes()));
            let grant = grant(who, &stream, permission);
            let Ok(verdict) = judge(who, guarded, permission, grant, settings);
            if !verdict.is_allowed {
                return verdict;
            }
            last = Some(verdict);
        }
        last.expect("every operation needs a permission")
    }

    fn allows(&self, login: &str, permission: Permission, name: &str) -> bool {
        self.verdict(&principal(login, &[]), permission, name)
            .is_allowed
    }
}

#[test]
fn only_a_rule_that_names_types_of_applications_reserves_them() {
    for (prefix, reserves) in [
        ("$et-Order", true),
        ("$et-", false),
        ("$et-$", false),
        ("$tag-Order", false),
        ("Order", false),
    ] {
        let policies = parse(&document(&[prefix], "ann")).expect("a valid document");
        assert_eq!(policies.reserves_types(), reserves, "{prefix}");
        let rule = policies.type_rule_for("$et-OrderPaid");
        assert_eq!(rule.is_some(), reserves, "{prefix}");
    }
}

#[test]
fn the_default_document_of_kurrentdb_is_accepted() {
    let indexes = ["$et-", "$ce-", "$bc-", "$category-", "$streams"];
    let mut default = document(&indexes, "projectionsDefault");
    default["streamPolicies"] = json!({
        "publicDefault": policy(&["$all"]),
        "adminsDefault": policy(&["$admins"]),
        "projectionsDefault": {
            "$r": ["$all"], "$w": ["$admins"], "$d": ["$admins"], "$mr": ["$all"], "$mw": ["$admins"],
        },
    });
    default["defaultStreamRules"] =
        json!({"userStreams": "publicDefault", "systemStreams": "adminsDefault"});
    let cluster = Cluster::with(&default);
    assert!(cluster.allows("bob", Permission::Delete, "order-1"));
    assert!(cluster.allows("bob", Permission::Read, "$$$ce-order"));
    assert!(!cluster.allows("bob", Permission::Write, "$$$ce-order"));
    assert!(!cluster.allows("bob", Permission::Read, "$all"));
}

#[test]
fn a_part_that_would_be_ignored_is_rejected_and_named() {
    let valid = document(&["order-"], "ann").to_string();
    for (from, to, named) in [
        ("streamRules", "rules", "unknown field `rules`"),
        ("startsWith", "prefix", "rule 1: unknown field `prefix`"),
        (r#""$mw":["ann"]"#, r#""$x":[]"#, "unknown field `$x`"),
        (r#""$mw":["ann"]"#, r#""$manage":[]"#, "missing field `$mw`"),
        (r#""$mw":["ann"]"#, r#""$r":[]"#, "duplicate field `$r`"),
        (r#""$mw":["ann"]"#, r#""$mw":null"#, "policy \"ann\""),
        (r#""all":"#, r#""ann":"#, "defined twice"),
        (r#""policy":"ann""#, r#""policy":"Ann""#, "\"Ann\""),
        ("order-", "", "startsWith is empty"),
        ("order-", "order-*", "not a pattern"),
        ("order-", "$", "reserved"),
        ("order-", "$$order-", "reserved"),
        ("order-", "$user-", "reserved"),
        ("order-", "$snapshot-", "reserved"),
        ("order-", "$idx-ce-", "reserved"),
        (r#""$mw":["ann"]"#, r#""$mw":[""]"#, "blank name"),
        (valid.as_str(), "[{}, []]", "expected a JSON object"),
    ] {
        let json = valid.replace(from, to);
        let why = Policies::parse(json.as_bytes()).expect_err(&json);
        assert!(why.to_string().contains(named), "{json}: {why}");
    }

    let mut with_defaults = document(&[], "ann");
    with_defaults["defaultStreamRules"] = json!({"userStreams": "ann", "systemStreams": "none"});
    let unknown = parse(&with_defaults);
    assert!(matches!(unknown, Err(Invalid::UnknownPolicy { .. })));
    with_defaults["defaultStreamRules"]["systemStreams"] = json!("ann");
    assert!(parse(&with_defaults).is_ok());
    with_defaults["streamPolicies"]["ann"]["$manage"] = json!(["ann"]);
    let ineffective = parse(&with_defaults);
    assert!(matches!(ineffective, Err(Invalid::Malformed { .. })));
}

#[test]
fn the_limits_are_inclusive() {
    let prefixes: Vec<String> = (0..=RULES_MAX).map(|n| format!("team{n}-")).collect();
    let prefixes: Vec<&str> = prefixes.iter().map(String::as_str).collect();
    assert_eq!(parse(&document(&prefixes, "ann")), Err(Invalid::TooMany));
    let largest = parse(&document(&prefixes[..RULES_MAX], "ann")).expect("within the limit");
    assert_eq!(largest.rule_count(), RULES_MAX);

    let mut json = document(&[], "ann").to_string().into_bytes();
    json.resize(DOCUMENT_BYTES_MAX, b' ');
    assert!(Policies::parse(&json).is_ok());
    json.push(b' ');
    assert_eq!(Policies::parse(&json), Err(Invalid::TooLarge));
}

#[test]
fn a_rule_overrides_the_acl_and_the_defaults_also_for_metadata_and_snapshots() {
    let mut cluster = Cluster::with(&document(&["order-"], "ann"));
    cluster.acl = Some(Acl::parse(r#"{"$r":"bob","$w":"bob","$mw":"bob"}"#));
    cluster.settings = r#"{"$userStreamAcl":{"$d":"bob","$mr":"bob"}}"#;
    for name in ["order-1", "$$order-1", "$snapshot-cart@order-1"] {
        for permission in Permission::ALL {
            assert!(cluster.allows("ann", permission, name), "{name}");
            assert!(!cluster.allows("bob", permission, name), "{name}");
        }
    }
    assert!(cluster.allows("bob", Permission::Write, "order"));

    let denial = cluster.verdict(&principal("bob", &[]), Permission::Write, "$$order-1");
    assert_eq!(
        denial.to_string(),
        "the rule for \"order-\" (policy \"ann\") does not grant $mw"
    );
}

#[test]
fn an_allowed_stream_acl_decides_what_it_mentions_and_cannot_be_replaced_by_those_it_restricts() {
    let mut document = document(&["order-"], "all");
    document["streamRules"][0]["allowStreamAcl"] = json!(true);
    let mut cluster = Cluster::with(&document);
    cluster.acl = Some(Acl::parse(r#"{"$r":"ann"}"#));
    assert!(!cluster.allows("bob", Permission::Read, "order-1"));
    assert!(cluster.allows("bob", Permission::Write, "order-1"));
    assert!(!cluster.allows("bob", Permission::Write, "$$order-1"));
    assert!(cluster.allows("ann", Permission::Write, "$$order-1"));
}

#[test]
fn the_default_policy_replaces_the_settings_but_not_the_acl() {
    let mut document = document(&[], "ann");
    document["defaultStreamRules"] = json!({"userStreams": "ann", "systemStreams": "ann"});
    let mut cluster = Cluster::with(&document);
    cluster.settings = r#"{"$userStreamAcl":{"$w":"bob"}}"#;
    cluster.acl = Some(Acl::parse(r#"{"$d":"bob"}"#));
    assert!(cluster.allows("ann", Permission::Write, "s"));
    assert!(!cluster.allows("bob", Permission::Write, "s"));
    assert!(cluster.allows("bob", Permission::Delete, "s"));
}

#[test]
fn the_most_generous_document_opens_no_reserved_stream_and_no_system_stream_for_writes() {
    let mut document = document(&SYSTEM_PREFIXES, "all");
    document["defaultStreamRules"] = json!({"userStreams": "all", "systemStreams": "all"});
    let cluster = Cluster::with(&document);
    let names = TABLE.iter().map(|row| row.pattern.as_str());
    for name in names.chain(["$mine", "$allowed", "$category-order"]) {
        let readers = SystemStream::of(name).expect("a system stream").readers;
        let is_open = matches!(readers, Readers::AclOrDefaults | Readers::Applications);
        assert_eq!(
            cluster.allows("bob", Permission::Read, name),
            is_open,
            "{name}"
        );
        assert!(!cluster.allows("bob", Permission::Write, name), "{name}");
        assert!(!cluster.allows("bob", Permission::Delete, name), "{name}");
        assert!(!cluster.allows("bob", Permission::WriteMetadata, name));

        // `apply` does not know the table, so a rule there would override the ACLs of connectors.
        if readers == Readers::Acl {
            assert!(!may_have_rule(name), "{name}");
        }
    }
}

#[test]
fn closed_defaults_close_every_index() {
    let mut by_settings = Cluster::with(&document(&[], "ann"));
    by_settings.settings = r#"{"$userStreamAcl":{"$r":"ann"}}"#;
    let mut closed = document(&[], "ann");
    closed["defaultStreamRules"] = json!({"userStreams": "ann", "systemStreams": "ann"});
    let by_policy = Cluster::with(&closed);

    for row in TABLE.iter().filter(|row| row.kind == StreamKind::Index) {
        let name = row.pattern.as_str();
        assert!(!by_settings.allows("bob", Permission::Read, name), "{name}");
        assert!(!by_policy.allows("bob", Permission::Read, name), "{name}");

        // `$idx-…` is a filter of `$all`, and no permission on its own name counts.
        let is_stream = name != annals_system_streams::names::INDEX_FILTER;
        let is_allowed = by_policy.allows("ann", Permission::Read, name);
        assert_eq!(is_allowed, is_stream, "{name}");
    }
}

#[test]
fn the_rule_of_a_category_lets_its_readers_read_exactly_its_index() {
    let prefixes = ["order-", "cart-eu-", "$persistentsubscription-"];
    let mut cluster = Cluster::with(&document(&prefixes, "ann"));

    // With open defaults, the rule takes nothing away.
    assert!(cluster.allows("bob", Permission::Read, "$ce-order"));

    cluster.settings = r#"{"$userStreamAcl":{"$r":[]}}"#;
    assert!(cluster.allows("ann", Permission::Read, "$ce-order"));
    assert!(!cluster.allows("bob", Permission::Read, "$ce-order"));
    for name in [
        "$ce-orderbook",
        "$ce-cart",
        "$ce-$persistentsubscription",
        "$et-order",
        "$$$ce-order",
    ] {
        assert!(!cluster.allows("ann", Permission::Read, name), "{name}");
    }

    // The ACL of the index comes first.
    cluster.acl = Some(Acl::parse(r#"{"$r":"bob"}"#));
    assert!(!cluster.allows("ann", Permission::Read, "$ce-order"));
    assert!(cluster.allows("bob", Permission::Read, "$ce-order"));
}

#[test]
fn an_unreadable_document_admits_only_administrators() {
    let cluster = Cluster {
        policies: Policies::parse_stored(b"{"),
        acl: Some(Acl::parse(r#"{"$r":"$all"}"#)),
        settings: "",
    };
    for name in ["order-1", "$all", "$ce-order"] {
        assert!(!cluster.allows("ann", Permission::Read, name), "{name}");
        let verdict = cluster.verdict(&principal("root", &[ADMINS]), Permission::Read, name);
        assert_eq!(verdict.source, Source::Administrator);
    }
}

#[test]
fn the_rule_of_a_category_covers_the_groups_of_exactly_its_index() {
    let mut document = document(&["order-", "$ce-"], "ann");
    document["streamRules"][1]["policy"] = json!("all");
    document["streamPolicies"]["ann"]["$manage"] = json!(["ann"]);
    let policies = parse(&document).expect("a valid document");
    let by_hyphen = CategoryRule::DEFAULT;
    let manages = |source| {
        policies
            .group_rule(source, Privilege::Manage, by_hyphen)
            .is_some()
    };
    assert!(manages("order-1"));
    assert!(manages("$ce-order"));
    for source in ["$ce-orderbook", "$et-order", "$all", "$$order-1"] {
        assert!(!manages(source), "{source}");
    }
    assert!(
        policies
            .group_rule("order-1", Privilege::Consume, by_hyphen)
            .is_none()
    );

    // With another separator, `$ce-order` has streams that the rule does not cover.
    let by_colon = CategoryRule::new(":", "first").expect("a valid rule");
    assert!(
        policies
            .group_rule("$ce-order", Privilege::Manage, by_colon)
            .is_none()
    );
    assert!(!policies.has_projections_managed_by(&principal("ann", &[])));
}

#[test]
fn a_prefix_can_contain_the_projections_of_another_team() {
    let mut document = document(&["$projections-shop-"], "ann");
    let bob = principal("bob", &[]);
    let without_managers = parse(&document).expect("valid");
    assert!(!without_managers.has_other_manager_below("$projections-shop-", &bob));

    document["streamPolicies"]["ann"]["$manage"] = json!(["ann"]);
    let policies = parse(&document).expect("valid");
    assert!(policies.has_other_manager_below("$projections-shop-", &bob));
    assert!(!policies.has_other_manager_below("$projections-shop-", &principal("ann", &[])));
    assert!(!policies.has_other_manager_below("$projections-sho-", &bob));
}

proptest! {
    /// The model is KurrentDB's rule: the first match in the order of the document.
    #[test]
    fn a_document_is_rejected_if_a_rule_is_shadowed_and_otherwise_the_first_match_applies(
        mut prefixes in proptest::collection::vec("[abé]{1,4}", 0..12),
        is_ordered: bool,
        names in proptest::collection::vec("[abcé]{1,5}", 20),
    ) {
        if is_ordered {
            prefixes.sort_by(|a, b| b.cmp(a));
            prefixes.dedup();
        }
        let prefixes: Vec<&str> = prefixes.iter().map(String::as_str).collect();
        let first_match = |name: &str| prefixes.iter().position(|prefix| name.starts_with(prefix));
        let has_shadowed = (0..prefixes.len()).any(|index| first_match(prefixes[index]) != Some(index));

        match parse(&document(&prefixes, "ann")) {
            Ok(policies) => {
                prop_assert!(!has_shadowed);
                for name in &names {
                    let found = policies.rule_for(name).map(|rule| rule.prefix());
                    prop_assert_eq!(found, first_match(name).map(|index| prefixes[index]));
                }
            }
            Err(Invalid::Shadowed { rule, earlier, .. }) => {
                prop_assert!(earlier < rule);
                prop_assert!(prefixes[rule - 1].starts_with(prefixes[earlier - 1]));
            }
            Err(other) => prop_assert!(false, "{}", other),
        }
    }
}

#[test]
fn only_the_longest_rule_for_an_application_stream_grants_erase() {
    let mut granting = document(&["user-staff-", "user-", "$projections-"], "ann");
    granting["streamRules"][0]["policy"] = json!("all");
    granting["streamPolicies"]["ann"]["$erase"] = json!(["privacy"]);
    let policies = parse(&granting).expect("a valid document");
    let may_erase =
        |who: &Principal, stream: &str| erase_verdict(Some(&policies), who, stream).is_allowed;

    let officer = principal("bob", &["privacy"]);
    assert!(may_erase(&officer, "user-1"));
    for stream in [
        "user-staff-1",
        "order-1",
        "$$user-1",
        "$snapshot-s@user-1",
        "$projections-p",
    ] {
        assert!(!may_erase(&officer, stream), "{stream}");
        assert!(may_erase(&principal("root", &[ADMINS]), stream), "{stream}");
    }

    // Ann has every other permission on the stream.
    let ann = principal("ann", &[]);
    assert!(!may_erase(&ann, "user-1"));
    assert!(!erase_verdict(None, &ann, "user-1").is_allowed);
    assert!(policies.has_streams_erasable_by(&officer));
    assert!(!policies.has_streams_erasable_by(&ann));
}

#[test]
fn erase_for_every_account_excludes_the_local_token_and_cannot_be_a_default() {
    let mut granting = document(&["user-"], "all");
    granting["streamPolicies"]["all"]["$erase"] = json!(["$all"]);
    let policies = parse(&granting).expect("a valid document");
    for proof in [Proof::LocalToken, Proof::Anonymous] {
        let who = Principal {
            proof,
            ..principal("ann", &[])
        };
        assert!(!erase_verdict(Some(&policies), &who, "user-1").is_allowed);
        assert!(!policies.has_streams_erasable_by(&who));
    }

    granting["defaultStreamRules"] = json!({"userStreams": "all", "systemStreams": "ann"});
    assert!(matches!(parse(&granting), Err(Invalid::Malformed { .. })));
}
