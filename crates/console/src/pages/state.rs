//! The state of one partition, now or at a point in time: on a page of its own, and beside the events
//! of a stream.
//!
//! The current state is the stored one. An earlier state is computed by a query, with the projection's
//! scripts and the caller's permissions.

use std::time::Duration;

use annals_client::select::{Condition, Operator, StateQuery, Value};
use annals_client::{ErrorCode, Place, QueryScript};
use annals_proto::annals::v1::PartitionState;
use http::StatusCode;
use maud::{Html, html};

use super::projections::partition_name;
use crate::context::RequestContext;
use crate::parameters::url;
use crate::problem::{HttpProblem, Result};
use crate::view::content::{self, ContentView};
use crate::view::layout::WebPage;
use crate::view::links;
use crate::view::parts::{self, hidden_fields, time_field};

/// How long a page waits for an earlier state. It holds a response slot meanwhile.
const QUERY_TIME: Duration = Duration::from_secs(10);
/// The number of projections in which a stream's page looks for the state of that stream.
const PROBED_MAX: usize = 20;
/// The value of the parameter `state` that selects no projection.
const NO_PROJECTION: &str = "$none";

/// The result of reading one partition.
#[derive(Default)]
struct StateReading {
    /// `None` if the partition has no state.
    found: Option<PartitionState>,
    /// The position of the first event that the state lacks because it has been removed, or 0.
    first_missing: u64,
    /// True if the state is stored, and its projection is stopped, halted or has ended.
    is_not_updated: bool,
    /// True if the state was computed with other permissions than those of the projection's owner.
    has_other_permissions: bool,
    /// The other reasons why a past state may differ from the one that the projection had.
    caveats: Vec<String>,
}

/// `/projections/<name>/state`.
pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let name = context.segment("name");
    let partition = context.params.text("partition");
    let at = context.params.point_in_time("at")?;
    let reading = read(context, name, partition, at).await?;
    if reading.found.is_none() && at.is_none() {
        return Err(HttpProblem::not_found("this partition has no state"));
    }

    let body = html! {
        p { "A state of " a href=(links::states(name)) { (name) } "." }
        form.filters {
            (hidden_fields(context, &["partition"]))
            (time_field(context, "As of", "at"))
            button { "Show" }
        }
        h2 { "State" }
        (show(&reading, at))
    };
    let is_stream = !partition.is_empty() && super::streams::has_events(context, partition).await?;
    let actions = html! {
        @if is_stream {
            a.button href=(url(&links::path("streams", partition), &[("state", name)])) { "Show its history" }
        }
    };
    Ok(WebPage::new(&partition_name(partition), actions, body))
}

/// The state that the page of a stream shows beside its events.
pub(super) struct StatePanel {
    /// The projections whose states the caller may read.
    readable: Vec<String>,
    projection: Option<String>,
    partition: String,
}

impl StatePanel {
    /// Takes the projection and the partition from the parameters `state` and `partition`. By default,
    /// it is the first projection that has a partition with the name of the stream.
    pub(super) async fn choose(context: &RequestContext, stream: &str) -> Result<Self> {
        let tables = context.client.projections().tables().await?;
        let names = tables.into_iter().map(|table| table.name);
        let mut panel = StatePanel {
            readable: names.filter(|name| !name.starts_with('$')).collect(),
            projection: None,
            partition: context.params.get("partition").unwrap_or(stream).to_owned(),
        };
        match context.params.get("state") {
            Some(NO_PROJECTION) => {}
            Some(name) => {
                // A projection without partitions has one state, whose partition is the empty string.
                if context.params.get("partition").is_none()
                    && has_partition(context, name, "").await
                    && !has_partition(context, name, stream).await
                {
                    panel.partition.clear();
                }
                panel.projection = Some(name.to_owned());
            }
            None => {
                for name in panel.readable.iter().take(PROBED_MAX) {
                    if has_partition(context, name, &panel.partition).await {
                        panel.projection = Some(name.clone());
                        break;
                    }
                }
            }
        }
        Ok(panel)
    }

    /// Returns the form field that selects the projection.
    pub(super) fn field(&self) -> Html {
        if self.readable.is_empty() {
            return html! {};
        }
        let mut options = vec![(NO_PROJECTION, "None")];
        for name in &self.readable {
            options.push((name, name));
        }
        let selected = self.projection.as_deref().unwrap_or(NO_PROJECTION);
        parts::select("State from projection", "state", selected, &options)
    }

    /// Returns the panel, or `None` if no projection is selected. A failure is shown in the panel, so
    /// that the events stay readable.
    pub(super) async fn render(&self, context: &RequestContext, at: Option<Place>) -> Option<Html> {
        let name = self.projection.as_deref()?;
        let content = match read(context, name, &self.partition, at).await {
            Ok(reading) => show(&reading, at),
            Err(problem) => parts::problem(&problem),
        };
        Some(html! {
            section.card.fields aria-label="State" {
                h2 { "State" small { a href=(links::states(name)) { (name) } } }
                #state { (content) }
                label {
                    "Partition"
                    input name="partition" form="filters" value=(context.params.text("partition"))
                        placeholder=(partition_name(&self.partition)) autocomplete="off" spellcheck="false";
                }
            }
        })
    }
}

/// Returns true if a partition has a state now. This only chooses a default, so a failure counts as false.
async fn has_partition(context: &RequestContext, name: &str, partition: &str) -> bool {
    let query = StateQuery {
        conditions: vec![Condition {
            column: "partition".to_owned(),
            operator: Operator::Equal,
            values: vec![Value::Text(partition.to_owned())],
        }],
        columns: Some(Vec::new()),
        ..StateQuery::default()
    };
    let Ok(mut selecting) = context.client.projections().select(name, &query).await else {
        return false;
    };
    selecting.collect().await.is_ok_and(|rows| !rows.is_empty())
}

async fn read(
    context: &RequestContext,
    name: &str,
    partition: &str,
    at: Option<Place>,
) -> Result<StateReading> {
    let Some(at) = at else {
        return read_stored(context, name, partition).await;
    };
    match tokio::time::timeout(QUERY_TIME, compute(context, name, partition, at)).await {
        Ok(reading) => reading,
        Err(_elapsed) => Err(HttpProblem::new(
            StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::LimitExceeded,
            format!(
                "computing this state takes more than {} s; `annals projection query` waits longer",
                QUERY_TIME.as_secs()
            ),
        )),
    }
}

async fn read_stored(
    context: &RequestContext,
    name: &str,
    partition: &str,
) -> Result<StateReading> {
    // Of all partitions with this prefix, the one with exactly this name sorts first.
    let projections = context.client.projections();
    let page = projections.partitions(name, partition, None, 1).await?;
    let mut states = page.partitions.into_iter();
    Ok(StateReading {
        found: states.find(|state| state.partition == partition),
        first_missing: page.first_missing,
        is_not_updated: !page.running,
        has_other_permissions: false,
        caveats: Vec::new(),
    })
}

async fn compute(
    context: &RequestContext,
    name: &str,
    partition: &str,
    at: Place,
) -> Result<StateReading> {
    let projections = context.client.projections();
    let mut responses = projections
        .query(QueryScript::Of(name), Some(partition), Some(at))
        .await?;
    let mut reading = StateReading {
        has_other_permissions: responses.has_other_permissions(),
        ..StateReading::default()
    };
    while let Some(response) = responses.next().await? {
        reading.first_missing = response.first_missing;
        reading.caveats = response.caveats;
        for state in response.partitions {
            if state.partition == partition {
                reading.found = Some(state);
            }
        }
    }
    Ok(reading)
}

fn show(reading: &StateReading, at: Option<Place>) -> Html {
    html! {
        @if reading.first_missing > 0 { (parts::incomplete_states(reading.first_missing)) }
        @if reading.is_not_updated {
            p.notice.warning { "The projection is not running, so this state is not updated." }
        }
        @for caveat in &reading.caveats {
            p.notice.warning { "This state may differ from the one that the projection had: " (caveat) "." }
        }
        @if reading.has_other_permissions {
            p.notice.warning {
                "This state was computed from the events that you may read. The projection's owner may read others."
            }
        }
        @if let Some(found) = &reading.found {
            (content::show(&found.state, ContentView::Auto))
            @if let Some(result) = &found.result {
                h2 { "Result" }
                (content::show(result, ContentView::Auto))
            }
            p.quiet {
                "As of position " (links::position(found.as_of)) "."
                @if at.is_some() { " Computed again from the events that you may read." }
            }
        } @else if at.is_some() {
            p.empty { "The events that you may read give this partition no state at that point in time." }
        } @else {
            p.empty { "This partition has no state." }
        }
    }
}
