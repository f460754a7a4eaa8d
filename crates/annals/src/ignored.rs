//! Input that would have no effect is rejected or warned about, before a command starts.

pub(crate) mod arguments;
pub(crate) mod options;
mod variables;

use clap::ArgMatches;

use crate::failure::Failure;

/// Prints a warning for each input of a command that has no effect.
///
/// # Errors
/// The command must not run with such an argument.
pub(crate) fn report(matches: &ArgMatches) -> Result<(), Failure> {
    let mut warnings = arguments::check(matches)?;
    warnings.extend(variables::check(
        matches,
        &annals_program::variables::names(),
    ));
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
    Ok(())
}
