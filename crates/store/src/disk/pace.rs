//! Lets the caller of a compaction for a scavenge or a scrub pause it.
//!
//! A manual compaction uses all available CPU and disk bandwidth for seconds. RocksDB's own rate
//! limit also slows flushes, which would stall appends. So the compaction is throttled in its
//! filter: [`Paced`] sees every record, keeps it, and calls the caller's hook between steps.
//! Automatic compactions are not throttled, because appends may be waiting for them.

use std::ffi::CStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::CompactionDecision;
use rocksdb::compaction_filter::CompactionFilter;
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};

/// A part of a compaction that has just been done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionStep {
    /// The number of records that were rewritten.
    pub records: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// The time since the previous step, without the pause after it.
    pub took: Duration,
}

/// Called on a thread of RocksDB after each step. The compaction continues when it returns.
pub type CompactionHook = Arc<dyn Fn(CompactionStep) + Send + Sync>;

/// The hook for the manual compactions of one database. Initially there is none.
#[derive(Default)]
pub(crate) struct Pace(Mutex<Option<CompactionHook>>);

impl Pace {
    /// Sets the hook for compactions that start from now on.
    pub(crate) fn set(&self, hook: Option<CompactionHook>) {
        *self.0.lock() = hook;
    }
}

/// Makes a [`Paced`] for each compaction.
pub(crate) struct Pacing(pub(crate) Arc<Pace>);

const NAME: &CStr = c"annals.pace";

impl CompactionFilterFactory for Pacing {
    type Filter = Paced;

    fn create(&mut self, context: CompactionFilterContext) -> Paced {
        let hook = if context.is_manual_compaction {
            self.0.0.lock().clone()
        } else {
            None
        };
        Paced {
            hook,
            since: Instant::now(),
            records: 0,
            bytes: 0,
        }
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

/// The compaction filter that divides one compaction into steps.
pub(crate) struct Paced {
    /// `None` for a compaction that is not slowed down.
    hook: Option<CompactionHook>,
    /// The start of the current step.
    since: Instant,
    records: u64,
    bytes: u64,
}

/// A step ends with the record that reaches this many bytes.
const STEP_BYTES: u64 = 128 * 1024;

impl CompactionFilter for Paced {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> CompactionDecision {
        if let Some(hook) = &self.hook {
            self.records += 1;
            self.bytes += (key.len() + value.len()) as u64;
            if self.bytes >= STEP_BYTES {
                hook(CompactionStep {
                    records: std::mem::take(&mut self.records),
                    bytes: std::mem::take(&mut self.bytes),
                    took: self.since.elapsed(),
                });
                self.since = Instant::now();
            }
        }
        CompactionDecision::Keep
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_record_is_kept_and_only_manual_compactions_are_throttled() {
        let steps = Arc::new(Mutex::new(Vec::new()));
        let recorded = steps.clone();
        let pace = Arc::new(Pace::default());
        pace.set(Some(Arc::new(move |step: CompactionStep| {
            recorded.lock().push((step.records, step.bytes));
        })));
        for is_manual_compaction in [false, true] {
            let context = CompactionFilterContext {
                is_full_compaction: false,
                is_manual_compaction,
            };
            let mut paced = Pacing(pace.clone()).create(context);
            for _ in 0..7 {
                assert!(matches!(
                    paced.filter(6, b"key", &[0; 60_000]),
                    CompactionDecision::Keep
                ));
            }
            assert_eq!(steps.lock().is_empty(), !is_manual_compaction);
        }
        assert_eq!(*steps.lock(), [(3, 180_009), (3, 180_009)]);
    }
}
