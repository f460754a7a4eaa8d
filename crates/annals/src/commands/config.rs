//! `annals node config`: the configuration of a node, with the source of each value.

use std::path::PathBuf;

use annals_server::Config;
use clap_complete::engine::ArgValueCandidates;
use figment::Figment;

use crate::complete;
use crate::failure::{Code, Failure};
use crate::layers::{self, Flags};
use crate::{ignored, output};

/// Flags of `annals node config`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  annals node config
  ANNALS_LOG=debug annals node config --file annals.toml log")]
pub(crate) struct Arguments {
    /// Print only this option.
    #[arg(add = ArgValueCandidates::new(complete::options))]
    option: Option<String>,
    /// TOML file with options. May be repeated; later files override earlier ones.
    #[arg(
        long,
        value_name = "FILE",
        env = "ANNALS_CONFIG",
        hide_env_values = true
    )]
    file: Vec<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let figment = layers::layers(&arguments.file, Flags::default())?;
    explain(&figment, arguments.option.as_deref())?;
    // Validate last: the printed options help to find the cause of an error.
    warn_of_ignored_options(&layers::config(&figment)?);
    Ok(())
}

/// Prints the warnings that a node with this configuration logs when it starts.
pub(crate) fn warn_of_ignored_options(config: &Config) {
    for warning in ignored::options::check(config) {
        eprintln!("warning: {warning}");
    }
}

/// Prints all options, or one. A hidden option is printed only if it is set or requested by name.
pub(crate) fn explain(figment: &Figment, only: Option<&str>) -> Result<(), Failure> {
    let mut found = false;
    for option in Config::OPTIONS
        .iter()
        .filter(|option| only.is_none_or(|only| option.name == only))
    {
        found = true;
        let origin = layers::origin(figment, option.name);
        if option.is_hidden() && only.is_none() && origin == "default" {
            continue;
        }
        let value = value(figment, option.name);
        output::line(&format!("{} = {value}    ({origin})", option.name))?;
        for line in option
            .doc
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            output::line(&format!("    {line}"))?;
        }
    }
    match only {
        Some(only) if !found => Err(Failure::new(
            Code::NotFound,
            anyhow::anyhow!("unknown option `{only}`; see annals node config"),
        )),
        Some(_) | None => Ok(()),
    }
}

/// Returns the value of an option as JSON.
pub(crate) fn value(figment: &Figment, name: &str) -> String {
    match figment.find_value(name) {
        Ok(value) => serde_json::to_string(&value).unwrap_or_else(|error| error.to_string()),
        Err(_) => "null".to_owned(),
    }
}
