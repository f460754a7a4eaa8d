//! Implicit and explicit conversions between types.

use postgres_types::Type as WireType;

use super::Binder;
use super::catalog::parameter;
use crate::engine::error::{Error, Result, code};
use crate::engine::functions;
use crate::engine::plan::{Comparison, Expr, Modifier, Op};
use crate::engine::types::system::{CHAR, CHARACTER, NAME, OID, REGTYPE, VARCHAR};
use crate::engine::types::{Type, Value, cast};

/// Returns the type to which all of these convert implicitly, or two types that have none.
fn widest(types: impl IntoIterator<Item = Type>) -> Result<Type, (Type, Type)> {
    let mut widest = Type::Unknown;
    for ty in types {
        widest = match (widest, ty) {
            _ if ty.widens_to(widest) && widest != Type::Unknown => widest,
            _ if widest.widens_to(ty) => ty,
            _ if widest.is_string() && ty.is_string() => Type::Text,
            _ if widest.is_oid() && ty.is_oid() => OID,
            _ => return Err((widest, ty)),
        };
    }
    Ok(or_text(widest))
}

/// Returns the type of a construct that combines values, such as `CASE` or `UNION`.
pub(crate) fn common_type(construct: &str, types: impl IntoIterator<Item = Type>) -> Result<Type> {
    let mut common = Type::Unknown;
    for ty in types {
        common = common_of_two(common, ty).ok_or_else(|| {
            let message = format!("{construct} types {common} and {ty} cannot be matched");
            Error::new(code::DATATYPE_MISMATCH, message)
        })?;
    }
    Ok(or_text(common))
}

/// PostgreSQL keeps the earlier type, unless only the later one can be reached by an implicit cast.
fn common_of_two(earlier: Type, later: Type) -> Option<Type> {
    match (earlier, later) {
        (Type::Unknown, _) => Some(later),
        _ if later == Type::Unknown || later == earlier => Some(earlier),
        (Type::Array(one), Type::Array(other)) => common_of_two(*one, *other)?.array().ok(),
        (CHAR, _) | (_, CHAR) => None,
        (VARCHAR | CHARACTER, NAME) => Some(NAME),
        _ if earlier.is_string() && later.is_string() => Some(earlier),
        _ if later.widens_to(earlier) => Some(earlier),
        _ if earlier.widens_to(later) => Some(later),
        _ => None,
    }
}

/// Returns the type in which values are compared.
pub(crate) fn comparison_type(
    comparison: Comparison,
    types: impl IntoIterator<Item = Type>,
) -> Result<Type> {
    let types: Vec<_> = types.into_iter().collect();
    // PostgreSQL ignores the trailing blanks of a `varchar` in that case. A parameter of that type is `text` here.
    let has = |wanted| types.iter().any(|ty| ty.innermost() == wanted);
    if has(CHARACTER) && (has(VARCHAR) || has(Type::Text)) {
        let error = Error::unsupported("a comparison of character with another string type");
        return Err(error.with_hint("Cast both values to text."));
    }
    match widest(types.iter().copied()) {
        // PostgreSQL does not round the other operand, so `0.1::real = 0.1` is false.
        Ok(Type::Float4) if mixes_real(&types) => Ok(Type::Float8),
        // A literal must not be cut to the length of a name.
        Ok(NAME | VARCHAR) => Ok(Type::Text),
        Ok(ty) if ty.is_comparable() => Ok(ty),
        Ok(ty) => Err(functions::undefined(comparison.symbol(), &[ty, ty])),
        Err((left, right)) => Err(functions::undefined(comparison.symbol(), &[left, right])),
    }
}

/// Binds `pg_typeof`.
pub(super) fn type_name(value: Expr) -> Result<Expr> {
    let wire = match value.ty {
        Type::Unknown => WireType::UNKNOWN,
        known => known.to_wire(),
    };
    let name = Expr::constant(Value::Int(wire.oid().into()), REGTYPE);
    match (&value.op, value.ty) {
        (Op::Constant(_), _) => Ok(name),
        (_, Type::Unknown) => Err(Error::unsupported(
            "pg_typeof of a parameter without a type",
        )),
        // The value stays a part of the expression, because it may aggregate rows, return a set or fail.
        _ => {
            let is_null = Expr::test(Op::IsNull, vec![value]);
            Ok(Expr::new(
                Op::Case,
                vec![is_null, name.clone(), name],
                REGTYPE,
            ))
        }
    }
}

/// True if there is a `real` and a value of another type.
fn mixes_real(types: &[Type]) -> bool {
    let is_other = |ty: &Type| !matches!(ty, Type::Float4 | Type::Unknown);
    types.contains(&Type::Float4) && types.iter().any(is_other)
}

/// Returns the type whose operators compare a type. `regclass` and its like have none of their own.
fn operator_type(ty: Type) -> Type {
    if ty.is_oid() { OID } else { ty }
}

/// True if a cast changes no value, because the target has the same representation and is no narrower.
pub(super) fn keeps_values(source: Type, target: Type) -> bool {
    match target {
        Type::Text | VARCHAR => source.is_string(),
        _ => source.is_integer() && target.is_integer() && source.widens_to(target),
    }
}

fn inconsistent_parameter(index: usize) -> Error {
    let message = format!("inconsistent types deduced for parameter ${}", index + 1);
    Error::new(code::AMBIGUOUS_PARAMETER, message)
}

fn undefined_cast(source: Type, target: Type) -> Error {
    // PostgreSQL has more casts of the catalog's types than are implemented here.
    if source.is_system() || target.is_system() {
        return Error::unsupported(format!("the cast from {source} to {target}"));
    }
    let message = format!("cannot cast type {source} to {target}");
    let error = Error::new(code::CANNOT_COERCE, message);
    match source {
        Type::Json => error.with_hint("Extract text with ->> first."),
        _ => error,
    }
}

/// Returns a cast of an expression to its own type.
fn relabeled(expr: Expr) -> Expr {
    let ty = expr.ty;
    Expr::new(Op::Cast(Modifier::None), vec![expr], ty)
}

/// Values that are all untyped become text.
fn or_text(ty: Type) -> Type {
    if ty == Type::Unknown { Type::Text } else { ty }
}

impl Binder<'_> {
    /// Converts an expression, as an explicit cast does.
    pub(super) fn cast(&mut self, mut expr: Expr, target: Type) -> Result<Expr> {
        self.use_type(target)?;
        self.infer_result_column(&expr, target)?;
        let is_widened = keeps_values(expr.ty, target);
        match &expr.op {
            _ if expr.ty == target => return Ok(expr),
            Op::Column(_) | Op::Constant(_) if is_widened => {}
            Op::Constant(Value::Null) if expr.ty == Type::Unknown => {}
            Op::Constant(text) if expr.ty == Type::Unknown => {
                let zone = self.settings.time_zone;
                expr.op = Op::Constant(self.catalog.parse(text.str(), target, zone)?);
            }
            Op::Parameter(index) if expr.ty == Type::Unknown => {
                return self.infer_parameter(*index, target);
            }
            _ if cast::exists(expr.ty, target) => {
                return Ok(Expr::new(Op::Cast(Modifier::None), vec![expr], target));
            }
            _ => return Err(undefined_cast(expr.ty, target)),
        }
        expr.ty = target;
        Ok(expr)
    }

    /// Gives a parameter the type that its place needs. All its uses must agree.
    fn infer_parameter(&mut self, index: usize, ty: Type) -> Result<Expr> {
        let inferred = &mut self.parameters[index];
        if *inferred != Type::Unknown && *inferred != ty {
            return Err(inconsistent_parameter(index));
        }
        *inferred = ty;
        Ok(parameter(index, ty))
    }

    /// Gives a parameter in a select list the type that is needed of its column. The plan keeps the
    /// untyped parameter, but never runs: each execution binds the statement again, with all types.
    pub(super) fn infer_result_column(&mut self, column: &Expr, ty: Type) -> Result<()> {
        if let (Op::Column(id), Type::Unknown) = (&column.op, column.ty)
            && let Some(index) = self.untyped_parameters.get(id).copied()
        {
            self.infer_parameter(index, ty)?;
        }
        Ok(())
    }

    /// Converts an expression implicitly, for a place that needs this type.
    pub(super) fn coerce(&mut self, expr: Expr, target: Type, place: &str) -> Result<Expr> {
        if !expr.ty.widens_to(target) {
            let message = format!(
                "argument of {place} must be type {target}, not type {}",
                expr.ty
            );
            return Err(Error::new(code::DATATYPE_MISMATCH, message));
        }
        self.cast(expr, target)
    }

    /// Gives an untyped expression the type text.
    pub(super) fn typed(&mut self, expr: Expr) -> Result<Expr> {
        if expr.ty == Type::Unknown {
            self.cast(expr, Type::Text)
        } else {
            Ok(expr)
        }
    }

    /// Checks an expression by which rows are sorted or grouped.
    pub(super) fn comparable(&mut self, expr: Expr) -> Result<Expr> {
        if !expr.ty.is_comparable() {
            let message = format!(
                "could not identify an equality or ordering operator for type {}",
                expr.ty
            );
            return Err(Error::new(code::UNDEFINED_FUNCTION, message)
                .with_hint("Extract text with ->>, or cast json to jsonb."));
        }
        self.typed(expr)
    }

    pub(super) fn cast_all(&mut self, exprs: Vec<Expr>, target: Type) -> Result<Vec<Expr>> {
        exprs
            .into_iter()
            .map(|expr| self.cast(expr, target))
            .collect()
    }

    /// Converts expressions to their common type.
    pub(super) fn unify(&mut self, construct: &str, exprs: Vec<Expr>) -> Result<(Vec<Expr>, Type)> {
        let ty = common_type(construct, exprs.iter().map(|expr| expr.ty))?;
        let mut exprs = self.cast_all(exprs, ty)?;

        // As in PostgreSQL, the values have no common digits if one of them is a NULL literal.
        if exprs.iter().any(|expr| self.digits.may_have(expr)) {
            let is_null = |expr: &&mut Expr| matches!(expr.op, Op::Constant(Value::Null));
            for null in exprs.iter_mut().filter(is_null) {
                *null = relabeled(Expr::null(ty));
            }
        }
        Ok((exprs, ty))
    }

    /// Converts a `numeric(precision, scale)` to a plain `numeric`.
    pub(super) fn without_digits(&self, expr: Expr) -> Expr {
        if self.digits.may_have(&expr) {
            relabeled(expr)
        } else {
            expr
        }
    }

    /// Converts the elements of an `IN` list of several constants to their common type with the value.
    /// It matters only for `real`: `0.1::real IN (0.1, 0.2)` is true, unlike `0.1::real IN (0.1)`.
    pub(super) fn round_list(&mut self, value: Type, elements: Vec<Expr>) -> Result<Vec<Expr>> {
        let mut types = vec![value];
        types.extend(elements.iter().map(|element| element.ty));
        if elements.len() == 1 || !mixes_real(&types) {
            return Ok(elements);
        }
        if elements.iter().any(|element| !element.columns().is_empty()) {
            return Err(Error::unsupported(
                "an IN list of columns that mixes real with other types",
            )
            .with_hint("Cast all values to one type."));
        }
        comparison_type(Comparison::Equal, types.iter().copied())?;
        self.cast_all(elements, common_type("IN", types)?)
    }

    pub(super) fn compare(
        &mut self,
        left: Expr,
        comparison: Comparison,
        right: Expr,
    ) -> Result<Expr> {
        let ty = operator_type(comparison_type(comparison, [left.ty, right.ty])?);
        Ok(Expr::test(
            Op::Compare(comparison),
            self.cast_all(vec![left, right], ty)?,
        ))
    }
}
