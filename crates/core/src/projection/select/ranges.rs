//! The ranges of keys that a select has yet to read.
//!
//! Keys are those of one index or of the views of one generation, without their common prefix.

use std::collections::VecDeque;
use std::ops::Range;

use crate::projection::schema::index_key::AFTER_ALL;

/// Ranges of keys that do not overlap, and the direction in which they are read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRanges {
    /// In the order in which they are read. Only the first one can be empty.
    ranges: VecDeque<Range<Vec<u8>>>,
    is_backwards: bool,
}

impl KeyRanges {
    /// Takes ranges in ascending order.
    pub(super) fn new(mut ranges: Vec<Range<Vec<u8>>>, is_backwards: bool) -> KeyRanges {
        ranges.retain(|range| !range.is_empty());
        assert!(
            ranges.is_sorted_by(|one, next| one.end <= next.start),
            "ranges ascend and do not overlap"
        );
        if is_backwards {
            ranges.reverse();
        }
        KeyRanges {
            ranges: ranges.into(),
            is_backwards,
        }
    }

    /// True if the greatest key is read first.
    pub fn is_backwards(&self) -> bool {
        self.is_backwards
    }

    /// Returns the range to read next, which may be empty.
    pub fn current(&self) -> Option<&Range<Vec<u8>>> {
        self.ranges.front()
    }

    /// Records that the current range has no further key.
    pub fn finish_current(&mut self) {
        self.ranges.pop_front();
    }

    /// Records that a key of the current range was read, and all before it.
    pub fn advance(&mut self, key: &[u8]) {
        let range = self.ranges.front_mut().expect("a range is being read");
        debug_assert!(&range.start[..] <= key && key < &range.end[..]);
        if self.is_backwards {
            key.clone_into(&mut range.end);
        } else {
            key.clone_into(&mut range.start);
            range.start.push(0);
        }
    }

    /// Returns the part that is read after a key.
    #[must_use]
    pub fn after_key(&self, key: &[u8]) -> KeyRanges {
        self.after(key, &[key, &[0]].concat())
    }

    /// Returns the part whose keys start with a prefix, which is empty or ends with a whole value.
    #[must_use]
    pub fn with_prefix(&self, prefix: &[u8]) -> KeyRanges {
        self.within(prefix, &[prefix, &[AFTER_ALL]].concat())
    }

    /// Returns the part that is read after [`KeyRanges::with_prefix`].
    #[must_use]
    pub fn after_prefix(&self, prefix: &[u8]) -> KeyRanges {
        self.after(prefix, &[prefix, &[AFTER_ALL]].concat())
    }

    /// Returns the part that is read after the keys in `start..end`.
    fn after(&self, start: &[u8], end: &[u8]) -> KeyRanges {
        if self.is_backwards {
            self.within(&[], start)
        } else {
            self.within(end, &[AFTER_ALL])
        }
    }

    fn within(&self, start: &[u8], end: &[u8]) -> KeyRanges {
        let mut ranges = VecDeque::new();
        for range in &self.ranges {
            let start = start.max(&range.start[..]);
            let end = end.min(&range.end[..]);
            if start < end {
                ranges.push_back(start.to_vec()..end.to_vec());
            }
        }
        KeyRanges {
            ranges,
            is_backwards: self.is_backwards,
        }
    }
}
