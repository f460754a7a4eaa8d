//! Seeds, by which a node finds its cluster: the option `join`.
//!
//! | seed | is |
//! |---|---|
//! | `HOST:PORT` | itself; the host is resolved when it is called |
//! | `dns://NAME:PORT` | every address of the name, by the system's resolver |
//! | `dns+srv://NAME` | every target and port of the name's SRV records |
//!
//! Names are resolved on every attempt, without a cache: DNS records of pods change while a cluster
//! starts, and lookups are infrequent. System resolvers do not support SRV records, so these are
//! queried directly, using the name servers and search domains in `/etc/resolv.conf`.

mod srv;

use std::sync::Arc;

use annals_raft::{Resolved, Seeds};
use annals_server_config::Config;
use annals_server_config::seed::Seed;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};

/// The maximum number of addresses that the option may resolve to. More indicates a
/// misconfiguration, and each of them would be contacted.
const ADDRESSES_MAX: usize = 64;

/// Returns the seeds of a node, or `None` if it has neither seeds nor `bootstrap_expect`.
pub(crate) fn of(config: &Config) -> Option<Arc<dyn Seeds>> {
    let seeds: Vec<Seed> = config
        .join
        .iter()
        .filter_map(|seed| seed.parse().ok())
        .collect();
    if seeds.is_empty() && config.bootstrap_expect == 0 {
        return None;
    }
    Some(Arc::new(Named { seeds }))
}

struct Named {
    seeds: Vec<Seed>,
}

impl Seeds for Named {
    fn resolve(&self) -> BoxFuture<'_, Resolved> {
        async {
            let mut resolved = Resolved::default();
            let results = join_all(self.seeds.iter().map(look_up)).await;
            for (seed, found) in self.seeds.iter().zip(results) {
                match found {
                    Ok(addresses) if addresses.is_empty() => {
                        let name = seed.host();
                        resolved
                            .empty
                            .push(format!("{name} (it has no SRV records)"));
                    }
                    Ok(addresses) => resolved.addresses.extend(addresses),
                    Err(why) => resolved.missing.push(why),
                }
            }
            resolved.addresses.truncate(ADDRESSES_MAX);
            resolved
        }
        .boxed()
    }
}

async fn look_up(seed: &Seed) -> Result<Vec<String>, String> {
    match seed {
        Seed::Address(address) => Ok(vec![address.clone()]),
        Seed::Addresses(name) => match tokio::net::lookup_host(name).await {
            Ok(found) => Ok(found.map(|address| address.to_string()).collect()),
            Err(error) => Err(format!("dns://{name} ({error})")),
        },
        Seed::Services(name) => srv::look_up(name).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_stands_for_its_addresses() {
        let found = look_up(&Seed::Addresses("localhost:2113".into()))
            .await
            .expect("every machine has it");
        assert!(
            found.contains(&"127.0.0.1:2113".to_owned())
                || found.contains(&"[::1]:2113".to_owned()),
            "{found:?}"
        );
        let missing = look_up(&Seed::Addresses("no-such-host.invalid:2113".into()))
            .await
            .expect_err("reserved");
        assert!(
            missing.starts_with("dns://no-such-host.invalid:2113 ("),
            "{missing}"
        );
    }
}
