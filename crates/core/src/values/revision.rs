//! The number of an event within its stream.

use std::fmt;
use std::num::NonZeroU64;

/// The number of an event within its stream. Revisions are dense and start at 0. The highest one,
/// [`Revision::TOMBSTONE`], belongs to the event that permanently deletes a stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
// Holds the number plus 1, so that an `Option<Revision>` needs no tag.
pub struct Revision(NonZeroU64);

impl Revision {
    /// The first event of a stream.
    pub const FIRST: Revision = Revision::saturating(0);
    /// The revision of a tombstone, 2^63 - 1 as on the wire
    /// (docs/reference/protocol.md#delete-and-tombstone).
    pub const TOMBSTONE: Revision = Revision::saturating(Self::NUMBER_MAX);

    const NUMBER_MAX: u64 = i64::MAX as u64;

    /// The revision with this number, or none above [`Revision::TOMBSTONE`].
    #[inline]
    pub const fn new(number: u64) -> Option<Self> {
        if number <= Self::NUMBER_MAX {
            Some(Revision::saturating(number))
        } else {
            None
        }
    }

    /// Returns the revision with this number, capped at [`Revision::TOMBSTONE`]. Use it for bounds
    /// that only need to be beyond every event.
    #[inline]
    pub const fn saturating(number: u64) -> Self {
        let capped = if number <= Self::NUMBER_MAX {
            number
        } else {
            Self::NUMBER_MAX
        };
        Revision(NonZeroU64::MIN.saturating_add(capped))
    }

    /// Its number.
    #[inline]
    pub const fn get(self) -> u64 {
        self.0.get() - 1
    }

    /// The revision that follows.
    #[inline]
    pub fn next(self) -> Self {
        self.plus(1)
    }

    /// The revision `count` events further. Stops at [`Revision::TOMBSTONE`].
    #[inline]
    pub fn plus(self, count: u64) -> Self {
        Self::saturating(self.get().saturating_add(count))
    }

    /// The revision that follows `last`, or the first one.
    pub fn after(last: Option<Revision>) -> Self {
        last.map_or(Self::FIRST, Revision::next)
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.get(), f)
    }
}

impl fmt::Debug for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Revision").field(&self.get()).finish()
    }
}
