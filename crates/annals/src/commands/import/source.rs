//! Reads the events of an import from a server, a file or a pipe.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::sync::Arc;

use annals_backup::history::{self, EventSelection, Reader};
use annals_backup::import::Incoming;
use annals_backup::line::{self, LINE_BYTES_MAX, PortableEvent};
use annals_backup::{Error, buffer};
use annals_client::event_json::EventJson;
use annals_client::{Client, Recorded};
use futures::executor::block_on;

use super::arguments::Arguments;
use super::lock::lock;
use super::validator::EventValidator;
use crate::commands::export::if_offered;
use crate::commands::last_position;
use crate::failure::{Code, Failure};

/// A source that is being read.
pub(super) struct SourceEvents {
    pub(super) incoming: buffer::Receiver,
    /// The position or line of its last event, if that is known.
    pub(super) end: Option<u64>,
}

/// Where the events come from. The rest of the import does not distinguish the kinds.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    /// A server, by its connection string.
    Server(&'a str),
    /// A file or a pipe with one event per line.
    Lines(&'a Path),
}

impl Source<'_> {
    pub(super) fn of(arguments: &Arguments) -> Result<Source<'_>, Failure> {
        match (&arguments.from, &arguments.file) {
            (Some(url), _) => Ok(Source::Server(url)),
            (None, Some(file)) => Ok(Source::Lines(file)),
            (None, None) => Err(Failure::usage(
                "specify the source of the events: --file or --from",
            )),
        }
    }

    /// Returns the name under which the state file knows it.
    pub(super) fn name(self) -> String {
        match self {
            Source::Server(url) => annals_client::connection_string::without_credentials(url),
            Source::Lines(file) => file.display().to_string(),
        }
    }

    /// Returns the word for the place of an event in it.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Source::Server(_) => "position",
            Source::Lines(_) => "line",
        }
    }

    pub(super) fn can_be_read_twice(self) -> bool {
        match self {
            Source::Server(_) => true,
            Source::Lines(file) => file.is_file(),
        }
    }

    /// Starts reading the selected events after a position or line.
    pub(super) async fn read(
        self,
        selection: EventSelection,
        after: u64,
        validator: Arc<EventValidator>,
    ) -> Result<SourceEvents, Failure> {
        let (sender, incoming) = buffer::channel();
        match self {
            Source::Server(url) => {
                let client = Client::from_connection_string(url).map_err(Failure::usage)?;
                let end = last_position(&client).await;
                // Only an administrator may read the holds.
                let holds = if_offered(history::holds_in_force(&client).await)?.unwrap_or_default();
                *lock(&validator.holds) = holds;
                let after = Some(after).filter(|after| *after > 0);
                tokio::spawn(send_history(client, selection, after, validator, sender));
                Ok(SourceEvents { incoming, end })
            }
            Source::Lines(file) => {
                let end = count_lines(file);
                let lines: Box<dyn BufRead + Send> = if file.as_os_str() == "-" {
                    Box::new(BufReader::with_capacity(1024 * 1024, io::stdin()))
                } else {
                    Box::new(BufReader::with_capacity(1024 * 1024, open(file)?))
                };
                std::thread::spawn(move || {
                    send_lines(lines, &selection, after, &validator, &sender)
                });
                Ok(SourceEvents { incoming, end })
            }
        }
    }
}

fn open(path: &Path) -> Result<File, Failure> {
    File::open(path).map_err(|error| {
        let code = if error.kind() == io::ErrorKind::NotFound {
            Code::NotFound
        } else {
            Code::Failed
        };
        Failure::new(
            code,
            anyhow::Error::new(error).context(format!("cannot read {}", path.display())),
        )
    })
}

/// Returns the number of lines of a file. None for a pipe, which can be read only once.
fn count_lines(path: &Path) -> Option<u64> {
    if !path.is_file() {
        return None;
    }
    let file = File::open(path).ok()?;
    let mut file = BufReader::with_capacity(1024 * 1024, file);
    let mut lines = 0;
    while file.skip_until(b'\n').ok()? > 0 {
        lines += 1;
    }
    Some(lines)
}

/// Sends the events of a server after the position `after`, or up to the first error.
async fn send_history(
    client: Client,
    selection: EventSelection,
    after: Option<u64>,
    validator: Arc<EventValidator>,
    sender: buffer::Sender,
) {
    let send = async {
        let mut reader = Reader::for_export(&client, selection, after);
        while let Some(event) = reader.next().await? {
            send_recorded(event, &validator, &sender).await?;
        }
        Ok::<(), Error>(())
    };
    if let Err(error) = send.await {
        // The import may have ended already.
        let _ = sender.send(Err(error)).await;
    }
}

/// Validates an event of a server, and sends it unless it is skipped.
async fn send_recorded(
    recorded: Recorded,
    validator: &EventValidator,
    sender: &buffer::Sender,
) -> Result<(), Error> {
    let place = recorded.position;
    let portable = PortableEvent::from(recorded.clone());
    let line = || EventJson::new(&recorded).to_line().into_bytes();
    let Some(event) = validator.validate(Ok(portable), &format!("position {place}"), line)? else {
        return Ok(());
    };
    sender.send(Ok(Incoming { event, place })).await
}

/// Sends the events of all lines after line `after`. Blocks.
fn send_lines(
    mut lines: Box<dyn BufRead + Send>,
    selection: &EventSelection,
    after: u64,
    validator: &EventValidator,
    sender: &buffer::Sender,
) {
    let mut number = 0;
    let mut line = Vec::new();
    loop {
        number += 1;
        let next = match read_line(&mut *lines, &mut line) {
            Ok(false) => return,
            Ok(true) if number <= after || line.iter().all(u8::is_ascii_whitespace) => continue,
            Ok(true) => {
                let text = std::str::from_utf8(&line)
                    .map_err(|_| Error::Invalid("it is not UTF-8".into()));
                let event = text.and_then(line::decode);
                if let Ok(event) = &event
                    && let Some(holds) = history::holds_after(&event.stream, &event.data)
                {
                    *lock(&validator.holds) = holds;
                }
                if event
                    .as_ref()
                    .is_ok_and(|event| !selection.includes(&event.stream))
                {
                    continue;
                }
                validator.validate(event, &format!("line {number}"), || line.clone())
            }
            Err(error) => Err(Error::Invalid(format!("line {number}: {error}"))),
        };
        let next = match next {
            Ok(Some(event)) => Ok(Incoming {
                event,
                place: number,
            }),
            Ok(None) => continue,
            Err(error) => Err(error),
        };
        let failed = next.is_err();
        if block_on(sender.send(next)).is_err() || failed {
            return;
        }
    }
}

/// Reads a line of limited length. Returns false at the end.
fn read_line(lines: &mut dyn BufRead, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    let limit = LINE_BYTES_MAX as u64 + 1;
    io::Read::take(&mut *lines, limit).read_until(b'\n', line)?;
    if line.len() as u64 == limit {
        return Err(io::Error::other(format!(
            "it has more than {LINE_BYTES_MAX} bytes"
        )));
    }
    Ok(!line.is_empty())
}
