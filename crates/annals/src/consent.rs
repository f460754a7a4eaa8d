//! Confirmation of actions that cannot be undone.
//!
//! At a terminal the user must type the object's name, because people type `y` without reading the
//! prompt. Without a terminal, as in a script, the command requires `--yes`; otherwise it does
//! nothing and exits with code 2. Every destructive command uses this module.

use std::io::{BufRead, IsTerminal as _, Write as _};

use crate::failure::{Code, Failure};

/// The confirmation flag of a destructive command.
#[derive(clap::Args)]
pub(crate) struct Consent {
    /// Do not ask for confirmation. Required in scripts.
    #[arg(short, long)]
    yes: bool,
}

impl Consent {
    /// Returns true if `--yes` was given, so that nobody will be asked.
    pub(crate) fn is_given(&self) -> bool {
        self.yes
    }

    /// Asks for confirmation, unless `--yes` was given. `what` is the consequence, as a clause that
    /// starts with "this"; `name` is the text to type.
    ///
    /// # Errors
    /// There is no terminal (exit code 2), or the input does not match (exit code 1).
    pub(crate) fn ask(&self, what: &str, name: &str) -> Result<(), Failure> {
        if self.yes {
            Ok(())
        } else {
            ask(what, name, "--yes")
        }
    }
}

/// Asks for confirmation. `flag` is the flag that confirms the action in scripts.
pub(crate) fn ask(what: &str, name: &str, flag: &str) -> Result<(), Failure> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(Failure::usage(format!(
            "not confirmed: {what}. Nothing was done; use {flag} to confirm"
        )));
    }
    let (first, rest) = what.split_at(what.chars().next().map_or(0, char::len_utf8));
    eprint!("{}{rest}. Type {name} to confirm: ", first.to_uppercase());
    std::io::stderr().flush()?;
    read_confirmation(&mut stdin.lock(), name)
}

/// Longer than any name: more input than that is not a confirmation.
const INPUT_BYTES_MAX: u64 = 4_096;

fn read_confirmation(input: &mut impl BufRead, name: &str) -> Result<(), Failure> {
    let mut typed = String::new();
    std::io::Read::take(input, INPUT_BYTES_MAX).read_line(&mut typed)?;
    if typed.trim() == name.trim() {
        return Ok(());
    }
    Err(Failure::new(
        Code::Failed,
        anyhow::anyhow!("not confirmed: the input did not match {name}. Nothing was done"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_name_confirms() {
        let is_consent = |typed: &str| read_confirmation(&mut typed.as_bytes(), "order-1").is_ok();
        assert!(is_consent("order-1\n") && is_consent(" order-1\r\n") && is_consent("order-1"));
        for typed in [
            "",
            "\n",
            "y\n",
            "yes\n",
            "order-11\n",
            "order\n",
            "Order-1\n",
        ] {
            assert!(!is_consent(typed), "{typed:?}");
        }
    }
}
