//! How both programs connect to a server.

use annals_client::{Client, Settings, printable};

/// The address at which `annals dev` listens.
pub const DEFAULT_URL: &str = "kurrentdb://127.0.0.1:2113?tls=false";

/// Returns a client that waits for a leader until the deadline of each request.
pub fn patient(settings: Settings) -> Client {
    Client::new(Settings {
        leader_wait: settings.default_deadline,
        ..settings
    })
}

/// Prints a warning if the connection string has options that this client does not know.
pub fn warn_of_ignored_options(settings: &Settings) {
    if !settings.ignored.is_empty() {
        crate::stderr::write(&format!(
            "warning: ignoring unsupported options in the connection string: {}\n",
            printable::lines(&settings.ignored.join(", "))
        ));
    }
}
