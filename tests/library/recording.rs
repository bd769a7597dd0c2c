//! Tests of recordings: a replay reaches the same state as the recorded run, and detects wrong steps.

use std::assert_matches;
use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stateright::actor::{Actor, Out};
use synod_paxos::{
    AcceptorId, Ballot, Batch, ClientId, Command, Decree, Instance, LeaderId, Message, Node,
    Record, RequestId, Saving, State, Storage, Timer, Vote,
};

use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::fixtures::common::Temporary;
use crate::membership::party::Party;
use crate::model::simulation::replay::{ReplayError, Replayed, replay};
use crate::storage::recording::{
    INCARNATIONS, MOST, RecordedBlock, RecordedInput, Recorder, RecordingError, RecordingName,
};
use crate::wire::me::Me;

const ACCEPTOR: Party = Party::Acceptor(AcceptorId(0));
const LEADER: Party = Party::Leader(LeaderId(0));

struct Recordings {
    folder: Temporary,
    config: ClusterConfig,
}

struct Incarnation {
    node: Node,
    recorder: Recorder,
    state: Cow<'static, State>,
}

fn ballot(round: u32) -> Ballot {
    Ballot { round, leader: LeaderId(0) }
}

fn vote(instance: u64, round: u32) -> Vote {
    let id = RequestId { client: ClientId::original(1), sequence: instance };
    let decree = Decree::Command(Command { id, acknowledged: 0, payload: [7][..].into() });
    Vote { instance: Instance(instance), ballot: ballot(round), decree }
}

impl Recordings {
    fn new(name: &str) -> Self {
        let folder = Temporary::new(&format!("recorded-{name}"));
        let config = ClusterConfig::sample(name, 3, 9000).unwrap().parse().unwrap();
        Recordings { folder, config }
    }

    fn recorder(&self, party: Party, most: usize) -> Recorder {
        let me = Me::new(party, Arc::new(self.config.identity()));
        Recorder::begin(&Environment::system(), &self.folder, &me, most).unwrap()
    }

    fn start(&self, found: &[Record], most: usize) -> Incarnation {
        self.start_as(ACCEPTOR, found, most)
    }

    fn start_as(&self, party: Party, found: &[Record], most: usize) -> Incarnation {
        let role =
            self.config.role(party, Default::default(), self.config.machine.start()).unwrap();
        let node = Node::new(role, Saving::Changes, self.config.timing.clone());
        let (mut recorder, mut out) = (self.recorder(party, most), Out::new());
        let storage = (!found.is_empty()).then(|| Storage(found.to_vec()));
        recorder.start(storage.as_ref());
        let state = node.on_start(party.id().unwrap(), &storage, &mut out);
        recorder.note(out.iter());
        recorder.end_turn();
        Incarnation { node, recorder, state: Cow::Owned(state) }
    }

    fn file(&self, incarnation: u64) -> PathBuf {
        self.folder.join(format!("n1.acceptor.{incarnation}.recording"))
    }

    fn replay(&self) -> Result<Replayed, ReplayError> {
        replay(&self.config, &[self.folder.to_path_buf()])
    }
}

impl Incarnation {
    fn hear(&mut self, message: Message) {
        self.hear_from(LEADER, message);
    }

    fn hear_from(&mut self, src: Party, message: Message) {
        let (src, mut out) = (src.id().unwrap(), Out::new());
        self.recorder.hear(src, &message);
        self.node.on_admitted(&mut self.state, src, message, &mut out);
        self.recorder.note(out.iter());
        self.recorder.end_turn();
    }

    /// Lets the election timer of a leader expire, so that the leader asks whether it may campaign.
    fn time_out(&mut self, me: Party) {
        let mut out = Out::new();
        self.recorder.time_out(Timer::Election);
        self.node.on_timeout(me.id().unwrap(), &mut self.state, &Timer::Election, &mut out);
        self.recorder.note(out.iter());
        self.recorder.end_turn();
    }

    fn votes(&mut self, instances: std::ops::Range<u64>) {
        for instance in instances {
            let vote = vote(instance, 1);
            let ballot = vote.ballot;
            self.hear(Message::Accept(Batch::of(vote)));
            // The acceptor forwards this heartbeat to other leaders. Before the acceptor sends anything, the recorder
            // writes everything up to this point.
            self.hear(Message::Heartbeat { ballot, chosen: Instance(0) });
        }
    }
}

fn records(instances: std::ops::Range<u64>) -> Vec<Record> {
    instances.map(|instance| Record::Voted(vote(instance, 1))).collect()
}

fn blocks(file: &Path) -> Vec<RecordedBlock> {
    let bytes = std::fs::read(file).unwrap();
    let (mut rest, mut blocks) = (&bytes[..], Vec::new());
    while let Some(block) = RecordedBlock::next(&mut rest).unwrap() {
        blocks.push(block);
    }
    blocks
}

#[test]
fn a_replay_of_two_lives_comes_to_the_same_end() {
    let recordings = Recordings::new("sound");
    recordings.start(&[], MOST).votes(0..20);
    // The acceptor had saved its last vote, but ended before it sent the vote.
    recordings.start(&records(0..21), MOST).votes(21..30);
    let replayed = recordings.replay().unwrap();
    assert_eq!(replayed.failure, None);
    assert_eq!((replayed.lives, replayed.trusted), (2, 2 * 29 + 1), "{replayed:?}");
    assert!(replayed.acts_judged >= 29, "{replayed:?}");
}

/// An acceptor may be killed after it has sent a vote, but before it has recorded the vote. The acceptor finds the vote
/// on disk at its next start. The replay then accepts the vote, even where a leader received it earlier.
#[test]
fn a_vote_that_only_the_disk_explains_is_not_taken_on_trust() {
    let recordings = Recordings::new("late");
    recordings.start(&[], MOST).votes(0..5);
    recordings.start(&records(0..7), MOST).votes(7..8);
    let without = recordings.replay().unwrap();
    let other = Party::Leader(LeaderId(1));
    let mut leader = recordings.start_as(other, &[], MOST);
    leader.hear_from(ACCEPTOR, Message::Accepted(Batch::of(vote(6, 1))));
    leader.time_out(other);
    let with = recordings.replay().unwrap();
    assert_eq!((with.failure, with.lives), (None, 3));
    assert_eq!(with.trusted, without.trusted);
}

/// A leader learns a chosen decree from the votes in promises. The replay assumes that these votes are true, because
/// the acceptors have no recordings.
#[test]
fn votes_in_promises_explain_what_a_leader_learns() {
    let (recordings, me) = (Recordings::new("told"), LeaderId(1));
    let mut leader = recordings.start_as(Party::Leader(me), &[], MOST);
    leader.time_out(Party::Leader(me));
    let (ballot, from) = (Ballot { round: 1, leader: me }, Instance(0));
    for acceptor in [0, 1].map(AcceptorId) {
        leader.hear_from(Party::Acceptor(acceptor), Message::Confirmed { ballot, poll: 0 });
    }
    for acceptor in [0, 1].map(AcceptorId) {
        let promise =
            Message::Promise { ballot, from, votes: vec![vote(0, 1)], next: None, end: None };
        leader.hear_from(Party::Acceptor(acceptor), promise);
    }
    assert_eq!(leader.state.as_leader().unwrap().learner().first_unchosen(), Instance(1));
    let replayed = recordings.replay().unwrap();
    assert_eq!((replayed.failure, replayed.trusted), (None, 4), "two confirmations, two promises");
    assert!(replayed.acts_judged > 0);
}

#[test]
fn a_disk_that_has_lost_something_is_found() {
    let recordings = Recordings::new("lost");
    recordings.start(&[], MOST).votes(0..20);
    recordings.start(&records(0..19), MOST).votes(20..21);
    let failure = recordings.replay().unwrap().failure.unwrap();
    assert!(failure.starts_with("n1/acceptor: it finds 19 records"), "{failure}");
}

/// A trimmed journal has fewer records than the acceptor has saved. The first record that is still needed must be
/// there, even if the journal has as many records as before.
#[test]
fn only_what_is_trimmed_may_be_missing_on_disk() {
    let trimmed = Record::Trimmed(Instance(15));
    let standing = || vec![Record::Promised(ballot(1)), trimmed.clone()];
    for (name, found, lost) in [
        ("trimmed", [standing(), records(15..23)].concat(), None),
        ("untrimmed", [standing(), records(12..20)].concat(), None),
        ("vote", [standing(), records(16..40)].concat(), Some("voted in 15 under 1.L1")),
        ("trim", records(0..30), Some("trimmed below 15")),
    ] {
        let recordings = Recordings::new(name);
        let mut incarnation = recordings.start(&[], MOST);
        incarnation.votes(0..20);
        incarnation.hear(Message::Trimmed { until: Instance(15) });
        incarnation.hear(Message::Heartbeat { ballot: ballot(1), chosen: Instance(0) });
        recordings.start(&found, MOST).votes(40..41);
        let failure = recordings.replay().unwrap().failure;
        match lost {
            None => assert_eq!(failure, None, "{name}"),
            Some(lost) => assert!(failure.unwrap().contains(lost), "{name}"),
        }
    }
}

/// According to its recording, the acceptor voted under a lower ballot than it had promised.
#[test]
fn a_step_that_the_actor_would_not_take_is_found() {
    let recordings = Recordings::new("other");
    let mut incarnation = recordings.start(&[], MOST);
    let prepare = Message::Prepare { ballot: ballot(5), from: Instance(0), pages: 1 };
    let src = LEADER.id().unwrap();
    incarnation.recorder.hear(src, &prepare);
    // The test records a promise request, but does not deliver it to the acceptor.
    incarnation.votes(0..20);
    let replayed = recordings.replay().unwrap();
    let failure = replayed.failure.unwrap();
    assert!(failure.contains("it did something else when it was recorded"), "{failure}");
    assert!(replayed.words.iter().any(|line| line.contains("n1/acceptor hears from")));
}

#[test]
fn a_torn_file_is_read_to_its_last_whole_block_and_damage_is_noticed() {
    let recordings = Recordings::new("torn");
    recordings.start(&[], MOST).votes(0..5);
    let (file, whole) = (recordings.file(1), std::fs::read(recordings.file(1)).unwrap());
    let all = blocks(&file);
    assert!(
        matches!(
            all[0].inputs[..],
            [RecordedInput::Incarnation(..), RecordedInput::Start(false), ..]
        ),
        "{all:?}"
    );
    for length in 0..whole.len() {
        std::fs::write(&file, &whole[..length]).unwrap();
        let read = blocks(&file);
        assert!(read.len() < all.len() && all.starts_with(&read), "{length}");
    }
    for at in 8..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        let (mut rest, mut sound) = (&damaged[..], 0);
        let ended = loop {
            match RecordedBlock::next(&mut rest) {
                Ok(Some(_)) => sound += 1,
                ended => break ended,
            }
        };
        let is_found = ended == Err(RecordingError::Damaged) || ended == Ok(None);
        assert!(is_found && sound < all.len(), "{at}");
    }
}

/// The recording of a long incarnation ends at the size limit, and a new recording starts with the next incarnation.
#[test]
fn a_recording_is_bounded_and_only_the_last_lives_are_kept() {
    let recordings = Recordings::new("bounded");
    const SMALL: usize = 2000;
    recordings.start(&[], SMALL).votes(0..100);
    let (length, all) = (recordings.file(1).metadata().unwrap().len(), blocks(&recordings.file(1)));
    assert!((SMALL / 2..SMALL + 64).contains(&(length as usize)), "{length}");
    assert_eq!(all.last().unwrap().inputs, [RecordedInput::Full]);
    recordings.start(&records(0..100), MOST).votes(100..110);
    assert_eq!(recordings.replay().unwrap().failure, None);
    for _ in 0..2 * INCARNATIONS {
        recordings.recorder(ACCEPTOR, MOST);
    }
    let names = std::fs::read_dir(&*recordings.folder).unwrap();
    let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut lives: Vec<u64> =
        names.map(|name| RecordingName::parse(&name).unwrap().incarnation).collect();
    lives.sort_unstable();
    assert_eq!(
        lives,
        (2 * INCARNATIONS + 3 - INCARNATIONS..2 * INCARNATIONS + 3).collect::<Vec<_>>()
    );
}

#[test]
fn recordings_of_another_cluster_or_none_are_refused() {
    let recordings = Recordings::new("ours");
    recordings.start(&[], MOST).votes(0..1);
    let other = Recordings::new("theirs");
    assert_matches!(other.replay(), Err(ReplayError::Nothing(_)));
    let nowhere = replay(&other.config, &[other.folder.join("nowhere")]);
    assert_matches!(nowhere, Err(ReplayError::Read { .. }));
    let foreign = replay(&other.config, &[recordings.folder.to_path_buf()]);
    assert_matches!(foreign, Err(ReplayError::OtherCluster { .. }));
}
