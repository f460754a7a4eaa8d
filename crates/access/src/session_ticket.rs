//! Tickets: short-lived passwords with which the console runs SQL for a session.
//!
//! `annals-sql` logs in with a user's password, which the console does not keep. The console sends a
//! ticket in its place, and every node accepts the ticket wherever it accepts a password.
//!
//! A ticket names a session and an expiry, and is signed. The signing key is derived from two values:
//! the session's token, which only the browser keeps, and a salt in the session's record, which only
//! nodes and administrators can read. The record also has the public key. As a result:
//!
//! - Issuing a ticket writes nothing to the log, and any node can verify it.
//! - Neither a stolen cookie nor a backup is enough to make a ticket.
//! - A ticket does not reveal the token, and becomes invalid when its session ends.

use std::net::SocketAddr;
use std::time::Duration;

use annals_log::{Caller, Failure, SessionId};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::rand::{SystemRandom, generate};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use crate::Access;
use crate::credentials::Credentials;
use crate::session_token::{id_of, unix_seconds};

/// The beginning of every ticket.
pub(crate) const PREFIX: &str = "annals-ticket.";

/// Longer than a statement of the console may run, with a margin for the clocks of the nodes.
const LIFETIME: Duration = Duration::from_secs(5 * 60);

/// The part of a session's record with which its tickets are made and verified.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TicketKey {
    salt: [u8; 16],
    public_key: [u8; 32],
}

impl TicketKey {
    /// Returns a new key for the session with this token.
    pub(crate) fn new(token: &str) -> Self {
        let salt = generate(&SystemRandom::new())
            .expect("the system has random numbers")
            .expose();
        let pair = key_pair(&salt, token);
        let public_key = pair.public_key().as_ref().try_into();
        TicketKey {
            salt,
            public_key: public_key.expect("an Ed25519 public key has 32 bytes"),
        }
    }

    fn sign(&self, token: &str, session: SessionId, expires: u64) -> String {
        let claim = claim(session, expires);
        let signature = key_pair(&self.salt, token).sign(&claim);
        let bytes = [&claim[..], signature.as_ref()].concat();
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Returns true if the ticket was signed with this key, and has not expired at the time `now`.
    fn accepts(&self, ticket: &Ticket, now: u64) -> bool {
        let claim = claim(ticket.session, ticket.expires);
        let key = UnparsedPublicKey::new(&ED25519, self.public_key);
        now < ticket.expires && key.verify(&claim, &ticket.signature).is_ok()
    }
}

fn key_pair(salt: &[u8; 16], token: &str) -> Ed25519KeyPair {
    let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, salt), token.as_bytes());
    Ed25519KeyPair::from_seed_unchecked(seed.as_ref()).expect("a seed has 32 bytes")
}

/// Returns the bytes that are signed.
fn claim(session: SessionId, expires: u64) -> Vec<u8> {
    [&session.0[..], &expires.to_be_bytes()].concat()
}

/// A ticket that has not been verified.
struct Ticket {
    session: SessionId,
    /// In seconds since 1970.
    expires: u64,
    signature: [u8; 64],
}

impl Ticket {
    /// Returns `None` if the password does not have the form of a ticket.
    fn parse(password: &str) -> Option<Ticket> {
        let bytes = URL_SAFE_NO_PAD
            .decode(password.strip_prefix(PREFIX)?)
            .ok()?;
        let (session, rest) = bytes.split_first_chunk()?;
        let (expires, signature) = rest.split_first_chunk()?;
        Some(Ticket {
            session: SessionId(*session),
            expires: u64::from_be_bytes(*expires),
            signature: signature.try_into().ok()?,
        })
    }
}

impl Access {
    /// Returns a user name and a ticket for the session with this token. The ticket must never be sent
    /// to the browser.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`]: the session has ended.
    pub fn issue_ticket(&self, token: &str) -> Result<(String, String), Failure> {
        let session = id_of(token.as_bytes()).ok_or(Failure::Unauthenticated)?;
        let record = self.directory.valid_session(&self.log, session)?;
        let login = record.ticket_login();
        let key = record.ticket_key;
        let ticket = key.sign(token, session, unix_seconds() + LIFETIME.as_secs());
        Ok((login, ticket))
    }

    /// Authenticates a caller whose password is a valid ticket. Returns `None` for any other password.
    pub(crate) async fn prove_ticket(
        &self,
        given: &Credentials,
        address: Option<SocketAddr>,
    ) -> Option<Caller> {
        let ticket = Ticket::parse(&given.password)?;

        // The ticket comes from another node, which may have applied the sign-in before this one.
        if self.session_login(ticket.session).is_err() {
            self.catch_up_with_sessions().await;
        }
        let session = self.session_of_ticket(given)?;
        self.session_caller(session, address).ok()
    }

    /// Returns the session of these credentials, if their password is a valid ticket of their login.
    pub(crate) fn session_of_ticket(&self, given: &Credentials) -> Option<SessionId> {
        let ticket = Ticket::parse(&given.password)?;
        let record = self.directory.valid_session(&self.log, ticket.session);
        let record = record.ok()?;
        let is_valid = record.ticket_login() == given.login
            && record.ticket_key.accepts(&ticket, unix_seconds());
        if is_valid { Some(ticket.session) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session_token::new_token;

    const EXPIRES: u64 = 1_000;

    fn signed(key: &TicketKey, token: &str, session: SessionId) -> Ticket {
        Ticket::parse(&key.sign(token, session, EXPIRES)).expect("a ticket")
    }

    #[test]
    fn a_ticket_is_valid_until_it_expires_and_cannot_be_extended() {
        let (token, session) = new_token();
        let key = TicketKey::new(&token);
        let mut ticket = signed(&key, &token, session);
        assert!(key.accepts(&ticket, EXPIRES - 1));
        assert!(!key.accepts(&ticket, EXPIRES));

        ticket.expires += 1;
        assert!(!key.accepts(&ticket, 0));
    }

    #[test]
    fn a_ticket_needs_both_the_token_and_the_record() {
        let (token, session) = new_token();
        let key = TicketKey::new(&token);

        let from_the_cookie = signed(&TicketKey::new(&token), &token, session);
        assert!(!key.accepts(&from_the_cookie, 0));

        let (other_token, _) = new_token();
        let from_a_backup = signed(&key, &other_token, session);
        assert!(!key.accepts(&from_a_backup, 0));
    }

    #[test]
    fn an_ordinary_password_is_not_a_ticket() {
        for password in ["", "secret", PREFIX, "annals-ticket.AAAA"] {
            assert!(Ticket::parse(password).is_none(), "{password}");
        }
    }
}
