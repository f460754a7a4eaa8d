//! Bounds how often an expression can read one position of its subject without backtracking.
//!
//! The backtracking engine limits only its backtracks. A loop around a look-around, or around something that may be
//! empty, reads the same characters again without one, and nested loops multiply that.

/// The most reads of one position that the backtracking engine is given.
const READS_MAX: u32 = 64;

/// Upper bounds for a part of an expression. Lengths are in UTF-16 units, and `u32::MAX` means no bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rereads {
    /// How often one of its characters or assertions is applied at one position.
    reads: u32,
    /// The length of a match.
    length: u32,
    /// How far it reads beyond a match.
    overreach: u32,
}

impl Rereads {
    /// A character, or an anchor.
    pub(super) const SINGLE: Rereads = Rereads {
        reads: 1,
        length: 1,
        overreach: 0,
    };

    pub(super) const BACKREFERENCE: Rereads = Rereads {
        length: u32::MAX,
        ..Rereads::SINGLE
    };

    /// Returns the bounds for this part and another one, in sequence or as alternatives.
    pub(super) fn with(self, other: Rereads) -> Rereads {
        Rereads {
            reads: self.reads.max(other.reads),
            length: self.length.saturating_add(other.length),
            overreach: self.overreach.max(other.overreach),
        }
    }

    /// Returns the bounds for a look-around with this content.
    pub(super) fn looked_at(self) -> Rereads {
        Rereads {
            reads: self.reads,
            length: 0,
            overreach: self.length.saturating_add(self.overreach),
        }
    }

    /// Returns the bounds for a loop over this part. `None` means that it has no maximum.
    pub(super) fn repeated(
        self,
        minimum: u32,
        maximum: Option<u32>,
        may_be_empty: bool,
    ) -> Rereads {
        let iterations = maximum.unwrap_or(u32::MAX);

        // A loop without a maximum ends at the first empty iteration after its minimum.
        let at_one_position = match maximum {
            _ if !may_be_empty => 1,
            Some(maximum) => maximum,
            None => minimum.max(1),
        };
        let overlapping = iterations.min(self.overreach).max(1);
        let factor = at_one_position.saturating_mul(overlapping).min(iterations);
        Rereads {
            reads: self.reads.saturating_mul(factor),
            length: self.length.saturating_mul(iterations),
            overreach: self.overreach,
        }
    }

    pub(super) fn is_excessive(self) -> bool {
        self.reads > READS_MAX
    }
}
