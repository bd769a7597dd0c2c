//! Encodes and decodes requests and replies [field by field](synod_base::codec::fields). The bytes are those of the codec.

use synod_base::codec::fields::{Reader, Writer};
use synod_paxos::limits::{MAX_COMMAND, MAX_DATAGRAM, MAX_REPLY};
use synod_paxos::{Answer, ClientId, Command, CommandRef, Done, Instance, Message, RequestId};

use super::BUNDLE;

/// The indexes of [`Message::Request`], [`Message::Reply`] and [`Answer::Reply`] in their enums.
const REQUEST: u8 = 0;
const REPLY: u8 = 1;
const ANSWER: u8 = 0;

#[inline(always)]
fn write_head<'a>(out: &'a mut Vec<u8>, variant: u8, id: &RequestId) -> Writer<'a> {
    let ClientId { lease_start, number } = id.client;
    Writer(out).variant(variant).u64(lease_start.0).u128(number).u64(id.sequence)
}

#[inline(always)]
fn read_head(from: &mut Reader<'_>, variant: u8) -> Option<RequestId> {
    from.variant(variant)?;
    let client = ClientId { lease_start: Instance(from.u64()?), number: from.u128()? };
    Some(RequestId { client, sequence: from.u64()? })
}

/// Appends an ordinary request or reply to `out`. Returns false for all other messages.
#[inline]
pub(super) fn write(message: &Message, out: &mut Vec<u8>) -> bool {
    match message {
        Message::Request(Command { id, acknowledged, payload }) if payload.len() <= MAX_COMMAND => {
            write_head(out, REQUEST, id).u64(*acknowledged).bytes(payload)
        }
        Message::Reply { id, done: Done { instance, position, answer: Answer::Reply(reply) } }
            if reply.len() <= MAX_REPLY =>
        {
            write_head(out, REPLY, id).u64(instance.0).u64(*position).variant(ANSWER).bytes(reply)
        }
        _ => return false,
    };
    true
}

/// Removes an ordinary reply from the front of `bytes`. Leaves everything else there.
#[inline]
pub(super) fn take_reply(bytes: &mut &[u8]) -> Option<Message> {
    let mut from = Reader(bytes);
    let id = read_head(&mut from, REPLY)?;
    let (instance, position) = (Instance(from.u64()?), from.u64()?);
    from.variant(ANSWER)?;
    let answer = Answer::Reply(from.bytes()?.into());
    *bytes = from.0;
    Some(Message::Reply { id, done: Done { instance, position, answer } })
}

/// The commands in the body of a frame; `None` unless the frame has only requests that any client may send.
pub(crate) fn commands(body: &[u8]) -> Option<Vec<CommandRef<'_>>> {
    let mut commands = Vec::with_capacity(body.len().min(BUNDLE) / size_of::<CommandRef<'_>>());
    let mut from = Reader(body);
    while !from.0.is_empty() {
        if body.len() - from.0.len() > MAX_DATAGRAM {
            return None;
        }
        let id = read_head(&mut from, REQUEST)?;
        let command = CommandRef { id, acknowledged: from.u64()?, payload: from.bytes()? };
        commands.push(Some(command).filter(|command| !command.is_reserved())?);
    }
    Some(commands)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use synod_base::codec;

    use super::*;

    /// Numbers of all sizes, and those on both sides of a change in the size of their encoding.
    fn numbers() -> impl Strategy<Value = u128> {
        let edges = prop::sample::select(vec![251u128, 1 << 16, 1 << 32, 1 << 64]);
        prop_oneof![
            (any::<u128>(), 0..128u32).prop_map(|(number, shift)| number >> shift),
            (edges, 0..2u128).prop_map(|(edge, below)| edge - below),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]

        #[test]
        fn requests_and_replies_have_the_bytes_of_the_codec_and_damage_is_read_alike(
            [number, start, sequence, one, other] in prop::array::uniform5(numbers()),
            length in prop_oneof![0..9_usize, 249..253_usize],
            (at, byte) in (0..60_usize, prop_oneof![0..3_u8, 250..=255_u8]),
        ) {
            let client = ClientId { lease_start: Instance(start as u64), number };
            let id = RequestId { client, sequence: sequence as u64 };
            let command = Command { id, acknowledged: one as u64, payload: vec![7; length].into() };
            let answer = Answer::Reply(command.payload.clone());
            let done = Done { instance: Instance(one as u64), position: other as u64, answer };
            let read = |mut bytes: &[u8]| match commands(bytes).as_deref() {
                Some([command]) => Some(Message::Request(command.to_command())),
                _ => take_reply(&mut bytes).filter(|_| bytes.is_empty()),
            };
            let is_ordinary = !command.view().is_reserved();
            for (message, is_read) in [(Message::Request(command), is_ordinary), (Message::Reply { id, done }, true)] {
                let mut bytes = Vec::new();
                prop_assert!(write(&message, &mut bytes));
                prop_assert_eq!(&bytes, &codec::to_vec(&message, usize::MAX).unwrap());
                prop_assert_eq!(read(&bytes), is_read.then_some(message));
                let at = at % bytes.len();
                prop_assert_eq!(read(&bytes[..at]), None);
                bytes[at] = byte;
                if let Some(message) = read(&bytes) {
                    prop_assert_eq!(codec::decode(&bytes, usize::MAX), Ok(message));
                }
            }
        }
    }
}
