//! Commands whose state comes from a query.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use annals_es::testing::{FailPoint, FailPoints, given_log, query_conformance};
use annals_es::{
    CodecError, Decider, Envelope, Error, Expected, Memory, NewEvent, Part, Position, Query,
    QueryDecider, QueryItem, QueryRepository, QueryStore, Repository, Store as _, StoreError,
    Tagged, Upcast, Upcasts, Uuid,
};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Outcome, steps, yielding};

const SEATS: usize = 3;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    #[serde(alias = "SeatTaken")]
    Booked {
        show: u8,
    },
    Noted {
        show: u8,
    },
}

impl Tagged for Event {
    fn tags(&self) -> Vec<String> {
        let (Event::Booked { show } | Event::Noted { show }) = self;
        vec![format!("show:{show}")]
    }
}

enum Command {
    Book(u8),
    /// Its event does not match its own query.
    Note(u8),
}

/// The number of events that were folded.
#[derive(Clone, Debug, Default, PartialEq)]
struct Seats(usize);

struct FromReserved;

impl Upcast for FromReserved {
    const FROM: &'static str = "Reserved";
    const TO: &'static str = "Booked";
    type Old = Value;
    type New = Value;

    fn up(old: Value) -> Value {
        old
    }
}

impl Decider for Seats {
    const NAME: &'static str = "seats";
    type Command = Command;
    type Event = Event;
    type Rejection = &'static str;

    fn decide(&self, command: &Command) -> Result<Vec<Event>, &'static str> {
        match *command {
            Command::Book(_) if self.0 >= SEATS => Err("sold out"),
            Command::Book(show) => Ok(vec![Event::Booked { show }]),
            Command::Note(show) => Ok(vec![Event::Noted { show }]),
        }
    }

    fn evolve(&mut self, _: &Event) {
        self.0 += 1;
    }

    fn upcasts() -> Upcasts {
        Upcasts::default().with::<FromReserved>()
    }
}

impl QueryDecider for Seats {
    fn query(command: &Command) -> Query {
        let (Command::Book(show) | Command::Note(show)) = command;
        bookings(*show)
    }
}

fn bookings(show: u8) -> Query {
    let item = QueryItem::tag(format!("show:{show}"));
    item.of_types(["Booked"]).into()
}

/// Returns a repository that shares no locks with others, as in another program.
fn seats<S: QueryStore>(store: &S) -> QueryRepository<Seats, S> {
    QueryRepository::new(store.clone())
}

async fn count_events(store: &impl QueryStore) -> usize {
    let all = QueryItem::default().into();
    let found = store.read_query(&all, Position::START, usize::MAX).await;
    found.expect("read").events.len()
}

/// Appends events of any type for show 1, as another program would.
async fn append_raw(store: &Memory, event_type: &str, count: usize) -> Outcome {
    let mut events = Vec::new();
    for _ in 0..count {
        let event = NewEvent::encode(&json!({ event_type: { "show": 1 } }))?;
        events.push(event.with_tags(&["show:1".to_owned()])?);
    }
    let parts = [Part::new("other", Expected::Any, events)];
    store.append(&parts).await?;
    Ok(())
}

#[tokio::test]
async fn t2_queries_in_memory_conform() {
    query_conformance(&Memory::default()).await;
}

#[tokio::test(start_paused = true)]
async fn rival_programs_do_not_exceed_a_limit() {
    let store = yielding();
    let programs = [(); 8].map(|()| seats(&store));
    let commands = programs.iter().map(|each| each.execute(&Command::Book(1)));
    let results = join_all(commands).await;

    let is_sold_out = |result: &&Result<_, _>| matches!(result, Err(Error::Rejected("sold out")));
    assert_eq!(results.iter().flatten().count(), SEATS);
    assert_eq!(results.iter().filter(is_sold_out).count(), 8 - SEATS);
    assert_eq!(count_events(&store).await, SEATS);
}

#[tokio::test(start_paused = true)]
async fn commands_of_one_program_do_not_conflict() {
    let appends = Arc::new(AtomicUsize::new(0));
    let counter = appends.clone();
    let store = FailPoints::new(Memory::default(), move |point| {
        if point == FailPoint::BeforeAppend {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    });
    let program = seats(&store);
    let commands: Vec<Command> = (0..40).map(|number| Command::Book(number % 2)).collect();
    let results = join_all(commands.iter().map(|command| program.execute(command))).await;

    assert_eq!(results.iter().flatten().count(), 2 * SEATS);
    assert_eq!(appends.load(Ordering::Relaxed), 2 * SEATS);
}

#[tokio::test(start_paused = true)]
async fn a_command_that_always_conflicts_is_busy() {
    // A rival appends a matching event before each attempt.
    let memory = Memory::default();
    let rival = memory.clone();
    let store = FailPoints::new(memory.clone(), move |_| {
        let appended = append_raw(&rival, "Booked", 1).now_or_never();
        appended.expect("memory does not wait").expect("appended");
        Ok(())
    });
    let result = seats(&store).execute(&Command::Note(1)).await;
    assert!(matches!(result, Err(Error::Busy)), "{result:?}");
    assert_eq!(count_events(&memory).await, 10);
}

#[tokio::test]
async fn a_late_duplicate_is_not_decided_again() -> Outcome {
    let store = Memory::default();
    let id = Uuid::new_v4();
    let first = seats(&store).execute_once(id, &Command::Book(1)).await;
    let first = first.expect("booked");

    // The show is now sold out, and the original is several pages back.
    append_raw(&store, "Booked", 4_500).await?;
    let again = seats(&store).execute_once(id, &Command::Book(1)).await;
    let again = again.expect("a duplicate");
    assert_eq!(again.position, first.position);
    assert_eq!(again.event_id, first.event_id);
    assert_eq!(again.events, []);
    assert_eq!(again.state, Seats(4_501));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn duplicates_append_once_even_if_their_event_is_outside_their_query() {
    let store = yielding();
    let id = Uuid::new_v4();
    let programs = [(); 3].map(|()| seats(&store));
    let twins = programs[..2]
        .iter()
        .map(|each| each.execute_once(id, &Command::Note(1)));
    let mut results = join_all(twins).await;
    results.push(programs[2].execute_once(id, &Command::Note(1)).await);

    let mut new_events = 0;
    for result in results {
        let done = result.expect("executed");
        assert_eq!(done.position, Some(Position::new(1)));
        assert!(done.event_id.is_some());
        assert_eq!(done.state, Seats(0), "the event is not part of the state");
        new_events += done.events.len();
    }
    assert_eq!(new_events, 1);
    assert_eq!(count_events(&store).await, 1);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_is_resolved_by_a_retry_with_the_same_id() {
    let memory = Memory::default();
    let loses_responses = FailPoints::new(memory.clone(), |point| match point {
        FailPoint::BeforeAppend => Ok(()),
        FailPoint::AfterAppend => Err(StoreError::Unavailable("no response".into())),
    });
    let id = Uuid::new_v4();
    let unknown = seats(&loses_responses)
        .execute_once(id, &Command::Book(1))
        .await;
    assert!(
        matches!(unknown, Err(Error::Store(StoreError::Unavailable(_)))),
        "{unknown:?}"
    );

    let again = seats(&memory).execute_once(id, &Command::Book(1)).await;
    assert_eq!(again.expect("a duplicate").events, []);
    assert_eq!(count_events(&memory).await, 1);
}

#[tokio::test(start_paused = true)]
async fn t3_a_cancelled_command_is_executed_once_by_its_retry() {
    for count in 0..12 {
        let store = yielding();
        let program = seats(&store);
        let id = Uuid::new_v4();
        tokio::select! {
            biased;
            () = steps(count) => {}
            _ = program.execute_once(id, &Command::Book(1)) => {}
        }
        let done = program.execute_once(id, &Command::Book(1)).await;
        assert_eq!(done.expect("booked").state, Seats(1), "{count} steps");
        assert_eq!(count_events(&store).await, 1, "{count} steps");
    }
}

#[tokio::test]
async fn a_query_by_type_includes_its_aliases_and_old_types_and_no_others() -> Outcome {
    let store = Memory::default();
    for event_type in ["Booked", "SeatTaken", "Reserved", "Noted", "Unknown"] {
        append_raw(&store, event_type, 1).await?;
    }
    let state = seats(&store).load(bookings(1)).await;
    assert_eq!(state.expect("loaded"), Seats(3));

    // Without types, the query also matches an event that cannot be decoded.
    let result = seats(&store).load(QueryItem::tag("show:1").into()).await;
    assert!(
        matches!(result, Err(Error::Codec(CodecError::Decode { .. }))),
        "{result:?}"
    );
    Ok(())
}

#[tokio::test]
async fn a_misspelled_type_is_an_error() {
    let query = QueryItem::default().of_types(["Boked"]).into();
    let result = seats(&Memory::default()).load(query).await;
    assert!(
        matches!(result, Err(Error::Codec(CodecError::UnknownType(_)))),
        "{result:?}"
    );
}

#[tokio::test]
async fn an_expected_revision_is_not_ignored() {
    let envelope = Envelope {
        if_revision: Some(0),
        ..Envelope::default()
    };
    let program = seats(&Memory::default());
    let result = program.execute_with(&Command::Book(1), &envelope).await;
    assert!(matches!(result, Err(Error::Stale)), "{result:?}");
}

#[tokio::test]
async fn a_stream_repository_can_write_events_for_a_query() -> Outcome {
    let store = Memory::default();
    let envelope = Envelope::default().with("by", "ada");
    let by_stream = Repository::<Seats, _>::new(store.clone()).tagged();
    let booked = by_stream.execute_with("1", &Command::Book(1), &envelope);
    booked.await.expect("booked");

    let by_query = seats(&store);
    let done = by_query.execute_with(&Command::Book(1), &envelope).await;
    assert_eq!(done.expect("booked").state, Seats(2));
    for stream in ["seats-1", "seats"] {
        let event = store.last(stream).await?.ok_or("no event")?;
        assert_eq!(event.meta("by").as_deref(), Some("ada"));
        assert_eq!(event.tags()[0], "show:1");
    }
    Ok(())
}

#[test]
fn a_given_log_is_filtered_by_the_query() {
    let log = || [1, 1, 1, 2].map(|show| Event::Booked { show });
    given_log::<Seats>(log())
        .when(Command::Book(1))
        .then_rejected("sold out");
    given_log::<Seats>(log())
        .when(Command::Book(2))
        .then([Event::Booked { show: 2 }]);
}
