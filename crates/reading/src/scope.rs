//! Rights to read, as of what is applied now.

use std::sync::Arc;

use annals_core::access::{self, Defaults, Grant, SETTINGS};
use annals_core::{Principal, Right, State, StreamName};
use annals_store::Store;

use crate::Error;

/// The streams that a reader may read.
#[derive(Clone, Debug)]
pub struct ReadScope(Option<Arc<Principal>>);

impl ReadScope {
    /// Every stream.
    pub const ALL: ReadScope = ReadScope(None);

    /// The streams that a principal may read; all without one.
    pub fn of(principal: Option<Arc<Principal>>) -> Self {
        ReadScope(principal)
    }

    /// True if there may be streams outside of it.
    pub fn is_limited(&self) -> bool {
        self.0.as_ref().is_some_and(|principal| !principal.is_admin())
    }

    /// True if the events of a stream may be read now. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn includes(&self, store: &Store, stream: &StreamName) -> Result<bool, Error> {
        match &self.0 {
            None => Ok(true),
            Some(principal) => permits(store, principal, Right::Read, stream),
        }
    }
}

/// True if a principal has a right on a stream, by what is applied now. Reads a
/// record where the defaults matter.
///
/// # Errors
/// [`Error::Store`].
pub fn permits(store: &Store, principal: &Principal, right: Right, stream: &StreamName) -> Result<bool, Error> {
    if principal.is_admin() {
        return Ok(true);
    }
    let (stream, rights) = access::needed(principal, stream, right);
    let head = store.head(&stream)?;
    let own = head.metadata.acl.as_deref();
    for &right in rights {
        let is_mentioned = own.is_some_and(|acl| acl.names(right).is_some());
        let is_permitted = match access::grant(principal, &stream, right) {
            Grant::Never => false,
            // An index shows each reader only what that reader may read (`Page::entry`).
            Grant::AclOrAnyAccount if !is_mentioned => principal.is_known(),
            Grant::Acl | Grant::AclOrAnyAccount => {
                access::permits(principal, &stream, right, own, || Ok::<_, Error>(Defaults::default()))?
            }
            Grant::AclOrDefaults => access::permits(principal, &stream, right, own, || defaults(store))?,
        };
        if !is_permitted {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the defaults in `$settings`.
fn defaults(store: &Store) -> Result<Defaults, Error> {
    let settings = StreamName::new(SETTINGS).expect("our own names are valid");
    let head = store.head(&settings)?;
    let State::Live(last) = head.state() else { return Ok(Defaults::default()) };
    let record = store.record_at(&settings, last)?;
    Ok(record.map_or_else(Defaults::default, |record| Defaults::parse(&record.data())))
}
