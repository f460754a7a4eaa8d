use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ::parquet::file::reader::{FileReader as _, SerializedFileReader};
use async_trait::async_trait;
use bytes::Bytes;
use object_store::memory::InMemory;
use tempfile::TempDir;

use super::*;
use crate::access::ConnectorAccess;
use crate::definition::{ConnectorDefinition, ConnectorRoute, TargetSettings};
use crate::targets::SinkTarget as _;
use crate::targets::files::{FileEnd, connect};
use crate::testing::{event, map};

const FORMATS: [&str; 2] = ["parquet", "ndjson"];

/// A files connector with a temporary directory, or with a bucket in memory.
struct Lake {
    directory: TempDir,
    definition: ConnectorDefinition,
}

/// Counts the confirmations. There is one for each file that is replaced.
#[derive(Default)]
struct Owner(AtomicUsize);

/// A worker that is frozen during its confirmation, while its successor erases position 2.
struct Overtaken<'a>(&'a FilesTarget<'a>);

#[async_trait]
impl Ownership for Owner {
    async fn confirm(&self) -> Result<()> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn keep_alive(&self) {}
}

#[async_trait]
impl Ownership for Overtaken<'_> {
    async fn confirm(&self) -> Result<()> {
        erase(self.0, &[2]).await.map(|_| ())
    }

    fn keep_alive(&self) {}
}

impl Lake {
    fn new(format: &str, bucket: Option<&str>) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let path = bucket.map_or(directory.path().display().to_string(), str::to_owned);
        let toml = format!(
            "name = 'test'\nsource.from = 'start'\n[target]\nkind = 'files'\npath = '{path}'\nformat = '{format}'\n\
             on_erase = 'rewrite'\n[target.columns]\nemail = {{ value = '.data.email', type = 'text' }}\n\
             failing = {{ value = '.data.email', type = 'double' }}\nn = {{ value = '.data.n', type = 'integer' }}"
        );
        let access = ConnectorAccess {
            files_dir: Some(directory.path().to_owned()),
            ..ConnectorAccess::default()
        };
        let definition: ConnectorDefinition = toml.parse().expect("the definition is valid");
        Lake {
            directory,
            definition: definition.with_access(&access),
        }
    }

    async fn target(&self) -> FilesTarget<'_> {
        let ConnectorRoute::Sink(_, TargetSettings::Files(settings)) = &self.definition.route
        else {
            panic!("the connector does not write files");
        };
        let access = &self.definition.access;
        match settings.bucket_and_prefix() {
            None => connect(settings, access).await.expect("it connects"),
            Some((_, prefix)) => {
                let store = Box::new(InMemory::new());
                FilesTarget::new(settings, access, store, Path::from(prefix))
            }
        }
    }

    /// Writes a file, and returns its name. Each day has 100 positions, and all content contains `secret`.
    async fn write(&self, target: &FilesTarget<'_>, positions: &[u64]) -> String {
        let mut rows = Vec::new();
        for position in positions {
            let mut order = event("order-1", "");
            order.position = *position;
            order.created += Duration::from_secs(position / 100 * 86_400);
            order.created_by = Some("secret".to_owned());
            order.data = Bytes::from_static(br#"{"email":"secret","n":4711}"#);
            order.metadata = Bytes::from_static(br#"{"$tags":["secret"]}"#);
            rows.push(map(&self.definition, order).expect("it is selected"));
        }
        let name = target.file_name(&rows[0], 0);
        let bytes = target
            .encode(&rows, target.settings.format)
            .expect("it is encoded");
        let is_written = target
            .create_with_rows(&name, bytes, &Owner::default())
            .await;
        assert!(is_written.expect("it is written"));

        let path = target.path(&name).expect("it is allowed");
        let meta = target.store.head(&path).await.expect("it exists");
        let last = *positions.last().expect("it has rows");
        target.check.lock().add(&meta, FileEnd::At(last));
        name
    }
}

/// Returns the number of files that were replaced.
async fn erase(target: &FilesTarget<'_>, positions: &[u64]) -> Result<usize> {
    let owner = Owner::default();
    let positions: BTreeSet<u64> = positions.iter().copied().collect();
    target.rewrite(positions, &owner).await?;
    Ok(owner.0.into_inner())
}

/// Returns each row of a file with all its columns.
async fn rows(target: &FilesTarget<'_>, name: &str) -> Vec<String> {
    let path = target.path(name).expect("it is allowed");
    let (_, bytes) = target.get(&path, FILE_BYTES_MAX).await.expect("it exists");
    match format_of(name) {
        FileFormat::Ndjson => {
            let lines = zstd::decode_all(&bytes[..]).expect("it is compressed");
            let lines = String::from_utf8(lines).expect("UTF-8");
            lines.lines().map(str::to_owned).collect()
        }
        FileFormat::Parquet => {
            let reader = SerializedFileReader::new(bytes).expect("it is Parquet");
            let rows = reader.get_row_iter(None).expect("it has rows");
            rows.map(|row| row.expect("it is valid").to_string())
                .collect()
        }
    }
}

/// Returns for each row of a file whether it has content.
async fn contents(target: &FilesTarget<'_>, name: &str) -> Vec<bool> {
    let rows = rows(target, name).await;
    rows.iter()
        .map(|row| row.contains("secret") || row.contains("4711"))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn erased_rows_lose_their_content_in_one_rewrite_and_stay_the_checkpoint() {
    for format in FORMATS {
        for bucket in [None, Some("s3://lake/orders")] {
            let lake = Lake::new(format, bucket);
            let target = lake.target().await;
            let name = lake.write(&target, &[1, 2, 4]).await;
            let before = rows(&target, &name).await;

            assert_eq!(erase(&target, &[1, 3, 4, 5]).await.expect("it succeeds"), 1);
            assert_eq!(contents(&target, &name).await, [false, true, false]);
            let after = rows(&target, &name).await;
            assert_eq!(after[1], before[1]);
            assert!(after[0].contains("order-1") && after[0].contains("Placed"));
            let path = target.path(&name).expect("it is allowed");
            assert!(matches!(target.end(&path).await, Ok(FileEnd::At(4))));

            assert_eq!(erase(&target, &[1, 3, 4, 5]).await.expect("it succeeds"), 0);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_found_on_any_day_in_any_format_and_before_blocked_names() {
    for (format, later_format) in [("parquet", "ndjson"), ("ndjson", "parquet")] {
        let lake = Lake::new(format, None);
        let target = lake.target().await;
        let first = lake.write(&target, &[1, 5]).await;
        let second = lake.write(&target, &[10, 20]).await;
        let third = lake.write(&target, &[101, 102]).await;
        for blocked in [
            format!("date=1970-01-01/{:020}.parquet", 3),
            format!("date=1970-01-01/{:020}.ndjson.zst", 4),
            format!("date=1970-01-02/{:020}-1.parquet", 101),
        ] {
            assert!(target.block(&blocked).await.expect("it is written"));
        }

        // A later definition has the same directory and another format.
        let path = lake.directory.path().display().to_string();
        let mut later = Lake::new(later_format, Some(&path));
        later.definition.access = lake.definition.access.clone();
        let later_target = later.target().await;
        assert_eq!(
            erase(&later_target, &[5, 101]).await.expect("it succeeds"),
            2
        );
        assert_eq!(contents(&target, &first).await, [true, false]);
        assert_eq!(contents(&target, &second).await, [true, true]);
        assert_eq!(contents(&target, &third).await, [false, true]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_temporary_file_of_a_killed_worker_is_removed() {
    let lake = Lake::new("ndjson", None);
    let target = lake.target().await;
    let name = lake.write(&target, &[1]).await;

    // The worker was killed before the file had its name.
    let staged = lake.directory.path().join(format!("{name}#1"));
    fs::rename(lake.directory.path().join(&name), &staged).expect("it is renamed");
    assert_eq!(erase(&target, &[1]).await.expect("it succeeds"), 0);
    assert!(!staged.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_rewrite_does_not_bring_content_back() {
    for bucket in [None, Some("s3://lake/orders")] {
        let lake = Lake::new("parquet", bucket);
        let target = lake.target().await;
        let name = lake.write(&target, &[1, 2]).await;

        let stale = target
            .rewrite(BTreeSet::from([1]), &Overtaken(&target))
            .await;
        assert!(matches!(stale, Err(ConnectorFault::Unreachable(_))));
        assert_eq!(contents(&target, &name).await, [true, false]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_or_foreign_file_fails_the_erasure() {
    for format in FORMATS {
        let lake = Lake::new(format, None);
        let target = lake.target().await;
        let name = lake.write(&target, &[2, 3]).await;
        let original = target.path(&name).expect("it is allowed");
        let (_, bytes) = target
            .get(&original, FILE_BYTES_MAX)
            .await
            .expect("it exists");
        target.store.delete(&original).await.expect("it is removed");

        for (name, bytes) in [
            (name.clone(), bytes.slice(..bytes.len() - 1)),
            (name.clone(), Bytes::new()),
            (name.replace("02.", "01."), bytes.clone()),
            ("date=1970-01-01/part-0.parquet".to_owned(), bytes.clone()),
            ("compacted.parquet".to_owned(), bytes.clone()),
        ] {
            let file = lake.directory.path().join(&name);
            fs::write(&file, bytes).expect("it is written");
            let result = erase(&target, &[3]).await;
            assert!(
                matches!(result, Err(ConnectorFault::Misconfigured(_))),
                "{name}"
            );
            fs::remove_file(file).expect("it is removed");
        }
    }
}

/// Returns the files that a worker would read again after a restart.
async fn unchecked(target: &FilesTarget<'_>) -> Vec<EventFile> {
    target.store_checked().await.expect("it is stored");
    *target.check.lock() = Default::default();
    target.load_checked().await.expect("it is read");
    let files = target.unchecked_files(&Owner::default()).await;
    files.expect("they are listed")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_file_is_found_and_rewritten() {
    for format in FORMATS {
        for bucket in [None, Some("s3://lake/orders")] {
            let lake = Lake::new(format, bucket);
            let target = lake.target().await;
            lake.write(&target, &[1, 2]).await;
            let name = lake.write(&target, &[101, 102]).await;
            let path = target.path(&name).expect("it is allowed");
            let (_, copy) = target.get(&path, FILE_BYTES_MAX).await.expect("it exists");

            // Neither the erasure nor a later file is a reason to read anything again.
            erase(&target, &[102]).await.expect("it succeeds");
            lake.write(&target, &[103]).await;
            assert!(unchecked(&target).await.is_empty());

            // Another erasure in the restored file must not hide that it lacks the first.
            let restoring = target.store.put(&path, copy.into());
            restoring.await.expect("it is restored");
            erase(&target, &[101]).await.expect("it succeeds");
            let mut files = unchecked(&target).await;
            assert_eq!(files.len(), 1);

            let positions = BTreeSet::from([101, 102]);
            let replaced = target
                .rewrite_unchecked(&mut files, positions, &Owner::default())
                .await;
            replaced.expect("it succeeds");
            assert_eq!(contents(&target, &name).await, [false, false]);
            target.record_checked(&files).await.expect("it is stored");
            assert!(unchecked(&target).await.is_empty());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_was_away_during_an_erasure_is_found_when_it_returns() {
    let lake = Lake::new("parquet", None);
    let target = lake.target().await;
    let file = lake
        .directory
        .path()
        .join(lake.write(&target, &[1, 2]).await);
    let away = lake.directory.path().join("_away");
    erase(&target, &[2]).await.expect("it succeeds");

    // A rename keeps the version that the record had.
    fs::rename(&file, &away).expect("it is moved");
    erase(&target, &[1]).await.expect("it succeeds");
    fs::rename(&away, &file).expect("it is moved");
    assert_eq!(unchecked(&target).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_the_record_or_the_loss_of_the_latest_file_ends_the_attempt() {
    let lake = Lake::new("parquet", None);
    let mut target = lake.target().await;
    let directory = lake.directory.path();
    let name = lake.write(&target, &[1]).await;
    let shorter = fs::read(directory.join(&name)).expect("it exists");
    fs::remove_file(directory.join(&name)).expect("it is removed");
    lake.write(&target, &[1, 2]).await;
    target.note_written(&name, 2).await.expect("it exists");
    erase(&target, &[1]).await.expect("it succeeds");
    target.store_checked().await.expect("it is stored");
    assert!(target.confirm_unchanged().await.is_ok());

    fs::write(directory.join(&name), shorter).expect("it is restored");
    assert!(target.confirm_unchanged().await.is_err());
    fs::remove_file(directory.join(&name)).expect("it is removed");
    assert!(target.confirm_unchanged().await.is_err());

    *target.latest.lock() = None;
    assert!(target.confirm_unchanged().await.is_ok());
    fs::write(directory.join("_annals-erased"), "{}").expect("it is written");
    assert!(target.confirm_unchanged().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_is_erased_from_each_of_two_files_that_overlap() {
    let lake = Lake::new("parquet", None);
    let target = lake.target().await;
    let earlier = lake.write(&target, &[1, 2, 3]).await;
    lake.write(&target, &[4]).await;
    assert_eq!(target.overlapping_files(), None);

    lake.write(&target, &[3]).await;
    assert!(target.overlapping_files().is_some());
    assert_eq!(erase(&target, &[3]).await.expect("it succeeds"), 2);
    assert_eq!(contents(&target, &earlier).await, [true, true, false]);
}
