//! `annals node verify`: checks the files of a stopped node.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use annals_server::verify::search::{self, Findings, Marker};
use annals_server::verify::{self, Audience, Record, Verification, VerifyError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;
use uuid::Uuid;

use crate::failure::{Code, Failure};
use crate::output::{self, Format};
use crate::progress::Progress;

/// Size of the write buffer of the dump, in bytes.
const DUMP_BUFFER: usize = 1024 * 1024;

/// Flags of `annals node verify`.
#[derive(clap::Args)]
#[command(after_help = "\
The node must be stopped. Nothing is written to its directory. Exit codes: 0 if no problems
were found, 4 if there are problems, 3 if the directory does not exist or contains no data of
a node, and 1 if it could not be checked, for example because a node is using it.

The command verifies the node's identity; every log entry, and that the log contains all
entries that the node acknowledged; every event, with its checksums and its position in the
log, its stream and all indexes; the recomputed hash of all events; and that the log and the
state are consistent.

With --dump, every intact event is written as one line of JSON, in log order, with the fields
position, stream, revision, id, type, created (units of 100 ns since 1970), json (whether the
data is marked as JSON), data and metadata (base64, as a client reads them), and createdBy if
it has an author. A scavenged event is written with its remaining fields and
\"reclaimed\": true. An evicted one has \"evicted\": true, and neither data nor metadata.
With --dump -, the report goes to standard error.

With --search, every file of the directory is also searched for a string, to check an erasure.
Files are decompressed, and the search includes overwritten values, index keys and unused
space. It does not find a string that your application has encoded, for example as Base64. The
exit code is 4 if a file contains the string, and otherwise 1 if a file could not be decoded.

Examples:
  annals node verify --data /var/lib/annals
  annals node verify --data /var/lib/annals -o json | jq .problems
  annals node verify --data /var/lib/annals --search ada@example.com
  annals node verify --data /var/lib/annals --dump - | jq -r .stream | sort | uniq -c")]
pub(crate) struct Arguments {
    /// Data directory of the node.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,

    /// Write all events to this file; - for standard output.
    #[arg(long, value_name = "FILE|-")]
    dump: Option<PathBuf>,

    /// List the files that contain this string, in any case and also with JSON escapes.
    #[arg(long, value_name = "TEXT", value_parser = parse_marker)]
    search: Option<Marker>,
}

fn parse_marker(text: &str) -> Result<Marker, &'static str> {
    Marker::new(text).ok_or("it must not be empty")
}

pub(crate) fn run(arguments: &Arguments, format: Format) -> Result<(), Failure> {
    let to_stdout = arguments
        .dump
        .as_ref()
        .is_some_and(|dump| dump.as_os_str() == "-");
    let dump: Option<Box<dyn Write>> = match &arguments.dump {
        None => None,
        Some(_) if to_stdout => Some(Box::new(io::stdout().lock())),
        Some(file) => Some(Box::new(create(file)?)),
    };
    let mut reader = VerifyAudience {
        dump: dump.map(|dump| BufWriter::with_capacity(DUMP_BUFFER, dump)),
        task: "",
        progress: Progress::new(),
    };
    let verification = verify::verify(&arguments.data, &mut reader).map_err(failure_of)?;
    drop(reader.progress);
    // Data without an owner are reported as a problem, so this directory has none.
    if verification.owner.is_none() && verification.problems.count == 0 {
        return Err(Failure::new(
            Code::NotFound,
            anyhow::anyhow!(
                "{} contains no data of a node: specify the directory with the file `identity`. To verify \
                 a backup, use `annals backup verify --from`",
                arguments.data.display()
            ),
        ));
    }
    if let Some(mut dump) = reader.dump {
        dump.flush()?;
    }
    let searched = match &arguments.search {
        Some(marker) => Some(search::search(&arguments.data, marker).map_err(failure_of)?),
        None => None,
    };
    let searched = searched.map(Searched::from);

    let text = match format {
        Format::Json => {
            let verified = Verified {
                search: searched.clone(),
                ..Verified::from(&verification)
            };
            serde_json::to_string(&verified).map_err(io::Error::from)?
        }
        Format::Table => {
            let mut lines = vec![table(&verification)];
            lines.extend(searched.iter().flat_map(Searched::lines));
            let is_absent = searched.iter().all(|searched| searched.check().is_ok());
            if verification.problems.is_empty() && is_absent {
                lines.push("no problems found".to_owned());
            }
            lines.join("\n")
        }
    };
    if to_stdout {
        writeln!(io::stderr(), "{}", annals_client::printable::lines(&text))?
    } else {
        output::lines(&text)?
    };
    if let Some(searched) = &searched {
        searched.check()?;
    }
    match verification.problems.count {
        0 => Ok(()),
        1 => Err(Failure::new(
            Code::Conflict,
            anyhow::anyhow!("found 1 problem"),
        )),
        count => Err(Failure::new(
            Code::Conflict,
            anyhow::anyhow!("found {count} problems"),
        )),
    }
}

fn failure_of(error: VerifyError) -> Failure {
    match error {
        VerifyError::NotThere { .. } => Failure::new(Code::NotFound, error),
        VerifyError::Audience(source) => Failure::from(source),
        VerifyError::Format(_) | VerifyError::InUse { .. } | VerifyError::Lock { .. } => {
            Failure::new(Code::Failed, error)
        }
    }
}

/// Creates a file. An existing one is not overwritten.
fn create(path: &Path) -> Result<File, Failure> {
    let mut options = File::options();
    options
        .write(true)
        .create_new(true)
        .mode(annals_backup::FILE_MODE);
    options.open(path).map_err(|error| {
        let (code, hint) = match error.kind() {
            io::ErrorKind::AlreadyExists => (
                Code::Conflict,
                ": it already exists; remove it, or specify another file",
            ),
            _ => (Code::Failed, ""),
        };
        Failure::new(
            code,
            anyhow::Error::new(error).context(format!("cannot write {}{hint}", path.display())),
        )
    })
}

/// Receives events and progress while the files are read.
struct VerifyAudience {
    dump: Option<BufWriter<Box<dyn Write>>>,
    task: &'static str,
    progress: Progress,
}

impl Audience for VerifyAudience {
    fn event(&mut self, record: &Record) -> io::Result<()> {
        let Some(dump) = &mut self.dump else {
            return Ok(());
        };
        let mut line = json!({
            "position": record.position().get(),
            "stream": record.stream(),
            "revision": record.revision().get(),
            "id": record.id().uuid(),
            "type": record.event_type(),
            "created": record.created().ticks(),
            "json": record.is_json(),
        });
        if record.is_evicted() {
            line["evicted"] = json!(true);
        } else {
            line["data"] = json!(BASE64.encode(record.data()));
            line["metadata"] = json!(BASE64.encode(verify::metadata_as_read(record)));
        }
        if let Some(created_by) = record.created_by() {
            line["createdBy"] = json!(created_by);
        }
        if record.is_reclaimed() {
            line["reclaimed"] = json!(true);
        }
        dump.write_all(annals_client::printable::json(&line.to_string()).as_bytes())?;
        dump.write_all(b"\n")
    }

    fn progress(&mut self, task: &'static str, done: u64, of: u64) {
        if task != self.task {
            self.task = task;
            self.progress = Progress::new();
        }
        self.progress.report(done, Some(of), |_| {
            format!("verifying {task}: {done} of {of}")
        });
    }
}

/// Contents of a stopped node's files, and their problems.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Verified {
    /// Id of its cluster. Cluster, node and incarnation are null if the directory does not belong
    /// to a node yet.
    cluster: Option<Uuid>,
    /// Id of the node.
    node: Option<u64>,
    /// Id of the directory, created with it.
    incarnation: Option<Uuid>,
    /// Position of the latest event; 0 if there is none.
    tail: u64,
    /// Hash of all events up to that position, as 32 hexadecimal digits.
    chain_hash: String,
    /// Number of streams that have or had events.
    streams: u64,
    /// Index of the last entry that was applied to the state.
    applied_index: Option<u64>,
    /// Index of the first entry of the log; null if the log is empty.
    first_log_index: Option<u64>,
    /// Index of the last entry of the log.
    last_log_index: Option<u64>,
    /// Term of the last entry of the log.
    last_log_term: Option<u64>,
    /// Index of the last entry that this node knew to be on a majority of the voters.
    committed_index: Option<u64>,
    /// Index of the last entry that was removed from the log because it is no longer needed.
    purged_index: Option<u64>,
    /// Index of the last entry that is known to be acknowledged.
    witnessed_index: Option<u64>,
    /// Term of the node's vote.
    term: Option<u64>,
    /// Informational notes that are not problems.
    notes: Vec<String>,
    /// Problems found. The list is truncated if there are many.
    problems: Vec<String>,
    /// Total number of problems.
    problem_count: u64,
    /// Result of --search; null without it.
    search: Option<Searched>,
}

/// Result of a search for a string in all files. Paths are relative to the data directory.
#[derive(Clone, Serialize, JsonSchema)]
struct Searched {
    /// Number of files that were searched.
    files: u64,
    /// Files that contain the string.
    matches: Vec<String>,
    /// Files that could not be searched, and may contain the string.
    undecoded: Vec<Undecoded>,
}

/// A file that could not be searched.
#[derive(Clone, Serialize, JsonSchema)]
struct Undecoded {
    /// Path of the file.
    path: String,
    /// Why it could not be searched.
    reason: String,
}

impl From<Findings> for Searched {
    fn from(findings: Findings) -> Self {
        let matches = findings.matches.iter();
        let undecoded = findings.undecoded.iter().map(|file| Undecoded {
            path: file.path.display().to_string(),
            reason: file.error.to_string(),
        });
        Searched {
            files: findings.files,
            matches: matches.map(|path| path.display().to_string()).collect(),
            undecoded: undecoded.collect(),
        }
    }
}

impl Searched {
    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for path in &self.matches {
            lines.push(format!("FOUND IN: {path}"));
        }
        for file in &self.undecoded {
            lines.push(format!("NOT SEARCHED: {}: {}", file.path, file.reason));
        }
        if lines.is_empty() {
            lines.push(format!("the string is in none of {} files", self.files));
        }
        lines
    }

    /// Fails unless the string is certainly in no file.
    fn check(&self) -> Result<(), Failure> {
        search_verdict(self.files, self.matches.len(), self.undecoded.len())
    }
}

/// Fails if a search has found its string in a file, or could not decode a file.
pub(super) fn search_verdict(files: u64, matches: usize, undecoded: usize) -> Result<(), Failure> {
    if matches > 0 {
        let error = anyhow::anyhow!("found the string in {matches} of {files} files");
        return Err(Failure::new(Code::Conflict, error));
    }
    if undecoded > 0 {
        let error = anyhow::anyhow!("some files could not be searched, and may contain the string");
        return Err(Failure::new(Code::Failed, error));
    }
    Ok(())
}

impl From<&Verification> for Verified {
    fn from(verification: &Verification) -> Self {
        Verified {
            cluster: verification.owner.map(|owner| owner.cluster),
            node: verification.owner.map(|owner| owner.node),
            incarnation: verification.owner.map(|owner| owner.incarnation),
            tail: verification.tail,
            chain_hash: verification.chain_hash.to_string(),
            streams: verification.streams,
            applied_index: verification.applied_index,
            first_log_index: verification.log.map(|(first, _)| first),
            last_log_index: verification.log.map(|(_, last)| last),
            last_log_term: verification.last_log_term,
            committed_index: verification.committed_index,
            purged_index: verification.purged_index,
            witnessed_index: verification.witnessed_index,
            term: verification.term,
            notes: verification.notes.clone(),
            problems: verification.problems.told.clone(),
            problem_count: verification.problems.count,
            search: None,
        }
    }
}

fn table(verification: &Verification) -> String {
    let number = |number: Option<u64>| number.map_or("-".to_owned(), |number| number.to_string());
    let owner = match verification.owner {
        Some(owner) => format!("{} of cluster {}", owner.node, owner.cluster),
        None => "unknown".to_owned(),
    };
    let log = match verification.log {
        Some((first, last)) => format!("{first} to {last}"),
        None => "none".to_owned(),
    };
    let mut lines = vec![
        format!("node              {owner}"),
        format!("latest event      {}", verification.tail),
        format!("streams           {}", verification.streams),
        format!("chain hash        {}", verification.chain_hash),
        format!("applied entry     {}", number(verification.applied_index)),
        format!("log entries       {log}"),
        format!("last entry term   {}", number(verification.last_log_term)),
        format!(
            "acknowledged      {} (at least)",
            number(verification.witnessed_index)
        ),
        format!("vote term         {}", number(verification.term)),
    ];
    lines.extend(
        verification
            .notes
            .iter()
            .map(|note| format!("note: {note}")),
    );
    lines.extend(
        verification
            .problems
            .told
            .iter()
            .map(|problem| format!("PROBLEM: {problem}")),
    );
    let omitted = verification.problems.count - verification.problems.told.len() as u64;
    if omitted > 0 {
        lines.push(format!("and {omitted} more problems"));
    }
    lines.join("\n")
}
