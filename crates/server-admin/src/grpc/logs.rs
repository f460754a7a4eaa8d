//! `annals.v1.Logs`: the log level and the latest log lines of this node.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use annals_core::Timestamp;
use annals_log::Failure;
use annals_proto::annals::v1::logs_server::{Logs, LogsServer};
use annals_proto::annals::v1::{
    LogField, LogLevelReply, LogLevelRequest, LogLine, LogLinesRequest,
};
use annals_server_common::consistency::reject_v1;
use annals_server_common::grpc::MESSAGE_BYTES_MAX;
use annals_server_monitoring::logs::{Level, LogRecord, Severity};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::context::Context;
use annals_server_common::authentication::Authorized;

/// The number of lines that are read from memory at once.
const PAGE: usize = 200;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> LogsServer<Service> {
    LogsServer::new(Service { context }).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

#[tonic::async_trait]
impl Logs for Service {
    async fn level(
        &self,
        request: Request<LogLevelRequest>,
    ) -> Result<Response<LogLevelReply>, Status> {
        let call = self.authorize(&request).await?;
        let LogLevelRequest {
            directives,
            for_seconds,
            reset,
        } = request.into_inner();
        let logs = &self.context.logs;
        let changed = match (directives.trim(), reset) {
            ("", _) if for_seconds > 0 => {
                return Err(Status::invalid_argument("a duration requires a log level"));
            }
            ("", false) => return Ok(Response::new(self.to_proto(logs.level()))),
            ("", true) => logs.reset(),
            (_, true) => {
                return Err(Status::invalid_argument(
                    "specify either directives or reset, not both",
                ));
            }
            (directives, false) => logs.set(
                directives,
                (for_seconds > 0).then(|| Duration::from_secs(for_seconds)),
            ),
        };
        let level = changed.map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.context.audit(&call, &level.directives).await;
        tracing::info!(
            level = level.directives,
            for_seconds,
            "the log level was changed"
        );
        Ok(Response::new(self.to_proto(level)))
    }

    type LinesStream = BoxStream<'static, Result<LogLine, Status>>;

    async fn lines(
        &self,
        request: Request<LogLinesRequest>,
    ) -> Result<Response<Self::LinesStream>, Status> {
        self.authorize(&request).await?;
        let LogLinesRequest {
            last,
            follow,
            level,
        } = request.into_inner();
        let least_severe = match level.as_str() {
            "" => Severity::Trace,
            word => Severity::named(word).ok_or_else(|| {
                let shown: String = word.chars().take(20).collect();
                Status::invalid_argument(format!(
                    "\"{shown}\" is not a valid log level: use error, warn, info, debug or trace"
                ))
            })?,
        };
        let newest = self.context.logs.newest();
        let reader = LogReader::new(
            self.context.clone(),
            newest,
            least_severe,
            last as usize,
            follow,
        );
        Ok(Response::new(
            stream::unfold(reader, LogReader::next).boxed(),
        ))
    }
}

impl Service {
    async fn authorize<T>(&self, request: &Request<T>) -> Result<Authorized, Status> {
        let call = self.context.authorize(request).await;
        call.map_err(|failure| reject_v1(&self.context, &failure))
    }

    fn to_proto(&self, level: Level) -> LogLevelReply {
        LogLevelReply {
            directives: level.directives,
            configured: level.configured,
            ends: level
                .until
                .map_or(0, |until| Timestamp::from(until).ticks()),
            node: self.context.node.status().node,
        }
    }
}

/// A call that reads log lines.
struct LogReader {
    context: Arc<Context>,
    newest: watch::Receiver<u64>,
    least_severe: Severity,
    follow: bool,
    /// The number of the last line that was read, and of the last one to read if the client does
    /// not follow the log.
    last_read: u64,
    until: u64,
    buffered: VecDeque<Arc<LogRecord>>,
    ended: bool,
}

impl LogReader {
    fn new(
        context: Arc<Context>,
        newest: watch::Receiver<u64>,
        least_severe: Severity,
        last: usize,
        follow: bool,
    ) -> LogReader {
        let until = *newest.borrow();
        let kept = context.logs.kept();
        let wanted: Vec<u64> = kept
            .iter()
            .filter(|line| line.severity <= least_severe)
            .map(|line| line.number)
            .collect();
        let skipped = if last == 0 {
            0
        } else {
            wanted.len().saturating_sub(last)
        };
        // Lines before the first wanted one do not count as missed.
        let last_read = wanted.get(skipped).map_or(until, |first| first - 1);
        LogReader {
            context,
            newest,
            least_severe,
            follow,
            last_read,
            until,
            buffered: VecDeque::new(),
            ended: false,
        }
    }

    async fn next(mut self) -> Option<(Result<LogLine, Status>, LogReader)> {
        while !self.ended {
            while let Some(line) = self.buffered.pop_front() {
                if !self.follow && line.number > self.until {
                    return None;
                }
                let missed = line.number - self.last_read - 1;
                self.last_read = line.number;
                // A line after a gap is sent whatever its level, because it reports the gap.
                if line.severity <= self.least_severe || missed > 0 {
                    return Some((Ok(to_proto(&line, missed)), self));
                }
            }
            self.buffered = self.context.logs.after(self.last_read, PAGE).into();
            if !self.buffered.is_empty() {
                continue;
            }
            if !self.follow {
                return None;
            }
            let context = self.context.clone();
            tokio::select! {
                () = context.stopping.cancelled() => {
                    self.ended = true;
                    return Some((Err(reject_v1(&context, &Failure::ShuttingDown)), self));
                }
                changed = self.newest.changed() => changed.ok()?,
            }
        }
        None
    }
}

fn to_proto(line: &LogRecord, missed: u64) -> LogLine {
    let field = |(name, value): &(String, String)| LogField {
        name: name.clone(),
        value: value.clone(),
    };
    LogLine {
        number: line.number,
        time: Timestamp::from(line.at).ticks(),
        level: line.severity.as_str().to_owned(),
        target: line.target.clone(),
        message: line.message.clone(),
        fields: line.fields.iter().map(field).collect(),
        missed,
    }
}
