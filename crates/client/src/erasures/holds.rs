//! Legal holds: named sets of streams whose events no scavenge and no erasure removes.

use annals_proto::annals::v1;

use super::service;
use crate::client::rpc;
use crate::{Client, Error};

/// A legal hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// Its name, 1 to 128 bytes. It is unique among the holds in force.
    pub name: String,
    /// The streams that it covers. It also covers their metadata streams.
    pub scope: Scope,
    /// Why it was placed, such as the number of a case; 1 to 512 bytes.
    pub reason: String,
    /// True if deletions, truncations and stricter retention of the streams are rejected too.
    pub immutable: bool,
}

/// The streams that a hold covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The stream with this name.
    Stream(String),
    /// All streams whose name starts with this string, including future ones.
    Prefix(String),
}

/// Operations on legal holds. Any node serves them, and the list is linearizable.
#[derive(Clone)]
pub struct Holds {
    client: Client,
}

impl Client {
    /// Legal holds. Annals only.
    pub fn holds(&self) -> Holds {
        Holds {
            client: self.clone(),
        }
    }
}

impl Hold {
    /// Returns true if the hold covers the events of a stream.
    pub fn covers(&self, stream: &str) -> bool {
        let subject = stream.strip_prefix("$$").unwrap_or(stream);
        match &self.scope {
            Scope::Stream(name) => subject == name,
            Scope::Prefix(prefix) => subject.starts_with(prefix.as_str()),
        }
    }

    fn to_message(&self) -> v1::LegalHold {
        let scope = match self.scope.clone() {
            Scope::Stream(stream) => v1::legal_hold::Scope::Stream(stream),
            Scope::Prefix(prefix) => v1::legal_hold::Scope::Prefix(prefix),
        };
        v1::LegalHold {
            name: self.name.clone(),
            scope: Some(scope),
            reason: self.reason.clone(),
            immutable: self.immutable,
        }
    }

    fn from_message(message: v1::LegalHold) -> Result<Hold, Error> {
        let scope = match message.scope {
            Some(v1::legal_hold::Scope::Stream(stream)) => Scope::Stream(stream),
            Some(v1::legal_hold::Scope::Prefix(prefix)) => Scope::Prefix(prefix),
            None => return Err(Error::Protocol("a legal hold has an unknown scope")),
        };
        Ok(Hold {
            name: message.name,
            scope,
            reason: message.reason,
            immutable: message.immutable,
        })
    }
}

impl Holds {
    /// Places a hold, and returns the position from which it is in force. Placing an equal hold again
    /// has no further effect.
    ///
    /// # Errors
    /// A different hold has the name, or the hold is invalid.
    pub async fn place(&self, hold: &Hold) -> Result<u64, Error> {
        let message = hold.to_message();
        let reply = rpc!(self.client, service.place_hold(&message)).await?;
        Ok(reply.position)
    }

    /// Lifts a hold, and returns the position of that change. The next scavenge reclaims the hidden
    /// events that the hold has preserved.
    ///
    /// # Errors
    /// [`crate::Kind::NotFound`]: no hold has the name.
    pub async fn lift(&self, name: &str) -> Result<u64, Error> {
        let message = v1::LiftHoldRequest {
            name: name.to_owned(),
        };
        let reply = rpc!(self.client, service.lift_hold(&message)).await?;
        Ok(reply.position)
    }

    /// Returns the holds that are in force, in the order in which they were placed.
    ///
    /// # Errors
    /// The cluster is unavailable, or the caller is not an administrator.
    pub async fn list(&self) -> Result<Vec<Hold>, Error> {
        let (holds, _) = self.list_as_of().await?;
        Ok(holds)
    }

    /// Like [`Holds::list`], but also returns the position that the list reflects.
    ///
    /// # Errors
    /// As [`Holds::list`].
    pub async fn list_as_of(&self) -> Result<(Vec<Hold>, u64), Error> {
        let message = v1::ListHoldsRequest {};
        let reply = rpc!(self.client, service.list_holds(&message)).await?;
        let holds = reply.holds.into_iter().map(Hold::from_message);
        Ok((holds.collect::<Result<_, _>>()?, reply.as_of))
    }
}
