//! Addresses of nodes: `host:port`, with an IPv6 host in brackets.

use std::net::IpAddr;

/// Returns host and port of an address, which was validated before.
pub fn split(address: &str) -> (String, u16) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "2113"));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (host.to_owned(), port.parse().unwrap_or(2113))
}

/// Returns true if a `host:port` is certainly on this machine.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_host_and_port() {
        assert_eq!(
            split("node-1.example:2114"),
            ("node-1.example".to_owned(), 2114)
        );
        assert_eq!(split("[::1]:2113"), ("::1".to_owned(), 2113));
    }
}
