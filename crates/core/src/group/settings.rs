//! The settings of a consumer group.

use std::time::Duration;

use annals_time::RetryDelay;

/// The rule that chooses the consumer of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// The consumer that joined first, until its slots are full; then the next.
    DispatchToSingle,
    /// The next one with a free slot.
    #[default]
    RoundRobin,
    /// The one that its stream belongs to.
    Pinned,
    /// The one that its correlation id belongs to, or its stream without one.
    PinnedByCorrelation,
}

impl Strategy {
    /// All of them.
    pub const ALL: [Strategy; 4] = [
        Strategy::DispatchToSingle,
        Strategy::RoundRobin,
        Strategy::Pinned,
        Strategy::PinnedByCorrelation,
    ];

    /// Its name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Strategy::DispatchToSingle => "DispatchToSingle",
            Strategy::RoundRobin => "RoundRobin",
            Strategy::Pinned => "Pinned",
            Strategy::PinnedByCorrelation => "PinnedByCorrelation",
        }
    }

    /// The strategy of this name.
    pub fn from_name(name: &str) -> Option<Strategy> {
        Strategy::ALL
            .into_iter()
            .find(|strategy| strategy.name() == name)
    }

    /// True if the strategy keeps the order of each key.
    pub fn is_pinned(self) -> bool {
        matches!(self, Strategy::Pinned | Strategy::PinnedByCorrelation)
    }
}

/// The settings of a group. The defaults are those of the official clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Deliver the events that links point to.
    pub resolve_links: bool,
    /// Measure how long consumers take.
    pub extra_statistics: bool,
    /// A message is retried if it is not acknowledged within this time.
    pub message_timeout: Duration,
    /// A message is parked (dead-lettered) when it fails after this many retries.
    pub max_retries: u32,
    /// The time between a failure of a message and its retry.
    pub retry_delay: RetryDelay,
    /// A checkpoint is written after this time if at least `min_checkpoint` messages
    /// are finished; never by time if `None`.
    pub checkpoint_after: Option<Duration>,
    /// See `checkpoint_after`.
    pub min_checkpoint: u64,
    /// A checkpoint is written when this many messages are finished.
    pub max_checkpoint: u64,
    /// The maximum number of connected consumers; unlimited if `None`.
    pub max_consumers: Option<usize>,
    /// Stored for clients that read it back. It has no effect, because there is only one buffer.
    pub live_buffer: usize,
    /// The number of messages per read; less than `history_buffer`.
    pub read_batch: usize,
    /// The maximum number of waiting messages.
    pub history_buffer: usize,
    /// Chooses the consumer of each message.
    pub strategy: Strategy,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            resolve_links: false,
            extra_statistics: false,
            message_timeout: Duration::from_secs(30),
            max_retries: 10,
            retry_delay: RetryDelay::NONE,
            checkpoint_after: Some(Duration::from_secs(2)),
            min_checkpoint: 10,
            max_checkpoint: 1_000,
            max_consumers: None,
            live_buffer: 500,
            read_batch: 20,
            history_buffer: 500,
            strategy: Strategy::default(),
        }
    }
}

/// The largest allowed buffer, in messages. Each takes about a hundred bytes.
const HISTORY_BUFFER_MAX: usize = 100_000;

/// Settings that cannot be served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSettings {
    /// A batch has to fit into the buffer.
    #[error("read_batch_size {batch} must be less than history_buffer_size {buffer}")]
    Batch {
        /// The batch.
        batch: usize,
        /// The buffer.
        buffer: usize,
    },
    /// Nothing would ever be read.
    #[error("read_batch_size must be greater than 0")]
    NoBatch,
    /// Too much memory.
    #[error("history_buffer_size {0} exceeds the limit of {HISTORY_BUFFER_MAX}")]
    Buffer(usize),
}

impl Settings {
    /// Rejects settings that cannot be served.
    ///
    /// # Errors
    /// The error names the setting.
    pub fn validate(&self) -> Result<(), InvalidSettings> {
        if self.read_batch == 0 {
            return Err(InvalidSettings::NoBatch);
        }
        if self.read_batch >= self.history_buffer {
            return Err(InvalidSettings::Batch {
                batch: self.read_batch,
                buffer: self.history_buffer,
            });
        }
        if self.history_buffer > HISTORY_BUFFER_MAX {
            return Err(InvalidSettings::Buffer(self.history_buffer));
        }
        Ok(())
    }
}
