//! Fuzz targets: one function for each decoder, which accepts arbitrary bytes.
//!
//! A target checks that its decoder does not panic, that its memory use is proportional to the
//! input, and that the decoded value survives a round trip. It returns a description of the result.
//! Inputs with a new description are kept and mutated further, which guides the fuzzer without
//! coverage instrumentation.
//!
//! ```text
//! annals-fuzz run --seconds 10            run every target, starting from its corpus
//! annals-fuzz run record --seconds 1800   run one target for longer
//! annals-fuzz one record FILE             reproduce a failure with one input
//! annals-fuzz seeds                       add real encodings to the corpora
//! ```
//!
//! The corpora are in `corpus/`, with one file for each input. An input that makes a target fail is
//! written to `failures/`; add it to the corpus once the decoder is fixed. Everything here builds
//! with stable Rust. With nightly Rust, libFuzzer can call the same functions ([`TARGETS`]).
#![forbid(unsafe_code)]

pub mod mutate;
pub mod seeds;
mod tags;
pub mod targets;
mod tokens;

pub use targets::{TARGETS, Target};
