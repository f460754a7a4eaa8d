//! Upcasting: converts old events to their newer forms on read. The log is not changed.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A conversion from an old event type to its successor. Upcasts are chained until the enum has the
/// type.
pub trait Upcast {
    /// The old type, as it is in the log.
    const FROM: &'static str;
    /// The next type.
    const TO: &'static str;
    /// The old body.
    type Old: DeserializeOwned;
    /// The next body.
    type New: Serialize;

    /// Converts a body.
    fn up(old: Self::Old) -> Self::New;
}

/// A set of steps, in any order.
#[derive(Clone, Default)]
pub struct Upcasts(Vec<Conversion>);

#[derive(Clone)]
pub(crate) struct Conversion {
    from: &'static str,
    pub(crate) to: &'static str,
    pub(crate) convert: fn(&[u8]) -> serde_json::Result<Vec<u8>>,
}

impl Upcasts {
    /// Adds a step.
    ///
    /// # Panics
    /// If there already is an upcast from that type, or the upcasts would form a cycle.
    #[must_use]
    pub fn with<U: Upcast>(mut self) -> Self {
        assert!(
            self.step(U::FROM).is_none(),
            "there are two upcasts from {}",
            U::FROM
        );
        assert!(
            self.path(U::TO).all(|name| name != U::FROM),
            "the upcasts from {} form a cycle",
            U::FROM
        );
        let convert = |old: &[u8]| serde_json::to_vec(&U::up(annals_json::from_slice(old)?));
        self.0.push(Conversion {
            from: U::FROM,
            to: U::TO,
            convert,
        });
        self
    }

    #[inline]
    pub(crate) fn step(&self, from: &str) -> Option<&Conversion> {
        self.0.iter().find(|step| step.from == from)
    }

    /// Returns the old types from which steps lead to one of these.
    pub(crate) fn leading_to(&self, types: &[&str]) -> impl Iterator<Item = &'static str> {
        self.0
            .iter()
            .filter(|step| self.path(step.to).any(|name| types.contains(&name)))
            .map(|step| step.from)
    }

    fn path(&self, first: &'static str) -> impl Iterator<Item = &'static str> {
        std::iter::successors(Some(first), |name| Some(self.step(name)?.to))
    }
}
