//! Individual calls. Each sends one request and records its outcome.

mod append;
mod batch;
mod delete;
mod interrupted;
mod outcome;
mod pipelined;
mod read;
mod seen;

use std::sync::Arc;
use std::time::Duration;

use annals_checker::history::{Expected, Outcome, Write};
use tonic::metadata::MetadataValue;

pub(crate) use append::append_awaiting;
pub(crate) use append::identifier;
pub use append::{How, append};
pub use batch::Batches;
pub use delete::delete;
pub use interrupted::{Case, ClientFault, Interrupted, Rpc};
pub(crate) use outcome::{as_of, described};
pub use pipelined::pipeline;
pub(crate) use read::with_placeholders;
pub use read::{Answer, Query, query, request};
pub(crate) use seen::seen;

use crate::payload::Event;
use crate::wire::Contact;

/// The terms of a call.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    /// The number of the process that calls.
    pub process: u32,
    /// The longest time that it waits for a response.
    pub timeout: Duration,
    /// True if the timeout is sent to the server as a deadline.
    pub tell_deadline: bool,
    /// True if only the leader may do it; otherwise a follower passes it on.
    pub requires_leader: bool,
}

impl Terms {
    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if self.tell_deadline {
            request.set_timeout(self.timeout);
        }
        if self.requires_leader {
            request
                .metadata_mut()
                .insert("requires-leader", MetadataValue::from_static("true"));
        }
        request
    }
}

/// Events for one stream, to be sent.
#[derive(Clone, Debug)]
pub struct Draft {
    /// The stream.
    pub stream: Arc<str>,
    /// The state that the stream must have.
    pub expected: Expected,
    /// The events, in this order.
    pub events: Vec<Event>,
}

impl Draft {
    fn write(&self) -> Write {
        Write {
            stream: self.stream.clone(),
            expected: self.expected,
            events: self
                .events
                .iter()
                .map(|event| event.proposed.clone())
                .collect(),
        }
    }
}

/// The result of a write: what is recorded, and more that the caller needs.
#[derive(Clone, Debug)]
pub struct Done {
    /// The outcome.
    pub outcome: Outcome,
    /// The state of the connection to the node.
    pub contact: Contact,
    /// The `host:port` of the leader, where a rejection names it.
    pub leader: Option<String>,
}

impl Done {
    fn silent() -> Done {
        Done {
            outcome: Outcome::Unknown {
                why: "no answer in time".to_owned(),
            },
            contact: Contact::Silent,
            leader: None,
        }
    }
}
