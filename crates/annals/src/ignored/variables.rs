//! Environment variables that have no effect on a command that connects to a server.
//!
//! A node rejects unknown variables (`layers`). Other commands share their environment with
//! applications, so they only warn, and only if the variable may have been meant to select the server.

use annals_program::connect::URL_VARIABLE;
use annals_program::variables;
use clap::ArgMatches;

use super::arguments::{WITHOUT_SERVER, command_of, is_given};
use crate::connection::CONTEXT_VARIABLE;
use crate::layers;

/// Returns the warnings for a command. `names` are those of the variables that are set.
pub(super) fn check(matches: &ArgMatches, names: &[String]) -> Vec<String> {
    let (command, matches) = command_of(matches);
    let connects = !WITHOUT_SERVER.contains(&command.as_str());
    let has_flag = ["server", "context", "local"]
        .iter()
        .any(|id| is_given(matches, id));
    if !connects || has_flag {
        return Vec::new();
    }

    let is_set = |wanted: &str| names.iter().any(|name| name == wanted);
    match (is_set(URL_VARIABLE), is_set(CONTEXT_VARIABLE)) {
        (true, true) => vec![format!(
            "{CONTEXT_VARIABLE} has no effect, because {URL_VARIABLE} is set"
        )],
        (true, false) | (false, true) => Vec::new(),
        (false, false) => variables::warnings(names, layers::VARIABLE_PREFIX, |name| {
            // `annals-sql` checks its own.
            layers::is_known_variable(name) || name.starts_with("ANNALS_SQL_")
        }),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    fn warnings(variables: &str, line: &str) -> Vec<String> {
        let names: Vec<String> = variables.split(' ').map(str::to_owned).collect();
        check(&Cli::command().get_matches_from(line.split(' ')), &names)
    }

    #[test]
    fn a_variable_that_fails_to_select_the_server_is_reported() {
        assert_eq!(
            warnings(
                "ANNALS_SERVER ANNALS_LISTEN ANNALS_CONFIG HOME",
                "annals stream ls"
            ),
            ["the environment variable ANNALS_SERVER is unknown and has no effect"]
        );
        assert_eq!(
            warnings("ANNALS_URL ANNALS_CONTEXT", "annals stream ls"),
            ["ANNALS_CONTEXT has no effect, because ANNALS_URL is set"]
        );
    }

    #[test]
    fn nothing_is_reported_if_the_server_is_clear_or_not_needed() {
        assert!(warnings("ANNALS_SERVER", "annals stream ls --server a").is_empty());
        assert!(warnings("ANNALS_SERVER ANNALS_URL", "annals stream ls").is_empty());
        assert!(warnings("ANNALS_SERVER", "annals explain").is_empty());
    }
}
