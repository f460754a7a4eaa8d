//! Metrics of the LDAP directory.

use annals_access::Access;
use prometheus::{IntCounter, IntCounterVec, IntGauge};

use super::declare::Declarator;

/// All of them stay 0 in a cluster without an LDAP provider.
pub(super) struct LdapMetrics {
    checks: IntCounterVec,
    withdrawn: IntCounter,
    failing: IntGauge,
}

impl LdapMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "operation";
        LdapMetrics {
            checks: d.counters(
                "annals_ldap_checks_total",
                &["result"],
                "Logins for which the node asked the LDAP directory, by result: `accepted`, \
                 `rejected` or `unavailable`. Cached results are not counted.",
            ),
            withdrawn: d.counter(
                "annals_ldap_identities_withdrawn_total",
                "Logins whose calls and sessions were ended because the LDAP directory no longer \
                 confirmed the user or the groups.",
            ),
            failing: d.gauge(
                "annals_ldap_failing",
                "1 if the node's latest attempt to use the LDAP directory has failed, else 0.",
            ),
        }
    }

    pub(super) fn refresh(&self, access: &Access) {
        let statistics = access.take_ldap_statistics();
        for (result, count) in [
            ("accepted", statistics.accepted),
            ("rejected", statistics.rejected),
            ("unavailable", statistics.unavailable),
        ] {
            self.checks.with_label_values(&[result]).inc_by(count);
        }
        self.withdrawn.inc_by(statistics.withdrawn);
        self.failing.set(i64::from(access.is_ldap_failing()));
    }
}
