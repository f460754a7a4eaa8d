//! The claims of a token, and the rules that they must satisfy.
//!
//! A claim of the wrong type is an error. It is never treated as absent, because an absent `nbf`
//! restricts nothing.

use serde_json::{Map, Value};

use super::TokenError;
use crate::definition::Oidc;

/// The end of the year 9999. Later times are reduced to it, so that sums cannot overflow.
const TIME_MAX: u64 = 253_402_300_799;

/// The claims in which providers state the purpose of a token, such as `Refresh` or `Logout`.
const PURPOSE_CLAIMS: [&str; 3] = ["typ", "token_use", "token_type"];

/// The values of those claims that an access token may have, in any case. Any other is rejected.
const ACCESS_PURPOSES: [&str; 5] = ["bearer", "access", "access_token", "at+jwt", "jwt"];

/// The payload of a token: a JSON object.
#[derive(Clone, Debug)]
pub struct Claims(Value);

/// The content of an access token that matters to Annals. Times are in seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessClaims {
    /// The value of `subject_claim`.
    pub subject: String,
    /// The values of `groups_claim`.
    pub groups: Vec<String>,
    /// The claim `iat`.
    pub issued_at: Option<u64>,
    /// The claim `exp`.
    pub expires_at: u64,
}

impl Claims {
    pub(super) fn new(object: Map<String, Value>) -> Self {
        Claims(Value::Object(object))
    }

    /// Returns the string at a JSON pointer, such as `/nonce`.
    pub fn string(&self, pointer: &str) -> Option<&str> {
        self.0.pointer(pointer)?.as_str()
    }

    /// Returns all claims.
    pub fn as_json(&self) -> &Value {
        &self.0
    }

    /// Checks that these are the claims of an access token for Annals that is valid at `now`.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn check_access_token(&self, oidc: &Oidc, now: u64) -> Result<AccessClaims, TokenError> {
        let expires_at = self.check_common(oidc, &oidc.audience, now)?;
        if self.is_id_token(oidc)? {
            return Err(TokenError::IdToken);
        }
        self.check_purpose()?;
        if self.0.get("cnf").is_some() {
            return Err(TokenError::SenderConstrained);
        }

        let subject = self
            .string(&oidc.subject_claim)
            .ok_or(TokenError::Claim("at subject_claim"))?;
        // With many providers, users can enter any address.
        let is_unverified = self.0.get("email_verified").is_some_and(|is| *is != true);
        if oidc.subject_claim == "/email" && is_unverified {
            return Err(TokenError::UnverifiedEmail);
        }

        let groups = match self.0.pointer(&oidc.groups_claim) {
            None | Some(Value::Null) => Vec::new(),
            Some(value) => strings(value).ok_or(TokenError::Claim("at groups_claim"))?,
        };
        Ok(AccessClaims {
            subject: subject.to_owned(),
            groups: groups.into_iter().map(str::to_owned).collect(),
            issued_at: self.time("iat")?,
            expires_at,
        })
    }

    /// Checks that these are the claims of an ID token for a client that is valid at `now`. The caller
    /// must compare the nonce.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn check_id_token(&self, oidc: &Oidc, client_id: &str, now: u64) -> Result<(), TokenError> {
        self.check_common(oidc, client_id, now)?;
        match self.0.get("azp") {
            Some(party) if party.as_str() != Some(client_id) => Err(TokenError::Audience),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks the claims that every token needs, and returns `exp`.
    fn check_common(&self, oidc: &Oidc, audience: &str, now: u64) -> Result<u64, TokenError> {
        if self.string("/iss") != Some(oidc.issuer.as_str()) {
            return Err(TokenError::Issuer);
        }
        if !self.audiences()?.contains(&audience) {
            return Err(TokenError::Audience);
        }
        if self.string("/sub").is_none_or(str::is_empty) {
            return Err(TokenError::Claim("sub"));
        }

        let skew = oidc.clock_skew_seconds;
        let expires_at = self.time("exp")?.ok_or(TokenError::Claim("exp"))?;
        if now >= expires_at.saturating_add(skew) {
            return Err(TokenError::Expired);
        }
        // A token that is dated in the future would survive a revocation.
        for name in ["nbf", "iat"] {
            if self
                .time(name)?
                .is_some_and(|time| time > now.saturating_add(skew))
            {
                return Err(TokenError::NotYetValid);
            }
        }
        Ok(expires_at)
    }

    /// Checks that the provider has not marked the token for another purpose.
    fn check_purpose(&self) -> Result<(), TokenError> {
        // Logout tokens and other security event tokens (RFC 8417) need no type.
        if self.0.get("events").is_some_and(Value::is_object) {
            return Err(TokenError::Type);
        }
        for name in PURPOSE_CLAIMS {
            let Some(value) = self.0.get(name) else {
                continue;
            };
            let given = value.as_str().ok_or(TokenError::Claim(name))?;
            if !ACCESS_PURPOSES
                .iter()
                .any(|known| known.eq_ignore_ascii_case(given))
            {
                return Err(TokenError::Type);
            }
        }
        Ok(())
    }

    /// Recognizes an ID token to which the provider has added the audience of Annals.
    fn is_id_token(&self, oidc: &Oidc) -> Result<bool, TokenError> {
        let audiences = self.audiences()?;
        let console = oidc.console.as_ref().map(|console| &console.client_id);
        let cli = oidc.cli.as_ref().map(|cli| &cli.client_id);
        let is_for_login_client = [console, cli]
            .into_iter()
            .flatten()
            .any(|client_id| audiences.contains(&client_id.as_str()));

        // The marks of OpenID Connect, Keycloak and Amazon Cognito.
        let is_marked = self.0.get("at_hash").is_some()
            || self.0.get("c_hash").is_some()
            || self.string("/typ") == Some("ID")
            || self.string("/token_use") == Some("id");
        Ok(is_for_login_client || is_marked)
    }

    fn audiences(&self) -> Result<Vec<&str>, TokenError> {
        let audiences = self.0.get("aud").and_then(strings);
        audiences.ok_or(TokenError::Claim("aud"))
    }

    /// Returns a time in whole seconds. RFC 7519 allows fractions.
    fn time(&self, name: &'static str) -> Result<Option<u64>, TokenError> {
        let Some(value) = self.0.get(name) else {
            return Ok(None);
        };
        match value.as_f64() {
            Some(seconds) if seconds >= 0.0 => Ok(Some((seconds as u64).min(TIME_MAX))),
            Some(_) | None => Err(TokenError::Claim(name)),
        }
    }
}

/// Returns the values of a claim that is a string or a list of strings.
fn strings(value: &Value) -> Option<Vec<&str>> {
    match value {
        Value::String(only) => Some(vec![only.as_str()]),
        Value::Array(list) => list.iter().map(Value::as_str).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NOW: u64 = 1_000;

    fn oidc() -> Oidc {
        let text = "issuer = 'https://idp'\naudience = 'annals'\n[cli]\nclient_id = 'cli'";
        toml::from_str(text).expect("valid")
    }

    fn claims_with(name: &str, value: Value) -> Claims {
        let mut claims =
            json!({ "iss": "https://idp", "aud": "annals", "sub": "ann", "exp": 2000 });
        claims[name] = value;
        Claims(claims)
    }

    fn check(name: &str, value: Value) -> Result<AccessClaims, TokenError> {
        claims_with(name, value).check_access_token(&oidc(), NOW)
    }

    #[test]
    fn times_are_compared_with_the_clock_skew() {
        assert!(check("exp", json!(NOW - 29)).is_ok());
        assert_eq!(check("exp", json!(NOW - 30)), Err(TokenError::Expired));
        for name in ["nbf", "iat"] {
            assert!(check(name, json!(NOW + 30)).is_ok());
            assert_eq!(check(name, json!(NOW + 31)), Err(TokenError::NotYetValid));
        }
        let far = check("exp", json!(1e300)).expect("valid");
        assert_eq!(far.expires_at, TIME_MAX);
    }

    #[test]
    fn a_claim_of_the_wrong_type_is_not_treated_as_absent() {
        for name in ["exp", "nbf", "iat"] {
            for value in [json!("2000"), json!(null), json!(-1), json!([2000])] {
                assert_eq!(check(name, value), Err(TokenError::Claim(name)));
            }
        }
        assert_eq!(
            check("aud", json!(["annals", 1])),
            Err(TokenError::Claim("aud"))
        );
        assert_eq!(check("sub", json!(1)), Err(TokenError::Claim("sub")));
    }

    #[test]
    fn an_id_token_is_no_access_token_even_with_our_audience() {
        assert!(check("aud", json!(["account", "annals"])).is_ok());
        assert_eq!(
            check("aud", json!(["cli", "annals"])),
            Err(TokenError::IdToken)
        );
        assert_eq!(check("typ", json!("ID")), Err(TokenError::IdToken));
    }

    #[test]
    fn a_token_for_another_purpose_is_no_access_token() {
        for name in PURPOSE_CLAIMS {
            assert!(check(name, json!("Bearer")).is_ok());
            for purpose in ["Logout", "Refresh", "Offline", "refresh_token", ""] {
                assert_eq!(check(name, json!(purpose)), Err(TokenError::Type));
            }
            assert!(check(name, json!("id")).is_err());
            assert_eq!(check(name, json!(["ID"])), Err(TokenError::Claim(name)));
        }
        let logout = json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
        assert_eq!(check("events", logout), Err(TokenError::Type));
    }

    #[test]
    fn an_id_token_must_have_been_issued_to_the_client() {
        let mut claims = claims_with("aud", json!(["cli", "other"]));
        assert_eq!(claims.check_id_token(&oidc(), "cli", NOW), Ok(()));
        claims.0["azp"] = json!("other");
        assert_eq!(
            claims.check_id_token(&oidc(), "cli", NOW),
            Err(TokenError::Audience)
        );
    }

    #[test]
    fn an_unverified_address_does_not_name_a_caller() {
        let mut oidc = oidc();
        oidc.subject_claim = "/email".to_owned();
        let mut claims = claims_with("email", json!("ann@example.com"));
        let checked = claims.check_access_token(&oidc, NOW).expect("valid");
        assert_eq!(checked.subject, "ann@example.com");

        claims.0["email_verified"] = json!(false);
        assert_eq!(
            claims.check_access_token(&oidc, NOW),
            Err(TokenError::UnverifiedEmail)
        );
    }
}
