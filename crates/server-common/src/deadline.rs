//! The header `grpc-timeout`, in which a client sends its deadline.

use std::time::Duration;

use annals_log::Deadline;
use tonic::metadata::MetadataMap;

const TIMEOUT: &str = "grpc-timeout";

/// Returns the deadline of a call that has just started.
pub fn of(headers: &MetadataMap) -> Deadline {
    client_timeout(headers).map_or(Deadline::NONE, Deadline::after)
}

/// Returns the client's timeout for a call, if it has set one.
pub(crate) fn client_timeout(headers: &MetadataMap) -> Option<Duration> {
    headers
        .get(TIMEOUT)
        .and_then(|value| value.to_str().ok())
        .and_then(timeout)
}

/// Parses a `grpc-timeout` header: at most eight digits and a unit.
pub fn timeout(value: &str) -> Option<Duration> {
    let unit = value.chars().last()?;
    let number: u64 = value.strip_suffix(unit)?.parse().ok()?;
    match unit {
        'H' => Some(Duration::from_secs(number.saturating_mul(3600))),
        'M' => Some(Duration::from_secs(number.saturating_mul(60))),
        'S' => Some(Duration::from_secs(number)),
        'm' => Some(Duration::from_millis(number)),
        'u' => Some(Duration::from_micros(number)),
        'n' => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use annals_server_config::Config;

    #[test]
    fn the_write_deadline_is_the_clients_capped_by_the_configuration() {
        let config = Config {
            write_timeout_ms: 10_000,
            ..Config::default()
        };
        let granted = |timeout: Option<&str>| {
            let mut headers = MetadataMap::new();
            if let Some(timeout) = timeout {
                headers.insert("grpc-timeout", timeout.parse().expect("ASCII"));
            }
            let begun = Instant::now();
            let granted = of(&headers).patience(config.write_timeout()).outcome;
            // `begun` was taken a little earlier than the deadline was computed.
            let whole = |until: Instant| until.saturating_duration_since(begun).as_secs();
            (
                whole(granted),
                granted <= Instant::now() + config.write_timeout(),
            )
        };
        assert_eq!(granted(None), (10, true));
        assert_eq!(granted(Some("5S")), (5, true));
        assert_eq!(granted(Some("60S")), (10, true));
        // Some clients send such a value for "no timeout".
        assert_eq!(granted(Some("99999999H")), (10, true));
        assert_eq!(granted(Some("nonsense")), (10, true));
    }

    #[test]
    fn a_timeout_of_centuries_is_a_timeout() {
        assert_eq!(
            timeout("2562047H"),
            Some(Duration::from_secs(2_562_047 * 3600))
        );
        assert_eq!(
            timeout("99999999H"),
            Some(Duration::from_secs(99_999_999 * 3600))
        );
        assert_eq!(timeout("0n"), Some(Duration::ZERO));
        assert_eq!(timeout("250m"), Some(Duration::from_millis(250)));
        for nonsense in ["", "H", "1", "1x", "-1S", "1 S", "ü"] {
            assert_eq!(timeout(nonsense), None, "{nonsense}");
        }
    }
}
