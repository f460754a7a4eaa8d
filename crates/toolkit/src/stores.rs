//! The stores that come with the toolkit.

#[cfg(feature = "annals")]
pub(crate) mod annals;
#[cfg(feature = "kurrent")]
pub(crate) mod kurrent;
pub(crate) mod memory;
