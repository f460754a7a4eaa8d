//! The binary operators, with SQL's logic of three values.

use std::cell::RefCell;
use std::cmp::Ordering;

use postgres_types::Type;
use regex::{Regex, RegexBuilder};

use super::scope::{Scalar, Scope};
use super::types::{array_of, common_type, element_of, is_integer, is_string};
use super::value::{Value, checked};
use super::{Result, unsupported};
use crate::engine::Error;

/// Whether a comparison must hold for one element of an array or for all.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quantifier {
    Any,
    All,
}

impl Quantifier {
    /// Combines Boolean values as `OR` or `AND` does. It stops at the first that decides.
    fn combine(self, values: impl IntoIterator<Item = Result<Value>>) -> Result<Value> {
        let decisive = Value::Bool(self == Quantifier::Any);
        let mut result = Value::Bool(self == Quantifier::All);
        for value in values {
            match value? {
                value if value == decisive => return Ok(value),
                Value::Null => result = Value::Null,
                _ => {}
            }
        }
        Ok(result)
    }
}

impl Scope<'_> {
    pub(super) fn binary(&self, left: Scalar, symbol: &str, right: Scalar) -> Result<Scalar> {
        if let Some(holds) = comparison(symbol) {
            let (_, sides) = self.unify(vec![left, right])?;
            return Ok(Scalar::strict(Type::BOOL, sides, move |_, sides| {
                Ok(holds(sides[0].cmp(&sides[1])).into())
            }));
        }
        match symbol {
            "AND" | "OR" => {
                let quantifier = if symbol == "OR" {
                    Quantifier::Any
                } else {
                    Quantifier::All
                };
                let sides = [
                    self.coerce(left, &Type::BOOL)?,
                    self.coerce(right, &Type::BOOL)?,
                ];
                Ok(Scalar::new(Type::BOOL, move |frame| {
                    quantifier.combine(sides.iter().map(|side| frame.value(side)))
                }))
            }
            "+" | "-" | "*" | "/" | "%" | "&" | "|" => self.arithmetic(left, symbol, right),
            "||" => self.concatenation(left, right),
            "~" | "~*" | "!~" | "!~*" | "~~" | "~~*" | "!~~" | "!~~*" => {
                let sides = vec![
                    self.coerce(left, &Type::TEXT)?,
                    self.coerce(right, &Type::TEXT)?,
                ];
                Ok(pattern_match(symbol, sides))
            }
            _ => Err(unsupported(format!("the operator {symbol}"))),
        }
    }

    /// Compiles `operand = ANY (array)` and its relatives.
    pub(super) fn quantified(
        &self,
        operand: Scalar,
        symbol: &str,
        quantifier: Quantifier,
        array: Scalar,
    ) -> Result<Scalar> {
        let holds =
            comparison(symbol).ok_or_else(|| unsupported(format!("{symbol} with ANY or ALL")))?;
        let ty = common_type(element_of(&array.ty).into_iter().chain([&operand.ty]))?;
        let operand = self.cast(operand, &ty);
        let array = self.coerce(array, &array_of(&ty)?)?;
        Ok(Scalar::new(Type::BOOL, move |frame| {
            let operand = frame.value(&operand)?;
            let array = frame.value(&array)?;
            if array.is_null() {
                return Ok(Value::Null);
            }
            let compare = |item: &Value| {
                Ok(if operand.is_null() || item.is_null() {
                    Value::Null
                } else {
                    holds(operand.cmp(item)).into()
                })
            };
            quantifier.combine(array.items().iter().map(compare))
        }))
    }

    fn arithmetic(&self, left: Scalar, symbol: &str, right: Scalar) -> Result<Scalar> {
        if ![&left.ty, &right.ty]
            .iter()
            .all(|ty| is_integer(ty) || **ty == Type::UNKNOWN)
            || left.ty == Type::UNKNOWN && right.ty == Type::UNKNOWN
        {
            return Err(unsupported(format!("{} {symbol} {}", left.ty, right.ty)));
        }
        let (ty, sides) = self.unify(vec![left, right])?;
        let is_division = matches!(symbol, "/" | "%");
        let apply: fn(i64, i64) -> Option<i64> = match symbol {
            "+" => i64::checked_add,
            "-" => i64::checked_sub,
            "*" => i64::checked_mul,
            "/" => i64::checked_div,
            "%" => i64::checked_rem,
            "&" => |left, right| Some(left & right),
            _ => |left, right| Some(left | right),
        };
        Ok(Scalar::strict(ty.clone(), sides, move |_, sides| {
            if is_division && sides[1].int() == 0 {
                return Err(Error::division_by_zero());
            }
            checked(apply(sides[0].int(), sides[1].int()), &ty)
        }))
    }

    fn concatenation(&self, left: Scalar, right: Scalar) -> Result<Scalar> {
        if element_of(&left.ty).is_some() || element_of(&right.ty).is_some() {
            let (ty, sides) = self.unify(vec![left, right])?;
            return Ok(Scalar::new(
                ty,
                move |frame| match &frame.all(&sides)?[..] {
                    [Value::Null, other] | [other, Value::Null] => Ok(other.clone()),
                    sides if sides[0].indexes().start != 1 => Err(unsupported("|| of a vector")),
                    sides => Ok(Value::array(sides.iter().flat_map(Value::items).cloned())),
                },
            ));
        }
        if !is_string(&left.ty) && !is_string(&right.ty) {
            return Err(unsupported(format!("{} || {}", left.ty, right.ty)));
        }
        let sides = vec![self.cast(left, &Type::TEXT), self.cast(right, &Type::TEXT)];
        Ok(Scalar::strict(Type::TEXT, sides, |_, sides| {
            Ok([sides[0].text(), sides[1].text()].concat().into())
        }))
    }
}

fn comparison(symbol: &str) -> Option<fn(Ordering) -> bool> {
    Some(match symbol {
        "=" => Ordering::is_eq,
        "<>" | "!=" => Ordering::is_ne,
        "<" => Ordering::is_lt,
        "<=" => Ordering::is_le,
        ">" => Ordering::is_gt,
        ">=" => Ordering::is_ge,
        _ => return None,
    })
}

/// Compiles the operators for regular expressions (`~`) and `LIKE` (`~~`).
fn pattern_match(symbol: &str, sides: Vec<Scalar>) -> Scalar {
    let is_negated = symbol.starts_with('!');
    let is_like = symbol.contains("~~");
    let ignores_case = symbol.ends_with('*');

    // The pattern is nearly always the same for all rows.
    let latest = RefCell::new(None::<(Value, Regex)>);
    Scalar::strict(Type::BOOL, sides, move |_, sides| {
        // In the collation `C`, only the letters of ASCII have a case or belong to a class such as `\w`.
        let has_classes = ignores_case || (!is_like && sides[1].text().contains('\\'));
        if has_classes && !sides.iter().all(|side| side.text().is_ascii()) {
            return Err(unsupported("this pattern with characters outside of ASCII"));
        }

        let (pattern, regex) = match latest.take() {
            Some((pattern, regex)) if pattern == sides[1] => (pattern, regex),
            _ => {
                let source = if is_like {
                    like_to_regex(sides[1].text())?
                } else {
                    portable_regex(sides[1].text())?
                };
                let regex = RegexBuilder::new(&source)
                    .case_insensitive(ignores_case)
                    .dot_matches_new_line(true)
                    .build();
                (
                    sides[1].clone(),
                    regex.map_err(|_| Error::new("2201B", "invalid regular expression"))?,
                )
            }
        };
        let is_match = regex.is_match(sides[0].text());
        latest.replace(Some((pattern, regex)));
        Ok(Value::Bool(is_match != is_negated))
    })
}

/// Rejects the syntax that means something else in PostgreSQL: escapes such as `\b`, options, and
/// operations on the sets in brackets.
fn portable_regex(pattern: &str) -> Result<String> {
    let mut is_in_brackets = false;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        let rest = characters.as_str();
        let is_portable = match character {
            '\\' => characters.next().is_some_and(|escaped| {
                "dswDSW".contains(escaped)
                    || (escaped.is_ascii_punctuation() && !"<>".contains(escaped))
            }),
            '[' => {
                !std::mem::replace(&mut is_in_brackets, true)
                    && !rest.trim_start_matches('^').starts_with(']')
            }
            ']' => {
                is_in_brackets = false;
                true
            }
            '&' | '-' | '~' if is_in_brackets => !rest.starts_with(character),
            '(' if !is_in_brackets => !rest.starts_with('?') || rest.starts_with("?:"),
            _ => true,
        };
        if !is_portable {
            return Err(unsupported(format!("the regular expression {pattern}")));
        }
    }
    Ok(pattern.to_owned())
}

fn like_to_regex(pattern: &str) -> Result<String> {
    let mut regex = String::from("^");
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '%' => regex.push_str(".*"),
            '_' => regex.push('.'),
            _ => {
                let literal = if character == '\\' {
                    characters.next()
                } else {
                    Some(character)
                };
                let literal = literal.ok_or_else(|| {
                    Error::new("22025", "LIKE pattern must not end with escape character")
                })?;
                regex.push_str(&regex::escape(&literal.to_string()));
            }
        }
    }
    Ok(regex + "$")
}
