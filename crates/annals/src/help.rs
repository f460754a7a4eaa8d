//! The list of commands in `annals --help`, and the verbs that commands may use.

use clap::{Command, CommandFactory as _};

use crate::Cli;

/// Every top-level command that is not hidden, under its heading.
const HEADINGS: [(&str, &[&str]); 7] = [
    ("Start", &["dev", "serve", "new"]),
    ("Events", &["stream", "log", "sql", "catalog", "schema"]),
    ("Processing", &["group", "timer", "projection", "connector"]),
    ("Access", &["user", "auth"]),
    ("Personal data", &["erasure", "hold"]),
    (
        "Operations",
        &["cluster", "node", "backup", "work", "doctor"],
    ),
    ("This program", &["context", "explain", "completion"]),
];

/// Returns the command line with its help. The parser itself has no headings for commands.
pub(crate) fn cli() -> Command {
    let cli = with_joined_paragraphs(Cli::command());
    let header = cli.get_styles().get_header();
    let literal = cli.get_styles().get_literal();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in HEADINGS {
        template.push_str(&format!("\n{header}{heading}:{header:#}\n"));
        for name in names {
            let about = cli.find_subcommand(name).and_then(Command::get_about);
            let about = about.expect("a heading lists described commands");
            template.push_str(&format!("  {literal}{name:<12}{literal:#}{about}\n"));
        }
    }
    template.push_str(&format!(
        "\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    ));
    cli.help_template(template)
}

/// Applies [`join_paragraphs`] to the text that follows the options of a command and of its subcommands.
fn with_joined_paragraphs(command: Command) -> Command {
    let command = command.mut_subcommands(with_joined_paragraphs);
    let Some(text) = command.get_after_help() else {
        return command;
    };
    let joined = join_paragraphs(&text.to_string());
    command.after_help(joined)
}

/// Puts each paragraph on one line. The parser wraps each line to the terminal separately, so the line
/// breaks of the source would leave single words behind. Indented lines, such as examples, are kept.
fn join_paragraphs(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    let is_prose = |line: &str| line.starts_with(|first: char| !first.is_whitespace());
    for line in text.lines() {
        match lines.last_mut() {
            Some(previous) if is_prose(previous) && is_prose(line) => {
                previous.push(' ');
                previous.push_str(line);
            }
            _ => lines.push(line.to_owned()),
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The verbs that mean the same for every kind of object.
    const VERBS: &str = "ls show create update apply delete pause resume";

    /// The other last words of commands, by the command that they are under. Add one only if no
    /// common verb says what it does.
    const OWN_WORDS: &[(&str, &str)] = &[
        ("stream", "append read tail diff tombstone"),
        // Unlike an update, it removes what is not given.
        ("meta", "set"),
        ("log", "read tail locate export import"),
        ("scavenge", "start stop"),
        ("group", "consume consumers"),
        ("catalog", "export"),
        ("schema", "infer check"),
        ("timer", "set cancel release"),
        ("parked", "retry drop"),
        (
            "projection",
            "test state query rebuild reset versions grant revoke",
        ),
        ("connector", "test run reset"),
        ("user", "enable disable revoke password delegates"),
        ("key", "revoke generate"),
        ("auth", "login logout token whoami check"),
        ("erasure", "retry confirm"),
        (
            "cluster",
            "add promote remove replace scale transfer-leader raise hash certs",
        ),
        ("bench", "append read subscribe mixed"),
        ("node", "drain check recover verify config logs log-level"),
        ("backup", "verify restore"),
        ("work", "retry cancel"),
        ("context", "select"),
    ];

    fn check_verbs(parent: &Command) {
        let own = OWN_WORDS
            .iter()
            .find(|(name, _)| *name == parent.get_name());
        let own = own.map_or("", |(_, words)| words);
        for command in parent.get_subcommands() {
            let name = command.get_name();
            let is_listed = VERBS
                .split(' ')
                .chain(own.split(' '))
                .any(|verb| verb == name);
            assert!(
                is_listed || command.has_subcommands(),
                "{} {name}: use one of: {VERBS}",
                parent.get_name()
            );
            assert_eq!(command.get_all_aliases().count(), 0, "{name}");
            check_verbs(command);
        }
    }

    #[test]
    fn commands_use_one_set_of_verbs() {
        for command in cli().get_subcommands() {
            check_verbs(command);
        }
    }

    #[test]
    fn every_command_is_under_a_heading() {
        let cli = cli();
        let visible = cli
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let visible: BTreeSet<&str> = visible.map(Command::get_name).collect();
        let listed = HEADINGS.into_iter().flat_map(|(_, names)| names).copied();
        assert_eq!(visible, listed.collect());
    }

    #[test]
    fn paragraphs_are_joined_and_examples_are_kept() {
        let text = "One\ntwo.\n\nThree.\n\nExamples:\n  annals a\n  annals b";
        let joined = "One two.\n\nThree.\n\nExamples:\n  annals a\n  annals b";
        assert_eq!(join_paragraphs(text), joined);
    }

    #[test]
    fn the_arguments_are_consistent() {
        cli().debug_assert();
    }
}
