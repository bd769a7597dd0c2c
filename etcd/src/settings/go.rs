//! Values as Go's package `flag` reads them, and so as people have them in their settings for etcd.

use std::time::Duration;

pub fn boolean(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("take true or false"),
    }
}

/// Parses an integer of Go, such as `-1`, `0x800` or `1_000`. After a leading zero it is octal.
pub fn integer<T: TryFrom<i128>>(text: &str) -> Result<T, &'static str> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let digits = unsigned.replace('_', "").to_ascii_lowercase();
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x', ..] => (16, &digits[2..]),
        [b'0', b'o', ..] => (8, &digits[2..]),
        [b'0', b'b', ..] => (2, &digits[2..]),
        [b'0', ..] => (8, &*digits),
        _ => (10, &*digits),
    };
    let size = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'));
    let size = i128::from(size.ok_or("take a whole number")?);
    T::try_from(if text.starts_with('-') { -size } else { size }).map_err(|_| "it is out of range")
}

/// Parses a count or a size. etcd takes 64 bits, but all beyond 32 mean the same.
pub fn count(text: &str) -> Result<u32, &'static str> {
    Ok(integer::<u64>(text)?.try_into().unwrap_or(u32::MAX))
}

/// Parses a duration of Go, such as `1h30m` or `.5s`. etcd's options take a negative one for zero.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    if let Some(positive) = text.strip_prefix('-').filter(|rest| !rest.starts_with(['-', '+'])) {
        return duration(positive).map(|_| Duration::ZERO);
    }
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
