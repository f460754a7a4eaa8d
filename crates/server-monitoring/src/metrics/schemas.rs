//! Metrics of the validation of events against their schemas.

use prometheus::IntCounterVec;

use super::declare::Declarator;
use crate::context::Context;

/// Metrics of the validation of events against their schemas.
pub(super) struct SchemaMetrics {
    violations: IntCounterVec,
}

impl SchemaMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "schemas";
        SchemaMetrics {
            violations: d.counters(
                "annals_schema_violations_total",
                &["result"],
                "New events that did not match the schema of their type: `rejected`, or `accepted` because it only warns.",
            ),
        }
    }

    pub(super) fn refresh(&self, context: &Context) {
        let totals = context.log.schema_violations();
        for (result, total) in [("rejected", totals.rejected), ("accepted", totals.accepted)] {
            let counter = self.violations.with_label_values(&[result]);
            counter.inc_by(total.saturating_sub(counter.get()));
        }
    }
}
