//! The targets and seeds for what OIDC callers, providers and administrators send.

use annals_identity::Provider;
use annals_identity::oidc::{KEYS_MAX, KeySet, Token};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

const DEFINITION: &str = r#"name = "corp"
run_as = "runner"
[oidc]
issuer = "https://idp.example"
audience = "annals"
groups_claim = "/realm_access/roles"
[oidc.cli]
client_id = "annals-cli"
parameters = { resource = "urn:annals" }
[groups]
shop = ["orders", "$ops"]
[subjects]
"system:serviceaccount:shop:api" = ["orders"]
"#;

const HEADER: &str = r#"{"alg":"ES256","typ":"at+jwt","kid":"es"}"#;

const CLAIMS: &str = r#"{"iss":"https://idp.example","aud":["annals"],"sub":"ann","iat":1,"nbf":1.5,"exp":2e3,"realm_access":{"roles":["shop"]}}"#;

/// The time at which tokens are checked.
const NOW: u64 = 1_000;

/// Returns a key set with one key for each type. Nobody knows their private keys.
fn key_set() -> String {
    let point = URL_SAFE_NO_PAD.encode([0x37; 32]);
    let modulus = URL_SAFE_NO_PAD.encode([0xc7; 256]);
    format!(
        r#"{{"keys":[{{"kty":"EC","crv":"P-256","kid":"es","x":"{point}","y":"{point}"}},
{{"kty":"OKP","crv":"Ed25519","kid":"ed","key_ops":["verify"],"x":"{point}"}},
{{"kty":"RSA","alg":"RS256","use":"sig","kid":"rs","n":"{modulus}","e":"AQAB"}}]}}"#
    )
}

pub(crate) fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let parts = format!("{HEADER}\n{CLAIMS}\n{}", "s".repeat(64));
    vec![
        ("token", encode(parts.as_bytes()).into_bytes()),
        ("token-parts", parts.into_bytes()),
        ("jwks", key_set().into_bytes()),
        ("provider", DEFINITION.into()),
    ]
}

/// Encodes each line as one part of a token.
fn encode(lines: &[u8]) -> String {
    let parts = lines.splitn(3, |byte| *byte == b'\n');
    let encoded: Vec<String> = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).collect();
    encoded.join(".")
}

/// A token as it arrives.
pub(crate) fn token(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let token = match Token::parse(&text) {
        Ok(token) => token,
        Err(error) => return error.to_string(),
    };
    let provider = Provider::from_toml(DEFINITION).expect("the definition is valid");
    let oidc = provider.oidc.as_ref().expect("it is an OIDC provider");
    let claims = token.claims().check_access_token(oidc, NOW);
    if let Ok(claims) = &claims {
        assert!(claims.expires_at + oidc.clock_skew_seconds > NOW);
    }

    let keys = KeySet::parse(key_set().as_bytes()).expect("the key set is valid");
    let signature = keys.find(&token).map(|key| key.verify(&token));
    assert_ne!(signature, Some(Ok(())), "a forged token was verified");
    format!("{:?} {signature:?}", claims.err())
}

/// The header, the claims and the signature of a token, one per line. Mutations of their base64 would
/// rarely give valid JSON.
pub(crate) fn token_parts(bytes: &[u8]) -> String {
    token(encode(bytes).as_bytes())
}

/// A key set. Its keys must reject a token without failing.
pub(crate) fn jwks(bytes: &[u8]) -> String {
    let keys = match KeySet::parse(bytes) {
        Ok(keys) => keys,
        Err(error) => return error.to_string(),
    };
    assert!(keys.len() <= KEYS_MAX);

    let mut found = Vec::new();
    for (algorithm, id, signature_bytes) in [("ES256", "es", 64), ("RS256", "rs", 256)] {
        let header = format!(r#"{{"alg":"{algorithm}","kid":"{id}"}}"#);
        let parts = format!("{header}\n{CLAIMS}\n{}", "s".repeat(signature_bytes));
        let text = encode(parts.as_bytes());
        let token = Token::parse(&text).expect("the token is well-formed");
        let signature = keys.find(&token).map(|key| key.verify(&token));
        assert_ne!(signature, Some(Ok(())), "a forged token was verified");
        found.push(signature);
    }
    format!("{} {found:?}", keys.len().min(4))
}

/// The definition of a provider. What a node shows of it must mean the same.
pub(crate) fn provider(bytes: &[u8]) -> String {
    match Provider::from_toml(&String::from_utf8_lossy(bytes)) {
        Ok(provider) => {
            let shown = provider.to_toml();
            assert_eq!(toml::from_str(&shown), Ok(provider.clone()));
            format!(
                "{} {}",
                provider.oidc.is_some(),
                provider.groups.len().min(3)
            )
        }
        Err(error) => error.key.to_owned(),
    }
}
