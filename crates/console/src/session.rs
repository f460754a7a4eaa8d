//! Sessions, and the token against forged forms.
//!
//! A session is a cookie and nothing else: the password and the session's end, encrypted with the account's
//! key ([`crate::ServingNode::account_key`]). So it holds on every node and over restarts, needs no quorum,
//! and ends with any change of the account. The node checks the password at each call. A mere signature would
//! let whoever has a backup, and so the key, sign in as anybody.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{HeaderMap, HeaderValue, header};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SystemRandom, generate};

/// With the prefix, browsers take it only from this very host, and only over TLS or loopback.
pub(crate) const SESSION: &str = "__Host-annals-session";
pub(crate) const TOKEN: &str = "annals-token";
const LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);

/// The credentials of a visitor.
pub(crate) struct BrowserSession {
    pub(crate) login: String,
    pub(crate) password: String,
}

impl BrowserSession {
    /// Returns the value of the cookie.
    pub(crate) fn seal(&self, key: &[u8; 32], now: SystemTime) -> String {
        let nonce: [u8; NONCE_LEN] = generate(&SystemRandom::new()).expect("the system has randomness").expose();
        let mut secret = [&seconds(now + LIFETIME).to_be_bytes(), self.password.as_bytes()].concat();
        // Padded, so that the cookie does not tell the length of the password. No text has this byte.
        secret.resize(secret.len().next_multiple_of(128), 0xff);
        cipher(key)
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(&self.login), &mut secret)
            .expect("a password is short");
        [self.login.as_bytes(), &nonce, &secret].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".")
    }

    /// Reads a cookie. None if it has ended, or was not made with the present key of its account.
    pub(crate) fn open(cookie: &str, key_of: impl Fn(&str) -> Option<[u8; 32]>, now: SystemTime) -> Option<Self> {
        let mut parts = cookie.split('.').map_while(|part| URL_SAFE_NO_PAD.decode(part).ok());
        let (login, nonce, mut secret) = (String::from_utf8(parts.next()?).ok()?, parts.next()?, parts.next()?);
        let nonce = Nonce::try_assume_unique_for_key(&nonce).ok()?;
        let secret = cipher(&key_of(&login)?).open_in_place(nonce, Aad::from(&login), &mut secret).ok()?;
        let (end, padded) = secret.split_first_chunk()?;
        let password = padded.utf8_chunks().next()?.valid().to_owned();
        (seconds(now) < u64::from_be_bytes(*end)).then_some(BrowserSession { login, password })
    }

    /// Returns the headers of this visitor's calls.
    pub(crate) fn headers(&self) -> HeaderMap {
        let basic = format!("Basic {}", STANDARD.encode(format!("{}:{}", self.login, self.password)));
        let mut value = HeaderValue::try_from(basic).expect("base64 fits into a header");
        value.set_sensitive(true);
        HeaderMap::from_iter([(header::AUTHORIZATION, value)])
    }
}

/// Returns the value of a request's cookie.
pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let all = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
    let mut pairs = all.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(own, value)| *own == name && !value.is_empty()).map(|(_, value)| value)
}

/// Returns a `Set-Cookie` that lasts until the browser is closed. An empty value removes the cookie.
pub(crate) fn set_cookie(name: &str, value: &str) -> HeaderValue {
    // The token has to come with a link from elsewhere: a new one would void the forms in other tabs.
    let scope = if name == SESSION { "Secure; SameSite=Strict" } else { "SameSite=Lax" };
    let end = if value.is_empty() { "; Max-Age=0" } else { "" };
    HeaderValue::try_from(format!("{name}={value}; Path=/; HttpOnly; {scope}{end}")).expect("our cookies are ASCII")
}

fn cipher(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).expect("its keys have 32 bytes"))
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_holds_for_its_account_its_key_and_its_time() {
        let now = SystemTime::now();
        let cookie = BrowserSession { login: "ann".into(), password: "pä:ss".into() }.seal(&[1; 32], now);
        let open =
            |cookie: &str, key, at| BrowserSession::open(cookie, |_| Some([key; 32]), at).map(|own| own.password);
        assert_eq!(open(&cookie, 1, now).as_deref(), Some("pä:ss"));
        assert_eq!(open(&cookie, 2, now), None);
        assert_eq!(open(&cookie, 1, now + LIFETIME), None);
        assert_eq!(open(&cookie.replacen("YW5u", "Ym9i", 1), 1, now), None);
    }
}
