//! Reads requests and writes replies in RESP, the protocol of Redis.

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::encode::encode_borrowed;
use redis_protocol::resp2::types::{BorrowedFrame, OwnedFrame};

use crate::machine::kv::Bytes;

/// A longer request ends its connection. The limit is far above that of the store, which refuses in words.
pub(super) const MAX_REQUEST: usize = 1 << 20;
const MAX_WORDS: usize = 16 * 1024;
const MAX_LINE: usize = 4096;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Simple(&'static str),
    Error(String),
    Number(i64),
    Bulk(Bytes),
    Null,
    Array(Vec<Reply>),
    Map(Vec<(&'static str, Reply)>),
}

pub(super) const OK: Reply = Reply::Simple("OK");

impl Reply {
    pub(super) fn text(text: &str) -> Self {
        Reply::Bulk(text.into())
    }

    /// For these replies, RESP3 differs only in nulls and maps.
    pub(super) fn write(&self, is_resp3: bool, out: &mut Bytes) {
        let frame = match self {
            Reply::Simple(text) => BorrowedFrame::SimpleString(text.as_bytes()),
            Reply::Error(text) => BorrowedFrame::Error(&text.replace(['\r', '\n'], " ")),
            Reply::Number(number) => BorrowedFrame::Integer(*number),
            Reply::Bulk(bytes) => BorrowedFrame::BulkString(bytes),
            Reply::Null if is_resp3 => return out.extend(b"_\r\n"),
            Reply::Null => BorrowedFrame::Null,
            Reply::Array(all) => {
                out.extend(format!("*{}\r\n", all.len()).bytes());
                return all.iter().for_each(|reply| reply.write(is_resp3, out));
            }
            Reply::Map(all) => {
                let (kind, length) = if is_resp3 { ('%', all.len()) } else { ('*', 2 * all.len()) };
                out.extend(format!("{kind}{length}\r\n").bytes());
                for (name, reply) in all {
                    Reply::text(name).write(is_resp3, out);
                    reply.write(is_resp3, out);
                }
                return;
            }
        };
        // The codec's length of a large number is only an estimate.
        let start = out.len();
        out.resize(start + frame.encode_len(false) + 2, 0);
        let length = encode_borrowed(out.split_at_mut(start).1, &frame, false).unwrap_or_default();
        out.truncate(start + length);
    }
}

/// Collects the words of a request as they arrive. Only flat strings reach the codec, which would follow nested arrays to
/// any depth.
#[derive(Debug, Default)]
pub(super) struct Parser {
    words: Vec<Bytes>,
    missing: usize,
    bytes: usize,
}

impl Parser {
    /// Takes what it can from `input`. Returns a request once it is whole, with at least one word.
    pub(super) fn next(&mut self, input: &mut &[u8]) -> Result<Option<Vec<Bytes>>, &'static str> {
        while self.missing > 0 || self.words.is_empty() {
            let Some(end) = input.iter().take(MAX_LINE).position(|byte| *byte == b'\n') else {
                return if input.len() < MAX_LINE { Ok(None) } else { Err("a line is too long") };
            };
            let (line, rest) = input.split_at(end + 1);
            let length = |digits: &[u8], most| {
                number(digits.strip_suffix(b"\r\n")?).filter(|it: &usize| *it <= most)
            };
            match (self.missing, line) {
                (0, [b'*', digits @ ..]) => {
                    self.missing = length(digits, MAX_WORDS).ok_or("invalid multibulk length")?
                }
                (0, _) if line.iter().any(|byte| b"\"'".contains(byte)) => {
                    return Err("quotes need a Redis client");
                }
                (0, _) => self.words.extend(
                    line.split(u8::is_ascii_whitespace)
                        .filter(|it| !it.is_empty())
                        .map(Bytes::from),
                ),
                (_, [b'$', digits @ ..]) => {
                    length(digits, MAX_REQUEST - self.bytes)
                        .ok_or("invalid bulk length: a request has at most 1 MiB")?;
                    let Some((frame, taken)) = decode(input).map_err(|_| "invalid bulk length")?
                    else {
                        return Ok(None);
                    };
                    let (OwnedFrame::BulkString(word), ([.., b'\r', b'\n'], rest)) =
                        (frame, input.split_at(taken))
                    else {
                        return Err("a string is longer than its length");
                    };
                    (self.missing, self.bytes, *input) =
                        (self.missing - 1, self.bytes + word.len(), rest);
                    self.words.push(word);
                    continue;
                }
                _ => return Err("expected '$'"),
            }
            *input = rest;
        }
        Ok(Some(std::mem::take(self).words))
    }
}

pub(super) fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(bytes: &[u8], piece: usize) -> Result<Vec<Vec<Bytes>>, &'static str> {
        let (mut parser, mut buffer, mut all) = (Parser::default(), Vec::new(), Vec::new());
        for piece in bytes.chunks(piece) {
            buffer.extend(piece);
            let mut rest = &buffer[..];
            while let Some(words) = parser.next(&mut rest)? {
                all.push(words);
            }
            buffer = rest.to_vec();
        }
        Ok(all)
    }

    proptest! {
        #[test]
        fn a_request_comes_back_however_it_is_cut(first: Bytes, mut words: Vec<Bytes>, piece in 1..99_usize) {
            words.insert(0, first);
            let mut bytes = Vec::new();
            Reply::Array(words.iter().cloned().map(Reply::Bulk).collect()).write(false, &mut bytes);
            prop_assert_eq!(parse(&bytes.repeat(2), piece), Ok(vec![words; 2]));
        }

        #[test]
        fn any_bytes_mean_the_same_whole_and_cut(text in "([*$]-?[0-3]\r\n|[*$]9{1,25}\r\n|a|\r\n|\n| ){0,12}") {
            prop_assert_eq!(parse(text.as_bytes(), 1), parse(text.as_bytes(), usize::MAX));
        }
    }

    #[test]
    fn claims_beyond_the_limits_are_refused_at_once() {
        for text in
            ["*1\r\n*1\r\n", "*16385\r\n", "*2\r\n$1\r\na\r\n$1048576\r\n", &"a".repeat(MAX_LINE)]
        {
            assert!(parse(text.as_bytes(), usize::MAX).is_err(), "{text}");
        }
        assert_eq!(parse(b"*1\r\n$1048576\r\n", 1), Ok(vec![]));
    }
}
