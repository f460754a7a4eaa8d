//! Limits the connections that have not logged in yet.
//!
//! At the limit, a new connection replaces the oldest one of the address that has the most. So
//! silent connections cannot keep anyone out, not even clients at the same address.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

const PENDING_MAX: usize = 512;

/// Returns the address by which a client is limited. An IPv6 host can choose any address of its /64.
pub(super) fn origin(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[derive(Default)]
pub(super) struct Pending(Mutex<State>);

#[derive(Default)]
struct State {
    next_id: u64,
    /// By id, and therefore oldest first.
    connections: BTreeMap<u64, (IpAddr, CancellationToken)>,
}

/// A connection's place among the pending ones. Dropping it frees the place.
pub(super) struct Ticket<'a> {
    pending: &'a Pending,
    id: u64,
    eviction: CancellationToken,
}

impl Pending {
    pub(super) fn admit(&self, address: IpAddr) -> Ticket<'_> {
        let mut state = self.0.lock();
        if state.connections.len() == PENDING_MAX {
            state.evict_one();
        }
        assert!(state.connections.len() < PENDING_MAX);

        let id = state.next_id;
        state.next_id += 1;
        let eviction = CancellationToken::new();
        state
            .connections
            .insert(id, (origin(address), eviction.clone()));
        Ticket {
            pending: self,
            id,
            eviction,
        }
    }
}

impl State {
    fn evict_one(&mut self) {
        let mut counts = HashMap::<IpAddr, usize>::new();
        for (address, _) in self.connections.values() {
            *counts.entry(*address).or_default() += 1;
        }
        let most = counts.values().max();
        let oldest = self
            .connections
            .iter()
            .find(|(_, (address, _))| counts.get(address) == most);
        if let Some((&id, (_, eviction))) = oldest {
            eviction.cancel();
            self.connections.remove(&id);
        }
    }
}

impl Ticket<'_> {
    /// Returns when the connection has to make room for a newer one.
    pub(super) async fn evicted(&self) {
        self.eviction.cancelled().await;
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.pending.0.lock().connections.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_one_network_evicts_only_its_own_oldest_connections() {
        let pending = Pending::default();
        let bystander = pending.admit([10, 0, 0, 1].into());
        let flood: Vec<_> = (0..1000)
            .map(|host| pending.admit([0x2001, 0xdb8, 0, 0, 0, 0, 0, host].into()))
            .collect();

        assert!(!bystander.eviction.is_cancelled());
        let (evicted, kept) = flood.split_at(flood.len() - (PENDING_MAX - 1));
        assert!(evicted.iter().all(|ticket| ticket.eviction.is_cancelled()));
        assert!(kept.iter().all(|ticket| !ticket.eviction.is_cancelled()));
    }
}
