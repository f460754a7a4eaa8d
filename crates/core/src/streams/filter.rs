//! Filters for readers of the log.
//!
//! The protocol's filters are prefixes or a regular expression in .NET's
//! dialect, applied to the stream's name or the event's type (docs/reference/protocol.md#filters).
//! [`dotnet`] parses an expression. The [`linear`] engine runs it if it can, and otherwise the [`backtracking`] one.
//!
//! Neither takes more than [`FILTER_STEPS_MAX`](crate::limits::FILTER_STEPS_MAX) steps for a name. Both report their
//! steps, so that a reader can bound the work of a page too.

mod alphabet;
mod backtracking;
mod dotnet;
mod linear;
mod tree;
mod units;

use std::sync::Arc;

use self::backtracking::{Exhausted, Program};
use self::linear::Linear;
use crate::limits::{FILTER_PREFIX_BYTES_MAX, FILTER_PREFIXES_MAX, FILTER_REGEX_BYTES_MAX};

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

#[derive(Clone, Debug)]
enum Matcher {
    Prefixes(Arc<[String]>),
    Linear(Arc<Linear>),
    Backtracking(Arc<Program>),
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
        let tree = dotnet::parse(expression).map_err(|why| Invalid::Regex(why.to_string()))?;
        let matcher = match Linear::compile(&tree) {
            Some(linear) => Matcher::Linear(linear.into()),
            None => Matcher::Backtracking(Program::compile(tree).into()),
        };
        Ok(Filter { subject, matcher })
    }

    /// Returns true if even the longest name takes so few steps that the filter may run on an async thread.
    pub fn is_cheap(&self) -> bool {
        match &self.matcher {
            Matcher::Prefixes(_) => true,
            Matcher::Linear(linear) => linear.is_deterministic(),
            Matcher::Backtracking(_) => false,
        }
    }

    /// Returns true if an event of this stream with this type passes. Adds the steps that this may have taken to
    /// `steps`, also if it fails. A step is a few nanoseconds.
    ///
    /// # Errors
    /// [`TooCostly`]: the expression needs too many steps. Ends the read.
    pub fn passes(
        &self,
        stream: &str,
        event_type: &str,
        steps: &mut usize,
    ) -> Result<bool, TooCostly> {
        let text = match self.subject {
            Subject::Stream => stream,
            Subject::EventType => event_type,
        };
        match &self.matcher {
            Matcher::Prefixes(prefixes) => {
                *steps += prefixes.len();
                Ok(has_prefix(text, prefixes))
            }
            Matcher::Linear(linear) => Ok(linear.matches(text, steps)),
            Matcher::Backtracking(program) => {
                program.matches(text, steps).map_err(|Exhausted| TooCostly {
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

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::limits::{EVENT_TYPE_BYTES_MAX, FILTER_STEPS_MAX};

    fn passes(expression: &str, text: &str) -> bool {
        Filter::regex(Subject::EventType, expression)
            .expect("compiles")
            .passes("", text, &mut 0)
            .expect("cheap")
    }

    #[test]
    fn the_default_of_the_python_client_excludes_system_events() {
        let default = r"^(?!(\$.+$|PersistentConfig\d+$|Result$))";
        let filter = Filter::regex(Subject::EventType, default).expect("compiles");
        assert!(filter.is_cheap());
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
            assert!(filter.is_cheap(), "{expression}");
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
    fn any_expression_stays_within_the_step_limit() {
        let look_aheads = format!(".{{0,9}}(?:{}a){{64}}(?=b)", "(?=.*$)".repeat(140));
        let longest = "a".repeat(EVENT_TYPE_BYTES_MAX);
        for expression in [
            // Backtracking.
            r"^(?=((a+)+)+b)\1",
            r"(?!x)(a|a)*c",
            // Reading the same units again, without backtracking.
            &look_aheads,
            "^(?:(?=(?:(?=(?:(?=a)a){70})a){70})a){70}b",
            "^(?:(?=(?:(?=a*)a)*)a)*",
            r"^(a{500})(?:(?=\1)){9999}",
            // Loops that consume nothing, and one that would unroll into a large automaton.
            "(?:(?:(?:){2000000000}){2000000000}){2000000000}",
            "(?:.?){5000}b",
        ] {
            let filter = Filter::regex(Subject::EventType, expression).expect(expression);
            let mut steps = 0;
            let result = filter.passes("", &longest, &mut steps);
            assert!(result.is_err(), "{expression}: {result:?}");
            assert!(steps < FILTER_STEPS_MAX + 100_000, "{expression}: {steps}");
            assert!(!filter.is_cheap(), "{expression}");
        }
    }

    #[test]
    fn common_expressions_decide_on_the_longest_name() {
        let longest = "a".repeat(EVENT_TYPE_BYTES_MAX);
        let many_types: Vec<_> = (0..80).map(|number| format!("Order{number:03}")).collect();
        for (expression, expected) in [
            ("^(?:(?!Snapshot).)*$", true),
            ("^(?!.*Snapshot)(?!\\$).*a$", true),
            ("^(?:[a-z]|-)+(?<!x)$", true),
            ("Order(?!Placed)", false),
            (".*Order.*Placed", false),
            (r"^\w{1,200}$", false),
            (r"^(?:\w{1,40}-?)+!$", false),
            (r".*\w{1,40}-x", false),
            (&many_types.join("|"), false),
        ] {
            assert_eq!(passes(expression, &longest), expected, "{expression}");
        }
    }

    #[test]
    fn a_large_automaton_reports_its_steps_and_is_not_cheap() {
        let filter = Filter::regex(Subject::EventType, "a[ab]{900}c").expect("compiles");
        let mut steps = 0;
        assert_eq!(filter.passes("", &"a".repeat(1_000), &mut steps), Ok(false));
        assert!(steps > 900_000, "{steps}");
        assert!(!filter.is_cheap());
        assert!(passes("a[ab]{900}c", &format!("é{}c", "a".repeat(901))));
    }

    #[test]
    fn an_expression_with_more_distinct_units_than_symbols_still_matches() {
        let ideographs: String = ('一'..).take(300).collect();
        assert!(passes(&ideographs, &ideographs));
        assert!(!passes(&ideographs, &ideographs.replace('丁', "一")));

        let word: String = ideographs.chars().take(70).collect();
        assert!(passes(&format!(r"\b{word}\b"), &format!("-{word}")));
        assert!(!passes(&format!(r"\b{word}\b"), &format!("a{word}")));
    }

    /// Returns expressions that both engines can run.
    fn any_linear_expression() -> impl Strategy<Value = String> {
        let atoms = [
            "a", "b", ".", "[^a]", "Ⅳ", "😀", "^", r"\z", r"\b", r"\B", "(?m:$)", "(?m:^)", "(?:)",
        ];
        let quantifiers = ["*", "+", "?", "*?", "{2}", "{0,2}", "{2,}?", "{0}"];
        let atom = select(atoms.to_vec()).prop_map(str::to_owned);
        atom.prop_recursive(3, 12, 3, move |part| {
            prop_oneof![
                vec(part.clone(), 2..4).prop_map(|parts| parts.concat()),
                vec(part.clone(), 2..4).prop_map(|parts| format!("({})", parts.join("|"))),
                (part, select(quantifiers.to_vec()))
                    .prop_map(|(body, quantifier)| format!("(?:{body}){quantifier}")),
            ]
        })
    }

    proptest! {
        #[test]
        fn the_engines_agree(
            body in any_linear_expression(),
            end in select(vec!["", "$"]),
            texts in vec("[ab\nⅣ😀]{0,4}", 8),
        ) {
            let tree = dotnet::parse(&format!("{body}{end}")).expect("valid");
            let linear = Linear::compile(&tree).expect("it needs no backtracking");
            let program = Program::compile(tree);
            for text in texts {
                if let Ok(found) = program.matches(&text, &mut 0) {
                    prop_assert_eq!(found, linear.matches(&text, &mut 0), "{:?}", text);
                }
            }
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
        assert_eq!(filter.passes("order-1", "", &mut 0), Ok(true));
        assert_eq!(filter.passes("Order-1", "", &mut 0), Ok(false));
        assert_eq!(filter.passes("Öl", "", &mut 0), Ok(true));
    }
}
