//! The engine for expressions that a finite automaton can match: the `regex` crate, on subjects from
//! [`units::encode`].
//!
//! It takes at most one step for each node of the expression and each byte of the subject, so it never gives up.

use std::fmt::Write as _;

use super::tree::{Anchor, Atomic, Direction, Node};
use super::units;
use crate::limits::{EVENT_TYPE_BYTES_MAX, FILTER_COMPILED_BYTES_MAX, FILTER_STEPS_MAX};

/// The most nodes of an expression with its loops unrolled. The longest subject then stays within the step limit.
const NODES_MAX: usize = FILTER_STEPS_MAX / EVENT_TYPE_BYTES_MAX;

/// A compiled expression.
#[derive(Debug)]
pub(super) struct Linear {
    regex: regex::Regex,
    /// True if it matches the subjects that `regex` does not.
    is_negated: bool,
    /// The number of nodes with the loops unrolled, at most [`NODES_MAX`].
    nodes: usize,
}

/// The expression needs the backtracking engine.
struct NotLinear;

impl Linear {
    /// Compiles an expression. Returns `None` if it needs backtracking, or if its automaton would be too large.
    pub(super) fn compile(expression: &Node) -> Option<Self> {
        let mut source = String::new();
        let excluded = excluded_start(expression);
        if excluded.is_some() {
            source.push('^');
        }
        let nodes = write(excluded.unwrap_or(expression), true, &mut source).ok()?;
        if nodes > NODES_MAX {
            return None;
        }

        let regex = regex::RegexBuilder::new(&source)
            .size_limit(FILTER_COMPILED_BYTES_MAX)
            .dfa_size_limit(FILTER_COMPILED_BYTES_MAX)
            .build()
            .ok()?;
        Some(Linear {
            regex,
            is_negated: excluded.is_some(),
            nodes,
        })
    }

    /// Returns the most steps that one byte of a subject takes.
    #[inline(always)]
    pub(super) fn steps_per_byte(&self) -> usize {
        self.nodes
    }

    #[inline(always)]
    pub(super) fn matches(&self, text: &str) -> bool {
        // An ASCII name is its own encoding.
        if units::is_short_ascii(text) {
            return self.regex.is_match(text) != self.is_negated;
        }
        self.matches_encoded(text)
    }

    #[inline(never)] // Its registers and stack would burden the common case.
    fn matches_encoded(&self, text: &str) -> bool {
        self.regex.is_match(&units::encode(text)) != self.is_negated
    }
}

/// Returns the `inner` of `^(?!inner)`, if that is the whole expression. Python's client sends this shape by default.
fn excluded_start(expression: &Node) -> Option<&Node> {
    let Node::Sequence(parts) = expression else {
        return None;
    };
    match parts.as_slice() {
        [
            Node::Anchor(Anchor::Start),
            Node::Atomic(Atomic::NegativeLook(Direction::Forward), inner),
        ] => Some(inner),
        _ => None,
    }
}

/// Writes a node as one atom in the syntax of the `regex` crate, and returns the number of its nodes with the loops
/// unrolled. `is_final` says that nothing follows it in a match.
fn write(node: &Node, is_final: bool, source: &mut String) -> Result<usize, NotLinear> {
    let mut nodes: usize = 1;
    source.push_str("(?:");
    match node {
        Node::Set(set) => set.write(source),
        Node::Anchor(anchor) => source.push_str(anchor_source(*anchor, is_final)?),
        Node::Sequence(parts) => {
            for (index, part) in parts.iter().enumerate() {
                let is_last = index + 1 == parts.len();
                nodes = nodes.saturating_add(write(part, is_final && is_last, source)?);
            }
        }
        Node::Alternatives(branches) => {
            for (index, branch) in branches.iter().enumerate() {
                if index > 0 {
                    source.push('|');
                }
                nodes = nodes.saturating_add(write(branch, is_final, source)?);
            }
        }
        Node::Loop(repetition, body) => {
            // Laziness does not change whether there is a match.
            let body_nodes = write(body, false, source)?;
            let minimum = repetition.minimum;
            let _ = match repetition.maximum {
                Some(maximum) => write!(source, "{{{minimum},{maximum}}}"),
                None => write!(source, "{{{minimum},}}"),
            };
            let copies = repetition.maximum.unwrap_or(minimum).max(1) as usize;
            nodes = body_nodes.saturating_mul(copies).saturating_add(1);
        }
        Node::Capture(_, body) => nodes = write(body, is_final, source)?,
        Node::Backreference(_) | Node::Atomic(..) => return Err(NotLinear),
    }
    source.push(')');
    Ok(nodes)
}

fn anchor_source(anchor: Anchor, is_final: bool) -> Result<&'static str, NotLinear> {
    match anchor {
        Anchor::Start => Ok("^"),
        Anchor::End => Ok(r"\z"),
        // If nothing follows, it may as well consume the line feed.
        Anchor::EndOrFinalLineFeed if is_final => Ok(r"\n?\z"),
        Anchor::EndOrFinalLineFeed => Err(NotLinear),
        Anchor::LineStart => Ok("(?m:^)"),
        Anchor::LineEnd => Ok("(?m:$)"),
        Anchor::WordBoundary => Ok(r"\b"),
        Anchor::NoWordBoundary => Ok(r"\B"),
    }
}
