//! The statistics of a group, as clients get them.

use std::time::Duration;

use annals_groups::{ConsumerInfo, Info, written};
use annals_proto::event_store::client::persistent_subscriptions::SubscriptionInfo;
use annals_proto::event_store::client::persistent_subscriptions::subscription_info::{
    ConnectionInfo, Measurement,
};

/// Converts the state of a group for clients.
pub(super) fn to_proto(info: &Info) -> SubscriptionInfo {
    let definition = &info.definition;
    let name = &definition.name;
    let settings = &definition.settings;
    let place = |at: Option<u64>| at.map(|at| written(name.is_all(), at)).unwrap_or_default();
    let status = match info.halt {
        Some(halt) => halt.as_status(),
        None if info.stuck => "NotReady",
        None if info.live => "Live",
        None => "Behind",
    };
    let mut status = status.to_owned();
    if info.replaying {
        status.push_str(", ReplayingParkedMessages");
    }
    if info.withholds {
        status.push_str(", WaitingForPermission");
    }
    SubscriptionInfo {
        event_source: name.source.clone(),
        group_name: name.group.clone(),
        status,
        connections: info.consumers.iter().map(connection).collect(),
        average_per_second: saturating_i32(info.per_second),
        total_items: saturating_i64(info.delivered),
        count_since_last_measurement: saturating_i64(info.in_last),
        last_checkpointed_event_position: place(info.checkpoint),
        last_known_event_position: place(info.known),
        resolve_link_tos: settings.resolve_links,
        start_from: match (definition.from_end, name.is_all(), definition.after) {
            (true, false, _) => "-1".to_owned(),
            (true, true, _) => "C:-1/P:-1".to_owned(),
            (false, is_all, after) => {
                written(is_all, after.map_or(0, |after| after.saturating_add(1)))
            }
        },
        message_timeout_milliseconds: millis(settings.message_timeout),
        extra_statistics: settings.extra_statistics,
        max_retry_count: saturating_i32(u64::from(settings.max_retries)),
        live_buffer_size: saturating_i32(settings.live_buffer as u64),
        buffer_size: saturating_i32(settings.history_buffer as u64),
        read_batch_size: saturating_i32(settings.read_batch as u64),
        check_point_after_milliseconds: settings.checkpoint_after.map_or(0, millis),
        min_check_point_count: saturating_i32(settings.min_checkpoint),
        max_check_point_count: saturating_i32(settings.max_checkpoint),
        read_buffer_count: saturating_i32(info.waiting as u64),
        // Applications with an outbox check here whether anything is left to deliver.
        live_buffer_count: if info.live {
            saturating_i64(info.waiting as u64)
        } else {
            0
        },
        retry_buffer_count: saturating_i32(info.retried as u64),
        total_in_flight_messages: saturating_i32(info.in_flight as u64),
        outstanding_messages_count: saturating_i32(info.in_flight as u64),
        named_consumer_strategy: settings.strategy.name().to_owned(),
        max_subscriber_count: saturating_i32(settings.max_consumers.unwrap_or(0) as u64),
        parked_message_count: saturating_i64(info.parked),
    }
}

fn connection(consumer: &ConsumerInfo) -> ConnectionInfo {
    let or = |text: &str, other: &str| {
        if text.is_empty() {
            other.to_owned()
        } else {
            text.to_owned()
        }
    };
    ConnectionInfo {
        from: String::new(),
        username: or(&consumer.who.user, "anonymous"),
        average_items_per_second: saturating_i32(consumer.per_second),
        total_items: saturating_i64(consumer.delivered),
        count_since_last_measurement: saturating_i64(consumer.in_last),
        observed_measurements: consumer.measured.iter().map(measurement).collect(),
        available_slots: saturating_i32(consumer.free as u64),
        in_flight_messages: saturating_i32(consumer.in_flight as u64),
        connection_name: or(&consumer.who.connection, "<unknown>"),
    }
}

fn measurement((key, value): &(&'static str, u64)) -> Measurement {
    Measurement {
        key: (*key).to_owned(),
        value: saturating_i64(*value),
    }
}

fn saturating_i32(number: u64) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn saturating_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
