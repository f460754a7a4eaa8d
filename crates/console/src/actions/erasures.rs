//! Actions that erase events, and that place and lift legal holds.

use annals_client::erasures::{EventReference, Hold, Preview, Request, Retry, Scope, Subject};
use maud::{Html, html};
use uuid::Uuid;

use super::plan::{ActionForm, ActionPlan, Planned};
use crate::api::erasures::parse_id;
use crate::context::RequestContext;
use crate::pages::erasures::{FILTERED, copies, kept, scope};
use crate::parameters::Parameters;
use crate::problem::HttpProblem;
use crate::view::format::{NO_VALUE, clip, count, counted};
use crate::view::links;
use crate::view::parts::{checkbox, param_field, select, table};

const REBUILD_LABEL: &str = "Rebuild the projections whose states cannot be corrected otherwise";
const REBUILD_WARNING: &str =
    "A projection that is rebuilt loses the effect of every event that retention has removed.";
const EMITTED_LABEL: &str =
    "Also redact the events that projections have emitted for the erased ones";
const EMITTED_WARNING: &str = "The emitted events are erased permanently, even if they have no personal data, such as bookings.";
const REASON_LABEL: &str = "Reason (kept permanently, so it must not contain personal data)";

pub(super) async fn redact<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let params = &context.params;
    let text = params.required("event")?;
    let event: EventReference = text
        .parse()
        .map_err(|error| HttpProblem::invalid(format!("`event` is invalid: {error}")))?;
    let back = match &event {
        EventReference::Position(position) => format!("/events/{position}"),
        EventReference::Revision { stream, revision } => {
            format!("{}/{revision}", links::path("streams", stream))
        }
    };
    form.set_page(format!("Redact the event {event}"), back);
    form.fields = html! {
        (param_field(context, REASON_LABEL, "reason"))
        (checkbox(context, REBUILD_LABEL, "rebuild"))
        (checkbox(context, EMITTED_LABEL, "emitted"))
    };
    if !form.is_submitted {
        return Ok(None);
    }
    plan_erasure(context, "Redact", text, Subject::events([event])).await
}

pub(super) async fn erase<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let params = &context.params;
    let stream = params.required("stream")?;
    form.set_page(format!("Erase {stream}"), links::path("streams", stream));
    form.fields = html! {
        (param_field(context, REASON_LABEL, "reason"))
        (checkbox(context, "Tombstone the stream, so that its name can never be used again", "tombstone"))
        (checkbox(context, REBUILD_LABEL, "rebuild"))
        (checkbox(context, EMITTED_LABEL, "emitted"))
    };
    if !form.is_submitted {
        return Ok(None);
    }
    let subject = Subject {
        tombstone: params.flag("tombstone"),
        ..Subject::stream(stream)
    };
    plan_erasure(context, "Erase", stream, subject).await
}

async fn plan_erasure<'a>(
    context: &'a RequestContext,
    button: &'static str,
    object: &str,
    subject: Subject,
) -> Planned<'a> {
    let params = &context.params;
    let request = Request {
        id: erasure_id(params),
        subject,
        reason: params.required("reason")?.to_owned(),
        rebuild: params.flag("rebuild"),
        emitted: params.flag("emitted"),
    };
    let erasures = context.client.erasures();
    let preview = erasures.preview(&request).await?;
    let effect = describe(&request, &preview);

    // The number of events changes if the stream is appended to after the preview.
    let observed = format!("{} {}", request.id, preview.event_count);
    let next = format!("/erasures/{}", request.id);
    let work = async move { erasures.start(&request).await };
    let plan = ActionPlan::new(button, object, effect, work)
        .destructive()
        .based_on(observed)
        .redirect_to(next);
    Ok(Some(plan))
}

/// Returns the id from the preview that a form confirms, so that a form that is submitted twice starts
/// one erasure. A new preview gets a new id.
fn erasure_id(params: &Parameters) -> Uuid {
    if params.flag("confirm")
        && let Some((id, _)) = params.text("seen").split_once(' ')
        && let Ok(id) = id.parse()
    {
        return id;
    }
    Uuid::new_v4()
}

/// Describes the number of events that a request would erase.
fn erased_events(preview: &Preview) -> String {
    let count = counted(preview.event_count, "event");
    match (preview.filtered, preview.event_count) {
        (true, 0) => "events that your account may not read".to_owned(),
        (true, _) => format!("at least {count}"),
        (false, _) => count,
    }
}

fn describe(request: &Request, preview: &Preview) -> Html {
    let rows = html! {
        @for event in &preview.events {
            tr {
                td.number { (count(event.position)) }
                td.name { (clip(&event.stream, 200)) }
                td.number { (count(event.revision)) }
                td.name { (clip(&event.event_type, 200)) }
                td.name { (clip(event.correlation_id.as_deref().unwrap_or(NO_VALUE), 200)) }
            }
        }
    };
    let columns = ["#Position", "Stream", "#Revision", "Type", "Correlation id"];
    let omitted = preview
        .event_count
        .saturating_sub(preview.events.len() as u64);
    html! {
        p {
            "This permanently erases the data, metadata and author of "
            b { (erased_events(preview)) } ". "
            @if !request.subject.streams.is_empty() {
                @if request.subject.tombstone { "The stream name can never be used again." }
                @else { "The stream is deleted, and its name can be reused." }
            }
        }
        @if preview.filtered { p.notice { (FILTERED) } }
        (table("Erased events", &columns, &rows))
        @if omitted > 0 { p.quiet { "And " (count(omitted)) " more." } }
        h3 { "What remains" }
        (kept(&preview.kept, preview.filtered))
        h3 { "Affected copies" }
        @if preview.copies.is_empty() {
            p { "No copy was found in the log, a projection, a connector or a recorded backup." }
        } @else {
            p { "Each copy is shown with the state that it would end in." }
            (copies(&preview.copies))
        }
        @if request.emitted { p.notice.warning { (EMITTED_WARNING) } }
        @if request.rebuild { p.notice.warning { (REBUILD_WARNING) } }
    }
}

pub(super) fn retry<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let id = parse_id(context.params.required("id")?)?;
    form.set_page("Retry the erasure", format!("/erasures/{id}"));
    form.fields = html! {
        (checkbox(context, REBUILD_LABEL, "rebuild"))
        (checkbox(context, EMITTED_LABEL, "emitted"))
    };
    if !form.is_submitted {
        return Ok(None);
    }

    let rebuild = context.params.flag("rebuild");
    let emitted = context.params.flag("emitted");
    let effect = html! {
        p { "The job searches again for copies of the erased events, and removes them." }
        @if rebuild { p.notice.warning { (REBUILD_WARNING) } }
        @if emitted { p.notice.warning { (EMITTED_WARNING) } }
    };
    let work = async move {
        context
            .client
            .erasures()
            .retry(id, Retry { rebuild, emitted })
            .await
    };
    let mut plan = ActionPlan::new("Retry", &id.to_string(), effect, work);
    plan.is_destructive = rebuild || emitted;
    Ok(Some(plan))
}

pub(super) fn place_hold<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let params = &context.params;
    let kinds = [
        ("stream", "One stream"),
        ("prefix", "All streams with a prefix"),
    ];
    form.set_page("Place a legal hold", "/holds");
    form.fields = html! {
        (param_field(context, "Name", "name"))
        (select("Covers", "kind", params.text("kind"), &kinds))
        (param_field(context, "Stream or prefix", "scope"))
        (param_field(context, REASON_LABEL, "reason"))
        (checkbox(context, "Immutable: also reject deletions, truncations and stricter retention", "immutable"))
    };
    if !form.is_submitted {
        return Ok(None);
    }

    let covered = params.required("scope")?.to_owned();
    let hold = Hold {
        name: params.required("name")?.to_owned(),
        scope: match params.text("kind") {
            "stream" => Scope::Stream(covered),
            "prefix" => Scope::Prefix(covered),
            _ => return Err(HttpProblem::invalid("`kind` must be stream or prefix")),
        },
        reason: params.required("reason")?.to_owned(),
        immutable: params.flag("immutable"),
    };
    let effect = html! {
        p { "Until the hold is lifted, no scavenge and no erasure removes events of " (scope(&hold)) "." }
        @if hold.immutable { p { "Deletions, truncations and stricter retention are rejected." } }
        @else { p { "Deletions and retention can still hide the events." } }
    };
    let name = hold.name.clone();
    let work = async move { context.client.holds().place(&hold).await };
    Ok(Some(ActionPlan::new("Place the hold", &name, effect, work)))
}

pub(super) async fn lift_hold<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let name = context.params.required("name")?;
    form.set_page(format!("Lift the legal hold {name}"), "/holds");
    let holds = context.client.holds();
    let listed = holds.list().await?;
    let Some(hold) = listed.iter().find(|hold| hold.name == name) else {
        return Err(HttpProblem::not_found("legal hold not found"));
    };
    let effect = html! {
        p { "The hold covers " (scope(hold)) ". Its reason is: " (clip(&hold.reason, 512)) }
        p {
            "Unless another hold covers them, the events can then be erased, and the next scavenge "
            "permanently removes those that are hidden."
        }
    };
    let work = async move { holds.lift(name).await };
    let plan = ActionPlan::new("Lift the hold", name, effect, work).destructive();
    Ok(Some(plan))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::params;

    #[test]
    fn a_repeated_confirmation_keeps_its_id_and_a_new_preview_does_not() {
        let id = Uuid::new_v4();
        assert_eq!(
            erasure_id(&params(&format!("seen={id}+3&confirm=true"))),
            id
        );
        assert_ne!(erasure_id(&params(&format!("seen={id}+3"))), id);
    }
}
