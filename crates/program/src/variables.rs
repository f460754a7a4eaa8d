//! Finds environment variables that look as if they were meant for a program that does not read them.

/// Returns the names of all environment variables that are not empty.
pub fn names() -> Vec<String> {
    let mut names = Vec::new();
    for (name, value) in std::env::vars_os() {
        if !value.is_empty() {
            names.push(name.to_string_lossy().into_owned());
        }
    }
    names
}

/// Returns a warning for each name that starts with `prefix` and is not known.
pub fn warnings(names: &[String], prefix: &str, is_known: impl Fn(&str) -> bool) -> Vec<String> {
    let mut warnings = Vec::new();
    for name in names {
        if name.starts_with(prefix) && !is_foreign(name) && !is_known(name) {
            warnings.push(format!(
                "the environment variable {name} is unknown and has no effect"
            ));
        }
    }
    warnings
}

/// Returns true if an argument of the command or of one of its subcommands reads this variable.
pub fn is_read_by(command: &clap::Command, name: &str) -> bool {
    let mut variables = command.get_arguments().filter_map(clap::Arg::get_env);
    variables.any(|variable| variable.to_str() == Some(name))
        || command
            .get_subcommands()
            .any(|inner| is_read_by(inner, name))
}

/// Returns true for the variables that Kubernetes sets for each service of a namespace, such as
/// `ANNALS_SQL_SERVICE_HOST` and `ANNALS_PORT_2113_TCP`, and for passwords, to which contexts refer.
fn is_foreign(name: &str) -> bool {
    name.ends_with("PASSWORD")
        || name
            .split('_')
            .any(|word| word == "SERVICE" || word == "PORT")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_variables_with_the_prefix_are_reported() {
        let run = clap::Command::new("run").arg(clap::Arg::new("listen").env("A_LISTEN"));
        let command = clap::Command::new("a").subcommand(run);
        let names = [
            "A_LISTEN",
            "A_LISTN",
            "B_LISTN",
            "A_SERVICE_HOST",
            "A_PORT",
            "A_PASSWORD",
        ]
        .map(str::to_owned);
        assert_eq!(
            warnings(&names, "A_", |name| is_read_by(&command, name)),
            ["the environment variable A_LISTN is unknown and has no effect"]
        );
    }
}
