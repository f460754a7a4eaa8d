//! Reads and conditional writes of streams whose latest event is a JSON document, with the caller's permissions.

use annals_core::limits::MESSAGE_BYTES_MAX;
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Permission, Properties, State,
    StreamName,
};
use annals_log::{Deadline, Failure, blocking};
use annals_raft::Route;
use annals_store::Direction;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::{Connectors, invalid, streams};

/// The result of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Applied,
    /// Somebody else has written first, and this node has applied that.
    Conflict,
}

impl Connectors<'_> {
    /// Returns the state that the next append to a stream must expect, and the document in its latest event. A
    /// stream without events has the default document.
    ///
    /// # Errors
    /// [`Failure::Invalid`] if the event cannot be parsed.
    pub(crate) async fn latest<T>(&self, stream: &StreamName) -> Result<(Expected, T), Failure>
    where
        T: DeserializeOwned + Default + Send + 'static,
    {
        self.log.permit(self.caller, Permission::Read, stream)?;
        let store = self.log.store().clone();
        let stream = stream.clone();
        blocking(move || -> Result<(Expected, T), Failure> {
            // The head is read first, so that a write between the two reads causes a conflict.
            let expected = match store.head(&stream)?.state() {
                State::Live(last) => Expected::Exactly(last),
                State::Empty | State::SoftDeleted(_) | State::Tombstoned => Expected::NoStream,
            };
            let latest = streams::first_event(&store, &stream, Direction::Backward)?;
            Ok((expected, streams::parse(latest.as_ref())?))
        })
        .await
    }

    /// Appends a document, and waits until this node has applied the outcome.
    pub(crate) async fn write(
        &self,
        stream: &StreamName,
        expected: Expected,
        event_type: &'static str,
        json: String,
    ) -> Result<Written, Failure> {
        // Workers must be able to receive the event.
        if json.len() > MESSAGE_BYTES_MAX {
            return Err(invalid(format!(
                "the next event of {stream} would be too large"
            )));
        }
        let event = Event::new(
            EventId::new(Uuid::new_v4()).expect("a random id is not nil"),
            EventType::new(event_type).expect("our own types are valid"),
            Content::Json,
            Properties::Opaque,
            Default::default(),
            json.into(),
        );
        let command = Command::Append(Append::single(stream.clone(), expected, vec![event]));

        let limits = self.log.patience(Deadline::NONE);
        let deadline = limits.outcome;
        let outcome = self
            .log
            .append(self.caller, command, Route::Forward, limits)
            .await?;
        match outcome.into_append()? {
            Ok(appended) => {
                let waited = self.log.wait_for(appended.position, deadline).await;
                waited.map_err(Failure::unfinished)?;
                Ok(Written::Applied)
            }
            Err(rejection) => {
                let as_of = rejection.as_of;
                let failure = Failure::first_violation(rejection.violations)?;
                if !matches!(failure, Failure::Conflict(_)) {
                    return Err(failure.decided(as_of));
                }
                self.log.wait_for(as_of, deadline).await?;
                Ok(Written::Conflict)
            }
        }
    }
}

/// Serializes one of our own documents.
pub(crate) fn to_json(document: &impl Serialize) -> String {
    serde_json::to_string(document).expect("the keys of our documents are strings")
}

/// Returns the failure of a request that has changed the definitions, and then failed.
pub(crate) fn unfinished(cause: Failure) -> Failure {
    Failure::unfinished(cause.message())
}
