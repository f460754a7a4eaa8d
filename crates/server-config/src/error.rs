//! Configuration errors. Each message names the option or variable and explains how to fix it.

use std::net::SocketAddr;

use annals_proto::ErrorCode;

/// An error in the options of a node.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The node would serve the network without TLS.
    #[error(
        "cannot listen on {listen} without TLS: anyone who can reach this address could read and \
         write all data. Configure a certificate (--tls-cert, --tls-key, --tls-ca; `annals cluster certs` \
         creates test certificates), listen on 127.0.0.1, or set `insecure` (--insecure) if the \
         network is trusted"
    )]
    Insecure {
        /// The address.
        listen: SocketAddr,
    },
    /// The node would talk to other nodes over the network without TLS.
    #[error(
        "cannot form a cluster with {peer} without TLS: traffic between nodes could be read and \
         modified. Configure a certificate on every node (--tls-cert, --tls-key, --tls-ca; `annals \
         cluster certs` creates test certificates), or set `insecure` (--insecure) if the network is \
         trusted"
    )]
    InsecurePeer {
        /// The address of another node.
        peer: String,
    },
    /// Only one of the certificate and its key is set.
    #[error("`tls_cert` and `tls_key` (--tls-cert, --tls-key) must be set together")]
    HalfTls,
    /// There is a CA but no certificate.
    #[error(
        "`tls_ca` is set without `tls_cert`: a node that verifies certificates needs its own \
         (--tls-cert, --tls-key)"
    )]
    OnlyCa,
    /// Only one of the public certificate and its key is set.
    #[error("`tls_public_cert` and `tls_public_key` must be set together")]
    HalfPublicTls,
    /// There is a public certificate but no node certificate.
    #[error(
        "`tls_public_cert` is set without `tls_cert`: it is a second certificate. If the node has \
         only one, set `tls_cert` and `tls_key` (--tls-cert, --tls-key)"
    )]
    OnlyPublicTls,
    /// Without a CA, nodes of a cluster cannot identify each other.
    #[error(
        "`tls_ca` (--tls-ca) is missing: this node is in a cluster with {peer}, and nodes \
         authenticate each other with certificates from a common CA"
    )]
    NoCa {
        /// The address of another node.
        peer: String,
    },
    /// The cluster's name cannot be used in certificates.
    #[error("`cluster_name` is \"{0}\", but must be 1 to 64 letters, digits, `.`, `_` or `-`")]
    ClusterName(String),
    /// There is no address to give to clients.
    #[error(
        "`listen` is {listen}, which is a wildcard address: set `node_address` (--node-address \
         HOST:PORT) to the address at which clients and peers reach this node"
    )]
    NoNodeAddress {
        /// The address.
        listen: SocketAddr,
    },
    /// An address is not `host:port`.
    #[error("`{option}` contains \"{value}\", which is not host:port")]
    Address {
        /// The option.
        option: &'static str,
        /// Its value.
        value: String,
    },
    /// The list of initial members does not include this node.
    #[error(
        "`bootstrap` lists {listed}, but not this node's own address {own}: the list must contain \
         the `node_address` of every initial member and be the same on all of them"
    )]
    NotListed {
        /// This node.
        own: String,
        /// The list.
        listed: String,
    },
    /// Both `bootstrap` and `join` are given.
    #[error(
        "`bootstrap` and `join` are both set: use `bootstrap` to list the initial members of a new \
         cluster, or `join` to discover an existing cluster (or, with `bootstrap_expect`, other \
         empty nodes)"
    )]
    TwoBeginnings,
    /// There are no seeds by which empty nodes could find each other.
    #[error(
        "`bootstrap_expect` is {0}, but `join` is empty: the nodes need seeds to discover each \
         other"
    )]
    NoSeeds(u32),
    /// `announce_ip` cannot be the address of a node.
    #[error("`announce_ip` is {0}, but must be an IP address at which peers can reach this node")]
    AnnounceIp(std::net::IpAddr),
    /// An element of `join` is not a seed.
    #[error("`join` contains \"{0}\", which is not HOST:PORT, dns://NAME:PORT or dns+srv://NAME")]
    Seed(String),
    /// The node's name is not valid.
    #[error(
        "`node_name` is \"{0}\", but must be 1 to 253 letters, digits, `.`, `_` or `-`, and not only digits"
    )]
    NodeName(String),
    /// Only replicas can leave on shutdown.
    #[error(
        "`leave_on_shutdown` requires `replica`: to remove a node that can vote, use `annals \
         cluster remove`"
    )]
    LeavesAsVoter,
    /// The OTLP settings are invalid.
    #[error(transparent)]
    Otlp(#[from] OtlpError),
    /// The schedule of scavenges cannot be parsed.
    #[error(
        "`scavenge_schedule` is `{0}`, but must be like `daily 03:00`, `sunday 03:00` or `every 6h`"
    )]
    ScavengeSchedule(String),
    /// A number is out of range.
    #[error("`{option}` is {value}, {rule}")]
    Number {
        /// The option.
        option: &'static str,
        /// Its value.
        value: u64,
        /// The rule that it breaks.
        rule: &'static str,
    },
}

impl ConfigError {
    /// Returns the code under which this error is explained.
    pub fn code(&self) -> ErrorCode {
        match self {
            ConfigError::Insecure { .. } | ConfigError::InsecurePeer { .. } => {
                ErrorCode::TlsRequired
            }
            ConfigError::HalfTls
            | ConfigError::HalfPublicTls
            | ConfigError::OnlyPublicTls
            | ConfigError::OnlyCa
            | ConfigError::NoCa { .. } => ErrorCode::TlsSetup,
            _ => ErrorCode::InvalidConfiguration,
        }
    }
}

/// Invalid OpenTelemetry settings. The messages omit the values, which may contain credentials.
#[derive(Debug, thiserror::Error)]
pub enum OtlpError {
    /// The endpoint is not a usable URL.
    #[error(
        "`{0}` is not a valid OTLP collector address: use http://HOST:4317, or https:// for TLS, \
         without credentials"
    )]
    Endpoint(String),
    /// The headers are not `key=value`.
    #[error(
        "`{0}` contains an invalid header: use key=value,key=value with percent-encoded values"
    )]
    Headers(String),
    /// A variable is not a number in its range.
    #[error("`{variable}` must be a whole number between 1 and {max}")]
    Number {
        /// The variable.
        variable: &'static str,
        /// Its largest value.
        max: u64,
    },
    /// The certificate cannot be read, or is not PEM.
    #[error("`{variable}` does not name a readable PEM certificate file: {why}")]
    Certificate {
        /// The variable.
        variable: String,
        /// The error.
        why: String,
    },
    /// The exporter does not accept its settings.
    #[error(
        "cannot create the OTLP exporter: check `OTEL_EXPORTER_OTLP_CERTIFICATE` and \
         `OTEL_EXPORTER_OTLP_COMPRESSION`"
    )]
    Exporter,
}
