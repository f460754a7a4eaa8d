//! Actions on projections.

use annals_client::{Error, Lifetime};
use maud::{Html, html};

use super::dry_run::dry_run;
use super::plan::{ActionForm, ActionPlan, Planned};
use crate::context::RequestContext;
use crate::problem::{HttpProblem, Result};
use crate::view::format::counted;
use crate::view::links;
use crate::view::parts::{checkbox, field, param_field, select, text_area};

const EXAMPLE_SCRIPT: &str = "fromCategory('order')
  .foreachStream()
  .when({
    $init: () => ({ events: 0 }),
    $any(state, event) {
      state.events += 1;
    },
  });";

/// What can happen to the existing states when a script is changed.
const STATE_OPTIONS: [(&str, &str); 2] = [
    ("keep", "Keep them and continue with this script"),
    ("rebuild", "Rebuild them alongside the current ones"),
];

pub(super) async fn create<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    form.set_page("New projection", "/projections");
    let script = context.params.raw("script").unwrap_or(EXAMPLE_SCRIPT);
    form.fields = html! {
        (param_field(context, "Name", "name"))
        (editor(context, script))
        (checkbox(context, "Allow it to emit events", "emit"))
    };
    if !form.is_submitted {
        return Ok(None);
    }

    let name = context.params.required("name")?;
    let emit = context.params.flag("emit");
    let dry_run = dry_run(context, script, None).await?;
    let effect = html! {
        (dry_run)
        p {
            "Once saved, the projection processes all events from the start"
            @if emit { ", and emits events for them" }
            "."
        }
    };
    let lifetime = Lifetime::Continuous {
        name: name.to_owned(),
        emit,
        track_emitted_streams: false,
    };
    let work = async move { context.client.projections().create(&lifetime, script).await };
    let plan = ActionPlan::new("Save", name, effect, work);
    Ok(Some(plan.redirect_to(links::path("projections", name))))
}

pub(super) async fn edit<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let params = &context.params;
    let name = requested_projection(context, form, "Edit")?;
    let projections = context.client.projections();

    // The editor starts with the requested version, or with the current one.
    let versions = projections.versions(name).await?;
    let current = versions.iter().find(|version| version.current);
    let initial = match params.number::<u64>("version")? {
        Some(revision) => versions.iter().find(|version| version.revision == revision),
        None => current,
    };
    let initial_script = initial.map_or("", |version| version.script.as_str());
    let script = params.raw("script").unwrap_or(initial_script).to_owned();
    form.fields = html! {
        (editor(context, &script))
        (select("Existing states", "states", params.text("states"), &STATE_OPTIONS))
    };
    if !form.is_submitted {
        return Ok(None);
    }

    let dry_run = dry_run(context, &script, Some(name)).await?;
    let owner = current.map_or("", |version| version.user.as_str());
    let owner_warning = owner_warning(context, owner);
    let plan = if params.text("states") == "rebuild" {
        let effect = html! {
            (dry_run)
            (owner_warning)
            p { "All events are processed again. The old states are served until the new ones have caught up." }
        };
        let work = async move { projections.rebuild(name, Some(&script), None).await };
        ActionPlan::new("Rebuild", name, effect, work)
    } else {
        let effect = html! {
            (dry_run)
            (owner_warning)
            p.notice.warning {
                b { "The stored states do not change." }
                " This script processes only failed events and new events. "
                "To get the states of the dry run, choose “Rebuild them”."
            }
        };
        let work = async move { projections.update(name, &script, None).await };
        ActionPlan::new("Save", name, effect, work)
    };

    // Do not overwrite a version that was saved after the preview.
    let latest_revision = versions.first().map_or(0, |latest| latest.revision);
    Ok(Some(plan.based_on(latest_revision)))
}

pub(super) async fn retry<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let name = requested_projection(context, form, "Retry")?;
    let Failure {
        partition,
        position,
    } = requested_failure(context, name).await?;
    let effect = html! {
        p { "The script processes the event at position " (links::position(position)) " again." }
    };
    let work = async move { context.client.projections().retry(name, partition).await };
    Ok(Some(ActionPlan::new("Retry", name, effect, work)))
}

pub(super) async fn skip<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let name = requested_projection(context, form, "Skip an event in")?;
    let Failure {
        partition,
        position,
    } = requested_failure(context, name).await?;
    let effect = html! {
        p {
            "The event at position " (links::position(position)) " is not applied to the state. "
            "The projection continues after it."
        }
    };
    let work = async move { context.client.projections().skip(name, partition).await };
    let plan = ActionPlan::new("Skip", name, effect, work);
    Ok(Some(plan.destructive().based_on(position)))
}

pub(super) async fn enable<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let name = existing_projection(context, form, "Enable").await?;
    let effect = html! { p { "The projection resumes from its checkpoint." } };
    let work = async move { context.client.projections().enable(name).await };
    Ok(Some(ActionPlan::new("Enable", name, effect, work)))
}

pub(super) async fn disable<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let name = existing_projection(context, form, "Disable").await?;
    let effect =
        html! { p { "The projection stops. Its states remain readable, but become stale." } };
    let work = async move { context.client.projections().disable(name).await };
    Ok(Some(ActionPlan::new("Disable", name, effect, work)))
}

pub(super) async fn reset<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let name = requested_projection(context, form, "Reset")?;
    let info = context.client.projections().info(name).await?;
    let effect = html! {
        p {
            "All states are removed. The projection processes " (counted(info.events, "event"))
            " again, and emits events for them again."
        }
    };
    let work = async move { context.client.projections().reset(name).await };
    Ok(Some(
        ActionPlan::new("Reset", name, effect, work).destructive(),
    ))
}

pub(super) async fn delete<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let name = existing_projection(context, form, "Delete").await?;
    let effect = html! { p { "The projection and all its states are removed. Events that it has emitted remain." } };
    let work = async move {
        // A running projection must be disabled before it can be deleted. Try the deletion first,
        // because operators may disable projections that they may not delete.
        let projections = context.client.projections();
        let first_attempt = projections.delete(name).await;
        if matches!(first_attempt, Ok(()) | Err(Error::AccessDenied(_))) {
            return first_attempt;
        }
        projections.disable(name).await?;
        projections.delete(name).await
    };
    let plan = ActionPlan::new("Delete", name, effect, work);
    Ok(Some(
        plan.destructive().redirect_to("/projections".to_owned()),
    ))
}

pub(super) async fn confirm_rebuild<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let name = existing_projection(context, form, "Switch to the rebuilt states of").await?;
    let generation = context.params.number("generation")?.unwrap_or(0);
    let effect = html! { p { "The new states replace the old ones, although they lack events that were removed." } };
    let work = async move {
        context
            .client
            .projections()
            .confirm_rebuild(name, generation)
            .await
    };
    Ok(Some(
        ActionPlan::new("Switch", name, effect, work).destructive(),
    ))
}

pub(super) async fn cancel_rebuild<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let name = existing_projection(context, form, "Stop rebuilding").await?;
    let effect = html! { p { "The new states are discarded. The old ones remain." } };
    let work = async move { context.client.projections().cancel_rebuild(name).await };
    Ok(Some(ActionPlan::new("Stop rebuilding", name, effect, work)))
}

/// Returns the parameter `name`, and sets the title of the form.
fn requested_projection<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
    verb: &str,
) -> Result<&'a str> {
    let name = context.params.required("name")?;
    form.set_page(format!("{verb} {name}"), links::path("projections", name));
    Ok(name)
}

/// Like [`requested_projection`], but fails unless the projection exists and the caller may see it.
async fn existing_projection<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
    verb: &str,
) -> Result<&'a str> {
    let name = requested_projection(context, form, verb)?;
    context.client.projections().info(name).await?;
    Ok(name)
}

struct Failure<'a> {
    /// `None` if the whole projection is faulted.
    partition: Option<&'a str>,
    /// The position of the event that failed.
    position: u64,
}

/// Finds the failure of the partition in the parameter `partition`, or that of the whole projection.
async fn requested_failure<'a>(context: &'a RequestContext, name: &str) -> Result<Failure<'a>> {
    let projections = context.client.projections();
    let partition = context.params.text("partition");

    // The empty string is also the only partition of a projection that is not partitioned.
    if partition.is_empty() && projections.info(name).await?.is_faulted() {
        let checkpoint = projections.describe(name).await?.position;
        return Ok(Failure {
            partition: None,
            position: checkpoint + 1,
        });
    }

    let failures = projections.failed(name).await?;
    match failures
        .iter()
        .find(|failure| failure.partition == partition)
    {
        Some(failure) => Ok(Failure {
            partition: Some(partition),
            position: failure.position,
        }),
        None => Err(HttpProblem::not_found(
            "this partition has not failed, or has already recovered",
        )),
    }
}

fn editor(context: &RequestContext, script: &str) -> Html {
    let rows = script.lines().count().clamp(8, 30) + 1;
    let last = context.params.raw("last").unwrap_or("1000");
    html! {
        (text_area("Script", "script", "js", script, rows))
        (field("Number of recent events for the dry run (0 for all)", "last", last))
    }
}

/// Warns if the caller is editing another account's projection.
fn owner_warning(context: &RequestContext, owner: &str) -> Html {
    let is_owner = context.user.as_ref().is_some_and(|user| user.name == owner);
    html! {
        @if !owner.is_empty() && !is_owner {
            p.notice.warning {
                "This projection belongs to " b { (owner) } ". "
                "The script runs with the permissions of that account, which can also read and change it."
            }
        }
    }
}
