//! `annals log import --dry-run`: reports what Annals will reject, deny or treat differently.

use std::io;

use annals_backup::admission::Renames;
use annals_backup::compatibility::{self, Findings, Severity};
use annals_client::Client;
use schemars::JsonSchema;
use serde::Serialize;

use super::arguments::{Arguments, selection};
use crate::commands::last_position;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};
use crate::progress::Progress;

/// Result of `--dry-run`.
#[derive(Serialize, JsonSchema)]
pub(crate) struct SourceCheck {
    /// The findings, the most severe first.
    findings: Vec<SourceFinding>,
}

/// The cases of one difference between the source and Annals.
#[derive(Serialize, JsonSchema)]
struct SourceFinding {
    /// Name of the check.
    check: &'static str,
    /// What Annals does with the cases: `rejected`, `denied` or `different`. It is `unchecked` for the parts
    /// of the source that could not be checked.
    severity: &'static str,
    /// Number of cases, such as events, permissions or groups.
    count: u64,
    /// The first 20 distinct cases.
    examples: Vec<String>,
    /// The consequence, and what to do.
    advice: &'static str,
}

/// Checks the server that `--from` names, and prints the findings.
pub(super) async fn check(
    arguments: &Arguments,
    target: &Client,
    format: Format,
) -> Result<Findings, Failure> {
    let Some(url) = &arguments.from else {
        return Err(Failure::usage("--dry-run requires --from"));
    };
    let source = Client::from_connection_string(url).map_err(Failure::usage)?;
    let renames = Renames::parse(&arguments.rename)?;
    let selection = selection(arguments);

    let end = last_position(&source).await;
    let mut progress = Progress::new();
    let on_progress = |position: u64| {
        progress.report(position, end, |_| {
            format!("examined the source up to position {position}")
        });
    };
    let findings = compatibility::check(&source, target, &selection, &renames, on_progress).await?;
    drop(progress);

    print(&findings, format)?;
    Ok(findings)
}

/// Fails with exit code 4 if something is rejected, denied or unchecked.
pub(super) fn conclude(findings: &Findings) -> Result<(), Failure> {
    let mut checks = Vec::new();
    for finding in findings.iter() {
        if finding.rule.severity() != Severity::Different {
            checks.push(finding.rule.name());
        }
    }
    if checks.is_empty() {
        eprintln!("nothing is rejected or denied. Nothing was written");
        return Ok(());
    }
    let error = anyhow::anyhow!(
        "these findings need attention before the migration: {}. Nothing was written",
        checks.join(", ")
    );
    Err(Failure::new(Code::Conflict, error))
}

fn print(findings: &Findings, format: Format) -> io::Result<()> {
    let findings = findings.iter().map(|finding| SourceFinding {
        check: finding.rule.name(),
        severity: finding.rule.severity().as_str(),
        count: finding.count,
        examples: finding.examples.clone(),
        advice: finding.rule.advice(),
    });
    let report = SourceCheck {
        findings: findings.collect(),
    };
    if format == Format::Json {
        return output::json(&report);
    }

    for finding in &report.findings {
        output::heading(&format!(
            "{}: {} ({})",
            finding.severity, finding.check, finding.count
        ))?;
        output::line(finding.advice)?;
        for example in &finding.examples {
            output::line(&format!("  {example}"))?;
        }
        output::line("")?;
    }
    Ok(())
}
