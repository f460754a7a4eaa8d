//! Actions on connectors.

use maud::html;

use super::plan::{ActionForm, ActionPlan, Planned};
use crate::context::RequestContext;
use crate::problem::Result;
use crate::view::format::counted;
use crate::view::links;

/// The number of events that the preview of a drop lists.
const LISTED_MAX: u64 = 10;

pub(super) fn pause<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let name = requested_connector(context, form, "Pause")?;
    let effect =
        html! { p { "The connector finishes its current batch, and keeps its checkpoint." } };
    let work = async move { context.client.connectors().set_paused(name, true).await };
    Ok(Some(ActionPlan::new("Pause", name, effect, work)))
}

pub(super) fn resume<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let name = requested_connector(context, form, "Resume")?;
    let effect = html! { p { "The connector resumes from its checkpoint." } };
    let work = async move { context.client.connectors().set_paused(name, false).await };
    Ok(Some(ActionPlan::new("Resume", name, effect, work)))
}

pub(super) async fn replay_parked<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let name = requested_connector(context, form, "Replay parked events of")?;
    let ParkedRange { before, count } = requested_range(context, name).await?;
    let effect = html! {
        p {
            "The connector redelivers " b { (counted(count, "parked event")) } ", oldest first. "
            "Events that fail again are parked again."
        }
    };
    let work = async move { context.client.connectors().replay(name, before).await };
    Ok(Some(
        ActionPlan::new("Replay", name, effect, work).based_on(before),
    ))
}

pub(super) async fn drop_parked<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let name = requested_connector(context, form, "Drop parked events of")?;
    let ParkedRange { before, count } = requested_range(context, name).await?;
    let connectors = context.client.connectors();
    let oldest = connectors
        .parked_records(name, count.min(LISTED_MAX), |_| true)
        .await?;
    let is_replaying = connectors.info(name).await?.is_replaying(before);
    let effect = html! {
        @if is_replaying {
            p.notice.warning { "A replay is pending, and may already have sent some of these events." }
        }
        p {
            "The connector will never deliver " b { (counted(count, "parked event")) } ". "
            "Events from the log remain in their streams."
        }
        @for record in oldest {
            p { code { (record.origin) } " " (record.reason) }
        }
    };
    let work = async move { connectors.drop_parked(name, before).await };
    let plan = ActionPlan::new("Drop", name, effect, work);
    let observed = format!("{before} {is_replaying}");
    Ok(Some(plan.destructive().based_on(observed)))
}

/// Returns the parameter `name`, and sets the title of the form.
fn requested_connector<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
    verb: &str,
) -> Result<&'a str> {
    let name = context.params.required("name")?;
    form.set_page(format!("{verb} {name}"), links::path("connectors", name));
    Ok(name)
}

/// The oldest `count` parked events, which are those below the revision `before`.
struct ParkedRange {
    before: u64,
    count: u64,
}

/// Returns the events up to the revision in the parameter `through`, or all that are parked now.
async fn requested_range(context: &RequestContext, name: &str) -> Result<ParkedRange> {
    let parked = context.client.connectors().parked(name).await?;
    let through = context.params.number("through")?.unwrap_or(u64::MAX);
    let before = through.saturating_add(1).min(parked.revisions.end);
    Ok(ParkedRange {
        before,
        count: parked.count_before(before),
    })
}
