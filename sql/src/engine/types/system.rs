//! The types that the catalog's columns and functions use.
//!
//! None has values of its own. Each is [represented](System::representation) as a string, an integer
//! or an array, and differs from that type only in its casts, its text format and its OID on the wire.
//! The text of a `regclass` depends on the catalog, so `Catalog::cast` applies the casts of these types.

use std::fmt;

use postgres_types::Type as WireType;

use super::{Type, Value, Zone, cast};
use crate::engine::error::{Error, Result};

/// The length of a `name` in bytes.
const NAME_BYTES_MAX: usize = 63;

/// Returns as much of a string as PostgreSQL keeps of an identifier or a `name`.
pub(crate) fn truncate_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

/// A type of the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum System {
    Name,
    Varchar,
    /// `character(1)`. Its values are never blank, so padding cannot matter.
    Character,
    /// `"char"`: one ASCII character, or none.
    Char,
    Oid,
    // OIDs that are written as the name of their object.
    RegClass,
    RegNamespace,
    RegProc,
    RegRole,
    RegType,
    /// `int2vector` or `oidvector`. The first index is 0, and the text format has no braces.
    Vector(&'static Type),
    /// An array that was cast from a vector, and has kept the first index 0.
    FromZero(&'static Type),
    /// A record of `_pg_expandarray`: an element `x` and its number `n`.
    Entry(&'static Type),
    // Types whose values can only be passed on.
    AclItem,
    AnyArray,
    Lsn,
    NodeTree,
    Void,
    Xid,
}

pub(crate) const NAME: Type = Type::System(System::Name);
pub(crate) const VARCHAR: Type = Type::System(System::Varchar);
pub(crate) const CHARACTER: Type = Type::System(System::Character);
pub(crate) const CHAR: Type = Type::System(System::Char);
pub(crate) const OID: Type = Type::System(System::Oid);
pub(crate) const REGCLASS: Type = Type::System(System::RegClass);
pub(crate) const REGNAMESPACE: Type = Type::System(System::RegNamespace);
pub(crate) const REGPROC: Type = Type::System(System::RegProc);
pub(crate) const REGROLE: Type = Type::System(System::RegRole);
pub(crate) const REGTYPE: Type = Type::System(System::RegType);
pub(crate) const INT2_VECTOR: Type = Type::System(System::Vector(&Type::Int2));
pub(crate) const OID_VECTOR: Type = Type::System(System::Vector(&OID));
pub(crate) const NODE_TREE: Type = Type::System(System::NodeTree);
pub(crate) const VOID: Type = Type::System(System::Void);
pub(crate) const XID: Type = Type::System(System::Xid);

/// Each type that can be an element, with its names on the wire: alone, and in an array.
pub(super) static ELEMENTS: [(Type, WireType, WireType); 11] = [
    (NAME, WireType::NAME, WireType::NAME_ARRAY),
    (VARCHAR, WireType::VARCHAR, WireType::VARCHAR_ARRAY),
    (CHARACTER, WireType::BPCHAR, WireType::BPCHAR_ARRAY),
    (CHAR, WireType::CHAR, WireType::CHAR_ARRAY),
    (OID, WireType::OID, WireType::OID_ARRAY),
    (REGCLASS, WireType::REGCLASS, WireType::REGCLASS_ARRAY),
    (
        REGNAMESPACE,
        WireType::REGNAMESPACE,
        WireType::REGNAMESPACE_ARRAY,
    ),
    (REGPROC, WireType::REGPROC, WireType::REGPROC_ARRAY),
    (REGROLE, WireType::REGROLE, WireType::REGROLE_ARRAY),
    (REGTYPE, WireType::REGTYPE, WireType::REGTYPE_ARRAY),
    (
        Type::System(System::AclItem),
        WireType::ACLITEM,
        WireType::ACLITEM_ARRAY,
    ),
];

/// The other types that have a name of their own on the wire.
pub(super) static NON_ELEMENTS: [(Type, WireType); 7] = [
    (INT2_VECTOR, WireType::INT2_VECTOR),
    (OID_VECTOR, WireType::OID_VECTOR),
    (NODE_TREE, WireType::PG_NODE_TREE),
    (VOID, WireType::VOID),
    (XID, WireType::XID),
    (Type::System(System::AnyArray), WireType::ANYARRAY),
    (Type::System(System::Lsn), WireType::PG_LSN),
];

impl System {
    /// The elements that a vector can have once it is cast to an array.
    pub(crate) const CAST_ELEMENTS: [&Type; 4] = [&Type::Int2, &Type::Int4, &Type::Int8, &OID];

    /// Returns the type whose values and Arrow arrays this one uses.
    pub(crate) fn representation(self) -> Type {
        match self {
            System::Vector(element) | System::FromZero(element) => Type::Array(element),
            System::Entry(_) => Type::Array(&Type::Int8),
            _ if Type::System(self).is_oid() => Type::Int8,
            _ => Type::Text,
        }
    }

    /// True if the representation has PostgreSQL's order. An `oidvector` sorts by its length first.
    pub(super) fn is_comparable(self) -> bool {
        self != System::Void && Type::System(self) != OID_VECTOR
    }

    /// Parses the text format, as far as that needs no catalog.
    pub(super) fn parse(self, text: &str) -> Result<Value<'static>> {
        let parse_as = |text, ty| cast::parse(text, ty, Zone::default());
        let string = match self {
            System::Varchar => text,
            System::Name => truncate_name(text),
            System::Character if text.chars().count() == 1 && text != " " => text,
            // A backslash would start an octal number.
            System::Char if text.is_ascii() && !text.starts_with('\\') => {
                &text[..text.len().min(1)]
            }
            System::Oid => return cast::integer(Some(parse_as(text, Type::Int8)?.int()), OID),
            System::Vector(element) if !text.trim_ascii().is_empty() => {
                let words = text.split_ascii_whitespace();
                let elements = words.map(|word| parse_as(word, *element));
                return Ok(Value::Array(elements.collect::<Result<_>>()?));
            }
            _ => return Err(Error::unsupported(format!("this value of type {self}"))),
        };
        Ok(Value::text(string.to_owned()))
    }
}

impl Type {
    /// True for a type of the catalog, and for an array of one.
    pub(crate) fn is_system(self) -> bool {
        matches!(self, Type::System(_) | Type::Array(Type::System(_)))
    }

    /// True for `text`, and for the types that are converted to it without a cast.
    pub(crate) fn is_string(self) -> bool {
        matches!(self, Type::Text | NAME | VARCHAR | CHARACTER | CHAR)
    }

    /// True for `oid`, and for the types that write an OID as the name of its object.
    pub(crate) fn is_oid(self) -> bool {
        self == OID || self.is_object_name()
    }

    /// True for `regclass` and its like.
    pub(crate) fn is_object_name(self) -> bool {
        matches!(self, REGCLASS | REGNAMESPACE | REGPROC | REGROLE | REGTYPE)
    }

    /// Returns the type in which a value can be kept until there is a catalog to look up its names.
    pub(crate) fn before_lookup(self) -> Type {
        match self {
            Type::Array(element) if element.is_object_name() => Type::Array(&Type::Text),
            _ if self.is_object_name() => Type::Text,
            _ => self,
        }
    }

    /// Returns the type of the elements of an array whose first index is 0.
    pub(crate) fn zero_based_element(self) -> Option<&'static Type> {
        match self {
            Type::System(System::Vector(element) | System::FromZero(element)) => Some(element),
            _ => None,
        }
    }

    /// Returns the type of the elements of any array, or else the type itself.
    pub(crate) fn innermost(self) -> Type {
        match self {
            Type::Array(element) => *element,
            _ => self.zero_based_element().copied().unwrap_or(self),
        }
    }

    /// Returns the type whose values and Arrow arrays this one uses.
    pub(crate) fn representation(self) -> Type {
        match self {
            Type::System(system) => system.representation(),
            _ => self,
        }
    }

    /// True if only the catalog knows the text format of a value.
    pub(crate) fn has_own_text(self) -> bool {
        self.is_system() && !self.innermost().is_string()
    }
}

/// True if PostgreSQL converts between two different types without a cast. One is of the catalog.
pub(super) fn widens(source: Type, target: Type) -> bool {
    match target {
        Type::Text => source.is_string(),
        Type::AnyArray => source.zero_based_element().is_some(),
        OID => source.is_integer() || source.is_oid(),
        _ => target.is_object_name() && (source.is_integer() || source == OID),
    }
}

/// True if an explicit cast between two different types is supported. One is of the catalog.
pub(super) fn casts(source: Type, target: Type) -> bool {
    match (source, target) {
        (Type::System(System::Vector(from)), Type::System(System::FromZero(to))) => {
            System::CAST_ELEMENTS.contains(&to) && cast::exists(*from, *to)
        }
        (OID_VECTOR, Type::Array(&REGTYPE)) => true,
        (_, Type::Text | VARCHAR) | (Type::Unknown | Type::Text | NAME | VARCHAR, _) => true,
        // A Boolean would be `t` here, and `true` as text.
        (_, NAME) => source != Type::Bool,
        (_, Type::Int4 | Type::Int8) => source.is_oid(),
        _ => widens(source, target),
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            System::Varchar => f.write_str("character varying"),
            System::Character => f.write_str("character"),
            System::Char => f.write_str("\"char\""),
            System::FromZero(element) => write!(f, "{element}[]"),
            _ => f.write_str(Type::System(*self).to_wire().name()),
        }
    }
}
