//! Permissions by stream prefix, and explanations of permissions. Annals only.
//!
//! ```no_run
//! # use annals_client::permissions::Question;
//! # async fn example(client: annals_client::Client) -> Result<(), annals_client::Error> {
//! let answer = client.permissions().check(&Question::new("shop", "$w", "order-1")).await?;
//! if !answer.allowed {
//!     println!("denied: {}", answer.explanation);
//! }
//! # Ok(()) }
//! ```

use annals_proto::annals::v1;
use annals_proto::annals::v1::permissions_client::PermissionsClient;
use annals_system_streams::names;
use tonic::transport::Channel;

use crate::client::rpc;
use crate::{Client, Error, Expected, NewEvent};

/// The document without any rule.
pub const NO_POLICIES: &str = r#"{"streamPolicies":{},"streamRules":[]}"#;

/// The type of the events in `$policies`.
const EVENT_TYPE: &str = "$policy-updated";

/// Operations on permissions. Any node serves them, and the reads are linearizable.
#[derive(Clone)]
pub struct Permissions {
    client: Client,
}

/// A request to explain a permission.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// A login name or `<provider>:<subject>`. Empty for the caller.
    pub user: String,
    /// `$r`, `$w`, `$d`, `$mr`, `$mw`, `$consume`, `$manage` or `$erase`.
    pub permission: String,
    /// The stream, the source of a consumer group, or `$projections-<name>` for a projection.
    pub stream: String,
    /// The consumer group. `$consume` requires it.
    pub group: Option<String>,
    /// For an external identity other than the caller: its groups, as its provider names them.
    pub provider_groups: Vec<String>,
}

/// The decision of a permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// True if the user has the permission.
    pub allowed: bool,
    /// The name of the user.
    pub user: String,
    /// The user's groups in Annals.
    pub groups: Vec<String>,
    /// The kind of rule that decides, such as `policy` or `stream-acl`.
    pub source: String,
    /// One sentence that names the rule.
    pub explanation: String,
}

/// The permissions by prefix that are in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policies {
    /// The JSON document as it was written. `None` if none is in force.
    pub document: Option<String>,
    /// The last revision of `$policies`. `None` if it has no events.
    pub revision: Option<u64>,
}

/// The result of [`Permissions::apply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// False if an equal document was in force, so that nothing was written.
    pub is_changed: bool,
    /// The last revision of `$policies` afterwards. `None` if it has no events.
    pub revision: Option<u64>,
}

impl Question {
    /// Returns a question about a permission on a stream.
    pub fn new(user: &str, permission: &str, stream: &str) -> Self {
        Question {
            user: user.to_owned(),
            permission: permission.to_owned(),
            stream: stream.to_owned(),
            ..Question::default()
        }
    }
}

impl Client {
    /// Permissions by stream prefix, and explanations of permissions. Annals only.
    pub fn permissions(&self) -> Permissions {
        Permissions {
            client: self.clone(),
        }
    }
}

impl Permissions {
    /// Decides whether a user has a permission, and names the rule that decides.
    ///
    /// # Errors
    /// [`Error::AccessDenied`] if a caller other than an administrator asks about another user, or
    /// [`crate::Kind::NotFound`] if there is no such user.
    pub async fn check(&self, question: &Question) -> Result<Answer, Error> {
        let message = v1::CheckPermissionRequest {
            user: question.user.clone(),
            permission: question.permission.clone(),
            stream: question.stream.clone(),
            provider_groups: question.provider_groups.clone(),
            group: question.group.clone().unwrap_or_default(),
        };
        let reply = rpc!(self.client, service.check(&message)).await?;
        Ok(Answer {
            allowed: reply.allowed,
            user: reply.user,
            groups: reply.groups,
            source: reply.source,
            explanation: reply.explanation,
        })
    }

    /// Returns the document that is in force.
    ///
    /// # Errors
    /// [`Error::AccessDenied`] unless the caller may read `$policies`.
    pub async fn policies(&self) -> Result<Policies, Error> {
        let message = v1::GetPoliciesRequest {};
        let reply = rpc!(self.client, service.get_policies(&message)).await?;
        Ok(Policies {
            document: reply.document,
            revision: reply.revision,
        })
    }

    /// Replaces the document, unless an equal one is in force. `expected` is the state of `$policies` on
    /// which the new document is based. Even with [`Expected::Any`], a concurrent change is a conflict.
    ///
    /// # Errors
    /// - [`Error::WrongExpectedVersion`]: another document was written meanwhile. Nothing was changed.
    /// - [`crate::ErrorCode::InvalidRequest`]: the message names the invalid part.
    /// - If [`Error::is_retryable`], the outcome is unknown. Call it again.
    pub async fn apply(&self, document: &str, expected: Expected) -> Result<Applied, Error> {
        let current = self.policies().await?;
        if is_equal(current.document.as_deref().unwrap_or(NO_POLICIES), document) {
            return Ok(Applied {
                is_changed: false,
                revision: current.revision,
            });
        }

        let expected = match expected {
            Expected::Any => current
                .revision
                .map_or(Expected::NoStream, Expected::Exactly),
            explicit => explicit,
        };
        let event = NewEvent::new(EVENT_TYPE, true, document.to_owned());
        let appended = self
            .client
            .append(names::POLICIES, expected, vec![event])
            .await?;
        Ok(Applied {
            is_changed: true,
            revision: appended.revision,
        })
    }
}

/// True if two documents differ only in white space and in the order of keys.
fn is_equal(valid: &str, other: &str) -> bool {
    // A parsed value hides repeated keys, which the server rejects. They would add colons.
    let colons = |json: &str| json.matches(':').count();
    let parse = |json: &str| annals_json::tree(json.as_bytes()).ok();
    colons(valid) == colons(other) && parse(valid).is_some_and(|valid| Some(valid) == parse(other))
}

fn service(channel: Channel) -> PermissionsClient<Channel> {
    PermissionsClient::new(channel).max_decoding_message_size(crate::client::MESSAGE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_is_no_change_but_a_repeated_key_is() {
        let reordered = r#"{ "streamRules": [], "streamPolicies": {} }"#;
        assert!(is_equal(NO_POLICIES, reordered));
        let repeated = r#"{"streamRules":[1],"streamRules":[],"streamPolicies":{}}"#;
        assert!(!is_equal(NO_POLICIES, repeated));
    }
}
