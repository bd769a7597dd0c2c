//! Values as Go's package `flag` reads them, and so as people have them in their settings for etcd.

use std::time::Duration;

pub fn boolean(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("take true or false"),
    }
}

/// Parses a duration of Go, such as `1h30m` or `.5s`, or one with further units, such as `2days`.
pub fn duration(text: &str) -> Result<Duration, humantime::DurationError> {
    match of_go(text) {
        Some(duration) => Ok(duration),
        None => humantime::parse_duration(text),
    }
}

/// humantime refuses some of these: a sign, a point without a digit beside it, and a fraction that leaves a remainder.
fn of_go(text: &str) -> Option<Duration> {
    let is_numeric = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut rest = text.trim_prefix('+');
    let mut sum = Duration::ZERO;
    loop {
        let (number, after) = rest.split_at(rest.find(|letter| !is_numeric(letter))?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        let seconds = match unit {
            "ns" => 1e-9,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        let part = Duration::try_from_secs_f64(number.parse::<f64>().ok()? * seconds).ok()?;
        sum = sum.checked_add(part)?;
        if after.is_empty() {
            return Some(sum);
        }
        rest = after;
    }
}
