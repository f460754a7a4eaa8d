//! `annals group consumers`: shows and sets the accounts that may consume from a group.

use annals_client::Client;
use schemars::JsonSchema;
use serde::Serialize;

use super::GroupName;
use crate::commands::known_names;
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    group_name: GroupName,
    /// Allow only these login names and account groups, separated by commas. Replaces the list.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = clap::builder::NonEmptyStringValueParser::new())]
    set: Option<Vec<String>>,
    /// Remove the list, so that the default rules apply.
    #[arg(long, conflicts_with = "set")]
    reset: bool,
}

/// The accounts that may consume from a group.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AllowedConsumers {
    /// Stream or index that the group reads; $all for all streams.
    source: String,
    /// Name of the group.
    group: String,
    /// Login names and groups of accounts; null if the group has no list and the default rules apply.
    allowed: Option<Vec<String>>,
}

pub(super) async fn run(
    client: &Client,
    arguments: Arguments,
    format: Format,
) -> Result<(), Failure> {
    let Arguments {
        group_name,
        set,
        reset,
    } = arguments;
    let allowed = if set.is_some() || reset {
        client
            .groups()
            .set_allowed_consumers(&group_name.group(), set.as_deref())
            .await?;
        if let Some(names) = &set {
            known_names::check_grantees(client, names).await;
        }
        set
    } else {
        client
            .groups()
            .allowed_consumers(&group_name.group())
            .await?
    };

    // A list may be set before its group is created.
    if super::check_exists(client, &group_name.group())
        .await
        .is_err()
    {
        eprintln!("warning: there is no such group yet");
    }

    let GroupName { source, group } = group_name;
    match (format, allowed) {
        (Format::Json, allowed) => output::json(&AllowedConsumers {
            source,
            group,
            allowed,
        })?,
        (Format::Table, None) => {
            output::line(&format!(
                "group {group} on {source} has no list of consumers: the default rules apply"
            ))?;
        }
        (Format::Table, Some(mut names)) => {
            names.push("administrators".to_owned());
            output::line(&format!(
                "group {group} on {source} may be consumed by: {}",
                names.join(", ")
            ))?;
        }
    }
    Ok(())
}
