//! A model-based test across features.
//!
//! A case is a random sequence of operations. It runs against a real node and against a small model, and
//! every way of reading is compared after each step. A case that fails is shrunk to a short sequence.
//! Half of the cases run as an ordinary account under rules by prefix, and half as an administrator.
//! docs/internals/testing.md describes the environment variables and how to add an operation.
//!
//! | file | content |
//! |---|---|
//! | `operations` | the operations and their generators |
//! | `world` | applies an operation to the node and to the model |
//! | `checks` | the ways of reading |
//! | `queries` | tags, queries and conditions, in the node and in the model |
//! | `node` | the program under test, and the account that makes each request |
//! | `model`, `views`, `projections` | the model, which uses no code of the product |

mod checks;
mod model;
mod node;
mod operations;
mod projections;
mod queries;
mod views;
mod world;

use std::cell::RefCell;
use std::env;

use proptest::test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner};

use crate::support::{Account, release_ports};
use checks::Check;
use operations::{Expect, Operation};
use projections::Projection;
use world::World;

/// The cases and the seed of a run without environment variables, as in CI.
const CASES: u32 = 8;
const SEED: u64 = 1;

/// The time after which shrinking stops and reports the shortest sequence so far.
const SHRINK_MILLISECONDS_MAX: u32 = 300_000;

/// A difference between node and model.
#[derive(Clone, Debug)]
struct Failure {
    /// The number of operations that were applied, including the one that failed.
    operations: usize,
    message: String,
}

/// Returns the names of the operations and checks in `ANNALS_MODEL_WITHOUT`.
fn left_out() -> Vec<String> {
    let list = env::var("ANNALS_MODEL_WITHOUT").unwrap_or_default();
    let names: Vec<String> = list
        .split(',')
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    let mut known: Vec<String> = Check::ALL.map(Check::name).into();
    known.extend(
        operations::generators()
            .into_iter()
            .map(|(name, ..)| name.to_owned()),
    );
    for name in &names {
        assert!(
            known.contains(name),
            "ANNALS_MODEL_WITHOUT: {name} is none of {known:?}"
        );
    }
    names
}

/// Runs one case on a new node.
fn run_case(caller: Account, operations: &[Operation]) -> Result<(), Failure> {
    // The nodes of the previous case have been killed.
    release_ports();
    let left_out = left_out();
    let checks: Vec<Check> = Check::ALL
        .into_iter()
        .filter(|check| !left_out.contains(&check.name()))
        .collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let failure = |operations, what: &str, error: anyhow::Error| Failure {
            operations,
            message: format!("as {caller:?}, step {operations}, {what}: {error:#}"),
        };
        let mut world = World::new(caller)
            .await
            .map_err(|error| failure(0, "the start", error))?;
        for (step, operation) in (1..).zip(operations) {
            world
                .apply(operation)
                .await
                .map_err(|error| failure(step, &format!("{operation:?}"), error))?;
            for check in &checks {
                let checked = check.run(&mut world).await;
                checked.map_err(|error| {
                    failure(step, &format!("{check:?} after {operation:?}"), error)
                })?;
            }
        }
        Ok(())
    })
}

#[test]
fn a_node_agrees_with_the_model_after_any_sequence_of_operations() {
    let cases = env::var("ANNALS_MODEL_CASES").map_or(CASES, |cases| {
        cases.parse().expect("ANNALS_MODEL_CASES: a number")
    });
    let seed = match env::var("ANNALS_MODEL_SEED").as_deref() {
        Ok("random") => uuid::Uuid::now_v7().as_u64_pair().1,
        Ok(seed) => seed
            .parse()
            .expect("ANNALS_MODEL_SEED: a number, or random"),
        Err(_) => SEED,
    };
    println!("ANNALS_MODEL_SEED={seed} ANNALS_MODEL_CASES={cases}");
    for caller in Account::ALL {
        run_cases(caller, cases.div_ceil(2), seed);
    }
}

/// Runs random cases, and panics with the shortest sequence that fails.
fn run_cases(caller: Account, cases: u32, seed: u64) {
    let config = Config {
        cases,
        // Each caller gets sequences of its own.
        rng_seed: RngSeed::Fixed(seed.wrapping_mul(2) + caller as u64),
        failure_persistence: None,
        max_shrink_time: SHRINK_MILLISECONDS_MAX,
        max_shrink_iters: 10_000,
        ..Config::default()
    };

    // A sequence that begins with one that has failed needs no node: it fails in the same way. That makes
    // it free to shrink away everything after the failing step.
    let failed: RefCell<Option<(Vec<Operation>, String)>> = RefCell::new(None);
    let result = TestRunner::new(config).run(&operations::sequences(&left_out()), |operations| {
        if let Some((prefix, message)) = &*failed.borrow()
            && operations.starts_with(prefix)
        {
            return Err(TestCaseError::fail(message.clone()));
        }
        run_case(caller, &operations).map_err(|failure| {
            println!("{}\nshrinking", failure.message);
            failed.replace(Some((
                operations[..failure.operations].to_vec(),
                failure.message.clone(),
            )));
            TestCaseError::fail(failure.message)
        })
    });
    match result {
        Ok(()) => {}
        Err(TestError::Abort(reason)) => panic!("{reason}"),
        Err(TestError::Fail(..)) => {
            let (operations, message) = failed.into_inner().expect("a failure was recorded");
            let lines: Vec<String> = operations
                .iter()
                .map(|operation| format!("    {operation:?},"))
                .collect();
            panic!(
                "{message}\n\nthe shortest failing sequence of ANNALS_MODEL_SEED={seed}:\n{}",
                lines.join("\n")
            );
        }
    }
}

/// Sequences that failed once, or that few seeds generate. They run whatever the seed generates.
mod regressions {
    use super::Operation::{
        Append, AppendIf, Backup, CreateProjection, Delete, EraseStream, Evict, ExportImport,
        Import, LiftHold, Link, PlaceHold, Redact, RedactAndConfirm, Restart, Restore,
        RestoreIntoAppend, RestoreToStep, Retry, Scavenge, Snapshot, Tombstone, Truncate,
    };
    use super::queries::{Guard, QUERIES};
    use super::{Account, Expect, Operation, Projection, run_case};

    const CART: &str = "cart-1";
    const FOUR_EVENTS: Operation = Append {
        stream: CART,
        events: 4,
        expect: Expect::Any,
    };

    #[test]
    fn timers_and_schemas_survive_restores_and_follow_erasures() {
        let timer = |is_due| Operation::SetTimer {
            stream: CART,
            is_due,
        };
        assert_agrees(&[
            FOUR_EVENTS,
            timer(false),
            timer(true),
            Operation::ToggleSchema,
            Retry { back: 0 },
            Restore,
            FOUR_EVENTS,
            FOUR_EVENTS,
            EraseStream {
                stream: CART,
                tombstone: false,
                rebuild: false,
                emitted: false,
            },
            timer(true),
            timer(false),
            ExportImport,
            Operation::FailDelivery,
        ]);
    }

    #[test]
    fn evicted_events_are_folded_erased_scavenged_and_restored_like_any_others() {
        let mut operations = vec![
            FOUR_EVENTS,
            Link {
                list: "list-a",
                target: CART,
                back: 1,
            },
            Evict,
            Retry { back: 1 },
        ];
        operations.extend(Projection::ALL.map(CreateProjection));
        operations.extend([
            Evict,
            Redact {
                stream: CART,
                back: 1,
                rebuild: true,
                emitted: true,
            },
            Operation::RestoreFromArchive,
            Truncate {
                stream: CART,
                keep: 3,
            },
            Scavenge,
            Restart { kill: true },
            Restore,
        ]);
        assert_agrees(&operations);
    }

    #[track_caller]
    fn assert_agrees(operations: &[Operation]) {
        assert_agrees_as(Account::Application, operations);
    }

    #[track_caller]
    fn assert_agrees_as(caller: Account, operations: &[Operation]) {
        if let Err(failure) = run_case(caller, operations) {
            panic!("{}", failure.message);
        }
    }

    #[test]
    fn a_restore_does_not_cut_an_append() {
        assert_agrees(&[FOUR_EVENTS, RestoreIntoAppend { back: 1 }]);
    }

    #[test]
    fn an_imported_stream_keeps_its_place_although_all_its_events_were_scavenged() {
        let append = |stream| Append {
            stream,
            events: 1,
            expect: Expect::Any,
        };
        assert_agrees(&[
            append("notes"),
            append("list-b"),
            Delete { stream: "notes" },
            Scavenge,
            ExportImport,
        ]);
    }

    #[test]
    fn the_redaction_of_a_timers_event_leaves_those_of_other_timers() {
        let fire = |stream| Operation::SetTimer {
            stream,
            is_due: true,
        };
        assert_agrees(&[
            CreateProjection(Projection::Carts),
            fire("cart-2"),
            fire(CART),
            Redact {
                stream: CART,
                back: 0,
                rebuild: false,
                emitted: false,
            },
        ]);
    }

    #[test]
    fn a_read_may_end_at_any_event_that_an_account_has_imported() {
        assert_agrees(&[Import { stream: CART }, ExportImport]);
    }

    #[test]
    fn the_furthest_snapshot_survives_a_slow_writer_a_scavenge_a_restore_and_an_import() {
        assert_agrees(&[
            FOUR_EVENTS,
            Snapshot {
                stream: CART,
                back: 1,
            },
            Truncate {
                stream: CART,
                keep: 2,
            },
            Snapshot {
                stream: CART,
                back: 3,
            },
            Scavenge,
            Restore,
            ExportImport,
        ]);
    }

    #[test]
    fn the_retry_of_a_partly_imported_append_does_not_bring_back_its_redacted_event() {
        assert_agrees(&[
            FOUR_EVENTS,
            Redact {
                stream: CART,
                back: 1,
                rebuild: false,
                emitted: false,
            },
            ExportImport,
            Retry { back: 0 },
        ]);
    }

    #[test]
    fn a_restore_keeps_the_state_over_deleted_streams() {
        assert_agrees(&[
            CreateProjection(Projection::Invoices),
            Delete { stream: "cart-2" },
            Restore,
            FOUR_EVENTS,
        ]);
    }

    #[test]
    fn a_link_belongs_to_the_partition_of_its_own_stream() {
        assert_agrees(&[
            CreateProjection(Projection::Lists),
            Link {
                list: "list-a",
                target: CART,
                back: 0,
            },
        ]);
    }

    #[test]
    fn a_projection_does_not_wait_for_a_link_whose_target_appears_later() {
        assert_agrees_as(
            Account::Administrator,
            &[
                CreateProjection(Projection::Lists),
                Link {
                    list: "list-a",
                    target: "notes",
                    back: 0,
                },
                Append {
                    stream: "notes",
                    events: 1,
                    expect: Expect::Any,
                },
            ],
        );
    }

    #[test]
    fn a_category_reports_a_deletion_after_the_stream_was_recreated_and_scavenged() {
        assert_agrees(&[Delete { stream: CART }, FOUR_EVENTS, Scavenge]);
    }

    #[test]
    fn a_redaction_reaches_links_snapshots_and_emitted_events_and_survives_every_copy_of_the_log() {
        let mut operations = Projection::ALL.map(CreateProjection).to_vec();
        let redact = |back, rebuild| Redact {
            stream: CART,
            back,
            rebuild,
            emitted: true,
        };
        operations.extend([
            FOUR_EVENTS,
            Link {
                list: "list-a",
                target: CART,
                back: 1,
            },
            Snapshot {
                stream: CART,
                back: 0,
            },
            Backup,
            redact(1, false),
            Retry { back: 1 },
            Snapshot {
                stream: CART,
                back: 0,
            },
            Restart { kill: true },
            Restore,
            redact(2, true),
            RestoreToStep { back: 1 },
            ExportImport,
        ]);
        assert_agrees(&operations);
    }

    #[test]
    fn confirmed_rows_stay_closed_in_a_retry_and_shared_ones_in_later_reports() {
        let confirm = |back| RedactAndConfirm {
            stream: CART,
            back,
            rebuild: false,
            emitted: false,
        };
        assert_agrees(&[
            CreateProjection(Projection::Invoices),
            FOUR_EVENTS,
            Backup,
            confirm(0),
            Backup,
            confirm(1),
            Restore,
            confirm(2),
            confirm(3),
        ]);
    }

    #[test]
    fn a_redaction_pauses_snapshots_in_a_log_that_has_only_imported_events() {
        assert_agrees(&[
            Redact {
                stream: CART,
                back: 0,
                rebuild: false,
                emitted: false,
            },
            Snapshot {
                stream: CART,
                back: 0,
            },
        ]);
    }

    #[test]
    fn erased_and_reclaimed_events_fail_conditions_in_every_copy_of_the_log() {
        let conditional = |guard, back| AppendIf {
            stream: "cart-2",
            guard,
            back,
        };
        let erase = EraseStream {
            stream: CART,
            tombstone: false,
            rebuild: false,
            emitted: false,
        };
        assert_agrees(&[
            FOUR_EVENTS,
            erase,
            conditional(Guard::Tag("by:3"), 2),
            Scavenge,
            Restore,
            conditional(Guard::Query(QUERIES[2]), 9),
            Restart { kill: true },
            conditional(Guard::Query(QUERIES[2]), 9),
            conditional(Guard::Tag("by:3"), 0),
            ExportImport,
            conditional(Guard::Query(QUERIES[0]), 0),
        ]);
    }

    #[test]
    fn a_hold_keeps_the_events_of_a_tombstoned_stream_until_it_is_lifted_and_they_are_erased() {
        let erase = EraseStream {
            stream: CART,
            tombstone: false,
            rebuild: false,
            emitted: false,
        };
        assert_agrees(&[
            CreateProjection(Projection::Carts),
            PlaceHold {
                scope: "cart-",
                immutable: false,
            },
            Tombstone { stream: CART },
            erase.clone(),
            Restore,
            Scavenge,
            LiftHold { back: 0 },
            erase,
            RestoreToStep { back: 1 },
        ]);
    }
}
