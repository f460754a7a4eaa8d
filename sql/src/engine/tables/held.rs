//! Keeps a statement from returning content that was erased after it was read.
//!
//! Each scan notes what it reads before it returns a row. The session has a node check these reads before it
//! sends rows, and while a cursor is idle. Buffers, sorts and temporary files all derive from them.

use std::sync::Arc;
use std::time::Instant;

use annals_client::Client;
use annals_client::scan::{Held, HeldRows, ScanQuery};
use parking_lot::Mutex;

use crate::engine::error::{Error, Result, code};

/// Each read costs a request in each check, and a lateral join may make one for each row.
const EXACT_READS_MAX: usize = 32;

/// The reads of a statement that can have returned content. The list only grows.
#[derive(Debug, Default)]
pub(crate) struct Reads(Mutex<Vec<HeldRows>>);

impl Reads {
    /// Adds a read of events. After many reads, it counts as one of the whole log.
    pub(super) fn add_events(&self, rows: HeldRows, system: bool, latest: u64) {
        if self.0.lock().len() < EXACT_READS_MAX {
            return self.add(rows);
        }
        let all = ScanQuery {
            system,
            ..ScanQuery::default()
        };
        self.add(HeldRows::events(&all, 0, latest, latest));
    }

    pub(super) fn add(&self, rows: HeldRows) {
        let mut all = self.0.lock();
        if !all.contains(&rows) {
            all.push(rows);
        }
    }
}

/// Checks the reads of one statement for erasures.
pub(crate) struct ErasureWatch {
    client: Client,
    reads: Arc<Reads>,
    /// For each read, the position up to which no erasure affects it.
    checked: Vec<u64>,
    /// The end of the last check, or the start of the statement.
    checked_at: Instant,
}

impl ErasureWatch {
    pub(crate) fn new(client: Client, reads: Arc<Reads>) -> Self {
        ErasureWatch {
            client,
            reads,
            checked: Vec::new(),
            checked_at: Instant::now(),
        }
    }

    pub(crate) fn checked_at(&self) -> Instant {
        self.checked_at
    }

    /// Fails if the statement may hold erased content, or if no node can tell. It is cancel safe.
    pub(crate) async fn check(&mut self) -> Result<()> {
        let reads = self.reads.0.lock().clone();
        self.checked.resize(reads.len(), 0);
        for (rows, checked) in reads.iter().zip(&mut self.checked) {
            match rows.check(&self.client, *checked).await? {
                Held::CleanThrough(position) => *checked = position,
                Held::Erased => {
                    let message =
                        "an erasure has removed content that this statement may have read";
                    return Err(Error::new(code::SERIALIZATION_FAILURE, message).with_hint(
                        "Repeat the transaction. Conditions on stream, category, type or position exclude unrelated erasures.",
                    ));
                }
            }
        }
        self.checked_at = Instant::now();
        Ok(())
    }
}
