//! The integration tests of `annals-server`: nodes that run in the process of the test.

mod groups;
mod operations;
mod run;
mod running;
mod streams;
