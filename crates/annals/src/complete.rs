//! Shell completion. The shell calls this program, which requests the names of streams, groups,
//! projections, nodes and accounts from the server.
//!
//! The user is waiting, so the timeout is short. On any failure (no server, no permission, timeout)
//! nothing is offered and no message is printed. Other users choose the names, and the names end up
//! in a command line, so only names without special shell characters are offered.

use std::ffi::OsStr;
use std::time::Duration;

use annals_client::{Client, Lifetimes, Settings};
use annals_server::Config;
use clap_complete::CompleteEnv;
use clap_complete::engine::CompletionCandidate;

use crate::Connection;
use crate::codes::{PAGES, title};
use crate::contexts::Contexts;
use crate::output::Output;

/// The environment variable that the shell sets to request completions.
pub(crate) const VARIABLE: &str = "ANNALS_COMPLETE";

/// Timeout for fetching a list of names.
const TIMEOUT: Duration = Duration::from_millis(900);

/// Maximum number of names to offer.
const OFFERED_MAX: u32 = 100;

/// Prints completions and exits, if the shell requested them.
pub(crate) fn complete_if_requested(command: fn() -> clap::Command) {
    CompleteEnv::with_factory(command).var(VARIABLE).complete();
}

/// Contexts of this user.
pub(crate) fn contexts() -> Vec<CompletionCandidate> {
    let contexts = Contexts::path()
        .and_then(|path| Contexts::load(&path))
        .unwrap_or_default();
    let offered = contexts
        .contexts
        .into_iter()
        .filter(|(name, _)| is_plain(name));
    offered
        .map(|(name, context)| CompletionCandidate::new(name).help(Some(context.server.into())))
        .collect()
}

/// Error codes.
pub(crate) fn codes() -> Vec<CompletionCandidate> {
    let offered = PAGES
        .iter()
        .map(|(code, page)| CompletionCandidate::new(*code).help(Some(title(page).into())));
    offered.collect()
}

/// Options of a node.
pub(crate) fn options() -> Vec<CompletionCandidate> {
    Config::OPTIONS
        .iter()
        .filter(|option| !option.is_hidden())
        .map(|option| CompletionCandidate::new(option.name))
        .collect()
}

/// Streams whose names start with the typed prefix.
pub(crate) fn streams(typed: &OsStr) -> Vec<CompletionCandidate> {
    let Some(prefix) = typed.to_str().map(str::to_owned) else {
        return Vec::new();
    };
    fetch_candidates(async |client| {
        let found = client
            .cluster()
            .list_streams(&prefix, "", OFFERED_MAX, false)
            .await
            .unwrap_or_default();
        found.into_iter().map(|stream| stream.name).collect()
    })
}

/// Sources of consumer groups.
pub(crate) fn sources() -> Vec<CompletionCandidate> {
    fetch_candidates(async |client| {
        groups_of(&client)
            .await
            .into_iter()
            .map(|(source, _)| source)
            .collect()
    })
}

/// Groups of the source that is already on the line.
pub(crate) fn groups() -> Vec<CompletionCandidate> {
    let line = words();
    fetch_candidates(async |client| {
        let groups = groups_of(&client).await.into_iter();
        groups
            .filter(|(source, _)| line.contains(source))
            .map(|(_, group)| group)
            .collect()
    })
}

/// Projections.
pub(crate) fn projections() -> Vec<CompletionCandidate> {
    fetch_candidates(async |client| {
        let found = client
            .projections()
            .list(Lifetimes::All)
            .await
            .unwrap_or_default();
        found.into_iter().map(|info| info.name).collect()
    })
}

/// Members of the cluster.
pub(crate) fn nodes() -> Vec<CompletionCandidate> {
    fetch_candidates(async |client| match client.cluster().status().await {
        Ok(status) => status.nodes.into_iter().map(|node| node.name).collect(),
        Err(_) => Vec::new(),
    })
}

/// Accounts.
pub(crate) fn accounts() -> Vec<CompletionCandidate> {
    fetch_candidates(async |client| {
        let found = client.users().list(None).await.unwrap_or_default();
        found.into_iter().map(|user| user.login).collect()
    })
}

/// Identity providers.
pub(crate) fn providers() -> Vec<CompletionCandidate> {
    fetch_candidates(async |client| {
        let found = client.identities().providers().await.unwrap_or_default();
        found.into_iter().map(|provider| provider.name).collect()
    })
}

/// The latest erasures.
pub(crate) fn erasures() -> Vec<CompletionCandidate> {
    // The server's default page is short, because it computes a report for each erasure.
    fetch_candidates(async |client| match client.erasures().list(0, None).await {
        Ok(page) => page.erasures.iter().map(|one| one.id.to_string()).collect(),
        Err(_) => Vec::new(),
    })
}

/// Legal holds.
pub(crate) fn holds() -> Vec<CompletionCandidate> {
    fetch_candidates(async |client| {
        let found = client.holds().list().await.unwrap_or_default();
        found.into_iter().map(|hold| hold.name).collect()
    })
}

async fn groups_of(client: &Client) -> Vec<(String, String)> {
    let found = client.groups().list(None).await.unwrap_or_default();
    found
        .into_iter()
        .map(|group| (group.event_source, group.group_name))
        .collect()
}

/// Fetches candidates from the server that the command line, environment or context selects.
fn fetch_candidates(fetch: impl AsyncFnOnce(Client) -> Vec<String>) -> Vec<CompletionCandidate> {
    let Some(settings) = connection(&words()).settings_for_completion() else {
        return Vec::new();
    };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    else {
        return Vec::new();
    };
    let client = Client::new(with_short_timeouts(settings));
    let found = runtime.block_on(async { tokio::time::timeout(TIMEOUT, fetch(client)).await });
    // A running DNS lookup keeps a thread. Do not wait for it.
    runtime.shutdown_background();
    let mut names = found.unwrap_or_default();
    names.retain(|name| is_plain(name));
    names.sort();
    names.dedup();
    names
        .into_iter()
        .take(OFFERED_MAX as usize)
        .map(CompletionCandidate::new)
        .collect()
}

/// Limits the client to one attempt within [`TIMEOUT`].
fn with_short_timeouts(settings: Settings) -> Settings {
    Settings {
        max_discover_attempts: 1,
        gossip_timeout: settings.gossip_timeout.min(TIMEOUT),
        default_deadline: settings.default_deadline.min(TIMEOUT),
        ..settings
    }
}

/// Returns the words of the line being completed, which shells pass after `--`.
fn words() -> Vec<String> {
    let words = std::env::args_os().skip_while(|word| word != "--").skip(1);
    words
        .map(|word| word.to_string_lossy().into_owned())
        .collect()
}

/// Returns the connection flags on the line.
fn connection(words: &[String]) -> Connection {
    let after = |flag: &str| {
        let (at, first) = words
            .iter()
            .enumerate()
            .rfind(|(_, word)| word.starts_with(flag))?;
        let value = match first.strip_prefix(flag)? {
            "" => words.get(at + 1)?,
            rest => rest.strip_prefix('=')?,
        };
        // bash passes words as typed, including quotes.
        Some(value.trim_matches(['\'', '"']).to_owned())
    };
    Connection {
        server: after("--server"),
        context: after("--context"),
        output: Output::Table,
    }
}

/// Returns true if every shell treats the name literally. `:`, `=` and `@` are also rejected,
/// because bash splits words at them.
fn is_plain(name: &str) -> bool {
    let plain =
        |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/' | '+' | ',');
    !name.is_empty() && !name.starts_with('-') && name.chars().all(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_without_special_shell_characters_are_offered() {
        for name in ["order-1", "a.b_c", "a/b", "annals-0.annals-headless"] {
            assert!(is_plain(name), "{name}");
        }
        for name in [
            "",
            "-y",
            "--yes",
            "$ce-order",
            "a b",
            "a;rm",
            "`x`",
            "a\nb",
            "a'b",
            "a\"b",
            "*",
            "~",
            "a:b",
            "é",
        ] {
            assert!(!is_plain(name), "{name:?}");
        }
    }

    #[test]
    fn the_server_is_the_one_that_the_line_names() {
        let of = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let connection = connection(&words);
            (connection.server, connection.context)
        };
        assert_eq!(of("annals stream read s"), (None, None));
        assert_eq!(
            of("annals stream --server kdb://a read").0.as_deref(),
            Some("kdb://a")
        );
        assert_eq!(
            of("annals stream --server=kdb://a?tls=false read")
                .0
                .as_deref(),
            Some("kdb://a?tls=false")
        );
        assert_eq!(
            of("annals stream --server 'kdb://a?tls=false' read")
                .0
                .as_deref(),
            Some("kdb://a?tls=false")
        );
        assert_eq!(
            of("annals --context prod stream ls").1.as_deref(),
            Some("prod")
        );
        assert_eq!(of("annals stream ls --server"), (None, None));
    }
}
