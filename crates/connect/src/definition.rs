//! The TOML document that defines a connector. Parsing validates it and compiles its expressions.

mod beginning;
mod categories;
mod dialect;
mod on_erase;
mod system;

use std::collections::BTreeMap;
use std::num::NonZero;
use std::str::FromStr;

use annals_client::connectors::EventSelection;
use annals_client::conventions::CategoryRule;
use annals_client::system_streams;
use serde::Deserialize;
use serde::de::DeserializeOwned;

pub use self::beginning::Beginning;
pub(crate) use self::dialect::{Arn, Dialect, ServiceBusSettings};
pub(crate) use self::on_erase::EraseMessage;
use crate::access::ConnectorAccess;
use crate::expression::JqExpression;
use crate::redaction;
use crate::secret::{PublicUrl, ReceiverUrl, SecretPlace, SecretPlaces, secret_in_definition};
use crate::signature::SignatureScheme;

const DEFINITION_BYTES_MAX: usize = 32 * 1024;

/// The validated definition of a connector. Parse it from TOML with [`str::parse`].
pub struct ConnectorDefinition {
    /// The name of the connector: 1 to 64 ASCII letters, digits, `-` and `_`.
    pub name: String,
    /// The kind of the external system, such as `postgres`.
    pub(crate) kind: String,
    /// The original TOML, which is what the log stores.
    pub(crate) text: String,
    pub(crate) route: ConnectorRoute,
    pub(crate) errors: ErrorPolicy,
    /// The files and variables that it may use: none, until [`ConnectorDefinition::with_access`] allows some.
    pub(crate) access: ConnectorAccess,
}

/// The error for an invalid definition. Its message never contains a secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidConnector(String);

/// The source and the target of a connector.
#[expect(clippy::large_enum_variant, reason = "there is one for each connector")]
pub(crate) enum ConnectorRoute {
    Sink(LogSource, TargetSettings),
    FromKafka(KafkaSourceSettings, StreamsTarget),
    FromWebhook(WebhookSettings, StreamsTarget),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConnectorSections {
    name: String,
    source: toml::Table,
    target: toml::Table,
    #[serde(default)]
    errors: ErrorPolicy,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ErrorPolicy {
    attempts: Option<NonZero<u8>>,
    /// What happens after the last attempt. `None` means that the event is parked.
    pub(crate) then: Option<AfterRejection>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AfterRejection {
    Park,
    Stop,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogSource {
    /// Prefixes of stream names.
    #[serde(default)]
    pub(crate) streams: Vec<String>,
    #[serde(default)]
    categories: Vec<String>,
    pub(crate) stream: Option<String>,
    #[serde(default)]
    pub(crate) types: Vec<String>,
    pub(crate) from: Beginning,
    pub(crate) r#where: Option<JqExpression>,
    /// The streams and types that the settings above select. It has a prefix for each of `categories`.
    #[serde(skip)]
    pub(crate) selection: EventSelection,
    #[serde(skip)]
    category_rule: CategoryRule,
}

pub(crate) enum TargetSettings {
    Postgres(PostgresSettings),
    Files(FilesSettings),
    Http(HttpSettings, MessageShape),
    Kafka(KafkaSettings, MessageShape),
    Nats(NatsSettings, MessageShape),
    Rabbitmq(RabbitmqSettings, MessageShape),
}

/// The settings that all message-based targets share.
#[derive(Deserialize)]
pub(crate) struct MessageShape {
    /// Also called `subject` and `routing_key`.
    pub(crate) key: Option<JqExpression>,
    pub(crate) body: Option<JqExpression>,
    pub(crate) format: Option<BodyFormat>,
    #[serde(skip)]
    pub(crate) on_erase: Option<EraseMessage>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BodyFormat {
    Cloudevents,
    /// The JSON form of an event.
    Event,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PostgresSettings {
    pub(crate) url: PublicUrl,
    pub(crate) password: Option<SecretPlace>,
    pub(crate) table: Option<String>,
    #[serde(default)]
    pub(crate) on: Vec<SqlRule>,
    #[serde(skip)]
    pub(crate) on_erase: Option<SqlRule>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SqlRule {
    /// The event type to which the rule applies. `None` means every type.
    pub(crate) r#type: Option<String>,
    pub(crate) sql: String,
    #[serde(default)]
    pub(crate) args: Vec<JqExpression>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FilesSettings {
    pub(crate) path: String,
    pub(crate) format: FileFormat,
    pub(crate) cut_mib: Option<NonZero<u8>>,
    pub(crate) cut_seconds: Option<u32>,
    #[serde(default)]
    pub(crate) columns: BTreeMap<String, FileColumn>,
    /// True with `on_erase = "rewrite"`.
    #[serde(skip)]
    pub(crate) rewrites: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum FileFormat {
    Ndjson,
    Parquet,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FileColumn {
    pub(crate) value: JqExpression,
    pub(crate) r#type: ColumnType,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ColumnType {
    Text,
    Integer,
    Double,
    Boolean,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HttpSettings {
    #[serde(skip)]
    pub(crate) dialect: Dialect,
    /// `None` for the services of AWS, whose address the worker decides.
    pub(crate) url: Option<ReceiverUrl>,
    #[serde(default)]
    pub(crate) secrets: SecretPlaces,
    pub(crate) authorization: Option<SecretPlace>,
    #[serde(default)]
    pub(crate) allow_private: bool,
    pub(crate) in_flight: Option<NonZero<u8>>,
    pub(crate) timeout_seconds: Option<NonZero<u8>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KafkaSettings {
    pub(crate) brokers: Vec<String>,
    pub(crate) topic: String,
    #[serde(default)]
    pub(crate) tls: bool,
    pub(crate) sasl: Option<SaslSettings>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SaslSettings {
    pub(crate) mechanism: SaslMechanism,
    pub(crate) user: String,
    pub(crate) password: SecretPlace,
}

#[derive(Deserialize)]
pub(crate) enum SaslMechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    Scram256,
    #[serde(rename = "SCRAM-SHA-512")]
    Scram512,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NatsSettings {
    pub(crate) url: PublicUrl,
    pub(crate) stream: String,
    pub(crate) password: Option<SecretPlace>,
    pub(crate) credentials: Option<SecretPlace>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RabbitmqSettings {
    pub(crate) url: PublicUrl,
    pub(crate) exchange: String,
    pub(crate) password: Option<SecretPlace>,
}

pub(crate) struct KafkaSourceSettings {
    pub(crate) kafka: KafkaSettings,
    pub(crate) reading: KafkaReading,
}

#[derive(Deserialize)]
pub(crate) struct KafkaReading {
    pub(crate) from: Beginning,
    #[serde(default)]
    pub(crate) tombstones: KafkaTombstones,
}

#[derive(Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum KafkaTombstones {
    #[default]
    Skip,
    Event,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WebhookSettings {
    pub(crate) signature: SignatureScheme,
    pub(crate) secrets: SecretPlaces,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StreamsTarget {
    pub(crate) stream: JqExpression,
    pub(crate) r#type: JqExpression,
}

/// The names of the built-in columns, in either format of files.
pub(crate) const FILE_COLUMNS: [&str; 18] = [
    "position",
    "stream",
    "revision",
    "type",
    "id",
    "created",
    "createdBy",
    "tags",
    "json",
    "data",
    "dataBase64",
    "data_base64",
    "metadata",
    "metadataBase64",
    "metadata_base64",
    "link",
    "column_errors",
    "date",
];

impl FromStr for ConnectorDefinition {
    type Err = InvalidConnector;

    fn from_str(text: &str) -> Result<Self, InvalidConnector> {
        require(
            text.len() <= DEFINITION_BYTES_MAX,
            "a definition must not exceed 32 KiB",
        )?;
        let sections: ConnectorSections =
            toml::from_str(text).map_err(|error| syntax_error(text, &error))?;
        check_name(&sections.name)?;
        let (kind, route) = ConnectorRoute::parse(sections.source, sections.target)?;
        sections.errors.check(&route)?;

        // Files are ordered by position, so a replayed event could not be added later.
        let mut errors = sections.errors;
        if let ConnectorRoute::Sink(_, TargetSettings::Files(_)) = route {
            require(
                errors.then != Some(AfterRejection::Park),
                "files cannot park events, because a replayed event could not be added in order",
            )?;
            errors.then = Some(AfterRejection::Stop);
        }

        Ok(ConnectorDefinition {
            name: sections.name,
            kind,
            text: text.to_owned(),
            route,
            errors,
            access: ConnectorAccess::default(),
        })
    }
}

impl ConnectorRoute {
    /// Parses `[source]` and `[target]`, and returns the kind of the external system too. The section without a `kind`
    /// is the side of the log.
    fn parse(
        mut source: toml::Table,
        mut target: toml::Table,
    ) -> Result<(String, Self), InvalidConnector> {
        let source_kind = take_kind(&mut source);
        let target_kind = take_kind(&mut target);
        let route = match (source_kind.as_deref(), target_kind.as_deref()) {
            (None, kind) => ConnectorRoute::Sink(
                LogSource::parse(source)?,
                TargetSettings::parse(kind, target)?,
            ),
            (Some("kafka"), None) => ConnectorRoute::FromKafka(
                KafkaSourceSettings::parse(source)?,
                section("target", target)?,
            ),
            (Some("webhook"), None) => {
                ConnectorRoute::FromWebhook(section("source", source)?, section("target", target)?)
            }
            (Some(_), _) => {
                let rule = "either [source] has no `kind`, or its `kind` is kafka or webhook and [target] has none";
                return Err(InvalidConnector(rule.to_owned()));
            }
        };
        if let ConnectorRoute::Sink(source, TargetSettings::Http(_, shape)) = &route {
            on_erase::check_blank(source, shape)?;
        }
        let kind = source_kind
            .or(target_kind)
            .expect("one section has a valid kind");
        Ok((kind, route))
    }

    /// Returns every secret that the connector uses.
    fn secret_places(&self) -> Vec<&SecretPlace> {
        match self {
            ConnectorRoute::Sink(_, TargetSettings::Postgres(postgres)) => {
                postgres.password.iter().collect()
            }
            ConnectorRoute::Sink(_, TargetSettings::Rabbitmq(rabbitmq, _)) => {
                rabbitmq.password.iter().collect()
            }
            ConnectorRoute::Sink(_, TargetSettings::Http(http, _)) => http.secret_places(),
            ConnectorRoute::Sink(_, TargetSettings::Nats(nats, _)) => {
                nats.password.iter().chain(&nats.credentials).collect()
            }
            ConnectorRoute::Sink(_, TargetSettings::Kafka(kafka, _))
            | ConnectorRoute::FromKafka(KafkaSourceSettings { kafka, .. }, _) => {
                kafka.sasl.iter().map(|sasl| &sasl.password).collect()
            }
            ConnectorRoute::FromWebhook(webhook, _) => webhook.secrets.0.iter().collect(),
            ConnectorRoute::Sink(_, TargetSettings::Files(_)) => Vec::new(),
        }
    }
}

impl KafkaSourceSettings {
    fn parse(mut table: toml::Table) -> Result<Self, InvalidConnector> {
        let reading: KafkaReading = section("source", take(&mut table, &["from", "tombstones"]))?;
        require(
            matches!(reading.from, Beginning::Start | Beginning::End),
            "`from` must be start or end for a Kafka topic",
        )?;
        let kafka: KafkaSettings = section("source", table)?;
        kafka.check()?;
        Ok(KafkaSourceSettings { kafka, reading })
    }
}

impl MessageShape {
    /// Removes the shared settings from `[target]`. `key_name` is what this kind of target calls a message's key.
    fn take_from(
        target: &mut toml::Table,
        kind: &str,
        key_name: &str,
    ) -> Result<Self, InvalidConnector> {
        let mut shared = take(target, &["body", "format"]);
        if let Some(key) = target.remove(key_name) {
            shared.insert("key".to_owned(), key);
        }
        let mut shape: MessageShape = section("target", shared)?;
        require(
            shape.body.is_none() || shape.format.is_none(),
            "set `body` or `format`, not both",
        )?;
        if let Some(value) = target.remove("on_erase") {
            shape.on_erase = Some(on_erase::parse_message(value, kind, key_name, &shape)?);
        }
        Ok(shape)
    }

    /// True if the key of an event's message can still be computed after the event was redacted.
    pub(crate) fn has_stub_key(&self) -> bool {
        self.key.as_ref().is_none_or(JqExpression::reads_only_stub)
    }
}

impl ConnectorDefinition {
    /// Allows the connector to use some files, variables and buckets of this machine.
    pub fn with_access(self, access: &ConnectorAccess) -> Self {
        ConnectorDefinition {
            access: access.clone(),
            ..self
        }
    }

    /// True if the connector creates its own table, which a reset can truncate.
    pub fn makes_table(&self) -> bool {
        matches!(&self.route, ConnectorRoute::Sink(_, TargetSettings::Postgres(postgres)) if postgres.on.is_empty())
    }

    /// Returns an error as it may be stored and logged: short, and without the secrets that an external system
    /// may have echoed.
    pub(crate) fn redact(&self, error: &str) -> String {
        let secrets = self.route.secret_places();
        let mut values: Vec<String> = secrets
            .into_iter()
            .flat_map(SecretPlace::values_read)
            .collect();

        // Errors of DNS and TLS name the host of a secret URL. The host may contain a key too, so it is redacted
        // separately.
        let host = |value: &String| Some(reqwest::Url::parse(value).ok()?.host_str()?.to_owned());
        let hosts: Vec<String> = values.iter().filter_map(host).collect();
        values.extend(hosts);
        redaction::redact(error, &values)
    }
}

impl LogSource {
    fn parse(table: toml::Table) -> Result<Self, InvalidConnector> {
        let mut source: LogSource = section("source", table)?;
        source.select_by(CategoryRule::DEFAULT);
        let is_stream = |name: &String| !name.is_empty() && !system_streams::is_derived(name);
        require(
            source
                .selection
                .prefixes
                .iter()
                .chain(&source.stream)
                .all(is_stream),
            "stream names must not be empty or name an index: use `categories` or `types` instead",
        )?;
        Ok(source)
    }
}

impl TargetSettings {
    fn parse(kind: Option<&str>, mut table: toml::Table) -> Result<Self, InvalidConnector> {
        let target = match kind {
            Some("postgres") => {
                let on_erase = on_erase::take_statement(&mut table)?;
                TargetSettings::Postgres(PostgresSettings {
                    on_erase,
                    ..section("target", table)?
                })
            }
            Some("files") => {
                let rewrites = on_erase::take_rewrite(&mut table)?;
                TargetSettings::Files(FilesSettings {
                    rewrites,
                    ..section("target", table)?
                })
            }
            Some(kind @ ("http" | "sqs" | "sns" | "service-bus" | "elasticsearch")) => {
                let shape = MessageShape::take_from(&mut table, kind, "key")?;
                TargetSettings::Http(HttpSettings::parse(kind, table)?, shape)
            }
            Some("kafka") => {
                let shape = MessageShape::take_from(&mut table, "kafka", "key")?;
                TargetSettings::Kafka(section("target", table)?, shape)
            }
            Some("nats") => {
                let shape = MessageShape::take_from(&mut table, "nats", "subject")?;
                require(shape.key.is_some(), "[target]: missing field `subject`")?;
                TargetSettings::Nats(section("target", table)?, shape)
            }
            Some("rabbitmq") => {
                let shape = MessageShape::take_from(&mut table, "rabbitmq", "routing_key")?;
                TargetSettings::Rabbitmq(section("target", table)?, shape)
            }
            _ => {
                let rule = "the `kind` of [target] must be postgres, http, files, kafka, nats, rabbitmq, sqs, sns, \
                    service-bus or elasticsearch";
                return Err(InvalidConnector(rule.to_owned()));
            }
        };
        target.check()?;
        Ok(target)
    }

    fn check(&self) -> Result<(), InvalidConnector> {
        match self {
            TargetSettings::Postgres(postgres) => {
                let Some(table) = &postgres.table else {
                    return Ok(());
                };
                // The name becomes part of SQL statements without quoting.
                require(
                    table.split('.').all(is_identifier) && postgres.on.is_empty(),
                    "`table` must be a plain name, and cannot be combined with `on`",
                )
            }
            TargetSettings::Files(files) => files.check(),
            // The request must time out before the watchdog does.
            TargetSettings::Http(http, _) => require(
                http.timeout_seconds
                    .is_none_or(|seconds| seconds.get() <= 50),
                "`timeout_seconds` must be at most 50",
            ),
            TargetSettings::Nats(nats, _) => {
                require(
                    nats.credentials.is_none() || nats.password.is_none(),
                    "set `credentials` or `password`, not both",
                )?;
                // In a NATS URL, a user without a password is a token.
                require(
                    nats.url.0.username().is_empty() || nats.password.is_some(),
                    &secret_in_definition("put the token in `password`"),
                )
            }
            TargetSettings::Kafka(kafka, _) => kafka.check(),
            TargetSettings::Rabbitmq(..) => Ok(()),
        }
    }
}

impl PostgresSettings {
    /// Returns the table that gets every event, if there are no rules.
    pub(crate) fn event_table(&self) -> Option<&str> {
        if self.on.is_empty() {
            Some(self.table.as_deref().unwrap_or("annals_events"))
        } else {
            None
        }
    }
}

impl HttpSettings {
    /// Returns every secret that the receiver knows.
    pub(crate) fn secret_places(&self) -> Vec<&SecretPlace> {
        let url = match &self.url {
            None | Some(ReceiverUrl::Public(_)) => None,
            Some(ReceiverUrl::Secret(place)) => Some(place),
        };
        self.secrets
            .0
            .iter()
            .chain(&self.authorization)
            .chain(url)
            .chain(self.dialect.secret_place())
            .collect()
    }
}

impl FilesSettings {
    fn check(&self) -> Result<(), InvalidConnector> {
        require(
            self.path.starts_with('/') || self.path.starts_with("s3://"),
            "`path` must start with / or s3://",
        )?;

        if let Some((bucket, _)) = self.bucket_and_prefix() {
            // The name becomes part of a URL, in which other characters could select another host.
            let is_name = bucket
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
            let is_plain = is_name && !bucket.is_empty() && !self.path.contains('?');
            require(
                is_plain,
                &secret_in_definition(
                    "`path` must be s3://BUCKET/PREFIX; the worker provides the credentials",
                ),
            )?;
        }

        let is_available =
            |name: &String| is_identifier(name) && !FILE_COLUMNS.contains(&name.as_str());
        require(
            self.columns.keys().all(is_available),
            "a column needs a plain name that differs from the built-in columns",
        )
    }

    /// Returns true if Parquet files end with the built-in column `created_by`. Definitions that are older than that column
    /// may have their own of the same name, which then takes its place.
    pub(crate) fn has_author_column(&self) -> bool {
        let mut names = self.columns.keys();
        !names.any(|name| name.eq_ignore_ascii_case("created_by"))
    }

    /// Returns the two parts of a path that starts with `s3://`.
    pub(crate) fn bucket_and_prefix(&self) -> Option<(&str, &str)> {
        let path = self.path.strip_prefix("s3://")?;
        Some(path.split_once('/').unwrap_or((path, "")))
    }
}

impl KafkaSettings {
    fn check(&self) -> Result<(), InvalidConnector> {
        let is_address = |broker: &String| !broker.contains(['@', '?', '#', '=']);
        require(
            self.brokers.iter().all(is_address),
            &secret_in_definition("a broker must be host:port; put the credentials in `sasl`"),
        )
    }
}

impl ErrorPolicy {
    /// Returns the number of attempts for an event that the target rejects.
    pub(crate) fn attempts(&self) -> u8 {
        self.attempts.map_or(8, NonZero::get)
    }

    /// Rejects the settings that would have no effect on this route.
    fn check(&self, route: &ConnectorRoute) -> Result<(), InvalidConnector> {
        match route {
            ConnectorRoute::Sink(..) => Ok(()),
            ConnectorRoute::FromKafka(..) => require(
                self.attempts.is_none(),
                "[errors]: `attempts` has no effect on a Kafka source",
            ),
            ConnectorRoute::FromWebhook(..) => require(
                self.attempts.is_none() && self.then.is_none(),
                "[errors] has no effect on a webhook, which returns each error to its sender",
            ),
        }
    }
}

/// Reports the line number instead of the library's own message, which quotes the line and so may reveal a secret.
fn syntax_error(text: &str, error: &toml::de::Error) -> InvalidConnector {
    let offset = error.span().map_or(0, |span| span.start);
    let line_breaks = text
        .bytes()
        .take(offset)
        .filter(|byte| *byte == b'\n')
        .count();
    InvalidConnector(format!("line {}: {}", line_breaks + 1, error.message()))
}

fn check_name(name: &str) -> Result<(), InvalidConnector> {
    annals_client::system_streams::connectors::check_name(name)
        .map_err(|rule| InvalidConnector(rule.to_owned()))
}

fn is_identifier(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Deserializes the section `[name]`.
fn section<T: DeserializeOwned>(name: &str, table: toml::Table) -> Result<T, InvalidConnector> {
    table.try_into().map_err(|error| {
        let one_line = error.to_string().trim().replace('\n', " ");
        InvalidConnector(format!("[{name}]: {one_line}"))
    })
}

/// Removes `kind` from a section. A value that is not a string becomes the empty string, which is not a valid kind.
fn take_kind(table: &mut toml::Table) -> Option<String> {
    let kind = table.remove("kind")?;
    Some(kind.as_str().unwrap_or_default().to_owned())
}

/// Moves some keys of a table into a new one.
fn take(table: &mut toml::Table, keys: &[&str]) -> toml::Table {
    let mut taken = toml::Table::new();
    for key in keys {
        if let Some(value) = table.remove(*key) {
            taken.insert((*key).to_owned(), value);
        }
    }
    taken
}

/// Fails with the message `rule` unless the condition is true.
fn require(condition: bool, rule: &str) -> Result<(), InvalidConnector> {
    if condition {
        Ok(())
    } else {
        Err(InvalidConnector(rule.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_without_effect_is_rejected() {
        let streams = "[target]\nstream = '.a'\ntype = '.b'";
        let kafka =
            format!("kind = 'kafka'\nbrokers = ['a:1']\ntopic = 't'\nfrom = 'start'\n{streams}");
        let webhook = format!(
            "kind = 'webhook'\nsignature = 'github'\nsecrets = [{{ env = 'A' }}]\n{streams}"
        );
        let nats = "from = 'start'\n[target]\nkind = 'nats'\nurl = 'nats://a:1'\nstream = 's'\n\
            subject = '.type'\ncredentials = { env = 'A' }";
        for (valid, setting) in [
            (kafka.as_str(), "[errors]\nattempts = 2"),
            (webhook.as_str(), "[errors]\nthen = 'stop'"),
            (nats, "password = { env = 'B' }"),
        ] {
            let error = |rest: &str| {
                let text = format!("name = 'test'\n[source]\n{valid}\n{rest}");
                text.parse::<ConnectorDefinition>()
                    .err()
                    .map(|error| error.0)
            };
            assert_eq!(error(""), None);
            assert!(error(setting).is_some(), "{setting}");
        }
    }
}
