//! `/catalog`: the event types, and the flow from their producers to their consumers. With `?type=`, one type with
//! its fields.

use std::collections::BTreeSet;

use annals_catalog::{Catalog, Consumer, ConsumerKind, Detail, EventType, Seen};
use annals_client::system_streams::names;
use maud::{Html, html};

use crate::context::RequestContext;
use crate::parameters::url;
use crate::problem::{HttpProblem, Result};
use crate::view::format::{clip, counted, time};
use crate::view::layout::WebPage;
use crate::view::links;
use crate::view::parts::{empty, fact, pager, param_field, table};

/// The most names in one cell, the most fields of a type, and the most boxes in a column of the diagram.
const CELL_NAMES_MAX: usize = 5;
const FIELD_ROWS_MAX: usize = 500;
const BOXES_MAX: usize = Catalog::PAGE_TYPES as usize;

// The geometry of the diagram, in pixels.
const WIDTH: usize = 1_180;
const MARGIN: usize = 14;
const BOX_WIDTH: usize = 280;
const BOX_HEIGHT: usize = 26;
const ROW_HEIGHT: usize = 34;
const COLUMN_X: [usize; 3] = [MARGIN, (WIDTH - BOX_WIDTH) / 2, WIDTH - BOX_WIDTH - MARGIN];
const COLUMN_TITLES: [&str; 3] = ["Producers", "Event types", "Consumers"];
const COLUMN_COLOURS: [&str; 3] = ["#10a37f", "#3b82f6", "#a855f7"];

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let catalog = Catalog::open(&context.client, context.is_admin()).await?;
    match context.params.get("type") {
        Some(name) => one_type(&catalog, name).await,
        None => all_types(context, &catalog).await,
    }
}

async fn all_types(context: &RequestContext, catalog: &Catalog) -> Result<WebPage> {
    let prefix = context.params.text("prefix");
    let after = context.params.text("after");
    let page = catalog.list(prefix, after, Detail::Summary).await?;

    let rows = html! {
        @for described in &page.types {
            tr {
                td.name { a href=(type_url(described)) { (clip(&described.name, 80)) } }
                td.number { (described.count.to_string()) }
                td { (time_of(described.first)) }
                td { (time_of(described.last)) }
                td.wrap { (producers(described)) }
                td.wrap { (consumers(described)) }
            }
        }
    };
    let columns = ["Type", "#Events", "First", "Last", "Producers", "Consumers"];
    let body = html! {
        form.filters {
            (param_field(context, "Type starts with", "prefix"))
            button { "Search" }
        }
        @if !page.types.is_empty() {
            (diagram(&page.types))
            (table("Event types", &columns, &rows))
            p.quiet { "Producers and consumers are those of each type's newest 1,000 events. Subscriptions, and consumers that you may not see, are not shown." }
        } @else if page.next.is_none() {
            (empty(
                "There is no such event type that you may read. A type appears with its first event:",
                r#"annals stream append order-1 --type OrderPlaced --data '{"total": 42}'"#,
            ))
        }
        (pager(context, "after", page.next))
    };
    Ok(WebPage::new("Catalog", html! {}, body))
}

async fn one_type(catalog: &Catalog, name: &str) -> Result<WebPage> {
    let Some(described) = catalog.describe(name, Detail::Fields).await? else {
        return Err(HttpProblem::not_found(
            "there is no event of this type that you may read",
        ));
    };

    let fields = described.data.fields();
    let rows = html! {
        @for field in fields.iter().take(FIELD_ROWS_MAX) {
            tr {
                td.wrap { code { (clip(&field.pointer, 160)) } }
                td { (field.types.join(", ")) }
                td.number { (field.percent()) " %" }
                td { (time_of(Some(field.first))) }
                td { (time_of(Some(field.last))) }
            }
        }
    };
    let categories = described.categories.iter().filter(|name| !name.is_empty());
    let categories = categories.map(|name| html! { (clip(name, 40)) });
    let unparsed = described.data.unparsed();
    let body = html! {
        dl.card.facts {
            (fact("Events", described.count.to_string()))
            (fact("First", time_of(described.first)))
            (fact("Last", time_of(described.last)))
            (fact("Categories", cell(categories.collect())))
        }
        (diagram(std::slice::from_ref(&described)))
        @if !fields.is_empty() {
            (table("Fields", &["Field", "JSON types", "#Present", "First seen", "Last seen"], &rows))
        }
        p.quiet {
            "From a sample of " (counted(described.sampled, "event")) "."
            @if unparsed > 0 { " Not JSON, or above 1 MiB: " (counted(unparsed, "event")) "." }
            @if fields.len() > FIELD_ROWS_MAX { " To see all fields, run " code { "annals catalog show" } "." }
        }
    };
    let index = format!("{}{name}", names::EVENT_TYPE);
    let actions = html! { a.button href=(links::path("streams", &index)) { "Show events" } };
    Ok(WebPage::new(&format!("Type {name}"), actions, body))
}

fn type_url(described: &EventType) -> String {
    url("/catalog", &[("type", &described.name)])
}

fn consumer_url(consumer: &Consumer) -> String {
    match consumer.kind {
        ConsumerKind::Group => links::group(&consumer.source, &consumer.name),
        ConsumerKind::Projection => links::path("projections", &consumer.name),
        ConsumerKind::Connector => links::path("connectors", &consumer.name),
    }
}

fn time_of(seen: Option<Seen>) -> Html {
    html! {
        @if let Some(seen) = seen { a href={ "/events/" (seen.position) } { (time(seen.created)) } } @else { "unknown" }
    }
}

fn producers(described: &EventType) -> Html {
    let names = described.producers.iter();
    cell(names.map(|name| html! { (clip(name, 40)) }).collect())
}

fn consumers(described: &EventType) -> Html {
    let link = |consumer: &Consumer| html! { a href=(consumer_url(consumer)) { (clip(&consumer.name, 40)) } };
    cell(described.consumers.iter().map(link).collect())
}

fn cell(items: Vec<Html>) -> Html {
    html! {
        @for (index, item) in items.iter().take(CELL_NAMES_MAX).enumerate() {
            @if index > 0 { ", " }
            (item)
        }
        @if items.len() > CELL_NAMES_MAX { " and " (items.len() - CELL_NAMES_MAX) " more" }
        @if items.is_empty() { "–" }
    }
}

/// Draws three columns of boxes, with a curve from each producer to its types, and from each type to its consumers.
fn diagram(types: &[EventType]) -> Html {
    let all_producers = in_order_of_types(types.iter().flat_map(|described| &described.producers));
    let all_consumers = in_order_of_types(types.iter().flat_map(|described| &described.consumers));
    let producers = &all_producers[..all_producers.len().min(BOXES_MAX)];
    let consumers = &all_consumers[..all_consumers.len().min(BOXES_MAX)];
    let omitted = all_producers.len() - producers.len() + all_consumers.len() - consumers.len();

    // One path has all curves, because there can be thousands.
    let mut curves = String::new();
    for (row, described) in types.iter().enumerate() {
        for (producer_row, producer) in producers.iter().enumerate() {
            if described.producers.contains(*producer) {
                curves += &curve(0, producer_row, row);
            }
        }
        for (consumer_row, consumer) in consumers.iter().enumerate() {
            if described.consumers.contains(consumer) {
                curves += &curve(1, row, consumer_row);
            }
        }
    }

    let rows = types.len().max(producers.len()).max(consumers.len());
    html! {
        .scroll.flow role="region" aria-label="Flow from producers through event types to consumers" tabindex="0" {
            svg xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (WIDTH) " " (top(rows)) } font-size="13" fill="currentColor" {
                @for (x, title) in COLUMN_X.into_iter().zip(COLUMN_TITLES) {
                    text x=(x + 10) y=(BOX_HEIGHT - 4) font-weight="600" { (title) }
                }
                path d=(curves) fill="none" stroke="#88888880" {}
                @for (row, producer) in producers.iter().enumerate() { (labelled_box(0, row, producer)) }
                @for (row, described) in types.iter().enumerate() {
                    a href=(type_url(described)) { (labelled_box(1, row, &described.name)) }
                }
                @for (row, consumer) in consumers.iter().enumerate() {
                    a href=(consumer_url(consumer)) { (labelled_box(2, row, &consumer.to_string())) }
                }
            }
        }
        @if omitted > 0 { p.quiet { "The diagram omits " (omitted) " producers and consumers." } }
    }
}

/// Returns each item once, where it first occurs. That keeps the curves short.
fn in_order_of_types<'a, T: Ord>(items: impl Iterator<Item = &'a T>) -> Vec<&'a T> {
    let mut known = BTreeSet::new();
    items.filter(|item| known.insert(*item)).collect()
}

/// Returns the upper edge of a row of boxes.
fn top(row: usize) -> usize {
    (row + 1) * ROW_HEIGHT
}

/// Returns the path from a box to one in the next column.
fn curve(column: usize, from_row: usize, to_row: usize) -> String {
    let from_x = COLUMN_X[column] + BOX_WIDTH;
    let to_x = COLUMN_X[column + 1];
    let middle = from_x.midpoint(to_x);
    let from_y = top(from_row) + BOX_HEIGHT / 2;
    let to_y = top(to_row) + BOX_HEIGHT / 2;
    format!("M{from_x} {from_y}C{middle} {from_y} {middle} {to_y} {to_x} {to_y}")
}

fn labelled_box(column: usize, row: usize, label: &str) -> Html {
    let x = COLUMN_X[column];
    html! {
        g {
            title { (clip(label, 200)) }
            rect x=(x) y=(top(row)) width=(BOX_WIDTH) height=(BOX_HEIGHT) rx="5" fill="transparent" stroke=(COLUMN_COLOURS[column]) {}
            text x=(x + 10) y=(top(row) + 17) { (clip(label, 36)) }
        }
    }
}
