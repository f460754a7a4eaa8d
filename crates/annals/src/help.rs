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
    let cli = Cli::command();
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
    fn the_arguments_are_consistent() {
        cli().debug_assert();
    }
}
