//! Links between pages.

use annals_client::system_streams::names;
use maud::{Html, html};

use super::format::{clip, count};
use crate::context::RequestContext;
use crate::parameters::{segment, url};

/// Returns the path of a page in a section.
pub(crate) fn path(section: &str, name: &str) -> String {
    format!("/{section}/{}", segment(name))
}

/// Returns the path of the table of a projection's states.
pub(crate) fn states(projection: &str) -> String {
    path("projections", projection) + "/states"
}

/// Returns the path of the list of an account's API keys.
pub(crate) fn keys(login: &str) -> String {
    path("users", login) + "/keys"
}

/// Returns the path of a consumer group's page.
pub(crate) fn group(source: &str, name: &str) -> String {
    format!("{}/{}", path("groups", source), segment(name))
}

pub(crate) fn stream(name: &str) -> Html {
    html! { a href=(path("streams", name)) { (clip(name, 80)) } }
}

/// Links to the events that have a tag.
pub(crate) fn tag(tag: &str) -> Html {
    let index = format!("{}{tag}", names::TAG);
    html! { a href=(path("streams", &index)) { code { (clip(tag, 80)) } } }
}

/// Links to the event at a position.
pub(crate) fn event(position: u64, text: &str) -> Html {
    html! { a href={ "/events/" (position) } { (clip(text, 80)) } }
}

/// Links to the event at a position. Position 0 is the start of the log, and has no event.
pub(crate) fn position(position: u64) -> Html {
    html! { @if position == 0 { "0" } @else { (event(position, &count(position))) } }
}

/// Links to the target of a link event, whose data is `revision@stream`.
pub(crate) fn target(link: &[u8]) -> Html {
    let text = String::from_utf8_lossy(&link[..link.len().min(1_000)]);
    let (revision, stream) = text.split_once('@').unwrap_or_default();
    html! { a href={ (path("streams", stream)) "/" (segment(revision)) } { (clip(&text, 80)) } }
}

/// Returns a button that opens the form of an action, or nothing if the console is read-only.
pub(crate) fn action_button(
    context: &RequestContext,
    label: &str,
    name: &str,
    parameters: &[(&str, &str)],
) -> Html {
    if context.console.options.read_only {
        return html! {};
    }
    let href = url(&path("actions", name), parameters);
    html! { a.button href=(href) { (label) } }
}
