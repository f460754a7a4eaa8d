//! The session cookie, the CSRF cookie, and the cookie of a sign-in through a provider.
//!
//! All are hidden from scripts. The first two contain only a random token, and last until the browser is closed.
//! The node stores the sessions ([`crate::ServingNode`]).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cookie::time::Duration;
use cookie::{Cookie, SameSite};
use http::{HeaderMap, HeaderValue, header};

/// Browsers accept a `__Host-` cookie only from this exact host, and only over TLS or loopback.
const SESSION: &str = "__Host-annals-session";
const ATTEMPT: &str = "__Host-annals-sign-in";
const CSRF: &str = "annals-token";

/// The time that a user has to sign in at a provider.
const ATTEMPT_LIFETIME: Duration = Duration::minutes(10);

/// Returns the session token that a request carries.
pub(crate) fn session_token(headers: &HeaderMap) -> Option<String> {
    find(headers, SESSION)
}

/// Returns the CSRF token that a request carries.
pub(crate) fn csrf_token(headers: &HeaderMap) -> Option<String> {
    find(headers, CSRF)
}

/// Returns the `Set-Cookie` value that stores a session token.
pub(crate) fn set_session(token: &str) -> HeaderValue {
    header_value(&session_cookie(token))
}

/// Returns the `Set-Cookie` value that removes the session cookie.
pub(crate) fn remove_session() -> HeaderValue {
    let mut cookie = session_cookie("");
    cookie.set_max_age(Duration::ZERO);
    header_value(&cookie)
}

/// Returns the `Set-Cookie` value that stores a CSRF token.
pub(crate) fn set_csrf(token: &str) -> HeaderValue {
    // With `Strict`, a link from another site would arrive without the cookie. The console would
    // then issue a new token, which invalidates the forms in all other tabs.
    let cookie = Cookie::build((CSRF, token))
        .path("/")
        .http_only(true)
        .same_site(SameSite::Lax)
        .build();
    header_value(&cookie)
}

/// Returns the secret of the sign-in that a request continues, and the path to open afterwards.
pub(crate) fn attempt(headers: &HeaderMap) -> Option<(String, String)> {
    let value = find(headers, ATTEMPT)?;
    let (secret, encoded_back) = value.split_once('.')?;
    let back = String::from_utf8(URL_SAFE_NO_PAD.decode(encoded_back).ok()?).ok()?;
    Some((secret.to_owned(), back))
}

/// Returns the `Set-Cookie` value that stores what [`attempt`] returns.
pub(crate) fn set_attempt(secret: &str, back: &str) -> HeaderValue {
    let value = format!("{secret}.{}", URL_SAFE_NO_PAD.encode(back));
    attempt_cookie(&value, ATTEMPT_LIFETIME)
}

/// Returns the `Set-Cookie` value that ends an attempt.
pub(crate) fn remove_attempt() -> HeaderValue {
    attempt_cookie("", Duration::ZERO)
}

fn attempt_cookie(value: &str, lifetime: Duration) -> HeaderValue {
    // With `Strict`, the browser would return from the provider without it.
    let cookie = Cookie::build((ATTEMPT, value))
        .path("/")
        .http_only(true)
        .secure(true)
        .same_site(SameSite::Lax)
        .max_age(lifetime)
        .build();
    header_value(&cookie)
}

fn session_cookie(token: &str) -> Cookie<'_> {
    Cookie::build((SESSION, token))
        .path("/")
        .http_only(true)
        .secure(true)
        .same_site(SameSite::Strict)
        .build()
}

fn header_value(cookie: &Cookie<'_>) -> HeaderValue {
    HeaderValue::try_from(cookie.to_string()).expect("tokens are ASCII")
}

/// Returns the first non-empty value of a cookie. Malformed cookies are ignored.
fn find(headers: &HeaderMap, name: &str) -> Option<String> {
    for line in headers.get_all(header::COOKIE) {
        let Ok(line) = line.to_str() else {
            continue;
        };
        for cookie in Cookie::split_parse(line).flatten() {
            if cookie.name() == name && !cookie.value().is_empty() {
                return Some(cookie.value().to_owned());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[&'static str]) -> HeaderMap {
        lines
            .iter()
            .map(|line| (header::COOKIE, HeaderValue::from_static(line)))
            .collect()
    }

    #[test]
    fn cookies_have_their_security_attributes() {
        assert_eq!(
            set_session("s"),
            "__Host-annals-session=s; HttpOnly; SameSite=Strict; Secure; Path=/"
        );
        assert_eq!(
            remove_session(),
            "__Host-annals-session=; HttpOnly; SameSite=Strict; Secure; Path=/; Max-Age=0"
        );
        assert_eq!(
            set_csrf("t"),
            "annals-token=t; HttpOnly; SameSite=Lax; Path=/"
        );
    }

    #[test]
    fn the_first_non_empty_value_in_any_header_counts() {
        let headers = headers(&[
            "malformed; annals-token=; other=1",
            "annals-token=first; annals-token=second; __Host-annals-session=a=b",
        ]);
        assert_eq!(csrf_token(&headers).as_deref(), Some("first"));
        assert_eq!(session_token(&headers).as_deref(), Some("a=b"));
    }

    #[test]
    fn a_name_that_evades_the_host_prefix_is_not_the_session_cookie() {
        let headers =
            headers(&["%5F_Host-annals-session=a; __host-annals-session=b; annals-session=c"]);
        assert_eq!(session_token(&headers), None);
    }
}
