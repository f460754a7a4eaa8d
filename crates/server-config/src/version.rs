//! The versions of this build.

/// The version of Annals.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The commit it was built from, or `unknown`.
pub const COMMIT: &str = env!("ANNALS_COMMIT");

/// The compiler that built it.
pub const RUSTC: &str = env!("ANNALS_RUSTC");

/// The version of KurrentDB whose protocol this node speaks. Clients get it, and enable features by
/// it.
pub const PROTOCOL: &str = "26.1.0";
