//! Tests of sessions with a small cluster, on a network that loses, repeats and reorders messages.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::Unknown;
use super::*;
use crate::executor::Executor;
use crate::limits::{LARGEST_COMMAND, Limits, MAX_COMMAND};
use crate::message::StoreFull;
use crate::{Answer, Done};

const LEADERS: u16 = 3;
const LIMITS: fn() -> Limits = || Limits { lease: 4, client_window: 3, ..Limits::default() };

/// One event, in which a number selects one of the earlier requests or messages.
#[derive(Clone, Copy, Debug)]
enum Event {
    Propose,
    /// Resumes a request that was sent before a restart.
    Resume(usize),
    GiveUp(usize),
    Close,
    Retry,
    /// Delivers any earlier message to its receiver, which is a leader or the client.
    Deliver(usize),
    /// Another client's command is applied.
    Other,
    /// Another leader becomes primary.
    Primary(u16),
    /// The primary has started or stopped refusing new requests because of overload.
    Overload(bool),
    Crash,
}

fn events() -> impl Strategy<Value = Event> {
    let any_of = 0_usize..1000;
    prop_oneof![
        3 => Just(Event::Propose),
        1 => any_of.clone().prop_map(Event::Resume),
        1 => any_of.clone().prop_map(Event::GiveUp),
        1 => Just(Event::Close),
        3 => Just(Event::Retry),
        12 => any_of.prop_map(Event::Deliver),
        1 => Just(Event::Other),
        1 => (0..LEADERS).prop_map(Event::Primary),
        1 => any::<bool>().prop_map(Event::Overload),
        1 => Just(Event::Crash),
    ]
}

/// A client, and a cluster that chooses whatever its primary accepts.
struct World {
    session: Session,
    timer: bool,
    open: BTreeSet<Handle>,
    settled: BTreeSet<Handle>,
    /// The rejected requests, by client number and sequence number.
    rejected: BTreeSet<(u128, u64)>,
    applied: BTreeSet<(u128, u64)>,
    /// The first copy of every request, to which all later copies must be equal.
    requests: BTreeMap<RequestId, Command>,
    to_leaders: Vec<(LeaderId, Message)>,
    to_client: Vec<(LeaderId, Message)>,
    primary: LeaderId,
    overloaded: bool,
    /// The answer to all new requests, if the primary takes none.
    refusal: Option<Refusal>,
    next: Instance,
    executor: Executor,
}

fn session(life: u128) -> Session {
    Session::new(life, LeaderId(0), LEADERS.into(), 3)
}

impl World {
    fn new() -> Self {
        World {
            session: session(1),
            timer: false,
            open: BTreeSet::new(),
            settled: BTreeSet::new(),
            rejected: BTreeSet::new(),
            applied: BTreeSet::new(),
            requests: BTreeMap::new(),
            to_leaders: Vec::new(),
            to_client: Vec::new(),
            primary: LeaderId(0),
            overloaded: false,
            refusal: None,
            next: Instance(0),
            executor: Executor::default(),
        }
    }

    fn happen(&mut self, event: Event) {
        let before = self.session.clone();
        self.let_happen(event);
        assert_eq!(self.session.invariants(), Ok(()));
        let same_life = self.session.number == before.number;
        assert!(!same_life || self.session.follows(&before).is_ok(), "{:?}", self.session);
    }

    fn let_happen(&mut self, event: Event) {
        let mut asking = Asking::default();
        match event {
            Event::Propose => {
                let payload = self.session.next.to_le_bytes()[..].into();
                let handle = self.session.propose(payload, &mut asking);
                assert!(self.open.insert(handle), "a handle is new");
            }
            Event::Resume(which) => {
                let Some(command) = of(self.requests.values(), which).cloned() else { return };
                let handle = self.session.resume(command.id, command.payload, &mut asking);
                self.open.insert(handle);
            }
            Event::GiveUp(which) => {
                let handle = of(self.open.iter(), which).copied().unwrap_or(Handle(7));
                self.session.give_up(handle, &mut asking);
            }
            Event::Close => self.session.close(&mut asking),
            Event::Retry if self.timer => {
                self.timer = false;
                self.session.on_retry(&mut asking);
            }
            Event::Deliver(which) if which % 2 == 0 => {
                let sent = of(self.to_leaders.iter(), which / 2).cloned();
                sent.into_iter().for_each(|(leader, message)| self.on_leader(leader, message));
            }
            Event::Deliver(which) => {
                let Some((leader, message)) = of(self.to_client.iter(), which / 2).cloned() else {
                    return;
                };
                self.session.on_message(leader, message, &mut asking);
            }
            Event::Other => self.execute(None),
            Event::Primary(leader) => self.primary = LeaderId(leader),
            Event::Overload(overloaded) => self.overloaded = overloaded,
            Event::Crash => {
                self.session = session(self.session.number + 1);
                (self.timer, self.open, self.settled) = Default::default();
            }
            Event::Retry => {}
        }
        self.take(asking);
    }

    fn take(&mut self, Asking { sends, settled, retry, .. }: Asking) {
        for Settled { handle, id, outcome } in settled {
            assert!(self.open.remove(&handle) && self.settled.insert(handle), "one outcome each");
            let name = id.map_or((self.session.number, handle.0), name);
            match outcome {
                Outcome::Done(_) => assert!(self.applied.contains(&name)),
                Outcome::Rejected(_) => drop(self.rejected.insert(name)),
                Outcome::Unknown(_) => assert!(self.requests.contains_key(&id.unwrap())),
            }
        }
        for (leader, message) in sends {
            match &message {
                Message::Request(command) => {
                    assert!(
                        self.session.sent.get(&command.id).is_some(),
                        "{command} is unanswered"
                    );
                    self.requests.entry(command.id).or_insert_with(|| command.clone());
                }
                Message::Open { .. } => assert!(!self.session.waiting.is_empty()),
                _ => unreachable!("{message} is not a client's"),
            }
            self.to_leaders.push((leader, message));
        }
        self.timer = retry.unwrap_or(self.timer);
        assert_eq!(self.timer, !self.session.is_idle(), "it runs while something is unanswered");
        assert_eq!(self.session.is_idle(), self.open.is_empty());
    }

    fn on_leader(&mut self, leader: LeaderId, message: Message) {
        let is_primary = leader == self.primary;
        let primary = (!self.next.0.is_multiple_of(3)).then_some(self.primary);
        let answer = match message {
            Message::Open { number } if is_primary => {
                Message::Opened(ClientId { lease_start: self.next, number })
            }
            Message::Open { number } => Message::NotOpened { number, primary },
            Message::Request(command) if is_primary => self.on_request(command),
            Message::Request(command) => Message::Redirect { id: command.id, primary },
            _ => unreachable!("{message} is not a client's"),
        };
        self.to_client.push((leader, answer));
    }

    fn on_request(&mut self, command: Command) -> Message {
        let id = command.id;
        if let Some(reply) = self.executor.reply(id) {
            return reply;
        }
        let room = self.executor.admit(command.view(), self.next, &LIMITS(), &PAXOS);
        if let Err(reason) = room {
            return Message::Refused { id, reason };
        }
        if self.overloaded {
            return Message::Refused { id, reason: Refusal::Overloaded };
        }
        if let Some(reason) = self.refusal {
            return Message::Refused { id, reason };
        }
        self.execute(Some(command));
        self.executor.verdict(id)
    }

    /// Applies this command in the next instance. If there is no command, applies a command of
    /// another client.
    fn execute(&mut self, command: Option<Command>) {
        let instance = self.next;
        let stranger = ClientId { lease_start: instance, number: 0 };
        let command = command.unwrap_or_else(|| Command {
            id: RequestId { client: stranger, sequence: 0 },
            acknowledged: 0,
            payload: [][..].into(),
        });
        let before = self.executor.applied().len();
        let retention = (PAXOS.retention)(&LIMITS(), &crate::leader::Stance::Follower(None));
        self.executor.execute(instance, command.view(), |_| None, retention, &PAXOS);
        if self.executor.applied().len() > before && command.id.client != stranger {
            assert!(self.applied.insert(name(command.id)), "{command} is applied twice");
        }
        self.next = instance.next();
        assert!(self.rejected.is_disjoint(&self.applied), "rejected is never done");
    }

    /// Runs this many rounds in which no message is lost and the primary is not overloaded.
    fn be_kind(&mut self, rounds: usize) {
        self.overloaded = false;
        for _ in 0..rounds {
            self.happen(Event::Retry);
            for _ in 0..4 {
                let sent = std::mem::take(&mut self.to_leaders);
                sent.into_iter().for_each(|(leader, message)| self.on_leader(leader, message));
                for (leader, message) in std::mem::take(&mut self.to_client) {
                    let mut asking = Asking::default();
                    self.session.on_message(leader, message, &mut asking);
                    self.take(asking);
                }
            }
        }
    }
}

fn name(id: RequestId) -> (u128, u64) {
    (id.client.number, id.sequence)
}

fn of<T>(all: impl ExactSizeIterator<Item = T>, which: usize) -> Option<T> {
    let mut all = all;
    let count = all.len();
    all.nth(which.checked_rem(count)?)
}

proptest! {
    /// Each request has at most one outcome, and this outcome is correct. Once the network works again and slow
    /// requests are given up, new requests succeed.
    #[test]
    fn every_request_has_one_outcome_and_it_is_true(
        events in proptest::collection::vec(events(), 0..200),
    ) {
        let mut world = World::new();
        events.into_iter().for_each(|event| world.happen(event));
        world.be_kind(20);
        (0..world.open.len()).for_each(|_| world.happen(Event::GiveUp(0)));
        prop_assert!(world.session.is_idle());
        let applied = world.applied.len();
        world.happen(Event::Close);
        world.happen(Event::Propose);
        world.be_kind(20);
        prop_assert!(world.session.is_idle() && world.applied.len() > applied);
    }
}

fn asked() -> (Session, RequestId) {
    let mut session = session(1).open_from_the_start();
    session.propose([1][..].into(), &mut Asking::default());
    (session, RequestId { client: ClientId::original(1), sequence: 0 })
}

fn outcome(asking: Asking) -> Option<Outcome> {
    asking.settled.into_iter().next().map(|settled| settled.outcome)
}

#[test]
fn a_broken_session_is_noticed() {
    let (sound, id) = asked();
    assert_eq!((sound.invariants(), sound.follows(&sound)), (Ok(()), Ok(())));
    let broken = |breaks: fn(&mut Session)| {
        let mut session = sound.clone();
        breaks(&mut session);
        session.invariants().and_then(|()| session.follows(&sound)).unwrap_err()
    };
    let opening = |it: &mut Session| {
        it.lease = Lease::Opening { answered: false, overdue: false, asked: LeaderId(0) };
    };
    assert!(broken(opening).contains("nothing waits"));
    let closed = |it: &mut Session| {
        it.lease = Lease::Closed;
        let handle = it.number_next();
        it.waiting.push_back((handle, None));
    };
    assert!(broken(closed).contains("no lease is asked for"));
    assert!(broken(|it| it.waiting.push_back((Handle(7), None))).contains("still to be given"));
    assert!(broken(|it| it.waiting.push_back((Handle(0), None))).contains("one handle"));
    assert!(
        broken(|it| {
            it.sent = QueueMap::default();
            it.next = 0;
        })
        .contains("given again")
    );
    let mut later = sound.clone();
    later.floor = id.client.lease_start.next();
    assert!(sound.follows(&later).unwrap_err().contains("taken again"));
}

/// A request is rejected only if no leader can have queued or proposed it. If leaders no longer remember the request,
/// its outcome is unknown. After a refusal that is only temporary, the client sends the request again.
#[test]
fn a_refusal_ends_a_request_unless_it_is_for_now() {
    let expected = |reason| match reason {
        Refusal::TooLarge => Some(Outcome::Rejected(Rejected::TooLarge)),
        Refusal::HistoryFull => Some(Outcome::Rejected(Rejected::HistoryFull)),
        Refusal::Expired | Refusal::Forgotten => Some(Outcome::Unknown(Unknown::Forgotten)),
        Refusal::StoreFull(_) => Some(Outcome::Unknown(Unknown::Silence)),
        Refusal::Malformed => Some(Outcome::Rejected(Rejected::Malformed)),
        Refusal::Deposed => Some(Outcome::Rejected(Rejected::Deposed)),
        Refusal::Overloaded | Refusal::WindowExceeded => None,
    };
    for reason in [
        Refusal::TooLarge,
        Refusal::HistoryFull,
        Refusal::Expired,
        Refusal::Forgotten,
        Refusal::StoreFull(StoreFull { bytes: 9, limit: 8, is_quota: false }),
        Refusal::Overloaded,
        Refusal::WindowExceeded,
        Refusal::Malformed,
        Refusal::Deposed,
    ] {
        let ((mut session, id), mut asking) = (asked(), Asking::default());
        session.on_message(LeaderId(0), Message::Refused { id, reason }, &mut asking);
        assert_eq!(outcome(asking), expected(reason), "{reason}");
        assert_eq!(
            session.client().is_none(),
            matches!(
                reason,
                Refusal::Expired | Refusal::StoreFull(_) | Refusal::TooLarge | Refusal::Malformed
            )
        );
    }
}

#[test]
fn a_client_goes_on_however_often_it_was_refused() {
    let full = Refusal::StoreFull(StoreFull { bytes: 9, limit: 8, is_quota: false });
    for reason in [full, Refusal::TooLarge] {
        for refusals in 0..4 * LIMITS().client_window {
            let mut world = World::new();
            for number in 0..=refusals + 1 {
                world.refusal = (1..=refusals).contains(&number).then_some(reason);
                world.happen(Event::Propose);
                world.be_kind(3);
            }
            assert_eq!((world.applied.len(), world.open.len()), (2, 0), "{refusals}: {reason}");
        }
    }
}

#[test]
fn a_client_goes_on_after_giving_up_many_requests_between_two_that_wait() {
    let mut world = World::new();
    for _ in 0..9 {
        world.happen(Event::Propose);
    }
    for _ in 0..7 {
        world.happen(Event::GiveUp(1));
    }
    world.be_kind(10);
    assert_eq!((world.applied.len(), world.rejected.len()), (2, 7));
}

#[test]
fn what_is_given_up_is_rejected_only_if_it_was_never_sent() {
    let given_up = |session: &mut Session, handle| {
        let mut asking = Asking::default();
        session.give_up(Handle(handle), &mut asking);
        outcome(asking)
    };
    let (mut session, _) = asked();
    for number in 0..3 {
        session.propose([number][..].into(), &mut Asking::default());
    }
    assert_eq!(given_up(&mut session, 3), Some(Outcome::Rejected(Rejected::NoRoom)));
    assert_eq!(given_up(&mut session, 0), Some(Outcome::Unknown(Unknown::Silence)));
    assert_eq!(given_up(&mut session, 0), None, "once");
    assert_eq!(session.client(), None, "what comes next does not depend on it");
    for (primary, reason) in [(None, Rejected::NoPrimary), (Some(1), Rejected::NoPrimary)] {
        let mut session = self::session(1);
        session.propose([1][..].into(), &mut Asking::default());
        let answer = Message::NotOpened { number: 1, primary: primary.map(LeaderId) };
        session.on_message(LeaderId(0), answer, &mut Asking::default());
        assert_eq!(given_up(&mut session, 0), Some(Outcome::Rejected(reason)));
    }
    let mut session = self::session(1);
    session.propose([1][..].into(), &mut Asking::default());
    assert_eq!(given_up(&mut session, 0), Some(Outcome::Rejected(Rejected::Unreachable)));
    let (mut asking, large) = (Asking::default(), vec![0; LARGEST_COMMAND + 1]);
    session.propose(large.into(), &mut asking);
    assert!(asking.sends.is_empty() && asking.retry.is_none());
    assert_eq!(outcome(asking), Some(Outcome::Rejected(Rejected::TooLarge)));
}

/// Leaders refuse a request whose sequence number is two windows ahead of all sequence numbers that they have seen.
#[test]
fn what_is_not_sent_under_its_own_name_leaves_no_gap_in_the_sequences() {
    let (mut session, id) = asked();
    let earlier = ClientId::original(2);
    for sequence in 0..9 {
        let resumed = RequestId { client: earlier, sequence };
        session.resume(resumed, [1][..].into(), &mut Asking::default());
        session.propose(vec![0; LARGEST_COMMAND + 1].into(), &mut Asking::default());
    }
    let mut asking = Asking::default();
    session.propose([2][..].into(), &mut asking);
    let sent = asking.sends.into_iter().next().map(|(_, message)| message);
    let Some(Message::Request(command)) = sent else { panic!("{sent:?}") };
    assert_eq!(command.id.sequence, id.sequence + 1);
}

/// A primary gives the same lease for as long as its log has not grown.
#[test]
fn after_a_full_store_no_lease_is_taken_that_the_log_may_know() {
    let mut session = session(1);
    let client = |start| ClientId { lease_start: Instance(start), number: 1 };
    let hear = |session: &mut Session, message| {
        session.on_message(LeaderId(0), message, &mut Asking::default());
        session.client()
    };
    let id = |sequence| RequestId { client: client(5), sequence };
    let reason = Refusal::StoreFull(StoreFull { bytes: 1, limit: 1, is_quota: false });
    for _ in 0..4 {
        session.propose([1][..].into(), &mut Asking::default());
    }
    assert_eq!(hear(&mut session, Message::Opened(client(5))), Some(client(5)));
    assert_eq!(hear(&mut session, Message::Refused { id: id(0), reason }), None);
    assert_eq!(hear(&mut session, Message::Opened(client(5))), None, "a command is unanswered");
    let done = Done { instance: Instance(5), position: 0, answer: Answer::Panicked };
    hear(&mut session, Message::Reply { id: id(1), done });
    hear(&mut session, Message::Refused { id: id(2), reason });
    assert_eq!(hear(&mut session, Message::Opened(client(5))), None, "a command is done");
    assert_eq!(hear(&mut session, Message::Opened(client(6))), Some(client(6)));
}

/// Under the old lease, leaders would refuse the next request for ever, as too far ahead.
#[test]
fn after_giving_up_a_repeated_lease_is_not_taken() {
    let (mut session, id) = asked();
    let done = Done { instance: id.client.lease_start, position: 0, answer: Answer::Panicked };
    session.on_message(LeaderId(0), Message::Reply { id, done }, &mut Asking::default());
    for _ in 0..9 {
        let handle = session.propose([1][..].into(), &mut Asking::default());
        session.give_up(handle, &mut Asking::default());
    }
    session.propose([2][..].into(), &mut Asking::default());
    let later = ClientId { lease_start: id.client.lease_start.next(), ..id.client };
    for (opened, taken) in [(id.client, None), (later, Some(later))] {
        session.on_message(LeaderId(0), Message::Opened(opened), &mut Asking::default());
        assert_eq!(session.client(), taken);
    }
}

/// The client accepts an answer to `Open` only while it waits for a lease, and only if the new
/// lease does not start before the last lease.
#[test]
fn a_late_lease_is_not_taken() {
    let opened = |session: &mut Session, number, start| {
        let client = ClientId { lease_start: Instance(start), number };
        session.on_message(LeaderId(0), Message::Opened(client), &mut Asking::default());
        session.client().map(|client| client.lease_start.0)
    };
    let mut session = session(1);
    assert_eq!(opened(&mut session, 1, 5), None, "nobody asked");
    let handle = session.propose([1][..].into(), &mut Asking::default());
    assert_eq!(opened(&mut session, 2, 5), None, "of another client");
    assert_eq!(opened(&mut session, 1, 5), Some(5));
    assert_eq!(opened(&mut session, 1, 9), Some(5), "it has one");
    let id = RequestId { client: session.client().unwrap(), sequence: handle.0 };
    session.propose([2][..].into(), &mut Asking::default());
    let expired = Message::Refused { id, reason: Refusal::Expired };
    session.on_message(LeaderId(0), expired, &mut Asking::default());
    session.propose([3][..].into(), &mut Asking::default());
    assert_eq!(opened(&mut session, 1, 5), None, "that one has run out");
    assert_eq!(opened(&mut session, 1, 6), Some(6));
}

/// If a redirect names the leader that was silent at the last retry, the client asks the next
/// leader.
#[test]
fn an_outdated_hint_is_not_followed() {
    let (mut session, id) = asked();
    let sent = |session: &mut Session, from, primary| {
        let mut asking = Asking::default();
        let hint = Message::Redirect { id, primary: Some(LeaderId(primary)) };
        session.on_message(LeaderId(from), hint, &mut asking);
        asking.sends.first().map(|(leader, _)| leader.0)
    };
    session.on_retry(&mut Asking::default());
    session.on_retry(&mut Asking::default());
    assert_eq!(session.leader(), LeaderId(1), "the first was silent");
    assert_eq!(sent(&mut session, 1, 0), Some(2));
    assert_eq!(sent(&mut session, 2, 0), Some(0), "two say so: only a message was lost");
    assert_eq!(sent(&mut session, 0, 1), None, "one hint between two retries");
}

/// If a round trip takes longer than the retry timer, all answers are late.
#[test]
fn late_answers_do_not_multiply_what_is_sent() {
    let most_sent = |rules| {
        let (mut session, mut under_way) = (session(1), VecDeque::from(vec![vec![]; 4]));
        session.propose([1][..].into(), &mut Asking::by(rules));
        let sent = |_| {
            let mut asking = Asking::by(rules);
            session.on_retry(&mut asking);
            for (from, _) in under_way.pop_front().into_iter().flatten() {
                let hint = Message::NotOpened { number: 1, primary: Some(LeaderId(0)) };
                session.on_message(from, hint, &mut asking);
            }
            under_way.push_back(asking.sends);
            under_way.back().map_or(0, Vec::len)
        };
        (0..100).map(sent).max()
    };
    assert!(most_sent(&PAXOS) <= Some(2));
    assert!(most_sent(&Rules { sends_on: |_, _| true, ..PAXOS }) > Some(20));
}

#[test]
fn a_retry_goes_to_the_leader_that_the_caller_names() {
    let (mut session, _) = asked();
    assert_eq!(session.leaders(), usize::from(LEADERS));
    let mut asking = Asking::default();
    // The first retry only finds the request overdue.
    for _ in 0..2 {
        session.retry_at(LeaderId(2), &mut asking);
    }
    assert_eq!(Vec::from_iter(asking.sends.iter().map(|(leader, _)| *leader)), [LeaderId(2)]);
}

#[test]
fn a_name_under_which_only_some_pieces_are_stored_is_not_done() {
    let (mut session, mut asking) = (session(1), Asking::default());
    let id = RequestId { client: ClientId::original(9), sequence: 0 };
    session.resume(id, vec![7; 3 * MAX_COMMAND].into(), &mut asking);
    assert_eq!(asking.sends.len(), 1);
    let done = Done { instance: Instance(3), position: 2, answer: INCOMPLETE };
    session.on_message(LeaderId(0), Message::Reply { id, done }, &mut asking);
    assert_eq!(asking.settled[0].outcome, Outcome::Rejected(Rejected::NoRoom));
}

#[test]
fn only_a_request_beyond_two_windows_leaves_a_gap_when_it_is_given_up() {
    for (handle, leaves_gap) in [(4, false), (5, true)] {
        let (mut session, _) = asked();
        for _ in 0..5 {
            session.propose([1][..].into(), &mut Asking::default());
        }
        session.give_up(Handle(handle), &mut Asking::default());
        assert_eq!(session.has_skipped, leaves_gap);
    }
}
