//! The result of `annals backup verify --search`.

use std::io;

use annals_backup::search::Findings;
use schemars::JsonSchema;
use serde::Serialize;

use crate::commands::verify::search_verdict;
use crate::failure::Failure;
use crate::output;

/// Result of a search in the files of backups.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BackupSearch {
    /// Ids of the backups that were searched.
    backups: Vec<String>,
    /// Number of their files.
    files: u64,
    /// Files that contain the string.
    matches: Vec<String>,
    /// Files that cannot be decoded, and may contain the string.
    undecoded: Vec<UndecodedBackupFile>,
}

/// A file of a backup that cannot be decoded.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UndecodedBackupFile {
    /// Name of the file, with its location.
    path: String,
    /// Why it cannot be decoded.
    reason: String,
}

impl From<Findings> for BackupSearch {
    fn from(findings: Findings) -> Self {
        let undecoded = findings
            .undecoded
            .into_iter()
            .map(|undecoded| UndecodedBackupFile {
                path: undecoded.file,
                reason: undecoded.why,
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
        output::line(&format!("searched {}", self.backups.join(", ")))?;
        for file in &self.matches {
            output::line(&format!("FOUND IN: {file}"))?;
        }
        for UndecodedBackupFile { path, reason } in &self.undecoded {
            output::line(&format!("NOT SEARCHED: {path}: {reason}"))?;
        }
        if self.matches.is_empty() && self.undecoded.is_empty() {
            output::line(&format!("the string is in none of {} files", self.files))?;
        }
        Ok(())
    }

    /// Succeeds only if the string is certainly in none of the files.
    pub(super) fn verdict(&self) -> Result<(), Failure> {
        search_verdict(self.files, self.matches.len(), self.undecoded.len())
    }
}
