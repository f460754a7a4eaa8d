//! The rules of the check, with their advice, and the cases that were found for each.

use std::collections::BTreeMap;

/// The maximum number of examples that a finding keeps. A log can have millions of cases.
const EXAMPLES_MAX: usize = 20;

/// What Annals does with the cases of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The check could not find out.
    Unchecked,
    /// It does not accept them.
    Rejected,
    /// An account loses a permission.
    Denied,
    /// It accepts them, but they need a step of the migration or behave differently.
    Different,
}

/// A difference between KurrentDB and Annals that the check looks for, in the order of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// A part of the source could not be checked.
    Unchecked,
    /// An event that no import accepts.
    Event,
    /// An event in an application's stream whose name starts with `$`.
    SystemName,
    /// An event with invalid tags.
    InvalidTags,
    /// An ACL that cannot be parsed completely.
    InvalidAcl,
    /// Default ACLs or stream policies that cannot be parsed completely.
    InvalidSettings,
    /// The name of an account or a projection.
    Name,
    /// A script that the target rejects.
    Script,
    /// A script that emits to a system stream.
    SystemEmit,
    /// Accounts that may no longer consume from a group.
    Consumers,
    /// Accounts that lose a permission on a stream.
    LostPermission,
    /// Accounts that gain a permission on a stream.
    GainedPermission,
    /// Permissions that are stored in system streams, which are not imported.
    Settings,
    /// A consumer group.
    Group,
    /// A projection.
    Projection,
    /// A projection that emits.
    Emits,
    /// A system projection with other than the default settings.
    Conventions,
    /// An index with `$maxCount` or `$maxAge`.
    IndexRetention,
    /// An event of `$stream_by_category`.
    StreamByCategory,
    /// An event with valid tags.
    Tags,
    /// A link that an application has appended.
    Link,
}

/// The cases of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The rule.
    pub rule: Rule,
    /// The number of cases, at least 1.
    pub count: u64,
    /// The first 20 distinct cases.
    pub examples: Vec<String>,
}

/// The result of a check.
#[derive(Debug, Default)]
pub struct Findings(BTreeMap<Rule, Finding>);

impl Findings {
    /// Returns the findings, the most severe first.
    pub fn iter(&self) -> impl Iterator<Item = &Finding> {
        self.0.values()
    }

    /// Records one case of a rule.
    pub(super) fn add(&mut self, rule: Rule, example: String) {
        let finding = self.0.entry(rule).or_insert_with(|| Finding {
            rule,
            count: 0,
            examples: Vec::new(),
        });
        finding.count += 1;
        if finding.examples.len() < EXAMPLES_MAX && !finding.examples.contains(&example) {
            finding.examples.push(example);
        }
    }
}

impl Severity {
    /// Returns its name in the report.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Unchecked => "unchecked",
            Severity::Rejected => "rejected",
            Severity::Denied => "denied",
            Severity::Different => "different",
        }
    }
}

impl Rule {
    /// Returns what Annals does with its cases.
    pub fn severity(self) -> Severity {
        match self {
            Rule::Unchecked => Severity::Unchecked,
            Rule::Event
            | Rule::SystemName
            | Rule::InvalidTags
            | Rule::InvalidAcl
            | Rule::InvalidSettings
            | Rule::Name
            | Rule::Script
            | Rule::SystemEmit => Severity::Rejected,
            Rule::Consumers | Rule::LostPermission => Severity::Denied,
            Rule::GainedPermission
            | Rule::Settings
            | Rule::Group
            | Rule::Projection
            | Rule::Emits
            | Rule::Conventions
            | Rule::IndexRetention
            | Rule::StreamByCategory
            | Rule::Tags
            | Rule::Link => Severity::Different,
        }
    }

    /// Returns its name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Rule::Unchecked => "unchecked",
            Rule::Event => "events",
            Rule::SystemName => "system-names",
            Rule::InvalidTags => "invalid-tags",
            Rule::InvalidAcl => "invalid-acls",
            Rule::InvalidSettings => "invalid-settings",
            Rule::Name => "names",
            Rule::Script => "scripts",
            Rule::SystemEmit => "system-emits",
            Rule::Consumers => "consumers",
            Rule::LostPermission => "lost-permissions",
            Rule::GainedPermission => "gained-permissions",
            Rule::Settings => "settings",
            Rule::Group => "groups",
            Rule::Projection => "projections",
            Rule::Emits => "emits",
            Rule::Conventions => "conventions",
            Rule::IndexRetention => "index-retention",
            Rule::StreamByCategory => "stream-by-category",
            Rule::Tags => "tags",
            Rule::Link => "links",
        }
    }

    /// Returns the consequence of its cases, and what to do about them.
    pub fn advice(self) -> &'static str {
        match self {
            Rule::Unchecked => {
                "These parts were not checked. Connect to both clusters as an administrator."
            }
            Rule::Event => {
                "These events cannot be imported. Use --rename or --skip-rejected, and change the \
                 applications that write such events."
            }
            Rule::SystemName => {
                "Streams whose names start with $ are imported only with --system, and only \
                 administrators can write them. Move these events to streams with other names."
            }
            Rule::InvalidTags => {
                "The metadata key $tags is reserved for a list of tags. These events are imported, but \
                 an append with such a value is rejected. Use another key."
            }
            Rule::InvalidAcl => {
                "An ACL that is invalid admits only administrators, and one with an unknown key cannot \
                 be written again. Correct the metadata of these streams."
            }
            Rule::InvalidSettings => {
                "These documents are rejected. Correct them before you write them to the new cluster."
            }
            Rule::Name => "These cannot be created under their names. Choose other names.",
            Rule::Script => "The new cluster rejects these scripts. Correct them.",
            Rule::SystemEmit => {
                "An event fails if its handler emits to a stream whose name starts with $. Emit to \
                 another name, and set metadata from a client."
            }
            Rule::Consumers => {
                "These accounts may read the source of a group, but may not consume from it unless they \
                 are listed. Run `annals group consumers SOURCE GROUP --set NAMES`."
            }
            Rule::LostPermission => {
                "These accounts lose a permission. If they need it, name them in the ACL. Without $mw, \
                 only accounts that an ACL does not restrict may write metadata. Only administrators \
                 write system streams."
            }
            Rule::GainedPermission => {
                "These accounts gain a permission. Indexes follow the defaults for application streams, \
                 and show each reader only the entries of streams that it may read."
            }
            Rule::Settings => {
                "These permissions are not imported without --system. Write them to the new cluster before \
                 applications connect: until then, every account may use every stream without an ACL."
            }
            Rule::Group => {
                "Consumer groups, their checkpoints and their parked events are not migrated. Replay the \
                 parked events first, and create each group again."
            }
            Rule::Projection => {
                "Projections are not migrated. Create them again. Only their owners and administrators \
                 can read their states, until you run `annals projection grant`."
            }
            Rule::Emits => {
                "The events that these projections have emitted are imported, and a new projection emits \
                 them again. Create it with a script that does not emit, and then install the real script \
                 with `annals projection rebuild`."
            }
            Rule::Conventions => {
                "These system projections have other than the default settings. Run `annals log \
                 conventions update` before the import, because the indexes cannot be changed afterwards."
            }
            Rule::IndexRetention => {
                "$maxCount and $maxAge do not apply to an index. Set them on the indexed streams."
            }
            Rule::StreamByCategory => {
                "Annals does not write the streams of $stream_by_category. Use `annals stream ls`."
            }
            Rule::Tags => {
                "The metadata key $tags is reserved. Its values are indexed, remain after an erasure, and \
                 need a permission of their own if the defaults are closed."
            }
            Rule::Link => {
                "To append a link, an account must be allowed to read its target, and the target must \
                 exist. Check the applications that write these streams."
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_case_is_counted_and_the_first_distinct_ones_are_kept() {
        let mut findings = Findings::default();
        findings.add(Rule::Link, "a link".to_owned());
        for number in 0..100 {
            findings.add(Rule::Event, (number / 2).to_string());
        }

        let first = findings.iter().next().expect("a finding");
        assert_eq!(first.rule, Rule::Event);
        assert_eq!(first.count, 100);
        assert_eq!(first.examples.len(), EXAMPLES_MAX);
        assert_eq!(first.examples[..2], ["0", "1"]);
    }
}
