//! Describes the external system of a definition, for the history in the connector's reports.
//!
//! The name of a system also identifies it. It includes the settings that decide where an event ends up, and omits
//! those that only affect the connection. It contains no secret.

use annals_client::connectors::{self, ConnectorEntry, EventSelection, ExternalSystem, Removal};

use super::{
    ConnectorDefinition, ConnectorRoute, Dialect, KafkaSettings, LogSource, StreamsTarget,
    TargetSettings,
};
use crate::secret::{PublicUrl, ReceiverUrl};

/// The parameters of a URL that can select another database or schema.
const ADDRESS_PARAMETERS: [&str; 5] = ["host", "hostaddr", "port", "dbname", "options"];

impl ConnectorDefinition {
    /// Returns the external system, as if it were first used before any redaction.
    pub(crate) fn external_system(&self, entry: &ConnectorEntry) -> ExternalSystem {
        let (name, removal, selection) = match &self.route {
            ConnectorRoute::Sink(source, target) => {
                (target.name(), target.removal(), sent_events(source, target))
            }
            ConnectorRoute::FromKafka(source, target) => (
                topic(&source.kafka),
                Removal::AtSource,
                self.appended_events(target),
            ),
            ConnectorRoute::FromWebhook(_, target) => {
                let name = "the sender of the webhooks".to_owned();
                (name, Removal::AtSource, self.appended_events(target))
            }
        };
        ExternalSystem {
            name,
            removal,
            selections: vec![selection],
            // For a source, `after` is not a position.
            after: if entry.is_source { 0 } else { entry.after },
            until: None,
            first_redaction: 0,
            erased_before: 0,
        }
    }

    /// Returns a selection that includes all events and parked records that a source appends.
    fn appended_events(&self, target: &StreamsTarget) -> EventSelection {
        EventSelection {
            prefixes: vec![target.stream.constant_prefix()],
            stream: Some(connectors::parked(&self.name)),
            types: Vec::new(),
        }
    }
}

impl TargetSettings {
    fn name(&self) -> String {
        match self {
            TargetSettings::Postgres(postgres) => match postgres.event_table() {
                Some(table) => format!("the table {table} at {}", address(&postgres.url)),
                None => format!("the database {}", address(&postgres.url)),
            },
            TargetSettings::Files(files) => format!("the directory {}", files.path),
            TargetSettings::Http(http, shape) => {
                let receiver = match &http.url {
                    Some(ReceiverUrl::Public(url)) => format!("the receiver {}", address(url)),
                    Some(ReceiverUrl::Secret(place)) => {
                        format!("the receiver whose URL is in {}", place.location())
                    }
                    None => String::new(),
                };
                match &http.dialect {
                    Dialect::Webhook => receiver,
                    Dialect::Sqs(arn) => format!("the queue {}", arn.text),
                    Dialect::Sns(arn) => format!("the topic {}", arn.text),
                    Dialect::ServiceBus(bus) => format!("the queue {} of {receiver}", bus.queue),
                    // A blank document does not reach those that were written with another key.
                    Dialect::Elasticsearch(index) => {
                        let key = shape.key.as_ref().map_or(".stream", |key| &key.text);
                        format!("the index {index} of {receiver} (key `{key}`)")
                    }
                }
            }
            // A tombstone does not reach the records that were written with another key.
            TargetSettings::Kafka(kafka, shape) => {
                let key = shape.key.as_ref().map_or(".stream", |key| &key.text);
                format!("{} (key `{key}`)", topic(kafka))
            }
            TargetSettings::Nats(nats, _) => {
                format!("the stream {} at {}", nats.stream, address(&nats.url))
            }
            TargetSettings::Rabbitmq(rabbitmq, _) => {
                format!(
                    "the exchange \"{}\" at {}",
                    rabbitmq.exchange,
                    address(&rabbitmq.url)
                )
            }
        }
    }

    pub(crate) fn removal(&self) -> Removal {
        let has_on_erase = match self {
            TargetSettings::Files(files) => files.rewrites,
            TargetSettings::Postgres(postgres) => postgres.on_erase.is_some(),
            TargetSettings::Http(_, shape)
            | TargetSettings::Kafka(_, shape)
            | TargetSettings::Nats(_, shape)
            | TargetSettings::Rabbitmq(_, shape) => shape.on_erase.is_some(),
        };
        if has_on_erase {
            Removal::OnErase
        } else {
            Removal::Unconfigured
        }
    }
}

/// Returns a selection that includes all events that a sink sends. It cannot consider `where`.
fn sent_events(source: &LogSource, target: &TargetSettings) -> EventSelection {
    let mut selection = source.selection.clone();

    // With rules, PostgreSQL gets only the events to which one applies.
    if let TargetSettings::Postgres(postgres) = target {
        let rule_types: Option<Vec<String>> =
            postgres.on.iter().map(|rule| rule.r#type.clone()).collect();
        let mut types = rule_types.unwrap_or_default();
        types.retain(|name| source.types.is_empty() || source.types.contains(name));
        if !types.is_empty() {
            selection.types = types;
        }
    }
    selection
}

fn topic(kafka: &KafkaSettings) -> String {
    let mut brokers = kafka.brokers.clone();
    brokers.sort();
    format!("the topic {} at {}", kafka.topic, brokers.join(","))
}

/// Returns a URL without its user, and without the parameters that only affect the connection.
fn address(url: &PublicUrl) -> String {
    let url = &url.0;
    let host = url.host_str().unwrap_or_default();
    let port = url
        .port()
        .map(|port| format!(":{port}"))
        .unwrap_or_default();
    let mut address = format!("{}://{host}{port}{}", url.scheme(), url.path());

    let mut separator = '?';
    for (name, value) in url.query_pairs() {
        if ADDRESS_PARAMETERS.contains(&name.as_ref()) {
            address = format!("{address}{separator}{name}={value}");
            separator = '&';
        }
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(sections: &str) -> ExternalSystem {
        let definition: ConnectorDefinition = format!("name = 'a'\n{sections}")
            .parse()
            .expect("it is valid");
        definition.external_system(&ConnectorEntry::default())
    }

    fn postgres(rest: &str) -> ExternalSystem {
        system(&format!(
            "source.from = 'end'\n[target]\nkind = 'postgres'\n{rest}"
        ))
    }

    #[test]
    fn a_target_is_identified_by_its_address_and_not_by_its_login() {
        let name = postgres("url = 'postgres://app@db/shop?sslmode=require'").name;
        assert_eq!(name, "the table annals_events at postgres://db/shop");
        assert_eq!(postgres("url = 'postgres://other@db/shop'").name, name);
        assert_ne!(
            postgres("url = 'postgres://app@db/shop?port=6432'").name,
            name
        );
        assert_ne!(
            postgres("url = 'postgres://app@db/shop'\ntable = 'b'").name,
            name
        );
    }

    #[test]
    fn rules_narrow_the_types_only_if_each_has_one() {
        let types = |rules| {
            let system = postgres(&format!("url = 'postgres://db'\non = [{rules}]"));
            system.selections[0].types.clone()
        };
        assert_eq!(types("{ type = 'Paid', sql = 'a' }"), ["Paid"]);
        assert!(types("{ type = 'Paid', sql = 'a' }, { sql = 'b' }").is_empty());
    }

    #[test]
    fn a_source_selects_the_streams_that_its_expression_can_name() {
        for (expression, prefix) in [
            (r#""stock-" + .key + "x""#, "stock-"),
            (r#""stock-\(.key)-x""#, "stock-"),
            (r#""stock-" + .key | ascii_upcase"#, ""),
            (r#".key // "stock-""#, ""),
        ] {
            let source = system(&format!(
                "source = {{ kind = 'kafka', brokers = ['b:1'], topic = 't', from = 'end' }}\n\
                 target = {{ stream = '{expression}', type = '.key' }}"
            ));
            assert_eq!(source.selections[0].prefixes, [prefix], "{expression}");
        }
    }
}
