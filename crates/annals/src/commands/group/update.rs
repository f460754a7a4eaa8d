//! `annals group update`.

use annals_client::{Groups, RetryDelay};

use super::{GroupName, print_change};
use crate::failure::Failure;
use crate::output::Format;

/// The longest timeout that the protocol can express in milliseconds.
const TIMEOUT_SECONDS_MAX: i64 = i32::MAX as i64 / 1_000;

/// Flags of `annals group update`.
#[derive(clap::Args)]
#[command(after_help = "\
The group keeps its checkpoint and its filter. Its consumers are disconnected, and receive the
events after the checkpoint again.

Examples:
  annals group update orders-1 mailer --max-retries 3 --timeout 60
  annals group update '$ce-orders' billing --strategy Pinned --resolve-links true")]
pub(crate) struct Arguments {
    #[command(flatten)]
    group_name: GroupName,
    #[command(flatten)]
    changes: Changes,
}

#[derive(clap::Args)]
#[group(required = true, multiple = true)]
struct Changes {
    /// Consumer strategy: RoundRobin, DispatchToSingle, Pinned or PinnedByCorrelation.
    #[arg(long)]
    strategy: Option<String>,
    /// Resolve links to the events they point to.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    resolve_links: Option<bool>,
    /// Park (dead-letter) an event after this many retries.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    max_retries: Option<i32>,
    /// Wait before each retry: a range such as 1s..5m for exponential backoff, a constant, or none.
    #[arg(long, value_name = "DELAY")]
    retry_delay: Option<RetryDelay>,
    /// Retry an event that is not acknowledged within this many seconds.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(i32).range(0..=TIMEOUT_SECONDS_MAX))]
    timeout: Option<i32>,
    /// Maximum number of consumers; 0 for no limit.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    max_consumers: Option<i32>,
}

pub(super) async fn run(
    groups: &Groups,
    arguments: Arguments,
    format: Format,
) -> Result<(), Failure> {
    // The protocol replaces all settings, so start from the current ones.
    let mut wanted = groups.describe(&arguments.group_name.group()).await?;
    let changes = arguments.changes;
    if let Some(retry_delay) = changes.retry_delay {
        if wanted.retry_delay.is_none() {
            return Err(Failure::usage("this server does not support a retry delay"));
        }
        wanted.retry_delay = Some(retry_delay);
    }
    let settings = &mut wanted.info;
    if let Some(strategy) = changes.strategy {
        settings.named_consumer_strategy = strategy;
    }
    if let Some(resolve_links) = changes.resolve_links {
        settings.resolve_link_tos = resolve_links;
    }
    if let Some(retries) = changes.max_retries {
        settings.max_retry_count = retries;
    }
    if let Some(seconds) = changes.timeout {
        settings.message_timeout_milliseconds = seconds * 1_000;
    } else if settings.message_timeout_milliseconds == i32::MAX {
        // The server reports every longer timeout as this value.
        eprintln!("warning: a timeout of more than 24.8 days is reduced to that");
    }
    if let Some(consumers) = changes.max_consumers {
        settings.max_subscriber_count = consumers;
    }

    groups.update(&wanted).await?;
    Ok(print_change(&arguments.group_name, "updated", format)?)
}
