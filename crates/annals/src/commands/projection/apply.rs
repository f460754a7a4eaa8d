//! `annals projection apply`: deploys a script repeatably.
//!
//! After a success, the projection is continuous and has the given script and settings, its states
//! are those of that script, and no rebuild is about to replace it. An interrupted command continues when it is repeated.

use std::path::PathBuf;

use annals_client::system_streams::{names, script_version};
use annals_client::{Client, Cursor, Error, Kind, Lifetime, Projections};
use annals_proto::annals::v1::versions_reply::Version;

use super::{create, print_started, problem, read, rebuild, settle};
use crate::commands::event_at;
use crate::failure::{Code, Failure};
use crate::output::Format;

#[derive(clap::Args)]
pub(crate) struct Flags {
    /// Name of the projection.
    name: String,
    /// File with the script, or with the JSON of an inline projection; - for standard input.
    #[arg(long, value_name = "FILE|-")]
    file: PathBuf,
    /// Allow the script to emit events and links. Default: unchanged, and at first not allowed.
    #[arg(long)]
    emit: bool,
    /// Run it as this account, as with `create`. Default: unchanged.
    #[arg(long, value_name = "LOGIN")]
    run_as: Option<String>,
    /// Switch to a changed script without confirmation, even if source events are missing.
    #[arg(long)]
    accept_incomplete: bool,
}

pub(super) async fn run(client: &Client, flags: Flags, format: Format) -> Result<(), Failure> {
    // A node that lags could report a script that has been replaced.
    let client = client.linearizable();
    let projections = client.projections();
    let name = &flags.name;
    let script = read(&flags.file).await?;
    let rejected = |error| problem::rejected(error, &script, &flags.file);
    let report = async |what: &str| {
        let settled = settle(&projections, name).await?;
        print_started(&settled, what, Some((&script, &flags.file)), format)
    };

    // Create it if it does not exist.
    let mut running = match projections.describe(name).await {
        Err(error) if error.kind() == Kind::NotFound => {
            let lifetime = Lifetime::Continuous {
                name: name.clone(),
                emit: flags.emit,
                track_emitted_streams: false,
            };
            let created = create(&projections, &lifetime, &script, flags.run_as.as_deref()).await;
            created.map_err(rejected)?;
            return report("was created").await;
        }
        described => described?.rebuild,
    };
    if projections.info(name).await?.mode != "Continuous" {
        let error = anyhow::anyhow!(
            "the projection {name} exists and is not continuous: delete it, or use another name"
        );
        return Err(Failure::new(Code::Conflict, error));
    }

    // A running rebuild has the latest version. Keep it only if it leads to this script.
    // The versions are read after the rebuild, so they show one that has switched in between.
    let versions = projections.versions(name).await?;
    let mut current = current_of(&versions)?;
    let is_latest = versions
        .first()
        .is_some_and(|latest| latest.script == script);

    // The server checks the version too, but only after the cancellation and the change of the settings.
    let may_switch = running
        .as_ref()
        .is_some_and(|rebuild| rebuild.fault.is_empty());
    let rebuilding = versions.first().filter(|_| may_switch);
    script_version::check(
        &current.script,
        rebuilding.map(|version| &*version.script),
        &script,
    )
    .map_err(|why| Failure::new(Code::Conflict, anyhow::anyhow!(why)))?;

    let has_new_settings = differs_in_settings(&client, &flags, &current).await?;
    let must_cancel = running.is_some() && (!is_latest || has_new_settings);
    if must_cancel {
        projections.cancel_rebuild(name).await?;
        eprintln!("note: the running rebuild of {name} was cancelled");
        running = None;
        // It may have switched before it could be cancelled.
        current = current_of(&projections.versions(name).await?)?;
    }
    if has_new_settings {
        update_settings(&projections, &flags, &current).await?;
    }
    if current.script == script && current.has_earlier_states {
        eprintln!(
            "note: {name} already has this script, but an earlier one may have computed its states"
        );
    } else if current.script == script {
        let is_changed = has_new_settings || must_cancel;
        return report(if is_changed {
            "was updated"
        } else {
            "is unchanged"
        })
        .await;
    }

    // Build the states of the new script beside the old ones.
    let generation = match running {
        Some(rebuild) => rebuild.generation,
        None => projections
            .rebuild(name, Some(&script), None)
            .await
            .map_err(rejected)?,
    };
    if flags.accept_incomplete {
        projections.confirm_rebuild(name, generation).await?;
    }
    rebuild::finish(
        &projections,
        name.clone(),
        generation,
        &script,
        &flags.file,
        format,
    )
    .await
}

fn current_of(versions: &[Version]) -> Result<Version, Error> {
    let current = versions.iter().find(|version| version.current).cloned();
    current.ok_or(Error::Protocol("a projection has no current version"))
}

/// Returns true if `--run-as` or `--emit` asks for something that is not yet so.
async fn differs_in_settings(
    client: &Client,
    flags: &Flags,
    current: &Version,
) -> Result<bool, Error> {
    if flags
        .run_as
        .as_ref()
        .is_some_and(|owner| *owner != current.user)
    {
        return Ok(true);
    }
    if !flags.emit {
        return Ok(false);
    }
    let stream = format!("{}{}", names::PROJECTION, flags.name);
    let definition = event_at(client, &stream, Cursor::At(current.revision)).await?;
    let may_emit: Option<bool> =
        definition.and_then(|event| annals_json::field(&event.data, "emitEnabled"));
    Ok(may_emit != Some(true))
}

/// Changes the owner and the permission to emit, which a rebuild cannot do. The script stays.
async fn update_settings(
    projections: &Projections,
    flags: &Flags,
    current: &Version,
) -> Result<(), Error> {
    let emit = if flags.emit { Some(true) } else { None };
    match &flags.run_as {
        Some(owner) => {
            projections
                .update_as(&flags.name, &current.script, emit, owner)
                .await
        }
        None => projections.update(&flags.name, &current.script, emit).await,
    }
}
