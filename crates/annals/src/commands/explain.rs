//! `annals explain`: what an error code means and what to do about it.

use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;

use crate::codes::{PAGES, title};
use crate::complete;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// Flags of `annals explain`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  annals explain ANN-1003
  annals explain                     # list all codes")]
pub(crate) struct Arguments {
    /// Error code; `1003` and `ann-1003` mean ANN-1003.
    #[arg(add = ArgValueCandidates::new(complete::codes))]
    code: Option<String>,
}

/// An error code.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Explained {
    /// The code: ANN- and four digits.
    code: String,
    /// Title of the error.
    title: String,
    /// The page in Markdown; present only if a single code was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    page: Option<String>,
}

pub(crate) fn run(arguments: &Arguments, format: Format) -> Result<(), Failure> {
    let Some(requested) = &arguments.code else {
        return match format {
            Format::Table => {
                let row =
                    |(code, page): &(&str, &str)| vec![(*code).to_owned(), title(page).to_owned()];
                Ok(output::table(
                    &["CODE", "MEANING"],
                    PAGES.iter().map(row).collect(),
                )?)
            }
            Format::Json => {
                for (code, page) in PAGES {
                    output::json(&Explained {
                        code: (*code).to_owned(),
                        title: title(page).to_owned(),
                        page: None,
                    })?;
                }
                Ok(())
            }
        };
    };
    let number = requested.to_ascii_uppercase();
    let number = number.trim_start_matches("ANN-");
    let found = PAGES
        .iter()
        .find(|(code, _)| code.trim_start_matches("ANN-") == number);
    let (code, page) = found.ok_or_else(|| {
        let text = format!("unknown error code {requested}; `annals explain` lists all codes");
        Failure::new(Code::NotFound, anyhow::anyhow!(text))
    })?;
    match format {
        Format::Table => output::lines(page.trim_end())?,
        Format::Json => output::json(&Explained {
            code: (*code).to_owned(),
            title: title(page).to_owned(),
            page: Some((*page).to_owned()),
        })?,
    }
    Ok(())
}
