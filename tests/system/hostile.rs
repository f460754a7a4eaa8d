//! Attacks with input that no well-behaved client sends: bytes, frames, headers, messages and
//! values that are invalid, too numerous or too large.
//!
//! Each *shape* is a function that attacks a real node. After each attack,
//! [`victim::Victim::survives`] checks that the node still serves a well-behaved client with a p99
//! latency below one second, has freed the memory, and has logged no panic. After each family of
//! attacks, the node shuts down gracefully and its files are verified.
//!
//! | family | what is wrong |
//! |---|---|
//! | [`http2`] | invalid frames and floods, from a client that builds each frame by hand |
//! | [`http1`] | bytes that are not HTTP/2: other protocols, slow and large headers |
//! | [`grpc`] | lengths, flags, headers and deadlines of requests |
//! | [`protobuf`] | messages: nesting, lengths, missing and excess fields |
//! | [`values`] | boundary values of numbers and ids, and very expensive filters |
//! | [`names`] | stream names |
//! | [`ports`] | operator and node-to-node services, called by other clients |
//! | [`operators`] | invalid, oversized, slow and unauthenticated requests to the operator services |
//! | [`erasures`] | ambiguous and partly invalid erasures and legal holds |
//!
//! The module [`secrets`] covers passwords and tokens.

mod call;
mod erasures;
mod grpc;
mod http1;
mod http2;
mod limits;
mod names;
mod operators;
mod ports;
mod protobuf;
mod secrets;
mod slow;
mod values;
mod victim;

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use victim::Victim;

/// An attack, with the name for reports.
pub(crate) type Shape = (&'static str, fn(&Victim));

/// One family at a time: the canary measures the node, not the other tests. This lock serves
/// `cargo test`. Nextest runs each test in a process of its own, so its configuration has to do that.
static TURN: Mutex<()> = Mutex::new(());

fn withstands(family: &str, shapes: &[Shape]) {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let mut victim = Victim::start(&[]);
    for (name, attack) in shapes {
        let begun = Instant::now();
        attack(&victim);
        let attacked = begun.elapsed();
        let told = victim.survives(name);
        println!("{family}: {name}: {:.1} s, {told}", attacked.as_secs_f64());
    }
    victim.finish();
}

#[test]
fn a_node_withstands_http2() {
    withstands("http2", http2::SHAPES);
}

#[test]
fn a_node_withstands_what_is_no_http2() {
    withstands("http1", http1::SHAPES);
}

#[test]
fn a_node_withstands_calls() {
    withstands("grpc", grpc::SHAPES);
}

#[test]
fn a_node_withstands_messages() {
    withstands("protobuf", protobuf::SHAPES);
}

#[test]
fn a_node_withstands_values() {
    withstands("values", values::SHAPES);
}

#[test]
fn a_node_withstands_names() {
    withstands("names", names::SHAPES);
}

#[test]
fn a_node_withstands_strangers_at_its_other_services() {
    withstands("ports", ports::SHAPES);
}

#[test]
fn a_node_withstands_what_operators_never_send() {
    withstands("operators", operators::SHAPES);
}

#[test]
fn a_node_withstands_invalid_erasures() {
    withstands("erasures", erasures::SHAPES);
}

#[test]
fn there_are_as_many_shapes_as_the_reference_wants() {
    let families = [
        http2::SHAPES,
        http1::SHAPES,
        grpc::SHAPES,
        protobuf::SHAPES,
        values::SHAPES,
        names::SHAPES,
        ports::SHAPES,
        operators::SHAPES,
        erasures::SHAPES,
    ];
    let mut names: Vec<&str> = families
        .iter()
        .flat_map(|shapes| shapes.iter().map(|(name, _)| *name))
        .collect();
    let all = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), all, "each has a name of its own");
    assert!(all >= 45, "{all}");
}
