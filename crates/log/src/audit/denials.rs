//! Bounds the entries that callers can add to the audit trail at will: denials, and the actions of
//! ordinary accounts that are not commands.
//!
//! A *source* is an account, or an address if the caller is not authenticated. It spends one credit for
//! each entry that is recorded in full, and so does its class. Any other attempt is counted in a summary,
//! and a few summaries are written after each [`PERIOD`].
//!
//! # Invariants
//! - Every attempt is either recorded in full, or counted in exactly one summary.
//! - Accounts and addresses are separate classes, so strangers cannot use up the entries of accounts.
//! - A summary waits for its turn, and keeps counting. It loses the user and the action only if its own
//!   source has too many summaries, and the source only if thousands of sources are active at once.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use annals_quota::Key;

use super::Decision;
use crate::caller::Caller;

/// The interval at which credits are added and summaries are written.
pub(super) const PERIOD: Duration = Duration::from_secs(10);

/// The credits of a source, and those that it regains in a period.
const SOURCE_CREDITS_MAX: u32 = 60;
const SOURCE_CREDITS_PER_PERIOD: u32 = 5;

/// The same for a class.
const CLASS_CREDITS_MAX: u32 = 1_000;
const CLASS_CREDITS_PER_PERIOD: u32 = 30;

/// The number of equal entries in a row that a source can get.
const REPEATS_MAX: u32 = 10;

/// The number of summaries of a class that are written in a period, besides that without a source.
const SUMMARIES_PER_PERIOD: usize = 20;

/// The number of waiting summaries of a source that name a user and an action.
const SOURCE_SUMMARIES_MAX: usize = 4;

/// The number of sources that a class keeps apart.
const SOURCES_MAX: usize = 10_000;

/// The action of a failed login. Its caller has only claimed a name.
const AUTHENTICATE: &str = "authenticate";

/// The attempts that were not recorded in full. Empty fields differ between them.
#[derive(Debug)]
pub(super) struct Summary {
    pub(super) who: String,
    pub(super) action: String,
    pub(super) from: Option<IpAddr>,
    pub(super) decision: Decision,
    /// The time of the first attempt.
    pub(super) since: SystemTime,
    pub(super) count: u64,
}

#[derive(Default)]
pub(super) struct Denials {
    accounts: Class,
    addresses: Class,
    hasher: RandomState,
}

#[derive(Default)]
struct Class {
    spent: u32,
    sources: HashMap<Key, Source>,
    /// The sources that have summaries, in the order in which these are written.
    turns: VecDeque<Key>,
    /// The attempts of the sources beyond [`SOURCES_MAX`].
    others: Option<Summary>,
}

#[derive(Default)]
struct Source {
    spent: u32,
    /// The hash of the latest entry, and the number of times in a row that it was recorded.
    latest: u64,
    repeats: u32,
    summaries: Vec<Summary>,
}

impl Summary {
    fn new(who: &str, action: &str, from: Option<IpAddr>, decision: Decision) -> Summary {
        Summary {
            who: who.to_owned(),
            action: action.to_owned(),
            from,
            decision,
            since: SystemTime::now(),
            count: 0,
        }
    }
}

impl Denials {
    /// Returns true if an attempt is to be recorded in full. Otherwise it has been counted.
    pub(super) fn admit(
        &mut self,
        caller: &Caller,
        action: &str,
        on: &str,
        decision: Decision,
        why: &str,
    ) -> bool {
        let who = caller.name();
        let from = caller.address().map(|address| address.ip());
        let is_account = !who.is_empty() && action != AUTHENTICATE;
        let (class, key) = if is_account {
            (&mut self.accounts, Key::account(who))
        } else {
            (&mut self.addresses, from.map_or(Key::Exempt, Key::address))
        };
        if class.sources.len() >= SOURCES_MAX && !class.sources.contains_key(&key) {
            let others = class
                .others
                .get_or_insert_with(|| Summary::new("", "", None, decision));
            others.count += 1;
            return false;
        }
        let source = class.sources.entry(key.clone()).or_default();

        // Record the attempt if both have credit, unless it only repeats the previous ones.
        let hash = self.hasher.hash_one((who, from, action, on, why));
        let repeats = if source.latest == hash {
            source.repeats
        } else {
            0
        };
        let has_credit = source.spent < SOURCE_CREDITS_MAX && class.spent < CLASS_CREDITS_MAX;
        if has_credit && repeats < REPEATS_MAX {
            source.spent += 1;
            class.spent += 1;
            source.latest = hash;
            source.repeats = repeats + 1;
            return true;
        }

        // Count it with its like, or else with the rest of its source.
        if source.summaries.is_empty() {
            class.turns.push_back(key);
        }
        let mut summary = Summary::new(who, action, from, decision);
        let mut index = source.find(&summary);
        if index.is_none() && source.summaries.len() >= SOURCE_SUMMARIES_MAX {
            summary = if is_account {
                Summary::new(who, "", None, decision)
            } else {
                Summary::new("", "", from, decision)
            };
            let is_rest = |rest: &Summary| rest.action.is_empty() && rest.decision == decision;
            index = source.summaries.iter().position(is_rest);
        }
        match index {
            Some(index) => source.summaries[index].count += 1,
            None => source.summaries.push(Summary {
                count: 1,
                ..summary
            }),
        }
        false
    }

    /// Ends a period, and returns the summaries whose turn it is.
    pub(super) fn end_period(&mut self) -> Vec<Summary> {
        let mut summaries = self.accounts.end_period();
        summaries.extend(self.addresses.end_period());
        summaries
    }
}

impl Class {
    fn end_period(&mut self) -> Vec<Summary> {
        // Sources take turns, so that one with many summaries does not delay the others.
        let mut summaries = Vec::new();
        while summaries.len() < SUMMARIES_PER_PERIOD
            && let Some(key) = self.turns.pop_front()
        {
            let source = self.sources.get_mut(&key).expect("it has summaries");
            summaries.push(source.summaries.remove(0));
            if !source.summaries.is_empty() {
                self.turns.push_back(key);
            }
        }
        summaries.extend(self.others.take());

        self.spent = self.spent.saturating_sub(CLASS_CREDITS_PER_PERIOD);
        self.sources.retain(|_, source| {
            source.spent = source.spent.saturating_sub(SOURCE_CREDITS_PER_PERIOD);
            source.spent > 0 || !source.summaries.is_empty()
        });
        summaries
    }
}

impl Source {
    fn find(&self, like: &Summary) -> Option<usize> {
        self.summaries.iter().position(|summary| {
            summary.who == like.who
                && summary.action == like.action
                && summary.from == like.from
                && summary.decision == like.decision
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use super::*;
    use crate::caller::{Identity, IdentityKind};

    fn caller(name: &str, host: u32) -> Caller {
        Caller::Known(Arc::new(Identity {
            name: name.to_owned(),
            address: Some((Ipv4Addr::from(host), 1234).into()),
            proved: None,
            session: None,
            kind: IdentityKind::Account,
            expires: None,
        }))
    }

    fn log_in(denials: &mut Denials, name: &str, host: u32) -> bool {
        denials.admit(
            &caller(name, host),
            AUTHENTICATE,
            "",
            Decision::Denied,
            "wrong",
        )
    }

    #[test]
    fn a_flood_is_one_summary_and_hides_no_other_attempt_of_its_source() {
        let mut denials = Denials::default();
        let recorded = (0..3_000).filter(|_| log_in(&mut denials, "", 1)).count();
        assert_eq!(recorded, REPEATS_MAX as usize);
        assert!(log_in(&mut denials, "admin", 1));

        let summaries = denials.end_period();
        assert_eq!(summaries.len(), 1);
        assert_eq!(summaries[0].count, 3_000 - u64::from(REPEATS_MAX));
        assert_eq!(summaries[0].from, Some(Ipv4Addr::from(1).into()));
        assert!(denials.end_period().is_empty());
    }

    #[test]
    fn a_source_that_varies_its_attempts_uses_only_its_own_entries() {
        let mut denials = Denials::default();
        let recorded = (0..3_000).filter(|name| log_in(&mut denials, &name.to_string(), 1));
        assert_eq!(recorded.count(), SOURCE_CREDITS_MAX as usize);
        assert!(log_in(&mut denials, "admin", 2));

        let summaries = denials.end_period();
        assert_eq!(summaries.len(), SOURCE_SUMMARIES_MAX + 1);
        let counted: u64 = summaries.iter().map(|summary| summary.count).sum();
        assert_eq!(counted, 3_000 - u64::from(SOURCE_CREDITS_MAX));
    }

    #[test]
    fn allowed_and_denied_attempts_are_counted_apart() {
        let mut denials = Denials::default();
        let ann = caller("ann", 1);
        for decision in [Decision::Allowed, Decision::Denied] {
            for _ in 0..100 {
                denials.admit(
                    &ann,
                    "projections:query",
                    "totals",
                    decision,
                    decision.as_str(),
                );
            }
        }
        let summaries = denials.end_period();
        let counts = Vec::from_iter(
            summaries
                .iter()
                .map(|summary| (summary.decision, summary.count)),
        );
        assert_eq!(counts, [(Decision::Allowed, 90), (Decision::Denied, 90)]);
    }

    #[test]
    fn many_sources_are_bounded_and_counted_and_leave_accounts_their_entries() {
        let mut denials = Denials::default();
        let hosts = 2 * SOURCES_MAX as u32;
        let recorded = (0..hosts).filter(|host| log_in(&mut denials, "ann", *host));
        assert_eq!(recorded.count(), CLASS_CREDITS_MAX as usize);
        assert_eq!(denials.addresses.sources.len(), SOURCES_MAX);
        let ann = caller("ann", 1);
        assert!(denials.admit(&ann, "streams:read", "order-1", Decision::Denied, ""));

        let mut counted = 0;
        while !denials.addresses.sources.is_empty() {
            let summaries = denials.end_period();
            assert!(summaries.len() <= SUMMARIES_PER_PERIOD + 1);
            counted += summaries.iter().map(|summary| summary.count).sum::<u64>();
        }
        assert_eq!(counted, u64::from(hosts - CLASS_CREDITS_MAX));
    }
}
