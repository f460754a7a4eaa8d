//! `annals cluster show --watch`.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, SystemTime};

use annals_client::{Client, Settings};

use super::status;
use crate::commands::host;
use crate::failure::Failure;
use crate::output::{self, Format, Time};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Moves to the top of a terminal, and clears it.
const CLEAR: &str = "\x1b[H\x1b[J";

pub(super) async fn run(mut settings: Settings, format: Format) -> Result<(), Failure> {
    let mut members = Vec::new();
    loop {
        let response = Client::new(settings.clone()).cluster().status().await;
        if format == Format::Table {
            let before = if io::stdout().is_terminal() {
                CLEAR
            } else {
                "\n"
            };
            output::bytes(before.as_bytes())?;
            output::line(&format!("time      {}", Time::from(SystemTime::now())))?;
        }
        match response {
            Ok(status) => {
                status::print(&status, format)?;
                members = status
                    .nodes
                    .iter()
                    .map(|node| host(&node.address))
                    .collect();
            }
            Err(error) if error.is_retryable() => {
                eprintln!("no response: {error}");
                // The configured node may be the one that is restarting, so add the other members
                // as seeds.
                members.retain(|member| !settings.hosts.contains(member));
                settings.hosts.append(&mut members);
                settings.discover |= settings.hosts.len() > 1;
            }
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}
