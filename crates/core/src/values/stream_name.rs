//! The name of a stream.

use std::fmt;

use bytestring::ByteString;

use crate::limits::STREAM_NAME_BYTES_MAX;

/// A stream's name: 1 to 512 bytes of UTF-8 without control characters.
/// Everything else is allowed, also `/`, `@`, spaces and a leading `$`.
///
/// `$$x` names the *metastream* of `x`: its last event is x's metadata. Its
/// name may be two bytes longer, so that each stream can have one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamName(ByteString);

/// The reason why a text cannot be a stream's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// Empty, or `$$` alone, which would be the metastream of the empty name.
    #[error("a stream name must not be empty")]
    Empty,
    /// Longer than 512 bytes.
    #[error(
        "a stream name must not exceed {STREAM_NAME_BYTES_MAX} bytes, but this one has {bytes}"
    )]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// Holds a control character (U+0000 to U+001F, U+007F to U+009F).
    #[error("a stream name must not contain control characters")]
    Control,
    /// Not UTF-8.
    #[error("a stream name must be UTF-8")]
    NotUtf8,
}

const META: &str = "$$";

impl StreamName {
    /// Validates a stream name.
    ///
    /// # Errors
    /// [`Invalid`], with a message for the client.
    pub fn new(name: impl Into<ByteString>) -> Result<Self, Invalid> {
        let name: ByteString = name.into();
        let plain = name.strip_prefix(META).unwrap_or(&name);
        if plain.is_empty() {
            return Err(Invalid::Empty);
        }
        if plain.len() > STREAM_NAME_BYTES_MAX {
            return Err(Invalid::TooLong { bytes: plain.len() });
        }
        if name.chars().any(char::is_control) {
            return Err(Invalid::Control);
        }
        Ok(StreamName(name))
    }

    /// The name in these bytes, without copying them.
    ///
    /// # Errors
    /// As [`StreamName::new`], and for bytes that are not UTF-8.
    pub fn from_utf8(bytes: bytes::Bytes) -> Result<Self, Invalid> {
        // Check the length first, so that an oversized name is rejected cheaply.
        if bytes.len() > STREAM_NAME_BYTES_MAX + META.len() {
            return Err(Invalid::TooLong { bytes: bytes.len() });
        }
        Self::new(ByteString::try_from(bytes).map_err(|_| Invalid::NotUtf8)?)
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name's bytes, shared.
    pub fn as_bytes(&self) -> &bytes::Bytes {
        self.0.as_bytes()
    }

    /// True if the name starts with `$` (metastreams included).
    pub fn is_system(&self) -> bool {
        self.0.starts_with('$')
    }

    /// True if this is some stream's metastream.
    pub fn is_metastream(&self) -> bool {
        self.0.starts_with(META)
    }

    /// True if clients cannot write the stream. That applies to indexes, point-in-time names
    /// ([`crate::moment`]), snapshot loads ([`crate::snapshot`]), and the streams that record the
    /// cluster version ([`crate::cluster_version`]) and the registry of projections.
    pub fn is_virtual(&self) -> bool {
        annals_system_streams::is_derived(&self.0)
    }

    /// The stream whose metadata this stream holds, if it is a metastream.
    pub fn described(&self) -> Option<StreamName> {
        self.0
            .starts_with(META)
            .then(|| StreamName(self.0.slice_ref(&self.0[META.len()..])))
    }

    /// The stream of which this stream holds snapshots ([`crate::snapshot`]), if it does.
    pub fn snapshot_of(&self) -> Option<StreamName> {
        let (_, stream) = crate::snapshot::split(self.0.strip_prefix(crate::snapshot::PREFIX)?)?;
        Some(StreamName(self.0.slice_ref(stream)))
    }

    /// The target stream of the timer whose stream this is ([`crate::timer`]), if it is one.
    pub fn timer_of(&self) -> Option<StreamName> {
        let (target, _) = crate::timer::split(&self.0)?;
        Some(StreamName(self.0.slice_ref(target)))
    }

    /// The application's stream of which this stream holds snapshots or a timer, if it does.
    #[inline]
    pub fn subject(&self) -> Option<StreamName> {
        if !self.is_system() {
            return None;
        }
        self.snapshot_of().or_else(|| self.timer_of())
    }

    /// The stream that holds this stream's metadata.
    pub fn metastream(&self) -> StreamName {
        StreamName(ByteString::from(format!("{META}{}", self.0)))
    }
}

impl fmt::Display for StreamName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> StreamName {
        StreamName::new(text).expect("a valid name")
    }

    #[test]
    fn unusual_names_are_names() {
        for text in [
            "a/b",
            "a@b",
            "a b",
            "größe-ü",
            "$settings",
            "$$a",
            "日本語-1",
            "..",
            "-",
        ] {
            assert_eq!(name(text).as_str(), text);
        }
    }

    #[test]
    fn an_invalid_name_is_rejected_with_the_reason() {
        assert_eq!(StreamName::new(""), Err(Invalid::Empty));
        assert_eq!(StreamName::new("$$"), Err(Invalid::Empty));
        assert_eq!(StreamName::new("a\nb"), Err(Invalid::Control));
        assert_eq!(
            StreamName::new("x".repeat(513)),
            Err(Invalid::TooLong { bytes: 513 })
        );
        assert_eq!(
            StreamName::from_utf8(bytes::Bytes::from_static(b"\xff")),
            Err(Invalid::NotUtf8)
        );
        assert!(StreamName::new(format!("$${}", "x".repeat(512))).is_ok());
    }

    #[test]
    fn a_metastream_knows_its_stream() {
        assert_eq!(name("$$order-1").described(), Some(name("order-1")));
        assert_eq!(name("order-1").metastream(), name("$$order-1"));
        assert_eq!(name("order-1").described(), None);
        assert_eq!(name("$$$settings").described(), Some(name("$settings")));
    }

    #[test]
    fn a_stream_of_snapshots_knows_what_they_are_of() {
        assert_eq!(
            name("$snapshot-cart-3@order-1").snapshot_of(),
            Some(name("order-1"))
        );
        assert_eq!(name("$snapshot-cart@a@b").snapshot_of(), Some(name("a@b")));
        for other in [
            "order-1",
            "$snapshot-cart",
            "$snapshot-@a",
            "$snapshot-cart@",
            "$snapshot-cart@$settings",
            "$$order-1",
        ] {
            assert_eq!(name(other).snapshot_of(), None, "{other}");
        }
    }

    #[test]
    fn an_index_is_read_only() {
        for (text, is_virtual) in [
            ("$all", true),
            ("$ce-order", true),
            ("$et-T", true),
            (crate::cluster_version::STREAM, true),
            ("$at-1@order-1", true),
            ("$$$at-1@order-1", true),
            ("$load-cart-3@order-1", true),
            ("$snapshot-cart-3@order-1", false),
            ("$settings", false),
            ("$$$ce-a", false),
            ("ce-a", false),
        ] {
            assert_eq!(name(text).is_virtual(), is_virtual, "{text}");
        }
    }
}
