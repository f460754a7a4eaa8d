//! Orders inner joins.
//!
//! The order starts with the smallest input. Each next input is the smallest one that an equality
//! connects to those before it, or else any condition. So there is a cross product only where no
//! condition connects two parts. Among equals, the order of the statement decides.

use std::collections::BTreeSet;

use super::{Comparison, Expr, JoinKind, Node, Op, Plan};

/// Takes a tree of inner joins apart, and adds its inputs and its conditions to these lists.
pub(super) fn flatten(join: Plan, inputs: &mut Vec<Plan>, conditions: &mut Vec<Expr>) {
    for input in join.inputs {
        if is_movable_join(&input) {
            flatten(input, inputs, conditions);
        } else {
            inputs.push(input);
        }
    }
    let own = join.node.expressions().into_iter().cloned();
    conditions.extend(own.flat_map(Expr::conjuncts));
}

/// True for an inner join, or a filter of one, whose conditions may be evaluated for other rows.
fn is_movable_join(plan: &Plan) -> bool {
    let is_join = match plan.node {
        Node::Join { kind, .. } => kind == JoinKind::Inner,
        Node::Filter(_) => is_movable_join(&plan.inputs[0]),
        _ => false,
    };
    is_join && !plan.node.expressions().into_iter().any(Expr::is_volatile)
}

/// Adds the conditions that all branches of an `OR` have in common, which a join or a scan can use.
pub(super) fn add_common_conditions(conditions: &mut Vec<Expr>) {
    let common: Vec<_> = conditions.iter().flat_map(common_to_branches).collect();
    for condition in common {
        if !conditions.iter().any(|known| is_same(known, &condition)) {
            conditions.push(condition);
        }
    }
}

fn common_to_branches(condition: &Expr) -> Vec<Expr> {
    if condition.op != Op::Or {
        return Vec::new();
    }
    let mut branches = condition.args.iter().map(implied_by);
    let mut common = branches.next().unwrap_or_default();
    for branch in branches {
        common.retain(|candidate| branch.iter().any(|known| is_same(known, candidate)));
    }

    // Within its branches, a condition that can fail may be protected by the ones before it.
    common.retain(|candidate| !candidate.is_volatile() && !candidate.may_reject_values());
    common
}

/// Returns conditions that are true whenever this one is.
fn implied_by(condition: &Expr) -> Vec<Expr> {
    match condition.op {
        Op::And => condition.args.iter().flat_map(implied_by).collect(),
        Op::Or => common_to_branches(condition),
        _ => vec![condition.clone()],
    }
}

fn is_same(one: &Expr, other: &Expr) -> bool {
    let are_equalities = one.op == Op::Compare(Comparison::Equal) && one.op == other.op;
    one == other || (are_equalities && one.args.iter().eq(other.args.iter().rev()))
}

/// Indexes into the inputs of the joins.
type InputSet = BTreeSet<usize>;

/// How an input is connected to those that are already joined, from the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Connection {
    Equality,
    Condition,
    /// It has conditions only with inputs that are not joined yet.
    Later,
    Never,
}

/// A condition, and the inputs that it uses.
struct Link {
    condition: Expr,
    inputs: InputSet,
    /// For an equality, the inputs of each operand.
    operands: Vec<InputSet>,
}

impl Link {
    fn new(condition: Expr, inputs_of: &impl Fn(&Expr) -> InputSet) -> Link {
        let operands = match condition.op {
            Op::Compare(Comparison::Equal) => condition.args.iter().map(inputs_of).collect(),
            _ => Vec::new(),
        };
        Link {
            inputs: inputs_of(&condition),
            operands,
            condition,
        }
    }

    /// Returns what the condition would do for the join that adds one of its inputs.
    fn connection(&self, joined: &InputSet, added: usize) -> Connection {
        let is_available = |input: &usize| *input == added || joined.contains(input);
        if self.inputs.len() < 2 || !self.inputs.iter().all(is_available) {
            return Connection::Later;
        }
        match &self.operands[..] {
            [old, new] | [new, old] if old.is_subset(joined) && new.is_disjoint(joined) => {
                Connection::Equality
            }
            _ => Connection::Condition,
        }
    }
}

/// Joins the inputs, and applies each condition as soon as its columns are available.
pub(super) fn join_in_order(inputs: Vec<Plan>, conditions: Vec<Expr>) -> Plan {
    let mut links = links(&inputs, conditions);
    let sizes: Vec<_> = inputs.iter().map(Plan::guess_rows).collect();
    let mut waiting: Vec<_> = inputs.into_iter().map(Some).collect();
    let mut joined = InputSet::new();
    let mut plan: Option<Plan> = None;
    while let Some(next) = next_input(&sizes, &links, &joined) {
        joined.insert(next);
        let input = waiting[next].take().expect("an input is joined once");
        plan = Some(match plan {
            None => input,
            Some(earlier) => earlier.with(input, inner_join(&mut links, &joined)),
        });
    }
    assert!(links.is_empty());
    plan.expect("a join has inputs")
}

fn links(inputs: &[Plan], conditions: Vec<Expr>) -> Vec<Link> {
    let outputs: Vec<_> = inputs.iter().map(Plan::outputs).collect();
    let inputs_of = |expr: &Expr| -> InputSet {
        // A volatile condition is evaluated for each row of the result, so it waits for all inputs.
        let is_volatile = expr.is_volatile();
        let columns = expr.columns();
        let is_used = |input: &usize| is_volatile || !outputs[*input].is_disjoint(&columns);
        (0..outputs.len()).filter(is_used).collect()
    };
    let link = |condition| Link::new(condition, &inputs_of);
    conditions.into_iter().map(link).collect()
}

fn next_input(sizes: &[u64], links: &[Link], joined: &InputSet) -> Option<usize> {
    let mut connections = vec![Connection::Never; sizes.len()];
    for link in links {
        for input in link.inputs.difference(joined) {
            connections[*input] = connections[*input].min(link.connection(joined, *input));
        }
    }
    let waiting = (0..sizes.len()).filter(|input| !joined.contains(input));
    waiting.min_by_key(|input| (connections[*input], sizes[*input]))
}

/// Removes the conditions that use only these inputs, and returns a join on them.
fn inner_join(links: &mut Vec<Link>, joined: &InputSet) -> Node {
    let ready = links.extract_if(.., |link| link.inputs.is_subset(joined));
    Node::Join {
        kind: JoinKind::Inner,
        conditions: ready.map(|link| link.condition).collect(),
    }
}
