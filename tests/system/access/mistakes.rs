//! The command line reports names that are probably mistakes.

use serde_json::json;

use super::*;
use crate::support::oidc::TestIssuer;

/// A directory that nothing here needs to reach.
const DIRECTORY: &str = "name = 'dir'\n\
    [ldap]\n\
    url = 'ldaps://127.0.0.1:1'\n\
    bind_dn = 'cn=annals,dc=example'\n\
    bind_password_file = 'password'\n\
    user_base = 'ou=people,dc=example'\n\
    [groups]\n\
    'cn=sales,dc=example' = ['sellers']\n";

/// Runs `annals auth policy apply` or `annals auth provider apply`.
fn apply(nodes: &Fixture, command: &str, text: &str) -> CommandOutput {
    let file = nodes.cluster.path("applied");
    fs::write(&file, text).expect("written");
    nodes.admin(&["auth", command, "apply", file.to_str().expect("UTF-8")])
}

#[test]
fn a_revocation_of_an_unknown_subject_warns_and_is_listed() {
    let nodes = Fixture::start(1, true);
    let issuer = TestIssuer::start();
    apply(
        &nodes,
        "provider",
        &issuer.definition("corp", "[groups]\nteam = ['shop']\n"),
    );
    let token = issuer.token("ann", &["team"], Duration::from_secs(600));
    let ann = ("%24token", token.as_str());
    nodes.append(ann, "order-1").exits(0);

    nodes
        .run(Some(ADMIN), &["user", "revoke", "crop:ann"])
        .exits(3);
    let misspelt = nodes.admin(&["user", "revoke", "corp:anne"]);
    assert!(
        misspelt.err.contains("written by corp:anne"),
        "{misspelt:#?}"
    );
    nodes
        .run(Some(ADMIN), &["user", "show", "corp:ann"])
        .exits(3);
    let correct = nodes.admin(&["user", "revoke", "corp:ann"]);
    assert!(!correct.err.contains("no event in the log"), "{correct:#?}");

    let rejected = nodes.append(ann, "order-1").exits(1);
    for part in ["invalid credentials", "token", "revoked", "$audit"] {
        assert!(rejected.err.contains(part), "{rejected:#?}");
    }

    let logins = || -> Vec<_> {
        let listed = nodes.admin(&["user", "ls", "-o", "json"]).lines();
        listed.iter().map(|user| user["login"].clone()).collect()
    };
    let show = |name: &str| nodes.admin(&["user", "show", name, "-o", "json"]).json();
    assert_eq!(logins(), ["admin", "corp:ann", "corp:anne"]);
    assert_eq!(nodes.admin(&["user", "enable", "corp:anne"]).err, "");
    assert_eq!(logins(), ["admin", "corp:ann"]);
    assert_eq!(show("corp:ann")["disabled"], true);
    assert_eq!(show("corp:anne")["disabled"], false);

    let needless = nodes.admin(&["user", "enable", "corp:anna"]);
    assert!(needless.err.contains("never revoked"), "{needless:#?}");
}

#[test]
fn a_policy_warns_about_the_names_that_stand_for_nobody() {
    let nodes = Fixture::start(1, true);
    apply(&nodes, "provider", DIRECTORY);
    nodes.admin(&[
        "user",
        "create",
        "shop",
        "--service",
        "--group",
        "shop-team",
    ]);
    let apply_with = |writers: &[&str]| {
        let known = [
            "shop",
            "shop-team",
            "sellers",
            "dir:ann",
            "$all",
            "$connectors",
        ];
        let policy = json!({"$r": known, "$w": writers, "$d": [], "$mr": [], "$mw": []});
        let rule = json!({"startsWith": "order-", "policy": "orders"});
        let document = json!({"streamPolicies": {"orders": policy}, "streamRules": [rule]});
        apply(&nodes, "policy", &document.to_string())
    };

    let delegated = nodes.admin(&["user", "delegates", "shop", "shop-team", "aps", "admin"]);
    for (name, is_reported) in [("shop-team", false), ("aps", true), ("admin", true)] {
        let warning = format!("the group {name},");
        assert_eq!(
            delegated.err.contains(&warning),
            is_reported,
            "{delegated:#?}"
        );
    }

    assert_eq!(apply_with(&[]).err, "");
    let applied = apply_with(&["shop-taem", "$admin", "dri:ann"]);
    assert!(applied.out.contains("updated"), "{applied:#?}");
    assert!(
        applied.err.contains("names: $admin, dri:ann, shop-taem\n"),
        "{applied:#?}"
    );
}

#[test]
fn a_new_login_that_has_another_meaning_causes_a_warning() {
    const GROUP: &str = "also the name of a group";
    let nodes = Fixture::start(1, true);
    let create = |login: &str, group: &str| {
        nodes
            .admin(&["user", "create", login, "--service", "--group", group])
            .err
    };
    assert_eq!(create("shop", "orders"), "");
    assert_eq!(create("billing", "billing"), "");
    assert!(create("orders", "other").contains(GROUP));

    apply(&nodes, "provider", DIRECTORY);
    assert!(create("sellers", "other").contains(GROUP));
    let warning = create("ann", "other");
    assert!(
        warning.contains("LDAP provider dir") && !warning.contains(GROUP),
        "{warning}"
    );
}

#[test]
fn a_check_distinguishes_unmapped_groups_from_an_incomplete_question() {
    let nodes = Fixture::start(1, true);
    apply(&nodes, "provider", DIRECTORY);
    let question = ["auth", "check", "dir:ann", "read", "order-1"];
    let check = |group: &str| {
        let arguments = [&question[..], &["--provider-group", group]].concat();
        nodes.run(Some(ADMIN), &arguments)
    };

    let mapped = check("CN=Sales, DC=example").exits(0);
    assert!(mapped.out.contains("sellers"), "{mapped:#?}");
    let unmapped = check("cn=visitors,dc=example").exits(1);
    assert!(
        unmapped.out.starts_with("denied: dir:ann could not log in"),
        "{unmapped:#?}"
    );

    let without_groups = nodes.run(Some(ADMIN), &question);
    for (ran, advice) in [
        (check("sales"), "full DN"),
        (without_groups, "--provider-group"),
    ] {
        assert!(
            ran.code != 0 && ran.out.is_empty() && ran.err.contains(advice),
            "{ran:#?}"
        );
    }
}
