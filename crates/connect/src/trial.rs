//! Dry runs of a definition before it is stored. They use the permissions of its author.

use std::time::Duration;

use annals_client::connectors::{ConnectorEntry, ConnectorMark, RedactedEvent};
use annals_client::{Client, Direction, Error, Item, Query, Recorded, when};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt as _};
use jaq_json::Val;

use crate::definition::{
    Beginning, ConnectorDefinition, ConnectorRoute, LogSource, PostgresSettings, TargetSettings,
};
use crate::expression::{JqExpression, JqInput};
use crate::fault::ConnectorFault;
use crate::mapping::{self, EventMapping, Outbound, OutboundKind};
use crate::{kafka, targets};

const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of recent events that are examined.
const SAMPLE_SIZE: usize = 100;

/// The result of a dry run for one event.
pub struct TriedEvent {
    /// The event, as it is in the log.
    pub event: Recorded,
    /// Lines that describe what would be sent; empty if the event is filtered out. The error is the reason why
    /// it would be parked, or why a column of a file would be null.
    pub sent: Result<Vec<String>, String>,
}

/// The latest events that a source selects, or their results.
pub struct EventSample<T> {
    /// Those that the search has found.
    pub events: Vec<T>,
    /// True if the search ran out of time, so that older events may match too.
    pub timed_out: bool,
}

impl Beginning {
    /// Returns the position after which the connector starts.
    ///
    /// # Errors
    /// The cluster cannot be reached, or the start is beyond the end of its log or in the future.
    pub async fn after(self, client: &Client) -> Result<u64, Error> {
        let events = client.linearizable().events();
        match self {
            Beginning::Start => Ok(0),
            Beginning::End => {
                // Any read reports the position that it reflects.
                let last_event = Query {
                    limit: Some(1),
                    direction: Direction::Backwards,
                    ..Query::default()
                };
                Ok(events.read(&last_event).await?.as_of().unwrap_or_default())
            }
            Beginning::At(start) => {
                let located = events.locate_start(when::before(start), None).await?;
                Ok(located.position.unwrap_or_default())
            }
        }
    }
}

impl ConnectorDefinition {
    /// Returns the entry with which this connector is created.
    ///
    /// # Errors
    /// As [`Beginning::after`].
    pub async fn entry(&self, client: &Client) -> Result<ConnectorEntry, Error> {
        let (is_source, after) = match &self.route {
            ConnectorRoute::Sink(source, _) => (false, source.from.after(client).await?),
            ConnectorRoute::FromKafka(source, _) => {
                // For a source, `after` is 0 for the start of the topic and 1 for its end.
                (true, u64::from(source.reading.from == Beginning::End))
            }
            ConnectorRoute::FromWebhook(..) => (true, 0),
        };
        Ok(ConnectorEntry {
            definition: self.text.clone(),
            kind: self.kind.clone(),
            is_source,
            after,
            ..Default::default()
        })
    }

    /// Reads the secrets, and connects to the external system from this machine. Nothing is changed there. Returns
    /// warnings about recent events that the external system would reject.
    ///
    /// # Errors
    /// Returns the fault with which a worker on this machine would fail.
    pub fn check<'a>(
        &'a self,
        client: &'a Client,
    ) -> BoxFuture<'a, Result<Vec<String>, ConnectorFault>> {
        Box::pin(self.run_checks(client))
    }

    async fn run_checks(&self, client: &Client) -> Result<Vec<String>, ConnectorFault> {
        let sample = self.mapped_sample(client).await?;
        let Ok(result) =
            tokio::time::timeout(CHECK_TIMEOUT, self.check_external_system(&sample)).await
        else {
            return Err(ConnectorFault::Unreachable(
                "timed out waiting for a response".to_owned(),
            ));
        };
        match result {
            Ok(warnings) => Ok(warnings
                .iter()
                .map(|warning| self.redact(warning))
                .collect()),
            Err(fault) => Err(ConnectorFault::Misconfigured(self.redact(&fault.detail()))),
        }
    }

    /// Returns recent events as the target would receive them. It is empty for a source.
    async fn mapped_sample(&self, client: &Client) -> Result<Vec<Outbound>, Error> {
        let ConnectorRoute::Sink(source, target) = &self.route else {
            return Ok(Vec::new());
        };
        let cluster = &client.cluster().status().await?.cluster;
        let mapping = EventMapping {
            source,
            target,
            cluster,
        };

        let mut sample = Vec::new();
        for event in latest_events(client, source, SAMPLE_SIZE).await?.events {
            // `warnings` reports the events that cannot be mapped.
            if let Some(outbound) = mapping.map(event, ConnectorMark::default())
                && outbound.mapping_error.is_none()
            {
                sample.extend(erasure_of(mapping, &outbound.event).unwrap_or_default());
                sample.push(outbound);
            }
        }
        Ok(sample)
    }

    async fn check_external_system(
        &self,
        sample: &[Outbound],
    ) -> Result<Vec<String>, ConnectorFault> {
        match &self.route {
            ConnectorRoute::Sink(_, settings) => {
                let target = targets::connect(settings, &self.access).await?;
                target.check(sample).await
            }
            ConnectorRoute::FromKafka(source, _) => {
                kafka::connect(&source.kafka, &self.access).await?;
                Ok(Vec::new())
            }
            ConnectorRoute::FromWebhook(webhook, _) => {
                webhook.signature.keys(&webhook.secrets.0, &self.access)?;
                Ok(Vec::new())
            }
        }
    }

    /// Maps the latest `limit` events of a sink without sending them, oldest first. Returns `None` for a source.
    ///
    /// # Errors
    /// The cluster cannot be reached, or the caller may not read the log.
    pub async fn try_on(
        &self,
        client: &Client,
        limit: usize,
    ) -> Result<Option<EventSample<TriedEvent>>, Error> {
        let ConnectorRoute::Sink(source, target) = &self.route else {
            return Ok(None);
        };
        let mapping = EventMapping {
            source,
            target,
            cluster: &client.cluster().status().await?.cluster,
        };

        let EventSample { events, timed_out } = latest_events(client, source, limit).await?;
        let mut tried = Vec::new();
        for event in events.into_iter().rev() {
            let sent = dry_run(mapping, event.clone());
            tried.push(TriedEvent { event, sent });
        }
        Ok(Some(EventSample {
            events: tried,
            timed_out,
        }))
    }

    /// Warns of expressions that fail for some of the latest events, and of paths and types that none of them has.
    ///
    /// # Errors
    /// As [`ConnectorDefinition::try_on`].
    pub async fn warnings(&self, client: &Client) -> Result<Vec<String>, Error> {
        let ConnectorRoute::Sink(source, target) = &self.route else {
            return Ok(Vec::new());
        };
        let Some(sample) = self.try_on(client, SAMPLE_SIZE).await? else {
            return Ok(Vec::new());
        };
        let tried = sample.events;
        if tried.is_empty() {
            let warning = if sample.timed_out {
                "the search for events of the source timed out, so the definition was not tried on any"
            } else {
                "no event matches the source"
            };
            return Ok(vec![warning.to_owned()]);
        }

        let mut warnings = Vec::new();
        let failures: Vec<_> = tried
            .iter()
            .filter_map(|tried| tried.sent.as_ref().err())
            .collect();
        if let Some(latest) = failures.last() {
            let reason = self.redact(latest);
            warnings.push(format!(
                "{} of the last {} events fail: {reason}",
                failures.len(),
                tried.len()
            ));
        }
        if let TargetSettings::Postgres(postgres) = target {
            warnings.extend(unseen_types(postgres, &tried));
        }
        warnings.extend(null_paths(source, target, &tried));
        Ok(warnings)
    }
}

/// Warns of rules for an event type that is not in the sample. The type may be misspelled.
fn unseen_types(postgres: &PostgresSettings, sample: &[TriedEvent]) -> Vec<String> {
    let mut warnings = Vec::new();
    for rule in &postgres.on {
        if let Some(event_type) = &rule.r#type
            && sample
                .iter()
                .all(|tried| tried.event.event_type != *event_type)
        {
            warnings.push(format!(
                "none of the last {} events has the type {event_type}",
                sample.len()
            ));
        }
    }
    warnings
}

/// Warns of paths in expressions that are null for every event of the sample. The field may be misspelled.
fn null_paths(source: &LogSource, target: &TargetSettings, sample: &[TriedEvent]) -> Vec<String> {
    let all_inputs: Vec<_> = sample
        .iter()
        .map(|tried| mapping::input(&tried.event))
        .collect();
    let mut warnings = Vec::new();
    for (only_type, expression) in expressions(source, target) {
        let mut inputs: Vec<&JqInput> = Vec::new();
        for (tried, input) in sample.iter().zip(&all_inputs) {
            if only_type.is_none_or(|event_type| *event_type == tried.event.event_type) {
                inputs.push(input);
            }
        }
        if inputs.is_empty() {
            continue;
        }

        for path in plain_paths(expression) {
            if inputs
                .iter()
                .all(|input| matches!(path.value(input), Ok(Val::Null)))
            {
                warnings.push(format!(
                    "`{}` is null in all of the last {} events",
                    path.text,
                    inputs.len()
                ));
            }
        }
    }
    warnings
}

/// Returns the paths into the data or metadata that appear in an expression, or the expression if it is one word.
fn plain_paths(expression: &JqExpression) -> Vec<JqExpression> {
    let is_separator = |character: char| !character.is_alphanumeric() && !"._".contains(character);
    let mut paths = Vec::new();
    for word in expression.text.split(is_separator) {
        let is_path =
            word.starts_with(".data.") || word.starts_with(".metadata.") || word == expression.text;
        if is_path && let Ok(path) = JqExpression::try_from(word.to_owned()) {
            paths.push(path);
        }
    }
    paths
}

/// Returns all expressions of a sink, each with the event type to which it is limited, if any.
fn expressions<'a>(
    source: &'a LogSource,
    target: &'a TargetSettings,
) -> Vec<(Option<&'a String>, &'a JqExpression)> {
    let mut all = Vec::new();
    if let Some(condition) = &source.r#where {
        all.push((None, condition));
    }
    match target {
        TargetSettings::Postgres(postgres) => {
            for rule in &postgres.on {
                all.extend(
                    rule.args
                        .iter()
                        .map(|argument| (rule.r#type.as_ref(), argument)),
                );
            }
        }
        TargetSettings::Files(files) => {
            all.extend(files.columns.values().map(|column| (None, &column.value)));
        }
        TargetSettings::Http(_, shape)
        | TargetSettings::Kafka(_, shape)
        | TargetSettings::Nats(_, shape)
        | TargetSettings::Rabbitmq(_, shape) => {
            all.extend(shape.key.iter().map(|key| (None, key)));
            all.extend(shape.body.iter().map(|body| (None, body)));
        }
    }
    all
}

/// Returns up to `limit` selected events, latest first. With a selective filter it may time out and return fewer.
async fn latest_events(
    client: &Client,
    source: &LogSource,
    limit: usize,
) -> Result<EventSample<Recorded>, Error> {
    let query = Query {
        filter: Some(source.filter()),
        direction: Direction::Backwards,
        ..Query::default()
    };
    let reading = client.events().read(&query).await?;
    let selected = stream::try_unfold(reading, move |mut reading| async move {
        loop {
            let Some(item) = reading.next().await? else {
                return Ok::<_, Error>(None);
            };
            if let Item::Event(resolved) = item
                && let Some(event) = resolved.event
                && source.selects(&event)
            {
                return Ok(Some((event, reading)));
            }
        }
    });
    take_sample(selected.boxed(), limit, SAMPLE_TIMEOUT).await
}

/// Takes up to `limit` events that arrive within `timeout`.
async fn take_sample<T>(
    mut selected: BoxStream<'_, Result<T, Error>>,
    limit: usize,
    timeout: Duration,
) -> Result<EventSample<T>, Error> {
    let deadline = tokio::time::Instant::now() + timeout;
    let mut events = Vec::new();
    let mut timed_out = false;
    while events.len() < limit {
        let Ok(next) = tokio::time::timeout_at(deadline, selected.next()).await else {
            timed_out = true;
            break;
        };
        let Some(event) = next else {
            break;
        };
        events.push(event?);
    }
    Ok(EventSample { events, timed_out })
}

/// Computes [`TriedEvent::sent`].
fn dry_run(mapping: EventMapping<'_>, event: Recorded) -> Result<Vec<String>, String> {
    let Some(outbound) = mapping.map(event, ConnectorMark::default()) else {
        return Ok(Vec::new());
    };
    if let Some(reason) = outbound.mapping_error {
        return Err(reason);
    }
    if let Some(reason) = outbound.column_errors {
        return Err(format!("null is written for {reason}"));
    }

    let mut lines = describe(mapping.target, &outbound);
    let erasure =
        erasure_of(mapping, &outbound.event).map_err(|error| format!("on_erase: {error}"))?;
    if let Some(erasure) = erasure {
        lines.push(format!(
            "on_erase: {}",
            describe_erasure(mapping.target, &erasure)
        ));
    }
    Ok(lines)
}

/// Returns what the target would receive if an event were erased.
fn erasure_of(mapping: EventMapping<'_>, event: &Recorded) -> Result<Option<Outbound>, String> {
    let mapped = mapping.map_erasure(&RedactedEvent::from(event), event, ConnectorMark::default());
    mapped.map_err(|reason| reason.detail().to_owned())
}

/// Describes what a target would receive for `on_erase`.
fn describe_erasure(target: &TargetSettings, erasure: &Outbound) -> String {
    if let TargetSettings::Postgres(postgres) = target
        && let Some(statement) = &postgres.on_erase
    {
        let arguments: Val = erasure.rule_arguments[0].1.iter().cloned().collect();
        return format!("{} with {arguments}", statement.sql);
    }
    if erasure.kind == OutboundKind::Tombstone {
        if let TargetSettings::Http(..) = target {
            return format!("a blank document with the id {}", erasure.key);
        }
        return format!("a tombstone with the key {}", erasure.key);
    }
    let body = String::from_utf8_lossy(&erasure.body);
    format!("a message with the key {} and the body {body}", erasure.key)
}

/// Describes what a target would receive.
fn describe(target: &TargetSettings, outbound: &Outbound) -> Vec<String> {
    let row = format!(
        "a row with the data {}",
        String::from_utf8_lossy(&outbound.event.data)
    );
    let mut lines = Vec::new();
    match target {
        TargetSettings::Postgres(postgres) if postgres.on.is_empty() => lines.push(row),
        TargetSettings::Postgres(postgres) => {
            for (rule, arguments) in &outbound.rule_arguments {
                let arguments: Val = arguments.iter().cloned().collect();
                lines.push(format!("{} with {arguments}", postgres.on[*rule].sql));
            }
        }
        TargetSettings::Files(files) => {
            lines.push(row);
            for (name, value) in files.columns.keys().zip(&outbound.columns) {
                lines.push(format!("{name}: {value}"));
            }
            if files.rewrites {
                lines.push("on_erase: the file is rewritten without the row's content".to_owned());
            }
        }
        TargetSettings::Http(..)
        | TargetSettings::Kafka(..)
        | TargetSettings::Nats(..)
        | TargetSettings::Rabbitmq(..) => {
            lines.push(format!("key: {}", outbound.key));
            lines.push(format!("body: {}", String::from_utf8_lossy(&outbound.body)));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_search_that_stalls_differs_from_one_that_ends() {
        let one_event = || stream::iter([Ok::<u8, Error>(1)]);
        let ended = take_sample(one_event().boxed(), 2, SAMPLE_TIMEOUT).await;
        assert!(!ended.expect("a sample").timed_out);

        let stalling = one_event().chain(stream::pending()).boxed();
        let stalled = take_sample(stalling, 2, Duration::ZERO)
            .await
            .expect("a sample");
        assert!(stalled.timed_out);
        assert_eq!(stalled.events, [1]);
    }
}
