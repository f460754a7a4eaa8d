//! The naming conventions of a log: how a stream name yields a category, and which metadata keys
//! hold the correlation id and the causation id of an event.
//!
//! The server, the script engine and all clients take these rules from here. A log stores its
//! conventions in [`crate::names::CONVENTIONS`].
//!
//! `apply` builds indexes with these rules and validates documents with these constructors. So what
//! they accept and return must not change without a new cluster version.
//!
//! ```
//! use annals_system_streams::conventions::CategoryRule;
//!
//! assert_eq!(CategoryRule::DEFAULT.category_of("order-1-a"), Some("order"));
//! let by_path = CategoryRule::new("/", "last").expect("a valid rule");
//! assert_eq!(by_path.category_of("INV/2021/11/01"), Some("INV/2021/11"));
//! ```

use std::fmt;

use crate::metadata_keys::{CAUSATION_ID, CAUSED_BY, CORRELATION_ID, ReservedKey};

/// The type of the events that the server and its tools write to [`crate::names::CONVENTIONS`].
pub const EVENT_TYPE: &str = "$conventions-updated";

/// The maximum length of the correlation key and of the causation key in the naming conventions, in bytes.
/// The records of events repeat the correlation key.
/// Limit (appends): INVALID_ARGUMENT.
pub const KEY_BYTES_MAX: usize = 64;

/// The naming conventions of a log. The default applies to a log in which none were set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conventions {
    category: CategoryRule,
    correlation_key: String,
    causation_key: String,
}

/// The rule by which a stream name yields a category.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CategoryRule {
    /// An ASCII punctuation character.
    separator: u8,
    end: CategoryEnd,
}

/// The occurrence of the separator at which a category ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CategoryEnd {
    /// The category of `a-b-c` is `a`.
    First,
    /// The category of `a-b-c` is `a-b`.
    Last,
}

/// The reason why values are not valid conventions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidConventions {
    /// The separator is not one ASCII punctuation character.
    Separator,
    /// The end of a category is neither `first` nor `last`.
    End,
    /// A key is empty, too long, or has a character that is not allowed.
    Key,
    /// A key has another meaning already.
    KeyInUse,
}

impl Conventions {
    /// Validates the keys.
    ///
    /// # Errors
    /// [`InvalidConventions::Key`] or [`InvalidConventions::KeyInUse`].
    pub fn new(
        category: CategoryRule,
        correlation_key: &str,
        causation_key: &str,
    ) -> Result<Conventions, InvalidConventions> {
        check_key(correlation_key)?;
        check_key(causation_key)?;
        let is_ambiguous = correlation_key == causation_key
            || correlation_key == CAUSATION_ID
            || causation_key == CORRELATION_ID;
        if is_ambiguous {
            return Err(InvalidConventions::KeyInUse);
        }
        Ok(Conventions {
            category,
            correlation_key: correlation_key.to_owned(),
            causation_key: causation_key.to_owned(),
        })
    }

    /// Returns the rule for categories.
    pub fn category(&self) -> CategoryRule {
        self.category
    }

    /// Returns the key that applications use for correlation ids.
    pub fn correlation_key(&self) -> &str {
        &self.correlation_key
    }

    /// Returns the key that applications use for causation ids.
    pub fn causation_key(&self) -> &str {
        &self.causation_key
    }

    /// Returns the correlation key, unless it is [`CORRELATION_ID`]. An id under this key takes
    /// precedence, but [`CORRELATION_ID`] still counts for an event that has none.
    pub fn custom_correlation_key(&self) -> Option<&str> {
        Some(self.correlation_key()).filter(|key| *key != CORRELATION_ID)
    }

    /// Returns the causation key, unless it is [`CAUSATION_ID`].
    pub fn custom_causation_key(&self) -> Option<&str> {
        Some(self.causation_key()).filter(|key| *key != CAUSATION_ID)
    }

    /// Returns the keys that can hold the correlation id of an event. The first that does counts.
    pub fn correlation_keys(&self) -> impl Iterator<Item = &str> {
        let custom = self.custom_correlation_key();
        custom.into_iter().chain([CORRELATION_ID])
    }

    /// Returns the keys that can name the cause of an event. The first that does counts.
    pub fn causation_keys(&self) -> impl Iterator<Item = &str> {
        let custom = self.custom_causation_key();
        custom.into_iter().chain([CAUSATION_ID, CAUSED_BY])
    }
}

impl Default for Conventions {
    fn default() -> Conventions {
        Conventions {
            category: CategoryRule::DEFAULT,
            correlation_key: CORRELATION_ID.to_owned(),
            causation_key: CAUSATION_ID.to_owned(),
        }
    }
}

impl CategoryRule {
    /// A category ends at the first `-`.
    pub const DEFAULT: CategoryRule = CategoryRule {
        separator: b'-',
        end: CategoryEnd::First,
    };

    /// Parses a rule. `end` is `first` or `last`.
    ///
    /// # Errors
    /// [`InvalidConventions::Separator`] or [`InvalidConventions::End`].
    pub fn new(separator: &str, end: &str) -> Result<CategoryRule, InvalidConventions> {
        let separator = match separator.as_bytes() {
            [byte] if byte.is_ascii_punctuation() => *byte,
            _ => return Err(InvalidConventions::Separator),
        };
        let end = match end {
            "first" => CategoryEnd::First,
            "last" => CategoryEnd::Last,
            _ => return Err(InvalidConventions::End),
        };
        Ok(CategoryRule { separator, end })
    }

    /// Returns the character that follows a category in a stream name.
    pub fn separator(self) -> char {
        char::from(self.separator)
    }

    /// Returns the occurrence of the separator at which a category ends.
    pub fn end(self) -> CategoryEnd {
        self.end
    }

    /// Returns the category of a stream. A system stream has none, and neither has a name without the
    /// separator, or with nothing before it.
    #[inline]
    pub fn category_of(self, stream: &str) -> Option<&str> {
        if stream.starts_with('$') {
            return None;
        }
        let is_separator = |byte| byte == self.separator;
        let length = match self.end {
            CategoryEnd::First => stream.bytes().position(is_separator)?,
            CategoryEnd::Last => stream.bytes().rposition(is_separator)?,
        };
        Some(&stream[..length]).filter(|category| !category.is_empty())
    }

    /// Returns the category that all streams with a prefix have, if there is one.
    pub fn category_of_prefix(self, prefix: &str) -> Option<&str> {
        match self.end {
            CategoryEnd::First => self.category_of(prefix),
            // The rest of a name may have the separator again.
            CategoryEnd::Last => None,
        }
    }

    /// Returns the prefix of all streams of a category. With [`CategoryEnd::Last`], the streams of
    /// longer categories have it too.
    pub fn prefix_of(self, category: &str) -> String {
        format!("{category}{}", self.separator())
    }

    /// True if a stream can have this category.
    pub fn is_category(self, name: &str) -> bool {
        self.category_of(&self.prefix_of(name)) == Some(name)
    }
}

impl Default for CategoryRule {
    fn default() -> CategoryRule {
        CategoryRule::DEFAULT
    }
}

impl CategoryEnd {
    /// Returns `first` or `last`.
    pub fn as_str(self) -> &'static str {
        match self {
            CategoryEnd::First => "first",
            CategoryEnd::Last => "last",
        }
    }
}

/// Metadata is searched for the bytes of a key before it is parsed. So a key has only characters that
/// JSON encoders do not escape.
fn check_key(key: &str) -> Result<(), InvalidConventions> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"$_-.:".contains(&byte);
    if key.is_empty() || key.len() > KEY_BYTES_MAX || !key.bytes().all(is_allowed) {
        return Err(InvalidConventions::Key);
    }
    let is_default = key == CORRELATION_ID || key == CAUSATION_ID;
    if !is_default && ReservedKey::of(key).is_some() {
        return Err(InvalidConventions::KeyInUse);
    }
    Ok(())
}

impl fmt::Display for CategoryRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.end.as_str();
        let separator = self.separator();
        write!(
            f,
            "the part of a stream name before the {end} \"{separator}\""
        )
    }
}

impl fmt::Display for InvalidConventions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InvalidConventions::Separator => {
                f.write_str("the category separator must be one ASCII punctuation character")
            }
            InvalidConventions::End => {
                f.write_str("a category must end at the \"first\" or at the \"last\" separator")
            }
            InvalidConventions::Key => write!(
                f,
                "a metadata key must have 1 to {KEY_BYTES_MAX} characters: ASCII letters, digits and $_-.:"
            ),
            InvalidConventions::KeyInUse => f.write_str(
                "the correlation key and the causation key must differ from each other, and from the \
                 keys to which the server gives another meaning",
            ),
        }
    }
}

impl std::error::Error for InvalidConventions {}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(separator: &str, end: &str) -> CategoryRule {
        CategoryRule::new(separator, end).expect("a valid rule")
    }

    #[test]
    fn a_category_ends_at_the_first_or_the_last_separator() {
        for (rule, stream, category) in [
            (CategoryRule::DEFAULT, "order-1-2", Some("order")),
            (CategoryRule::DEFAULT, "order", None),
            (CategoryRule::DEFAULT, "-order-1", None),
            (CategoryRule::DEFAULT, "$ce-order", None),
            (CategoryRule::DEFAULT, "$$order-1", None),
            (rule(":", "first"), "account:ACC-001", Some("account")),
            (rule(":", "first"), "order-1", None),
            (rule("/", "first"), "INV/2021/11/01", Some("INV")),
            (rule("/", "last"), "INV/2021/11/01", Some("INV/2021/11")),
            (rule("/", "last"), "größe/", Some("größe")),
            (rule("/", "last"), "/a/1", Some("/a")),
            (rule("/", "last"), "/a", None),
        ] {
            assert_eq!(rule.category_of(stream), category, "{stream}: {rule}");
        }
    }

    #[test]
    fn only_the_first_separator_lets_a_prefix_determine_the_category() {
        assert_eq!(rule("/", "first").category_of_prefix("a/b"), Some("a"));
        assert_eq!(rule("/", "first").category_of_prefix("a"), None);
        assert_eq!(rule("/", "last").category_of_prefix("a/b"), None);

        assert!(!rule("/", "first").is_category("a/b"));
        assert!(rule("/", "first").is_category("a-b"));
        assert!(rule("/", "last").is_category("a/b"));
    }

    #[test]
    fn invalid_values_are_rejected() {
        for separator in ["", "::", "a", " ", "\n", "§"] {
            let parsed = CategoryRule::new(separator, "first");
            assert_eq!(parsed, Err(InvalidConventions::Separator), "{separator}");
        }
        assert_eq!(CategoryRule::new(":", "all"), Err(InvalidConventions::End));

        let too_long = "k".repeat(KEY_BYTES_MAX + 1);
        for (correlation, causation, error) in [
            ("", "b", InvalidConventions::Key),
            ("a", too_long.as_str(), InvalidConventions::Key),
            ("a/b", "b", InvalidConventions::Key),
            ("a", "a", InvalidConventions::KeyInUse),
            ("$tags", "b", InvalidConventions::KeyInUse),
            ("a", CORRELATION_ID, InvalidConventions::KeyInUse),
        ] {
            let conventions = Conventions::new(CategoryRule::DEFAULT, correlation, causation);
            assert_eq!(conventions, Err(error), "{correlation} {causation}");
        }
    }
}
