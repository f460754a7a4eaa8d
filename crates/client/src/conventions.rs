//! The naming conventions of a log: the rule for categories, and the metadata keys of correlation and
//! causation ids. Annals only.

use annals_proto::annals::v1::{GetConventionsReply, GetConventionsRequest};
use annals_system_streams::conventions::EVENT_TYPE;
pub use annals_system_streams::conventions::{
    CategoryEnd, CategoryRule, Conventions, InvalidConventions,
};
use annals_system_streams::names;
use tonic::Code;

use crate::client::rpc;
use crate::read::service;
use crate::{Appended, Client, Error, Expected, NewEvent};

/// The conventions that are in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InForce {
    /// The conventions.
    pub conventions: Conventions,
    /// The revision of the event in `$conventions` that has set them. `None` if they were never set.
    pub revision: Option<u64>,
}

impl Client {
    /// Returns the naming conventions of the log. They are final once the node has an application event.
    /// With [`Client::linearizable`], any node returns the latest ones.
    ///
    /// A server that does not have this request has the default conventions.
    ///
    /// # Errors
    /// The node cannot be reached, or the caller has no account.
    pub async fn conventions(&self) -> Result<InForce, Error> {
        let reply = rpc!(self, service.get_conventions(&GetConventionsRequest {})).await;
        match reply {
            Ok(reply) => {
                decode(&reply).map_err(|_| Error::Protocol("the naming conventions are not valid"))
            }
            Err(Error::Status(status)) if status.code() == Code::Unimplemented => {
                Ok(InForce::default())
            }
            Err(error) => Err(error),
        }
    }

    /// Sets the naming conventions. `based_on` is the [`InForce::revision`] from which they were derived.
    ///
    /// # Errors
    /// - [`crate::ErrorCode::ConventionsFixed`]: they differ from those in force, which can no longer change.
    /// - [`Error::WrongExpectedVersion`]: other conventions were set meanwhile. Nothing was changed.
    /// - [`Error::AccessDenied`] unless the caller is an administrator.
    pub async fn set_conventions(
        &self,
        conventions: &Conventions,
        based_on: Option<u64>,
    ) -> Result<Appended, Error> {
        let category = conventions.category();
        let document = serde_json::json!({
            "categorySeparator": category.separator(),
            "categoryEndsAt": category.end().as_str(),
            "correlationKey": conventions.correlation_key(),
            "causationKey": conventions.causation_key(),
        });
        let event = NewEvent::new(EVENT_TYPE, true, document.to_string());
        let expected = based_on.map_or(Expected::NoStream, Expected::Exactly);
        self.append(names::CONVENTIONS, expected, vec![event]).await
    }
}

fn decode(reply: &GetConventionsReply) -> Result<InForce, InvalidConventions> {
    let category = CategoryRule::new(&reply.category_separator, &reply.category_ends_at)?;
    Ok(InForce {
        conventions: Conventions::new(category, &reply.correlation_key, &reply.causation_key)?,
        revision: reply.revision,
    })
}
