//! `/users` and `/audit`: accounts, their API keys, default permissions and the audit trail.

use std::time::SystemTime;

use annals_client::system_streams::names;
use annals_client::{ApiKey, Direction, Recorded, User};
use chrono::DateTime;
use maud::{Html, html};

use super::event_list::{self, EventRange};
use super::stream;
use crate::context::RequestContext;
use crate::problem::Result;
use crate::selection::{self, EventSelection};
use crate::view::content::{json_field, raw_json_field};
use crate::view::format::{clip, time};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::parts::{paged, param_field, table};
use crate::view::policies;

pub(crate) async fn users(context: &RequestContext) -> Result<WebPage> {
    let users = context.client.users().list(None).await?;
    let settings = selection::last_event(&context.client, names::SETTINGS).await?;
    let settings = settings.map(|event| event.data).unwrap_or_default();
    let user_stream_acl = raw_json_field(&settings, "$userStreamAcl");
    let system_stream_acl = raw_json_field(&settings, "$systemStreamAcl");

    let policies = selection::last_event(&context.client, names::POLICIES).await?;

    let (shown, pager) = paged(context, &users);
    let rows = html! { @for user in shown { (user_row(context, user)) } };
    let body = html! {
        (no_authentication_warning(context))
        (table("Accounts", &["Login", "Name", "Groups", "Status", "Actions"], &rows))
        (pager)
        @if let Some(event) = &policies { (policies::rules(context, &event.data)) }
        h2 { "Default permissions" }
        .card {
            p {
                code { "$admins" } " have all permissions. " code { "$ops" }
                " operate the cluster and groups, and start and stop projections. " code { "$ops" } " and "
                code { "$deployers" } " create projections of their own."
            }
            p {
                b { "Streams. " }
                (stream::describe_acl(user_stream_acl, "Every account may read, append and delete."))
            }
            p {
                b { "System streams. " }
                (stream::describe_acl(system_stream_acl, "Only administrators have permissions."))
            }
            p.quiet {
                "The defaults are the last event of " (links::stream(names::SETTINGS))
                ". The metadata of a stream overrides them."
            }
        }
    };
    let actions = html! {
        a.button href="/providers" { "Identity providers" }
        (action_button(context, "New account", "create-user", &[]))
        (action_button(context, "New service account", "create-service-account", &[]))
    };
    Ok(WebPage::new("Users", actions, body))
}

pub(crate) async fn keys(context: &RequestContext) -> Result<WebPage> {
    let login = context.segment("login");
    let account = context.client.keys().list(login).await?;
    let rows = html! { @for key in &account.keys { (key_row(context, login, key)) } };
    let columns = ["Id", "Description", "Created", "Expires", "Actions"];
    let body = html! {
        (no_authentication_warning(context))
        @if account.is_service_account {
            p { "This is a service account. It has no password, and cannot sign in to the console." }
        }
        @if account.keys.is_empty() {
            p.empty { "The account has no API keys." }
        } @else {
            (table("API keys", &columns, &rows))
        }
        @if !account.delegates.is_empty() {
            p { "Members of these groups may have projections run as this account: " (account.delegates.join(", ")) }
        }
    };
    let actions = html! {
        @if context.is_admin() { (action_button(context, "New key", "create-key", &[("login", login)])) }
    };
    let title = format!("API keys of {login}");
    Ok(WebPage::new(&title, actions, body))
}

fn key_row(context: &RequestContext, login: &str, key: &ApiKey) -> Html {
    let target = [("login", login), ("id", key.id.as_str())];
    html! {
        tr {
            td { code { (key.id) } }
            td.prose { (key.description) }
            td { (time(key.created)) }
            td {
                @if let Some(expires) = key.expires { (time(expires)) } @else { "never" }
                @if key.is_expired() { " " span.badge.bad { "expired" } }
            }
            td { (action_button(context, "Revoke", "revoke-key", &target)) }
        }
    }
}

fn user_row(context: &RequestContext, user: &User) -> Html {
    let target = [("login", user.login.as_str())];
    html! {
        tr {
            td.name { b { (user.login) } }
            td.name { (clip(&user.full_name, 80)) }
            td.prose { (clip(&user.groups.join(", "), 400)) }
            td {
                @if user.disabled { span.badge.bad { "disabled" } } @else { span.badge.good { "active" } }
            }
            td {
                .buttons {
                    a.button href=(links::keys(&user.login)) { "API keys" }
                    (action_button(context, "Set password", "password", &target))
                    @if user.disabled { (action_button(context, "Enable", "enable-user", &target)) }
                    @else { (action_button(context, "Disable", "disable-user", &target)) }
                }
            }
        }
    }
}

pub(crate) async fn audit(context: &RequestContext) -> Result<WebPage> {
    let selection =
        EventSelection::parse(Some(names::AUDIT), &context.params, Direction::Backwards)?;
    let page = stream::read_page(context, &selection).await?;
    let rows = html! { @for selected in &page.events { (audit_row(&selected.event)) } };
    let columns = ["Time", "User", "Address", "Action", "Object", "Decision"];
    let entries = html! { @if !page.events.is_empty() { (table("Audit trail", &columns, &rows)) } };
    let nothing = html! { p.empty { "No matching entries." } };
    let range = EventRange::of(&selection);
    let listing = event_list::listing(context, &range, &page, entries, nothing).await?;
    let body = html! {
        (no_authentication_warning(context))
        form.filters {
            (param_field(context, "Contains", "text"))
            (event_list::range_fields(context))
            button { "Search" }
            a.button href="/audit?text=denied" { "Denials" }
        }
        (range.describe())
        (listing.render(context))
    };
    let export_path = links::path("streams", names::AUDIT) + "/events.csv";
    let actions = event_list::export_button(context, &export_path);
    Ok(WebPage::new("Audit trail", actions, body))
}

fn audit_row(event: &Recorded) -> Html {
    let field = |name: &str| clip(&json_field(&event.data, name).unwrap_or_default(), 200);
    // During a migration, the event has an earlier time than the action that it records.
    let at = DateTime::parse_from_rfc3339(&field("at")).map_or(event.created, SystemTime::from);
    let decision = field("decision");
    html! {
        tr {
            td { a href={ "/events/" (event.position) } { (time(at)) } }
            td.name { (field("who")) }
            td { (field("from")) }
            td { (field("act")) }
            td.name { (field("on")) }
            td.prose {
                span.badge.bad[decision == "denied"] { (decision) } " " (field("why"))
                @if let Some(omitted) = json_field(&event.data, "leftOut") { (omitted) " more omitted" }
            }
        }
    }
}

fn no_authentication_warning(context: &RequestContext) -> Html {
    html! {
        @if !context.console.options.has_accounts {
            p.notice.warning {
                "Authentication is disabled on this node. Accounts have no effect, and actions are not audited."
            }
        }
    }
}
