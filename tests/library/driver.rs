//! Tests of the driver for client sessions, with simulated leaders and virtual time. Messages to leaders arrive at
//! once, unless a test slows the link down.

use std::assert_matches;
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_paxos::limits::MAX_COMMAND;
use synod_paxos::{
    Answer, ClientId, Command, Done, Instance, LeaderId, Message, Outcome, Refusal, Rejected,
    RequestId, Session, Settled, Unknown,
};

use crate::client::Client;
use crate::client::driver::{ClientError, Driver, SessionKey};
use crate::client::net::{Link, Net};
use crate::config::ClusterConfig;
use crate::env::Clock;
use crate::fixtures::common::environment;
use crate::membership::identity::ClusterId;
use crate::membership::party::Party;
use crate::model::simulation::cluster::environment::VirtualClock;
use crate::net::pump::Received;
use crate::net::quic::Ways;
use crate::wire::me::Me;
use crate::wire::notice::Notice;
use crate::wire::receipt::Receipt;
use crate::wire::{Framed, Kind, encode_one, open};

fn config() -> ClusterConfig {
    let mut config: ClusterConfig =
        ClusterConfig::sample("hand-made", 3, 7101).unwrap().parse().unwrap();
    // The sample has a random id, but the test needs a fixed one.
    config.id = ClusterId(1);
    config
}

type Sent = (Duration, LeaderId, Vec<Message>);

/// The size of the socket's buffer, in bytes.
const SEND_BUFFER: u32 = 100_000;

#[derive(Debug)]
struct Leaders {
    clock: VirtualClock,
    /// The only leader that answers; `None` if no leader does.
    primary: Option<LeaderId>,
    /// False if the primary receives requests, but does not answer them.
    answers: bool,
    without_address: BTreeSet<LeaderId>,
    cut_off: BTreeSet<LeaderId>,
    sent: Vec<Sent>,
    done: Vec<RequestId>,
    delay: Duration,
    /// The time that each byte takes on the link to the leaders, and when the link has sent all that it has.
    time_per_byte: Duration,
    link_free_at: Duration,
    /// The number of frames with commands that the link will lose.
    losses: usize,
    /// The timeout that the last frame has stated.
    timeout: Option<Duration>,
    /// Frames that the client has not received yet, each with its time of arrival.
    inbox: VecDeque<(Duration, Vec<u8>)>,
}

#[derive(Clone, Debug)]
struct HandMade(Arc<Mutex<Leaders>>);

impl HandMade {
    /// Creates leaders of which the first is the primary, and answers.
    fn new() -> Self {
        HandMade(Arc::new(Mutex::new(Leaders {
            clock: VirtualClock::default(),
            primary: Some(LeaderId(0)),
            answers: true,
            without_address: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            sent: Vec::new(),
            done: Vec::new(),
            delay: Duration::ZERO,
            time_per_byte: Duration::ZERO,
            link_free_at: Duration::ZERO,
            losses: 0,
            timeout: None,
            inbox: VecDeque::new(),
        })))
    }

    fn net(&self) -> Arc<Net> {
        let environment = environment(&self.0.lock().unwrap().clock, 1);
        Arc::new(Net::over(Box::new(self.clone()), &config(), environment))
    }

    fn say<T: Framed>(&self, from: Party, message: &T) {
        let header = Me::new(from, Arc::new(config().identity())).header(Party::Client, 0);
        let mut leaders = self.0.lock().unwrap();
        let arrives = leaders.clock.elapsed().max(leaders.link_free_at) + leaders.delay;
        leaders.inbox.push_back((arrives, encode_one(header, message).unwrap()));
    }

    fn sent(&self, is_wanted: fn(&Message) -> bool) -> Vec<(Duration, LeaderId)> {
        let leaders = self.0.lock().unwrap();
        let wanted = |(at, to, messages): &Sent| {
            let count = messages.iter().filter(|message| is_wanted(message)).count();
            vec![(*at, *to); count]
        };
        leaders.sent.iter().flat_map(wanted).collect()
    }
}

impl Leaders {
    fn answer(&mut self, message: Message) -> Option<Message> {
        let end = Instance(self.done.len() as u64);
        match message {
            Message::Open { number } => {
                Some(Message::Opened(ClientId { lease_start: end, number }))
            }
            Message::Request(Command { id, .. }) if self.answers && id.is_read() => {
                Some(Message::Refused { id, reason: Refusal::Forgotten })
            }
            Message::Request(Command { id, .. }) if self.answers => {
                let is_late = self.done.contains(&id);
                self.done.push(id);
                let done = Done { instance: end, position: end.0, answer: Answer::TooLong(1) };
                let reason = Refusal::Forgotten;
                Some(if is_late {
                    Message::Refused { id, reason }
                } else {
                    Message::Reply { id, done }
                })
            }
            _ => None,
        }
    }
}

impl Link for HandMade {
    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        let Party::Leader(leader) = to else { panic!("{to} is no leader") };
        let opened = open(frame).unwrap();
        if opened.kind == Kind::StatusRequest {
            return Ok(());
        }
        let messages: Vec<Message> = opened.messages().unwrap();
        let mut leaders = self.0.lock().unwrap();
        if leaders.cut_off.contains(&leader) {
            return Err(io::Error::other("cut off"));
        }
        let at = leaders.clock.elapsed();
        if leaders.link_free_at > at + leaders.time_per_byte * SEND_BUFFER {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        leaders.link_free_at =
            leaders.link_free_at.max(at) + leaders.time_per_byte * frame.len() as u32;
        leaders.timeout = opened.header.timeout();
        leaders.sent.push((at, leader, messages.clone()));
        if leaders.losses > 0 && messages.iter().any(is_request) {
            leaders.losses -= 1;
            return Ok(());
        }
        let mut answers = Vec::new();
        if leaders.primary == Some(leader) {
            answers.extend(messages.into_iter().filter_map(|message| leaders.answer(message)));
        }
        drop(leaders);
        answers.iter().for_each(|answer| self.say(to, answer));
        Ok(())
    }

    fn receive(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received> {
        let mut leaders = self.0.lock().unwrap();
        let now = leaders.clock.elapsed();
        let left = until.saturating_duration_since(leaders.clock.now());
        let next = leaders.inbox.front().map(|(arrives, _)| arrives.saturating_sub(now));
        leaders.clock.pass(next.map_or(left, |next| next.min(left)));
        let Some((_, bytes)) = leaders.inbox.pop_front_if(|_| next <= Some(left)) else {
            return Ok(Received::Nothing);
        };
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(Received::one(bytes.len(), SocketAddr::from(([192, 0, 2, 1], 1))))
    }

    fn addresses(&self, of: Party) -> Ways {
        let leaders = self.0.lock().unwrap();
        let is_known = |leader| !leaders.without_address.contains(&leader);
        let known = matches!(of, Party::Leader(leader) if is_known(leader));
        known.then(|| SocketAddr::from(([192, 0, 2, 1], 1))).into_iter().collect()
    }
}

fn patience() -> Duration {
    config().timing.retry.unwrap().start
}

fn is_open(message: &Message) -> bool {
    matches!(message, Message::Open { .. })
}

fn is_request(message: &Message) -> bool {
    matches!(message, Message::Request(command) if !command.id.is_read())
}

fn is_probe(message: &Message) -> bool {
    matches!(message, Message::Request(command) if command.id.is_read())
}

fn driver(leaders: &HandMade, sessions: usize) -> (Driver, Vec<SessionKey>) {
    let mut driver = Driver::new(leaders.net(), &config());
    let keys = (0..sessions).map(|_| driver.new_session().unwrap()).collect();
    (driver, keys)
}

fn propose(driver: &mut Driver, key: SessionKey, within: Duration) {
    let deadline = driver.now() + within;
    driver.propose(key, b"command"[..].into(), deadline).unwrap();
}

fn ends(driver: &mut Driver, count: usize) -> Vec<(SessionKey, Settled)> {
    let mut ended = Vec::new();
    while ended.len() < count {
        let until = driver.now() + Duration::from_secs(3600);
        driver.turn(until).unwrap();
        let next = || driver.next_ended().map(|it| (it.session, it.settled));
        ended.extend(std::iter::from_fn(next));
    }
    ended
}

fn outcome(driver: &mut Driver, key: SessionKey, within: Duration) -> Outcome {
    propose(driver, key, within);
    ends(driver, 1).remove(0).1.outcome
}

fn rest(driver: &mut Driver, time: Duration) {
    let until = driver.now() + time;
    while driver.now() < until {
        driver.turn(until).unwrap();
    }
}

/// Lets this time pass, takes the requests that end, and returns how many of them are done.
fn done_within(driver: &mut Driver, time: Duration) -> usize {
    let until = driver.now() + time;
    let mut done = 0;
    while driver.now() < until {
        driver.turn(until).unwrap();
        while let Some(ended) = driver.next_ended() {
            done += usize::from(matches!(ended.settled.outcome, Outcome::Done(_)));
        }
    }
    done
}

const LONG: Duration = Duration::from_secs(9);

#[test]
fn many_sessions_share_frames_and_each_gets_its_own_answer() {
    let leaders = HandMade::new();
    let (mut driver, keys) = driver(&leaders, 5);
    keys.iter().for_each(|key| propose(&mut driver, *key, LONG));
    let ended = ends(&mut driver, 5);
    let told: Vec<SessionKey> = ended.iter().map(|(key, _)| *key).collect();
    assert_eq!(told, keys);
    let names: Vec<RequestId> = ended.iter().map(|(_, settled)| settled.id.unwrap()).collect();
    assert!(ended.iter().all(|(_, settled)| matches!(settled.outcome, Outcome::Done(_))));
    let state = leaders.0.lock().unwrap();
    assert_eq!(state.done, names);
    assert!(names.windows(2).all(|pair| pair[0].client.number != pair[1].client.number));
    assert_eq!(state.sent[0].2.len(), 5, "all ask for a lease in one frame");
}

#[test]
fn a_silent_leader_is_left_after_a_while_and_an_unreachable_one_at_once() {
    let leaders = HandMade::new();
    leaders.0.lock().unwrap().primary = Some(LeaderId(2));
    let (mut driver, keys) = driver(&leaders, 1);
    assert_matches!(outcome(&mut driver, keys[0], LONG), Outcome::Done(_));
    let (first, then) = (patience(), patience() / 2);
    let asked = [Duration::ZERO, first, first + then].into_iter().zip([0, 1, 2].map(LeaderId));
    assert_eq!(leaders.sent(is_open), asked.collect::<Vec<_>>());
    assert_eq!(driver.session(keys[0]).map(Session::leader), Some(LeaderId(2)));

    let leaders = HandMade::new();
    leaders.0.lock().unwrap().primary = Some(LeaderId(1));
    leaders.0.lock().unwrap().cut_off.insert(LeaderId(0));
    leaders.0.lock().unwrap().delay = patience() / 3;
    let (mut driver, keys) = self::driver(&leaders, 1);
    assert_matches!(outcome(&mut driver, keys[0], LONG), Outcome::Done(_));
    assert_eq!(leaders.sent(is_open), [(patience() / 10, LeaderId(1))]);
}

/// Repeated requests would slow down a slow leader even more.
#[test]
fn a_slow_leader_is_not_asked_again_and_again() {
    let leaders = HandMade::new();
    leaders.0.lock().unwrap().delay = patience() * 3;
    let (mut driver, keys) = driver(&leaders, 1);
    let mut sent = Vec::new();
    for _ in 0..40 {
        let before = leaders.sent(is_request).len();
        assert_matches!(outcome(&mut driver, keys[0], LONG), Outcome::Done(_));
        sent.push(leaders.sent(is_request).len() - before);
    }
    assert!(sent[0] > 1, "it is not known yet how slow it is: {sent:?}");
    assert!(sent[20..].iter().all(|times| *times == 1), "{sent:?}");
}

#[test]
fn a_leader_without_an_address_is_not_asked_first() {
    let leaders = HandMade::new();
    leaders.0.lock().unwrap().without_address.extend([LeaderId(0), LeaderId(1)]);
    leaders.0.lock().unwrap().primary = Some(LeaderId(2));
    let (mut driver, keys) = driver(&leaders, 1);
    assert_matches!(outcome(&mut driver, keys[0], LONG), Outcome::Done(_));
    assert_eq!(leaders.sent(is_open), [(Duration::ZERO, LeaderId(2))]);
}

/// The outcome distinguishes a request that was never sent from a request without an answer.
#[test]
fn a_request_ends_at_its_deadline() {
    let leaders = HandMade::new();
    let (mut driver, keys) = driver(&leaders, 1);
    let elapsed = || leaders.0.lock().unwrap().clock.elapsed();
    leaders.0.lock().unwrap().primary = None;
    let within = patience() * 7 / 2;
    let unreachable = Outcome::Rejected(Rejected::Unreachable);
    assert_eq!((outcome(&mut driver, keys[0], within), elapsed()), (unreachable, within));
    let (mut state, start) = (leaders.0.lock().unwrap(), elapsed);
    (state.primary, state.answers) = (Some(LeaderId(0)), false);
    drop(state);
    let before = start();
    let silence = Outcome::Unknown(Unknown::Silence);
    let ended = outcome(&mut driver, keys[0], LONG);
    assert_eq!((ended, elapsed() - before), (silence, LONG));
    assert!(leaders.sent(is_request).len() > 3, "it was sent again and again");
}

/// While a session is idle, its lease may expire.
#[test]
fn a_session_takes_a_new_lease_after_a_long_rest() {
    let leaders = HandMade::new();
    let (mut driver, keys) = driver(&leaders, 1);
    for (pause, opened) in [(0, 1), (900, 1), (900, 1), (1_000, 2), (5_000, 3)] {
        rest(&mut driver, Duration::from_millis(pause));
        assert_matches!(outcome(&mut driver, keys[0], LONG), Outcome::Done(_));
        assert_eq!(leaders.sent(is_open).len(), opened, "after {pause} ms");
    }
    let done = leaders.0.lock().unwrap().done.clone();
    let leases: Vec<u64> = done.iter().map(|id| id.client.lease_start.0).collect();
    assert_eq!(leases, [0, 0, 0, 3, 4]);
    assert!(done.iter().map(|id| id.sequence).eq(0..5), "no sequence is given twice");
    // The session also gets a new lease if the driver did not run in the meantime.
    leaders.0.lock().unwrap().clock.pass(Duration::from_secs(2));
    assert_matches!(outcome(&mut driver, keys[0], LONG), Outcome::Done(_));
    assert_eq!(leaders.sent(is_open).len(), 4);
}

/// The first client has ended. The client that repeats the request gets the outcome.
#[test]
fn a_request_of_another_client_is_asked_again_under_its_name() {
    let leaders = HandMade::new();
    let (mut driver, keys) = driver(&leaders, 2);
    let client = ClientId { lease_start: Instance(0), number: 77 };
    let id = RequestId { client, sequence: 3 };
    for is_first in [true, false] {
        let deadline = driver.now() + LONG;
        let request = (id, b"command"[..].into());
        let handle = driver.resume(keys[1], request, deadline).unwrap();
        let (key, settled) = ends(&mut driver, 1).remove(0);
        assert_eq!((key, settled.handle, settled.id), (keys[1], handle, Some(id)));
        match settled.outcome {
            Outcome::Done(_) => assert!(is_first),
            outcome => assert_eq!(outcome, Outcome::Unknown(Unknown::Forgotten)),
        }
    }
    assert_eq!(leaders.0.lock().unwrap().done, [id, id]);
}

/// Each named request has its own lease.
#[test]
fn a_client_can_name_a_request_before_it_asks() {
    let leaders = HandMade::new();
    let mut client = Client::over(leaders.net(), &config()).unwrap();
    let within = patience() * 3;
    let first = client.name(within).unwrap();
    assert!(leaders.sent(is_request).is_empty());
    let done = client.ask_again(first, b"command", within).unwrap();
    assert_matches!(done, Outcome::Done(_));
    let second = client.name(within).unwrap();
    assert_eq!([first, second].map(|id| id.client.lease_start), [0, 1].map(Instance));
    assert_matches!(client.propose(b"command", within).unwrap(), Outcome::Done(_));
    leaders.0.lock().unwrap().primary = None;
    let unnamed = client.name(within).unwrap_err();
    assert!(matches!(unnamed, ClientError::Unnamed(Rejected::Unreachable)), "{unnamed}");
    leaders.0.lock().unwrap().primary = Some(LeaderId(0));
    assert_eq!(client.name(within).unwrap().client.lease_start, Instance(2));
    let own: Vec<u128> = leaders.0.lock().unwrap().done.iter().map(|id| id.client.number).collect();
    assert!(own[0] == first.client.number && own[1] != own[0], "names are another client's");
}

#[test]
fn a_client_notes_strangers_and_ignores_answers_to_no_question() {
    let leaders = HandMade::new();
    let (mut driver, keys) = driver(&leaders, 1);
    let cluster = config().identity().brief();
    leaders.say(Party::Leader(LeaderId(2)), &Notice { here: "n9/leader".to_owned(), cluster });
    let client = ClientId::original(5);
    let id = RequestId { client, sequence: 0 };
    leaders.say(Party::Leader(LeaderId(0)), &Message::Opened(client));
    leaders.say(Party::Leader(LeaderId(0)), &Message::Redirect { id, primary: None });
    leaders.say(Party::Client, &Message::Opened(client));
    assert_eq!(driver.stranger(), None);
    rest(&mut driver, Duration::from_secs(1));
    assert!(driver.stranger().unwrap().contains("n9/leader"), "{:?}", driver.stranger());
    assert!(leaders.0.lock().unwrap().sent.is_empty() && driver.next_ended().is_none());
    assert_matches!(outcome(&mut driver, keys[0], LONG), Outcome::Done(_));
}

#[test]
fn requests_that_are_given_up_end_at_once() {
    let leaders = HandMade::new();
    leaders.0.lock().unwrap().answers = false;
    let (mut driver, keys) = driver(&leaders, 2);
    propose(&mut driver, keys[0], LONG);
    rest(&mut driver, Duration::from_millis(1));
    leaders.0.lock().unwrap().primary = None;
    propose(&mut driver, keys[1], LONG);
    driver.give_up().unwrap();
    let ended = ends(&mut driver, 2);
    let outcomes: Vec<Outcome> = ended.into_iter().map(|(_, settled)| settled.outcome).collect();
    let unsent = Outcome::Rejected(Rejected::Unreachable);
    assert_eq!(outcomes, [Outcome::Unknown(Unknown::Silence), unsent]);
    assert_eq!(leaders.0.lock().unwrap().clock.elapsed(), Duration::from_millis(1));
}

const MILLI: Duration = Duration::from_millis(1);

/// Proposes this number of commands of this size.
fn propose_many(
    driver: &mut Driver,
    key: SessionKey,
    (count, bytes): (usize, usize),
    within: Duration,
) {
    let deadline = driver.now() + within;
    let command: Arc<[u8]> = vec![7; bytes].into();
    for _ in 0..count {
        driver.propose(key, Arc::clone(&command), deadline).unwrap();
    }
}

fn are_done(ended: &[(SessionKey, Settled)]) -> bool {
    ended.iter().all(|(_, settled)| matches!(settled.outcome, Outcome::Done(_)))
}

/// Each command takes longer than the retry timeout, and the socket holds only a few.
#[test]
fn a_slow_link_carries_each_command_once() {
    for (count, bytes) in [(40, 32_000), (2, 20 * MAX_COMMAND)] {
        let leaders = HandMade::new();
        leaders.0.lock().unwrap().time_per_byte = Duration::from_micros(2);
        let (mut driver, keys) = driver(&leaders, 1);
        propose_many(&mut driver, keys[0], (count, bytes), LONG);
        assert!(are_done(&ends(&mut driver, count)));
        assert_eq!(leaders.sent(is_request).len(), count);
        let busy = Duration::from_micros(2) * (count * bytes) as u32;
        let took = leaders.0.lock().unwrap().clock.elapsed();
        assert!(took < busy * 21 / 20, "the link was idle: {took:?}");
    }
}

#[test]
fn a_client_that_has_stood_still_reads_its_answers_and_repeats_nothing() {
    let leaders = HandMade::new();
    let (mut driver, keys) = driver(&leaders, 1);
    outcome(&mut driver, keys[0], LONG);
    leaders.0.lock().unwrap().delay = patience() * 3 / 4;
    propose_many(&mut driver, keys[0], (3, 1), LONG);
    rest(&mut driver, patience() / 2 + MILLI);
    leaders.0.lock().unwrap().clock.pass(2 * LONG);
    assert!(are_done(&ends(&mut driver, 3)));
    assert_eq!(leaders.sent(is_request).len(), 1 + 3);
}

#[test]
fn only_a_window_is_sent_to_a_silent_primary_and_the_rest_is_certainly_not_applied() {
    let leaders = HandMade::new();
    leaders.0.lock().unwrap().answers = false;
    let (mut driver, keys) = driver(&leaders, 1);
    propose_many(&mut driver, keys[0], (100, 32_000), LONG);
    rest(&mut driver, MILLI);
    assert_eq!(leaders.0.lock().unwrap().timeout, Some(LONG));
    let ended = ends(&mut driver, 100);
    let count = |outcome| ended.iter().filter(|(_, settled)| settled.outcome == outcome).count();
    assert_eq!(count(Outcome::Unknown(Unknown::Silence)), 9);
    assert_eq!(count(Outcome::Rejected(Rejected::NoRoom)), 91);
    assert_eq!(leaders.sent(is_request).len(), 9);
    driver.invariants().unwrap();

    let probes = leaders.sent(is_probe);
    let of_last = probes.iter().filter(|(_, leader)| *leader == LeaderId(2));
    let times: Vec<Duration> = of_last.map(|(at, _)| *at).collect();
    let pauses: Vec<Duration> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert_eq!((times[0], pauses[0]), (patience(), patience() / 2));
    assert_eq!(pauses.last(), Some(&(200 * MILLI)), "the client backs off");
}

#[test]
fn a_lost_command_is_repeated_alone_once_a_later_one_or_a_probe_is_answered() {
    for count in [1, 5] {
        let leaders = HandMade::new();
        leaders.0.lock().unwrap().losses = 1;
        let (mut driver, keys) = driver(&leaders, 1);
        propose_many(&mut driver, keys[0], (count, 32_000), LONG);
        assert!(are_done(&ends(&mut driver, count)));
        let sent = leaders.sent(is_request);
        assert_eq!((sent.len(), sent.last()), (count + 1, Some(&(patience(), LeaderId(0)))));
    }
}

#[test]
fn a_command_that_is_lost_again_and_again_is_repeated_less_often() {
    let leaders = HandMade::new();
    leaders.0.lock().unwrap().losses = 6;
    let (mut driver, keys) = driver(&leaders, 1);
    propose_many(&mut driver, keys[0], (1, 32_000), LONG);
    assert!(are_done(&ends(&mut driver, 1)));
    let sent = leaders.sent(is_request);
    let pauses: Vec<Duration> = sent.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
    assert!(pauses[0] <= patience() && pauses[5] >= 4 * patience(), "{pauses:?}");
}

#[test]
fn a_client_obeys_a_receipt_for_at_most_its_longest_timeout() {
    let receipts: [fn(RequestId, Duration) -> Receipt; 2] = [Receipt::taken, Receipt::refused];
    for receipt in receipts {
        for (wait, obeyed) in [(300 * MILLI, 300 * MILLI), (LONG, 20 * patience())] {
            let leaders = HandMade::new();
            leaders.0.lock().unwrap().answers = false;
            let (mut driver, keys) = driver(&leaders, 1);
            propose(&mut driver, keys[0], LONG);
            rest(&mut driver, MILLI);
            let client = driver.session(keys[0]).and_then(Session::client).unwrap();
            leaders
                .say(Party::Leader(LeaderId(0)), &receipt(RequestId { client, sequence: 0 }, wait));
            let ended = ends(&mut driver, 1).remove(0).1;
            assert_eq!(ended.outcome, Outcome::Unknown(Unknown::Silence), "a copy may be applied");
            let (repeated_at, _) = leaders.sent(is_request)[1];
            assert!((obeyed..obeyed * 5 / 2).contains(&repeated_at), "{repeated_at:?}");
        }
    }
}

#[test]
fn a_busy_primary_is_told_the_timeout_of_each_request() {
    let leaders = HandMade::new();
    leaders.0.lock().unwrap().answers = false;
    let (mut driver, keys) = driver(&leaders, 1);
    let stated = |driver: &mut Driver| {
        propose(driver, keys[0], LONG);
        propose(driver, keys[0], 300 * MILLI);
        rest(driver, MILLI);
        leaders.0.lock().unwrap().timeout.unwrap()
    };
    assert!(stated(&mut driver) > LONG / 2, "both share a frame");
    let client = driver.session(keys[0]).and_then(Session::client).unwrap();
    let receipt = Receipt::taken(RequestId { client, sequence: 0 }, 100 * MILLI);
    leaders.say(Party::Leader(LeaderId(0)), &receipt);
    rest(&mut driver, MILLI);
    assert!((299 * MILLI..=301 * MILLI).contains(&stated(&mut driver)));
}

#[test]
fn a_window_stops_doubling_once_answers_take_an_eighth_of_the_timeout() {
    let round_trip = 150 * MILLI;
    let sent_in_each_round_trip = |within| {
        let leaders = HandMade::new();
        let (mut driver, keys) = driver(&leaders, 1);
        outcome(&mut driver, keys[0], LONG);
        leaders.0.lock().unwrap().delay = round_trip;
        propose_many(&mut driver, keys[0], (400, 32_000), within);
        [(); 5].map(|()| {
            let before = leaders.sent(is_request).len();
            done_within(&mut driver, round_trip - MILLI);
            leaders.sent(is_request).len() - before
        })
    };
    let [patient, hasty] = [LONG, round_trip * 15 / 2].map(sent_in_each_round_trip);
    assert!(hasty[4] > 0 && patient[4] > 3 * hasty[4], "{patient:?} and {hasty:?}");
}

/// The link carries 500,000 bytes a second, and gets ten times as much.
#[test]
fn a_backlog_sends_the_commands_that_have_enough_time_left() {
    let time_per_byte = Duration::from_micros(2);
    for (bytes, within, carried) in
        [(31_000, 1000 * MILLI, 100), (8 * MAX_COMMAND, 1500 * MILLI, 30)]
    {
        let leaders = HandMade::new();
        leaders.0.lock().unwrap().time_per_byte = time_per_byte;
        let (mut driver, keys) = driver(&leaders, 1);
        let mut done = 0;
        for _ in 0..10 * carried {
            propose_many(&mut driver, keys[0], (1, bytes), within);
            done += done_within(&mut driver, time_per_byte * bytes as u32 / 10);
        }
        assert!(done >= carried * 8 / 10, "{done} of {carried}");
    }
}
