//! The parser for .NET's regular expressions, which the protocol's filters use.
//!
//! Dialects look alike but differ in many details, so no library sees the original expression. The model is .NET 7
//! and later, with the invariant culture, but without the few results that its optimizer changes by mistake.
//!
//! What is invalid in .NET, or would match something else here, is rejected ([`SyntaxError`]).

use super::tree::{Anchor, Atomic, Direction, Node, Repetition};
use super::units::{self, Units, is_word_character, unit};

/// The deepest nesting of groups and class subtractions. It bounds the recursion, also in the engines.
const DEPTH_MAX: usize = 60;

/// The most ranges in all sets of an expression, which bounds its memory and the cost of compiling it. A `\w` has
/// about 500.
const RANGES_MAX: usize = 32 * 1024;

/// The reason why an expression is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SyntaxError {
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
    #[error("a backreference needs an earlier group, and cannot ignore case")]
    Backreference,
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

/// Returns the syntax tree of an expression.
///
/// # Errors
/// [`SyntaxError`].
pub(super) fn parse(expression: &str) -> Result<Node, SyntaxError> {
    let encoded = units::encode(expression);
    let mut parser = Parser {
        input: Input(&encoded),
        ..Parser::default()
    };
    let whole = parser.alternatives(Scope::default())?;
    if !parser.input.0.is_empty() {
        return Err(SyntaxError::Parentheses);
    }
    parser.check_backreferences()?;
    Ok(whole)
}

#[derive(Default)]
struct Parser<'a> {
    input: Input<'a>,
    /// The capturing groups, in the order of their starts.
    captures: Vec<Capture<'a>>,
    /// The name or the number in each backreference.
    references: Vec<&'a str>,
    /// The number of ranges in the sets so far.
    ranges: usize,
}

struct Capture<'a> {
    name: Option<&'a str>,
    has_ended: bool,
}

/// The state that ends with the enclosing group.
#[derive(Clone, Default)]
struct Scope {
    /// The letters of the options that are on.
    options: String,
    depth: usize,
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

    fn nested(&self) -> Result<Self, SyntaxError> {
        if self.depth == DEPTH_MAX {
            return Err(SyntaxError::TooComplex);
        }
        Ok(Scope {
            depth: self.depth + 1,
            ..self.clone()
        })
    }
}

impl Parser<'_> {
    /// Parses up to the `)` of the enclosing group, or the end.
    fn alternatives(&mut self, mut scope: Scope) -> Result<Node, SyntaxError> {
        let first = self.sequence(&mut scope)?;
        if !self.input.0.starts_with('|') {
            return Ok(first);
        }
        let mut branches = vec![first];
        while self.input.skip("|") {
            branches.push(self.sequence(&mut scope)?);
        }
        Ok(Node::Alternatives(branches))
    }

    /// Parses one alternative. A change of options also applies to the later ones.
    fn sequence(&mut self, scope: &mut Scope) -> Result<Node, SyntaxError> {
        let mut parts = Vec::new();
        loop {
            self.input.skip_comments(scope);
            if self.input.0.is_empty() || self.input.0.starts_with(['|', ')']) {
                return Ok(Node::Sequence(parts));
            }
            match self.input.options("(?", ")") {
                Some(change) => scope.change_options(change),
                None => parts.push(self.quantified(scope)?),
            }
        }
    }

    /// Parses an atom and its quantifier, if it has one.
    fn quantified(&mut self, scope: &Scope) -> Result<Node, SyntaxError> {
        if self.input.quantifier().is_some() {
            return Err(SyntaxError::Quantifier);
        }
        let atom = self.atom(scope)?;
        self.input.skip_comments(scope);
        let Some(quantifier) = self.input.quantifier() else {
            return Ok(atom);
        };
        let (minimum, maximum) = bounds(quantifier).ok_or(SyntaxError::Quantifier)?;
        self.input.skip_comments(scope);
        let repetition = Repetition {
            minimum,
            maximum,
            is_lazy: self.input.skip("?"),
        };
        Ok(Node::Loop(repetition, Box::new(atom)))
    }

    fn atom(&mut self, scope: &Scope) -> Result<Node, SyntaxError> {
        if self.input.skip("(") {
            return self.group(scope.nested()?);
        }
        if let Some(name) = self.input.backreference_name() {
            self.references.push(name);
            return self.backreference(name, scope);
        }
        if let Some(anchor) = self.input.anchor(scope) {
            return Ok(Node::Anchor(anchor));
        }
        let set = self.input.set(scope)?;
        self.ranges += set.range_count();
        if self.ranges > RANGES_MAX {
            return Err(SyntaxError::TooComplex);
        }
        Ok(Node::Set(set))
    }

    /// Parses a group whose `(` has been read.
    fn group(&mut self, mut scope: Scope) -> Result<Node, SyntaxError> {
        if let Some(kind) = self.input.atomic_kind() {
            let body = self.group_body(scope)?;
            return Ok(Node::Atomic(kind, Box::new(body)));
        }
        if let Some(change) = self.input.options("?", ":") {
            scope.change_options(change);
            return self.group_body(scope);
        }

        let number = self.captures.len();
        self.captures.push(Capture {
            name: self.input.group_name()?,
            has_ended: false,
        });
        let body = self.group_body(scope)?;
        self.captures[number].has_ended = true;
        Ok(Node::Capture(number, Box::new(body)))
    }

    /// Parses the content of a group, and its `)`.
    fn group_body(&mut self, scope: Scope) -> Result<Node, SyntaxError> {
        let body = self.alternatives(scope)?;
        if !self.input.skip(")") {
            return Err(SyntaxError::Parentheses);
        }
        Ok(body)
    }

    fn backreference(&self, name: &str, scope: &Scope) -> Result<Node, SyntaxError> {
        let target = self.captures.iter().enumerate().find(|(index, capture)| {
            capture.has_ended && (capture.name == Some(name) || name.parse() == Ok(index + 1))
        });
        match target {
            Some((index, _)) if !scope.has('i') => Ok(Node::Backreference(index)),
            Some(_) | None => Err(SyntaxError::Backreference),
        }
    }

    /// Checks that each backreference means the group that .NET would choose.
    fn check_backreferences(&self) -> Result<(), SyntaxError> {
        for reference in &self.references {
            let mut names = self.captures.iter().filter_map(|capture| capture.name);
            let is_ambiguous = if is_number(reference) {
                names.next().is_some()
            } else {
                names.filter(|name| name == reference).count() > 1
            };
            if is_ambiguous {
                return Err(SyntaxError::AmbiguousBackreference);
            }
        }
        Ok(())
    }
}

/// Returns the minimum and the maximum of a quantifier, if they are valid.
fn bounds(quantifier: &str) -> Option<(u32, Option<u32>)> {
    let (minimum, maximum) = match quantifier {
        "*" => ("0", ""),
        "+" => ("1", ""),
        "?" => ("0", "1"),
        counts => counts.split_once(',').unwrap_or((counts, counts)),
    };
    // .NET reads them as signed numbers.
    let count = |digits: &str| digits.parse().ok().map(i32::unsigned_abs);
    let minimum = count(minimum)?;
    if maximum.is_empty() {
        return Some((minimum, None));
    }
    let maximum = count(maximum)?;
    if minimum > maximum {
        return None;
    }
    Some((minimum, Some(maximum)))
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
        // `regex-syntax` knows this one, but .NET does not.
        b"Lc" => None,
        // It would read a block, such as `IsGreek`, as the script of that name.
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

    /// Reads an anchor if it comes next.
    fn anchor(&mut self, scope: &Scope) -> Option<Anchor> {
        let mut caret = Anchor::Start;
        let mut dollar = Anchor::EndOrFinalLineFeed;
        if scope.has('m') {
            caret = Anchor::LineStart;
            dollar = Anchor::LineEnd;
        }
        let anchors = [
            ("^", caret),
            ("$", dollar),
            (r"\A", Anchor::Start),
            (r"\G", Anchor::Start),
            (r"\Z", Anchor::EndOrFinalLineFeed),
            (r"\z", Anchor::End),
            (r"\b", Anchor::WordBoundary),
            (r"\B", Anchor::NoWordBoundary),
        ];
        let (_, anchor) = anchors.into_iter().find(|(syntax, _)| self.skip(syntax))?;
        Some(anchor)
    }

    /// Reads the start of a look-around or an atomic group if it comes next. The parenthesis has been read.
    fn atomic_kind(&mut self) -> Option<Atomic> {
        let kinds = [
            ("?>", Atomic::Group),
            ("?=", Atomic::Look(Direction::Forward)),
            ("?<=", Atomic::Look(Direction::Backward)),
            ("?!", Atomic::NegativeLook(Direction::Forward)),
            ("?<!", Atomic::NegativeLook(Direction::Backward)),
        ];
        let (_, kind) = kinds.into_iter().find(|(syntax, _)| self.skip(syntax))?;
        Some(kind)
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
    fn group_name(&mut self) -> Result<Option<&'a str>, SyntaxError> {
        match self.name("?") {
            Some(name) if !is_number(name) => Ok(Some(name)),
            None if self.0.starts_with("?(") => Err(SyntaxError::Conditional),
            None if !self.0.starts_with('?') => Ok(None),
            Some(_) | None => Err(SyntaxError::Group),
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
    fn set(&mut self, scope: &Scope) -> Result<Units, SyntaxError> {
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
    fn class(&mut self, scope: &Scope) -> Result<Units, SyntaxError> {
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
            return Err(SyntaxError::Class);
        }
        Ok(members)
    }

    /// Reads a range or a single character in a class.
    fn range(&mut self) -> Result<Units, SyntaxError> {
        let mut ahead = Input(self.0);
        if ahead.skip("[:") && !ahead.take_while(is_word_character).is_empty() && ahead.skip(":]") {
            return Err(SyntaxError::PosixClass);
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
            return Err(SyntaxError::Class);
        }
        Ok(Units::range(first, last))
    }

    /// Reads a set such as `\w` or `\p{L}` if it comes next.
    fn named_set(&mut self, scope: &Scope) -> Result<Option<Units>, SyntaxError> {
        let mut ahead = Input(self.0);
        let (Some('\\'), Some(letter)) = (ahead.next(), ahead.next()) else {
            return Ok(None);
        };
        let set = match letter.to_ascii_lowercase() {
            'd' => Some(units::DIGITS.clone()),
            's' => Some(units::SPACES.clone()),
            'w' => Some(units::ALPHANUMERICS.clone()),
            'p' => ahead
                .delimited("{", '}')
                .and_then(|name| category(name, scope)),
            _ => return Ok(None),
        };
        let set = set.ok_or(SyntaxError::Property)?;
        self.0 = ahead.0;
        if letter.is_ascii_uppercase() {
            return Ok(Some(set.negated()));
        }
        Ok(Some(set))
    }

    /// Reads one unit, which may be escaped. Only a class can reach the end of the input here.
    fn literal(&mut self) -> Result<u16, SyntaxError> {
        match self.next().ok_or(SyntaxError::Class)? {
            '\\' => {
                let letter = self.0.chars().next().unwrap_or(' ');
                self.escaped().ok_or(SyntaxError::Escape(letter))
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
    use super::{SyntaxError, parse};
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
            // Quantifiers and alternatives keep their order.
            (r"^(?!x)a+b?a+$", &["aa", "aba"], &["a"]),
            (r"^(a+)+\1$", &["aaa"], &["a"]),
            (r"^(?>a?a|a?b)$", &["aa", "b"], &["ab"]),
            (r"^(?=((?!x)a+))\1a", &[], &["aa"]),
            (r"^(a)?b\1", &["aba"], &["b"]),
            // A look-behind is matched from right to left.
            (r"(?<=(a+))b\1$", &["aabaa"], &["aaba"]),
            (r"(a)b(?<=\1b)", &["ab"], &["bb"]),
            (r"(?<=\bb*?)a", &["bba", "a"], &["cba"]),
            (r"(?<=a(?>a*))b", &[], &["aab"]),
            (r"(?<!(?=a).)b", &["cb", "b"], &["ab"]),
            // An empty iteration ends a loop, but only after its minimum.
            (r"^(a|)*\1$", &["a", ""], &["b"]),
            (r"^(?>(?:|a)*)$", &[""], &["a"]),
            (r"^(?:(?=a)|b){3}a", &["a", "bbba"], &["bbbba"]),
            // A failure undoes what a look-around has captured.
            (r"^(?:(?=(a))b|a)\1", &[], &["aa"]),
            (r"^(?:(?!(a))|a)\1", &[], &["aa"]),
        ];
        for (expression, matching, others) in cases {
            let filter = Filter::regex(Subject::Stream, expression).expect(expression);
            for text in *matching {
                assert_eq!(
                    filter.passes(text, "", &mut 0),
                    Ok(true),
                    "{expression} on {text:?}"
                );
            }
            for text in *others {
                assert_eq!(
                    filter.passes(text, "", &mut 0),
                    Ok(false),
                    "{expression} on {text:?}"
                );
            }
        }
    }

    #[test]
    fn expressions_that_would_match_other_names_are_rejected() {
        for (expression, reason) in [
            (r"^(?(O)Order|Shop)", SyntaxError::Conditional),
            (r"^(a)?(?(1)b|c)", SyntaxError::Conditional),
            (r"[[:alpha:]]", SyntaxError::PosixClass),
            (r"[^a[:digit:]_]", SyntaxError::PosixClass),
            (r"\p{IsGreek}", SyntaxError::Property),
            (r"[\P{IsCyrillic}]", SyntaxError::Property),
            (r"(?<n>a)(b)\1", SyntaxError::AmbiguousBackreference),
            (
                r"(?:(?<n>a)|(?<n>b))\k<n>",
                SyntaxError::AmbiguousBackreference,
            ),
            (r"(?<2>a)", SyntaxError::Group),
            (r"(?<a>x)(?<b-a>y)", SyntaxError::Group),
            (r"(?n)(a)", SyntaxError::Group),
            (r"(?U)a*", SyntaxError::Group),
            (r"\h", SyntaxError::Escape('h')),
            (r"\x{41}", SyntaxError::Escape('x')),
            (r"a*+", SyntaxError::Quantifier),
            (r"(a\1?)+", SyntaxError::Backreference),
            (r"(?i)(a)\1", SyntaxError::Backreference),
            (&r"\w".repeat(500), SyntaxError::TooComplex),
            (&"(".repeat(1_000), SyntaxError::TooComplex),
        ] {
            assert_eq!(parse(expression).err(), Some(reason), "{expression}");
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
