//! The cluster versions at which the tests run.
//!
//! `Registers::default()` means version 1, which no new cluster uses. Older versions still matter,
//! because old logs are replayed with the rules of their time.

use annals_core::Registers;
use annals_core::cluster_version::ClusterVersion;

/// Returns every version from `oldest` on, starting with that of new clusters.
pub(crate) fn since(oldest: ClusterVersion) -> impl Iterator<Item = ClusterVersion> {
    (oldest.get()..=ClusterVersion::NEWEST.get())
        .rev()
        .map(|number| ClusterVersion::new(number).expect("not 0"))
}

/// Returns every version, starting with that of new clusters.
pub(crate) fn all() -> impl Iterator<Item = ClusterVersion> {
    since(ClusterVersion::FIRST)
}

/// Returns the registers of an empty log at this version.
pub(crate) fn registers(version: ClusterVersion) -> Registers {
    let mut registers = Registers::default();
    // A log at version 1 was never raised, and some rules test for that.
    if version > ClusterVersion::FIRST {
        registers.raised_version = Some(version);
    }
    registers
}
