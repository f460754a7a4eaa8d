//! Metrics of selects, on the node that serves them.

use annals_store::SelectSummary;
use prometheus::IntCounterVec;

use super::declare::Declarator;

/// Counters of selects, by the way in which they find their states.
pub struct SelectMetrics {
    selects: IntCounterVec,
    examined: IntCounterVec,
    rows: IntCounterVec,
}

impl SelectMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        const LABELS: [&str; 1] = ["path"];
        d.group = "projection";
        SelectMetrics {
            selects: d.counters(
                "annals_selects_total",
                &LABELS,
                "Selects on the states of projections. The path is `index` if a select reads an \
                 index, and otherwise `partitions`.",
            ),
            examined: d.counters(
                "annals_select_states_examined_total",
                &LABELS,
                "States that selects have read. Far more than the rows returned suggests that an \
                 index is missing.",
            ),
            rows: d.counters(
                "annals_select_rows_total",
                &LABELS,
                "Rows that selects have returned.",
            ),
        }
    }

    /// Counts a select that has its plan.
    pub fn began(&self, select: &SelectSummary) {
        self.selects.with_label_values(&[path(select)]).inc();
    }

    /// Counts the work of one step.
    pub fn stepped(&self, select: &SelectSummary, examined: u64, rows: usize) {
        let labels = [path(select)];
        self.examined.with_label_values(&labels).inc_by(examined);
        self.rows.with_label_values(&labels).inc_by(rows as u64);
    }
}

fn path(select: &SelectSummary) -> &'static str {
    if select.index.is_some() {
        "index"
    } else {
        "partitions"
    }
}
