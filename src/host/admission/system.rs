//! Admission together with a change of members, as a system whose states are all visited.
//!
//! Three founders, which may have met before, run the real [`Admission`] on a network that loses, repeats and reorders.
//! Each learns of the next epoch at any time, or never. The third founder restarts: from its disk, with new journals,
//! or from an older copy. Only the links of this founder carry handshakes.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::LazyLock;

use stateright::actor::{Actor, Id, Out, model_timeout};

use super::tests::admit;
use super::*;
use crate::membership::identity::ClusterIdentity;
use crate::model::checker::engine::observe::{Judged, Observer};
use crate::model::checker::engine::universe::{Faults, Universe};
use crate::model::simulation::cluster::disk::Disk;
use crate::paxos::AcceptorId;
use crate::storage::journal::identity::Label;
use crate::tests::common::identity_of;
use crate::tests::hosted::exhaust;

/// No time passes. Timers stand for all that is due.
static NOW: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The founder that restarts, and the disk that joins in the place of the second founder.
const RESTARTS: usize = 2;
const JOINS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Event {
    Ask,
    /// The role learns of the next epoch.
    Follow,
    Restart,
    /// The disk is lost, and the member is started with `--new`.
    StartAnew,
    /// The member is started from a copy that was made before its last start.
    StartFromCopy,
}

/// A handshake, with the entry count of its sender's journal.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Datagram(u64, Handshake);

impl Hash for Datagram {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        format!("{self:?}").hash(hasher);
    }
}

#[derive(Clone, Debug)]
enum Input {
    Event(Event),
    Heard(Party, Datagram),
}

#[derive(Clone, Debug)]
struct Role {
    actor: usize,
    cluster: Arc<ClusterIdentity>,
    next: Membership,
    /// The party of each actor.
    parties: Arc<[Party]>,
    /// The mutant: the other roles forget all journals at a change of members.
    forgets: bool,
    /// What has happened before the system begins.
    past: Vec<Input>,
}

/// An admission owns a folder, and cannot be copied. So a state has inputs that lead to it, which comparisons ignore.
#[derive(Clone, Debug)]
struct State {
    inputs: Vec<Input>,
    /// All that later steps depend on.
    contents: String,
    sign: Option<Sign>,
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.contents == other.contents
    }
}

impl Eq for State {}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.contents.hash(hasher);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Sign {
    WrongDiskTakesPart,
    WrongDiskIsRefused,
    RightDiskIsRefused,
    WaitsForNobody,
    RestartedInNextEpoch,
    Joined,
}

struct Running {
    admission: Admission,
    disk: Disk,
    entry_count: u64,
    lives: u128,
    /// The disk, the entry count and the epoch before the last start.
    copy: Option<(Disk, u64, u32)>,
    /// True once all members of the copy's epoch have heard of the last start.
    is_known: bool,
    is_wrong: bool,
    is_refused: bool,
}

impl Role {
    fn party(&self) -> Party {
        self.parties[self.actor]
    }

    fn start(
        &self,
        (disk, entry_count, epoch): (Disk, u64, u32),
        journal: u128,
        lives: u128,
    ) -> Running {
        let member =
            self.cluster.role_name(self.parties[if self.actor == JOINS { 1 } else { self.actor }]);
        let identity = Label { cluster: ClusterIdentity::clone(&self.cluster), member };
        let peers = Peers::open(Box::new(disk.clone()), &identity).unwrap();
        let opened = OpenedJournal {
            journal: JournalId(journal),
            incarnation: 10 * journal + lives,
            began: entry_count,
        };
        let mut admission = Admission::new(self.party(), opened, peers, &BTreeSet::new(), *NOW);
        if self.actor == JOINS {
            admission = admission.joining();
        }
        if self.actor == JOINS || epoch > 0 {
            admission.follow(self.party(), &self.next, *NOW);
        }
        let (is_known, is_wrong, is_refused) = Default::default();
        Running { admission, disk, entry_count, lives, copy: None, is_known, is_wrong, is_refused }
    }

    /// Handles one input as a host does, and returns the handshakes to send.
    fn handle(&self, it: &mut Running, input: &Input) -> Vec<(Party, Handshake)> {
        let (journal, takes_part) = (it.admission.own.journal.0, it.admission.takes_part());
        let (is_right, mut sent) = (takes_part && !it.is_wrong, Vec::new());
        // The replaced disk ends when it learns of the epoch.
        if it.is_refused
            || it.is_wrong && takes_part
            || self.next.role(it.admission.peers.member(), DiskId::FOUNDER).is_none()
                && self.actor != JOINS
                && it.admission.epoch > 0
        {
            return sent;
        }
        match input {
            Input::Heard(from, Datagram(entry_count, handshake)) => {
                match it.admission.hear(*from, *entry_count, handshake, *NOW) {
                    Ok(Answer::Handshake(answer)) => sent.push((*from, answer)),
                    Ok(_) => {}
                    Err(_) => it.is_refused = true,
                }
            }
            Input::Event(Event::Ask) => {
                it.admission.asks_at = *NOW;
                sent = it.admission.due(*NOW);
            }
            Input::Event(Event::Follow) => {
                it.admission.follow(self.party(), &self.next, *NOW);
                it.admission.peers.retain(|_, _| !self.forgets || self.actor == RESTARTS);
            }
            Input::Event(Event::Restart) if is_right && it.lives == 1 => {
                let stored = || (it.disk.copy(), it.entry_count, it.admission.epoch);
                *it = Running { copy: Some(stored()), ..self.start(stored(), journal, 2) };
            }
            Input::Event(Event::StartAnew) if is_right && it.lives == 1 => {
                *it = Running { is_wrong: true, ..self.start(Default::default(), 9, 2) };
            }
            // Only those who have heard of the last start can tell.
            Input::Event(Event::StartFromCopy)
                if it.is_known && it.admission.epoch > 0 && it.admission.is_confirmed_by_all() =>
            {
                if let Some(copy) = it.copy.take() {
                    *it = Running { is_wrong: true, ..self.start(copy, journal, 3) };
                }
            }
            Input::Event(_) => {}
        }
        if !it.is_refused {
            admit(&mut it.admission, &mut it.entry_count, *NOW);
        }
        it.is_known |= it.copy.as_ref().is_some_and(|(.., epoch)| *epoch == it.admission.epoch)
            && it.admission.takes_part()
            && it.admission.is_confirmed_by_all();
        sent
    }

    /// The state after these inputs, and the handshakes of the last one.
    fn after(&self, inputs: Vec<Input>) -> (State, Vec<(Party, Datagram)>) {
        let (mut it, mut sent) =
            (self.start(Default::default(), self.actor as u128 + 1, 1), Vec::new());
        inputs.iter().for_each(|input| sent = self.handle(&mut it, input));
        let Running { admission, disk, entry_count, lives, copy, is_known, is_wrong, is_refused } =
            it;
        let Admission { own, peers, others, epoch, rule, announced, .. } = &admission;
        let (takes_part, files) =
            (admission.takes_part(), |disk: &Disk| (self.actor == RESTARTS).then(|| disk.files()));
        let known: Vec<_> =
            self.cluster.roles().map(|(it, ..)| peers.of(&self.cluster.role_name(it))).collect();
        let contents = format!(
            "{own:?} {others:?} {known:?} {:?} {:?}",
            (
                epoch,
                rule.first_time,
                announced,
                takes_part,
                entry_count,
                is_known,
                is_wrong,
                is_refused
            ),
            (
                files(&disk).filter(|_| lives == 1),
                copy.map(|(disk, entry_count, epoch)| (files(&disk), entry_count, epoch))
            ),
        );
        let sign = match (is_wrong, is_refused, takes_part) {
            (true, _, true) => Some(Sign::WrongDiskTakesPart),
            (true, true, _) => Some(Sign::WrongDiskIsRefused),
            (false, true, _) => Some(Sign::RightDiskIsRefused),
            (false, false, true) if self.actor == JOINS => Some(Sign::Joined),
            (false, false, true) if lives > 1 && *epoch > 0 => Some(Sign::RestartedInNextEpoch),
            (false, false, false) if !rule.first_time && others.values().all(|it| it.confirmed) => {
                Some(Sign::WaitsForNobody)
            }
            _ => None,
        };
        let sent = sent.into_iter().map(|(to, handshake)| (to, Datagram(entry_count, handshake)));
        (State { inputs, contents, sign }, sent.collect())
    }

    fn step(&self, state: &mut Cow<State>, input: Input, out: &mut Out<Self>) {
        let (after, sent) = self.after([&state.inputs[..], &[input]].concat());
        for (to, datagram) in sent {
            let actors = (0..).zip(self.parties.iter()).filter(|(_, party)| **party == to);
            let actors = actors.filter(|(actor, _)| self.actor == RESTARTS || *actor == RESTARTS);
            actors.for_each(|(actor, _)| out.send(Id::from(actor), datagram.clone()));
        }
        *state = Cow::Owned(after);
    }
}

impl Actor for Role {
    type Msg = Datagram;
    type Timer = Event;
    type State = State;
    type Storage = ();
    type Random = ();

    fn on_start(&self, _: Id, _: &Option<()>, out: &mut Out<Self>) -> State {
        let events =
            [Event::Ask, Event::Follow, Event::Restart, Event::StartAnew, Event::StartFromCopy];
        let own = events.into_iter().take(if self.actor == RESTARTS { events.len() } else { 2 });
        let own = own.filter(|it| self.actor != JOINS || *it == Event::Ask);
        own.for_each(|event| out.set_timer(event, model_timeout()));
        self.after(self.past.clone()).0
    }

    fn on_msg(
        &self,
        _: Id,
        state: &mut Cow<State>,
        src: Id,
        datagram: Datagram,
        out: &mut Out<Self>,
    ) {
        self.step(state, Input::Heard(self.parties[usize::from(src)], datagram), out);
    }

    fn on_timeout(&self, _: Id, state: &mut Cow<State>, event: &Event, out: &mut Out<Self>) {
        self.step(state, Input::Event(*event), out);
        out.set_timer(*event, model_timeout());
    }
}

impl Observer<Role> for Sign {
    type Fact = Sign;

    fn core(&self, _: usize, state: Option<&State>, _: Option<&()>) -> Vec<Sign> {
        Vec::from_iter(state.and_then(|state| state.sign))
    }

    fn message(&self, _: usize, _: usize, _: &Datagram) -> Vec<Sign> {
        Vec::new()
    }

    fn judge(&self, signs: &BTreeSet<Sign>) -> Judged {
        if signs.contains(self) { Judged::Found(()) } else { Judged::Clear }
    }
}

/// What the next epoch changes.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    /// Only addresses.
    Move,
    /// The disk of the second founder.
    Replace,
    /// The first two founders go, and a new disk gets a place that no founder has had.
    Exchange,
}

fn roles(change: Change, forgets: bool) -> Vec<Role> {
    let cluster =
        Arc::new(identity_of(&[("n1", false, true), ("n2", false, true), ("n3", false, true)]));
    let mut next = Membership::from(&*cluster);
    next.epoch.number = 1;
    if change != Change::Move {
        (next.roles[1].disk, next.roles[1].since) = (DiskId(JOINS as u128 + 1), 1);
    }
    if change == Change::Exchange {
        next.roles[1].party = Party::Acceptor(AcceptorId(3));
        next.roles.remove(0);
    }
    let joins = next.roles.iter().filter(|it| it.since == 1).map(|it| it.party);
    let parties: Arc<[Party]> = cluster.roles().map(|(party, ..)| party).chain(joins).collect();
    let role = |actor| Role {
        actor,
        cluster: cluster.clone(),
        next: next.clone(),
        parties: parties.clone(),
        forgets,
        past: Vec::new(),
    };
    (0..parties.len()).map(role).collect()
}

/// The system in which the founders have met.
fn universe(change: Change, forgets: bool) -> Universe<Role> {
    let mut roles = roles(change, forgets);
    meet(&mut roles[..JOINS]);
    Universe::new(roles, Faults::NONE).unwrap()
}

/// Lets the founders shake hands without any loss, until all have confirmed each other.
fn meet(founders: &mut [Role]) {
    let asks = (0..founders.len()).map(|actor| (actor, Input::Event(Event::Ask)));
    let mut due: Vec<(usize, Input)> = asks.collect();
    while let Some((actor, input)) = due.pop() {
        let role = &mut founders[actor];
        role.past.push(input);
        for (to, datagram) in role.after(role.past.clone()).1 {
            let to = role.parties.iter().position(|party| *party == to).unwrap();
            due.push((to, Input::Heard(role.party(), datagram)));
        }
    }
}

fn check(universe: Universe<Role>, examples: &[Sign]) -> String {
    exhaust(universe, |all| {
        all.never("a lost disk or an older copy never takes part", Sign::WrongDiskTakesPart);
        all.never("a sound disk is never refused", Sign::RightDiskIsRefused);
        all.never("a role that all members have confirmed takes part", Sign::WaitsForNobody);
        examples.iter().for_each(|sign| assert!(all.finds(*sign), "{sign:?} is not reached"));
        all.count().to_string()
    })
}

#[test]
fn only_one_journal_of_a_founder_takes_part_however_few_it_has_met() {
    let strangers = Universe::new(roles(Change::Move, false), Faults::NONE).unwrap();
    assert_eq!(check(strangers, &[Sign::WrongDiskIsRefused]), "86803111");
}

#[test]
fn only_sound_disks_take_part_while_a_member_moves() {
    assert_eq!(
        check(
            universe(Change::Move, false),
            &[Sign::WrongDiskIsRefused, Sign::RestartedInNextEpoch]
        ),
        "3792"
    );
}

#[test]
fn only_sound_disks_take_part_while_a_member_is_replaced() {
    assert_eq!(
        check(
            universe(Change::Replace, false),
            &[Sign::WrongDiskIsRefused, Sign::RestartedInNextEpoch, Sign::Joined]
        ),
        "2676088"
    );
}

#[test]
fn only_sound_disks_take_part_while_the_other_founders_leave() {
    let examples = [Sign::WrongDiskIsRefused, Sign::RestartedInNextEpoch, Sign::Joined];
    assert_eq!(check(universe(Change::Exchange, false), &examples), "403064");
}

#[test]
fn roles_must_remember_journals_across_a_change() {
    assert!(exhaust(universe(Change::Move, true), |all| all.finds(Sign::WrongDiskTakesPart)));
}
