//! Validates the stored events and the pending timers of a type, as the gate would validate new ones.

use std::collections::BTreeMap;

use annals_client::scan::{self, ScanQuery};
use annals_client::system_streams::timers;
use annals_client::{Client, Place, Recorded, printable};
use annals_schemas::{Validator, Violation};
use anyhow::anyhow;
use schemars::JsonSchema;
use serde::Serialize;

use crate::failure::{Code, Failure};
use crate::output::{self, Format};
use crate::progress::Progress;

/// The most kinds of mismatches that are listed, and the most positions for each.
const MISMATCHES_MAX: usize = 100;
const EXAMPLES_MAX: usize = 3;

/// Result of validating the stored events and the pending timers of a type.
#[derive(Serialize, JsonSchema)]
pub(crate) struct SchemaCheck {
    /// The event type.
    #[serde(rename = "type")]
    event_type: String,
    /// The number of events that were validated: those that you may read.
    events: u64,
    /// The number of them that do not match.
    #[serde(rename = "invalidEvents")]
    invalid_events: u64,
    /// The number of pending timers that do not match.
    #[serde(rename = "invalidTimers")]
    invalid_timers: u64,
    /// The first mismatch of each of those, grouped by place and reason. At most 100.
    mismatches: Vec<Mismatch>,
}

/// One way in which events do not match.
#[derive(Serialize, JsonSchema)]
struct Mismatch {
    /// JSON pointer into the data, with `*` in place of a number.
    pointer: String,
    /// What is wrong there.
    reason: String,
    /// The number of such events and timers.
    count: u64,
    /// The positions of the first three.
    positions: Vec<u64>,
}

/// Returns the query for the events of a type after a position.
pub(super) fn events_of(event_type: &str, after: u64) -> ScanQuery {
    ScanQuery {
        types: vec![event_type.to_owned()],
        after: Some(Place::Position(after)),
        ..ScanQuery::default()
    }
}

/// Calls a function for each event of a scan, and shows the progress.
pub(super) async fn visit(
    client: &Client,
    query: &ScanQuery,
    mut visitor: impl FnMut(Recorded),
) -> Result<(), Failure> {
    let mut scanning = client.events().scan(query).await?;
    let mut progress = Progress::new();
    let mut count = 0;
    while let Some(page) = scanning.next().await? {
        for event in scan::events(&page)? {
            visitor(event);
            count += 1;
        }
        progress.report(scanning.through(), Some(scanning.until()), |_| {
            format!("read {count} events")
        });
    }
    Ok(())
}

/// Validates the events and the pending timers after a position.
pub(super) async fn check(
    client: &Client,
    event_type: &str,
    validator: &Validator,
    after: u64,
) -> Result<SchemaCheck, Failure> {
    let mut check = check_events(client, event_type, validator, after).await?;
    check_timers(client, validator, after, &mut check).await?;
    Ok(check)
}

/// Validates the events after a position.
pub(super) async fn check_events(
    client: &Client,
    event_type: &str,
    validator: &Validator,
    after: u64,
) -> Result<SchemaCheck, Failure> {
    let mut check = SchemaCheck::new(event_type);
    visit(client, &events_of(event_type, after), |event| {
        check.events += 1;
        if let Err(violation) = validator.validate(event.is_json(), &event.data) {
            check.invalid_events += 1;
            check.add(&violation, event.position);
        }
    })
    .await?;
    if after == 0 && check.events == 0 {
        let event_type = printable::line(event_type);
        eprintln!(
            "warning: there is no event of the type {event_type} yet, or you may not read it"
        );
    }
    Ok(check)
}

/// Adds the pending timers that were set after a position.
pub(super) async fn check_timers(
    client: &Client,
    validator: &Validator,
    after: u64,
    check: &mut SchemaCheck,
) -> Result<(), Failure> {
    // Find the timers whose latest setting of this type is invalid.
    let query = ScanQuery {
        system: true,
        ..events_of(
            &format!("{}{}", timers::SET_PREFIX, check.event_type),
            after,
        )
    };
    let mut invalid = BTreeMap::new();
    visit(client, &query, |set| {
        match validator.validate(set.is_json(), &set.data) {
            Ok(()) => invalid.remove(&set.stream),
            Err(violation) => invalid.insert(set.stream, (set.position, violation)),
        };
    })
    .await?;

    // Most of them may have ended.
    for (stream, (position, violation)) in invalid {
        let Some((target, name)) = timers::split(&stream) else {
            continue;
        };
        let pending = client.timers().get(target, name).await?;
        if pending.is_some_and(|timer| timer.set.position == position) {
            check.invalid_timers += 1;
            check.add(&violation, position);
        }
    }
    Ok(())
}

/// Replaces the indexes of arrays, so that the same mismatch in different elements counts as one.
fn generalize(pointer: &str) -> String {
    let is_index =
        |segment: &str| !segment.is_empty() && segment.bytes().all(|byte| byte.is_ascii_digit());
    let segments = pointer
        .split('/')
        .map(|segment| if is_index(segment) { "*" } else { segment });
    segments.collect::<Vec<_>>().join("/")
}

impl SchemaCheck {
    pub(super) fn new(event_type: &str) -> SchemaCheck {
        SchemaCheck {
            event_type: event_type.to_owned(),
            events: 0,
            invalid_events: 0,
            invalid_timers: 0,
            mismatches: Vec::new(),
        }
    }

    fn add(&mut self, violation: &Violation, position: u64) {
        let pointer = generalize(&violation.pointer);
        let is_same =
            |known: &&mut Mismatch| known.pointer == pointer && known.reason == violation.reason;
        if let Some(known) = self.mismatches.iter_mut().find(is_same) {
            known.count += 1;
            if known.positions.len() < EXAMPLES_MAX {
                known.positions.push(position);
            }
        } else if self.mismatches.len() < MISMATCHES_MAX {
            self.mismatches.push(Mismatch {
                pointer,
                reason: violation.reason.clone(),
                count: 1,
                positions: vec![position],
            });
        }
    }

    pub(super) fn print(&self, format: Format) -> std::io::Result<()> {
        if format == Format::Json {
            return output::json(self);
        }
        if self.mismatches.is_empty() {
            return output::line(&format!(
                "all {} events that you may read match",
                self.events
            ));
        }
        for mismatch in &self.mismatches {
            output::line(&mismatch.describe())?;
        }
        Ok(())
    }

    /// Lists the mismatches on standard error.
    pub(super) fn report_mismatches(&self) {
        for mismatch in &self.mismatches {
            eprintln!("{}", printable::line(&mismatch.describe()));
        }
    }

    /// Fails with exit code 4 unless everything matches. `consequence` ends the message.
    pub(super) fn require_match(&self, consequence: &str) -> Result<(), Failure> {
        let events = format!("{} of {} events", self.invalid_events, self.events);
        let timers = format!("{} of the pending timers", self.invalid_timers);
        let invalid = match (self.invalid_events, self.invalid_timers) {
            (0, 0) => return Ok(()),
            (_, 0) => events,
            (0, _) => timers,
            (_, _) => format!("{events} and {timers}"),
        };
        let error = anyhow!(
            "the schema of {} does not match {invalid}{consequence}",
            self.event_type
        );
        Err(Failure::new(Code::Conflict, error))
    }
}

impl Mismatch {
    fn describe(&self) -> String {
        let violation = Violation {
            pointer: self.pointer.clone(),
            reason: self.reason.clone(),
        };
        let positions: Vec<String> = self.positions.iter().map(u64::to_string).collect();
        format!(
            "{} × {violation} (first at position {})",
            self.count,
            positions.join(", ")
        )
    }
}
