//! An OIDC provider inside the test process. It mints tokens with ES256, and serves its discovery
//! document and its keys over HTTP on loopback.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

/// The audience of the tokens.
pub(crate) const AUDIENCE: &str = "annals";

/// The size of a response with [`Behavior::Flood`].
pub(crate) const FLOOD_BYTES: u64 = 1 << 30;

/// The way in which the provider responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behavior {
    Normal,
    /// Closes each connection without a response.
    Down,
    /// Never responds.
    Hang,
    /// Responds with [`FLOOD_BYTES`], without announcing the length.
    Flood,
    /// Redirects to a path that serves the keys.
    Redirect,
}

/// A provider. Its first key has the id `key-1`. It stops when it is dropped.
pub(crate) struct TestIssuer {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

struct State {
    /// The published keys. The last one signs.
    keys: Vec<SigningKey>,
    keys_created: usize,
    behavior: Behavior,
    is_stopped: bool,
    key_fetches: usize,
    /// The `authorization` header of the latest request for the keys.
    authorization: Option<String>,
    /// The largest number of bytes that one flood has sent.
    flooded_bytes_max: u64,
}

struct SigningKey {
    id: String,
    pair: EcdsaKeyPair,
}

impl TestIssuer {
    pub(crate) fn start() -> TestIssuer {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let issuer = TestIssuer {
            address: listener.local_addr().expect("bound"),
            state: Arc::new(Mutex::new(State {
                keys: Vec::new(),
                keys_created: 0,
                behavior: Behavior::Normal,
                is_stopped: false,
                key_fetches: 0,
                authorization: None,
                flooded_bytes_max: 0,
            })),
        };
        issuer.rotate();
        let state = issuer.state.clone();
        let url = issuer.url();
        std::thread::spawn(move || accept(&listener, &state, &url));
        issuer
    }

    /// Returns the issuer.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns a definition without tolerance for clock skew. `rest` continues the table `[oidc]`, and
    /// has the mappings.
    pub(crate) fn definition(&self, name: &str, rest: &str) -> String {
        let issuer = self.url();
        format!(
            "name = '{name}'\n[oidc]\nissuer = '{issuer}'\naudience = '{AUDIENCE}'\n\
             clock_skew_seconds = 0\n{rest}\n"
        )
    }

    /// Returns a valid access token.
    pub(crate) fn token(&self, subject: &str, groups: &[&str], lifetime: Duration) -> String {
        self.sign(&self.claims(subject, groups, lifetime))
    }

    /// Returns the claims of a valid access token.
    pub(crate) fn claims(&self, subject: &str, groups: &[&str], lifetime: Duration) -> Value {
        let now = unix_seconds();
        json!({
            "iss": self.url(),
            "aud": AUDIENCE,
            "sub": subject,
            "groups": groups,
            "iat": now,
            "exp": now + lifetime.as_secs(),
        })
    }

    /// Signs claims with the newest key.
    pub(crate) fn sign(&self, claims: &Value) -> String {
        self.sign_with_header(&json!({}), claims)
    }

    /// As [`TestIssuer::sign`]. The members of `extra` are added to the header, or replace its own.
    pub(crate) fn sign_with_header(&self, extra: &Value, claims: &Value) -> String {
        let state = self.state();
        let key = state.keys.last().expect("there is a key");
        let mut header = json!({ "alg": "ES256", "typ": "at+jwt", "kid": key.id });
        for (name, value) in extra.as_object().expect("an object") {
            header[name] = value.clone();
        }
        let signed = signing_input(&header, claims);
        let signature = key.pair.sign(&SystemRandom::new(), signed.as_bytes());
        let signature = BASE64_URL_SAFE_NO_PAD.encode(signature.expect("signed"));
        format!("{signed}.{signature}")
    }

    /// Publishes a new key, and signs with it from now on. The earlier keys stay published.
    pub(crate) fn rotate(&self) {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random).expect("a key");

        let mut state = self.state();
        state.keys_created += 1;
        let id = format!("key-{}", state.keys_created);
        state.keys.push(SigningKey { id, pair });
    }

    /// Stops publishing all keys except the newest.
    pub(crate) fn withdraw_old_keys(&self) {
        let mut state = self.state();
        let old = state.keys.len() - 1;
        state.keys.drain(..old);
    }

    /// Returns the published key set.
    pub(crate) fn jwks(&self) -> Value {
        self.state().jwks()
    }

    /// Returns the newest public key as an uncompressed point.
    pub(crate) fn public_key(&self) -> Vec<u8> {
        let state = self.state();
        let key = state.keys.last().expect("there is a key");
        key.pair.public_key().as_ref().to_vec()
    }

    pub(crate) fn set_behavior(&self, behavior: Behavior) {
        self.state().behavior = behavior;
    }

    /// Returns the number of requests for the keys so far.
    pub(crate) fn key_fetches(&self) -> usize {
        self.state().key_fetches
    }

    /// Returns the `authorization` header of the latest request for the keys.
    pub(crate) fn last_authorization(&self) -> Option<String> {
        self.state().authorization.clone()
    }

    /// Returns the largest number of bytes that one response with [`Behavior::Flood`] has sent.
    pub(crate) fn flooded_bytes_max(&self) -> u64 {
        self.state().flooded_bytes_max
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Drop for TestIssuer {
    fn drop(&mut self) {
        // The connection wakes the listener, which then ends.
        self.state().is_stopped = true;
        let _ = TcpStream::connect(self.address);
    }
}

impl State {
    fn jwks(&self) -> Value {
        let keys = self.keys.iter().map(|key| {
            let (x, y) = key.pair.public_key().as_ref()[1..].split_at(32);
            json!({
                "kty": "EC",
                "crv": "P-256",
                "use": "sig",
                "kid": key.id,
                "x": BASE64_URL_SAFE_NO_PAD.encode(x),
                "y": BASE64_URL_SAFE_NO_PAD.encode(y),
            })
        });
        json!({ "keys": keys.collect::<Vec<_>>() })
    }
}

/// Returns the part of a token that its signature covers.
pub(crate) fn signing_input(header: &Value, claims: &Value) -> String {
    let header = BASE64_URL_SAFE_NO_PAD.encode(header.to_string());
    let claims = BASE64_URL_SAFE_NO_PAD.encode(claims.to_string());
    format!("{header}.{claims}")
}

pub(crate) fn unix_seconds() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.expect("after 1970").as_secs()
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("no thread has panicked")
}

fn accept(listener: &TcpListener, state: &Arc<Mutex<State>>, url: &str) {
    for connection in listener.incoming().flatten() {
        if lock(state).is_stopped {
            return;
        }
        let state = state.clone();
        let url = url.to_owned();
        // An error means that the node has closed the connection.
        std::thread::spawn(move || respond(&connection, &state, &url));
    }
}

fn respond(mut connection: &TcpStream, state: &Mutex<State>, url: &str) -> io::Result<()> {
    let lines = BufReader::new(connection).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let path = head.first().and_then(|line| line.split(' ').nth(1));
    let is_for_keys = matches!(path, Some("/keys" | "/moved"));

    let (behavior, document) = {
        let mut state = lock(state);
        let document = if is_for_keys {
            let authorization = head
                .iter()
                .find_map(|line| line.strip_prefix("authorization: "));
            state.authorization = authorization.map(str::to_owned);
            state.key_fetches += 1;
            state.jwks()
        } else {
            json!({ "issuer": url, "jwks_uri": format!("{url}/keys") })
        };
        (state.behavior, document)
    };

    const OK: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\n";
    match behavior {
        Behavior::Redirect if path == Some("/keys") => write!(
            connection,
            "HTTP/1.1 302 Found\r\nlocation: /moved\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
        ),
        Behavior::Normal | Behavior::Redirect => {
            let body = document.to_string();
            let response = format!("{OK}content-length: {}\r\n\r\n{body}", body.len());
            connection.write_all(response.as_bytes())
        }
        Behavior::Down => Ok(()),
        Behavior::Hang => connection.read(&mut [0]).map(drop),
        Behavior::Flood => {
            write!(connection, "{OK}\r\n")?;
            let spaces = [b' '; 1 << 16];
            for sent in (0..FLOOD_BYTES).step_by(spaces.len()) {
                connection.write_all(&spaces)?;
                let mut state = lock(state);
                state.flooded_bytes_max = state.flooded_bytes_max.max(sent);
            }
            Ok(())
        }
    }
}
