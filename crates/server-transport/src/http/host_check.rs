//! Protection against web pages that make a browser call this node.
//!
//! Every request on the port passes [`HostCheck::check`] before it is routed, whatever its
//! protocol. There are two attacks:
//!
//! - **Cross-origin requests.** A browser names the page's origin in `Origin`. A request from
//!   another origin is rejected, and so is every gRPC call with that header.
//! - **DNS rebinding.** The attacker points a name of their own at the node's address, so that page
//!   and node have the same origin. Only `Host` (`:authority` in HTTP/2) reveals that. With TLS the
//!   browser rejects the certificate. Without TLS, the node accepts only names that no attacker can
//!   register, and those in its configuration.

use std::net::IpAddr;

use annals_server_config::Config;
use annals_server_config::seed::Seed;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, Version, header};

use crate::calls::BETWEEN_NODES;

/// Domains that are reserved for private use, so that no public DNS server answers for them.
const RESERVED_DOMAINS: [&str; 2] = ["localhost", "internal"];

/// Domains that only the local network resolves: those of Kubernetes and of multicast DNS.
const NETWORK_DOMAINS: [&str; 2] = ["svc", "local"];

/// Paths that pages of any origin may read. They show only the version and the role of the node.
const CROSS_ORIGIN_PATHS: [&str; 2] = ["/ping", "/info"];

/// Read-only paths for probes, load balancers and Prometheus, which use names that a node cannot
/// know.
const MONITORING_PATHS: [&str; 7] = [
    "/ping",
    "/info",
    "/gossip",
    "/livez",
    "/readyz",
    "/health/live",
    "/metrics",
];

/// The reason why a request is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ForeignRequest {
    /// The request is addressed to a name that the node does not know as its own.
    #[error(
        "unknown host name: a node without TLS rejects it to prevent DNS rebinding; use the node's \
         address, or add the name to the option `allowed_hosts`"
    )]
    Host,
    /// A browser sent the request for a page that may not make it.
    #[error("cross-origin requests and gRPC calls from browsers are not allowed")]
    Origin,
}

/// The rules for the `Host` and `Origin` of requests to one node.
#[derive(Debug)]
pub(crate) struct HostCheck {
    exposure: Exposure,
    /// The hosts of `allowed_hosts`. `*` stands for any.
    allowed: Vec<String>,
    /// The hosts of `node_address`, `bootstrap` and `join`.
    of_cluster: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exposure {
    Tls,
    /// Clear text, on a loopback address.
    Loopback,
    /// Clear text, reachable from other machines.
    Network,
}

impl HostCheck {
    pub(crate) fn new(config: &Config) -> Self {
        let exposure = if config.has_tls() {
            Exposure::Tls
        } else if config.is_open_to_others() {
            Exposure::Network
        } else {
            Exposure::Loopback
        };
        let addresses = config
            .node_address
            .iter()
            .chain(&config.bootstrap)
            .chain(&config.join);
        let seeds = addresses.filter_map(|address| address.parse::<Seed>().ok());
        let authorities = seeds.filter_map(|seed| seed.host().parse::<Authority>().ok());
        let of_cluster = authorities
            .map(|authority| host_of(&authority).to_owned())
            .collect();
        HostCheck {
            exposure,
            allowed: config.allowed_hosts.clone(),
            of_cluster,
        }
    }

    /// Checks the head of a request. It allocates nothing for a gRPC call over HTTP/2.
    ///
    /// # Errors
    /// [`ForeignRequest`]: the request must not reach a handler.
    pub(crate) fn check(&self, request: &Parts, is_grpc: bool) -> Result<(), ForeignRequest> {
        if self.needs_known_host(request) {
            // A request may name a host twice. One that names none does not come from a browser.
            if request
                .uri
                .authority()
                .is_some_and(|authority| !self.is_known(authority))
            {
                return Err(ForeignRequest::Host);
            }
            for value in request.headers.get_all(header::HOST) {
                if !Authority::try_from(value.as_bytes())
                    .is_ok_and(|authority| self.is_known(&authority))
                {
                    return Err(ForeignRequest::Host);
                }
            }
        }

        let Some(origin) = request.headers.get(header::ORIGIN) else {
            return Ok(());
        };
        let is_public = CROSS_ORIGIN_PATHS.contains(&request.uri.path());
        if is_grpc || !(is_public || self.is_same_origin(request, origin)) {
            return Err(ForeignRequest::Origin);
        }
        Ok(())
    }

    fn needs_known_host(&self, request: &Parts) -> bool {
        // No browser speaks HTTP/2 without TLS.
        let may_be_browser = request.version != Version::HTTP_2;
        let path = request.uri.path();
        match self.exposure {
            Exposure::Tls => false,
            // Peers may know this node by a name from a DNS record.
            Exposure::Loopback => may_be_browser || !path.starts_with(BETWEEN_NODES),
            Exposure::Network => {
                may_be_browser && !MONITORING_PATHS.contains(&path) && !path.starts_with("/readyz/")
            }
        }
    }

    fn is_known(&self, authority: &Authority) -> bool {
        let host = host_of(authority);
        if host.parse::<IpAddr>().is_ok() {
            return true;
        }
        let top_domain = host.rsplit('.').next().unwrap_or(host);
        let is_in = |domains: &[&str]| {
            domains
                .iter()
                .any(|domain| domain.eq_ignore_ascii_case(top_domain))
        };
        // Containers reach each other by names without a dot.
        let is_of_network = !host.contains('.') || is_in(&NETWORK_DOMAINS);
        is_in(&RESERVED_DOMAINS)
            || (self.exposure == Exposure::Network && is_of_network)
            || self
                .of_cluster
                .iter()
                .chain(&self.allowed)
                .any(|known| known == "*" || known.eq_ignore_ascii_case(host))
    }

    fn is_same_origin(&self, request: &Parts, origin: &HeaderValue) -> bool {
        // Scripts cannot set this header, and it stays true behind a proxy that rewrites `Host`.
        if let Some(site) = request.headers.get("sec-fetch-site") {
            return site == "same-origin";
        }
        // Browsers send it only over TLS and to localhost.
        let Some((_scheme, origin)) = origin
            .to_str()
            .ok()
            .and_then(|origin| origin.split_once("://"))
        else {
            return false;
        };
        let Ok(origin) = origin.parse::<Authority>() else {
            return false;
        };
        let is_target = request.uri.authority() == Some(&origin)
            || request
                .headers
                .get(header::HOST)
                .and_then(|host| host.to_str().ok())
                .is_some_and(|host| origin == host);
        is_target
            || self
                .allowed
                .iter()
                .any(|allowed| allowed.eq_ignore_ascii_case(host_of(&origin)))
    }
}

/// Returns the host without its port, the brackets of IPv6, and a final dot.
fn host_of(authority: &Authority) -> &str {
    authority
        .host()
        .trim_matches(['[', ']'])
        .trim_end_matches('.')
}
