//! Turns the bytes of a body into messages, and messages into bytes.

use std::any::TypeId;
use std::io::Read;

use bytes::{Buf, Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;

use super::pieces::AnyMessage;
use super::status::{
    EXHAUSTED, INTERNAL, INVALID, TOO_LARGE, TOO_MANY_OPS, UNIMPLEMENTED, require,
};
use super::{Message, PutRequest, RequestOp, Result, Status, TxnRequest, check};

/// The most values in a request in JSON. A parsed value takes far more memory than its text.
const MAX_VALUES: usize = 16 * check::MAX_PARTS;

/// The memory of an operation in a transaction, with the copy that is proposed.
const PART_BYTES: usize = 2 * size_of::<RequestOp>();

/// In gRPC, each message follows a byte that tells whether it is compressed, and four bytes with its length.
const PREFIX_BYTES: usize = 5;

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
        let mut out = Vec::with_capacity(PREFIX_BYTES + length);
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
    /// True if the client has announced that its compressed messages are in gzip.
    pub is_gzip: bool,
    pub buffer: BytesMut,
    scan: Scan,
    /// The memory of the message that was last taken.
    taken: usize,
    /// The size that the buffer has got for a message that is not whole yet.
    reserved: usize,
}

/// How far the search for the end of an object in JSON has come.
#[derive(Debug, Default)]
struct Scan {
    /// The number of bytes that are scanned.
    at: usize,
    /// The number of objects and arrays that are open there.
    depth: usize,
    values: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Scan {
    fn advance(&mut self, byte: u8) {
        self.at += 1;
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' => self.is_escaped = true,
            b'"' => self.in_string = !self.in_string,
            _ if self.in_string => {}
            b'{' | b'[' => {
                self.depth += 1;
                self.values += 1;
            }
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            b',' => self.values += 1,
            _ => {}
        }
    }
}

impl Decoder {
    pub fn new(format: Format, limit: usize) -> Self {
        Decoder {
            format,
            limit,
            is_gzip: false,
            buffer: BytesMut::new(),
            scan: Scan::default(),
            taken: 0,
            reserved: 0,
        }
    }

    /// Returns the memory of the buffer and of the last message, in bytes.
    pub fn memory(&self) -> usize {
        self.buffer.len().max(self.reserved) + self.taken
    }

    /// Takes the first message out of the buffer, if it is whole.
    pub fn take<M: Message>(&mut self) -> Result<Option<M>> {
        self.taken = 0;
        let message = if self.format == Format::Grpc { self.protobuf() } else { self.json() };
        if self.buffer.len() <= self.taken {
            // Free the capacity too, which a quiet stream would keep without being counted for it.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        message
    }

    fn protobuf<M: Message>(&mut self) -> Result<Option<M>> {
        let [is_compressed, a, b, c, d, ref rest @ ..] = self.buffer[..] else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        let limit = self.limit;
        if is_compressed != 0 && !self.is_gzip {
            return Err(Status::new(UNIMPLEMENTED, "grpc: the only compression is gzip"));
        }
        if length > limit {
            let text = format!("grpc: received message larger than max ({length} vs. {limit})");
            return Err(Status::new(EXHAUSTED, text));
        }
        if rest.len() < length {
            self.make_room(PREFIX_BYTES + length);
            return Ok(None);
        }
        let mut bytes =
            self.buffer.split_to(PREFIX_BYTES + length).freeze().split_off(PREFIX_BYTES);
        if is_compressed != 0 {
            bytes = decompress(&bytes, limit)?;
        }
        let is_txn = TypeId::of::<M>() == TypeId::of::<TxnRequest>();
        let parts = if is_txn { check::encoded_txn(&bytes)? } else { 0 };
        self.reserved = 0;
        self.taken = length.max(bytes.len()) + parts * PART_BYTES;
        // The values of a write share the buffer. Other fields, such as a watcher's key, could keep it for long.
        let is_write = is_txn || TypeId::of::<M>() == TypeId::of::<PutRequest>();
        let message = if is_write { M::decode(bytes) } else { M::decode(&*bytes) };
        message.map(Some).map_err(|why| {
            Status::new(INTERNAL, format_args!("grpc: error unmarshalling request: {why}"))
        })
    }

    /// Gives the buffer the size of the whole message, which saves copies. A quarter must have arrived, so that a mere
    /// claim costs no memory.
    fn make_room(&mut self, whole: usize) {
        if self.buffer.capacity() < whole && self.buffer.len() >= whole / 4 {
            let mut larger = BytesMut::with_capacity(whole);
            larger.extend_from_slice(&self.buffer);
            self.buffer = larger;
            self.reserved = whole;
        }
    }

    fn json<M: Message>(&mut self) -> Result<Option<M>> {
        if self.scan.at == 0 {
            // Editors put a byte-order mark before the text of a file.
            let is_blank =
                |byte: &&u8| byte.is_ascii_whitespace() || b"\xef\xbb\xbf".contains(byte);
            self.buffer.advance(self.buffer.iter().take_while(is_blank).count());
        }
        while let Some(&byte) = self.buffer.get(self.scan.at) {
            self.scan.advance(byte);
            if self.scan.depth == 0 {
                require(self.scan.values <= MAX_VALUES, TOO_MANY_OPS)?;
                let scan = std::mem::take(&mut self.scan);
                self.taken = scan.at + scan.values * PART_BYTES / 2;
                let text = self.buffer.split_to(scan.at);
                let value = serde_json::from_slice(&text).map_err(|why| {
                    Status::new(INVALID, format_args!("the body is no JSON in UTF-8: {why}"))
                })?;
                return M::read(&value, &[]).map(Some);
            }
        }
        require(self.scan.at <= self.limit.saturating_add(self.limit / 2), TOO_LARGE)?;
        Ok(None)
    }
}

/// Returns the contents of a message in gzip. It stops at the limit, because a few bytes may stand for gigabytes.
fn decompress(message: &[u8], limit: usize) -> Result<Bytes> {
    let mut contents = Vec::new();
    MultiGzDecoder::new(message)
        .take((limit as u64).saturating_add(1))
        .read_to_end(&mut contents)
        .map_err(|why| {
            Status::new(
                INTERNAL,
                format_args!("grpc: failed to decompress the received message: {why}"),
            )
        })?;
    if contents.len() > limit {
        let text = format!("grpc: received message after decompression larger than max ({limit})");
        return Err(Status::new(EXHAUSTED, text));
    }
    // The values of a write keep the whole allocation.
    contents.shrink_to_fit();
    Ok(contents.into())
}
