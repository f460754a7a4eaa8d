//! Passes the hostile corpus through the toolkit, and reports what became of each event.
//!
//! `tests/content/test_libraries.py` writes the corpus, runs this program with `--corpus`, and judges
//! the report. For each event, standard output has a [`Report`] on one line, followed by the data and
//! the metadata. Snapshots are checked here.

use std::io::Write as _;
use std::time::Duration;

use annals_es::read_model::{InMemory, Projector, ReadModel};
use annals_es::{
    Annals, BoxError, Decider, Decoder, Envelope, Expected, Failure, Memory, NewEvent, Part,
    Position, Recorded, Repository, Snapshot, Store, Upcast, Upcasts, Uuid,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Outcome;

/// The stream that has the hostile snapshots. It has one event.
const ENTITY: &str = "other-entity";

/// Standard input.
#[derive(Deserialize)]
struct Request {
    /// The position of the last event of the corpus.
    sentinel: Position,
    /// The streams of the corpus.
    streams: Vec<String>,
    /// The names of the snapshots of [`ENTITY`].
    snapshots: Vec<String>,
}

/// What the toolkit has made of one event.
#[derive(Serialize)]
struct Report {
    id: String,
    data_bytes: usize,
    metadata_bytes: usize,
    /// The body that the read model has received, or the failure at which it stopped.
    applied: Result<Value, String>,
    /// The body after an upcast that changes nothing, or the error.
    upcast: Result<Value, String>,
    tags: Vec<String>,
    /// The envelope of a command that the event has caused has these metadata values.
    inherited: Vec<String>,
}

/// A `Value` is the most dangerous type, because it decodes everything.
#[derive(Serialize, Deserialize)]
enum Event {
    Hostile(Value),
}

#[derive(Deserialize)]
enum Successor {
    Renamed(Value),
}

struct Rename;

impl Upcast for Rename {
    const FROM: &'static str = "Hostile";
    const TO: &'static str = "Renamed";
    type Old = Value;
    type New = Value;

    fn up(old: Value) -> Value {
        old
    }
}

/// The events that a read model has applied, with their bodies.
type Applied = Vec<(Recorded, Value)>;

struct Bodies;

impl ReadModel<InMemory<Applied>> for Bodies {
    const NAME: &'static str = "corpus";
    const VERSION: u32 = 1;
    type Event = Event;

    async fn apply(
        &self,
        applied: &mut Applied,
        Event::Hostile(body): Event,
        recorded: &Recorded,
    ) -> Outcome {
        applied.push((recorded.clone(), body));
        Ok(())
    }

    fn selects(recorded: &Recorded) -> bool {
        recorded.stream.starts_with("hostile-")
    }
}

/// The number of events of an entity.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Count(u64);

impl Decider for Count {
    const NAME: &'static str = "other";
    type Command = ();
    type Event = Event;
    type Rejection = String;

    fn decide(&self, _: &()) -> Result<Vec<Event>, String> {
        Ok(Vec::new())
    }

    fn evolve(&mut self, _: &Event) {
        self.0 += 1;
    }
}

impl Snapshot for Count {
    const VERSION: u32 = 1;
}

pub(crate) async fn run(store: &Annals) -> Outcome {
    let input = std::io::read_to_string(std::io::stdin())?;
    let request: Request = annals_es::json::from_str(&input)?;

    for name in &request.snapshots {
        assert_snapshot_is_ignored(store, name).await?;
    }

    let target = InMemory::<Applied>::default();
    let projector = Projector::spawn(store.clone(), target.clone(), Bodies);
    let skipped = skip_failures(&projector, request.sentinel).await?;
    let applied = target.get().await;
    for (event, body) in applied.iter() {
        report(event, Ok(body.clone()))?;
    }

    // The model has not seen the skipped events, so read them from their streams.
    for stream in &request.streams {
        // A document is the data of only the first event of its stream.
        for event in store.read(stream, 0, 1).await? {
            let position = Some(event.position);
            if let Some(failure) = skipped.iter().find(|failure| failure.position == position) {
                report(&event, Err(failure.error.clone()))?;
            }
        }
    }
    Ok(())
}

/// Skips each event at which the model stops, as an operator would, and returns those failures.
async fn skip_failures(projector: &Projector, end: Position) -> Result<Vec<Failure>, BoxError> {
    let mut skipped: Vec<Failure> = Vec::new();
    while let Err(behind) = projector.wait_for(end, Duration::from_millis(50)).await {
        let Some(failure) = behind.status.failure else {
            continue;
        };
        let Some(position) = failure.position else {
            return Err(failure.error.into());
        };
        // The status keeps a failure until the model has passed its event.
        if !skipped.contains(&failure) {
            projector.skip(position).await?;
            skipped.push(failure);
        }
    }
    Ok(skipped)
}

async fn assert_snapshot_is_ignored(store: &Annals, name: &str) -> Outcome {
    let (saved, _) = store.load_snapshot(ENTITY, name, 1).await?;
    let saved = saved.ok_or_else(|| format!("the snapshot {name} is missing"))?;

    // The version of a decider is a constant, so each snapshot is copied to that version in memory.
    let memory = Memory::default();
    let event = NewEvent {
        id: Uuid::new_v4(),
        event_type: "Hostile".to_owned(),
        data: "{}".into(),
        metadata: "".into(),
    };
    memory
        .append(&[Part::new(ENTITY, Expected::Any, vec![event])])
        .await?;
    memory.save_snapshot(ENTITY, "other.v1", saved).await?;

    let counts = Repository::<Count, _>::new(memory).snapshots(100);
    let loaded = counts.load("entity").await?;
    assert_eq!(loaded.replayed, 1, "the snapshot {name} was used");
    assert_eq!(loaded.state.0, 1, "the state after the snapshot {name}");
    Ok(())
}

fn report(event: &Recorded, applied: Result<Value, String>) -> Outcome {
    let decoder = Decoder::<Successor>::new(Upcasts::default().with::<Rename>());
    let upcast = match decoder.decode(event) {
        Ok(Successor::Renamed(body)) => Ok(body),
        Err(error) => Err(error.to_string()),
    };
    let envelope = Envelope::default().caused_by(event);
    let report = Report {
        id: event.id.to_string(),
        data_bytes: event.data.len(),
        metadata_bytes: event.metadata.len(),
        applied,
        upcast,
        tags: event.tags(),
        inherited: envelope.metadata.into_values().collect(),
    };

    let mut output = std::io::stdout().lock();
    writeln!(output, "{}", serde_json::to_string(&report)?)?;
    output.write_all(&event.data)?;
    output.write_all(&event.metadata)?;
    output.flush()?;
    Ok(())
}
