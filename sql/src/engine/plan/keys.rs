//! Passes the keys of one side of a join to a scan of the other side.
//!
//! A join reads one side completely before it starts the other. If it drops the rows of that other
//! side which have no match, a scan there needs only the rows with the keys that were seen. The join
//! still checks all its conditions, so a scan may return more, up to all its rows.

use std::sync::Arc;

use super::{ColumnId, Comparison, Direction, Expr, JoinKind, Node, Op, Plan};
use crate::engine::functions::aggregate::Fold;
use crate::engine::tables::Scan;
use crate::engine::types::{Type, Value, Zone};

/// The keys of one request: half of a scan's limits, because its own conditions count too.
const REQUEST_KEYS_MAX: usize = 500;
const REQUEST_BYTES_MAX: usize = 100 << 10;
/// Each tag needs a request of its own.
const TAGS_MAX: usize = 200;
/// So does each name of which only the first event is read.
const FIRST_EVENTS_MAX: usize = 1000;

/// With more keys, a scan is read without them.
pub(crate) const KEYS_MAX: usize = 10_000;

const EQUALS_ANY: Op = Op::Quantified {
    comparison: Comparison::Equal,
    is_all: false,
};

/// A condition that holds only if a column equals a value, or is an array that contains it.
pub(super) struct KeyCondition<'a> {
    pub(super) column: ColumnId,
    value: &'a Expr,
    is_element: bool,
}

impl<'a> KeyCondition<'a> {
    /// Returns the ways to read a condition as one on a key. `a = b` has two.
    pub(super) fn readings(condition: &'a Expr) -> Vec<KeyCondition<'a>> {
        let (operands, is_element) = match (&condition.op, &condition.args[..]) {
            (Op::Compare(Comparison::Equal), [one, other]) => {
                (vec![(one, other), (other, one)], false)
            }
            _ => (Vec::from_iter(array_and_element(condition)), true),
        };
        let reading = |(column, value): (&'a Expr, &'a Expr)| {
            Some(KeyCondition {
                column: column.as_column()?,
                value,
                is_element,
            })
        };
        operands.into_iter().filter_map(reading).collect()
    }
}

/// Returns the array and the element of a condition that holds only if the one contains the other.
fn array_and_element(condition: &Expr) -> Option<(&Expr, &Expr)> {
    match (&condition.op, &condition.args[..]) {
        (op, [element, array]) if *op == EQUALS_ANY => Some((array, element)),
        (Op::Call(function), [list, array] | [array, list]) if list.op == Op::Array => {
            let is_list_first = std::ptr::eq(list, &condition.args[0]);
            Some((
                array,
                required_element(function.name, &list.args, is_list_first)?,
            ))
        }
        _ => None,
    }
}

/// Returns an element of `ARRAY[...]` that the other operand of an array operator must contain.
fn required_element<'e>(operator: &str, list: &'e [Expr], is_list_first: bool) -> Option<&'e Expr> {
    match (operator, is_list_first, list) {
        ("@>", false, [element, ..]) | ("<@", true, [element, ..]) | ("&&", _, [element]) => {
            Some(element)
        }
        _ => None,
    }
}

/// How a join restricts a scan of the side that it reads second, or a filter the scan below it.
#[derive(Clone, Debug)]
pub(crate) struct KeyTransfer {
    /// The key of a row of the side that is read first. For a filter, the constant array of all keys.
    pub(crate) source: Expr,
    /// The column of the scan.
    pub(crate) column: ColumnId,
    /// The same column, as the condition names it.
    compared: ColumnId,
    /// The indexes of the inputs that lead from the second side to the scan.
    path: Vec<usize>,
    key_type: Type,
    pub(crate) is_tag: bool,
    rows_per_key: u64,
    /// If only the first row of each key is used, the order that decides which that is.
    first_by: Option<Vec<(Expr, Direction)>>,
}

impl Plan {
    /// Returns the most selective keys that a join or a filter can pass to a scan.
    pub(crate) fn key_transfer(&self) -> Option<KeyTransfer> {
        match &self.node {
            Node::Join { conditions, .. } | Node::GroupJoin { conditions, .. } => {
                self.transfer_of_join(conditions)
            }
            Node::Filter(conditions) => {
                let lists = conditions.iter().filter_map(|it| self.transfer_of_list(it));
                lists.min_by_key(|transfer| transfer.rows_per_key)
            }
            _ => None,
        }
    }

    /// For a filter of events, passes the names of an `IN` list that is too long for one request.
    fn transfer_of_list(&self, condition: &Expr) -> Option<KeyTransfer> {
        let (Node::Scan(scan), Op::In(keys)) = (&self.inputs[0].node, &condition.op) else {
            return None;
        };
        let is_long = (REQUEST_KEYS_MAX..=KEYS_MAX).contains(&keys.len());
        if !is_long || !scan.reads_events() || condition.args[0].ty != Type::Text {
            return None;
        }
        let mut transfer = self.inputs[0].transfer_to_scan(&KeyCondition {
            column: condition.args[0].as_column()?,
            value: &condition.args[1],
            is_element: false,
        })?;
        transfer.key_type = Type::Text;
        Some(transfer)
    }

    fn transfer_of_join(&self, conditions: &[Expr]) -> Option<KeyTransfer> {
        let kept = self.kept_side();
        let streamed = &self.inputs[1 - kept];
        if !self.drops_unmatched(streamed) {
            return None;
        }

        let available = self.inputs[kept].outputs();
        let is_known = |key: &KeyCondition<'_>| {
            !key.value.is_volatile() && key.value.columns().is_subset(&available)
        };
        let keys = conditions.iter().flat_map(KeyCondition::readings);
        let transfers = keys
            .filter(is_known)
            .filter_map(|key| streamed.transfer_to_scan(&key));
        let mut best = transfers.min_by_key(|transfer| transfer.rows_per_key)?;
        if kept == 0 && conditions.len() == 1 && best.path.is_empty() {
            best.first_by = self.order_of_first_match();
        }
        Some(best)
    }

    /// For a scalar subquery with `LIMIT 1`, returns its order.
    fn order_of_first_match(&self) -> Option<Vec<(Expr, Direction)>> {
        let Node::GroupJoin { aggregates, .. } = &self.node else {
            return None;
        };
        let [(_, call)] = &aggregates[..] else {
            return None;
        };
        match &call.op {
            Op::Aggregate(first) if first.fold == Fold::First => {
                let keys = call.args[2..].iter().cloned();
                Some(keys.zip(first.order.iter().copied()).collect())
            }
            _ => None,
        }
    }

    /// True if those rows of an input of this join that have no match do not affect its result.
    pub(super) fn drops_unmatched(&self, input: &Plan) -> bool {
        let other = usize::from(std::ptr::eq(input, &self.inputs[0]));
        match self.node {
            Node::Join { kind, .. } => !kind.pads(other),
            Node::GroupJoin {
                requires_match: true,
                ..
            } => !self.calls_for_each_row(),
            _ => other == 0,
        }
    }

    /// Follows the column of a key down to its scan.
    fn transfer_to_scan(&self, key: &KeyCondition<'_>) -> Option<KeyTransfer> {
        let mut plan = self;
        let mut column = key.column;
        let mut path = Vec::new();
        while !plan.inputs.is_empty() {
            let (input, source) = plan.origin(column)?;
            path.push(input);
            plan = &plan.inputs[input];
            column = source;
        }
        let Node::Scan(scan) = &plan.node else {
            return None;
        };
        Some(KeyTransfer {
            source: key.value.clone(),
            column,
            compared: key.column,
            path,
            key_type: key.value.ty,
            is_tag: key.is_element,
            rows_per_key: scan.rows_per_key(column)?,
            first_by: None,
        })
    }

    /// Returns the input and its column that a column comes from, if removing that input's rows with
    /// some value removes only results with that value, and changes no others.
    fn origin(&self, column: ColumnId) -> Option<(usize, ColumnId)> {
        let definition_in = |definitions: &[(ColumnId, Expr)]| {
            let found = definitions.iter().find(|(id, _)| *id == column);
            found.map(|(_, definition)| definition.as_column())
        };
        let source = match &self.node {
            Node::Filter(_)
            | Node::Sort(_)
            | Node::Number(_)
            | Node::Expand { .. }
            | Node::GroupJoin { .. }
            | Node::Lateral { .. } => column,
            Node::Compute(definitions) => definition_in(definitions).unwrap_or(Some(column))?,
            Node::Aggregate { keys, .. } => definition_in(keys)??,
            Node::Window(calls) if calls.iter().all(|(_, call)| is_partition(call, column)) => {
                column
            }
            Node::Union { columns, sources } if sources.len() == 1 => {
                sources[0][columns.iter().position(|id| *id == column)?]
            }
            Node::Join { kind, .. } => return Some((self.unpadded_side(*kind, column)?, column)),
            _ => return None,
        };
        Some((0, source))
    }

    /// Returns the input of a join that has a column, unless the join may pad that input with NULL.
    fn unpadded_side(&self, kind: JoinKind, column: ColumnId) -> Option<usize> {
        let side = usize::from(self.inputs[1].outputs().contains(&column));
        if kind.pads(side) { None } else { Some(side) }
    }
}

/// True if a window function is partitioned by a column.
pub(super) fn is_partition(call: &Expr, column: ColumnId) -> bool {
    call.partition()
        .iter()
        .any(|key| key.as_column() == Some(column))
}

impl KeyTransfer {
    /// True if the keys are tags, of which a row of the join must have one in this column.
    pub(super) fn are_tags_of(&self, column: ColumnId) -> bool {
        self.is_tag && self.key_type == Type::Text && self.compared == column
    }

    /// Restricts the second side of the join to distinct keys that are not NULL, as far as its scan can.
    pub(crate) fn restrict(&self, side: &mut Plan, keys: &[Value<'static>], zone: Zone) {
        let mut leaf = side;
        for input in &self.path {
            leaf = &mut leaf.inputs[*input];
        }
        let Node::Scan(scan) = &mut leaf.node else {
            unreachable!("the path leads to a scan")
        };
        if !scan.reads_events() || self.key_type != Type::Text {
            scan.push_condition(&self.is_any_of(keys), zone);
            return;
        }

        // Read the events with several requests, of which no two return the same event.
        let columns = scan.columns.clone();
        let is_ordered = scan.is_ordered();
        let requests = if self.is_tag {
            self.requests_by_tag(scan, keys, zone)
        } else {
            let for_first = self.requests_for_first_events(scan, keys, zone);
            for_first.or_else(|| self.requests_by_names(scan, keys, zone))
        };
        match requests {
            Some(mut inputs) if inputs.len() == 1 => *leaf = inputs.remove(0),
            // Each request would have the scan's order, but not their sequence.
            Some(inputs) if !is_ordered => {
                let sources = vec![columns.clone(); inputs.len()];
                let node = Node::Union { columns, sources };
                *leaf = Plan { node, inputs };
            }
            _ if self.is_tag => {
                for tag in keys {
                    scan.note_tags(&self.has_tag(tag));
                }
            }
            _ => {}
        }
    }

    /// Reads one event for each name, if no other is used and the node can find it.
    fn requests_for_first_events(
        &self,
        scan: &Scan,
        names: &[Value<'static>],
        zone: Zone,
    ) -> Option<Vec<Plan>> {
        let order = self.first_by.as_ref()?;
        if names.len() > FIRST_EVENTS_MAX || scan.is_ordered() {
            return None;
        }
        let request = |name| {
            let mut scan = narrowed(scan, &self.is_any_of(name), zone)?;
            if !scan.push_order_and_limit(order, Some(1)) {
                return None;
            }
            Some(Plan::of_scan(scan))
        };
        names.chunks(1).map(request).collect()
    }

    fn requests_by_names(
        &self,
        scan: &Scan,
        names: &[Value<'static>],
        zone: Zone,
    ) -> Option<Vec<Plan>> {
        let longest = names.iter().map(|name| name.str().len()).max()?;
        let count = (REQUEST_BYTES_MAX / longest.max(1)).clamp(1, REQUEST_KEYS_MAX);
        let request = |names| narrowed(scan, &self.is_any_of(names), zone).map(Plan::of_scan);
        names.chunks(count).map(request).collect()
    }

    /// Each request leaves out the events that have the tag of an earlier one.
    fn requests_by_tag(
        &self,
        scan: &Scan,
        tags: &[Value<'static>],
        zone: Zone,
    ) -> Option<Vec<Plan>> {
        if tags.len() > TAGS_MAX {
            return None;
        }
        let mut requests = Vec::new();
        let mut lacks_earlier = Vec::new();
        for tag in tags {
            let has_tag = self.has_tag(tag);
            let request = Plan::of_scan(narrowed(scan, &has_tag, zone)?);
            requests.push(request.then(Node::Filter(lacks_earlier.clone())));
            lacks_earlier.push(has_tag.negated_if(true));
        }
        Some(requests)
    }

    fn is_any_of(&self, values: &[Value<'static>]) -> Expr {
        let ty = self.key_type;
        let keys = Arc::new(values.iter().map(Value::key).collect());
        let array_type = ty.array().unwrap_or(Type::Unknown);
        let array = Expr::constant(Value::Array(values.into()), array_type);
        Expr::test(Op::In(keys), vec![Expr::column(self.column, ty), array])
    }

    fn has_tag(&self, tag: &Value<'static>) -> Expr {
        let tag = Expr::constant(tag.clone(), Type::Text);
        let tags = Expr::column(self.column, Type::Array(&Type::Text));
        Expr::test(EQUALS_ANY, vec![tag, tags])
    }
}

/// Returns a copy of a scan with a further condition, if the node evaluates all of it.
fn narrowed(scan: &Scan, condition: &Expr, zone: Zone) -> Option<Scan> {
    let mut scan = scan.clone();
    if !scan.push_condition(condition, zone) {
        return None;
    }
    Some(scan)
}
