//! Calls of scalar, set-returning and aggregate functions.

use std::cmp::Ordering;
use std::sync::Arc;

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::coerce::{comparison_type, type_name};
use super::expr::{Special, forbid};
use super::{Binder, builtin_name, literal, syntax_error, unsupported};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::aggregate::{Aggregate, Fold};
use crate::engine::functions::catalog::EXPAND_TO_RECORDS;
use crate::engine::functions::{self, Body, Function};
use crate::engine::plan::{ColumnSet, Comparison, Direction, Expr, Op};
use crate::engine::types::Type;
use crate::engine::types::system::NAME;

/// The functions whose argument can be a whole row.
const ROW_TO_JSON: [&str; 5] = [
    "row_to_json",
    "to_json",
    "to_jsonb",
    "json_agg",
    "jsonb_agg",
];

/// The constructs that look like functions, but are syntax. With quotes or a schema they do not exist.
const CONDITIONALS: [&str; 5] = ["coalesce", "greatest", "least", "nullif", "grouping"];

/// Returns the key and the direction of an item of `ORDER BY`. By default NULL is the greatest value.
pub(crate) fn direction(item: &ast::OrderByExpr) -> Result<(&ast::Expr, Direction)> {
    let ast::OrderByExpr {
        expr,
        options: ast::OrderByOptions { sort, nulls_first },
        with_fill: None,
    } = item
    else {
        return Err(unsupported(item));
    };
    let descending = match sort {
        None | Some(ast::OrderBySort::Asc) => false,
        Some(ast::OrderBySort::Desc) => true,
        Some(ast::OrderBySort::Using(_)) => return Err(unsupported(item)),
    };
    let nulls_first = nulls_first.unwrap_or(descending);
    Ok((
        expr,
        Direction {
            descending,
            nulls_first,
        },
    ))
}

/// Returns the function and the type of a keyword such as `current_date`, which has no brackets.
pub(super) fn session_value(name: &ast::Ident) -> Option<(&'static str, Type)> {
    Some(match name.value.to_ascii_lowercase().as_str() {
        _ if name.quote_style.is_some() => return None,
        "current_timestamp" => ("now", Type::Timestamptz),
        "localtimestamp" => ("now", Type::Timestamp),
        "current_date" => ("now", Type::Date),
        "localtime" => ("now", Type::Time),
        "user" | "current_user" | "current_role" | "session_user" => ("current_user", NAME),
        "current_catalog" => ("current_database", NAME),
        "current_schema" => ("current_schema", NAME),
        _ => return None,
    })
}

/// The parts of a call that PostgreSQL has.
pub(super) struct Call<'q> {
    written: &'q ast::Function,
    name: String,
    /// True if the name has neither quotes nor a schema. Only then can it be a keyword.
    is_bare: bool,
    form: Form<'q>,
    quantifier: Option<ast::DuplicateTreatment>,
    /// The `ORDER BY` after the arguments.
    order_by: &'q [ast::OrderByExpr],
    within_group: &'q [ast::OrderByExpr],
    filter: Option<&'q ast::Expr>,
    over: Option<&'q ast::WindowType>,
}

/// What follows the name in a call.
#[derive(Clone, Copy)]
enum Form<'q> {
    /// Nothing, as in `current_date`.
    Keyword,
    /// A query, as in `ARRAY(SELECT ...)`.
    Subquery(&'q ast::Query),
    Arguments(&'q [FunctionArg]),
}

impl<'q> Call<'q> {
    /// Rejects the clauses of other databases.
    pub(super) fn of(written: &'q ast::Function) -> Result<Self> {
        let ast::Function {
            name: path,
            uses_odbc_syntax: false,
            parameters: FunctionArguments::None,
            args,
            filter,
            null_treatment: None,
            over,
            within_group,
        } = written
        else {
            return Err(unsupported(written));
        };
        let (form, quantifier, clauses) = match args {
            FunctionArguments::None => (Form::Keyword, None, &[][..]),
            FunctionArguments::Subquery(query) => (Form::Subquery(query), None, &[][..]),
            FunctionArguments::List(ast::FunctionArgumentList {
                duplicate_treatment,
                args,
                clauses,
            }) => (Form::Arguments(args), *duplicate_treatment, &clauses[..]),
        };
        let order_by = sort_clause(clauses).ok_or_else(|| unsupported(written))?;
        let name = builtin_name(path)?;
        Ok(Call {
            written,
            is_bare: path.to_string().eq_ignore_ascii_case(&name),
            name,
            form,
            quantifier,
            order_by,
            within_group,
            filter: filter.as_deref(),
            over: over.as_ref(),
        })
    }

    /// Returns `x` if the call is exactly `keyword(x)`.
    pub(super) fn operand_of(&self, keyword: &str) -> Option<&'q ast::Expr> {
        match self.form {
            Form::Arguments([FunctionArg::Unnamed(FunctionArgExpr::Expr(operand))])
                if self.is_bare && self.name == keyword && self.is_plain() =>
            {
                Some(operand)
            }
            _ => None,
        }
    }

    /// True if it has none of the clauses of aggregates and window functions.
    fn is_plain(&self) -> bool {
        let is_sorted = !self.order_by.is_empty() || !self.within_group.is_empty();
        !is_sorted && self.quantifier.is_none() && self.filter.is_none() && self.over.is_none()
    }

    fn is_distinct(&self) -> bool {
        self.quantifier == Some(ast::DuplicateTreatment::Distinct)
    }
}

/// Returns the `ORDER BY` after the arguments of a call, or `None` if there is another clause.
fn sort_clause(clauses: &[ast::FunctionArgumentClause]) -> Option<&[ast::OrderByExpr]> {
    match clauses {
        [] => Some(&[]),
        [ast::FunctionArgumentClause::OrderBy(items)] => Some(items),
        _ => None,
    }
}

/// A call whose overload is chosen.
struct Resolved {
    name: &'static str,
    arguments: Vec<Expr>,
    order: Vec<(Expr, Direction)>,
    ty: Type,
}

impl Resolved {
    /// With `DISTINCT`, the rows can only be sorted by what is left of them.
    fn check_distinct_order(&self, fold: Fold) -> Result<()> {
        let is_argument = |(key, _): &(Expr, Direction)| self.arguments.contains(key);
        if fold.is_ordered_set() || !self.order.iter().all(is_argument) {
            let message =
                "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
            return Err(Error::new(code::INVALID_COLUMN_REFERENCE, message));
        }
        Ok(())
    }

    fn has_volatile_order(&self) -> bool {
        self.order.iter().any(|(key, _)| key.is_volatile())
    }

    /// Returns the call of an aggregate. Its inputs are the arguments, followed by the sort keys.
    fn into_aggregate(self, fold: Fold, is_distinct: bool, filter: Expr) -> Expr {
        let Resolved {
            name,
            arguments: mut inputs,
            order,
            ty,
        } = self;
        let (keys, order): (Vec<_>, Vec<_>) = order.into_iter().unzip();
        inputs.extend(keys);
        let aggregate = Aggregate {
            name,
            fold,
            is_distinct,
            order,
            inputs: types(&inputs),
            result: ty,
        };
        inputs.insert(0, filter);
        Expr::new(Op::Aggregate(Arc::new(aggregate)), inputs, ty)
    }
}

fn types(arguments: &[Expr]) -> Vec<Type> {
    arguments.iter().map(|argument| argument.ty).collect()
}

/// True if an expression has one value for all rows.
fn is_fixed(expr: &Expr) -> bool {
    expr.columns().is_empty() && !expr.is_volatile()
}

fn untyped_argument(function: &str) -> Error {
    let message = format!("an argument of {function} needs a type cast");
    Error::new(code::DATATYPE_MISMATCH, message)
}

fn misplaced_function(name: &str) -> Error {
    Error::new(code::GROUPING_ERROR, format!("{name} is not allowed here"))
}

fn forbid_nested_sets(arguments: &[Expr]) -> Result<()> {
    let place = "the arguments of a set-returning function";
    for argument in arguments {
        forbid(argument, &[Special::SetReturning], place)?;
    }
    Ok(())
}

/// True if PostgreSQL has an `=` for the value of `nullif` as it is. `compared` is its type in ours.
fn nullif_keeps_type(value: Type, compared: Type) -> bool {
    let has_operator = compared.is_integer()
        || matches!(value, Type::Float4 | NAME)
        || matches!(compared, Type::Timestamp | Type::Timestamptz);
    has_operator && value != Type::Unknown
}

impl Binder<'_> {
    /// Chooses an overload, and converts the arguments to its parameters.
    fn overload(
        &mut self,
        name: &str,
        arguments: Vec<Expr>,
    ) -> Result<(&'static Function, Vec<Expr>, Type)> {
        let function = functions::resolve(name, &types(&arguments))?;
        if function.reads_tables {
            self.list_tables()?;
        }
        let mut converted = Vec::new();
        for (index, argument) in arguments.into_iter().enumerate() {
            converted.push(match function.parameter(index) {
                Type::Any | Type::AnyArray
                    if argument.ty == Type::Unknown && !function.takes_untyped() =>
                {
                    return Err(untyped_argument(name));
                }
                Type::Any | Type::AnyArray => {
                    self.polymorphic_argument(function, index, argument)?
                }
                parameter => self.cast(argument, parameter)?,
            });
        }
        let ty = function.result(&types(&converted))?;
        Ok((function, converted, ty))
    }

    /// Binds a call of an operator, or of a scalar or set-returning function.
    pub(super) fn call(&mut self, name: &str, arguments: Vec<Expr>) -> Result<Expr> {
        let (function, arguments, ty) = self.overload(name, arguments)?;
        match function.body {
            Body::Scalar(_) => self.uses_log |= name == "annals_position",
            Body::Set(..) => forbid_nested_sets(&arguments)?,
            _ => return Err(misplaced_function(name)),
        }
        Ok(Expr::new(Op::Call(function), arguments, ty))
    }

    pub(super) fn arguments(&mut self, arguments: &[FunctionArg]) -> Result<Vec<Expr>> {
        let bind = |argument: &FunctionArg| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => self.expr(expr),
            other => Err(unsupported(other)),
        };
        arguments.iter().map(bind).collect()
    }

    /// Binds `(a, b)` as bytes that are equal for rows that are not distinct.
    fn row_key(&mut self, fields: &[ast::Expr]) -> Result<Expr> {
        let mut values = Vec::new();
        for field in fields {
            values.push(self.key(field)?);
        }
        let row = Expr::new(Op::Array, values, Type::AnyArray);
        Ok(Expr::new(Op::Key, vec![row], Type::Bytea))
    }

    /// Binds the name of a table as a JSON object of its columns. Returns `None` for other expressions.
    fn row_as_json(&mut self, expr: &ast::Expr) -> Result<Option<Expr>> {
        let ast::Expr::Identifier(name) = expr else {
            return Ok(None);
        };
        let Some(fields) = self.whole_row(name)? else {
            return Ok(None);
        };
        self.count_operations(2 * fields.len())?;
        let pairs = fields
            .into_iter()
            .flat_map(|field| [literal::text(field.name), field.expr]);
        self.call("row_to_json", pairs.collect()).map(Some)
    }

    /// Binds the functions that are called without brackets.
    pub(super) fn keyword_function(&mut self, name: &ast::Ident) -> Result<Option<Expr>> {
        let Some((function, ty)) = session_value(name) else {
            return Ok(None);
        };
        let call = self.call(function, Vec::new())?;
        self.cast(call, ty).map(Some)
    }

    pub(super) fn function(&mut self, written: &ast::Function) -> Result<Expr> {
        let call = Call::of(written)?;
        match call.form {
            // Only with quotes or a schema is `extract` the name of a function.
            _ if call.is_bare && call.name == "extract" => Err(syntax_error(written)),
            Form::Arguments(arguments) => self.function_of(&call, arguments),
            _ if !call.is_plain() => Err(unsupported(written)),
            Form::Subquery(query) if call.name == "array" => self.array_subquery(query),
            Form::Subquery(_) => Err(unsupported(written)),
            Form::Keyword => {
                let value = self.keyword_function(&ast::Ident::new(call.name))?;
                value.ok_or_else(|| unsupported(written))
            }
        }
    }

    /// Binds a call with a list of arguments.
    fn function_of(&mut self, call: &Call<'_>, arguments: &[FunctionArg]) -> Result<Expr> {
        use FunctionArg::Unnamed;

        // A few functions take a whole row.
        let name = call.name.as_str();
        if let [Unnamed(FunctionArgExpr::Expr(argument))] = arguments
            && ROW_TO_JSON.contains(&name)
            && let Some(row) = self.row_as_json(argument)?
        {
            return self.function_of_row(call, row);
        }
        let arguments = match (name, arguments) {
            ("row_to_json", _) => {
                return Err(unsupported(call.written)
                    .with_hint("Its argument must be the name or alias of a table."));
            }
            ("count", [Unnamed(FunctionArgExpr::Wildcard)]) if call.quantifier.is_none() => {
                vec![Expr::bool(true)]
            }
            ("count", [Unnamed(FunctionArgExpr::Expr(ast::Expr::Tuple(fields)))]) => {
                vec![self.row_key(fields)?]
            }
            _ => self.arguments(arguments)?,
        };

        // Some names are not in the registry, because their arguments can have any type.
        match (name, &arguments[..]) {
            _ if !call.is_plain() => self.registered(call, name, arguments, None),
            _ if call.is_bare && CONDITIONALS.contains(&name) => self.conditional(name, arguments),
            ("pg_typeof", [value]) => type_name(value.clone()),
            ("_pg_expandarray", _) => self.call(EXPAND_TO_RECORDS, arguments),
            ("date", [value]) => self.cast(value.clone(), Type::Date),
            _ => self.registered(call, name, arguments, None),
        }
    }

    /// Binds one of [`ROW_TO_JSON`], whose argument has become a JSON object.
    fn function_of_row(&mut self, call: &Call<'_>, row: Expr) -> Result<Expr> {
        match call.name.as_str() {
            "row_to_json" => self.registered(call, "to_json", vec![row], None),
            // PostgreSQL puts line breaks between rows, but not between other values.
            "json_agg" => self.registered(call, "json_agg", vec![row], Some(Fold::JsonRows)),
            name => self.registered(call, name, vec![row], None),
        }
    }

    /// Binds a call of a function in the registry. `own_fold` replaces the fold of an aggregate.
    fn registered(
        &mut self,
        call: &Call<'_>,
        name: &str,
        mut arguments: Vec<Expr>,
        own_fold: Option<Fold>,
    ) -> Result<Expr> {
        // Choose the overload.
        let order = self.call_order(call, &mut arguments)?;
        if let ("lag" | "lead", [value, _, default]) = (name, &mut arguments[..]) {
            self.unify_with_default(name, value, default)?;
        }
        let (function, arguments, ty) = self.overload(name, arguments)?;

        // Its kind decides which clauses the call may have.
        let has_aggregate_clause = call.filter.is_some() || !order.is_empty() || call.is_distinct();
        match (function.body, call.over) {
            (Body::Scalar(_) | Body::Set(..), _) if call.is_plain() => self.call(name, arguments),
            (Body::Aggregate(fold), _) if fold.is_ordered_set() != call.within_group.is_empty() => {
                let resolved = Resolved {
                    name: function.name,
                    arguments,
                    order,
                    ty,
                };
                self.aggregate_call(call, own_fold.unwrap_or(fold), resolved)
            }
            (Body::Window(ranking), Some(window)) if !has_aggregate_clause => {
                self.window_ranking(function.name, ranking, arguments, ty, window)
            }
            _ => Err(unsupported(call.written)),
        }
    }

    /// Converts the value and the default of `lag` or `lead` to their common type.
    fn unify_with_default(
        &mut self,
        name: &str,
        value: &mut Expr,
        default: &mut Expr,
    ) -> Result<()> {
        let (unified, _) = self.unify(name, vec![value.clone(), default.clone()])?;
        [*value, *default] = unified.try_into().expect("two values were unified");
        Ok(())
    }

    /// Binds the order of an aggregate's rows. The sorted value of `WITHIN GROUP` becomes the first argument.
    fn call_order(
        &mut self,
        call: &Call<'_>,
        arguments: &mut Vec<Expr>,
    ) -> Result<Vec<(Expr, Direction)>> {
        match (call.order_by, call.within_group) {
            (items, []) => self.sort_keys(items),
            ([], items @ [_]) if call.over.is_none() && arguments.iter().all(is_fixed) => {
                let order = self.sort_keys(items)?;
                arguments.insert(0, self.copy(&order[0].0)?);
                Ok(order)
            }
            _ => Err(unsupported(call.written)),
        }
    }

    pub(super) fn sort_keys(
        &mut self,
        items: &[ast::OrderByExpr],
    ) -> Result<Vec<(Expr, Direction)>> {
        let mut keys = Vec::new();
        for item in items {
            let (expr, direction) = direction(item)?;
            keys.push((self.key(expr)?, direction));
        }
        Ok(keys)
    }

    fn aggregate_call(
        &mut self,
        call: &Call<'_>,
        fold: Fold,
        mut resolved: Resolved,
    ) -> Result<Expr> {
        if fold == Fold::JsonArray && matches!(resolved.arguments[0].ty, Type::Array(_)) {
            return Err(Error::unsupported(format!("{} of arrays", resolved.name)));
        }
        if call.is_distinct() {
            self.check_distinct_arguments(fold, &mut resolved)?;
        }
        let filter = self.aggregate_filter(call)?;
        let aggregate = resolved.into_aggregate(fold, call.is_distinct(), filter);
        match call.over {
            Some(window) => self.window_aggregate(aggregate, window),
            None => self.check_aggregate(aggregate),
        }
    }

    /// Binds the `FILTER` clause. Without one, all rows pass.
    fn aggregate_filter(&mut self, call: &Call<'_>) -> Result<Expr> {
        match call.filter {
            Some(filter) => self.condition(filter, "FILTER"),
            None => Ok(Expr::bool(true)),
        }
    }

    fn check_distinct_arguments(&mut self, fold: Fold, call: &mut Resolved) -> Result<()> {
        for argument in &mut call.arguments {
            *argument = self.comparable(argument.clone())?;
        }
        call.check_distinct_order(fold)?;

        // The key would be evaluated apart from the argument that it stands for.
        if call.has_volatile_order() {
            return Err(Error::unsupported("random() in this place"));
        }
        Ok(())
    }

    fn check_aggregate(&self, aggregate: Expr) -> Result<Expr> {
        for input in &aggregate.args {
            forbid(
                input,
                Special::ALL,
                "the arguments of an aggregate function",
            )?;
        }
        // In PostgreSQL, an aggregate of nothing but outer columns belongs to the outer query.
        if self.uses_only_outer_columns(&aggregate) {
            return Err(Error::unsupported(
                "an aggregate of the columns of an outer query",
            ));
        }
        Ok(aggregate)
    }

    fn uses_only_outer_columns(&self, expr: &Expr) -> bool {
        let columns = expr.columns();
        !columns.is_empty() && columns.is_disjoint(&self.local_columns())
    }

    /// Returns the columns of the tables of the innermost query.
    fn local_columns(&self) -> ColumnSet {
        let tables = self
            .scopes
            .last()
            .into_iter()
            .flat_map(|scope| &scope.tables);
        let fields = tables.flat_map(|table| &table.fields);
        fields.flat_map(|field| field.expr.columns()).collect()
    }

    /// Binds the constructs that look like functions, but take arguments of any one type.
    fn conditional(&mut self, name: &str, arguments: Vec<Expr>) -> Result<Expr> {
        let bound = match (name, &arguments[..]) {
            ("grouping", [_, ..]) if arguments.len() < 32 => {
                Expr::new(Op::Grouping, arguments, Type::Int4)
            }
            ("coalesce", [_, ..]) => self.coalesce(arguments)?,
            ("greatest", [_, ..]) => self.extreme(name, Ordering::Greater, arguments)?,
            ("least", [_, ..]) => self.extreme(name, Ordering::Less, arguments)?,
            ("nullif", [value, other]) => self.nullif(value, other)?,
            _ => {
                return Err(Error::new(
                    code::SYNTAX_ERROR,
                    format!("wrong number of arguments for {name}"),
                ));
            }
        };
        forbid(&bound, &[Special::SetReturning], name)?;
        Ok(bound)
    }

    fn coalesce(&mut self, arguments: Vec<Expr>) -> Result<Expr> {
        let (arguments, ty) = self.unify("COALESCE", arguments)?;
        Ok(Expr::new(Op::Coalesce, arguments, ty))
    }

    /// Binds `greatest` or `least`, whose arguments must have an order.
    fn extreme(&mut self, name: &str, wanted: Ordering, arguments: Vec<Expr>) -> Result<Expr> {
        comparison_type(Comparison::Less, types(&arguments))?;
        let (arguments, ty) = self.unify(name, arguments)?;
        Ok(Expr::new(Op::Extreme(wanted), arguments, ty))
    }

    /// Binds `nullif` as `CASE WHEN value = other THEN NULL ELSE value END`.
    fn nullif(&mut self, value: &Expr, other: &Expr) -> Result<Expr> {
        let is_equal = self.compare(value.clone(), Comparison::Equal, other.clone())?;
        let compared = &is_equal.args[0];
        let result = if nullif_keeps_type(value.ty, compared.ty) {
            self.copy(value)?
        } else {
            self.copy(compared)?
        };
        let ty = result.ty;
        Ok(Expr::new(
            Op::Case,
            vec![is_equal, Expr::null(ty), result],
            ty,
        ))
    }
}
