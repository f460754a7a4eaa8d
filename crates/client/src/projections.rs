//! Projections: scripts that the server folds over the log.

mod own;

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::projections::create_req::options::{
    Continuous, Mode, Transient,
};
use annals_proto::event_store::client::projections::projections_client::ProjectionsClient;
use annals_proto::event_store::client::projections::statistics_req::options::Mode as Selection;
use annals_proto::event_store::client::projections::update_req::options::EmitOption;
use annals_proto::event_store::client::projections::{
    CreateReq, DeleteReq, DisableReq, EnableReq, ResetReq, ResultReq, StateReq, StatisticsReq,
    UpdateReq, create_req, delete_req, disable_req, enable_req, reset_req, result_req, state_req,
    statistics_req, statistics_resp, update_req,
};
use prost_types::value::Kind;
use serde_json::{Map, Number, Value};
use tonic::Code;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

pub use self::own::{QueryResponses, QueryScript};
use crate::client::{Deadline, MESSAGE_BYTES_MAX, rpc};
use crate::work::words_of;
use crate::{Client, Error, Halt};

/// The header with the position that a response must reflect.
const MIN_POSITION: &str = "annals-min-position";

/// Doubles represent all integers up to 2^53 exactly.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// The part of a partition that a caller wants.
#[derive(Clone, Copy)]
enum ViewPart {
    State,
    Result,
}

/// Operations on projections. Any node can serve them.
#[derive(Clone)]
pub struct Projections {
    client: Client,
}

/// The lifetime of a new projection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// It folds the existing events and all future ones.
    Continuous {
        /// Its name.
        name: String,
        /// True if the script may emit events.
        emit: bool,
        /// True if the server tracks the streams that it emits to, for
        /// [`Projections::delete_with_emitted`].
        track_emitted_streams: bool,
    },
    /// It folds the existing events, and then becomes `Completed`. The server chooses its name and
    /// does not return it: find it in [`Projections::list`].
    OneTime,
    /// Like [`Lifetime::OneTime`], with a name. Not every server supports it.
    Transient {
        /// Its name.
        name: String,
    },
}

/// A selection of projections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetimes {
    /// All projections, including the built-in ones.
    All,
    /// Continuous projections, including the built-in ones.
    Continuous,
    /// Projections that run to completion and were created without a name.
    OneTime,
    /// Projections that run to completion and were created with a name.
    Transient,
}

/// What a projection does, as its status reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProjectionState {
    /// It is enabled.
    Running,
    /// It is enabled and inline, but has not caught up yet, so appends do not update it.
    Building,
    /// It has stopped because of an error.
    Faulted,
    /// It is disabled, aborted or completed, or in a state that only KurrentDB has.
    Stopped,
}

impl Client {
    /// Operations on projections.
    pub fn projections(&self) -> Projections {
        Projections {
            client: self.clone(),
        }
    }
}

impl ProjectionState {
    fn of_status(status: &str) -> ProjectionState {
        let has = |wanted: &str| words_of(status).any(|word| word == wanted);
        if has("Faulted") {
            ProjectionState::Faulted
        } else if has("Building") {
            ProjectionState::Building
        } else if has("Running") {
            ProjectionState::Running
        } else {
            ProjectionState::Stopped
        }
    }
}

/// A projection and its progress.
#[derive(Clone, Debug, PartialEq)]
pub struct ProjectionInfo {
    /// Its name.
    pub name: String,
    /// `Continuous`, `OneTime` or `Transient`.
    pub mode: String,
    /// Its status for display, such as `Running/Rebuilding`. Make decisions from `state` and `halt`.
    pub status: String,
    /// What it does.
    pub state: ProjectionState,
    /// The reason why it folds nothing although it has work to do, if that is so.
    pub halt: Option<Halt>,
    /// The reason why it is faulted or halted, or why partitions have failed; otherwise empty.
    pub reason: String,
    /// A warning about the history from which its states were computed; otherwise empty. It is not
    /// a failure.
    pub warning: String,
    /// The percentage of the log that it has read. `None` if the serving node does not know.
    pub progress: Option<f32>,
    /// The position up to which it has read, such as `C:12/P:12`.
    pub position: String,
    /// The position up to which its output is durable, in the same format.
    pub checkpoint: String,
    /// Events that it has folded since it was created, reset or rebuilt.
    pub events: u64,
    /// The number of changes to it.
    pub version: i64,
    /// The number of times that it was reset.
    pub epoch: i64,
}

impl ProjectionInfo {
    /// True if it has rejected events, which `warning` then describes.
    pub fn has_rejected_events(&self) -> bool {
        // The official protocol has no field for this. Only the server writes the start of a warning.
        self.warning.starts_with(annals_proto::REJECTION_WARNING)
    }

    /// True if it is running.
    pub fn is_running(&self) -> bool {
        matches!(
            self.state,
            ProjectionState::Running | ProjectionState::Building
        )
    }

    /// True if it has stopped because of an error.
    pub fn is_faulted(&self) -> bool {
        self.state == ProjectionState::Faulted
    }

    /// True if `reason` reports failed partitions or a failed rebuild, and neither a fault nor a halt.
    pub fn has_partial_failure(&self) -> bool {
        // The reason of a built-in projection explains why it does not run.
        let is_built_in = self.name.starts_with('$');
        !self.reason.is_empty() && !self.is_faulted() && self.halt.is_none() && !is_built_in
    }
}

impl Projections {
    /// Creates a projection from a script and starts it. Durable on return.
    ///
    /// # Errors
    /// The name is taken, or the script is invalid. KurrentDB accepts any script, and the
    /// projection then becomes `Faulted`.
    pub async fn create(&self, lifetime: &Lifetime, script: &str) -> Result<(), Error> {
        let mode = match lifetime.clone() {
            Lifetime::Continuous {
                name,
                emit,
                track_emitted_streams,
            } => Mode::Continuous(Continuous {
                name,
                emit_enabled: emit,
                track_emitted_streams,
            }),
            Lifetime::OneTime => Mode::OneTime(Empty {}),
            Lifetime::Transient { name } => Mode::Transient(Transient { name }),
        };
        let options = create_req::Options {
            mode: Some(mode),
            query: script.to_owned(),
            ..Default::default()
        };
        let message = CreateReq {
            options: Some(options),
        };
        rpc!(self.client, service.create(&message))
            .await
            .map(|_| ())
    }

    /// Replaces the script of a projection. Its states are kept, and the new script folds the
    /// following events. A faulted projection resumes with the event that failed, and a completed
    /// one restarts from the first event. `emit` sets whether the script may emit events; `None`
    /// keeps the current setting.
    ///
    /// # Errors
    /// The projection does not exist, or the script is invalid. The old script then stays in
    /// effect.
    pub async fn update(&self, name: &str, script: &str, emit: Option<bool>) -> Result<(), Error> {
        let emit_option = Some(match emit {
            Some(emit) => EmitOption::EmitEnabled(emit),
            None => EmitOption::NoEmitOptions(Empty {}),
        });
        let name = name.to_owned();
        let query = script.to_owned();
        let message = UpdateReq {
            options: Some(update_req::Options {
                name,
                query,
                emit_option,
                ..Default::default()
            }),
        };
        rpc!(self.client, service.update(&message))
            .await
            .map(|_| ())
    }

    /// Deletes a projection with its states. Events that it emitted stay.
    ///
    /// # Errors
    /// The projection does not exist, or is running: disable it first.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        self.remove(name, false).await
    }

    /// Like [`Projections::delete`], and deletes the streams that it has tracked, unless others wrote to them.
    ///
    /// # Errors
    /// As for [`Projections::delete`]. Some streams may have been deleted already. The request can
    /// be retried.
    pub async fn delete_with_emitted(&self, name: &str) -> Result<(), Error> {
        self.remove(name, true).await
    }

    async fn remove(&self, name: &str, delete_emitted_streams: bool) -> Result<(), Error> {
        let options = delete_req::Options {
            name: name.to_owned(),
            delete_emitted_streams,
            delete_state_stream: true,
            delete_checkpoint_stream: true,
        };
        let message = DeleteReq {
            options: Some(options),
        };
        rpc!(self.client, service.delete(&message))
            .await
            .map(|_| ())
    }

    /// Resumes a projection from its checkpoint. Does nothing if it is running.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn enable(&self, name: &str) -> Result<(), Error> {
        let message = EnableReq {
            options: Some(enable_req::Options {
                name: name.to_owned(),
            }),
        };
        rpc!(self.client, service.enable(&message))
            .await
            .map(|_| ())
    }

    /// Stops a projection after a checkpoint. Does nothing if it is not running.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn disable(&self, name: &str) -> Result<(), Error> {
        self.stop(name, true).await
    }

    /// Stops a projection without a checkpoint. In Annals its status is the only difference from
    /// [`Projections::disable`]; in KurrentDB it repeats what came after the last checkpoint.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn abort(&self, name: &str) -> Result<(), Error> {
        self.stop(name, false).await
    }

    async fn stop(&self, name: &str, write_checkpoint: bool) -> Result<(), Error> {
        let message = DisableReq {
            options: Some(disable_req::Options {
                name: name.to_owned(),
                write_checkpoint,
            }),
        };
        rpc!(self.client, service.disable(&message))
            .await
            .map(|_| ())
    }

    /// Removes the states of a projection, so that it folds and emits for all events again. If it
    /// is running, that starts immediately.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn reset(&self, name: &str) -> Result<(), Error> {
        let message = ResetReq {
            options: Some(reset_req::Options {
                name: name.to_owned(),
                write_checkpoint: true,
            }),
        };
        rpc!(self.client, service.reset(&message)).await.map(|_| ())
    }

    /// Returns the state of a partition, or an empty object if it has none. Use `""` for a
    /// projection without partitions. Integers above 2^53 lose precision.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn state(&self, name: &str, partition: &str) -> Result<Value, Error> {
        let message = StateReq {
            options: Some(state_req::Options {
                name: name.to_owned(),
                partition: partition.to_owned(),
            }),
        };
        let reply = rpc!(self.client, service.state(&message)).await;
        match reply {
            Ok(reply) => Ok(json(reply.state)),
            Err(error) => {
                self.read_deep(error, name, partition, ViewPart::State, 0)
                    .await
            }
        }
    }

    /// Like [`Projections::state`], but waits until the state reflects all events up to a position,
    /// such as that of an append. Annals only.
    ///
    /// # Errors
    /// The projection does not exist, is not running, or did not reach the position in time.
    pub async fn state_at(
        &self,
        name: &str,
        partition: &str,
        position: u64,
    ) -> Result<Value, Error> {
        let message = StateReq {
            options: Some(state_req::Options {
                name: name.to_owned(),
                partition: partition.to_owned(),
            }),
        };
        let request = || {
            let mut request = self.client.request(message.clone(), Deadline::Default);
            request
                .metadata_mut()
                .insert(MIN_POSITION, MetadataValue::from(position));
            request
        };
        let reply = self
            .client
            .call(|channel| async move { service(channel).state(request()).await })
            .await;
        match reply {
            Ok(reply) => Ok(json(reply.state)),
            Err(error) => {
                self.read_deep(error, name, partition, ViewPart::State, position)
                    .await
            }
        }
    }

    /// Waits and fails as [`Projections::state`] does, without transferring the state. Annals only.
    ///
    /// # Errors
    /// The projection does not exist, or the partition does not reach the position that this client waits for.
    pub async fn wait_for_partition(&self, name: &str, partition: &str) -> Result<(), Error> {
        let options = state_req::Options {
            name: name.to_owned(),
            partition: partition.to_owned(),
        };
        let message = StateReq {
            options: Some(options),
        };
        let request = || {
            let mut request = self.client.request(message.clone(), Deadline::Default);
            request
                .metadata_mut()
                .insert(annals_proto::OMIT_STATE, MetadataValue::from_static("true"));
            request
        };
        self.client
            .call(|channel| async move { service(channel).state(request()).await })
            .await
            .map(|_| ())
    }

    /// Returns the result of a partition: its state after `transformBy` and `filterBy`. Otherwise as
    /// [`Projections::state`].
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn result(&self, name: &str, partition: &str) -> Result<Value, Error> {
        let message = ResultReq {
            options: Some(result_req::Options {
                name: name.to_owned(),
                partition: partition.to_owned(),
            }),
        };
        let reply = rpc!(self.client, service.result(&message)).await;
        match reply {
            Ok(reply) => Ok(json(reply.result)),
            Err(error) => {
                self.read_deep(error, name, partition, ViewPart::Result, 0)
                    .await
            }
        }
    }

    /// Reads a state or a result as JSON, if `error` may mean that its message could not be decoded. Protobuf is
    /// limited to about 30 levels, and a state may have 64. In any other case, it returns `error`.
    async fn read_deep(
        &self,
        error: Error,
        name: &str,
        partition: &str,
        part: ViewPart,
        at_least: u64,
    ) -> Result<Value, Error> {
        if !matches!(&error, Error::Status(status) if status.code() == Code::Internal) {
            return Err(error);
        }
        // A partition precedes all others that have its name as a prefix.
        let Ok(page) = self.partitions(name, partition, None, 1).await else {
            return Err(error);
        };
        let mut views = page.partitions.into_iter();
        let Some(view) = views.find(|view| view.partition == partition && view.as_of >= at_least)
        else {
            return Err(error);
        };
        let json = match part {
            ViewPart::State => view.state,
            ViewPart::Result => view.result.unwrap_or(view.state),
        };
        annals_json::tree(&json).ok().ok_or(error)
    }

    /// Returns one projection and its progress.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn info(&self, name: &str) -> Result<ProjectionInfo, Error> {
        let found = self.statistics(Selection::Name(name.to_owned())).await?;
        found
            .into_iter()
            .next()
            .ok_or(Error::Protocol("the projection statistics are missing"))
    }

    /// Returns projections and their progress.
    ///
    /// # Errors
    /// The node cannot be reached, or rejects the call.
    pub async fn list(&self, lifetimes: Lifetimes) -> Result<Vec<ProjectionInfo>, Error> {
        let selection = match lifetimes {
            Lifetimes::All => Selection::All(Empty {}),
            Lifetimes::Continuous => Selection::Continuous(Empty {}),
            Lifetimes::OneTime => Selection::OneTime(Empty {}),
            Lifetimes::Transient => Selection::Transient(Empty {}),
        };
        self.statistics(selection).await
    }

    async fn statistics(&self, selection: Selection) -> Result<Vec<ProjectionInfo>, Error> {
        let message = StatisticsReq {
            options: Some(statistics_req::Options {
                mode: Some(selection),
            }),
        };
        let mut replies = rpc!(self.client, service.statistics(&message)).await?;
        let mut found = Vec::new();
        while let Some(reply) = replies.message().await? {
            found.extend(reply.details.map(info));
        }
        Ok(found)
    }
}

fn info(details: statistics_resp::Details) -> ProjectionInfo {
    let (reason, warning) = match details
        .state_reason
        .rsplit_once(annals_proto::HISTORY_WARNING)
    {
        Some((reason, warning)) => (reason.trim_end().to_owned(), warning.to_owned()),
        None => (details.state_reason, String::new()),
    };

    // A halt always has a reason. `Paused` without one is another server's word for a short wait.
    let halt = if reason.is_empty() {
        None
    } else {
        Halt::of_status(&details.status)
    };
    ProjectionInfo {
        name: details.name,
        mode: details.mode,
        state: ProjectionState::of_status(&details.status),
        halt,
        status: details.status,
        reason,
        warning,
        progress: Some(details.progress).filter(|percent| *percent >= 0.0),
        position: details.position,
        checkpoint: details.last_checkpoint,
        events: u64::try_from(details.events_processed_after_restart).unwrap_or(0),
        version: details.version,
        epoch: details.epoch,
    }
}

/// Converts a protobuf value to JSON.
fn json(value: Option<prost_types::Value>) -> Value {
    match value.and_then(|value| value.kind) {
        None | Some(Kind::NullValue(_)) => Value::Null,
        Some(Kind::BoolValue(value)) => Value::Bool(value),
        Some(Kind::NumberValue(number)) => self::number(number),
        Some(Kind::StringValue(text)) => Value::String(text),
        Some(Kind::ListValue(list)) => list
            .values
            .into_iter()
            .map(|value| json(Some(value)))
            .collect(),
        Some(Kind::StructValue(object)) => {
            let fields = object
                .fields
                .into_iter()
                .map(|(name, value)| (name, json(Some(value))));
            Value::Object(fields.collect::<Map<_, _>>())
        }
    }
}

/// Writes whole numbers without a decimal point, as scripts do.
fn number(number: f64) -> Value {
    if number.fract() == 0.0 && number.abs() <= EXACT_MAX {
        return Value::from(number as i64);
    }
    Number::from_f64(number).map_or(Value::Null, Value::Number)
}

fn service(channel: Channel) -> ProjectionsClient<Channel> {
    ProjectionsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_parsed_into_a_state_and_a_halt() {
        use ProjectionState::{Building, Faulted, Running, Stopped};
        for (status, state_reason, state, halt) in [
            ("Running/Rebuilding", "", Running, None),
            ("Running/Building", "", Building, None),
            ("Running/Suspended", "why", Running, Some(Halt::Suspended)),
            ("Running/Paused", "why", Running, Some(Halt::Paused)),
            ("Running/Paused", "", Running, None),
            ("Faulted/Paused", "why", Faulted, Some(Halt::Paused)),
            ("Faulted (Enabled)", "Suspended", Faulted, None),
            ("Completed/Stopped", "", Stopped, None),
        ] {
            let parsed = info(statistics_resp::Details {
                status: status.to_owned(),
                state_reason: state_reason.to_owned(),
                ..statistics_resp::Details::default()
            });
            assert_eq!((parsed.state, parsed.halt), (state, halt), "{status}");
        }
    }

    #[test]
    fn numbers_are_written_as_scripts_write_them() {
        let written = |value: f64| number(value).to_string();
        assert_eq!(written(42.0), "42");
        assert_eq!(written(-0.5), "-0.5");
        assert_eq!(written(1e300).parse(), Ok(1e300));
        assert_eq!(written(f64::NAN), "null");
    }

    #[test]
    fn values_are_the_json_that_they_were() {
        let value = |kind| prost_types::Value { kind: Some(kind) };
        let list = prost_types::ListValue {
            values: vec![value(Kind::BoolValue(true)), value(Kind::NullValue(0))],
        };
        let fields = [("a".to_owned(), value(Kind::ListValue(list)))].into();
        let object = value(Kind::StructValue(prost_types::Struct { fields }));
        assert_eq!(json(Some(object)), serde_json::json!({ "a": [true, null] }));
        assert_eq!(json(None), Value::Null);
    }
}
