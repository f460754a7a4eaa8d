//! The rules for the definitions of projections, which KurrentDB stores in `$projections-NAME`.

use std::collections::BTreeMap;

use annals_core::projection::{DELETED, Name, UPDATED, is_restatement};
use annals_core::system_streams::metadata_keys::CORRELATION_ID;
use annals_core::system_streams::names;

use super::{Findings, Rule};
use crate::line::PortableEvent;

/// The functions that write to the stream that their first argument names.
const EMITTERS: [&str; 3] = ["emit", "linkTo", "linkStreamTo"];

/// The latest definition of each projection that is not deleted, by name.
#[derive(Default)]
pub(super) struct Definitions(BTreeMap<String, Definition>);

struct Definition {
    /// The script, or the settings of a system projection.
    query: String,
    may_emit: bool,
    /// 0 and 1 select the first engine.
    engine_version: u64,
}

impl Definitions {
    /// Notes the next event of the source.
    pub(super) fn observe(&mut self, event: &PortableEvent) {
        let Some(name) = event.stream.strip_prefix(names::PROJECTION) else {
            return;
        };
        let is_set = |key: &str| annals_json::field::<bool>(&event.data, key) == Some(true);
        if event.event_type == DELETED {
            let deleted = String::from_utf8_lossy(&event.data).into_owned();
            self.0.remove(&deleted);
        } else if event.event_type == UPDATED && is_set("deleted") {
            self.0.remove(name);
        } else if event.event_type == UPDATED && !is_restatement(&event.data) {
            let definition = Definition {
                query: annals_json::field::<String>(&event.data, "query").unwrap_or_default(),
                may_emit: is_set("emitEnabled"),
                engine_version: annals_json::field::<u64>(&event.data, "engineVersion")
                    .unwrap_or(0),
            };
            self.0.insert(name.to_owned(), definition);
        }
    }

    /// Returns the names and the scripts of the projections that are not system projections.
    pub(super) fn scripts(&self) -> Vec<(&str, &str)> {
        let mut scripts = Vec::new();
        for (name, definition) in &self.0 {
            if !is_system(name) {
                scripts.push((name.as_str(), definition.query.as_str()));
            }
        }
        scripts
    }

    /// Checks the definitions, except for what only a script engine can find.
    pub(super) fn check(&self, findings: &mut Findings) {
        for (name, definition) in &self.0 {
            let query = &definition.query;
            if is_system(name) {
                if changes_conventions(name, query) {
                    findings.add(Rule::Conventions, format!("{name}: {query:?}"));
                }
                continue;
            }

            findings.add(Rule::Projection, format!("{name:?}"));
            if let Err(error) = Name::new(name.clone()) {
                findings.add(Rule::Name, format!("the projection {name:?}: {error}"));
            }
            if definition.engine_version > 1 {
                findings.add(
                    Rule::Script,
                    format!("{name:?}: only engine version 1 is supported"),
                );
            }
            // Such a script compiles, and does nothing in KurrentDB.
            if !call_arguments(query, &["copyTo"]).is_empty() {
                findings.add(Rule::Script, format!("{name:?}: copyTo fails its event"));
            }
            let targets = call_arguments(query, &EMITTERS);
            if definition.may_emit && !targets.is_empty() {
                findings.add(Rule::Emits, format!("{name:?}"));
            }
            if targets.into_iter().any(starts_with_system_name) {
                findings.add(Rule::SystemEmit, format!("{name:?}"));
            }
        }
    }
}

fn is_system(name: &str) -> bool {
    let projections = [
        "$by_category",
        "$by_correlation_id",
        "$by_event_type",
        "$stream_by_category",
        names::STREAMS,
    ];
    projections.contains(&name)
}

/// True if a system projection has other settings than the default naming conventions.
fn changes_conventions(name: &str, settings: &str) -> bool {
    match name {
        "$by_category" => !settings.split_whitespace().eq(["first", "-"]),
        "$by_correlation_id" => {
            annals_json::field::<String>(settings.as_bytes(), "correlationIdProperty")
                .is_some_and(|key| key != CORRELATION_ID)
        }
        _ => false,
    }
}

/// Returns the rest of a script after the opening parenthesis of each call of these functions. This is
/// a text search, so it also finds calls in comments.
fn call_arguments<'a>(script: &'a str, functions: &[&str]) -> Vec<&'a str> {
    let mut arguments = Vec::new();
    for &function in functions {
        for (start, _) in script.match_indices(function) {
            let is_suffix = script[..start].ends_with(char::is_alphanumeric);
            let rest = script[start + function.len()..].trim_start();
            if !is_suffix && let Some(rest) = rest.strip_prefix('(') {
                arguments.push(rest.trim_start());
            }
        }
    }
    arguments
}

/// True if source code starts with a string literal that starts with `$`.
fn starts_with_system_name(code: &str) -> bool {
    let is_placeholder = code.starts_with("`${");
    let literal = code.strip_prefix(['"', '\'', '`']);
    !is_placeholder && literal.is_some_and(|literal| literal.starts_with('$'))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::line::tests::event;

    fn defined(name: &str, query: &str, deleted: bool) -> PortableEvent {
        let data = json!({ "query": query, "emitEnabled": true, "deleted": deleted });
        event(&format!("$projections-{name}"), UPDATED, &data.to_string())
    }

    fn rules(name: &str, query: &str) -> Vec<Rule> {
        let mut definitions = Definitions::default();
        definitions.observe(&defined(name, query, false));
        let mut findings = Findings::default();
        definitions.check(&mut findings);
        findings.iter().map(|finding| finding.rule).collect()
    }

    #[test]
    fn only_the_latest_scripts_of_existing_projections_are_compiled() {
        let mut definitions = Definitions::default();
        for next in [
            defined("kept", "old", false),
            defined("kept", "new", false),
            defined("flagged", "a", false),
            defined("flagged", "a", true),
            defined("listed", "b", false),
            event("$projections-$all", DELETED, "listed"),
            defined("$by_category", "first\r\n-", false),
            event("$projections-kept-result", "Result", "{}"),
        ] {
            definitions.observe(&next);
        }
        assert_eq!(definitions.scripts(), [("kept", "new")]);
    }

    #[test]
    fn emits_are_found_and_those_to_system_streams_are_rejected() {
        assert_eq!(rules("p", "s.emitted++; remit(1)"), [Rule::Projection]);
        for script in ["emit('a', 'T', {})", "linkTo(`${e.streamId}-x`, e)"] {
            assert_eq!(rules("p", script), [Rule::Projection, Rule::Emits]);
        }
        for script in ["emit('$$a', 'T', {})", "linkTo ( \"$x-\" + id, e)"] {
            let expected = [Rule::SystemEmit, Rule::Projection, Rule::Emits];
            assert_eq!(rules("p", script), expected);
        }
    }

    #[test]
    fn copy_to_and_the_second_engine_are_rejected() {
        assert_eq!(
            rules("p", "copyTo('a', e)"),
            [Rule::Script, Rule::Projection]
        );

        let mut definitions = Definitions::default();
        definitions.observe(&event("$projections-p", UPDATED, r#"{"engineVersion":2}"#));
        let mut findings = Findings::default();
        definitions.check(&mut findings);
        assert!(findings.iter().any(|finding| finding.rule == Rule::Script));
    }

    #[test]
    fn only_changed_system_projections_are_reported() {
        let default_key = r#"{"correlationIdProperty":"$correlationId"}"#;
        let other_key = r#"{"correlationIdProperty":"flow"}"#;
        assert!(rules("$by_category", "first\r\n-").is_empty());
        assert!(rules("$by_correlation_id", default_key).is_empty());
        assert!(rules("$streams", "").is_empty());
        assert_eq!(rules("$by_category", "last\n-"), [Rule::Conventions]);
        assert_eq!(rules("$by_correlation_id", other_key), [Rule::Conventions]);
    }
}
