//! The permissions of [`Account::Application`], as `docs/guides/permissions.md` recommends them.
//!
//! Everything is closed by default. The application owns the streams whose names start with a letter,
//! with their consumer groups, and may use every tag, type and correlation id, and create projections. A
//! prefix cannot be empty, so that takes one rule for each letter.

use std::io::{Read, Write};

use serde_json::{Value, json};
use uuid::Uuid;

use super::{Account, connect, eventually, send_request, send_request_with_body};

const PATH: &str = "/api/streams/$policies";

/// A document for `$policies`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    OwnStreams,
    /// Also `$r` on `$all`, which `fromAll()`, inline projections and subscriptions to `$all` need.
    WholeLog,
}

impl Policy {
    /// Waits until a node without TLS has a policy. Applies this one if its cluster has none.
    #[track_caller]
    pub(crate) fn ensure(self, port: u16) {
        self.ensure_through(|| connect(port));
    }

    /// Like [`Policy::ensure`], for the node to which `connect` opens connections.
    #[track_caller]
    pub(super) fn ensure_through<S: Read + Write>(self, connect: impl Fn() -> Option<S>) {
        let authorization = Account::Administrator.header();
        // Because of the fixed id, a node that lags or a retry does not write it twice.
        let id = Uuid::from_u128(0x706f_6c69_6379);
        let events = json!([{ "id": id, "type": "$policy-updated", "data": self.document() }]);
        let body = events.to_string();
        eventually("the node has a policy", || {
            if send_request(connect()?, "GET", PATH, &[&authorization])?.status == 200 {
                return Some(());
            }
            let headers = [authorization.as_str(), "content-type: application/json"];
            let response = send_request_with_body(connect()?, "POST", PATH, &headers, &body)?;
            assert_ne!(response.status, 400, "{response:?}");
            None
        });
    }

    fn document(self) -> Value {
        let granting = |permissions: &[&str]| {
            let mut policy = json!({ "$r": [], "$w": [], "$d": [], "$mr": [], "$mw": [] });
            for permission in permissions {
                policy[*permission] = json!([Account::Application.login()]);
            }
            policy
        };
        let rule = |prefix: &str, policy: &str| json!({ "startsWith": prefix, "policy": policy });

        let mut rules = vec![
            rule("$projections-", "manage"),
            rule("$persistentsubscription-", "read"),
            rule("$tag-", "tags"),
            rule("$et-", "read"),
            rule("$bc-", "read"),
        ];
        for letter in ('a'..='z').chain('A'..='Z') {
            rules.push(rule(&letter.to_string(), "own"));
        }
        if self == Policy::WholeLog {
            rules.push(rule("$all", "read"));
        }
        json!({
            "streamPolicies": {
                "own": granting(&["$r", "$w", "$d", "$mr", "$mw", "$manage"]),
                "tags": granting(&["$r", "$w"]),
                "manage": granting(&["$manage"]),
                "read": granting(&["$r"]),
                "closed": granting(&[]),
            },
            "streamRules": rules,
            "defaultStreamRules": { "userStreams": "closed", "systemStreams": "closed" },
        })
    }
}
