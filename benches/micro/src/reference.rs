//! The fixed counts that limit the sum of all changes.
//!
//! The baseline follows the code, so many small changes can each pass and still add up. No command
//! rewrites the reference. Growth beyond the tolerance must be accepted by hand, with its cause.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

use crate::baseline::Baseline;
use crate::verdict::TOLERANCE_PERCENT;

/// The contents of `reference.json`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reference {
    /// Versions of the tools, as in the baseline.
    built_with: BTreeMap<String, String>,
    /// Instructions by benchmark.
    pub(crate) instructions: BTreeMap<String, u64>,
    /// Growth beyond the tolerance, by benchmark.
    accepted: BTreeMap<String, AcceptedGrowth>,
}

/// A limit that replaces the tolerance for one benchmark.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct AcceptedGrowth {
    /// The largest growth over the reference, inclusive.
    percent_max: u64,
    /// What the additional instructions do.
    cause: String,
}

impl Reference {
    pub(crate) fn load(path: &Path) -> anyhow::Result<Self> {
        Ok(serde_json::from_str(&std::fs::read_to_string(path)?)?)
    }

    /// Returns a sentence for each problem of a run that used the tools of the baseline.
    pub(crate) fn failures(&self, now: &Baseline) -> Vec<String> {
        // This is not a skip: otherwise an update of the baseline could disable the reference.
        if self.built_with != now.built_with {
            return vec![
                "the baseline and the reference were made with different tools".to_owned(),
            ];
        }

        let mut failures = Vec::new();
        for (name, count) in &now.instructions {
            let Some(reference) = self.instructions.get(name) else {
                failures.push(format!("{name} has no reference"));
                continue;
            };
            let accepted = self.accepted.get(name);
            let percent_max = accepted.map_or(TOLERANCE_PERCENT, |growth| growth.percent_max);
            if *count > reference + reference * percent_max / 100 {
                failures.push(format!(
                    "{name} has grown by more than {percent_max} % over its reference"
                ));
            }
        }
        for (name, growth) in &self.accepted {
            if !now.instructions.contains_key(name) {
                failures.push(format!("{name} has an accepted growth and was not run"));
            }
            if growth.cause.trim().is_empty() {
                failures.push(format!("the accepted growth of {name} has no cause"));
            }
        }
        failures
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Compares a run with a reference in which the benchmark `a` has 100 instructions.
    fn failures(accepted: Value, now: Value) -> Vec<String> {
        let reference = json!({"built_with": {}, "instructions": {"a": 100}, "accepted": accepted});
        let reference: Reference = serde_json::from_value(reference).expect("a reference");
        reference.failures(&serde_json::from_value(now).expect("counts"))
    }

    fn run(name: &str, count: u64) -> Value {
        json!({"built_with": {}, "instructions": {name: count}})
    }

    #[test]
    fn growth_beyond_the_tolerance_fails() {
        assert!(failures(json!({}), run("a", 105)).is_empty());
        assert_eq!(
            failures(json!({}), run("a", 106)),
            ["a has grown by more than 5 % over its reference"]
        );
    }

    #[test]
    fn an_accepted_growth_has_a_limit_and_a_cause() {
        let accepted = |cause: &str| json!({"a": {"percent_max": 10, "cause": cause}});
        assert!(failures(accepted("a new check"), run("a", 110)).is_empty());
        assert_eq!(
            failures(accepted("a new check"), run("a", 111)),
            ["a has grown by more than 10 % over its reference"]
        );
        assert_eq!(
            failures(accepted(""), run("a", 110)),
            ["the accepted growth of a has no cause"]
        );
    }

    #[test]
    fn a_renamed_benchmark_does_not_escape_its_reference() {
        let accepted = json!({"a": {"percent_max": 10, "cause": "a new check"}});
        assert_eq!(
            failures(accepted, run("b", 1)),
            [
                "b has no reference",
                "a has an accepted growth and was not run"
            ]
        );
    }

    #[test]
    fn a_reference_of_other_tools_than_the_baseline_fails() {
        let now = json!({"built_with": {"rustc": "1.96"}, "instructions": {"a": 100}});
        assert_eq!(failures(json!({}), now).len(), 1);
    }
}
