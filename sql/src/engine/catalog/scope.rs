//! The compiled form of a catalog query, and the names that are visible while it is compiled.
//!
//! Each [`Scope`] at compile time corresponds to one [`Frame`] at run time. What was compiled in a
//! scope must be evaluated with the frame of that scope.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use postgres_types::Type;

use super::query::SortOrder;
use super::value::Value;
use super::{Catalog, Result};
use crate::engine::{Column, Error};

pub(super) type Row = Vec<Value>;
pub(super) type Rows = Rc<Vec<Row>>;
type Evaluate<T> = Rc<dyn Fn(&Frame<'_>) -> Result<T>>;

/// An expression.
#[derive(Clone)]
pub(super) struct Scalar {
    /// `unknown` for a string literal, a NULL or a parameter, until its context gives it a type.
    pub(super) ty: Type,
    pub(super) eval: Evaluate<Value>,
    pub(super) is_constant: bool,
    /// The index of the parameter, if the expression is nothing else.
    pub(super) parameter: Option<usize>,
}

impl Scalar {
    pub(super) fn new(ty: Type, eval: impl Fn(&Frame<'_>) -> Result<Value> + 'static) -> Scalar {
        Scalar {
            ty,
            eval: Rc::new(eval),
            is_constant: false,
            parameter: None,
        }
    }

    pub(super) fn constant(ty: Type, value: impl Into<Value>) -> Scalar {
        let value = value.into();
        Scalar {
            is_constant: true,
            ..Scalar::new(ty, move |_| Ok(value.clone()))
        }
    }

    /// Applies a function that returns NULL if any of its arguments is NULL.
    pub(super) fn strict(
        ty: Type,
        arguments: Vec<Scalar>,
        function: impl Fn(&Catalog, &[Value]) -> Result<Value> + 'static,
    ) -> Scalar {
        Scalar::new(ty, move |frame| {
            let values = frame.all(&arguments)?;
            if values.iter().any(Value::is_null) {
                Ok(Value::Null)
            } else {
                function(frame.catalog, &values)
            }
        })
    }
}

/// A table or a query.
#[derive(Clone)]
pub(super) struct Relation {
    pub(super) columns: Vec<Column>,
    pub(super) rows: Evaluate<Rows>,
}

impl Relation {
    pub(super) fn new(
        columns: Vec<Column>,
        rows: impl Fn(&Frame<'_>) -> Result<Rows> + 'static,
    ) -> Relation {
        Relation {
            columns,
            rows: Rc::new(rows),
        }
    }

    /// Gives the type `text` to the columns that have none yet.
    pub(super) fn with_known_types(mut self) -> Relation {
        for column in self
            .columns
            .iter_mut()
            .filter(|column| column.ty == Type::UNKNOWN)
        {
            column.ty = Type::TEXT;
        }
        self
    }

    /// Adapts a relation to a scope that is `levels` deeper than the one in which it was compiled.
    pub(super) fn nested(self, levels: usize) -> Relation {
        let rows = self.rows;
        Relation::new(self.columns, move |frame| rows(frame.ancestor(levels)))
    }
}

/// A value in a select list that depends on more than its own row.
pub(super) enum Computed {
    /// `row_number() OVER (…)`. The first `partition_keys` of the keys define the partition.
    RowNumber {
        keys: Vec<Scalar>,
        partition_keys: usize,
        order: SortOrder,
    },
    /// A set-returning function, as an expression that returns its results in an array.
    Set(Scalar),
}

/// The current row of a query, and those of the queries around it.
#[derive(Clone, Copy)]
pub(super) struct Frame<'a> {
    pub(super) catalog: &'a Catalog,
    parent: Option<&'a Frame<'a>>,
    pub(super) row: &'a [Value],
    /// The rows over which aggregates are computed.
    pub(super) group: &'a [Row],
    /// One value for each of [`Scope::computed`].
    pub(super) computed: &'a [Value],
}

impl<'a> Frame<'a> {
    pub(super) fn root(catalog: &'a Catalog) -> Frame<'a> {
        Frame {
            catalog,
            parent: None,
            row: &[],
            group: &[],
            computed: &[],
        }
    }

    pub(super) fn child(&'a self) -> Frame<'a> {
        Frame {
            parent: Some(self),
            ..Frame::root(self.catalog)
        }
    }

    pub(super) fn with_row(self, row: &'a [Value]) -> Frame<'a> {
        Frame { row, ..self }
    }

    pub(super) fn with_group(self, group: &'a [Row], computed: &'a [Value]) -> Frame<'a> {
        Frame {
            group,
            computed,
            ..self
        }
    }

    fn ancestor(&self, levels: usize) -> &Frame<'a> {
        (0..levels).fold(self, |frame, _| {
            frame.parent.expect("frames are nested as scopes are")
        })
    }

    pub(super) fn value(&self, scalar: &Scalar) -> Result<Value> {
        (scalar.eval)(self)
    }

    pub(super) fn all(&self, scalars: &[Scalar]) -> Result<Row> {
        scalars.iter().map(|scalar| self.value(scalar)).collect()
    }

    pub(super) fn satisfies(&self, conditions: &[Scalar]) -> Result<bool> {
        for condition in conditions {
            if !self.value(condition)?.is_true() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// A column of the tables in `FROM`.
pub(super) struct Field {
    pub(super) table: String,
    pub(super) column: Column,
    /// True for the right column of `USING`, which only a qualified name refers to.
    pub(super) is_merged: bool,
}

/// One level of a query.
pub(super) struct Scope<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) parent: Option<&'a Scope<'a>>,
    pub(super) fields: Vec<Field>,
    pub(super) common_tables: Vec<(String, Relation)>,
    /// The indexes of the fields that expressions have referred to, also from subqueries.
    pub(super) used: RefCell<BTreeSet<usize>>,
    pub(super) has_aggregates: Cell<bool>,
    pub(super) computed: RefCell<Vec<Computed>>,
}

impl<'a> Scope<'a> {
    pub(super) fn root(catalog: &'a Catalog) -> Scope<'a> {
        Scope {
            catalog,
            parent: None,
            fields: Vec::new(),
            common_tables: Vec::new(),
            used: RefCell::default(),
            has_aggregates: Cell::new(false),
            computed: RefCell::default(),
        }
    }

    pub(super) fn child(&'a self) -> Scope<'a> {
        Scope {
            parent: Some(self),
            ..Scope::root(self.catalog)
        }
    }

    /// Returns this scope and those around it, from the inside out.
    pub(super) fn levels(&self) -> impl Iterator<Item = &Scope<'a>> {
        std::iter::successors(Some(self), |scope| scope.parent)
    }

    /// Compiles something, and returns the fields that it refers to instead of recording them.
    pub(super) fn tracking<T>(
        &self,
        compile: impl FnOnce() -> Result<T>,
    ) -> Result<(T, BTreeSet<usize>)> {
        let earlier = self.used.take();
        let compiled = compile()?;
        Ok((compiled, self.used.replace(earlier)))
    }

    /// Resolves a column by the parts of its name. A schema before the table is ignored.
    pub(super) fn column(&self, parts: &[String]) -> Result<Scalar> {
        let matches = |field: &Field| match parts {
            [name] => field.column.name == *name && !field.is_merged,
            [.., table, name] => field.column.name == *name && field.table == *table,
            [] => false,
        };
        for (level, scope) in self.levels().enumerate() {
            let mut indexes =
                (0..scope.fields.len()).filter(|index| matches(&scope.fields[*index]));
            match (indexes.next(), indexes.next()) {
                (None, _) => {}
                (Some(index), None) => return Ok(scope.field(index, level)),
                _ => {
                    return Err(Error::new(
                        "42702",
                        format!("column reference \"{}\" is ambiguous", parts.join(".")),
                    ));
                }
            }
        }
        Err(Error::new(
            "42703",
            format!("column \"{:.200}\" does not exist", parts.join(".")),
        ))
    }

    /// Refers to a field of this scope, from a scope that is `levels` deeper.
    pub(super) fn field(&self, index: usize, levels: usize) -> Scalar {
        self.used.borrow_mut().insert(index);
        let ty = self.fields[index].column.ty.clone();
        Scalar::new(ty, move |frame| {
            Ok(frame.ancestor(levels).row[index].clone())
        })
    }

    /// Registers a value that the query computes for each row, and refers to it.
    pub(super) fn compute(&self, ty: Type, computed: Computed) -> Scalar {
        let mut all = self.computed.borrow_mut();
        let index = all.len();
        all.push(computed);
        Scalar::new(ty, move |frame| match frame.computed.get(index) {
            Some(value) => Ok(value.clone()),
            None => Err(super::unsupported(
                "a window or set-returning function in this place",
            )),
        })
    }

    /// Converts an expression to a type. A parameter without a type gets this one.
    pub(super) fn cast(&self, scalar: Scalar, to: &Type) -> Scalar {
        if let Some(index) = scalar.parameter {
            self.catalog.parameter_types.borrow_mut()[index].get_or_insert_with(|| to.clone());
        }
        if scalar.ty == *to {
            return scalar;
        }

        // Looking up a name such as 'events'::regclass for each row would be slow.
        let is_constant = scalar.is_constant;
        let cache = OnceCell::<Value>::new();
        let target = to.clone();
        let cast = Scalar::new(to.clone(), move |frame| {
            if let Some(value) = cache.get() {
                return Ok(value.clone());
            }
            let value = frame
                .catalog
                .cast(frame.value(&scalar)?, &scalar.ty, &target)?;
            Ok(if is_constant {
                cache.get_or_init(|| value).clone()
            } else {
                value
            })
        });
        Scalar {
            is_constant,
            ..cast
        }
    }

    /// Like [`Scope::cast`], but only between types that can be compared.
    pub(super) fn coerce(&self, scalar: Scalar, to: &Type) -> Result<Scalar> {
        super::types::common_type([to, &scalar.ty])?;
        Ok(self.cast(scalar, to))
    }

    /// Converts expressions to their common type, and returns that too.
    pub(super) fn unify(&self, scalars: Vec<Scalar>) -> Result<(Type, Vec<Scalar>)> {
        let ty = super::types::common_type(scalars.iter().map(|scalar| &scalar.ty))?;
        let scalars = scalars
            .into_iter()
            .map(|scalar| self.cast(scalar, &ty))
            .collect();
        Ok((ty, scalars))
    }
}
