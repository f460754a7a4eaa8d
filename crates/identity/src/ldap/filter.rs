//! Search filters (RFC 4515) with placeholders, such as `(uid={login})`.
//!
//! A filter is parsed before its placeholders are replaced, and is sent in the binary form of RFC 4511,
//! in which each value has a length. So no character of a login name is special, and nothing has to be
//! escaped: `a*` matches only the value `a*`.

use super::ber::{self, encode, encode_string};
use super::dn::hex_pair;
pub(crate) use super::dn::is_attribute_type;

pub(crate) const LOGIN: &str = "{login}";
pub(crate) const DN: &str = "{dn}";
pub(crate) const SUBJECT: &str = "{subject}";

/// The maximum depth of nested filters.
const DEPTH_MAX: usize = 16;

// The tags of RFC 4511, 4.5.1.
const AND: u8 = 0xa0;
const OR: u8 = 0xa1;
const NOT: u8 = 0xa2;
const EQUAL: u8 = 0xa3;
const SUBSTRINGS: u8 = 0xa4;
const GREATER_OR_EQUAL: u8 = 0xa5;
const LESS_OR_EQUAL: u8 = 0xa6;
const PRESENT: u8 = 0x87;
const APPROXIMATE: u8 = 0xa8;
const EXTENSIBLE: u8 = 0xa9;

const SUBSTRING_INITIAL: u8 = 0x80;
const SUBSTRING_ANY: u8 = 0x81;
const SUBSTRING_FINAL: u8 = 0x82;

const MATCH_RULE: u8 = 0x81;
const MATCH_TYPE: u8 = 0x82;
const MATCH_VALUE: u8 = 0x83;
const MATCH_DN_ATTRIBUTES: u8 = 0x84;

/// A parsed filter. Each variant is an element of the encoding.
#[derive(Debug)]
pub(crate) enum Filter {
    /// A conjunction, a disjunction or a negation.
    Combination { tag: u8, filters: Vec<Filter> },
    /// A condition on one attribute.
    Item(Element),
}

/// An element of the encoding of an item.
#[derive(Debug)]
pub(crate) enum Element {
    Constructed(u8, Vec<Element>),
    Primitive(u8, Vec<Piece>),
}

/// A part of a value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Piece {
    Byte(u8),
    Placeholder(&'static str),
}

/// How the placeholders of a filter are replaced.
pub(super) enum Substitution<'a> {
    /// Each placeholder is replaced with its value.
    Values(&'a [(&'static str, &'a str)]),
    /// Each item that has a placeholder is replaced with `(attribute=value)`.
    Items { attribute: &'a str, value: &'a str },
}

/// Returns the encoding of `(objectClass=*)`.
pub(super) fn any_entry() -> Vec<u8> {
    encode(PRESENT, &[b"objectClass"])
}

impl Filter {
    /// Parses a filter that must contain one of these placeholders, and no other.
    ///
    /// # Errors
    /// The string says what is wrong.
    pub(crate) fn parse(text: &str, placeholders: &[&'static str]) -> Result<Filter, String> {
        let (filter, rest) = parse_filter(text, placeholders, 1)?;
        if !rest.is_empty() {
            return Err("expected one filter; combine several with (&...)".to_owned());
        }
        if !filter.has_placeholder() {
            return Err(format!("must contain {}", placeholders.join(" or ")));
        }
        Ok(filter)
    }

    pub(super) fn encode(&self, substitution: &Substitution<'_>) -> Vec<u8> {
        match (self, substitution) {
            (Filter::Combination { tag, filters }, _) => {
                let parts = filters.iter().map(|filter| filter.encode(substitution));
                encode(*tag, &[&parts.collect::<Vec<_>>().concat()])
            }
            (Filter::Item(item), Substitution::Values(values)) => item.encode(values),
            (Filter::Item(item), Substitution::Items { .. }) if !item.has_placeholder() => {
                item.encode(&[])
            }
            (Filter::Item(_), Substitution::Items { attribute, value }) => {
                let attribute = encode_string(attribute.as_bytes());
                encode(EQUAL, &[&attribute, &encode_string(value.as_bytes())])
            }
        }
    }

    fn has_placeholder(&self) -> bool {
        match self {
            Filter::Combination { filters, .. } => filters.iter().any(Filter::has_placeholder),
            Filter::Item(item) => item.has_placeholder(),
        }
    }
}

impl Element {
    fn literal(tag: u8, bytes: &[u8]) -> Element {
        Element::Primitive(tag, bytes.iter().copied().map(Piece::Byte).collect())
    }

    fn encode(&self, values: &[(&'static str, &str)]) -> Vec<u8> {
        let mut content = Vec::new();
        match self {
            Element::Constructed(tag, elements) => {
                for element in elements {
                    content.extend(element.encode(values));
                }
                encode(*tag, &[&content])
            }
            Element::Primitive(tag, pieces) => {
                for piece in pieces {
                    match piece {
                        Piece::Byte(byte) => content.push(*byte),
                        Piece::Placeholder(name) => {
                            let found = values.iter().find(|(known, _)| known == name);
                            let (_, value) = found.expect("each placeholder has a value");
                            content.extend_from_slice(value.as_bytes());
                        }
                    }
                }
                encode(*tag, &[&content])
            }
        }
    }

    fn has_placeholder(&self) -> bool {
        match self {
            Element::Constructed(_, elements) => elements.iter().any(Element::has_placeholder),
            Element::Primitive(_, pieces) => pieces
                .iter()
                .any(|piece| matches!(piece, Piece::Placeholder(_))),
        }
    }
}

/// Parses the filter at the start of `text`. Returns it and the text that follows.
fn parse_filter<'a>(
    text: &'a str,
    placeholders: &[&'static str],
    depth: usize,
) -> Result<(Filter, &'a str), String> {
    if depth > DEPTH_MAX {
        return Err(format!("must not be nested more than {DEPTH_MAX} deep"));
    }
    let inner = text
        .strip_prefix('(')
        .ok_or("expected a filter in parentheses")?;
    let tag = match inner.chars().next() {
        Some('&') => AND,
        Some('|') => OR,
        Some('!') => NOT,
        _ => {
            let (item, rest) = inner.split_once(')').ok_or("a ) is missing")?;
            return Ok((Filter::Item(parse_item(item, placeholders)?), rest));
        }
    };

    let mut filters = Vec::new();
    let mut rest = &inner[1..];
    while filters.is_empty() || rest.starts_with('(') {
        let (filter, after) = parse_filter(rest, placeholders, depth + 1)?;
        filters.push(filter);
        rest = after;
    }
    let rest = rest.strip_prefix(')').ok_or("a ) is missing")?;
    if tag == NOT && (filters.len() > 1 || filters[0].has_placeholder()) {
        return Err("(!...) takes one filter, without a placeholder".to_owned());
    }
    Ok((Filter::Combination { tag, filters }, rest))
}

/// Parses the text between the parentheses of an item.
fn parse_item(item: &str, placeholders: &[&'static str]) -> Result<Element, String> {
    let (left, value) = item.split_once('=').ok_or("expected (attribute=value)")?;
    if let Some(description) = left.strip_suffix(':') {
        return parse_extensible(description, parse_value(value, placeholders)?);
    }
    let (attribute, tag) = match left.as_bytes() {
        [attribute @ .., b'>'] => (attribute, GREATER_OR_EQUAL),
        [attribute @ .., b'<'] => (attribute, LESS_OR_EQUAL),
        [attribute @ .., b'~'] => (attribute, APPROXIMATE),
        attribute => (attribute, EQUAL),
    };
    check_attribute(attribute)?;

    if tag == EQUAL && value == "*" {
        return Ok(Element::literal(PRESENT, attribute));
    }
    let attribute = Element::literal(ber::OCTET_STRING, attribute);
    if tag == EQUAL && value.contains('*') {
        let substrings = parse_substrings(value, placeholders)?;
        return Ok(Element::Constructed(
            SUBSTRINGS,
            vec![attribute, substrings],
        ));
    }
    let value = Element::Primitive(ber::OCTET_STRING, parse_value(value, placeholders)?);
    Ok(Element::Constructed(tag, vec![attribute, value]))
}

/// Parses a value such as `a*b*`.
fn parse_substrings(value: &str, placeholders: &[&'static str]) -> Result<Element, String> {
    let last = value.matches('*').count();
    let mut substrings = Vec::new();
    for (index, part) in value.split('*').enumerate() {
        let tag = match index {
            0 => SUBSTRING_INITIAL,
            _ if index == last => SUBSTRING_FINAL,
            _ => SUBSTRING_ANY,
        };
        if !part.is_empty() {
            substrings.push(Element::Primitive(tag, parse_value(part, placeholders)?));
        } else if tag == SUBSTRING_ANY {
            return Err("a value must not contain **".to_owned());
        }
    }
    Ok(Element::Constructed(ber::SEQUENCE, substrings))
}

/// Parses `attribute[:dn][:rule]`, with which Active Directory tests flags and nested groups.
fn parse_extensible(description: &str, value: Vec<Piece>) -> Result<Element, String> {
    let parts: Vec<&str> = description.split(':').collect();
    let (attribute, includes_dn, rule) = match parts[..] {
        [attribute] => (attribute, false, None),
        [attribute, "dn"] => (attribute, true, None),
        [attribute, rule] => (attribute, false, Some(rule)),
        [attribute, "dn", rule] => (attribute, true, Some(rule)),
        _ => return Err("expected (attribute:rule:=value)".to_owned()),
    };

    let mut fields = Vec::new();
    if let Some(rule) = rule {
        check_attribute(rule.as_bytes())?;
        fields.push(Element::literal(MATCH_RULE, rule.as_bytes()));
    }
    if !attribute.is_empty() || rule.is_none() {
        check_attribute(attribute.as_bytes())?;
        fields.push(Element::literal(MATCH_TYPE, attribute.as_bytes()));
    }
    fields.push(Element::Primitive(MATCH_VALUE, value));
    if includes_dn {
        fields.push(Element::literal(MATCH_DN_ATTRIBUTES, &[0xff]));
    }
    Ok(Element::Constructed(EXTENSIBLE, fields))
}

/// Checks an attribute type, which may have options such as `;lang-en`.
fn check_attribute(description: &[u8]) -> Result<(), String> {
    if description
        .split(|byte| *byte == b';')
        .all(is_attribute_type)
    {
        Ok(())
    } else {
        let description = String::from_utf8_lossy(description);
        Err(format!("`{description}` is not the name of an attribute"))
    }
}

fn parse_value(value: &str, placeholders: &[&'static str]) -> Result<Vec<Piece>, String> {
    let mut pieces = Vec::new();
    let mut rest = value.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        let (piece, length) = match byte {
            b'\\' => {
                let escaped = hex_pair(after).ok_or("expected two hexadecimal digits after \\")?;
                (Piece::Byte(escaped), 3)
            }
            b'{' => {
                let known = placeholders
                    .iter()
                    .find(|name| rest.starts_with(name.as_bytes()));
                let Some(&name) = known else {
                    let names = placeholders.join(" or ");
                    return Err(format!("expected {names}; write a literal {{ as \\7b"));
                };
                (Piece::Placeholder(name), name.len())
            }
            b'(' | b'*' | 0 => return Err(format!("write this character as \\{byte:02x}")),
            _ => (Piece::Byte(byte), 1),
        };
        pieces.push(piece);
        rest = &rest[length..];
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(text: &str, login: &str) -> Vec<u8> {
        let filter = Filter::parse(text, &[LOGIN]).expect(text);
        filter.encode(&Substitution::Values(&[(LOGIN, login)]))
    }

    #[test]
    fn a_login_name_is_only_a_value() {
        for login in ["*", "a*", "ann)(uid=*", "a\0b", r"\2a", LOGIN] {
            let value = encode_string(login.as_bytes());
            let expected = encode(EQUAL, &[&encode_string(b"uid"), &value]);
            assert_eq!(encoded("(uid={login})", login), expected, "{login}");
        }
    }

    #[test]
    fn items_have_the_encoding_of_the_protocol() {
        let cases: [(&str, &[u8]); 4] = [
            (r"(a>={login}\2a)", b"\xa5\x07\x04\x01a\x04\x02x*"),
            (
                "(a={login}*b*c)",
                b"\xa4\x0e\x04\x01a\x30\x09\x80\x01x\x81\x01b\x82\x01c",
            ),
            ("(a:1.2:={login})", b"\xa9\x0b\x81\x031.2\x82\x01a\x83\x01x"),
            (
                "(&(!(b=*))(a={login}))",
                b"\xa0\x0d\xa2\x03\x87\x01b\xa3\x06\x04\x01a\x04\x01x",
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(encoded(text, "x"), expected, "{text}");
        }
    }

    #[test]
    fn a_search_by_subject_keeps_the_other_conditions() {
        let filter = Filter::parse("(&(active=1)(mail={login}@x))", &[LOGIN]).expect("valid");
        let substitution = Substitution::Items {
            attribute: "uid",
            value: "ann",
        };
        let expected = encoded("(&(active=1)(uid={login}))", "ann");
        assert_eq!(filter.encode(&substitution), expected);
    }

    #[test]
    fn invalid_filters_are_rejected() {
        let too_deep = format!("{}(a={LOGIN}){}", "(&".repeat(16), ")".repeat(16));
        for text in [
            "uid={login}",
            "(uid={login}",
            "(uid={login})(a=b)",
            "(uid=ann)",
            "(&(uid={login})(a={dn}))",
            "({login}=a)",
            "(!(uid={login}))",
            "(&)",
            "(uid={login}**)",
            r"(uid={login}\2)",
            too_deep.as_str(),
        ] {
            assert!(Filter::parse(text, &[LOGIN]).is_err(), "{text}");
        }
    }
}
