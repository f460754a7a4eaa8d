//! Shows a document of `$policies` as a table of rules.

use std::collections::BTreeMap;

use maud::{Html, html};
use serde::Deserialize;

use super::format::clip;
use super::parts::{paged_by, table};
use crate::context::RequestContext;

/// The key and the column title of each permission.
const PERMISSIONS: [(&str, &str); 8] = [
    ("$r", "Read"),
    ("$w", "Append"),
    ("$d", "Delete"),
    ("$mr", "Read metadata"),
    ("$mw", "Write metadata"),
    ("$consume", "Consume"),
    ("$manage", "Manage"),
    ("$erase", "Erase"),
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    /// The roles that have each permission, by the name of the policy.
    stream_policies: BTreeMap<String, BTreeMap<String, Option<Vec<String>>>>,
    stream_rules: Vec<Rule>,
    default_stream_rules: Option<Defaults>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    starts_with: String,
    policy: String,
    #[serde(default)]
    allow_stream_acl: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Defaults {
    user_streams: String,
    system_streams: String,
}

pub(crate) fn rules(context: &RequestContext, json: &[u8]) -> Html {
    let Ok(document) = annals_json::from_slice::<Document>(json) else {
        return html! { p.notice.warning { "This policy document cannot be shown as rules." } };
    };
    let (rules, pager) = paged_by(context, "skip-rules", &document.stream_rules);
    let rows = html! {
        @for rule in rules {
            tr {
                td.name {
                    code { (clip(&rule.starts_with, 200)) "…" }
                    @if rule.allow_stream_acl { div.quiet { "ACLs of streams take precedence" } }
                }
                (document.cells(&rule.policy))
            }
        }
        @if let Some(defaults) = &document.default_stream_rules {
            tr { td { "Other streams" } (document.cells(&defaults.user_streams)) }
            tr { td { "Other system streams" } (document.cells(&defaults.system_streams)) }
        }
    };
    let mut columns = vec!["Streams", "Policy"];
    columns.extend(PERMISSIONS.map(|(_, title)| title));
    html! {
        h2 { "Permissions by prefix" }
        (table("Rules", &columns, &rows))
        (pager)
        p.quiet {
            "The longest matching prefix applies, before the ACL of a stream and the default permissions. "
            "Administrators have all permissions."
            @if document.default_stream_rules.is_some() {
                " The last two rows replace the default permissions."
            }
        }
    }
}

impl Document {
    /// Returns the name of a policy, and the roles that it gives each permission.
    fn cells(&self, name: &str) -> Html {
        let policy = self.stream_policies.get(name);
        html! {
            td.name { b { (clip(name, 128)) } }
            @for (key, _) in PERMISSIONS {
                @match policy.and_then(|policy| policy.get(key)?.as_ref()) {
                    None => td.quiet { "not set" },
                    Some(roles) if roles.is_empty() => td.quiet { "nobody" },
                    Some(roles) => td.wrap { (clip(&roles.join(", "), 400)) },
                }
            }
        }
    }
}
