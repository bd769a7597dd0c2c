//! Encodes a large message piece by piece, so that its bytes are never in memory as a whole.
//!
//! The pieces add up to the bytes of [`Format::encode`]. Whatever is small is encoded whole, and all else is taken apart:
//! a message into its fields, a list into its items, and bytes into slices.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::Message;
use super::framing::Format;

/// A piece ends once it has this many bytes. It is a multiple of 3, so that slices in base64 need no padding.
const PIECE: usize = 48 << 10;

/// A message that can be taken apart. The macro `messages` implements this.
pub trait Split {
    /// Returns the fields that are not empty, in order.
    fn into_fields(self) -> Vec<Field>;
}

pub enum Field {
    /// A number, a string or the like, which is never large. It is held as a message with only this field set.
    Small(Box<dyn AnyMessage>),
    One(Name, Value),
    List(Name, Box<dyn Iterator<Item = Value> + Send>),
}

/// What a field is called in either encoding.
#[derive(Clone, Copy)]
pub struct Name {
    pub tag: usize,
    pub json: &'static str,
}

pub enum Value {
    Bytes(Bytes),
    Message(Box<dyn AnyMessage>),
}

impl Value {
    pub fn message(message: impl Message) -> Self {
        Value::Message(Box::new(message))
    }

    /// Returns the length in protobuf.
    fn length(&self) -> usize {
        match self {
            Value::Bytes(bytes) => bytes.len(),
            Value::Message(message) => message.length(),
        }
    }
}

/// A [`Message`] of any type.
pub trait AnyMessage: Send {
    fn length(&self) -> usize;
    fn write_whole(&self, format: Format, out: &mut Vec<u8>);
    fn split(self: Box<Self>) -> Vec<Field>;
}

impl<M: Message> AnyMessage for M {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    fn write_whole(&self, format: Format, out: &mut Vec<u8>) {
        match format {
            Format::Grpc => self.encode_raw(out),
            Format::Json | Format::JsonStream => self.write(&[], out),
        }
    }

    fn split(self: Box<Self>) -> Vec<Field> {
        (*self).into_fields()
    }
}

/// Something that is still to be written.
enum Step {
    Text(&'static str),
    Field(Field),
    /// The rest of a list that has begun.
    Items {
        name: Name,
        items: Box<dyn Iterator<Item = Value> + Send>,
        is_first: bool,
    },
    /// The rest of some bytes.
    Slices(Bytes),
}

/// Yields the encoding of one message.
pub struct Pieces {
    format: Format,
    piece: Vec<u8>,
    /// A stack: its last element is written next.
    steps: Vec<Step>,
}

impl Pieces {
    /// In gRPC, the length of the message must fit into 32 bits.
    pub fn new(format: Format, message: impl Message) -> Self {
        let length = message.encoded_len();
        let mut pieces = Pieces { format, piece: Vec::new(), steps: Vec::new() };
        format.write_prefix(length, &mut pieces.piece);
        pieces.steps.push(Step::Text(format.suffix()));
        pieces.begin_value(Value::message(message), length);
        pieces
    }

    fn is_json(&self) -> bool {
        self.format != Format::Grpc
    }

    /// Writes the opening of a part in JSON, and plans its closing. Protobuf has neither.
    fn enclose(&mut self, opening: &str, closing: &'static str) {
        if self.is_json() {
            self.piece.extend(opening.as_bytes());
            self.steps.push(Step::Text(closing));
        }
    }

    fn begin_value(&mut self, value: Value, length: usize) {
        match value {
            Value::Bytes(bytes) => {
                self.enclose("\"", "\"");
                self.steps.push(Step::Slices(bytes));
            }
            Value::Message(message) if length <= PIECE => {
                message.write_whole(self.format, &mut self.piece);
            }
            Value::Message(message) => {
                self.enclose("{", "}");
                for (index, field) in message.split().into_iter().enumerate().rev() {
                    self.steps.push(Step::Field(field));
                    if index > 0 && self.is_json() {
                        self.steps.push(Step::Text(","));
                    }
                }
            }
        }
    }

    /// Begins a value of a field. In protobuf, each has the field's key and its own length.
    fn begin_item(&mut self, name: Name, value: Value) {
        const LENGTH_DELIMITED: usize = 2;
        let length = value.length();
        if !self.is_json() {
            for number in [name.tag << 3 | LENGTH_DELIMITED, length] {
                prost::encode_length_delimiter(number, &mut self.piece).expect("a vector grows");
            }
        }
        self.begin_value(value, length);
    }

    fn write_name(&mut self, name: Name) {
        if self.is_json() {
            self.piece.extend(format!("\"{}\":", name.json).as_bytes());
        }
    }

    fn begin_field(&mut self, field: Field) {
        match field {
            Field::Small(message) => {
                let start = self.piece.len();
                message.write_whole(self.format, &mut self.piece);
                if self.is_json() {
                    // Drop the braces of the message that only holds the field.
                    self.piece.remove(start);
                    self.piece.pop();
                }
            }
            Field::One(name, value) => {
                self.write_name(name);
                self.begin_item(name, value);
            }
            Field::List(name, items) => {
                self.write_name(name);
                self.enclose("[", "]");
                self.steps.push(Step::Items { name, items, is_first: true });
            }
        }
    }

    fn take_step(&mut self, step: Step) {
        match step {
            Step::Text(text) => self.piece.extend(text.as_bytes()),
            Step::Field(field) => self.begin_field(field),
            Step::Items { name, mut items, is_first } => {
                let Some(item) = items.next() else { return };
                if !is_first && self.is_json() {
                    self.piece.push(b',');
                }
                self.steps.push(Step::Items { name, items, is_first: false });
                self.begin_item(name, item);
            }
            Step::Slices(mut rest) => {
                let slice = rest.split_to(rest.len().min(PIECE));
                if self.is_json() {
                    self.piece.extend_from_slice(STANDARD.encode(slice).as_bytes());
                } else {
                    self.piece.extend_from_slice(&slice);
                }
                if !rest.is_empty() {
                    self.steps.push(Step::Slices(rest));
                }
            }
        }
    }
}

impl Iterator for Pieces {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        while self.piece.len() < PIECE
            && let Some(step) = self.steps.pop()
        {
            self.take_step(step);
        }
        if self.piece.is_empty() { None } else { Some(std::mem::take(&mut self.piece)) }
    }
}

/// Makes a [`Field`] of the field of a message, by its type in protobuf.
macro_rules! field {
    ($name:expr, $value:expr, $alone:expr, message optional) => {
        Field::One($name, Value::message($value.unwrap_or_default()))
    };
    ($name:expr, $value:expr, $alone:expr, message repeated) => {
        Field::List($name, Box::new($value.into_iter().map(Value::message)))
    };
    ($name:expr, $value:expr, $alone:expr, bytes) => {
        Field::One($name, Value::Bytes($value))
    };
    ($name:expr, $value:expr, $alone:expr, bytes repeated) => {
        Field::List($name, Box::new($value.into_iter().map(Value::Bytes)))
    };
    ($name:expr, $value:expr, $alone:expr, $($kind:ident)+) => {
        Field::Small(Box::new($alone))
    };
}
pub(crate) use field;
