//! Limits the sessions, so that one account cannot keep the others out.
//!
//! An account may have half of `--sessions-max`. Administrators have a few more sessions beyond it, so
//! they can log in while all others are in use. Without accounts, a name proves nothing, and only the
//! limit itself applies.

use annals_quota::table::{SQL_RESERVED_SESSIONS, SQL_SESSIONS};
use annals_quota::{Exhausted, Guard, Key, Pool, Size};

use crate::control::Login;
use crate::engine::Error;

pub(super) struct Slots {
    common: Pool,
    reserved: Pool,
}

impl Slots {
    pub(super) fn new(sessions_max: usize) -> Slots {
        let size = Size {
            node: sessions_max,
            share: sessions_max.div_ceil(2),
        };
        Slots {
            common: Pool::with_size(&SQL_SESSIONS, size),
            reserved: Pool::new(&SQL_RESERVED_SESSIONS),
        }
    }

    /// Returns the number of sessions.
    pub(super) fn used(&self) -> usize {
        self.common.usage().used + self.reserved.usage().used
    }

    /// Returns the slot of a new session, or the error for its client.
    pub(super) fn take(&self, login: &Login) -> Result<Guard, Error> {
        let Some(credentials) = &login.credentials else {
            return self.common.try_take(&Key::Exempt, 1).map_err(rejection);
        };
        let key = Key::account(&login.user);
        match self.common.try_take(&key, 1) {
            Err(limit) if credentials.is_admin => {
                let reserved = self.reserved.try_take(&key, 1);
                reserved.map_err(|_| rejection(limit))
            }
            result => result.map_err(rejection),
        }
    }
}

fn rejection(limit: Exhausted) -> Error {
    let message = match limit {
        Exhausted::Share(max) => format!("too many connections: one account may have {max}"),
        Exhausted::Node(_) => "sorry, too many clients already".to_owned(),
    };
    Error::new("53300", message).with_hint("Close idle connections, or raise --sessions-max.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::LoginCredentials;

    /// Opens as many sessions as a user can.
    fn fill(slots: &Slots, user: &str) -> Vec<Guard> {
        let login = Login {
            user: user.to_owned(),
            credentials: Some(LoginCredentials {
                login: user.to_owned(),
                password: String::new(),
                address: ([127, 0, 0, 1], 1).into(),
                is_admin: user == "admin",
                expires: None,
            }),
            parameters: Vec::new(),
            cluster_id: String::new(),
        };
        std::iter::from_fn(|| slots.take(&login).ok()).collect()
    }

    #[test]
    fn an_account_gets_half_of_the_sessions_and_an_administrator_always_gets_one() {
        let slots = Slots::new(32);
        let held = ["eve", "ann", "bob", "admin"].map(|user| fill(&slots, user));
        assert_eq!(held.each_ref().map(Vec::len), [16, 16, 0, 2]);
        assert_eq!(slots.used(), 34);
        drop(held);
        assert_eq!(fill(&slots, "bob").len(), 16);
    }
}
