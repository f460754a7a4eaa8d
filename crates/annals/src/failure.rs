//! Errors of commands: the message and the exit code.

use std::process::ExitCode;

use annals_program::connect::protocol::CommandError;
use annals_program::exit;
pub(crate) use annals_program::exit::Code;

use crate::codes;

/// The error of a command, with its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    code: Code,
    error: anyhow::Error,
}

impl Failure {
    /// A failure with this code.
    pub(crate) fn new(code: Code, error: impl Into<anyhow::Error>) -> Self {
        Failure {
            code,
            error: error.into(),
        }
    }

    /// An invalid command or configuration.
    pub(crate) fn usage(text: impl std::fmt::Display) -> Self {
        Failure::new(Code::Usage, anyhow::anyhow!("{text}"))
    }

    /// Returns true if the requested object does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        self.code == Code::NotFound
    }

    /// Returns the message with all causes, each of them once.
    pub(crate) fn text(&self) -> String {
        let mut text = self.error.to_string();
        for cause in self.error.chain().skip(1) {
            // The errors of some libraries already contain their cause.
            let cause = cause.to_string();
            if !text.ends_with(&cause) {
                text = format!("{text}: {cause}");
            }
        }
        text
    }

    /// Prints the message with all causes and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        // A closed pipe, as in `annals log read | head`, is not an error.
        if self.error.chain().any(is_broken_pipe) {
            return ExitCode::SUCCESS;
        }
        exit::print_error(codes::of(&self.error), &self.text());
        ExitCode::from(self.code as u8)
    }
}

fn is_broken_pipe(error: &(dyn std::error::Error + 'static)) -> bool {
    error
        .downcast_ref::<std::io::Error>()
        .is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Failure {
            code: Code::Failed,
            error,
        }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Failure::new(Code::Failed, error)
    }
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Self {
        Failure::new(error.exit_code, error)
    }
}

impl From<annals_client::Error> for Failure {
    fn from(error: annals_client::Error) -> Self {
        Failure::new(Code::of(&error), error)
    }
}
