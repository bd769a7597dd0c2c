//! Tests of the encoding of the protocol's messages.

use std::collections::BTreeSet;

use synod_base::codec;
use synod_paxos::Message;

use crate::fixtures::samples::message_of_seed;

const KINDS: usize = 24;

fn kind_of(message: &Message) -> usize {
    match message {
        Message::Request(_) => 0,
        Message::Reply { .. } => 1,
        Message::Redirect { .. } => 2,
        Message::Refused { .. } => 3,
        Message::Prepare { .. } => 4,
        Message::Promise { .. } => 5,
        Message::Accept(_) => 6,
        Message::Accepted(_) => 7,
        Message::Nack { .. } => 8,
        Message::Candidacy { .. } => 9,
        Message::Heartbeat { .. } => 10,
        Message::CatchUp { .. } => 11,
        Message::Chosen { .. } => 12,
        Message::Open { .. } => 13,
        Message::Opened(_) => 14,
        Message::NotOpened { .. } => 15,
        Message::Handover { .. } => 16,
        Message::Kept { .. } => 17,
        Message::Trimmed { .. } => 18,
        Message::In { .. } => 19,
        Message::Begin(_) => 20,
        Message::NotBegun => 21,
        Message::Confirm { .. } => 22,
        Message::Confirmed { .. } => 23,
        Message::Snapshot(_) => unreachable!("it is fetched in pieces"),
    }
}

/// This test fails after someone adds a kind of message without a sample.
#[test]
fn every_kind_of_message_has_a_sample() {
    let tried = (0..1000).map(|seed| kind_of(&message_of_seed(seed)));
    assert_eq!(tried.collect::<BTreeSet<_>>().len(), KINDS);
}

/// Otherwise one datagram could overflow the stack.
#[test]
fn a_message_names_only_one_epoch() {
    let once = codec::to_vec(&Message::NotBegun.in_epoch(1), 100).unwrap();
    let bare = codec::to_vec(&Message::NotBegun, 100).unwrap();
    for depth in [1, 2, 30_000] {
        let bytes = [once.strip_suffix(&*bare).unwrap().repeat(depth), bare.clone()].concat();
        assert_eq!(codec::take::<Message>(&mut &*bytes).is_ok(), depth == 1);
    }
}
