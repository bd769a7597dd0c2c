//! Hosts that consist of numbers, but are not four decimal numbers: those with one meaning are read, and the others are
//! explained.

use std::net::Ipv4Addr;

/// Reads an IPv4 address as `inet_aton` does: the last of up to four numbers fills the remaining bytes, so `127.1` is
/// 127.0.0.1. Returns `None` for leading zeros, which some systems read as octal and others as decimal.
pub(super) fn ipv4(host: &str) -> Option<Ipv4Addr> {
    let numbers: Vec<u32> = host.split('.').map(number).collect::<Option<_>>()?;
    let (last, first) = numbers.split_last()?;
    let last = last.to_be_bytes();
    let (unused, rest) = last.split_at_checked(first.len()).filter(|_| first.len() < 4)?;
    let first = first.iter().map(|number| u8::try_from(*number).ok());
    let bytes: Vec<u8> = first.chain(rest.iter().copied().map(Some)).collect::<Option<_>>()?;
    let bytes = <[u8; 4]>::try_from(bytes).ok()?;
    unused.iter().all(|byte| *byte == 0).then(|| bytes.into())
}

fn number(part: &str) -> Option<u32> {
    let (digits, radix) = digits(part)?;
    let has_leading_zero = radix == 10 && digits.len() > 1 && digits.starts_with('0');
    u32::from_str_radix(digits, radix).ok().filter(|_| !has_leading_zero)
}

/// The digits of a number and their radix; `None` if the text has anything else.
fn digits(part: &str) -> Option<(&str, u32)> {
    let hexadecimal = part.strip_prefix("0x").or(part.strip_prefix("0X"));
    let (digits, radix) = hexadecimal.map_or((part, 10), |digits| (digits, 16));
    digits.chars().all(|digit| digit.is_digit(radix)).then_some((digits, radix))
}

/// Explains how to write a host that consists of numbers, but is no address with one meaning: many systems read
/// `127.000.000.010` as 127.0.0.8. Returns `None` for all other hosts.
pub fn unclear_number(host: &str) -> Option<String> {
    let is_numbers = host.split('.').all(|part| digits(part).is_some())
        && host.contains(|c: char| c.is_ascii_digit());
    if !is_numbers || ipv4(host).is_some() {
        return None;
    }
    let decimal: Option<Vec<u8>> = host.split('.').map(|part| part.parse::<u8>().ok()).collect();
    let meant = decimal.and_then(|parts| <[u8; 4]>::try_from(parts).ok()).map(Ipv4Addr::from);
    Some(match meant {
        Some(meant) => {
            format!("'{host}' has leading zeros, which many systems read as octal: write {meant}")
        }
        None => format!(
            "'{host}' is not a plain address: write four decimal numbers up to 255, as in 127.0.0.1"
        ),
    })
}
