//! The configuration of a node: one flat struct, every option documented once.
//!
//! Options are defined only in the `options!` block below. An option's doc comment is the text that
//! `annals node config` prints. In configuration files, an option has the same name as here. Its
//! environment variable is that name in upper case, prefixed with `ANNALS_`.
//!
//! The binary reads a [`Config`] from its layers (defaults, files, environment, flags) and
//! validates it once. It does not change afterwards.
#![forbid(unsafe_code)]

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use annals_core::group::RetryDelay;
use annals_core::limits;
use annals_proto::KEEP_ALIVE_OPTIONS;
use serde::{Deserialize, Deserializer, Serialize};

pub mod address;
mod as_text;
mod error;
pub mod memory;
pub mod schedule;
pub mod seed;
mod validate;
pub mod version;

pub use annals_projections::{Placement, ProjectionsOnError, SandboxPolicy};

pub use self::error::{ConfigError, OtlpError};

const MIB: u64 = 1024 * 1024;

/// An option as `annals node config` prints it.
#[derive(Clone, Copy, Debug)]
pub struct OptionDoc {
    /// The name in configuration files. The environment variable is `ANNALS_` plus this name in
    /// upper case.
    pub name: &'static str,
    /// The description: unit, default and effect.
    pub doc: &'static str,
}

impl OptionDoc {
    /// Returns true if the reference, completion and `annals node config` do not offer this option.
    pub fn is_hidden(&self) -> bool {
        HIDDEN.contains(&self.name)
    }
}

/// Options that tests need, and that an operator should rarely change.
const HIDDEN: &[&str] = &[
    "bootstrap_wait_heartbeats",
    "header_list_bytes_max",
    "stream_window_bytes",
    "connection_window_bytes",
    "keep_alive_interval_ms",
    "keep_alive_timeout_ms",
    "log_keep_bytes",
    "log_keep_entries",
    "scavenge_bytes_per_second",
];

macro_rules! options {
    ($(
        $(#[doc = $doc:literal])+
        $(#[serde($serde:meta)])*
        $name:ident: $type:ty = $default:expr,
    )+) => {
        /// The configuration of a node. See the module's documentation.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct Config {
            $(
                $(#[doc = $doc])+
                $(#[serde($serde)])*
                pub $name: $type,
            )+
        }

        impl Default for Config {
            fn default() -> Self {
                Config { $($name: $default,)+ }
            }
        }

        impl Config {
            /// Every option in the order in which it is documented.
            pub const OPTIONS: &[OptionDoc] = &[
                $(OptionDoc { name: stringify!($name), doc: concat!($($doc, "\n"),+) },)+
            ];
        }
    };
}

options! {
    /// The address and port on which this node listens for gRPC, HTTP and peer traffic. A
    /// non-loopback address requires TLS (`tls_cert`) or `insecure`.
    listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 2113)),

    /// The advertised `host:port` at which clients and peers reach this node. It appears in gossip
    /// and in not-leader responses, and clients connect to exactly this address. Default: `listen`,
    /// which must then not be a wildcard address. A member keeps the address with which it joined,
    /// and does not start with a different one.
    node_address: Option<String> = None,

    /// The data directory, which holds the node's identity, log and state. Each node needs its own
    /// directory. Never copy a data directory to create another node.
    data: PathBuf = PathBuf::from("/var/lib/annals"),

    /// The `node_address` of every initial member of a new cluster, including this node. Use the
    /// same list on each of them. A node with an empty data directory bootstraps a cluster only
    /// when all listed nodes are reachable and empty. If the list is empty, the node waits to be
    /// added to a cluster. Ignored once the node belongs to a cluster.
    #[serde(deserialize_with = "list")]
    bootstrap: Vec<String> = Vec::new(),

    /// Seed addresses through which a node with an empty data directory discovers its cluster and
    /// requests to join it. Each seed is `HOST:PORT`, `dns://NAME:PORT` (every address of a name)
    /// or `dns+srv://NAME` (every host and port in its SRV records). Names are resolved repeatedly
    /// until the cluster is found. Cannot be combined with `bootstrap`. Ignored once the node
    /// belongs to a cluster.
    #[serde(deserialize_with = "list")]
    join: Vec<String> = Vec::new(),

    /// The number of empty nodes, including this one, that bootstrap a new cluster together. They
    /// discover each other through `join`, and bootstrap when all of them respond and no seed
    /// belongs to a cluster. Use the same value on all of them. With 0, this node never bootstraps
    /// a cluster.
    bootstrap_expect: u32 = 0,

    /// The number of heartbeat intervals (`heartbeat_ms`) that an empty node waits before it
    /// bootstraps a single-node cluster. If an existing cluster contacts it as a member during that
    /// time, the node has lost its disk and does not bootstrap.
    bootstrap_wait_heartbeats: u32 = 4,

    /// A `HOST:PORT` that leads to a random node of this cluster on each connection, such as a
    /// Kubernetes Service of all voters, ready or not. While a member is unreachable, nodes exchange
    /// their IP addresses through it, so that they need not wait for DNS caches to expire. With TLS,
    /// each node's certificate must also be valid for this host.
    announce_to: Option<String> = None,

    /// The IP address that this node announces to its peers, which try it in addition to the
    /// addresses that DNS returns for `node_address`. Default: none, or with `announce_to` the
    /// address of `listen` or the source address of this node's connections.
    announce_ip: Option<IpAddr> = None,

    /// A name for this node, shown in `annals cluster` and other output about the cluster. It takes
    /// effect when the node joins. Default: the host of `node_address`.
    node_name: Option<String> = None,

    /// Join as a read replica, which replicates the log but never votes or becomes the leader.
    /// Takes effect when the node joins.
    replica: bool = false,

    /// Remove this replica from the cluster when it shuts down gracefully. Its data directory
    /// cannot be reused: with `join`, the next start empties it and joins again. Intended for
    /// replicas with ephemeral storage.
    leave_on_shutdown: bool = false,

    /// The number of voters up to which the leader promotes nodes automatically, once they have
    /// joined and caught up. Additional nodes remain non-voting members. Use the same value on all
    /// nodes. With 0, only `annals cluster promote` adds voters.
    voters_max: u32 = 5,

    /// A PEM file with this node's certificate, followed by any intermediate certificates. If set,
    /// the port accepts only TLS. The certificate must be valid for the host of `node_address`.
    /// This file, `tls_key` and `tls_ca` are checked for changes every second and on SIGHUP, so
    /// certificates can be rotated without a restart. New connections use the new contents.
    tls_cert: Option<PathBuf> = None,

    /// A PEM file with the private key for `tls_cert`.
    tls_key: Option<PathBuf> = None,

    /// A PEM file with the cluster's CA certificate, or with several during a CA rotation. Every
    /// node needs a certificate from this CA that is valid for both server and client
    /// authentication (mutual TLS) and has the URI annals://CLUSTER_NAME/node/HOST. User
    /// certificates have the URI annals://CLUSTER_NAME/user/NAME. Required for multi-node clusters
    /// that use TLS. If unset, certificate authentication is disabled.
    tls_ca: Option<PathBuf> = None,

    /// A PEM file with a second certificate for clients, for example from a public CA, followed by
    /// any intermediate certificates. The node presents it to clients that ask for a host name
    /// (SNI) for which only this certificate is valid. All other clients, and all peers, get
    /// `tls_cert`. Its CA is never trusted to authenticate users or nodes. It is reloaded like
    /// `tls_cert`.
    tls_public_cert: Option<PathBuf> = None,

    /// A PEM file with the private key for `tls_public_cert`.
    tls_public_key: Option<PathBuf> = None,

    /// The name of this cluster in certificates, the same on every node: letters, digits, `.`, `_`
    /// and `-`. Nodes reject certificates for another name, even from the same CA. Ignored without
    /// `tls_ca`.
    cluster_name: String = "annals".to_owned(),

    /// Allow clients and peers on other machines to connect without TLS. Unless `authentication` is
    /// set, this also disables authentication: anyone who can reach the port can read and write all
    /// data.
    insecure: bool = false,

    /// Require clients to authenticate. Default: true, unless `insecure` is set. If both are set,
    /// for example behind a proxy that terminates TLS, passwords are sent in clear text between the
    /// proxy and this node.
    authentication: Option<bool> = None,

    /// A file with the initial password of the `admin` account of a new cluster. It is read at
    /// startup, and ignored once that account has been created, or if `users_file` declares it.
    /// Default: the leader generates a random password and writes it to the file `admin-password`
    /// in its data directory.
    admin_password_file: Option<PathBuf> = None,

    /// A TOML file that declares accounts, each in a `[[user]]` table with `login`, `password_file`
    /// and optionally `groups`, `full_name`, `disabled`, `key_files` and `delegates`. A service account
    /// has `service = true` instead of `password_file`. The leader creates these accounts and
    /// keeps them as declared, and other changes to them are rejected. The file and the files that
    /// it names are checked for changes every second. An account that is removed from the file is
    /// kept. Use the same files on all nodes.
    users_file: Option<PathBuf> = None,

    /// The directory of the files that identity providers name: CA certificates, passwords, tokens and
    /// signing keys. A provider can name no other file. Administrators can have any file in it sent
    /// to a server of their choice, so keep nothing else there. Use the same files on all nodes.
    auth_secrets_dir: Option<PathBuf> = None,

    /// A list of additional host names, without ports, by which clients reach a node that does not
    /// use TLS, such as the name of a proxy. To prevent DNS rebinding, the node rejects requests
    /// for unknown names. `*` allows any name.
    #[serde(deserialize_with = "list")]
    allowed_hosts: Vec<String> = Vec::new(),

    /// Serve the web console. It uses the same port and the same permissions as the APIs.
    console_enabled: bool = true,

    /// Disable all actions in the console. The HTTP API still accepts appends, erasures and legal holds.
    console_read_only: bool = false,

    /// A name that every page of the console shows, such as `production`.
    console_name: Option<String> = None,

    /// The background colour of `console_name`: `blue`, `green`, `orange`, `red` or `purple`.
    console_colour: ConsoleColour = ConsoleColour::Blue,

    /// Serve the HTTP API under /api.
    http_api_enabled: bool = true,

    /// The `host:port` of `annals-sql`. The console and `POST /api/sql` send statements there with the
    /// credentials of their caller, and `annals sql` asks the node for this address. Unless it is a
    /// loopback address, `annals-sql` must use TLS if this node uses TLS or authentication. Its
    /// certificate must be valid for this host.
    sql_address: Option<String> = None,

    /// A PEM file with the CA that issued the certificate of `annals-sql`. If unset, the node trusts
    /// `tls_ca`, or without that the CAs of the system.
    sql_ca_file: Option<PathBuf> = None,

    /// Start a connector worker alongside this node as soon as a connector is defined. `annals dev`
    /// enables this. If authentication is enabled, set the node's environment variable ANNALS_URL
    /// to the worker's connection string.
    connector_worker: bool = false,

    /// The address and port on which the connector worker serves metrics and receives webhooks,
    /// without TLS.
    connector_listen: Option<SocketAddr> = None,

    /// The directory from which the connector worker reads file secrets. If unset, definitions
    /// cannot use file secrets. Store nothing else in this directory.
    connector_secrets_dir: Option<PathBuf> = None,

    /// The prefix of the environment variables that connector definitions may use as secrets, such
    /// as `CONNECTOR_`. If unset, definitions cannot use environment variables.
    connector_env_prefix: Option<String> = None,

    /// The directory in which the connector worker may write files. If unset, it cannot write
    /// files.
    connector_files_dir: Option<PathBuf> = None,

    /// A comma-separated list of the S3 buckets to which the connector worker may write, or `*` for
    /// all. If unset, it cannot use any bucket.
    connector_s3_buckets: Option<String> = None,

    /// A comma-separated list of the ARNs of the SQS queues and SNS topics to which the connector worker may
    /// send, or `*` for all. If unset, it cannot use any.
    connector_aws_queues: Option<String> = None,

    /// The log level, or directives such as `info,annals_raft=debug`.
    log: String = "info".to_owned(),

    /// The log format: `text` (human-readable) or `json` (one object per line).
    log_format: LogFormat = LogFormat::Text,

    /// The rate limit for log lines of one kind, per second, at level `info` and above. Excess
    /// lines are suppressed, and their number is logged. 0 disables the limit.
    log_lines_per_second_max: u64 = 100,

    /// Export traces to an OpenTelemetry collector with OTLP over gRPC. The standard environment
    /// variables apply, such as `OTEL_EXPORTER_OTLP_ENDPOINT`, `OTEL_EXPORTER_OTLP_HEADERS`,
    /// `OTEL_SERVICE_NAME` and `OTEL_TRACES_SAMPLER`. A slow or unavailable collector never delays or
    /// fails a request.
    otlp: bool = false,

    /// The URL of the collector: `http://HOST:4317`, or `https://` for TLS. Default:
    /// `OTEL_EXPORTER_OTLP_ENDPOINT`, or else `http://localhost:4317`.
    otlp_endpoint: Option<String> = None,

    /// The maximum number of open connections. Additional connections are rejected with an error
    /// message. Each uses some tens of KiB, plus up to 8 MiB while the client sends.
    connections_max: usize = 2_000,

    /// The maximum number of open connections from one IP address (for IPv6, from one /64 network).
    /// Loopback connections count only towards `connections_max`. Increase it if many clients
    /// connect through one proxy.
    connections_per_address_max: usize = 200,

    /// The idle timeout, in milliseconds. A connection without requests is closed gracefully after
    /// one to two times this period. Clients reconnect automatically.
    connection_idle_ms: u64 = 300_000,

    /// The maximum number of concurrent requests on one HTTP/2 connection. Additional requests
    /// queue in the client. Clients use a single connection, and each open subscription counts as a
    /// request.
    streams_per_connection_max: u32 = 256,

    /// The rate limit for one caller, in requests per second. Each append in a batch counts as a
    /// request. Excess requests are rejected. The limit applies per address, as for connections,
    /// and also per authenticated user. Loopback requests are exempt. Increase it if many clients
    /// connect through one proxy. 0 disables the limit.
    calls_per_second_max: u64 = 20_000,

    /// The maximum size of a request's headers, in bytes. Requests with larger headers are
    /// rejected. The longest token of an identity provider takes 16 KiB when it is sent as a password.
    header_list_bytes_max: u32 = 32 * 1024,

    /// The HTTP/2 flow control window of one request: the number of bytes that a client may send
    /// before the server has processed them. Smaller values reduce the throughput of large appends
    /// on high-latency networks.
    stream_window_bytes: u32 = 4 * 1024 * 1024,

    /// The HTTP/2 flow control window of one connection, in bytes.
    connection_window_bytes: u32 = 8 * 1024 * 1024,

    /// The time, in milliseconds, without traffic on a connection after which the node sends a
    /// keepalive ping.
    keep_alive_interval_ms: u64 = 20_000,

    /// The time, in milliseconds, that a client has to acknowledge a keepalive ping before its
    /// connection is closed.
    keep_alive_timeout_ms: u64 = 10_000,

    /// The time, in milliseconds, that a new connection has to send its first byte.
    first_byte_timeout_ms: u64 = 30_000,

    /// The maximum total size of the events in one append, in bytes; at most 256 MiB. An append is
    /// a single log entry, which every node holds in memory, and which later appends wait for.
    append_bytes_max: u64 = limits::APPEND_BYTES_MAX_DEFAULT as u64,

    /// The timeout, in milliseconds, of a read-only, non-streaming request for which the client
    /// sets no deadline.
    request_timeout_ms: u64 = 10_000,

    /// The timeout, in milliseconds, of a write after it has been received in full, unless the
    /// client sets an earlier deadline. A write that times out may still be committed.
    write_timeout_ms: u64 = 10_000,

    /// The maximum deadline that a client can set, in milliseconds. Longer deadlines are reduced to
    /// this value.
    request_timeout_max_ms: u64 = 60_000,

    /// The maximum number of open subscriptions on this node.
    subscriptions_max: usize = 10_000,

    /// The maximum number of open subscriptions per user, or per address for anonymous requests.
    /// Loopback subscriptions are exempt.
    subscriptions_per_caller_max: usize = 100,

    /// The memory quota of one account on this node, in bytes. The separate quotas for receiving,
    /// appending, reading and responding are derived from it. When an account exceeds a quota, its
    /// requests wait or are rejected. Increase it if one account generates all the load on a large
    /// machine. Ignored if authentication is disabled.
    account_memory_bytes: u64 = 256 * MIB,

    /// The time, in milliseconds, without progress after which the buffers of a slow reader or
    /// subscriber are released. The client stays connected and keeps its position; when it resumes,
    /// the events are read again from there. Any other large response that stalls for this long
    /// ends with an error.
    stall_timeout_ms: u64 = 60_000,

    /// The time limit, in milliseconds, for a graceful shutdown: ending subscriptions, transferring
    /// leadership and finishing running requests. Anything that remains is then aborted.
    shutdown_timeout_ms: u64 = 10_000,

    /// The interval between the leader's heartbeats, in milliseconds.
    heartbeat_ms: u64 = 250,

    /// The minimum election timeout, in milliseconds: the time without a heartbeat after which a
    /// node starts an election. Must be at least four heartbeat intervals. If the leader's process
    /// has exited, failover does not wait for this timeout.
    election_min_ms: u64 = 1_000,

    /// The maximum election timeout, in milliseconds. Each node picks a random timeout between the
    /// minimum and the maximum.
    election_max_ms: u64 = 2_000,

    /// The maximum clock skew, in milliseconds, by which a node may be ahead of the median of the
    /// voters' clocks. Beyond that, it uses the median. A larger forward step of its own clock counts
    /// only once the voters confirm it, or after up to five minutes.
    clock_ahead_max_ms: u64 = 5_000,

    /// The latency, in milliseconds, at which an overloaded node keeps its appends. If appends stay
    /// slower than this for half a second and their queue is not shrinking, the node rejects the
    /// excess as overloaded. Keep it above the latency of a commit, and below the deadlines of
    /// clients. 0 disables the limit, so that appends wait until their deadline.
    append_latency_target_ms: u64 = 250,

    /// The number of bytes of applied Raft log to retain, so that a lagging peer can catch up from
    /// the log.
    log_keep_bytes: u64 = 256 * MIB,

    /// The number of applied Raft log entries to retain. The stricter of this limit and
    /// `log_keep_bytes` applies.
    log_keep_entries: u64 = 100_000,

    /// The leadership priority of this node. A leader transfers leadership to a voter that has a
    /// higher priority and has caught up. Equal priorities cause no transfer.
    node_priority: i32 = 0,

    /// How a node that is not the leader handles a request that requires the leader, as requests
    /// from most official clients do by default. `"redirect"`: return the leader's address, to
    /// which the client then connects. `"serve"`: contact the leader and respond with the same
    /// guarantee, at the cost of one round trip. Use `"serve"` if clients can reach only a proxy or
    /// load balancer and therefore cannot follow a redirect.
    requires_leader: RequiresLeader = RequiresLeader::Redirect,

    /// The retry delay of new consumer groups that official clients create, since they cannot
    /// specify one: a range such as `"1s..1m"` for exponential backoff, a constant such as `"10s"`,
    /// or `"none"` to retry at once, as KurrentDB does. Existing groups keep their delay. Use the
    /// same value on all nodes.
    #[serde(with = "as_text")]
    group_retry_delay: RetryDelay = RetryDelay::NONE,

    /// Where projections run while this node is the leader. `"spread"`: on replicas, or on
    /// followers if there are no replicas, and on the leader only if it is the only node.
    /// `"leader"`: on the leader, which saves two network hops between an append and the updated
    /// state. Use `"leader"` if latency to the other nodes is high.
    projections_placement: Placement = Placement::Spread,

    /// What happens when a projection fails to process an event, unless its script sets the option
    /// `onError`. `"isolate"`: only the event's partition stops, provided that the projection is
    /// partitioned, emits no events and has no shared state. `"stop"`: the whole projection always
    /// stops, as in KurrentDB. Use the same value on all nodes.
    projections_on_error: ProjectionsOnError = ProjectionsOnError::Isolate,

    /// What happens if the seccomp filter for script processes cannot be installed. `"required"`:
    /// this node runs no scripts and reports the reason. `"optional"`: it runs scripts without the
    /// filter, so a script that exploits a bug in the JavaScript engine could act as the node's
    /// operating system user.
    projections_sandbox: SandboxPolicy = SandboxPolicy::Required,

    /// The limit, in bytes, on the total resident memory of all script processes, in addition to
    /// the node's own memory. When it is exceeded, the largest process is killed and its batch is
    /// retried. In a container with less than 4 GiB, the default is a quarter of the container's
    /// limit.
    projections_memory_bytes: u64 = 1_024 * MIB,

    /// The free space, in bytes, on the data disk below which this node rejects appends while it is
    /// the leader. Reads and subscriptions continue. Whatever takes access away or frees space
    /// still works.
    disk_reserve_bytes: u64 = 1024 * MIB,

    /// The percentage by which background work may raise the latency of appends and short reads on
    /// this node. Background work is long reads, subscriptions and consumer groups that catch up,
    /// projection rebuilds, searches, backups, scavenges and the catch-up of other nodes. With a
    /// higher value, it finishes sooner on a busy node. On an idle node it is never limited.
    /// From 1 to 100000.
    background_latency_increase_percent: u64 = 25,

    /// The milliseconds of each second that background work always gets on this node, whatever the
    /// latency. 1000 keeps one thread busy, and more allows several. From 1 to 1000000.
    background_min_ms_per_second: u64 = 5,

    /// An optional rate limit, in bytes per second, for a scavenge (compaction): for scanning the
    /// log and for rewriting files on each node. With 0, only the background budget limits it.
    scavenge_bytes_per_second: u64 = 0,

    /// When the leader starts a scavenge, in UTC: `daily 03:00`, a weekday such as `sunday 03:00`, or an
    /// interval such as `every 6h` (s, m, h or d). Set it on all nodes. Without it, no scavenge starts
    /// automatically. A start that the cluster has missed by more than an hour is skipped.
    scavenge_schedule: Option<String> = None,

    /// Pause all erasures, scavenges, projections, consumer groups and timers of the cluster. Set it on
    /// all nodes if such work keeps crashing them. Then cancel that work with `annals work cancel`, and
    /// remove the option.
    pause_work: bool = false,

    /// Add 16 random bytes to each event that this node accepts. An erased event leaves its checksum
    /// behind, and without a salt that can confirm a guess at short content, such as a date of birth.
    /// Set it on all nodes.
    salt_events: bool = false,

    /// An optional rate limit, in bytes per second, for sending records to a node that is new or too
    /// far behind to catch up from the Raft log. Set it if the network link is shared with other
    /// systems. With 0, only the background budget limits it.
    catch_up_bytes_per_second: u64 = 0,

    /// An optional rate limit, in bytes per second, at which one backup reads records. With 0, only
    /// the background budget limits it.
    backup_bytes_per_second: u64 = 0,

    /// The location to which the leader continuously copies the log: `s3://BUCKET/PREFIX`,
    /// `az://CONTAINER/PREFIX`, `gs://BUCKET/PREFIX`, or a directory that all nodes share. The credentials
    /// of a bucket come from the environment. Use the same location on all nodes. Default: no archive.
    archive: Option<String> = None,

    /// The time between two uploads to the archive, in milliseconds; at most 30,000. A lost cluster loses about this much.
    archive_interval_ms: u64 = 5_000,

    /// The age in days after which this node drops the content of archived events from its disk, and reads it from the
    /// archive on demand. The archive then has the only copy. It needs `archive`. Default: the node keeps everything.
    archive_local_days: Option<u32> = None,

    /// The compression of events on this node's disk: `lz4`, or `zstd`, which makes smaller files and slower reads.
    /// It applies to new files. Nodes may differ, and you can change it at any restart.
    compression: Compression = Compression::Lz4,

    /// The memory, in bytes, for the node's caches and buffers; at least 35 MiB. The node divides it
    /// among them, and logs the result at startup (`memory budgets`). Memory above the default goes to
    /// the read caches. Allow for large appends (`append_bytes_max`) and connections in addition. In a
    /// container with less than 1.5 GiB, the defaults of this option and of `append_bytes_max` are lower.
    memory_bytes: u64 = crate::memory::DEFAULT_BYTES,
}

/// A colour that distinguishes the consoles of different clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum ConsoleColour {
    Blue,
    Green,
    Orange,
    Red,
    Purple,
}

/// How a node that is not the leader handles a request that requires the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RequiresLeader {
    /// Reject the request and return the leader's address.
    Redirect,
    /// Contact the leader and serve the request.
    Serve,
}

/// The compression of events on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// The faster one.
    Lz4,
    /// The one with smaller files.
    Zstd,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Config {
    /// Returns the node's name, or an empty string if it equals the default (the host name).
    pub fn own_name(&self) -> String {
        let address = self.own_address();
        let host = address
            .rsplit_once(':')
            .map_or(address.as_str(), |(host, _)| host);
        match &self.node_name {
            Some(name) if name != host => name.clone(),
            Some(_) | None => String::new(),
        }
    }

    /// Returns true if the port uses TLS.
    pub fn has_tls(&self) -> bool {
        self.tls_cert.is_some()
    }

    /// Returns true if other machines can reach the node without TLS.
    pub fn is_open_to_others(&self) -> bool {
        !self.has_tls() && !self.listen.ip().is_loopback()
    }

    /// Returns true if callers must authenticate.
    pub fn asks_who(&self) -> bool {
        self.authentication.unwrap_or(!self.insecure)
    }

    /// Returns the `host:port` that is given to clients and peers: `node_address`, or else
    /// `listen`.
    pub fn own_address(&self) -> String {
        self.node_address
            .clone()
            .unwrap_or_else(|| self.listen.to_string())
    }

    /// Returns the connection string for clients. Over TLS, they also need the CA, unless their
    /// system trusts it.
    pub fn url(&self) -> String {
        let address = self.own_address();
        let tls = self.has_tls();

        // A client on the same machine cannot outlive that machine, so it needs no keepalive.
        let is_loopback = address
            .parse::<SocketAddr>()
            .is_ok_and(|address| address.ip().is_loopback());
        let keep_alive = if is_loopback {
            String::new()
        } else {
            format!("&{KEEP_ALIVE_OPTIONS}")
        };
        format!("kurrentdb://{address}?tls={tls}{keep_alive}")
    }

    /// Returns [`Config::request_timeout_ms`] as a duration.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.request_timeout_ms)
    }

    /// Returns [`Config::write_timeout_ms`] as a duration.
    pub fn write_timeout(&self) -> Duration {
        Duration::from_millis(self.write_timeout_ms)
    }

    /// Returns [`Config::request_timeout_max_ms`] as a duration.
    pub fn request_timeout_max(&self) -> Duration {
        Duration::from_millis(self.request_timeout_max_ms)
    }

    /// Returns [`Config::shutdown_timeout_ms`] as a duration.
    pub fn shutdown_timeout(&self) -> Duration {
        Duration::from_millis(self.shutdown_timeout_ms)
    }
}

/// Deserializes a list, or a comma-separated string as used in environment variables.
fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Either {
        List(Vec<String>),
        Text(String),
    }
    let texts = match Either::deserialize(deserializer)? {
        Either::List(list) => list,
        Either::Text(text) => text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
            .map(str::to_owned)
            .collect(),
    };
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_may_be_a_comma_separated_string() {
        let config: Config = annals_json::from_str(r#"{"bootstrap":"a:1, b:2"}"#).expect("reads");
        assert_eq!(config.bootstrap, ["a:1", "b:2"]);
    }

    #[test]
    fn the_connection_string_for_another_machine_has_keepalive() {
        let url = |json| annals_json::from_str::<Config>(json).expect("reads").url();
        assert_eq!(
            url(r#"{"listen":"127.0.0.1:2113"}"#),
            "kurrentdb://127.0.0.1:2113?tls=false"
        );
        assert_eq!(
            url(r#"{"node_address":"annals-1:2113"}"#),
            "kurrentdb://annals-1:2113?tls=false&keepAliveInterval=10000&keepAliveTimeout=10000"
        );
    }

    #[test]
    fn an_unknown_option_is_rejected() {
        assert!(annals_json::from_str::<Config>(r#"{"lisen":"127.0.0.1:1"}"#).is_err());
    }

    #[test]
    fn every_hidden_option_exists() {
        let hidden = Config::OPTIONS.iter().filter(|option| option.is_hidden());
        assert_eq!(hidden.count(), HIDDEN.len());
    }

    #[test]
    fn every_option_is_documented() {
        let fields = serde_json::to_value(Config::default()).expect("serialises");
        assert_eq!(
            fields.as_object().expect("an object").len(),
            Config::OPTIONS.len()
        );
        assert!(
            Config::OPTIONS
                .iter()
                .all(|option| option.doc.trim().len() > 20)
        );
    }
}
