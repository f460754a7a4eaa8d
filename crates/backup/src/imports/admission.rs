//! Checks of an event before it is sent: the name that its stream gets, and the rules for every
//! import.
//!
//! The rules are the cluster's own ([`annals_core::import::Candidate`]). So an event that it would
//! reject is reported with its line, and the others are imported.

use std::collections::HashMap;

use annals_core::import::Candidate;
use annals_core::system_streams::may_be_tombstoned;
use annals_core::system_streams::metadata_keys::PROPERTIES_ERROR;
use annals_core::{Content, EventType, StreamName, snapshot, timer};
use annals_store::{TimerWriter, check_timer};

use crate::error::Error;
use crate::line::{PortableEvent, TOMBSTONE, snapshot_parts};

/// The maximum number of characters of a name in an error message.
const SHOWN_CHARS_MAX: usize = 80;

/// Streams that are imported under another name, few enough to look at each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renames(HashMap<String, String>);

impl Renames {
    /// Parses arguments of the form `OLD=NEW`, each with two full stream names. The last `=`
    /// separates them, so the old name may contain `=`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if an argument has no `=`, a new name is invalid, or a name occurs twice.
    pub fn parse(texts: &[String]) -> Result<Renames, Error> {
        let mut renames = HashMap::new();
        for text in texts {
            let invalid =
                |why: &str| Error::Invalid(format!("cannot rename {}: {why}", shown(text)));
            let (old, new) = text
                .rsplit_once('=')
                .ok_or_else(|| invalid("expected OLD=NEW"))?;
            StreamName::new(new.to_owned()).map_err(|error| invalid(&error.to_string()))?;
            if old.starts_with("$$") || new.starts_with("$$") {
                return Err(invalid(
                    "rename the stream itself; its metadata is renamed with it",
                ));
            }
            if new.starts_with('$') {
                return Err(invalid("the new name is that of a system stream"));
            }
            if renames.values().any(|other| other == new) {
                return Err(invalid("another stream is already renamed to this name"));
            }
            if renames.insert(old.to_owned(), new.to_owned()).is_some() {
                return Err(invalid("the stream is already renamed to another name"));
            }
        }
        Ok(Renames(renames))
    }

    /// The event as it is to be sent. The metadata, timers and snapshots of a renamed stream go with it,
    /// and links to it lead to its new name.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the event is invalid, or its stream conflicts with a rename.
    pub fn admit(&self, event: &PortableEvent) -> Result<PortableEvent, Error> {
        let rejected =
            |why: String| Error::Invalid(format!("stream {}: {why}", shown(&event.stream)));
        let event = self.rename(event).map_err(rejected)?;
        check(&event).map_err(rejected)?;
        Ok(event)
    }

    fn rename(&self, event: &PortableEvent) -> Result<PortableEvent, String> {
        let mut event = event.clone();
        if self.0.is_empty() {
            return Ok(event);
        }
        let (marker, name) = match event.stream.strip_prefix("$$") {
            Some(described) => ("$$", described),
            None => ("", event.stream.as_str()),
        };
        if let Some(new) = self.0.get(name) {
            event.stream = format!("{marker}{new}");
        } else if let Some((snapshots, covered)) = snapshot_parts(name)
            && let Some(new) = self.0.get(covered)
        {
            event.stream = format!("{marker}{}{snapshots}@{new}", snapshot::PREFIX);
        } else if let Some((target, timer_name)) = timer::split(name)
            && let Some(new) = self.0.get(target)
        {
            event.stream = format!("{marker}{}", timer::stream_of(new, timer_name));
        } else if self.0.values().any(|new| new == name) {
            return Err("another stream is being renamed to this name".to_owned());
        }
        let target = link_target(&event)
            .and_then(|(revision, target)| Some((revision, self.0.get(target)?)));
        if let Some((revision, new)) = target {
            event.data = format!("{revision}@{new}").into();
        }
        Ok(event)
    }
}

fn check(event: &PortableEvent) -> Result<(), String> {
    let candidate = Candidate {
        stream: event.stream.as_str().into(),
        id: event.id,
        event_type: event.event_type.as_str().into(),
        content: if event.json {
            Content::Json
        } else {
            Content::Binary
        },
        metadata: event.metadata.clone(),
        data: event.data.clone(),
    };
    let (stream, checked) = candidate.check().map_err(|error| error.to_string())?;
    if !event.is_tombstone() {
        check_timer(&stream, &checked, TimerWriter::Server).map_err(|error| error.to_string())?;
    }

    if event.is_tombstone() && !may_be_tombstoned(stream.as_str()) {
        return Err("the server writes to this stream, so it cannot have a tombstone".to_owned());
    }

    // The revision of a tombstone would ask for a stub in place of every other one.
    let has_revision = event.revision.is_some_and(|revision| revision < TOMBSTONE);
    if event.revision.is_some() && !has_revision && !event.is_tombstone() {
        return Err("its revision is out of bounds".to_owned());
    }
    if event.is_stub() && (!has_revision || event.stream.starts_with('$')) {
        return Err("a stub needs a revision, and must not be in a system stream".to_owned());
    }
    match properties_error(&event.metadata) {
        Some(why) => Err(format!("the source could not return its metadata: {why}")),
        None => Ok(()),
    }
}

/// The source's reason for not showing the event's metadata, if it gave one.
fn properties_error(metadata: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(metadata)
        .ok()
        .filter(|text| text.contains(PROPERTIES_ERROR))?;
    annals_json::field(text.as_bytes(), PROPERTIES_ERROR)
}

/// The revision and the stream that an event leads to, if it is a link.
pub(crate) fn link_target(event: &PortableEvent) -> Option<(u64, &str)> {
    if event.event_type != EventType::LINK {
        return None;
    }
    let text = std::str::from_utf8(&event.data).ok()?;
    let (revision, stream) = text.split_once('@')?;
    Some((revision.parse().ok()?, stream))
}

/// Quotes a name for an error message, and truncates a long one.
pub(crate) fn shown(name: &str) -> String {
    match name.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{:?}… ({} bytes)", &name[..end], name.len()),
        None => format!("{name:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::tests::event;
    use uuid::Uuid;

    fn renames(texts: &[&str]) -> Result<Renames, Error> {
        Renames::parse(
            &texts
                .iter()
                .map(|text| (*text).to_owned())
                .collect::<Vec<_>>(),
        )
    }

    #[test]
    fn what_a_cluster_would_reject_is_rejected_with_stream_and_reason() {
        let long = "x".repeat(513);
        let lost = r#"{"$propertiesError":"it is infinite"}"#;
        let cases = [
            (
                event(&long, "T", ""),
                "x\"… (513 bytes): a stream name must not exceed 512 bytes",
            ),
            (
                event("a", "", ""),
                "stream \"a\": an event type must be 1 to",
            ),
            (
                PortableEvent {
                    id: Uuid::nil(),
                    ..event("a", "T", "")
                },
                "nil UUID",
            ),
            (
                PortableEvent {
                    revision: Some(TOMBSTONE),
                    ..event("$$a", crate::line::TOMBSTONE_TYPE, "")
                },
                "it cannot have a tombstone",
            ),
            (
                PortableEvent {
                    revision: Some(TOMBSTONE),
                    ..event("$user-admin", crate::line::TOMBSTONE_TYPE, "")
                },
                "it cannot have a tombstone",
            ),
            (
                PortableEvent {
                    metadata: lost.into(),
                    ..event("a", "T", "")
                },
                "it is infinite",
            ),
        ];
        for (event, why) in cases {
            let told = Renames::default().admit(&event).expect_err(why).to_string();
            assert!(told.contains(why), "{told}");
        }
        let mentions = PortableEvent {
            metadata: r#"{"a":"$propertiesError"}"#.into(),
            ..event("a", "T", "")
        };
        assert_eq!(
            Renames::default().admit(&mentions).expect("sound"),
            mentions
        );
    }

    #[test]
    fn a_renamed_stream_takes_its_metadata_and_links_along() {
        let long = "https://a.example/?id=".repeat(30);
        let renames = renames(&[&format!("{long}=short")]).expect("names");
        let admitted = |event| renames.admit(&event).expect("sound");
        assert_eq!(admitted(event(&long, "T", "1")), event("short", "T", "1"));
        assert_eq!(
            admitted(event(&format!("$${long}"), "$metadata", "{}")),
            event("$$short", "$metadata", "{}")
        );
        assert_eq!(
            admitted(event("links", "$>", &format!("7@{long}"))),
            event("links", "$>", "7@short")
        );
        assert_eq!(
            admitted(event("other", "T", "7@short")),
            event("other", "T", "7@short")
        );
        // Two streams would become one.
        assert!(renames.admit(&event("short", "T", "")).is_err());
    }

    #[test]
    fn invalid_renames_are_rejected_with_the_reason() {
        for (texts, why) in [
            (&["a"][..], "OLD=NEW"),
            (&["a="][..], "must not be empty"),
            (&["$$a=b"][..], "metadata is renamed with it"),
            (&["a=c", "b=c"][..], "another stream is already renamed"),
            (&["a=b", "a=c"][..], "renamed to another name"),
        ] {
            let told = renames(texts).expect_err(why).to_string();
            assert!(told.contains(why), "{told}");
        }
        assert!(
            renames(&["a=b", "b=a"]).is_ok(),
            "two streams change their names"
        );
    }
}
