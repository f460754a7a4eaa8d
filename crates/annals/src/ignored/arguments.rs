//! Arguments that have no effect in a command, or in combination with others.
//!
//! Prefer `conflicts_with` and `requires` at the argument. The table here is for what they cannot
//! express: a global flag, one that a group of commands shares, that has a variable, or that depends on a
//! value.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use crate::failure::Failure;

/// Flags that have no effect under a condition.
struct Rule {
    /// The commands to which it applies.
    commands: &'static [&'static str],
    /// The ids of the flags.
    flags: &'static [&'static str],
    condition: Condition,
    reaction: Reaction,
}

/// When the flags of a rule have no effect. Arguments are named by their ids.
enum Condition {
    Always,
    With(&'static str),
    Without(&'static str),
    /// The argument has this value, even if by default.
    Is(&'static str, &'static str),
    IsNot(&'static str, &'static str),
}

enum Reaction {
    /// The command would act on another server than the user may expect.
    Reject,
    /// The command does what was asked for. Scripts often pass the same flags to every command.
    Warn,
}

const SERVER: &[&str] = &["server", "context"];
const OF_ONE_NODE: &[&str] = &["node drain", "node resume", "node check", "node show"];

/// The commands that connect to no server.
pub(super) const WITHOUT_SERVER: &[&str] = &[
    "dev",
    "serve",
    "new",
    "projection test",
    "user key generate",
    "cluster certs",
    "node recover",
    "node verify",
    "node config",
    "backup ls",
    "backup verify",
    "backup restore",
    "context create",
    "context ls",
    "context select",
    "context delete",
    "explain",
    "completion",
    "reference",
    "projector",
];

/// The commands whose output has only one format.
pub(crate) const WITHOUT_FORMATS: &[&str] = &[
    "dev",
    "serve",
    "new",
    "catalog export",
    "schema infer",
    "schema show",
    "connector run",
    "auth logout",
    "auth token",
    "cluster certs",
    "node config",
    "context create",
    "context select",
    "context delete",
    "completion",
    "reference",
    "projector",
];

const RULES: &[Rule] = &[
    Rule {
        commands: OF_ONE_NODE,
        flags: SERVER,
        condition: Condition::With("local"),
        reaction: Reaction::Reject,
    },
    Rule {
        commands: OF_ONE_NODE,
        flags: &["config"],
        condition: Condition::Without("local"),
        reaction: Reaction::Reject,
    },
    Rule {
        commands: &["dev", "serve", "new", "context create"],
        flags: SERVER,
        condition: Condition::Always,
        reaction: Reaction::Reject,
    },
    Rule {
        commands: &["auth login", "auth logout", "auth token"],
        flags: &["server"],
        condition: Condition::Always,
        reaction: Reaction::Reject,
    },
    Rule {
        commands: WITHOUT_SERVER,
        flags: SERVER,
        condition: Condition::Always,
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["doctor"],
        flags: SERVER,
        condition: Condition::With("offline"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["node drain"],
        flags: &["timeout"],
        condition: Condition::With("force"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["cluster remove"],
        flags: &["yes"],
        condition: Condition::With("force"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: WITHOUT_FORMATS,
        flags: &["output"],
        condition: Condition::Always,
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["connector apply"],
        flags: &[
            "secrets_dir",
            "env_prefix",
            "files_dir",
            "s3_buckets",
            "aws_queues",
        ],
        condition: Condition::With("no_check"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["cluster bench read"],
        flags: &["streams", "prefix", "prepare", "rate", "seconds", "warm_up"],
        condition: Condition::Is("what", "all"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["cluster bench read"],
        flags: &["positions"],
        condition: Condition::IsNot("what", "all"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["cluster bench read"],
        flags: &["bytes"],
        condition: Condition::Without("prepare"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["cluster bench append"],
        flags: &["in_flight"],
        condition: Condition::IsNot("mode", "batch"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["cluster bench mixed"],
        flags: &["append_rate"],
        condition: Condition::Is("appenders", "0"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["cluster bench mixed"],
        flags: &["read_rate", "read_events", "consistency"],
        condition: Condition::Is("readers", "0"),
        reaction: Reaction::Warn,
    },
    Rule {
        commands: &["cluster bench mixed"],
        flags: &["to"],
        condition: Condition::Is("subscriptions", "0"),
        reaction: Reaction::Warn,
    },
];

/// The options of a node that `annals dev` derives from its own flags.
const SET_BY_DEV: [&str; 4] = ["listen", "bootstrap", "data", "insecure"];

/// Returns the words of the command, such as `stream read`, and its arguments.
pub(crate) fn command_of(mut matches: &ArgMatches) -> (String, &ArgMatches) {
    let mut words = Vec::new();
    while let Some((word, inner)) = matches.subcommand() {
        words.push(word);
        matches = inner;
    }
    (words.join(" "), matches)
}

/// Returns the error for a global option that is repeated or contradicted across the words of a command.
///
/// The parser compares only options that no such word separates, and otherwise takes the last. So
/// this parses the line again, with the words moved to the front.
pub(crate) fn conflict(
    cli: &mut Command,
    line: &[OsString],
    matches: &ArgMatches,
) -> Option<clap::Error> {
    let mut moved = line.to_vec();
    let (command, _) = command_of(matches);
    for (index, word) in command.split(' ').enumerate() {
        let rest = moved.get_mut(index + 1..)?;
        let found = rest
            .iter()
            .position(|argument| argument.to_str() == Some(word))?;
        rest[..=found].rotate_right(1);
    }
    if moved == line {
        return None;
    }
    let error = cli.try_get_matches_from_mut(moved).err();
    error.filter(|error| error.kind() == ErrorKind::ArgumentConflict)
}

/// Returns a warning for each argument that has no effect.
///
/// # Errors
/// The command must not run with such an argument.
pub(crate) fn check(matches: &ArgMatches) -> Result<Vec<String>, Failure> {
    let (command, matches) = command_of(matches);
    if command == "serve" || command == "dev" {
        check_options(&command, matches)?;
    }

    let mut warnings = Vec::new();
    for rule in RULES {
        if !rule.commands.contains(&command.as_str()) || !rule.condition.holds(matches) {
            continue;
        }
        for id in rule.flags.iter().filter(|id| is_given(matches, id)) {
            let when = rule.condition.describe(&command);
            let message = format!("{} has no effect {when}", flag(id));
            match rule.reaction {
                Reaction::Reject => return Err(Failure::usage(message)),
                Reaction::Warn => warnings.push(message),
            }
        }
    }
    Ok(warnings)
}

/// Rejects `--set` for an option that the command also sets in another way.
fn check_options(command: &str, matches: &ArgMatches) -> Result<(), Failure> {
    for pair in matches.get_many::<String>("set").into_iter().flatten() {
        let Some((name, _)) = pair.split_once('=') else {
            continue;
        };
        let name = name.trim();
        if is_given(matches, name) {
            return Err(Failure::usage(format!(
                "{} and --set {name} set the same option; use only one of them",
                flag(name)
            )));
        }
        if command == "dev" && SET_BY_DEV.contains(&name) {
            return Err(Failure::usage(format!(
                "--set {name} has no effect in `annals dev`; use its flags, or `annals serve`"
            )));
        }
    }
    Ok(())
}

impl Condition {
    fn holds(&self, matches: &ArgMatches) -> bool {
        let has_value = |id: &str, wanted: &str| {
            let mut values = matches.get_raw(id).into_iter().flatten();
            values.any(|value| value.to_str() == Some(wanted))
        };
        match *self {
            Condition::Always => true,
            Condition::With(id) => is_given(matches, id),
            Condition::Without(id) => !is_given(matches, id),
            Condition::Is(id, value) => has_value(id, value),
            Condition::IsNot(id, value) => !has_value(id, value),
        }
    }

    /// Completes the words "… has no effect".
    fn describe(&self, command: &str) -> String {
        match *self {
            Condition::Always => format!("in `annals {command}`"),
            Condition::With(id) => format!("with {}", flag(id)),
            Condition::Without(id) => format!("without {}", flag(id)),
            Condition::Is(id, value) => format!("with {} {value}", flag(id)),
            Condition::IsNot(id, value) => format!("without {} {value}", flag(id)),
        }
    }
}

/// Returns true if the argument is on the command line, and not from a variable or a default.
pub(super) fn is_given(matches: &ArgMatches, id: &str) -> bool {
    // `value_source` panics if the command has no such argument.
    matches.ids().any(|present| present.as_str() == id)
        && matches.value_source(id) == Some(ValueSource::CommandLine)
}

fn flag(id: &str) -> String {
    format!("--{}", id.replace('_', "-"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    fn checked(line: &str) -> Result<Vec<String>, String> {
        let matches = Cli::command().try_get_matches_from(line.split(' '));
        check(&matches.expect("a valid command")).map_err(|failure| failure.text())
    }

    #[test]
    fn every_rule_names_existing_commands_and_flags() {
        let mut cli = Cli::command();
        cli.build();
        for rule in RULES {
            let mut ids = rule.flags.to_vec();
            match rule.condition {
                Condition::Always => {}
                Condition::With(id)
                | Condition::Without(id)
                | Condition::Is(id, _)
                | Condition::IsNot(id, _) => ids.push(id),
            }
            for name in rule.commands {
                let mut command = &cli;
                for word in name.split(' ') {
                    command = command.find_subcommand(word).expect(name);
                }
                for id in &ids {
                    let mut arguments = command.get_arguments();
                    let found = arguments.find(|argument| argument.get_id().as_str() == *id);
                    let long = found.and_then(clap::Arg::get_long);
                    assert_eq!(long, flag(id).strip_prefix("--"), "{name}");
                }
            }
        }
    }

    #[test]
    fn a_command_that_could_act_on_an_unexpected_server_is_rejected() {
        for (line, error) in [
            (
                "annals node drain --local --server a",
                "--server has no effect with --local",
            ),
            (
                "annals node --context a resume --local",
                "--context has no effect with --local",
            ),
            (
                "annals node drain --config a.toml",
                "--config has no effect without --local",
            ),
        ] {
            assert_eq!(checked(line), Err(error.to_owned()));
        }
    }

    #[test]
    fn global_options_conflict_in_any_position() {
        for (line, is_rejected) in [
            ("annals --server a auth whoami --server b", true),
            ("annals --server=a auth --server=b whoami", true),
            ("annals -o json stream ls --output table", true),
            ("annals --server a stream ls --context b", true),
            ("annals --server a stream -o json read read", false),
            ("annals -o json stream append s --type A --data -o", false),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let mut cli = Cli::command();
            let matches = cli.try_get_matches_from_mut(&words).expect(line);
            let error = conflict(&mut cli, &words, &matches);
            assert_eq!(error.is_some(), is_rejected, "{line}");
        }
    }

    #[test]
    fn a_harmless_flag_without_effect_is_warned_about() {
        for (line, warning) in [
            (
                "annals backup ls --from d --server a",
                "--server has no effect in `annals backup ls`",
            ),
            (
                "annals cluster bench append --in-flight 8",
                "--in-flight has no effect without --mode batch",
            ),
            (
                "annals cluster bench mixed --readers 0 --read-rate 5",
                "--read-rate has no effect with --readers 0",
            ),
            (
                "annals cluster bench read --warm-up 1",
                "--warm-up has no effect with --what all",
            ),
            (
                "annals cluster bench read --what single --positions dense",
                "--positions has no effect without --what all",
            ),
        ] {
            assert_eq!(checked(line), Ok(vec![warning.to_owned()]));
        }
    }

    #[test]
    fn defaults_and_flags_with_an_effect_are_not_reported() {
        for line in [
            "annals node drain --local --force",
            "annals node show --local --config a.toml",
            "annals backup create --to d --server a",
            "annals cluster bench read --what stream --prepare --bytes 1 --seconds 1",
            "annals connector run",
            "annals auth login --context a",
            "annals serve --set listen=127.0.0.1:1 --log debug",
            "annals dev",
        ] {
            assert_eq!(checked(line), Ok(Vec::new()), "{line}");
        }
    }

    #[test]
    fn an_option_cannot_be_set_in_two_ways() {
        assert!(checked("annals serve --log debug --set log=warn").is_err());
        assert!(checked("annals dev --set listen=0.0.0.0:2113").is_err());
    }
}
