//! Sits between a deserializer and the type that it decodes, whatever that type is.
//!
//! It rejects a string under [`RESERVED_KEY`] that a `Value` is about to parse, or that could reach a `Value`
//! later. The second is so if the string is decoded without a type, as when serde buffers a document for
//! `flatten`, `tag` or `untagged`. Everything else is forwarded unchanged. Each deserializer, visitor and
//! seed that passes through is wrapped in turn, so the rule holds at every depth.

use std::any::type_name;
use std::cell::Cell;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde_json::value::RawValue;

/// The key whose string `serde_json::Value` parses as a document. `RawValue` also passes it as the name
/// of a newtype, to ask for the text of a value.
pub(crate) const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// What all guards of one document share.
#[derive(Default)]
pub(crate) struct GuardState {
    /// True if the value that is being decoded is directly under [`RESERVED_KEY`].
    is_under_reserved_key: Cell<bool>,
    /// True if the value that is being decoded was requested with `deserialize_any`.
    is_untyped: Cell<bool>,
    /// True if the last string that was visited is [`RESERVED_KEY`].
    saw_reserved_key: Cell<bool>,
}

impl GuardState {
    /// Notes a string that becomes a `Target`, and rejects it if it could be parsed as a document.
    fn check_string<Target, E: Error>(&self, text: &[u8]) -> Result<(), E> {
        self.saw_reserved_key.set(text == RESERVED_KEY.as_bytes());
        if !self.is_under_reserved_key.get() {
            return Ok(());
        }

        // Only a `Value` makes a `RawValue` from the content of a string. `TypeId` would need `'static`.
        let is_for_value = type_name::<Target>() == type_name::<Box<RawValue>>();
        if is_for_value || self.is_untyped.get() {
            return Err(E::custom(
                "a string under the key $serde_json::private::RawValue cannot be decoded",
            ));
        }
        Ok(())
    }
}

/// Wraps a deserializer, a visitor, a seed, or the access to an array or an enum.
pub(crate) struct Guard<'s, T> {
    inner: T,
    state: &'s GuardState,
}

impl<'s, T> Guard<'s, T> {
    pub(crate) fn new(inner: T, state: &'s GuardState) -> Self {
        Guard { inner, state }
    }
}

/// Forwards methods of `Deserializer`, with a guard around the visitor.
macro_rules! forward_deserialize {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            self.state.is_untyped.set(false);
            self.inner.$method($($argument,)* Guard::new(visitor, self.state))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Guard<'_, D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.state.is_untyped.set(true);
        self.inner.deserialize_any(Guard::new(visitor, self.state))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        // A `RawValue` receives its text under the reserved key, and does not parse it.
        if name == RESERVED_KEY {
            return self.inner.deserialize_newtype_struct(name, visitor);
        }
        let guarded = Guard::new(visitor, self.state);
        self.inner.deserialize_newtype_struct(name, guarded)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_ignored_any(visitor)
    }

    forward_deserialize! {
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_identifier() deserialize_option() deserialize_unit() deserialize_seq() deserialize_map()
        deserialize_unit_struct(name: &'static str)
        deserialize_tuple(length: usize)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }
}

/// Forwards the methods of `Visitor` for values that cannot be the reserved key.
macro_rules! forward_scalars {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            self.inner.$method(value)
        }
    )*};
}

/// Forwards the methods of `Visitor` for values that can be the reserved key.
macro_rules! forward_strings {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            self.state.check_string::<V::Value, E>(value.as_ref())?;
            self.inner.$method(value)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Guard<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    forward_scalars! {
        visit_bool(bool) visit_char(char) visit_f32(f32) visit_f64(f64)
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128)
    }

    forward_strings! {
        visit_str(&str) visit_borrowed_str(&'de str) visit_string(String)
        visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8]) visit_byte_buf(Vec<u8>)
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, content: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(Guard::new(content, self.state))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, content: D) -> Result<V::Value, D::Error> {
        let guarded = Guard::new(content, self.state);
        self.inner.visit_newtype_struct(guarded)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<V::Value, A::Error> {
        self.state.is_under_reserved_key.set(false);
        self.inner.visit_seq(Guard::new(elements, self.state))
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(GuardedFields {
            inner: fields,
            state: self.state,
            is_at_reserved_key: false,
        })
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        self.state.is_under_reserved_key.set(false);
        self.inner.visit_enum(Guard::new(variant, self.state))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Guard<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, content: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(Guard::new(content, self.state))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Guard<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_element_seed(Guard::new(seed, self.state))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, 's, A: EnumAccess<'de>> EnumAccess<'de> for Guard<'s, A> {
    type Error = A::Error;
    type Variant = Guard<'s, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, content) = self.inner.variant_seed(Guard::new(seed, self.state))?;
        Ok((name, Guard::new(content, self.state)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Guard<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        let guarded = Guard::new(seed, self.state);
        self.inner.newtype_variant_seed(guarded)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        let guarded = Guard::new(visitor, self.state);
        self.inner.tuple_variant(length, guarded)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        let guarded = Guard::new(visitor, self.state);
        self.inner.struct_variant(fields, guarded)
    }
}

/// Wraps the access to an object, and remembers whether the next value is that of the reserved key.
struct GuardedFields<'s, A> {
    inner: A,
    state: &'s GuardState,
    is_at_reserved_key: bool,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for GuardedFields<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.state.is_under_reserved_key.set(false);
        self.state.saw_reserved_key.set(false);
        let key = self.inner.next_key_seed(Guard::new(seed, self.state))?;
        self.is_at_reserved_key = self.state.saw_reserved_key.get();
        Ok(key)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.state
            .is_under_reserved_key
            .set(self.is_at_reserved_key);
        let value = self.inner.next_value_seed(Guard::new(seed, self.state));
        self.state.is_under_reserved_key.set(false);
        value
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}
