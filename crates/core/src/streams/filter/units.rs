//! UTF-16 code units, over which .NET matches, and sets of them.
//!
//! The `regex` crate matches over characters. Each unit therefore has a *stand-in* in plane 16, which is for
//! private use, and [`encode`] replaces two kinds of units by theirs:
//!
//! - Surrogates, so that a character above U+FFFF counts as two.
//! - Those that are part of a word for that crate but not for .NET, such as `Ⅳ`. No stand-in is part
//!   of a word, so `\b` is exact without look-around, and thus without a step limit.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// The stand-in of the unit 0.
const STAND_INS: u32 = 0x10_0000;

/// What `\b` takes for a word in .NET: `\w` and the two joiners.
static WORD: LazyLock<Units> = LazyLock::new(|| known(r"[\p{L}\p{Mn}\p{Nd}\p{Pc}\u200C\u200D]"));

/// The units that [`encode`] replaces.
static REPLACED: LazyLock<Units> = LazyLock::new(|| {
    let mut replaced = known(r"\w");
    replaced.remove(&WORD);
    replaced.add(&Units::surrogates());
    replaced
});

/// Each unit that has a lower case, and that lower case. .NET equates nothing else, whereas the
/// `regex` crate would also equate `s` and `ſ`.
static CASE_PAIRS: LazyLock<Vec<(u16, u16)>> = LazyLock::new(|| {
    let candidates = known(r"[\p{Lu}\p{Lt}\p{Nl}\p{So}]");
    let units = candidates.ranges().flat_map(|(first, last)| first..=last);
    let pairs = units.filter_map(|upper| {
        let mut lower_case = char::from_u32(upper.into())?.to_lowercase();
        let lower = unit(lower_case.next()?);
        (lower != upper && lower_case.next().is_none()).then_some((upper, lower))
    });
    pairs.collect()
});

/// A set of units, stored as their stand-ins.
#[derive(Debug)]
pub(super) struct Units(ClassUnicode);

/// Returns true if a text has 8 to 16 bytes, as most event types have, and all are ASCII. [`str::is_ascii`] would
/// check them one by one.
#[inline(always)]
pub(super) fn is_short_ascii(text: &str) -> bool {
    const HIGH_BITS: u64 = 0x8080_8080_8080_8080;
    let bytes = text.as_bytes();
    match (bytes.len(), bytes.first_chunk(), bytes.last_chunk()) {
        (8..=16, Some(first), Some(last)) => {
            (u64::from_ne_bytes(*first) | u64::from_ne_bytes(*last)) & HIGH_BITS == 0
        }
        _ => false,
    }
}

/// Returns a string with one character for each unit of `text`.
pub(super) fn encode(text: &str) -> Cow<'_, str> {
    if text.is_ascii() || !text.encode_utf16().any(|unit| REPLACED.contains(unit)) {
        return Cow::Borrowed(text);
    }
    let characters = text
        .encode_utf16()
        .map(|unit| match char::from_u32(unit.into()) {
            Some(character) if !REPLACED.contains(unit) => character,
            Some(_) | None => stand_in(unit),
        });
    Cow::Owned(characters.collect())
}

/// Returns the unit that a character of an encoded string represents.
pub(super) fn unit(character: char) -> u16 {
    let [_, _, high, low] = u32::from(character).to_be_bytes();
    u16::from_be_bytes([high, low])
}

/// Returns true if .NET takes a character of an encoded string for part of a word or a group's name.
pub(super) fn is_word_character(character: char) -> bool {
    is_word_unit(unit(character))
}

/// Returns true if `\b` takes a unit for part of a word.
pub(super) fn is_word_unit(unit: u16) -> bool {
    WORD.contains(unit)
}

impl Units {
    pub(super) fn empty() -> Self {
        Units(ClassUnicode::empty())
    }

    /// Returns the units from `first` to `last`, inclusive.
    pub(super) fn range(first: u16, last: u16) -> Self {
        let range = ClassUnicodeRange::new(stand_in(first), stand_in(last));
        Units(ClassUnicode::new([range]))
    }

    pub(super) fn surrogates() -> Self {
        Self::range(0xD800, 0xDFFF)
    }

    /// Returns the characters up to U+FFFF of a class in the syntax of `regex`, or `None` if it is invalid.
    pub(super) fn parse(class: &str) -> Option<Self> {
        // A class of one character, such as `\p{Zl}`, would be parsed as a literal.
        let parsed = regex_syntax::parse(&format!(r"[{class}\x{{10FFFF}}]")).ok()?;
        let HirKind::Class(Class::Unicode(characters)) = parsed.kind() else {
            return None;
        };
        let basic = characters
            .iter()
            .filter(|range| range.start() <= '\u{FFFF}');
        let mut units = Units(ClassUnicode::new(basic.map(|range| {
            let last = range.end().min('\u{FFFF}');
            ClassUnicodeRange::new(stand_in(unit(range.start())), stand_in(unit(last)))
        })));
        units.remove(&Self::surrogates());
        Some(units)
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.0.union(&other.0);
    }

    pub(super) fn remove(&mut self, other: &Self) {
        self.0.difference(&other.0);
    }

    pub(super) fn negated(&self) -> Self {
        let mut others = Self::range(0, u16::MAX);
        others.remove(self);
        others
    }

    /// Adds the units that differ from a member only in case.
    pub(super) fn add_other_cases(&mut self) {
        // The second pass leads from `K` through `k` to the Kelvin sign.
        for _ in 0..2 {
            let pairs = CASE_PAIRS
                .iter()
                .filter(|(upper, lower)| self.contains(*upper) != self.contains(*lower));
            let added = pairs
                .flat_map(|(upper, lower)| [stand_in(*upper), stand_in(*lower)])
                .map(|member| ClassUnicodeRange::new(member, member));
            self.add(&Units(ClassUnicode::new(added)));
        }
    }

    /// Writes a class that matches these units in an encoded string.
    pub(super) fn write(&self, output: &mut String) {
        output.push('[');
        let mut plain = Units(self.0.clone());
        plain.remove(&Self::surrogates());
        for (first, last) in plain.ranges() {
            let _ = write!(output, r"\x{{{first:X}}}-\x{{{last:X}}}");
        }

        // A range stays whole, and thus small: a form that `encode` never produces does no harm.
        for (first, last) in self.ranges() {
            if last > 0x7F && REPLACED.overlaps(first, last) {
                let _ = write!(output, "{}-{}", stand_in(first), stand_in(last));
            }
        }

        // `regex` has no syntax for an empty class, but no encoded string has this character.
        if self.0.ranges().is_empty() {
            output.push(stand_in(0));
        }
        output.push(']');
    }

    fn ranges(&self) -> impl Iterator<Item = (u16, u16)> {
        self.0
            .iter()
            .map(|range| (unit(range.start()), unit(range.end())))
    }

    pub(super) fn range_count(&self) -> usize {
        self.0.ranges().len()
    }

    pub(super) fn contains(&self, unit: u16) -> bool {
        self.overlaps(unit, unit)
    }

    fn overlaps(&self, first: u16, last: u16) -> bool {
        let ranges = self.0.ranges();
        let index = ranges.partition_point(|range| unit(range.end()) < first);
        ranges
            .get(index)
            .is_some_and(|range| unit(range.start()) <= last)
    }
}

fn known(class: &str) -> Units {
    Units::parse(class).expect("the class is a valid constant")
}

fn stand_in(unit: u16) -> char {
    char::from_u32(STAND_INS + u32::from(unit)).expect("all of plane 16 are characters")
}

#[cfg(test)]
mod tests {
    use super::is_short_ascii;

    #[test]
    fn another_character_is_found_at_any_place() {
        assert!(is_short_ascii("OrderPlaced"));
        for before in 0..30 {
            for after in 0..30 {
                let text = format!("{}é{}", "a".repeat(before), "a".repeat(after));
                assert!(!is_short_ascii(&text), "{text}");
            }
        }
    }
}
