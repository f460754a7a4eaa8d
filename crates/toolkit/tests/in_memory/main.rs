//! The toolkit on the store in memory, with a clock that skips every pause. `tests/toolkit` has real servers.

mod commands;
mod events;
mod processes;
mod queries;
mod read_models;

use std::time::Duration;

use annals_es::testing::FailPoints;
use annals_es::{
    BoxError, Decider, Expected, Memory, NewEvent, Part, Position, Repository, Snapshot, Store,
    Uuid,
};
use serde::{Deserialize, Serialize};

type Outcome = Result<(), BoxError>;

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Booked { cents: i64 },
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Account<const VERSION: u32 = 1>(i64);

impl<const VERSION: u32> Decider for Account<VERSION> {
    const NAME: &'static str = "account";
    type Command = i64;
    type Event = Event;
    type Rejection = &'static str;

    fn decide(&self, cents: &i64) -> Result<Vec<Event>, &'static str> {
        if self.0 + cents < 0 {
            Err("overdrawn")
        } else {
            Ok(vec![Event::Booked { cents: *cents }])
        }
    }

    fn evolve(&mut self, Event::Booked { cents }: &Event) {
        self.0 += cents;
    }
}

impl<const VERSION: u32> Snapshot for Account<VERSION> {
    const VERSION: u32 = VERSION;
}

fn accounts<S: Store>(store: &S) -> Repository<Account, S> {
    Repository::new(store.clone())
}

/// Returns a store that lets other tasks run before and after each call.
fn yielding() -> FailPoints<Memory> {
    FailPoints::new(Memory::default(), |_| Ok(()))
}

/// Lets each other task take so many steps. A task that is dropped then has crashed at that `await`.
async fn steps(count: usize) {
    for _ in 0..count {
        tokio::task::yield_now().await;
    }
}

/// Lets all other tasks do what they can.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(2)).await;
}

async fn append(
    store: &impl Store,
    stream: &str,
    event_type: &str,
    data: &'static str,
) -> Position {
    let event = NewEvent {
        id: Uuid::new_v4(),
        event_type: event_type.into(),
        data: data.into(),
        metadata: "".into(),
    };
    store
        .append(&[Part::new(stream, Expected::Any, vec![event])])
        .await
        .expect("appended")
        .position
}

#[tokio::test]
async fn t2_the_store_in_memory_conforms() {
    annals_es::testing::conformance(&Memory::default()).await;
}
