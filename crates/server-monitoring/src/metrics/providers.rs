//! Metrics of OIDC providers. The label `provider` has at most 16 values, which administrators choose.

use annals_access::tokens::TokenStatistics;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, IntGaugeVec};

use super::declare::{Declarator, gauge};

pub(super) struct ProviderMetrics {
    keys: IntGaugeVec,
    keys_confirmed: IntGaugeVec,
    failing: IntGaugeVec,
    fetches: IntCounterVec,
    tokens: IntCounterVec,
    /// The providers of the previous scrape. The lock also keeps two scrapes from counting twice.
    reported: Mutex<Vec<String>>,
}

impl ProviderMetrics {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "operation";
        ProviderMetrics {
            keys: d.gauges(
                "annals_oidc_keys",
                &["provider"],
                "The signing keys of an OIDC provider that this node uses. With 0, its tokens get \
                 UNAVAILABLE.",
            ),
            keys_confirmed: d.gauges(
                "annals_oidc_keys_confirmed_timestamp_seconds",
                &["provider"],
                "When the provider last listed its keys, or 0. The node stops using them 24 hours \
                 later.",
            ),
            failing: d.gauges(
                "annals_oidc_provider_failing",
                &["provider"],
                "1 if the latest attempt to get the provider's keys has failed, else 0.",
            ),
            fetches: d.counters(
                "annals_oidc_key_fetches_total",
                &["provider", "result"],
                "Attempts to fetch the provider's keys, or to read its `jwks_file`: `ok` or `failed`.",
            ),
            tokens: d.counters(
                "annals_oidc_tokens_total",
                &["provider", "result"],
                "Tokens that were checked because they were not cached: `verified`, `rejected`, or \
                 `unavailable` for lack of keys.",
            ),
            reported: Mutex::default(),
        }
    }

    /// `statistics` is called under a lock, so that counters never see older numbers after newer ones.
    pub(super) fn refresh(&self, statistics: impl FnOnce() -> Vec<TokenStatistics>) {
        let mut reported = self.reported.lock();
        let statistics = statistics();

        // Drop the series of deleted providers.
        let names: Vec<String> = statistics.iter().map(|one| one.provider.clone()).collect();
        if *reported != names {
            self.keys.reset();
            self.keys_confirmed.reset();
            self.failing.reset();
            self.fetches.reset();
            self.tokens.reset();
            *reported = names;
        }

        for one in &statistics {
            let provider = one.provider.as_str();
            for (gauges, value) in [
                (&self.keys, one.keys.keys as u64),
                (&self.keys_confirmed, one.keys.confirmed_at.unwrap_or(0)),
                (&self.failing, u64::from(one.keys.is_failing)),
            ] {
                gauges.with_label_values(&[provider]).set(gauge(value));
            }
            for (counters, result, total) in [
                (&self.fetches, "ok", one.keys.fetches_succeeded),
                (&self.fetches, "failed", one.keys.fetches_failed),
                (&self.tokens, "verified", one.verified),
                (&self.tokens, "rejected", one.rejected),
                (&self.tokens, "unavailable", one.unavailable),
            ] {
                // The totals start again when the provider's settings change.
                let counter = counters.with_label_values(&[provider, result]);
                if total < counter.get() {
                    counter.reset();
                }
                counter.inc_by(total - counter.get());
            }
        }
    }
}
