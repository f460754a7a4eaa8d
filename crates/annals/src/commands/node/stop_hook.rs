//! `annals node drain --local --stopping`: the command of a stop hook.
//!
//! The node is terminated when this command exits, so an error must not end it while the node is
//! still working. It repeats the request until the node reports that it may stop, or its process is
//! gone, or it has not responded for [`SILENCE_MAX`].

use std::io::ErrorKind;
use std::time::Duration;

use annals_client::{Client, DrainOptions, ErrorCode, Host};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Local, local, print_step};
use crate::duration;
use crate::failure::{Code, Failure};
use crate::output::Format;

/// The default of `--delay`. A Kubernetes Service needs about a second to drop a terminating pod.
pub(super) const DELAY: Duration = Duration::from_secs(2);

/// A node that sends nothing for this long is considered hung. A waiting node reports its state
/// every 15 s.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The pause before a failed request is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn run(
    local: &Local,
    options: DrainOptions,
    format: Format,
) -> Result<(), Failure> {
    let last_response = watch::Sender::new(Instant::now());
    tokio::select! {
        result = drain_with_retries(local, options, format, &last_response) => result,
        () = silence(&last_response) => {
            let silence = duration::text(SILENCE_MAX);
            let error = anyhow::anyhow!("not drained: the node has not accepted or continued the drain for {silence}");
            Err(Failure::new(Code::Unavailable, error))
        }
    }
}

async fn drain_with_retries(
    local: &Local,
    options: DrainOptions,
    format: Format,
    last_response: &watch::Sender<Instant>,
) -> Result<(), Failure> {
    let mut printed = String::new();
    loop {
        // Read the settings again for each attempt: a node that is starting writes a new token.
        let settings = local::read_settings(local)?;
        let host = settings.hosts[0].clone();
        let maintenance = Client::new(settings).maintenance();
        let drained = maintenance.drain_with(options, |step| {
            last_response.send_replace(Instant::now());
            // The wait may last for days, so print each state once. Failing to print is harmless.
            if step.text != printed {
                let _ = print_step(step, format);
                printed.clone_from(&step.text);
            }
        });
        let Err(error) = drained.await else {
            return Ok(());
        };

        // Give up only if no later attempt can succeed.
        if error.code() == Some(ErrorCode::InvalidRequest) {
            return Err(error.into());
        }
        if refuses_connections(&host).await {
            let error = anyhow::anyhow!("not drained: no node is running at {host}");
            return Err(Failure::new(Code::Unavailable, error));
        }
        // A node that rejects the request because it is busy is still working.
        if error.code() == Some(ErrorCode::LimitExceeded) {
            last_response.send_replace(Instant::now());
        }
        let text = format!("retrying: {error}\n");
        if text != printed {
            let _ = std::io::Write::write_all(&mut std::io::stderr(), text.as_bytes());
            printed = text;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns when the node has not responded for [`SILENCE_MAX`].
async fn silence(last_response: &watch::Sender<Instant>) {
    loop {
        let deadline = *last_response.borrow() + SILENCE_MAX;
        if Instant::now() >= deadline {
            return;
        }
        tokio::time::sleep_until(deadline).await;
    }
}

/// Returns true if no process listens at the address. A node listens from its start until it has
/// stopped.
async fn refuses_connections(host: &Host) -> bool {
    let connected = TcpStream::connect((host.name.as_str(), host.port)).await;
    connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}
