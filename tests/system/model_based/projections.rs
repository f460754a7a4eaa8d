//! The projections of the test: each as a script for the node, and as a fold for the model.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::model::{Draft, Event, LINK, Model};

/// The stream to which [`Projection::Invoices`] emits.
pub(crate) const INVOICES: &str = "invoices";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Projection {
    /// One state over the category `cart`. Emits its count for each event. It is the only one that emits,
    /// so the order of the log does not depend on which projection is faster.
    Invoices,
    /// One state for each cart, which also counts the cart's deletions.
    Carts,
    /// One state for each stream of links.
    Lists,
    /// One state over the whole log, which includes hidden events until they are scavenged.
    Everything,
}

/// The state of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    count: u64,
    sum: u64,
    deletions: u64,
}

impl State {
    /// Returns the value of the indexed column.
    pub(crate) fn sum(self) -> u64 {
        self.sum
    }

    /// Parses a state of the node. `None` if it has another form.
    pub(crate) fn parse(json: &Value) -> Option<State> {
        Some(State {
            count: json["count"].as_u64()?,
            sum: json["sum"].as_u64()?,
            deletions: json["deletions"].as_u64()?,
        })
    }
}

/// States by partition. A partition that no event has changed is left out.
pub(crate) type States = BTreeMap<String, State>;

/// A projection of the model.
#[derive(Clone, Debug)]
pub(crate) struct Folded {
    /// The version of the script: it multiplies each amount by this.
    pub(crate) factor: u64,
    pub(crate) states: States,
    /// For each partition: the indexes in the log of the events whose amounts are in its state, and of the links
    /// to them. Ids would not do, because all events of timers have the id 0.
    pub(crate) sources: BTreeMap<String, BTreeSet<usize>>,
    /// The number of events of the log that it has processed.
    processed: usize,
}

impl Folded {
    pub(crate) fn new(factor: u64) -> Folded {
        Folded {
            factor,
            states: States::new(),
            sources: BTreeMap::new(),
            processed: 0,
        }
    }
}

impl Projection {
    pub(crate) const ALL: [Projection; 4] = [
        Projection::Invoices,
        Projection::Carts,
        Projection::Lists,
        Projection::Everything,
    ];

    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn script(self, factor: u64) -> String {
        let source = match self {
            Projection::Invoices => "fromCategory('cart')",
            Projection::Carts => "fromCategory('cart').foreachStream()",
            Projection::Lists => "fromCategory('list').foreachStream()",
            Projection::Everything => "fromAll()",
        };
        let emit = if self == Projection::Invoices {
            "emit('invoices', 'Issued', { number: s.count });"
        } else {
            ""
        };
        let deleted = if self == Projection::Carts {
            "$deleted: (s) => { s.deletions += 1; },"
        } else {
            ""
        };
        format!(
            "options({{ columns: {{ count: 'bigint', sum: 'bigint' }}, indexes: [['sum']] }});
             {source}.when({{
               $init: () => ({{ count: 0, sum: 0, deletions: 0 }}),
               Added: (s, e) => {{ s.count += 1; s.sum += {factor} * e.data.amount; {emit} }},
               {deleted}
             }})"
        )
    }

    /// Returns the partition and the event that the handler `Added` gets for an event of the log.
    fn select<'m>(self, model: &'m Model, event: &'m Event) -> Option<(&'m str, &'m Event)> {
        let (partition, selected) = match self {
            Projection::Invoices if event.stream.starts_with("cart-") => {
                ("", model.resolve(event)?)
            }
            Projection::Carts if event.stream.starts_with("cart-") => {
                (&*event.stream, model.resolve(event)?)
            }
            Projection::Lists if event.draft.event_type == LINK && model.is_visible(event) => {
                (&*event.stream, model.resolve(event)?)
            }
            Projection::Everything => ("", event),
            Projection::Invoices | Projection::Carts | Projection::Lists => return None,
        };
        // A link to a later event is not followed.
        let index_of = |wanted: &Event| {
            model
                .log
                .iter()
                .position(|other| std::ptr::eq(other, wanted))
        };
        if event.draft.event_type == LINK && index_of(selected) > index_of(event) {
            return None;
        }
        (selected.draft.event_type == "Added").then_some((partition, selected))
    }

    /// Folds the events that it has not processed yet. Returns the events that it emits, each with the
    /// index of its cause in the log.
    fn advance(self, model: &Model, folded: &mut Folded) -> Vec<(usize, Draft)> {
        let mut emitted = Vec::new();
        for (index, event) in model.log.iter().enumerate().skip(folded.processed) {
            if event.is_reclaimed {
                continue;
            }
            if self == Projection::Carts
                && let Some(cart) = event
                    .deleted_stream()
                    .filter(|stream| stream.starts_with("cart-"))
            {
                folded.states.entry(cart.to_owned()).or_default().deletions += 1;
            }
            let Some((partition, selected)) = self.select(model, event) else {
                continue;
            };
            let sources = folded.sources.entry(partition.to_owned()).or_default();
            let is_selected = |other: &Event| std::ptr::eq(other, selected);
            let selected_index = model.log.iter().position(is_selected);
            sources.extend([index, selected_index.expect("it is in the log")]);
            let state = folded.states.entry(partition.to_owned()).or_default();
            state.count += 1;
            state.sum += folded.factor
                * selected.draft.data["amount"]
                    .as_u64()
                    .expect("each has an amount");
            if self == Projection::Invoices {
                let issued = Draft::new("Issued", json!({ "number": state.count }));
                emitted.push((index, issued));
            }
        }
        folded.processed = model.log.len();
        emitted
    }

    /// Folds the events that are there now from the beginning, as a rebuild or a query does. Emits nothing.
    pub(crate) fn recompute(self, model: &Model, factor: u64) -> Folded {
        let mut folded = Folded::new(factor);
        self.advance(model, &mut folded);
        folded
    }
}

impl Model {
    /// Lets every projection process all events, and appends what they emit.
    pub(crate) fn run_projections(&mut self) {
        let mut projections = std::mem::take(&mut self.projections);
        for (projection, folded) in &mut projections {
            for (cause, draft) in projection.advance(self, folded) {
                self.push(INVOICES, draft);
                self.log.last_mut().expect("just pushed").cause = Some(cause);
            }
        }
        self.projections = projections;
    }
}
