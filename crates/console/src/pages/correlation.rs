//! `/correlations/<id>`: a diagram of the events that share a correlation id.
//!
//! Each event has a row below its cause (its causation id), and a dot on a time axis. The colours are SVG
//! attributes instead of CSS, so that the exported file looks the same.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant, SystemTime};

use annals_client::conventions::Conventions;
use annals_client::printable::shell_word;
use annals_client::system_streams::names;
use annals_client::{Place, Query, Recorded};
use axum::response::{IntoResponse as _, Response};
use maud::{Html, html};
use uuid::Uuid;

use crate::context::RequestContext;
use crate::parameters::url;
use crate::problem::Result;
use crate::view::content::first_id;
use crate::view::format::{clip, count, counted, duration, seconds_between, time};
use crate::view::layout::WebPage;
use crate::view::links;
use crate::view::parts::{empty, fact, pager};

/// The number of events in one diagram. The rest are on the following pages.
const EVENTS_MAX: usize = 1_000;
/// Up to this many events, narrow screens get a list instead of the diagram. Both must fit into one response.
const LIST_EVENTS_MAX: usize = 200;
const READ_TIME_MAX: Duration = Duration::from_secs(3);

const STREAM_COLOURS: [&str; 8] = [
    "#3b82f6", "#10a37f", "#d97706", "#a855f7", "#0ea5b7", "#ec4899", "#84a10c", "#8b8fa3",
];
const EDGE_COLOUR: &str = "#88888880";
const SLOWEST_EDGE_COLOUR: &str = "#e5484d";
const GRID_COLOUR: &str = "#88888830";

// The geometry of the diagram, in pixels.
const WIDTH: usize = 1_180;
const ROW_HEIGHT: usize = 28;
const INDENT: usize = 12;
const INDENTS_MAX: usize = 10;
const STREAM_X: usize = 345;
const AXIS_X: f64 = 540.0;
const AXIS_WIDTH: f64 = 480.0;

struct FlowEvent {
    position: u64,
    stream: String,
    event_type: String,
    created: SystemTime,
    /// The index of its cause, which is always lower than its own index.
    cause: Option<usize>,
    /// True if it names a cause that is not in the diagram.
    is_orphan: bool,
}

#[derive(Default)]
struct Flow {
    conventions: Conventions,
    /// In log order.
    events: Vec<FlowEvent>,
    index_by_id: HashMap<Uuid, usize>,
    /// The cause that the first event names. It is a command or a request, so it is not a gap.
    origin: Option<String>,
    /// The revision of the correlation index at which the next page starts.
    next: Option<u64>,
}

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let id = context.segment("id");
    let flow = Flow::read(context, id).await?;
    let index = format!("{}{id}", names::CORRELATION);
    let tail = Place::Position(context.status.tail);
    let last_revision = context
        .client
        .events()
        .locate(tail, Some(&index))
        .await?
        .revision;

    let body = html! {
        #flow data-live {
            @if flow.events.is_empty() { (empty_flow(flow.conventions.correlation_key(), id)) } @else {
                (flow.summary())
                .scroll.flow role="region" aria-label="Flow diagram" tabindex="0" { (flow.diagram()) }
                @if flow.events.len() <= LIST_EVENTS_MAX { (flow.list()) }
            }
            @if let Some((next, last)) = flow.next.zip(last_revision) {
                @let remaining = (last + 1).saturating_sub(next);
                p.quiet { "On the following pages: " (counted(remaining, "event")) "." }
            }
            (pager(context, "from", flow.next))
        }
    };
    let export_path = links::path("correlations", id) + "/flow.svg";
    let export_url = url(&export_path, &[("from", context.params.text("from"))]);
    let actions = html! {
        a.button href=(links::path("streams", &index)) { "Show as a list" }
        a.button href=(export_url) { "Export as SVG" }
    };
    Ok(WebPage::new(&format!("Flow {id}"), actions, body))
}

pub(crate) async fn export(context: &RequestContext) -> Result<Response> {
    let id = context.segment("id");
    let diagram = Flow::read(context, id).await?.diagram();
    let body = context
        .console
        .budget
        .hold(&context.client, diagram.into_string())?;
    let headers = [
        ("content-type", "image/svg+xml"),
        ("content-disposition", "attachment"),
    ];
    Ok((headers, body).into_response())
}

fn empty_flow(key: &str, id: &str) -> Html {
    let metadata = serde_json::json!({ key: id }).to_string();
    let command = format!(
        "annals stream append order-1 --type Noted --metadata {}",
        shell_word(&metadata)
    );
    empty(
        "No event that you may read has this correlation id. Set it in an event's metadata:",
        &command,
    )
}

impl Flow {
    /// Reads the page of the correlation index that starts at the parameter `from`.
    async fn read(context: &RequestContext, id: &str) -> Result<Flow> {
        let from: u64 = context.params.number("from")?.unwrap_or(0);
        let query = Query {
            stream: Some(format!("{}{id}", names::CORRELATION)),
            after: from.checked_sub(1).map(Place::Revision),
            resolve_links: true,
            ..Query::default()
        };
        let mut reading = context.client.events().read(&query).await?;
        let mut flow = Flow {
            conventions: context.client.conventions().await?.conventions,
            ..Flow::default()
        };
        let started = Instant::now();
        while let Some(resolved) = reading.next_event().await? {
            if flow.events.len() == EVENTS_MAX || started.elapsed() > READ_TIME_MAX {
                flow.next = resolved.original().map(|link| link.revision);
                return Ok(flow);
            }
            if let Some(event) = resolved.event {
                flow.push(event);
            }
        }
        Ok(flow)
    }

    fn push(&mut self, event: Recorded) {
        let cause_id = first_id(&event.metadata, self.conventions.causation_keys());
        if self.events.is_empty() {
            self.origin = cause_id.clone();
        }

        // Only earlier events can be causes, so the flow has no cycles.
        let cause_uuid = cause_id.as_deref().and_then(|id| Uuid::parse_str(id).ok());
        let cause = cause_uuid.and_then(|id| self.index_by_id.get(&id).copied());
        let is_orphan = cause_id.is_some() && cause.is_none() && cause_id != self.origin;

        self.index_by_id.insert(event.id, self.events.len());
        self.events.push(FlowEvent {
            position: event.position,
            stream: event.stream,
            event_type: event.event_type,
            created: event.created,
            cause,
            is_orphan,
        });
    }

    /// Returns the seconds from the first event to this one.
    fn offset(&self, event: &FlowEvent) -> f64 {
        seconds_between(self.events[0].created, event.created)
    }

    fn total_seconds(&self) -> f64 {
        self.events.last().map_or(0.0, |last| self.offset(last))
    }

    /// Returns the seconds from an event's cause to the event, or 0 if it has no cause here.
    fn latency(&self, event: &FlowEvent) -> f64 {
        match event.cause {
            Some(cause) => seconds_between(self.events[cause].created, event.created),
            None => 0.0,
        }
    }

    fn slowest(&self) -> Option<&FlowEvent> {
        self.events
            .iter()
            .filter(|event| self.latency(event) > 0.0)
            .max_by(|a, b| self.latency(a).total_cmp(&self.latency(b)))
    }

    /// Returns the index and the depth of each event, in depth-first order.
    fn rows(&self) -> Vec<(usize, usize)> {
        // Collect in reverse, so that the stack yields earlier events first.
        let mut effects = vec![Vec::new(); self.events.len()];
        let mut stack = Vec::new();
        for (index, event) in self.events.iter().enumerate().rev() {
            match event.cause {
                Some(cause) => effects[cause].push(index),
                None => stack.push((index, 0)),
            }
        }

        let mut rows = Vec::new();
        while let Some((index, depth)) = stack.pop() {
            rows.push((index, depth));
            for &effect in &effects[index] {
                stack.push((effect, depth + 1));
            }
        }
        assert_eq!(rows.len(), self.events.len(), "causes form a forest");
        rows
    }

    /// The flow must not be empty.
    fn summary(&self) -> Html {
        let streams: HashSet<&String> = self.events.iter().map(|event| &event.stream).collect();
        let gaps = self.events.iter().filter(|event| event.is_orphan).count();
        html! {
            dl.card.facts {
                (fact("Events", count(self.events.len())))
                (fact("Streams", count(streams.len())))
                (fact("Started", time(self.events[0].created)))
                (fact("Duration", duration(self.total_seconds())))
                @if let Some(slowest) = self.slowest() {
                    @let link = links::event(slowest.position, &slowest.event_type);
                    (fact("Slowest step", html! { (duration(self.latency(slowest))) " until " (link) }))
                }
                @if gaps > 0 { (fact("Gaps", format!("{} with a missing cause", counted(gaps, "event")))) }
            }
        }
    }

    fn step_label(&self, event: &FlowEvent) -> Html {
        html! {
            @if event.cause.is_some() { "+" (duration(self.latency(event))) }
            @if event.is_orphan { "gap: cause missing" }
        }
    }

    /// Returns the rows of the diagram as a list, each with a bar for its latency.
    fn list(&self) -> Html {
        let slowest = self.slowest();
        let slowest_position = slowest.map(|event| event.position);
        let latency_max = slowest.map_or(0.0, |event| self.latency(event));
        html! {
            ol.card.steps aria-label="Flow steps" {
                @for (index, _) in self.rows() {
                    @let event = &self.events[index];
                    li.slowest[slowest_position == Some(event.position)] {
                        div {
                            (links::event(event.position, &event.event_type))
                            br;
                            small { (clip(&event.stream, 30)) }
                        }
                        div {
                            (self.step_label(event))
                            @if event.cause.is_some() && slowest.is_some() {
                                progress value=(self.latency(event)) max=(latency_max) aria-hidden="true" {}
                            }
                        }
                    }
                }
            }
        }
    }

    fn diagram(&self) -> Html {
        let rows = self.rows();
        let height = ROW_HEIGHT * (self.events.len() + 2);
        let seconds = self.total_seconds().max(0.001);
        let slowest_position = self.slowest().map(|event| event.position);

        // Place the dot of each event: by time horizontally, and by row below the axis labels.
        let mut x = vec![0.0; self.events.len()];
        let mut y = vec![0; self.events.len()];
        for (row, &(index, _)) in rows.iter().enumerate() {
            let offset = self.offset(&self.events[index]);
            x[index] = (AXIS_X + AXIS_WIDTH * offset / seconds).round();
            y[index] = ROW_HEIGHT * (row + 2);
        }

        // Assign colours to streams in the order of their first event.
        let mut colours = HashMap::new();
        for event in &self.events {
            let next_colour = STREAM_COLOURS[colours.len() % STREAM_COLOURS.len()];
            colours.entry(&event.stream).or_insert(next_colour);
        }

        html! {
            svg xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (WIDTH) " " (height) } fill="currentColor"
                font-family="system-ui, sans-serif" font-size="13" {
                (time_axis(seconds, height))

                // The edges from causes to their effects.
                g fill="none" stroke-width="2" stroke-linejoin="round" {
                    @for (index, event) in self.events.iter().enumerate() {
                        @if let Some(cause) = event.cause {
                            @let is_slowest = slowest_position == Some(event.position);
                            path d={ "M" (x[cause]) " " (y[cause]) "V" (y[index]) "H" (x[index]) }
                                stroke=(if is_slowest { SLOWEST_EDGE_COLOUR } else { EDGE_COLOUR }) {}
                        }
                    }
                }

                // The rows. The transparent rectangle makes the whole row clickable.
                @for (index, depth) in rows {
                    @let event = &self.events[index];
                    @let colour = colours[&event.stream];
                    @let type_x = 16 + INDENT * depth.min(INDENTS_MAX);
                    @let dot_fill = if event.is_orphan { "none" } else { colour };
                    a href={ "/events/" (event.position) } transform={ "translate(0 " (y[index]) ")" } {
                        rect y="-14" width=(WIDTH) height=(ROW_HEIGHT) fill="transparent" {}
                        text x=(type_x) y="4" font-weight="600" { (clip(&event.event_type, 24)) }
                        circle cx=(STREAM_X) r="4" fill=(colour) {}
                        text x=(STREAM_X + 10) y="4" { (clip(&event.stream, 22)) }
                        circle cx=(x[index]) r="6" fill=(dot_fill) stroke=(colour) {}
                        text x=(x[index] + 12.0) y="4" {
                            (self.step_label(event))
                            @if slowest_position == Some(event.position) { ", slowest" }
                        }
                    }
                }
            }
        }
    }
}

/// Returns a labelled grid line for each quarter of the flow's duration.
fn time_axis(seconds: f64, height: usize) -> Html {
    html! {
        @for fraction in [0.0, 0.25, 0.5, 0.75, 1.0] {
            @let x = AXIS_X + AXIS_WIDTH * fraction;
            path d={ "M" (x) " 32V" (height - 12) } stroke=(GRID_COLOUR) {}
            text x=(x) y="24" text-anchor="middle" { (duration(seconds * fraction)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::event;

    /// Builds a flow whose events have the ids 0, 1, 2, … and these causes.
    fn flow(causes: &[u128]) -> Flow {
        let mut flow = Flow::default();
        for (id, cause) in (0..).zip(causes) {
            let metadata = format!(r#"{{"$causationId":"{}"}}"#, Uuid::from_u128(*cause));
            flow.push(Recorded {
                id: Uuid::from_u128(id),
                metadata: metadata.into(),
                ..event("a", "T", "{}")
            });
        }
        flow
    }

    #[test]
    fn effects_are_listed_below_their_cause() {
        assert_eq!(
            flow(&[99, 0, 0, 1]).rows(),
            [(0, 0), (1, 1), (3, 2), (2, 1)]
        );
    }

    #[test]
    fn a_missing_or_circular_cause_is_a_gap_unless_it_started_the_flow() {
        let flow = flow(&[99, 99, 98, 3]);
        let gaps: Vec<bool> = flow.events.iter().map(|event| event.is_orphan).collect();
        assert_eq!(gaps, [false, false, true, true]);
        assert_eq!(flow.rows().len(), 4);
    }
}
