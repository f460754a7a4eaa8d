//! Decides whether a redaction has affected the rows that a reader took from a scan and still holds.
//!
//! # Invariants
//! - The result does not depend on the conditions for an event that the reader may not read.
//! - A stub has fewer fields than its event. So it may match wrongly, but never fails to match.

use annals_core::erasure::redactions_stream;
use annals_core::system_streams::names;
use annals_core::{Metadata, Position, Revision, StreamName};
use annals_store::{Record, Store};

use super::Conditions;
use crate::{Error, ReadScope};

/// One check ends after the redaction with which it has examined this many events.
const EVENTS_PER_CHECK: usize = 1_000;

/// The result of one check of held rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked {
    /// They may have erased content.
    Erased,
    /// Nothing up to this position affects them, and there is more to examine.
    Partly(Position),
    /// Nothing up to this position affects them, which was the end of the log.
    Fully(Position),
}

/// The events that a scan may have returned.
#[derive(Clone, Debug)]
pub struct HeldEvents {
    /// The conditions of the scan.
    pub conditions: Conditions,
    /// The exclusive lower bound of its range.
    pub after: Position,
    /// The inclusive upper bound of its range.
    pub until: Position,
    /// A position that was applied before the scan started.
    pub read_since: Position,
    /// The stream of the reader's account, if it has one.
    pub account: Option<StreamName>,
}

impl HeldEvents {
    /// Examines the redactions after the position `checked`. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn check(
        &self,
        store: &Store,
        scope: &ReadScope,
        checked: Position,
    ) -> Result<Checked, Error> {
        let tail = store.tail();
        if store.registers().last_redaction <= Some(checked) || checked >= tail {
            return Ok(Checked::Fully(tail.max(checked)));
        }
        let redactions = redactions_stream();
        let first = store.stream_len_at(&redactions, checked)?;
        let end = store.stream_len_at(&redactions, tail)?;

        let mut examined = 0;
        for revision in first..end {
            let Some(record) = store.record_at(&redactions, Revision::saturating(revision))? else {
                continue;
            };
            let Some(redacted) = record.redaction() else {
                continue;
            };
            for position in redacted.positions() {
                if let Some(stub) = store.stored_record(position)?
                    && self.may_include(store, scope, &stub)?
                {
                    return Ok(Checked::Erased);
                }
            }
            examined += redacted.positions().count();
            if examined >= EVENTS_PER_CHECK {
                return Ok(Checked::Partly(record.position()));
            }
        }
        Ok(Checked::Fully(tail))
    }

    fn may_include(&self, store: &Store, scope: &ReadScope, stub: &Record) -> Result<bool, Error> {
        let stream = stub.stream_name();
        if !scope.includes(store, &stream)? {
            return self.may_have_lost_permission(store, &stream);
        }
        let is_in_range = self.after < stub.position() && stub.position() <= self.until;
        Ok(is_in_range && self.conditions.may_match(stub, store.category_rule()))
    }

    /// True if something that decides the permission to read a stream has changed since the scan started.
    fn may_have_lost_permission(&self, store: &Store, stream: &StreamName) -> Result<bool, Error> {
        let since = self.read_since.min(store.tail());
        let settings = [names::SETTINGS, names::POLICIES, names::PROVIDERS]
            .map(|name| StreamName::new(name).expect("our own names are valid"));
        for setting in settings.iter().chain(&self.account) {
            let length = Revision::after(store.head(setting)?.last).get();
            if store.stream_len_at(setting, since)? < length {
                return Ok(true);
            }
        }
        if stream.is_metastream() {
            return Ok(false);
        }

        // The erasure of a whole stream writes its metadata too, so compare the ACLs.
        let metastream = stream.metastream();
        let mut acl_before = None;
        if let Some(revision) = store.stream_len_at(&metastream, since)?.checked_sub(1) {
            let Some(record) = store.record_at(&metastream, Revision::saturating(revision))? else {
                return Ok(true);
            };
            acl_before = Metadata::parse(record.data_slice()).acl;
        }
        Ok(acl_before != store.head(stream)?.metadata.acl)
    }
}
