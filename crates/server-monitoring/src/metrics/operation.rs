//! Metrics of configuration reloads and of the log.

use prometheus::{Gauge, IntCounter, IntCounterVec, IntGauge};

use super::declare::Declarator;
use crate::time::unix_seconds;

/// The configuration as it was last read, and the lines that were logged.
pub(super) struct Operation {
    reload_succeeded: IntGauge,
    reload_at: Gauge,
    log_lines: IntCounterVec,
    log_lines_left_out: IntCounter,
    log_level_temporary: IntGauge,
}

impl Operation {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "operation";
        let operation = Operation {
            reload_succeeded: d.gauge(
                "annals_config_last_reload_success",
                "1 if the configuration was valid when it was last loaded (at startup or on \
                 SIGHUP), else 0.",
            ),
            reload_at: d.real_gauge(
                "annals_config_last_reload_success_timestamp_seconds",
                "When a valid configuration was last read, in Unix seconds.",
            ),
            log_lines: d.counters(
                "annals_log_lines_total",
                &["level"],
                "Lines that were logged.",
            ),
            log_lines_left_out: d.counter(
                "annals_log_lines_left_out_total",
                "Log lines suppressed by the rate limit `log_lines_per_second_max`.",
            ),
            log_level_temporary: d.gauge(
                "annals_log_level_temporary",
                "1 while a temporary log level is set, else 0.",
            ),
        };
        for level in ["error", "warn"] {
            // An alert on the first such line needs the zero before it.
            operation.log_lines.with_label_values(&[level]).reset();
        }
        operation.reloaded(true);
        operation
    }

    /// Records that the configuration was read again.
    pub(super) fn reloaded(&self, usable: bool) {
        self.reload_succeeded.set(i64::from(usable));
        if usable {
            self.reload_at.set(unix_seconds());
        }
    }

    /// Updates the metrics from the counts of the log.
    pub(super) fn refresh(&self, logs: &crate::logs::Logs) {
        for (level, lines) in logs.counted() {
            let counter = self.log_lines.with_label_values(&[level]);
            counter.inc_by(lines.saturating_sub(counter.get()));
        }
        self.log_lines_left_out.inc_by(
            logs.left_out()
                .saturating_sub(self.log_lines_left_out.get()),
        );
        self.log_level_temporary
            .set(i64::from(logs.level().until.is_some()));
    }
}
