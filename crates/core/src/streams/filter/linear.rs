//! The engine for expressions that a finite automaton can match. `regex-automata` builds it over an [`Alphabet`].
//!
//! It never gives up on a name, and keeps no cache between names, so the memory of a filter does not grow.

use regex_automata::dfa::{Automaton as _, StartKind, dense};
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{self, NFA, WhichCaptures};
use regex_automata::util::primitives::StateID;
use regex_automata::util::start;
use regex_syntax::hir::{self, Class, Hir, Look};

use super::alphabet::Alphabet;
use super::tree::{Anchor, Atomic, Direction, Node};
use super::units::Units;
use crate::limits::{EVENT_TYPE_BYTES_MAX, FILTER_DFA_BYTES_MAX, FILTER_STEPS_MAX};

/// The most nodes of an expression with its loops unrolled. The longest name then stays within the step limit.
const NODES_MAX: usize = FILTER_STEPS_MAX / EVENT_TYPE_BYTES_MAX;

/// A compiled expression.
#[derive(Debug)]
pub(super) struct Linear {
    alphabet: Alphabet,
    automaton: Automaton,
    /// True if it matches the names that the automaton does not.
    is_negated: bool,
}

#[derive(Debug)]
enum Automaton {
    /// It takes one step for a unit.
    Deterministic {
        dfa: Box<dense::DFA<Vec<u32>>>,
        start: StateID,
    },
    /// For an expression whose DFA would be too large. It takes at most one step for each node and unit.
    Nondeterministic { vm: PikeVM, nodes: usize },
}

impl Linear {
    /// Compiles an expression. Returns `None` if it needs backtracking, or has more than [`NODES_MAX`] nodes.
    pub(super) fn compile(expression: &Node) -> Option<Self> {
        let excluded = excluded_start(expression);
        let body = excluded.unwrap_or(expression);
        let nodes = unrolled_nodes(body);
        if nodes > NODES_MAX {
            return None;
        }

        let mut distinctions = Distinctions::default();
        distinctions.collect(body);
        let alphabet = Alphabet::new(&distinctions.sets, distinctions.has_word_boundary)?;
        let mut hir = translate(body, true, &alphabet)?;
        if excluded.is_some() {
            hir = Hir::concat(vec![Hir::look(Look::Start), hir]);
        }

        let config = NFA::config()
            .utf8(false)
            .which_captures(WhichCaptures::Implicit);
        let nfa = thompson::Compiler::new()
            .configure(config)
            .build_from_hir(&hir)
            .ok()?;
        let automaton = match determinize(&nfa) {
            Some(deterministic) => deterministic,
            None => Automaton::Nondeterministic {
                vm: PikeVM::new_from_nfa(nfa).ok()?,
                nodes,
            },
        };
        Some(Linear {
            alphabet,
            automaton,
            is_negated: excluded.is_some(),
        })
    }

    pub(super) fn is_deterministic(&self) -> bool {
        matches!(self.automaton, Automaton::Deterministic { .. })
    }

    /// Returns true if the expression matches anywhere in `text`, and adds the most steps that it took to `steps`.
    #[inline(always)]
    pub(super) fn matches(&self, text: &str, steps: &mut usize) -> bool {
        let is_found = match &self.automaton {
            Automaton::Deterministic { dfa, start } => {
                *steps += text.len();
                self.run_dfa(dfa, *start, text)
            }
            Automaton::Nondeterministic { vm, nodes } => {
                *steps += nodes * text.len();
                self.run_nfa(vm, text)
            }
        };
        is_found != self.is_negated
    }

    #[inline(always)]
    fn run_dfa(&self, dfa: &dense::DFA<Vec<u32>>, start: StateID, text: &str) -> bool {
        let mut state = start;
        for unit in text.encode_utf16() {
            state = dfa.next_state(state, self.alphabet.symbol(unit));
            if dfa.is_match_state(state) {
                return true;
            }
            if dfa.is_dead_state(state) {
                return false;
            }
        }
        // A DFA reports a match one symbol late.
        dfa.is_match_state(dfa.next_eoi_state(state))
    }

    #[inline(never)] // Its registers and stack would burden the common case.
    fn run_nfa(&self, vm: &PikeVM, text: &str) -> bool {
        let units = text.encode_utf16();
        let symbols: Vec<u8> = units.map(|unit| self.alphabet.symbol(unit)).collect();
        vm.is_match(&mut vm.create_cache(), &symbols)
    }
}

/// What an expression can tell apart.
#[derive(Default)]
struct Distinctions<'a> {
    sets: Vec<&'a Units>,
    has_word_boundary: bool,
}

impl<'a> Distinctions<'a> {
    fn collect(&mut self, node: &'a Node) {
        match node {
            Node::Set(set) => self.sets.push(set),
            Node::Anchor(Anchor::WordBoundary | Anchor::NoWordBoundary) => {
                self.has_word_boundary = true;
            }
            Node::Anchor(_) | Node::Backreference(_) => {}
            Node::Sequence(parts) | Node::Alternatives(parts) => {
                for part in parts {
                    self.collect(part);
                }
            }
            Node::Loop(_, body) | Node::Capture(_, body) | Node::Atomic(_, body) => {
                self.collect(body);
            }
        }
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

/// Returns the number of nodes with each counted loop written out, which is about the number of states of the NFA.
fn unrolled_nodes(node: &Node) -> usize {
    match node {
        Node::Set(_) | Node::Anchor(_) | Node::Backreference(_) => 1,
        Node::Sequence(parts) | Node::Alternatives(parts) => {
            let sizes = parts.iter().map(unrolled_nodes);
            sizes.fold(1, usize::saturating_add)
        }
        Node::Loop(repetition, body) => {
            let copies = repetition.maximum.unwrap_or(repetition.minimum).max(1);
            let unrolled = unrolled_nodes(body).saturating_mul(copies as usize);
            unrolled.saturating_add(1)
        }
        Node::Capture(_, body) | Node::Atomic(_, body) => unrolled_nodes(body),
    }
}

/// Translates a node into an expression over symbols, or returns `None` if it needs backtracking. `is_final` says that
/// nothing follows it in a match.
fn translate(node: &Node, is_final: bool, alphabet: &Alphabet) -> Option<Hir> {
    match node {
        Node::Set(set) => Some(Hir::class(Class::Bytes(alphabet.symbols_of(set)))),
        Node::Anchor(anchor) => translate_anchor(*anchor, is_final),
        Node::Sequence(parts) => {
            let mut translated = Vec::new();
            for (index, part) in parts.iter().enumerate() {
                let is_last = index + 1 == parts.len();
                translated.push(translate(part, is_final && is_last, alphabet)?);
            }
            Some(Hir::concat(translated))
        }
        Node::Alternatives(branches) => {
            let mut translated = Vec::new();
            for branch in branches {
                translated.push(translate(branch, is_final, alphabet)?);
            }
            Some(Hir::alternation(translated))
        }
        Node::Loop(repetition, body) => {
            let body = translate(body, false, alphabet)?;
            Some(repeated(body, repetition.minimum, repetition.maximum))
        }
        Node::Capture(_, body) => translate(body, is_final, alphabet),
        Node::Backreference(_) | Node::Atomic(..) => None,
    }
}

fn translate_anchor(anchor: Anchor, is_final: bool) -> Option<Hir> {
    let look = match anchor {
        Anchor::Start => Look::Start,
        Anchor::End => Look::End,
        // If nothing follows, it may as well consume the line feed.
        Anchor::EndOrFinalLineFeed if is_final => {
            let line_feed = repeated(Hir::literal(*b"\n"), 0, Some(1));
            return Some(Hir::concat(vec![line_feed, Hir::look(Look::End)]));
        }
        Anchor::EndOrFinalLineFeed => return None,
        Anchor::LineStart => Look::StartLF,
        Anchor::LineEnd => Look::EndLF,
        Anchor::WordBoundary => Look::WordAscii,
        Anchor::NoWordBoundary => Look::WordAsciiNegate,
    };
    Some(Hir::look(look))
}

/// Returns a lazy loop. That does not change whether there is a match, and ends a search at the first one.
fn repeated(body: Hir, min: u32, max: Option<u32>) -> Hir {
    Hir::repetition(hir::Repetition {
        min,
        max,
        greedy: false,
        sub: Box::new(body),
    })
}

/// Returns the DFA of an NFA, or `None` if it would be too large.
fn determinize(nfa: &NFA) -> Option<Automaton> {
    let config = dense::Config::new()
        .start_kind(StartKind::Unanchored)
        .accelerate(false)
        .dfa_size_limit(Some(FILTER_DFA_BYTES_MAX))
        .determinize_size_limit(Some(FILTER_DFA_BYTES_MAX));
    let dfa = dense::Builder::new()
        .configure(config)
        .build_from_nfa(nfa)
        .ok()?;
    let start = dfa.start_state(&start::Config::new()).ok()?;
    Some(Automaton::Deterministic {
        dfa: Box::new(dfa),
        start,
    })
}
