//! Helpers for the tests of an application. Each panics if its expectation does not hold.

mod conformance;
mod fail_points;
mod query_conformance;

use std::fmt::Debug;
use std::path::Path;

pub use conformance::conformance;
pub use fail_points::{FailPoint, FailPoints};
pub use query_conformance::query_conformance;

use crate::process::{Action, Input, Process};
use crate::{Decider, Decoder, NewEvent, QueryDecider, Tagged as _};

/// An entity after its given events.
#[must_use = "continue with `when`"]
pub struct Given<D>(D);

/// The given events of a [`QueryDecider`].
#[must_use = "continue with `when`"]
pub struct GivenLog<D: Decider>(Vec<D::Event>);

/// A decision that is to be checked.
#[must_use = "nothing is checked without `then` or `then_rejected`"]
pub struct Decided<D: Decider> {
    state: D,
    outcome: Result<Vec<D::Event>, D::Rejection>,
}

/// A process instance after its given inputs.
#[must_use = "continue with `when`"]
pub struct GivenProcess<P>(P);

/// A reaction that is to be checked.
#[must_use = "nothing is checked without `then`"]
pub struct Reacted<P: Process>(Vec<Action<P::Command>>);

/// Starts a test of a decider. The events make a round trip through JSON, as they do in a store.
pub fn given<D: Decider>(events: impl IntoIterator<Item = D::Event>) -> Given<D> {
    Given(
        events
            .into_iter()
            .fold(D::default(), |state, event| replay(state, &event)),
    )
}

/// Starts a test of a [`QueryDecider`]. As in a store, the decision sees only those of the events that
/// match the command's query. So, unlike [`given`], this also tests the query and the tags.
pub fn given_log<D: QueryDecider>(events: impl IntoIterator<Item = D::Event>) -> GivenLog<D> {
    GivenLog(events.into_iter().collect())
}

/// Starts a test of a process. Its state makes a round trip through JSON after each input, as it
/// does in a runner.
pub fn given_inputs<'a, P: Process>(
    inputs: impl IntoIterator<Item = Input<'a, P::Event>>,
) -> GivenProcess<P> {
    GivenProcess(inputs.into_iter().fold(P::default(), |mut state, input| {
        state.react(input);
        serde_json::to_value(&state)
            .and_then(annals_json::from_value)
            .expect("the state can be stored and read")
    }))
}

impl<D: Decider> Given<D> {
    /// Decides on a command.
    pub fn when(self, command: D::Command) -> Decided<D> {
        Decided {
            outcome: self.0.decide(&command),
            state: self.0,
        }
    }
}

impl<D: QueryDecider> GivenLog<D> {
    /// Decides on a command.
    #[track_caller]
    pub fn when(self, command: D::Command) -> Decided<D> {
        let query = Decoder::<D::Event>::new(D::upcasts()).resolve(D::query(&command));
        let query = query.expect("the query is valid");
        let mut state = D::default();
        for event in &self.0 {
            let stored = NewEvent::encode(event).expect("the event can be stored");
            if query.matches(&stored.event_type, &event.tags()) {
                state = replay(state, event);
            }
        }
        Given(state).when(command)
    }
}

impl<D: Decider<Event: Debug + PartialEq, Rejection: Debug + PartialEq>> Decided<D> {
    /// Expects exactly these events. Returns the state after them.
    #[track_caller]
    pub fn then(self, events: impl IntoIterator<Item = D::Event>) -> D {
        assert_eq!(
            self.outcome,
            Ok(events.into_iter().collect()),
            "decided (left) and expected (right)"
        );
        self.outcome.iter().flatten().fold(self.state, replay)
    }

    /// Expects this rejection.
    #[track_caller]
    pub fn then_rejected(self, rejection: D::Rejection) {
        assert_eq!(
            self.outcome,
            Err(rejection),
            "decided (left) and expected (right)"
        );
    }
}

impl<P: Process> GivenProcess<P> {
    /// Reacts to an input.
    pub fn when(mut self, input: Input<'_, P::Event>) -> Reacted<P> {
        Reacted(self.0.react(input))
    }
}

impl<P: Process<Command: Debug + PartialEq>> Reacted<P> {
    /// Expects exactly these actions.
    #[track_caller]
    pub fn then(self, actions: impl IntoIterator<Item = Action<P::Command>>) {
        assert_eq!(
            self.0,
            Vec::from_iter(actions),
            "actual (left) and expected (right)"
        );
    }
}

/// Executes commands, such as randomly generated ones. After each, it asserts the invariant, and
/// that replaying the stored events produces the same state. Rejected commands are skipped. Returns
/// the final state.
#[track_caller]
pub fn check_commands<D>(
    commands: impl IntoIterator<Item = D::Command>,
    invariant: impl Fn(&D) -> bool,
) -> D
where
    D: Decider<Command: Debug> + Debug + PartialEq,
{
    let mut state = D::default();
    let mut replayed = D::default();
    for (number, command) in commands.into_iter().enumerate() {
        for event in state.decide(&command).unwrap_or_default() {
            state.evolve(&event);
            replayed = replay(replayed, &event);
        }
        assert_eq!(
            state, replayed,
            "the replay (right) differs after command {number}, {command:?}"
        );
        assert!(
            invariant(&state),
            "the invariant does not hold after command {number}, {command:?}: {state:?}"
        );
    }
    state
}

/// Decodes the files `<type>.json` in a folder, and returns the events sorted by type. Each file
/// holds an event body as it was originally written. Every type that the decider reads needs a
/// file, including the old types.
#[track_caller]
pub fn fixtures<D: Decider>(folder: impl AsRef<Path>) -> Vec<D::Event> {
    let folder = folder.as_ref();
    let decoder = Decoder::new(D::upcasts());
    let files =
        std::fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let present = files.filter_map(|file| {
        Some(
            file.ok()?
                .file_name()
                .to_str()?
                .strip_suffix(".json")?
                .to_owned(),
        )
    });
    let types: std::collections::BTreeSet<_> = present
        .chain(decoder.types().into_iter().map(str::to_owned))
        .collect();
    let decode = |name: &String| {
        let path = folder.join(format!("{name}.json"));
        let event = std::fs::read(&path).and_then(|body| Ok(decoder.decode_parts(name, &body)?));
        event.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    types.iter().map(decode).collect()
}

fn replay<D: Decider>(mut state: D, event: &D::Event) -> D {
    let stored = NewEvent::encode(event).expect("the event can be stored");
    let read = Decoder::new(D::upcasts()).decode_parts(&stored.event_type, &stored.data);
    state.evolve(&read.expect("the event can be read again"));
    state
}
