//! Durations on the command line.

use std::time::Duration;

use annals_client::when::parse_duration;

/// Parses `80s`, `10m`, `1h` or `2d`. It must not be zero. The unit is required, so that 30 seconds are
/// not mistaken for 30 days.
pub(crate) fn time(text: &str) -> Result<Duration, String> {
    parse_duration(text)
        .filter(|duration| !duration.is_zero())
        .ok_or_else(|| "expected a duration with a unit, such as 80s, 10m, 1h or 30d".to_owned())
}

/// Formats a duration in seconds, or in minutes and seconds.
pub(crate) fn text(duration: Duration) -> String {
    match (duration.as_secs() / 60, duration.as_secs() % 60) {
        (0, seconds) => format!("{seconds}s"),
        (minutes, 0) => format!("{minutes}m"),
        (minutes, seconds) => format!("{minutes}m {seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_durations_are_formatted_in_minutes() {
        let texts = [5, 60, 599, 3_600].map(|seconds| text(Duration::from_secs(seconds)));
        assert_eq!(texts, ["5s", "1m", "9m 59s", "60m"]);
    }

    #[test]
    fn durations_are_parsed_with_their_unit() {
        assert_eq!(time("80s"), Ok(Duration::from_secs(80)));
        assert_eq!(time("10m"), Ok(Duration::from_secs(600)));
        assert_eq!(time("1h"), Ok(Duration::from_secs(3_600)));
        assert_eq!(time("1d"), Ok(Duration::from_secs(86_400)));
        for text in [
            "",
            "80",
            "s",
            "0s",
            "1w",
            "-1s",
            "1.5m",
            "99999999999999999999h",
        ] {
            assert!(time(text).is_err(), "{text}");
        }
    }
}
