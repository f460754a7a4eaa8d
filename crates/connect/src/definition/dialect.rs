//! The kinds of targets that take one HTTP request for each event.

use serde::Deserialize;

use super::{HttpSettings, InvalidConnector, require, section, take};
use crate::secret::SecretPlace;

/// The protocol of an HTTP target, with the settings that only it has.
#[derive(Default)]
pub(crate) enum Dialect {
    /// Standard Webhooks.
    #[default]
    Webhook,
    Sqs(Arn),
    Sns(Arn),
    ServiceBus(ServiceBusSettings),
    /// Elasticsearch or OpenSearch, with the name of an index.
    Elasticsearch(String),
}

#[derive(Deserialize)]
pub(crate) struct ServiceBusSettings {
    /// The name of a queue or a topic.
    pub(crate) queue: String,
    /// The name of a shared access policy.
    pub(crate) policy: String,
    pub(crate) policy_key: SecretPlace,
}

/// The name of a queue or a topic: `arn:PARTITION:SERVICE:REGION:ACCOUNT:NAME`.
pub(crate) struct Arn {
    pub(crate) text: String,
    pub(crate) service: &'static str,
    pub(crate) region: String,
    pub(crate) account: String,
    pub(crate) name: String,
    /// The domain of the services in its partition.
    pub(crate) domain: &'static str,
}

impl HttpSettings {
    /// Parses `[target]` of this kind, without the settings of its messages.
    pub(super) fn parse(kind: &str, mut table: toml::Table) -> Result<Self, InvalidConnector> {
        // Each dialect takes its own settings, and accepts some of those of a webhook.
        let (dialect, accepted): (Dialect, &[&str]) = match kind {
            "sqs" => (
                Dialect::Sqs(Arn::take_from(&mut table, "queue", "sqs")?),
                &[],
            ),
            "sns" => (
                Dialect::Sns(Arn::take_from(&mut table, "topic", "sns")?),
                &[],
            ),
            "service-bus" => {
                let own = take(&mut table, &["queue", "policy", "policy_key"]);
                let settings: ServiceBusSettings = section("target", own)?;
                require(
                    settings.queue.split('/').all(is_plain_name),
                    "`queue` must be the name of a queue or a topic",
                )?;
                (Dialect::ServiceBus(settings), &["url", "allow_private"])
            }
            "elasticsearch" => {
                let index = take_string(&mut table, "index")?;
                require(
                    is_plain_name(&index),
                    "`index` must be the name of one index",
                )?;
                (
                    Dialect::Elasticsearch(index),
                    &["url", "allow_private", "authorization"],
                )
            }
            "http" => (
                Dialect::Webhook,
                &["url", "allow_private", "authorization", "secrets"],
            ),
            _ => unreachable!("{kind} is not a dialect"),
        };

        for key in table.keys().map(String::as_str) {
            let is_known =
                accepted.contains(&key) || ["in_flight", "timeout_seconds"].contains(&key);
            require(
                is_known,
                &format!("[target]: unknown field `{key}` for the kind {kind}"),
            )?;
        }
        require(
            table.contains_key("url") || !accepted.contains(&"url"),
            "[target]: missing field `url`",
        )?;
        Ok(HttpSettings {
            dialect,
            ..section("target", table)?
        })
    }
}

impl Dialect {
    pub(super) fn secret_place(&self) -> Option<&SecretPlace> {
        match self {
            Dialect::ServiceBus(settings) => Some(&settings.policy_key),
            Dialect::Webhook | Dialect::Sqs(_) | Dialect::Sns(_) | Dialect::Elasticsearch(_) => {
                None
            }
        }
    }
}

impl Arn {
    fn take_from(
        table: &mut toml::Table,
        key: &str,
        service: &'static str,
    ) -> Result<Arn, InvalidConnector> {
        Arn::parse(&take_string(table, key)?, service).ok_or_else(|| {
            InvalidConnector(format!(
                "`{key}` must be an ARN, such as arn:aws:{service}:eu-central-1:123456789012:orders"
            ))
        })
    }

    fn parse(text: &str, service: &'static str) -> Option<Arn> {
        let parts = Vec::from_iter(text.split(':'));
        let ["arn", partition, named_service, region, account, name] = parts[..] else {
            return None;
        };
        let domain = match partition {
            "aws" | "aws-us-gov" => "amazonaws.com",
            "aws-cn" => "amazonaws.com.cn",
            _ => return None,
        };

        // The region becomes part of a host name. With `s3-…`, that would be somebody's bucket.
        let (area, number) = region.rsplit_once('-')?;
        let is_region = area.contains('-')
            && area
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte == b'-')
            && number.parse::<u8>().is_ok();
        let is_account = account.len() == 12 && account.bytes().all(|byte| byte.is_ascii_digit());
        if named_service != service || !is_region || !is_account || !is_queue_name(name) {
            return None;
        }
        Some(Arn {
            text: text.to_owned(),
            service,
            region: region.to_owned(),
            account: account.to_owned(),
            name: name.to_owned(),
            domain,
        })
    }

    /// True if it keeps the order within a message group, and removes duplicates.
    pub(crate) fn is_fifo(&self) -> bool {
        std::path::Path::new(&self.name).extension() == Some("fifo".as_ref())
    }
}

fn take_string(table: &mut toml::Table, key: &str) -> Result<String, InvalidConnector> {
    match table.remove(key) {
        Some(toml::Value::String(text)) => Ok(text),
        Some(_) => Err(InvalidConnector(format!(
            "[target]: `{key}` must be a string"
        ))),
        None => Err(InvalidConnector(format!("[target]: missing field `{key}`"))),
    }
}

/// True if a name is one segment of a URL's path, and is neither a pattern nor a command such as `_all`.
fn is_plain_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric()) && is_queue_name(name)
}

fn is_queue_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use crate::definition::ConnectorDefinition;

    fn problem(target: &str) -> Option<String> {
        let toml = format!("name = 'test'\n[source]\nfrom = 'start'\n[target]\n{target}");
        toml.parse::<ConnectorDefinition>()
            .err()
            .map(|error| error.to_string())
    }

    #[test]
    fn a_definition_cannot_choose_the_host_that_gets_the_credentials_of_the_worker() {
        let queue = |region: &str| {
            format!("kind = 'sqs'\nqueue = 'arn:aws:sqs:{region}:123456789012:orders'\n")
        };
        assert_eq!(problem(&queue("us-gov-west-1")), None);
        for region in [
            "s3",
            "s3-us-west-2",
            "example.com/eu-west-1",
            "eu-west-1.example.com",
            "",
        ] {
            assert!(problem(&queue(region)).is_some(), "{region}");
        }
        assert!(problem(&(queue("eu-west-1") + "url = 'https://example.com'")).is_some());
    }

    #[test]
    fn a_setting_without_effect_is_rejected() {
        let search = "kind = 'elasticsearch'\nurl = 'https://example.com'\n";
        assert_eq!(
            problem(&format!("{search}index = 'orders'\non_erase = 'blank'")),
            None
        );
        for rest in [
            "",
            "index = '_all'",
            "index = 'a,b'",
            "index = 'orders'\nsecrets.env = 'S'",
            "index = 'orders'\non_erase = 'message'",
            "index = 'orders'\non_erase = 'blank'\nkey = '.data.id'",
        ] {
            assert!(problem(&format!("{search}{rest}")).is_some(), "{rest}");
        }
        let filtered = |key: &str| {
            let source = "name = 'test'\n[source]\nfrom = 'start'\nwhere = '.data.public'";
            format!(
                "{source}\n[target]\n{search}index = 'orders'\non_erase = 'blank'\nkey = '{key}'"
            )
        };
        for shared in [".stream", ".revision | tostring"] {
            assert!(filtered(shared).parse::<ConnectorDefinition>().is_err());
        }
        assert!(
            filtered(".position | tostring")
                .parse::<ConnectorDefinition>()
                .is_ok()
        );
        assert!(problem("kind = 'http'").is_some());
        assert!(
            problem("kind = 'http'\nurl = 'https://example.com'\non_erase = 'blank'").is_some()
        );
    }
}
