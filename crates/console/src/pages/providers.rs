//! `/providers`: the identity providers. They are changed only with `annals auth provider`.

use annals_client::identities::Provider;
use maud::{Html, html};

use crate::context::RequestContext;
use crate::problem::Result;
use crate::view::format::clip;
use crate::view::layout::WebPage;
use crate::view::parts::{empty, table};

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let providers = context.client.identities().providers().await?;
    let rows = html! { @for provider in &providers { (row(provider)) } };
    let columns = ["Name", "Protocol", "Address", "State on this node"];
    let body = html! {
        @if providers.is_empty() {
            (empty("No identity provider is defined.", "annals auth provider apply corp.toml"))
        } @else {
            (table("Identity providers", &columns, &rows))
            p.quiet { code { "annals auth provider show NAME" } " prints a provider's settings and group mappings." }
        }
    };
    Ok(WebPage::new("Identity providers", html! {}, body))
}

fn row(provider: &Provider) -> Html {
    html! {
        tr {
            td.name { b { (provider.name) } }
            td { (provider.protocol) }
            td.prose { (clip(&provider.address, 200)) }
            td.prose {
                @match &provider.problem {
                    Some(problem) => { span.badge.bad { "unusable" } " " (clip(problem, 400)) }
                    None => span.badge.good { "ok" },
                }
            }
        }
    }
}
