//! Distinguished names (RFC 4514), in a form in which they can be compared.
//!
//! The case of ASCII letters, spaces around separators, the way in which a character is escaped, and
//! the order within a multi-valued RDN are ignored. Everything else must be equal. A directory may
//! ignore more, but then the two names cannot both exist. If we ignored more than the directory,
//! someone could create a group that is taken for a mapped one.

/// An attribute type and its value, both in lower case.
type Component = (Vec<u8>, Vec<u8>);

/// A distinguished name that is not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dn(Vec<Vec<Component>>);

/// The maximum length of a name, in bytes.
const DN_BYTES_MAX: usize = 4096;

impl Dn {
    /// Returns `None` if the string is not a distinguished name.
    pub fn parse(text: &[u8]) -> Option<Dn> {
        if text.len() > DN_BYTES_MAX {
            return None;
        }
        let mut rdns = Vec::new();
        let mut rdn = Vec::new();
        let mut rest = text;
        loop {
            let equals = rest.iter().position(|byte| *byte == b'=')?;
            let attribute = rest[..equals].trim_ascii();
            if !is_attribute_type(attribute) {
                return None;
            }
            let (value, after_value) = parse_value(&rest[equals + 1..])?;
            rdn.push((attribute.to_ascii_lowercase(), value));

            if after_value.first() != Some(&b'+') {
                rdn.sort();
                rdns.push(std::mem::take(&mut rdn));
            }
            match after_value.split_first() {
                Some((_separator, next)) => rest = next,
                None => return Some(Dn(rdns)),
            }
        }
    }
}

/// Returns true for a name such as `cn`, or an object identifier.
pub(crate) fn is_attribute_type(name: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-.".contains(byte);
    name.first().is_some_and(u8::is_ascii_alphanumeric) && name.iter().all(is_allowed)
}

/// Returns the byte that two hexadecimal digits at the start of `text` stand for.
pub(super) fn hex_pair(text: &[u8]) -> Option<u8> {
    let [high, low] = text.first_chunk::<2>()?;
    let high = char::from(*high).to_digit(16)?;
    let low = char::from(*low).to_digit(16)?;
    u8::try_from(high * 16 + low).ok()
}

/// Returns the unescaped value in lower case, and the rest of the text from the next separator on.
fn parse_value(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut value = Vec::new();
    // The length without the unescaped spaces at the end.
    let mut significant = 0;
    let mut rest = text;
    while let Some((&byte, after)) = rest.split_first() {
        match byte {
            b',' | b'+' => break,
            b' ' => {
                if !value.is_empty() {
                    value.push(byte);
                }
                rest = after;
                continue;
            }
            b'\\' => {
                let (escaped, length) = match hex_pair(after) {
                    Some(escaped) => (escaped, 2),
                    None => (*after.first()?, 1),
                };
                value.push(escaped);
                rest = &after[length..];
            }
            _ => {
                value.push(byte);
                rest = after;
            }
        }
        significant = value.len();
    }
    value.truncate(significant);
    value.make_ascii_lowercase();
    Some((value, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dn(text: &str) -> Dn {
        Dn::parse(text.as_bytes()).expect(text)
    }

    #[test]
    fn spellings_of_one_name_are_equal() {
        for (one, other) in [
            ("cn=ops,dc=example", "CN = Ops , DC=Example"),
            (r"cn=a\,b,dc=x", r"cn=a\2Cb,dc=x"),
            ("cn=a+ou=b,dc=x", "ou=b+cn=a,dc=x"),
            ("cn=é", r"cn=\c3\a9"),
        ] {
            assert_eq!(dn(one), dn(other));
        }
    }

    #[test]
    fn a_name_cannot_imitate_another() {
        for other in [
            r"cn=kim\,ou=a,dc=x",
            "cn=kim+ou=a,dc=x",
            r"cn=kim\ ,ou=a,dc=x",
            "cn=\u{212a}im,ou=a,dc=x",
            "cn=kim,ou=a,dc=x,dc=y",
        ] {
            assert_ne!(dn("cn=kim,ou=a,dc=x"), dn(other));
        }
    }

    #[test]
    fn other_strings_are_not_names() {
        for text in ["", "ops", "=a", "cn=a,", "cn=a,b", "cn=a\\", "c n=a"] {
            assert_eq!(Dn::parse(text.as_bytes()), None, "{text}");
        }
    }
}
