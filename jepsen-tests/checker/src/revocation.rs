//! P14 for revocations: no event in the log uses a grant that an earlier event has withdrawn.
//!
//! A grant is one way to write: a token, an API key, or a prefix rule. Each is withdrawn once, and
//! never issued again. Every event names the grant with which it was appended, so the log alone
//! decides the property, whatever became of the responses. The checks are:
//!
//! - The grant of every event was in force immediately before the event.
//! - Every acknowledged append is in the log at the reported position.
//! - Every acknowledged revocation is in the log.
//!
//! No product code is used.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::access::Logged;

/// The key by which an event names its grant.
pub const GRANT: &str = "grant";

/// A permission to write that can be withdrawn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The mechanism, which determines the meaning of the name.
    pub kind: Kind,
    /// The name of the identity, the login of the key's account, or the prefix of the rule.
    pub name: String,
}

/// The mechanism of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// A token of an external identity. It is withdrawn by disabling the identity.
    Token,
    /// The only API key of an account. It is withdrawn by removing the key.
    Key,
    /// A prefix rule. It is withdrawn by a policy without that rule.
    Rule,
}

impl Kind {
    /// All mechanisms.
    pub const ALL: [Kind; 3] = [Kind::Token, Kind::Key, Kind::Rule];
}

/// A call, and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The grant that the call used or withdrew.
    pub grant: Grant,
    /// The outcome. Calls with an unknown outcome are not recorded.
    pub outcome: Outcome,
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// An append was acknowledged with this position.
    Written(u64),
    /// An append was rejected for its credentials, or denied.
    Rejected,
    /// The withdrawal of the grant was acknowledged.
    Revoked,
}

/// Returns a description of each violation. `log` is the whole log, in order.
pub fn judge(log: &[Logged], calls: &[Call]) -> Vec<String> {
    let mut violations = Vec::new();

    // Replay the log.
    let mut latest = LatestEvents::default();
    let mut grants_by_position = HashMap::new();
    for event in log {
        if let Ok(grant) = Grant::deserialize(&event.data[GRANT]) {
            if !latest.is_in_force(&grant) {
                violations.push(format!(
                    "P14: position {} was written with the revoked {:?} {}",
                    event.position, grant.kind, grant.name
                ));
            }
            grants_by_position.insert(event.position, grant);
        }
        latest.0.insert(&event.stream, &event.data);
    }

    // Compare the responses with it.
    for Call { grant, outcome } in calls {
        match outcome {
            Outcome::Written(position) if grants_by_position.get(position) != Some(grant) => {
                violations.push(format!(
                    "P14: the acknowledged append of {} is not at position {position}",
                    grant.name
                ));
            }
            Outcome::Revoked if latest.is_in_force(grant) => {
                violations.push(format!(
                    "P14: the acknowledged revocation of {} is not in the log",
                    grant.name
                ));
            }
            Outcome::Written(_) | Outcome::Rejected | Outcome::Revoked => {}
        }
    }
    violations
}

/// The data of the latest event of each stream, as of some position.
#[derive(Default)]
struct LatestEvents<'a>(HashMap<&'a str, &'a Value>);

impl LatestEvents<'_> {
    fn is_in_force(&self, grant: &Grant) -> bool {
        let name = grant.name.as_str();
        match grant.kind {
            Kind::Token => !self.0.contains_key(format!("$identity-{name}").as_str()),
            Kind::Key => !self.list(&format!("$user-{name}"), "keys").is_empty(),
            Kind::Rule => {
                let rules = self.list("$policies", "streamRules");
                rules.iter().any(|rule| rule["startsWith"] == name)
            }
        }
    }

    /// Returns a list in the latest event of a stream. It is empty if either is missing.
    fn list(&self, stream: &str, field: &str) -> &[Value] {
        let list = self.0.get(stream).and_then(|data| data[field].as_array());
        list.map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a grant, and a log in which it is issued, used and withdrawn.
    fn history(kind: Kind) -> (Grant, Vec<Logged>) {
        let (issue, withdrawal) = match kind {
            Kind::Token => (
                ("$providers", json!({})),
                ("$identity-a", json!({ "disabled": true })),
            ),
            Kind::Key => (
                ("$user-a", json!({ "keys": [{ "id": "1" }] })),
                ("$user-a", json!({})),
            ),
            Kind::Rule => (
                (
                    "$policies",
                    json!({ "streamRules": [{ "startsWith": "a" }] }),
                ),
                (
                    "$policies",
                    json!({ "streamRules": [{ "startsWith": "b" }] }),
                ),
            ),
        };
        let grant = Grant {
            kind,
            name: "a".to_owned(),
        };
        let events = [issue, ("a1", json!({ GRANT: grant })), withdrawal];
        let logged = |(position, (stream, data)): (u64, (&str, Value))| Logged {
            position,
            stream: stream.to_owned(),
            data,
        };
        (grant, (1..).zip(events).map(logged).collect())
    }

    #[test]
    fn an_event_after_the_revocation_is_a_violation() {
        for kind in Kind::ALL {
            let (_, mut log) = history(kind);
            assert_eq!(judge(&log, &[]), Vec::<String>::new());

            log.push(Logged {
                position: 4,
                ..log[1].clone()
            });
            assert_eq!(judge(&log, &[]).len(), 1, "{kind:?}");
        }
    }

    #[test]
    fn what_was_acknowledged_must_be_in_the_log() {
        for kind in Kind::ALL {
            let (grant, log) = history(kind);
            let calls = [Outcome::Written(2), Outcome::Revoked].map(|outcome| Call {
                grant: grant.clone(),
                outcome,
            });
            assert_eq!(judge(&log, &calls).len(), 0, "{kind:?}");
            assert_eq!(judge(&log[..2], &calls).len(), 1, "{kind:?}");
            assert_eq!(judge(&log[..1], &calls).len(), 2, "{kind:?}");
        }
    }
}
