//! Tests the admission of roles. The roles save their files in real folders, but have no network: the tests pass the
//! handshakes from role to role. A journal is represented only by its id and its entry count.

use std::assert_matches;
use std::path::PathBuf;

use proptest::prelude::*;
use synod_paxos::{AcceptorId, LeaderId};

use super::*;
use crate::env::folder::Directory;
use crate::env::{Random, SystemRandom};
use crate::fixtures::common::Temporary;
use crate::host::error::HostError;
use crate::membership::identity::{ClusterId, ClusterIdentity, Founder};
use crate::storage::journal::identity::Label;
use crate::wire::{Header, encode_one, open};

/// Returns a cluster with this many members, each with a leader and an acceptor.
fn cluster(members: usize) -> ClusterIdentity {
    let member = |n| Founder { name: format!("n{n}"), leader: true, acceptor: true };
    ClusterIdentity {
        id: ClusterId(1),
        name: "test".to_owned(),
        machine: "kv".to_owned(),
        lease: 7,
        reply_bytes: 1,
        quorums: (members / 2 + 1, members / 2 + 1),
        begins: None,
        members: (1..=members).map(member).collect(),
    }
}

/// The data directories of all roles in a cluster.
struct Disks {
    folder: Temporary,
    cluster: ClusterIdentity,
}

/// A running role: its admission, and the current number of entries in its journal.
struct Up {
    admission: Admission,
    entry_count: u64,
}

/// Asks for a decision, and returns true if the role is admitted. If the admission wants the start recorded in the
/// journal, increments `entry_count` as a host would, and asks again.
pub(super) fn admit(admission: &mut Admission, entry_count: &mut u64, now: Instant) -> bool {
    let decision = admission.decide(*entry_count, now).unwrap();
    if decision != Decision::MarkStart {
        return decision == Decision::Admit;
    }
    *entry_count += 1;
    admit(admission, entry_count, now)
}

impl Disks {
    fn new(name: &str, members: usize) -> Self {
        let disks = Disks { folder: Temporary::new(name), cluster: cluster(members) };
        for (role, ..) in disks.cluster.roles() {
            disks.lose(role);
        }
        disks
    }

    fn path(&self, role: Party) -> PathBuf {
        self.folder.join(self.cluster.role_name(role))
    }

    /// Replaces the disk of a role with an empty one.
    fn lose(&self, role: Party) {
        let _ = std::fs::remove_dir_all(self.path(role));
        std::fs::create_dir_all(self.path(role)).unwrap();
    }

    /// Returns the contents of the file in which the role remembers its peers' journals.
    fn backup(&self, role: Party) -> Vec<u8> {
        std::fs::read(self.path(role).join("peers")).unwrap()
    }

    /// Starts a role whose journal has the id `journal`, and `entry_count` entries. The role will not wait for the
    /// members in `without`.
    fn start(&self, role: Party, journal: u128, entry_count: u64, without: &[&str]) -> Up {
        let cluster = self.cluster.clone();
        let member = self.cluster.role_name(role);
        let folder = Directory::look(&self.path(role));
        let peers = Peers::open(Box::new(folder), &Label { cluster, member }).unwrap();
        let without = without.iter().map(|name| (*name).to_owned()).collect();
        let incarnation = SystemRandom.unique().unwrap();
        let opened = OpenedJournal { journal: JournalId(journal), incarnation, began: entry_count };
        Up { admission: Admission::new(role, opened, peers, &without, Instant::now()), entry_count }
    }
}

/// Returns the short id of the run of `other` from which `hearer` has last accepted a handshake; 0 if there is none.
fn incarnation_of(hearer: &Up, other: Party) -> u32 {
    match hearer.admission.others[&other].journal {
        PeerJournal::Intact { incarnation, .. } => tag_of(incarnation),
        _ => 0,
    }
}

type Roles = BTreeMap<Party, Up>;

fn leader(n: u16) -> Party {
    Party::Leader(LeaderId(n - 1))
}

fn acceptor(n: u8) -> Party {
    Party::Acceptor(AcceptorId(n - 1))
}

/// Returns a time so far in the future that every role's next handshakes are due, even on a slow machine.
fn later() -> Instant {
    Instant::now() + Duration::from_secs(3600)
}

/// Lets the role `from` send its handshakes, and delivers them and all answers among the running roles in `up`. Fails
/// if a handshake makes a role stop.
fn meet(from: Party, up: &mut Roles) -> Result<(), Stop> {
    let now = later();
    let due = up.get_mut(&from).unwrap().admission.due_handshakes(now);
    let mut said: Vec<_> = due.into_iter().map(|(to, handshake)| (from, to, handshake)).collect();
    while let Some((from, to, handshake)) = said.pop() {
        let entry_count = up[&from].entry_count;
        let Some(hearer) = up.get_mut(&to) else { continue };
        match hearer.admission.receive(from, entry_count, &handshake, now)? {
            Answer::Handshake(answer) | Answer::Refusal(answer) => said.push((to, from, answer)),
            Answer::Nothing => {}
            Answer::Rejected => panic!("{handshake:?} was rejected"),
        }
    }
    Ok(())
}

/// Returns true if `hearer` takes the messages of the running incarnation of `role`.
fn is_believed(up: &Roles, role: Party, hearer: Party) -> bool {
    up[&hearer].admission.is_trusted(role, up[&role].admission.incarnation())
}

fn is_admitted(up: &mut Roles, role: Party) -> bool {
    let Up { admission, entry_count } = up.get_mut(&role).unwrap();
    admit(admission, entry_count, later())
}

/// Starts all roles of these members with empty journals, and exchanges their handshakes.
fn first_start(disks: &Disks, members: &[&str], without: &[&str]) -> Roles {
    let named = |name: &str| members.iter().any(|m| name.starts_with(&format!("{m}/")));
    let here = disks.cluster.roles().filter(|(_, name, _)| named(name));
    let here = here.zip(1..).map(|((role, ..), n)| (role, disks.start(role, n, 0, without)));
    let mut up: Roles = here.collect();
    let roles: Vec<Party> = up.keys().copied().collect();
    for role in roles {
        meet(role, &mut up).unwrap();
    }
    up
}

/// At its first start, a role is admitted if and only if a majority of the other members' roles have answered.
#[test]
fn a_first_start_takes_more_than_half_of_the_roles_of_others() {
    for members in 1..=5 {
        for there in 1..=members {
            let disks = Disks::new(&format!("first-{members}-{there}"), members);
            let names: Vec<String> = (1..=there).map(|n| format!("n{n}")).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let mut up = first_start(&disks, &names, &[]);
            let answered = 2 * (there - 1);
            let others = 2 * (members - 1);
            let enough = 2 * answered > others || others == 0;
            for role in up.keys().copied().collect::<Vec<_>>() {
                assert_eq!(is_admitted(&mut up, role), enough, "{there} of {members}");
                let waits = up[&role].admission.waits_for();
                assert_eq!(waits.is_empty(), enough, "{waits:?}");
            }
        }
    }
}

/// A waiting role that learns of a newer membership needs new confirmations. The peers that have confirmed its journal
/// so far may have been down under that membership, and may not know how much the journal has grown.
#[test]
fn a_role_that_hears_of_a_later_epoch_is_confirmed_again() {
    let disks = Disks::new("later-epoch", 3);
    let roles = [acceptor(2), leader(3), acceptor(3)];
    let mut up: Roles =
        roles.into_iter().zip(1..).map(|(role, n)| (role, disks.start(role, n, 5, &[]))).collect();
    meet(acceptor(2), &mut up).unwrap();
    assert!(up[&acceptor(2)].admission.waits_for().is_empty());
    let founding = Membership::from(&disks.cluster);
    let next = founding.after(&founding.close().unwrap()).unwrap();
    for (role, running) in &mut up {
        running.admission.set_membership(*role, &next, Instant::now());
    }
    assert!(!is_admitted(&mut up, acceptor(2)));
    meet(acceptor(2), &mut up).unwrap();
    assert!(is_admitted(&mut up, acceptor(2)));
}

#[test]
fn no_delay_replaces_an_answer() {
    let disks = Disks::new("delay", 3);
    let mut up = first_start(&disks, &["n1", "n2"], &[]);
    let alone = &mut up.get_mut(&acceptor(1)).unwrap().admission;
    let now = later() + WAITING_INTERVAL;
    for asked in 0..1000 {
        let now = now + WAITING_INTERVAL * asked;
        assert!(!admit(alone, &mut 0, now));
        alone.due_handshakes(now);
        assert!(alone.due_handshakes(now).is_empty());
        assert_eq!(alone.next_timeout(), Some(now + WAITING_INTERVAL));
    }
    let waits = alone.waits_for();
    assert_eq!(waits, ["n3/leader", "n3/acceptor"]);
    let words = alone.describe_wait();
    assert!(
        words.contains("No answer from n3/leader, n3/acceptor. Start those that are down"),
        "{words}"
    );
    assert!(words.contains("restart them with the file that has its new address"), "{words}");
    up.insert(acceptor(3), disks.start(acceptor(3), 9, 0, &[]));
    meet(acceptor(3), &mut up).unwrap();
    assert!(is_admitted(&mut up, acceptor(1)), "three of four roles of others have answered");
}

#[test]
fn members_that_will_never_answer_are_not_waited_for() {
    let disks = Disks::new("without", 3);
    let mut up = first_start(&disks, &["n1", "n2"], &["n3"]);
    let roles: Vec<Party> = up.keys().copied().collect();
    assert!(roles.into_iter().all(|role| is_admitted(&mut up, role)));
    let disks = Disks::new("without-other", 3);
    let mut up = first_start(&disks, &["n1"], &["n3"]);
    assert!(!is_admitted(&mut up, acceptor(1)));
}

/// Returns the disks of three members that have run, and have stopped in good order. The peers remember that the
/// journal of n1's acceptor has 100 entries.
fn has_run(name: &str) -> Disks {
    let disks = Disks::new(name, 3);
    let mut up = first_start(&disks, &["n1", "n2", "n3"], &[]);
    for role in up.keys().copied().collect::<Vec<_>>() {
        assert!(is_admitted(&mut up, role));
    }
    for (role, other) in &mut up {
        if *role != acceptor(1) {
            let incarnation = incarnation_of(other, acceptor(1));
            other.admission.record_entry_count(acceptor(1), incarnation, 100, later());
            other.admission.peers.save_now().unwrap();
        }
    }
    disks
}

/// The id of the journal that n1's acceptor has after the first start of three members.
const N1_ACCEPTOR_JOURNAL: u128 = 4;

#[test]
fn a_later_start_needs_a_quorum() {
    let disks = has_run("again");
    let start = |role, journal| (role, disks.start(role, journal, 100, &[]));
    let mut up = Roles::from([start(acceptor(1), N1_ACCEPTOR_JOURNAL)]);
    assert!(!is_admitted(&mut up, acceptor(1)), "nobody has answered");
    up.extend([start(leader(1), 1), start(leader(2), 2)]);
    meet(acceptor(1), &mut up).unwrap();
    assert!(!is_admitted(&mut up, acceptor(1)), "its own leader, and one role of another");
    up.extend([start(acceptor(2), 5)]);
    meet(acceptor(2), &mut up).unwrap();
    assert!(is_admitted(&mut up, acceptor(1)));
}

/// Restarts the leader and the acceptor of n1 with journals of these entry counts, and lets them exchange handshakes
/// with the roles in `up`. Returns for each of the two whether it is admitted, or why it has stopped.
fn restart_n1(disks: &Disks, up: &mut Roles, entry_counts: [u64; 2]) -> [Result<bool, Stop>; 2] {
    let roles = [leader(1), acceptor(1)];
    let mut both = [
        disks.start(roles[0], 1, entry_counts[0], &[]),
        disks.start(roles[1], N1_ACCEPTOR_JOURNAL, entry_counts[1], &[]),
    ];
    Admission::together(both.iter_mut().map(|role| &mut role.admission));
    let mut both: Roles = roles.into_iter().zip(both).collect();
    // Run one role at a time, so that the two never exchange handshakes. On a real copy of a disk they would agree with
    // each other, and only other members could object.
    let mut turn = |role| {
        up.extend(both.remove_entry(&role));
        let ended = meet(role, up).map(|()| is_admitted(up, role));
        let ended = ended.and_then(|admitted| meet(role, up).map(|()| admitted));
        both.extend(up.remove_entry(&role));
        ended
    };
    // The leader goes twice, because it cannot be admitted before the acceptor's journal is confirmed.
    let _ = turn(roles[0]);
    let of_acceptor = turn(roles[1]);
    [turn(roles[0]), of_acceptor]
}

fn only_n2(disks: &Disks) -> Roles {
    [(leader(2), 2), (acceptor(2), 5)]
        .map(|(role, id)| (role, disks.start(role, id, 0, &[])))
        .into()
}

#[test]
fn a_copy_from_before_a_start_is_refused_although_nothing_was_saved_since() {
    let disks = has_run("marked");
    let mut up = only_n2(&disks);
    assert_matches!(restart_n1(&disks, &mut up, [0, 100]), [Ok(true), Ok(true)]);
    let again = restart_n1(&disks, &mut up, [0, 100]);
    assert!(
        matches!(again, [Ok(false) | Err(_), Err(Stop::WentBack { remembered: 101, .. })]),
        "{again:?}"
    );
    assert_eq!(
        up[&leader(2)].admission.refused().len() + up[&acceptor(2)].admission.refused().len(),
        2
    );
}

/// Only the acceptor's journal is out of date in the copy. The leader must not be admitted alone: that would add an
/// entry to its journal in the copy, and the peers would then refuse the original disk.
#[test]
fn the_right_disk_is_admitted_after_a_copy_was_refused() {
    let disks = has_run("put-back");
    let mut up = only_n2(&disks);
    assert_matches!(restart_n1(&disks, &mut up, [0, 99]), [Ok(false), Err(_)]);
    assert_matches!(restart_n1(&disks, &mut up, [0, 100]), [Ok(true), Ok(true)]);
    assert!(up.values().all(|role| role.admission.refused().is_empty()));
}

/// A role that has lost its disk stops, whichever side sends the first handshake, and whether or not its new journal
/// has entries.
#[test]
fn a_role_remembered_with_another_journal_stops() {
    for (first, entry_count) in [(leader(2), 0), (leader(2), 7), (acceptor(1), 0), (acceptor(1), 7)]
    {
        let disks = has_run(&format!("lost-{first}-{entry_count}"));
        disks.lose(acceptor(1));
        let mut up = Roles::from([
            (leader(2), disks.start(leader(2), 2, 0, &[])),
            (acceptor(1), disks.start(acceptor(1), 77, entry_count, &[])),
        ]);
        let error = HostError::from(meet(first, &mut up).unwrap_err()).to_string();
        let wanted = "n1/acceptor has run before with another journal (n2/leader remembers it)";
        assert!(error.starts_with(wanted), "{error}");
        let told = first == acceptor(1);
        assert_eq!(is_believed(&up, acceptor(1), leader(2)), !told, "what it says counts not");
    }
}

#[test]
fn a_role_whose_journal_lacks_one_entry_stops() {
    for (entry_count, sound) in [(1, false), (99, false), (100, true), (101, true)] {
        let disks = has_run(&format!("back-{entry_count}"));
        let mut up = Roles::from([
            (leader(2), disks.start(leader(2), 2, 5, &[])),
            (acceptor(1), disks.start(acceptor(1), N1_ACCEPTOR_JOURNAL, entry_count, &[])),
        ]);
        let met = meet(leader(2), &mut up);
        match met {
            Ok(()) => assert!(sound, "{entry_count}"),
            Err(error) => {
                let error = HostError::from(error).to_string();
                let wanted = format!(
                    "a journal of {entry_count} entries, and n2/leader remembers that it had 100"
                );
                assert!(!sound && error.contains(&wanted), "{error}");
                assert!(error.contains("an older copy, such as a backup"), "{error}");
            }
        }
    }
}

#[test]
fn an_older_copy_is_detected_even_if_it_has_grown() {
    let disks = has_run("grown");
    let mut up = Roles::from([
        (leader(2), disks.start(leader(2), 2, 5, &[])),
        (acceptor(1), disks.start(acceptor(1), N1_ACCEPTOR_JOURNAL, 99, &[])),
    ]);
    up.get_mut(&acceptor(1)).unwrap().entry_count = 500;
    let error = HostError::from(meet(leader(2), &mut up).unwrap_err()).to_string();
    assert!(error.contains("began with a journal of 99 entries"), "{error}");
}

/// A peer that restarts still accepts a role whose journal has grown in the meantime, whether or not that role has
/// restarted too.
#[test]
fn a_journal_that_has_grown_is_sound() {
    let disks = has_run("sound");
    let one = |entry_count| {
        (acceptor(1), disks.start(acceptor(1), N1_ACCEPTOR_JOURNAL, entry_count, &[]))
    };
    let two = || (leader(2), disks.start(leader(2), 2, 5, &[]));
    let mut up = Roles::from([one(100), two()]);
    meet(leader(2), &mut up).unwrap();
    for entry_count in [150, 200] {
        up.get_mut(&acceptor(1)).unwrap().entry_count = entry_count;
        let hearer = up.get_mut(&leader(2)).unwrap();
        let incarnation = incarnation_of(hearer, acceptor(1));
        hearer.admission.record_entry_count(acceptor(1), incarnation, entry_count, later());
        up.get_mut(&leader(2)).unwrap().admission.peers.save_now().unwrap();
        up.extend([two()]);
        meet(leader(2), &mut up).unwrap();
        assert!(is_believed(&up, acceptor(1), leader(2)));
    }
    up.extend([one(200)]);
    meet(acceptor(1), &mut up).unwrap();
    assert!(is_believed(&up, acceptor(1), leader(2)));
    up.extend([one(199)]);
    assert!(meet(acceptor(1), &mut up).is_err());
}

/// A copy of n1's acceptor greets n2, while the original runs with 100 entries. n2 knows that count, knows a lower one,
/// or has never heard of n1. The original gets each handshake that n2 sends to n1's address.
#[test]
fn a_copy_that_was_never_admitted_does_not_disturb_its_original() {
    for (known, copied) in [(Some(100), 100), (Some(100), 99), (Some(50), 100), (None, 100)] {
        let disks = Disks::new(&format!("beside-{known:?}-{copied}"), 3);
        let mut original = disks.start(acceptor(1), N1_ACCEPTOR_JOURNAL, 10, &[]);
        let mut up = Roles::from([(leader(2), disks.start(leader(2), 2, 0, &[]))]);
        if let Some(known) = known {
            up.insert(acceptor(1), Up { entry_count: known, ..original });
            meet(acceptor(1), &mut up).unwrap();
            original = up.remove(&acceptor(1)).unwrap();
        }
        up.insert(acceptor(1), Up { entry_count: 100, ..original });

        let copy = disks.start(acceptor(1), N1_ACCEPTOR_JOURNAL, copied, &[]).admission;
        let greeting = copy.handshake(leader(2), true);
        let peer = &mut up.get_mut(&leader(2)).unwrap().admission;
        let answer = peer.receive(acceptor(1), copied, &greeting, later()).unwrap();
        assert_eq!(matches!(answer, Answer::Refusal(_)), copied < 100);
        let request = peer.handshake(acceptor(1), true);
        assert!(is_believed(&up, acceptor(1), leader(2)), "{known:?} {copied}");
        let original = &mut up.get_mut(&acceptor(1)).unwrap().admission;
        original.receive(leader(2), 0, &request, later()).unwrap();

        // Once the original has written again, the copy is an older one.
        up.get_mut(&acceptor(1)).unwrap().entry_count = 101;
        let greeting = up[&acceptor(1)].admission.handshake(leader(2), true);
        let peer = &mut up.get_mut(&leader(2)).unwrap().admission;
        peer.receive(acceptor(1), 101, &greeting, later()).unwrap();
        let answer = peer.receive(acceptor(1), copied, &copy.handshake(leader(2), true), later());
        let Ok(Answer::Refusal(refusal)) = answer else { panic!("{answer:?}") };
        let mut copy = copy;
        assert_matches!(copy.receive(leader(2), 0, &refusal, later()), Err(Stop::WentBack { .. }));
    }
}

#[test]
fn an_unsound_peer_confirms_nothing() {
    let disks = has_run("witness");
    let mut up =
        Roles::from([(acceptor(1), disks.start(acceptor(1), N1_ACCEPTOR_JOURNAL, 100, &[]))]);
    for (role, journal) in [(leader(2), 2), (acceptor(2), 5)] {
        let remembers = Some(Remembered {
            journal: JournalId(N1_ACCEPTOR_JOURNAL),
            incarnation: 9,
            entry_count: 7,
        });
        let one = |journal| Handshake {
            epoch: 0,
            journal: JournalId(journal),
            incarnation: 8,
            began: 0,
            remembers,
            asks: false,
        };
        let admission = &mut up.get_mut(&acceptor(1)).unwrap().admission;
        admission.receive(role, 0, &one(journal), later()).unwrap();
        admission.receive(role, 0, &one(77), later()).unwrap();
    }
    assert!(!is_admitted(&mut up, acceptor(1)));
}

/// A role is not admitted at its first start if another member of the same cluster has a different configuration file.
#[test]
fn a_role_added_to_the_file_by_hand_does_not_take_part() {
    let disks = Disks::new("added", 4);
    let mut up = first_start(&disks, &["n2", "n3", "n4"], &[]);
    let old = cluster(1);
    let strange = ClusterIdentity { id: ClusterId(7 << 96), ..cluster(1) };
    let on_notice = |up: &mut Roles, cluster: &ClusterIdentity| {
        let notice = Notice { here: "n1/leader".to_owned(), cluster: cluster.brief() };
        up.get_mut(&leader(2)).unwrap().admission.on_notice(&notice);
    };
    on_notice(&mut up, &strange);
    on_notice(&mut up, &cluster(4));
    assert!(up[&leader(2)].admission.waits_for().is_empty(), "strangers decide nothing");
    on_notice(&mut up, &old);
    assert!(!is_admitted(&mut up, leader(2)) && is_admitted(&mut up, leader(3)));
    on_notice(&mut up, &old);
    let waits = up[&leader(2)].admission.waits_for();
    assert_eq!(waits, ["an operator, as other members have another file"]);
    let words = |role| up[&role].admission.describe_wait();
    let refused = "n2/leader does not take part: members that are up have another file";
    assert!(words(leader(2)).starts_with(refused), "{}", words(leader(2)));
}

/// The other members restart with a different state machine, one after the other. Once too few compatible members are
/// left, a running role reports that it waits for an operator, and names a peer with the other state machine.
#[test]
fn a_role_says_who_runs_another_state_machine() {
    let disks = Disks::new("machine", 3);
    let mut up = first_start(&disks, &["n1", "n2", "n3"], &[]);
    assert!(is_admitted(&mut up, leader(1)));
    let admission = &mut up.get_mut(&leader(1)).unwrap().admission;
    let mut notice = |here: &str, machine| {
        let cluster = cluster(3).with_machine(machine).brief();
        admission.on_notice(&Notice { here: here.to_owned(), cluster });
        admission.waits_for()
    };
    assert!(notice("n2/leader", "bank").is_empty(), "n1 and n3 are enough");
    let waits = ["an operator, as n2/leader runs the state machine bank, and not kv"];
    assert_eq!(notice("n3/acceptor", "bank"), waits);
    up.insert(leader(2), disks.start(leader(2), 2, 0, &[]));
    meet(leader(2), &mut up).unwrap();
    assert!(up[&leader(1)].admission.waits_for().is_empty(), "n2 runs the same again");
}

/// If all members lose their disks at once, no peer remembers an old journal, so the loss is not detected.
#[test]
fn where_nobody_remembers_nobody_notices() {
    let disks = has_run("forgotten");
    for (role, ..) in disks.cluster.roles() {
        assert!(!disks.backup(role).is_empty());
        disks.lose(role);
    }
    let mut up = first_start(&disks, &["n1", "n2", "n3"], &[]);
    assert!(is_admitted(&mut up, acceptor(1)));
}

fn handshakes() -> impl Strategy<Value = Handshake> {
    let journals = || (0..3u128).prop_map(JournalId);
    let remembers =
        (journals(), 0..3u128, 0..4u64).prop_map(|(journal, incarnation, entry_count)| {
            Remembered { journal, incarnation, entry_count }
        });
    let rest = (0..3u128, 0..5u64, proptest::option::of(remembers), any::<bool>());
    (journals(), rest).prop_map(|(journal, (incarnation, began, remembers, asks))| Handshake {
        epoch: 0,
        journal,
        incarnation,
        began,
        remembers,
        asks,
    })
}

proptest! {
    #[test]
    fn frames_round_trip(
        handshake in handshakes(),
        (journal, incarnation, entry_count) in any::<(u128, u128, u64)>(),
    ) {
        let journal = JournalId(journal);
        let remembers = Some(Remembered { journal, incarnation, entry_count });
        let handshake = Handshake { journal, incarnation, began: entry_count, remembers, ..handshake };
        let bytes = encode_one(Header::NOBODYS, &handshake).unwrap();
        let opened = open(&bytes).unwrap();
        prop_assert_eq!(opened.message::<Handshake>().unwrap(), handshake);
        prop_assert!(opened.messages::<synod_paxos::Message>().is_err());
    }
}

/// Sends random handshakes to a role. The role must reject senders that are not its peers, must never replace the
/// journal id that it remembers for a peer, and must never lower the remembered entry count.
#[test]
fn any_handshake_is_handled() {
    let disks = Disks::new("any", 1);
    let me = disks.start(leader(1), 1, 2, &[]);
    let mut runner = proptest::test_runner::TestRunner::default();
    let me = std::cell::RefCell::new(me.admission);
    let journal = JournalId(2);
    let known = Remembered { journal, incarnation: 1, entry_count: 1 };
    me.borrow_mut().peers.remember("n1/acceptor", known).unwrap();
    let others =
        prop_oneof![Just(acceptor(1)), Just(acceptor(2)), Just(leader(1)), Just(Party::Client)];
    let law = |(from, entry_count, handshake): (Party, u64, Handshake)| {
        let mut me = me.borrow_mut();
        let before = me.peers.of("n1/acceptor").unwrap();
        let heard = me.receive(from, entry_count, &handshake, later());
        let may = from == acceptor(1);
        // The generated handshakes never refer to this role's current run. So the role must stop if the sender
        // remembers another journal, or more than the 2 entries with which the role started.
        let refused = handshake
            .remembers
            .is_some_and(|known| known.journal != JournalId(1) || known.entry_count > 2);
        match heard {
            Ok(Answer::Rejected) => prop_assert!(!may),
            Ok(_) => prop_assert!(may && !refused),
            Err(_) => prop_assert!(may && refused),
        }
        let after = me.peers.of("n1/acceptor").unwrap();
        prop_assert!(after.journal == journal && after.entry_count >= before.entry_count);
        let sound = handshake.journal == journal
            && (handshake.incarnation == before.incarnation
                || handshake.began >= before.entry_count);
        if may && !refused {
            let is_writer = handshake.incarnation == after.incarnation;
            let is_trusted = me.is_trusted(acceptor(1), tag_of(handshake.incarnation));
            prop_assert_eq!(is_trusted, sound || is_writer);
        }
        Ok(())
    };
    runner.run(&(others, 0..5u64, handshakes()), law).unwrap();
}

/// A role records the length of a peer's journal from a datagram's header only if a handshake has shown, since the
/// peer's last restart, that the peer has the remembered journal.
#[test]
fn ages_are_noted_only_for_the_remembered_journal() {
    let disks = has_run("noted");
    let mut up = Roles::from([
        (leader(2), disks.start(leader(2), 2, 0, &[])),
        (acceptor(1), disks.start(acceptor(1), N1_ACCEPTOR_JOURNAL, 100, &[])),
    ]);
    let known = |up: &Roles| up[&leader(2)].admission.peers.of("n1/acceptor").unwrap().entry_count;
    let incarnation = up[&acceptor(1)].admission.incarnation();
    let note = |up: &mut Roles, incarnation, entry_count| {
        up.get_mut(&leader(2)).unwrap().admission.record_entry_count(
            acceptor(1),
            incarnation,
            entry_count,
            later(),
        );
    };
    note(&mut up, incarnation, 500);
    assert_eq!(known(&up), 100, "nothing was heard of its journal yet");
    meet(leader(2), &mut up).unwrap();
    note(&mut up, incarnation, 500);
    assert_eq!(known(&up), 500);

    // The acceptor restarts. Its votes arrive, but the network has lost its handshake.
    up.insert(acceptor(1), disks.start(acceptor(1), N1_ACCEPTOR_JOURNAL, 510, &[]));
    let incarnation = up[&acceptor(1)].admission.incarnation();
    note(&mut up, incarnation, 517);
    assert_eq!(known(&up), 500, "that life has not greeted");
    assert!(!up[&leader(2)].admission.others[&acceptor(1)].has_confirmed, "it is asked again");
    meet(acceptor(1), &mut up).unwrap();
    assert!(is_believed(&up, acceptor(1), leader(2)), "it is no older copy");
    note(&mut up, incarnation, 520);
    assert_eq!(known(&up), 520);
}

/// Returns all clusters with this many members: each member has a leader, an acceptor or both, and the quorums have all
/// valid sizes.
fn clusters(members: usize) -> Vec<ClusterIdentity> {
    let mut all = Vec::new();
    for layout in 0..3usize.pow(members as u32) {
        let roles = |n: usize| layout / 3usize.pow(n as u32) % 3;
        let member =
            |n| Founder { name: format!("n{n}"), leader: roles(n) != 1, acceptor: roles(n) != 0 };
        let members: Vec<Founder> = (0..members).map(member).collect();
        let acceptors = members.iter().filter(|member| member.acceptor).count();
        for phase1 in 1..=acceptors {
            for phase2 in acceptors + 1 - phase1..=acceptors {
                all.push(ClusterIdentity {
                    id: ClusterId(1),
                    name: "test".to_owned(),
                    machine: "kv".to_owned(),
                    lease: 1,
                    reply_bytes: 1,
                    quorums: (phase1, phase2),
                    begins: None,
                    members: members.clone(),
                });
            }
        }
    }
    all
}

fn rule(is_first_start: bool, me: Party, cluster: &ClusterIdentity) -> Rule {
    Rule::new(is_first_start, me, cluster.into(), &BTreeSet::new())
}

/// Admission costs no availability: whenever the running members could make progress, their restarted roles are
/// admitted.
#[test]
fn a_later_start_waits_for_no_more_than_the_cluster_needs() {
    let mut able = 0;
    let mut waits = 0;
    for cluster in (1..=4).flat_map(clusters) {
        for up in 1..1u32 << cluster.members.len() {
            let is_up = |at: usize| up >> at & 1 == 1;
            let there = || cluster.members.iter().enumerate().filter(|(at, _)| is_up(*at));
            let acceptors = there().filter(|(_, member)| member.acceptor).count();
            let leads = there().any(|(_, member)| member.leader);
            let able_now = acceptors >= cluster.quorums.0.max(cluster.quorums.1) && leads;
            for (me, _, at) in cluster.roles().filter(|(.., at)| is_up(*at)) {
                let confirmed =
                    |role| cluster.roles().any(|(party, _, at)| party == role && is_up(at));
                let missing = rule(false, me, &cluster).missing(confirmed);
                assert!(!able_now || missing.is_empty(), "{me} of {at} of {up:b}: {cluster}");
                able += u32::from(able_now);
                waits += u32::from(!missing.is_empty());
            }
        }
    }
    assert!(able > 1000 && waits > 1000, "{able} and {waits}");
}

#[test]
fn leaders_do_not_count_as_acceptors() {
    let member = |name: &str, leader, acceptor| Founder { name: name.to_owned(), leader, acceptor };
    let leaders = (0..3).map(|n| member(&format!("l{n}"), true, false));
    let acceptors = (0..3).map(|n| member(&format!("a{n}"), false, true));
    let members = leaders.chain(acceptors).collect();
    let cluster = ClusterIdentity { members, quorums: (2, 2), ..clusters(1).remove(0) };
    let of = |letter: char| cluster.roles().filter(move |(_, name, _)| name.starts_with(letter));
    let ask = |me: Party, answered: &[Party]| {
        rule(false, me, &cluster).missing(|role| answered.contains(&role)).is_empty()
    };
    let leaders: Vec<Party> = of('l').map(|(role, ..)| role).collect();
    let acceptors: Vec<Party> = of('a').map(|(role, ..)| role).collect();
    assert!(!ask(leaders[0], &leaders[1..]) && !ask(acceptors[0], &leaders));
    assert!(!ask(acceptors[0], &acceptors[1..]), "votes are told to leaders");
    assert!(ask(leaders[0], &acceptors[..2]));
    assert!(ask(acceptors[0], &[acceptors[1], leaders[2]]));
}

/// Any two sets of peers that can admit a role at its first start overlap, so a second start with an empty disk is
/// detected. In particular, exactly half of the peers are never enough.
#[test]
fn any_two_majorities_that_admit_a_new_role_share_a_role() {
    for cluster in (2..=3).flat_map(clusters).filter(|it| it.quorums.0 == it.quorums.1) {
        let roles: Vec<Party> = cluster.roles().map(|(role, ..)| role).collect();
        let index_of = |role: Party| roles.iter().position(|other| *other == role).unwrap();
        for me in &roles {
            let rule = rule(true, *me, &cluster);
            let counted = rule.missing(|_| false);
            let admits =
                |bits: u32| rule.missing(|role| bits >> index_of(role) & 1 == 1).is_empty();
            let sets: Vec<u32> = (0..1 << roles.len()).filter(|bits| admits(*bits)).collect();
            let others: u32 = counted.iter().map(|role| 1 << index_of(*role)).sum();
            assert!(!sets.is_empty() && !sets.contains(&0));
            for (one, two) in sets.iter().flat_map(|a| sets.iter().map(move |b| (a, b))) {
                assert!(one & two & others != 0, "{me} of {cluster}: {one:b} and {two:b}");
            }
            let half = counted.len() / 2;
            let halves = (0..1u32 << roles.len()).filter(|bits| bits & !others == 0);
            assert!(
                !halves.into_iter().any(|bits| bits.count_ones() as usize <= half && admits(bits))
            );
        }
    }
}
