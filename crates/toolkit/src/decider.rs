//! The rules of an entity.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Upcasts;

/// The state of one entity, with its rules. The default is the state before the first event.
///
/// Both functions are pure: no clock, no I/O, no randomness. The command must carry any external
/// data that the decision needs.
pub trait Decider: Default + Clone + Send + Sync + 'static {
    /// The category of its streams, such as `order`. It must not contain
    /// [`Decider::SEPARATOR`], because a category ends there.
    const NAME: &'static str;
    /// The ASCII punctuation character between the name and the id in the name of a stream. Use the
    /// category separator of the log. After a change, the entities no longer find their events.
    ///
    /// With another separator than the dash, get the id of an event's entity from
    /// [`Recorded::entity_of`](crate::Recorded::entity_of).
    const SEPARATOR: char = '-';
    /// The commands that the entity accepts.
    type Command: Sync;
    /// An enum of all events in its stream. Loading fails at an unknown type, so that no decision
    /// is made on an incomplete state.
    type Event: Serialize + DeserializeOwned + Send + Sync;
    /// The reasons for rejecting a command.
    type Rejection: Send;

    /// Returns the events that a command produces, or none if there is nothing to do. After a
    /// concurrency conflict, it is called again with the latest state.
    ///
    /// # Errors
    /// The rules forbid the command.
    fn decide(&self, command: &Self::Command) -> Result<Vec<Self::Event>, Self::Rejection>;

    /// Applies an event to the state. It must not validate anything, because the event has already
    /// happened.
    fn evolve(&mut self, event: &Self::Event);

    /// Returns the upcasts that convert old event types.
    fn upcasts() -> Upcasts {
        Upcasts::default()
    }

    /// Returns the stream of an entity.
    fn stream(id: &str) -> String {
        const {
            assert!(
                Self::SEPARATOR.is_ascii_punctuation(),
                "the SEPARATOR of a decider must be an ASCII punctuation character"
            );
            assert!(
                !contains(Self::NAME, Self::SEPARATOR),
                "the NAME of a decider must not have its SEPARATOR, by default a dash: a category ends there"
            );
        };
        format!("{}{}{id}", Self::NAME, Self::SEPARATOR)
    }
}

/// A state that can be saved, so that a long stream need not be replayed from the start.
pub trait Snapshot: Decider + Serialize + DeserializeOwned {
    /// Increment this whenever the fields or `evolve` change. Snapshots of other versions are
    /// ignored.
    const VERSION: u32;
}

/// True if a name has an ASCII character. `str::contains` is not a `const fn`.
const fn contains(name: &str, character: char) -> bool {
    let mut rest = name.as_bytes();
    while let [first, others @ ..] = rest {
        if *first as char == character {
            return true;
        }
        rest = others;
    }
    false
}
