//! Translation of .NET regular expressions, which the protocol's filters use, into the syntax of
//! the `regex` and `fancy-regex` crates.
//!
//! The dialects look alike but differ in many details, so nothing is passed through. The output has
//! no options and no names, and each literal, dot and class becomes an explicit set of [`Units`]. It
//! is applied to subjects from [`units::encode`]. The model is .NET 7 and later, with the invariant
//! culture.
//!
//! What is invalid in .NET, or would match something else here, is rejected ([`Untranslatable`]).

use std::fmt::Write as _;

use super::rereads::Rereads;
use super::units::{self, Units, is_word_character, unit};

/// The deepest nesting of groups and class subtractions. It bounds the recursion.
const DEPTH_MAX: usize = 60;

/// The maximum size of the output, which bounds the cost of compiling it. A `\w` takes 8 KiB.
const OUTPUT_BYTES_MAX: usize = 512 * 1024;

/// The translation of `$`: the end, or before a final line feed.
const END: &str = r"(?=\n?\z)";

/// The reason why an expression is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Untranslatable {
    #[error("conditionals such as (?(a)b|c) are not supported; use (?=a)b|(?!a)c")]
    Conditional,
    /// The versions of .NET read it in different ways, and none as a named set.
    #[error(r"the .NET dialect has no classes such as [:alpha:]; use [a-zA-Z] or \p{{L}}")]
    PosixClass,
    #[error(
        r"\p supports only general categories such as \p{{Lu}}; use a range for a Unicode block"
    )]
    Property,
    /// .NET numbers named groups after all others, and merges those with the same name.
    #[error("with named groups, a backreference must use a name, and the names must be unique")]
    AmbiguousBackreference,
    #[error(
        "a backreference needs an earlier group outside of any look-behind, and cannot ignore case"
    )]
    Backreference,
    /// .NET matches a look-behind from right to left, and `fancy-regex` cannot with these constructs.
    #[error(r"a look-behind cannot contain a look-around, $, \b, \B, an atomic group or a backreference")]
    LookBehind,
    /// The engines leave such a loop at other points than .NET.
    #[error(
        "beside a backreference or an atomic group, a quantifier cannot apply to what may be empty"
    )]
    EmptyLoop,
    #[error(
        "a group must start with (, (?:, (?=, (?!, (?<=, (?<!, (?>, (?<name> or the options i, m, s and x"
    )]
    Group,
    #[error("unbalanced parentheses")]
    Parentheses,
    #[error("a quantifier must follow a character or a group, and have valid bounds")]
    Quantifier,
    #[error("invalid or unclosed character class")]
    Class,
    #[error(r"invalid escape \{0}")]
    Escape(char),
    #[error(r"it is nested too deeply, or has too many large classes such as \w")]
    TooComplex,
}

/// Returns an expression that matches what `expression` matches in .NET, and how often it reads a position.
///
/// # Errors
/// [`Untranslatable`].
pub(super) fn translate(expression: &str) -> Result<(String, Rereads), Untranslatable> {
    let encoded = units::encode(expression);
    let has_backreference = encoded
        .match_indices('\\')
        .any(|(offset, _)| Input(&encoded[offset..]).backreference_name().is_some());
    let mut translator = Translator {
        input: Input(&encoded),
        depends_on_order: has_backreference || encoded.contains("(?>"),
        ..Translator::default()
    };
    let whole = translator.alternatives(Scope::default())?;
    if !translator.input.0.is_empty() {
        return Err(Untranslatable::Parentheses);
    }
    translator.check_backreferences()?;
    translator.simplify_anchors(whole.final_anchors);
    Ok((translator.output, whole.rereads))
}

#[derive(Default)]
struct Translator<'a> {
    input: Input<'a>,
    output: String,
    /// The capturing groups, in the order of their starts.
    captures: Vec<Capture<'a>>,
    /// The name or the number in each backreference.
    references: Vec<&'a str>,
    /// True if the expression may have a backreference or an atomic group. Only these can observe
    /// which of several possible matches is found first.
    depends_on_order: bool,
}

struct Capture<'a> {
    name: Option<&'a str>,
    /// True once the group has ended, unless it is in a look-behind.
    is_referable: bool,
}

/// The state that ends with the enclosing group.
#[derive(Clone, Default)]
struct Scope {
    /// The letters of the options that are on.
    options: String,
    depth: usize,
    is_look_behind: bool,
}

/// The properties of a translated part of the expression.
#[derive(Default)]
struct Part {
    may_be_empty: bool,
    /// The offset in the output of each `$` that nothing in the part can follow.
    final_anchors: Vec<usize>,
    rereads: Rereads,
}

impl Scope {
    fn has(&self, option: char) -> bool {
        self.options.contains(option)
    }

    /// Applies a change such as `i-sx`.
    fn change_options(&mut self, change: &str) {
        let (on, off) = change.split_once('-').unwrap_or((change, ""));
        self.options.push_str(on);
        self.options.retain(|option| !off.contains(option));
    }

    fn nested(&self) -> Result<Self, Untranslatable> {
        if self.depth == DEPTH_MAX {
            return Err(Untranslatable::TooComplex);
        }
        Ok(Scope {
            depth: self.depth + 1,
            ..self.clone()
        })
    }
}

impl Part {
    fn zero_width(rereads: Rereads) -> Self {
        Part {
            may_be_empty: true,
            final_anchors: Vec::new(),
            rereads,
        }
    }
}

impl Translator<'_> {
    /// Translates up to the `)` of the enclosing group, or the end.
    fn alternatives(&mut self, mut scope: Scope) -> Result<Part, Untranslatable> {
        let mut whole = Part::default();
        loop {
            let branch = self.sequence(&mut scope)?;
            whole.may_be_empty |= branch.may_be_empty;
            whole.rereads = whole.rereads.with(branch.rereads);
            whole.final_anchors.extend(branch.final_anchors);
            if !self.input.skip("|") {
                return Ok(whole);
            }
            self.output.push('|');
            // The engines would factor out a prefix that all alternatives share, which reorders their
            // matches. This alternative shares none, and never matches.
            if self.depends_on_order {
                Units::empty().write(&mut self.output);
                self.output.push('|');
            }
        }
    }

    /// Translates one alternative. A change of options also applies to the later ones.
    fn sequence(&mut self, scope: &mut Scope) -> Result<Part, Untranslatable> {
        let mut whole = Part::zero_width(Rereads::default());
        loop {
            self.input.skip_comments(scope);
            if self.input.0.is_empty() || self.input.0.starts_with(['|', ')']) {
                return Ok(whole);
            }
            if let Some(change) = self.input.options("(?", ")") {
                scope.change_options(change);
                continue;
            }
            let part = self.quantified(scope)?;
            whole.may_be_empty &= part.may_be_empty;
            whole.rereads = whole.rereads.with(part.rereads);
            whole.final_anchors = part.final_anchors;
            if self.output.len() > OUTPUT_BYTES_MAX {
                return Err(Untranslatable::TooComplex);
            }
        }
    }

    /// Translates an atom and its quantifier, if it has one.
    fn quantified(&mut self, scope: &Scope) -> Result<Part, Untranslatable> {
        if self.input.quantifier().is_some() {
            return Err(Untranslatable::Quantifier);
        }
        let mut part = self.atom(scope)?;
        self.input.skip_comments(scope);
        let Some(quantifier) = self.input.quantifier() else {
            return Ok(part);
        };
        if part.may_be_empty && self.depends_on_order {
            return Err(Untranslatable::EmptyLoop);
        }
        let (minimum, maximum) = bounds(quantifier).ok_or(Untranslatable::Quantifier)?;
        let _ = write!(self.output, "{{{minimum},{maximum}}}");
        self.input.skip_comments(scope);
        if self.input.skip("?") {
            self.output.push('?');
        }

        // `fancy-regex` merges adjacent and nested quantifiers, and then `a+b?a+` matches `a`. This
        // empty string separates them.
        self.output.push_str("x{0}");
        part.rereads = part.rereads.repeated(
            minimum.unsigned_abs(),
            maximum.parse().ok(),
            part.may_be_empty,
        );
        part.may_be_empty |= minimum == 0;
        part.final_anchors.clear();
        Ok(part)
    }

    fn atom(&mut self, scope: &Scope) -> Result<Part, Untranslatable> {
        if self.input.skip("(") {
            return self.group(scope.nested()?);
        }
        if let Some(name) = self.input.backreference_name() {
            self.references.push(name);
            return self.backreference(name, scope);
        }
        if let Some(anchor) = self.input.anchor(scope) {
            if scope.is_look_behind && matches!(anchor, END | r"\b" | r"\B") {
                return Err(Untranslatable::LookBehind);
            }
            let mut part = Part::zero_width(Rereads::SINGLE);
            if anchor == END {
                part.final_anchors.push(self.output.len());
            }
            self.output.push_str(anchor);
            return Ok(part);
        }
        self.input.set(scope)?.write(&mut self.output);
        Ok(Part {
            rereads: Rereads::SINGLE,
            ..Part::default()
        })
    }

    /// Translates a group whose `(` has been read.
    fn group(&mut self, mut scope: Scope) -> Result<Part, Untranslatable> {
        const SPECIAL: [&str; 5] = ["?=", "?!", "?<=", "?<!", "?>"];
        let mut kind = "";
        let mut capture = None;
        if let Some(special) = SPECIAL.into_iter().find(|start| self.input.skip(start)) {
            if scope.is_look_behind {
                return Err(Untranslatable::LookBehind);
            }
            kind = special;
            scope.is_look_behind = kind.starts_with("?<");
        } else if let Some(change) = self.input.options("?", ":") {
            kind = "?:";
            scope.change_options(change);
        } else {
            capture = Some(self.captures.len());
            self.captures.push(Capture {
                name: self.input.group_name()?,
                is_referable: false,
            });
        }

        // .NET never backtracks into a look-ahead that has matched. Some releases of `fancy-regex` do.
        let (open, close) = match kind {
            "?=" if self.depends_on_order => ("?=(?>", "))"),
            _ => (kind, ")"),
        };
        let is_look_behind = scope.is_look_behind;
        let _ = write!(self.output, "({open}");
        let part = self.alternatives(scope)?;
        if !self.input.skip(")") {
            return Err(Untranslatable::Parentheses);
        }
        self.output.push_str(close);

        if let Some(index) = capture {
            self.captures[index].is_referable = !is_look_behind;
        }
        if !kind.ends_with(['=', '!']) {
            return Ok(part);
        }
        // What comes after a look-around does not follow its content.
        if !self.depends_on_order {
            self.simplify_anchors(part.final_anchors);
        }
        Ok(Part::zero_width(part.rereads.looked_at()))
    }

    /// Lets each `$` that nothing follows consume the final line feed, which needs no backtracking.
    fn simplify_anchors(&mut self, offsets: Vec<usize>) {
        for offset in offsets {
            self.output
                .replace_range(offset..offset + "(?=".len(), "(?:");
        }
    }

    fn backreference(&mut self, name: &str, scope: &Scope) -> Result<Part, Untranslatable> {
        if scope.is_look_behind {
            return Err(Untranslatable::LookBehind);
        }
        let target = (1_usize..).zip(&self.captures).find(|(number, capture)| {
            capture.is_referable && (capture.name == Some(name) || name.parse() == Ok(*number))
        });
        match target {
            Some((number, _)) if !scope.has('i') => {
                let _ = write!(self.output, r"\{number}");
                Ok(Part::zero_width(Rereads::BACKREFERENCE))
            }
            Some(_) | None => Err(Untranslatable::Backreference),
        }
    }

    /// Checks that each backreference means the same group in both dialects.
    fn check_backreferences(&self) -> Result<(), Untranslatable> {
        for reference in &self.references {
            let mut names = self.captures.iter().filter_map(|capture| capture.name);
            let is_ambiguous = if is_number(reference) {
                names.next().is_some()
            } else {
                names.filter(|name| name == reference).count() > 1
            };
            if is_ambiguous {
                return Err(Untranslatable::AmbiguousBackreference);
            }
        }
        Ok(())
    }
}

/// Returns the minimum and the maximum of a quantifier, if they are valid. No limit is an empty maximum.
fn bounds(quantifier: &str) -> Option<(i32, &str)> {
    let (minimum, maximum) = match quantifier {
        "*" => ("0", ""),
        "+" => ("1", ""),
        "?" => ("0", "1"),
        counts => counts.split_once(',').unwrap_or((counts, counts)),
    };
    let minimum = minimum.parse().ok()?;
    (maximum.is_empty() || minimum <= maximum.parse().ok()?).then_some((minimum, maximum))
}

/// True if the name of a group is a number. No other name starts with a digit.
fn is_number(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_digit())
}

/// Returns the units of a general category such as `Lu`.
fn category(name: &str, scope: &Scope) -> Option<Units> {
    match name.as_bytes() {
        b"Lu" | b"Ll" | b"Lt" if scope.has('i') => Units::parse(r"\p{Lu}\p{Ll}\p{Lt}"),
        b"Cs" => Some(Units::surrogates()),
        b"C" => Some(Units::parse(r"\P{C}")?.negated()),
        // The engines know this one, but .NET does not.
        b"Lc" => None,
        // They would read a block, such as `IsGreek`, as the script of that name.
        [b'A'..=b'Z'] | [b'A'..=b'Z', b'a'..=b'z'] => Units::parse(&format!(r"\p{{gc={name}}}")),
        _ => None,
    }
}

/// The part of an encoded expression that has not been read.
#[derive(Default)]
struct Input<'a>(&'a str);

impl<'a> Input<'a> {
    fn next(&mut self) -> Option<char> {
        let first = self.0.chars().next()?;
        self.take(first.len_utf8());
        Some(first)
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.0.split_at(bytes);
        self.0 = rest;
        taken
    }

    /// Reads characters as long as they satisfy a predicate.
    fn take_while(&mut self, predicate: impl Fn(char) -> bool) -> &'a str {
        let rest = self.0.trim_start_matches(predicate);
        self.take(self.0.len() - rest.len())
    }

    /// Reads `prefix` if it comes next, and returns true then.
    fn skip(&mut self, prefix: &str) -> bool {
        let is_next = self.0.starts_with(prefix);
        if is_next {
            self.take(prefix.len());
        }
        is_next
    }

    /// Reads `open`, any text and `close` if they come next, and returns the text.
    fn delimited(&mut self, open: &str, close: char) -> Option<&'a str> {
        let (text, rest) = self.0.strip_prefix(open)?.split_once(close)?;
        self.0 = rest;
        Some(text)
    }

    /// Reads comments, and white space if the option `x` is on.
    fn skip_comments(&mut self, scope: &Scope) {
        loop {
            if scope.has('x') {
                self.take_while(|character| character.is_ascii_whitespace());
            }
            if scope.has('x') && self.skip("#") {
                self.take_while(|character| character != '\n');
            } else if self.delimited("(?#", ')').is_none() {
                return;
            }
        }
    }

    /// Reads a change of options between `open` and `close` if it comes next.
    fn options(&mut self, open: &str, close: &str) -> Option<&'a str> {
        let mut ahead = Input(self.0.strip_prefix(open)?);
        let change = ahead.take_while(|letter| "imsx-".contains(letter));
        if change.is_empty() && close == ")" {
            return None;
        }
        self.0 = ahead.0.strip_prefix(close)?;
        Some(change)
    }

    /// Reads a quantifier if it comes next, and returns it without braces. Any other `{` is a literal.
    fn quantifier(&mut self) -> Option<&'a str> {
        if self.0.starts_with(['*', '+', '?']) {
            return Some(self.take(1));
        }
        let mut ahead = Input(self.0.strip_prefix('{')?);
        let minimum = ahead.digits();
        ahead.skip(",");
        ahead.digits();
        if minimum.is_empty() || !ahead.skip("}") {
            return None;
        }
        self.delimited("{", '}')
    }

    fn digits(&mut self) -> &'a str {
        self.take_while(|digit| digit.is_ascii_digit())
    }

    /// Reads an anchor if it comes next, and returns its translation.
    fn anchor(&mut self, scope: &Scope) -> Option<&'static str> {
        let anchors = [
            ("^", if scope.has('m') { "(?m:^)" } else { "^" }),
            ("$", if scope.has('m') { "(?m:$)" } else { END }),
            (r"\A", "^"),
            (r"\G", "^"),
            (r"\Z", END),
            (r"\z", r"\z"),
            (r"\b", r"\b"),
            (r"\B", r"\B"),
        ];
        let (_, translation) = anchors.into_iter().find(|(anchor, _)| self.skip(anchor))?;
        Some(translation)
    }

    /// Reads `<name>` or `'name'` after `prefix` if they come next, and returns the name.
    fn name(&mut self, prefix: &str) -> Option<&'a str> {
        let mut ahead = Input(self.0.strip_prefix(prefix)?);
        let name = ahead
            .delimited("<", '>')
            .or_else(|| ahead.delimited("'", '\''))?;
        if name.is_empty() || !name.chars().all(is_word_character) {
            return None;
        }
        self.0 = ahead.0;
        Some(name)
    }

    /// Reads the name of a capturing group, if it has one. The parenthesis has been read.
    fn group_name(&mut self) -> Result<Option<&'a str>, Untranslatable> {
        match self.name("?") {
            Some(name) if !is_number(name) => Ok(Some(name)),
            None if self.0.starts_with("?(") => Err(Untranslatable::Conditional),
            None if !self.0.starts_with('?') => Ok(None),
            Some(_) | None => Err(Untranslatable::Group),
        }
    }

    /// Reads a backreference such as `\1`, `\k<name>` or `\<name>` if it comes next, and returns its
    /// number or name.
    fn backreference_name(&mut self) -> Option<&'a str> {
        let escaped = self.0.strip_prefix('\\')?;
        if is_number(escaped) && !escaped.starts_with('0') {
            self.0 = escaped;
            return Some(self.digits());
        }
        self.name(r"\k").or_else(|| self.name(r"\"))
    }

    /// Reads an atom that matches one unit.
    fn set(&mut self, scope: &Scope) -> Result<Units, Untranslatable> {
        if self.skip("[") {
            return self.class(scope);
        }
        if self.skip(".") {
            let mut excluded = Units::empty();
            if !scope.has('s') {
                excluded = Units::range(unit('\n'), unit('\n'));
            }
            return Ok(excluded.negated());
        }
        if let Some(set) = self.named_set(scope)? {
            return Ok(set);
        }
        let literal = self.literal()?;
        let mut set = Units::range(literal, literal);
        if scope.has('i') {
            set.add_other_cases();
        }
        Ok(set)
    }

    /// Reads a character class whose `[` has been read.
    fn class(&mut self, scope: &Scope) -> Result<Units, Untranslatable> {
        let is_negated = self.skip("^");
        let mut members = Units::empty();
        let mut named = Units::empty();
        // A `]` or `-[` in first place is literal, so the end is only looked for after a member.
        loop {
            match self.named_set(scope)? {
                Some(set) => named.add(&set),
                None => members.add(&self.range()?),
            }
            if self.0.starts_with(']') || self.0.starts_with("-[") {
                break;
            }
        }

        // .NET applies these steps in this order.
        if scope.has('i') {
            members.add_other_cases();
        }
        members.add(&named);
        if is_negated {
            members = members.negated();
        }
        if self.skip("-[") {
            members.remove(&self.class(&scope.nested()?)?);
        }
        if !self.skip("]") {
            return Err(Untranslatable::Class);
        }
        Ok(members)
    }

    /// Reads a range or a single character in a class.
    fn range(&mut self) -> Result<Units, Untranslatable> {
        let mut ahead = Input(self.0);
        if ahead.skip("[:") && !ahead.take_while(is_word_character).is_empty() && ahead.skip(":]") {
            return Err(Untranslatable::PosixClass);
        }
        let can_start_range = !self.0.starts_with(r"\-");
        let first = self.literal()?;
        let mut last = first;
        if can_start_range
            && !self.0.starts_with("-]")
            && !self.0.starts_with("-[")
            && self.skip("-")
        {
            last = self.literal()?;
        }
        if last < first {
            return Err(Untranslatable::Class);
        }
        Ok(Units::range(first, last))
    }

    /// Reads a set such as `\w` or `\p{L}` if it comes next.
    fn named_set(&mut self, scope: &Scope) -> Result<Option<Units>, Untranslatable> {
        let mut ahead = Input(self.0);
        let (Some('\\'), Some(letter)) = (ahead.next(), ahead.next()) else {
            return Ok(None);
        };
        let set = match letter.to_ascii_lowercase() {
            'd' => Units::parse(r"\p{Nd}"),
            's' => Units::parse(r"\t-\r\x85\p{Z}"),
            'w' => Units::parse(r"\p{L}\p{Mn}\p{Nd}\p{Pc}"),
            'p' => ahead
                .delimited("{", '}')
                .and_then(|name| category(name, scope)),
            _ => return Ok(None),
        };
        let set = set.ok_or(Untranslatable::Property)?;
        self.0 = ahead.0;
        if letter.is_ascii_uppercase() {
            return Ok(Some(set.negated()));
        }
        Ok(Some(set))
    }

    /// Reads one unit, which may be escaped. Only a class can reach the end of the input here.
    fn literal(&mut self) -> Result<u16, Untranslatable> {
        match self.next().ok_or(Untranslatable::Class)? {
            '\\' => {
                let letter = self.0.chars().next().unwrap_or(' ');
                self.escaped().ok_or(Untranslatable::Escape(letter))
            }
            plain => Ok(unit(plain)),
        }
    }

    /// Reads what follows a backslash, and returns the unit that it stands for.
    fn escaped(&mut self) -> Option<u16> {
        let octal = self.0.chars().take(3).take_while(|digit| digit.is_digit(8));
        let digit_count = octal.count();
        if digit_count > 0 {
            return Some(self.number(digit_count, 8)? & 0xFF);
        }
        let character = match self.next()? {
            'a' => '\x07',
            'b' => '\x08',
            't' => '\t',
            'n' => '\n',
            'v' => '\x0b',
            'f' => '\x0c',
            'r' => '\r',
            'e' => '\x1b',
            'x' => return self.number(2, 16),
            'u' => return self.number(4, 16),
            'c' => return Some(unit(self.next().filter(char::is_ascii_alphabetic)?) % 32),
            letter if is_word_character(letter) => return None,
            other => other,
        };
        Some(unit(character))
    }

    fn number(&mut self, digit_count: usize, radix: u32) -> Option<u16> {
        let digits = self.0.get(..digit_count)?;
        if digits.starts_with('+') {
            return None;
        }
        u16::from_str_radix(self.take(digit_count), radix).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::{Untranslatable, translate};
    use crate::filter::{Filter, Subject};

    #[test]
    fn expressions_match_what_they_match_in_dotnet() {
        let cases: &[(&str, &[&str], &[&str])] = &[
            (r"^[\w-.]+$", &["order-1.v2"], &["order/1"]),
            (r"^[\d-a\s-]+$", &["1-a "], &["b"]),
            (r"^[^\w-.]$", &["/"], &["-", ".", "a"]),
            (r"^[\p{Lu}-_]+$", &["Ä-_"], &["a"]),
            (r"^[[(]x[])]$", &["[x]", "(x)"], &["x"]),
            (r"^[a&&b~~]+$", &["a&b~"], &["c"]),
            (r"^[+--]+$", &["+,-"], &["."]),
            (r"^[a-z-[aeiou]]+$", &["xyz"], &["xaz", "-"]),
            (r"^[\--_]+$", &["-_"], &["A", "1"]),
            (r"^[^a-z-[0-9]]$", &["A"], &["a", "5"]),
            (r"^[a-z-[d-w-[m]]]+$", &["amz"], &["e"]),
            (r"^[\x41-\u0043\b]+$", &["ABC\x08"], &["D", "b"]),
            (r"^\e\cI\011$", &["\x1b\t\t"], &["e"]),
            (r"^List\<Order\>$", &["List<Order>"], &["ListOrder"]),
            (r"^order-{id}$", &["order-{id}"], &["order-"]),
            (r"^a{,2}$", &["a{,2}"], &["aa"]),
            (r"^a{2}b{1,}c{1,2}\p{Lu}$", &["aabbcX"], &["abcX"]),
            (r"^(?'word'\w+)-\k'word'(?# twice [ )$", &["a-a"], &["a-b"]),
            (r"^(?![\w-.]+\$)", &["a-b"], &["a-b$"]),
            (r"^a\€\-\.\/$", &["a€-./"], &["a"]),
            (r"^(?<n>a)\<n>$", &["aa"], &["a<n>"]),
            ("(?x)^a # [\n [\\w-.] b$", &["a.b"], &["a"]),
            (r"^(?:(?=O)Order|(?!O)Shop)", &["Order", "Shop"], &["Other"]),
            (r"^(?=.)(a(?i)b|x)c", &["aBc", "Xc"], &["abC", "Abc"]),
            (r"^(?!(?i)x)a", &["a"], &["A"]),
            (r"^(?x: a )#[a&&b]$", &["a#&"], &["a"]),
            (r"^(?x)a(?-x)#[a&&b]$", &["a#&"], &["a"]),
            (r"^a$", &["a", "a\n"], &["a\n\n", "a\nb"]),
            (r"^(?!(a$|b$))", &["ab", "a\n\n"], &["a", "b\n"]),
            (r"(?<!b)a$", &["a", "a\n"], &["ba\n", "a\nb"]),
            (r"(?m)^a$", &["a", "b\na\nb"], &["ab"]),
            (r"^a\Z", &["a", "a\n"], &["a\n\n"]),
            (r"^(a)(b)\2\1$", &["abba"], &["abab"]),
            (r"^(?<n>a)\'n'\k<n>$", &["aaa"], &["a'n'a"]),
            (r"^[:alpha:]$", &[":", "h"], &["b"]),
            // `$` consumes nothing.
            (r"a$\n", &["a\n"], &["a", "a\n\n"]),
            (r"a$(?<=\n)", &[], &["a\n"]),
            (r"^(a$)\n\1", &[], &["a\na\n"]),
            (r"(?m)a$(?<!a)", &[], &["a\n"]),
            // A character above U+FFFF is two units.
            (r"^..$", &["😀", "\u{100061}", "Ⅳa"], &["Ⅳ", "😀a"]),
            (r"^😀+$", &["😀"], &["😀😀"]),
            (r"^[😀]", &["😀", "😁"], &["𝐀"]),
            (r"^\uD83D\p{Cs}$", &["😀"], &["𝐀"]),
            (r"^[\u0100-\uFFFF]+$", &["😀Ⅳ\u{E000}"], &["a"]),
            (r"\p{Co}|\p{L}", &["\u{E000}"], &["😀", "𝐀", "Ⅳ"]),
            // Words and case.
            (r"^\w$", &["é", "\u{301}"], &["Ⅳ", "\u{903}", "\u{200D}"]),
            (r"a\b", &["aⅣ", "aⒶ", "a𝐀"], &["aé", "a\u{200D}"]),
            (r"(?i)^[ksσⅣ]$", &["\u{212A}", "S", "Σ", "ⅳ"], &["ſ", "ς"]),
            (r"(?i)^\p{Lu}$", &["a", "ĸ"], &["1"]),
            ("(?x)^[ #]\u{A0}$", &[" \u{A0}", "#\u{A0}"], &["#"]),
            // The engines' optimizations must not change the result.
            (r"^(?!x)a+b?a+$", &["aa", "aba"], &["a"]),
            (r"^(a+)+\1$", &["aaa"], &["a"]),
            (r"^(?>a?a|a?b)$", &["aa", "b"], &["ab"]),
            (r"^(?=((?!x)a+))\1a", &[], &["aa"]),
            (r"^(a)?b\1", &["aba"], &["b"]),
        ];
        for (expression, matching, others) in cases {
            let filter = Filter::regex(Subject::Stream, expression).expect(expression);
            for text in *matching {
                assert_eq!(
                    filter.passes(text, ""),
                    Ok(true),
                    "{expression} on {text:?}"
                );
            }
            for text in *others {
                assert_eq!(
                    filter.passes(text, ""),
                    Ok(false),
                    "{expression} on {text:?}"
                );
            }
        }
    }

    #[test]
    fn expressions_that_would_match_other_names_are_rejected() {
        for (expression, reason) in [
            (r"^(?(O)Order|Shop)", Untranslatable::Conditional),
            (r"^(a)?(?(1)b|c)", Untranslatable::Conditional),
            (r"[[:alpha:]]", Untranslatable::PosixClass),
            (r"[^a[:digit:]_]", Untranslatable::PosixClass),
            (r"\p{IsGreek}", Untranslatable::Property),
            (r"[\P{IsCyrillic}]", Untranslatable::Property),
            (r"(?<n>a)(b)\1", Untranslatable::AmbiguousBackreference),
            (
                r"(?:(?<n>a)|(?<n>b))\k<n>",
                Untranslatable::AmbiguousBackreference,
            ),
            (r"(?<2>a)", Untranslatable::Group),
            (r"(?<a>x)(?<b-a>y)", Untranslatable::Group),
            (r"(?n)(a)", Untranslatable::Group),
            (r"(?U)a*", Untranslatable::Group),
            (r"\h", Untranslatable::Escape('h')),
            (r"\x{41}", Untranslatable::Escape('x')),
            (r"a*+", Untranslatable::Quantifier),
            (r"(a\1?)+", Untranslatable::Backreference),
            (r"(?i)(a)\1", Untranslatable::Backreference),
            (r"(?<=(a+))\1", Untranslatable::Backreference),
            (r"(a)(?<=\1)", Untranslatable::LookBehind),
            (r"(?<=\bb*?)a", Untranslatable::LookBehind),
            (r"(a|)*\1", Untranslatable::EmptyLoop),
            (&r"\w".repeat(500), Untranslatable::TooComplex),
            (&"(".repeat(1_000), Untranslatable::TooComplex),
        ] {
            assert_eq!(translate(expression), Err(reason), "{expression}");
            assert!(Filter::regex(Subject::Stream, expression).is_err());
        }
    }

    #[test]
    fn expressions_that_are_invalid_in_dotnet_are_rejected() {
        for expression in [
            "[", "[]", "[a", "[z-a]", r"[a-\w]", r"[\q]", "a\\", r"\c1", "(?'a", "(?#",
        ] {
            assert!(
                Filter::regex(Subject::Stream, expression).is_err(),
                "{expression}"
            );
        }
    }
}
