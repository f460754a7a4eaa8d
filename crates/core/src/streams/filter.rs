//! Filters for readers of the log.
//!
//! The protocol's filters are prefixes or a regular expression in .NET's
//! dialect, applied to the stream's name or the event's type (docs/reference/protocol.md#filters).
//! Negative look-ahead is in everyday use, so expressions that the linear-time
//! engine cannot run go to one with backtracking under a step limit; the
//! shape that Python's client sends by default is recognised and needs
//! neither. [`dotnet`] translates the syntax first.

mod dotnet;
mod rereads;
mod units;

use std::sync::Arc;

use self::rereads::Rereads;
use crate::limits::{
    FILTER_COMPILED_BYTES_MAX, FILTER_PREFIX_BYTES_MAX, FILTER_PREFIXES_MAX,
    FILTER_REGEX_BYTES_MAX, FILTER_STEPS_MAX,
};

/// The field that a filter is applied to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The name of the event's stream; for a link the link's own stream.
    Stream,
    /// The event's type.
    EventType,
}

/// A compiled filter. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Filter {
    subject: Subject,
    matcher: Matcher,
}

/// Shared by `Arc`: a clone of a [`regex::Regex`] itself would start with empty caches.
#[derive(Clone, Debug)]
enum Matcher {
    Prefixes(Arc<[String]>),
    Linear(Arc<regex::Regex>),
    Backtracking(Arc<fancy_regex::Regex>),
    /// `^(?!(a|b|…)$)` and the like: everything that the inner one, anchored,
    /// does not match.
    Not(Arc<regex::Regex>),
}

/// The reason why a filter cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// The expression cannot be compiled.
    #[error("invalid regular expression in filter: {0}")]
    Regex(String),
    /// The expression is too long.
    #[error(
        "a filter's regular expression must not exceed {FILTER_REGEX_BYTES_MAX} bytes, but this one has {bytes}"
    )]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// Too many prefixes.
    #[error(
        "a filter must not have more than {FILTER_PREFIXES_MAX} prefixes, but this one has {count}"
    )]
    TooManyPrefixes {
        /// Their number.
        count: usize,
    },
    /// The prefixes are too long together.
    #[error(
        "a filter's prefixes must not exceed {FILTER_PREFIX_BYTES_MAX} bytes in total, but these have {bytes}"
    )]
    PrefixesTooLong {
        /// Their bytes.
        bytes: usize,
    },
    /// Neither an expression nor a prefix.
    #[error("a filter needs a regular expression or at least one prefix")]
    Empty,
    /// Both an expression and prefixes.
    #[error("a filter has either a regular expression or prefixes, not both")]
    Both,
}

/// The backtracking engine exceeded its step limit on an event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the filter's regular expression takes too many steps on {subject:?}; use prefixes or a simpler expression"
)]
pub struct TooCostly {
    /// The stream name or event type on which it did.
    pub subject: String,
}

impl Filter {
    /// Creates a filter from the two fields of the protocol, of which exactly one is not empty.
    ///
    /// # Errors
    /// [`Invalid::Both`], or as [`Filter::prefixes`] and [`Filter::regex`].
    pub fn new(subject: Subject, expression: &str, prefixes: Vec<String>) -> Result<Self, Invalid> {
        if expression.is_empty() {
            Self::prefixes(subject, prefixes)
        } else if prefixes.is_empty() {
            Self::regex(subject, expression)
        } else {
            Err(Invalid::Both)
        }
    }

    /// Creates a filter that matches any of these prefixes, byte for byte.
    ///
    /// # Errors
    /// [`Invalid`] without any prefix, with too many or too long ones.
    pub fn prefixes(subject: Subject, prefixes: Vec<String>) -> Result<Self, Invalid> {
        let bytes = prefixes.iter().map(String::len).sum();
        if bytes > FILTER_PREFIX_BYTES_MAX {
            return Err(Invalid::PrefixesTooLong { bytes });
        }
        match prefixes.len() {
            0 => Err(Invalid::Empty),
            count if count > FILTER_PREFIXES_MAX => Err(Invalid::TooManyPrefixes { count }),
            _ => Ok(Filter {
                subject,
                matcher: Matcher::Prefixes(prefixes.into()),
            }),
        }
    }

    /// Creates a filter from a regular expression in .NET syntax. It may match anywhere in the
    /// subject.
    ///
    /// # Errors
    /// [`Invalid`] when it is too long or cannot be compiled.
    pub fn regex(subject: Subject, expression: &str) -> Result<Self, Invalid> {
        check_length(expression)?;
        let (translated, rereads) =
            dotnet::translate(expression).map_err(|why| Invalid::Regex(why.to_string()))?;
        Self::compiled(subject, &translated, rereads)
    }

    fn compiled(subject: Subject, expression: &str, rereads: Rereads) -> Result<Self, Invalid> {
        let matcher = match compile(expression) {
            Ok(linear) => Matcher::Linear(linear.into()),
            Err(_) => match negated(expression).map(|inner| compile(&inner)) {
                Some(Ok(inner)) => Matcher::Not(inner.into()),
                Some(Err(_)) | None if rereads.is_excessive() => {
                    let why = "a loop around a look-around, or around what may be empty, would read the same \
                               characters too often";
                    return Err(Invalid::Regex(why.to_owned()));
                }
                Some(Err(_)) | None => {
                    let mut builder = fancy_regex::RegexBuilder::new(expression);
                    builder
                        .backtrack_limit(FILTER_STEPS_MAX)
                        .delegate_size_limit(FILTER_COMPILED_BYTES_MAX)
                        .delegate_dfa_size_limit(FILTER_COMPILED_BYTES_MAX);
                    let compiled = builder
                        .build()
                        .map_err(|why| Invalid::Regex(why.to_string()))?;
                    Matcher::Backtracking(compiled.into())
                }
            },
        };
        Ok(Filter { subject, matcher })
    }

    /// Returns true if an event of this stream with this type passes.
    ///
    /// # Errors
    /// [`TooCostly`]: the expression needs too many steps. Ends the read.
    pub fn passes(&self, stream: &str, event_type: &str) -> Result<bool, TooCostly> {
        let text = match self.subject {
            Subject::Stream => stream,
            Subject::EventType => event_type,
        };
        match &self.matcher {
            Matcher::Prefixes(prefixes) => Ok(has_prefix(text, prefixes)),
            // An ASCII name is its own encoding.
            Matcher::Linear(regex) if units::is_short_ascii(text) => Ok(regex.is_match(text)),
            Matcher::Not(regex) if units::is_short_ascii(text) => Ok(!regex.is_match(text)),
            matcher => matcher.matches(text),
        }
    }
}

impl Matcher {
    #[inline(never)] // Its registers and stack would burden the common cases.
    fn matches(&self, text: &str) -> Result<bool, TooCostly> {
        match self {
            Matcher::Prefixes(prefixes) => Ok(has_prefix(text, prefixes)),
            Matcher::Linear(regex) => Ok(regex.is_match(&units::encode(text))),
            Matcher::Not(regex) => Ok(!regex.is_match(&units::encode(text))),
            Matcher::Backtracking(regex) => {
                regex
                    .is_match(&*units::encode(text))
                    .map_err(|_| TooCostly {
                        subject: text.to_owned(),
                    })
            }
        }
    }
}

#[inline(always)]
fn has_prefix(text: &str, prefixes: &[String]) -> bool {
    prefixes
        .iter()
        .any(|prefix| text.starts_with(prefix.as_str()))
}

fn check_length(expression: &str) -> Result<(), Invalid> {
    if expression.len() > FILTER_REGEX_BYTES_MAX {
        return Err(Invalid::TooLong {
            bytes: expression.len(),
        });
    }
    Ok(())
}

fn compile(expression: &str) -> Result<regex::Regex, regex::Error> {
    let mut builder = regex::RegexBuilder::new(expression);
    builder
        .size_limit(FILTER_COMPILED_BYTES_MAX)
        .dfa_size_limit(FILTER_COMPILED_BYTES_MAX)
        .build()
}

/// The `inner` of `^(?!inner)`, which says "does not start with inner". Only when that one group is
/// the whole expression.
fn negated(expression: &str) -> Option<String> {
    let inner = expression.strip_prefix("^(?!")?.strip_suffix(')')?;
    let mut depth = 0usize;
    // The translation writes a literal parenthesis as its code.
    for character in inner.chars() {
        match character {
            '(' => depth += 1,
            // An unmatched `)`: the final parenthesis belongs to another group.
            ')' => depth = depth.checked_sub(1)?,
            _ => {}
        }
    }
    Some(format!("^(?:{inner})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(expression: &str, text: &str) -> bool {
        Filter::regex(Subject::EventType, expression)
            .expect("compiles")
            .passes("", text)
            .expect("cheap")
    }

    #[test]
    fn the_default_of_the_python_client_excludes_system_events() {
        let default = r"^(?!(\$.+$|PersistentConfig\d+$|Result$))";
        let filter = Filter::regex(Subject::EventType, default).expect("compiles");
        assert!(
            matches!(filter.matcher, Matcher::Not(_)),
            "it needs no backtracking"
        );
        for (event_type, expected) in [
            ("OrderPlaced", true),
            ("$metadata", false),
            ("PersistentConfig1", false),
            ("Result", false),
            ("Results", true),
            ("$", true),
        ] {
            assert_eq!(passes(default, event_type), expected, "{event_type}");
        }
    }

    #[test]
    fn the_common_default_excludes_what_begins_with_a_dollar() {
        assert!(passes(r"^[^\$].*", "a"));
        assert!(!passes(r"^[^\$].*", "$a"));
    }

    #[test]
    fn word_boundaries_and_final_anchors_need_no_backtracking() {
        for expression in [
            r"^[^\$].*",
            r"\bOrder\b.*\B",
            r"(^|-)a($|-)",
            r"^(a$|\w+\Z)",
        ] {
            let filter = Filter::regex(Subject::EventType, expression).expect("compiles");
            assert!(matches!(filter.matcher, Matcher::Linear(_)), "{expression}");
        }
    }

    #[test]
    fn look_ahead_elsewhere_backtracks() {
        assert!(passes(r"Order(?!Placed)", "OrderPaid"));
        assert!(!passes(r"Order(?!Placed)", "OrderPlaced"));
        assert!(passes(r"^(?!(a))(?!(b))", "c"));
        assert!(!passes(r"^(?!(a))(?!(b))", "b"));
    }

    #[test]
    fn an_expression_that_explodes_is_stopped() {
        let filter =
            Filter::regex(Subject::EventType, r"^(?=((a+)+)+$)\1b(?!c)").expect("compiles");
        assert!(
            filter.passes("", &"a".repeat(64)).is_err()
                || !filter.passes("", &"a".repeat(64)).expect("cheap")
        );
        let filter =
            Filter::regex(Subject::EventType, r"(?!x)(a|a)*(?<!b)c\z(?!d)").expect("compiles");
        let _ = filter.passes("", &"a".repeat(2000));
    }

    #[test]
    fn loops_that_multiply_the_work_without_backtracking_are_rejected() {
        for expression in [
            "^(?:(?=(?:(?=(?:(?=a)a){70})a){70})a){70}",
            "^(?:(?=(?:(?=a*)a)*)a)*",
            "^(?:(?:(?:(?=a)|b){9}){9}){9}",
            "^(?:(?:(?=a)|b){60,}){60,}",
        ] {
            let rejected = Filter::regex(Subject::EventType, expression);
            let is_explained =
                matches!(&rejected, Err(Invalid::Regex(why)) if why.contains("too often"));
            assert!(is_explained, "{expression}: {rejected:?}");
        }

        // These consume what they read, or need no backtracking.
        for expression in [
            "^(?:(?!Snapshot).)*$",
            "^(?!.*Snapshot)(?:(?:[a-z]+-)+/?)+(?<!x)",
            "^(?:(?:a?){9}){9}",
        ] {
            assert!(passes(expression, "order-placed"), "{expression}");
        }
    }

    #[test]
    fn an_invalid_filter_is_rejected_with_the_reason() {
        assert!(matches!(
            Filter::regex(Subject::Stream, "("),
            Err(Invalid::Regex(_))
        ));
        assert!(matches!(
            Filter::regex(Subject::Stream, &"a".repeat(2000)),
            Err(Invalid::TooLong { bytes: 2000 })
        ));
        assert!(matches!(
            Filter::prefixes(Subject::Stream, vec![]),
            Err(Invalid::Empty)
        ));
        let long = Filter::prefixes(
            Subject::Stream,
            vec!["a".repeat(40_000), "b".repeat(40_000)],
        );
        assert!(matches!(
            long,
            Err(Invalid::PrefixesTooLong { bytes: 80_000 })
        ));
    }

    #[test]
    fn prefixes_beside_an_expression_are_rejected() {
        let filter = Filter::new(Subject::Stream, "^a", vec!["b".into()]);
        assert!(matches!(filter, Err(Invalid::Both)));
    }

    #[test]
    fn prefixes_are_compared_byte_for_byte() {
        let filter =
            Filter::prefixes(Subject::Stream, vec!["order-".into(), "Ö".into()]).expect("valid");
        assert_eq!(filter.passes("order-1", ""), Ok(true));
        assert_eq!(filter.passes("Order-1", ""), Ok(false));
        assert_eq!(filter.passes("Öl", ""), Ok(true));
    }
}
