//! A node and its model side by side. Each operation is applied to both.
//!
//! # Invariants
//! - Between two steps every projection has processed every event. So the order of the log and the events
//!   that a projection saw do not depend on the speed of the machine.

mod archive;
mod erasure;
mod report;
mod timers;

use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};

use annals_client::{
    Cursor, Direction, Error, Expected, Filter, Lifetime, ReadOptions, Source, Subscription,
};
use annals_proto::annals::v1::scavenge_reply::Phase;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::Code;

use self::report::Outside;
use super::checks::compare;
use super::model::{Draft, LINK, Model, Outcome, Part, SCHEMA, SNAPSHOT_PREFIX, Subject};
use super::node::{Node, event_id, eventually, outcome, run, until_caught_up};
use super::operations::{CARTS, Expect, NOTES, Operation};
use super::projections::{Folded, Projection};
use super::queries;
use super::views::Links;
use crate::support::{Account, CommandOutput, free_ports, url};

/// The index that one subscription follows from step to step.
pub(crate) const FOLLOWED_INDEX: &str = "$ce-cart";

/// The streams of the events that every case imports first, one on each day from 1 January 2020.
pub(crate) const HISTORY: [&str; 3] = [CARTS[0], CARTS[0], CARTS[1]];

/// The end of an earlier step.
pub(crate) struct Step {
    /// The position of the newest event then.
    pub(crate) tail: u64,
    pub(crate) model: Model,
}

/// A subscription that stays open while the node runs.
pub(crate) struct Follower {
    pub(crate) subscription: Subscription,
    /// The number of the last entry that it has received.
    pub(crate) last: Option<u64>,
}

pub(crate) struct World {
    pub(crate) follower: Option<Follower>,
    pub(crate) node: Node,
    pub(crate) model: Model,
    /// The steps whose positions are valid on this node, oldest first.
    pub(crate) steps: Vec<Step>,
    /// Positions of events that are followed by another event of the same append.
    inside_appends: Vec<u64>,
    /// Accepted appends to one stream.
    sent: Vec<Part>,
    /// What the reports of erasures must list outside this cluster.
    outside: Outside,
    /// The source of ids, amounts and names.
    counter: u64,
    /// Dropped last, after the node has ended.
    directory: TempDir,
}

fn text(path: &Path) -> &str {
    path.to_str().expect("temporary paths are UTF-8")
}

/// Returns an event as a line of a file to import, without a time.
fn line(stream: &str, draft: &Draft) -> Value {
    json!({
        "stream": stream,
        "id": event_id(draft).to_string(),
        "type": draft.event_type,
        "data": draft.data,
        "metadata": draft.metadata,
    })
}

/// Returns the item `back` places before the last one, or the first if there are fewer.
fn from_the_end<T>(items: &[T], back: usize) -> Option<&T> {
    items.get(items.len().saturating_sub(back + 1))
}

impl World {
    /// Starts a node that has a few events from years ago, so that `$maxAge` has an effect without waiting.
    pub(crate) async fn new(caller: Account) -> Result<World> {
        let directory = tempfile::tempdir()?;
        let node = Node::start(&directory.path().join("first"), free_ports(1), caller).await?;
        let mut world = World {
            follower: None,
            node,
            model: Model::default(),
            steps: Vec::new(),
            inside_appends: Vec::new(),
            sent: Vec::new(),
            outside: Outside::default(),
            counter: 0,
            directory,
        };
        let mut lines = String::new();
        for (day, stream) in (1..).zip(HISTORY) {
            let draft = world.added(stream);
            let mut line = line(stream, &draft);
            line["created"] = format!("2020-01-{day:02}T00:00:00Z").into();
            lines += &format!("{line}\n");
            world.model.push(stream, draft);
            world.model.log.last_mut().context("just pushed")?.day = Some(day);
        }
        let file = world.new_path("history");
        fs::write(&file, lines)?;
        world
            .node
            .command(&["log", "import", "--file", text(&file)])?;
        world.finish_step().await?;

        // The rules are in force, and they close every other stream.
        let unlisted = world.node.client.read(ReadOptions::stream("unlisted"));
        let result = async { unlisted.await?.collect().await }.await;
        let is_denied = matches!(result, Err(Error::AccessDenied(_)));
        ensure!(
            is_denied == (caller == Account::Application),
            "a read of a stream without a rule returned {result:?}"
        );
        Ok(world)
    }

    /// Applies an operation to the node and to the model, and waits for the projections.
    pub(crate) async fn apply(&mut self, operation: &Operation) -> Result<()> {
        match *operation {
            Operation::Append {
                stream,
                events,
                expect,
            } => {
                let part = self.part(stream, events, expect);
                self.append(vec![part]).await?;
            }
            Operation::AppendMany {
                streams: [first, second],
                events,
                expect,
            } => {
                let parts = vec![
                    self.part(first, events, Expect::Any),
                    self.part(second, events, expect),
                ];
                self.append(parts).await?;
            }
            Operation::AppendIf {
                stream,
                guard,
                back,
            } => {
                self.skip_invalid_amount();
                let part = self.part(stream, 1, Expect::Any);
                queries::append_if(self, part, guard, back).await?;
            }
            Operation::Retry { back } => {
                if let Some(part) = from_the_end(&self.sent, back) {
                    self.append(vec![Part {
                        expected: None,
                        ..part.clone()
                    }])
                    .await?;
                }
            }
            Operation::Import { stream } => self.import(stream).await?,
            Operation::Link { list, target, back } => {
                let revision = self.model.next_revision(target).saturating_sub(back + 1);
                let link = self.draft(LINK, format!("{revision}@{target}").into());
                self.append(vec![Part {
                    stream: list.to_owned(),
                    expected: None,
                    events: vec![link],
                }])
                .await?;
            }
            Operation::Truncate { stream, keep } => {
                let before = self.model.next_revision(stream).saturating_sub(keep);
                self.set_metadata(stream, json!({ "$tb": before })).await?;
            }
            Operation::Expire {
                stream,
                max_count,
                max_age,
            } => {
                let mut metadata = json!({});
                if let Some(count) = max_count {
                    metadata["$maxCount"] = count.into();
                }
                if max_age {
                    metadata["$maxAge"] = 86_400.into();
                }
                self.set_metadata(stream, metadata).await?;
            }
            Operation::Delete { stream } => {
                let found = outcome(self.node.client.delete(stream, Expected::Any).await)?;
                same_outcome(found, self.model.delete(stream))?;
            }
            Operation::Tombstone { stream } => {
                let found = outcome(self.node.client.tombstone(stream, Expected::Any).await)?;
                same_outcome(found, self.model.tombstone(stream))?;
            }
            Operation::Snapshot { stream, back } => self.snapshot(stream, back).await?,
            Operation::RacingSnapshots { stream, back } => {
                self.snapshot(stream, 0).await?;
                self.snapshot(stream, back).await?;
            }
            Operation::SetTimer { stream, is_due } => self.set_timer(stream, is_due).await?,
            Operation::CancelTimer { stream } => self.cancel_timer(stream).await?,
            Operation::FailDelivery => super::checks::groups(self, true).await?,
            Operation::ToggleSchema => self.toggle_schema()?,
            Operation::CreateProjection(projection) => self.create_projection(projection).await?,
            Operation::EditProjection(projection) => self.edit_projection(projection).await?,
            Operation::RebuildProjection(projection) => self.rebuild_projection(projection)?,
            Operation::Redact {
                stream,
                back,
                rebuild,
                emitted,
            } => {
                let revision = self.model.next_revision(stream).saturating_sub(back + 1);
                self.erase(stream, Subject::Event { revision }, rebuild, emitted)
                    .await?;
            }
            Operation::RedactAndConfirm {
                stream,
                back,
                rebuild,
                emitted,
            } => {
                let revision = self.model.next_revision(stream).saturating_sub(back + 1);
                let subject = Subject::Event { revision };
                if let Some(erased) = self.erase(stream, subject, rebuild, emitted).await? {
                    self.confirm_and_retry(&erased).await?;
                }
            }
            Operation::EraseStream {
                stream,
                tombstone,
                rebuild,
                emitted,
            } => {
                self.erase(stream, Subject::Stream { tombstone }, rebuild, emitted)
                    .await?;
            }
            Operation::PlaceHold { scope, immutable } => self.place_hold(scope, immutable).await?,
            Operation::LiftHold { back } => self.lift_hold(back).await?,
            Operation::Scavenge => self.scavenge().await?,
            Operation::Backup => drop(self.backup()?),
            Operation::Restore => self.restore().await?,
            Operation::Evict => self.evict().await?,
            Operation::RestoreFromArchive => self.restore_from_archive().await?,
            Operation::RestoreToStep { back } => self.restore_to_step(back).await?,
            Operation::RestoreIntoAppend { back } => self.restore_into_append(back)?,
            Operation::ExportImport => self.export_import().await?,
            Operation::Restart { kill } => self.restart(kill).await?,
        }
        self.finish_step().await
    }

    /// Lets the projections of the model and of the node process the whole log.
    async fn run_projections(&mut self) -> Result<()> {
        self.model.run_projections();
        let names: Vec<String> = self
            .model
            .projections
            .keys()
            .map(|projection| projection.name())
            .collect();
        if !names.is_empty() {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let tail = self.node.tail().await?;
            self.node
                .admin
                .projections()
                .wait(&names, tail)
                .await
                .context("waiting for the projections")?;
        }
        Ok(())
    }

    /// Waits until the projections have processed the whole log, and records the step.
    async fn finish_step(&mut self) -> Result<()> {
        self.run_projections().await?;
        self.steps.push(Step {
            tail: self.node.tail().await?,
            model: self.model.clone(),
        });

        if self.follower.is_none() {
            let source = Source::Stream {
                name: FOLLOWED_INDEX.to_owned(),
                from: Cursor::Start,
                resolve_links: false,
            };
            let mut subscription = self.node.client.subscribe(source).await?;
            let rows = until_caught_up(&mut subscription).await?;
            let last = rows
                .last()
                .and_then(|row| row.event.as_ref())
                .map(|entry| entry.revision);
            self.follower = Some(Follower { subscription, last });
        }
        Ok(())
    }

    /// Returns a number that no earlier call has returned.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn new_path(&mut self, name: &str) -> PathBuf {
        let number = self.next_number();
        self.directory.path().join(format!("{name}-{number}"))
    }
}

fn same_outcome(found: Outcome, expected: Outcome) -> Result<()> {
    ensure!(
        found == expected,
        "the write was {found:?} by the node, but {expected:?} by the model"
    );
    Ok(())
}

fn ensure_invalid<T: Debug>(what: &str, result: &Result<T, Error>) -> Result<()> {
    ensure!(
        matches!(result, Err(Error::Status(status)) if status.code() == Code::InvalidArgument),
        "{what} returned {result:?}"
    );
    Ok(())
}

// Writes.
impl World {
    fn draft(&mut self, event_type: &str, data: Value) -> Draft {
        Draft {
            id: self.next_number(),
            ..Draft::new(event_type, data)
        }
    }

    /// An event with an amount that no other event has, and with the tags of that amount.
    fn added(&mut self, stream: &str) -> Draft {
        let mut draft = self.draft("Added", Value::Null);
        draft.data = json!({ "amount": draft.id });
        draft.metadata = json!({ "$tags": queries::tags_for(draft.id) });
        if stream == NOTES {
            draft.metadata["$correlationId"] = NOTES.into();
        }
        draft
    }

    /// Makes the next event one that [`SCHEMA`] accepts.
    fn skip_invalid_amount(&mut self) {
        if (self.counter + 1).is_multiple_of(5) {
            self.counter += 1;
        }
    }

    fn toggle_schema(&mut self) -> Result<()> {
        let file = self.new_path("schema");
        fs::write(&file, SCHEMA)?;
        if self.model.has_schema {
            self.node.command(&["schema", "delete", "Added"])?;
        } else {
            self.node
                .command(&["schema", "apply", "Added", text(&file), "--from-now"])?;
        }
        self.model.has_schema = !self.model.has_schema;
        Ok(())
    }

    fn part(&mut self, stream: &str, events: u64, expect: Expect) -> Part {
        let next = self.model.next_revision(stream);
        let expected = match expect {
            Expect::Any => None,
            Expect::Current => next.checked_sub(1),
            Expect::Wrong => Some(next),
        };
        Part {
            stream: stream.to_owned(),
            expected,
            events: (0..events).map(|_| self.added(stream)).collect(),
        }
    }

    async fn append(&mut self, parts: Vec<Part>) -> Result<()> {
        let result = self.node.append(&parts).await;
        let mut drafts = parts.iter().flat_map(|part| &part.events);
        if self.node.caller == Account::Application
            && drafts.any(|draft| self.model.is_dangling(draft))
        {
            return ensure_invalid("a link to a missing event", &result);
        }
        let mut drafts = parts.iter().flat_map(|part| &part.events);
        if drafts.any(|draft| self.model.violates_schema(draft)) && !self.model.is_retry(&parts) {
            return ensure_invalid("an event that does not match the schema", &result);
        }

        let last_position = result.as_ref().ok().copied();
        let log_len = self.model.log.len();
        let expected = self.model.append(&parts);
        if expected == Outcome::Accepted && self.model.may_repeat_erased_event(&parts[0]) {
            return ensure_invalid("the retry of an erased event", &result);
        }
        same_outcome(outcome(result)?, expected)?;

        // Remember a new append for later retries and restores.
        let Some(last_position) = last_position.filter(|_| self.model.log.len() > log_len) else {
            return Ok(());
        };
        let events: u64 = parts.iter().map(|part| part.events.len() as u64).sum();
        self.inside_appends
            .extend(last_position + 1 - events..last_position);
        if let [part] = &parts[..]
            && !part.stream.starts_with(SNAPSHOT_PREFIX)
        {
            self.sent.push(part.clone());
        }
        Ok(())
    }

    /// Imports two events. Unlike in an append, a read may end between them.
    async fn import(&mut self, stream: &str) -> Result<()> {
        if self.model.is_tombstoned(stream) || self.model.is_soft_deleted(stream) {
            return Ok(());
        }
        let drafts = self.part(stream, 2, Expect::Any).events;
        let mut lines = String::new();
        for draft in &drafts {
            lines += &format!("{}\n", line(stream, draft));
        }
        let file = self.new_path("events");
        fs::write(&file, lines)?;
        let import = [
            "log",
            "import",
            "--append",
            "--no-verify",
            "--file",
            text(&file),
        ];

        if self.model.would_exceed_max_count(stream, 2) {
            let server = Account::Administrator.sign_in(&url(self.node.port));
            let ran = run(&[&import[..], &["--server", &server]].concat())?;
            ensure!(ran.code == 2, "the import was not rejected: {ran:#?}");
            return Ok(());
        }
        self.node.command(&import)?;
        for draft in drafts {
            self.model.push(stream, draft);
        }

        let newest = ReadOptions {
            source: Source::All {
                from: Cursor::End,
                filter: Some(Filter::StreamPrefix(vec![stream.to_owned()])),
                resolve_links: false,
            },
            direction: Direction::Backwards,
            count: 2,
        };
        let imported = self.node.admin.read(newest).await?.collect().await?;
        let first = imported.last().context("the imported events are missing")?;
        let name = format!("$at-{}@{stream}", first.position);
        let expected = self
            .model
            .read_stream_at(stream, self.model.log.len() - 1, Links::Plain);
        compare(
            &name,
            &self.node.read(ReadOptions::stream(&name)).await?,
            &expected,
        )
    }

    async fn set_metadata(&mut self, stream: &str, metadata: Value) -> Result<()> {
        let found = outcome(
            self.node
                .client
                .set_metadata(stream, Expected::Any, metadata.to_string())
                .await,
        )?;
        same_outcome(found, self.model.set_metadata(stream, metadata))
    }

    async fn snapshot(&mut self, stream: &str, back: u64) -> Result<()> {
        let Some(last) = self.model.next_revision(stream).checked_sub(1) else {
            return Ok(());
        };
        let mut snapshot = self.draft("State", Value::Null);
        snapshot.data = json!({ "snapshot": snapshot.id });
        snapshot.metadata = json!({ "$through": last.saturating_sub(back) });
        let stream = format!("{SNAPSHOT_PREFIX}{stream}");
        self.append(vec![Part {
            stream,
            expected: None,
            events: vec![snapshot],
        }])
        .await
    }
}

// Projections.
impl World {
    async fn create_projection(&mut self, projection: Projection) -> Result<()> {
        if self.model.projections.contains_key(&projection) {
            return Ok(());
        }
        let emit = projection == Projection::Invoices;
        let lifetime = Lifetime::Continuous {
            name: projection.name(),
            emit,
            track_emitted_streams: false,
        };
        self.node
            .client_of_owner(projection)
            .projections()
            .create(&lifetime, &projection.script(1))
            .await?;
        self.model.projections.insert(projection, Folded::new(1));
        Ok(())
    }

    async fn edit_projection(&mut self, projection: Projection) -> Result<()> {
        let Some(folded) = self.model.projections.get_mut(&projection) else {
            return Ok(());
        };
        folded.factor += 1;
        Ok(self
            .node
            .client_of_owner(projection)
            .projections()
            .update(&projection.name(), &projection.script(folded.factor), None)
            .await?)
    }

    fn rebuild_projection(&mut self, projection: Projection) -> Result<()> {
        let Some(folded) = self.model.projections.get(&projection) else {
            return Ok(());
        };
        let factor = folded.factor + 1;
        let file = self.new_path("script");
        fs::write(&file, projection.script(factor))?;
        let name = projection.name();
        let arguments = [
            "projection",
            "rebuild",
            &name,
            "--file",
            text(&file),
            "--accept-incomplete",
        ];
        self.node
            .command_as(self.node.owner(projection), &arguments)?;
        self.model
            .projections
            .insert(projection, projection.recompute(&self.model, factor));
        Ok(())
    }
}

// Operating the node.
impl World {
    async fn scavenge(&mut self) -> Result<()> {
        let cluster = self.node.admin.cluster();
        ensure!(
            cluster.start_scavenge().await?.carried_out,
            "the scavenge did not start"
        );
        eventually("the scavenge is complete", async || {
            Ok((cluster.scavenge_status().await?.phase() == Phase::Completed).then_some(()))
        })
        .await?;
        self.model.scavenge();
        Ok(())
    }

    async fn restart(&mut self, kill: bool) -> Result<()> {
        self.follower = None;
        self.node.stop(if kill { "KILL" } else { "TERM" }).await?;
        self.node = self.start_node(&self.node.data, self.node.port).await?;
        Ok(())
    }

    /// Continues with another cluster, whose data is in this directory or which is new.
    async fn move_to(&mut self, data: &Path, port: u16, archive: Option<PathBuf>) -> Result<()> {
        self.follower = None;
        self.outside = Outside {
            archive,
            ..Outside::default()
        };
        self.node = self.start_node(data, port).await?;
        self.wait_until_former_archive_is_closed().await
    }

    /// Takes a backup in a new location, and returns that.
    fn backup(&mut self) -> Result<PathBuf> {
        self.outside.backups.push(self.model.log.len());
        let storage = self.new_path("backups");
        self.node
            .command(&["backup", "create", "--to", text(&storage)])?;
        Ok(storage)
    }

    /// Takes a backup and runs the restore command. Returns its output, and the directory and port for a node.
    fn run_restore(&mut self, to_position: Option<u64>) -> Result<(CommandOutput, PathBuf, u16)> {
        let storage = self.backup()?;
        self.run_restore_from(&storage, to_position, &[])
    }

    fn run_restore_from(
        &mut self,
        storage: &Path,
        to_position: Option<u64>,
        flags: &[&str],
    ) -> Result<(CommandOutput, PathBuf, u16)> {
        let data = self.new_path("restored");
        let port = free_ports(1);
        let address = format!("127.0.0.1:{port}");
        let mut arguments = vec![
            "backup",
            "restore",
            "--from",
            text(storage),
            "--data",
            text(&data),
            "-o",
            "json",
        ];
        arguments.extend(["--node-address", &address]);
        arguments.extend(flags);
        let position = to_position.map(|position| position.to_string());
        if let Some(position) = &position {
            arguments.extend(["--to-position", position]);
        }
        Ok((run(&arguments)?, data, port))
    }

    /// A restore of everything changes nothing in the model.
    async fn restore(&mut self) -> Result<()> {
        let (ran, data, port) = self.run_restore(None)?;
        ensure!(ran.code == 0, "the restore failed: {ran:#?}");
        self.move_to(&data, port, None).await?;
        self.outside.is_restored = true;
        self.wait_for_erasures().await
    }

    async fn restore_to_step(&mut self, back: usize) -> Result<()> {
        self.steps
            .truncate(self.steps.len().saturating_sub(back).max(1));
        let step = self
            .steps
            .last()
            .context("the first step is always there")?;
        let tail = step.tail;
        self.model = self.model.restored_to(&step.model);
        self.inside_appends.retain(|position| *position < tail);

        // With a single backup there are no earlier states, so a recomputation begins with the first event.
        let (ran, data, port) = self.run_restore(Some(tail))?;
        ensure!(
            ran.code == 0,
            "the restore to position {tail} failed: {ran:#?}"
        );

        // A state must be as it was, unless the restore reports that it is computed again.
        let recomputed = ran.json()["recomputed"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        for (projection, folded) in self.model.projections.clone() {
            if recomputed.contains(&projection.name().into()) {
                self.model
                    .projections
                    .insert(projection, projection.recompute(&self.model, folded.factor));
            }
        }
        self.move_to(&data, port, None).await?;
        self.outside.is_restored = true;
        self.wait_for_erasures().await
    }

    fn restore_into_append(&mut self, back: usize) -> Result<()> {
        let Some(position) = from_the_end(&self.inside_appends, back).copied() else {
            return Ok(());
        };
        let (ran, ..) = self.run_restore(Some(position))?;
        ensure!(
            ran.code != 0,
            "a restore to position {position} cut an append in two: {ran:#?}"
        );
        Ok(())
    }

    async fn export_import(&mut self) -> Result<()> {
        let file = self.new_path("export");
        self.node.command(&["log", "export", "--to", text(&file)])?;
        let data = self.new_path("imported");
        self.move_to(&data, free_ports(1), None).await?;
        self.node
            .command(&["log", "import", "--file", text(&file)])?;
        self.model = self.model.exported_and_imported();
        self.steps.clear();
        self.inside_appends.clear();
        Ok(())
    }
}
