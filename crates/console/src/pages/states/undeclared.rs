//! The states of a projection that declares no columns.
//!
//! The table shows the top-level fields of the states on the page. This is only a way to display them:
//! the node cannot filter or sort by these fields, and another page can have other fields.

use annals_proto::annals::v1::PartitionState;
use maud::{Html, html};
use serde_json::value::RawValue;

use super::{StatesPage, VALUE_CHARS_MAX, partition_cell};
use crate::context::RequestContext;
use crate::parameters::Parameters;
use crate::problem::Result;
use crate::view::content::object_fields;
use crate::view::format::{NO_VALUE, clip, excerpt};
use crate::view::parts::{ROWS, copyable, data_table};

/// States with more different fields than this are maps rather than records, and are shown as JSON.
const FIELDS_MAX: usize = 16;
/// The names that the node does not accept for a column.
const RESERVED_NAMES: [&str; 3] = ["partition", "state", "as_of"];

type Fields<'a> = Vec<(String, &'a RawValue)>;

/// The states of one page, split into their top-level fields.
struct Records<'a> {
    /// The names of all fields, in the order of their first occurrence.
    names: Vec<String>,
    rows: Vec<Fields<'a>>,
}

impl<'a> Records<'a> {
    /// Returns `None` unless all states are small objects with few different fields.
    fn of(states: &'a [PartitionState]) -> Option<Self> {
        let mut names = Vec::new();
        let mut rows = Vec::new();
        for state in states {
            let fields = object_fields(&state.state)?;
            for (name, _) in &fields {
                if !names.contains(name) {
                    names.push(name.clone());
                }
                if names.len() > FIELDS_MAX {
                    return None;
                }
            }
            rows.push(fields);
        }
        if names.is_empty() {
            return None;
        }
        Some(Records { names, rows })
    }

    /// Returns the column type that fits all values of a field, or `None` if there is no such type.
    fn column_type(&self, name: &str) -> Option<&'static str> {
        let mut common = None;
        for fields in &self.rows {
            let json = value(fields, name).map_or("null", RawValue::get);
            let column_type = match json {
                "null" => continue,
                "true" | "false" => "boolean",
                _ if json.starts_with('"') => "text",
                _ if json.starts_with(['{', '[']) => return None,
                _ if json.parse::<i64>().is_ok() => "bigint",
                _ => "double",
            };
            common = match (common, column_type) {
                (None, _) => Some(column_type),
                (Some(earlier), _) if earlier == column_type => common,
                (Some("bigint" | "double"), "bigint" | "double") => Some("double"),
                (Some(_), _) => return None,
            };
        }
        common
    }

    /// Returns the members of `columns` for the fields that can be declared under their own names.
    fn declarations(&self) -> Vec<String> {
        let mut declarations = Vec::new();
        for name in &self.names {
            if is_column_name(name)
                && let Some(column_type) = self.column_type(name)
            {
                declarations.push(format!("{name}: \"{column_type}\""));
            }
        }
        declarations
    }
}

pub(super) async fn read_page(
    context: &RequestContext,
    name: &str,
    params: &Parameters,
) -> Result<StatesPage> {
    let projections = context.client.projections();
    let prefix = params.text("prefix");
    let after = params.get("after").map(str::to_owned);
    let page = projections
        .partitions(name, prefix, after, ROWS as u32)
        .await?;

    // The node returns a cursor until a page is empty. Look ahead, so that no link leads to that page.
    let mut next = page.next;
    if next.is_some() {
        let following = projections
            .partitions(name, prefix, next.clone(), 1)
            .await?;
        if following.next.is_none() {
            next = None;
        }
    }

    let records = Records::of(&page.partitions);
    let first_cell =
        |state: &PartitionState| partition_cell(name, &state.partition, state.as_of < page.as_of);
    let table = if let Some(records) = &records {
        let is_number =
            |name: &String| matches!(records.column_type(name), Some("bigint" | "double"));
        let columns: Vec<(&String, bool)> = records
            .names
            .iter()
            .map(|name| (name, is_number(name)))
            .collect();
        let head = html! {
            th { "partition" }
            @for (name, is_number) in &columns { th.name.number[*is_number] { (clip(name, VALUE_CHARS_MAX)) } }
        };
        let rows = html! {
            @for (state, fields) in page.partitions.iter().zip(&records.rows) {
                tr {
                    (first_cell(state))
                    @for (name, is_number) in &columns {
                        td.name.number[*is_number] { (show_field(value(fields, name))) }
                    }
                }
            }
        };
        data_table("States", &head, &[rows])
    } else {
        let rows = html! {
            @for state in &page.partitions {
                tr { (first_cell(state)) td.prose { code { (excerpt(&state.state, 600)) } } }
            }
        };
        data_table(
            "States",
            &html! { th { "partition" } th { "state" } },
            &[rows],
        )
    };

    Ok(StatesPage {
        table,
        rows: page.partitions.len() as u64,
        next,
        as_of: page.as_of,
        is_sorted_by_node: false,
        notes: how_to_declare(records.as_ref()),
    })
}

/// Of duplicate fields, the last one counts.
fn value<'a>(fields: &Fields<'a>, name: &str) -> Option<&'a RawValue> {
    let (_, value) = fields.iter().rfind(|(key, _)| key == name)?;
    Some(*value)
}

fn show_field(value: Option<&RawValue>) -> Html {
    let json = value.map_or("null", RawValue::get);
    html! {
        @if json == "null" { span.quiet { (NO_VALUE) } }
        @else if let Ok(text) = annals_json::from_str::<String>(json) { (clip(&text, VALUE_CHARS_MAX)) }
        @else if json.starts_with(['{', '[']) { code { (clip(json, VALUE_CHARS_MAX)) } }
        @else { (clip(json, VALUE_CHARS_MAX)) }
    }
}

fn is_column_name(name: &str) -> bool {
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let starts_with_digit = name.starts_with(|first: char| first.is_ascii_digit());
    (1..=63).contains(&name.len())
        && is_word
        && !starts_with_digit
        && !RESERVED_NAMES.contains(&name)
}

fn how_to_declare(records: Option<&Records<'_>>) -> Html {
    let declarations = records.map(Records::declarations).unwrap_or_default();
    let columns = if declarations.is_empty() {
        r#"status: "text", delay: "bigint""#.to_owned()
    } else {
        declarations.join(", ")
    };
    html! {
        details {
            summary { "This projection declares no columns. Declare them to filter and sort by its fields." }
            p {
                "Add a line like this one at the top of the script, and save it. "
                "An inline projection takes the same " code { "columns" } " in its definition."
            }
            (copyable(&format!("options({{ columns: {{ {columns} }} }});")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn states(documents: &[&str]) -> Vec<PartitionState> {
        let state = |json: &&str| PartitionState {
            state: (*json).to_owned().into(),
            ..PartitionState::default()
        };
        documents.iter().map(state).collect()
    }

    #[test]
    fn only_fields_with_a_valid_name_and_one_type_are_suggested() {
        let states = states(&[
            r#"{"a":1,"b":1,"c":null,"d":1,"e":[],"state":1,"x\" });":1}"#,
            r#"{"a":2,"b":1.5,"c":"x","d":"1","f":true}"#,
        ]);
        let records = Records::of(&states).expect("small objects");
        assert_eq!(
            records.declarations().join(", "),
            r#"a: "bigint", b: "double", c: "text", f: "boolean""#
        );
    }

    #[test]
    fn maps_and_other_values_are_not_split_into_fields() {
        let fields: Vec<String> = (0..=FIELDS_MAX).map(|key| format!("\"{key}\":0")).collect();
        let map = format!("{{{}}}", fields.join(","));
        for other in [map.as_str(), "[1]", "7"] {
            assert!(
                Records::of(&states(&[r#"{"a":1}"#, other])).is_none(),
                "{other}"
            );
        }
    }
}
