//! What remains of a definition when its script is reclaimed.
//!
//! The results of a projection, and the states that a script has folded, outlive the script. Permissions need to
//! know who owned it, and an erasure needs to know what it read. So the stub of a definition keeps its outline.

use serde::{Deserialize, Serialize};

use super::{Inline, STREAMS, UPDATED};
use crate::event::own_id;
use crate::{EventId, Position};

/// A definition without its script. As JSON, the keys that both have are the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Outline {
    /// The login name of the owner.
    pub run_as: Option<String>,
    /// `Continuous`, `OneTime` or `Transient`.
    pub mode: String,
    /// True if the streams that it emits to are tracked.
    pub track_emitted_streams: bool,
    /// The encoded description of what the script reads, and of where it writes results.
    pub source: String,
    /// True if it is an [`Inline`] projection.
    pub is_inline: bool,
    /// True if it is inline, and each stream is a partition.
    pub is_keyed_by_stream: bool,
}

impl Outline {
    /// Reads the data of a definition or of its stub. `None` if that is neither.
    pub fn parse(json: &[u8]) -> Option<Outline> {
        let mut outline: Outline = annals_json::from_slice(json).ok()?;
        if let Some(query) = annals_json::field::<String>(json, "query")
            && Inline::is_definition(&query)
        {
            outline.is_inline = true;
            outline.is_keyed_by_stream =
                Inline::parse(&query).is_ok_and(|inline| inline.is_keyed_by_stream());
        }
        Some(outline)
    }

    /// Returns the data that the stub of a definition keeps. It is empty if the definition states nothing.
    pub fn for_stub(definition: &[u8]) -> Vec<u8> {
        match Outline::parse(definition) {
            Some(outline) if outline != Outline::default() => {
                serde_json::to_vec(&outline).expect("an outline is serializable")
            }
            Some(_) | None => Vec::new(),
        }
    }
}

/// True if an event is a definition that a change of a projection has written.
pub fn is_definition(stream: &str, position: Position, id: EventId, event_type: &str) -> bool {
    event_type == UPDATED && stream.starts_with(STREAMS) && id == own_id(stream, position)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stub_keeps_the_outline_and_nothing_of_the_script() {
        for (query, is_inline) in [("// secret", false), (r#"{"secret":1}"#, true)] {
            let definition = serde_json::json!({"query": query, "runAs": "ann", "source": "CAE="});
            let definition = definition.to_string().into_bytes();
            let expected = Some(Outline {
                run_as: Some("ann".to_owned()),
                source: "CAE=".to_owned(),
                is_inline,
                ..Outline::default()
            });

            let kept = Outline::for_stub(&definition);
            assert_eq!(Outline::parse(&definition), expected);
            assert_eq!(Outline::parse(&kept), expected);
            assert_eq!(crate::projection::owner_in(&kept).as_deref(), Some("ann"));
            assert!(!String::from_utf8_lossy(&kept).contains("secret"));
        }
    }
}
