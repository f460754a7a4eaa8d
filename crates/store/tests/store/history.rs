//! Logs in which a projection with indexes changes its states, by steps or inline.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use annals_core::projection::{
    Answer, Change, Id, Inline, KeyChange, Mode, Name, Partition, Projection, Schema, Step, View,
};
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Housekeeping, Outcome,
    Properties, Proposal, StreamName, Timestamp,
};
use annals_store::verify::{Audience, Problems, verify};
use annals_store::{PageLimit, Record, Store};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};
use tempfile::TempDir;
use uuid::Uuid;

use crate::common::{mark, proposal, proposals, raise_to_newest, small};

pub(crate) const PROJECTION: Id = Id::new(1);
pub(crate) const EVERYTHING: PageLimit = PageLimit {
    records: usize::MAX,
    bytes: usize::MAX,
};

/// Text, number, double and flag.
const COLUMNS: &str = r#"{"t":"text","n":"bigint","d":"double","f":"boolean"}"#;
pub(crate) const INDEXES: &str = r#"[["t","n"],["n"],["f","t","d"]]"#;
const INLINE: &str = r#"{"inline":{"key":"/data/key","on":{"Out":"remove","In":
    {"t":{"set":"/data/t"},"n":{"set":"/data/n"},"d":{"set":"/data/d"},"f":{"set":"/data/f"}}}}}"#;

/// The new state of a partition, or `None` for its removal.
pub(crate) type Write = (String, Option<Value>);

/// Texts that are prefixes of each other, on both sides of the length at which keys are cut.
pub(crate) fn any_text() -> impl Strategy<Value = String> {
    let ends = vec!["", "\0", "a", "ab", "abc", "abd", "b", "äö"];
    (select(vec![0, 254]), select(ends)).prop_map(|(len, end)| "x".repeat(len) + end)
}

pub(crate) fn any_partition() -> impl Strategy<Value = String> {
    "[ab\\x00]{0,3}"
}

/// A string is NULL in all columns but `t`, and a number is NULL there.
pub(crate) fn any_write() -> impl Strategy<Value = Write> {
    let text = prop_oneof![5 => any_text().prop_map(Value::from), 1 => Just(json!(1))];
    let number = select(vec![
        json!(-1),
        json!(0),
        json!(1),
        json!(i64::MAX),
        json!("1"),
    ]);
    let double = select(vec![json!(-1.5), json!(0), json!(2.5), json!(null)]);
    let flag = select(vec![json!(true), json!(false), json!(null)]);
    let state = (text, number, double, flag)
        .prop_map(|(t, n, d, f)| json!({ "t": t, "n": n, "d": d, "f": f }));
    (any_partition(), proptest::option::weighted(0.85, state))
}

/// Returns a definition with the columns of these tests, and some indexes.
pub(crate) fn definition(indexes: &str) -> Bytes {
    let schema = Schema::declared(Some(COLUMNS), Some(indexes)).expect("valid");
    let schema = schema.expect("it has columns");
    json!({ "schema": schema.as_json() }).to_string().into()
}

pub(crate) fn name() -> Name {
    Name::new("p").expect("a name")
}

/// A store, and the entries that it has applied.
pub(crate) struct History {
    pub(crate) store: Store,
    pub(crate) entries: Vec<Batch>,
    pub(crate) data: TempDir,
    events: u128,
}

impl History {
    pub(crate) fn empty() -> History {
        let data = tempfile::tempdir().expect("a temporary directory");
        History {
            store: Store::open(data.path(), small()).expect("opens"),
            entries: Vec::new(),
            data,
            events: 0,
        }
    }

    /// Starts a log with a projection that declares [`INDEXES`].
    pub(crate) fn new() -> History {
        let mut history = History::empty();
        history.apply(vec![raise_to_newest()]);
        history.change(Change::Create {
            name: name(),
            mode: Mode::Continuous,
            emits: false,
            definition: definition(INDEXES),
        });
        history
    }

    /// Starts a log in which the writes of each list are one entry.
    pub(crate) fn of(entries: &[Vec<Write>], is_inline: bool) -> History {
        let mut history = History::new();
        if is_inline {
            let step = Step {
                attach: Some(Arc::new(Inline::parse(INLINE).expect("valid"))),
                ..history.step(1, &[])
            };
            history.commit(step);
            assert!(history.projection().inline.is_some());
        }
        for writes in entries {
            if is_inline {
                let appends = writes.iter().map(|write| history.append(write)).collect();
                history.apply(appends);
            } else {
                history.commit(history.step(1, writes));
            }
        }
        history
    }

    pub(crate) fn projection(&self) -> Arc<Projection> {
        let registry = self.store.projections();
        registry.get(PROJECTION).expect("it exists").clone()
    }

    /// Applies one entry, and returns the outcome of its last command.
    pub(crate) fn apply(&mut self, commands: Vec<Command>) -> Option<Outcome> {
        let batch = Batch {
            stamped: Timestamp::default(),
            proposals: proposals(commands),
        };
        self.entries.push(batch.clone());
        let applied = self
            .store
            .apply(mark(self.entries.len() as u64), Some(batch));
        applied.expect("applied").pop()
    }

    pub(crate) fn change(&mut self, change: Change) -> Option<Outcome> {
        self.apply(vec![Housekeeping::ChangeProjection(change).into()])
    }

    /// Returns a step to the tail, as a runner builds it.
    pub(crate) fn step(&self, generation: u32, writes: &[Write]) -> Step {
        let projection = self.projection();
        let checkpoint = projection
            .generation(generation)
            .expect("it exists")
            .checkpoint;
        let mut step = Step::new(
            PROJECTION,
            generation,
            checkpoint.position,
            self.store.tail(),
        );
        step.version = projection.version;
        for (partition, state) in writes {
            let partition = Partition::new(partition.clone()).expect("short");
            let view = state.as_ref().map(|state| View {
                state: state.to_string().into(),
                result: None,
            });
            if let Some(schema) = projection.indexed_schema(generation) {
                let stored = self.store.index_keys(PROJECTION, generation, &[&partition]);
                let after = view.as_ref().map(|view| schema.index_keys(&view.state));
                step.keys.push(KeyChange {
                    before: stored.expect("readable").remove(0),
                    after: after.unwrap_or_default(),
                });
            }
            step.views.push((partition, view));
        }
        step
    }

    /// Applies a step. Only some are followed by an event, so that others have the same position.
    pub(crate) fn commit(&mut self, step: Step) {
        let has_event = step.views.len() % 2 == 1;
        let command = Command::Project(Box::new(step));
        let proposed = proposal(command.clone());
        assert_eq!(Proposal::decode(proposed.encode()), Ok(proposed));
        let outcome = self.apply(vec![command]);
        assert!(matches!(
            outcome,
            Some(Outcome::Projection(Answer::Stepped(_)))
        ));
        if has_event {
            let append = self.append(&(String::new(), None));
            self.apply(vec![append]);
        }
    }

    fn append(&mut self, (partition, state): &Write) -> Command {
        let mut data = state.clone().unwrap_or(json!({}));
        data["key"] = partition.as_str().into();
        self.events += 1;
        let event = Event::new(
            EventId::new(Uuid::from_u128(self.events)).expect("not nil"),
            EventType::new(if state.is_some() { "In" } else { "Out" }).expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            data.to_string().into(),
        );
        let stream = StreamName::new("writes").expect("a name");
        Command::Append(Append::single(stream, Expected::Any, vec![event]))
    }

    /// Returns the states of the live generation, read without a select.
    pub(crate) fn states(&self) -> BTreeMap<String, Value> {
        let generation = self.projection().live.number;
        let page = self
            .store
            .projection_views(PROJECTION, generation, "", None, EVERYTHING);
        let mut states = BTreeMap::new();
        for (partition, view) in page.expect("readable").views {
            let state = annals_json::from_slice(&view.state).expect("JSON");
            states.insert(partition.as_str().to_owned(), state);
        }
        states
    }

    /// Closes the store, and returns its directory.
    pub(crate) fn close(self) -> TempDir {
        self.store.close().expect("closed");
        self.data
    }
}

/// Returns the messages of a verification.
pub(crate) fn problems(data: &TempDir) -> Vec<String> {
    struct Nobody;
    impl Audience for Nobody {
        fn event(&mut self, _: &Record) -> io::Result<()> {
            Ok(())
        }
        fn progress(&mut self, _: &'static str, _: u64, _: u64) {}
    }
    let mut problems = Problems::default();
    verify(data.path(), &mut problems, &mut Nobody).expect("nobody listens");
    problems.told
}
