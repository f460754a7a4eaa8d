//! The data types of PostgreSQL that statements can use, their values, and their text formats.

pub(crate) mod arrays;
pub(crate) mod cast;
pub(crate) mod datetime;
pub(crate) mod float;
mod interval;
pub(crate) mod json;
mod numeric;
pub(crate) mod system;
pub(crate) mod text;
mod value;
mod zone;

use std::fmt;

use postgres_types::Type as WireType;

pub(crate) use self::interval::Interval;
pub(crate) use self::numeric::{Numeric, Rounding};
pub(crate) use self::system::System;
pub(crate) use self::value::Value;
pub(crate) use self::zone::Zone;

/// The type of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Type {
    /// A string literal, `NULL` or a parameter, until its context gives it a type.
    Unknown,
    Bool,
    Int2,
    Int4,
    Int8,
    Numeric,
    Float4,
    Float8,
    Text,
    Bytea,
    Uuid,
    Json,
    Jsonb,
    Date,
    Time,
    Timestamp,
    Timestamptz,
    Interval,
    /// A type of the catalog.
    System(System),
    /// An array of one dimension.
    Array(&'static Type),
    /// Only for parameters of functions: any type.
    Any,
    /// Only for parameters of functions: any array.
    AnyArray,
}

/// Each type that can be an element, with its names on the wire: alone, and in an array.
static ELEMENTS: [(Type, WireType, WireType); 17] = [
    (Type::Bool, WireType::BOOL, WireType::BOOL_ARRAY),
    (Type::Int2, WireType::INT2, WireType::INT2_ARRAY),
    (Type::Int4, WireType::INT4, WireType::INT4_ARRAY),
    (Type::Int8, WireType::INT8, WireType::INT8_ARRAY),
    (Type::Numeric, WireType::NUMERIC, WireType::NUMERIC_ARRAY),
    (Type::Float4, WireType::FLOAT4, WireType::FLOAT4_ARRAY),
    (Type::Float8, WireType::FLOAT8, WireType::FLOAT8_ARRAY),
    (Type::Text, WireType::TEXT, WireType::TEXT_ARRAY),
    (Type::Bytea, WireType::BYTEA, WireType::BYTEA_ARRAY),
    (Type::Uuid, WireType::UUID, WireType::UUID_ARRAY),
    (Type::Json, WireType::JSON, WireType::JSON_ARRAY),
    (Type::Jsonb, WireType::JSONB, WireType::JSONB_ARRAY),
    (Type::Date, WireType::DATE, WireType::DATE_ARRAY),
    (Type::Time, WireType::TIME, WireType::TIME_ARRAY),
    (
        Type::Timestamp,
        WireType::TIMESTAMP,
        WireType::TIMESTAMP_ARRAY,
    ),
    (
        Type::Timestamptz,
        WireType::TIMESTAMPTZ,
        WireType::TIMESTAMPTZ_ARRAY,
    ),
    (Type::Interval, WireType::INTERVAL, WireType::INTERVAL_ARRAY),
];

fn elements() -> impl Iterator<Item = &'static (Type, WireType, WireType)> {
    ELEMENTS.iter().chain(&system::ELEMENTS)
}

impl Type {
    /// Returns the type of arrays of this type. There are no arrays of arrays.
    pub(crate) fn array(self) -> super::error::Result<Type> {
        match elements().find(|(element, ..)| *element == self) {
            // The functions on arrays would not ignore the trailing blanks of their other arguments.
            Some((element, ..)) if self != system::CHARACTER => Ok(Type::Array(element)),
            Some(_) | None => Err(super::Error::unsupported(format!("an array of {self}"))),
        }
    }

    /// Returns the type as clients know it.
    pub(crate) fn to_wire(self) -> WireType {
        let known = match self {
            Type::System(System::FromZero(element)) => Type::Array(element),
            Type::System(System::Entry(_)) => return WireType::RECORD,
            _ => self,
        };
        let found = Type::all().find(|(ty, _)| *ty == known);
        found.map_or(WireType::TEXT, |(_, wire)| wire.clone())
    }

    /// The inverse of [`Type::to_wire`].
    pub(crate) fn with_wire(wire: &WireType) -> Option<Type> {
        Type::all()
            .find(|(_, known)| *known == wire)
            .map(|(ty, _)| ty)
    }

    /// Returns the type for a parameter that a client has declared.
    pub(crate) fn from_wire(wire: &WireType) -> Option<Type> {
        match *wire {
            WireType::UNKNOWN => Some(Type::Unknown),
            WireType::BPCHAR_ARRAY => None,
            WireType::VARCHAR | WireType::NAME => Some(Type::Text),
            WireType::VARCHAR_ARRAY | WireType::NAME_ARRAY => Some(Type::Array(&Type::Text)),
            _ => Type::with_wire(wire),
        }
    }

    /// Returns the type with a name in PostgreSQL's catalog, such as `int4`.
    pub(crate) fn from_name(name: &str) -> Option<Type> {
        Type::all()
            .find(|(_, wire)| wire.name() == name)
            .map(|(ty, _)| ty)
    }

    /// Returns every type that has a name of its own on the wire.
    fn all() -> impl Iterator<Item = (Type, &'static WireType)> {
        let alone = elements().map(|(ty, wire, _)| (*ty, wire));
        let arrays = elements().map(|(ty, _, wire)| (Type::Array(ty), wire));
        let others = system::NON_ELEMENTS.iter().map(|(ty, wire)| (*ty, wire));
        alone.chain(arrays).chain(others)
    }

    pub(crate) fn is_integer(self) -> bool {
        matches!(self, Type::Int2 | Type::Int4 | Type::Int8)
    }

    pub(crate) fn is_number(self) -> bool {
        self.is_integer() || matches!(self, Type::Numeric | Type::Float4 | Type::Float8)
    }

    /// True for the type of a category that wins among overloads.
    pub(crate) fn is_preferred(self) -> bool {
        matches!(
            self,
            Type::Bool | Type::Float8 | Type::Text | Type::Timestamptz | Type::Interval
        )
    }

    /// True if values can be compared, sorted and grouped.
    pub(crate) fn is_comparable(self) -> bool {
        match self {
            Type::System(system) => system.is_comparable(),
            _ => self.innermost() != Type::Json,
        }
    }

    /// True if Arrow would compare values differently than PostgreSQL: `1.0` equals `1.00`, and
    /// `1 day` equals `24 hours`. Operators then compare [`Value::key`].
    pub(crate) fn needs_key(self) -> bool {
        matches!(
            self.representation(),
            Type::Numeric
                | Type::Float4
                | Type::Float8
                | Type::Interval
                | Type::Jsonb
                | Type::Array(_)
        )
    }

    /// True if PostgreSQL converts this type to the other one without a cast.
    pub(crate) fn widens_to(self, target: Type) -> bool {
        const CHAINS: [&[Type]; 2] = [
            &[
                Type::Int2,
                Type::Int4,
                Type::Int8,
                Type::Numeric,
                Type::Float4,
                Type::Float8,
            ],
            &[Type::Date, Type::Timestamp, Type::Timestamptz],
        ];
        match (self, target) {
            (Type::Unknown, _) | (_, Type::Any) | (Type::Array(_), Type::AnyArray) => true,
            (Type::Array(source), Type::Array(target)) => source.widens_to(*target),
            _ if self == target => true,
            (Type::System(_), _) | (_, Type::System(_)) => system::widens(self, target),
            _ => CHAINS.iter().any(|chain| {
                chain
                    .iter()
                    .skip_while(|ty| **ty != self)
                    .any(|ty| *ty == target)
            }),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Type::Unknown => "unknown",
            Type::Bool => "boolean",
            Type::Int2 => "smallint",
            Type::Int4 => "integer",
            Type::Int8 => "bigint",
            Type::Numeric => "numeric",
            Type::Float4 => "real",
            Type::Float8 => "double precision",
            Type::Text => "text",
            Type::Bytea => "bytea",
            Type::Uuid => "uuid",
            Type::Json => "json",
            Type::Jsonb => "jsonb",
            Type::Date => "date",
            Type::Time => "time without time zone",
            Type::Timestamp => "timestamp without time zone",
            Type::Timestamptz => "timestamp with time zone",
            Type::Interval => "interval",
            Type::System(system) => return system.fmt(f),
            Type::Array(element) => return write!(f, "{element}[]"),
            Type::Any => "any",
            Type::AnyArray => "anyarray",
        })
    }
}
