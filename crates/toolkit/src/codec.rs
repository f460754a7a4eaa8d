//! Events are enums: the name of the variant is the type in the log, and its fields are the JSON body.
//!
//! The body contains no tag, so programs in other languages see ordinary events.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::marker::PhantomData;

use annals_json::Parser;
use bytes::Bytes;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer as _, Visitor,
};
use serde::{Serialize, forward_to_deserialize_any};
use serde_json::de::StrRead;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::{NewEvent, Query, Recorded, Upcasts};

/// Decodes events into the enum `E`. Repositories, projectors and runners have their own.
pub struct Decoder<E> {
    variants: &'static [&'static str],
    upcasts: Upcasts,
    event: PhantomData<fn() -> E>,
}

/// An event does not match its Rust type. A retry does not help: the program must be changed.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// A value cannot be encoded as JSON that decodes again. Nothing was written.
    #[error("cannot encode an event: {0}")]
    Encode(#[source] serde_json::Error),
    /// A recorded event has an unknown type or an unexpected body. A newer version of the program
    /// may have written it.
    #[error("cannot decode {event_type}, revision {revision} of {stream}: {source}")]
    Decode {
        /// Its stream.
        stream: String,
        /// Its revision.
        revision: u64,
        /// Its type.
        event_type: String,
        /// The mismatch.
        source: serde_json::Error,
    },
    /// A query names a type that the enum does not have. It would match nothing, and so protect nothing.
    #[error("the query names the type {0}, which is not a variant of the events")]
    UnknownType(String),
}

impl NewEvent {
    /// Encodes a variant of an enum, with a random id and without metadata.
    ///
    /// # Errors
    /// The value is not an enum variant, or cannot be represented as JSON.
    pub fn encode(event: &impl Serialize) -> Result<Self, CodecError> {
        let json = serde_json::to_string(event).map_err(CodecError::Encode)?;
        // Serde writes `"Name"` for a variant without fields, and `{"Name": body}` for the others.
        let parts = if json.starts_with('"') {
            annals_json::from_str(&json).ok().map(|name| (name, "{}"))
        } else {
            let mut fields: BTreeMap<String, &RawValue> =
                annals_json::from_str(&json).unwrap_or_default();
            if fields.len() == 1 {
                fields.pop_first().map(|(name, body)| (name, body.get()))
            } else {
                None
            }
        };
        let Some((event_type, body)) = parts else {
            let error = de::Error::custom("the value is not an enum variant");
            return Err(CodecError::Encode(error));
        };
        let data = Bytes::copy_from_slice(body.as_bytes());
        Ok(NewEvent {
            id: Uuid::new_v4(),
            event_type,
            data,
            metadata: Bytes::new(),
        })
    }

    /// Encodes one of the toolkit's own events.
    pub(crate) fn json(event_type: &str, body: &impl Serialize) -> Result<Self, CodecError> {
        let data = serde_json::to_vec(body).map_err(CodecError::Encode)?.into();
        Ok(NewEvent {
            id: Uuid::new_v4(),
            event_type: event_type.to_owned(),
            data,
            metadata: Bytes::new(),
        })
    }
}

impl Recorded {
    /// Decodes only the body, regardless of the event type.
    ///
    /// # Errors
    /// The body does not match `T`.
    pub fn body<T: DeserializeOwned>(&self) -> Result<T, CodecError> {
        annals_json::from_slice(&self.data).map_err(|source| self.undecodable(source))
    }

    fn undecodable(&self, source: serde_json::Error) -> CodecError {
        let stream = self.stream.clone();
        let event_type = self.event_type.clone();
        CodecError::Decode {
            stream,
            revision: self.revision,
            event_type,
            source,
        }
    }
}

impl<E: DeserializeOwned> Decoder<E> {
    /// Returns a decoder that also reads the old event types that `upcasts` converts to `E`.
    ///
    /// # Panics
    /// If `E` is not an enum, or has the serde attribute `tag` or `untagged`.
    pub fn new(upcasts: Upcasts) -> Self {
        let mut variants: &[&str] = &[];
        // This always fails, but records the variant names first.
        let _ = E::deserialize(VariantNames(&mut variants));
        let name = std::any::type_name::<E>();
        assert!(
            !variants.is_empty(),
            "{name} must be an enum of events, without #[serde(tag)] or #[serde(untagged)]"
        );
        Decoder {
            variants,
            upcasts,
            event: PhantomData,
        }
    }

    /// Returns all event types that it decodes, including the old ones.
    pub fn types(&self) -> Vec<&'static str> {
        self.variants
            .iter()
            .copied()
            .chain(self.upcasts.leading_to(self.variants))
            .collect()
    }

    /// Decodes an event.
    ///
    /// # Errors
    /// The event type is unknown, or the body does not match it.
    pub fn decode(&self, event: &Recorded) -> Result<E, CodecError> {
        self.decode_parts(&event.event_type, &event.data)
            .map_err(|source| event.undecodable(source))
    }

    /// Adds to each item of a query the other stored types that decode to the variants that it names.
    pub(crate) fn resolve(&self, mut query: Query) -> Result<Query, CodecError> {
        for item in query.items_mut() {
            let mut types = Vec::new();
            for name in &item.types {
                if !self.variants.contains(&name.as_str()) {
                    return Err(CodecError::UnknownType(name.clone()));
                }
                let variant = variant_of::<E>(name);
                let aliases = self.variants.iter().copied();
                types.extend(aliases.filter(|alias| variant_of::<E>(alias) == variant));
            }
            let old_types: Vec<&str> = self.upcasts.leading_to(&types).collect();
            types.extend(old_types);
            types.sort_unstable();
            types.dedup();
            item.types = types.into_iter().map(str::to_owned).collect();
        }
        Ok(query)
    }

    pub(crate) fn decode_parts(&self, mut name: &str, body: &[u8]) -> serde_json::Result<E> {
        let mut body = Cow::Borrowed(body);

        // Upcast until the enum has a variant for the type.
        while let Some(step) = self.upcasts.step(name)
            && !self.variants.contains(&name)
        {
            body = Cow::Owned((step.convert)(&body)?);
            name = step.to;
        }

        // Validate UTF-8 once here, so that serde_json does not validate each string.
        let body = std::str::from_utf8(&body).map_err(de::Error::custom)?;
        E::deserialize(de::value::EnumAccessDeserializer::new(Variant {
            name,
            body,
        }))
    }
}

/// Presents an event type to serde as a variant name, and the body as its fields.
struct Variant<'de> {
    name: &'de str,
    body: &'de str,
}

impl<'de> Variant<'de> {
    fn fields<T>(
        self,
        read: impl FnOnce(&mut Parser<StrRead<'de>>) -> serde_json::Result<T>,
    ) -> serde_json::Result<T> {
        let mut json = Parser::of_str(self.body);
        let fields = read(&mut json)?;
        json.end().map(|()| fields)
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'de> {
    type Error = serde_json::Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> serde_json::Result<(S::Value, Self)> {
        seed.deserialize(self.name.into_deserializer())
            .map(|variant| (variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'de> {
    type Error = serde_json::Error;

    /// A variant without fields takes any body.
    fn unit_variant(self) -> serde_json::Result<()> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> serde_json::Result<S::Value> {
        self.fields(|json| seed.deserialize(json.document()))
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        len: usize,
        visitor: V,
    ) -> serde_json::Result<V::Value> {
        self.fields(|json| json.document().deserialize_tuple(len, visitor))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> serde_json::Result<V::Value> {
        self.fields(|json| json.document().deserialize_map(visitor))
    }
}

/// Returns a number that is the same for a variant's name and for its serde aliases.
fn variant_of<E: DeserializeOwned>(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    let probe = VariantProbe {
        name,
        hasher: &mut hasher,
    };
    // This always fails, but hashes the variant first.
    let _ = E::deserialize(de::value::EnumAccessDeserializer::new(probe));
    hasher.finish()
}

/// Lets serde look up a variant by name. The result is a private enum of serde's, of which only the
/// discriminant can be observed.
struct VariantProbe<'a> {
    name: &'a str,
    hasher: &'a mut DefaultHasher,
}

impl<'de> de::EnumAccess<'de> for VariantProbe<'_> {
    type Error = serde_json::Error;
    type Variant = Variant<'de>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> serde_json::Result<(S::Value, Variant<'de>)> {
        let name = de::value::StrDeserializer::<serde_json::Error>::new(self.name);
        let variant = seed.deserialize(name)?;
        std::mem::discriminant(&variant).hash(self.hasher);
        Err(de::Error::custom("there is no body"))
    }
}

/// A deserializer that only records the variant names of an enum.
struct VariantNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for VariantNames<'_> {
    type Error = serde_json::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> serde_json::Result<V::Value> {
        Err(de::Error::custom("there is no value"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> serde_json::Result<V::Value> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
