//! The pools of the server, and how their sizes follow from the options.
//!
//! [`annals_quota::table`] says what each pool bounds. The share of an account applies over any protocol
//! and from any address, loopback included. Anonymous callers have one share together. Without accounts
//! there are no shares.

use annals_log::Caller;
use annals_quota::table::{self, Row};
use annals_quota::{Key, Pool, Size};
use annals_server_config::Config;

use crate::limits::budget::{APPENDS_RECEIVED_AT_ONCE, append_charge_max};

const MIB: usize = 1024 * 1024;

/// The memory that building one page may use before its size is known: the largest event in the
/// store's buffer, as a record and as the target of a link, plus what the allocator has not yet
/// released.
const BYTES_PER_PAGE_READ: usize = 128 * MIB;

/// The bytes of gRPC responses that wait to be sent, for all accounts together.
const RESPONSE_BYTES_MAX: usize = 128 * MIB;

/// The pools of one node. Each field has the name of its row.
#[derive(Debug)]
#[expect(missing_docs, reason = "the rows describe the fields")]
pub struct Pools {
    pub connections: Pool,
    pub peer_connections: Pool,
    pub rejected_connections: Pool,
    pub(crate) incoming_messages: Pool,
    pub(crate) decoded_messages: Pool,
    pub appends: Pool,
    pub(crate) small_appends: Pool,
    pub(crate) large_appends: Pool,
    pub(crate) append_overdrafts: Pool,
    pub(crate) subscriptions: Pool,
    pub(crate) reads: Pool,
    pub(crate) waiting_reads: Pool,
    pub page_reads: Pool,
    pub pages: Pool,
    pub page_pieces: Pool,
    pub large_events: Pool,
    pub responses: Pool,
    pub state_responses: Pool,
    pub search_steps: Pool,
    pub scrapes: Pool,
    pub backups: Pool,
    pub imports: Pool,
}

impl Pools {
    /// Creates the pools with the sizes that follow from the options.
    pub fn new(config: &Config) -> Pools {
        let pool = |row: &'static Row| Pool::with_size(row, size_for(row, config));
        Pools {
            connections: pool(&table::CONNECTIONS),
            peer_connections: pool(&table::PEER_CONNECTIONS),
            rejected_connections: pool(&table::REJECTED_CONNECTIONS),
            incoming_messages: pool(&table::INCOMING_MESSAGES),
            decoded_messages: pool(&table::DECODED_MESSAGES),
            appends: pool(&table::APPENDS),
            small_appends: pool(&table::SMALL_APPENDS),
            large_appends: pool(&table::LARGE_APPENDS),
            append_overdrafts: pool(&table::APPEND_OVERDRAFTS),
            subscriptions: pool(&table::SUBSCRIPTIONS),
            reads: pool(&table::READS),
            waiting_reads: pool(&table::WAITING_READS),
            page_reads: pool(&table::PAGE_READS),
            pages: pool(&table::PAGES),
            page_pieces: pool(&table::PAGE_PIECES),
            large_events: pool(&table::LARGE_EVENTS),
            responses: pool(&table::RESPONSES),
            state_responses: pool(&table::STATE_RESPONSES),
            search_steps: pool(&table::SEARCH_STEPS),
            scrapes: pool(&table::SCRAPES),
            backups: pool(&table::BACKUPS),
            imports: pool(&table::IMPORTS),
        }
    }
}

/// Returns the key of a caller's shares.
pub fn key_of(caller: &Caller) -> Key {
    caller.quota_name().map_or(Key::Exempt, Key::account)
}

/// Finds the key for the credentials of a call that no handler has seen yet.
pub trait KeyLookup: Send + Sync {
    /// Returns the key of the account that the credentials are known to prove, or else that of
    /// anonymous callers. It checks no password.
    fn key_for(&self, authorization: Option<&[u8]>, certified_user: Option<&str>) -> Key;
}

/// Returns the size of any pool of the table under a configuration.
fn size_for(row: &Row, config: &Config) -> Size {
    let mut configured = configured_sizes(config).into_iter();
    let found = configured.find(|(other, _)| other.name == row.name);
    let size = found.map(|(_, size)| size).or(row.size);
    size.expect("a row without a size is among the configured ones")
}

fn configured_sizes(config: &Config) -> Vec<(&'static Row, Size)> {
    let bytes = |configured: u64| configured.min(u64::from(u32::MAX)) as usize;
    let account = bytes(config.account_memory_bytes);
    let pages = bytes(config.budgets().pages);
    let size = |node: usize, share: usize| Size { node, share };
    let only_share = |share: usize| size(Size::UNLIMITED, share.max(1));
    // However the options relate to each other, an account leaves half for the others.
    let at_most_half = |node: usize, share: usize| size(node, share.min(node / 2));

    // An account's overdraft must find enough memory besides all its other appends, which may be waiting
    // for it. Small ones count twice: see `limits/budget`.
    let one_append = append_charge_max(config);
    let small = (account / 16).min(one_append / 5 * 2);
    let large = (account / 32).min(one_append / 5);
    let appends = size(
        one_append.saturating_mul(APPENDS_RECEIVED_AT_ONCE),
        one_append.saturating_add(2 * small + large),
    );

    let connections = size(config.connections_max, config.connections_per_address_max);
    let subscriptions = size(
        config.subscriptions_max,
        config.subscriptions_per_caller_max,
    );
    let incoming = at_most_half(bytes(config.budgets().receive), account / 4);
    // Ordinary batches of events need this pool, so it takes eight shares to exhaust it.
    let decoded = size(incoming.share.saturating_mul(8), incoming.share);
    let reads = (account / MIB).saturating_add(config.subscriptions_per_caller_max);
    let large_events = at_most_half(pages / 2, account / 16 * 3);
    let responses = at_most_half(RESPONSE_BYTES_MAX, account / 8);
    vec![
        (&table::CONNECTIONS, connections),
        (&table::INCOMING_MESSAGES, incoming),
        (&table::DECODED_MESSAGES, decoded),
        (&table::APPENDS, appends),
        (&table::SMALL_APPENDS, only_share(small)),
        (&table::LARGE_APPENDS, only_share(large)),
        (&table::SUBSCRIPTIONS, subscriptions),
        (&table::READS, only_share(reads)),
        (
            &table::PAGE_READS,
            only_share(account / BYTES_PER_PAGE_READ),
        ),
        (&table::PAGES, at_most_half(pages / 4 * 3, account / 8)),
        (&table::PAGE_PIECES, size(pages / 4, pages / 8)),
        (&table::LARGE_EVENTS, large_events),
        (&table::RESPONSES, responses),
    ]
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// The test in `annals-quota` covers the rows that have a size of their own.
    #[test]
    fn in_every_pool_an_account_exhausts_only_its_share_and_a_cancellation_releases_all() {
        let eve = Key::account("eve");
        let generous = Config {
            account_memory_bytes: u64::MAX,
            append_bytes_max: 1 << 20,
            ..Config::default()
        };
        let smallest = Config::defaults_within(Some(1));
        for config in [Config::default(), smallest, generous] {
            for &row in table::TABLE.iter().filter(|row| row.size.is_none()) {
                let pool = Pool::with_size(row, size_for(row, &config));
                let all = pool.try_take(&eve, pool.size().share);
                assert!(all.is_ok(), "{pool:?}");
                let mut backlog = Box::pin(pool.take(&eve, 1));
                assert!(backlog.as_mut().now_or_never().is_none(), "{pool:?}");
                assert!(pool.try_take(&Key::account("ann"), 1).is_ok(), "{pool:?}");

                drop((all, backlog));
                let usage = pool.usage();
                assert_eq!((usage.used, usage.waiting), (0, 0), "{pool:?}");
            }
        }
    }

    #[test]
    fn the_limits_reference_has_the_table_of_pools() {
        let mut rows = String::new();
        for row in table::TABLE {
            if row.size.is_none() {
                let exists = |name: &&str| Config::OPTIONS.iter().any(|known| known.name == *name);
                assert!(row.options.iter().all(exists), "{row:?}");
            }
            let size = size_for(row, &Config::default());
            let options = match row.options {
                [] => "–".to_owned(),
                options => format!("`{}`", options.join("`, `")),
            };
            rows += &format!(
                "| `{}` | {} | {} | {} per {} | {options} | {} |\n",
                row.name,
                row.bounds,
                amount(size.node, row.unit),
                amount(size.share, row.unit),
                row.per,
                row.then
            );
        }
        let page = include_str!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/reference/limits.md"
        ));
        assert!(
            page.contains(&format!("---|\n{rows}\n")),
            "stale: the quotas in docs/reference/limits.md must be\n{rows}"
        );
    }

    /// Formats the size of a pool in the largest exact unit.
    fn amount(amount: usize, unit: table::Unit) -> String {
        let (number, suffix) = match unit {
            _ if amount == Size::UNLIMITED => return "–".to_owned(),
            table::Unit::Count => (amount, ""),
            table::Unit::Bytes if amount.is_multiple_of(MIB) => (amount / MIB, " MiB"),
            table::Unit::Bytes if amount.is_multiple_of(1024) => (amount / 1024, " KiB"),
            table::Unit::Bytes => (amount, " bytes"),
        };
        match number {
            ..1_000 => format!("{number}{suffix}"),
            _ => format!("{},{:03}{suffix}", number / 1_000, number % 1_000),
        }
    }
}
