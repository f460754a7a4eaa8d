//! The form that filters states, and the list of the active filters.
//!
//! The form sends a new filter as `column`, `operator` and `value`. A redirect turns them into one more
//! parameter `where`, so that each view has one URL, with the syntax of the HTTP API.

use annals_client::select::{Column, Condition, Value};
use maud::{Html, html};

use crate::parameters::{Parameters, url};
use crate::view::format::clip;
use crate::view::links;
use crate::view::parts::{field, select};

/// The syntax and the label of each operator.
const OPERATORS: [(&str, &str); 10] = [
    ("=", "is"),
    ("!=", "is not"),
    (">", "is greater than"),
    (">=", "is at least"),
    ("<", "is less than"),
    ("<=", "is at most"),
    ("^=", "starts with"),
    ("in", "is one of (a, b)"),
    ("is null", "is missing"),
    ("is not null", "is present"),
];

pub(super) fn form(name: &str, params: &Parameters, columns: &[Column]) -> Html {
    let conditions: Vec<&str> = params.all("where").collect();
    let mut options = Vec::new();
    for column in columns {
        options.push((column.name.as_str(), column.name.as_str()));
    }
    html! {
        form.filters action=(links::states(name)) {
            (field("Partition starts with", "prefix", params.text("prefix")))
            @if !columns.is_empty() {
                (select("Column", "column", "", &options))
                (select("Comparison", "operator", "", &OPERATORS))
                (field("Value", "value", ""))
            }
            @for condition in &conditions { input type="hidden" name="where" value=(condition); }
            @if let Some(order) = params.get("order") { input type="hidden" name="order" value=(order); }
            button { "Filter" }
        }
        .buttons {
            @for (index, condition) in conditions.iter().enumerate() {
                @let others = [&conditions[..index], &conditions[index + 1..]].concat();
                @let text = clip(condition, 60);
                a.button.chip href=(first_page(name, params, &others)) aria-label={ "Remove the filter " (text) } {
                    (text) " ×"
                }
            }
        }
    }
}

/// Returns the URL of the states, with the filter that the form has sent added to the active ones.
pub(super) fn with_added_filter(name: &str, params: &Parameters) -> String {
    let condition = condition(
        params.text("column"),
        params.text("operator"),
        params.text("value"),
    );
    url_with_condition(name, params, &condition.unwrap_or_default())
}

/// Returns the URL of the first page, with one more condition unless that is empty.
pub(super) fn url_with_condition(name: &str, params: &Parameters, condition: &str) -> String {
    let mut conditions: Vec<&str> = params.all("where").collect();
    conditions.push(condition);
    first_page(name, params, &conditions)
}

/// Returns the URL of the first page with these conditions, and with the prefix and order of `params`.
fn first_page(name: &str, params: &Parameters, conditions: &[&str]) -> String {
    let mut pairs = vec![("prefix", params.text("prefix"))];
    pairs.extend(conditions.iter().map(|condition| ("where", *condition)));
    pairs.push(("order", params.text("order")));
    url(&links::states(name), &pairs)
}

/// Returns the fields of the form as a condition, or `None` if they lack a value.
fn condition(column: &str, operator: &str, value: &str) -> Option<String> {
    let value = value.trim();
    if operator.starts_with("is ") {
        return Some(format!("{column} {operator}"));
    }
    if value.is_empty() {
        return None;
    }
    if operator == "in" {
        let list = value
            .strip_prefix('(')
            .and_then(|rest| rest.strip_suffix(')'));
        return Some(format!("{column} in ({})", list.unwrap_or(value)));
    }

    // Quote the value if the parser would not take it literally.
    let plain = format!("{column} {operator} {value}");
    let is_literal = plain
        .parse::<Condition>()
        .is_ok_and(|parsed| parsed.values == [Value::Literal(value.to_owned())]);
    if is_literal {
        Some(plain)
    } else {
        Some(format!(
            "{column} {operator} '{}'",
            value.replace('\'', "''")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::params;

    #[test]
    fn a_value_from_the_form_is_taken_literally() {
        for value in ["Delayed", "null", "=1", "'a'", "O'Hare", "a and b=2"] {
            let text = condition("status", "=", value).expect("a value");
            let parsed: Condition = text.parse().expect("a valid condition");
            assert_eq!(parsed.values, [Value::Literal(value.to_owned())], "{text}");
        }
    }

    #[test]
    fn every_operator_of_the_form_can_be_parsed() {
        for (operator, _) in OPERATORS {
            let text = condition("a", operator, "1").expect("a value");
            assert!(text.parse::<Condition>().is_ok(), "{text}");
        }
    }

    #[test]
    fn a_new_filter_keeps_the_others_and_starts_at_the_first_page() {
        let added = |query: &str| with_added_filter("p", &params(query));
        assert_eq!(
            added("where=a%3D1&order=-b&after=x&column=b&operator=in&value=1,2"),
            "/projections/p/states?where=a%3D1&where=b+in+%281%2C2%29&order=-b"
        );
        assert_eq!(
            added("prefix=f&column=b&operator=%3D&value="),
            "/projections/p/states?prefix=f"
        );
    }
}
