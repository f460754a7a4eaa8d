//! Metrics of API keys.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use annals_access::register;
use annals_store::Store;
use parking_lot::Mutex;
use prometheus::IntGauge;

use super::declare::Declarator;

/// The time before its expiry from which a key counts as expiring.
const WARNING_SECONDS: u64 = 14 * 24 * 60 * 60;

/// The minimum time between two counts. A count reads all accounts, and anyone may request metrics.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The numbers of keys that need attention.
pub(super) struct ApiKeyGauges {
    expiring: IntGauge,
    expired: IntGauge,
    counted_at: Mutex<Option<Instant>>,
}

impl ApiKeyGauges {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "operation";
        ApiKeyGauges {
            expiring: d.gauge(
                "annals_api_keys_expiring",
                "API keys of enabled accounts that expire within 14 days. Up to 10 seconds old.",
            ),
            expired: d.gauge(
                "annals_api_keys_expired",
                "API keys of enabled accounts that have expired and were not revoked. Up to 10 \
                 seconds old.",
            ),
            counted_at: Mutex::new(None),
        }
    }

    /// Counts the keys, unless that was done recently. Blocking.
    pub(super) fn refresh(&self, store: &Store) {
        let mut counted_at = self.counted_at.lock();
        if counted_at.is_some_and(|time| time.elapsed() < REFRESH_INTERVAL) {
            return;
        }
        // The error has been logged. The gauges keep their values.
        let accounts = register::list(store);
        *counted_at = Some(Instant::now());
        let Ok(accounts) = accounts else {
            return;
        };

        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = since_epoch.unwrap_or_default().as_secs();
        let mut expiring = 0;
        let mut expired = 0;
        for stored in accounts.iter().filter(|stored| !stored.account.disabled) {
            for expires in stored.account.keys.iter().filter_map(|key| key.expires) {
                if expires <= now {
                    expired += 1;
                } else if expires <= now + WARNING_SECONDS {
                    expiring += 1;
                }
            }
        }
        self.expiring.set(expiring);
        self.expired.set(expired);
    }
}
