//! HTTP: one request for each event, as Standard Webhooks 1.0 has it.
//!
//! Keys go side by side, the events of one key one after the other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use annals_client::connectors::{ConnectorMark, millis};
use async_trait::async_trait;
use futures::future::join_all;
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, Response};
use ring::hmac;

use super::SinkTarget;
use crate::checkpoint::TargetCheckpoint;
use crate::definition::HttpSettings;
use crate::fault::{ConnectorFault, Result, misconfigured, unreachable, with_causes};
use crate::mapping::Outbound;
use crate::progress::ConnectorProgress;
use crate::secret::SecretPlace;
use crate::signature::{SignatureScheme, sign};

const IN_FLIGHT: u8 = 16;
const TIMEOUT_SECONDS: u8 = 15;
/// The most of an answer's body that is read, and the time for it.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
const PRIVATE: &str = "has a private address: write allow_private = true if that is meant";

pub(super) struct HttpTarget<'a> {
    settings: &'a HttpSettings,
    client: Client,
    /// Events that the receiver has taken behind one that failed. They are not sent again.
    taken: Mutex<BTreeSet<ConnectorMark>>,
}

/// The secrets as they are for one batch.
struct HttpSecrets {
    keys: Vec<hmac::Key>,
    authorization: Option<String>,
}

/// Resolves the name for each connection, and refuses private addresses. Otherwise whoever controls the name
/// could reach, say, the credentials that a cloud offers at 169.254.169.254.
struct PublicOnly;

pub(super) async fn connect(settings: &HttpSettings) -> Result<HttpTarget<'_>> {
    HttpSecrets::read(settings)?;
    let timeout = Duration::from_secs(settings.timeout_seconds.map_or(TIMEOUT_SECONDS, Into::into).into());
    let mut client =
        Client::builder().timeout(timeout).redirect(reqwest::redirect::Policy::none()).no_proxy().user_agent("annals");
    if !settings.allow_private {
        // An address in the URL does not come to the resolver.
        public_addresses(settings.url.0.host_str().unwrap_or_default().trim_matches(['[', ']'])).await?;
        client = client.dns_resolver(Arc::new(PublicOnly));
    }
    if settings.url.0.scheme() == "http" {
        // A small container may have no authorities.
        client = client.tls_certs_only([]);
    }
    Ok(HttpTarget { settings, client: client.build().map_err(misconfigured)?, taken: Mutex::default() })
}

#[async_trait]
impl SinkTarget for HttpTarget<'_> {
    async fn write(
        &mut self,
        events: &[Outbound],
        origin: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()> {
        let (secrets, taken) = (HttpSecrets::read(self.settings)?, self.taken.get_mut());
        taken.retain(|mark| *mark >= events[0].mark);
        let (mut keys, before) = (BTreeMap::<&str, Vec<&Outbound>>::new(), taken.len());
        for outbound in events.iter().filter(|outbound| !taken.contains(&outbound.mark)) {
            keys.entry(&outbound.key).or_default().push(outbound);
        }
        let (keys, failure) = (Mutex::new(keys), Mutex::new(None));
        let lane = || async {
            let next = || keys.lock().pop_first();
            while let Some((_, events)) = next() {
                for outbound in events {
                    if failure.lock().is_some() {
                        return;
                    }
                    match self.send(outbound, &secrets, &origin.cluster).await {
                        Ok(()) => _ = self.taken.lock().insert(outbound.mark),
                        Err(fault) => _ = failure.lock().get_or_insert(fault),
                    }
                    progress.touch();
                }
            }
        };
        join_all(std::iter::repeat_with(lane).take(self.settings.in_flight.map_or(IN_FLIGHT, Into::into).into())).await;
        match failure.into_inner() {
            // A receiver that takes most events is not made to wait longer and longer.
            Some(ConnectorFault::Unreachable(why)) if self.taken.get_mut().len() > before => {
                Err(ConnectorFault::Later(why, Duration::ZERO))
            }
            failure => failure.map_or(Ok(()), Err),
        }
    }

    fn holds_checkpoint(&self) -> bool {
        false
    }

    fn outlives_failures(&self) -> bool {
        true
    }
}

impl HttpTarget<'_> {
    async fn send(&self, outbound: &Outbound, secrets: &HttpSecrets, cluster: &str) -> Result<()> {
        let (id, time) = (outbound.delivery_id(), millis(SystemTime::now()) / 1_000);
        let mut request = self.client.post(self.settings.url.0.clone()).body(outbound.body.clone());
        request = outbound.headers(cluster, "ce-").fold(request, |request, (name, value)| request.header(name, value));
        request = request.header("webhook-id", &id).header("idempotency-key", &id).header("webhook-timestamp", time);
        if !secrets.keys.is_empty() {
            request = request.header("webhook-signature", sign(&secrets.keys, &id, time, &outbound.body));
        }
        if let Some(authorization) = &secrets.authorization {
            request = request.header("authorization", authorization);
        }
        let response = request.send().await.map_err(|error| match with_causes(&error) {
            why if error.is_builder() || why.contains(PRIVATE) || why.contains("certificate") => {
                ConnectorFault::Misconfigured(why)
            }
            why => ConnectorFault::Unreachable(why),
        })?;
        let (status, pause) = (response.status(), retry_after(&response));
        let why = format!("{status} {}", beginning(response).await);
        match (status.as_u16(), pause) {
            (200..=299, _) => Ok(()),
            (410, _) => Err(ConnectorFault::Stop(why)),
            (400 | 409 | 413 | 415 | 422, _) => Err(ConnectorFault::Refused(why)),
            (_, Some(pause)) => Err(ConnectorFault::Later(why, pause.min(RETRY_AFTER_MAX))),
            (408 | 425 | 429 | 500.., None) => Err(ConnectorFault::Unreachable(why)),
            (_, None) => Err(ConnectorFault::Misconfigured(why)),
        }
    }
}

impl HttpSecrets {
    fn read(settings: &HttpSettings) -> Result<Self> {
        let authorization = settings.authorization.as_ref().map(SecretPlace::read).transpose()?;
        Ok(HttpSecrets { keys: SignatureScheme::StandardWebhooks.keys(&settings.secrets.0)?, authorization })
    }
}

/// Reads the beginning of a body. A connection is used again only if that is all of it.
async fn beginning(mut response: Response) -> String {
    let (mut body, end) = (Vec::new(), tokio::time::Instant::now() + ANSWER_WITHIN);
    while body.len() < ANSWER_BYTES_MAX
        && let Ok(Ok(Some(chunk))) = tokio::time::timeout_at(end, response.chunk()).await
    {
        body.extend_from_slice(&chunk);
    }
    String::from_utf8_lossy(&body).into_owned()
}

fn retry_after(response: &Response) -> Option<Duration> {
    let text = response.headers().get("retry-after")?.to_str().ok()?;
    let until =
        || SystemTime::from(chrono::DateTime::parse_from_rfc2822(text).ok()?).duration_since(SystemTime::now()).ok();
    text.parse().map(Duration::from_secs).ok().or_else(until)
}

impl Resolve for PublicOnly {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move { Ok(Box::new(public_addresses(name.as_str()).await?.into_iter()) as Addrs) })
    }
}

async fn public_addresses(host: &str) -> Result<Vec<SocketAddr>> {
    let addresses: Vec<_> = tokio::net::lookup_host((host, 0)).await.map_err(unreachable)?.collect();
    let are_public = addresses.iter().all(|address| is_public(address.ip()));
    are_public.then_some(addresses).ok_or_else(|| ConnectorFault::Misconfigured(format!("{host} {PRIVATE}")))
}

/// By the registries of special addresses (RFC 6890).
fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(own) => {
            let is_special =
                matches!(own.octets(), [0 | 224.., ..] | [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..]);
            !(own.is_private() || own.is_loopback() || own.is_link_local() || is_special)
        }
        IpAddr::V6(own) => match own.octets() {
            // NAT64 and 6to4 lead to an IPv4 address.
            [0, 0x64, 0xff, 0x9b, .., a, b, c, d] | [0x20, 0x02, a, b, c, d, ..] => is_public([a, b, c, d].into()),
            [first, ..] => first & 0xe0 == 0x20,
        },
    }
}
