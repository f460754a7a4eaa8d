//! Mistakes on purpose, which `tests/connectors` has to catch, and a crash at the worst moment.

#[cfg(all(feature = "seeded-bugs", not(debug_assertions)))]
compile_error!("the feature seeded-bugs is never in a release build");

#[derive(Clone, Copy, Debug)]
pub(crate) enum ConnectorBug {
    /// The checkpoint is stored before the events are written.
    CheckpointFirst,
    /// A worker that was replaced keeps writing, and PostgreSQL accepts that.
    NoFence,
    /// The checkpoint passes an event before that is durably parked.
    ParkLate,
    /// No mistake: the process ends right after a target has answered.
    CrashAfterWrite,
}

pub(crate) fn is(bug: ConnectorBug) -> bool {
    cfg!(feature = "seeded-bugs") && std::env::var("CONNECTOR_BUG").is_ok_and(|name| name == format!("{bug:?}"))
}
