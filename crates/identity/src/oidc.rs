//! OpenID Connect: signed tokens (JWT), and the keys with which a provider signs them.
//!
//! To verify a token, parse it ([`Token`]), select the provider by its issuer, check its claims, ask
//! the provider's [`Issuer`] for the [`Key`], and verify the signature with that.
//!
//! # Invariants
//! - A key comes only from the source that the definition names. Nothing in a token supplies or locates
//!   one.
//! - The key determines the algorithm, and it is always an asymmetric one.
//! - No error quotes any part of a token.

mod claims;
mod client;
mod crypto;
mod issuer;
mod key_copy;
mod keys;
mod token;

pub use self::claims::{AccessClaims, Claims};
pub use self::client::{
    Discovery, FetchError, FormResponse, Http, REQUEST_TIMEOUT, RESPONSE_BYTES_MAX,
};
pub use self::issuer::{
    Issuer, IssuerStatus, KEYS_AGE_MAX, KeyLookup, REFRESH_INTERVAL, REFRESH_INTERVAL_MIN,
};
pub use self::keys::{KEYS_MAX, Key, KeySet, KeySetError};
pub use self::token::{TOKEN_BYTES_MAX, Token, TokenError};
