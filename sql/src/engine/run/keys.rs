//! Starts the two sides of a join. The second one starts when the first has ended, and then reads
//! only the rows with the keys of the first, if it can.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;

use super::Runner;
use super::flow::{Batches, Flow, Layout};
use crate::engine::error::Result;
use crate::engine::functions::Context;
use crate::engine::plan::{ColumnSet, Expr, KEYS_MAX, KeyTransfer, Node, Plan};
use crate::engine::types::Value;

/// With larger keys, the second side is read without them.
const KEY_BYTES_MAX: usize = 2 << 20;

/// The distinct values of an expression, without NULL.
#[derive(Default)]
struct Keys {
    values: BTreeMap<Vec<u8>, Value<'static>>,
    bytes: usize,
}

impl Keys {
    /// Adds the keys of a batch. Returns `None` if there are too many, or if one cannot be computed.
    fn with_batch(
        mut self,
        source: &Expr,
        layout: &Layout,
        batch: &RecordBatch,
        context: &Context,
    ) -> Option<Keys> {
        for index in 0..batch.num_rows() {
            let value = source.evaluate(&layout.row(batch, index, context)).ok()?;
            if !value.is_null() && self.values.insert(value.key(), value.to_static()).is_none() {
                self.bytes += value.size();
            }
            if self.values.len() > KEYS_MAX || self.bytes > KEY_BYTES_MAX {
                return None;
            }
        }
        Some(self)
    }
}

/// Has the keys of a flow once that has ended, unless there were too many.
type FinalKeys = Arc<Mutex<Option<Keys>>>;

impl Runner {
    /// Returns the keys that a join or a filter passes to a scan, if the settings allow that.
    pub(super) fn key_transfer(&self, plan: &Plan) -> Option<KeyTransfer> {
        if !self.context().settings.pushdown {
            return None;
        }
        plan.key_transfer()
    }

    /// Starts the input of a filter. If that has a long list of keys, only their events are read.
    pub(super) fn start_filtered(
        self: &Arc<Self>,
        filter: &Plan,
        needed: &ColumnSet,
    ) -> Result<Flow> {
        let Some(transfer) = self.key_transfer(filter) else {
            return self.start(&filter.inputs[0], needed);
        };
        let list = transfer.source.as_constant().expect("the list is constant");
        let mut keys = Vec::from_iter(
            list.elements()
                .iter()
                .filter(|key| !key.is_null())
                .map(Value::to_static),
        );
        keys.sort_by(Value::compare);
        keys.dedup();

        let mut input = filter.inputs[0].clone();
        transfer.restrict(&mut input, &keys, self.context().zone());
        self.start(&input, needed)
    }

    /// Starts the inputs of a join, and returns them in the order of the plan.
    pub(super) fn start_sides(
        self: &Arc<Self>,
        join: &Plan,
        needed: &ColumnSet,
    ) -> Result<[Flow; 2]> {
        let kept_side = join.kept_side();
        let mut kept = self.start(&join.inputs[kept_side], needed)?;
        let streamed = &join.inputs[1 - kept_side];

        let transfer = self.key_transfer(join);
        // The keys of an outer join may have changed the plan since it was examined.
        if self.tags.are_unchecked_at(join, transfer.as_ref()) {
            kept.batches = self.after_warning_of_tags(kept.batches);
        }
        let mut sides = match key_source(join, transfer.as_ref()) {
            None => [kept, self.start(streamed, needed)?],
            Some(source) => {
                let (kept, keys) = self.collect_keys(kept, source);
                [kept, self.start_later(streamed, needed, transfer, keys)]
            }
        };
        sides.swap(0, kept_side);
        Ok(sides)
    }

    /// Collects the values of an expression while the rows of a flow pass.
    fn collect_keys(self: &Arc<Self>, input: Flow, source: Expr) -> (Flow, FinalKeys) {
        let Flow {
            layout,
            mut batches,
        } = input;
        let final_keys = FinalKeys::default();
        let target = Arc::clone(&final_keys);
        let runner = Arc::clone(self);
        let columns = layout.clone();
        let mut keys = Some(Keys::default());
        let observed = stream::poll_fn(move |task| {
            let next = std::task::ready!(batches.poll_next_unpin(task));
            match (&next, keys.take()) {
                (Some(Ok(batch)), Some(known)) => {
                    keys = known.with_batch(&source, &columns, batch, runner.context());
                }
                (None, Some(all)) => *target.lock() = Some(all),
                _ => {}
            }
            next.into()
        });
        let batches = observed.boxed();
        (Flow { layout, batches }, final_keys)
    }

    /// Starts a plan when its first batch is needed.
    fn start_later(
        self: &Arc<Self>,
        plan: &Plan,
        needed: &ColumnSet,
        transfer: Option<KeyTransfer>,
        keys: FinalKeys,
    ) -> Flow {
        let layout = self.layout(&Vec::from_iter(needed & &plan.outputs()));
        let columns = Arc::clone(&layout.columns);
        let runner = Arc::clone(self);
        let mut plan = plan.clone();
        let started = stream::once(async move {
            let keys = keys.lock().take();
            match (keys, transfer) {
                (Some(keys), _) if keys.values.is_empty() => return Ok(stream::empty().boxed()),
                (Some(keys), Some(transfer)) => {
                    let keys = Vec::from_iter(keys.values.into_values());
                    transfer.restrict(&mut plan, &keys, runner.context().zone());
                }
                (None, Some(transfer)) if transfer.is_tag => {
                    runner.warn_of_unchecked_tags().await?;
                }
                _ => {}
            }
            let flow = runner.start_columns(&plan, &columns)?;
            Result::<Batches>::Ok(flow.batches)
        });
        let batches = started.try_flatten().boxed();
        Flow { layout, batches }
    }
}

/// Returns an expression on the kept side of a join that is NULL for rows which cannot have a match.
fn key_source(join: &Plan, transfer: Option<&KeyTransfer>) -> Option<Expr> {
    let key = transfer.map(|transfer| transfer.source.clone());
    match &join.node {
        Node::GroupJoin {
            guard: Some(guard), ..
        } if join.kept_side() == 0 => Some(key.unwrap_or(Expr::bool(true)).only_if(guard)),
        _ => key,
    }
}
