//! `annals doctor`: finds current and potential problems.
//!
//! Each check inspects one thing, changes nothing, and suggests a fix for what it finds. A warning
//! means that something works now but is at risk. Only failures affect the exit code.

mod archive;
mod certificates;
mod clocks;
mod cluster;
mod erasures;
mod machine;
mod names;
mod owners;
mod providers;
mod runner;
mod scavenges;
mod work;

use std::path::PathBuf;

use annals_client::Client;
use annals_client::ErrorCode;
use annals_console::HealthIssue;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::colour;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// Flags of `annals doctor`.
#[derive(clap::Args)]
#[command(after_help = "\
Checks the server from this machine, as a client would: host names must resolve, certificates
must be valid, every member must respond at its advertised address, and clocks must agree.
On a node with `tls_public_cert`, it also checks when that certificate expires. With --data it
also checks whether this machine is suitable for a node. `annals explain CODE` describes a
finding in detail. Exits with code 6 if a check fails.

Examples:
  annals doctor --server 'kurrentdb://127.0.0.1:2113?tls=false'
  annals doctor --context prod --data /var/lib/annals -o json")]
pub(crate) struct Arguments {
    /// Also check this machine and the disk of this data directory. Writes a small temporary file
    /// there.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Check only this machine.
    #[arg(long, requires = "data")]
    offline: bool,
}

/// Result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
enum Grade {
    /// No problem was found.
    Pass,
    /// The check was not run, for example because the account lacks a permission.
    Skip,
    /// It works now, but is at risk.
    Warn,
    /// It does not work.
    Fail,
}

impl Grade {
    fn as_str(self) -> &'static str {
        match self {
            Grade::Pass => "PASS",
            Grade::Skip => "SKIP",
            Grade::Warn => "WARN",
            Grade::Fail => "FAIL",
        }
    }
}

/// A check, and the code under which its findings are explained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Check {
    name: &'static str,
    code: ErrorCode,
}

/// Finding of a check.
#[derive(Debug)]
struct Finding {
    check: Check,
    grade: Grade,
    /// Description of the finding.
    found: String,
    /// Advice; empty if there is nothing to do.
    advice: &'static str,
}

impl Finding {
    fn pass(check: Check, found: impl Into<String>) -> Self {
        Finding {
            check,
            grade: Grade::Pass,
            found: found.into(),
            advice: "",
        }
    }

    fn warn(check: Check, found: impl Into<String>, advice: &'static str) -> Self {
        Finding {
            check,
            grade: Grade::Warn,
            found: found.into(),
            advice,
        }
    }

    fn fail(check: Check, found: impl Into<String>, advice: &'static str) -> Self {
        Finding {
            check,
            grade: Grade::Fail,
            found: found.into(),
            advice,
        }
    }
}

/// Finding of a check.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Found {
    /// Name of the check.
    check: String,
    /// Result of the check.
    grade: Grade,
    /// Error code for `annals explain`; null if the check passed.
    code: Option<String>,
    /// Description of the finding.
    found: String,
    /// Advice; null if there is nothing to do.
    advice: Option<String>,
}

pub(crate) async fn run(arguments: Arguments, connection: &Connection) -> Result<(), Failure> {
    let mut findings = Vec::new();
    if let Some(data) = &arguments.data {
        findings.extend(machine::check(data));
    }
    findings.extend(certificates::check_public());
    if !arguments.offline {
        findings.extend(cluster::check(&connection.settings()?).await);
    }
    print_findings(&findings, connection.format())?;

    let failed = findings
        .iter()
        .filter(|finding| finding.grade == Grade::Fail)
        .count();
    if failed > 0 {
        let error = anyhow::anyhow!("{failed} of {} checks failed", findings.len());
        return Err(Failure::new(Code::Unhealthy, error));
    }
    Ok(())
}

/// Returns the warnings and failures that a node can find, for its console. `member` returns a
/// client for the member at an address.
pub(crate) async fn health_issues(
    client: Client,
    is_operator: bool,
    is_admin: bool,
    member: impl Fn(&str) -> Option<Client>,
) -> Vec<HealthIssue> {
    let findings = cluster::check_from_node(&client, is_operator, is_admin, member).await;
    findings
        .into_iter()
        .filter(|finding| matches!(finding.grade, Grade::Warn | Grade::Fail))
        .map(|finding| HealthIssue {
            code: finding.check.code,
            is_failure: finding.grade == Grade::Fail,
            check: finding.check.name,
            message: finding.found,
            advice: finding.advice,
        })
        .collect()
}

fn print_findings(findings: &[Finding], format: Format) -> Result<(), Failure> {
    for Finding {
        check,
        grade,
        found,
        advice,
    } in findings
    {
        match format {
            Format::Json => output::json(&Found {
                check: check.name.to_owned(),
                grade: *grade,
                code: (*grade != Grade::Pass).then(|| check.code.to_string()),
                found: found.clone(),
                advice: (!advice.is_empty()).then(|| (*advice).to_owned()),
            })?,
            Format::Table => {
                let style = match grade {
                    Grade::Pass => colour::GOOD,
                    Grade::Skip => Default::default(),
                    Grade::Warn => colour::WARNING,
                    Grade::Fail => colour::BAD,
                };
                output::styled(
                    "",
                    style,
                    grade.as_str(),
                    &format!("  {:<12}  {found}", check.name),
                )?;
                if !advice.is_empty() {
                    output::line(&format!(
                        "                    {advice} (annals explain {})",
                        check.code
                    ))?;
                }
            }
        }
    }
    Ok(())
}
