//! How long it takes to find a time in a large log.
//!
//!     cargo run --release -p annals-store --example locate -- DIRECTORY [EVENTS]
//!
//! Fills a store in DIRECTORY, or continues with the one that is there, up to this many events
//! (20,000,000 by default). Then finds random times: each once after the store was opened and the
//! page cache was emptied, which needs root, and all of them again.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Position, Principal,
    Properties, Proposal, StreamName, Timestamp,
};
use annals_store::{Mark, Options, Store};
use bytes::Bytes;
use uuid::Uuid;

const PER_ENTRY: u64 = 1_000;

/// Events a second of the log's own time.
const PER_SECOND: u64 = 20_000;

/// The times that are looked for in an open store.
const ASKED: u64 = 200;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let directory = arguments.next().ok_or("name a directory")?;
    let events: u64 = arguments
        .next()
        .map_or(Ok(20_000_000), |text| text.parse())?;
    let directory = Path::new(&directory);
    fs::create_dir_all(directory)?;
    fill(directory, events)?;
    let mut cold = Vec::new();
    for round in 0..20 {
        let store = Store::open(directory, Options::default())?;
        let is_emptied = fs::write("/proc/sys/vm/drop_caches", "3").is_ok();
        if round == 0 && !is_emptied {
            println!("the page cache could not be emptied: what is called cold is not");
        }
        cold.push(locate(&store, events, round)?);
    }
    tell("cold", cold);
    let store = Store::open(directory, Options::default())?;
    for name in ["first", "again"] {
        tell(
            name,
            (0..ASKED)
                .map(|round| locate(&store, events, round))
                .collect::<Result<_, _>>()?,
        );
    }
    Ok(())
}

/// The time of an event, in ticks.
fn created(position: u64) -> Timestamp {
    Timestamp::from_ticks(
        Timestamp::TICKS_PER_SECOND * 1_000_000
            + position * Timestamp::TICKS_PER_SECOND / PER_SECOND,
    )
}

fn fill(directory: &Path, events: u64) -> Result<(), Box<dyn Error>> {
    let store = Store::open(directory, Options::default())?;
    let begun = Instant::now();
    while store.tail().get() < events {
        let at = store.tail().get();
        let event = |number: u64| {
            let id = EventId::new(Uuid::from_u128(u128::from(number + 1))).expect("not nil");
            let event_type = EventType::new("Measured").expect("a type");
            let data = Bytes::from(format!(
                r#"{{"number":{number},"reading":{}}}"#,
                number.wrapping_mul(0x9e37_79b9)
            ));
            Event::new(
                id,
                event_type,
                Content::Json,
                Properties::Opaque,
                Bytes::new(),
                data,
            )
        };
        let stream = StreamName::new(format!("sensor-{}", at / PER_ENTRY % 10_000))?;
        let append = Append::single(
            stream,
            Expected::Any,
            (at..at + PER_ENTRY).map(event).collect(),
        );
        let batch = Batch {
            stamped: created(at + PER_ENTRY),
            proposals: vec![Proposal {
                principal: Principal::open(),
                seed: None,
                audit: None,
                command: Command::Append(append),
            }],
        };
        let index = store.mark().map_or(1, |mark| mark.index + 1);
        store.apply(
            Mark {
                index,
                opaque: Bytes::new(),
            },
            Some(batch),
        )?;
        if store.tail().get() % 1_000_000 == 0 {
            eprintln!(
                "{} events after {:.0} s",
                store.tail(),
                begun.elapsed().as_secs_f64()
            );
        }
    }
    store.close()?;
    Ok(())
}

/// Finds a time, and checks the result.
fn locate(store: &Store, events: u64, round: u64) -> Result<Duration, Box<dyn Error>> {
    // Spread over the log, and always between two entries.
    let entry = (round + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) % (events / PER_ENTRY - 1) + 1;
    let begun = Instant::now();
    let located = store.locate(Timestamp::from_ticks(
        created(entry * PER_ENTRY).ticks() + 1,
    ))?;
    let took = begun.elapsed();
    assert_eq!(
        (located.position, located.is_final),
        (Position::new(entry * PER_ENTRY), true)
    );
    Ok(took)
}

fn tell(name: &str, mut took: Vec<Duration>) {
    took.sort_unstable();
    let at = |share: f64| took[((took.len() - 1) as f64 * share) as usize].as_secs_f64() * 1_000.0;
    println!(
        "{name:<6} median {:.3} ms, p99 {:.3} ms, of {}",
        at(0.5),
        at(0.99),
        took.len()
    );
}
