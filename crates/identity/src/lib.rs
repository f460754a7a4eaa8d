//! Identity providers: their definitions, and the protocols with which a node asks them about a caller.
//!
//! This crate knows neither the log nor its permissions. `annals-access` stores the definitions, and
//! turns what a provider asserts into a principal.
//!
//! # Invariants
//! - A definition contains no secret. It names files, and only in one directory ([`Secrets`]).
//! - Every connection to a provider verifies its certificate. Only OIDC on loopback may use plain HTTP.
//! - Groups come only from the mappings of a definition ([`Provider::map_groups`]).
#![forbid(unsafe_code)]

pub mod definition;
pub mod ldap;
pub mod login;
pub mod oidc;
mod secrets;

pub use self::definition::{DefinitionError, Protocol, Provider};
pub use self::secrets::{SecretError, SecretName, Secrets};
