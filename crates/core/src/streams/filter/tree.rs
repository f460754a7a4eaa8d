//! The syntax tree of a regular expression, which [`dotnet`](super::dotnet) produces and both engines compile.
//!
//! It has no options and no names: each literal, dot and class is an explicit set of units.

use super::units::Units;

/// A part of an expression.
#[derive(Debug)]
pub(super) enum Node {
    /// One unit of the set.
    Set(Units),
    Anchor(Anchor),
    Sequence(Vec<Node>),
    /// The first alternative has the highest priority.
    Alternatives(Vec<Node>),
    Loop(Repetition, Box<Node>),
    /// A capturing group. Groups are numbered from 0, in the order of their starts.
    Capture(usize, Box<Node>),
    /// The string that the group with this number has captured last. It fails if there is none.
    Backreference(usize),
    /// A group into which the match never backtracks.
    Atomic(Atomic, Box<Node>),
}

/// A condition on a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Anchor {
    /// `\A`, and `^` without the option `m`.
    Start,
    /// `\z`.
    End,
    /// `\Z`, and `$` without the option `m`: the end, or before a final line feed.
    EndOrFinalLineFeed,
    /// `^` with the option `m`.
    LineStart,
    /// `$` with the option `m`.
    LineEnd,
    /// `\b`.
    WordBoundary,
    /// `\B`.
    NoWordBoundary,
}

/// A quantifier. The minimum is at most the maximum.
#[derive(Clone, Copy, Debug)]
pub(super) struct Repetition {
    pub(super) minimum: u32,
    pub(super) maximum: Option<u32>,
    /// True if it prefers fewer iterations.
    pub(super) is_lazy: bool,
}

/// The kinds of groups of which only the first match counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Atomic {
    /// `(?>…)`, which consumes its match.
    Group,
    /// `(?=…)` and `(?<=…)`.
    Look(Direction),
    /// `(?!…)` and `(?<!…)`.
    NegativeLook(Direction),
}

/// The direction in which units are consumed. .NET matches a look-behind from right to left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Backward,
}
