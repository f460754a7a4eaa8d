//! The handle of a node's projections.

use std::sync::Arc;

use annals_access::Access;
use annals_core::projection::{Id, Projection};
use annals_log::Log;
use annals_log::resumable::{Work, WorkKind};
use annals_quota::Pool;
use annals_quota::table::{LONG_SELECTS, STARTING_SELECTS};

use crate::engines::Engines;
use crate::log_cache::LogCache;
use crate::settings::Settings;
use crate::stats::Stats;
use crate::supervisor::EngineUsage;

/// The projections of one node: everything that their runners and the functions of this crate share.
pub struct Projections {
    pub(crate) log: Arc<Log>,
    pub(crate) access: Arc<Access>,
    pub(crate) settings: Settings,
    pub(crate) engines: Engines,
    pub(crate) starting_selects: Pool,
    pub(crate) long_selects: Pool,
    pub(crate) erasure_cache: Arc<LogCache>,
}

impl Projections {
    /// Creates the handle. No projection runs until [`Projections::run`] does, and engine processes start
    /// on demand.
    pub fn new(log: Arc<Log>, access: Arc<Access>, settings: Settings) -> Projections {
        Projections {
            log,
            access,
            engines: Engines::new(&settings),
            starting_selects: Pool::new(&STARTING_SELECTS),
            long_selects: Pool::new(&LONG_SELECTS),
            erasure_cache: Arc::default(),
            settings,
        }
    }

    /// Returns the counters of a projection, if this node runs it.
    pub fn stats(&self, id: Id) -> Option<Arc<Stats>> {
        self.engines.stats(id)
    }

    /// Returns the number, the memory and the sandbox of this node's engine processes.
    pub fn engine_usage(&self) -> EngineUsage {
        self.engines.supervisor.usage()
    }
}

/// Returns the work as which a projection is suspended, cancelled and retried.
pub fn work_of(projection: &Projection) -> Work {
    Work {
        kind: WorkKind::Projection,
        name: projection.name.to_string(),
        incarnation: uuid::Uuid::from_u128(projection.id.get().into()),
    }
}
