//! Azure Service Bus, through "Send Message" of its REST API, with a shared access signature.

use std::time::{Duration, SystemTime};

use annals_client::connectors::millis;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Client, RequestBuilder};
use ring::hmac;
use serde_json::{Value, json};

use super::{HttpSecrets, Reply, group_id, with_path};
use crate::definition::ServiceBusSettings;
use crate::fault::Result;
use crate::mapping::{HEADER_NAMES, Outbound};
use crate::window::Blame;

/// The lifetime of a signature. Azure advises to allow for clocks that differ by 15 minutes.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(20 * 60);

/// Everything except the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

pub(super) fn request(
    client: &Client,
    settings: &ServiceBusSettings,
    secrets: &HttpSecrets,
    outbound: &Outbound,
    deduplication_id: &str,
) -> Result<RequestBuilder> {
    let queue = with_path(&secrets.url, settings.queue.split('/'))?;
    let key = secrets
        .policy_key
        .as_deref()
        .expect("it is read for this dialect");
    let expiry = millis(SystemTime::now() + SIGNATURE_LIFETIME) / 1_000;
    let properties = json!({ "MessageId": deduplication_id, "SessionId": group_id(&outbound.key) });

    let mut request = client
        .post(with_path(&queue, ["messages"])?)
        .header(
            "authorization",
            signature(queue.as_str(), &settings.policy, key, expiry),
        )
        .header("BrokerProperties", properties.to_string())
        .body(outbound.body.clone());
    for (name, value) in outbound.headers(HEADER_NAMES) {
        // Any other header becomes a property. Without quotes, its value would be parsed as a number.
        if name == "content-type" {
            request = request.header(name, value);
        } else {
            request = request.header(name, Value::from(value).to_string());
        }
    }
    Ok(request)
}

/// Returns the token for a resource. `expiry` is in seconds since 1970.
fn signature(resource: &str, policy: &str, key: &str, expiry: u64) -> String {
    let encode = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
    let resource = encode(resource);
    // The key looks like Base64, but its text is what signs.
    let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
    let signed = hmac::sign(&key, format!("{resource}\n{expiry}").as_bytes());
    let signed = encode(&STANDARD.encode(signed));
    format!(
        "SharedAccessSignature sr={resource}&sig={signed}&se={expiry}&skn={}",
        encode(policy)
    )
}

/// Returns the cause of a response whose status is not 2xx.
pub(super) fn blame(reply: &Reply) -> Blame {
    match reply.status.as_u16() {
        400 | 413 => Blame::Event,
        // The queue is full, or the message is too large.
        403 => Blame::Unknown,
        _ => Blame::Receiver,
    }
}
