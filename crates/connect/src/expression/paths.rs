//! The parts of its input that an expression can read.
//!
//! An event may contain a value that jq cannot represent. An expression must fail if it could see that value,
//! and should work if it only reads other fields. The analysis is conservative: it may name a larger part than
//! the expression reads, never a smaller one. It works on the syntax tree, so `.data`, `.["data"]` and `{data}`
//! are the same to it.

use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{BinaryOp, Pattern, Term};
use jaq_core::ops::Math;
use jaq_core::path::Part;

/// The keys that lead from the root of the input to a value. The empty path is the whole input.
pub(super) type FieldPath = Vec<String>;

/// Returns the paths of the values that an expression can read, each including everything below it.
pub(super) fn read_by(expression: &str) -> Option<Vec<FieldPath>> {
    let term = jaq_core::load::parse(expression, |parser| parser.term())?;
    let mut reads = PathReads::default();
    reads.consume(&term, &[]);
    Some(reads.paths)
}

/// Returns a string with which every result of an expression starts. It may be empty.
pub(super) fn constant_prefix(expression: &str) -> String {
    let term = jaq_core::load::parse(expression, |parser| parser.term());
    let mut leftmost = term.as_ref();
    while let Some(Term::BinOp(left, BinaryOp::Math(Math::Add), _)) = leftmost {
        leftmost = Some(left);
    }

    let mut prefix = String::new();
    if let Some(Term::Str(None, parts)) = leftmost {
        for part in parts {
            match part {
                StrPart::Str(plain) => prefix.push_str(plain),
                StrPart::Char(escaped) => prefix.push(*escaped),
                StrPart::Term(_) => break,
            }
        }
    }
    prefix
}

#[derive(Default)]
struct PathReads {
    paths: Vec<FieldPath>,
}

impl PathReads {
    /// Records what a term reads, given the path of its input, when its whole result is used.
    fn consume(&mut self, term: &Term<&str>, input: &[String]) {
        let selected = self.visit(term, input);
        self.paths.extend(selected);
    }

    /// If a term only selects a value, returns the path of that value, and leaves it to the caller to record
    /// how much of it is used. Otherwise records everything that the result depends on.
    fn visit(&mut self, term: &Term<&str>, input: &[String]) -> Option<FieldPath> {
        match term {
            // These select a value.
            Term::Id => return Some(input.to_vec()),
            Term::Path(base, path) => {
                return self.visit_path(base, path.0.iter().map(|(part, _)| part), input);
            }
            Term::BinOp(left, BinaryOp::Pipe(None), right) => {
                let selected = self.visit(left, input)?;
                let result = self.visit(right, &selected);

                // Selecting a field can fail, so even a result that ignores the field depends on the way to it.
                let is_field = selected.len() > input.len();
                let is_reached = self.paths.iter().any(|path| path.starts_with(&selected));
                if result.is_none() && is_field && !is_reached {
                    self.paths.push(selected);
                }
                return result;
            }
            Term::Call("select", conditions) => {
                self.consume_all(conditions, input);
                return Some(input.to_vec());
            }

            // These use their input only through their operands.
            Term::Num(_)
            | Term::Var(_)
            | Term::Arr(None)
            | Term::Call("null" | "true" | "false" | "empty", _) => {}
            Term::Call("error", message) if !message.is_empty() => self.consume_all(message, input),
            // The handler of a `try` gets the error as its input.
            Term::Arr(Some(inner)) | Term::Neg(inner) | Term::TryCatch(inner, _) => {
                self.consume(inner, input)
            }
            Term::BinOp(
                left,
                BinaryOp::Pipe(Some(Pattern::Var(_)))
                | BinaryOp::Comma
                | BinaryOp::Alt
                | BinaryOp::Or
                | BinaryOp::And
                | BinaryOp::Math(_)
                | BinaryOp::Cmp(_),
                right,
            ) => {
                self.consume(left, input);
                self.consume(right, input);
            }
            Term::Str(_, parts) => {
                for part in parts {
                    if let StrPart::Term(inner) = part {
                        self.consume(inner, input);
                    }
                }
            }
            Term::IfThenElse(branches, otherwise) => {
                for (condition, result) in branches {
                    self.consume(condition, input);
                    self.consume(result, input);
                }
                self.consume(otherwise.as_deref().unwrap_or(&Term::Id), input);
            }
            Term::Obj(members) => {
                for (key, value) in members {
                    self.consume(key, input);
                    match (key, value) {
                        (_, Some(value)) => self.consume(value, input),
                        (Term::Var(_), None) => {}
                        // `{a}` is short for `{a: .a}`.
                        (_, None) => self
                            .paths
                            .push(input.iter().cloned().chain(literal(key)).collect()),
                    }
                }
            }

            // Functions, assignments and loops can look at all of their input.
            _ => self.paths.push(input.to_vec()),
        }
        None
    }

    /// Visits a term such as `.a.b[0].c`. The path is known up to the first index that is not a fixed string.
    fn visit_path<'a>(
        &mut self,
        base: &Term<&str>,
        parts: impl Iterator<Item = &'a Part<Term<&'a str>>>,
        input: &[String],
    ) -> Option<FieldPath> {
        let mut selected = self.visit(base, input);
        for part in parts {
            if let (Part::Index(index), Some(path)) = (part, &mut selected)
                && let Some(key) = literal(index)
            {
                path.push(key);
                continue;
            }
            self.paths.extend(selected.take());
            match part {
                Part::Index(index) => self.consume(index, input),
                Part::Range(from, to) => self.consume_all(from.iter().chain(to), input),
            }
        }
        selected
    }

    fn consume_all<'a>(
        &mut self,
        terms: impl IntoIterator<Item = &'a Term<&'a str>>,
        input: &[String],
    ) {
        for term in terms {
            self.consume(term, input);
        }
    }
}

/// Returns the value of a term that is a fixed string.
fn literal(term: &Term<&str>) -> Option<String> {
    let Term::Str(None, parts) = term else {
        return None;
    };
    let mut text = String::new();
    for part in parts {
        match part {
            StrPart::Str(plain) => text.push_str(plain),
            StrPart::Char(escaped) => text.push(*escaped),
            StrPart::Term(_) => return None,
        }
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_do_not_depend_on_spelling_and_err_on_the_large_side() {
        for (expression, expected) in [
            (r#".data.a"#, ".data.a"),
            (r#".["d\u0061ta"] | ."a"? | length"#, ".data.a"),
            (r#".data | {a, b: .c[0].d}"#, ".data.a .data.c"),
            (
                r#"select(.type == ".data") | "x\(.stream)""#,
                ".type .stream",
            ),
            (r#"(.data.a.b? | true) // false"#, ".data.a.b"),
            (r#"(.data | select(.a)) | 1"#, ".data.a"),
            (r#"select(.type == "a") | 1"#, ".type"),
            (r#".data[.type].a"#, ".data .type"),
            (r#".data.a as $a | {$a, id}"#, ".data.a .id"),
            (r#"if .data.a then null end"#, ".data.a ."),
            (r#"getpath(["data"])"#, "."),
            (r#".type = 1 | .data"#, "."),
            (r#".."#, "."),
        ] {
            let paths = read_by(expression).expect("it parses");
            let found: Vec<_> = paths
                .iter()
                .map(|path| format!(".{}", path.join(".")))
                .collect();
            assert_eq!(found.join(" "), expected, "{expression}");
        }
    }
}
