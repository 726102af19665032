//! Sans-IO: parsing and formatting of durations.

use std::time::Duration;

use ipfs_kit_base::units::read_duration;

use super::ConfigError;

/// Reads `500ms`, `10s`, `1.5s`, `2m`, `24h`, `7d`, Go's `1m30s`, or a bare number of seconds.
pub fn parse(text: &str) -> Result<Duration, ConfigError> {
    read_duration(text).ok_or_else(|| ConfigError::Duration {
        text: text.chars().take(40).collect(),
    })
}

/// Formats a duration: `350 ms`, `2.41 s`, `3 min 20 s`.
pub fn human(span: Duration) -> String {
    match span.as_secs_f64() {
        s if s < 1.0 => format!("{} ms", span.as_millis()),
        s if s < 60.0 => format!("{s:.2} s"),
        s => format!("{} min {} s", s as u64 / 60, s as u64 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_people_and_go_write() {
        for (text, ms) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("1.5s", 1_500),
            ("2m", 120_000),
            ("1m30s", 90_000),
            ("60", 60_000),
        ] {
            assert_eq!(parse(text).unwrap(), Duration::from_millis(ms), "{text}");
        }

        for text in [
            "",
            "s",
            "10 parsecs",
            "-1",
            "1e999",
            "10x",
            "99999999999999999999d",
            "nan",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
