//! Values for unit tests.

use annals_core::projection::{
    Checkpoint, FailedPartition, Generation, Id, Mode, Name, Partition, Projection, Reason,
    RunStatus,
};
use annals_core::{Position, Revision};
use annals_projector::messages::Event;

use crate::settings::{Placement, ProjectionsOnError, SandboxPolicy, Settings};

pub(crate) const SETTINGS: Settings = Settings {
    placement: Placement::Spread,
    on_error: ProjectionsOnError::Isolate,
    sandbox: SandboxPolicy::Required,
    memory_bytes_max: 1 << 30,
};

/// Returns a running, continuous projection that may not emit and has not folded anything.
pub(crate) fn projection() -> Projection {
    Projection {
        id: Id::new(7),
        name: Name::new("totals").expect("a valid name"),
        definition: Revision::FIRST,
        mode: Mode::Continuous,
        status: RunStatus::Running,
        emits: false,
        epoch: 0,
        version: 3,
        live: Generation {
            number: 1,
            checkpoint: Checkpoint::default(),
            quiet_through: Position::START,
            events: 0,
            failed: 0,
            results_due: false,
            first_missing: None,
            recomputed_through: None,
        },
        rebuild: None,
        inline: None,
        node: None,
        last_generation: 1,
        schema: None,
        charge: None,
    }
}

pub(crate) fn partition(name: &str) -> Partition {
    Partition::new(name).expect("a valid partition name")
}

pub(crate) fn failed_partition(through: u64, failed_with: Option<Revision>) -> FailedPartition {
    FailedPartition {
        through: Position::new(through),
        reason: Reason::new(""),
        failed_with,
    }
}

/// Returns a small JSON event that a client has appended.
pub(crate) fn event_at(position: u64) -> Event {
    Event {
        stream: "order-1".to_owned(),
        position,
        r#type: "Placed".to_owned(),
        id: "00000000-0000-4000-8000-000000000001".to_owned(),
        is_json: true,
        data: "{}".into(),
        ..Event::default()
    }
}
