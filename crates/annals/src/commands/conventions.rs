//! `annals log conventions`: shows and sets the naming conventions of the log.

use annals_client::conventions::{CategoryRule, Conventions, InForce, InvalidConventions};
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Print the rule for categories, and the metadata keys of correlation and causation ids.
    #[command(after_help = "\
Examples:
  annals log conventions show
  annals log conventions show -o json")]
    Show,
    /// Set the conventions of a new cluster, before applications write to it.
    #[command(after_help = "\
Values that are not given stay as they are. Once the log has application events, projections
or connectors, a change fails with exit code 4. Setting the values that are in force always
succeeds, so the command can run at every deployment.

Examples:
  annals log conventions update --category-separator :
  annals log conventions update --category-separator / --category-ends-at last
  annals log conventions update --correlation-key correlationId --causation-key causationId")]
    Update(Changes),
}

/// The values to change.
#[derive(clap::Args)]
pub(crate) struct Changes {
    /// The punctuation character that follows the category in a stream name. Initially -.
    #[arg(long, value_name = "CHARACTER", allow_hyphen_values = true)]
    category_separator: Option<String>,
    /// The occurrence of the separator at which the category ends. Initially first.
    #[arg(long, value_name = "OCCURRENCE", value_parser = ["first", "last"])]
    category_ends_at: Option<String>,
    /// The metadata key of correlation ids. $correlationId still counts for events without this key.
    #[arg(long, value_name = "KEY")]
    correlation_key: Option<String>,
    /// The metadata key of causation ids. $causationId still counts for events without this key.
    #[arg(long, value_name = "KEY")]
    causation_key: Option<String>,
}

/// The naming conventions that are in force.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ShownConventions {
    /// The character that follows the category in a stream name.
    category_separator: String,
    /// The occurrence of the separator at which the category ends: first or last.
    category_ends_at: String,
    /// The metadata key of correlation ids.
    correlation_key: String,
    /// The metadata key of causation ids.
    causation_key: String,
    /// Revision of the event in `$conventions` that has set them; null if they were never set.
    revision: Option<u64>,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?;
    let format = connection.format();
    let mut in_force = client.linearizable().conventions().await?;

    if let Command::Update(changes) = command {
        let wanted = changes.apply_to(&in_force.conventions);
        let wanted = wanted.map_err(Failure::usage)?;
        // The defaults are written too, because an import replaces only conventions that were never set.
        if wanted != in_force.conventions || in_force.revision.is_none() {
            let appended = client.set_conventions(&wanted, in_force.revision).await?;
            in_force = InForce {
                conventions: wanted,
                revision: appended.revision,
            };
        }
    }
    print(&in_force, format)
}

impl Changes {
    fn apply_to(&self, current: &Conventions) -> Result<Conventions, InvalidConventions> {
        let current_separator = current.category().separator().to_string();
        let separator = self.category_separator.as_deref();
        let end = self.category_ends_at.as_deref();
        let category = CategoryRule::new(
            separator.unwrap_or(&current_separator),
            end.unwrap_or(current.category().end().as_str()),
        )?;

        let correlation_key = self.correlation_key.as_deref();
        let causation_key = self.causation_key.as_deref();
        Conventions::new(
            category,
            correlation_key.unwrap_or(current.correlation_key()),
            causation_key.unwrap_or(current.causation_key()),
        )
    }
}

fn print(in_force: &InForce, format: Format) -> Result<(), Failure> {
    let conventions = &in_force.conventions;
    let category = conventions.category();
    let correlation_key = conventions.correlation_key();
    let causation_key = conventions.causation_key();
    if format == Format::Json {
        return Ok(output::json(&ShownConventions {
            category_separator: category.separator().to_string(),
            category_ends_at: category.end().as_str().to_owned(),
            correlation_key: correlation_key.to_owned(),
            causation_key: causation_key.to_owned(),
            revision: in_force.revision,
        })?);
    }
    output::line(&format!("category         {category}"))?;
    output::line(&format!("correlation key  {correlation_key}"))?;
    output::line(&format!("causation key    {causation_key}"))?;
    Ok(())
}
