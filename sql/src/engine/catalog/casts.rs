//! The casts from and to the types of the catalog, which may have to look up a name or an OID.

use postgres_types::Type as WireType;

use super::names::{parse_identifiers, quote_identifier};
use super::objects::{Class, SCHEMAS};
use super::{Catalog, types};
use crate::engine::error::{Error, Result, code, excerpt};
use crate::engine::types::system::{
    OID, OID_VECTOR, REGCLASS, REGNAMESPACE, REGPROC, REGROLE, REGTYPE,
};
use crate::engine::types::{System, Type, Value, Zone, cast};

impl Catalog {
    /// Converts a value. The cast must [exist](cast::exists).
    pub(crate) fn cast<'a>(
        &self,
        value: Value<'a>,
        source: Type,
        target: Type,
        zone: Zone,
    ) -> Result<Value<'a>> {
        if value.is_null() {
            Ok(value)
        } else if source.widens_to(Type::Text) {
            self.parse(value.str(), target, zone)
        } else if target.is_string() {
            cast::parse(&self.text_of(&value, source, zone)?, target, zone)
        } else if let Value::Array(elements) = &value {
            // The result could not keep the vector's first index, which is 0.
            if source == OID_VECTOR && target == Type::Array(&REGTYPE) && !elements.is_empty() {
                return Err(Error::unsupported("a cast of an oidvector to regtype[]"));
            }
            self.cast_elements(elements, source.innermost(), target.innermost(), zone)
        } else {
            cast::apply(value, target, zone)
        }
    }

    fn cast_elements(
        &self,
        elements: &[Value<'static>],
        source: Type,
        target: Type,
        zone: Zone,
    ) -> Result<Value<'static>> {
        let convert = |element: &Value<'static>| self.cast(element.clone(), source, target, zone);
        Ok(Value::Array(
            elements.iter().map(convert).collect::<Result<_>>()?,
        ))
    }

    /// Parses the text format of any type.
    pub(crate) fn parse(&self, text: &str, ty: Type, zone: Zone) -> Result<Value<'static>> {
        match ty {
            Type::Array(element) if element.is_object_name() => {
                let names = cast::parse(text, Type::Array(&Type::Text), zone)?;
                self.cast_elements(names.elements(), Type::Text, *element, zone)
            }
            _ if !ty.is_object_name() => cast::parse(text, ty, zone),
            _ if text == "-" => Ok(Value::Int(0)),
            _ if is_digits(text) => cast::parse(text, OID, zone),
            _ => self.object_oid(text, ty).map(Value::Int),
        }
    }

    /// Returns the text of a value that is not NULL.
    fn text_of(&self, value: &Value<'_>, ty: Type, zone: Zone) -> Result<String> {
        let joined = |separator| {
            let numbers = value
                .elements()
                .iter()
                .map(|number| number.int().to_string());
            numbers.collect::<Vec<_>>().join(separator)
        };
        Ok(match ty {
            Type::System(System::Vector(_)) => joined(" "),
            Type::System(System::Entry(_)) => format!("({})", joined(",")),
            Type::System(System::FromZero(_)) => {
                format!(
                    "[0:{}]={}",
                    value.elements().len() - 1,
                    value.to_text(zone)?
                )
            }
            Type::Array(element) if element.is_object_name() => {
                let names = self.cast_elements(value.elements(), *element, Type::Text, zone)?;
                names.to_text(zone)?
            }
            Type::Bool => value.is_true().to_string(),
            _ if ty.is_object_name() => self.object_name(value.int(), ty),
            _ => value.to_text(zone)?,
        })
    }

    /// Returns the text of a value of a type such as `regclass`. An unknown OID is written as a number.
    pub(crate) fn object_name(&self, oid: i64, ty: Type) -> String {
        let name = match ty {
            _ if oid == 0 => Some("-".to_owned()),
            REGCLASS => self.class(oid).map(Class::shortest_name),
            REGTYPE => {
                let wire = u32::try_from(oid).ok().and_then(WireType::from_oid);
                wire.map(|wire| types::display_name(&wire))
            }
            _ => {
                let mut objects = self.named_objects(ty).into_iter();
                let object = objects.find(|(known, _)| *known == oid);
                object.map(|(_, name)| quote_identifier(&name))
            }
        };
        name.unwrap_or_else(|| oid.to_string())
    }

    /// The inverse of [`Catalog::object_name`].
    pub(crate) fn object_oid(&self, text: &str, ty: Type) -> Result<i64> {
        if ty == REGTYPE {
            return Ok(types::type_by_name(text)?.oid().into());
        }
        let path = parse_identifiers(text)
            .ok_or_else(|| Error::new(code::INVALID_NAME, "invalid name syntax"))?;
        match (&path[..], ty) {
            (_, REGCLASS) => Ok(self.class_named(&path)?.oid),
            ([name], _) => self.oid_of(name, ty),
            ([schema, name], REGPROC) if schema == "pg_catalog" => self.oid_of(name, ty),
            _ => Err(Error::new(code::INVALID_NAME, "invalid name syntax")),
        }
    }

    /// Finds a schema, a role or a function by its exact name.
    pub(crate) fn oid_of(&self, name: &str, ty: Type) -> Result<i64> {
        let mut objects = self.named_objects(ty).into_iter();
        if let Some((oid, _)) = objects.find(|(_, known)| known == name) {
            return Ok(oid);
        }
        let (sqlstate, kind) = match ty {
            REGNAMESPACE => (code::UNDEFINED_SCHEMA, "schema"),
            REGROLE => (code::UNDEFINED_OBJECT, "role"),
            _ => (code::UNDEFINED_FUNCTION, "function"),
        };
        let message = format!("{kind} \"{}\" does not exist", excerpt(name));
        Err(Error::new(sqlstate, message))
    }

    fn named_objects(&self, ty: Type) -> Vec<(i64, String)> {
        match ty {
            REGNAMESPACE => SCHEMAS.map(|(oid, name)| (oid, name.to_owned())).to_vec(),
            REGROLE => self.roles(),
            _ => types::io_functions().to_vec(),
        }
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
