//! Bearer tokens on real nodes with TLS and accounts: which are accepted, and what they grant.
//!
//! [`keys`] tests the provider's keys and outages, and [`revocation`] the end of an identity.

mod cluster;
mod keys;
mod relay;
mod revocation;

use std::time::Duration;

use annals_proto::annals::v1::CredentialKind;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::hmac;
use serde_json::{Value, json};
use tonic::Code;

use self::cluster::{Fixture, as_password, bearer};
use crate::support::oidc::{TestIssuer, signing_input, unix_seconds};
use crate::support::{Running, eventually};

const HOUR: Duration = Duration::from_secs(3_600);

/// The mappings of the provider `corp`.
const MAPPINGS: &str = "[groups]\nshop = ['orders']";

/// Keys and tokens for all four algorithms, which OpenSSL has made. The tokens expire in 2100.
const VECTORS: &str = include_str!("tokens/vectors.json");

/// Starts a cluster with the provider `corp`.
fn cluster_with_provider(nodes: u16) -> (Fixture, TestIssuer) {
    let cluster = Fixture::start(nodes, &[]);
    let issuer = TestIssuer::start();
    assert_eq!(cluster.apply(&issuer.definition("corp", MAPPINGS)), None);
    (cluster, issuer)
}

#[test]
fn a_token_works_in_both_forms_on_every_node_and_is_the_author() {
    let (cluster, issuer) = cluster_with_provider(3);
    let claims = issuer.claims("ann", &["shop"], HOUR);
    let token = issuer.sign(&claims);

    for port in cluster.nodes.ports() {
        for authorization in [bearer(&token), as_password(&token)] {
            let caller = cluster.who_am_i(port, &authorization).expect("accepted");
            assert_eq!(caller.name, "corp:ann");
            assert_eq!(caller.groups, ["orders"]);
            assert_eq!(caller.credential(), CredentialKind::Token);
            assert_eq!(caller.expires, claims["exp"].as_u64());
            assert_eq!(cluster.append(port, &authorization, "order-1").status, 201);
        }
    }
    assert_eq!(cluster.authors("order-1"), ["corp:ann"; 6]);
}

#[test]
fn an_import_omits_providers_and_revocations_and_warns_about_them() {
    let (source, issuer) = cluster_with_provider(1);
    let token = issuer.token("ann", &["shop"], HOUR);
    let port = source.first;
    assert_eq!(source.append(port, &bearer(&token), "order-1").status, 201);
    source.admin(&["user", "revoke", "corp:ann"]);
    let file = source.nodes.path("export.ndjson").display().to_string();
    source.admin(&["log", "export", "--system", "--to", &file]);

    let target = Running::dev_without_accounts(
        "it changes accounts, which the key of the administrator cannot",
        1,
        &[],
    );
    let imported = target
        .run(&["log", "import", "--system", "--file", &file])
        .exits(0);
    assert!(imported.err.contains("annals user revoke"), "{imported:#?}");
    target.run(&["stream", "read", "order-1"]).exits(0);
    target.run(&["stream", "read", "$providers"]).exits(3);
}

#[test]
fn the_longest_token_fits_into_the_headers_of_grpc_and_http() {
    let (cluster, issuer) = cluster_with_provider(1);
    let mut claims = issuer.claims("ann", &["shop"], HOUR);
    let mut tokens = (8_800..).map(|length| {
        claims["padding"] = json!("x".repeat(length));
        issuer.sign(&claims)
    });
    let longest = tokens
        .find(|token| token.len() >= 12 * 1024 - 1)
        .expect("endless");
    let too_long = tokens
        .find(|token| token.len() > 12 * 1024)
        .expect("endless");

    for form in [bearer, as_password] {
        assert!(cluster.who_am_i(cluster.first, &form(&longest)).is_ok());
        assert_eq!(
            cluster.append(cluster.first, &form(&longest), "a-1").status,
            201
        );
        assert_eq!(
            cluster
                .append(cluster.first, &form(&too_long), "a-1")
                .status,
            401
        );
    }
}

#[test]
fn tokens_of_all_four_algorithms_are_verified() {
    let cluster = Fixture::start(1, &[]);
    let vectors: Value = serde_json::from_str(VECTORS).expect("JSON");
    cluster.write_secret("keys.json", &vectors["jwks"].to_string());
    let definition = format!(
        "name = 'corp'\n[oidc]\nissuer = 'https://idp.example'\naudience = 'annals'\n\
         jwks_file = 'keys.json'\n{MAPPINGS}"
    );
    assert_eq!(cluster.apply(&definition), None);

    let token_of = |name: &str| vectors["tokens"][name].as_str().expect("a token");
    for algorithm in ["RS256", "PS256", "ES256", "EdDSA"] {
        let token = token_of(algorithm);
        assert_eq!(cluster.code_for(token), Code::Ok, "{algorithm}");

        let (signed, signature) = token.rsplit_once('.').expect("three parts");
        let mut signature = BASE64_URL_SAFE_NO_PAD.decode(signature).expect("base64");
        signature[9] ^= 1;
        let damaged = format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature));
        assert_eq!(
            cluster.code_for(&damaged),
            Code::Unauthenticated,
            "{algorithm}"
        );
    }

    // Its signature is correct, but the key is published for RS256.
    let other_algorithm = token_of("PS256 with the RS256 key");
    assert_eq!(cluster.code_for(other_algorithm), Code::Unauthenticated);
}

/// Returns invalid tokens, each with a part of the reason that the audit trail must give.
fn invalid_tokens(issuer: &TestIssuer, other: &TestIssuer) -> Vec<(String, &'static str)> {
    let valid = issuer.claims("ann", &["shop"], HOUR);
    let with = |name: &str, value: Value| {
        let mut claims = valid.clone();
        claims[name] = value;
        issuer.sign(&claims)
    };
    let without = |name: &str| {
        let mut claims = valid.clone();
        claims.as_object_mut().expect("an object").remove(name);
        issuer.sign(&claims)
    };

    let unsigned = signing_input(&json!({ "alg": "none", "kid": "key-1" }), &valid);
    let symmetric = signing_input(&json!({ "alg": "HS256", "kid": "key-1" }), &valid);
    let public_key = hmac::Key::new(hmac::HMAC_SHA256, &issuer.public_key());
    let tag = BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&public_key, symmetric.as_bytes()));
    let embedded_key = json!({ "jwk": other.jwks()["keys"][0] });
    let key_url = json!({ "jku": format!("{}/keys", other.url()), "kid": "theirs" });

    // The header and the signature of one valid token, around the payload of another.
    let original = issuer.sign(&valid);
    let mut parts: Vec<&str> = original.split('.').collect();
    let as_bob = with("sub", json!("bob"));
    parts[1] = as_bob.split('.').nth(1).expect("a payload");

    let now = unix_seconds();
    vec![
        (format!("{unsigned}."), "algorithm is not RS256"),
        (format!("{symmetric}.{tag}"), "algorithm is not RS256"),
        (
            issuer.sign_with_header(&json!({ "alg": "RS256" }), &valid),
            "not that of its key",
        ),
        (
            other.sign_with_header(&embedded_key, &valid),
            "signature is invalid",
        ),
        (other.sign_with_header(&key_url, &valid), "no signing key"),
        (other.sign(&valid), "signature is invalid"),
        (parts.join("."), "signature is invalid"),
        (
            issuer.sign_with_header(&json!({ "crit": ["exp"] }), &valid),
            "critical header",
        ),
        (with("exp", json!(now - 1)), "has expired"),
        (with("nbf", json!(now + 3_000)), "not valid yet"),
        (without("exp"), "claim exp"),
        (with("exp", json!((now + 3_000).to_string())), "claim exp"),
        (without("sub"), "claim sub"),
        (with("aud", json!("account")), "another audience"),
        (without("aud"), "claim aud"),
        (with("iss", json!(format!("{}/", issuer.url()))), "issuer"),
        // ID tokens: as they are normally issued, and with the audience of Annals added.
        (with("aud", json!("annals-cli")), "another audience"),
        (
            with("aud", json!(["annals-cli", "annals"])),
            "is an ID token",
        ),
        (with("groups", json!(["marketing"])), "is mapped to a group"),
        ("a.b.c".to_owned(), "not a signed JWT"),
        ("garbage.".repeat(2 * 1024), "longer than"),
    ]
}

#[test]
fn invalid_tokens_get_one_error_and_the_audit_trail_has_the_reasons() {
    let cluster = Fixture::start(1, &[]);
    let port = cluster.first;
    let issuer = TestIssuer::start();
    let other = TestIssuer::start();
    let with_cli = format!("[oidc.cli]\nclient_id = 'annals-cli'\n{MAPPINGS}");
    cluster.apply(&issuer.definition("corp", &with_cli));
    assert_eq!(cluster.apply(&other.definition("other", MAPPINGS)), None);
    assert_eq!(
        cluster.code_for(&issuer.token("ann", &["shop"], HOUR)),
        Code::Ok
    );

    let wrong_password = cluster::basic("admin", "wrong");
    let uniform = cluster
        .who_am_i(port, &wrong_password)
        .expect_err("rejected");
    let uniform_body = cluster.append(port, &wrong_password, "order-1").body;
    let invalid = invalid_tokens(&issuer, &other);
    for (token, reason) in &invalid {
        let status = cluster.who_am_i(port, &bearer(token)).expect_err(reason);
        assert_eq!(status.code(), Code::Unauthenticated, "{reason}");
        assert_eq!(status.message(), uniform.message(), "{reason}");

        let response = cluster.append(port, &as_password(token), "order-1");
        assert_eq!(
            (response.status, &response.body),
            (401, &uniform_body),
            "{reason}"
        );
    }

    // Each token was sent twice. Only the wrong password names the administrator.
    let denials = eventually("all denials are recorded", || {
        let mut entries = cluster.audit_trail();
        entries.retain(|entry| entry["act"] == "authenticate" && entry["who"] != "admin");
        (entries.len() >= 2 * invalid.len()).then_some(entries)
    });
    let log = cluster.nodes.logs();
    for (entries, (token, reason)) in denials.chunks(2).zip(&invalid) {
        for entry in entries {
            let why = entry["why"].as_str().expect("a reason");
            assert!(why.contains(reason), "expected {reason}: {entry}");
            assert!(!entry.to_string().contains(token) && !log.contains(token));
        }
    }
}

#[test]
fn claims_grant_nothing_that_is_not_mapped() {
    let (cluster, issuer) = cluster_with_provider(1);
    let port = cluster.first;
    cluster.admin(&[
        "stream", "append", "secret-1", "--type", "T", "--data", "{}",
    ]);
    let acl = r#"{"$acl":{"$w":["ann","admin","shop"]}}"#;
    cluster.admin(&[
        "stream",
        "append",
        "$$secret-1",
        "--type",
        "$metadata",
        "--data",
        acl,
    ]);

    let unmapped = issuer.token("admin", &["$admins", "ann"], HOUR);
    assert_eq!(cluster.code_for(&unmapped), Code::Unauthenticated);

    let mapped = bearer(&issuer.token("admin", &["$admins", "ann", "shop"], HOUR));
    let caller = cluster.who_am_i(port, &mapped).expect("accepted");
    assert_eq!(caller.name, "corp:admin");
    assert_eq!(caller.groups, ["orders"]);
    assert_eq!(cluster.append(port, &mapped, "order-1").status, 201);
    assert_eq!(cluster.append(port, &mapped, "secret-1").status, 403);
}

#[test]
fn a_changed_mapping_applies_to_a_cached_token() {
    let (cluster, issuer) = cluster_with_provider(1);
    let token = bearer(&issuer.token("ann", &["shop", "platform"], HOUR));
    let groups = || {
        cluster
            .who_am_i(cluster.first, &token)
            .map(|caller| caller.groups)
    };
    assert_eq!(groups().expect("accepted"), ["orders"]);

    cluster.apply(&issuer.definition("corp", "[groups]\nplatform = ['$ops']"));
    assert_eq!(groups().expect("accepted"), ["$ops"]);

    cluster.admin(&["auth", "provider", "delete", "corp", "--yes"]);
    assert_eq!(
        groups().expect_err("rejected").code(),
        Code::Unauthenticated
    );
}

#[test]
fn a_cached_token_expires_although_open_calls_have_a_grace_period() {
    let cluster = Fixture::start(1, &[]);
    let issuer = TestIssuer::start();
    let with_grace = format!("expiry_grace_seconds = 3600\n{MAPPINGS}");
    cluster.apply(&issuer.definition("corp", &with_grace));

    let token = eventually("a short-lived token is accepted", || {
        let token = issuer.token("ann", &["shop"], Duration::from_secs(2));
        (cluster.code_for(&token) == Code::Ok).then_some(token)
    });
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(cluster.code_for(&token), Code::Unauthenticated);
}

#[test]
fn earlier_providers_and_revocations_cannot_be_redacted() {
    let (cluster, issuer) = cluster_with_provider(1);
    let changed = issuer.definition("corp", "[groups]\nshop = ['sales']");
    assert_eq!(cluster.apply(&changed), None);
    cluster.admin(&["user", "revoke", "corp:ann"]);
    cluster.admin(&["user", "enable", "corp:ann"]);

    for event in ["$providers@0", "$identity-corp:ann@0"] {
        let ran = cluster.try_admin(&[
            "erasure", "create", "--event", event, "--reason", "test", "--yes",
        ]);
        assert!(ran.err.contains("the server depends on it"), "{ran:#?}");
    }
}
