//! The header `grpc-timeout`, by which a client says how long its call may take.

use std::time::Duration;

use crate::api::framing::Format;
use crate::api::status::{INTERNAL, INVALID, Result, Status};

/// Reads a value such as `250m`. An empty one sets no limit.
pub fn parse(value: &[u8], format: Format) -> Result<Option<Duration>> {
    let Some((unit, digits)) = value.split_last() else { return Ok(None) };
    let count = str::from_utf8(digits).ok().and_then(|digits| digits.parse::<u64>().ok());
    let timeout = match (count, unit) {
        (Some(count), b'H') => Duration::from_secs(count.saturating_mul(3600)),
        (Some(count), b'M') => Duration::from_secs(count.saturating_mul(60)),
        (Some(count), b'S') => Duration::from_secs(count),
        (Some(count), b'm') => Duration::from_millis(count),
        (Some(count), b'u') => Duration::from_micros(count),
        (Some(count), b'n') => Duration::from_nanos(count),
        _ => {
            let code = if format == Format::Grpc { INTERNAL } else { INVALID };
            let why =
                "malformed grpc-timeout: it must be a whole number and one of H, M, S, m, u and n";
            return Err(Status::new(code, why));
        }
    };
    // For etcd's JSON gateway, zero is no limit.
    let is_unlimited = timeout.is_zero() && format != Format::Grpc;
    Ok(if is_unlimited { None } else { Some(timeout) })
}
