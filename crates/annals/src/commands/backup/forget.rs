//! `annals backup forget`: records that backups were deleted.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::consent::Consent;
use crate::failure::Failure;
use crate::output::{self, Format};

/// The text after the flags in the help.
pub(super) const HELP: &str = "\
Run this after you have deleted the backups and all their copies. The reports of erasures then
show them as done. It deletes no files, and cannot check that they are gone. It requires an
administrator, and cannot be undone.

Examples:
  annals backup forget 20260101T030000Z-full-a1b2c3
  annals backup forget 20260101T030000Z-full-a1b2c3 20260108T030000Z-full-d4e5f6 --yes";

/// Flags of `annals backup forget`.
#[derive(clap::Args)]
pub(crate) struct ForgetFlags {
    /// Ids of the backups, without their location.
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
    #[command(flatten)]
    consent: Consent,
}

/// Backups whose deletion was recorded.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Forgotten {
    /// Ids of the backups.
    backups: Vec<String>,
    /// Position in the log from which they count as deleted.
    position: u64,
}

pub(super) async fn run(connection: &Connection, flags: ForgetFlags) -> Result<(), Failure> {
    let client = connection.client()?;
    let ids = BTreeSet::from_iter(flags.ids);
    let backups: Vec<String> = ids.iter().cloned().collect();
    let listed = backups.join(", ");

    let what =
        format!("this makes the reports of all erasures permanently show {listed} as deleted");
    let answer = match &backups[..] {
        [only] => only.clone(),
        several => format!("{} backups", several.len()),
    };
    flags.consent.ask(&what, &answer)?;

    let position = annals_backup::forget::forget(&client, &ids).await?;
    match connection.format() {
        Format::Json => output::json(&Forgotten { backups, position })?,
        Format::Table => output::line(&format!(
            "{listed}: recorded as deleted, position {position}"
        ))?,
    }
    Ok(())
}
