//! The building blocks of pages.

pub(crate) mod content;
pub(crate) mod format;
pub(crate) mod layout;
pub(crate) mod links;
pub(crate) mod markdown;
pub(crate) mod parts;
pub(crate) mod throttling;
