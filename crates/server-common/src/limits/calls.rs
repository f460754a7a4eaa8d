//! The quotas that a call uses.

use std::sync::Arc;

use annals_log::{Caller, Failure};
use annals_quota::{Exhausted, Key};
use http::Extensions;

use super::pools::{KeyLookup, key_of};
use super::{Quota, RemotePeer, Seat};
use crate::context::Context;

impl KeyLookup for Context {
    fn key_for(&self, authorization: Option<&[u8]>, certified_user: Option<&str>) -> Key {
        let login = match authorization {
            Some(header) => self.access.proved_login(header),
            None => certified_user.map(str::to_owned),
        };
        Key::account(&login.unwrap_or_default())
    }
}

impl Context {
    /// Returns the quota that a call uses besides that of its connection: the user's, or the
    /// address's for anonymous calls. None if the peer is not known.
    pub fn quota(&self, caller: &Caller, extensions: &Extensions) -> Option<Arc<Quota>> {
        let at_address = RemotePeer::of(extensions)?.quota();
        match caller.name() {
            "" => Some(at_address.clone()),
            _ if *at_address.caller() == Key::Exempt => Some(at_address.clone()),
            name => Some(self.callers.of(Key::account(name))),
        }
    }

    /// Takes the place of a subscription on this node and, if the caller is known, in its quota.
    ///
    /// # Errors
    /// [`Failure::TooManySubscriptions`]; UNAVAILABLE while long calls are rejected ([`crate::leaving`]).
    pub fn seat(&self, quota: Option<&Arc<Quota>>) -> Result<Seat, Failure> {
        if self.leaving.has_begun() {
            return Err(self.leaving.failure());
        }
        let key = quota.map_or(Key::Exempt, |quota| quota.caller().clone());
        let taken = self.pools.subscriptions.try_take(&key, 1);
        Ok(Seat {
            _subscription: taken.map_err(too_many_subscriptions)?,
            _read: None,
        })
    }

    /// Counts a consumer among the open reads of its account, as every other subscription is. Otherwise an
    /// account could take all seats of the node through loopback, or through other nodes.
    ///
    /// # Errors
    /// [`Failure::TooManySubscriptions`].
    pub fn consumer_seat(&self, seat: Seat, caller: &Caller) -> Result<Seat, Failure> {
        let taken = self.pools.reads.try_take(&key_of(caller), 1);
        Ok(Seat {
            _read: Some(taken.map_err(too_many_subscriptions)?),
            ..seat
        })
    }
}

fn too_many_subscriptions(exhausted: Exhausted) -> Failure {
    let (Exhausted::Share(max) | Exhausted::Node(max)) = exhausted;
    let of_caller = matches!(exhausted, Exhausted::Share(_));
    Failure::TooManySubscriptions { max, of_caller }
}
