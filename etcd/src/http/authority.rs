//! Lets in the Go client of etcd 3.5.0, which CoreDNS and others were built with.
//!
//! It sends `:authority: #initially=[…]`, for which the crate h2 refuses the request. The field is the last of the
//! pseudo-headers, so it can become `user-agent`. Both names have ten letters and a place in HPACK's static table, so one
//! byte changes, and the dynamic tables of both sides keep their size.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The size of a frame's head.
const HEAD: usize = 9;
/// The pseudo-headers are within this many bytes of a frame.
const LOOKS_AT: usize = 256;

pub struct Lenient<T> {
    socket: T,
    /// What is read, but not passed on.
    held: Vec<u8>,
    /// The number of bytes before the next frame that has not been looked at.
    passes: usize,
}

impl<T: AsyncRead + Unpin> Lenient<T> {
    /// Waits until the version of HTTP is clear.
    pub async fn new(mut socket: T) -> io::Result<Self> {
        let mut held = Vec::new();
        while held.len() < PREFACE.len()
            && PREFACE.starts_with(&held)
            && socket.read_buf(&mut held).await? > 0
        {}
        let passes = if held.starts_with(PREFACE) { PREFACE.len() } else { usize::MAX };
        Ok(Lenient { socket, held, passes })
    }
}

/// Mends the frames that begin in these bytes, from `at` on. Returns the start of the first one that needs more bytes.
fn mend_frames(bytes: &mut [u8], mut at: usize) -> usize {
    while let Some([a, b, c, kind, flags, _, _, _, _, rest @ ..]) = bytes.get_mut(at..) {
        let length = u32::from_be_bytes([0, *a, *b, *c]) as usize;
        // HEADERS, with neither padding nor a priority.
        if *kind == 1 && *flags & 0x28 == 0 {
            let Some(fields) = rest.get_mut(..length.min(LOOKS_AT)) else { break };
            mend_fields(fields);
        }
        at += HEAD + length;
    }
    at
}

/// Reads an integer with a prefix of this many bits (RFC 7541, 5.1).
fn integer(bytes: &[u8], at: &mut usize, bits: u32) -> Option<usize> {
    let (mut next, full) = (bytes.get(*at..)?.iter().inspect(|_| *at += 1), (1 << bits) - 1);
    let mut number = usize::from(*next.next()?) & full;
    if number < full {
        return Some(number);
    }
    for shift in [0, 7, 14] {
        let byte = usize::from(*next.next()?);
        number += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn mend_fields(fields: &mut [u8]) -> Option<()> {
    let mut at = 0;
    loop {
        let (start, first) = (at, *fields.get(at)?);
        let (bits, has_value) = match first {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let name = integer(fields, &mut at, bits)?;
        if has_value {
            // A name that is spelt out comes after the pseudo-headers.
            let is_huffman = *fields.get(at).filter(|_| name != 0)? >= 0x80;
            let length = integer(fields, &mut at, 7)?;
            // Both begin with `#`.
            if first == 0x41
                && matches!(
                    (is_huffman, fields.get(at..)?),
                    (true, [0xff, 0xa0..=0xaf, ..]) | (false, [b'#', ..])
                )
            {
                fields[start] = 0x40 | 58;
            }
            at += length;
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Lenient<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Lenient { socket, held, passes } = self.get_mut();
        loop {
            *passes = mend_frames(held, *passes);
            let count = held.len().min(*passes).min(out.remaining());
            if count > 0 || out.remaining() == 0 {
                out.put_slice(&held[..count]);
                held.drain(..count);
                *passes -= if *passes == usize::MAX { 0 } else { count };
                return Poll::Ready(Ok(()));
            }
            let before = out.filled().len();
            ready!(Pin::new(&mut *socket).poll_read(context, out))?;
            let new = &out.filled()[before..];
            if new.is_empty() || *passes == usize::MAX {
                return Poll::Ready(Ok(()));
            }
            held.extend_from_slice(new);
            out.set_filled(before);
        }
    }
}
