//! Values as Go's package `flag` reads them, and so as people have them in their settings for etcd.

use std::time::Duration;

pub fn boolean(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("take true or false"),
    }
}

/// Parses a duration of Go, such as `1h30m` or `.5s`.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    if text.trim_prefix('+') == "0" {
        return Ok(Duration::ZERO);
    }
    with_units(text).ok_or("take a time such as 30s or 1h30m, in the units ns, us, ms, s, m and h")
}

fn with_units(text: &str) -> Option<Duration> {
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
