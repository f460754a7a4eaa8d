//! The engine for all other expressions: a backtracking interpreter that follows .NET's order of matches.
//!
//! Every instruction and every compared unit counts as a step, so [`FILTER_STEPS_MAX`] bounds the time of a match.
//! That is why this is not a library: `fancy-regex` counts only backtracks, and `regress` nothing. The count is the
//! same on every node.
//!
//! The interpreter recurses only into atomic groups, whose nesting the parser bounds.

use std::ops::Range;

use super::tree::{Anchor, Atomic, Direction, Node, Repetition};
use super::units::{self, LINE_FEED, Units};
use crate::limits::FILTER_STEPS_MAX;

/// The most frames on the stack, which bounds the memory of a match to about a MiB and a half.
const FRAMES_MAX: usize = 64 * 1024;

/// The value of a register that holds no position.
const UNSET: usize = usize::MAX;

/// A compiled expression. Its size is proportional to that of the tree, because loops are not unrolled.
#[derive(Debug, Default)]
pub(super) struct Program {
    instructions: Vec<Instruction>,
    /// The state of each capturing group, by its number.
    captures: Vec<CaptureRegisters>,
    register_count: usize,
}

/// A match has exceeded the limit on steps or on frames.
pub(super) struct Exhausted;

/// An instruction either fails, or continues with the next one unless it says otherwise.
#[derive(Debug)]
enum Instruction {
    Set(Units, Direction),
    Anchor(Anchor),
    Backreference(CaptureRegisters, Direction),
    /// Continues here, and at `alternative` if that fails.
    Fork {
        alternative: usize,
    },
    Jump {
        target: usize,
    },
    OpenCapture(CaptureRegisters),
    CloseCapture(CaptureRegisters),
    BeginLoop(LoopRegisters),
    /// Chooses between the next instruction, which begins an iteration, and `exit`.
    TestLoop {
        registers: LoopRegisters,
        repetition: Repetition,
        exit: usize,
    },
    BeginIteration(LoopRegisters),
    /// Matches the instructions that follow up to their `Accept`, and continues at `exit`.
    Atomic {
        kind: Atomic,
        exit: usize,
    },
    Accept,
}

#[derive(Clone, Copy, Debug, Default)]
struct CaptureRegisters {
    /// Where the group was entered. A backreference sees the previous capture until it is closed.
    opened: usize,
    start: usize,
    end: usize,
}

#[derive(Clone, Copy, Debug)]
struct LoopRegisters {
    /// The number of iterations that have begun.
    count: usize,
    /// Where the last of them began.
    began: usize,
}

impl Program {
    pub(super) fn compile(expression: Node) -> Self {
        let mut program = Program::default();
        program.add(expression, Direction::Forward);
        program.emit(Instruction::Accept);
        program
    }

    /// Returns true if the expression matches anywhere in `text`, and adds the steps that it took to `steps`.
    ///
    /// # Errors
    /// [`Exhausted`].
    #[inline(never)] // Its registers and stack would burden the common cases.
    pub(super) fn matches(&self, text: &str, steps: &mut usize) -> Result<bool, Exhausted> {
        let mut machine = Machine {
            instructions: &self.instructions,
            subject: text.encode_utf16().collect(),
            registers: vec![UNSET; self.register_count],
            stack: Vec::new(),
            steps: 0,
        };
        let found = machine.search();
        *steps += text.len() + machine.steps;
        found
    }

    /// Adds the instructions of a node.
    fn add(&mut self, node: Node, direction: Direction) {
        match node {
            Node::Set(set) => self.emit(Instruction::Set(set, direction)),
            Node::Anchor(anchor) => self.emit(Instruction::Anchor(anchor)),
            Node::Sequence(mut parts) => {
                if direction == Direction::Backward {
                    parts.reverse();
                }
                for part in parts {
                    self.add(part, direction);
                }
            }
            Node::Alternatives(branches) => self.add_alternatives(branches, direction),
            Node::Loop(repetition, body) => self.add_loop(repetition, *body, direction),
            Node::Capture(number, body) => {
                let registers = self.capture(number);
                self.emit(Instruction::OpenCapture(registers));
                self.add(*body, direction);
                self.emit(Instruction::CloseCapture(registers));
            }
            Node::Backreference(number) => {
                let registers = self.capture(number);
                self.emit(Instruction::Backreference(registers, direction));
            }
            Node::Atomic(kind, body) => {
                let body_direction = match kind {
                    Atomic::Group => direction,
                    Atomic::Look(own) | Atomic::NegativeLook(own) => own,
                };
                let head = self.reserve();
                self.add(*body, body_direction);
                self.emit(Instruction::Accept);
                let exit = self.instructions.len();
                self.instructions[head] = Instruction::Atomic { kind, exit };
            }
        }
    }

    fn add_alternatives(&mut self, mut branches: Vec<Node>, direction: Direction) {
        let last = branches.pop().expect("there are at least two alternatives");
        let mut jumps = Vec::new();
        for branch in branches {
            let fork = self.reserve();
            self.add(branch, direction);
            jumps.push(self.reserve());
            let alternative = self.instructions.len();
            self.instructions[fork] = Instruction::Fork { alternative };
        }
        self.add(last, direction);

        let target = self.instructions.len();
        for jump in jumps {
            self.instructions[jump] = Instruction::Jump { target };
        }
    }

    fn add_loop(&mut self, repetition: Repetition, body: Node, direction: Direction) {
        let registers = LoopRegisters {
            count: self.new_register(),
            began: self.new_register(),
        };
        self.emit(Instruction::BeginLoop(registers));
        let test = self.reserve();
        self.emit(Instruction::BeginIteration(registers));
        self.add(body, direction);
        self.emit(Instruction::Jump { target: test });
        self.instructions[test] = Instruction::TestLoop {
            registers,
            repetition,
            exit: self.instructions.len(),
        };
    }

    fn emit(&mut self, instruction: Instruction) {
        self.instructions.push(instruction);
    }

    /// Returns the address of a new instruction, which the caller replaces once it knows the target.
    fn reserve(&mut self) -> usize {
        self.emit(Instruction::Accept);
        self.instructions.len() - 1
    }

    fn capture(&mut self, number: usize) -> CaptureRegisters {
        while self.captures.len() <= number {
            let registers = CaptureRegisters {
                opened: self.new_register(),
                start: self.new_register(),
                end: self.new_register(),
            };
            self.captures.push(registers);
        }
        self.captures[number]
    }

    fn new_register(&mut self) -> usize {
        self.register_count += 1;
        self.register_count - 1
    }
}

/// The state of a match against one subject.
struct Machine<'a> {
    instructions: &'a [Instruction],
    subject: Vec<u16>,
    registers: Vec<usize>,
    stack: Vec<Frame>,
    steps: usize,
}

/// An instruction, and the position in the subject at which it runs.
#[derive(Clone, Copy)]
struct Place {
    address: usize,
    position: usize,
}

/// What happens when a failure unwinds the stack.
enum Frame {
    Resume(Place),
    Restore { register: usize, value: usize },
}

impl Place {
    fn jump(self, address: usize) -> Place {
        Place { address, ..self }
    }

    fn next(self) -> Place {
        self.jump(self.address + 1)
    }

    fn next_at(self, position: usize) -> Place {
        Place { position, ..self }.next()
    }
}

impl Machine<'_> {
    fn search(&mut self) -> Result<bool, Exhausted> {
        for position in 0..=self.subject.len() {
            let start = Place {
                address: 0,
                position,
            };
            if self.run(start)?.is_some() {
                return Ok(true);
            }
            assert!(self.stack.is_empty(), "a failure unwinds all its frames");
        }
        Ok(false)
    }

    /// Runs up to an `Accept` and returns the position there, with the frames of the match on the stack. If there is no
    /// match, the stack and the registers are as before.
    fn run(&mut self, mut place: Place) -> Result<Option<usize>, Exhausted> {
        let base = self.stack.len();
        loop {
            self.steps += 1;
            if self.steps > FILTER_STEPS_MAX || self.stack.len() > FRAMES_MAX {
                return Err(Exhausted);
            }
            if let Instruction::Accept = self.instructions[place.address] {
                return Ok(Some(place.position));
            }
            let next = self.execute(place)?;
            match next.or_else(|| self.backtrack(base)) {
                Some(next) => place = next,
                None => return Ok(None),
            }
        }
    }

    /// Executes one instruction. Returns where to continue, or `None` if it fails.
    fn execute(&mut self, place: Place) -> Result<Option<Place>, Exhausted> {
        let position = place.position;
        let instructions = self.instructions;
        match instructions[place.address] {
            Instruction::Set(ref set, direction) => {
                let consumed = self.consume(position, 1, direction);
                let matched = consumed.filter(|(span, _)| set.contains(self.subject[span.start]));
                return Ok(matched.map(|(_, after)| place.next_at(after)));
            }
            Instruction::Anchor(anchor) => {
                if !self.holds(anchor, position) {
                    return Ok(None);
                }
            }
            Instruction::Backreference(capture, direction) => {
                let after = self.repeat_capture(capture, position, direction);
                return Ok(after.map(|after| place.next_at(after)));
            }
            Instruction::Fork { alternative } => {
                self.stack.push(Frame::Resume(place.jump(alternative)));
            }
            Instruction::Jump { target } => return Ok(Some(place.jump(target))),
            Instruction::OpenCapture(capture) => self.set(capture.opened, position),
            Instruction::CloseCapture(capture) => {
                // A look-behind enters a group at its end.
                let opened = self.registers[capture.opened];
                self.set(capture.start, opened.min(position));
                self.set(capture.end, opened.max(position));
            }
            Instruction::BeginLoop(registers) => {
                self.set(registers.count, 0);
                self.set(registers.began, UNSET);
            }
            Instruction::TestLoop {
                registers,
                repetition,
                exit,
            } => return Ok(Some(self.test_loop(place, registers, repetition, exit))),
            Instruction::BeginIteration(registers) => {
                self.set(registers.count, self.registers[registers.count] + 1);
                self.set(registers.began, position);
            }
            Instruction::Atomic { kind, exit } => {
                let after = self.run_atomic(kind, place.next())?;
                return Ok(after.map(|position| Place {
                    address: exit,
                    position,
                }));
            }
            Instruction::Accept => unreachable!("a run ends before it"),
        }
        Ok(Some(place.next()))
    }

    fn test_loop(
        &mut self,
        place: Place,
        registers: LoopRegisters,
        repetition: Repetition,
        exit: usize,
    ) -> Place {
        let iterate = place.next();
        let leave = place.jump(exit);
        let count = self.registers[registers.count];
        if count < repetition.minimum as usize {
            return iterate;
        }

        // After its minimum, a loop ends with the first iteration that consumes nothing.
        let is_at_maximum = repetition
            .maximum
            .is_some_and(|most| count == most as usize);
        let was_empty = self.registers[registers.began] == place.position;
        if is_at_maximum || was_empty {
            return leave;
        }

        if repetition.is_lazy {
            self.stack.push(Frame::Resume(iterate));
            leave
        } else {
            self.stack.push(Frame::Resume(leave));
            iterate
        }
    }

    /// Matches the body of an atomic group or a look-around. Returns the position after it, or `None` if it fails.
    fn run_atomic(&mut self, kind: Atomic, body: Place) -> Result<Option<usize>, Exhausted> {
        let base = self.stack.len();
        let end = self.run(body)?;

        // Discard the other matches of the body. Keep what undoes its captures: a later failure needs that, and so
        // does the failure of a negative look-around below.
        self.steps += self.stack.len() - base;
        let is_other_match = |frame: &mut Frame| matches!(frame, Frame::Resume(_));
        self.stack.extract_if(base.., is_other_match).for_each(drop);

        Ok(match (kind, end) {
            (Atomic::Group, _) => end,
            (Atomic::Look(_), Some(_)) | (Atomic::NegativeLook(_), None) => Some(body.position),
            (Atomic::Look(_), None) | (Atomic::NegativeLook(_), Some(_)) => None,
        })
    }

    /// Consumes the string that a group has captured. Returns the position after it, or `None` if it differs.
    fn repeat_capture(
        &mut self,
        capture: CaptureRegisters,
        position: usize,
        direction: Direction,
    ) -> Option<usize> {
        let start = self.registers[capture.start];
        if start == UNSET {
            return None;
        }
        let captured = start..self.registers[capture.end];
        let (span, after) = self.consume(position, captured.len(), direction)?;
        self.steps += captured.len();
        if self.subject[span] != self.subject[captured] {
            return None;
        }
        Some(after)
    }

    /// Returns the next `count` units and the position after them, or `None` if the subject ends before.
    fn consume(
        &self,
        position: usize,
        count: usize,
        direction: Direction,
    ) -> Option<(Range<usize>, usize)> {
        match direction {
            Direction::Forward => {
                let end = position + count;
                if end > self.subject.len() {
                    return None;
                }
                Some((position..end, end))
            }
            Direction::Backward => {
                let start = position.checked_sub(count)?;
                Some((start..position, start))
            }
        }
    }

    fn holds(&self, anchor: Anchor, position: usize) -> bool {
        let (before, after) = self.subject.split_at(position);
        let is_word = |unit: Option<&u16>| unit.is_some_and(|unit| units::is_word_unit(*unit));
        match anchor {
            Anchor::Start => before.is_empty(),
            Anchor::End => after.is_empty(),
            Anchor::EndOrFinalLineFeed => matches!(after, [] | [LINE_FEED]),
            Anchor::LineStart => matches!(before, [] | [.., LINE_FEED]),
            Anchor::LineEnd => matches!(after, [] | [LINE_FEED, ..]),
            Anchor::WordBoundary => is_word(before.last()) != is_word(after.first()),
            Anchor::NoWordBoundary => is_word(before.last()) == is_word(after.first()),
        }
    }

    /// Sets a register until a failure unwinds the stack to here.
    fn set(&mut self, register: usize, new_value: usize) {
        let value = std::mem::replace(&mut self.registers[register], new_value);
        self.stack.push(Frame::Restore { register, value });
    }

    /// Unwinds the stack to the latest alternative above `base`, and returns it.
    fn backtrack(&mut self, base: usize) -> Option<Place> {
        while self.stack.len() > base {
            match self.stack.pop()? {
                Frame::Resume(place) => return Some(place),
                Frame::Restore { register, value } => self.registers[register] = value,
            }
        }
        None
    }
}
