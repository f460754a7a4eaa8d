//! Commands and requests with the credentials of the test accounts.
//!
//! These functions replace those of the same names in [`super`], which send no credentials. A command
//! runs as the account that [`Account::for_command`] returns, unless its `--server` names a caller.

use super::{Account, CommandOutput, HttpResponse, http};

pub(crate) fn run(arguments: &[&str]) -> CommandOutput {
    let signed = sign_in(arguments);
    super::run(&Vec::from_iter(signed.iter().map(String::as_str)))
}

pub(crate) fn run_with_input(arguments: &[&str], input: &str) -> CommandOutput {
    let signed = sign_in(arguments);
    super::run_with_input(&Vec::from_iter(signed.iter().map(String::as_str)), input)
}

/// Sends a GET request as the application. Panics if there is no response.
#[track_caller]
pub(crate) fn get(port: u16, path: &str) -> HttpResponse {
    http(port, "GET", path, &[&Account::Application.header()]).expect("the node responds")
}

/// Returns the metrics as the administrator, who sees the names and positions of groups and projections.
#[track_caller]
pub(crate) fn metrics_with_names(port: u16) -> String {
    let response = http(port, "GET", "/metrics", &[&Account::Administrator.header()]);
    response.expect("the node responds").body
}

fn sign_in(arguments: &[&str]) -> Vec<String> {
    let mut signed: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
    if let Some(flag) = arguments.iter().position(|word| *word == "--server") {
        let server = arguments[flag + 1];
        if !server.contains('@') && !server.contains("userCertFile=") {
            signed[flag + 1] = Account::for_command(arguments).sign_in(server);
        }
    }
    signed
}
