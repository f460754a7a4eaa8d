//! Literals, parameters, the names of types, and the names that result columns get.

use sqlparser::ast::{self, DataType, ExactNumberInfo, TimezoneInfo};

use super::catalog::{cast_result, parameter};
use super::subquery::{SubqueryId, SubqueryNames};
use super::{Binder, builtin_name, name_of, syntax_error, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::parse::keywords;
use crate::engine::plan::{Expr, Modifier, Op};
use crate::engine::types::{Numeric, Type, Value};

/// The protocol counts parameters in 16 bits.
const PARAMETERS_MAX: usize = u16::MAX as usize;

/// Returns a number in the narrowest type that holds it, starting with `integer`.
pub(crate) fn number(text: &str) -> Result<Expr> {
    Ok(match text.parse::<i64>() {
        Ok(number) if i32::try_from(number).is_ok() => {
            Expr::constant(Value::Int(number), Type::Int4)
        }
        Ok(number) => Expr::int(number),
        Err(_) => Expr::constant(Value::Numeric(Numeric::parse(text)?), Type::Numeric),
    })
}

/// Returns the digits of a number, which may have signs and brackets.
pub(crate) fn signed_number(expr: &ast::Expr) -> Option<String> {
    match expr {
        ast::Expr::Nested(inner) => signed_number(inner),
        ast::Expr::Value(ast::ValueWithSpan {
            value: ast::Value::Number(digits, false),
            span: _,
        }) => Some(digits.clone()),
        ast::Expr::UnaryOp {
            op: ast::UnaryOperator::Minus,
            expr,
        } => {
            let digits = signed_number(expr)?;
            match digits.strip_prefix('-') {
                Some(positive) => Some(positive.to_owned()),
                None => Some(format!("-{digits}")),
            }
        }
        _ => None,
    }
}

pub(crate) fn text(text: impl Into<String>) -> Expr {
    Expr::constant(Value::text(text.into()), Type::Text)
}

/// Returns the content of a string literal, or `None` for another kind of literal.
fn string_of(value: &ast::Value) -> Option<&str> {
    match value {
        ast::Value::SingleQuotedString(string)
        | ast::Value::EscapedStringLiteral(string)
        | ast::Value::UnicodeStringLiteral(string)
        | ast::Value::DollarQuotedString(ast::DollarQuotedString {
            value: string,
            tag: _,
        }) => Some(string),
        _ => None,
    }
}

/// Returns a string whose type its context decides.
fn untyped(string: impl Into<String>) -> Expr {
    Expr::constant(Value::text(string.into()), Type::Unknown)
}

/// True for `COLLATE` and for a cast to `varchar`. The binder returns their operand, but to PostgreSQL
/// they are other expressions than it.
pub(super) fn is_relabeling(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Collate {
            expr: _,
            collation: _,
        } => true,
        ast::Expr::Cast {
            kind: _,
            expr: _,
            data_type: target,
            format: _,
        } => data_type(target).is_ok_and(|(_, _, name)| name == "varchar"),
        _ => false,
    }
}

impl Binder<'_> {
    pub(super) fn literal(&mut self, value: &ast::Value) -> Result<Expr> {
        match value {
            ast::Value::Number(digits, false) => number(digits),
            ast::Value::Boolean(flag) => Ok(Expr::bool(*flag)),
            ast::Value::Null => Ok(Expr::null(Type::Unknown)),
            ast::Value::Placeholder(name) => self.parameter(name),
            other => string_of(other)
                .map(untyped)
                .ok_or_else(|| unsupported(other)),
        }
    }

    /// Binds `$1`. The statement then also has all parameters with lower numbers.
    fn parameter(&mut self, name: &str) -> Result<Expr> {
        let digits = name.strip_prefix('$').ok_or_else(|| syntax_error(name))?;
        let number: usize = digits.parse().map_err(|_| syntax_error(name))?;
        if !(1..=PARAMETERS_MAX).contains(&number) {
            return Err(Error::new(
                code::UNDEFINED_PARAMETER,
                format!("there is no parameter {name}"),
            ));
        }
        if self.parameters.len() < number {
            self.parameters.resize(number, Type::Unknown);
        }
        let index = number - 1;
        self.use_type(self.parameters[index])?;
        Ok(parameter(index, self.parameters[index]))
    }

    /// Binds `date '2026-01-31'`. The parser accepts any literal after the type.
    pub(super) fn typed_string(&mut self, literal: &ast::TypedString) -> Result<Expr> {
        let ast::TypedString {
            data_type,
            value: ast::ValueWithSpan { value, span: _ },
            uses_odbc_syntax: false,
        } = literal
        else {
            return Err(unsupported(literal));
        };
        let string = string_of(value).ok_or_else(|| syntax_error(value))?;
        self.explicit_cast(untyped(string), data_type)
    }

    /// Binds `INTERVAL '1 day'` and `INTERVAL '1' DAY`.
    pub(super) fn interval(&mut self, interval: &ast::Interval) -> Result<Expr> {
        let ast::Interval {
            value,
            leading_field,
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        } = interval
        else {
            return Err(unsupported(interval));
        };
        let ast::Expr::Value(ast::ValueWithSpan { value, span: _ }) = &**value else {
            return Err(syntax_error(value));
        };
        let string = string_of(value).ok_or_else(|| syntax_error(value))?;
        let Some(unit) = leading_field else {
            return self.cast(untyped(string), Type::Interval);
        };

        // After anything but a whole number, the unit would truncate the interval.
        if !keywords::is_interval_unit(&unit.to_string()) || string.parse::<i32>().is_err() {
            return Err(unsupported(interval)
                .with_hint("Write the unit within the quotes, as in INTERVAL '2 weeks'."));
        }
        self.cast(untyped(format!("{string} {unit}")), Type::Interval)
    }

    pub(super) fn explicit_cast(&mut self, expr: Expr, target: &DataType) -> Result<Expr> {
        let (ty, modifier, _) = data_type(target)?;
        let ty = cast_result(expr.ty, ty);
        let converted = self.cast(expr, ty)?;
        Ok(if modifier == Modifier::None {
            self.without_digits(converted)
        } else {
            Expr::new(Op::Cast(modifier), vec![converted], ty)
        })
    }
}

/// Returns a type, its modifier, and its name in PostgreSQL's catalog.
pub(crate) fn data_type(written: &DataType) -> Result<(Type, Modifier, String)> {
    let mut modifier = Modifier::None;
    let name = match written {
        DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, None)) => {
            let (element, Modifier::None, name) = data_type(element)? else {
                return Err(unsupported(written));
            };
            return Ok((element.array()?, modifier, name));
        }
        DataType::Varchar(length) | DataType::CharacterVarying(length) => {
            match length {
                None => {}
                Some(ast::CharacterLength::IntegerLength {
                    length: length @ 1..,
                    unit: None,
                }) => modifier = Modifier::Length(*length as usize),
                Some(_) => return Err(unsupported(written)),
            }
            "varchar".to_owned()
        }
        DataType::Numeric(digits) | DataType::Decimal(digits) => {
            modifier = match *digits {
                ExactNumberInfo::None => Modifier::None,
                ExactNumberInfo::Precision(precision @ 1..=1000) => Modifier::Digits {
                    precision: precision as i64,
                    scale: 0,
                },
                ExactNumberInfo::PrecisionAndScale(precision @ 1..=1000, scale @ -1000..=1000) => {
                    Modifier::Digits {
                        precision: precision as i64,
                        scale,
                    }
                }
                _ => return Err(unsupported(written)),
            };
            "numeric".to_owned()
        }
        DataType::Char(None) | DataType::Character(None) => "bpchar".to_owned(),
        DataType::Boolean => "bool".to_owned(),
        DataType::SmallInt(None) => "int2".to_owned(),
        DataType::Int(None) | DataType::Integer(None) => "int4".to_owned(),
        DataType::BigInt(None) => "int8".to_owned(),
        DataType::Real | DataType::Float(ExactNumberInfo::Precision(1..=24)) => "float4".to_owned(),
        DataType::DoublePrecision
        | DataType::Float(ExactNumberInfo::None | ExactNumberInfo::Precision(25..=53)) => {
            "float8".to_owned()
        }
        DataType::Time(None, TimezoneInfo::WithoutTimeZone) => "time".to_owned(),
        DataType::Timestamp(None, TimezoneInfo::WithoutTimeZone) => "timestamp".to_owned(),
        DataType::Timestamp(None, TimezoneInfo::WithTimeZone) => "timestamptz".to_owned(),
        DataType::Timestamp(Some(digits @ 0..=6), zone) => {
            modifier = Modifier::Fraction(*digits as u32);
            let has_zone = matches!(zone, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz);
            if has_zone { "timestamptz" } else { "timestamp" }.to_owned()
        }
        DataType::Custom(name, modifiers) if modifiers.is_empty() => builtin_name(name)?,
        other => other.to_string().to_ascii_lowercase(),
    };
    match Type::from_name(&name) {
        // An array that is named like `_bpchar` has the restrictions of `bpchar[]`.
        Some(Type::Array(element)) => Ok((element.array()?, modifier, name)),
        Some(ty) => Ok((ty, modifier, name)),
        None => Err(Error::unsupported(format!("the type {name}"))),
    }
}

/// Returns the name of a result column without an alias.
pub(crate) fn column_name(expr: &ast::Expr, subqueries: &SubqueryNames) -> String {
    match suggest_name(expr, subqueries) {
        Some(Suggestion::Strong(name) | Suggestion::Weak(name)) => name,
        None => "?column?".to_owned(),
    }
}

/// A name for a result column.
enum Suggestion {
    /// The name of a column or a function. It outlasts a cast around the expression.
    Strong(String),
    /// The name of a type, or `case`.
    Weak(String),
}

fn suggest_name(expr: &ast::Expr, subqueries: &SubqueryNames) -> Option<Suggestion> {
    use ast::Expr as E;

    let suggest_name = |inner: &E| suggest_name(inner, subqueries);
    let or_weak = |inner: Option<&E>, name: String| match inner.and_then(suggest_name) {
        Some(strong @ Suggestion::Strong(_)) => Some(strong),
        _ => Some(Suggestion::Weak(name)),
    };
    let name = match expr {
        E::Identifier(name) => name_of(name).ok()?,
        E::CompoundIdentifier(path) => name_of(path.last()?).ok()?,
        E::Function(function) => builtin_name(&function.name).ok()?,
        E::Subquery(query) => subqueries.get(&SubqueryId::of(query))?.clone(),
        E::CompoundFieldAccess { root, access_chain } => {
            return suggest_name(last_field(access_chain).unwrap_or(root));
        }
        E::Nested(inner)
        | E::Collate {
            expr: inner,
            collation: _,
        } => return suggest_name(inner),
        E::Cast {
            kind: _,
            expr,
            data_type: target,
            format: _,
        } => return or_weak(Some(expr), data_type(target).ok()?.2),
        E::TypedString(literal) => return or_weak(None, data_type(&literal.data_type).ok()?.2),
        E::Interval(_) => return or_weak(None, "interval".to_owned()),
        E::Case {
            case_token: _,
            end_token: _,
            operand: _,
            conditions: _,
            else_result,
        } => {
            return or_weak(else_result.as_deref(), "case".to_owned());
        }
        other => construct_name(other)?.to_owned(),
    };
    Some(Suggestion::Strong(name))
}

fn last_field(accesses: &[ast::AccessExpr]) -> Option<&ast::Expr> {
    accesses.iter().rev().find_map(|access| match access {
        ast::AccessExpr::Dot(name) => Some(name),
        ast::AccessExpr::Subscript(_) => None,
    })
}

/// Returns the name of a construct that has a syntax of its own.
fn construct_name(expr: &ast::Expr) -> Option<&'static str> {
    use ast::Expr as E;

    Some(match expr {
        E::Exists {
            subquery: _,
            negated: false,
        } => "exists",
        E::Array(_) => "array",
        E::AtTimeZone {
            timestamp: _,
            time_zone: _,
        } => "timezone",
        E::Extract {
            field: _,
            syntax: _,
            expr: _,
        } => "extract",
        E::Ceil { expr: _, field: _ } => "ceil",
        E::Floor { expr: _, field: _ } => "floor",
        E::Position { expr: _, r#in: _ } => "position",
        E::Substring {
            expr: _,
            substring_from: _,
            substring_for: _,
            special: _,
            shorthand,
        } => {
            if *shorthand {
                "substr"
            } else {
                "substring"
            }
        }
        E::Trim {
            trim_where,
            trim_what: _,
            expr: _,
            trim_characters: _,
        } => trim_function(trim_where.as_ref()),
        _ => return None,
    })
}

pub(crate) fn trim_function(side: Option<&ast::TrimWhereField>) -> &'static str {
    match side {
        Some(ast::TrimWhereField::Leading) => "ltrim",
        Some(ast::TrimWhereField::Trailing) => "rtrim",
        Some(ast::TrimWhereField::Both) | None => "btrim",
    }
}
