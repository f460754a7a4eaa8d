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
    "/acts/add-member",
    "/acts/append",
    "/acts/cancel-rebuild",
    "/acts/confirm-rebuild",
    "/acts/create-key",
    "/acts/create-projection",
    "/acts/create-service-account",
    "/acts/create-user",
    "/acts/delete",
    "/acts/delete-projection",
    "/acts/disable-projection",
    "/acts/disable-user",
    "/acts/drain",
    "/acts/drop",
    "/acts/drop-connector",
    "/acts/edit-projection",
    "/acts/enable-projection",
    "/acts/enable-user",
    "/acts/erase",
    "/acts/group-settings",
    "/acts/hand-over",
    "/acts/lift-hold",
    "/acts/log-level",
    "/acts/metadata",
    "/acts/password",
    "/acts/pause-connector",
    "/acts/place-hold",
    "/acts/redact",
    "/acts/remove-member",
    "/acts/replay",
    "/acts/replay-connector",
    "/acts/reset-projection",
    "/acts/resume",
    "/acts/resume-connector",
    "/acts/retry",
    "/acts/retry-erasure",
    "/acts/revoke-key",
    "/acts/skip",
    "/acts/start-scavenge",
    "/acts/stop-scavenge",
    "/acts/tombstone",
    "/acts/truncate",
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
        assert!(!exists(&["acts", "unknown"]));
    }

    #[test]
    fn only_forms_can_be_posted() {
        assert!(allows_method(&["acts", "delete"], &Method::POST));
        assert!(!allows_method(&["acts", "delete"], &Method::DELETE));
        assert!(!allows_method(&["streams"], &Method::POST));
    }
}
