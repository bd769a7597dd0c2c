//! Tests that large commands have even strides in version 8 of the protocol, and never before it.

use synod_paxos::limits::MAX_COMMAND;
use synod_paxos::pieces::Piece;
use synod_paxos::{Answer, ClientId, Command, Message, RequestId};

use super::script::{NO_SNAPSHOTS, SECOND, Script, three_with};
use crate::fixtures::machines::Sizes;
use crate::membership::EVEN_STRIDES_VERSION;
use crate::model::simulation::cluster::settings::Settings;

const WHOLE: usize = 100_000;
const EVEN_STRIDE: usize = 33_334;

fn founded_in(version: u8) -> Script {
    let settings = three_with(3, NO_SNAPSHOTS, Sizes::default());
    let id = settings.id.with_first_version(version);
    let mut cluster = Script::new(Settings { id, ..settings });
    cluster.primary();
    cluster
}

/// Returns the stride of each piece that was applied.
fn strides(cluster: &Script) -> Vec<usize> {
    let applied = cluster.world.checkers.ledger.applied();
    applied.filter_map(|command| Some(Piece::decode(&command.payload)?.bytes.len())).collect()
}

#[test]
fn a_client_chooses_the_strides_by_the_version_of_its_cluster() {
    let command: Vec<u8> = (0..WHOLE).map(|at| (at % 251) as u8).collect();
    let digest = Answer::Reply(blake3::hash(&command).as_bytes()[..].into());
    for (version, expected) in [
        (EVEN_STRIDES_VERSION - 1, vec![MAX_COMMAND; 4]),
        (EVEN_STRIDES_VERSION, vec![EVEN_STRIDE; 3]),
    ] {
        let mut cluster = founded_in(version);
        assert_eq!(cluster.ask(&command), Some(digest.clone()));
        assert_eq!(strides(&cluster), expected);
    }
}

#[test]
fn a_primary_takes_an_even_stride_only_if_all_leaders_understand_it() {
    for (version, expected) in
        [(EVEN_STRIDES_VERSION - 1, vec![]), (EVEN_STRIDES_VERSION, vec![EVEN_STRIDE])]
    {
        let mut cluster = founded_in(version);
        let id = RequestId { client: ClientId::original(2), sequence: 0 };
        let payload = Piece::of(&[7; WHOLE], (2, 0), EVEN_STRIDE, 0);
        let primary = cluster.primary();
        cluster.send(primary, &Message::Request(Command { id, acknowledged: 0, payload }));
        cluster.pass(SECOND);
        assert_eq!(strides(&cluster), expected);
    }
}
