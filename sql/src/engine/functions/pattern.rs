//! `LIKE` and POSIX regular expressions.
//!
//! A regular expression is translated for the `regex-automata` library, construct by construct, and
//! rejected if it has any other construct. The library prefers the first alternative, whereas
//! PostgreSQL prefers the longest. So the end of a match comes from a second search for the longest
//! one, and groups are reported only for patterns where both rules agree.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::iter::Peekable;
use std::ops::Range;
use std::rc::Rc;
use std::str::Chars;

use regex_automata::meta::Regex;
use regex_automata::{Anchored, Input, MatchKind};

use super::{Arguments, Registry, RowSet};
use crate::engine::error::{Error, Result, code, excerpt};
use crate::engine::types::Type::{self, Bool, Text};
use crate::engine::types::Value;

/// The number of compiled expressions that each thread keeps.
const CACHED_MAX: usize = 16;
/// The characters of `\s` in the collation `C`.
const SPACE: &str = r"\t-\r ";

pub(super) fn register(registry: &mut Registry) {
    register_like(registry);
    register_tests(registry);
    register_extraction(registry);
}

fn register_like(r: &mut Registry) {
    r.scalar("~~", &[Text, Text], Bool, |a| {
        like(a[0].str(), a[1].str(), false).map(Value::Bool)
    });
    r.scalar("~~*", &[Text, Text], Bool, |a| {
        like(a[0].str(), a[1].str(), true).map(Value::Bool)
    });
    r.scalar("!~~", &[Text, Text], Bool, |a| {
        Ok(Value::Bool(!like(a[0].str(), a[1].str(), false)?))
    });
    r.scalar("!~~*", &[Text, Text], Bool, |a| {
        Ok(Value::Bool(!like(a[0].str(), a[1].str(), true)?))
    });
    r.scalar("like_escape", &[Text, Text], Text, like_escape);
}

fn register_tests(r: &mut Registry) {
    for name in ["~", "regexp_like"] {
        r.scalar(name, &[Text, Text], Bool, |a| {
            is_match(a, false).map(Value::Bool)
        });
    }
    r.scalar("~*", &[Text, Text], Bool, |a| {
        is_match(a, true).map(Value::Bool)
    });
    r.scalar("!~", &[Text, Text], Bool, |a| {
        Ok(Value::Bool(!is_match(a, false)?))
    });
    r.scalar("!~*", &[Text, Text], Bool, |a| {
        Ok(Value::Bool(!is_match(a, true)?))
    });
}

fn register_extraction(r: &mut Registry) {
    r.scalar("substring", &[Text, Text], Text, |a| {
        match first_match(a)? {
            Value::Null => Ok(Value::Null),
            groups => Ok(groups.elements()[0].clone()),
        }
    });
    for parameters in [&[Text, Text][..], &[Text, Text, Text]] {
        r.scalar("regexp_match", parameters, Type::Array(&Text), first_match);
        r.set(
            "regexp_matches",
            parameters,
            Type::Array(&Text),
            all_matches,
        );
    }
    r.scalar(
        "regexp_split_to_array",
        &[Text, Text],
        Type::Array(&Text),
        |a| Ok(Value::Array(split(a)?.into())),
    );
    r.set("regexp_split_to_table", &[Text, Text], Text, |a| {
        Ok(Box::new(split(a)?.into_iter().map(|part| vec![part])))
    });
    r.scalar("regexp_replace", &[Text, Text, Text], Text, replace);
    r.scalar("regexp_replace", &[Text, Text, Text, Text], Text, replace);
}

/// Returns the text that every match of a `LIKE` pattern starts with, and the rest of the pattern.
pub(crate) fn like_prefix(pattern: &str) -> (String, &str) {
    let mut prefix = String::new();
    let mut characters = pattern.chars();
    loop {
        let rest = characters.as_str();
        let literal = match characters.next() {
            Some('%' | '_') => None,
            Some('\\') => characters.next(),
            other => other,
        };
        match literal {
            Some(literal) => prefix.push(literal),
            None => return (prefix, rest),
        }
    }
}

fn like(text: &str, pattern: &str, ignores_case: bool) -> Result<bool> {
    let mut text = text.chars();
    let mut pattern = pattern.chars();
    // After a mismatch, the latest `%` takes one more character. Earlier ones need no retry.
    let mut retry: Option<(Chars<'_>, Chars<'_>)> = None;
    loop {
        let matches = match pattern.next() {
            None if text.as_str().is_empty() => return Ok(true),
            None => false,
            Some('%') if pattern.as_str().is_empty() => return Ok(true),
            Some('%') => {
                retry = Some((text.clone(), pattern.clone()));
                true
            }
            Some('_') => text.next().is_some(),
            Some(mut wanted) => {
                if wanted == '\\' {
                    let message = "LIKE pattern must not end with escape character";
                    wanted = pattern
                        .next()
                        .ok_or_else(|| Error::new(code::INVALID_ESCAPE, message))?;
                }
                text.next().is_some_and(|next| {
                    next == wanted || (ignores_case && next.eq_ignore_ascii_case(&wanted))
                })
            }
        };
        if !matches {
            let Some((retry_text, retry_pattern)) = &mut retry else {
                return Ok(false);
            };
            if retry_text.next().is_none() {
                return Ok(false);
            }
            text = retry_text.clone();
            pattern = retry_pattern.clone();
        }
    }
}

/// Converts a pattern with another escape character, or none, to one with the backslash.
fn like_escape(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let mut escapes = arguments[1].str().chars();
    let escape = escapes.next();
    if escapes.next().is_some() {
        return Err(Error::new(code::INVALID_ESCAPE, "invalid escape string"));
    }
    let mut converted = String::new();
    let mut characters = arguments[0].str().chars();
    while let Some(character) = characters.next() {
        if Some(character) == escape {
            converted.push('\\');
            converted.extend(characters.next());
        } else if character == '\\' {
            converted.push_str("\\\\");
        } else {
            converted.push(character);
        }
    }
    Ok(Value::text(converted))
}

/// A compiled regular expression.
struct Pattern {
    source: String,
    ignores_case: bool,
    first: Regex,
    longest: Regex,
    /// True if it has a non-greedy quantifier, which changes the length that PostgreSQL prefers.
    is_lazy: bool,
    /// True if it has an alternative or a repeated group, so that groups might match differently.
    has_choices: bool,
}

impl Pattern {
    fn get(source: &str, ignores_case: bool) -> Result<Rc<Pattern>> {
        thread_local! {
            static CACHE: RefCell<Vec<Rc<Pattern>>> = const { RefCell::new(Vec::new()) };
        }
        CACHE.with_borrow_mut(|cache| {
            if let Some(cached) = cache
                .iter()
                .find(|cached| cached.source == source && cached.ignores_case == ignores_case)
            {
                return Ok(Rc::clone(cached));
            }
            let pattern = Rc::new(Pattern::compile(source, ignores_case).ok_or_else(|| {
                let message = format!(
                    "invalid or unsupported regular expression: \"{}\"",
                    excerpt(source)
                );
                Error::new(code::INVALID_REGULAR_EXPRESSION, message).with_hint(
                    "Back references, lookaround and embedded options are not supported.",
                )
            })?);
            cache.truncate(CACHED_MAX - 1);
            cache.insert(0, Rc::clone(&pattern));
            Ok(pattern)
        })
    }

    fn compile(source: &str, ignores_case: bool) -> Option<Pattern> {
        let translation = Translation::of(source, ignores_case)?;
        let longest = Regex::builder()
            .configure(Regex::config().match_kind(MatchKind::All))
            .build(&translation.out);
        Some(Pattern {
            source: source.to_owned(),
            ignores_case,
            first: Regex::new(&translation.out).ok()?,
            longest: longest.ok()?,
            is_lazy: translation.is_lazy,
            has_choices: translation.has_choices,
        })
    }

    /// Returns the longest of the matches that start first, at or after an offset.
    fn find(&self, text: &str, offset: usize) -> Result<Option<Range<usize>>> {
        if self.is_lazy {
            return Err(Error::unsupported(
                "extracting or replacing with a non-greedy quantifier",
            ));
        }
        let Some(first) = self.first.search(&Input::new(text).range(offset..)) else {
            return Ok(None);
        };
        let longest = self.longest.search_half(
            &Input::new(text)
                .range(first.start()..)
                .anchored(Anchored::Yes),
        );
        Ok(longest.map(|end| first.start()..end.offset()))
    }

    /// Returns an array of the groups of a match, or of the match if the pattern has none.
    fn groups(&self, text: &str, found: &Range<usize>) -> Result<Value<'static>> {
        let count = self.first.captures_len();
        let mut groups = Vec::new();
        for group in usize::from(count > 1)..count {
            let matched = self.group(text, found, group)?;
            groups.push(matched.map_or(Value::Null, |matched| Value::text(matched.to_owned())));
        }
        Ok(Value::Array(groups.into()))
    }

    /// Returns the next match at or after an offset, and moves the offset past it.
    fn find_next(&self, text: &str, offset: &mut usize) -> Result<Option<Range<usize>>> {
        if *offset > text.len() {
            return Ok(None);
        }
        let Some(found) = self.find(text, *offset)? else {
            return Ok(None);
        };
        // After an empty match the search continues at the next character.
        *offset = found.end;
        if found.is_empty() {
            *offset += text[found.end..].chars().next().map_or(1, char::len_utf8);
        }
        Ok(Some(found))
    }

    /// Appends a replacement, in which `\1` stands for a group and `\&` for the match.
    fn expand(
        &self,
        replacement: &str,
        text: &str,
        found: &Range<usize>,
        out: &mut String,
    ) -> Result<()> {
        let mut characters = replacement.chars().peekable();
        while let Some(character) = characters.next() {
            let escaped = characters
                .next_if(|next| character == '\\' && matches!(next, '1'..='9' | '&' | '\\'));
            match escaped {
                None | Some('\\') => out.push(character),
                Some(group) => {
                    let group = group.to_digit(10).unwrap_or(0) as usize;
                    out.push_str(self.group(text, found, group)?.unwrap_or_default());
                }
            }
            Value::check_size(out.len())?;
        }
        Ok(())
    }

    /// Returns the text of a group within a match. Group 0 is the match.
    fn group<'a>(
        &self,
        text: &'a str,
        found: &Range<usize>,
        group: usize,
    ) -> Result<Option<&'a str>> {
        if group == 0 {
            return Ok(Some(&text[found.clone()]));
        }
        let mut captures = self.first.create_captures();
        self.first.search_captures(
            &Input::new(text)
                .range(found.clone())
                .anchored(Anchored::Yes),
            &mut captures,
        );
        if self.has_choices
            || captures.get_match().map(|whole| whole.range()).as_ref() != Some(found)
        {
            return Err(Error::unsupported(
                "extracting a group from a pattern with alternatives or repeated groups",
            ));
        }
        Ok(captures.get_group(group).map(|span| &text[span.range()]))
    }
}

/// A regular expression in the syntax of the library. The flags are those of [`Pattern`].
#[derive(Default)]
struct Translation {
    out: String,
    is_lazy: bool,
    has_choices: bool,
}

impl Translation {
    /// Returns `None` for an expression that is invalid or unsupported.
    fn of(source: &str, ignores_case: bool) -> Option<Translation> {
        // In PostgreSQL, `.` also matches a line break.
        let mut translation = Translation {
            out: "(?s)".to_owned(),
            ..Translation::default()
        };
        let mut characters = source.chars().peekable();
        let mut follows_atom = false;
        while let Some(character) = characters.next() {
            let mut is_atom = false;
            match character {
                '*' | '+' | '?' | '{' if !follows_atom => return None,
                '*' | '+' | '?' | '{' => translation.quantifier(character, &mut characters)?,
                '(' | '|' | '^' | '$' => translation.structure(character, &mut characters)?,
                '\\' if characters.next_if_eq(&'y').is_some() => {
                    translation.out.push_str(r"(?-u:\b)")
                }
                _ => {
                    translation.atom(character, &mut characters, ignores_case)?;
                    is_atom = true;
                }
            }
            follows_atom = is_atom;
        }
        Some(translation)
    }

    fn quantifier(&mut self, first: char, rest: &mut Peekable<Chars<'_>>) -> Option<()> {
        self.has_choices |= self.out.ends_with(')');
        self.out.push(first);
        if first == '{' {
            translate_bounds(rest, &mut self.out)?;
        }
        self.is_lazy |= rest.next_if_eq(&'?').is_some();
        Some(())
    }

    /// Translates an anchor, or the start of a group or of an alternative.
    fn structure(&mut self, first: char, rest: &mut Peekable<Chars<'_>>) -> Option<()> {
        self.out.push(first);
        self.has_choices |= first == '|';
        if first == '(' && rest.next_if_eq(&'?').is_some() {
            rest.next_if_eq(&':')?;
            self.out.push_str("?:");
        }
        Some(())
    }

    /// Translates something that a quantifier can follow.
    fn atom(
        &mut self,
        first: char,
        rest: &mut Peekable<Chars<'_>>,
        ignores_case: bool,
    ) -> Option<()> {
        match first {
            ')' | '.' => self.out.push(first),
            '[' => translate_class(rest, ignores_case, &mut self.out)?,
            // A single character becomes a class, which can hold both of its cases.
            _ => {
                self.out.push('[');
                if let Some(literal) = translate_member(first, rest, &mut self.out)? {
                    write_range(literal, literal, ignores_case, &mut self.out);
                }
                self.out.push(']');
            }
        }
        Some(())
    }
}

/// Translates the rest of `{m}`, `{m,}` or `{m,n}`.
fn translate_bounds(characters: &mut Peekable<Chars<'_>>, out: &mut String) -> Option<()> {
    let mut bounds = String::new();
    while let Some(next) = characters.next_if(|next| matches!(next, '0'..='9' | ',')) {
        bounds.push(next);
    }
    characters.next_if_eq(&'}')?;
    for bound in bounds.strip_suffix(',').unwrap_or(&bounds).split(',') {
        bound.parse::<u8>().ok()?;
    }
    write!(out, "{bounds}}}").ok()
}

/// Translates the rest of a bracket expression.
fn translate_class(
    characters: &mut Peekable<Chars<'_>>,
    ignores_case: bool,
    out: &mut String,
) -> Option<()> {
    out.push('[');
    out.extend(characters.next_if_eq(&'^'));
    let mut is_first = true;
    loop {
        let character = characters.next()?;
        if character == ']' && !is_first {
            out.push(']');
            return Some(());
        }
        if character == '-' && !is_first && characters.peek() != Some(&']') {
            return None;
        }
        is_first = false;

        if character == '[' && matches!(characters.peek(), Some(':' | '.' | '=')) {
            translate_named_class(characters, ignores_case, out)?;
        } else if let Some(start) = translate_member(character, characters, out)? {
            let mut ahead = characters.clone();
            let end = match (ahead.next(), ahead.next()) {
                (Some('-'), Some('\\' | '[')) => return None,
                (Some('-'), Some(end)) if end != ']' => characters.nth(1)?,
                _ => start,
            };
            write_range(start, end, ignores_case, out);
        }
    }
}

/// Translates the rest of a class such as `[:digit:]`.
fn translate_named_class(
    characters: &mut Peekable<Chars<'_>>,
    ignores_case: bool,
    out: &mut String,
) -> Option<()> {
    let name: String = characters.take_while(|next| *next != ']').collect();
    let name = match name.as_str() {
        ":upper:" | ":lower:" if ignores_case => ":alpha:",
        ":alnum:" | ":alpha:" | ":digit:" | ":lower:" | ":punct:" | ":space:" | ":upper:"
        | ":xdigit:" => &name,
        _ => return None,
    };
    write!(out, "[{name}]").ok()
}

/// Reads a character or an escape. Writes a class such as `\d`, or returns the literal character.
fn translate_member(
    character: char,
    characters: &mut Peekable<Chars<'_>>,
    out: &mut String,
) -> Option<Option<char>> {
    if character != '\\' {
        return Some(Some(character));
    }
    let escaped = characters.next()?;
    let class = match escaped {
        'd' | 'D' => "0-9",
        'w' | 'W' => "0-9A-Za-z_",
        's' | 'S' => SPACE,
        'n' => return Some(Some('\n')),
        'r' => return Some(Some('\r')),
        't' => return Some(Some('\t')),
        _ if escaped.is_alphanumeric() => return None,
        _ => return Some(Some(escaped)),
    };
    let negation = if escaped.is_ascii_uppercase() {
        "^"
    } else {
        ""
    };
    let _ = write!(out, "[{negation}{class}]");
    Some(None)
}

fn write_range(start: char, end: char, ignores_case: bool, out: &mut String) {
    let _ = write!(
        out,
        r"\x{{{:x}}}-\x{{{:x}}}",
        u32::from(start),
        u32::from(end)
    );
    if ignores_case {
        for letter in (start..=end.min('z')).filter(char::is_ascii_alphabetic) {
            out.extend([letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
        }
    }
}

fn is_match(arguments: &Arguments<'_>, ignores_case: bool) -> Result<bool> {
    Ok(Pattern::get(arguments[1].str(), ignores_case)?
        .first
        .is_match(arguments[0].str()))
}

fn flags<'a>(flags: Option<&'a Value<'_>>, supported: &str) -> Result<&'a str> {
    let flags = flags.map_or("", Value::str);
    match flags.chars().find(|flag| !supported.contains(*flag)) {
        Some(flag) => Err(Error::unsupported(format!(
            "the regular expression option \"{flag}\""
        ))),
        None => Ok(flags),
    }
}

/// Returns the groups of the first match.
fn first_match(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let text = arguments[0].str();
    let flags = flags(arguments.get(2), "i")?;
    let pattern = Pattern::get(arguments[1].str(), flags.contains('i'))?;
    match pattern.find(text, 0)? {
        Some(found) => pattern.groups(text, &found),
        None => Ok(Value::Null),
    }
}

/// Returns a row with the groups of the first match, or with the flag `g` one for each match.
fn all_matches(arguments: &Arguments<'_>) -> Result<RowSet> {
    let text = arguments[0].str();
    let flags = flags(arguments.get(2), "gi")?;
    let pattern = Pattern::get(arguments[1].str(), flags.contains('i'))?;

    let mut matches = Vec::new();
    let mut bytes = 0;
    let mut offset = 0;
    while let Some(found) = pattern.find_next(text, &mut offset)? {
        let groups = pattern.groups(text, &found)?;
        bytes += groups.size();
        Value::check_size(bytes)?;
        matches.push(groups);
        if !flags.contains('g') {
            break;
        }
    }
    Ok(Box::new(matches.into_iter().map(|groups| vec![groups])))
}

fn replace(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let text = arguments[0].str();
    let flags = flags(arguments.get(3), "gi")?;
    let pattern = Pattern::get(arguments[1].str(), flags.contains('i'))?;

    let mut out = String::new();
    let mut copied = 0;
    let mut offset = 0;
    while let Some(found) = pattern.find_next(text, &mut offset)? {
        out.push_str(&text[copied..found.start]);
        pattern.expand(arguments[2].str(), text, &found, &mut out)?;
        copied = found.end;
        if !flags.contains('g') {
            break;
        }
    }
    out.push_str(&text[copied..]);
    Ok(Value::text(out))
}

/// Splits a string at the matches. Empty matches do not count at its ends or right after a match.
fn split(arguments: &Arguments<'_>) -> Result<Vec<Value<'static>>> {
    let text = arguments[0].str();
    let pattern = Pattern::get(arguments[1].str(), false)?;
    let mut parts = Vec::new();
    let mut part_start = 0;
    let mut offset = 0;
    while let Some(found) = pattern.find_next(text, &mut offset)? {
        if found.start == text.len() {
            break;
        }
        if found.end > part_start {
            Value::check_size(parts.len() * size_of::<Value<'_>>())?;
            parts.push(Value::text(text[part_start..found.start].to_owned()));
            part_start = found.end;
        }
    }
    parts.push(Value::text(text[part_start..].to_owned()));
    Ok(parts)
}
