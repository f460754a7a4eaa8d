//! The delay before a consumer group delivers a failed event again.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::when::parse_duration;

/// The longest delay. A delayed event stays in memory, and holds back the group's checkpoint.
const DELAY_MAX: Duration = Duration::from_secs(3_600);

/// Exponential backoff between two bounds, in whole seconds.
///
/// It is written as `1s..5m`, as `10s` for a constant delay, or as `none`.
///
/// ```
/// # use std::time::Duration;
/// let delay: annals_time::RetryDelay = "1s..5s".parse()?;
/// assert_eq!([0, 1, 2, 3].map(|retries| delay.after(retries).as_secs()), [1, 2, 4, 5]);
/// # Ok::<(), annals_time::InvalidRetryDelay>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryDelay {
    first: Duration,
    longest: Duration,
}

/// A string that is not a [`RetryDelay`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a retry delay is a range such as 1s..5m, a constant such as 10s, or none; its bounds must be \
     in ascending order, and between 1s and 1h"
)]
pub struct InvalidRetryDelay;

impl RetryDelay {
    /// Retries at once, as KurrentDB does.
    pub const NONE: RetryDelay = RetryDelay {
        first: Duration::ZERO,
        longest: Duration::ZERO,
    };

    /// The delay of the groups that our own clients create. Ten retries then take five minutes.
    pub const RECOMMENDED: RetryDelay = RetryDelay {
        first: Duration::from_secs(1),
        longest: Duration::from_secs(60),
    };

    /// Returns the delay after the failure of an event that has been retried this many times.
    pub fn after(self, retries: u32) -> Duration {
        let factor = 2_u32.saturating_pow(retries);
        self.first.saturating_mul(factor).min(self.longest)
    }
}

impl FromStr for RetryDelay {
    type Err = InvalidRetryDelay;

    fn from_str(text: &str) -> Result<Self, InvalidRetryDelay> {
        if text == "none" {
            return Ok(RetryDelay::NONE);
        }
        let (first, longest) = text.split_once("..").unwrap_or((text, text));
        let first = parse_duration(first).ok_or(InvalidRetryDelay)?;
        let longest = parse_duration(longest).ok_or(InvalidRetryDelay)?;
        if first.is_zero() || first > longest || longest > DELAY_MAX {
            return Err(InvalidRetryDelay);
        }
        Ok(RetryDelay { first, longest })
    }
}

impl fmt::Display for RetryDelay {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == RetryDelay::NONE {
            return formatter.write_str("none");
        }
        write_duration(formatter, self.first)?;
        if self.longest != self.first {
            formatter.write_str("..")?;
            write_duration(formatter, self.longest)?;
        }
        Ok(())
    }
}

/// Writes a duration in the largest unit of which it is a whole number.
fn write_duration(formatter: &mut fmt::Formatter<'_>, duration: Duration) -> fmt::Result {
    match duration.as_secs() {
        seconds if seconds % 3_600 == 0 => write!(formatter, "{}h", seconds / 3_600),
        seconds if seconds % 60 == 0 => write!(formatter, "{}m", seconds / 60),
        seconds => write!(formatter, "{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_read_back() {
        for text in ["none", "10s", "1s..5m", "90s..1h"] {
            let delay: RetryDelay = text.parse().expect("valid");
            assert_eq!(delay.to_string(), text);
        }
        assert_eq!("1s..1m".parse(), Ok(RetryDelay::RECOMMENDED));
    }

    #[test]
    fn anything_else_is_rejected() {
        for text in [
            "", "5", "0s", "0s..1s", "2s..1s", "1s..", "..1s", "1s..2h", "100ms",
        ] {
            assert_eq!(text.parse::<RetryDelay>(), Err(InvalidRetryDelay), "{text}");
        }
    }

    #[test]
    fn the_delay_stays_at_its_upper_bound() {
        assert_eq!(RetryDelay::RECOMMENDED.after(u32::MAX).as_secs(), 60);
        assert_eq!(RetryDelay::NONE.after(u32::MAX), Duration::ZERO);
    }
}
