//! Definitions of projections: the data of the events `$ProjectionUpdated`.

use std::num::NonZero;

use annals_core::Revision;
use annals_core::projection::{Inline, Name, Outline, with_status};
use annals_log::Failure;
use annals_projector::EMPTY_SCRIPT;
use annals_projector::messages::Source;
use annals_store::Store;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::source::SourceFilter;

/// The maximum size of a script, in bytes.
/// Limit (projections): INVALID_ARGUMENT.
pub(crate) const SCRIPT_BYTES_MAX: usize = 1024 * 1024;

/// The maximum total size of the streams, categories, event types and options that a script names, in
/// bytes. Unlike the script, it is kept for ever.
/// Limit (projections): INVALID_ARGUMENT.
const SOURCE_BYTES_MAX: usize = 64 * 1024;

/// The definition of a projection. `query`, `mode`, `emit_enabled` and `track_emitted_streams` are stored as in
/// KurrentDB, whose deployment tool reads them. [`Definition::encode`] adds the other keys that it reads.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// The script, or the JSON of an inline projection.
    pub query: String,
    /// `Continuous`, `OneTime` or `Transient`.
    pub mode: String,
    /// True if the script may emit. This is a copy for other tools: the registry decides.
    #[serde(default)]
    pub emit_enabled: bool,
    /// True if the streams that it emits to are tracked, so that they can be deleted with it.
    #[serde(default)]
    pub track_emitted_streams: bool,
    /// The source of the script, as the engine has described it: an encoded
    /// [`Source`](annals_projector::messages::Source) in base64.
    #[serde(default)]
    pub source: String,
    /// The columns and indexes that the script declares, as [`Schema::as_json`] writes them. The log
    /// copies them from here into the registry.
    ///
    /// [`Schema::as_json`]: annals_core::projection::Schema::as_json
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    /// The login name of the owner, with whose permissions it reads and writes. None without authentication.
    #[serde(default)]
    pub run_as: Option<String>,
    /// True if it counts against the shares of its owner ([`annals_core::projection::Charge`]), who was no
    /// administrator when it was saved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub charged: bool,
    /// True if an update has changed the script and kept the states, and no rebuild has followed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_earlier_states: bool,
    /// The rate limit of a rebuild with this definition, in events per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild_rate: Option<NonZero<u32>>,
    /// The time at which it was saved, in 100 ns ticks since 1970. The time of its event is older while the
    /// clock of the log is held ([`annals_core::clock`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_at: Option<u64>,
    /// The metadata of its event, as a JSON object. It describes one request, so it is not loaded.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub properties: Option<String>,
    /// True if it was loaded from a stub, which has no script.
    #[serde(skip)]
    pub is_reclaimed: bool,
}

impl Definition {
    /// Returns the JSON that is stored as the data of the event.
    pub fn encode(&self) -> Bytes {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Stored<'a> {
            handler_type: &'static str,
            engine_version: u8,
            #[serde(flatten)]
            definition: &'a Definition,
        }
        let stored = Stored {
            handler_type: "JS",
            engine_version: 1,
            definition: self,
        };
        with_status(&serde_json::to_vec(&stored).expect("a definition is serializable"))
    }

    /// Reads a definition that the registry names. Blocking.
    ///
    /// After a restore to an earlier point, the registry can name a definition that is reclaimed. Its script is
    /// then empty, so that the projection faults, and can be edited or deleted.
    ///
    /// # Errors
    /// The store cannot be read, or there is no such event.
    pub fn load(store: &Store, name: &Name, revision: Revision) -> Result<Definition, Failure> {
        let definition = match store.stored_record_at(&name.definitions(), revision)? {
            Some(stub) if stub.is_reclaimed() => {
                Outline::parse(stub.data_slice()).map(|outline| Definition {
                    mode: outline.mode,
                    track_emitted_streams: outline.track_emitted_streams,
                    run_as: outline.run_as,
                    is_reclaimed: true,
                    ..Definition::default()
                })
            }
            Some(record) => annals_json::from_slice(record.data_slice()).ok(),
            None => None,
        };
        definition.ok_or_else(|| {
            tracing::error!(projection = %name, "the definition of a projection cannot be read");
            Failure::Broken
        })
    }

    /// True if the script defines nothing, so that the projection cannot run.
    pub fn is_empty(&self) -> bool {
        self.source.is_empty()
    }

    /// Returns the reason with which a projection faults if its definition [is empty](Definition::is_empty).
    pub(crate) fn empty_reason(&self) -> &'static str {
        if self.is_reclaimed {
            "the script is not in the restored backup, because it had already been reclaimed or redacted: \
             edit the projection, or delete it"
        } else {
            EMPTY_SCRIPT
        }
    }

    /// Returns what the script selects in the log of this store.
    ///
    /// # Errors
    /// The definition is damaged.
    pub(crate) fn filter(&self, store: &Store) -> Result<SourceFilter, Failure> {
        decode_filter(store, &self.source, Inline::is_definition(&self.query))
    }

    /// Returns the engine's description of the script.
    ///
    /// # Errors
    /// The definition is damaged.
    pub fn decode_source(&self) -> Result<Source, Failure> {
        decode_source(&self.source)
    }

    /// Returns the same definition with what its script selects.
    pub(crate) fn with_source(self, source: &Source) -> Definition {
        Definition {
            source: STANDARD.encode(source.encode_to_vec()),
            ..self
        }
    }
}

/// Returns what the `source` of a definition or of an [`Outline`] selects in the log of this store.
///
/// # Errors
/// It is damaged.
pub(crate) fn decode_filter(
    store: &Store,
    source: &str,
    is_inline: bool,
) -> Result<SourceFilter, Failure> {
    SourceFilter::of(decode_source(source)?, is_inline, store.category_rule())
}

fn decode_source(source: &str) -> Result<Source, Failure> {
    let bytes = STANDARD
        .decode(source)
        .map_err(|error| Failure::broken("reading a definition", &error))?;
    Source::decode(&bytes[..]).map_err(|error| Failure::broken("reading a definition", &error))
}

/// Checks that a new script's source is small enough to be kept for ever.
///
/// # Errors
/// [`Failure::Invalid`].
pub(crate) fn check_source_length(source: &Source) -> Result<(), Failure> {
    if source.encoded_len() > SOURCE_BYTES_MAX {
        let reason = format!(
            "the streams, categories, event types and options that a script names may have at most \
             {SOURCE_BYTES_MAX} bytes in total"
        );
        return Err(Failure::invalid("query", reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_cannot_move_its_bulk_into_the_part_that_is_kept() {
        let with_types = |count: usize| Source {
            event_types: vec!["T".repeat(62); count],
            ..Source::default()
        };
        assert!(check_source_length(&with_types(1_024)).is_ok());
        assert!(check_source_length(&with_types(1_025)).is_err());
    }
}
