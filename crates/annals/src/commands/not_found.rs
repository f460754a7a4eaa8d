//! Suggests an existing name for a stream, a group or a projection that was not found.
//!
//! The names come from the server's listings, which contain only what the caller may see. If a
//! listing fails or is slow, there is no suggestion.

use std::time::Duration;

use annals_client::printable::shell_name;
use annals_client::{Client, Lifetimes};
use clap::ArgMatches;

use crate::Connection;
use crate::guess::is_similar;
use crate::ignored::arguments::command_of;
use crate::layers::distance;

/// The longest time for which a suggestion delays the error.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The number of streams that one listing compares.
const STREAMS_MAX: u32 = 1_000;

/// Returns the arguments that the user may have meant, for a command that has failed with "not found".
pub(crate) async fn suggestion(matches: &ArgMatches, connection: &Connection) -> Option<String> {
    let client = Client::new(connection.settings_for_completion()?);
    let (_, arguments) = command_of(matches);
    let argument = |id| arguments.try_get_one::<String>(id).ok().flatten();
    let search = async {
        match matches.subcommand_name()? {
            "stream" => stream(&client, argument("stream")?).await,
            "group" => group(&client, argument("source")?, argument("group")?).await,
            "projection" => projection(&client, argument("name")?).await,
            _ => None,
        }
    };
    tokio::time::timeout(TIMEOUT, search).await.ok()?
}

async fn stream(client: &Client, name: &str) -> Option<String> {
    // There may be millions of streams, so list those that share a long, a short and no prefix.
    let cluster = client.cluster();
    let length = name.chars().count();
    let mut known = Vec::new();
    for shared in [length.saturating_sub(1), length / 2, 0] {
        let prefix: String = name.chars().take(shared).collect();
        let listed = cluster
            .list_streams(&prefix, "", STREAMS_MAX, name.starts_with('$'))
            .await;
        known.extend(listed.ok()?.into_iter().map(|stream| stream.name));
    }
    closest(name, known).map(|found| shell_name(&found).to_string())
}

async fn group(client: &Client, source: &str, name: &str) -> Option<String> {
    let words = |source: &str, name: &str| format!("{} {}", shell_name(source), shell_name(name));
    let mut listed = client.groups().list(None).await.ok()?;
    listed.retain(|group| {
        is_similar(&group.event_source, source) && is_similar(&group.group_name, name)
    });
    let known = listed
        .iter()
        .map(|group| words(&group.event_source, &group.group_name));
    closest(&words(source, name), known.collect())
}

async fn projection(client: &Client, name: &str) -> Option<String> {
    let listed = client.projections().list(Lifetimes::All).await.ok()?;
    let known = listed.into_iter().map(|info| info.name);
    closest(name, known.collect()).map(|found| shell_name(&found).to_string())
}

/// Returns the most similar name. If the name itself exists, something else was not found.
fn closest(name: &str, mut known: Vec<String>) -> Option<String> {
    known.retain(|other| is_similar(other, name));
    let closest = known.into_iter().min_by_key(|other| distance(other, name));
    closest.filter(|other| other != name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_other_than_the_given_one_is_suggested() {
        let known = || {
            ["order-12", "order-1", "Totals"]
                .map(str::to_owned)
                .to_vec()
        };
        assert_eq!(closest("orders-1", known()).as_deref(), Some("order-1"));
        assert_eq!(closest("totals", known()).as_deref(), Some("Totals"));
        assert_eq!(closest("order-1", known()), None);
        assert_eq!(closest("invoice", known()), None);
    }
}
