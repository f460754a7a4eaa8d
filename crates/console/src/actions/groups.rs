//! Actions on consumer groups.

use annals_client::{Group, RetryDelay};
use http::StatusCode;
use maud::html;

use super::plan::{ActionForm, ActionPlan, Planned};
use super::streams::visible_revisions;
use crate::context::RequestContext;
use crate::problem::{HttpProblem, Result};
use crate::view::format::counted;
use crate::view::links;
use crate::view::parts::{field, table};

const RETRY_DELAY_LABEL: &str = "Retry delay (such as 1s..1m, or none)";

pub(super) async fn replay_parked<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let group = requested_group(context, form, "Replay parked messages of")?;
    let before = requested_end(context)?;
    let count = count_parked(context, &group, before).await?;
    let effect = html! {
        p {
            "The group redelivers " b { (counted(count, "parked message")) } ", oldest first. "
            "Messages that fail again are parked again."
        }
    };
    let name = group.name.clone();
    let work = async move { context.client.groups().replay(&group, before).await };
    Ok(Some(ActionPlan::new("Replay", &name, effect, work)))
}

pub(super) async fn drop_parked<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let group = requested_group(context, form, "Drop parked messages of")?;
    let requested = requested_end(context)?;
    let count = count_parked(context, &group, requested).await?;

    // Other messages can replace the previewed ones without a change of the count, so the drop needs a fixed end.
    let before = match requested {
        Some(before) => Some(before),
        None => end_of_parked(context, &group).await?,
    };
    let effect = html! {
        @if before.is_none() {
            p.notice.warning {
                "You may not read the parked messages, so this drops all that are parked when you confirm, "
                "including newer ones."
            }
        }
        p {
            "The group will never deliver " b { (counted(count, "parked message")) } ". "
            "The events remain in their streams."
        }
    };
    let name = group.name.clone();
    let work = async move { context.client.groups().drop_parked(&group, before).await };
    let plan = ActionPlan::new("Drop", &name, effect, work);
    let observed = format!("{count} {}", before.unwrap_or_default());
    Ok(Some(plan.destructive().based_on(observed)))
}

pub(super) async fn change_settings<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let params = &context.params;
    let group = requested_group(context, form, "Change the settings of")?;
    let mut wanted = context.client.groups().describe(&group).await?;
    let retry_delay = wanted.retry_delay.unwrap_or(RetryDelay::NONE);
    let info = &mut wanted.info;
    let settings = [
        (
            "Retries before a message is parked",
            "retries",
            &mut info.max_retry_count,
        ),
        (
            "Message timeout (ms)",
            "timeout",
            &mut info.message_timeout_milliseconds,
        ),
        (
            "Maximum number of consumers (0 for no limit)",
            "consumers",
            &mut info.max_subscriber_count,
        ),
        (
            "Checkpoint interval (ms)",
            "checkpoint",
            &mut info.check_point_after_milliseconds,
        ),
    ];
    form.fields = html! {
        @for (label, name, current) in &settings {
            @let current = current.to_string();
            (field(label, name, params.raw(name).unwrap_or(&current)))
        }
        @let current = retry_delay.to_string();
        (field(RETRY_DELAY_LABEL, "delay", params.raw("delay").unwrap_or(&current)))
    };
    if !form.is_submitted {
        return Ok(None);
    }

    // Apply the submitted values to `wanted`, and remember what changes.
    let mut changes = Vec::new();
    for (label, name, value) in settings {
        if let Some(new) = params.number::<i32>(name)?
            && new != *value
        {
            changes.push((label, value.to_string(), new.to_string()));
            *value = new;
        }
    }
    if let Some(text) = params.get("delay") {
        let parsed = text.parse::<RetryDelay>();
        let new = parsed.map_err(|error| HttpProblem::invalid(error.to_string()))?;
        if new != retry_delay {
            changes.push((RETRY_DELAY_LABEL, retry_delay.to_string(), new.to_string()));
            wanted.retry_delay = Some(new);
        }
    }
    if changes.is_empty() {
        return Err(HttpProblem::invalid("the settings are unchanged"));
    }

    let rows = html! {
        @for (label, old, new) in changes {
            tr {
                td { (label) }
                td.number { (old) }
                td.number { b { (new) } }
            }
        }
    };
    let effect = html! {
        (table("Changes", &["Setting", "#Now", "#Afterwards"], &rows))
        p {
            "This disconnects " (counted(wanted.info.connections.len(), "consumer")) ". "
            "In-flight messages are redelivered."
        }
    };
    let work = async move { context.client.groups().update(&wanted).await };
    Ok(Some(ActionPlan::new("Save", &group.name, effect, work)))
}

/// Returns the group in the parameters `source` and `group`, and sets the title of the form.
fn requested_group(context: &RequestContext, form: &mut ActionForm, verb: &str) -> Result<Group> {
    let source = context.params.required("source")?;
    let name = context.params.required("group")?;
    form.set_page(format!("{verb} {name}"), links::group(source, name));
    Ok(Group {
        source: source.to_owned(),
        name: name.to_owned(),
    })
}

/// Converts the inclusive parameter `through` to an exclusive revision. `None` selects all messages.
fn requested_end(context: &RequestContext) -> Result<Option<u64>> {
    let through = context.params.number::<u64>("through")?;
    Ok(through.map(|through| through.saturating_add(1)))
}

/// Returns the revision after the newest parked message. `None` if the user may not read them.
async fn end_of_parked(context: &RequestContext, group: &Group) -> Result<Option<u64>> {
    match visible_revisions(context, &group.parked()).await {
        Ok(revisions) => Ok(Some(revisions.map_or(0, |(_, last)| last + 1))),
        Err(problem) if problem.status() == StatusCode::FORBIDDEN => Ok(None),
        Err(problem) => Err(problem),
    }
}

/// Counts the parked messages below a revision, or all of them.
async fn count_parked(context: &RequestContext, group: &Group, before: Option<u64>) -> Result<u64> {
    let Some(before) = before else {
        let info = context.client.groups().info(group).await?;
        return Ok(info.parked_message_count.unsigned_abs());
    };
    let stream = group.parked();
    let Some((first, last)) = visible_revisions(context, &stream).await? else {
        return Ok(0);
    };
    let end = before.min(last + 1);
    Ok(end.saturating_sub(first))
}
