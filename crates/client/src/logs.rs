//! The diagnostic log of a node.

use std::time::Duration;

use annals_proto::annals::v1::logs_client::LogsClient;
use annals_proto::annals::v1::{LogLevelReply, LogLevelRequest, LogLine, LogLinesRequest};
use tonic::Streaming;
use tonic::transport::Channel;

use crate::client::{Deadline, rpc};
use crate::{Client, Error};

/// The diagnostic log of the connected node.
#[derive(Clone)]
pub struct Logs {
    client: Client,
}

impl Client {
    /// The diagnostic log of the connected node. Annals only.
    pub fn logs(&self) -> Logs {
        Logs {
            client: self.clone(),
        }
    }
}

impl Logs {
    /// Returns the current log level.
    ///
    /// # Errors
    /// The node cannot be reached, or the caller lacks permission.
    pub async fn level(&self) -> Result<LogLevelReply, Error> {
        self.request_level(LogLevelRequest::default()).await
    }

    /// Sets the log level or filter directives, for a duration (whole seconds, at most a day) or
    /// until the node's next restart or reload.
    ///
    /// # Errors
    /// The directives are invalid, the node cannot be reached, or the caller lacks permission.
    pub async fn set_level(
        &self,
        directives: &str,
        time: Option<Duration>,
    ) -> Result<LogLevelReply, Error> {
        let for_seconds = time.map_or(0, |time| time.as_secs());
        self.request_level(LogLevelRequest {
            directives: directives.to_owned(),
            for_seconds,
            reset: false,
        })
        .await
    }

    /// Restores the configured log level.
    ///
    /// # Errors
    /// The node cannot be reached, or the caller lacks permission.
    pub async fn reset_level(&self) -> Result<LogLevelReply, Error> {
        self.request_level(LogLevelRequest {
            reset: true,
            ..LogLevelRequest::default()
        })
        .await
    }

    /// Returns the `last` buffered lines (0 means all), and with `follow` also new ones. `level` is
    /// the minimum severity; an empty string selects all lines.
    ///
    /// # Errors
    /// The level is invalid, the node cannot be reached, or the caller lacks permission.
    pub async fn lines(&self, last: u32, level: &str, follow: bool) -> Result<LogLines, Error> {
        let deadline = if follow {
            Deadline::None
        } else {
            Deadline::Long
        };
        let message = LogLinesRequest {
            last,
            follow,
            level: level.to_owned(),
        };
        let lines = rpc!(self.client, service.lines(&message), deadline).await?;
        Ok(LogLines { lines })
    }

    async fn request_level(&self, message: LogLevelRequest) -> Result<LogLevelReply, Error> {
        rpc!(self.client, service.level(&message)).await
    }
}

/// A stream of log lines.
pub struct LogLines {
    lines: Streaming<LogLine>,
}

impl LogLines {
    /// Returns the next line, or `None` after the last.
    ///
    /// # Errors
    /// The connection is lost, or the node is shutting down.
    pub async fn next(&mut self) -> Result<Option<LogLine>, Error> {
        Ok(self.lines.message().await?)
    }
}

fn service(channel: Channel) -> LogsClient<Channel> {
    LogsClient::new(channel)
}
