//! Checks admission during a change of membership with the model checker, which visits every reachable state.
//!
//! Three founders (initial members) run the real [`Admission`] on a network that loses, duplicates and reorders
//! handshakes. Each learns of the next membership at any time, or never. The third founder restarts: from its own disk,
//! from an empty disk, or from an older copy. The last two are **wrong disks**, which must never be admitted.
//!
//! To keep the number of states small, only handshakes from and to the third founder are delivered.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::LazyLock;

use stateright::actor::{Actor, Id, Out, model_timeout};
use synod_checker::engine::observe::{Judged, Observer};
use synod_checker::engine::universe::{Faults, Universe};
use synod_paxos::AcceptorId;

use super::tests::admit;
use super::*;
use crate::fixtures::common::identity_of;
use crate::fixtures::exhausted::exhaust;
use crate::membership::identity::ClusterIdentity;
use crate::model::simulation::cluster::disk::Disk;
use crate::storage::journal::identity::Label;

/// The model's clock, which never advances. Instead, the checker fires each timer at any point.
static NOW: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The index of the actor that restarts: the third of the initial members.
const RESTARTS: usize = 2;
/// The index of the actor that joins with a new disk, and replaces the second of the initial members.
const JOINS: usize = 3;

/// Something that can happen to a role at any time. The checker sees each event as a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Event {
    /// The role sends handshakes to the peers that have not confirmed its journal.
    Ask,
    /// The role learns of the next membership.
    Follow,
    /// The member restarts from its own, intact disk.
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

/// The fixed configuration of one actor of the model, which runs the admission of one acceptor.
#[derive(Clone, Debug)]
struct Role {
    /// The index of this actor in the model.
    actor: usize,
    cluster: Arc<ClusterIdentity>,
    /// The membership after the change.
    next: Membership,
    /// The protocol id of each actor, by the actor's index.
    parties: Arc<[Party]>,
    /// If true, plants a bug that the checker must find: the peers of the restarting role forget all journals at the
    /// change of membership.
    forgets: bool,
    /// The inputs that the role has already handled in the model's initial state.
    past: Vec<Input>,
}

/// The state of one actor. The checker must clone states, but an [`Admission`] owns a folder and cannot be cloned. So
/// a state stores the inputs that have led to it, and each step replays them.
#[derive(Clone, Debug)]
struct State {
    inputs: Vec<Input>,
    /// A text with everything that later steps depend on. Two states are equal if this text is, whatever their inputs.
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

/// A situation that the checker looks for in a role's state, either as a violation or as a case that must be reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Sign {
    WrongDiskTakesPart,
    WrongDiskIsRefused,
    RightDiskIsRefused,
    WaitsForNobody,
    RestartedInNextEpoch,
    Joined,
}

/// What a role has on disk when it starts.
#[derive(Default)]
struct Stored {
    disk: Disk,
    entry_count: u64,
    epoch: u32,
}

/// A running role, as it is rebuilt from the inputs in a [`State`].
struct Running {
    admission: Admission,
    disk: Disk,
    entry_count: u64,
    /// How often the role has started, including the current run.
    starts: u128,
    /// A backup of the disk from just before the last restart, from which the role may later be started by mistake.
    copy: Option<Stored>,
    /// True once all peers in the backup's membership know of the last restart, so that they can detect the backup.
    is_restart_known: bool,
    /// True if the role runs from an empty disk or from an older copy, so that it must not be admitted.
    has_wrong_disk: bool,
    /// True if a peer's handshake has made the role stop.
    is_refused: bool,
}

impl Running {
    /// Returns a copy of what the role has on disk now.
    fn stored(&self) -> Stored {
        let disk = self.disk.copy();
        Stored { disk, entry_count: self.entry_count, epoch: self.admission.epoch }
    }
}

impl Role {
    fn party(&self) -> Party {
        self.parties[self.actor]
    }

    /// Starts the role from `stored`, with the journal id `journal`. `starts` counts its starts, including this one.
    fn start(&self, stored: Stored, journal: u128, starts: u128) -> Running {
        let Stored { disk, entry_count, epoch } = stored;
        // The joining actor has the name of the member that it replaces.
        let named_like = if self.actor == JOINS { 1 } else { self.actor };
        let member = self.cluster.role_name(self.parties[named_like]);
        let identity = Label { cluster: ClusterIdentity::clone(&self.cluster), member };
        let peers = Peers::open(Box::new(disk.clone()), &identity).unwrap();
        let opened = OpenedJournal {
            journal: JournalId(journal),
            incarnation: 10 * journal + starts,
            began: entry_count,
        };
        let mut admission = Admission::new(self.party(), opened, peers, &BTreeSet::new(), *NOW);
        if self.actor == JOINS {
            admission = admission.joining();
        }
        if self.actor == JOINS || epoch > 0 {
            admission.set_membership(self.party(), &self.next, *NOW);
        }
        Running {
            admission,
            disk,
            entry_count,
            starts,
            copy: None,
            is_restart_known: false,
            has_wrong_disk: false,
            is_refused: false,
        }
    }

    /// Returns true if the role handles no more inputs: it was refused, it has learned that it was removed, or it was
    /// admitted with a wrong disk, which is already a violation.
    fn has_ended(&self, running: &Running) -> bool {
        let admission = &running.admission;
        let is_removed = self.actor != JOINS
            && admission.epoch > 0
            && self.next.role(admission.peers.member(), DiskId::FOUNDER).is_none();
        running.is_refused || is_removed || (running.has_wrong_disk && admission.is_admitted())
    }

    /// Handles one input as a host does, and returns the handshakes to send.
    fn handle(&self, running: &mut Running, input: &Input) -> Vec<(Party, Handshake)> {
        let mut sent = Vec::new();
        if self.has_ended(running) {
            return sent;
        }
        match input {
            Input::Heard(from, Datagram(entry_count, handshake)) => {
                match running.admission.receive(*from, *entry_count, handshake, *NOW) {
                    Ok(Answer::Handshake(answer) | Answer::Refusal(answer)) => {
                        sent.push((*from, answer))
                    }
                    Ok(_) => {}
                    Err(_) => running.is_refused = true,
                }
            }
            Input::Event(Event::Ask) => {
                running.admission.next_handshakes = *NOW;
                sent = running.admission.due_handshakes(*NOW);
            }
            Input::Event(Event::Follow) => {
                running.admission.set_membership(self.party(), &self.next, *NOW);
                running.admission.peers.retain(|_, _| !self.forgets || self.actor == RESTARTS);
            }
            Input::Event(event) => self.restart(running, *event),
        }
        if !running.is_refused {
            admit(&mut running.admission, &mut running.entry_count, *NOW);
        }
        let admission = &running.admission;
        let is_in_epoch_of_copy =
            running.copy.as_ref().is_some_and(|copy| copy.epoch == admission.epoch);
        if is_in_epoch_of_copy && admission.is_admitted() && admission.is_confirmed_by_all() {
            running.is_restart_known = true;
        }
        sent
    }

    /// Restarts the role from the disk that `event` calls for. Does nothing if the model does not allow that now.
    fn restart(&self, running: &mut Running, event: Event) {
        let admission = &running.admission;
        let journal = admission.own.journal.0;
        let may_restart = admission.is_admitted() && !running.has_wrong_disk && running.starts == 1;
        // Only peers that know of the last restart can detect a copy from before it. So the model starts from the copy
        // only once all peers know.
        let may_start_from_copy =
            running.is_restart_known && admission.epoch > 0 && admission.is_confirmed_by_all();
        match event {
            Event::Restart if may_restart => {
                let copy = Some(running.stored());
                *running = Running { copy, ..self.start(running.stored(), journal, 2) };
            }
            Event::StartAnew if may_restart => {
                *running = Running { has_wrong_disk: true, ..self.start(Stored::default(), 9, 2) };
            }
            Event::StartFromCopy if may_start_from_copy => {
                if let Some(copy) = running.copy.take() {
                    *running = Running { has_wrong_disk: true, ..self.start(copy, journal, 3) };
                }
            }
            _ => {}
        }
    }

    /// Replays these inputs from the first start. Returns the resulting state, and the handshakes that the last input
    /// has caused.
    fn after(&self, inputs: Vec<Input>) -> (State, Vec<(Party, Datagram)>) {
        let mut running = self.start(Stored::default(), self.actor as u128 + 1, 1);
        let mut sent = Vec::new();
        for input in &inputs {
            sent = self.handle(&mut running, input);
        }
        let state = State { inputs, contents: self.contents(&running), sign: self.sign(&running) };
        let entry_count = running.entry_count;
        let sent = sent.into_iter().map(|(to, handshake)| (to, Datagram(entry_count, handshake)));
        (state, sent.collect())
    }

    /// Describes everything about the role that later steps depend on, as a text by which states are compared.
    fn contents(&self, running: &Running) -> String {
        let Admission { own, peers, others, epoch, rule, required_entry_count, .. } =
            &running.admission;
        let names = self.cluster.roles().map(|(party, ..)| self.cluster.role_name(party));
        let known: Vec<_> = names.map(|name| peers.of(&name)).collect();
        let progress = (
            epoch,
            rule.is_first_start,
            required_entry_count,
            running.admission.is_admitted(),
            running.entry_count,
            running.is_restart_known,
            running.has_wrong_disk,
            running.is_refused,
        );
        // Include files only if a later restart can read them. Other files would multiply the states for nothing.
        let may_restart = self.actor == RESTARTS && running.starts == 1;
        let files = may_restart.then(|| running.disk.files());
        let copy =
            running.copy.as_ref().map(|copy| (copy.disk.files(), copy.entry_count, copy.epoch));
        format!("{own:?} {others:?} {known:?} {progress:?} {files:?} {copy:?}")
    }

    /// Returns the situation that the role is in, if it is one that the checker looks for.
    fn sign(&self, running: &Running) -> Option<Sign> {
        let admission = &running.admission;
        let has_restarted_in_next_epoch = running.starts > 1 && admission.epoch > 0;
        let waits_for_nobody = !admission.rule.is_first_start
            && admission.others.values().all(|other| other.has_confirmed);
        match (running.has_wrong_disk, running.is_refused, admission.is_admitted()) {
            (true, _, true) => Some(Sign::WrongDiskTakesPart),
            (true, true, _) => Some(Sign::WrongDiskIsRefused),
            (false, true, _) => Some(Sign::RightDiskIsRefused),
            (false, false, true) if self.actor == JOINS => Some(Sign::Joined),
            (false, false, true) if has_restarted_in_next_epoch => Some(Sign::RestartedInNextEpoch),
            (false, false, false) if waits_for_nobody => Some(Sign::WaitsForNobody),
            _ => None,
        }
    }

    fn step(&self, state: &mut Cow<State>, input: Input, out: &mut Out<Self>) {
        let (after, sent) = self.after([&state.inputs[..], &[input]].concat());
        for (to, datagram) in sent {
            for (actor, party) in self.parties.iter().enumerate() {
                // Deliver only handshakes from and to the restarting actor, to keep the number of states small.
                if *party == to && (self.actor == RESTARTS || actor == RESTARTS) {
                    out.send(Id::from(actor), datagram.clone());
                }
            }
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
        let events: &[Event] = match self.actor {
            RESTARTS => {
                &[Event::Ask, Event::Follow, Event::Restart, Event::StartAnew, Event::StartFromCopy]
            }
            JOINS => &[Event::Ask],
            _ => &[Event::Ask, Event::Follow],
        };
        for event in events {
            out.set_timer(*event, model_timeout());
        }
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

    fn core(&self, _: usize, state: Option<&State>, _: Option<&()>, _: &[Event]) -> Vec<Sign> {
        Vec::from_iter(state.and_then(|state| state.sign))
    }

    fn message(&self, _: usize, _: usize, _: &Datagram) -> Vec<Sign> {
        Vec::new()
    }

    fn judge(&self, signs: &BTreeSet<Sign>) -> Judged {
        if signs.contains(self) { Judged::Found(()) } else { Judged::Clear }
    }
}

/// The change of membership that a model contains.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    /// The members and their disks stay the same, as when a member moves to another address.
    Move,
    /// The second member is replaced by one with the same name and a new disk.
    Replace,
    /// The first two members are removed, and a new one joins under an acceptor id that no member has had before.
    Exchange,
}

fn roles(change: Change, forgets: bool) -> Vec<Role> {
    let cluster =
        Arc::new(identity_of(&[("n1", false, true), ("n2", false, true), ("n3", false, true)]));
    let mut next = Membership::from(&*cluster);
    next.epoch.number = 1;
    if change != Change::Move {
        next.roles[1].disk = DiskId(JOINS as u128 + 1);
        next.roles[1].since = 1;
    }
    if change == Change::Exchange {
        next.roles[1].party = Party::Acceptor(AcceptorId(3));
        next.roles.remove(0);
    }
    let joins = next.roles.iter().filter(|role| role.since == 1).map(|role| role.party);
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

/// Builds a model that begins after the initial members have confirmed each other's journals.
fn universe(change: Change, forgets: bool) -> Universe<Role> {
    let mut roles = roles(change, forgets);
    meet(&mut roles[..JOINS]);
    Universe::new(roles, Faults::NONE).unwrap()
}

/// Lets the initial members exchange handshakes without any loss, until all have confirmed each other's journals.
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

/// Checks the properties of admission in all states of a model, and that each of the `examples` is reachable. Returns
/// the number of states.
fn check(universe: Universe<Role>, examples: &[Sign]) -> String {
    exhaust(universe, |all| {
        all.never("a lost disk or an older copy never takes part", Sign::WrongDiskTakesPart);
        all.never("a sound disk is never refused", Sign::RightDiskIsRefused);
        all.never("a role that all members have confirmed takes part", Sign::WaitsForNobody);
        for sign in examples {
            assert!(all.finds(*sign), "{sign:?} is not reached");
        }
        all.count().to_string()
    })
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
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
        "2680612"
    );
}

#[test]
fn only_sound_disks_take_part_while_the_other_founders_leave() {
    let examples = [Sign::WrongDiskIsRefused, Sign::RestartedInNextEpoch, Sign::Joined];
    assert_eq!(check(universe(Change::Exchange, false), &examples), "404056");
}

#[test]
fn roles_must_remember_journals_across_a_change() {
    assert!(exhaust(universe(Change::Move, true), |all| all.finds(Sign::WrongDiskTakesPart)));
}
