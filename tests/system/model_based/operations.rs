//! The operations of a test case, and how they are generated.
//!
//! Every operation is valid in every state, so that shrinking can remove any of them. Numbers that refer
//! to the past, such as `back`, count from the latest item and stop at the oldest. An operation that has
//! nothing to work on, such as an edit of a projection that does not exist, does nothing.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::Union;

use super::projections::{INVOICES, Projection};
use super::queries::{Guard, QUERIES, TAGS};

/// The streams of the category `cart`. They are few, so that operations meet on the same stream.
pub(crate) const CARTS: [&str; 2] = ["cart-1", "cart-2"];
/// Streams of links to events of the carts.
pub(crate) const LISTS: [&str; 2] = ["list-a", "list-b"];
/// A stream without a category. Its events have the correlation id `notes`.
pub(crate) const NOTES: &str = "notes";

type Stream = &'static str;

/// The expected revision of an append.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Expect {
    Any,
    /// The last revision of the stream.
    Current,
    /// A revision that the stream does not have.
    Wrong,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Operation {
    Append {
        stream: Stream,
        events: u64,
        expect: Expect,
    },
    /// One append to two streams. `expect` applies to the second.
    AppendMany {
        streams: [Stream; 2],
        events: u64,
        expect: Expect,
    },
    /// Appends an event unless a matching one was written since the end of an earlier step.
    AppendIf {
        stream: Stream,
        guard: Guard,
        back: usize,
    },
    /// Sends an earlier append to one stream again, with the same ids.
    Retry {
        back: usize,
    },
    /// Imports events without times into a stream that is not deleted, after those that it has.
    Import {
        stream: Stream,
    },
    Link {
        list: Stream,
        target: Stream,
        back: u64,
    },
    /// Sets `$tb` so that this many events are left. That can also lower it.
    Truncate {
        stream: Stream,
        keep: u64,
    },
    /// Sets `$maxCount`, `$maxAge`, both or neither.
    Expire {
        stream: Stream,
        max_count: Option<u64>,
        max_age: bool,
    },
    Delete {
        stream: Stream,
    },
    Tombstone {
        stream: Stream,
    },
    /// Saves a snapshot that leaves out the newest `back` events, as a slow writer does.
    Snapshot {
        stream: Stream,
        back: u64,
    },
    /// Two writers save snapshots, and the one that covers `back` events less finishes last.
    RacingSnapshots {
        stream: Stream,
        back: u64,
    },
    /// Sets a timer that is due at once, or one that never is.
    SetTimer {
        stream: Stream,
        is_due: bool,
    },
    CancelTimer {
        stream: Stream,
    },
    /// Enforces the schema of `Added` from now on, or removes it.
    ToggleSchema,
    /// Fails a delivery of a new consumer group, and waits for its retry.
    FailDelivery,
    CreateProjection(Projection),
    /// Installs a script with another factor, and keeps the states.
    EditProjection(Projection),
    /// Installs a script with another factor, and computes the states again.
    RebuildProjection(Projection),
    /// Redacts the event `back` places before the end of a stream, which may be hidden or reclaimed.
    Redact {
        stream: Stream,
        back: u64,
        rebuild: bool,
        emitted: bool,
    },
    /// The same, and then confirms every manual row of the report and retries the erasure.
    RedactAndConfirm {
        stream: Stream,
        back: u64,
        rebuild: bool,
        emitted: bool,
    },
    EraseStream {
        stream: Stream,
        tombstone: bool,
        rebuild: bool,
        emitted: bool,
    },
    /// Places a legal hold. A scope that ends with `-` is a prefix, and any other one is a stream.
    PlaceHold {
        scope: &'static str,
        immutable: bool,
    },
    /// Lifts the hold `back` places before the latest one.
    LiftHold {
        back: usize,
    },
    Scavenge,
    /// Takes a backup, which the reports of later erasures must list.
    Backup,
    /// Takes a backup, restores all of it, and continues with the restored node.
    Restore,
    /// The same, but restores only up to the end of an earlier step.
    RestoreToStep {
        back: usize,
    },
    /// Restarts the node with an archive, and lets it evict all events. It keeps that archive until it is restored.
    Evict,
    /// Restarts the node with an archive, restores from that, and continues with the restored node. If the node has
    /// evicted events, so does the restore.
    RestoreFromArchive,
    /// Tries to restore to a position inside an append, which must be rejected.
    RestoreIntoAppend {
        back: usize,
    },
    /// Exports all events, imports them into an empty node, and continues with that node.
    ExportImport,
    Restart {
        kill: bool,
    },
}

fn cart() -> impl Strategy<Value = Stream> {
    prop_oneof![3 => Just(CARTS[0]), 1 => Just(CARTS[1])]
}

fn any_stream() -> impl Strategy<Value = Stream> {
    prop_oneof![6 => cart(), 1 => Just(NOTES), 1 => select(&LISTS[..])]
}

fn expect() -> impl Strategy<Value = Expect> {
    prop_oneof![4 => Just(Expect::Any), 3 => Just(Expect::Current), 1 => Just(Expect::Wrong)]
}

fn projection() -> impl Strategy<Value = Projection> {
    select(&Projection::ALL[..])
}

/// The generators: the name by which `ANNALS_MODEL_WITHOUT` leaves one out, its weight, and its strategy.
/// Shrinking prefers those at the top.
pub(crate) fn generators() -> Vec<(&'static str, u32, BoxedStrategy<Operation>)> {
    let append = (
        prop_oneof![5 => cart(), 1 => Just(NOTES)],
        1..5_u64,
        expect(),
    )
        .prop_map(|(stream, events, expect)| Operation::Append {
            stream,
            events,
            expect,
        });
    let append_many = (
        select(vec![CARTS, [CARTS[1], CARTS[0]], [NOTES, CARTS[0]]]),
        1..3_u64,
        expect(),
    )
        .prop_map(|(streams, events, expect)| Operation::AppendMany {
            streams,
            events,
            expect,
        });
    let guard = prop_oneof![
        2 => select(QUERIES.to_vec()).prop_map(Guard::Query),
        1 => select(TAGS.to_vec()).prop_map(|(tag, _)| Guard::Tag(tag)),
    ];
    let append_if =
        (cart(), guard, 0..8_usize).prop_map(|(stream, guard, back)| Operation::AppendIf {
            stream,
            guard,
            back,
        });
    let retry = (0..4_usize).prop_map(|back| Operation::Retry { back });
    let link = (select(&LISTS[..]), cart(), 0..4_u64)
        .prop_map(|(list, target, back)| Operation::Link { list, target, back });
    let truncate =
        (any_stream(), 0..5_u64).prop_map(|(stream, keep)| Operation::Truncate { stream, keep });
    let expire = (any_stream(), proptest::option::of(1..4_u64), any::<bool>()).prop_map(
        |(stream, max_count, max_age)| Operation::Expire {
            stream,
            max_count,
            max_age,
        },
    );
    let snapshot =
        (cart(), 0..4_u64).prop_map(|(stream, back)| Operation::Snapshot { stream, back });
    let racing =
        (cart(), 1..4_u64).prop_map(|(stream, back)| Operation::RacingSnapshots { stream, back });
    let redact = (any_stream(), 0..4_u64, any::<bool>(), any::<bool>()).prop_map(
        |(stream, back, rebuild, emitted)| Operation::Redact {
            stream,
            back,
            rebuild,
            emitted,
        },
    );
    let confirm = (cart(), 0..4_u64, any::<bool>(), any::<bool>()).prop_map(
        |(stream, back, rebuild, emitted)| Operation::RedactAndConfirm {
            stream,
            back,
            rebuild,
            emitted,
        },
    );
    let erase = (
        any_stream(),
        proptest::bool::weighted(0.2),
        any::<bool>(),
        any::<bool>(),
    )
        .prop_map(
            |(stream, tombstone, rebuild, emitted)| Operation::EraseStream {
                stream,
                tombstone,
                rebuild,
                emitted,
            },
        );
    let scope = select(vec![CARTS[0], CARTS[1], "cart-", "list-", INVOICES]);
    let place_hold = (scope, any::<bool>())
        .prop_map(|(scope, immutable)| Operation::PlaceHold { scope, immutable });
    let lift_hold = (0..2_usize).prop_map(|back| Operation::LiftHold { back });
    let set_timer =
        (cart(), any::<bool>()).prop_map(|(stream, is_due)| Operation::SetTimer { stream, is_due });
    let cancel_timer = cart().prop_map(|stream| Operation::CancelTimer { stream });
    vec![
        ("append", 14, append.boxed()),
        ("append-many", 4, append_many.boxed()),
        ("append-if", 8, append_if.boxed()),
        ("retry", 3, retry.boxed()),
        (
            "import",
            3,
            cart()
                .prop_map(|stream| Operation::Import { stream })
                .boxed(),
        ),
        ("link", 6, link.boxed()),
        ("truncate", 5, truncate.boxed()),
        ("expire", 4, expire.boxed()),
        (
            "delete",
            4,
            any_stream()
                .prop_map(|stream| Operation::Delete { stream })
                .boxed(),
        ),
        (
            "tombstone",
            1,
            select(vec![CARTS[1], LISTS[1], NOTES])
                .prop_map(|stream| Operation::Tombstone { stream })
                .boxed(),
        ),
        ("snapshot", 6, snapshot.boxed()),
        ("racing-snapshots", 4, racing.boxed()),
        ("set-timer", 6, set_timer.boxed()),
        ("cancel-timer", 1, cancel_timer.boxed()),
        ("fail-delivery", 1, Just(Operation::FailDelivery).boxed()),
        ("toggle-schema", 2, Just(Operation::ToggleSchema).boxed()),
        (
            "create",
            10,
            projection().prop_map(Operation::CreateProjection).boxed(),
        ),
        (
            "edit",
            3,
            projection().prop_map(Operation::EditProjection).boxed(),
        ),
        (
            "rebuild",
            3,
            projection().prop_map(Operation::RebuildProjection).boxed(),
        ),
        ("redact", 4, redact.boxed()),
        ("redact-and-confirm", 2, confirm.boxed()),
        ("erase-stream", 2, erase.boxed()),
        ("place-hold", 2, place_hold.boxed()),
        ("lift-hold", 4, lift_hold.boxed()),
        ("scavenge", 5, Just(Operation::Scavenge).boxed()),
        ("evict", 6, Just(Operation::Evict).boxed()),
        ("backup", 1, Just(Operation::Backup).boxed()),
        ("restore", 2, Just(Operation::Restore).boxed()),
        (
            "restore-from-archive",
            1,
            Just(Operation::RestoreFromArchive).boxed(),
        ),
        (
            "restore-to-step",
            2,
            (0..6_usize)
                .prop_map(|back| Operation::RestoreToStep { back })
                .boxed(),
        ),
        (
            "restore-into-append",
            2,
            (0..3_usize)
                .prop_map(|back| Operation::RestoreIntoAppend { back })
                .boxed(),
        ),
        ("export-import", 2, Just(Operation::ExportImport).boxed()),
        (
            "restart",
            2,
            any::<bool>()
                .prop_map(|kill| Operation::Restart { kill })
                .boxed(),
        ),
    ]
}

/// Sequences of operations, without the generators that have these names.
pub(crate) fn sequences(without: &[String]) -> impl Strategy<Value = Vec<Operation>> + use<> {
    let mut wanted = generators();
    wanted.retain(|(name, ..)| !without.iter().any(|unwanted| unwanted == name));
    let operation = Union::new_weighted(
        wanted
            .into_iter()
            .map(|(_, weight, strategy)| (weight, strategy))
            .collect(),
    );
    proptest::collection::vec(operation, 1..54)
}
