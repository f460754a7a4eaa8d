//! The registry of a restored log.
//!
//! A backup contains the registry and the views as of its last event, because they cannot be
//! recomputed from events that are gone. A restore that ends there uses them unchanged. A restore
//! that ends elsewhere rebuilds the registry from the log, and each projection continues from the
//! views of the last backup before that position, or from the start. Such a generation is marked as
//! recomputed.
//!
//! A projection that folds events again must not emit what it has emitted before. A step is atomic,
//! so everything is done up to the latest cause that the id of an emitted event names. That holds
//! wherever the log is cut between two commands.

use bytes::Bytes;

use super::change::DELETED;
use super::{Generation, Id, Projection, REGISTRY, Registry, RunStatus, cause_of};
use crate::event::own_id;
use crate::{EventId, Position};

/// Follows the events of a log from its start.
#[derive(Debug, Default)]
pub struct RegistryReplay {
    last_id: u32,
    projections: Vec<Replayed>,
    /// The position of the last event.
    end: Position,
}

/// A projection as the events describe it.
#[derive(Debug)]
struct Replayed {
    /// Its entry, at the start of the log and without views.
    projection: Projection,
    /// The position of its last change.
    changed_at: Position,
}

impl RegistryReplay {
    /// Records the next event. `is_projected` is true if a step of a projection has written it.
    pub fn event(
        &mut self,
        stream: &str,
        position: Position,
        id: EventId,
        event_type: &str,
        data: &[u8],
        is_projected: bool,
    ) {
        self.end = position;
        // The cluster and projections write version 8 UUIDs, which clients rarely use.
        if id.uuid().get_version_num() != 8 {
            return;
        }
        if stream == REGISTRY
            && id == own_id(stream, position)
            && let Ok(changed) = Projection::decode(Bytes::copy_from_slice(data))
        {
            self.last_id = self.last_id.max(changed.id.get());
            self.projections
                .retain(|known| known.projection.id != changed.id);
            if event_type != DELETED {
                self.projections.push(Replayed {
                    projection: without_views(changed),
                    changed_at: position,
                });
            }
            return;
        }

        // Any writer can compute the id of an emitted event, and could otherwise silence the projection.
        if !is_projected {
            return;
        }
        for Replayed { projection, .. } in &mut self.projections {
            if let Some(cause) =
                cause_of(id, projection.id, projection.epoch).filter(|cause| *cause < position)
            {
                projection.live.quiet_through = projection.live.quiet_through.max(cause);
            }
        }
    }

    /// Returns the projections as of the last event, if no views were saved. All start at the start
    /// of the log.
    pub fn registry(&self) -> Registry {
        self.registry_from(&Registry::default(), Position::START)
    }

    /// Returns the projections as of the last event. `saved` is the registry as of the position
    /// `saved_at`. Each generation that both registries have needs the views that were saved with
    /// it.
    ///
    /// # Panics
    /// If `saved_at` is after the last event.
    pub fn registry_from(&self, saved: &Registry, saved_at: Position) -> Registry {
        assert!(
            saved_at <= self.end,
            "views of position {saved_at} do not belong to a log that ends at {}",
            self.end
        );
        if saved_at == self.end {
            let unassigned = saved.iter().map(|projection| without_node(projection));
            return Registry::new(saved.last_id(), unassigned);
        }
        let resumed = self
            .projections
            .iter()
            .map(|replayed| self.resume(replayed, saved, saved_at));
        Registry::new(self.last_id, resumed)
    }

    /// Returns the registry of the restored log in which some projections start without views,
    /// because their saved ones may have erased content. They do not emit again.
    pub fn discard_views(&self, restored: &Registry, discarded: &[Id]) -> Registry {
        let mut projections = Vec::with_capacity(restored.len());
        for projection in restored.iter() {
            let mut projection = Projection::clone(projection);
            if discarded.contains(&projection.id) {
                projection = without_views(projection);
                projection.live.recomputed_through = Some(self.end);
            }
            projections.push(projection);
        }
        Registry::new(restored.last_id(), projections)
    }

    /// Returns a projection that continues from its saved views, as far as they are of use.
    fn resume(&self, replayed: &Replayed, saved: &Registry, saved_at: Position) -> Projection {
        let mut projection = replayed.projection.clone();
        projection.live.recomputed_through = Some(self.end);
        let Some(before) = saved.get(projection.id) else {
            return projection;
        };

        // One that has not run since the backup has exactly the saved states.
        if !before.is_running() && replayed.changed_at <= saved_at {
            return without_node(before);
        }

        // After a reset, or a rebuild that began later, the saved views are of another generation.
        let Some(generation) = before.generation(projection.live.number) else {
            return projection;
        };
        projection.live = Generation {
            quiet_through: projection.live.quiet_through.max(generation.quiet_through),
            results_due: true,
            recomputed_through: Some(self.end),
            ..*generation
        };
        // The views of an inline projection hold the whole log, whatever its checkpoint says.
        if before.inline.is_some() {
            projection.live.checkpoint.position = saved_at;
        }
        projection
    }
}

/// The nodes of the old cluster do not exist in the new one.
fn without_node(projection: &Projection) -> Projection {
    Projection {
        node: None,
        ..projection.clone()
    }
}

fn without_views(before: Projection) -> Projection {
    let quiet_through = before
        .live
        .quiet_through
        .max(before.live.checkpoint.position);
    let live = Generation {
        quiet_through,
        results_due: true,
        ..Generation::new(before.live.number)
    };
    let status = match before.status {
        RunStatus::Running | RunStatus::Faulted(_) | RunStatus::Completed => RunStatus::Running,
        stopped @ (RunStatus::Stopped | RunStatus::Aborted) => stopped,
    };
    Projection {
        live,
        status,
        rebuild: None,
        inline: None,
        node: None,
        ..before
    }
}
