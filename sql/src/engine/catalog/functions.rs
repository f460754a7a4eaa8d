//! The scalar functions that clients use in catalog queries.

use postgres_types::Type;
use sqlparser::ast::{Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, WindowType};

use super::aggregates::is_aggregate;
use super::names::{parse_identifiers, parts, quote_identifier};
use super::objects::{Class, DATABASE, is_system_schema};
use super::privileges;
use super::scope::{Computed, Scalar, Scope};
use super::types::{self, element_of};
use super::value::Value;
use super::{Assignment, Catalog, Result, unsupported};
use crate::engine::Error;

/// The body of a function. No argument is NULL.
pub(super) type Body = fn(&Catalog, &[Value]) -> Result<Value>;

/// The types of the parameters, how many of them are required, the type of the result, and the body.
pub(super) type Signature = (Vec<Type>, usize, Type, Body);

/// Returns true for a function that the engine does not have.
pub(super) fn is_catalog_only(name: &str) -> bool {
    const NAMES: [&str; 4] = [
        "set_config",
        "format_type",
        "current_schemas",
        "parse_ident",
    ];
    let has_prefix = ["pg_", "has_", "to_reg"]
        .iter()
        .any(|prefix| name.starts_with(prefix));
    let is_in_engine = matches!(name, "pg_typeof" | "pg_backend_pid");
    (has_prefix && !is_in_engine) || name.ends_with("_description") || NAMES.contains(&name)
}

pub(super) fn unnamed_arguments(arguments: &[FunctionArg]) -> Result<Vec<&Expr>> {
    let expressions = arguments.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
        _ => Err(unsupported(format!("the argument {argument}"))),
    });
    expressions.collect()
}

impl Scope<'_> {
    pub(super) fn call(&self, call: &Function) -> Result<Scalar> {
        let name = match &parts(&call.name)[..] {
            [name] => name.clone(),
            [schema, name] if is_system_schema(schema) => name.clone(),
            _ => return Err(no_such_function(&call.name.to_string())),
        };
        let is_plain = call.filter.is_none() && call.within_group.is_empty();
        let arguments = match (&call.args, &call.over) {
            (FunctionArguments::List(list), None)
                if is_aggregate(&name) && call.within_group.is_empty() =>
            {
                return self.aggregate(&name, list, call.filter.as_deref());
            }
            (_, Some(WindowType::WindowSpec(window))) if name == "row_number" && is_plain => {
                return self.row_number(window);
            }
            (FunctionArguments::Subquery(query), None) if name == "array" => {
                return self.array_subquery(query);
            }
            (FunctionArguments::None, None) => Vec::new(),
            (FunctionArguments::List(list), None)
                if is_plain && list.clauses.is_empty() && list.duplicate_treatment.is_none() =>
            {
                self.scalars(unnamed_arguments(&list.args)?)?
            }
            _ => return Err(unsupported(call)),
        };
        match self.set_function(&name, &arguments)? {
            Some((ty, set)) => Ok(self.compute(ty, Computed::Set(set))),
            None => self.function(&name, arguments),
        }
    }

    pub(super) fn function(&self, name: &str, mut arguments: Vec<Scalar>) -> Result<Scalar> {
        match (name, &arguments[..]) {
            ("coalesce", [_, ..]) => {
                let (ty, arguments) = self.unify(arguments)?;
                return Ok(Scalar::new(ty, move |frame| {
                    let mut values = arguments.iter().map(|argument| frame.value(argument));
                    values
                        .find(|value| !matches!(value, Ok(Value::Null)))
                        .unwrap_or(Ok(Value::Null))
                }));
            }
            ("nullif", [_, _]) => {
                let ty = types::common_type([&arguments[0].ty])?;
                let is_equal = self.binary(arguments[0].clone(), "=", arguments[1].clone())?;
                return Ok(Scalar::new(ty, move |frame| {
                    if frame.value(&is_equal)?.is_true() {
                        Ok(Value::Null)
                    } else {
                        frame.value(&arguments[0])
                    }
                }));
            }
            ("concat" | "format", [_, ..]) => {
                let is_format = name == "format";
                return Ok(Scalar::new(Type::TEXT, move |frame| {
                    let text = |argument: &Scalar| {
                        Ok(frame.catalog.text_of(&frame.value(argument)?, &argument.ty))
                    };
                    let texts = arguments.iter().map(text).collect::<Result<Vec<_>>>()?;
                    if is_format {
                        format(&texts)
                    } else {
                        Ok(texts.into_iter().flatten().collect::<String>().into())
                    }
                }));
            }
            // Clients call it only on rows that do not exist here.
            ("json_build_object", _) => {
                return Ok(Scalar::new(Type::JSON, |_| {
                    Err(unsupported("json_build_object"))
                }));
            }
            // NULL means that the type has no modifier, as -1 does.
            ("format_type", [_, modifier]) => {
                arguments[1] = self.function(
                    "coalesce",
                    vec![modifier.clone(), Scalar::constant(Type::INT4, -1)],
                )?;
            }
            // The second argument would be a regular expression.
            ("substr" | "substring", [_, start, ..]) if start.ty == Type::UNKNOWN => {
                return Err(unsupported("substring with a pattern"));
            }
            // NULL would reset the variable.
            ("set_config", [_, value, _]) => {
                let value = self.coerce(value.clone(), &Type::TEXT)?;
                arguments[1] = Scalar::new(Type::TEXT, move |frame| match frame.value(&value)? {
                    Value::Null => Err(unsupported("set_config with NULL")),
                    value => Ok(value),
                });
            }
            // A cast spells a Boolean differently than this function does.
            ("array_to_string", [array, _]) if array.ty == Type::BOOL_ARRAY => {
                return Err(no_such_function(name));
            }
            ("array_to_string", [array, _]) if element_of(&array.ty).is_some() => {
                arguments[0] = self.cast(array.clone(), &Type::TEXT_ARRAY);
            }
            _ => {}
        }

        let signature = privileges::function(name, arguments.len())
            .or_else(|| catalog_function(name))
            .or_else(|| general_function(name));
        let (parameters, required, result, body) =
            signature.ok_or_else(|| no_such_function(name))?;
        if !(required..=parameters.len()).contains(&arguments.len()) {
            return Err(no_such_function(name));
        }
        let convert = |(argument, ty): (Scalar, &Type)| match *ty {
            Type::ANYARRAY if element_of(&argument.ty).is_some() => Ok(argument),
            // These accept both a name and an OID.
            Type::REGCLASS | Type::REGNAMESPACE | Type::REGROLE => Ok(self.cast(argument, ty)),
            Type::ANY => Ok(argument),
            _ => self.coerce(argument, ty),
        };
        let arguments = arguments
            .into_iter()
            .zip(&parameters)
            .map(convert)
            .collect::<Result<_>>()?;
        Ok(Scalar::strict(result, arguments, body))
    }
}

fn no_such_function(name: &str) -> Error {
    Error::new(
        "42883",
        format!("function {name:.100} with these arguments does not exist in catalog queries"),
    )
}

/// The functions that describe objects and the session.
fn catalog_function(name: &str) -> Option<Signature> {
    const OID: Type = Type::OID;
    const TEXT: Type = Type::TEXT;
    const INT: Type = Type::INT4;
    const BOOL: Type = Type::BOOL;
    let null: Body = |_, _| Ok(Value::Null);
    let signature: Signature = match name {
        "current_database" | "current_catalog" => {
            (vec![], 0, Type::NAME, |_, _| Ok(DATABASE.into()))
        }
        "current_user" | "session_user" | "current_role" | "user" => {
            (vec![], 0, Type::NAME, |catalog, _| {
                Ok(catalog.user().into())
            })
        }
        "current_schema" => (vec![], 0, Type::NAME, |_, _| Ok("public".into())),
        "current_schemas" => (vec![BOOL], 1, Type::NAME_ARRAY, |_, values| {
            Ok(if values[0].is_true() {
                Value::array(["pg_catalog", "public"])
            } else {
                Value::array(["public"])
            })
        }),
        "version" => (vec![], 0, TEXT, |catalog, _| {
            Ok(catalog.variables.borrow().settings.lookup("version").into())
        }),
        "pg_backend_pid" => (vec![], 0, INT, |_, _| {
            Ok(Value::Int(std::process::id().into()))
        }),
        "current_setting" => (vec![TEXT, BOOL], 1, TEXT, |catalog, values| {
            match catalog.variables.borrow().show(values[0].text()) {
                Err(_) if values.get(1).is_some_and(Value::is_true) => Ok(Value::Null),
                result => Ok(result?.1.into()),
            }
        }),
        "set_config" => (vec![TEXT, TEXT, BOOL], 3, TEXT, set_config),
        "pg_is_in_recovery" => (vec![], 0, BOOL, |_, _| Ok(false.into())),
        "pg_advisory_unlock_all" => (vec![], 0, Type::VOID, |_, _| Ok("".into())),
        "pg_encoding_to_char" => (vec![INT], 1, Type::NAME, |_, values| {
            match values[0].int() {
                6 => Ok("UTF8".into()),
                _ => Err(unsupported("an encoding other than UTF8")),
            }
        }),
        "pg_get_userbyid" => (vec![OID], 1, Type::NAME, |catalog, values| {
            let role = catalog
                .roles()
                .into_iter()
                .find(|(oid, _)| *oid == values[0].int());
            Ok(role
                .map_or_else(
                    || format!("unknown (OID={})", values[0].int()),
                    |(_, name)| name,
                )
                .into())
        }),
        "format_type" => (vec![OID, INT], 2, TEXT, |catalog, values| {
            match values[1].int() {
                _ if values[0].int() != 0 && !is_type(&values[0]) => Ok("???".into()),
                ..0 => Ok(catalog.object_name(values[0].int(), &Type::REGTYPE).into()),
                _ => Err(unsupported("a type modifier")),
            }
        }),
        "to_regclass" => (vec![TEXT], 1, Type::REGCLASS, |catalog, values| {
            null_if_missing(catalog.object_oid(values[0].text(), &Type::REGCLASS))
        }),
        "to_regtype" => (vec![TEXT], 1, Type::REGTYPE, |catalog, values| {
            null_if_missing(catalog.object_oid(values[0].text(), &Type::REGTYPE))
        }),
        "pg_table_is_visible" => (vec![OID], 1, BOOL, |catalog, values| {
            Ok(catalog.class(values[0].int()).map(Class::is_visible).into())
        }),
        "pg_type_is_visible" => (vec![OID], 1, BOOL, |_, values| {
            Ok(if is_type(&values[0]) {
                true.into()
            } else {
                Value::Null
            })
        }),
        "pg_function_is_visible" | "pg_collation_is_visible" => {
            (vec![OID], 1, BOOL, |_, _| Ok(true.into()))
        }
        "pg_relation_is_publishable" => (vec![Type::REGCLASS], 1, BOOL, |_, _| Ok(false.into())),
        "pg_tablespace_location" => (vec![OID], 1, TEXT, |_, _| Ok("".into())),
        "obj_description" => (vec![OID, TEXT], 1, TEXT, |catalog, values| {
            let is_class = values.get(1).is_none_or(|table| table.text() == "pg_class");
            let class = if is_class {
                catalog.class(values[0].int())
            } else {
                None
            };
            Ok(class.and_then(|class| class.comment.as_deref()).into())
        }),
        "pg_get_indexdef" => (vec![OID, INT, BOOL], 1, TEXT, index_definition),
        "pg_get_constraintdef" => (vec![OID, BOOL], 1, TEXT, |catalog, values| {
            let key = catalog
                .class(values[0].int())
                .filter(|class| class.index.as_ref().is_some_and(|index| index.is_primary));
            Ok(key
                .map(|key| format!("PRIMARY KEY ({})", key.column_list()))
                .into())
        }),

        // There are no such objects or comments here, and sizes are not known.
        "pg_get_expr" => (vec![TEXT, OID, BOOL], 2, TEXT, null),
        "col_description" => (vec![OID, INT], 2, TEXT, null),
        "shobj_description" => (vec![OID, TEXT], 2, TEXT, null),
        "pg_get_serial_sequence" => (vec![TEXT, TEXT], 2, TEXT, null),
        "pg_get_viewdef"
        | "pg_get_triggerdef"
        | "pg_get_ruledef"
        | "pg_get_partkeydef"
        | "pg_get_statisticsobjdef_columns"
        | "pg_get_function_result"
        | "pg_get_function_sqlbody"
        | "pg_get_function_arguments"
        | "pg_get_function_identity_arguments" => (vec![OID, BOOL], 1, TEXT, null),
        "pg_table_size"
        | "pg_relation_size"
        | "pg_total_relation_size"
        | "pg_indexes_size"
        | "pg_database_size"
        | "pg_stat_get_numscans" => (vec![Type::ANY], 1, Type::INT8, null),
        "pg_size_pretty" => (vec![Type::INT8], 1, TEXT, |_, _| {
            Err(unsupported("pg_size_pretty of a number"))
        }),
        _ => return None,
    };
    Some(signature)
}

/// The functions on strings and arrays.
fn general_function(name: &str) -> Option<Signature> {
    const TEXT: Type = Type::TEXT;
    const INT: Type = Type::INT4;
    let dimension = || vec![Type::ANYARRAY, INT];
    fn bound(values: &[Value], bound: i64) -> Result<Value> {
        Ok(if values[1].int() == 1 && !values[0].items().is_empty() {
            bound.into()
        } else {
            Value::Null
        })
    }

    let signature: Signature = match name {
        "array_lower" => (dimension(), 2, INT, |_, values| {
            bound(values, values[0].indexes().start)
        }),
        "array_upper" => (dimension(), 2, INT, |_, values| {
            bound(values, values[0].indexes().end - 1)
        }),
        "array_length" => (dimension(), 2, INT, |_, values| {
            bound(values, values[0].items().len() as i64)
        }),
        "array_to_string" => (vec![Type::TEXT_ARRAY, TEXT], 2, TEXT, |_, values| {
            let items = values[0].items().iter().filter(|item| !item.is_null());
            Ok(items
                .map(Value::text)
                .collect::<Vec<_>>()
                .join(values[1].text())
                .into())
        }),
        "string_to_array" => (vec![TEXT, TEXT], 2, Type::TEXT_ARRAY, |_, values| {
            match (values[0].text(), values[1].text()) {
                ("", _) => Ok(Value::array([""; 0])),
                (text, "") => Ok(Value::array([text])),
                (text, separator) => Ok(Value::array(text.split(separator))),
            }
        }),
        "quote_ident" => (vec![TEXT], 1, TEXT, |_, values| {
            Ok(quote_identifier(values[0].text()).into())
        }),
        "parse_ident" => (vec![TEXT], 1, Type::TEXT_ARRAY, |_, values| {
            let names = parse_identifiers(values[0].text());
            names
                .map(Value::array)
                .ok_or_else(|| Error::new("22023", "string is not a valid identifier"))
        }),
        "lower" => (vec![TEXT], 1, TEXT, |_, values| {
            Ok(values[0].text().to_ascii_lowercase().into())
        }),
        "upper" => (vec![TEXT], 1, TEXT, |_, values| {
            Ok(values[0].text().to_ascii_uppercase().into())
        }),
        "length" => (vec![TEXT], 1, INT, |_, values| {
            Ok(Value::Int(values[0].text().chars().count() as i64))
        }),
        "replace" => (vec![TEXT, TEXT, TEXT], 3, TEXT, |_, values| {
            match values[1].text() {
                "" => Ok(values[0].clone()),
                pattern => Ok(values[0].text().replace(pattern, values[2].text()).into()),
            }
        }),
        "btrim" => (vec![TEXT, TEXT], 1, TEXT, |_, values| {
            let characters = values.get(1).map_or(" ", Value::text);
            Ok(values[0]
                .text()
                .trim_matches(|character| characters.contains(character))
                .into())
        }),
        "substr" | "substring" => (vec![TEXT, INT, INT], 2, TEXT, |_, values| {
            let start = values[1].int();
            let end = values
                .get(2)
                .map_or(i64::MAX, |length| start + length.int());
            if end < start {
                return Err(Error::new("22011", "negative substring length not allowed"));
            }
            let numbered = values[0].text().chars().zip(1i64..);
            let selected = numbered.filter(|(_, number)| (start..end).contains(number));
            Ok(selected
                .map(|(character, _)| character)
                .collect::<String>()
                .into())
        }),
        _ => return None,
    };
    Some(signature)
}

fn is_type(oid: &Value) -> bool {
    u32::try_from(oid.int()).is_ok_and(|oid| Type::from_oid(oid).is_some())
}

/// Returns NULL if no object has a name. A name that cannot be parsed is still an error.
fn null_if_missing(oid: Result<i64>) -> Result<Value> {
    match oid {
        Err(error) if matches!(error.code, "42P01" | "42704") => Ok(Value::Null),
        oid => oid.map(Value::Int),
    }
}

fn set_config(catalog: &Catalog, values: &[Value]) -> Result<Value> {
    let name = values[0].text().to_owned();
    let value = values[1].text().to_owned();
    let mut variables = catalog.variables.borrow_mut();
    variables.set(&name, Some(&value))?;
    let (_, stored) = variables.show(&name)?;
    catalog.assignments.borrow_mut().push(Assignment {
        name,
        value,
        is_local: values[2].is_true(),
    });
    Ok(stored.into())
}

/// Returns the definition of an index, or the name of one of its columns.
fn index_definition(catalog: &Catalog, values: &[Value]) -> Result<Value> {
    let Some(index) = catalog
        .class(values[0].int())
        .filter(|class| class.index.is_some())
    else {
        return Ok(Value::Null);
    };
    Ok(match values.get(1).map_or(0, Value::int) {
        0 => {
            let is_pretty = values.get(2).is_some_and(Value::is_true);
            index.index_definition(is_pretty).into()
        }
        number => {
            let column = usize::try_from(number - 1)
                .ok()
                .and_then(|offset| index.columns.get(offset));
            column
                .map(|column| quote_identifier(&column.name))
                .unwrap_or_default()
                .into()
        }
    })
}

/// Implements `format` with `%s`, `%I` and `%%`.
fn format(texts: &[Option<String>]) -> Result<Value> {
    let [Some(template), arguments @ ..] = texts else {
        return Ok(Value::Null);
    };
    let mut arguments = arguments.iter();
    let mut next_argument = || {
        arguments
            .next()
            .ok_or_else(|| Error::new("22023", "too few arguments for format()"))
    };
    let mut result = String::new();
    let mut characters = template.chars();
    while let Some(character) = characters.next() {
        if character != '%' {
            result.push(character);
            continue;
        }
        match characters.next() {
            Some('%') => result.push('%'),
            Some('s') => result.push_str(next_argument()?.as_deref().unwrap_or_default()),
            Some('I') => {
                let name = next_argument()?.as_deref();
                result.push_str(&quote_identifier(
                    name.ok_or_else(|| Error::new("22004", "NULL is not an identifier"))?,
                ));
            }
            _ => return Err(unsupported(format!("the format {template}"))),
        }
    }
    Ok(result.into())
}
