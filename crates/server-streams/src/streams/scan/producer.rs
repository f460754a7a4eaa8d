//! Builds the pages of a scan.
//!
//! A page is filled in steps, each of which is admitted by the background budget and runs on a
//! blocking thread. A page ends when it is full or after some time, never after a number of examined
//! entries: its end would otherwise reveal how many events the caller cannot see.

use std::time::{Duration, Instant};

use annals_background::Permit;
use annals_core::{Permission, Scavenge};
use annals_log::{Failure, ReadPacer, blocking};
use annals_proto::annals::v1::{ScanPage, ScanSnapshot};
use annals_reading::Scan;
use annals_server_common::records::page_budget::PageBudget;
use annals_server_common::records::read_memory::ReadMemory;
use annals_store::PageLimit;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::columns::{self, Columns, Filling};
use super::request::Fields;
use super::whole_log;
use crate::context::Shared;

/// A page is sent after the first step that ends later than this.
const PAGE_TIME: Duration = Duration::from_millis(250);

/// The first step of a scan with at most this limit is foreground work, like a short read of the log.
const FOREGROUND_LIMIT_MAX: usize = 256;

/// The state of a scan between two pages.
#[derive(Clone)]
pub(super) struct Producer {
    pub(super) context: Shared,
    pub(super) memory: ReadMemory,
    pub(super) pacer: ReadPacer,
    pub(super) scan: Scan,
    pub(super) fields: Fields,
    /// True if the caller may read `$all`, and therefore know about events that are not rows.
    pub(super) may_read_log: bool,
    /// The latest scavenge when the scan started.
    pub(super) scavenge: Option<Scavenge>,
}

/// An encoded page.
pub(super) struct BuiltPage {
    pub(super) frame: Bytes,
    pub(super) recipe: Recipe,
    /// The state after this page.
    pub(super) next: Producer,
}

/// The inputs from which a page can be built again, after its memory was freed.
#[derive(Clone)]
pub(super) struct Recipe {
    /// The state before the page.
    start: Producer,
    header: ScanPage,
    pub(super) rows: u32,
    /// The memory that the rows need.
    bytes: usize,
    /// The hash of the frame.
    hash: u128,
}

impl Producer {
    /// Returns a page without rows that reports the current progress.
    pub(super) fn header(&self) -> ScanPage {
        let range = self.scan.range();
        let examined = if self.may_read_log {
            Some(self.scan.examined())
        } else {
            None
        };
        let snapshot = self
            .scan
            .conditions()
            .snapshot
            .map(|snapshot| ScanSnapshot {
                position: snapshot.position.get(),
                time: snapshot.time.ticks(),
                groups: snapshot.groups,
            });
        ScanPage {
            as_of: range.as_of.get(),
            after: range.after.get(),
            until: range.until.get(),
            through: self.scan.through().get(),
            done: self.scan.is_done(),
            examined,
            omits_unreadable: self.scan.omits_unreadable(),
            snapshot,
            ..ScanPage::default()
        }
    }

    /// Builds the next page.
    pub(super) async fn next_page(self) -> Result<BuiltPage, Failure> {
        let columns = Columns::new(self.fields, self.scan.category_rule(), &self.memory);
        let deadline = Instant::now() + PAGE_TIME;
        let (next, columns) = self.clone().fill(columns, Some(deadline)).await?;

        let header = next.header();
        let rows = columns.rows();
        let bytes = columns.bytes();
        let (frame, hash) = encode(columns, header.clone()).await;
        let recipe = Recipe {
            start: self,
            header,
            rows,
            bytes,
            hash,
        };
        Ok(BuiltPage {
            frame,
            recipe,
            next,
        })
    }

    /// Runs steps until the page is full, the scan is done, or the deadline has passed.
    async fn fill(
        mut self,
        mut columns: Columns,
        deadline: Option<Instant>,
    ) -> Result<(Producer, Columns), Failure> {
        loop {
            // Both waits come before the permission checks of the step.
            let is_first = self.scan.examined() == 0;
            let permit = if is_first && self.scan.step_entries() <= FOREGROUND_LIMIT_MAX {
                Permit::foreground().into()
            } else {
                self.pacer.admit(self.scan.cursor()).await
            };
            if let Filling::Lacking(bytes) = *columns.state() {
                columns.reserve(bytes).await;
            }

            let memory = self.memory.clone();
            let step = move || {
                permit.run(|limit| self.step(limit, &mut columns))?;
                Ok::<_, Failure>((self, columns))
            };
            (self, columns) = memory.in_turn(step).await?;

            let is_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
            match *columns.state() {
                Filling::Open if !self.scan.is_done() && !is_late => {}
                Filling::Lacking(_) => {}
                Filling::Open | Filling::Full => return Ok((self, columns)),
                Filling::TooLarge(bytes) => return Err(columns::too_large(bytes)),
            }
        }
    }

    /// Examines the next entries, with the permissions that the caller has now. Blocking.
    fn step(&mut self, limit: PageLimit, columns: &mut Columns) -> Result<(), Failure> {
        let log = &self.context.log;
        let caller = self.memory.caller();
        let includes_hidden = self.scan.conditions().hidden;
        if includes_hidden {
            log.permit(caller, Permission::Read, &whole_log())?;
        }
        let scope = log.read_scope(caller)?;

        let examined_before = self.scan.examined();
        let scavenged_before = self.scan.scavenged();
        self.scan.read(log.store(), &scope, limit, columns)?;
        let examined = self.scan.examined() - examined_before;
        self.context.metrics.scan_examined(examined);

        // Any stub may have been a row of a scan that includes hidden events.
        if includes_hidden && self.scan.scavenged() > scavenged_before {
            let scavenge = log.store().registers().scavenge;
            let is_running = scavenge.is_some_and(|scavenge| scavenge.is_running());
            if is_running || scavenge != self.scavenge {
                return Err(Failure::ScanOvertaken);
            }
        }
        Ok(())
    }
}

impl Recipe {
    /// Builds the same frame again.
    ///
    /// # Errors
    /// [`Failure::Interrupted`]: the rows have changed, for example because an event was erased.
    pub(super) async fn rebuild(self) -> Result<Bytes, Failure> {
        let mut producer = self.start;
        producer.scan = producer.scan.limited_to(self.rows.into());
        let mut columns = Columns::new(
            producer.fields,
            producer.scan.category_rule(),
            &producer.memory,
        );
        columns.reserve(self.bytes).await;
        let (_, columns) = producer.fill(columns, None).await?;

        let (frame, hash) = encode(columns, self.header).await;
        if hash != self.hash {
            return Err(Failure::Interrupted);
        }
        Ok(frame)
    }
}

/// Returns the frame of a page, and its hash. A large page is encoded on a blocking thread.
async fn encode(columns: Columns, header: ScanPage) -> (Bytes, u128) {
    let is_small = columns.bytes() <= PageBudget::LEAST;
    let encode = move || {
        let frame = columns.encode(header);
        let hash = xxh3_128(&frame);
        (frame, hash)
    };
    if is_small {
        encode()
    } else {
        blocking(encode).await
    }
}
