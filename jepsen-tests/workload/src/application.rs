//! An ordinary account with the permissions that all loads need, on a cluster that is otherwise closed.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::access::{CONNECT, append, create_account};
use crate::wire::Wire;
use crate::{ADMIN, Account, Endpoints};

const APPLICATION: Account = ("app", "an-application");

/// The prefixes whose consumer groups and projections the account manages, or whose streams it erases.
const MANAGED: [&str; 7] = [
    "$all",
    "$persistentsubscription-",
    "$projections-",
    "cart-",
    "hot-",
    "order-",
    annals_checker::erasure::STREAM_PREFIX,
];

/// Creates the account and its permissions, and returns the endpoints for its clients. All nodes must be
/// running.
///
/// # Errors
/// The account could not be created, or the policy was not applied.
pub async fn create_application(endpoints: &Endpoints) -> Result<Endpoints> {
    create_account(endpoints, APPLICATION).await?;
    let first = *endpoints.nodes().first().context("there is no node")?;
    let wire = Wire::connect(endpoints, first, CONNECT, None).await?;
    append(&wire, ADMIN, "$policies", "$policy-updated", &policy()).await?;
    Ok(endpoints.with_account(APPLICATION))
}

fn policy() -> Value {
    let only = |name: &str| json!({ "$r": [name], "$w": [name], "$d": [name], "$mr": [name], "$mw": [name] });
    let login = APPLICATION.0;
    let mut managed = only(login);
    managed["$manage"] = json!([login]);
    managed["$erase"] = json!([login]);
    let rules = MANAGED.map(|prefix| json!({ "startsWith": prefix, "policy": "managed" }));
    json!({
        "streamPolicies": { "managed": managed, "own": only(login), "closed": only("$admins") },
        "streamRules": rules,
        "defaultStreamRules": { "userStreams": "own", "systemStreams": "closed" },
    })
}
