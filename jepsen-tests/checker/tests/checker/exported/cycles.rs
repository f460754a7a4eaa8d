//! Decides if transactions on lists are strictly serializable, as Elle's list-append checker does.
//! The longest read of a list tells the order of its appends, and that tells which transaction came
//! before which; so does time. If there is a cycle, no order explains the history.

use std::collections::{BTreeMap, BTreeSet};

use super::Edn;

/// A transaction that happened, or may have.
struct Transaction {
    /// The lines at which it began and ended; the second only if it is known
    /// to have happened.
    invoked: usize,
    completed: Option<usize>,
    reads: Vec<(Edn, Vec<Edn>)>,
    appends: Vec<(Edn, Edn)>,
}

/// Returns something in these lines that no strictly serializable system does, if there is any.
pub(crate) fn anomaly(lines: &[String]) -> Option<String> {
    let (transactions, failed) = transactions(lines);
    let mut writers: BTreeMap<(&Edn, &Edn), usize> = BTreeMap::new();
    let mut orders: BTreeMap<&Edn, &[Edn]> = BTreeMap::new();
    for (number, transaction) in transactions.iter().enumerate() {
        writers.extend(
            transaction
                .appends
                .iter()
                .map(|(list, value)| ((list, value), number)),
        );
        for (list, values) in &transaction.reads {
            let longest = orders.entry(list).or_default();
            if values.len() > longest.len() {
                *longest = values;
            }
        }
    }
    for (list, order) in &orders {
        if let Some(value) = order
            .iter()
            .find(|value| failed.contains(&((*list).clone(), (*value).clone())))
        {
            return Some(format!(
                "{value:?} was read from {list:?}, but its append failed"
            ));
        }
        if order.iter().collect::<BTreeSet<_>>().len() < order.len() {
            return Some(format!("{list:?} holds a value twice: {order:?}"));
        }
    }

    let mut after: Vec<BTreeSet<usize>> = vec![BTreeSet::new(); transactions.len()];
    let mut comes_before = |one: usize, other: usize| {
        if one != other {
            after[one].insert(other);
        }
    };
    for (list, order) in &orders {
        let writers: Vec<usize> = order.iter().map(|value| writers[&(*list, value)]).collect();
        writers
            .windows(2)
            .for_each(|pair| comes_before(pair[0], pair[1]));
    }
    for (number, transaction) in transactions.iter().enumerate() {
        for (list, values) in &transaction.reads {
            let order = orders[list];
            if !order.starts_with(values) {
                return Some(format!("{list:?} was read as {values:?} and as {order:?}"));
            }
            if let Some(last) = values.last() {
                comes_before(writers[&(list, last)], number);
            }
            if let Some(next) = order.get(values.len()) {
                comes_before(number, writers[&(list, next)]);
            }
        }
        // Acknowledged values that were never read come after all values that were read.
        for (list, value) in transaction
            .appends
            .iter()
            .filter(|_| transaction.completed.is_some())
        {
            let order = orders.get(list).copied().unwrap_or_default();
            let saw_all = |other: &Transaction| {
                other
                    .reads
                    .iter()
                    .any(|(l, v)| l == list && v.len() == order.len())
            };
            if !order.contains(value) {
                let readers = transactions
                    .iter()
                    .enumerate()
                    .filter(|(_, other)| saw_all(other));
                readers.for_each(|(reader, _)| comes_before(reader, number));
            }
        }
        for (other, later) in transactions.iter().enumerate() {
            if transaction
                .completed
                .is_some_and(|completed| completed < later.invoked)
            {
                comes_before(number, other);
            }
        }
    }
    let stuck = without_order(&after);
    let quoted = stuck
        .iter()
        .take(8)
        .map(|number| lines[transactions[*number].invoked].as_str());
    (!stuck.is_empty()).then(|| {
        format!(
            "these cannot be put in order:\n{}",
            quoted.collect::<Vec<_>>().join("\n")
        )
    })
}

/// The transactions that happened or may have, and what the others appended.
fn transactions(lines: &[String]) -> (Vec<Transaction>, BTreeSet<(Edn, Edn)>) {
    let mut begun: BTreeMap<Edn, usize> = BTreeMap::new();
    let mut transactions = Vec::new();
    let mut failed = BTreeSet::new();
    for (number, line) in lines.iter().enumerate() {
        let op = Edn::line(line);
        let (Edn::Keyword(kind), Edn::Vector(steps)) = (&op["type"], &op["value"]) else {
            continue;
        };
        if kind == "invoke" {
            begun.insert(op["process"].clone(), number);
            continue;
        }
        let completed = (kind == "ok").then_some(number);
        let invoked = begun[&op["process"]];
        let mut transaction = Transaction {
            invoked,
            completed,
            reads: Vec::new(),
            appends: Vec::new(),
        };
        for step in steps {
            let Edn::Vector(step) = step else {
                panic!("no step: {line}")
            };
            match &step[..] {
                [Edn::Keyword(f), list, Edn::Vector(values)] if f == "r" => {
                    transaction.reads.push((list.clone(), values.clone()));
                }
                [Edn::Keyword(f), list, value] if f == "append" => {
                    transaction.appends.push((list.clone(), value.clone()));
                }
                _ => panic!("neither a read nor an append: {line}"),
            }
        }
        match &**kind {
            "fail" => failed.extend(transaction.appends),
            _ => transactions.push(transaction),
        }
    }
    (transactions, failed)
}

/// Takes away whatever has nothing before it, as often as possible. That leaves all cycles, and
/// what comes after them.
fn without_order(after: &[BTreeSet<usize>]) -> Vec<usize> {
    let mut before = vec![0; after.len()];
    after.iter().flatten().for_each(|later| before[*later] += 1);
    let mut free: Vec<usize> = (0..after.len())
        .filter(|number| before[*number] == 0)
        .collect();
    let mut is_placed = vec![false; after.len()];
    while let Some(number) = free.pop() {
        is_placed[number] = true;
        for later in &after[number] {
            before[*later] -= 1;
            if before[*later] == 0 {
                free.push(*later);
            }
        }
    }
    (0..after.len())
        .filter(|number| !is_placed[*number])
        .collect()
}
