//! The tokens of console sessions, and the data that a node keeps about them (`sessions`).

use std::collections::HashMap;
use std::time::{SystemTime, UNIX_EPOCH};

use annals_core::StreamName;
use annals_core::access::external::Assertion;
use annals_core::system_streams::names::SESSION;
use annals_log::SessionId;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};

use crate::session_ticket::TicketKey;

/// The scheme of the `authorization` header with which the console sends the requests of a session.
pub const SCHEME: &str = "Session ";

const TOKEN_BYTES: usize = 32;

/// The maximum number of node-local sessions per account. A further one ends the oldest.
const LOCAL_PER_ACCOUNT_MAX: usize = 16;

/// Returns the identifier for a token, or none if the string cannot be a token.
pub fn id_of(token: &[u8]) -> Option<SessionId> {
    let bytes = URL_SAFE_NO_PAD
        .decode(token)
        .ok()
        .filter(|bytes| bytes.len() == TOKEN_BYTES)?;
    digest(&SHA256, &bytes)
        .as_ref()
        .try_into()
        .ok()
        .map(SessionId)
}

/// Returns the stream that stores the session.
pub(crate) fn stream_of(id: SessionId) -> StreamName {
    let digest: String = id.0.iter().map(|byte| format!("{byte:02x}")).collect();
    StreamName::new(format!("{SESSION}{digest}")).expect("our own names are valid")
}

/// The data of the event that starts a session.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SessionRecord {
    /// A login name, or `<provider>:<subject>`.
    pub(crate) login: String,
    /// The revision of the account at the sign-in. `None` for an external identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) account_revision: Option<u64>,
    /// What the provider has asserted about an external identity. It is valid until `expires`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) assertion: Option<Assertion>,
    /// The id of the cluster.
    pub(crate) cluster: Option<String>,
    /// The end of the session, in seconds since 1970.
    pub(crate) expires: u64,
    /// The key that verifies the tickets of the session.
    pub(crate) ticket_key: TicketKey,
}

/// The sessions that are valid on this node only.
#[derive(Default)]
pub(crate) struct LocalSessions(Mutex<HashMap<SessionId, SessionRecord>>);

impl LocalSessions {
    pub(crate) fn get(&self, id: SessionId) -> Option<SessionRecord> {
        self.0.lock().get(&id).cloned()
    }

    /// Ends a session. Returns false if it is not a local session.
    pub(crate) fn remove(&self, id: SessionId) -> bool {
        self.0.lock().remove(&id).is_some()
    }

    pub(crate) fn insert(&self, id: SessionId, record: SessionRecord) {
        let now = unix_seconds();
        let mut sessions = self.0.lock();
        sessions.retain(|_, session| now < session.expires);
        let of_account = || {
            sessions
                .iter()
                .filter(|(_, session)| session.login == record.login)
        };
        if of_account().count() >= LOCAL_PER_ACCOUNT_MAX
            && let Some(oldest) = of_account()
                .min_by_key(|(_, session)| session.expires)
                .map(|(id, _)| *id)
        {
            sessions.remove(&oldest);
        }
        sessions.insert(id, record);
    }
}

pub(crate) fn new_token() -> (String, SessionId) {
    let random: [u8; TOKEN_BYTES] = generate(&SystemRandom::new())
        .expect("the system has random numbers")
        .expose();
    let token = URL_SAFE_NO_PAD.encode(random);
    let id = id_of(token.as_bytes()).expect("a new token is well-formed");
    (token, id)
}

pub(crate) fn unix_seconds() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}
