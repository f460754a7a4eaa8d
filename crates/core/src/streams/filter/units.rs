//! UTF-16 code units, over which .NET matches, and sets of them.
//!
//! A surrogate is not a Rust character. Each unit therefore has a *stand-in* in plane 16, which is for
//! private use. The sets hold stand-ins, and the parser reads those of surrogates.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// The stand-in of the unit 0.
const STAND_INS: u32 = 0x10_0000;

pub(super) const LINE_FEED: u16 = b'\n' as u16;

/// `\d`, `\s` and `\w`.
pub(super) static DIGITS: LazyLock<Units> = LazyLock::new(|| known(r"\p{Nd}"));
pub(super) static SPACES: LazyLock<Units> = LazyLock::new(|| known(r"\t-\r\x85\p{Z}"));
pub(super) static ALPHANUMERICS: LazyLock<Units> =
    LazyLock::new(|| known(r"\p{L}\p{Mn}\p{Nd}\p{Pc}"));

/// What `\b` takes for a word in .NET: `\w` and the two joiners.
pub(super) static WORD: LazyLock<Units> = LazyLock::new(|| {
    let mut word = ALPHANUMERICS.clone();
    word.add(&Units::range(0x200C, 0x200D));
    word
});

/// Each unit that has a lower case, and that lower case. .NET equates nothing else, whereas
/// `regex-syntax` would also equate `s` and `ſ`.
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Units(ClassUnicode);

/// Returns a string with one character for each unit of `text`.
pub(super) fn encode(text: &str) -> String {
    let character = |unit: u16| char::from_u32(unit.into()).unwrap_or_else(|| stand_in(unit));
    text.encode_utf16().map(character).collect()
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
    match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => regex_syntax::is_word_byte(byte),
        Ok(_) | Err(_) => WORD.contains(unit),
    }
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

    /// Returns the characters up to U+FFFF of a class in the syntax of `regex-syntax`, or `None` if it is invalid.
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

    pub(super) fn ranges(&self) -> impl Iterator<Item = (u16, u16)> {
        self.0
            .iter()
            .map(|range| (unit(range.start()), unit(range.end())))
    }

    pub(super) fn range_count(&self) -> usize {
        self.0.ranges().len()
    }

    pub(super) fn contains(&self, unit: u16) -> bool {
        let member = stand_in(unit);
        let ranges = self.0.ranges();
        let index = ranges.partition_point(|range| range.end() < member);
        ranges
            .get(index)
            .is_some_and(|range| range.start() <= member)
    }
}

fn known(class: &str) -> Units {
    Units::parse(class).expect("the class is a valid constant")
}

fn stand_in(unit: u16) -> char {
    char::from_u32(STAND_INS + u32::from(unit)).expect("all of plane 16 are characters")
}
