//! Reads requests and writes replies in RESP, the protocol of Redis.

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::encode::encode_borrowed;
use redis_protocol::resp2::types::{BorrowedFrame, OwnedFrame};
use synod_machine::kv::Bytes;

/// A longer request is read but not kept. The limit is far above that of the store.
const MAX_REQUEST: usize = 1 << 20;
const MAX_WORDS: usize = 16 * 1024;
const MAX_LINE: usize = 4096;

/// The limits of Redis for a client that has not authenticated: the number of words, and the bytes of each.
const STRANGERS_WORDS: usize = 10;
pub const STRANGERS_WORD: usize = 16 * 1024;

pub(super) const TOO_LONG: &str = "ERR too long: a command and its reply have at most 32 KiB each, and 1024 keys; a key has at most 32746 bytes";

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    /// At least one word.
    Words(Vec<Bytes>),
    TooLong,
}

/// Collects the words of a request as they arrive. Only flat strings reach the codec, which would follow nested arrays to
/// any depth.
#[derive(Debug, Default)]
pub(super) struct Parser {
    words: Vec<Bytes>,
    missing: usize,
    bytes: usize,
    is_too_long: bool,
    /// The number of bytes that are left of a word that is not kept.
    skipped: usize,
}

impl Parser {
    /// Takes what it can from `input`. Returns a request once it is whole.
    pub(super) fn next(
        &mut self,
        input: &mut &[u8],
        is_let_in: bool,
    ) -> Result<Option<Parsed>, &'static str> {
        loop {
            let skipped = self.skipped.min(input.len());
            (self.skipped, *input) = (self.skipped - skipped, input.split_at(skipped).1);
            if self.missing + self.skipped == 0 && (self.is_too_long || !self.words.is_empty()) {
                let Parser { words, is_too_long, .. } = std::mem::take(self);
                return Ok(Some(if is_too_long { Parsed::TooLong } else { Parsed::Words(words) }));
            }
            let Some(end) = input.iter().take(MAX_LINE).position(|byte| *byte == b'\n') else {
                return if input.len() < MAX_LINE { Ok(None) } else { Err("a line is too long") };
            };
            let (line, mut rest) = input.split_at(end + 1);
            match (self.missing, line) {
                (0, [b'*', digits @ ..]) => {
                    self.missing = length(digits).ok_or("invalid multibulk length")?;
                    if !is_let_in && self.missing > STRANGERS_WORDS {
                        return Err("unauthenticated multibulk length");
                    }
                    self.is_too_long = self.missing > MAX_WORDS;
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
                    let length = length(digits).ok_or("invalid bulk length")?;
                    if !is_let_in && length > STRANGERS_WORD {
                        return Err("unauthenticated bulk length");
                    }
                    if self.is_too_long || length > MAX_REQUEST - self.bytes {
                        (self.is_too_long, self.skipped) = (true, length + 2);
                    } else {
                        let Some(word) = word(input)? else { return Ok(None) };
                        (self.bytes, rest) = (self.bytes + length, *input);
                        self.words.push(word);
                    }
                    self.missing -= 1;
                }
                _ => return Err("expected '$'"),
            }
            *input = rest;
        }
    }
}

fn length(line: &[u8]) -> Option<usize> {
    number::<i32>(line.strip_suffix(b"\r\n")?)?.try_into().ok()
}

/// Takes a string from `input`, if it is whole.
fn word(input: &mut &[u8]) -> Result<Option<Bytes>, &'static str> {
    let Some((frame, taken)) = decode(input).map_err(|_| "invalid bulk length")? else {
        return Ok(None);
    };
    let (OwnedFrame::BulkString(word), ([.., b'\r', b'\n'], rest)) = (frame, input.split_at(taken))
    else {
        return Err("a string is longer than its length");
    };
    *input = rest;
    Ok(Some(word))
}

/// Like Redis, takes no plus sign and no leading zeros.
pub(super) fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    match digits {
        [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] => {
            str::from_utf8(digits).ok()?.parse().ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(bytes: &[u8], piece: usize) -> Result<Vec<Parsed>, &'static str> {
        let (mut parser, mut buffer, mut all) = (Parser::default(), Vec::new(), Vec::new());
        for piece in bytes.chunks(piece) {
            buffer.extend(piece);
            let mut rest = &buffer[..];
            while let Some(words) = parser.next(&mut rest, true)? {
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
            prop_assert_eq!(parse(&bytes.repeat(2), piece), Ok(vec![Parsed::Words(words); 2]));
        }

        #[test]
        fn any_bytes_mean_the_same_whole_and_cut(text in "([*$]-?[0-3]\r\n|[*$]9{1,25}\r\n|a|\r\n|\n| ){0,12}") {
            prop_assert_eq!(parse(text.as_bytes(), 1), parse(text.as_bytes(), usize::MAX));
        }
    }

    #[test]
    fn what_is_no_request_is_refused_at_once() {
        for text in ["*1\r\n*1\r\n", "*2147483648\r\n", "*1\r\n$-1\r\n", &"a".repeat(MAX_LINE)] {
            assert!(parse(text.as_bytes(), usize::MAX).is_err(), "{text}");
        }
    }

    #[test]
    fn a_request_beyond_the_limits_is_skipped_as_it_comes() {
        let long = format!("*3\r\n$1\r\na\r\n$1048576\r\n{}\r\n$1\r\nb\r\n", "\n".repeat(1 << 20));
        let many = format!("*16385\r\n{}", "$1\r\na\r\n".repeat(16_385));
        let all = vec![Parsed::TooLong, Parsed::TooLong, Parsed::Words(vec![b"PING".into()])];
        assert_eq!(parse(format!("{long}{many}PING\r\n").as_bytes(), 999), Ok(all));
        let mut half = &long.as_bytes()[..1 << 19];
        assert_eq!((Parser::default().next(&mut half, true), half.len()), (Ok(None), 0));
    }

    #[test]
    fn a_stranger_may_send_ten_words_of_16_kib() {
        let parse = |text: &str| Parser::default().next(&mut text.as_bytes(), false);
        assert_eq!(parse("*10\r\n$16384\r\n"), Ok(None));
        assert!(parse("*11\r\n").is_err() && parse("*1\r\n$16385\r\n").is_err());
    }
}
