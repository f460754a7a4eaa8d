//! Checks whether this node can use an identity provider, for operators.

use std::time::Duration;

use crate::Access;
use crate::providers::StoredProvider;

/// The time after which a provider counts as not responding. It is shorter than the deadlines of
/// clients, so that they get the result.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

impl Access {
    /// Contacts a provider, and returns why this node cannot use it now. The string has no secret.
    /// For an OIDC provider, this also refreshes the node's keys.
    pub async fn provider_problem(&self, provider: &StoredProvider) -> Option<String> {
        match tokio::time::timeout(PROBE_TIMEOUT, self.probe(provider)).await {
            Ok(problem) => problem,
            Err(_) => {
                let seconds = PROBE_TIMEOUT.as_secs();
                Some(format!("the provider has not responded within {seconds} s"))
            }
        }
    }

    async fn probe(&self, provider: &StoredProvider) -> Option<String> {
        match self.issuer(provider) {
            Some(issuer) => issuer.probe().await.err().map(|error| error.to_string()),
            None => self.ldap_problem(provider).await,
        }
    }
}
