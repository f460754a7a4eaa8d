//! The owners of shares.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// Whose share a call uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// Nobody's: only the limit of the node applies.
    Exempt,
    /// That of an account, by its authenticated login name. The empty name stands for all anonymous
    /// callers.
    Account(Arc<str>),
    /// That of an address, for callers whose account is not known yet. Use [`Key::address`].
    Address(IpAddr),
}

impl Key {
    /// Returns the key of an account.
    pub fn account(login: &str) -> Key {
        Key::Account(login.into())
    }

    /// Returns the key of an address. With IPv6 it is the /64 network, because one host may have all
    /// of it.
    pub fn address(address: IpAddr) -> Key {
        match address.to_canonical() {
            IpAddr::V6(address) => {
                let network = u128::from(address) & !u128::from(u64::MAX);
                Key::Address(IpAddr::V6(Ipv6Addr::from(network)))
            }
            address @ IpAddr::V4(_) => Key::Address(address),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_host_has_one_key_however_many_addresses_it_has() {
        let key = |address: &str| Key::address(address.parse().expect("an address"));
        assert_eq!(key("2001:db8:1:2::1"), key("2001:db8:1:2:ffff::9"));
        assert_ne!(key("2001:db8:1:2::1"), key("2001:db8:1:3::1"));
        assert_eq!(key("::ffff:192.0.2.1"), key("192.0.2.1"));
    }
}
