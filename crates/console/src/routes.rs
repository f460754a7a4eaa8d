//! The table of the console's routes.
//!
//! A path that is not listed here is not served, whatever the handlers match. So [`routes`] is complete,
//! and the permission matrix test detects every new page and action.

use http::Method;

use crate::api::openapi;

/// The paths for `GET`. `{name}` matches one segment, and `{*name}` matches all remaining segments.
const PAGES: &[&str] = &[
    "/",
    "/all",
    "/all.csv",
    "/audit",
    "/connectors",
    "/connectors/{name}",
    "/console.css",
    "/console.js",
    "/correlations/{id}",
    "/correlations/{id}/flow.svg",
    "/erasures",
    "/erasures/{id}",
    "/events",
    "/events.csv",
    "/events/{id}",
    "/events/{id}/{part}",
    "/explain/{code}",
    "/groups",
    "/groups/{source}/{name}",
    "/holds",
    "/icon.svg",
    "/openapi.json",
    "/operations",
    "/operations/configuration",
    "/operations/limits",
    "/operations/log",
    "/projections",
    "/projections/{name}",
    "/projections/{name}/state",
    "/projections/{name}/states",
    "/projections/{name}/states.csv",
    "/providers",
    "/search",
    "/sign-in/{provider}",
    "/sign-in/{provider}/callback",
    "/sql",
    "/streams",
    "/streams/{name}",
    "/streams/{name}/events.csv",
    "/streams/{name}/{revision}",
    "/users",
    "/users/{login}/keys",
    "/web",
    "/web/{*rest}",
];

/// The paths for `POST`. A `GET` shows their form.
const FORMS: &[&str] = &[
    "/sign-in",
    "/sign-out",
    "/sql",
    "/actions/add-member",
    "/actions/append",
    "/actions/cancel-rebuild",
    "/actions/confirm-rebuild",
    "/actions/create-key",
    "/actions/create-projection",
    "/actions/create-service-account",
    "/actions/create-user",
    "/actions/delete",
    "/actions/delete-projection",
    "/actions/disable-projection",
    "/actions/disable-user",
    "/actions/drain",
    "/actions/drop",
    "/actions/drop-connector",
    "/actions/edit-projection",
    "/actions/enable-projection",
    "/actions/enable-user",
    "/actions/erase",
    "/actions/group-settings",
    "/actions/hand-over",
    "/actions/lift-hold",
    "/actions/log-level",
    "/actions/metadata",
    "/actions/password",
    "/actions/pause-connector",
    "/actions/place-hold",
    "/actions/redact",
    "/actions/remove-member",
    "/actions/replay",
    "/actions/replay-connector",
    "/actions/reset-projection",
    "/actions/resume",
    "/actions/resume-connector",
    "/actions/retry",
    "/actions/retry-erasure",
    "/actions/revoke-key",
    "/actions/skip",
    "/actions/start-scavenge",
    "/actions/stop-scavenge",
    "/actions/tombstone",
    "/actions/truncate",
];

/// Returns the method and the path pattern of every route of the console and of the HTTP API.
pub fn routes() -> Vec<(&'static str, String)> {
    let pages = PAGES.iter().map(|path| ("GET", (*path).to_owned()));
    let forms = FORMS.iter().map(|path| ("POST", (*path).to_owned()));
    pages.chain(forms).chain(openapi::routes()).collect()
}

/// Returns true if the console has a route with these segments.
pub(crate) fn exists(path: &[&str]) -> bool {
    PAGES
        .iter()
        .chain(FORMS)
        .any(|pattern| matches(pattern, path))
}

/// Returns true if an existing route allows this method.
pub(crate) fn allows_method(path: &[&str], method: &Method) -> bool {
    let is_form = FORMS.iter().any(|pattern| matches(pattern, path));
    method == Method::GET || method == Method::HEAD || (method == Method::POST && is_form)
}

fn matches(pattern: &str, path: &[&str]) -> bool {
    let mut segments = path.iter();
    for expected in pattern.split('/').filter(|segment| !segment.is_empty()) {
        match segments.next() {
            Some(_) if expected.starts_with("{*") => return true,
            Some(segment) if expected.starts_with('{') || *segment == expected => {}
            Some(_) | None => return false,
        }
    }
    segments.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_paths_exist() {
        assert!(exists(&[]));
        assert!(exists(&["streams", "order-1", "0"]));
        assert!(exists(&["web", "a", "b"]));
        assert!(!exists(&["streams", "order-1", "0", "more"]));
        assert!(!exists(&["actions", "unknown"]));
    }

    #[test]
    fn only_forms_can_be_posted() {
        assert!(allows_method(&["actions", "delete"], &Method::POST));
        assert!(!allows_method(&["actions", "delete"], &Method::DELETE));
        assert!(!allows_method(&["streams"], &Method::POST));
    }
}
