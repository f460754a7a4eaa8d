//! Validation of a configuration: the rules that concern more than the syntax of one option.
//!
//! An invalid configuration is rejected before anything is opened or bound. The error is the first
//! one found. It names the option and says what to do about it.

use annals_core::limits;
use annals_raft::Status;

use super::seed::Seed;
use super::{Config, ConfigError, MIB};
use crate::address::is_loopback;

impl Config {
    /// Checks the options against each other, and their bounds.
    ///
    /// # Errors
    /// [`ConfigError`]: the first error found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.validate_tls()?;
        if !self.listen.ip().is_loopback() && !self.has_tls() && !self.insecure {
            return Err(ConfigError::Insecure {
                listen: self.listen,
            });
        }
        if self.node_address.is_none() && self.listen.ip().is_unspecified() {
            return Err(ConfigError::NoNodeAddress {
                listen: self.listen,
            });
        }
        if let Some(address) = &self.node_address {
            host_port("node_address", address)?;
        }
        if let Some(address) = &self.sql_address {
            host_port("sql_address", address)?;
        }
        for address in &self.bootstrap {
            host_port("bootstrap", address)?;
        }
        if let Some(address) = &self.announce_to {
            host_port("announce_to", address)?;
            self.validate_peers(std::iter::once(address.as_str()))?;
        }
        if let Some(ip) = self.announce_ip
            && (ip.is_unspecified() || ip.is_multicast())
        {
            return Err(ConfigError::AnnounceIp(ip));
        }
        let own = self.own_address();
        if !self.bootstrap.is_empty() && !self.bootstrap.contains(&own) {
            return Err(ConfigError::NotListed {
                own,
                listed: self.bootstrap.join(", "),
            });
        }
        if let Some(schedule) = &self.scavenge_schedule
            && schedule.parse::<crate::schedule::Schedule>().is_err()
        {
            return Err(ConfigError::ScavengeSchedule(schedule.clone()));
        }
        self.validate_membership()?;
        self.validate_peers(self.bootstrap.iter().map(String::as_str))?;
        self.validate_numbers()
    }

    /// Checks the configuration against the members of the cluster, which only the data directory
    /// knows. Options such as `bootstrap` may be missing by then.
    ///
    /// # Errors
    /// [`ConfigError::InsecurePeer`] or [`ConfigError::NoCa`].
    pub fn validate_members(&self, status: &Status) -> Result<(), ConfigError> {
        self.validate_peers(status.members.iter().map(|member| member.address.as_str()))
    }

    fn validate_membership(&self) -> Result<(), ConfigError> {
        if !self.bootstrap.is_empty() && !self.join.is_empty() {
            return Err(ConfigError::TwoBeginnings);
        }
        if self.bootstrap_expect > 1 && self.join.is_empty() {
            return Err(ConfigError::NoSeeds(self.bootstrap_expect));
        }
        if self.leave_on_shutdown && !self.replica {
            return Err(ConfigError::LeavesAsVoter);
        }
        if let Some(name) = &self.node_name {
            let is_number = name.chars().all(|c| c.is_ascii_digit());
            if !(1..=253).contains(&name.len()) || !name.chars().all(is_name_char) || is_number {
                return Err(ConfigError::NodeName(name.clone()));
            }
        }
        for seed in &self.join {
            let parsed: Seed = seed.parse().map_err(|_| ConfigError::Seed(seed.clone()))?;
            self.validate_peers(std::iter::once(parsed.host()))?;
        }
        Ok(())
    }

    fn validate_tls(&self) -> Result<(), ConfigError> {
        if self.tls_cert.is_some() != self.tls_key.is_some() {
            return Err(ConfigError::HalfTls);
        }
        if self.tls_ca.is_some() && !self.has_tls() {
            return Err(ConfigError::OnlyCa);
        }
        if self.tls_public_cert.is_some() != self.tls_public_key.is_some() {
            return Err(ConfigError::HalfPublicTls);
        }
        if self.tls_public_cert.is_some() && !self.has_tls() {
            return Err(ConfigError::OnlyPublicTls);
        }
        if !(1..=64).contains(&self.cluster_name.len())
            || !self.cluster_name.chars().all(is_name_char)
        {
            return Err(ConfigError::ClusterName(self.cluster_name.clone()));
        }
        Ok(())
    }

    fn validate_peers<'a>(
        &self,
        members: impl Iterator<Item = &'a str>,
    ) -> Result<(), ConfigError> {
        let own = self.own_address();
        for peer in members.filter(|member| *member != own) {
            if self.has_tls() && self.tls_ca.is_none() {
                return Err(ConfigError::NoCa {
                    peer: peer.to_owned(),
                });
            }
            if !self.has_tls() && !self.insecure && !is_loopback(peer) {
                return Err(ConfigError::InsecurePeer {
                    peer: peer.to_owned(),
                });
            }
        }
        Ok(())
    }

    fn validate_numbers(&self) -> Result<(), ConfigError> {
        let check = |option, value: u64, holds: bool, rule| {
            if holds {
                Ok(())
            } else {
                Err(ConfigError::Number {
                    option,
                    value,
                    rule,
                })
            }
        };
        let positive = "but must be at least 1";
        for (option, value) in [
            ("connections_max", self.connections_max),
            (
                "connections_per_address_max",
                self.connections_per_address_max,
            ),
            (
                "subscriptions_per_caller_max",
                self.subscriptions_per_caller_max,
            ),
        ] {
            check(option, value as u64, value > 0, positive)?;
        }
        check(
            "memory_bytes",
            self.memory_bytes,
            self.memory_bytes >= crate::memory::BYTES_MIN,
            "but must be at least 36700160 (35 MiB): the largest event would never fit",
        )?;
        check(
            "memory_bytes",
            self.memory_bytes,
            self.memory_bytes < crate::memory::UNLIMITED,
            "but no machine has so much memory",
        )?;
        check(
            "projections_memory_bytes",
            self.projections_memory_bytes,
            self.projections_memory_bytes >= crate::memory::ENGINES_BYTES_MIN,
            "but must be at least 67108864: ordinary scripts would be killed",
        )?;
        check(
            "streams_per_connection_max",
            u64::from(self.streams_per_connection_max),
            self.streams_per_connection_max > 0,
            positive,
        )?;
        check(
            "subscriptions_max",
            self.subscriptions_max as u64,
            self.subscriptions_max > 0,
            positive,
        )?;
        check(
            "header_list_bytes_max",
            u64::from(self.header_list_bytes_max),
            self.header_list_bytes_max >= 8 * 1024,
            "but must be at least 8192: gRPC clients send several KiB of headers",
        )?;
        // Flow control windows are 31-bit numbers (RFC 9113, 6.9.1).
        for (option, window) in [
            ("stream_window_bytes", self.stream_window_bytes),
            ("connection_window_bytes", self.connection_window_bytes),
        ] {
            let holds = (65_535..=i32::MAX as u32).contains(&window);
            check(
                option,
                u64::from(window),
                holds,
                "but must be between 65535 and 2147483647",
            )?;
        }
        check(
            "append_bytes_max",
            self.append_bytes_max,
            (1..=limits::APPEND_BYTES_MAX_CEILING as u64).contains(&self.append_bytes_max),
            "but must be between 1 and 268435456 (256 MiB)",
        )?;
        check(
            "background_latency_increase_percent",
            self.background_latency_increase_percent,
            (1..=100_000).contains(&self.background_latency_increase_percent),
            "but must be between 1 and 100000",
        )?;
        check(
            "background_min_ms_per_second",
            self.background_min_ms_per_second,
            (1..=1_000_000).contains(&self.background_min_ms_per_second),
            "but must be between 1 and 1000000: background work must always make progress",
        )?;
        check(
            "scavenge_bytes_per_second",
            self.scavenge_bytes_per_second,
            !(1..64 * 1024).contains(&self.scavenge_bytes_per_second),
            "but must be 0 or at least 65536 (64 KiB): a scavenge would never finish",
        )?;
        check(
            "catch_up_bytes_per_second",
            self.catch_up_bytes_per_second,
            !(1..MIB).contains(&self.catch_up_bytes_per_second),
            "but must be 0 or at least 1048576 (1 MiB): the receiving node would time out between \
             messages",
        )?;
        check(
            "backup_bytes_per_second",
            self.backup_bytes_per_second,
            !(1..64 * 1024).contains(&self.backup_bytes_per_second),
            "but must be 0 or at least 65536 (64 KiB): a backup would never finish",
        )?;
        for (option, value) in [
            ("keep_alive_interval_ms", self.keep_alive_interval_ms),
            ("keep_alive_timeout_ms", self.keep_alive_timeout_ms),
            ("first_byte_timeout_ms", self.first_byte_timeout_ms),
            ("connection_idle_ms", self.connection_idle_ms),
            ("stall_timeout_ms", self.stall_timeout_ms),
            ("request_timeout_ms", self.request_timeout_ms),
            ("write_timeout_ms", self.write_timeout_ms),
            ("heartbeat_ms", self.heartbeat_ms),
        ] {
            check(option, value, value > 0, positive)?;
        }
        check(
            "archive_interval_ms",
            self.archive_interval_ms,
            (1..=30_000).contains(&self.archive_interval_ms),
            "but must be between 1 and 30000: a lag of a minute counts as a failure",
        )?;
        if let Some(days) = self.archive_local_days {
            let why = "but `archive` is not set";
            check(
                "archive_local_days",
                days.into(),
                self.archive.is_some(),
                why,
            )?;
        }
        check(
            "request_timeout_max_ms",
            self.request_timeout_max_ms,
            self.request_timeout_max_ms >= self.request_timeout_ms,
            "but must not be below `request_timeout_ms`",
        )?;
        check(
            "election_min_ms",
            self.election_min_ms,
            self.election_min_ms >= 4 * self.heartbeat_ms,
            "but must be at least four times `heartbeat_ms`: one late heartbeat must not cause an election",
        )?;
        check(
            "election_max_ms",
            self.election_max_ms,
            self.election_max_ms > self.election_min_ms,
            "but must be above `election_min_ms`: identical timeouts cause repeated split votes",
        )
    }
}

/// Returns true for the characters that node and cluster names may contain.
fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
}

/// Checks that the value of an option has the form `host:port`.
fn host_port(option: &'static str, value: &str) -> Result<(), ConfigError> {
    let port = value
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty())
        .map(|(_, port)| port.parse::<u16>());
    match port {
        Some(Ok(port)) if port > 0 => Ok(()),
        Some(_) | None => Err(ConfigError::Address {
            option,
            value: value.to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        Config::default().validate().expect("defaults hold");
    }

    #[test]
    fn a_non_loopback_address_requires_tls_or_insecure() {
        let mut config = Config {
            listen: "192.0.2.1:2113".parse().expect("an address"),
            ..Config::default()
        };
        assert!(matches!(
            config.validate(),
            Err(ConfigError::Insecure { .. })
        ));
        config.insecure = true;
        config.validate().expect("said");
        let listen = config.listen;
        with_tls(Config {
            listen,
            ..Config::default()
        })
        .validate()
        .expect("TLS does as well");
    }

    #[test]
    fn bootstrap_and_join_are_exclusive_and_seeds_are_validated() {
        let list = |elements: &[&str]| {
            elements
                .iter()
                .map(|element| (*element).to_owned())
                .collect::<Vec<_>>()
        };
        let base = Config {
            node_address: Some("127.0.0.1:2113".into()),
            ..Config::default()
        };
        let join = |seeds: &[&str], expect| Config {
            join: list(seeds),
            bootstrap_expect: expect,
            ..base.clone()
        };
        join(&["127.0.0.1:2114", "dns://localhost:2113"], 3)
            .validate()
            .expect("on this machine");
        join(&[], 1).validate().expect("alone");
        assert!(matches!(
            join(&[], 3).validate(),
            Err(ConfigError::NoSeeds(3))
        ));
        assert!(matches!(
            join(&["http://a:1"], 3).validate(),
            Err(ConfigError::Seed(_))
        ));
        for seed in [
            "a.example:2113",
            "dns://a.example:2113",
            "dns+srv://_grpc._tcp.annals",
        ] {
            assert!(
                matches!(
                    join(&[seed], 3).validate(),
                    Err(ConfigError::InsecurePeer { .. })
                ),
                "{seed}"
            );
            Config {
                insecure: true,
                ..join(&[seed], 3)
            }
            .validate()
            .expect("said");
            assert!(
                matches!(
                    with_tls(join(&[seed], 3)).validate(),
                    Err(ConfigError::NoCa { .. })
                ),
                "{seed}"
            );
        }
        let both = Config {
            bootstrap: list(&["127.0.0.1:2113"]),
            ..join(&["127.0.0.1:2114"], 0)
        };
        assert!(matches!(both.validate(), Err(ConfigError::TwoBeginnings)));
        let leaving = Config {
            leave_on_shutdown: true,
            ..base.clone()
        };
        assert!(matches!(
            leaving.validate(),
            Err(ConfigError::LeavesAsVoter)
        ));
        Config {
            replica: true,
            ..leaving
        }
        .validate()
        .expect("replicas come and go");
    }

    #[test]
    fn a_node_name_differs_from_an_id_and_from_the_default() {
        let named = |name: &str| Config {
            node_name: Some(name.into()),
            ..Config::default()
        };
        named("annals-0").validate().expect("a name");
        assert_eq!(named("annals-0").own_name(), "annals-0");
        assert_eq!(named("127.0.0.1").own_name(), "", "as by default");
        for wrong in ["", "7", "a b", "a/b"] {
            assert!(
                matches!(named(wrong).validate(), Err(ConfigError::NodeName(_))),
                "{wrong:?}"
            );
        }
    }

    fn with_tls(config: Config) -> Config {
        Config {
            tls_cert: Some("c".into()),
            tls_key: Some("k".into()),
            ..config
        }
    }

    #[test]
    fn certificate_key_and_ca_belong_together() {
        let with = |cert: bool, key: bool, ca: bool| {
            let file = |there: bool| there.then(|| PathBuf::from("f"));
            Config {
                tls_cert: file(cert),
                tls_key: file(key),
                tls_ca: file(ca),
                ..Config::default()
            }
            .validate()
        };
        assert!(matches!(
            with(true, false, false),
            Err(ConfigError::HalfTls)
        ));
        assert!(matches!(with(false, true, true), Err(ConfigError::HalfTls)));
        assert!(matches!(with(false, false, true), Err(ConfigError::OnlyCa)));
        with(true, true, false).expect("a node that is alone");
        with(true, true, true).expect("a node of a cluster");
    }

    #[test]
    fn a_public_certificate_needs_its_key_and_a_node_certificate() {
        let half = Config {
            tls_public_cert: Some("c".into()),
            ..Config::default()
        };
        let both = Config {
            tls_public_key: Some("k".into()),
            ..half.clone()
        };
        assert!(matches!(
            with_tls(half).validate(),
            Err(ConfigError::HalfPublicTls)
        ));
        assert!(matches!(both.validate(), Err(ConfigError::OnlyPublicTls)));
        with_tls(both).validate().expect("complete");
    }

    #[test]
    fn a_cluster_beyond_this_machine_needs_tls_and_a_ca() {
        let among = |bootstrap: &[&str], config: Config| {
            let bootstrap = bootstrap
                .iter()
                .map(|address| (*address).to_owned())
                .collect();
            Config {
                bootstrap,
                node_address: Some("localhost:1".into()),
                ..config
            }
            .validate()
        };
        let here = ["localhost:1", "127.0.0.1:2", "[::1]:3"];
        among(&here, Config::default()).expect("this machine");
        let there = ["localhost:1", "b.example:2"];
        assert!(
            matches!(among(&there, Config::default()), Err(ConfigError::InsecurePeer { peer }) if peer == "b.example:2")
        );
        among(
            &there,
            Config {
                insecure: true,
                ..Config::default()
            },
        )
        .expect("said");
        assert!(matches!(
            among(&there, with_tls(Config::default())),
            Err(ConfigError::NoCa { .. })
        ));
        assert!(matches!(
            among(&here, with_tls(Config::default())),
            Err(ConfigError::NoCa { .. })
        ));
        among(
            &there,
            with_tls(Config {
                tls_ca: Some("ca".into()),
                ..Config::default()
            }),
        )
        .expect("complete");
        among(&["localhost:1"], with_tls(Config::default())).expect("alone");
    }

    #[test]
    fn a_cluster_name_fits_into_a_certificate() {
        for name in ["", "a/b", "a b", "ä", &"x".repeat(65)] {
            let config = Config {
                cluster_name: name.to_owned(),
                ..Config::default()
            };
            assert!(
                matches!(config.validate(), Err(ConfigError::ClusterName(_))),
                "{name}"
            );
        }
    }

    #[test]
    fn a_wildcard_address_requires_node_address() {
        let listen = "0.0.0.0:2113".parse().expect("an address");
        let mut config = Config {
            listen,
            insecure: true,
            ..Config::default()
        };
        assert!(matches!(
            config.validate(),
            Err(ConfigError::NoNodeAddress { .. })
        ));
        config.node_address = Some("node-1:2113".to_owned());
        config.validate().expect("told");
        config.node_address = Some("node-1".to_owned());
        assert!(matches!(
            config.validate(),
            Err(ConfigError::Address {
                option: "node_address",
                ..
            })
        ));
    }

    #[test]
    fn a_bootstrap_list_names_this_node() {
        let mut config = Config {
            bootstrap: vec!["a:1".into(), "b:1".into()],
            insecure: true,
            ..Config::default()
        };
        assert!(matches!(
            config.validate(),
            Err(ConfigError::NotListed { .. })
        ));
        config.node_address = Some("b:1".into());
        config.validate().expect("it does");
    }

    #[test]
    fn numbers_have_bounds() {
        let rejected = |config: Config, name: &str| match config.validate() {
            Err(ConfigError::Number { option, .. }) => assert_eq!(option, name),
            other => panic!("{name}: {other:?}"),
        };
        rejected(
            Config {
                election_max_ms: 1_000,
                ..Config::default()
            },
            "election_max_ms",
        );
        rejected(
            Config {
                election_min_ms: 999,
                ..Config::default()
            },
            "election_min_ms",
        );
        rejected(
            Config {
                append_bytes_max: 1 << 40,
                ..Config::default()
            },
            "append_bytes_max",
        );
        rejected(
            Config {
                connections_max: 0,
                ..Config::default()
            },
            "connections_max",
        );
        rejected(
            Config {
                memory_bytes: 1,
                ..Config::default()
            },
            "memory_bytes",
        );
        rejected(
            Config {
                stall_timeout_ms: 0,
                ..Config::default()
            },
            "stall_timeout_ms",
        );
    }
}
