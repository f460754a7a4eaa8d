//! The registry of a restored log, made from its events.
//!
//! A backup has events and no views. So each projection folds its source again, and must not emit what
//! it has emitted before. A step is atomic, so everything is done up to the newest cause that the id
//! of an emitted event names. That holds wherever the log is cut between two entries.

use bytes::Bytes;

use super::change::DELETED;
use super::{Generation, Projection, REGISTRY, Registry, RunStatus, cause_of};
use crate::decide::own_id;
use crate::{EventId, Position};

/// Follows the events of a log from its start.
#[derive(Debug, Default)]
pub struct RegistryReplay {
    last_id: u32,
    projections: Vec<Projection>,
}

impl RegistryReplay {
    /// Takes note of the next event.
    pub fn event(&mut self, stream: &str, position: Position, id: EventId, event_type: &str, data: &[u8]) {
        // The rules and the projections make ids of this version, clients hardly ever.
        if id.uuid().get_version_num() != 8 {
            return;
        }
        if stream == REGISTRY
            && id == own_id(stream, position)
            && let Ok(changed) = Projection::decode(Bytes::copy_from_slice(data))
        {
            self.last_id = self.last_id.max(changed.id.get());
            self.projections.retain(|known| known.id != changed.id);
            self.projections.extend((event_type != DELETED).then(|| without_views(changed)));
            return;
        }
        for projection in &mut self.projections {
            if let Some(cause) = cause_of(id, projection.id, projection.epoch).filter(|cause| *cause < position) {
                projection.live.quiet_through = projection.live.quiet_through.max(cause);
            }
        }
    }

    /// Returns the projections as of the last event. All begin at the start of the log.
    pub fn registry(&self) -> Registry {
        Registry::new(self.last_id, self.projections.iter().cloned())
    }
}

fn without_views(before: Projection) -> Projection {
    let quiet_through = before.live.quiet_through.max(before.live.checkpoint.position);
    let live = Generation { quiet_through, results_due: true, ..Generation::new(before.live.number) };
    let status = match before.status {
        RunStatus::Running | RunStatus::Faulted(_) | RunStatus::Completed => RunStatus::Running,
        stopped @ (RunStatus::Stopped | RunStatus::Aborted) => stopped,
    };
    Projection { live, status, rebuild: None, inline: None, node: None, ..before }
}
