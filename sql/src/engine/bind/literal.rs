//! Literals, parameters, the names of types, and the names that result columns get.

use sqlparser::ast::{self, DataType, ExactNumberInfo, TimezoneInfo};

use super::catalog::{cast_result, parameter};
use super::subquery::{SubqueryId, SubqueryNames};
use super::{Binder, builtin_name, name_of, syntax_error, unsupported};
use crate::engine::error::{Error, Result, code};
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
            ..
        }) => Some(digits.clone()),
        ast::Expr::UnaryOp {
            op: ast::UnaryOperator::Minus,
            expr,
        } => {
            let digits = signed_number(expr)?;
            Some(
                digits
                    .strip_prefix('-')
                    .map_or_else(|| format!("-{digits}"), str::to_owned),
            )
        }
        _ => None,
    }
}

pub(crate) fn text(text: impl Into<String>) -> Expr {
    Expr::constant(Value::text(text.into()), Type::Text)
}

impl Binder<'_> {
    pub(super) fn literal(&mut self, value: &ast::Value) -> Result<Expr> {
        match value {
            ast::Value::Number(digits, false) => number(digits),
            ast::Value::Boolean(flag) => Ok(Expr::bool(*flag)),
            ast::Value::Null => Ok(Expr::null(Type::Unknown)),
            ast::Value::SingleQuotedString(string)
            | ast::Value::EscapedStringLiteral(string)
            | ast::Value::UnicodeStringLiteral(string)
            | ast::Value::DollarQuotedString(ast::DollarQuotedString { value: string, .. }) => {
                Ok(Expr::constant(Value::text(string.clone()), Type::Unknown))
            }
            ast::Value::Placeholder(name) => {
                let number: usize = name
                    .strip_prefix('$')
                    .and_then(|number| number.parse().ok())
                    .ok_or_else(|| syntax_error(name))?;
                if !(1..=PARAMETERS_MAX).contains(&number) {
                    return Err(Error::new(
                        code::UNDEFINED_PARAMETER,
                        format!("there is no parameter {name}"),
                    ));
                }
                self.parameters
                    .resize(self.parameters.len().max(number), Type::Unknown);
                self.use_type(self.parameters[number - 1])?;
                Ok(parameter(number - 1, self.parameters[number - 1]))
            }
            other => Err(unsupported(other)),
        }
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
        let mut literal = self.expr(value)?;
        let (Op::Constant(Value::Text(string)), Type::Unknown) = (&mut literal.op, literal.ty)
        else {
            return Err(syntax_error(value));
        };
        if let Some(unit) = leading_field {
            let unit = unit.to_string();
            if !["YEAR", "MONTH", "DAY", "HOUR", "MINUTE", "SECOND"].contains(&unit.as_str())
                || string.parse::<i32>().is_err()
            {
                return Err(unsupported(interval)
                    .with_hint("Write the unit within the quotes, as in INTERVAL '2 weeks'."));
            }
            *string = format!("{string} {unit}").into();
        }
        self.cast(literal, Type::Interval)
    }

    pub(super) fn explicit_cast(&mut self, expr: Expr, target: &DataType) -> Result<Expr> {
        let (ty, modifier, _) = data_type(target)?;
        let ty = cast_result(expr.ty, ty);
        let converted = self.cast(expr, ty)?;
        Ok(if modifier == Modifier::None {
            converted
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
        Some(ty) => Ok((ty, modifier, name)),
        None => Err(Error::unsupported(format!("the type {name}"))),
    }
}

/// Returns the name of a result column without an alias.
pub(crate) fn column_name(expr: &ast::Expr, subqueries: &SubqueryNames) -> String {
    suggest_name(expr, subqueries).map_or_else(|| "?column?".to_owned(), |(name, _)| name)
}

/// Returns a name, and true if it outlasts a cast around the expression.
fn suggest_name(expr: &ast::Expr, subqueries: &SubqueryNames) -> Option<(String, bool)> {
    use ast::Expr as E;

    let suggest_name = |inner: &E| suggest_name(inner, subqueries);
    let strong = |name: &str| Some((name.to_owned(), true));
    let or_weak = |inner: Option<&E>, name: String| match inner.and_then(suggest_name) {
        Some((inner, true)) => Some((inner, true)),
        _ => Some((name, false)),
    };
    match expr {
        E::Identifier(name) => strong(&name_of(name).ok()?),
        E::CompoundIdentifier(path) => strong(&name_of(path.last()?).ok()?),
        E::CompoundFieldAccess { root, access_chain } => {
            let mut names = access_chain.iter().filter_map(|access| {
                if let ast::AccessExpr::Dot(name) = access {
                    Some(name)
                } else {
                    None
                }
            });
            suggest_name(names.next_back().unwrap_or(root))
        }
        E::Function(function) => strong(&builtin_name(&function.name).ok()?),
        E::Nested(inner) | E::Collate { expr: inner, .. } => suggest_name(inner),
        E::Cast {
            expr,
            data_type: target,
            ..
        } => or_weak(Some(expr), data_type(target).ok()?.2),
        E::TypedString(literal) => or_weak(None, data_type(&literal.data_type).ok()?.2),
        E::Interval(_) => or_weak(None, "interval".to_owned()),
        E::Case { else_result, .. } => or_weak(else_result.as_deref(), "case".to_owned()),
        E::Subquery(query) => strong(subqueries.get(&SubqueryId::of(query))?),
        E::Exists { negated: false, .. } => strong("exists"),
        E::Array(_) => strong("array"),
        E::AtTimeZone { .. } => strong("timezone"),
        E::Extract { .. } => strong("extract"),
        E::Ceil { .. } => strong("ceil"),
        E::Floor { .. } => strong("floor"),
        E::Position { .. } => strong("position"),
        E::Substring { shorthand, .. } => strong(if *shorthand { "substr" } else { "substring" }),
        E::Trim { trim_where, .. } => strong(trim_function(trim_where.as_ref())),
        _ => None,
    }
}

pub(crate) fn trim_function(side: Option<&ast::TrimWhereField>) -> &'static str {
    match side {
        Some(ast::TrimWhereField::Leading) => "ltrim",
        Some(ast::TrimWhereField::Trailing) => "rtrim",
        Some(ast::TrimWhereField::Both) | None => "btrim",
    }
}
