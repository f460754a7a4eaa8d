//! The elements of the option `join`. `annals_server::seeds` looks up their names.

use std::str::FromStr;

/// One element of `join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seed {
    /// `host:port`.
    Address(String),
    /// `host:port`, which stands for all addresses of the host.
    Addresses(String),
    /// The name of SRV records.
    Services(String),
}

impl Seed {
    /// Returns the name or address of the seed, to check whether it is on this machine.
    pub fn host(&self) -> &str {
        match self {
            Seed::Address(name) | Seed::Addresses(name) | Seed::Services(name) => name,
        }
    }
}

impl FromStr for Seed {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        if let Some(name) = text.strip_prefix("dns+srv://") {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
            let is_name = !name.is_empty() && name.len() <= 255 && name.chars().all(is_allowed);
            return if is_name {
                Ok(Seed::Services(name.to_owned()))
            } else {
                Err(())
            };
        }
        let (address, seed): (&str, fn(String) -> Seed) = match text.strip_prefix("dns://") {
            Some(address) => (address, Seed::Addresses),
            None => (text, Seed::Address),
        };
        let (host, port) = address.rsplit_once(':').ok_or(())?;
        let is_port = port.parse::<u16>().is_ok_and(|port| port > 0);
        // Paths, users and other schemes are rejected.
        let is_host = !host.is_empty() && !host.contains(['/', '@', '?', ' ']);
        if is_port && is_host {
            Ok(seed(address.to_owned()))
        } else {
            Err(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_an_address_or_a_name() {
        let parse = |text: &str| text.parse::<Seed>();
        assert_eq!(
            parse("a.example:2113"),
            Ok(Seed::Address("a.example:2113".into()))
        );
        assert_eq!(parse("[::1]:2113"), Ok(Seed::Address("[::1]:2113".into())));
        assert_eq!(
            parse("dns://annals-headless:2113"),
            Ok(Seed::Addresses("annals-headless:2113".into()))
        );
        assert_eq!(
            parse("dns+srv://_grpc._tcp.annals"),
            Ok(Seed::Services("_grpc._tcp.annals".into()))
        );
        let bad = [
            "",
            "a",
            "a:",
            ":1",
            "a:0",
            "a:x",
            "dns://a",
            "dns+srv://",
            "dns+srv://a:1",
            "http://a:1",
            "u@a:1",
        ];
        for text in bad {
            assert_eq!(parse(text), Err(()), "{text}");
        }
    }
}
