//! The stored form of a group's settings, with the field names that KurrentDB uses.

use std::time::Duration;

use annals_core::group::{RetryDelay, Settings, Strategy};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredSettings {
    resolve_link_tos: bool,
    extra_statistics: bool,
    message_timeout_ms: u64,
    max_retry_count: u32,
    /// Absent if there is none, because KurrentDB has no such field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry_delay: Option<String>,
    checkpoint_after_ms: u64,
    min_checkpoint_count: u64,
    max_checkpoint_count: u64,
    max_subscriber_count: u64,
    live_buffer_size: usize,
    read_batch_size: usize,
    history_buffer_size: usize,
    consumer_strategy: String,
}

pub(crate) fn serialize<S: Serializer>(
    settings: &Settings,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let retry_delay = match settings.retry_delay {
        RetryDelay::NONE => None,
        delay => Some(delay.to_string()),
    };
    StoredSettings {
        resolve_link_tos: settings.resolve_links,
        extra_statistics: settings.extra_statistics,
        message_timeout_ms: millis(settings.message_timeout),
        max_retry_count: settings.max_retries,
        retry_delay,
        checkpoint_after_ms: settings.checkpoint_after.map_or(0, millis),
        min_checkpoint_count: settings.min_checkpoint,
        max_checkpoint_count: settings.max_checkpoint,
        max_subscriber_count: settings.max_consumers.map_or(0, |max| max as u64),
        live_buffer_size: settings.live_buffer,
        read_batch_size: settings.read_batch,
        history_buffer_size: settings.history_buffer,
        consumer_strategy: settings.strategy.name().to_owned(),
    }
    .serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Settings, D::Error> {
    let stored = StoredSettings::deserialize(deserializer)?;
    let strategy = Strategy::from_name(&stored.consumer_strategy).ok_or_else(|| {
        serde::de::Error::custom(format!(
            "{:?} is not a valid consumer strategy",
            stored.consumer_strategy
        ))
    })?;
    let retry_delay = match stored.retry_delay {
        Some(text) => text.parse().map_err(serde::de::Error::custom)?,
        None => RetryDelay::NONE,
    };
    Ok(Settings {
        resolve_links: stored.resolve_link_tos,
        extra_statistics: stored.extra_statistics,
        message_timeout: Duration::from_millis(stored.message_timeout_ms),
        max_retries: stored.max_retry_count,
        retry_delay,
        checkpoint_after: (stored.checkpoint_after_ms > 0)
            .then(|| Duration::from_millis(stored.checkpoint_after_ms)),
        min_checkpoint: stored.min_checkpoint_count,
        max_checkpoint: stored.max_checkpoint_count,
        max_consumers: usize::try_from(stored.max_subscriber_count)
            .ok()
            .filter(|max| *max > 0),
        live_buffer: stored.live_buffer_size,
        read_batch: stored.read_batch_size,
        history_buffer: stored.history_buffer_size,
        strategy,
    })
}
