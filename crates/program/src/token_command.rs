//! Tokens that a shell command prints, such as `az account get-access-token` or `annals auth token`.
//!
//! The command comes from the user's own configuration or environment. A connection string cannot
//! name one, because connection strings are copied from other people.

use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_client::{TokenError, TokenSource};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::sync::Mutex;

/// The time for which a token is used without running the command again, unless it is rejected.
const REUSE_TIME: Duration = Duration::from_secs(30);

/// The time that the command may take. It allows for a prompt.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The maximum size of the output, in bytes. The server accepts tokens of up to 12 KiB.
const OUTPUT_BYTES_MAX: u64 = 16 * 1024;

/// Returns the source of the tokens that a command prints. It is run with `sh -c`.
pub fn source(command: &str) -> TokenSource {
    let command: Arc<str> = command.into();
    let last: Arc<Mutex<Option<(Instant, String)>>> = Arc::default();
    TokenSource::callback(move |request| {
        let command = command.clone();
        let last = last.clone();
        async move {
            // The lock is held while the command runs, so that concurrent requests share one run.
            let mut last = last.lock().await;
            if let Some((printed_at, token)) = &*last
                && printed_at.elapsed() < REUSE_TIME
                && request.rejected.as_ref() != Some(token)
            {
                return Ok(token.clone());
            }
            let Ok(printed) = tokio::time::timeout(TIMEOUT, run(&command)).await else {
                return Err(format!("the token command did not end within {TIMEOUT:?}").into());
            };
            let token = printed?;
            *last = Some((Instant::now(), token.clone()));
            Ok(token)
        }
    })
}

/// Runs the command. No error quotes it or its output, since either may contain a secret.
async fn run(command: &str) -> Result<String, TokenError> {
    // Standard input may have the data of the program that needs the token.
    let mut child = Command::new("/bin/sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("cannot start the token command: {error}"))?;

    let stdout = child.stdout.take().expect("it is piped");
    let mut output = Vec::new();
    let mut limited = stdout.take(OUTPUT_BYTES_MAX + 1);
    limited.read_to_end(&mut output).await?;
    if output.len() as u64 > OUTPUT_BYTES_MAX {
        return Err(format!("the token command printed more than {OUTPUT_BYTES_MAX} bytes").into());
    }
    let status = child.wait().await?;
    if !status.success() {
        return Err(format!("the token command failed with {status}").into());
    }

    let token = output.trim_ascii();
    if token.is_empty() || !token.iter().all(u8::is_ascii_graphic) {
        return Err("the token command must print a token, and nothing else".into());
    }
    Ok(String::from_utf8_lossy(token).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_single_word_from_a_successful_command_is_a_token() {
        assert_eq!(run("echo a.b.c").await.expect("a token"), "a.b.c");
        for command in ["true", "echo s3cret; false", "echo s3cret x", "yes s3cret"] {
            let error = run(command).await.expect_err(command);
            assert!(!error.to_string().contains("s3cret"), "{error}");
        }
    }
}
