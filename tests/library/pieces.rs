//! Tests how a client cuts a large command into pieces.

use synod_paxos::Answer;
use synod_paxos::pieces::Piece;

use super::script::{NO_SNAPSHOTS, Script, three_with};
use crate::fixtures::machines::Sizes;

#[test]
fn the_pieces_of_a_large_command_are_equally_long() {
    let command: Vec<u8> = (0..100_000).map(|at| (at % 251) as u8).collect();
    let digest = Answer::Reply(blake3::hash(&command).as_bytes()[..].into());
    let mut cluster = Script::new(three_with(3, NO_SNAPSHOTS, Sizes::default()));
    cluster.primary();
    assert_eq!(cluster.ask(&command), Some(digest));
    let applied = cluster.world.checkers.ledger.applied();
    let strides = applied.filter_map(|command| Some(Piece::decode(&command.payload)?.bytes.len()));
    assert_eq!(strides.collect::<Vec<_>>(), [33_334; 3]);
}
