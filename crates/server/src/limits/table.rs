//! The list of all limits, from which docs/reference/limits.md is generated.
//!
//! Each number is the enforced constant or the option's default, never a copy of it. A test checks
//! that the document is up to date.

use std::fmt::Write as _;
use std::time::Duration;

use annals_core::limits as core;
use annals_quota::Size;
use annals_quota::table::{TABLE, Unit};

use super::pools::size_for;
use crate::config::Config;
use crate::grpc::backup;
use crate::listener::BACKLOG_MAX;

/// One row of the limits reference.
#[derive(Clone, Debug)]
pub struct Limit {
    /// What is limited.
    pub what: &'static str,
    /// Its default value.
    pub value: String,
    /// The option that sets it, if there is one.
    pub option: Option<&'static str>,
    /// The place where it is enforced.
    pub at: &'static str,
    /// What a client observes when it exceeds the limit.
    pub then: &'static str,
}

fn limit(
    what: &'static str,
    value: impl Into<String>,
    option: impl Into<Option<&'static str>>,
    at: &'static str,
    then: &'static str,
) -> Limit {
    Limit {
        what,
        value: value.into(),
        option: option.into(),
        at,
        then,
    }
}

/// Limits that belong together.
#[derive(Clone, Debug)]
pub struct LimitGroup {
    /// The common subject.
    pub title: &'static str,
    /// The limits, in reading order.
    pub limits: Vec<Limit>,
}

/// Returns all limits.
pub fn groups() -> Vec<LimitGroup> {
    let config = Config::default();
    vec![
        LimitGroup {
            title: "Connections",
            limits: connections(&config),
        },
        LimitGroup {
            title: "HTTP/2",
            limits: http2(&config),
        },
        LimitGroup {
            title: "Requests",
            limits: requests(&config),
        },
        LimitGroup {
            title: "Credentials",
            limits: credentials(),
        },
        LimitGroup {
            title: "Identity providers and tokens",
            limits: tokens(),
        },
        LimitGroup {
            title: "Appends",
            limits: appends(&config),
        },
        LimitGroup {
            title: "Reads and subscriptions",
            limits: reads(&config),
        },
        LimitGroup {
            title: "Large events and unread responses",
            limits: unread(&config),
        },
        LimitGroup {
            title: "Consumer groups",
            limits: consumers(),
        },
        LimitGroup {
            title: "Projections (script limits have their own page)",
            limits: projections(&config),
        },
        LimitGroup {
            title: "Columns, indexes and selects",
            limits: selects(),
        },
        LimitGroup {
            title: "Tags, queries and append conditions",
            limits: queries(),
        },
        LimitGroup {
            title: "Backups and imports",
            limits: backups(&config),
        },
        LimitGroup {
            title: "Internal limits",
            limits: inside(&config),
        },
    ]
}

fn connections(config: &Config) -> Vec<Limit> {
    vec![
        limit(
            "connections waiting to be accepted (`net.core.somaxconn` if that is lower)",
            count(u64::from(BACKLOG_MAX)),
            None,
            "the kernel",
            "the client retries after a second",
        ),
        limit(
            "timeout for the first byte, and for the headers of an HTTP/1.1 request",
            milliseconds(config.first_byte_timeout_ms),
            "first_byte_timeout_ms",
            "`server/listener`",
            "the connection is closed",
        ),
        limit(
            "TLS handshake timeout; the first-byte timeout starts after it",
            seconds(crate::tls::accept::HANDSHAKE),
            None,
            "`server/tls/accept`",
            "the connection is closed",
        ),
        limit(
            "keepalive ping interval; ping timeout",
            format!(
                "{}; {}",
                milliseconds(config.keep_alive_interval_ms),
                milliseconds(config.keep_alive_timeout_ms)
            ),
            "keep_alive_interval_ms",
            "`server/listener`; the second is `keep_alive_timeout_ms`",
            "the connection is closed",
        ),
        limit(
            "idle timeout (can take up to twice as long)",
            milliseconds(config.connection_idle_ms),
            "connection_idle_ms",
            "`server/listener`",
            "GOAWAY; clients reconnect automatically",
        ),
    ]
}

fn http2(config: &Config) -> Vec<Limit> {
    use crate::listener::{LOCAL_RESETS_MAX, PENDING_RESETS_MAX};
    vec![
        limit(
            "concurrent requests per connection",
            count(u64::from(config.streams_per_connection_max)),
            "streams_per_connection_max",
            "`server/listener`, SETTINGS",
            "additional requests queue in the client; if it ignores the limit, they are reset",
        ),
        limit(
            "size of a request's headers",
            bytes(u64::from(config.header_list_bytes_max)),
            "header_list_bytes_max",
            "`server/listener`, while they are decoded",
            "HTTP 431",
        ),
        limit(
            "requests reset by the client before they started",
            count(PENDING_RESETS_MAX as u64),
            None,
            "`server/listener`; `server/write_coalescing` reads no more than this many before they \
             start",
            "GOAWAY `ENHANCE_YOUR_CALM`; simultaneous timeouts cannot reach this limit",
        ),
        limit(
            "requests reset by the node because of client errors, over the lifetime of a \
             connection",
            count(LOCAL_RESETS_MAX as u64),
            None,
            "`server/listener`",
            "GOAWAY `ENHANCE_YOUR_CALM`",
        ),
        limit(
            "flow control window per request",
            bytes(u64::from(config.stream_window_bytes)),
            "stream_window_bytes",
            "`server/listener`, flow control",
            "GOAWAY `FLOW_CONTROL_ERROR`",
        ),
        limit(
            "flow control window per connection",
            bytes(u64::from(config.connection_window_bytes)),
            "connection_window_bytes",
            "`server/listener`, flow control",
            "GOAWAY `FLOW_CONTROL_ERROR`",
        ),
    ]
}

fn requests(config: &Config) -> Vec<Limit> {
    vec![
        limit(
            "rate limit: requests per second per caller, including each append of a batch; except \
             loopback",
            count(config.calls_per_second_max),
            "calls_per_second_max",
            "`server/http`, before the request is processed",
            "RESOURCE_EXHAUSTED, or HTTP 429",
        ),
        limit(
            "size of a message to `Streams`, v1 and v2",
            bytes(core::MESSAGE_BYTES_MAX as u64),
            None,
            "`server/inbound_budget`, from its length prefix, before memory is allocated",
            "RESOURCE_EXHAUSTED",
        ),
        limit(
            "size of a message to any other service",
            bytes(crate::grpc::MESSAGE_BYTES_MAX as u64),
            None,
            "`server/grpc`, from its length prefix",
            "OUT_OF_RANGE",
        ),
        limit(
            "request compression",
            "not supported",
            None,
            "`server/grpc`: no decoder is enabled",
            "UNIMPLEMENTED",
        ),
        limit(
            "decoded size of a message",
            bytes(crate::inbound_budget::weight::WEIGHT_MAX as u64),
            None,
            "`server/inbound_budget/weight`, while it is received, before it is decoded",
            "RESOURCE_EXHAUSTED",
        ),
        limit(
            "depth of nested messages",
            "100",
            None,
            "the protobuf decoder",
            "INVALID_ARGUMENT or INTERNAL",
        ),
        limit(
            "request deadline; longer deadlines are reduced to this",
            milliseconds(config.request_timeout_max_ms),
            "request_timeout_max_ms",
            "`server/http`; only until the response starts, so subscriptions stay open",
            "DEADLINE_EXCEEDED",
        ),
        limit(
            "write timeout, after the request is fully received",
            milliseconds(config.write_timeout_ms),
            "write_timeout_ms",
            "`log/deadline`; an earlier client deadline takes precedence",
            "ABORTED `Operation timed out`: the outcome is unknown",
        ),
        limit(
            "time that a write waits for a leader",
            seconds(annals_log::LEADERLESS_MAX),
            None,
            "`raft/node`",
            "UNAVAILABLE `Server Is Not Ready`; ABORTED `Operation timed out` if the write had \
             reached a leader that was then lost",
        ),
        limit(
            "time that a read waits for a leader or a position",
            milliseconds(config.request_timeout_ms),
            "request_timeout_ms",
            "`server/consistency`",
            "UNAVAILABLE or DEADLINE_EXCEEDED",
        ),
    ]
}

fn tokens() -> Vec<Limit> {
    use annals_access::identity::definition::DEFINITION_BYTES_MAX;
    use annals_access::identity::oidc::{
        KEYS_MAX, REFRESH_INTERVAL_MIN, REQUEST_TIMEOUT, RESPONSE_BYTES_MAX, TOKEN_BYTES_MAX,
    };
    use annals_access::providers::PROVIDERS_MAX;
    use annals_access::tokens::FAILED_CPU_PERCENT_MAX;
    vec![
        limit(
            "identity providers; size of the definition of one",
            format!("{PROVIDERS_MAX}; {}", bytes(DEFINITION_BYTES_MAX as u64)),
            None,
            "`access/providers`; `identity/definition`, before it is parsed",
            "INVALID_ARGUMENT",
        ),
        limit(
            "size of a token",
            bytes(TOKEN_BYTES_MAX as u64),
            None,
            "`access/tokens/header`, before it is decoded",
            "UNAUTHENTICATED",
        ),
        limit(
            "processor time for invalid tokens",
            format!("{FAILED_CPU_PERCENT_MAX}% of one processor"),
            None,
            "`access/tokens/throttle`",
            "tokens that are not cached wait",
        ),
        limit(
            "interval between fetches of a provider's keys that unknown key ids cause",
            seconds(REFRESH_INTERVAL_MIN),
            None,
            "`identity/oidc/issuer`",
            "UNAUTHENTICATED",
        ),
        limit(
            "response of an OIDC provider: size; duration; signing keys",
            format!(
                "{}; {}; {KEYS_MAX}",
                bytes(RESPONSE_BYTES_MAX as u64),
                seconds(REQUEST_TIMEOUT)
            ),
            None,
            "`identity/oidc/client`, while it is received",
            "the node keeps its previous keys; without any, UNAVAILABLE",
        ),
    ]
}

fn credentials() -> Vec<Limit> {
    use annals_access::api_key::{DESCRIPTION_BYTES_MAX, KEYS_MAX};
    use annals_access::identity::ldap::{SEARCH_BYTES_MAX, SEARCH_ENTRIES_MAX};
    use annals_access::ldap;
    use annals_access::limits::KEY_LIFETIME_DAYS_MAX;
    use annals_access::limits::{FREE_FAILURES, PASSWORD_BYTES_MAX, PAUSE_MAX};
    use annals_access::users_file::{DECLARED_USERS_MAX, USERS_FILE_BYTES_MAX};
    vec![
        limit(
            "size of the users file",
            format!(
                "{}, {DECLARED_USERS_MAX} users",
                bytes(USERS_FILE_BYTES_MAX as u64)
            ),
            None,
            "`access/users_file`, before the passwords are read",
            "the node does not start, or changes no account until the file is valid",
        ),
        limit(
            "API keys of an account",
            format!(
                "{KEYS_MAX}, each with a description of {} and a lifetime of \
                 {KEY_LIFETIME_DAYS_MAX} days or without an end",
                bytes(DESCRIPTION_BYTES_MAX as u64)
            ),
            None,
            "`access/register`, `access/key_admin`",
            "INVALID_ARGUMENT",
        ),
        limit(
            "size of a password",
            bytes(PASSWORD_BYTES_MAX as u64),
            None,
            "`access/credentials`, before it is hashed",
            "UNAUTHENTICATED",
        ),
        limit(
            "consecutive distinct wrong passwords per account and address; maximum backoff after \
             that",
            format!(
                "{}; {}",
                count(u64::from(FREE_FAILURES)),
                seconds(PAUSE_MAX)
            ),
            None,
            "`access/passwords`, before it is hashed",
            "UNAUTHENTICATED",
        ),
        limit(
            "time for one LDAP login",
            seconds(ldap::TIMEOUT),
            None,
            "`access/ldap`",
            "UNAVAILABLE",
        ),
        limit(
            "size of the result of an LDAP search; its entries",
            format!(
                "{}; {}",
                bytes(SEARCH_BYTES_MAX as u64),
                count(u64::from(SEARCH_ENTRIES_MAX))
            ),
            None,
            "`identity/ldap/connection`, before it is read",
            "UNAVAILABLE",
        ),
        limit(
            "time for which the calls of an LDAP user outlast an outage of the directory",
            seconds(ldap::OUTAGE_MAX),
            None,
            "`access/ldap/recheck`",
            "UNAUTHENTICATED",
        ),
        limit(
            "size of a stream's ACL",
            bytes(annals_core::access::Acl::BYTES_MAX as u64),
            None,
            "`core/access/acl`, when it is read",
            "only administrators can access the stream",
        ),
        limit(
            "permissions by prefix",
            format!(
                "{} rules in {}",
                annals_core::access::policies::RULES_MAX,
                bytes(annals_core::access::policies::DOCUMENT_BYTES_MAX as u64)
            ),
            None,
            "`core/access/policies`, before the document is written",
            "INVALID_ARGUMENT",
        ),
    ]
}

fn appends(config: &Config) -> Vec<Limit> {
    vec![
        limit(
            "size of a stream name (valid UTF-8 without control characters)",
            bytes(core::STREAM_NAME_BYTES_MAX as u64),
            None,
            "`core/stream_name`",
            "INVALID_ARGUMENT",
        ),
        limit(
            "size of the correlation key and of the causation key in the naming conventions",
            bytes(annals_core::system_streams::conventions::KEY_BYTES_MAX as u64),
            None,
            "`system-streams/conventions`",
            "INVALID_ARGUMENT",
        ),
        limit(
            "size of an event in `$conventions`",
            bytes(annals_core::conventions::DOCUMENT_BYTES_MAX as u64),
            None,
            "`core/conventions`",
            "INVALID_ARGUMENT",
        ),
        limit(
            "size of an event type",
            bytes(core::EVENT_TYPE_BYTES_MAX as u64),
            None,
            "`core/event`",
            "INVALID_ARGUMENT",
        ),
        limit(
            "size of an event: data, type and metadata (or properties as JSON, if larger)",
            bytes(core::EVENT_BYTES_MAX as u64),
            None,
            "`server/grpc/streams/convert`; the message size limit is lower",
            "INVALID_ARGUMENT `maximum-append-event-size-exceeded`",
        ),
        limit(
            "total size of the events in an append",
            bytes(config.append_bytes_max),
            "append_bytes_max",
            "`server/grpc/streams/append`, event by event",
            "INVALID_ARGUMENT `maximum-append-size-exceeded`",
        ),
        limit(
            "events per append",
            count(core::APPEND_EVENTS_MAX as u64),
            None,
            "`server/grpc/streams/append`, event by event",
            "INVALID_ARGUMENT",
        ),
        limit(
            "cost of an append, an import batch or a step of a projection: 4 for an event, 4 for a \
             tag, 8 for each distinct type and correlation id, 16 for each distinct stream, and 8 \
             each time an inline projection folds an event. Any 1,500 events are within it",
            count(core::APPEND_COST_MAX as u64),
            None,
            "`server/grpc/streams/append`, event by event; `log/admission/cost`",
            "INVALID_ARGUMENT; a projection takes a shorter step",
        ),
        limit(
            "streams that an append writes or checks",
            count(core::APPEND_STREAMS_MAX as u64),
            None,
            "`server/grpc/streams_v2`",
            "INVALID_ARGUMENT",
        ),
        limit(
            "incomplete appends per batch call; in-flight appends per batch call",
            format!(
                "{}; {}",
                count(crate::grpc::streams::GATHERING_MAX as u64),
                count(crate::grpc::streams::IN_FLIGHT_MAX as u64)
            ),
            None,
            "`server/grpc/streams/batch_append`",
            "a `Server Is Too Busy` entry; the server stops reading from the call",
        ),
        limit(
            "latency of appends under sustained overload",
            milliseconds(config.append_latency_target_ms),
            "append_latency_target_ms",
            "`server/overload`, before the request is decoded",
            "UNAVAILABLE `Server Is Too Busy` within 2 s, guaranteed not applied; the server \
             stops reading from a batch call",
        ),
        limit(
            "appends in flight that never count as overload: their number, or their size with \
             1 KiB of overhead for each",
            format!(
                "{}; {}",
                count(crate::overload::BACKLOG_APPENDS_MIN),
                bytes(crate::overload::BACKLOG_COST_MIN)
            ),
            None,
            "`server/overload`",
            "`append_latency_target_ms` applies",
        ),
        limit(
            "memory for appends waiting to be proposed, with 256 bytes of overhead for each",
            bytes(config.append_queue_bytes),
            "append_queue_bytes",
            "`raft/request/proposer`, before it is queued",
            "waits for the write timeout; then UNAVAILABLE `Server Is Too Busy`, guaranteed not \
             applied",
        ),
        limit(
            "appends waiting to enter that queue",
            count(annals_raft::APPENDS_WAITING_MAX as u64),
            None,
            "`raft/request/proposer`",
            "UNAVAILABLE `Server Is Too Busy` immediately, guaranteed not applied",
        ),
        limit(
            "free disk space below which appends are rejected",
            bytes(config.disk_reserve_bytes),
            "disk_reserve_bytes",
            "`raft/request/proposer`",
            "RESOURCE_EXHAUSTED",
        ),
    ]
}

fn reads(config: &Config) -> Vec<Limit> {
    use crate::grpc::streams::scan::{columns, request};
    use crate::grpc::streams::{ANSWER_BYTES_MAX, answers, page_budget::PageBudget, subscribe};
    vec![
        limit(
            "page of a counted read: bytes, events",
            format!(
                "{}, {}",
                bytes(answers::BYTES_MAX as u64),
                count(answers::EVENTS_MAX as u64)
            ),
            None,
            "`server/grpc/streams/answers`; one page is prefetched",
            "–",
        ),
        limit(
            "names in the lists of a scan; their size",
            format!(
                "{}; {}",
                count(request::NAMES_MAX as u64),
                bytes(request::NAME_BYTES_MAX as u64)
            ),
            None,
            "`server/grpc/streams/scan/request`",
            "INVALID_ARGUMENT",
        ),
        limit(
            "tags of a scan",
            count(annals_core::query::TAGS_MAX as u64),
            None,
            "`server/grpc/streams/scan/request`",
            "INVALID_ARGUMENT",
        ),
        limit(
            "page of a scan, unless it has only one row",
            bytes(columns::PAGE_BYTES_MAX as u64),
            None,
            "`server/grpc/streams/scan/columns`; one page is prefetched",
            "–",
        ),
        limit(
            "page size of a subscription: initial, maximum",
            format!(
                "{}, {}",
                bytes(PageBudget::LEAST as u64),
                bytes(subscribe::PAGE_BYTES_MAX as u64)
            ),
            None,
            "`server/grpc/streams/subscribe`; slow readers get smaller pages",
            "–",
        ),
        limit(
            "time for which the buffers of a stalled reader are kept",
            milliseconds(config.stall_timeout_ms),
            "stall_timeout_ms",
            "`server/grpc/streams/slow_readers`",
            "the buffers are released, and the events are read again when the reader resumes",
        ),
        limit(
            "time for a client to receive the end of a call during shutdown",
            seconds(crate::run::FINAL_RESPONSE_TIMEOUT),
            None,
            "`server/run`, within `shutdown_timeout_ms`",
            "the call is reset",
        ),
        limit(
            "size of one response message",
            bytes(ANSWER_BYTES_MAX as u64),
            None,
            "`server/grpc/streams/frames`",
            "OUT_OF_RANGE",
        ),
        limit(
            "size of a filter's regular expression; compiled size",
            format!(
                "{}; {}",
                bytes(core::FILTER_REGEX_BYTES_MAX as u64),
                bytes(core::FILTER_COMPILED_BYTES_MAX as u64)
            ),
            None,
            "`core/filter`, before and while it is compiled",
            "INVALID_ARGUMENT",
        ),
        limit(
            "matching steps per name, for an expression with look-around",
            count(core::FILTER_STEPS_MAX as u64),
            None,
            "`core/filter`; all other expressions take linear time",
            "INVALID_ARGUMENT",
        ),
        limit(
            "prefixes in a filter; their size",
            format!(
                "{}; {}",
                count(core::FILTER_PREFIXES_MAX as u64),
                bytes(core::FILTER_PREFIX_BYTES_MAX as u64)
            ),
            None,
            "`core/filter`",
            "INVALID_ARGUMENT",
        ),
    ]
}

fn unread(config: &Config) -> Vec<Limit> {
    use crate::http::held_responses::STALLS_PER_FRAME;
    let slowest = config.stall_timeout_ms * u64::from(STALLS_PER_FRAME);
    vec![
        limit(
            "time to send a message of more than 64 KiB",
            milliseconds(config.request_timeout_max_ms),
            "request_timeout_max_ms",
            "`server/inbound_budget`",
            "DEADLINE_EXCEEDED",
        ),
        limit(
            "stall timeout of an HTTP response, a batch call or a large gRPC response; total time \
             to read it",
            format!(
                "{}; {}",
                milliseconds(config.stall_timeout_ms),
                milliseconds(slowest)
            ),
            "stall_timeout_ms",
            "`server/http/held_responses`; 1 s once the credentials have expired or were revoked",
            "ABORTED, or the HTTP response is truncated",
        ),
    ]
}

fn consumers() -> Vec<Limit> {
    vec![limit(
        "events buffered by a group or a consumer",
        "set in the group's settings",
        None,
        "`core/group/settings`, when it is defined",
        "INTERNAL `persistent-subscription-failed`",
    )]
}

fn projections(config: &Config) -> Vec<Limit> {
    use annals_projections::{limits, query};

    use crate::grpc::projections::awaited;
    use annals_core::projection::{FAILED_PARTITIONS_MAX, PROJECTIONS_MAX, inline};
    use annals_core::share::Kind;
    let exhausted = "RESOURCE_EXHAUSTED";
    let invalid = "INVALID_ARGUMENT";
    let fails = "the event fails";
    let volume =
        |volume: limits::Volume| format!("{}, with {}", count(volume.events), bytes(volume.bytes));
    let share = |what, kind: Kind, at| {
        let limits = kind.limits();
        let account = count(limits.account as u64);
        let all_accounts = count(limits.all_accounts as u64);
        let value = format!("{account}, and {all_accounts} of all such accounts together");
        limit(what, value, None, at, exhausted)
    };
    vec![
        limit(
            "consumer groups",
            count(Kind::Group.limits().cluster as u64),
            None,
            "the leader",
            "INTERNAL",
        ),
        share(
            "consumer groups of an account that is no administrator",
            Kind::Group,
            "the leader",
        ),
        limit(
            "events that all groups of such an account have loaded",
            bytes(annals_groups::ACCOUNT_BYTES_MAX as u64),
            None,
            "`groups/buffers`",
            "its groups stop reading ahead of their consumers",
        ),
        limit(
            "erasures of such an account whose jobs have not finished",
            count(annals_erasure::UNFINISHED_MAX as u64),
            None,
            "`erasure/shares`",
            exhausted,
        ),
        share("projections of such an account", Kind::Projection, "apply"),
        share(
            "inline projections of such an account",
            Kind::InlineProjection,
            "apply",
        ),
        limit(
            "projections",
            count(PROJECTIONS_MAX as u64),
            None,
            "apply",
            exhausted,
        ),
        limit(
            "running inline projections",
            count(inline::PROJECTIONS_MAX as u64),
            None,
            "the request, and apply",
            exhausted,
        ),
        limit(
            "size of a script",
            bytes(limits::SCRIPT_BYTES_MAX as u64),
            None,
            "the request",
            invalid,
        ),
        limit(
            "streams, categories, event types and options that a script names, in total",
            bytes(limits::SOURCE_BYTES_MAX as u64),
            None,
            "the request",
            invalid,
        ),
        limit(
            "failed partitions of a projection",
            count(FAILED_PARTITIONS_MAX as u64),
            None,
            "the runner",
            "the projection is faulted",
        ),
        limit(
            "length of a chain of events caused by projections",
            count(limits::CHAIN_MAX as u64),
            None,
            "the runner",
            fails,
        ),
        limit(
            "events that a projection emits for one appended event, in reaction to events of projections",
            volume(limits::INDIRECT_MAX),
            None,
            "the runner",
            fails,
        ),
        limit(
            "events that a projection writes for one appended event, in a loop",
            volume(limits::LOOP_MAX),
            None,
            "the runner",
            fails,
        ),
        limit(
            "events that a projection writes in loops that fan out, without catching up",
            volume(limits::WIDE_LOOPS_MAX),
            None,
            "the runner",
            fails,
        ),
        limit(
            "projections that a request waits for",
            count(awaited::NAMES_MAX as u64),
            None,
            "the request",
            invalid,
        ),
        limit(
            "size of a state response for official clients",
            bytes(crate::grpc::projections::values::RESPONSE_BYTES_MAX as u64),
            None,
            "while it is encoded",
            exhausted,
        ),
        limit(
            "engine processes on a node",
            count(limits::PROCESSES_MAX as u64),
            None,
            "`projections/engines`",
            "projections share them",
        ),
        limit(
            "memory of one engine process",
            bytes(limits::PROCESS_BYTES_MAX),
            None,
            "every 100 ms",
            "the process is replaced; the event fails on the third attempt",
        ),
        limit(
            "memory of all engine processes",
            bytes(config.projections_memory_bytes),
            "projections_memory_bytes",
            "every 100 ms",
            "as above, for the largest process",
        ),
        limit(
            "duration of a query",
            seconds(query::TIME_MAX),
            None,
            "between batches",
            exhausted,
        ),
        limit(
            "total size of a query's states",
            bytes(query::STATES_BYTES_MAX as u64),
            None,
            "after each batch",
            exhausted,
        ),
        limit(
            "additional events that a group buffers while its consumers lack permission to read \
             some of them",
            format!(
                "{}, with {}",
                count(annals_core::group::WITHHELD_MAX as u64),
                bytes(annals_groups::LOADED_BYTES_WITHHOLDING as u64)
            ),
            None,
            "`groups/runner`",
            "the oldest are parked (dead-lettered) if no connected consumer may read them; \
             the group waits one message timeout for an absent consumer that may",
        ),
    ]
}

fn queries() -> Vec<Limit> {
    use annals_core::{query, tag};
    let number = |number: usize| count(number as u64);
    let size = |size: usize| bytes(size as u64);
    let invalid = |what, value: String| limit(what, value, None, "the request", "INVALID_ARGUMENT");
    vec![
        invalid("tags of an event", number(tag::PER_EVENT_MAX)),
        invalid("length of a tag", size(tag::BYTES_MAX)),
        invalid("items of a query", number(query::ITEMS_MAX)),
        invalid("types of an item", number(query::TYPES_MAX)),
        invalid("tags of an item", number(query::TAGS_MAX)),
        invalid("all types and tags of a query", size(query::BYTES_MAX)),
        limit(
            "index lookups for the condition of an append",
            number(core::CONDITION_LOOKUPS_MAX),
            None,
            "`log/admission/conditions`",
            "INVALID_ARGUMENT; read the query first, and pass its position as `after`",
        ),
    ]
}

fn selects() -> Vec<Limit> {
    use annals_core::projection::{schema, select};
    let number = |number: usize| count(number as u64);
    let size = |size: usize| bytes(size as u64);
    let invalid = |what, value: String| limit(what, value, None, "the request", "INVALID_ARGUMENT");
    let exhausted = |what, value: String, at| limit(what, value, None, at, "RESOURCE_EXHAUSTED");
    vec![
        invalid("columns of a projection", number(schema::COLUMNS_MAX)),
        invalid("indexes of a projection", number(schema::INDEXES_MAX)),
        invalid("columns in an index", number(schema::INDEX_COLUMNS_MAX)),
        invalid(
            "size of the columns and indexes as JSON",
            size(schema::SCHEMA_BYTES_MAX),
        ),
        invalid("conditions of a select", number(select::CONDITIONS_MAX)),
        invalid(
            "values in the conditions of a select",
            format!(
                "{}, with {}",
                number(select::VALUES_MAX),
                size(select::VALUES_BYTES_MAX)
            ),
        ),
        invalid(
            "columns in the order of a select",
            number(select::ORDER_COLUMNS_MAX),
        ),
        limit(
            "limit of a select whose order no index has",
            count(select::SORTED_ROWS_MAX),
            None,
            "the request",
            "FAILED_PRECONDITION",
        ),
        exhausted(
            "size of the values by which a state is sorted in memory",
            size(select::SORT_KEY_BYTES_MAX),
            "while it is sorted",
        ),
        exhausted(
            "size of a row",
            size(schema::ROW_BYTES_MAX),
            "while it is read",
        ),
        exhausted(
            "duration of a select",
            seconds(crate::grpc::projections::select::TIME_MAX),
            "a timer",
        ),
    ]
}

/// Formats a limit for which 0 means none.
fn optional_bytes(limit: u64) -> String {
    if limit == 0 {
        "none".to_owned()
    } else {
        bytes(limit)
    }
}

fn backups(config: &Config) -> Vec<Limit> {
    vec![
        limit(
            "bytes per second sent to a node that is catching up",
            optional_bytes(config.catch_up_bytes_per_second),
            "catch_up_bytes_per_second",
            "`raft/state/snapshot`",
            "waits",
        ),
        limit(
            "bytes per second sent to one backup",
            optional_bytes(config.backup_bytes_per_second),
            "backup_bytes_per_second",
            "`server/grpc/backup/records`",
            "waits",
        ),
        limit(
            "size of an import message",
            bytes(backup::MESSAGE_BYTES_MAX as u64),
            None,
            "tonic, before it is received",
            "OUT_OF_RANGE",
        ),
        limit(
            "events per import batch",
            count(annals_core::import::EVENTS_MAX as u64),
            None,
            "`server/grpc/backup/import`",
            "INVALID_ARGUMENT",
        ),
    ]
}

fn inside(config: &Config) -> Vec<Limit> {
    vec![
        limit(
            "size of a message between nodes",
            bytes(annals_raft::MESSAGE_BYTES_MAX as u64),
            None,
            "`raft/network/peer`, `raft/network/service`; one log entry plus headroom",
            "the call is dropped",
        ),
        limit(
            "concurrent appends forwarded by one peer",
            count(annals_raft::FORWARDED_MAX as u64),
            None,
            "`raft/network/service`",
            "the node stops reading from the peer",
        ),
        limit(
            "log lines of one kind per second, at `info` and above",
            count(config.log_lines_per_second_max),
            "log_lines_per_second_max",
            "`program/logging`",
            "excess lines are suppressed, and their number is logged",
        ),
    ]
}

/// Returns the contents of docs/reference/limits.md.
pub fn markdown() -> String {
    let mut out = INTRODUCTION.to_owned();
    write_pools(&mut out);
    for group in groups() {
        let _ = write!(
            out,
            "\n## {}\n\n| limit | default | option | enforced in | when exceeded \
             |\n|---|---|---|---|---|\n",
            group.title
        );
        for Limit {
            what,
            value,
            option,
            at,
            then,
        } in group.limits
        {
            let option = option.map_or_else(|| "–".to_owned(), |option| format!("`{option}`"));
            let _ = writeln!(out, "| {what} | {value} | {option} | {at} | {then} |");
        }
    }
    out.push_str(REASONS);
    out
}

/// Writes the section with the rows of [`TABLE`].
fn write_pools(out: &mut String) {
    let config = Config::default();
    out.push_str(POOLS);
    for row in TABLE {
        let size = size_for(row, &config);
        let amount = |amount: usize| match row.unit {
            _ if amount == Size::UNLIMITED => "–".to_owned(),
            Unit::Bytes => bytes(amount as u64),
            Unit::Count => count(amount as u64),
        };
        let options = if row.options.is_empty() {
            "–".to_owned()
        } else {
            format!("`{}`", row.options.join("`, `"))
        };
        let _ = writeln!(
            out,
            "| `{}` | {} | {} | {} per {} | {options} | {} |",
            row.name,
            row.bounds,
            amount(size.node),
            amount(size.share),
            row.per,
            row.then
        );
    }
}

const POOLS: &str = "
## Quotas

What a request holds comes from a pool, which has a limit for the node and a share for each account or
address. A single request that needs more than a share gets the whole share. Anonymous callers count as
one account. Without authentication, the shares of memory do not apply. The metrics `annals_quota_*`
report each pool under its name.

| pool | what it limits | node | share | options | when exhausted |
|---|---|---|---|---|---|
";

const INTRODUCTION: &str = "\
# Limits

This page lists the size limits, rate limits, quotas and timeouts that bound what a client,
a connection or a request can make a node do. Each limit is enforced before the memory that
it bounds is allocated. The page is generated by the program
(`annals reference limits > docs/reference/limits.md`), and a test fails if it is out of date.

A *caller* is an IP address and, for authenticated requests, also a user at any address.
The rate limit applies to both. Subscriptions count towards the user if there is one.
Loopback addresses are exempt from per-caller limits, because a local proxy represents many
clients and a local process could do more harm in other ways. Node-wide limits and
per-account quotas apply to loopback too.
";

const REASONS: &str = "
## Rationale

- **Large size limits.** KurrentDB clients rely on messages of 16 MiB, events of nearly that
  size, and appends of 64 MiB and 100,000 events. Event metadata has no separate limit but
  counts towards the size of the event.
- **256 requests per connection** is more than KurrentDB allows (100), and more than the
  subscriptions that one caller may open. A node that relays consumers to the leader opens
  one connection per hundred consumers.
- **Appends wait before they are rejected.** When 64 MiB are queued, up to 4,096 more appends
  wait for at most the write timeout. This backpressure absorbs bursts and a slow disk.
  Only under sustained overload does `append_latency_target_ms` reject appends earlier.
  The rejection is `UNAVAILABLE` rather than `RESOURCE_EXHAUSTED`, because that is what
  KurrentDB returns when it is too busy. The application must retry the append.
- **No compression.** This rules out decompression bombs.
- **Known gaps.** A client can fill its connection window (8 MiB) with data for requests
  that the node is not reading, and there is no limit across connections. Lower
  `connection_window_bytes` if many untrusted clients connect. Peers count as connections,
  so a client that occupies all of `connections_max` can prevent peers from reconnecting.
  Do not expose the network that clients and peers share to untrusted hosts.
";

fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

fn bytes(number: u64) -> String {
    const KIB: u64 = 1024;
    const MIB: u64 = KIB * KIB;
    match number {
        _ if number >= MIB && number.is_multiple_of(MIB) => format!("{} MiB", count(number / MIB)),
        _ if number >= KIB && number.is_multiple_of(KIB) => format!("{} KiB", count(number / KIB)),
        _ => format!("{} bytes", count(number)),
    }
}

fn seconds(time: Duration) -> String {
    milliseconds(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

fn milliseconds(number: u64) -> String {
    match number {
        _ if number >= 60_000 && number.is_multiple_of(60_000) => {
            format!("{} min", number / 60_000)
        }
        _ if number >= 1_000 && number.is_multiple_of(1_000) => format!("{} s", number / 1_000),
        _ => format!("{number} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_reference_is_up_to_date() {
        let document = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/reference/limits.md"
        );
        let document =
            std::fs::read_to_string(document).expect("docs/reference/limits.md is there");
        assert!(
            document == markdown(),
            "stale: annals reference limits > docs/reference/limits.md"
        );
    }

    #[test]
    fn every_option_that_is_named_exists() {
        for limit in groups().into_iter().flat_map(|group| group.limits) {
            if let Some(option) = limit.option {
                assert!(
                    Config::OPTIONS.iter().any(|known| known.name == option),
                    "{option}"
                );
            }
        }
        for row in TABLE.iter().filter(|row| row.size.is_none()) {
            let exists = |option: &&str| Config::OPTIONS.iter().any(|known| known.name == *option);
            assert!(row.options.iter().all(exists), "{row:?}");
        }
    }

    #[test]
    fn numbers_are_formatted_in_the_largest_exact_unit() {
        assert_eq!(count(1_234_567), "1,234,567");
        assert_eq!(bytes(16 * 1024), "16 KiB");
        assert_eq!(bytes(16_767_216), "16,767,216 bytes");
        assert_eq!(milliseconds(300_000), "5 min");
        assert_eq!(milliseconds(1_500), "1500 ms");
    }
}
