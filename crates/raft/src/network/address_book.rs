//! The IP addresses at which other nodes were last seen, and the open connections to them.
//!
//! Nodes know each other by `host:port`. After a node has moved, DNS caches return its previous IP
//! address for a while. So nodes exchange *announcements*: the sender's own IP address, and *hints*
//! about where it has found others. The book is kept in memory only.
//!
//! Invariants
//! - The book only adds candidates to those from DNS. The [connector](crate::network::connector)
//!   verifies each one, so a wrong or outdated entry costs one failed connection attempt.
//! - Only a node's own announcement closes connections to it, and only those to another process.
//! - Announcements from another cluster, or for a host that the sender's certificate does not name,
//!   are ignored.
//! - Announcements cannot grow the book beyond [`ENTRIES_MAX`], nor evict a member.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Instant;

use annals_proto::annals::internal::v1 as pb;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::watch;
use uuid::Uuid;

use crate::config::{ADDRESS_BYTES_MAX, Config, is_address};
use crate::network::socket::SocketHandle;
use crate::transport::NodeNames;
use crate::types::Membership;

/// The most addresses in the book, and the most hints that are read from one announcement.
const ENTRIES_MAX: usize = 256;

/// The most IP addresses that are kept for one node from the hints of other nodes.
const HINTS_PER_ENTRY_MAX: usize = 3;

/// How well a responding node matches the address that was dialled. Later variants are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Match {
    /// It is another node. The connection must not be used.
    OtherNode,
    /// It has another address, but no node is known to have the dialled one, which may be a seed.
    Alias,
    /// It has the address, but not the data directory of the member there. It may be a replacement.
    AddressOnly,
    /// It has the address and, if that belongs to a member, that member's data directory.
    Exact,
}

/// See the module's documentation.
pub(crate) struct AddressBook {
    own_address: String,
    incarnation: Uuid,
    /// Identifies this process in announcements. Never 0, which stands for an unknown process.
    process: u64,
    /// True if this node announces the source address of its connections.
    announces_source: bool,
    state: Mutex<State>,
    /// Signals a new candidate or a new process.
    changes: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    own_ip: Option<IpAddr>,
    cluster: Option<Uuid>,
    /// The address and data directory of each member. A member and its replacement may share an
    /// address.
    members: Vec<(String, [u8; 16])>,
    entries: BTreeMap<String, Entry>,
}

/// What is known about one `host:port`.
struct Entry {
    /// The process that last announced itself with this address, or 0.
    process: u64,
    /// Where this node has last verified it.
    located: Option<IpAddr>,
    /// Where it has said that it is.
    announced: Option<IpAddr>,
    /// Where other nodes have seen it, oldest first.
    hints: VecDeque<IpAddr>,
    connections: Vec<Connection>,
    updated: Instant,
}

struct Connection {
    process: u64,
    matched: Match,
    socket: Weak<SocketHandle>,
}

impl Connection {
    fn is_open(&self) -> bool {
        self.socket
            .upgrade()
            .is_some_and(|socket| !socket.is_closed())
    }

    fn close(&self) {
        if let Some(socket) = self.socket.upgrade() {
            socket.close();
        }
    }
}

impl Entry {
    fn new() -> Self {
        Entry {
            process: 0,
            located: None,
            announced: None,
            hints: VecDeque::new(),
            connections: Vec::new(),
            updated: Instant::now(),
        }
    }

    fn candidates(&self) -> impl Iterator<Item = IpAddr> {
        let first_hand = self.located.into_iter().chain(self.announced);
        first_hand.chain(self.hints.iter().copied())
    }
}

impl State {
    fn is_member(&self, address: &str) -> bool {
        self.members.iter().any(|(member, _)| member == address)
    }

    /// Compares a data directory with that of the member at `address`, if there is one.
    fn match_directory(&self, address: &str, incarnation: &[u8]) -> Match {
        let is_recorded = self.members.iter().any(|(member, recorded)| {
            member == address && (recorded == incarnation || *recorded == [0; 16])
        });
        if is_recorded || !self.is_member(address) {
            Match::Exact
        } else {
            Match::AddressOnly
        }
    }

    /// Returns the entry of an address, and creates it if necessary. `None` if the book is full of
    /// entries that are in use.
    fn entry(&mut self, address: &str) -> Option<&mut Entry> {
        if !self.entries.contains_key(address) && self.entries.len() >= ENTRIES_MAX {
            let (oldest, _) = self
                .entries
                .iter()
                .filter(|(address, _)| !self.is_member(address))
                .filter(|(_, entry)| !entry.connections.iter().any(Connection::is_open))
                .min_by_key(|(_, entry)| entry.updated)?;
            let oldest = oldest.clone();
            self.entries.remove(&oldest);
        }
        let entry = self
            .entries
            .entry(address.to_owned())
            .or_insert_with(Entry::new);
        entry.updated = Instant::now();
        Some(entry)
    }

    /// Records what a node says about itself. Returns true if that is new.
    fn learn_sender(&mut self, sender: &pb::Announcement) -> bool {
        let matched = self.match_directory(&sender.address, &sender.incarnation);
        let Some(entry) = self.entry(&sender.address) else {
            return false;
        };

        // Connections to an earlier process are dead. But a node with another data directory proves
        // nothing about the member whose address it claims.
        for connection in &entry.connections {
            if connection.process != sender.process && connection.matched <= matched {
                connection.close();
            }
        }

        let announced = parse_ip(&sender.ip);
        let is_new = entry.process != sender.process || entry.announced != announced;
        if entry.process != sender.process {
            entry.located = None;
            entry.hints.clear();
        }
        if is_new && let Some(ip) = announced {
            tracing::info!(address = sender.address, %ip, "a node has announced its IP address");
        }
        entry.process = sender.process;
        entry.announced = announced;
        is_new
    }

    /// Records what a node says about another one. Returns true if that is new.
    fn learn_hint(&mut self, hint: &pb::AddressHint) -> bool {
        let Some(ip) = parse_ip(&hint.ip) else {
            return false;
        };
        let Some(entry) = self.entry(&hint.address) else {
            return false;
        };
        if entry.candidates().any(|known| known == ip) {
            return false;
        }
        if entry.hints.len() == HINTS_PER_ENTRY_MAX {
            entry.hints.pop_front();
        }
        entry.hints.push_back(ip);
        true
    }
}

impl AddressBook {
    pub(crate) fn new(config: &Config, incarnation: Uuid) -> Self {
        AddressBook {
            own_address: config.address.clone(),
            incarnation,
            process: rand::rng().random_range(1..=u64::MAX),
            announces_source: config.announce_ip.is_none() && config.announce_to.is_some(),
            state: Mutex::new(State {
                own_ip: config.announce_ip,
                ..State::default()
            }),
            changes: watch::Sender::new(()),
        }
    }

    /// Returns a receiver that is notified of each new candidate and each new process.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Records this node's cluster and its current members.
    pub(crate) fn set_members(&self, cluster: Uuid, membership: &Membership) {
        let members = membership
            .nodes()
            .map(|(_, node)| (node.address.clone(), node.incarnation))
            .collect();
        let mut state = self.state.lock();
        state.cluster = Some(cluster);
        state.members = members;
    }

    /// Records the source address of an outgoing connection.
    pub(crate) fn note_source(&self, ip: IpAddr) {
        if self.announces_source && !ip.is_loopback() {
            self.state.lock().own_ip = Some(ip);
        }
    }

    /// Returns this node's announcement. It passes on only first-hand knowledge, so that an outdated
    /// hint does not circulate.
    pub(crate) fn announcement(&self) -> pb::Announcement {
        let state = self.state.lock();
        let hints = state.entries.iter().filter_map(|(address, entry)| {
            let ip = entry.announced.or(entry.located)?;
            Some(pb::AddressHint {
                address: address.clone(),
                ip: ip.to_string(),
            })
        });
        let cluster = state.cluster.map(|cluster| cluster.as_bytes().to_vec());
        pb::Announcement {
            address: self.own_address.clone(),
            cluster: cluster.unwrap_or_default().into(),
            incarnation: self.incarnation.as_bytes().to_vec().into(),
            process: self.process,
            ip: state.own_ip.map(|ip| ip.to_string()).unwrap_or_default(),
            hints: hints.collect(),
        }
    }

    /// Records the announcement of a node. `names` are those in its certificate, or `None` without
    /// TLS.
    pub(crate) fn learn(&self, sender: &pb::Announcement, names: Option<&NodeNames>) {
        let mut state = self.state.lock();
        let is_foreign = state.cluster.is_some_and(|cluster| {
            !sender.cluster.is_empty() && sender.cluster[..] != cluster.as_bytes()[..]
        });
        let is_certified = names.is_none_or(|names| names.cover_address(&sender.address));
        if is_foreign || !is_certified {
            return;
        }

        let mut is_new = false;
        if self.takes_hints_for(&sender.address) {
            is_new |= state.learn_sender(sender);
        }
        for hint in sender.hints.iter().take(ENTRIES_MAX) {
            if self.takes_hints_for(&hint.address) {
                is_new |= state.learn_hint(hint);
            }
        }
        debug_assert!(state.entries.len() <= ENTRIES_MAX);
        drop(state);
        if is_new {
            self.changes.send_replace(());
        }
    }

    /// True for a valid address of another node whose host is a name.
    fn takes_hints_for(&self, address: &str) -> bool {
        address.len() <= ADDRESS_BYTES_MAX
            && is_address(address)
            && address.parse::<SocketAddr>().is_err()
            && address != self.own_address
    }

    /// Returns where to look for a node, in addition to DNS. The port is always that of `address`.
    pub(crate) fn candidates(&self, address: &str) -> BTreeSet<SocketAddr> {
        let state = self.state.lock();
        let mut ips = Vec::new();
        if address == self.own_address {
            ips.extend(state.own_ip);
        }
        if let Some(entry) = state.entries.get(address) {
            ips.extend(entry.candidates());
        }
        ips.into_iter()
            .filter_map(|ip| with_port_of(address, ip))
            .collect()
    }

    /// Returns where the current process of a node was verified to be, if it was.
    pub(crate) fn located(&self, address: &str) -> Option<SocketAddr> {
        let ip = self.state.lock().entries.get(address)?.located?;
        with_port_of(address, ip)
    }

    /// Returns the IP address of a node from first-hand knowledge. The node may be this one.
    pub(crate) fn ip_of(&self, address: &str) -> Option<IpAddr> {
        let state = self.state.lock();
        if address == self.own_address {
            let has_name = address.parse::<SocketAddr>().is_err();
            return state.own_ip.filter(|_| has_name);
        }
        let entry = state.entries.get(address)?;
        entry.located.or(entry.announced)
    }

    /// Decides whether the node that sent `reply` is the one at `address`.
    pub(crate) fn judge(&self, address: &str, reply: &pb::ProbeReply) -> Match {
        let state = self.state.lock();
        if reply.address == address {
            return state.match_directory(address, &reply.incarnation);
        }

        // The only node of a cluster may run with another address than its membership records.
        let is_renamed_member = state
            .members
            .iter()
            .any(|(member, recorded)| member == address && recorded[..] == reply.incarnation[..]);
        if is_renamed_member {
            return Match::Exact;
        }

        let has_candidates = state
            .entries
            .get(address)
            .is_some_and(|entry| entry.candidates().next().is_some());
        if has_candidates || state.is_member(address) {
            Match::OtherNode
        } else {
            Match::Alias
        }
    }

    /// Records a new connection to the `process` that was found for `address` at `ip`.
    pub(crate) fn connected(
        &self,
        address: &str,
        ip: IpAddr,
        process: u64,
        matched: Match,
        socket: &Arc<SocketHandle>,
    ) {
        assert_ne!(matched, Match::OtherNode, "another node is never used");
        let mut state = self.state.lock();
        let Some(entry) = state.entry(address) else {
            return;
        };
        if matched == Match::Exact {
            entry.located = Some(ip);
        }
        entry.connections.retain(Connection::is_open);
        entry.connections.push(Connection {
            process,
            matched,
            socket: Arc::downgrade(socket),
        });
    }

    /// Closes all connections for an address, because another node has responded on one.
    pub(crate) fn disconnect(&self, address: &str) {
        if let Some(entry) = self.state.lock().entries.get(address) {
            for connection in &entry.connections {
                connection.close();
            }
        }
    }

    /// True if this node knows its members, and is connected to each one that has a host name.
    pub(crate) fn reaches_all_members(&self) -> bool {
        let state = self.state.lock();
        let is_connected = |address: &str| {
            state.entries.get(address).is_some_and(|entry| {
                let mut connections = entry.connections.iter();
                connections.any(|open| open.matched == Match::Exact && open.is_open())
            })
        };
        !state.members.is_empty()
            && state
                .members
                .iter()
                .all(|(address, _)| !self.takes_hints_for(address) || is_connected(address))
    }
}

/// Parses an IP address that a node can have.
fn parse_ip(text: &str) -> Option<IpAddr> {
    let ip: IpAddr = text.parse().ok()?;
    if ip.is_unspecified() || ip.is_multicast() {
        return None;
    }
    Some(ip)
}

fn with_port_of(address: &str, ip: IpAddr) -> Option<SocketAddr> {
    let (_, port) = address.rsplit_once(':')?;
    Some(SocketAddr::new(ip, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::NodeInfo;

    const CLUSTER: Uuid = Uuid::from_u128(7);

    /// The book of `a:1`, in a cluster with `b:1`, whose data directory is all twos.
    fn book() -> AddressBook {
        let book = AddressBook::new(&Config::new("unused", "a:1"), Uuid::from_bytes([1; 16]));
        let node = |address: &str, directory| NodeInfo {
            address: address.to_owned(),
            incarnation: [directory; 16],
            ..NodeInfo::default()
        };
        let nodes = BTreeMap::from([(1, node("a:1", 1)), (2, node("b:1", 2))]);
        let membership = Membership::new(vec![BTreeSet::from([1, 2])], nodes).expect("valid");
        book.set_members(CLUSTER, &membership);
        book
    }

    fn from(address: &str, process: u64, ip: &str) -> pb::Announcement {
        pb::Announcement {
            address: address.to_owned(),
            cluster: CLUSTER.as_bytes().to_vec().into(),
            incarnation: vec![2; 16].into(),
            process,
            ip: ip.to_owned(),
            hints: Vec::new(),
        }
    }

    fn hint(address: &str, ip: &str) -> pb::Announcement {
        let hint = pb::AddressHint {
            address: address.to_owned(),
            ip: ip.to_owned(),
        };
        pb::Announcement {
            hints: vec![hint],
            ..from("c:1", 9, "")
        }
    }

    fn candidates(book: &AddressBook, address: &str) -> Vec<String> {
        let candidates = book.candidates(address);
        candidates.iter().map(SocketAddr::to_string).collect()
    }

    fn connect(book: &AddressBook, process: u64, matched: Match) -> Arc<SocketHandle> {
        let socket = Arc::default();
        book.connected("b:1", [10, 0, 0, 1].into(), process, matched, &socket);
        socket
    }

    #[test]
    fn a_new_process_replaces_the_candidates_and_connections_of_the_previous_one() {
        let book = book();
        book.learn(&from("b:1", 1, "10.0.0.1"), None);
        let socket = connect(&book, 1, Match::Exact);
        let changes = book.watch();
        book.learn(&from("b:1", 1, "10.0.0.1"), None);
        assert!(!changes.has_changed().expect("open"));
        assert!(book.reaches_all_members());

        book.learn(&from("b:1", 2, "10.0.0.2"), None);
        assert!(changes.has_changed().expect("open"));
        assert!(socket.is_closed());
        assert!(!book.reaches_all_members());
        assert_eq!(candidates(&book, "b:1"), ["10.0.0.2:1"]);
    }

    #[test]
    fn a_hint_adds_a_candidate_but_closes_nothing_and_is_not_passed_on() {
        let book = book();
        book.learn(&from("b:1", 1, "10.0.0.1"), None);
        let socket = connect(&book, 1, Match::Exact);
        book.learn(&hint("b:1", "10.0.0.9"), None);
        assert_eq!(candidates(&book, "b:1"), ["10.0.0.1:1", "10.0.0.9:1"]);
        assert!(!socket.is_closed());
        assert_eq!(book.announcement().hints, hint("b:1", "10.0.0.1").hints);
    }

    #[test]
    fn another_data_directory_does_not_disconnect_the_member() {
        let book = book();
        let to_member = connect(&book, 1, Match::Exact);
        let to_empty_node = connect(&book, 2, Match::AddressOnly);
        let impostor = pb::Announcement {
            incarnation: vec![3; 16].into(),
            ..from("b:1", 3, "10.0.0.3")
        };
        book.learn(&impostor, None);
        assert!(!to_member.is_closed());
        assert!(to_empty_node.is_closed());
    }

    #[test]
    fn invalid_foreign_and_uncertified_announcements_are_ignored() {
        let book = book();
        let foreign = pb::Announcement {
            cluster: vec![8; 16].into(),
            ..from("b:1", 1, "10.0.0.1")
        };
        book.learn(&foreign, None);
        let other_host = NodeNames::new(["c".to_owned()]);
        book.learn(&from("b:1", 1, "10.0.0.1"), Some(&other_host));
        for ip in ["0.0.0.0", "224.0.0.1", "10.0.0.1:9", "b"] {
            book.learn(&hint("b:1", ip), None);
        }
        assert!(book.candidates("b:1").is_empty());

        let too_long = format!("{}:1", "x".repeat(300));
        for address in ["a:1", "10.0.0.5:1", "no-port", &too_long] {
            book.learn(&hint(address, "10.0.0.1"), None);
            assert!(book.candidates(address).is_empty(), "{address}");
        }
    }

    #[test]
    fn a_flood_of_hints_is_bounded_and_evicts_no_member() {
        let book = book();
        book.learn(&from("b:1", 1, "10.0.0.1"), None);
        for n in 0..=u8::MAX {
            book.learn(&hint("b:1", &format!("10.0.1.{n}")), None);
        }
        for n in 0..2 * ENTRIES_MAX {
            book.learn(&hint(&format!("x{n}:1"), "10.0.0.9"), None);
        }
        assert_eq!(book.state.lock().entries.len(), ENTRIES_MAX);
        let kept = candidates(&book, "b:1");
        assert_eq!(kept.len(), 1 + HINTS_PER_ENTRY_MAX);
        assert_eq!(kept[0], "10.0.0.1:1");
    }

    #[test]
    fn a_response_is_judged_by_address_and_data_directory() {
        let book = book();
        let reply = |address: &str, directory: u8| pb::ProbeReply {
            address: address.to_owned(),
            incarnation: vec![directory; 16].into(),
            ..pb::ProbeReply::default()
        };
        assert_eq!(book.judge("b:1", &reply("b:1", 2)), Match::Exact);
        assert_eq!(book.judge("b:1", &reply("b:1", 3)), Match::AddressOnly);
        assert_eq!(book.judge("b:1", &reply("c:1", 3)), Match::OtherNode);
        assert_eq!(book.judge("a:1", &reply("renamed:1", 1)), Match::Exact);
        assert_eq!(book.judge("d:1", &reply("d:1", 4)), Match::Exact);
        assert_eq!(book.judge("d:1", &reply("b:1", 2)), Match::Alias);
        book.learn(&from("d:1", 4, "10.0.0.4"), None);
        assert_eq!(book.judge("d:1", &reply("b:1", 2)), Match::OtherNode);
    }
}
