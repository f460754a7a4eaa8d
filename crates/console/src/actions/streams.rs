//! Actions on streams.

use std::collections::BTreeMap;

use annals_client::conventions::Conventions;
use annals_client::system_streams::metadata_keys;
use annals_client::{Expected, NewEvent};
use maud::html;
use serde_json::value::{RawValue, to_raw_value};
use uuid::Uuid;

use super::plan::{ActionForm, ActionPlan, Planned};
use crate::api::json;
use crate::context::RequestContext;
use crate::pages::stream::describe_metadata;
use crate::parameters::Parameters;
use crate::problem::{HttpProblem, Result};
use crate::selection::{self, EventSearch};
use crate::view::content::{self, ContentView, TEXT_BYTES_MAX};
use crate::view::format::{count, counted};
use crate::view::links;
use crate::view::parts::{field, param_field, text_area};

/// The metadata keys that can hide events.
const RETENTION_KEYS: [&str; 3] = ["$maxAge", "$maxCount", "$tb"];

#[derive(Clone, Copy)]
pub(super) enum Deletion {
    /// The stream can be recreated.
    Soft,
    Tombstone,
}

pub(super) async fn append<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let params = &context.params;
    form.set_page(
        "Append an event",
        links::path("streams", params.text("stream")),
    );

    // The parameter `like` names an event that provides the initial values.
    let mut initial_type = String::new();
    let mut initial_data = "{}".to_owned();
    let mut initial_metadata = String::new();
    if let Some(like) = params.get("like")
        && let EventSearch::Found(template) = selection::find(&context.client, like, None).await?
    {
        initial_data = editable(&template.data)?;
        let conventions = context.client.conventions().await?.conventions;
        initial_metadata = reusable_metadata(&template.metadata, &conventions)?;
        initial_type = template.event_type;
    }
    let data = params.raw("data").unwrap_or(&initial_data);
    let metadata = params.raw("metadata").unwrap_or(&initial_metadata);
    form.fields = html! {
        (param_field(context, "Stream", "stream"))
        (field("Type", "type", params.raw("type").unwrap_or(&initial_type)))
        (text_area("Data (JSON)", "data", "json", data, 8))
        (text_area("Metadata (JSON, optional)", "metadata", "json", metadata, 3))
    };
    if !form.is_submitted {
        return Ok(None);
    }

    // Validate the input.
    let stream = params.required("stream")?;
    let event_type = params.required("type")?;
    let data = data.trim();
    let metadata = metadata.trim();
    if let Err(error) = annals_json::from_str::<&RawValue>(data) {
        return Err(HttpProblem::invalid(format!(
            "the data is not valid JSON: {error}"
        )));
    }
    if !metadata.is_empty() {
        parse_metadata(metadata)?;
    }

    // Derive the id from the preview and the content, so that a form that is submitted twice is written once.
    let preview_id = preview_id(params);
    let content = json::text(&[stream, event_type, data, metadata]);
    let event = NewEvent {
        id: Uuid::new_v5(&preview_id, content.as_bytes()),
        metadata: metadata.to_owned().into(),
        ..NewEvent::new(event_type, true, data.to_owned())
    };
    let effect = html! {
        p {
            "This " b { (event_type) } " event is appended to " b { (stream) } ". "
            "Subscribers receive it immediately, and it cannot be changed."
        }
        (content::show(data.as_bytes(), ContentView::Auto))
    };
    let work = context.client.append(stream, Expected::Any, vec![event]);
    Ok(Some(
        ActionPlan::new("Append", stream, effect, work).based_on(preview_id),
    ))
}

/// Returns an event's metadata without the keys that say where that very event came from: the ids of
/// its command and its flow, and what Annals has added.
fn reusable_metadata(metadata: &[u8], conventions: &Conventions) -> Result<String> {
    let text = editable(metadata)?;
    let Ok(mut fields) = parse_metadata(&text) else {
        return Ok(text);
    };
    fields.retain(|key, _| key == metadata_keys::TAGS || !key.starts_with('$'));
    for key in conventions
        .causation_keys()
        .chain(conventions.correlation_keys())
    {
        fields.remove(key);
    }
    Ok(json::text(&fields))
}

/// Returns the id of the preview that a form confirms, or a new id for a new preview.
fn preview_id(params: &Parameters) -> Uuid {
    if params.flag("confirm")
        && let Ok(id) = params.text("seen").parse()
    {
        return id;
    }
    Uuid::new_v4()
}

pub(super) async fn set_metadata<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let stream = requested_stream(context, form, "Set the metadata of")?;
    let (expected, old) = current_metadata(context, stream).await?;
    let new = context.params.raw("metadata").unwrap_or(&old);
    form.fields = html! {
        (text_area("Metadata (JSON)", "metadata", "json", new, 8))
        p.quiet {
            "For example "
            code { r#"{"$maxAge": 86400, "$maxCount": 1000, "$acl": {"$r": ["sales"]}}"# }
        }
    };
    if !form.is_submitted {
        return Ok(None);
    }

    let is_destructive = can_hide_events(new)?;
    let effect = html! {
        h3 { "Now" }
        (describe_metadata(old.as_bytes()))
        h3 { "Afterwards" }
        (describe_metadata(new.as_bytes()))
    };
    let work = context
        .client
        .set_metadata(stream, expected, new.to_owned());
    let mut plan = ActionPlan::new("Set metadata", stream, effect, work).based_on(expected);
    plan.is_destructive = is_destructive;
    Ok(Some(plan))
}

pub(super) async fn truncate<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let stream = requested_stream(context, form, "Truncate")?;
    let Some((first, last)) = visible_revisions(context, stream).await? else {
        return Err(HttpProblem::not_found("the stream has no events"));
    };
    form.fields = param_field(context, "First revision to keep", "keep");
    if !form.is_submitted {
        return Ok(None);
    }

    // A truncation must hide at least one event, and no future events.
    let lowest = first + 1;
    let end = last + 1;
    let keep = match context.params.number::<u64>("keep")? {
        Some(keep) if (lowest..=end).contains(&keep) => keep,
        _ => {
            return Err(HttpProblem::invalid(format!(
                "enter a revision between {lowest} and {end}"
            )));
        }
    };

    // Set `$tb` (truncate before), and preserve the rest of the metadata.
    let (expected, old) = current_metadata(context, stream).await?;
    let mut metadata = parse_metadata(&old)?;
    let truncate_before = to_raw_value(&keep).expect("a number is valid JSON");
    metadata.insert("$tb".to_owned(), truncate_before);

    let effect = html! {
        p {
            "This hides " b { (counted(keep - first, "event")) }
            " (revisions " (count(first)) " to " (count(keep - 1)) ") and keeps " (count(end - keep)) ". "
            "The next scavenge permanently removes hidden events."
        }
    };
    let work = context
        .client
        .set_metadata(stream, expected, json::text(&metadata));
    Ok(Some(
        ActionPlan::new("Truncate", stream, effect, work).destructive(),
    ))
}

pub(super) async fn delete<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
    deletion: Deletion,
) -> Planned<'a> {
    let (verb, consequence) = match deletion {
        Deletion::Soft => ("Delete", "The stream name can be reused."),
        Deletion::Tombstone => ("Tombstone", "The stream name can never be used again."),
    };
    let stream = requested_stream(context, form, verb)?;

    // With an expected revision, events that are appended after the preview are not deleted unseen.
    let (events, expected) = match visible_revisions(context, stream).await? {
        Some((first, last)) => (last - first + 1, Expected::Exactly(last)),
        None => (0, Expected::Any),
    };
    let effect = html! {
        p { "This hides " b { (counted(events, "event")) } ". The next scavenge permanently removes them." }
        p { (consequence) }
    };
    let work = async move {
        match deletion {
            Deletion::Soft => context.client.delete(stream, expected).await,
            Deletion::Tombstone => context.client.tombstone(stream, expected).await,
        }
    };
    let plan = ActionPlan::new(verb, stream, effect, work)
        .destructive()
        .based_on(expected)
        .redirect_to("/streams".to_owned());
    Ok(Some(plan))
}

/// Returns the first and the last visible revision of a stream, or `None` if it has no visible events.
pub(super) async fn visible_revisions(
    context: &RequestContext,
    stream: &str,
) -> Result<Option<(u64, u64)>> {
    let first = selection::first_event(&context.client, stream).await?;
    let last = selection::last_event(&context.client, stream).await?;
    let Some((first, last)) = first.zip(last) else {
        return Ok(None);
    };
    // The two reads are not atomic. Callers rely on `first <= last`.
    Ok(Some((first.revision.min(last.revision), last.revision)))
}

/// Returns the parameter `stream`, and sets the title of the form.
fn requested_stream<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
    verb: &str,
) -> Result<&'a str> {
    let stream = context.params.required("stream")?;
    form.set_page(format!("{verb} {stream}"), links::path("streams", stream));
    Ok(stream)
}

/// Returns the expected revision for replacing a stream's metadata, and the metadata.
async fn current_metadata(context: &RequestContext, stream: &str) -> Result<(Expected, String)> {
    match context.client.metadata(stream).await? {
        Some((revision, json)) => Ok((Expected::Exactly(revision), editable(&json)?)),
        None => Ok((Expected::NoStream, "{}".to_owned())),
    }
}

/// Returns content as a string for a text area, if it fits.
fn editable(bytes: &[u8]) -> Result<String> {
    match std::str::from_utf8(bytes) {
        Ok(text) if text.len() <= TEXT_BYTES_MAX => Ok(text.to_owned()),
        _ => Err(HttpProblem::invalid(
            "the content is binary or too large for a form: use the command line",
        )),
    }
}

fn can_hide_events(metadata: &str) -> Result<bool> {
    let metadata = parse_metadata(metadata)?;
    Ok(RETENTION_KEYS.iter().any(|key| metadata.contains_key(*key)))
}

fn parse_metadata(json: &str) -> Result<BTreeMap<String, Box<RawValue>>> {
    annals_json::from_str(json).map_err(|error| {
        HttpProblem::invalid(format!("the metadata is not a JSON object: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::params;

    #[test]
    fn metadata_with_a_retention_rule_is_destructive() {
        assert_eq!(can_hide_events(r#"{"$maxCount": 9}"#).ok(), Some(true));
        assert_eq!(can_hide_events(r#"{"\u0024tb": 9}"#).ok(), Some(true));
        assert_eq!(
            can_hide_events(r#"{"$acl": {}, "note": "$tb"}"#).ok(),
            Some(false)
        );
        assert_eq!(can_hide_events("[]").ok(), None);
    }

    #[test]
    fn a_similar_event_does_not_inherit_the_ids_of_a_command_or_a_flow() {
        let metadata = br#"{"$causationId":"c","$correlationId":"f","$tags":["a"],"user":1}"#;
        let reused = reusable_metadata(metadata, &Conventions::default());
        assert_eq!(reused.expect("text"), r#"{"$tags":["a"],"user":1}"#);
    }

    #[test]
    fn a_repeated_confirmation_keeps_its_id_and_a_new_preview_does_not() {
        let id = Uuid::new_v4();
        assert_eq!(preview_id(&params(&format!("seen={id}&confirm=true"))), id);
        assert_ne!(preview_id(&params(&format!("seen={id}"))), id);
    }
}
