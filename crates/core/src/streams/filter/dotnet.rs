//! Translation of .NET regular expressions, which the protocol's filters use, into the syntax of
//! the `regex` and `fancy-regex` crates.
//!
//! The two dialects mostly agree. This module rewrites what .NET accepts and the crates reject, and
//! what they would silently read with another meaning:
//!
//! | .NET | meaning there | without translation |
//! |---|---|---|
//! | `[\w-.]` | a word character, `-` or `.` | rejected as a range |
//! | `[[(]`, `[a&&b]`, `[~~]`, `[+--]` | the characters themselves | nested classes and set operators |
//! | `[a-z-[aeiou]]` | subtraction | union |
//! | `[\b]`, `\e`, `\cI`, `\011` | control characters | rejected |
//! | `\<`, `\>` | the characters themselves | word boundaries |
//! | `{id}`, `a{,2}` | the characters themselves | rejected, or a repetition |
//! | `(?'name'…)`, `\k'name'`, `(?#…)` | named group, backreference, comment | rejected |
//! | `$` | the end, or before a final line feed | only the end |
//! | `\Z` | the end, or before a final line feed | before any number of them |
//! | `(a(?i)b)c`, `(?x:a)#` | an option ends with its group | it may last longer |
//!
//! What cannot be translated is rejected ([`Untranslatable`]). Other input that is invalid in .NET is
//! passed on, so that the compiler reports it. The result is at most ten times as long as the input, and the
//! caller has limited that.

use std::fmt::Write as _;

/// The deepest nesting of class subtractions that is translated. It bounds the recursion.
const SUBTRACTIONS_MAX: usize = 16;

/// The letters that have the same meaning in both dialects after a backslash, outside of a class.
const COMMON_ESCAPES: &str = "AbBdDGsSwWzafnrtuvx";

/// A construct that the crates would read with another meaning than .NET.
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
    Backreference,
    #[error(
        "a group must start with (, (?:, (?=, (?!, (?<=, (?<!, (?>, (?<name> or the options i, m, s and x"
    )]
    Group,
    #[error("invalid or unclosed character class")]
    Class,
    #[error(r"invalid escape \{0}")]
    Escape(char),
}

/// Returns an expression that matches what `expression` matches in .NET.
///
/// # Errors
/// [`Untranslatable`].
pub(super) fn translate(expression: &str) -> Result<String, Untranslatable> {
    let mut input = Input(expression);
    let mut output = String::with_capacity(expression.len());
    let mut groups = Groups::default();
    while let Some(next) = input.next() {
        match next {
            '#' if groups.has_comments => {
                let line_end = input.0.find('\n').unwrap_or(input.0.len());
                output.push('#');
                output.push_str(input.take(line_end));
            }
            '\\' => translate_escape(&mut input, &mut output, &mut groups)?,
            '[' => output.push_str(&translate_class(&mut input, 0)?),
            '{' if !input.continues_repetition() => output.push_str(r"\{"),
            // This consumes the line feed, because a look-ahead would need the backtracking engine.
            '$' => output.push_str(r"(?:$|\n\z)"),
            '(' => groups.start(&mut input, &mut output)?,
            ')' => groups.end(&mut output),
            other => output.push(other),
        }
    }
    groups.check_backreferences()?;
    Ok(output)
}

/// The groups of the part of an expression that has been read.
#[derive(Default)]
struct Groups<'a> {
    /// The groups that have not ended, outermost first.
    open: Vec<OpenGroup>,
    /// The names of all named groups.
    names: Vec<&'a str>,
    /// The name or the number in each backreference.
    references: Vec<&'a str>,
    /// True while the option `x` is on, with which `#` starts a comment.
    has_comments: bool,
}

struct OpenGroup {
    /// The offset in the output at which its content starts.
    content_offset: usize,
    /// [`Groups::has_comments`] before the group.
    had_comments: bool,
    /// True if its content changes options, as in `(a(?i)b)`.
    changes_options: bool,
}

impl<'a> Groups<'a> {
    /// Translates the start of a group, or a comment or a change of options. The parenthesis has been read.
    fn start(&mut self, input: &mut Input<'a>, output: &mut String) -> Result<(), Untranslatable> {
        const UNNAMED: [&str; 5] = ["?=", "?!", "?<=", "?<!", "?>"];
        if input.delimited("?#", ')').is_some() {
            return Ok(());
        }
        if input.0.starts_with("?(") {
            return Err(Untranslatable::Conditional);
        }

        let had_comments = self.has_comments;
        output.push('(');
        if let Some(kind) = UNNAMED.into_iter().find(|kind| input.0.starts_with(*kind)) {
            output.push_str(input.take(kind.len()));
        } else if let Some(name) = input
            .delimited("?'", '\'')
            .or_else(|| input.delimited("?<", '>'))
        {
            // Other names number a group, or balance groups.
            if !is_word(name) || is_number(name) {
                return Err(Untranslatable::Group);
            }
            self.names.push(name);
            let _ = write!(output, "?<{name}>");
        } else if input.skip("?") {
            let options = input.take_while(|letter| "imsx-".contains(letter));
            if let Some(index) = options.rfind('x') {
                self.has_comments = !options[..index].contains('-');
            }
            let _ = write!(output, "?{options}");
            if input.skip(")") {
                output.push(')');
                if let Some(enclosing) = self.open.last_mut() {
                    enclosing.changes_options = true;
                }
                return Ok(());
            }
            if !input.skip(":") {
                return Err(Untranslatable::Group);
            }
            output.push(':');
        } else if input.0.starts_with('*') {
            return Err(Untranslatable::Group);
        }
        self.open.push(OpenGroup {
            content_offset: output.len(),
            had_comments,
            changes_options: false,
        });
        Ok(())
    }

    /// Translates the end of a group. The parenthesis has been read.
    fn end(&mut self, output: &mut String) {
        if let Some(group) = self.open.pop() {
            self.has_comments = group.had_comments;
            // `fancy-regex` restores the options only at the end of `(?:…)`.
            if group.changes_options {
                output.insert_str(group.content_offset, "(?:");
                output.push(')');
            }
        }
        output.push(')');
    }

    /// Checks that each backreference means the same group in both dialects.
    fn check_backreferences(&self) -> Result<(), Untranslatable> {
        for reference in &self.references {
            let is_ambiguous = if is_number(reference) {
                !self.names.is_empty()
            } else {
                self.names.iter().filter(|name| *name == reference).count() > 1
            };
            if is_ambiguous {
                return Err(Untranslatable::Backreference);
            }
        }
        Ok(())
    }
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(is_word_character)
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// True if the name of a group is a number. No other name starts with a digit.
fn is_number(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_digit())
}

/// Translates an escape outside of a class. The backslash has been read.
fn translate_escape<'a>(
    input: &mut Input<'a>,
    output: &mut String,
    groups: &mut Groups<'a>,
) -> Result<(), Untranslatable> {
    if let Some(name) = input.backreference_name() {
        groups.references.push(name);
        let _ = write!(output, r"\k<{name}>");
    } else if is_number(input.0) && !input.0.starts_with('0') {
        let number = input.take_while(|digit| digit.is_ascii_digit());
        groups.references.push(number);
        let _ = write!(output, r"\{number}");
    } else if let Some(property) = input.property()? {
        let _ = write!(output, r"\{property}");
    } else if let Some(code) = input.delimited("x{", '}') {
        let _ = write!(output, r"\x{{{code}}}");
    } else if input.skip("Z") {
        output.push_str(r"(?=\n?\z)");
    } else if input.0.starts_with(['<', '>', 'e', 'c', '0'])
        || input.0.starts_with(|first: char| !first.is_ascii())
    {
        let character = input
            .escaped_character()
            .ok_or(Untranslatable::Escape('c'))?;
        push_literal(character, output);
    } else {
        let escaped = input.next();
        if let Some(letter) = escaped
            && letter.is_ascii_alphabetic()
            && !COMMON_ESCAPES.contains(letter)
        {
            return Err(Untranslatable::Escape(letter));
        }
        output.push('\\');
        output.extend(escaped);
    }
    Ok(())
}

/// Translates a character class whose `[` has been read.
fn translate_class(input: &mut Input<'_>, depth: usize) -> Result<String, Untranslatable> {
    let mut class = String::from("[");
    if input.skip("^") {
        class.push('^');
    }
    let mut is_empty = true;
    loop {
        // A `]` or `-[` in first place is literal.
        if !is_empty && input.skip("]") {
            return Ok(class + "]");
        }
        if !is_empty && input.skip("-[") {
            if depth == SUBTRACTIONS_MAX {
                return Err(Untranslatable::Class);
            }
            let excluded = translate_class(input, depth + 1)?;
            if !input.skip("]") {
                return Err(Untranslatable::Class);
            }
            return Ok(format!("[{class}]--{excluded}]"));
        }
        is_empty = false;

        if input.continues_posix_class() {
            return Err(Untranslatable::PosixClass);
        }
        // A named set cannot begin a range, so a `-` after it is literal.
        if let Some(set) = input.named_set()? {
            class.push_str(set);
            continue;
        }
        // Neither can an escaped `-`.
        if input.skip(r"\-") {
            push_literal('-', &mut class);
            continue;
        }
        push_literal(input.class_character()?, &mut class);
        let is_range =
            input.0.starts_with('-') && !input.0.starts_with("-]") && !input.0.starts_with("-[");
        if is_range {
            input.skip("-");
            class.push('-');
            push_literal(input.class_character()?, &mut class);
        }
    }
}

/// Writes a character so that it has no special meaning, inside or outside of a class.
fn push_literal(character: char, output: &mut String) {
    if character.is_alphanumeric() {
        output.push(character);
    } else {
        let _ = write!(output, r"\x{{{:X}}}", u32::from(character));
    }
}

/// The part of an expression that has not been read.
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

    /// Returns true if the `{` that was just read starts `{n}`, `{n,}` or `{n,m}`.
    fn continues_repetition(&self) -> bool {
        let is_digit = |character: char| character.is_ascii_digit();
        let after_minimum = self.0.trim_start_matches(is_digit);
        let after_maximum = after_minimum
            .strip_prefix(',')
            .unwrap_or(after_minimum)
            .trim_start_matches(is_digit);
        self.0.starts_with(is_digit) && after_maximum.starts_with('}')
    }

    /// Returns true if a set such as `[:alpha:]` comes next.
    fn continues_posix_class(&self) -> bool {
        let mut ahead = Input(self.0);
        ahead.skip("[:") && !ahead.take_while(is_word_character).is_empty() && ahead.skip(":]")
    }

    /// Reads `k<name>`, `k'name'`, `<name>` or `'name'` if it comes next, and returns the name. After a
    /// backslash each is a backreference.
    fn backreference_name(&mut self) -> Option<&'a str> {
        let mut ahead = Input(self.0);
        ahead.skip("k");
        let name = ahead
            .delimited("<", '>')
            .or_else(|| ahead.delimited("'", '\''))?;
        if !is_word(name) {
            return None;
        }
        self.0 = ahead.0;
        Some(name)
    }

    /// Reads `p{Name}` or `P{Name}` if it comes next.
    fn property(&mut self) -> Result<Option<&'a str>, Untranslatable> {
        if !self.0.starts_with(['p', 'P']) {
            return Ok(None);
        }
        // The crates would read a block, such as `IsGreek`, as the script of that name.
        let length = match self.0.as_bytes() {
            [_, b'{', b'A'..=b'Z', b'}', ..] => 4,
            [_, b'{', b'A'..=b'Z', b'a'..=b'z', b'}', ..] => 5,
            _ => return Err(Untranslatable::Property),
        };
        Ok(Some(self.take(length)))
    }

    /// Reads a set such as `\w` or `\p{L}` if it comes next in a class.
    fn named_set(&mut self) -> Result<Option<&'a str>, Untranslatable> {
        let start = self.0;
        let mut ahead = Input(start);
        if !ahead.skip("\\") {
            return Ok(None);
        }
        let is_set = ahead.property()?.is_some()
            || ahead.next().is_some_and(|letter| "dDsSwW".contains(letter));
        if !is_set {
            return Ok(None);
        }
        Ok(Some(self.take(start.len() - ahead.0.len())))
    }

    /// Reads one character of a class, which may be escaped.
    fn class_character(&mut self) -> Result<char, Untranslatable> {
        let character = match self.next() {
            Some('\\') => self.escaped_character(),
            plain => plain,
        };
        character.ok_or(Untranslatable::Class)
    }

    /// Reads what follows a backslash, and returns the character that it stands for.
    fn escaped_character(&mut self) -> Option<char> {
        if self.0.starts_with(|first: char| first.is_digit(8)) {
            let length = self
                .0
                .bytes()
                .take(3)
                .take_while(|digit| (b'0'..=b'7').contains(digit))
                .count();
            let code = u32::from_str_radix(self.take(length), 8).ok()?;
            return char::from_u32(code & 0xff);
        }
        if let Some(digits) = self.delimited("x{", '}') {
            return char::from_u32(u32::from_str_radix(digits, 16).ok()?);
        }
        match self.next()? {
            'a' => Some('\x07'),
            'b' => Some('\x08'),
            't' => Some('\t'),
            'n' => Some('\n'),
            'v' => Some('\x0b'),
            'f' => Some('\x0c'),
            'r' => Some('\r'),
            'e' => Some('\x1b'),
            'x' => self.hexadecimal(2),
            'u' => self.hexadecimal(4),
            'c' => {
                let letter = self.next().filter(char::is_ascii_alphabetic)?;
                char::from_u32(u32::from(letter) % 32)
            }
            letter if letter.is_ascii_alphanumeric() => None,
            other => Some(other),
        }
    }

    fn hexadecimal(&mut self, digit_count: usize) -> Option<char> {
        let code = u32::from_str_radix(self.0.get(..digit_count)?, 16).ok()?;
        self.take(digit_count);
        char::from_u32(code)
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
            (r"(?<n>a)(b)\1", Untranslatable::Backreference),
            (r"(?:(?<n>a)|(?<n>b))\k<n>", Untranslatable::Backreference),
            (r"(?<2>a)", Untranslatable::Group),
            (r"(?<a>x)(?<b-a>y)", Untranslatable::Group),
            (r"(?n)(a)", Untranslatable::Group),
            (r"(?U)a*", Untranslatable::Group),
            (r"\h", Untranslatable::Escape('h')),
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
