//! The toolkit and the client against three nodes and a PostgreSQL, which `run` starts. With `--quick` there are
//! fewer commands and shorter outages. The numbers T1 to T8 are those of docs/internals/testing.md#the-toolkit.
//!
//! With `--corpus`, the program does its part of a test in `tests/content` instead.

mod client;
mod commands;
mod corpus;
mod postgres;
mod queries;

use std::time::Instant;

use annals_es::testing::{conformance, query_conformance};
use annals_es::{Annals, BoxError, Kurrent};
use futures::FutureExt as _;

type Outcome = Result<(), BoxError>;

#[tokio::main]
async fn main() -> Outcome {
    let url = std::env::var("ANNALS_URL")?;
    let annals = Annals::connect(&url)?;
    if std::env::args().any(|word| word == "--corpus") {
        return corpus::run(&annals).await;
    }

    let kurrent = Kurrent::connect(&url)?;
    let follower = Annals::connect(&format!("{url}&nodePreference=follower"))?;
    let scenarios = [
        (
            "T2 Annals conforms",
            conformance(&annals).map(Ok).boxed_local(),
        ),
        (
            "T2 also at a follower",
            conformance(&follower).map(Ok).boxed_local(),
        ),
        (
            "T2 the official protocol conforms",
            conformance(&kurrent).map(Ok).boxed_local(),
        ),
        (
            "T2 queries conform",
            query_conformance(&annals).map(Ok).boxed_local(),
        ),
        (
            "T2 also through a follower",
            query_conformance(&follower).map(Ok).boxed_local(),
        ),
        (
            "rivals and twins keep a limit by query",
            queries::rivals(&annals, &follower).boxed_local(),
        ),
        (
            "the client appends to several streams",
            client::append_many(follower.client()).boxed_local(),
        ),
        (
            "the client reads its writes",
            client::tokens(annals.client(), follower.client()).boxed_local(),
        ),
        (
            "twins of a command append once",
            commands::twins(&annals).boxed_local(),
        ),
        (
            "a truncated entity is incomplete",
            commands::truncated(&annals).boxed_local(),
        ),
        (
            "a deleted entity starts again only on request",
            commands::deleted(&annals, annals.client(), "a").boxed_local(),
        ),
        (
            "also by the official protocol",
            commands::deleted(&kurrent, annals.client(), "k").boxed_local(),
        ),
        (
            "unread subscriptions hold up nothing",
            commands::unread(&annals).boxed_local(),
        ),
        (
            "T4 a model outlasts its database",
            postgres::outages(&annals).boxed_local(),
        ),
        (
            "T5 a pipeline has one event to blame",
            postgres::poison(&annals).boxed_local(),
        ),
        (
            "a model rejects another log",
            postgres::other_log(&annals).boxed_local(),
        ),
        (
            "a model leaves no statement on a connection",
            postgres::no_session_state(&annals).boxed_local(),
        ),
        (
            "T3, T7 a second version is built",
            postgres::second_version(&annals).boxed_local(),
        ),
        // The erasure's job appends in the background, and earlier scenarios need a quiet log.
        (
            "a command is a duplicate after its erasure",
            queries::erased(&annals).boxed_local(),
        ),
        (
            "T1 eight writers, leaders killed",
            commands::writers(&url).boxed_local(),
        ),
    ];
    for (name, scenario) in scenarios {
        let begun = Instant::now();
        scenario.await.map_err(|error| format!("{name}: {error}"))?;
        println!("ok      {name} ({:.1?})", begun.elapsed());
    }
    Ok(())
}

fn size<T>(quick: T, full: T) -> T {
    if std::env::args().any(|word| word == "--quick") {
        quick
    } else {
        full
    }
}

/// Runs the command that is in a variable.
async fn shell(variable: &str, argument: &str) -> Outcome {
    let line = format!("{} {argument}", std::env::var(variable)?);
    let status = tokio::process::Command::new("bash")
        .args(["-c", &line])
        .status()
        .await?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("{line}: {status}").into())
    }
}
