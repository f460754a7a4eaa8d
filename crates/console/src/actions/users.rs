//! Actions on accounts.
//!
//! Passwords are entered in the preview, not in the form, so that they are never sent back in a page.

use maud::{Html, html};

use super::plan::{ActionForm, ActionPlan, Planned};
use crate::context::RequestContext;
use crate::problem::Result;
use crate::view::links;
use crate::view::parts::param_field;

pub(super) fn create<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    form.set_page("New account", "/users");
    form.fields = account_fields(context);
    if !form.is_submitted {
        return Ok(None);
    }

    let login = context.params.required("login")?;
    let full_name = context.params.text("name");
    let password = context.params.text("password");
    let groups = parse_groups(context.params.text("groups"));
    let permissions = describe_permissions(&groups);
    let effect = html! {
        p { b { (login) } " can sign in, and " (permissions) }
        (password_field())
    };
    let work = async move {
        context
            .client
            .users()
            .create(login, password, full_name, &groups)
            .await
    };
    Ok(Some(ActionPlan::new("Create", login, effect, work)))
}

pub(super) fn create_service_account<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    form.set_page("New service account", "/users");
    form.fields = account_fields(context);
    if !form.is_submitted {
        return Ok(None);
    }

    let login = context.params.required("login")?;
    let full_name = context.params.text("name");
    let groups = parse_groups(context.params.text("groups"));
    let effect = html! {
        p { b { (login) } " has no password and cannot sign in. With an API key, it " (describe_permissions(&groups)) }
    };
    let work = async move {
        let keys = context.client.keys();
        keys.create_service_account(login, full_name, &groups).await
    };
    let plan = ActionPlan::new("Create", login, effect, work);
    Ok(Some(plan.redirect_to(links::keys(login))))
}

pub(super) fn set_password<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let login = requested_account(context, form, "Set the password of")?;
    let password = context.params.text("password");
    let effect = html! {
        p { "Sessions and subscriptions that use the old password end immediately. API keys remain valid." }
        (password_field())
    };
    let work = async move { context.client.users().reset_password(login, password).await };
    Ok(Some(ActionPlan::new("Set password", login, effect, work)))
}

pub(super) fn enable<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let login = requested_account(context, form, "Enable")?;
    let effect = html! { p { "The account can be used again." } };
    let work = async move { context.client.users().enable(login).await };
    Ok(Some(ActionPlan::new("Enable", login, effect, work)))
}

pub(super) fn disable<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let login = requested_account(context, form, "Disable")?;
    let effect = html! {
        p { "The account's sessions and subscriptions end, its requests are rejected, and its projections stop." }
    };
    let work = async move { context.client.users().disable(login).await };
    Ok(Some(
        ActionPlan::new("Disable", login, effect, work).destructive(),
    ))
}

/// Returns the parameter `login`, and sets the title of the form.
fn requested_account<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
    verb: &str,
) -> Result<&'a str> {
    let login = context.params.required("login")?;
    form.set_page(format!("{verb} {login}"), "/users");
    Ok(login)
}

fn account_fields(context: &RequestContext) -> Html {
    html! {
        (param_field(context, "Login", "login"))
        (param_field(context, "Full name", "name"))
        (param_field(context, "Groups (comma-separated, such as $ops)", "groups"))
    }
}

fn describe_permissions(groups: &[String]) -> &'static str {
    if groups.iter().any(|group| group == "$admins") {
        "has all permissions."
    } else if groups.iter().any(|group| group == "$ops") {
        "may operate the cluster and back up all events."
    } else {
        "has the permissions that stream ACLs grant to the account or its groups."
    }
}

fn parse_groups(list: &str) -> Vec<String> {
    list.split(',')
        .map(str::trim)
        .filter(|group| !group.is_empty())
        .map(String::from)
        .collect()
}

fn password_field() -> Html {
    html! {
        label { "Password" input type="password" name="password" autocomplete="new-password" required; }
    }
}
