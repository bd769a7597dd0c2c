//! Lets in clients whose `:authority` is no host with a port, for which the crate h2 refuses each request.
//!
//! The Go client of etcd 3.5.0 sends `#initially=[…]`, and gRPC's C core sends its whole list of endpoints. Like etcd, we
//! have no use for the value, so it is overwritten with letters before h2 sees it. It keeps its length, both on the wire
//! and decoded, so frames and the dynamic tables of HPACK (RFC 7541) keep their sizes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The size of a frame's head.
const HEAD: usize = 9;
/// The size of the largest frame that the server takes.
const MAX_FRAME: usize = 16 << 10;
/// A frame's type, and two of its flags.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The places of two names in HPACK's static table.
const AUTHORITY: usize = 1;
const USER_AGENT: u8 = 58;
/// The name when it is spelt out: plainly, and in HPACK's Huffman code.
const NAME: &[u8] = b":authority";
const CODED_NAME: &[u8] = b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f";
/// How many symbols have a code of 1, 2, 3 … bits. The code is canonical, so this tells where each symbol ends.
const CODES: [u32; 30] = [
    0, 0, 0, 0, 10, 26, 32, 6, 0, 5, 3, 2, 6, 2, 3, 0, 0, 0, 3, 8, 13, 26, 29, 12, 4, 15, 19, 29,
    0, 4,
];
/// The codes of `a`, `b`, `j` and `X`, which have 5, 6, 7 and 8 bits.
const LETTERS: [u8; 4] = [0b00011, 0b100011, 0b1110100, 0b11111100];

/// Wraps the reading half of a socket, and rewrites the authority in what passes through.
pub struct Lenient<T> {
    socket: T,
    /// What is read, but not passed on.
    held: Vec<u8>,
    /// The number of bytes that may pass before the next frame must be examined. For HTTP/1, it is `usize::MAX`.
    cleared: usize,
}

impl<T: AsyncRead + Unpin> Lenient<T> {
    /// Waits until the version of HTTP is clear.
    pub async fn new(mut socket: T) -> io::Result<Self> {
        let mut held = Vec::new();
        while held.len() < PREFACE.len()
            && PREFACE.starts_with(&held)
            && socket.read_buf(&mut held).await? > 0
        {}
        let cleared = if held.starts_with(PREFACE) { PREFACE.len() } else { usize::MAX };
        Ok(Lenient { socket, held, cleared })
    }

    pub fn is_http2(&self) -> bool {
        self.cleared != usize::MAX
    }
}

/// Rewrites the frames that begin in these bytes, from `at` on. Returns the start of the first one that needs more bytes.
fn rewrite_frames(bytes: &mut [u8], mut at: usize) -> usize {
    while let Some([a, b, c, kind, flags, _, _, _, _, rest @ ..]) = bytes.get_mut(at..) {
        let length = u32::from_be_bytes([0, *a, *b, *c]) as usize;
        if *kind == HEADERS && length <= MAX_FRAME {
            let Some(payload) = rest.get_mut(..length) else { break };
            if let Some(fields) = fields_of(payload, *flags) {
                rewrite_authority(fields);
            }
        }
        at += HEAD + length;
    }
    at
}

/// Returns the payload of HEADERS, without padding and priority.
fn fields_of(payload: &mut [u8], flags: u8) -> Option<&mut [u8]> {
    let mut start = if flags & PRIORITY == 0 { 0 } else { 5 };
    let mut end = payload.len();
    if flags & PADDED != 0 {
        start += 1;
        end = end.checked_sub(usize::from(*payload.first()?))?;
    }
    payload.get_mut(start..end)
}

/// Reads an integer with a prefix of this many bits (RFC 7541, 5.1).
fn integer(bytes: &[u8], at: &mut usize, bits: u32) -> Option<usize> {
    let full = (1 << bits) - 1;
    let mut number = usize::from(*bytes.get(*at)?) & full;
    *at += 1;
    if number < full {
        return Some(number);
    }
    for shift in [0, 7, 14] {
        let byte = usize::from(*bytes.get(*at)?);
        *at += 1;
        number += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Reads a string (RFC 7541, 5.2). Returns whether it is in the Huffman code, and its bytes.
fn string<'a>(bytes: &'a mut [u8], at: &mut usize) -> Option<(bool, &'a mut [u8])> {
    let is_coded = *bytes.get(*at)? >= 0x80;
    let length = integer(bytes, at, 7)?;
    *at += length;
    Some((is_coded, bytes.get_mut(*at - length..*at)?))
}

/// Overwrites the authority among the fields of a request. Returns `None` if they spell out none, or are malformed,
/// which h2 then reports.
fn rewrite_authority(fields: &mut [u8]) -> Option<()> {
    let mut at = 0;
    loop {
        let start = at;
        let first = *fields.get(at)?;
        // The first bits tell the kind of the field (RFC 7541, 6), and so how many bits its index has.
        let (bits, has_value) = match first {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(fields, &mut at, bits)?;
        if !has_value {
            continue;
        }
        let is_authority = match index {
            0 => {
                let (is_coded, name) = string(fields, &mut at)?;
                name == if is_coded { CODED_NAME } else { NAME }
            }
            _ => index == AUTHORITY,
        };
        let (is_coded, value) = string(fields, &mut at)?;
        if !is_authority {
            continue;
        }
        if value.is_empty() && first == 0x40 | AUTHORITY as u8 {
            // No value of this length is valid, so the field gets another name of ten letters. This works for Go's
            // clients, which send it as the last of the pseudo-headers.
            fields[start] = 0x40 | USER_AGENT;
            continue;
        }
        if is_coded {
            overwrite_coded(value);
        } else {
            value.fill(b'a');
        }
        return Some(());
    }
}

/// Counts the symbols in a string in the Huffman code.
fn count_symbols(bytes: &[u8]) -> usize {
    let mut count = 0;
    // The bits of the current symbol, and its distance from the first code that has so many.
    let mut length = 0;
    let mut distance = 0;
    for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |place| byte >> place & 1)) {
        distance = 2 * distance + u32::from(bit);
        if distance < CODES[length] {
            count += 1;
            length = 0;
            distance = 0;
        } else {
            // The code is complete, so this does not happen at the greatest length.
            distance -= CODES[length];
            length += 1;
        }
    }
    count
}

/// Replaces a string in the Huffman code by as many letters, in as many bytes. That is impossible if the code has made
/// it longer, but then clients do not use the code.
fn overwrite_coded(bytes: &mut [u8]) {
    let symbols = count_symbols(bytes);
    if symbols < bytes.len() {
        return;
    }
    // Each symbol has had five bits or more.
    let mut spare = 8 * bytes.len() - 5 * symbols;
    let mut at = 0;
    // The bits that are left at the end must be ones.
    bytes.fill(0xff);
    for _ in 0..symbols {
        let extra = spare.min(3);
        spare -= extra;
        for place in (0..5 + extra).rev() {
            if LETTERS[extra] >> place & 1 == 0 {
                bytes[at / 8] &= !(0x80 >> (at % 8));
            }
            at += 1;
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Lenient<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Lenient { socket, held, cleared } = self.get_mut();
        loop {
            *cleared = rewrite_frames(held, *cleared);
            let count = held.len().min(*cleared).min(out.remaining());
            if count > 0 || out.remaining() == 0 {
                out.put_slice(&held[..count]);
                held.drain(..count);
                if *cleared != usize::MAX {
                    *cleared -= count;
                }
                return Poll::Ready(Ok(()));
            }
            let before = out.filled().len();
            ready!(Pin::new(&mut *socket).poll_read(context, out))?;
            let new = &mut out.filled_mut()[before..];
            if new.is_empty() || *cleared == usize::MAX {
                return Poll::Ready(Ok(()));
            }
            // Only the beginning of a frame that needs more bytes is copied, and what follows it.
            let mut passed = 0;
            if held.is_empty() {
                *cleared = rewrite_frames(new, *cleared);
                passed = new.len().min(*cleared);
                *cleared -= passed;
            }
            held.extend_from_slice(&new[passed..]);
            out.set_filled(before + passed);
            if passed > 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}
