//! Shows that a system enforces conditions. The measured appends never conflict, so without this
//! check a system that ignores conditions would have the best figures.

use anyhow::{bail, ensure};
use futures::future::try_join_all;

use super::ledger::Ledger;
use super::writers::append_with_retries;
use crate::measure::append::Events;
use crate::system::conditional::{ConditionalClient, Tagged};

/// Number of times that all clients race for one tag.
const RACES: usize = 5;

/// Sends conflicting appends, one after another and concurrently.
///
/// # Errors
/// The system accepted an append that conflicts, or rejected one that does not.
pub(super) async fn check<C: ConditionalClient>(
    clients: &mut [C],
    ledger: &Ledger,
) -> anyhow::Result<()> {
    stale_appends(&mut clients[0], ledger).await?;
    for round in 0..RACES {
        race(clients, ledger, &format!("check:race-{round}")).await?;
    }
    Ok(())
}

async fn stale_appends(client: &mut impl ConditionalClient, ledger: &Ledger) -> anyhow::Result<()> {
    // The second append shows that the event at `after` itself is no conflict.
    let both = ["check:first", "check:second"];
    let Some(stale) = attempt(client, ledger, both, 0).await? else {
        bail!("the first append with its tags was rejected");
    };
    let accepted = attempt(client, ledger, both, stale).await?;
    ensure!(
        accepted.is_some(),
        "an append without conflict was rejected"
    );

    // Each of the two tags must be enough for a conflict.
    for tags in [["check:first", "check:new"], ["check:new", "check:second"]] {
        for after in [0, stale] {
            let accepted = attempt(client, ledger, tags, after).await?;
            ensure!(
                accepted.is_none(),
                "a conflicting append with {tags:?} after {after} was accepted"
            );
        }
    }
    Ok(())
}

/// Lets all clients append at once, on condition that no event has this tag.
async fn race<C: ConditionalClient>(
    clients: &mut [C],
    ledger: &Ledger,
    contested: &str,
) -> anyhow::Result<()> {
    let attempts = clients
        .iter_mut()
        .enumerate()
        .map(|(number, client)| async move {
            let unique = format!("{contested}-{number}");
            attempt(client, ledger, [contested, &unique], 0).await
        });
    let winners = try_join_all(attempts).await?.iter().flatten().count();
    ensure!(
        winners == 1,
        "{winners} racing appends were accepted, instead of one"
    );
    Ok(())
}

/// Returns the position of the event, or none if it was rejected.
async fn attempt(
    client: &mut impl ConditionalClient,
    ledger: &Ledger,
    tags: [&str; 2],
    after: u64,
) -> anyhow::Result<Option<u64>> {
    let tagged = Tagged {
        stream: "conflicts".to_owned(),
        tags: tags.map(str::to_owned).to_vec(),
        event: Events::new().next(),
    };
    let decided = append_with_retries(client, ledger, &tagged, after).await?;
    Ok(decided.position)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::system::Event;
    use crate::system::conditional::{Matches, Outcome};

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Bug {
        IgnoresCondition,
        ChecksOneTag,
        InclusiveAfter,
        /// Other appends can run between the check and the write.
        NotAtomic,
    }

    /// A log in memory, with the tags of each event.
    #[derive(Clone)]
    struct Model {
        log: Arc<Mutex<Vec<Vec<String>>>>,
        bug: Option<Bug>,
    }

    impl ConditionalClient for Model {
        async fn append_if(&mut self, tagged: &Tagged, after: u64) -> anyhow::Result<Outcome> {
            let checked: &[String] = match self.bug {
                Some(Bug::IgnoresCondition) => &[],
                Some(Bug::ChecksOneTag) => &tagged.tags[..1],
                _ => &tagged.tags[..],
            };
            let mut skipped = usize::try_from(after)?;
            if self.bug == Some(Bug::InclusiveAfter) {
                skipped = skipped.saturating_sub(1);
            }
            let newer = self.log.lock().expect("no panic")[skipped..].concat();
            if newer.iter().any(|tag| checked.contains(tag)) {
                return Ok(Outcome::Rejected);
            }
            if self.bug == Some(Bug::NotAtomic) {
                tokio::task::yield_now().await;
            }
            let mut log = self.log.lock().expect("no panic");
            log.push(tagged.tags.clone());
            Ok(Outcome::Written(log.len() as u64))
        }

        async fn read_matches(&mut self, _: &[String]) -> anyhow::Result<Matches> {
            bail!("the check does not read")
        }

        async fn read_back(&mut self, _: impl FnMut(u64, &[String], &Event)) -> anyhow::Result<()> {
            bail!("the check does not read")
        }
    }

    async fn passes(bug: Option<Bug>) -> bool {
        let log = Arc::default();
        let mut clients = vec![Model { log, bug }; 4];
        check(&mut clients, &Ledger::default()).await.is_ok()
    }

    #[tokio::test]
    async fn only_a_system_that_enforces_conditions_passes() {
        assert!(passes(None).await);
        for bug in [
            Bug::IgnoresCondition,
            Bug::ChecksOneTag,
            Bug::InclusiveAfter,
            Bug::NotAtomic,
        ] {
            assert!(!passes(Some(bug)).await, "{bug:?}");
        }
    }
}
