//! The addresses of the nodes, how clients log in, and which nodes recently failed to respond.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_checker::history::NodeNumber;
use parking_lot::{Mutex, RwLock};
use rand::{Rng, RngExt as _};
use tonic::transport::Certificate;

/// A login and its password.
pub type Account = (&'static str, &'static str);

/// The time for which a node that did not answer is mostly avoided. If a third of the calls waited
/// for a stopped node, nothing would be written any more.
const AVOID: Duration = Duration::from_millis(1_000);

/// The share of calls that go to an avoided node nevertheless. If a node that comes back does
/// something wrong, it does it first.
const NEVERTHELESS_PER_MILLE: u32 = 30;

/// The nodes and their addresses. Clones are the same list, which may change
/// during a run.
#[derive(Clone, Default)]
pub struct Endpoints {
    nodes: Arc<RwLock<Vec<(NodeNumber, String)>>>,
    avoided: Arc<Mutex<HashMap<NodeNumber, Instant>>>,
    leader: Arc<Mutex<Option<NodeNumber>>>,
    /// The CA of the nodes, if they use TLS.
    pub(crate) authority: Option<Certificate>,
    /// The account of all requests that name no other.
    pub(crate) account: Option<Account>,
}

impl Endpoints {
    /// These nodes, each with `host:port`.
    pub fn new(nodes: Vec<(NodeNumber, String)>) -> Endpoints {
        let endpoints = Endpoints::default();
        *endpoints.nodes.write() = nodes;
        endpoints
    }

    /// Returns the same list for clients that trust this CA. With `None`, they do not use TLS.
    #[must_use]
    pub fn with_authority(&self, authority: Option<Certificate>) -> Endpoints {
        Endpoints {
            authority,
            ..self.clone()
        }
    }

    /// Returns the same list for clients that log in with this account.
    #[must_use]
    pub fn with_account(&self, account: Account) -> Endpoints {
        Endpoints {
            account: Some(account),
            ..self.clone()
        }
    }

    /// Adds a node, or changes its address.
    pub fn add(&self, node: NodeNumber, address: String) {
        let mut nodes = self.nodes.write();
        nodes.retain(|(number, _)| *number != node);
        nodes.push((node, address));
    }

    /// Removes a node.
    pub fn remove(&self, node: NodeNumber) {
        self.nodes.write().retain(|(number, _)| *number != node);
    }

    /// All nodes.
    pub fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.read().iter().map(|(node, _)| *node).collect()
    }

    /// Returns the address of a node.
    pub fn address(&self, node: NodeNumber) -> Option<String> {
        self.nodes
            .read()
            .iter()
            .find(|(number, _)| *number == node)
            .map(|(_, address)| address.clone())
    }

    /// Chooses a node, preferably one that responded lately.
    pub(crate) fn choose(&self, rng: &mut impl Rng) -> Option<NodeNumber> {
        self.choose_other(None, rng)
    }

    /// Some node other than this one, where there is one.
    pub(crate) fn choose_other(
        &self,
        than: Option<NodeNumber>,
        rng: &mut impl Rng,
    ) -> Option<NodeNumber> {
        let mut nodes = self.nodes();
        if nodes.len() > 1 {
            nodes.retain(|node| Some(*node) != than);
        }
        // Drawn in any case, so that the choices of a seed do not depend on
        // how the nodes are.
        let nevertheless = rng.random_ratio(NEVERTHELESS_PER_MILLE, 1_000);
        let draw = rng.random_range(0..u32::MAX) as usize;
        if !nevertheless {
            let now = Instant::now();
            let avoided = self.avoided.lock();
            let good = |node: &NodeNumber| avoided.get(node).is_none_or(|until| *until <= now);
            if nodes.iter().any(good) {
                nodes.retain(good);
            }
        }
        if nodes.is_empty() {
            None
        } else {
            Some(nodes[draw % nodes.len()])
        }
    }

    /// A node did not respond.
    pub(crate) fn silent(&self, node: NodeNumber) {
        self.avoided.lock().insert(node, Instant::now() + AVOID);
    }

    /// A node responded.
    pub(crate) fn answered(&self, node: NodeNumber) {
        self.avoided.lock().remove(&node);
    }

    /// Returns the last reported leader.
    pub(crate) fn leader(&self) -> Option<NodeNumber> {
        *self.leader.lock()
    }

    /// Records that a node reported this address as the leader's.
    pub(crate) fn leads(&self, address: &str) {
        let node = self
            .nodes
            .read()
            .iter()
            .find(|(_, at)| at == address)
            .map(|(node, _)| *node);
        if node.is_some() {
            *self.leader.lock() = node;
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn a_silent_node_is_mostly_avoided_but_not_forgotten() {
        let endpoints = Endpoints::new(vec![
            (1, "a".to_owned()),
            (2, "b".to_owned()),
            (3, "c".to_owned()),
        ]);
        let mut rng = StdRng::seed_from_u64(1);
        endpoints.silent(2);
        let chosen = (0..3_000)
            .filter(|_| endpoints.choose(&mut rng) == Some(2))
            .count();
        assert!((1..300).contains(&chosen), "{chosen}");
        assert!((0..1_000).all(|_| endpoints.choose_other(Some(1), &mut rng) != Some(1)));
        endpoints.remove(1);
        endpoints.remove(3);
        assert_eq!(
            endpoints.choose_other(Some(2), &mut rng),
            Some(2),
            "better than nobody"
        );
    }
}
