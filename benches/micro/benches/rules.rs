//! The rules and the encodings of commands. Each case runs a hundred times.
#![allow(
    missing_docs,
    reason = "the macros make public items of what they are given"
)]

mod fixtures;

use std::convert::Infallible;
use std::hint::black_box;

use annals_core::cluster_version::ClusterVersion;
use annals_core::decide::{Heads, decide};
use annals_core::filter::{Filter, Subject};
use annals_core::projection::Registry;
use annals_core::scavenge::Facts;
use annals_core::{
    Batch, EventId, Head, Position, Proposal, Registers, Revision, StreamName, Timestamp, metadata,
};
use bytes::Bytes;
use gungraun::{library_benchmark, library_benchmark_group, main};

use crate::fixtures::{
    append, batch, encoded, events, id, proposal, repeat, single_appends, stream,
};

/// A log of one stream, which holds the first events. Looking something up in it costs next to
/// nothing.
struct OneStream {
    events: u64,
}

impl Heads for OneStream {
    type Error = Infallible;

    fn tail(&self) -> Position {
        Position::new(self.events)
    }
    fn head(&self, _: &StreamName) -> Result<Head, Infallible> {
        Ok(Head {
            last: self.events.checked_sub(1).map(Revision::saturating),
            ..Head::default()
        })
    }
    // Otherwise the count depends on how the compiler divides this benchmark into units.
    #[inline]
    fn event_at(
        &self,
        _: &StreamName,
        revision: Revision,
    ) -> Result<Option<(EventId, Position)>, Infallible> {
        let number = revision.get();
        Ok((number < self.events).then(|| (id(number), Position::new(number + 1))))
    }
    fn remembered(
        &self,
        _: &StreamName,
        _: EventId,
    ) -> Result<Option<(Revision, Position)>, Infallible> {
        Ok(None)
    }
    fn newest_data(&self, _: &StreamName) -> Result<Bytes, Infallible> {
        Ok(Bytes::new())
    }
    fn last_node(&self) -> u64 {
        0
    }
    fn time(&self) -> Timestamp {
        Timestamp::default()
    }
    fn registers(&self) -> Registers {
        Registers {
            raised_version: Some(ClusterVersion::NEWEST),
            ..Registers::default()
        }
    }

    fn projections(&self) -> Registry {
        Registry::default()
    }
    fn event(&self, _: Position) -> Result<Facts, Infallible> {
        unreachable!("nobody scavenges here")
    }
    fn id_and_type(&self, _: Position) -> Result<(EventId, String), Infallible> {
        unreachable!("nothing is redacted")
    }
}

/// Number of events in the stream of [`OneStream`] before the append.
const BEFORE: u64 = 1_000;

fn next(count: u64) -> (OneStream, Proposal) {
    (
        OneStream { events: BEFORE },
        proposal(append(stream(0), BEFORE, events(BEFORE, count))),
    )
}

fn again(count: u64) -> (OneStream, Proposal) {
    (
        OneStream {
            events: BEFORE + count,
        },
        proposal(append(stream(0), BEFORE, events(BEFORE, count))),
    )
}

#[library_benchmark(config = fixtures::counting("decides"))]
#[bench::append_1(next(1))]
#[bench::append_10(next(10))]
#[bench::repeated_10(again(10))]
fn decides((heads, proposal): (OneStream, Proposal)) -> (OneStream, Proposal) {
    repeat(|| decide(black_box(&heads), black_box(&proposal)));
    (heads, proposal)
}

fn command(count: u64) -> Proposal {
    proposal(append(stream(0), BEFORE, events(0, count)))
}

#[library_benchmark(config = fixtures::counting("encodes_command"))]
#[bench::events_1(command(1))]
#[bench::events_10(command(10))]
fn encodes_command(proposal: Proposal) -> Proposal {
    repeat(|| black_box(&proposal).encode());
    proposal
}

#[library_benchmark(config = fixtures::counting("decodes_command"))]
#[bench::events_1(command(1).encode())]
#[bench::events_10(command(10).encode())]
fn decodes_command(bytes: Bytes) -> Bytes {
    repeat(|| Proposal::decode(black_box(&bytes).clone()).expect("valid"));
    bytes
}

#[library_benchmark(config = fixtures::counting("encodes_batch"))]
#[bench::appends_64(batch(0, single_appends(64)).proposals.iter().map(Proposal::encode).collect())]
fn encodes_batch(proposals: Vec<Bytes>) -> Vec<Bytes> {
    repeat(|| Batch::encode(Timestamp::from_ticks(1), black_box(&proposals)));
    proposals
}

#[library_benchmark(config = fixtures::counting("decodes_batch"))]
#[bench::appends_64(encoded(&batch(0, single_appends(64))))]
fn decodes_batch(bytes: Bytes) -> Bytes {
    repeat(|| Batch::decode(black_box(&bytes).clone()).expect("valid"));
    bytes
}

#[library_benchmark(config = fixtures::counting("finds_correlation"))]
#[bench::none(&br#"{"user":"u-000000000001","source":"shop"}"#[..])]
#[bench::present(&br#"{"user":"u-000000000001","$correlationId":"c-000000000001"}"#[..])]
fn finds_correlation(json: &[u8]) {
    repeat(|| metadata::correlation_id(black_box(json)));
}

/// Returns a filter whose lazy initialization has already run, and the streams to apply it to.
fn warm(filter: Filter) -> (Filter, Vec<String>) {
    let streams: Vec<String> = (0..100)
        .map(|number| stream(number).as_str().to_owned())
        .collect();
    assert!(
        filter.passes(&streams[0], "OrderPlaced", &mut 0).is_ok(),
        "a cheap filter"
    );
    (filter, streams)
}

fn prefixes() -> Filter {
    Filter::prefixes(
        Subject::Stream,
        vec!["invoice-".into(), "customer-".into(), "order-".into()],
    )
    .expect("valid")
}

fn regex(expression: &str) -> Filter {
    Filter::regex(Subject::Stream, expression).expect("valid")
}

#[library_benchmark(config = fixtures::counting("filters_100"))]
#[bench::prefixes(warm(prefixes()))]
#[bench::no_system_events(warm(regex(r"^[^\$].*")))]
#[bench::negated(warm(regex(r"^(?!(\$.+$|PersistentConfig\d+$|Result$))")))]
fn filters_100((filter, streams): (Filter, Vec<String>)) -> (usize, Filter, Vec<String>) {
    let passed = streams
        .iter()
        .filter(|stream| filter.passes(black_box(stream), "OrderPlaced", &mut 0) == Ok(true))
        .count();
    (passed, filter, streams)
}

library_benchmark_group!(
    name = rules,
    benchmarks = [
        decides,
        encodes_command,
        decodes_command,
        encodes_batch,
        decodes_batch,
        finds_correlation,
        filters_100
    ]
);
main!(
    config = crate::fixtures::config(),
    library_benchmark_groups = [rules]
);
