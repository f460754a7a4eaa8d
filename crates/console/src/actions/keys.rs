//! Actions on API keys.

use std::time::Duration;

use maud::html;

use super::plan::{ActionForm, ActionPlan, Planned};
use crate::context::RequestContext;
use crate::problem::HttpProblem;
use crate::view::links;
use crate::view::parts::{copyable, hidden_fields, param_field};

const DAY_SECONDS: u64 = 24 * 60 * 60;

pub(super) async fn create<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let login = context.params.required("login")?;
    let back = links::keys(login);
    form.set_page(format!("New API key for {login}"), back.clone());
    form.fields = html! {
        (hidden_fields(context, &["login"]))
        (param_field(context, "Description", "description"))
        (param_field(context, "Lifetime in days (empty: the key does not expire)", "days"))
    };
    if !form.is_submitted {
        return Ok(None);
    }

    let description = context.params.text("description");
    let days: Option<u32> = match context.params.text("days").trim() {
        "" => None,
        days => {
            let invalid = |_| HttpProblem::invalid("The lifetime must be a whole number of days.");
            Some(days.parse().map_err(invalid)?)
        }
    };
    let lifetime = days.map(|days| Duration::from_secs(u64::from(days) * DAY_SECONDS));
    let effect = html! {
        p {
            "Whoever has the key can act as " b { (login) }
            @if let Some(days) = days { " for " (days) " days." } @else { " until it is revoked." }
            " The next page shows the key once."
        }
    };

    // Reloading that page posts the form again. It must not create a second key.
    let existing = context.client.keys().list(login).await?;
    let ids: Vec<&str> = existing.keys.iter().map(|key| key.id.as_str()).collect();

    let work = async move {
        let created = context
            .client
            .keys()
            .create(login, description, lifetime)
            .await?;
        Ok(html! {
            .card {
                p { "Copy the key now. It cannot be shown again. Use it as the password of " b { (login) } "." }
                (copyable(&created.secret))
                .buttons { a.button href=(back) { "Done" } }
            }
        })
    };
    let plan = ActionPlan::showing_result("Create", login, effect, work);
    Ok(Some(plan.based_on(ids.join(","))))
}

pub(super) fn revoke<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let login = context.params.required("login")?;
    let id = context.params.required("id")?;
    form.set_page(format!("Revoke an API key of {login}"), links::keys(login));
    let effect = html! {
        p { "Requests with the key " code { (id) } " are rejected, and its subscriptions end. This cannot be undone." }
    };
    let work = async move { context.client.keys().revoke(login, id).await };
    Ok(Some(
        ActionPlan::new("Revoke", login, effect, work).destructive(),
    ))
}
