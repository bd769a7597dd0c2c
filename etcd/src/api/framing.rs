//! Turns the bytes of a body into messages, and messages into bytes.

use std::any::TypeId;

use bytes::{Buf, BytesMut};

use super::pieces::AnyMessage;
use super::status::{
    EXHAUSTED, INTERNAL, INVALID, TOO_LARGE, TOO_MANY_OPS, UNIMPLEMENTED, require,
};
use super::{Message, RequestOp, Result, Status, TxnRequest, check};

/// The most values in a request in JSON. Each takes far more memory than text.
const MOST_VALUES: usize = 16 * check::MOST_PARTS;

/// The memory of an operation in a transaction, with the copy that is proposed.
const PART: usize = 2 * size_of::<RequestOp>();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Grpc,
    Json,
    /// Each response is a line, with the message in the field `result`.
    JsonStream,
}

impl Format {
    pub fn encode(self, message: &impl Message) -> Vec<u8> {
        let length = message.encoded_len();
        let mut out = Vec::with_capacity(5 + length);
        self.write_prefix(length, &mut out);
        message.write_whole(self, &mut out);
        out.extend(self.suffix().as_bytes());
        out
    }

    /// Writes what comes before a message that has this length in protobuf.
    pub(super) fn write_prefix(self, length: usize, out: &mut Vec<u8>) {
        match self {
            Format::Grpc => {
                out.push(0);
                out.extend((length as u32).to_be_bytes());
            }
            Format::Json => {}
            Format::JsonStream => out.extend(b"{\"result\":"),
        }
    }

    pub(super) fn suffix(self) -> &'static str {
        if self == Format::JsonStream { "}\n" } else { "" }
    }
}

/// Collects the bytes of a body until they are a whole message.
#[derive(Debug)]
pub struct Decoder {
    format: Format,
    /// The size of the largest message in protobuf. JSON may take half as much again.
    limit: usize,
    pub buffer: BytesMut,
    scan: Scan,
    /// The memory of the message that was last taken.
    taken: usize,
}

/// How far the search for the end of an object in JSON has come.
#[derive(Debug, Default)]
struct Scan {
    at: usize,
    depth: usize,
    values: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Decoder {
    pub fn new(format: Format, limit: usize) -> Self {
        Decoder { format, limit, buffer: BytesMut::new(), scan: Scan::default(), taken: 0 }
    }

    /// What the buffer and the last message take, in bytes.
    pub fn memory(&self) -> usize {
        self.buffer.len() + self.taken
    }

    /// Takes the first message out of the buffer, if it is whole.
    pub fn take<M: Message>(&mut self) -> Result<Option<M>> {
        self.taken = 0;
        let message = if self.format == Format::Grpc { self.protobuf() } else { self.json() };
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        message
    }

    fn protobuf<M: Message>(&mut self) -> Result<Option<M>> {
        let [is_compressed, a, b, c, d, ref rest @ ..] = self.buffer[..] else { return Ok(None) };
        let (length, limit) = (u32::from_be_bytes([a, b, c, d]) as usize, self.limit);
        if is_compressed != 0 {
            return Err(Status::new(UNIMPLEMENTED, "grpc: compressed messages are not supported"));
        } else if length > limit {
            let text = format!("grpc: received message larger than max ({length} vs. {limit})");
            return Err(Status::new(EXHAUSTED, text));
        }
        let Some(bytes) = rest.get(..length) else { return Ok(None) };
        let is_txn = TypeId::of::<M>() == TypeId::of::<TxnRequest>();
        self.taken = length + if is_txn { PART * check::encoded_txn(bytes)? } else { 0 };
        let message = M::decode(bytes);
        self.buffer.advance(5 + length);
        message.map(Some).map_err(|why| {
            Status::new(INTERNAL, format_args!("grpc: error unmarshalling request: {why}"))
        })
    }

    fn json<M: Message>(&mut self) -> Result<Option<M>> {
        if self.scan.at == 0 {
            // Editors put a byte-order mark before the text of a file.
            let is_blank = |it: &&u8| it.is_ascii_whitespace() || b"\xef\xbb\xbf".contains(it);
            self.buffer.advance(self.buffer.iter().take_while(is_blank).count());
        }
        let scan = &mut self.scan;
        while let Some(&byte) = self.buffer.get(scan.at) {
            scan.at += 1;
            match byte {
                _ if scan.is_escaped => scan.is_escaped = false,
                b'\\' => scan.is_escaped = true,
                b'"' => scan.in_string = !scan.in_string,
                _ if scan.in_string => {}
                b'{' | b'[' => (scan.depth, scan.values) = (scan.depth + 1, scan.values + 1),
                b'}' | b']' => scan.depth = scan.depth.saturating_sub(1),
                b',' => scan.values += 1,
                _ => {}
            }
            if scan.depth == 0 {
                require(scan.values <= MOST_VALUES, TOO_MANY_OPS)?;
                self.taken = scan.at + scan.values * PART / 2;
                let text = self.buffer.split_to(std::mem::take(scan).at);
                let value = serde_json::from_slice(&text);
                let value = value.map_err(|why| {
                    Status::new(INVALID, format_args!("the body is no JSON in UTF-8: {why}"))
                })?;
                return M::read(&value, &[]).map(Some);
            }
        }
        require(scan.at <= self.limit.saturating_add(self.limit / 2), TOO_LARGE).map(|()| None)
    }
}
