//! Actions: everything in the console that changes something.
//!
//! An action is a function that returns an [`ActionPlan`]: a description of the effect, and the work as
//! a future that has not been polled. Only [`handle`] runs that work, and only if
//!
//! - the form was posted with the CSRF token (the router checks this),
//! - neither the fields nor the state that the preview was based on have changed since the preview, and
//! - for a destructive action, the user has typed the name of its object.
//!
//! The node enforces the permissions. Each confirmed action is recorded in the audit trail, and so is
//! its denial.

mod cluster;
mod connectors;
mod dry_run;
mod erasures;
mod groups;
mod keys;
mod plan;
mod projections;
mod streams;
mod users;

use std::time::Duration;

use annals_client::Place;
use axum::response::{IntoResponse as _, Redirect, Response};
use http::StatusCode;
use maud::{Html, html};

pub(crate) use self::plan::CONFIRMATION_FIELDS;
use self::plan::{ActionForm, ActionPlan, Planned, form_digest};
use crate::context::RequestContext;
use crate::problem::{HttpProblem, Result};
use crate::view::layout::WebPage;
use crate::view::parts;

/// How long to wait for this node to apply an action before the next page is shown.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Shows the form and the preview of an action, or executes it if the request confirms the preview.
pub(crate) async fn handle(
    context: &RequestContext,
    name: &str,
    is_posted: bool,
) -> Result<Response> {
    if context.console.options.read_only {
        return Err(HttpProblem::forbidden(
            "this console is read-only (`console_read_only`)",
        ));
    }
    let _slot = context.console.budget.response_slot(&context.client).await;

    // Plan the action. If it has fields, show an error together with them, so that no input is lost.
    let mut form = ActionForm::new(is_posted);
    let mut problem = None;
    let mut plan = match plan_action(context, name, &mut form).await {
        Ok(plan) => plan,
        Err(error) if form.has_fields() => {
            problem = Some(error);
            None
        }
        Err(error) => return Err(error),
    };

    // Execute it if it is confirmed. After a failure, show the error and a new preview.
    let is_confirmed = is_posted && context.params.flag("confirm");
    if is_confirmed && let Some(plan) = &mut plan {
        match execute(context, name, plan).await {
            Ok(Some(result)) => {
                return Ok(WebPage::new(&form.title, html! {}, result).respond(context));
            }
            Ok(None) => {
                let next = plan.next.as_ref().unwrap_or(&form.back);
                return Ok(Redirect::to(&format!("{next}?done=true")).into_response());
            }
            Err(error) => problem = Some(error),
        }
    }

    let body = render(context, &form, plan.as_ref(), problem.as_ref());
    let status = problem.map_or(StatusCode::OK, |problem| problem.status());
    let page = WebPage::new(&form.title, html! {}, body);
    Ok(page.with_status(status).respond(context))
}

/// Defines [`NAMES`] and `plan_action` from one table, so that each action has a route.
macro_rules! actions {
    (|$context:ident, $form:ident| $($name:literal => $plan:expr,)*) => {
        pub(crate) const NAMES: &[&str] = &[$($name),*];

        async fn plan_action<'a>($context: &'a RequestContext, name: &str, $form: &mut ActionForm) -> Planned<'a> {
            match name {
                $($name => $plan,)*
                _ => Err(HttpProblem::not_found("unknown action")),
            }
        }
    };
}

actions! {
    |context, form|
    "append" => streams::append(context, form).await,
    "metadata" => streams::set_metadata(context, form).await,
    "truncate" => streams::truncate(context, form).await,
    "delete" => streams::delete(context, form, streams::Deletion::Soft).await,
    "tombstone" => streams::delete(context, form, streams::Deletion::Tombstone).await,

    "redact" => erasures::redact(context, form).await,
    "erase" => erasures::erase(context, form).await,
    "retry-erasure" => erasures::retry(context, form),
    "place-hold" => erasures::place_hold(context, form),
    "lift-hold" => erasures::lift_hold(context, form).await,

    "replay" => groups::replay_parked(context, form).await,
    "drop" => groups::drop_parked(context, form).await,
    "group-settings" => groups::change_settings(context, form).await,

    "create-projection" => projections::create(context, form).await,
    "edit-projection" => projections::edit(context, form).await,
    "retry" => projections::retry(context, form).await,
    "skip" => projections::skip(context, form).await,
    "enable-projection" => projections::enable(context, form).await,
    "disable-projection" => projections::disable(context, form).await,
    "reset-projection" => projections::reset(context, form).await,
    "delete-projection" => projections::delete(context, form).await,
    "confirm-rebuild" => projections::confirm_rebuild(context, form).await,
    "cancel-rebuild" => projections::cancel_rebuild(context, form).await,

    "pause-connector" => connectors::pause(context, form),
    "resume-connector" => connectors::resume(context, form),
    "replay-connector" => connectors::replay_parked(context, form).await,
    "drop-connector" => connectors::drop_parked(context, form).await,

    "add-member" => cluster::add_member(context, form),
    "remove-member" => cluster::remove_member(context, form).await,
    "hand-over" => cluster::transfer_leadership(context, form),
    "drain" => cluster::drain(context, form),
    "resume" => cluster::resume(context, form),
    "start-scavenge" => cluster::start_scavenge(context, form),
    "stop-scavenge" => cluster::stop_scavenge(context, form),
    "log-level" => cluster::set_log_level(context, form),

    "create-user" => users::create(context, form),
    "password" => users::set_password(context, form),
    "enable-user" => users::enable(context, form),
    "disable-user" => users::disable(context, form),
    "create-service-account" => users::create_service_account(context, form),
    "create-key" => keys::create(context, form).await,
    "revoke-key" => keys::revoke(context, form),
}

async fn execute(
    context: &RequestContext,
    name: &str,
    plan: &mut ActionPlan<'_>,
) -> Result<Option<Html>> {
    plan.check_confirmation(&context.params)?;

    // Record the action first, because it can take effect even if this request is cancelled.
    let credentials = context.client.headers().into_headers();
    let action = format!("console:{name}");
    let node = &context.console.node;
    node.audit(credentials, context.peer, action, plan.object.clone())
        .await;

    let result = (&mut plan.work).await?;

    // Wait until this node has applied the change. If that fails, the next page is slightly stale,
    // and its footer shows the position that it reflects.
    let linearizable = context.client.linearizable().events();
    let barrier = linearizable.locate(Place::Position(0), None);
    let _ = tokio::time::timeout(APPLY_TIMEOUT, barrier).await;
    Ok(result)
}

fn render(
    context: &RequestContext,
    form: &ActionForm,
    plan: Option<&ActionPlan<'_>>,
    problem: Option<&HttpProblem>,
) -> Html {
    html! {
        form.action.fields method="post" {
            input type="hidden" name="token" value=(context.csrf_token);
            @if let Some(problem) = problem {
                (parts::problem(problem))
                @if plan.is_some() && problem.status().is_server_error() {
                    p.notice.warning { "The action may have been applied anyway. Check before you retry it." }
                }
            }
            @if form.has_fields() {
                .card.fields {
                    (form.fields)
                    .buttons {
                        button.primary[plan.is_none()] formnovalidate { "Preview" }
                        @if plan.is_none() { a.button href=(form.back) { "Cancel" } }
                    }
                }
            }
            @if let Some(plan) = plan {
                (preview(plan, &form_digest(&context.params), &form.back))
            }
        }
    }
}

fn preview(plan: &ActionPlan<'_>, digest: &str, back: &str) -> Html {
    html! {
        section #preview.card.fields.dangerous[plan.is_destructive] {
            h2 { "What will happen" }
            (plan.effect)
            input type="hidden" name="previewed" value=(digest);
            input type="hidden" name="seen" value=(plan.observed_state);
            @if plan.is_destructive {
                label {
                    span { "Type " code { (plan.object) } " to confirm" }
                    input name="typed" autocomplete="off" required;
                }
            }
            .buttons {
                button.primary name="confirm" value="true" { (plan.button) }
                a.button href=(back) { "Cancel" }
            }
        }
    }
}
