//! The integration tests of `annals-server`: nodes that run in the process of the test.

mod operations;
mod run;
mod running;
mod streams;
