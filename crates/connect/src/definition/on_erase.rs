//! The setting `on_erase`: what a sink does in its target after an event was redacted.
//!
//! By then only the event's stream, revision, position, id and type are known. An expression that reads anything else
//! would evaluate to null and erase nothing, so it is rejected.

use serde::Deserialize;

use super::{InvalidConnector, LogSource, MessageShape, SqlRule, require, section};
use crate::expression::JqExpression;

const STUB_ONLY: &str = "may read only .stream, .revision, .position, .id and .type, because the rest of an erased \
    event is gone";

/// `on_erase` of a message-based target.
pub(crate) enum EraseMessage {
    /// A Kafka record without a value or a blank document, with the key that the event had.
    Tombstone,
    /// A message that names the event. Without an expression, it has the key of the event's own message.
    Notice(Option<JqExpression>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EraseStatement {
    sql: String,
    #[serde(default)]
    args: Vec<JqExpression>,
}

/// Removes `on_erase` from the `[target]` of PostgreSQL.
pub(super) fn take_statement(
    target: &mut toml::Table,
) -> Result<Option<SqlRule>, InvalidConnector> {
    let Some(value) = target.remove("on_erase") else {
        return Ok(None);
    };
    let toml::Value::Table(table) = value else {
        let usage = r#"`on_erase` must be a statement, such as { sql = "delete from t where id = $1", args = [".id"] }"#;
        return Err(InvalidConnector(usage.to_owned()));
    };

    let statement: EraseStatement = section("target.on_erase", table)?;
    require(
        !statement.sql.trim().is_empty(),
        "the `sql` of `on_erase` must not be empty",
    )?;
    for argument in &statement.args {
        check_reads_only_stub(argument)?;
    }
    Ok(Some(SqlRule {
        r#type: None,
        sql: statement.sql,
        args: statement.args,
    }))
}

/// Removes `on_erase` from the `[target]` of files. Returns true if it was set.
pub(super) fn take_rewrite(target: &mut toml::Table) -> Result<bool, InvalidConnector> {
    let Some(value) = target.remove("on_erase") else {
        return Ok(false);
    };
    require(
        value.as_str() == Some("rewrite"),
        r#"`on_erase` must be "rewrite""#,
    )?;
    Ok(true)
}

/// Parses `on_erase` of a message-based target. `key_name` is what that `kind` of target calls a message's key.
pub(super) fn parse_message(
    value: toml::Value,
    kind: &str,
    key_name: &str,
    shape: &MessageShape,
) -> Result<EraseMessage, InvalidConnector> {
    // The key of an HTTP target only orders requests, and is not sent.
    let sends_key = kind != "http";
    match value {
        toml::Value::String(word) if word == "blank" && kind == "elasticsearch" => {
            require(
                shape.has_stub_key(),
                &format!("`on_erase` needs the id of the event's document, so `key` {STUB_ONLY}"),
            )?;
            Ok(EraseMessage::Tombstone)
        }
        // A message would replace the document, even a later one.
        _ if kind == "elasticsearch" => Err(usage(kind, key_name)),
        toml::Value::String(word) if word == "tombstone" => {
            require(
                kind == "kafka",
                r#"only Kafka has tombstones: use on_erase = "message""#,
            )?;
            require(
                shape.has_stub_key(),
                &format!("a tombstone needs the key of the event's record, so `key` {STUB_ONLY}"),
            )?;
            Ok(EraseMessage::Tombstone)
        }
        toml::Value::String(word) if word == "message" => {
            require(
                !sends_key || shape.has_stub_key(),
                &format!(
                    "`{key_name}` cannot be computed for an erased event: \
                     set another one with on_erase = {{ {key_name} = \"…\" }}"
                ),
            )?;
            Ok(EraseMessage::Notice(None))
        }
        toml::Value::Table(table) if sends_key && table.len() == 1 => {
            let Some(text) = table.get(key_name).and_then(toml::Value::as_str) else {
                return Err(usage(kind, key_name));
            };
            let key = JqExpression::try_from(text.to_owned())
                .map_err(|error| InvalidConnector(format!("[target.on_erase]: {error}")))?;
            check_reads_only_stub(&key)?;
            Ok(EraseMessage::Notice(Some(key)))
        }
        _ => Err(usage(kind, key_name)),
    }
}

/// Rejects a blank document that could replace one of another event. Whether `where` has selected an erased event is
/// no longer known, so that event must have a document of its own.
pub(super) fn check_blank(
    source: &LogSource,
    shape: &MessageShape,
) -> Result<(), InvalidConnector> {
    let is_blank = matches!(shape.on_erase, Some(EraseMessage::Tombstone));
    let is_of_one_event = |key: &JqExpression| {
        let has_origin = key.may_read("stream") && key.may_read("revision");
        has_origin || key.may_read("position") || key.may_read("id")
    };
    require(
        !is_blank || source.r#where.is_none() || shape.key.as_ref().is_some_and(is_of_one_event),
        r#"with `where`, on_erase = "blank" needs a document for each event: set key = ".position | tostring", or filter by `types`"#,
    )
}

fn usage(kind: &str, key_name: &str) -> InvalidConnector {
    let forms = match kind {
        "http" => r#""message""#.to_owned(),
        "elasticsearch" => r#""blank""#.to_owned(),
        "kafka" => r#""tombstone", "message" or { key = "…" }"#.to_owned(),
        _ => format!(r#""message" or {{ {key_name} = "…" }}"#),
    };
    InvalidConnector(format!("`on_erase` must be {forms}"))
}

fn check_reads_only_stub(expression: &JqExpression) -> Result<(), InvalidConnector> {
    require(
        expression.reads_only_stub(),
        &format!(
            "`{}`: an expression in `on_erase` {STUB_ONLY}",
            expression.text
        ),
    )
}

#[cfg(test)]
mod tests {
    use crate::ConnectorDefinition;

    const POSTGRES: &str = "kind = 'postgres'\nurl = 'postgres://db'";
    const KAFKA: &str = "kind = 'kafka'\nbrokers = ['b:1']\ntopic = 't'";
    const NATS: &str = "kind = 'nats'\nurl = 'nats://n'\nstream = 's'\nsubject = '.data.to'";
    const HTTP: &str = "kind = 'http'\nurl = 'https://example.com'\nkey = '.data.to'";
    const FILES: &str = "kind = 'files'\npath = '/lake'\nformat = 'ndjson'";

    fn error(target: &str, rest: &str) -> Option<String> {
        let text = format!("name = 'a'\nsource.from = 'end'\n[target]\n{target}\n{rest}");
        let parsed = text.parse::<ConnectorDefinition>();
        parsed.err().map(|error| error.to_string())
    }

    #[test]
    fn each_kind_of_target_accepts_its_forms() {
        for (target, rest) in [
            (
                POSTGRES,
                "on_erase = { sql = 'call f($1)', args = ['{stream, revision, position, id, type}'] }",
            ),
            (KAFKA, "on_erase = 'tombstone'"),
            (
                KAFKA,
                "key = '.stream | ascii_upcase'\non_erase = 'tombstone'",
            ),
            (KAFKA, "key = '.data.id'\non_erase = { key = '.id' }"),
            (NATS, "on_erase = { subject = '\"erased\"' }"),
            (HTTP, "on_erase = 'message'"),
            (FILES, "on_erase = 'rewrite'"),
        ] {
            assert_eq!(error(target, rest), None, "{rest}");
        }
    }

    #[test]
    fn a_setting_that_could_not_reach_the_copy_is_rejected() {
        for (target, rest, expected) in [
            (
                POSTGRES,
                "on_erase = { sql = 'call f($1)', args = ['.data.id'] }",
                "may read only",
            ),
            (
                POSTGRES,
                "on_erase = { sql = 'call f($1)', args = ['.'] }",
                "may read only",
            ),
            (
                POSTGRES,
                "on_erase = { sql = 'call f()', type = 'Placed' }",
                "`type`",
            ),
            (POSTGRES, "on_erase = { sql = ' ' }", "must not be empty"),
            (POSTGRES, "on_erase = 'message'", "must be a statement"),
            (
                KAFKA,
                "key = '.metadata.id'\non_erase = 'tombstone'",
                "a tombstone needs",
            ),
            (
                KAFKA,
                "key = '.created'\non_erase = 'tombstone'",
                "a tombstone needs",
            ),
            (NATS, "on_erase = 'message'", "on_erase = { subject"),
            (NATS, "on_erase = { subject = '.data.to' }", "may read only"),
            (NATS, "on_erase = { key = '.id' }", "must be"),
            (HTTP, "on_erase = 'tombstone'", "only Kafka"),
            (FILES, "on_erase = 'message'", "must be \"rewrite\""),
            (HTTP, "on_erase = 'rewrite'", "must be"),
        ] {
            let error = error(target, rest).unwrap_or_default();
            assert!(error.contains(expected), "{rest}: {error}");
        }
    }
}
