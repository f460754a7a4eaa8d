//! Memory for pages that wait to be sent, bounded over all readers.
//!
//! Fast readers get large pages, which cost less per event. But a page stays in memory until the
//! client reads it, and a thousand slow readers hold a thousand pages. Every page may therefore
//! have [`PageBudget::LEAST`] bytes, and anything above that comes from a shared budget. When the
//! budget is exhausted, reading continues with small pages.

use annals_quota::{Guard, Key, Pool};
use bytes::Bytes;

/// The memory for the pages of one reader: a pool, and the key of the reader's share.
#[derive(Debug)]
pub struct PageBudget {
    pool: Pool,
    key: Key,
}

/// A part of the budget for one page, or for a piece of one.
#[derive(Debug)]
pub struct Space {
    bytes: usize,
    /// Pages up to this size are not counted.
    least: usize,
    /// None for a page of the least size, which is not counted.
    guard: Option<Guard>,
}

impl PageBudget {
    /// The size that the page of a reader may have even if the budget is used up, in bytes.
    /// Limit (reads): –.
    pub const LEAST: usize = 64 * 1024;

    /// Creates the budget of a reader that counts towards the share of a key.
    pub fn new(pool: Pool, key: Key) -> Self {
        PageBudget { pool, key }
    }

    /// Takes memory for a page of `wanted` bytes, or of `least` bytes if too little is left.
    pub fn take_or(&self, wanted: usize, least: usize) -> Space {
        // A pool would grant all that it has to a page that is larger.
        let size = self.pool.size();
        let most = if self.key == Key::Exempt {
            size.node
        } else {
            size.share
        };
        let mut guard = None;
        if wanted > least && wanted <= most {
            guard = self.pool.try_take(&self.key, wanted).ok();
        }
        Space {
            bytes: guard.as_ref().map_or(wanted.min(least), Guard::amount),
            least,
            guard,
        }
    }
}

impl Space {
    /// Returns the bytes that the page may have.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the page, tied to its part of the budget. That is released when the last slice of the
    /// page is dropped, including by the connection.
    pub fn hold(self, page: Bytes) -> Bytes {
        match self.guard {
            Some(mut guard) if page.len() > self.least => {
                guard.shrink_to(page.len());
                guard.attach_to(page)
            }
            Some(_) | None => page,
        }
    }
}

#[cfg(test)]
impl PageBudget {
    /// Returns a budget of its own for a reader without an account.
    pub fn of_bytes(node: usize) -> Self {
        let size = annals_quota::Size { node, share: node };
        let pool = Pool::with_size(&annals_quota::table::PAGES, size);
        PageBudget::new(pool, Key::Exempt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: usize = PageBudget::LEAST;

    #[test]
    fn memory_is_released_with_the_last_slice_of_a_page() {
        let room = PageBudget::of_bytes(1_000_000);
        let space = room.take_or(800_000, LEAST);
        assert_eq!(space.bytes(), 800_000);
        assert_eq!(
            room.take_or(800_000, LEAST).bytes(),
            LEAST,
            "used up: a small one"
        );
        let mut page = space.hold(Bytes::from(vec![7; 500_000]));
        assert_eq!(
            room.pool.usage().used,
            500_000,
            "what the page does not need is given back"
        );
        let piece = page.split_to(10);
        drop(page);
        assert_eq!(room.pool.usage().used, 500_000);
        drop(piece);
        assert_eq!(room.pool.usage().used, 0);
    }

    #[test]
    fn a_small_page_holds_nothing() {
        let room = PageBudget::of_bytes(1_000_000);
        let _page = room
            .take_or(800_000, LEAST)
            .hold(Bytes::from_static(b"small"));
        assert_eq!(room.pool.usage().used, 0);
        assert_eq!(room.take_or(10, LEAST).bytes(), 10);
        assert_eq!(room.take_or(1_000_001, LEAST).bytes(), LEAST);
    }
}
