//! The table of all pools.
//!
//! A row yields the pool's metrics and its row in docs/reference/limits.md, and the tests check its
//! shares. To limit something new, add a row here and create a [`Pool`](crate::Pool) for it.

use crate::pool::Size;

const MIB: usize = 1024 * 1024;

/// What a pool counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Bytes of memory.
    Bytes,
    /// Things, such as connections or calls.
    Count,
}

/// The declaration of a pool. Its strings are Markdown.
#[derive(Debug)]
pub struct Row {
    /// The value of the label `pool` in metrics.
    pub name: &'static str,
    /// What the pool bounds.
    pub bounds: &'static str,
    /// The unit of its size.
    pub unit: Unit,
    /// Who has a share, in the singular.
    pub per: &'static str,
    /// Its size, or the default of its size. None if the server derives it from `options`.
    pub size: Option<Size>,
    /// The options that set its size.
    pub options: &'static [&'static str],
    /// What a client observes when the pool is exhausted.
    pub then: &'static str,
}

const fn size(node: usize, share: usize) -> Option<Size> {
    Some(Size { node, share })
}

/// Declares rows, and lists each of them in [`TABLE`].
macro_rules! rows {
    ($($row:ident { name: $name:literal, bounds: $bounds:literal, $($fields:tt)* })*) => {
        $(
            #[doc = concat!("The pool for ", $bounds, ".")]
            pub const $row: Row = Row { name: $name, bounds: $bounds, $($fields)* };
        )*

        /// All pools, in the order of the manual.
        pub const TABLE: &[&Row] = &[$(&$row),*];
    };
}

rows! {
    CONNECTIONS {
        name: "connections",
        bounds: "connections",
        unit: Unit::Count,
        per: "IP address or IPv6 /64 network, except loopback",
        size: None,
        options: &["connections_max", "connections_per_address_max"],
        then: "GOAWAY `ENHANCE_YOUR_CALM` or HTTP 503, with an error message",
    }
    PEER_CONNECTIONS {
        name: "peer_connections",
        bounds: "additional connections, reserved for peers that authenticate with TLS within 5 s",
        unit: Unit::Count,
        per: "IP address, except loopback",
        size: size(64, 32),
        options: &[],
        then: "as above",
    }
    REJECTED_CONNECTIONS {
        name: "rejected_connections",
        bounds: "connections that are being sent their rejection",
        unit: Unit::Count,
        per: "IP address, except loopback",
        size: size(64, 32),
        options: &[],
        then: "the connection is closed without a message",
    }
    PASSWORD_CHECKS {
        name: "password_checks",
        bounds: "distinct passwords that are being verified or hashed",
        unit: Unit::Count,
        per: "IP address, or account for a new password",
        size: size(4, 3),
        options: &[],
        then: "waits",
    }
    PENDING_PASSWORDS {
        name: "pending_passwords",
        bounds: "those passwords, together with the ones that wait",
        unit: Unit::Count,
        per: "IP address, or account for a new password",
        size: size(1_024, 256),
        options: &[],
        then: "UNAVAILABLE `Server Is Too Busy`",
    }
    TOKEN_CHECKS {
        name: "token_checks",
        bounds: "tokens that are being verified",
        unit: Unit::Count,
        per: "IP address",
        size: size(1, 1),
        options: &[],
        then: "waits",
    }
    PENDING_TOKENS {
        name: "pending_tokens",
        bounds: "those tokens, together with the ones that wait",
        unit: Unit::Count,
        per: "IP address",
        size: size(8_192, 2_048),
        options: &[],
        then: "UNAVAILABLE `Server Is Too Busy`",
    }
    LDAP_CONNECTIONS {
        name: "ldap_connections",
        bounds: "connections to the LDAP directory for logins",
        unit: Unit::Count,
        per: "IP address",
        size: size(16, 4),
        options: &[],
        then: "waits for 3 s; then UNAVAILABLE `Server Is Too Busy`",
    }
    PENDING_LDAP_LOGINS {
        name: "pending_ldap_logins",
        bounds: "LDAP logins that are being checked or wait",
        unit: Unit::Count,
        per: "IP address",
        size: size(1_024, 256),
        options: &[],
        then: "UNAVAILABLE `Server Is Too Busy`",
    }
    SESSION_STARTS {
        name: "session_starts",
        bounds: "console sessions that were written to the log in the last hour",
        unit: Unit::Count,
        per: "account",
        size: size(Size::UNLIMITED, 1_000),
        options: &[],
        then: "the session is valid on this node only, for an hour. The sign-in of an external identity fails",
    }
    INCOMING_MESSAGES {
        name: "incoming_messages",
        bounds: "memory for messages above 64 KiB that are being received or decoded",
        unit: Unit::Bytes,
        per: "account",
        size: None,
        options: &["memory_bytes", "account_memory_bytes"],
        then: "UNAVAILABLE `Server Is Too Busy`",
    }
    DECODED_MESSAGES {
        name: "decoded_messages",
        bounds: "memory for shorter messages that take more than 64 KiB once they are decoded",
        unit: Unit::Bytes,
        per: "account, or IP address until its credentials are verified",
        size: None,
        options: &["memory_bytes", "account_memory_bytes"],
        then: "UNAVAILABLE `Server Is Too Busy`",
    }
    APPENDS {
        name: "appends",
        bounds: "memory for appends until they are committed, with 64 bytes for each unit of their cost",
        unit: Unit::Bytes,
        per: "account",
        size: None,
        options: &["append_bytes_max", "account_memory_bytes"],
        then: "waits for the write timeout; then UNAVAILABLE `Server Is Too Busy`",
    }
    SMALL_APPENDS {
        name: "small_appends",
        bounds: "of that memory, the first 64 KiB of each append",
        unit: Unit::Bytes,
        per: "account",
        size: None,
        options: &["account_memory_bytes"],
        then: "waits for it or for the overdraft",
    }
    LARGE_APPENDS {
        name: "large_appends",
        bounds: "of that memory, the rest of each append",
        unit: Unit::Bytes,
        per: "account",
        size: None,
        options: &["account_memory_bytes"],
        then: "waits for it or for the overdraft",
    }
    APPEND_OVERDRAFTS {
        name: "append_overdrafts",
        bounds: "overdrafts: calls whose appends may exceed the two limits above",
        unit: Unit::Count,
        per: "account",
        size: size(Size::UNLIMITED, 1),
        options: &[],
        then: "waits for the write timeout; then UNAVAILABLE `Server Is Too Busy`",
    }
    SCHEMA_VALIDATIONS {
        name: "schema_validations",
        bounds: "concurrent validations of appends against schemas, except small ones",
        unit: Unit::Count,
        per: "account",
        size: size(8, 4),
        options: &[],
        then: "waits for the write timeout; then UNAVAILABLE `Server Is Too Busy`",
    }
    TIMER_FIRINGS {
        name: "timer_firings",
        bounds: "timers that the leader is firing",
        unit: Unit::Count,
        per: "account that has set them",
        size: size(512, 256),
        options: &[],
        then: "its other timers wait, and those of other accounts pass them",
    }
    SUBSCRIPTIONS {
        name: "subscriptions",
        bounds: "subscriptions and consumers",
        unit: Unit::Count,
        per: "caller, except loopback",
        size: None,
        options: &["subscriptions_max", "subscriptions_per_caller_max"],
        then: "RESOURCE_EXHAUSTED",
    }
    READS {
        name: "reads",
        bounds: "open reads, subscriptions and consumers (one per MiB, plus `subscriptions_per_caller_max`)",
        unit: Unit::Count,
        per: "account",
        size: None,
        options: &["account_memory_bytes"],
        then: "waits for `request_timeout_ms`; then UNAVAILABLE `Server Is Too Busy`. A consumer gets RESOURCE_EXHAUSTED",
    }
    WAITING_READS {
        name: "waiting_reads",
        bounds: "reads that wait to be opened",
        unit: Unit::Count,
        per: "account",
        size: size(Size::UNLIMITED, 4_096),
        options: &[],
        then: "UNAVAILABLE `Server Is Too Busy`",
    }
    PAGE_READS {
        name: "page_reads",
        bounds: "concurrent page reads from the store, and compilations of filters",
        unit: Unit::Count,
        per: "account",
        size: None,
        options: &["account_memory_bytes"],
        then: "waits",
    }
    GROUP_READS {
        name: "group_reads",
        bounds: "concurrent reads of consumer groups from their sources",
        unit: Unit::Count,
        per: "account that has created the groups, except administrators",
        size: size(Size::UNLIMITED, 2),
        options: &[],
        then: "waits",
    }
    ARCHIVE_READS {
        name: "archive_reads",
        bounds: "memory for reads that wait for evicted events: 2 MiB each, and three times the size of the events",
        unit: Unit::Bytes,
        per: "account; projections, backups and the consumer groups of administrators share one",
        size: size(192 * MIB, 96 * MIB),
        options: &[],
        then: "UNAVAILABLE, with the code ANN-2028",
    }
    PAGES {
        name: "pages",
        bounds: "memory for buffered pages above 64 KiB",
        unit: Unit::Bytes,
        per: "account",
        size: None,
        options: &["memory_bytes", "account_memory_bytes"],
        then: "pages of 64 KiB",
    }
    PAGE_PIECES {
        name: "page_pieces",
        bounds: "memory for pieces of pages above 16 KiB that connections are sending",
        unit: Unit::Bytes,
        per: "account",
        size: None,
        options: &["memory_bytes"],
        then: "pieces of 16 KiB",
    }
    LARGE_EVENTS {
        name: "large_events",
        bounds: "memory for buffered events that are larger than their page",
        unit: Unit::Bytes,
        per: "account",
        size: None,
        options: &["memory_bytes", "account_memory_bytes"],
        then: "the reader waits; readers that stall for 1 s or need more than 10 s for a page lose their buffers",
    }
    RESPONSES {
        name: "responses",
        bounds: "memory for other buffered gRPC responses above 16 KiB",
        unit: Unit::Bytes,
        per: "account",
        size: None,
        options: &["account_memory_bytes"],
        then: "UNAVAILABLE `Server Is Too Busy`",
    }
    STATE_RESPONSES {
        name: "state_responses",
        bounds: "memory for large state responses to official clients",
        unit: Unit::Bytes,
        per: "account",
        size: size(96 * MIB, 64 * MIB),
        options: &[],
        then: "waits until its deadline; then UNAVAILABLE `Server Is Too Busy`",
    }
    SEARCH_STEPS {
        name: "search_steps",
        bounds: "concurrent steps of searches without an index, and of listings of streams",
        unit: Unit::Count,
        per: "account",
        size: size(2, 1),
        options: &[],
        then: "waits",
    }
    SCRAPES {
        name: "scrapes",
        bounds: "concurrent scrapes of the metrics",
        unit: Unit::Count,
        per: "IP address",
        size: size(1, 1),
        options: &[],
        then: "waits",
    }
    BACKUPS {
        name: "backups",
        bounds: "backups",
        unit: Unit::Count,
        per: "account",
        size: size(3, 2),
        options: &[],
        then: "RESOURCE_EXHAUSTED",
    }
    IMPORTS {
        name: "imports",
        bounds: "imports",
        unit: Unit::Count,
        per: "account",
        size: size(3, 2),
        options: &[],
        then: "RESOURCE_EXHAUSTED",
    }
    SCRIPT_CHECKS {
        name: "script_checks",
        bounds: "scripts of projections that are being checked, each in a process of its own",
        unit: Unit::Count,
        per: "account",
        size: size(1, 1),
        options: &[],
        then: "waits",
    }
    SCRIPT_QUERIES {
        name: "script_queries",
        bounds: "queries with a script, each in a process of its own",
        unit: Unit::Count,
        per: "account",
        size: size(4, 2),
        options: &[],
        then: "waits",
    }
    STARTING_SELECTS {
        name: "starting_selects",
        bounds: "selects of states until the end of their first step, each with a thread and a snapshot",
        unit: Unit::Count,
        per: "account",
        size: size(32, 8),
        options: &[],
        then: "waits",
    }
    LONG_SELECTS {
        name: "long_selects",
        bounds: "selects of states that need more than one step, each with a thread and a snapshot",
        unit: Unit::Count,
        per: "account",
        size: size(128, 32),
        options: &[],
        then: "RESOURCE_EXHAUSTED",
    }
    ERASURE_PREVIEWS {
        name: "erasure_previews",
        bounds: "previews of erasures",
        unit: Unit::Count,
        per: "account that is no administrator",
        size: size(8, 2),
        options: &[],
        then: "RESOURCE_EXHAUSTED",
    }
    ERASURE_REPORTS {
        name: "erasure_reports",
        bounds: "reports of erasures that are being built",
        unit: Unit::Count,
        per: "account that is no administrator",
        size: size(16, 2),
        options: &[],
        then: "waits",
    }
    ERASURE_CHANGES {
        name: "erasure_changes",
        bounds: "requests, retries and confirmations of erasures that are being committed",
        unit: Unit::Count,
        per: "account that is no administrator",
        size: size(16, 1),
        options: &[],
        then: "waits",
    }
    HTTP_BODIES {
        name: "http_bodies",
        bounds: "memory for HTTP bodies above 64 KiB that are being received or sent",
        unit: Unit::Bytes,
        per: "account",
        size: size(128 * MIB, 48 * MIB),
        options: &[],
        then: "HTTP 429; an open subscription or export waits",
    }
    HTTP_RESPONSES {
        name: "http_responses",
        bounds: "HTTP responses that are being built, each with a few events of any size",
        unit: Unit::Count,
        per: "account",
        size: size(8, 2),
        options: &[],
        then: "waits",
    }
    HTTP_LARGE_APPENDS {
        name: "http_large_appends",
        bounds: "HTTP appends above 4 MiB that are being passed to the node",
        unit: Unit::Count,
        per: "account",
        size: size(4, 1),
        options: &[],
        then: "waits",
    }
    HTTP_STATEMENTS {
        name: "http_statements",
        bounds: "SQL statements of the console",
        unit: Unit::Count,
        per: "account",
        size: size(8, 4),
        options: &[],
        then: "waits for 5 s; then HTTP 429",
    }
    WEBHOOK_CONNECTIONS {
        name: "webhook_connections",
        bounds: "connections to the HTTP port of one connector worker",
        unit: Unit::Count,
        per: "IP address or IPv6 /64 network, except loopback",
        size: size(256, 128),
        options: &[],
        then: "the connection is closed if the share is used up, and waits otherwise",
    }
    SQL_SESSIONS {
        name: "sql_sessions",
        bounds: "sessions of one `annals-sql`, which its `--sessions-max` sets",
        unit: Unit::Count,
        per: "account",
        size: size(32, 16),
        options: &[],
        then: "SQLSTATE 53300",
    }
    SQL_RESERVED_SESSIONS {
        name: "sql_reserved_sessions",
        bounds: "further sessions of one `annals-sql` for administrators",
        unit: Unit::Count,
        per: "account",
        size: size(4, 2),
        options: &[],
        then: "SQLSTATE 53300",
    }
    HTTP_SUBSCRIPTIONS {
        name: "http_subscriptions",
        bounds: "HTTP subscriptions, exports and console pages with live updates",
        unit: Unit::Count,
        per: "account",
        size: size(128, 32),
        options: &[],
        then: "waits for 1 s; then HTTP 429",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_a_row_without_a_size_has_an_option() {
        let names: BTreeSet<&str> = TABLE.iter().map(|row| row.name).collect();
        assert_eq!(names.len(), TABLE.len());
        for row in TABLE {
            assert!(row.size.is_some() || !row.options.is_empty(), "{row:?}");
        }
    }
}
