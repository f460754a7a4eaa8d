//! The result of `annals backup verify --search`.

use std::io;

use annals_backup::search::Findings;
use schemars::JsonSchema;
use serde::Serialize;

use crate::failure::{Code, Failure};
use crate::output;

/// Result of a search in the files of backups.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BackupSearch {
    /// Ids of the backups that were searched.
    backups: Vec<String>,
    /// Number of their files.
    files: u64,
    /// Files that contain the text.
    matches: Vec<String>,
    /// Files that cannot be decoded, and may contain the text.
    undecoded: Vec<UndecodedBackupFile>,
}

/// A file of a backup that cannot be decoded.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UndecodedBackupFile {
    /// Name of the file, with its location.
    file: String,
    /// Why it cannot be decoded.
    problem: String,
}

impl From<Findings> for BackupSearch {
    fn from(findings: Findings) -> Self {
        let undecoded = findings
            .undecoded
            .into_iter()
            .map(|undecoded| UndecodedBackupFile {
                file: undecoded.file,
                problem: undecoded.why,
            });
        BackupSearch {
            backups: findings.backups,
            files: findings.files,
            matches: findings.matches,
            undecoded: undecoded.collect(),
        }
    }
}

impl BackupSearch {
    pub(super) fn print(&self) -> io::Result<()> {
        output::line(&format!(
            "search   {} files of {} backups, of which {} contain the text",
            self.files,
            self.backups.len(),
            self.matches.len()
        ))?;
        for file in &self.matches {
            output::line(&format!("match    {file}"))?;
        }
        for UndecodedBackupFile { file, problem } in &self.undecoded {
            output::line(&format!("unknown  {file}: {problem}"))?;
        }
        Ok(())
    }

    /// Succeeds only if the text is certainly in none of the files.
    pub(super) fn verdict(&self) -> Result<(), Failure> {
        if !self.matches.is_empty() {
            let error = anyhow::anyhow!("{} files contain the text", self.matches.len());
            return Err(Failure::new(Code::Conflict, error));
        }
        if !self.undecoded.is_empty() {
            let error = anyhow::anyhow!(
                "{} files cannot be decoded, so they may contain the text",
                self.undecoded.len()
            );
            return Err(Failure::new(Code::Failed, error));
        }
        Ok(())
    }
}
