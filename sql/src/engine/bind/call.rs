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
use crate::engine::plan::{Comparison, Direction, Expr, Op};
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

/// Returns the direction of an item of `ORDER BY`. By default NULL is the greatest value.
pub(crate) fn direction(item: &ast::OrderByExpr) -> Result<Direction> {
    let ast::OrderByExpr {
        expr: _,
        options,
        with_fill: None,
    } = item
    else {
        return Err(unsupported(item));
    };
    let descending = options.asc == Some(false);
    Ok(Direction {
        descending,
        nulls_first: options.nulls_first.unwrap_or(descending),
    })
}

impl Binder<'_> {
    /// Chooses an overload, and converts the arguments to its parameters.
    fn overload(
        &mut self,
        name: &str,
        arguments: Vec<Expr>,
    ) -> Result<(&'static Function, Vec<Expr>, Type)> {
        let types = |arguments: &[Expr]| {
            arguments
                .iter()
                .map(|argument| argument.ty)
                .collect::<Vec<_>>()
        };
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
                    return Err(Error::new(
                        code::DATATYPE_MISMATCH,
                        format!("an argument of {name} needs a type cast"),
                    ));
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
            Body::Set(..) => {
                for argument in &arguments {
                    forbid(
                        argument,
                        &[Special::SetReturning],
                        "the arguments of a set-returning function",
                    )?;
                }
            }
            _ => {
                return Err(Error::new(
                    code::GROUPING_ERROR,
                    format!("{name} is not allowed here"),
                ));
            }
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
            let value = self.expr(field)?;
            values.push(self.comparable(value)?);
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
        let (function, ty) = match name.value.to_ascii_lowercase().as_str() {
            _ if name.quote_style.is_some() => return Ok(None),
            "current_timestamp" => ("now", Type::Timestamptz),
            "localtimestamp" => ("now", Type::Timestamp),
            "current_date" => ("now", Type::Date),
            "localtime" => ("now", Type::Time),
            "user" | "current_user" | "current_role" | "session_user" => ("current_user", NAME),
            "current_catalog" => ("current_database", NAME),
            "current_schema" => ("current_schema", NAME),
            _ => return Ok(None),
        };
        let call = self.call(function, Vec::new())?;
        self.cast(call, ty).map(Some)
    }

    pub(super) fn function(&mut self, call: &ast::Function) -> Result<Expr> {
        let ast::Function {
            name: path,
            uses_odbc_syntax: false,
            parameters: FunctionArguments::None,
            args,
            filter,
            null_treatment: None,
            over,
            within_group,
        } = call
        else {
            return Err(unsupported(call));
        };
        let mut name = builtin_name(path)?;
        // Only with quotes or a schema is `extract` the name of a function.
        if path.to_string().eq_ignore_ascii_case("extract") {
            return Err(syntax_error(call));
        }
        let has_suffix = filter.is_some() || over.is_some() || !within_group.is_empty();
        let list = match args {
            FunctionArguments::List(list) => list,
            FunctionArguments::Subquery(query) if name == "array" && !has_suffix => {
                return self.array_subquery(query);
            }
            FunctionArguments::None if !has_suffix => {
                return self
                    .keyword_function(&ast::Ident::new(name))?
                    .ok_or_else(|| unsupported(call));
            }
            _ => return Err(unsupported(call)),
        };
        let mut has_row = false;
        let mut arguments = match &list.args[..] {
            [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]
                if name == "count" && list.duplicate_treatment.is_none() =>
            {
                vec![Expr::bool(true)]
            }
            [FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Tuple(fields)))]
                if name == "count" =>
            {
                vec![self.row_key(fields)?]
            }
            [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))]
                if ROW_TO_JSON.contains(&name.as_str()) =>
            {
                let row = self.row_as_json(argument)?;
                has_row = row.is_some();
                vec![match row {
                    Some(row) => row,
                    None => self.expr(argument)?,
                }]
            }
            arguments => self.arguments(arguments)?,
        };
        if name == "row_to_json" {
            if !has_row {
                return Err(unsupported(call)
                    .with_hint("Its argument must be the name or alias of a table."));
            }
            name = "to_json".to_owned();
        }
        if name == "_pg_expandarray" {
            name = EXPAND_TO_RECORDS.to_owned();
        }
        let is_plain = !has_suffix && list.duplicate_treatment.is_none() && list.clauses.is_empty();
        if is_plain
            && ["coalesce", "greatest", "least", "nullif", "grouping"].contains(&name.as_str())
        {
            return self.conditional(&name, arguments);
        }
        if let ("pg_typeof", [value], true) = (name.as_str(), &arguments[..], is_plain) {
            return type_name(value.clone());
        }
        if let ("date", [value], true) = (name.as_str(), &arguments[..], is_plain) {
            return self.cast(value.clone(), Type::Date);
        }

        // The sorted value of `WITHIN GROUP` becomes the first argument.
        let order = match (&list.clauses[..], &within_group[..]) {
            ([], []) => Vec::new(),
            ([ast::FunctionArgumentClause::OrderBy(items)], []) => self.sort_keys(items)?,
            ([], [_])
                if over.is_none()
                    && arguments.iter().all(|argument| {
                        argument.columns().is_empty() && !argument.is_volatile()
                    }) =>
            {
                let order = self.sort_keys(within_group)?;
                arguments.insert(0, self.copy(&order[0].0)?);
                order
            }
            _ => return Err(unsupported(call)),
        };
        if let ("lag" | "lead", [value, _, default]) = (name.as_str(), &mut arguments[..]) {
            let (unified, _) = self.unify(&name, vec![value.clone(), default.clone()])?;
            [*value, *default] = unified.try_into().expect("two values were unified");
        }

        let (function, arguments, ty) = self.overload(&name, arguments)?;
        let filter = match filter {
            Some(filter) => self.condition(filter, "FILTER")?,
            None => Expr::bool(true),
        };
        let is_distinct = list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
        match (function.body, over) {
            (Body::Scalar(_) | Body::Set(..), _) if is_plain => self.call(&name, arguments),
            (Body::Aggregate(fold), _) if fold.is_ordered_set() != within_group.is_empty() => {
                let fold = if has_row && ty == Type::Json {
                    Fold::JsonRows
                } else {
                    fold
                };
                let aggregate = Aggregate {
                    name: function.name,
                    fold,
                    is_distinct,
                    order: Vec::new(),
                    inputs: Vec::new(),
                    result: ty,
                };
                let aggregate = self.aggregate(aggregate, filter, arguments, order)?;
                match over {
                    Some(window) => self.window_aggregate(aggregate, window),
                    None => self.check_aggregate(aggregate),
                }
            }
            (Body::Window(ranking), Some(window))
                if call.filter.is_none() && order.is_empty() && !is_distinct =>
            {
                self.window_ranking(function.name, ranking, arguments, ty, window)
            }
            _ => Err(unsupported(call)),
        }
    }

    pub(super) fn sort_keys(
        &mut self,
        items: &[ast::OrderByExpr],
    ) -> Result<Vec<(Expr, Direction)>> {
        let mut keys = Vec::new();
        for item in items {
            let key = self.expr(&item.expr)?;
            keys.push((self.comparable(key)?, direction(item)?));
        }
        Ok(keys)
    }

    /// Completes an aggregate with its inputs.
    fn aggregate(
        &mut self,
        mut aggregate: Aggregate,
        filter: Expr,
        mut inputs: Vec<Expr>,
        order: Vec<(Expr, Direction)>,
    ) -> Result<Expr> {
        if aggregate.fold == Fold::JsonArray && matches!(inputs[0].ty, Type::Array(_)) {
            return Err(Error::unsupported(format!("{} of arrays", aggregate.name)));
        }
        if aggregate.is_distinct {
            inputs = inputs
                .into_iter()
                .map(|input| self.comparable(input))
                .collect::<Result<_>>()?;
            if aggregate.fold.is_ordered_set() || !order.iter().all(|(key, _)| inputs.contains(key))
            {
                let message = "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
                return Err(Error::new(code::INVALID_COLUMN_REFERENCE, message));
            }
        }
        for (key, direction) in order {
            inputs.push(key);
            aggregate.order.push(direction);
        }
        aggregate.inputs = inputs.iter().map(|input| input.ty).collect();

        let ty = aggregate.result;
        inputs.insert(0, filter);
        Ok(Expr::new(Op::Aggregate(Arc::new(aggregate)), inputs, ty))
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
        let columns = aggregate.columns();
        let tables = self
            .scopes
            .last()
            .into_iter()
            .flat_map(|scope| &scope.tables);
        let mut local = tables
            .flat_map(|table| &table.fields)
            .flat_map(|field| field.expr.columns());
        if !columns.is_empty() && !local.any(|column| columns.contains(&column)) {
            return Err(Error::unsupported(
                "an aggregate of the columns of an outer query",
            ));
        }
        Ok(aggregate)
    }

    /// Binds the constructs that look like functions, but take arguments of any one type.
    fn conditional(&mut self, name: &str, arguments: Vec<Expr>) -> Result<Expr> {
        let bound = match (name, &arguments[..]) {
            ("grouping", [_, ..]) if arguments.len() < 32 => {
                Expr::new(Op::Grouping, arguments, Type::Int4)
            }
            ("coalesce", [_, ..]) => {
                let (arguments, ty) = self.unify("COALESCE", arguments)?;
                Expr::new(Op::Coalesce, arguments, ty)
            }
            ("greatest" | "least", [_, ..]) => {
                comparison_type(
                    Comparison::Less,
                    arguments.iter().map(|argument| argument.ty),
                )?;
                let (arguments, ty) = self.unify(name, arguments)?;
                let wanted = if name == "least" {
                    Ordering::Less
                } else {
                    Ordering::Greater
                };
                Expr::new(Op::Extreme(wanted), arguments, ty)
            }
            ("nullif", [value, other]) => {
                // The value is converted only if PostgreSQL has no `=` for the two types as they are.
                let is_equal = self.compare(value.clone(), Comparison::Equal, other.clone())?;
                let compared = &is_equal.args[0];
                let keeps_type = compared.ty.is_integer()
                    || matches!(value.ty, Type::Float4 | NAME)
                    || matches!(compared.ty, Type::Timestamp | Type::Timestamptz);
                let result = self.copy(if keeps_type && value.ty != Type::Unknown {
                    value
                } else {
                    compared
                })?;
                let ty = result.ty;
                Expr::new(Op::Case, vec![is_equal, Expr::null(ty), result], ty)
            }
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
}
