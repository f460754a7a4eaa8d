//! The definition of a group: source, start position, filter and settings. `definition_log` stores them.

use annals_core::StreamName;
use annals_core::group::{GroupName, RetryDelay, Settings};
use annals_core::system_streams::group_streams;
use annals_log::resumable::{Work, WorkKind};
use serde::{Deserialize, Serialize};

/// The stream that holds the definitions.
pub(crate) const CONFIGURATION: &str = annals_core::system_streams::names::GROUP_DEFINITIONS;

/// The type of its events.
pub(crate) const CONFIGURATION_TYPE: &str = "$PersistentConfig";

/// The streams that a group writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupStreams {
    /// The stream of checkpoints.
    pub(crate) checkpoints: StreamName,
    /// The stream of parked (dead-lettered) messages, which are links to events.
    pub(crate) parked: StreamName,
}

impl GroupStreams {
    /// Returns the streams of a group, or `None` if their names would be too long.
    pub(crate) fn of(name: &GroupName) -> Option<GroupStreams> {
        let GroupName { source, group } = name;
        Some(GroupStreams {
            checkpoints: StreamName::new(group_streams::checkpoints(source, group)).ok()?,
            parked: StreamName::new(group_streams::parked(source, group)).ok()?,
        })
    }
}

/// The filter of a group on `$all`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Selection {
    /// True if the filter applies to the stream's name, false if to the event's type.
    pub by_stream: bool,
    /// Matches names that start with one of these prefixes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<String>,
    /// Matches names against this regular expression, in .NET's dialect. If set, `prefixes` is empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub regex: String,
}

/// The stored definition of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// The full name.
    #[serde(flatten)]
    pub name: GroupName,
    /// Distinguishes groups of the same name. A group that is deleted and created again gets a new
    /// incarnation, and so parks its messages under different event ids.
    pub incarnation: uuid::Uuid,
    /// The revision or position after which the group starts. `None` starts at the first event. A
    /// start at the end is resolved to a fixed value when the group is created.
    pub after: Option<u64>,
    /// True if the group was defined to start at the end.
    pub from_end: bool,
    /// The filter, for a group on `$all`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<Selection>,
    /// Timeouts, retry and checkpoint limits, buffer sizes and the consumer strategy.
    #[serde(with = "super::settings")]
    pub settings: Settings,
    /// The [share](annals_core::share) of the account that has created it, whoever changes it later.
    /// `None` if an administrator has. It grants no permission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
}

impl Definition {
    /// Returns the streams that the group writes, or `None` if their names would be too long. Such
    /// a group is rejected when it is created.
    pub(crate) fn streams(&self) -> Option<GroupStreams> {
        GroupStreams::of(&self.name)
    }

    /// Returns the work as which the group is suspended, cancelled and retried. Colons in the name of the
    /// group are escaped, so the source ends at the last `::`, and no two groups have the same name.
    pub(crate) fn work(&self) -> Work {
        let group = group_streams::escaped(&self.name.group);
        Work {
            kind: WorkKind::Group,
            name: format!("{}::{group}", self.name.source),
            incarnation: self.incarnation,
        }
    }

    /// Returns the definition that results from an update. The filter cannot be changed.
    ///
    /// Clients send the start position with every update. A start at the end keeps the value that
    /// it was resolved to originally. Otherwise the update would skip the events appended since
    /// then, unless a checkpoint already exists.
    ///
    /// Official clients cannot send a retry delay, so an update without one keeps it.
    pub fn updated(&self, requested: Definition, retry_delay: Option<RetryDelay>) -> Definition {
        Definition {
            settings: Settings {
                retry_delay: retry_delay.unwrap_or(self.settings.retry_delay),
                ..requested.settings
            },
            after: if requested.from_end {
                self.after
            } else {
                requested.after
            },
            selection: self.selection.clone(),
            incarnation: self.incarnation,
            account: self.account.clone(),
            ..requested
        }
    }

    /// Returns a warning for each setting that was changed and may have no effect. `before` is the definition
    /// that this one replaces. Official clients send these settings, so they cannot be rejected.
    pub(crate) fn warnings(&self, before: Option<&Definition>) -> Vec<&'static str> {
        let mut warnings = Vec::new();
        let previous = before.map_or_else(Settings::default, |before| before.settings);
        if self.settings.live_buffer != previous.live_buffer {
            warnings.push(
                "live_buffer_size has no effect; history_buffer_size limits all waiting events",
            );
        }
        if before.is_some_and(|before| before.after != self.after) {
            warnings.push("a new start has no effect once the group has a checkpoint; to move the group, delete it and create it again");
        }
        warnings
    }
}

#[cfg(test)]
impl Definition {
    /// Returns a definition for tests.
    pub(crate) fn example(source: &str, group: &str) -> Definition {
        Definition {
            name: GroupName {
                source: source.into(),
                group: group.into(),
            },
            incarnation: uuid::Uuid::from_u128(9),
            after: Some(7),
            from_end: false,
            selection: (source == "$all").then(|| Selection {
                by_stream: true,
                prefixes: vec!["order-".into()],
                regex: String::new(),
            }),
            settings: Settings {
                strategy: annals_core::group::Strategy::PinnedByCorrelation,
                retry_delay: RetryDelay::RECOMMENDED,
                ..Settings::default()
            },
            account: Some("ann".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition_log::{Change, Definitions};

    #[test]
    fn a_change_that_may_have_no_effect_is_warned_about() {
        let before = Definition::example("orders", "g");
        assert!(before.warnings(None).is_empty());
        assert!(before.warnings(Some(&before)).is_empty());

        let mut changed = before.clone();
        changed.settings.live_buffer += 1;
        changed.after = None;
        assert_eq!(changed.warnings(None).len(), 1);
        assert_eq!(changed.warnings(Some(&before)).len(), 2);
    }

    fn definition(source: &str, group: &str) -> Definition {
        Definition::example(source, group)
    }

    #[test]
    fn no_two_groups_are_the_same_work() {
        for (source, group, name) in [
            ("a::b", "c", "a::b::c"),
            ("a", "b::c", "a::b%3A%3Ac"),
            ("a", "b%3A%3Ac", "a::b%253A%253Ac"),
            ("a:", "b", "a:::b"),
            ("a", ":b", "a::%3Ab"),
        ] {
            assert_eq!(definition(source, group).work().name, name);
        }

        let deleted = definition("a", "b");
        let created_again = Definition {
            incarnation: uuid::Uuid::from_u128(10),
            account: None,
            ..deleted.clone()
        };
        assert_ne!(created_again.work(), deleted.work());
        let updated = deleted.updated(created_again, None);
        assert_eq!(updated.work(), deleted.work());
        assert_eq!(updated.account, deleted.account);
    }

    #[test]
    fn definitions_are_read_back() {
        for definition in [definition("orders", "a"), definition("$all", "b::c")] {
            let change = Definitions::default().defining(definition);
            assert_eq!(Change::decode(&change.encode()).expect("readable"), change);
        }
    }

    #[test]
    fn an_update_does_not_skip_pending_events() {
        let before = Definition {
            after: Some(3),
            from_end: true,
            ..definition("orders", "a")
        };
        let settings = Settings {
            max_retries: 99,
            ..Settings::default()
        };
        let new = uuid::Uuid::from_u128(1);
        let requested = |after, from_end| Definition {
            after,
            from_end,
            settings,
            incarnation: new,
            ..before.clone()
        };
        let at_the_end_now = before.updated(requested(Some(8), true), Some(RetryDelay::NONE));
        assert_eq!(
            (at_the_end_now.after, at_the_end_now.settings),
            (Some(3), settings)
        );
        assert_eq!(at_the_end_now.incarnation, before.incarnation);
        assert_eq!(
            before.updated(requested(Some(5), false), None).after,
            Some(5),
            "an explicit start position is applied"
        );
        let from_start = Definition {
            after: None,
            from_end: false,
            ..before.clone()
        };
        assert_eq!(
            from_start.updated(requested(Some(8), true), None).after,
            None,
            "it is the default of some clients"
        );
    }

    #[test]
    fn an_update_without_a_retry_delay_keeps_it() {
        let before = definition("orders", "a");
        let requested = Definition {
            settings: Settings::default(),
            ..before.clone()
        };
        let updated = before.updated(requested, None);
        assert_eq!(updated.settings.retry_delay, RetryDelay::RECOMMENDED);
    }

    #[test]
    fn streams_of_a_group_have_the_names_of_the_protocol() {
        let streams = definition("$all", "b:c").streams().expect("valid");
        assert_eq!(
            streams.parked.as_str(),
            "$persistentsubscription-$all::b:c-parked"
        );
        assert_eq!(
            streams.checkpoints.as_str(),
            "$persistentsubscription-$all::b:c-checkpoint"
        );
        assert_eq!(definition(&"x".repeat(500), "g").streams(), None);
    }

    #[test]
    fn two_groups_never_write_to_the_same_streams() {
        let names = [
            ("X::Invoice", "mailer"),
            ("X", "Invoice::mailer"),
            ("X", "Invoice%3A%3Amailer"),
            ("X", "Invoice:mailer"),
            ("X:", "a"),
            ("X", ":a"),
            ("X:", ":a"),
            ("X", "::a"),
        ];
        let parked = names.map(|(source, group)| {
            let streams = definition(source, group).streams();
            streams.expect("valid").parked
        });
        let different = std::collections::BTreeSet::from(parked.clone());
        assert_eq!(different.len(), names.len(), "{parked:?}");

        // Ordinary groups have the names that applications expect.
        let plain = |name| format!("$persistentsubscription-{name}-parked");
        assert_eq!(parked[0].as_str(), plain("X::Invoice::mailer"));
        assert_eq!(parked[3].as_str(), plain("X::Invoice:mailer"));
    }
}
