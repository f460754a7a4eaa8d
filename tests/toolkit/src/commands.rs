//! Commands that meet each other, and leaders that die.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use annals_es::client::{Client, Expected};
use annals_es::{
    Annals, BoxError, Decider, Error, NewEvent, Part, Position, Repository, Snapshot, Store, Uuid,
};
use futures::StreamExt as _;
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::{Outcome, shell, size};

#[derive(Debug, Serialize, Deserialize)]
enum Event {
    Counted { writer: u8, before: u64 },
}

/// The number of commands of each writer. It rejects all but a writer's next one: a decision on an old state
/// shows, and so does a second decision on one command.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Tally(BTreeMap<u8, u64>);

impl Decider for Tally {
    const NAME: &'static str = "tally";
    type Command = (u8, u64);
    type Event = Event;
    type Rejection = String;

    fn decide(&self, &(writer, number): &(u8, u64)) -> Result<Vec<Event>, String> {
        match self.0.get(&writer).copied().unwrap_or(0) {
            next if next == number => Ok(vec![Event::Counted {
                writer,
                before: self.0.values().sum(),
            }]),
            next => Err(format!("writer {writer} is at {next}, not at {number}")),
        }
    }

    fn evolve(&mut self, Event::Counted { writer, .. }: &Event) {
        *self.0.entry(*writer).or_default() += 1;
    }
}

impl Snapshot for Tally {
    const VERSION: u32 = 1;
}

pub(crate) async fn writers(url: &str) -> Outcome {
    let commands = size(40, 1_000);
    let is_done = Cell::new(false);
    let busy = Cell::new(0);
    let write = async |writer: u8| {
        let preference = if writer < 4 { "leader" } else { "follower" };
        let store = Annals::connect(&format!("{url}&nodePreference={preference}"))?;
        let tallies = Repository::<Tally, _>::new(store).snapshots(30);
        for number in 0..commands {
            while let Err(error) = tallies.execute("1", &(writer, number)).await {
                let Error::Busy = error else {
                    return Err(error.into());
                };
                busy.set(busy.get() + 1);
            }
        }
        Ok::<_, BoxError>(tallies)
    };
    let kill = async {
        let mut every = tokio::time::interval(Duration::from_secs(5));
        while !is_done.get() {
            shell("ANNALS_KILL_LEADER_CMD", "").await?;
            shell("ANNALS_RESTART_CMD", "").await?;
            tokio::join!(every.tick(), tokio::time::sleep(Duration::from_secs(2)));
        }
        Ok(())
    };
    let (tallies, ()) = tokio::try_join!(
        async {
            try_join_all((0..8).map(&write))
                .await
                .inspect(|_| is_done.set(true))
        },
        kill
    )?;
    let history = tallies[0].history("1").await?;
    assert!(
        history
            .iter()
            .map(|(Event::Counted { before, .. }, _)| *before)
            .eq(0..8 * commands),
        "each saw all before it"
    );
    let tally = tallies[0].load("1").await?.state;
    assert_eq!(Vec::from_iter(tally.0.into_values()), [commands; 8]);
    println!(
        "        {} commands; {} times busy",
        history.len(),
        busy.get()
    );
    Ok(())
}

/// Two programs send one command at the same time. Their events have the same id.
pub(crate) async fn twins(store: &Annals) -> Outcome {
    let [a, b] = [(); 2].map(|()| Repository::<Tally, _>::new(store.clone()));
    for number in 0..20 {
        let id = Uuid::new_v4();
        let command = (0, number);
        let (first, second) = tokio::try_join!(
            a.execute_once("twins", id, &command),
            b.execute_once("twins", id, &command)
        )?;
        assert_eq!(
            (first.revision, first.position),
            (Some(number), second.position)
        );
    }
    let events = store.read("tally-twins", 0, 100).await?;
    assert_eq!(events.len(), 20, "each command has one event");
    Ok(())
}

pub(crate) async fn deleted(store: &impl Store, client: &Client, id: &str) -> Outcome {
    let tallies = Repository::<Tally, _>::new(store.clone()).snapshots(0);
    tallies.execute(id, &(0, 0)).await?;
    tallies.execute(id, &(0, 1)).await?;
    let saved = async {
        while tallies.load(id).await?.replayed > 0 {}
        Outcome::Ok(())
    };
    tokio::time::timeout(Duration::from_secs(60), saved).await??;
    client.delete(&Tally::stream(id), Expected::Any).await?;
    let lenient = tallies.clone().allow_incomplete();
    assert_eq!(
        lenient.execute(id, &(0, 0)).await?.revision,
        Some(2),
        "revisions go on"
    );
    let loaded = lenient.load(id).await?;
    assert_eq!(loaded.state.0[&0], 1);
    assert!(loaded.is_incomplete);
    assert!(matches!(tallies.load(id).await, Err(Error::Incomplete(_))));
    Ok(())
}

/// No gap in the revisions reveals that all events are truncated, so only the server can report it.
pub(crate) async fn truncated(store: &Annals) -> Outcome {
    let id = "truncated";
    let tallies = Repository::<Tally, _>::new(store.clone());
    tallies.execute(id, &(0, 0)).await?;
    store
        .client()
        .set_metadata(&Tally::stream(id), Expected::Any, r#"{"$tb":1}"#)
        .await?;
    for strict in [tallies.clone(), tallies.clone().snapshots(100)] {
        let result = strict.execute(id, &(0, 0)).await;
        assert!(matches!(result, Err(Error::Incomplete(_))));
    }
    let lenient = tallies.allow_incomplete();
    assert_eq!(lenient.execute(id, &(0, 0)).await?.revision, Some(1));
    Ok(())
}

/// Together these subscriptions have more unread bytes than one connection takes.
pub(crate) async fn unread(store: &Annals) -> Outcome {
    for _ in 0..24 {
        let event = NewEvent::encode(&serde_json::json!({ "Large": "x".repeat(100_000) }))?;
        store
            .append(&[Part::new("large-1", annals_es::Expected::Any, vec![event])])
            .await?;
    }
    let mut subscriptions = [(); 8].map(|()| store.follow(Position::START, &["Large"]));
    for subscription in &mut subscriptions {
        let both = async {
            (
                subscription.next().await,
                store.read("large-1", 0, 24).await,
            )
        };
        assert_eq!(
            tokio::time::timeout(Duration::from_secs(60), both)
                .await?
                .1?
                .len(),
            24
        );
    }
    Ok(())
}
