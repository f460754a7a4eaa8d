//! Maps a redacted event to what its target receives for `on_erase`.

use annals_client::Recorded;
use annals_client::connectors::{ConnectorMark, RedactedEvent};
use bytes::Bytes;
use serde_json::json;
use uuid::Uuid;

use super::{EventMapping, Outbound, OutboundKind, header_lines, input};
use crate::definition::{Dialect, EraseMessage, TargetSettings};
use crate::fault::RejectionReason;

/// The event type in the headers of a message for `on_erase`.
const ERASED: &str = "$erased";

impl EventMapping<'_> {
    /// Maps an event that `redaction` has redacted. Returns `None` if there is nothing to send. An error is that of an
    /// expression. Its detail can quote the name of a derived stream, which may contain the erased content.
    pub(crate) fn map_erasure(
        &self,
        event: &RedactedEvent,
        redaction: &Recorded,
        mark: ConnectorMark,
    ) -> Result<Option<Outbound>, RejectionReason> {
        // Expressions see the event's own fields, so they have the values that they had at its delivery.
        let stub = Recorded {
            stream: event.stream.clone(),
            revision: event.revision,
            position: event.position,
            id: event.id,
            event_type: event.event_type.clone(),
            created: redaction.created,
            created_by: None,
            content_type: "application/json".to_owned(),
            metadata: Bytes::new(),
            data: Bytes::new(),
        };
        let fields = input(&stub);
        let mut outbound = Outbound::new(notice(stub), mark);
        outbound.kind = OutboundKind::Erasure;

        let shape = match self.target {
            TargetSettings::Files(_) => return Ok(None),
            TargetSettings::Postgres(postgres) => {
                let Some(statement) = &postgres.on_erase else {
                    return Ok(None);
                };
                let arguments = statement
                    .args
                    .iter()
                    .map(|argument| argument.value(&fields));
                let values = arguments
                    .collect::<Result<_, String>>()
                    .map_err(RejectionReason::of_expression)?;
                outbound.rule_arguments = vec![(postgres.on.len(), values)];
                return Ok(Some(outbound));
            }
            TargetSettings::Http(_, shape)
            | TargetSettings::Kafka(_, shape)
            | TargetSettings::Nats(_, shape)
            | TargetSettings::Rabbitmq(_, shape) => shape,
        };

        // Only a webhook can depend on a key that reads the content here, and it does not send its keys.
        let original_key = match &shape.key {
            Some(key) if key.reads_only_stub() => key.string(&fields),
            _ => Ok(event.stream.clone()),
        };
        outbound.key = match (&shape.on_erase, original_key) {
            (None, _) => return Ok(None),
            (Some(EraseMessage::Notice(Some(key))), _) => key
                .string(&fields)
                .map_err(RejectionReason::of_expression)?,
            (Some(EraseMessage::Notice(None)), _) if matches!(self.target, TargetSettings::Http(http, _) if matches!(http.dialect, Dialect::Webhook)) => {
                event.stream.clone()
            }
            (Some(EraseMessage::Notice(None)), key) => {
                key.map_err(RejectionReason::of_expression)?
            }
            (Some(EraseMessage::Tombstone), Ok(key)) => {
                outbound.kind = OutboundKind::Tombstone;
                key
            }
            // The same expression has failed for the event itself, so the topic has no record of it.
            (Some(EraseMessage::Tombstone), Err(_)) => return Ok(None),
        };

        match &shape.format {
            Some(format) => {
                (outbound.body, outbound.content_type) =
                    format.encode(&outbound.event, self.cluster);
            }
            None => outbound.body = outbound.event.data.clone(),
        }
        outbound.header_lines = header_lines(&outbound.event, self.cluster, outbound.content_type);
        Ok(Some(outbound))
    }
}

/// Returns the event that announces the erasure of an event. It has another id, because a receiver would otherwise
/// discard it as a duplicate.
fn notice(stub: Recorded) -> Recorded {
    let data = json!({
        "stream": stub.stream,
        "revision": stub.revision,
        "position": stub.position,
        "id": stub.id,
        "type": stub.event_type,
    });
    Recorded {
        id: Uuid::new_v5(&stub.id, ERASED.as_bytes()),
        event_type: ERASED.to_owned(),
        data: data.to_string().into(),
        ..stub
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::{ConnectorDefinition, ConnectorRoute};
    use crate::mapping::HEADER_NAMES;
    use crate::testing::{event, http_sink, map};

    fn erasure(definition: &ConnectorDefinition) -> Option<Outbound> {
        try_erasure(definition).expect("no expression fails")
    }

    fn try_erasure(definition: &ConnectorDefinition) -> Result<Option<Outbound>, RejectionReason> {
        let ConnectorRoute::Sink(source, target) = &definition.route else {
            panic!("the connector is not a sink");
        };
        let mapping = EventMapping {
            source,
            target,
            cluster: "cluster",
        };
        let order = event("order-1", "{}");
        mapping.map_erasure(&RedactedEvent::from(&order), &order, ConnectorMark::at(9))
    }

    fn sink(target: &str) -> ConnectorDefinition {
        let text = format!("name = 'a'\nsource.from = 'end'\n[target]\n{target}");
        text.parse().expect("the definition is valid")
    }

    #[test]
    fn a_message_names_the_event_and_is_no_duplicate_of_it() {
        let definition = http_sink("", "body = '.data'\non_erase = 'message'");
        let message = erasure(&definition).expect("there is a message");
        let body: serde_json::Value = annals_json::from_slice(&message.body).expect("it is JSON");
        let expected = json!({ "stream": "order-1", "revision": 0, "position": 1, "id": Uuid::nil(), "type": "Placed" });
        assert_eq!(body, expected);
        assert!(
            message
                .headers(HEADER_NAMES)
                .any(|header| header == ("ce-type", ERASED))
        );

        let original = map(&definition, event("order-1", "{}")).expect("it is selected");
        assert_ne!(message.delivery_id(), original.delivery_id());
        assert!(erasure(&http_sink("", "")).is_none());
    }

    #[test]
    fn a_tombstone_has_the_key_of_the_original_record() {
        let definition = sink(
            "kind = 'kafka'\nbrokers = ['b:1']\ntopic = 't'\nkey = '.type + .id'\non_erase = 'tombstone'",
        );
        let tombstone = erasure(&definition).expect("there is a tombstone");
        let original = map(&definition, event("order-1", "{}")).expect("it is selected");
        assert_eq!(tombstone.kind, OutboundKind::Tombstone);
        assert_eq!(tombstone.key, original.key);
    }

    #[test]
    fn a_statement_gets_the_fields_of_the_stub() {
        let definition = sink(
            "kind = 'postgres'\nurl = 'postgres://db'\non = [{ sql = 'a' }]\n\
             on_erase = { sql = 'b', args = ['[.stream, .type, .position]'] }",
        );
        let call = erasure(&definition).expect("there is a statement");
        let (rule, arguments) = &call.rule_arguments[0];
        assert_eq!(*rule, 1);
        assert_eq!(arguments[0].to_string(), r#"["order-1","Placed",1]"#);
    }

    #[test]
    fn the_error_of_an_expression_does_not_show_the_name_of_the_stream() {
        let definition = sink(
            "kind = 'postgres'\nurl = 'postgres://db'\non = [{ sql = 'a' }]\n\
             on_erase = { sql = 'b', args = ['.stream + 1'] }",
        );
        let Err(reason) = try_erasure(&definition) else {
            panic!("a number cannot be added to a string");
        };
        assert!(!reason.to_string().contains("order-1"), "{reason}");
    }
}
