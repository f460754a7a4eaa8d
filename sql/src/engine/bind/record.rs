//! Functions in `FROM` whose columns the statement defines: `json_to_recordset(items) AS t(n int)`.

use sqlparser::ast;

use super::from::Source;
use super::scope::Scope;
use super::{Binder, literal, name_of};
use crate::engine::error::{Error, Result, code};
use crate::engine::functions::record::Column;
use crate::engine::functions::{self, Function};
use crate::engine::plan::{Expr, Modifier, Node, Op, Plan};
use crate::engine::types::system::VARCHAR;
use crate::engine::types::{Type, Value};

/// An item of a column definition list.
struct Definition {
    name: String,
    ty: Type,
    modifier: Modifier,
}

impl Definition {
    fn to_argument(&self) -> Expr {
        let length_max = match self.modifier {
            Modifier::Length(length) => Some(length),
            _ => None,
        };
        let column = Column {
            name: &self.name,
            ty: self.ty,
            length_max,
        };
        Expr::constant(column.to_argument(), Type::Array(&Type::Text))
    }
}

impl Binder<'_> {
    /// Binds a call of a function that [`functions::record::find`] has returned.
    pub(super) fn record_function(
        &mut self,
        function: &'static Function,
        arguments: Vec<Expr>,
        has_ordinality: bool,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Source> {
        if has_ordinality {
            let message = "WITH ORDINALITY cannot be used with a column definition list";
            return Err(Error::new(code::SYNTAX_ERROR, message));
        }
        let alias = alias.ok_or_else(missing_definitions)?;
        let definitions = definitions(alias)?;

        // The function returns values of the declared types.
        let mut arguments = vec![self.record_input(function, arguments)?];
        arguments.extend(definitions.iter().map(Definition::to_argument));
        let call = Expr::new(Op::Call(function), arguments, function.parameter(0));
        let columns: Vec<_> = definitions
            .iter()
            .map(|column| (column.name.clone(), column.ty))
            .collect();
        let (ids, mut fields) = self.define_all(&columns);

        // Precisions round as they do in a cast.
        for (field, definition) in fields.iter_mut().zip(&definitions) {
            if matches!(
                definition.modifier,
                Modifier::Digits { .. } | Modifier::Fraction(_)
            ) {
                field.expr = Expr::new(
                    Op::Cast(definition.modifier),
                    vec![field.expr.clone()],
                    definition.ty,
                );
            }
        }
        let node = Node::Expand {
            calls: vec![(ids, call)],
            ordinality: None,
            keeps_empty: false,
        };
        Ok(Source {
            plan: Plan::unit().then(node),
            scope: Scope::of(name_of(&alias.name)?, fields, false),
        })
    }

    /// Returns the only argument, as `json` or `jsonb`.
    fn record_input(&mut self, function: &Function, mut arguments: Vec<Expr>) -> Result<Expr> {
        let ty = function.parameter(0);
        let types: Vec<_> = arguments.iter().map(|argument| argument.ty).collect();
        if !matches!(types[..], [given] if given.widens_to(ty)) {
            return Err(functions::undefined(function.name, &types));
        }
        let input = self.cast(arguments.remove(0), ty)?;
        if function.name.ends_with("recordset") {
            return Ok(input);
        }

        // For NULL, a single record is a row of NULLs.
        let empty = self.cast(Expr::constant(Value::text("{}"), Type::Unknown), ty)?;
        Ok(Expr::new(Op::Coalesce, vec![input, empty], ty))
    }
}

fn definitions(alias: &ast::TableAlias) -> Result<Vec<Definition>> {
    if alias.columns.is_empty() || alias.at.is_some() {
        return Err(missing_definitions());
    }
    let mut definitions: Vec<Definition> = Vec::new();
    for column in &alias.columns {
        let name = name_of(&column.name)?;
        if definitions.iter().any(|earlier| earlier.name == name) {
            let message = format!("column name \"{name}\" specified more than once");
            return Err(Error::new(code::DUPLICATE_COLUMN, message));
        }
        let written = column.data_type.as_ref().ok_or_else(missing_definitions)?;
        let (ty, modifier, _) = literal::data_type(written)?;
        if ty.is_system() && ty.innermost() != VARCHAR {
            return Err(Error::unsupported(format!("a field of type {ty}")));
        }
        definitions.push(Definition { name, ty, modifier });
    }
    Ok(definitions)
}

fn missing_definitions() -> Error {
    let message = "a column definition list is required for functions returning \"record\"";
    Error::new(code::SYNTAX_ERROR, message).with_hint("Add an alias such as AS t(a int, b text).")
}
