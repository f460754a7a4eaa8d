//! Metrics of the users file.

use annals_access::users_file::UsersFile;
use prometheus::IntGauge;

use super::declare::{Declarator, gauge};

/// The state of the users file. Both gauges stay 0 on a node without one.
pub(super) struct UsersFileGauges {
    invalid: IntGauge,
    accounts_blocked: IntGauge,
}

impl UsersFileGauges {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "operation";
        UsersFileGauges {
            invalid: d.gauge(
                "annals_users_file_invalid",
                "1 while `users_file` or one of its password files cannot be used, else 0. The \
                 node changes no account meanwhile, and would not start again.",
            ),
            accounts_blocked: d.gauge(
                "annals_users_file_accounts_blocked",
                "Accounts that the leader cannot change as `users_file` declares, such as the \
                 last administrator. 0 on other nodes.",
            ),
        }
    }

    pub(super) fn refresh(&self, file: &UsersFile) {
        self.invalid.set(i64::from(file.is_invalid()));
        self.accounts_blocked
            .set(gauge(file.blocked_accounts() as u64));
    }
}
