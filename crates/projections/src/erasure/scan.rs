//! Scans a range of the log within the background budget.

use std::ops::{ControlFlow, RangeInclusive};

use annals_background::{Kind, StepSize, Task};
use annals_core::Position;
use annals_log::{Failure, blocking};
use annals_store::{PageLimit, Record, Store};

use crate::handle::Projections;

const STEP: StepSize = StepSize {
    entries: 16_384,
    bytes: 8 * 1024 * 1024,
};

/// Examines the records of a scan, stubs included.
pub(super) trait Visitor: Send + 'static {
    fn visit(&mut self, store: &Store, record: &Record) -> Result<(), Failure>;
}

/// A reader of the log whose pages are background work.
pub(super) struct Scanner {
    store: Store,
    task: Task,
}

impl Scanner {
    pub(super) fn new(projections: &Projections) -> Scanner {
        Scanner {
            store: projections.log.store().clone(),
            task: Task::new(projections.log.background(), Kind::Scan, ""),
        }
    }

    /// Passes the records in a range to a visitor, in order, and returns the visitor.
    pub(super) async fn scan<V: Visitor>(
        &self,
        range: RangeInclusive<Position>,
        mut visitor: V,
    ) -> Result<V, Failure> {
        let mut next = (*range.start()).max(Position::START.next());
        let last = (*range.end()).min(self.store.tail());
        while next <= last {
            let permit = self.task.admit().await;
            let size = permit.size(STEP);
            let remaining = usize::try_from(last.get() - next.get() + 1).unwrap_or(usize::MAX);
            let limit = PageLimit {
                records: size.entries.min(remaining),
                bytes: size.bytes,
            };
            let store = self.store.clone();
            (visitor, next) = blocking(move || {
                let after = permit.run(|| visit_page(&store, next, limit, &mut visitor))?;
                Ok::<_, Failure>((visitor, after))
            })
            .await?;
        }
        Ok(visitor)
    }
}

/// Visits one page. Returns the position at which the next one starts.
fn visit_page(
    store: &Store,
    from: Position,
    limit: PageLimit,
    visitor: &mut impl Visitor,
) -> Result<Position, Failure> {
    let mut next = from;
    let failure = store.scan_all(from, limit, |record| {
        next = record.position().next();
        match visitor.visit(store, record) {
            Ok(()) => ControlFlow::Continue(()),
            Err(failure) => ControlFlow::Break(failure),
        }
    })?;
    failure.map_or(Ok(next), Err)
}
