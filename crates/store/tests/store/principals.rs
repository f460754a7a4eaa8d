//! The principal of a proposal decides whether it is permitted, and who the author is. It changes
//! nothing else. The audit entries of a proposal are applied with its command.

use std::sync::Arc;

use annals_core::{
    Append, AuditEntries, Batch, Command, Content, Denied, Event, EventId, EventType, Expected,
    Outcome, Principal, Properties, Proposal, StreamName, Timestamp,
};
use annals_store::{Author, Direction, Record, Store};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use tempfile::TempDir;

use crate::common::{
    ADMINISTRATOR, ORDINARY, Reference, administrator, any_batch, any_command, first_entry, mark,
    small,
};
use crate::history::EVERYTHING;

/// A store in which one principal has proposed all commands after the first entry.
struct Run {
    store: Store,
    outcomes: Vec<Outcome>,
    /// The records of these commands.
    records: Vec<Record>,
    _data: TempDir,
}

/// Applies entries, each of which is a time in ticks and its commands.
fn run(principal: &Arc<Principal>, entries: &[(u64, Vec<Command>)]) -> Run {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    store.apply(mark(1), Some(first_entry())).expect("applied");
    let first = store.tail().next();

    let mut outcomes = Vec::new();
    for (index, (ticks, commands)) in (2..).zip(entries) {
        let propose = |command: &Command| Proposal {
            principal: Arc::clone(principal),
            seed: None,
            audit: None,
            command: command.clone(),
        };
        let batch = Batch {
            stamped: Timestamp::from_ticks(*ticks),
            proposals: commands.iter().map(propose).collect(),
        };
        outcomes.extend(store.apply(mark(index), Some(batch)).expect("applied"));
    }

    let records = store.read_all(first, Direction::Forward, EVERYTHING);
    Run {
        records: records.expect("readable"),
        store,
        outcomes,
        _data: data,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30))]

    #[test]
    fn the_same_commands_give_the_same_records_with_and_without_accounts(
        entries in vec((0..60_000_000u64, vec(any_command(), 0..6)), 1..25),
    ) {
        let open = run(&Principal::open(), &entries);
        let admin = run(&administrator(), &entries);
        prop_assert_eq!(&open.outcomes, &admin.outcomes);

        prop_assert_eq!(open.records.len(), admin.records.len());
        for (unnamed, named) in open.records.iter().zip(&admin.records) {
            // A stub has everything but the content and the author.
            prop_assert_eq!(unnamed.to_stub(), named.to_stub());
            prop_assert_eq!(unnamed.metadata(), named.metadata());
            prop_assert_eq!(unnamed.data(), named.data());
            if named.marks().author == Author::Projection {
                prop_assert_eq!(unnamed.created_by(), named.created_by());
            } else {
                prop_assert_eq!(unnamed.created_by(), None);
                prop_assert_eq!(named.created_by(), Some(ADMINISTRATOR));
            }
        }

        let derived = |store: &Store| {
            let views = store.stored_views(&[], EVERYTHING).expect("readable").views;
            let heads = store.list_streams("", "", usize::MAX, true).expect("readable");
            let chain = store.chain(store.tail()).expect("readable");
            (store.registers(), store.projections(), views, heads, chain)
        };
        prop_assert_eq!(derived(&open.store), derived(&admin.store));
    }
}

#[test]
fn audit_entries_are_applied_in_the_entry_of_their_command_and_only_if_it_has_an_effect() {
    let event = |id: u128| {
        Event::new(
            EventId::new(uuid::Uuid::from_u128(id)).expect("not nil"),
            EventType::new("T").expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            Bytes::from_static(b"{}"),
        )
    };
    let audited = |stream: &'static str, id: u128, entry_id: u128| {
        let stream = StreamName::new(stream).expect("a name");
        let append = Append::single(stream, Expected::NoStream, vec![event(id)]);
        Proposal {
            principal: administrator(),
            seed: None,
            audit: AuditEntries::of(vec![event(entry_id)]),
            command: Command::Append(append),
        }
    };
    let batch = |proposals: Vec<Proposal>| Batch {
        stamped: Timestamp::from_ticks(1),
        proposals,
    };
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    store.apply(mark(1), Some(first_entry())).expect("applied");
    let first = store.tail().next();

    // A write, its retry, a conflict, and another write.
    let proposals = vec![
        audited("$$a-1", 9_001, 9_101),
        audited("$$a-1", 9_001, 9_102),
        audited("$$a-1", 9_002, 9_103),
        audited("$$a-2", 9_003, 9_104),
    ];
    let outcomes = store.apply(mark(2), Some(batch(proposals)));
    assert_eq!(outcomes.expect("applied").len(), 4);

    let records = store.read_all(first, Direction::Forward, EVERYTHING);
    let records = records.expect("readable");
    let written: Vec<(&str, u128)> = records
        .iter()
        .map(|record| (record.stream(), record.id().uuid().as_u128()))
        .collect();
    let expected = [
        ("$$a-1", 9_001),
        ("$audit", 9_101),
        ("$$a-2", 9_003),
        ("$audit", 9_104),
    ];
    assert_eq!(written, expected);
}

#[test]
fn random_runs_have_imports_by_accounts_and_denials() {
    let mut runner = TestRunner::deterministic();
    let runs = vec(any_batch(), 20);
    let mut imported = 0;
    let mut permitted = 0;
    let mut denied = 0;
    for _ in 0..200 {
        let mut reference = Reference::default();
        reference.apply(&first_entry());
        for batch in runs.new_tree(&mut runner).expect("batches").current() {
            let outcomes = reference.apply(&batch);
            for (proposal, outcome) in batch.proposals.iter().zip(outcomes) {
                let name = proposal.principal.name.as_str();
                let is_import = matches!(proposal.command, Command::Import(_));
                let is_written = matches!(&outcome, Outcome::Appended(new) if !new.repeated);
                imported += u32::from(is_written && is_import && name == ADMINISTRATOR);
                permitted += u32::from(is_written && !is_import && name == ORDINARY);
                if let Outcome::Denied(denial) = outcome {
                    assert!(matches!(denial, Denied::Permission { .. }), "{denial:?}");
                    assert_eq!(name, ORDINARY);
                    denied += 1;
                }
            }
        }
    }
    assert!(
        imported > 10 && permitted > 10 && denied > 10,
        "{imported} imports, {permitted} permitted and {denied} denied commands"
    );
}
