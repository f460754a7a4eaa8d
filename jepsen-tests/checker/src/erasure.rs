//! P14 for erasures: erased content is never returned again, and no other content is lost.
//!
//! Every event has a unique string as its *content*, which a projection copies into its states and its
//! result streams. The checks are:
//!
//! - A read of a stream does not return erased content if it is linearizable and started after the
//!   erasure was acknowledged, or if it reports a position at or after that of the erasure.
//! - No read of any copy, on any node and with any consistency, returns erased content if it started
//!   after the erasure was reported done.
//! - A linearizable read of a stream returns all content that was acknowledged before it started, unless
//!   an erasure of that content had been requested.
//! - It also returns the events that the projection has emitted, even those for erased events.
//! - A read of a stream has no holes in its revisions: a redacted event leaves a placeholder.
//! - The final states of each node have all content that was not erased.
//! - Every erasure is reported done, and the files of no node have erased content at the end.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::history::{Nanos, NodeNumber};

/// The start of the names of the streams that are erased, which is their category.
pub const STREAM_PREFIX: &str = "person-";

/// The stream to which the projection emits.
pub const LEDGER: &str = "ledger";

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub enum Record {
    /// An event was acknowledged.
    Written {
        /// The name of its stream.
        stream: String,
        /// The unique string in its data.
        content: String,
        /// The time of the acknowledgement.
        complete: Nanos,
    },
    /// The projection has emitted an event. It is in no state, and no erasure may remove it.
    Emitted {
        /// The name of its stream.
        stream: String,
        /// The unique string in its data.
        content: String,
        /// The time at which the projection was known to have processed its cause.
        complete: Nanos,
    },
    /// An erasure was acknowledged.
    Erasure(Erasure),
    /// A report was done, and had a time of completion.
    Done {
        /// The id of the erasure.
        id: String,
        /// The time at which that report was received.
        complete: Nanos,
    },
    /// A read succeeded.
    Read(Read),
    /// The files of a stopped node were searched.
    Files {
        /// The node that owns the files.
        node: NodeNumber,
        /// The output of the search for erased content, if it found any.
        erased: Option<String>,
        /// True if the same search finds content that was not erased, as it must.
        has_kept: bool,
    },
}

/// An acknowledged request to erase events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    /// The id that the client chose.
    pub id: String,
    /// The content of the erased events.
    pub contents: Vec<String>,
    /// The position of the request in the log.
    pub position: u64,
    /// The time before the first attempt.
    pub invoke: Nanos,
    /// The time of the acknowledgement.
    pub complete: Nanos,
}

/// A successful read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// The node that served it.
    pub node: NodeNumber,
    /// What was read.
    pub source: Source,
    /// False if the node was allowed to respond from its own state.
    pub is_linearizable: bool,
    /// The position that the response reflects, if it reports one.
    pub as_of: Option<u64>,
    /// The time before the request.
    pub invoke: Nanos,
    /// The time after the end of the response.
    pub complete: Nanos,
    /// All content that occurs in the response.
    pub contents: BTreeSet<String>,
    /// For a stream, the revisions in the response, in its order. Otherwise empty.
    pub revisions: Vec<u64>,
}

/// The source of a read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// All visible events of the stream with this name.
    Stream(String),
    /// The log, which includes deleted events and result streams.
    Log,
    /// The states of the projection.
    States,
    /// The states of the projection, after it has processed the last event.
    FinalStates,
}

/// The result for a history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Judgement {
    /// A message for each violation.
    pub violations: Vec<String>,
    /// The number of acknowledged erasures.
    pub erasures: usize,
    /// The number of reads that had to reflect an erasure of content in their source.
    pub reads_after_erasure: usize,
}

/// What is known about the content of one event.
struct Content<'h> {
    stream: &'h str,
    written: Nanos,
    is_emitted: bool,
    erasure: Option<&'h Erasure>,
    /// The time at which its erasure was first reported done.
    done: Option<Nanos>,
}

impl Content<'_> {
    fn is_in(&self, source: &Source) -> bool {
        match source {
            Source::Stream(name) => name == self.stream,
            Source::Log | Source::States | Source::FinalStates => !self.is_emitted,
        }
    }

    fn is_forbidden_in(&self, read: &Read) -> bool {
        let Some(erasure) = self.erasure else {
            return false;
        };
        if self.done.is_some_and(|done| done < read.invoke) {
            return true;
        }
        match read.source {
            Source::Stream(_) => {
                let follows_request = read.is_linearizable && erasure.complete < read.invoke;
                follows_request || read.as_of >= Some(erasure.position)
            }
            // The job reaches these copies later.
            Source::Log | Source::States | Source::FinalStates => false,
        }
    }

    fn is_required_in(&self, read: &Read) -> bool {
        let may_be_erased = self
            .erasure
            .is_some_and(|erasure| erasure.invoke <= read.complete);
        let is_current = match read.source {
            Source::Stream(_) | Source::Log => read.is_linearizable,
            Source::States => false,
            Source::FinalStates => true,
        };
        is_current && self.written < read.invoke && !may_be_erased
    }
}

/// Judges a history.
pub fn judge(records: &[Record]) -> Judgement {
    let done = done_times(records);
    let contents = contents(records, &done);
    let mut judgement = Judgement::default();
    for record in records {
        match record {
            Record::Read(read) => judge_read(read, &contents, &mut judgement),
            Record::Files {
                node,
                erased,
                has_kept,
            } => {
                if let Some(output) = erased {
                    let violation =
                        format!("P14: the files of node {node} have erased content: {output}");
                    judgement.violations.push(violation);
                }
                if !has_kept {
                    let violation = format!("P14: the search finds no content on node {node}");
                    judgement.violations.push(violation);
                }
            }
            Record::Written { .. }
            | Record::Emitted { .. }
            | Record::Erasure(_)
            | Record::Done { .. } => {}
        }
    }

    // These violations come last, because one broken node causes them for every later erasure.
    for record in records {
        if let Record::Erasure(Erasure { id, .. }) = record {
            judgement.erasures += 1;
            if !done.contains_key(id.as_str()) {
                let violation = format!("P14: erasure {id} was never reported done");
                judgement.violations.push(violation);
            }
        }
    }
    judgement
}

/// Returns the time at which each erasure was first reported done.
fn done_times(records: &[Record]) -> HashMap<&str, Nanos> {
    let mut times = HashMap::new();
    for record in records {
        if let Record::Done { id, complete } = record {
            let time = times.entry(id.as_str()).or_insert(*complete);
            *time = (*time).min(*complete);
        }
    }
    times
}

fn contents<'h>(records: &'h [Record], done: &HashMap<&str, Nanos>) -> Vec<(&'h str, Content<'h>)> {
    let mut erasures = HashMap::new();
    for record in records {
        if let Record::Erasure(erasure) = record {
            for content in &erasure.contents {
                erasures.insert(content.as_str(), erasure);
            }
        }
    }

    let mut contents = Vec::new();
    for record in records {
        if let Record::Written {
            stream,
            content,
            complete,
        }
        | Record::Emitted {
            stream,
            content,
            complete,
        } = record
        {
            let erasure = erasures.get(content.as_str()).copied();
            let known = Content {
                stream,
                written: *complete,
                is_emitted: matches!(record, Record::Emitted { .. }),
                erasure,
                done: erasure.and_then(|erasure| done.get(erasure.id.as_str()).copied()),
            };
            contents.push((content.as_str(), known));
        }
    }
    contents
}

fn judge_read(read: &Read, contents: &[(&str, Content<'_>)], judgement: &mut Judgement) {
    let seconds = Duration::from_nanos(read.invoke).as_secs_f64();
    let place = format!("{:?} on node {} at {seconds:.3} s", read.source, read.node);
    if !read.revisions.is_sorted_by(|one, next| one + 1 == *next) {
        let violation = format!(
            "P14: {place} has holes in the revisions {:?}",
            read.revisions
        );
        judgement.violations.push(violation);
    }

    let mut is_after_erasure = false;
    for (text, content) in contents {
        if !content.is_in(&read.source) {
            continue;
        }
        let is_returned = read.contents.contains(*text);
        if content.is_forbidden_in(read) {
            is_after_erasure = true;
            if is_returned {
                let violation = format!("P14: {place} returns the erased content {text}");
                judgement.violations.push(violation);
            }
        } else if content.is_required_in(read) && !is_returned {
            let violation = format!("P14: {place} lacks {text}, which was not erased");
            judgement.violations.push(violation);
        }
    }
    judgement.reads_after_erasure += usize::from(is_after_erasure);
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: &[&str] = &["erased", "kept"];
    const KEPT: &[&str] = &["kept"];

    /// Two events are written at time 10. One is erased from 20 to 30 at position 100, and done at 40.
    fn history() -> Vec<Record> {
        let written = |content: &str| Record::Written {
            stream: "person".to_owned(),
            content: content.to_owned(),
            complete: 10,
        };
        let erasure = Erasure {
            id: "1".to_owned(),
            contents: vec!["erased".to_owned()],
            position: 100,
            invoke: 20,
            complete: 30,
        };
        let done = Record::Done {
            id: "1".to_owned(),
            complete: 40,
        };
        vec![
            written("erased"),
            written("kept"),
            Record::Erasure(erasure),
            done,
        ]
    }

    /// Returns a read from the state of a node that has not applied the erasure.
    fn local(source: Source, invoke: Nanos, contents: &[&str]) -> Read {
        Read {
            node: 1,
            source,
            is_linearizable: false,
            as_of: Some(99),
            invoke,
            complete: invoke + 1,
            contents: contents.iter().map(|text| (*text).to_owned()).collect(),
            revisions: Vec::new(),
        }
    }

    fn linearizable(source: Source, invoke: Nanos, contents: &[&str]) -> Read {
        Read {
            is_linearizable: true,
            ..local(source, invoke, contents)
        }
    }

    fn stream() -> Source {
        Source::Stream("person".to_owned())
    }

    fn is_valid(read: Read) -> bool {
        let mut records = history();
        records.push(Record::Read(read));
        judge(&records).violations.is_empty()
    }

    #[test]
    fn a_linearizable_read_reflects_an_erasure_once_that_is_acknowledged() {
        assert!(!is_valid(linearizable(stream(), 15, KEPT)));
        assert!(is_valid(linearizable(stream(), 25, KEPT)));
        assert!(is_valid(linearizable(stream(), 25, BOTH)));
        assert!(!is_valid(linearizable(stream(), 35, BOTH)));
        assert!(is_valid(linearizable(stream(), 35, KEPT)));
    }

    #[test]
    fn a_read_of_a_stream_has_no_holes() {
        let with = |revisions| Read {
            revisions,
            ..linearizable(stream(), 35, KEPT)
        };
        assert!(is_valid(with(vec![0, 1, 2])));
        assert!(!is_valid(with(vec![0, 2])));
    }

    #[test]
    fn a_local_read_reflects_an_erasure_from_its_position_on() {
        assert!(is_valid(local(stream(), 35, BOTH)));
        assert!(!is_valid(Read {
            as_of: Some(100),
            ..local(stream(), 35, BOTH)
        }));
    }

    #[test]
    fn no_copy_has_the_content_once_the_erasure_is_done() {
        for source in [Source::Log, Source::States] {
            assert!(is_valid(linearizable(source.clone(), 35, BOTH)));
            assert!(!is_valid(local(source, 45, BOTH)));
        }
        assert!(!is_valid(local(stream(), 45, BOTH)));
    }

    #[test]
    fn other_content_is_not_lost() {
        assert!(!is_valid(linearizable(stream(), 45, &[])));
        assert!(!is_valid(local(Source::FinalStates, 45, &[])));
        assert!(is_valid(local(Source::FinalStates, 45, KEPT)));
    }

    #[test]
    fn an_emitted_event_stays_in_its_stream() {
        let violations = |read| {
            let mut records = history();
            records.push(Record::Emitted {
                stream: "ledger".to_owned(),
                content: "booking".to_owned(),
                complete: 15,
            });
            records.push(Record::Read(read));
            judge(&records).violations.len()
        };
        let ledger = || Source::Stream("ledger".to_owned());
        assert_eq!(violations(linearizable(ledger(), 45, &["booking"])), 0);
        assert_eq!(violations(linearizable(ledger(), 45, &[])), 1);
        assert_eq!(violations(local(Source::FinalStates, 45, KEPT)), 0);
    }

    #[test]
    fn an_erasure_must_be_reported_done() {
        let mut records = history();
        assert_eq!(judge(&records).violations, [""; 0]);
        records.pop();
        assert_eq!(judge(&records).violations.len(), 1);
    }

    #[test]
    fn a_search_of_the_files_must_find_exactly_the_kept_content() {
        let violations = |erased: Option<&str>, has_kept| {
            let files = Record::Files {
                node: 1,
                erased: erased.map(str::to_owned),
                has_kept,
            };
            judge(&[files]).violations.len()
        };
        assert_eq!(violations(None, true), 0);
        assert_eq!(violations(Some("1.log"), true), 1);
        assert_eq!(violations(None, false), 1);
    }
}
