//! `annals-connect requests`: the parts of `annals connector` that need the connector code.
//!
//! Standard output carries only responses. Nothing is logged, because `annals` reports the errors.

use std::io::Write as _;

use annals_client::{Client, Settings};
use annals_connect::{Beginning, ConnectorDefinition, TriedEvent};
use annals_program::connect::protocol::{
    CommandError, DefinitionSummary, PlaceKind, Request, Response, TrialResult,
};
use annals_program::exit::Code;
use annals_program::patient;
use rustix::process::{Signal, set_parent_process_death_signal};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::{access, usage};

/// Responds to one request after the other, until standard input ends or the parent exits.
pub(crate) async fn serve(settings: Settings) -> Result<(), CommandError> {
    // Standard input is not read during a request, which may wait long for a target. Without this
    // signal, the process would outlive an `annals` that is killed meanwhile.
    set_parent_process_death_signal(Some(Signal::TERM)).map_err(std::io::Error::from)?;

    // The client connects on first use, so validation works without a server.
    let client = patient(settings);
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        // The parser's message is omitted, because it may quote a definition.
        let request = annals_json::from_str(&line).map_err(|_| usage("malformed request"))?;
        let response = respond(&client, request).await;
        writeln!(std::io::stdout(), "{}", json!(response))?;
    }
    Ok(())
}

async fn respond(client: &Client, request: Request) -> Response<Value> {
    match request {
        Request::Validate { definition } => {
            let definition = parse(&definition)?;
            let makes_table = definition.makes_table();
            Ok(json!(DefinitionSummary {
                name: definition.name,
                makes_table,
            }))
        }
        Request::Try { definition, limit } => {
            let definition = parse_for_log(&definition, client).await?;
            let Some(tried) = definition.try_on(client, limit).await? else {
                return Err(usage("only a connector that reads the log can be tried"));
            };
            let results: Vec<TrialResult> = tried.events.into_iter().map(trial_result).collect();
            Ok(json!((results, tried.timed_out)))
        }
        Request::Lint {
            definition,
            access: flags,
        } => {
            let definition = parse_for_log(&definition, client).await?;
            let definition = definition.with_access(&access(flags));
            let warnings = definition.warnings(client).await?;
            Ok(json!(warnings))
        }
        Request::Check {
            definition,
            access: flags,
        } => {
            let definition = parse_for_log(&definition, client).await?;
            let definition = definition.with_access(&access(flags));
            let warnings = definition
                .check(client)
                .await
                .map_err(|fault| CommandError::new(Code::Failed, fault))?;
            Ok(json!(warnings))
        }
        Request::Entry { definition } => {
            let definition = parse_for_log(&definition, client).await?;
            let entry = definition.entry(client).await?;
            Ok(json!(entry))
        }
        Request::ValidatePlace { place } => {
            let kind = match place.parse().map_err(usage)? {
                Beginning::Start | Beginning::End => PlaceKind::Boundary,
                Beginning::At(_) => PlaceKind::InLog,
            };
            Ok(json!(kind))
        }
        Request::Locate { place } => {
            let place: Beginning = place.parse().map_err(usage)?;
            let position = place.after(client).await?;
            Ok(json!(position))
        }
    }
}

/// Parses a definition for which events will be read.
async fn parse_for_log(
    definition: &str,
    client: &Client,
) -> Result<ConnectorDefinition, CommandError> {
    let mut definition = parse(definition)?;
    definition.load_conventions(client).await?;
    definition.check_categories().map_err(usage)?;
    Ok(definition)
}

fn parse(definition: &str) -> Result<ConnectorDefinition, CommandError> {
    definition.parse().map_err(usage)
}

fn trial_result(TriedEvent { event, sent }: TriedEvent) -> TrialResult {
    TrialResult {
        position: event.position,
        stream: event.stream,
        revision: event.revision,
        event_type: event.event_type,
        sent,
    }
}
