//! Messages for a name or a pattern that matches nothing.
//!
//! They go to standard error in every output format, and do not change the exit code: an empty result
//! is valid, but a misspelt name must not look like one.

use annals_client::Client;

/// Reports an empty result. `what` is a plural, such as `events`.
pub(super) fn report(what: &str) {
    eprintln!("no {what} found");
}

/// Warns if a command that also applies to future streams names one that does not exist yet.
pub(super) async fn check_stream(client: &Client, name: &str) {
    if let Some(names) = first_stream(client, name).await
        && !names.iter().any(|found| found == name)
    {
        eprintln!("warning: there is no stream {name:?} yet, or you may not read it");
    }
}

/// Warns as [`check_stream`] does, for a prefix of stream names.
pub(super) async fn check_prefix(client: &Client, prefix: &str) {
    if let Some(names) = first_stream(client, prefix).await
        && names.is_empty()
    {
        eprintln!("warning: no stream that you may read starts with {prefix:?} yet");
    }
}

/// Returns at most one name that starts with the prefix. `None` if the server cannot list them.
async fn first_stream(client: &Client, prefix: &str) -> Option<Vec<String>> {
    // `$all` and the indexes are in no listing.
    if prefix.starts_with('$') {
        return None;
    }
    let listed = client
        .cluster()
        .list_streams(prefix, "", 1, false)
        .await
        .ok()?;
    Some(listed.into_iter().map(|stream| stream.name).collect())
}
