//! The integration tests of the checker: valid and invalid histories, and its program.

mod command;
mod differential;
mod edn;
mod edn_suffixes;
mod exported;
mod fake;
mod for_properties;
mod golden;
mod golden_bad;
mod golden_bad_groups;
mod golden_bad_projections;
mod golden_scavenges;
mod large;
mod mutations;
mod no_false_alarm;
mod report;
