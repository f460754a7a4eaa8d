//! The building blocks of pages.

pub(crate) mod chart;
pub(crate) mod content;
pub(crate) mod format;
pub(crate) mod layout;
pub(crate) mod links;
pub(crate) mod listing;
pub(crate) mod markdown;
pub(crate) mod parts;
pub(crate) mod policies;
pub(crate) mod throttling;
