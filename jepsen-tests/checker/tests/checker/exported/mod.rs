//! Exports, read as other checkers would read them.

// Each file of tests uses a part of it.

pub(crate) mod cycles;

use std::collections::BTreeMap;

use annals_checker::edn;
use annals_checker::history::Record;

/// A value of EDN, as much of it as is written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Edn {
    Nil,
    Number(i64),
    Keyword(String),
    Text(String),
    Vector(Vec<Edn>),
    Map(BTreeMap<Edn, Edn>),
}

impl Edn {
    /// The value of a line, all of it.
    pub(crate) fn line(text: &str) -> BTreeMap<String, Edn> {
        let mut rest = text;
        let value = Edn::parse(&mut rest).unwrap_or_else(|| panic!("no EDN: {text}"));
        assert_eq!(rest, "", "something follows in {text}");
        let Edn::Map(map) = value else {
            panic!("no map: {text}")
        };
        let keyword = |key| match key {
            Edn::Keyword(name) => name,
            other => panic!("{other:?} is no keyword in {text}"),
        };
        map.into_iter()
            .map(|(key, value)| (keyword(key), value))
            .collect()
    }

    fn parse(rest: &mut &str) -> Option<Edn> {
        *rest = rest.trim_start_matches([' ', ',']);
        let first = rest.chars().next()?;
        match first {
            '[' => Edn::items(rest, ']').map(Edn::Vector),
            '{' => {
                let items = Edn::items(rest, '}')?;
                assert_eq!(items.len() % 2, 0, "a map has pairs");
                let pairs = items
                    .chunks(2)
                    .map(|pair| (pair[0].clone(), pair[1].clone()));
                Some(Edn::Map(pairs.collect()))
            }
            '"' => {
                let mut text = String::new();
                let mut chars = rest[1..].char_indices();
                while let Some((at, c)) = chars.next() {
                    match c {
                        '"' => {
                            *rest = &rest[1 + at + 1..];
                            return Some(Edn::Text(text));
                        }
                        '\\' => text.push(chars.next()?.1),
                        c => text.push(c),
                    }
                }
                None
            }
            _ => {
                let end = rest.find([' ', ',', ']', '}']).unwrap_or(rest.len());
                let (word, after) = rest.split_at(end);
                *rest = after;
                match word.strip_prefix(':') {
                    Some(name) if !name.is_empty() => Some(Edn::Keyword(name.to_owned())),
                    _ if word == "nil" => Some(Edn::Nil),
                    _ => word.parse().ok().map(Edn::Number),
                }
            }
        }
    }

    fn items(rest: &mut &str, end: char) -> Option<Vec<Edn>> {
        *rest = &rest[1..];
        let mut items = Vec::new();
        loop {
            *rest = rest.trim_start_matches([' ', ',']);
            if let Some(after) = rest.strip_prefix(end) {
                *rest = after;
                return Some(items);
            }
            items.push(Edn::parse(rest)?);
        }
    }
}

/// Writes a history as one of these checkers reads it.
pub(crate) type Dialect = fn(&[Record], &mut dyn std::io::Write) -> std::io::Result<()>;

pub(crate) const LIST_APPEND: Dialect = |records, out| edn::list_append(records, out).map(drop);
pub(crate) const KAFKA: Dialect = edn::kafka;
pub(crate) const SET_FULL: Dialect = |records, out| edn::set_full(records, out).map(drop);

pub(crate) fn lines(dialect: Dialect, records: &[Record]) -> Vec<String> {
    let mut out = Vec::new();
    dialect(records, &mut out).expect("memory can be written");
    String::from_utf8(out)
        .expect("it is text")
        .lines()
        .map(str::to_owned)
        .collect()
}

/// The steps of all transactions, each with its line's type.
pub(crate) fn steps(dialect: Dialect, records: &[Record]) -> Vec<(String, Vec<Edn>)> {
    let mut steps = Vec::new();
    for line in lines(dialect, records) {
        let op = Edn::line(&line);
        let (Edn::Keyword(kind), Edn::Vector(all)) = (&op["type"], &op["value"]) else {
            continue;
        };
        for step in all {
            if let Edn::Vector(step) = step {
                steps.push((kind.clone(), step.clone()));
            }
        }
    }
    steps
}
