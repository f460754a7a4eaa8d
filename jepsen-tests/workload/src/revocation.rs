//! Tokens, API keys and prefix rules that are withdrawn while clients append with them (P14).
//!
//! For each kind of grant, an administrator issues one, withdraws it soon after, and starts again with a
//! new name. One writer for each kind and node keeps appending with the latest grant, also after its
//! withdrawal. `annals_checker::revocation` checks the log.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use annals_checker::access::Logged;
use annals_checker::history::NodeNumber;
use annals_checker::revocation::{Call, GRANT, Grant, Kind, Outcome};
use annals_proto::annals::v1::change_identity_request::Change;
use annals_proto::annals::v1::{
    ApplyProviderRequest, ChangeIdentityRequest, CreateKeyRequest, CreateServiceAccountRequest,
    RevokeKeyRequest,
};
use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::Endpoints;
use crate::access::{ADMIN, CONNECT, append, create_account, is_broken, read_whole_log, request};
use crate::wire::Wire;

/// The name of the file with [`signing_keys`] in the nodes' `auth_secrets_dir`.
pub const SIGNING_KEYS_FILE: &str = "corp-keys.json";

const ISSUER: &str = "https://login.example.com";
const KEY_ID: &str = "only";

/// The account that the prefix rules name, with its password.
const RULED_USER: (&str, &str) = ("ann", "anns");

/// The streams with this prefix are closed, except where a longer prefix opens them.
const RULED_PREFIX: &str = "ruled-";

/// The range of the time for which a grant is in force, in milliseconds. A lagging node must learn of it.
const LIFETIME_MS: std::ops::Range<u64> = 700..1_200;

/// The time for which writers keep using a grant after its withdrawal.
const AFTERMATH: Duration = Duration::from_millis(500);

const WRITER_PAUSE: Duration = Duration::from_millis(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The administrators and writers, until they are stopped.
pub struct RevocationLoad {
    endpoints: Endpoints,
    calls: Arc<Mutex<Vec<Call>>>,
    tasks: JoinSet<()>,
}

/// A grant, with what is needed to use it and to withdraw it.
#[derive(Clone)]
struct Issued {
    grant: Grant,
    login: String,
    password: String,
    stream: String,
    /// Empty unless the grant is a key.
    key_id: String,
}

fn signing_key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("any 32 bytes are a seed")
}

/// Returns the public key of the workload's tokens, as a JWK set.
pub fn signing_keys() -> String {
    let public_key = URL_SAFE_NO_PAD.encode(signing_key().public_key());
    let key =
        json!({ "kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "kid": KEY_ID, "x": public_key });
    json!({ "keys": [key] }).to_string()
}

fn token(subject: &str) -> String {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed();
    let now = since_1970.expect("the clock is after 1970").as_secs();
    let header = json!({ "alg": "EdDSA", "kid": KEY_ID });
    let claims = json!({
        "iss": ISSUER, "aud": "annals", "sub": subject, "groups": ["staff"], "iat": now, "exp": now + 3_600,
    });
    let parts = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = parts.join(".");
    let signature = URL_SAFE_NO_PAD.encode(signing_key().sign(signed.as_bytes()));
    format!("{signed}.{signature}")
}

/// Returns a policy that closes all streams with [`RULED_PREFIX`], except for those with this prefix.
fn policy(open_prefix: Option<&str>) -> Value {
    let only = |name: &str| json!({ "$r": [name], "$w": [name], "$d": [name], "$mr": [name], "$mw": [name] });
    let mut rules = Vec::new();
    if let Some(prefix) = open_prefix {
        rules.push(json!({ "startsWith": prefix, "policy": "open" }));
    }
    rules.push(json!({ "startsWith": RULED_PREFIX, "policy": "closed" }));
    json!({
        "streamPolicies": { "open": only(RULED_USER.0), "closed": only("$admins") },
        "streamRules": rules,
    })
}

async fn apply_policy(wire: &Wire, open_prefix: Option<&str>) -> Result<(), Status> {
    let document = policy(open_prefix);
    append(wire, ADMIN, "$policies", "$policy-updated", &document).await?;
    Ok(())
}

/// Defines the provider and the account, and starts the load. All nodes must be running.
///
/// # Errors
/// The provider or the account could not be created.
pub async fn start_revocations(endpoints: Endpoints, seed: u64) -> Result<RevocationLoad> {
    create_account(&endpoints, RULED_USER).await?;
    let first = *endpoints.nodes().first().context("there is no node")?;
    let wire = Wire::connect(&endpoints, first, CONNECT, None).await?;
    let definition = format!(
        "name = 'corp'\n\
         [oidc]\nissuer = '{ISSUER}'\naudience = 'annals'\njwks_file = '{SIGNING_KEYS_FILE}'\n\
         [groups]\nstaff = ['writers']\n"
    );
    let provider = request(ApplyProviderRequest { definition }, ADMIN);
    wire.identities().apply_provider(provider).await?;

    let calls = Arc::new(Mutex::new(Vec::new()));
    let mut tasks = JoinSet::new();
    let mut seeds = StdRng::seed_from_u64(seed);
    for kind in Kind::ALL {
        let (publisher, latest) = watch::channel(None);
        let administrator = Administrator {
            endpoints: endpoints.clone(),
            rng: StdRng::seed_from_u64(seeds.random()),
        };
        tasks.spawn(administrator.run(kind, publisher, calls.clone()));
        for node in endpoints.nodes() {
            tasks.spawn(write(
                endpoints.clone(),
                node,
                latest.clone(),
                calls.clone(),
            ));
        }
    }
    Ok(RevocationLoad {
        endpoints,
        calls,
        tasks,
    })
}

impl RevocationLoad {
    /// Stops the load, and returns the whole log and the calls.
    ///
    /// # Errors
    /// The log could not be read in time.
    pub async fn stop(mut self) -> Result<(Vec<Logged>, Vec<Call>)> {
        self.tasks.shutdown().await;
        let calls = std::mem::take(&mut *self.calls.lock());
        Ok((read_whole_log(&self.endpoints).await?, calls))
    }
}

/// Issues and withdraws the grants of one kind.
struct Administrator {
    endpoints: Endpoints,
    rng: StdRng,
}

impl Administrator {
    async fn run(
        mut self,
        kind: Kind,
        publisher: watch::Sender<Option<Issued>>,
        calls: Arc<Mutex<Vec<Call>>>,
    ) {
        // A call that fails may still take effect later, so each round has new names. The administrator
        // changes its node only after a failure. It then finds the majority during a partition.
        let mut wire = self.connect().await;
        for round in 0..=u64::MAX {
            let Ok(issued) = issue(&wire, kind, round).await else {
                wire = self.connect().await;
                continue;
            };
            publisher.send_replace(Some(issued.clone()));
            sleep(Duration::from_millis(self.rng.random_range(LIFETIME_MS))).await;

            match withdraw(&wire, &issued).await {
                Ok(()) => calls.lock().push(Call {
                    grant: issued.grant,
                    outcome: Outcome::Revoked,
                }),
                Err(_) => wire = self.connect().await,
            }
            sleep(AFTERMATH).await;
        }
    }

    /// Connects to a random node.
    async fn connect(&mut self) -> Wire {
        loop {
            sleep(RETRY_PAUSE).await;
            let nodes = self.endpoints.nodes();
            let node = nodes[self.rng.random_range(0..nodes.len())];
            if let Ok(wire) = Wire::connect(&self.endpoints, node, CONNECT, None).await {
                return wire;
            }
        }
    }
}

async fn issue(wire: &Wire, kind: Kind, round: u64) -> Result<Issued, Status> {
    match kind {
        Kind::Token => {
            let subject = format!("service-{round}");
            Ok(Issued {
                grant: Grant {
                    kind,
                    name: format!("corp:{subject}"),
                },
                login: "$token".to_owned(),
                password: token(&subject),
                stream: "by-tokens".to_owned(),
                key_id: String::new(),
            })
        }
        Kind::Key => issue_key(wire, format!("service-{round}")).await,
        Kind::Rule => {
            let prefix = format!("{RULED_PREFIX}{round}-");
            apply_policy(wire, Some(&prefix)).await?;
            Ok(Issued {
                stream: format!("{prefix}stream"),
                grant: Grant { kind, name: prefix },
                login: RULED_USER.0.to_owned(),
                password: RULED_USER.1.to_owned(),
                key_id: String::new(),
            })
        }
    }
}

/// Creates a service account with one key.
async fn issue_key(wire: &Wire, login: String) -> Result<Issued, Status> {
    let account = CreateServiceAccountRequest {
        login: login.clone(),
        ..Default::default()
    };
    let mut keys = wire.keys();
    keys.create_service_account(request(account, ADMIN)).await?;
    let key = CreateKeyRequest {
        login: login.clone(),
        ..Default::default()
    };
    let reply = keys.create_key(request(key, ADMIN)).await?.into_inner();
    Ok(Issued {
        grant: Grant {
            kind: Kind::Key,
            name: login.clone(),
        },
        login,
        password: reply.secret,
        stream: "by-keys".to_owned(),
        key_id: reply.key.expect("the reply describes the key").id,
    })
}

async fn withdraw(wire: &Wire, issued: &Issued) -> Result<(), Status> {
    let name = issued.grant.name.clone();
    match issued.grant.kind {
        Kind::Token => {
            let change = ChangeIdentityRequest {
                name,
                change: Change::Disable.into(),
            };
            let mut identities = wire.identities();
            identities.change_identity(request(change, ADMIN)).await?;
        }
        Kind::Key => {
            let removal = RevokeKeyRequest {
                login: name,
                id: issued.key_id.clone(),
            };
            wire.keys().revoke_key(request(removal, ADMIN)).await?;
        }
        Kind::Rule => apply_policy(wire, None).await?,
    }
    Ok(())
}

/// Appends through one node with the latest grant, whatever the responses are.
async fn write(
    endpoints: Endpoints,
    node: NodeNumber,
    latest: watch::Receiver<Option<Issued>>,
    calls: Arc<Mutex<Vec<Call>>>,
) {
    loop {
        sleep(RETRY_PAUSE).await;
        let Ok(wire) = Wire::connect(&endpoints, node, CONNECT, None).await else {
            continue;
        };
        loop {
            sleep(WRITER_PAUSE).await;
            let Some(issued) = latest.borrow().clone() else {
                continue;
            };
            let credentials = (issued.login.as_str(), issued.password.as_str());
            let data = json!({ GRANT: issued.grant });
            let outcome = match append(&wire, credentials, &issued.stream, "T", &data).await {
                Ok(position) => Outcome::Written(position),
                Err(status) if is_broken(&status) => break,
                Err(status) => match status.code() {
                    Code::Unauthenticated | Code::PermissionDenied => Outcome::Rejected,
                    _ => continue,
                },
            };
            calls.lock().push(Call {
                grant: issued.grant,
                outcome,
            });
        }
    }
}
