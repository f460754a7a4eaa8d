//! Finds the command that a user means by a name that does not exist.
//!
//! There are no aliases, so that scripts and the manual have one name for each command. Instead, the
//! error names the commands whose words are most like those that were typed.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::layers::distance;

/// Words of commands, each with the words that people use for it.
const SYNONYMS: &[(&str, &str)] = &[
    ("ls", "list"),
    ("show", "info status get describe inspect members health"),
    ("create", "add new place erase redact"),
    ("update", "edit set change modify alter"),
    ("apply", "deploy set update"),
    ("delete", "rm remove del drop lift clear"),
    ("pause", "disable stop suspend"),
    ("resume", "enable start"),
    ("parked", "failed dead-letters dlq"),
    ("retry", "replay"),
    ("drop", "drop-parked skip delete rm clear"),
    ("read", "cat events"),
    ("tail", "follow watch subscribe"),
    ("append", "write publish"),
    ("test", "try"),
    ("set", "update edit"),
    ("revoke", "delete rm remove"),
    ("remove", "delete rm"),
    ("select", "use"),
    ("meta", "metadata"),
    ("log", "all events"),
    ("scavenge", "compact"),
    ("group", "psub subscription subscriptions sub consumer"),
    ("user", "account accounts"),
    ("key", "api-key apikey"),
    ("policy", "policies acl permissions"),
    ("erasure", "erase redact"),
];

/// Guesses whose command cannot be found by its words.
const PHRASES: &[(&str, &str)] = &[
    ("status", "cluster show"),
    ("version", "--version"),
    ("metrics", "reference metrics"),
    ("event redact", "erasure create --event EVENT"),
    ("stream erase", "erasure create STREAM"),
    ("stream create", "stream append"),
    ("projection result", "projection state NAME --result"),
    ("projection partitions", "projection state NAME --all"),
    ("projection find", "projection state NAME --where CONDITION"),
    ("connector skip", "connector parked drop NAME --event EVENT"),
];

/// Returns true if at most a third of a name has to change to get the typed word, ignoring case.
pub(crate) fn is_similar(name: &str, typed: &str) -> bool {
    distance(&name.to_lowercase(), &typed.to_lowercase()) * 3 <= name.chars().count()
}

/// Returns the error for a command line that has an unknown command, or `None` if it has none.
pub(crate) fn error(
    cli: &Command,
    arguments: impl Iterator<Item = OsString>,
) -> Option<clap::Error> {
    // Follow the words for as long as they name commands.
    let words = command_words(arguments);
    let mut parent = cli;
    let mut depth = 0;
    while let Some(command) = parent.find_subcommand(words.get(depth)?) {
        parent = command;
        depth += 1;
    }
    let (known, unknown) = words.split_at(depth);
    let path: String = known.iter().map(|word| format!("{word} ")).collect();

    let mut text = format!(
        "there is no command `annals {path}{}`\n",
        unknown.first()?.escape_debug()
    );
    let suggested = match phrase(&words) {
        Some(command) => vec![command.to_owned()],
        None => best_matches(parent, unknown)
            .iter()
            .map(|rest| format!("{path}{rest}"))
            .collect(),
    };
    if suggested.is_empty() {
        text.push_str("\nThe commands are:\n");
        for command in visible(parent) {
            text.push_str(&format!("  annals {path}{}\n", command.get_name()));
        }
    } else {
        text.push_str("\nDid you mean:\n");
        for command in suggested {
            text.push_str(&format!("  annals {command}\n"));
        }
    }
    Some(clap::Error::raw(ErrorKind::InvalidSubcommand, text).with_cmd(cli))
}

/// Adds a tip to the error for an argument that people expect, but that the command does not have.
pub(crate) fn with_tip(
    mut error: clap::Error,
    arguments: impl Iterator<Item = OsString>,
) -> clap::Error {
    if error.kind() != ErrorKind::UnknownArgument {
        return error;
    }
    let unknown = error
        .get(ContextKind::InvalidArg)
        .map(ToString::to_string)
        .unwrap_or_default();
    let words = command_words(arguments);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let tip = match (words.as_slice(), unknown.as_str()) {
        (["stream" | "log", "tail", ..], "-f" | "--follow") => {
            "`tail` always follows new events; omit this flag"
        }
        (["stream" | "log", "read", ..], "-f" | "--follow") => {
            "to follow new events, use `tail` instead of `read`"
        }
        (["stream", "append", ..], value) if !value.starts_with('-') => {
            "the type and the data are flags: annals stream append STREAM --type TYPE --data JSON"
        }
        _ => return error,
    };
    error.insert(
        ContextKind::Suggested,
        ContextValue::StyledStrs(vec![tip.into()]),
    );
    error
}

/// Returns the words of a command line without flags, the values of global options, and `help`.
fn command_words(arguments: impl Iterator<Item = OsString>) -> Vec<String> {
    let mut arguments = arguments.map(|word| word.to_string_lossy().into_owned());
    let mut words = Vec::new();
    while let Some(word) = arguments.next() {
        if matches!(word.as_str(), "--server" | "--context" | "--output" | "-o") {
            arguments.next();
        } else if !word.starts_with('-') && word != "help" {
            words.push(word);
        }
    }
    words
}

fn phrase(words: &[String]) -> Option<&'static str> {
    let line = format!("{} ", words.join(" "));
    let found = PHRASES
        .iter()
        .find(|(guess, _)| line.starts_with(&format!("{guess} ")));
    found.map(|(_, command)| *command)
}

/// Returns the shortest commands below `parent` that match the first word, and best match the others.
fn best_matches(parent: &Command, typed: &[String]) -> Vec<String> {
    let mut ranked = Vec::new();
    for path in paths(parent) {
        let score = |word: &String| {
            path.iter()
                .map(|name| likeness(name, word))
                .max()
                .unwrap_or(0)
        };
        if typed.first().is_some_and(|first| score(first) > 0) {
            let total: u32 = typed.iter().take(3).map(score).sum();
            ranked.push(((total, std::cmp::Reverse(path.len())), path.join(" ")));
        }
    }
    let best = ranked.iter().map(|(rank, _)| *rank).max();
    ranked.retain(|(rank, _)| Some(*rank) == best);
    ranked.into_iter().map(|(_, command)| command).collect()
}

/// Returns 2 if a typed word means a name, 1 if it looks like it, and otherwise 0.
fn likeness(name: &str, typed: &str) -> u32 {
    let is_synonym = SYNONYMS
        .iter()
        .any(|(word, others)| *word == name && others.split(' ').any(|other| other == typed));
    if name == typed || is_synonym {
        2
    } else {
        u32::from(is_similar(name, typed))
    }
}

/// Returns the words of every command below `parent`, including those that have subcommands.
fn paths(parent: &Command) -> Vec<Vec<&str>> {
    let mut found = Vec::new();
    for command in visible(parent) {
        found.push(vec![command.get_name()]);
        for rest in paths(command) {
            found.push([vec![command.get_name()], rest].concat());
        }
    }
    found
}

fn visible(parent: &Command) -> impl Iterator<Item = &Command> {
    parent
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guessed_argument_has_a_tip() {
        for (guess, tip) in [
            (
                "annals stream append s Placed {}",
                "--type TYPE --data JSON",
            ),
            ("annals log tail -f", "always follows"),
            ("annals stream tail s --follow", "always follows"),
            ("annals stream read s -f", "use `tail`"),
        ] {
            let error = crate::help::cli()
                .try_get_matches_from(guess.split(' '))
                .expect_err(guess);
            let text = with_tip(error, guess.split(' ').skip(1).map(OsString::from)).to_string();
            assert!(text.contains(tip), "{guess}: {text}");
        }
    }

    #[test]
    fn an_old_or_guessed_name_leads_to_the_command() {
        for (guess, command) in [
            ("psub info s g", "group show"),
            ("subscription replay s g", "group parked retry"),
            ("group drop-parked s g", "group parked drop"),
            ("group parked s g", "group parked ls"),
            ("all tail", "log tail"),
            ("--server a log follow", "log tail"),
            ("tail", "stream tail"),
            ("logs", "node logs"),
            ("streams list", "stream ls"),
            ("stream meta get s", "stream meta show"),
            ("stream erase s", "erasure create STREAM"),
            ("keys revoke ann 1", "user key revoke"),
            ("projection edit p", "projection update"),
            ("projection deploy p", "projection apply"),
            ("projection failed p", "projection parked"),
            ("scavenge status", "log scavenge show"),
            ("config explain", "node config"),
            ("context rm a", "context delete"),
            ("login", "auth login"),
            ("status", "cluster show"),
        ] {
            let error = error(&crate::help::cli(), guess.split(' ').map(OsString::from));
            let text = error.expect("an unknown command").to_string();
            assert!(
                text.contains(&format!("  annals {command}\n")),
                "{guess}: {text}"
            );
        }
    }
}
