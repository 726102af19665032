//! Sans-IO: parses sizes and durations, and prints sizes and counts.

use std::{fmt::Display, time::Duration};

/// The units of size that are parsed, in lower case, with their numbers of bytes.
const UNITS: [(&str, u64); 9] = [
    ("tib", 1 << 40),
    ("gib", 1 << 30),
    ("mib", 1 << 20),
    ("kib", 1 << 10),
    ("tb", 1_000_000_000_000),
    ("gb", 1_000_000_000),
    ("mb", 1_000_000),
    ("kb", 1_000),
    ("b", 1),
];

/// Parses `2GB`, `1.5 GiB`, `512k`, or a bare number of bytes. `KB`, `MB`, `GB` and `TB` are powers
/// of 1000, `KiB`, `MiB`, `GiB` and `TiB` of 1024; the `B` is optional.
pub fn read_size(text: &str) -> Option<u64> {
    let lower = text.trim().to_ascii_lowercase();
    let digits = lower
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(lower.len());
    let number = &lower[..digits];
    let unit = unit_bytes(lower[digits..].trim())?;

    // Integers are parsed exactly, because an `f64` would round large ones.
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(unit);
    }

    let number: f64 = number.parse().ok()?;
    let bytes = number * unit as f64;
    (bytes < u64::MAX as f64).then_some(bytes.round() as u64)
}

/// The number of bytes in a lower-case unit, whose final `b` is optional.
fn unit_bytes(unit: &str) -> Option<u64> {
    if unit.is_empty() {
        return Some(1);
    }

    UNITS
        .iter()
        .find(|(name, _)| *name == unit || name.strip_suffix('b') == Some(unit))
        .map(|(_, bytes)| *bytes)
}

/// A number of bytes with a unit, such as `1.2 MiB`.
pub fn format_size(n: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];

    match n {
        1 => return "1 byte".into(),
        0..1024 => return format!("{n} bytes"),
        _ => {}
    }

    let mut value = n as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

/// A count with a noun whose plural ends in `s`, such as `1 pin` or `2 pins`.
pub fn plural(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

/// Parses `500ms`, `1.5s`, `7d`, Go's `1m30s`, or a bare number of seconds.
pub fn read_duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    if rest.is_empty() {
        return None;
    }
    if let Ok(seconds) = rest.parse::<f64>() {
        return Duration::try_from_secs_f64(seconds).ok();
    }

    let mut total = Duration::ZERO;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let number: f64 = rest[..digits].parse().ok()?;
        rest = &rest[digits..];

        let letters = rest
            .find(|c: char| c.is_ascii_digit())
            .unwrap_or(rest.len());
        let unit_seconds = match &rest[..letters] {
            "ms" => 0.001,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3_600.0,
            "d" => 86_400.0,
            _ => return None,
        };
        rest = &rest[letters..];

        let part = Duration::try_from_secs_f64(number * unit_seconds).ok()?;
        total = total.checked_add(part)?;
    }
    Some(total)
}
