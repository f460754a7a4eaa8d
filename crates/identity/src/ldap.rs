//! A client for an LDAP directory (RFC 4511).

mod ber;
mod dn;
pub(crate) mod filter;
pub mod reply;

pub use self::ber::Malformed;
pub use self::dn::Dn;
