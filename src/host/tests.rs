//! Tests each service by itself, beside a real leader, but without a host, a journal or a network.

use std::assert_matches;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use stateright::actor::Id;
use synod_paxos::machine::Skipped;
use synod_paxos::*;

use super::clients::{Clients, Sender};
use super::core::Core;
use super::liveness::disk_latency::DiskLatency;
use super::liveness::timeouts::{Asked, Timeouts};
use super::machine::divergence::Divergence;
use super::machine::snapshots::Snapshots;
use super::machine::submitter::Submitter;
use super::membership::gossip::Gossip;
use super::outbox::{Input, Outbox, Parcel};
use super::stop::Stop;
use super::view::{Soundness, View};
use crate::config::ClusterConfig;
use crate::fixtures::common::environment;
use crate::fixtures::machines::{Sum, Touchy};
use crate::host::outbox::Origin;
use crate::membership::party::Party;
use crate::membership::{MemberRole, Membership};
use crate::model::simulation::cluster::disk::Disk;
use crate::model::simulation::cluster::environment::VirtualClock;
use crate::status::{BacklogReport, Panics, Report, StatusRequest, Versions};
use crate::storage::recording::Recorder;
use crate::storage::snapshots::Transfer;
use crate::wire::gossip::GossipMessage;
use crate::wire::me::Me;

const BALLOT: Ballot = Ballot { round: 1, leader: LeaderId(0) };
const ORIGIN: Origin =
    Origin { address: SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9), channel: 0 };
const PEERS: [Party; 2] = [Party::Leader(LeaderId(1)), Party::Leader(LeaderId(2))];

/// The first of three leaders. Its acceptors vote as soon as they are asked.
struct Bench {
    core: Core<Node>,
    out: Outbox,
    clock: VirtualClock,
}

impl Bench {
    fn follower(machine: impl StateMachine) -> Self {
        let config: ClusterConfig =
            ClusterConfig::sample("three", 3, 7101).unwrap().parse().unwrap();
        let (party, clock) = (Party::Leader(BALLOT.leader), VirtualClock::default());
        let role = config.role(party, Default::default(), AnyStateMachine::new(machine)).unwrap();
        let actor = Node::new(role, Saving::Changes, config.timing.clone());
        let me = Me::new(party, Arc::new(config.identity()));
        let mut core = Core::start(
            actor,
            me,
            &None,
            Recorder::default(),
            Arc::default(),
            environment(&clock, 1),
        );
        core.on_admitted(false, &mut Outbox::default());
        Bench { core, out: Outbox::default(), clock }
    }

    fn primary(machine: impl StateMachine) -> Self {
        let mut bench = Bench::follower(machine);
        bench.step(Input::Timer(Timer::Election));
        assert!(bench.core.view().is_primary());
        bench.core.end_turn().unwrap();
        bench.out = Outbox::default();
        bench
    }

    fn step(&mut self, input: Input<'_>) {
        self.core.step(input, &mut self.out);
        let is_to_acceptor = |(to, _): &mut _| matches!(Party::of(*to), Party::Acceptor(_));
        for (acceptor, message) in Vec::from_iter(self.out.messages.extract_if(.., is_to_acceptor))
        {
            let answer = match message {
                Message::Confirm { ballot, poll } => Message::Confirmed { ballot, poll },
                Message::Prepare { ballot, from, .. } => {
                    Message::Promise { ballot, from, votes: Vec::new(), next: None, end: None }
                }
                Message::Accept(batch) => Message::Accepted(batch),
                _ => continue,
            };
            self.step(Input::Message(acceptor, answer));
        }
    }

    fn pass(&mut self, millis: u64) {
        self.core.end_turn().unwrap();
        self.clock.pass(Duration::from_millis(millis));
        self.core.read_clock();
    }

    /// Calls a service, and returns what it has put into an empty outbox.
    fn call(&self, service: impl FnOnce(View<'_>, &mut Outbox)) -> Outbox {
        let mut out = Outbox::default();
        service(self.core.view(), &mut out);
        out
    }
}

fn client() -> Id {
    Id::from(1)
}

fn command(client: u128) -> Command {
    let id = RequestId { client: ClientId::original(client), sequence: 0 };
    Command { id, acknowledged: 0, payload: [].into() }
}

fn parcels(out: Outbox) -> Vec<Parcel> {
    out.parcels.into_iter().map(|(_, parcel)| parcel).collect()
}

#[test]
fn a_leader_that_is_told_to_stop_begins_no_command_after_a_long_one() {
    let applied = |first_takes: u64, is_stopped: bool| {
        let mut bench = Bench::primary(Sum::<1>::default());
        for number in 1..=2 {
            bench.step(Input::Requests(client(), &[command(number).view()]));
            bench.step(Input::Timer(Timer::Propose));
            bench.step(Input::Timer(Timer::Apply));
            bench.clock.pass(Duration::from_millis(first_takes));
            bench.core.read_clock();
            if is_stopped {
                bench.core.keep_alive.stop();
            }
            bench.core.end_turn().unwrap();
        }
        bench.core.view().leader().unwrap().executor().count()
    };
    assert_eq!([applied(2000, false), applied(1, true), applied(2000, true)], [2, 2, 1]);
}

#[test]
fn the_read_of_a_client_passes_although_those_of_members_fill_the_window() {
    let mut bench = Bench::primary(Sum::<1>::default());
    let read = |number| Command::local_read(RequestId::of_read(1, number), &[]);
    for number in 0..limits::MOST_READS as u64 {
        bench.step(Input::Own(read(number)));
    }
    let reads = [read(5000), read(5001)];
    let requests = [reads[0].view(), reads[1].view()];
    let sender = Sender { id: client(), quota: None, timeout: None };
    let (at_once, later) = Clients::default().split(sender, &requests, bench.core.view());
    assert_eq!((at_once.len(), later.len()), (1, 1));
}

#[test]
fn clients_wait_for_room_only_as_long_as_they_repeat_their_requests() {
    let (mut bench, mut clients) = (Bench::primary(Sum::<1>::default()), Clients::default());
    // After these quick commands, only the window limits how many the primary takes.
    for round in 5..13 {
        clients.begin_turn(bench.core.view());
        for number in round * 1024..(round + 1) * 1024 {
            bench.step(Input::Requests(client(), &[command(number).view()]));
        }
        bench.step(Input::Timer(Timer::Propose));
        clients.end_turn(bench.core.view(), &Outbox::default());
    }
    clients.begin_turn(bench.core.view());
    let commands = Vec::from_iter((0..5000).map(command));
    let requests = Vec::from_iter(commands.iter().map(Command::view));
    let older_client = Sender { id: client(), quota: None, timeout: None };
    let (at_once, later) = clients.split(older_client, &requests, bench.core.view());
    assert_eq!((at_once.len(), later.len()), (4096, 904));
    let out = &mut Outbox::default();
    assert!(clients.keep(older_client, later, bench.core.view(), out));
    assert!(clients.release(bench.core.view(), out).is_empty(), "the turn has had its share");
    bench.pass(2000);
    clients.keep(older_client, &later[903..], bench.core.view(), out);
    bench.pass(2000);
    clients.begin_turn(bench.core.view());
    let released = clients.release(bench.core.view(), out);
    assert!(released.iter().map(|(_, (it, _))| it).eq(&commands[4999..]));
}

/// Returns an idle primary that has measured commands of 20 ms, and a round trip of 200 ms. It has room for eight.
fn slow_primary() -> (Bench, Clients) {
    let (mut bench, mut clients) = (Bench::primary(Sum::<1>::default()), Clients::default());
    for round in 1..5 {
        clients.begin_turn(bench.core.view());
        for number in round * 10..(round + 1) * 10 {
            bench.step(Input::Requests(client(), &[command(number).view()]));
        }
        clients.pace(bench.core.view(), &mut Outbox::default());
        bench.step(Input::Timer(Timer::Propose));
        bench.pass(200);
        clients.pace(bench.core.view(), &mut Outbox::default());
        clients.end_turn(bench.core.view(), &Outbox::default());
    }
    (bench, clients)
}

#[test]
fn a_busy_primary_with_an_empty_queue_refuses_a_request_that_would_be_late() {
    let (mut bench, mut clients) = slow_primary();
    let mut is_taken = |bench: &Bench, millis| {
        let view = bench.core.view();
        let timeout = Some(Duration::from_millis(millis));
        let sender = Sender { id: client(), quota: None, timeout };
        let command = command(0);
        let requests = [command.view()];
        let mut out = Outbox::default();
        clients.begin_turn(view);
        let (at_once, later) = clients.split(sender, &requests, view);
        clients.keep(sender, later, view, &mut out);
        assert_eq!(out.tally.refused, later.len() as u64, "nothing is queued");
        !at_once.is_empty()
    };
    assert!(is_taken(&bench, 100), "an idle primary loses nothing by trying");
    for number in 1..4 {
        bench.step(Input::Requests(client(), &[command(number).view()]));
    }
    assert!(!is_taken(&bench, 100));
    assert!(is_taken(&bench, 1000));
}

#[test]
fn a_busy_primary_refuses_the_last_queued_request_if_it_has_become_late() {
    let released_and_refused = |in_flight: u128, waited: u64| {
        let (mut bench, mut clients) = slow_primary();
        for number in 1..=in_flight {
            bench.step(Input::Requests(client(), &[command(number).view()]));
        }
        let sender = Sender { id: client(), quota: None, timeout: Some(Duration::from_secs(1)) };
        let mut out = Outbox::default();
        clients.keep(sender, &[command(0).view()], bench.core.view(), &mut out);
        assert_eq!(out.tally.refused, 0, "the request is queued");
        bench.pass(waited);
        clients.begin_turn(bench.core.view());
        (clients.release(bench.core.view(), &mut out).len(), out.tally.refused)
    };
    assert_eq!(released_and_refused(3, 100), (1, 0));
    assert_eq!(released_and_refused(3, 900), (0, 1));
    assert_eq!(released_and_refused(0, 900), (1, 0), "an idle primary loses nothing by trying");
}

#[test]
fn the_submitter_activates_the_newest_version_that_all_leaders_have_named_in_one_poll() {
    let mut bench = Bench::primary(Sum::<3>::default());
    let mut submitter = Submitter::new(bench.core.view().environment, None);
    let mut poll = |newest: &[u32]| {
        for (peer, newest) in PEERS.into_iter().zip(newest.iter().copied()) {
            let report = Report::Versions(Some(Versions { newest, active: 1 }));
            submitter.on_report(peer, &report, bench.core.view());
        }
        bench.pass(500);
        let mut out = bench.call(|view, out| submitter.poll(1, view, out));
        out.inputs.drain(..).for_each(|input| bench.step(input));
        assert_eq!(parcels(out), [(); 2].map(|()| Parcel::StatusRequest(StatusRequest::Versions)));
        bench.step(Input::Timer(Timer::Propose));
        bench.core.view().leader().unwrap().executor().machine().active()
    };
    assert_eq!([poll(&[]), poll(&[3]), poll(&[3, 1]), poll(&[3, 2])], [0, 0, 1, 2]);
}

#[test]
fn snapshots_give_no_backup_of_a_state_that_is_in_doubt_or_differs() {
    let mut bench = Bench::primary(Sum::<1>::default());
    bench.step(Input::Message(client(), Message::Request(command(1))));
    bench.step(Input::Timer(Timer::Propose));
    let answer =
        |state, below| {
            let want = Transfer::Want(Instance(below));
            parcels(bench.call(|view, out| {
                Snapshots::default().on_transfer(client(), want, state, view, out)
            }))
        };
    assert_eq!(answer(Soundness::Sound, 2), [Parcel::Transfer(Transfer::Behind(Instance(1)))]);
    assert_eq!(answer(Soundness::Unresolved(Instance(0)), 2), [Parcel::Transfer(Transfer::Soon)]);
    let refusal = answer(Soundness::Diverged(Instance(0)), 0);
    assert_matches!(refusal[..], [Parcel::Transfer(Transfer::Failed(_))]);
}

#[test]
fn divergence_holds_the_reply_to_a_panic_until_the_other_leaders_have_panicked_too() {
    for (have_panicked, state) in
        [(true, Soundness::Sound), (false, Soundness::Diverged(Instance(0)))]
    {
        let mut bench = Bench::primary(Touchy::new(|_| true));
        let mut divergence = Divergence::open(Box::new(Disk::default())).unwrap();
        bench.step(Input::Message(client(), Message::Request(command(1))));
        bench.step(Input::Timer(Timer::Propose));
        let mut replies = |divergence: &mut Divergence| {
            divergence.poll(bench.core.view(), &mut bench.out);
            bench.out.messages.iter().any(|(_, it)| matches!(it, Message::Reply { .. }))
        };
        assert!(!replies(&mut divergence));
        assert_eq!(divergence.soundness(), Soundness::Unresolved(Instance(0)));
        let mut skipped = Skipped::default();
        skipped.instances.extend(have_panicked.then_some(Instance(0)));
        let panics = Panics { skipped, end: Instance(1), finals: [].into(), differs: false };
        PEERS.into_iter().for_each(|peer| divergence.hear(peer, panics.clone()));
        assert_eq!((replies(&mut divergence), divergence.soundness()), (have_panicked, state));
    }
}

/// They may have applied the command, and one of them would be the next primary.
#[test]
fn divergence_tells_no_client_of_a_panic_while_most_leaders_are_silent() {
    let mut bench = Bench::primary(Touchy::new(|_| true));
    let mut divergence = Divergence::open(Box::new(Disk::default())).unwrap();
    bench.step(Input::Message(client(), Message::Request(command(1))));
    bench.step(Input::Timer(Timer::Propose));
    let mut after = |millis: u64, divergence: &mut Divergence| {
        bench.pass(millis);
        divergence.poll(bench.core.view(), &mut bench.out);
        let replies = bench.out.messages.iter().any(|(_, it)| matches!(it, Message::Reply { .. }));
        (replies, divergence.finding(bench.core.view()).is_some())
    };
    assert_eq!(after(0, &mut divergence), (false, false));
    assert_eq!(after(60_000, &mut divergence), (false, true));
    let mut skipped = Skipped::default();
    skipped.instances.insert(Instance(0));
    let panics = Panics { skipped, end: Instance(1), finals: [].into(), differs: false };
    divergence.hear(PEERS[0], panics);
    assert_eq!(after(0, &mut divergence), (true, false));
}

#[test]
fn divergence_waits_longer_only_for_a_slow_leader_that_is_about_to_reach_the_panic() {
    for (window, is_awaited) in [(5, true), (4, false)] {
        let mut bench = Bench::primary(Touchy::new(|command| !command.is_empty()));
        let mut divergence = Divergence::open(Box::new(Disk::default())).unwrap();
        for number in 0..10 {
            let payload = if number == 9 { [1].into() } else { [].into() };
            let request = Message::Request(Command { payload, ..command(number + 1) });
            bench.step(Input::Message(client(), request));
            bench.step(Input::Timer(Timer::Propose));
            bench.step(Input::Timer(Timer::Apply));
        }
        let mut skipped = Skipped::default();
        skipped.instances.insert(Instance(9));
        let panics = Panics { skipped, end: Instance(10), finals: [].into(), differs: false };
        divergence.hear(PEERS[1], panics);
        let unresolved = Soundness::Unresolved(Instance(9));
        let mut is_unresolved_after = |millis: u64, applied: u64| {
            bench.pass(millis);
            let backlog = BacklogReport { applied: Instance(applied), window };
            divergence.on_backlog(PEERS[0], backlog, bench.core.view());
            divergence.poll(bench.core.view(), &mut bench.out);
            divergence.soundness() == unresolved
        };
        assert!(is_unresolved_after(0, 0) && is_unresolved_after(900, 0));
        assert_eq!(is_unresolved_after(900, 0), is_awaited);
        assert!(!is_unresolved_after(1000, 10), "a peer that is past the panic must report it");
    }
}

/// Lets a role tell the highest version that it speaks. Returns what the leader is to do then.
fn hear_version(
    bench: &Bench,
    gossip: &mut Gossip,
    role: &MemberRole,
    speaks: u8,
) -> Vec<Input<'static>> {
    let (name, disk, reached) = (role.name(), role.disk, Some(0));
    let told = GossipMessage { role: name, disk, speaks, reached, ..Default::default() };
    let out = bench.call(|view, out| gossip.hear(ORIGIN, role.party, &told, Vec::new, view, out));
    out.inputs.into()
}

#[test]
fn gossip_upgrades_once_all_roles_speak_the_next_version_and_stops_a_role_that_does_not() {
    let mut bench = Bench::primary(Sum::<1>::default());
    let old = bench.core.me.membership().version;
    bench.core.me.speaks = old + 1;
    let mut gossip = Gossip::new(Box::new(Disk::default()), DiskId::FOUNDER, bench.core.view().now);
    let roles = bench.core.me.membership().roles.clone();
    let mut closes = Vec::new();
    for role in &roles[1..] {
        assert!(closes.is_empty(), "{} has not spoken yet", role.name());
        closes.extend(hear_version(&bench, &mut gossip, role, old + 1));
    }
    closes.into_iter().chain([Input::Timer(Timer::Propose)]).for_each(|input| bench.step(input));
    let next = Gossip::news_of_actor(bench.core.view()).unwrap();
    assert_eq!((next.epoch.number, next.version), (1, old + 1));
    bench.core.me.speaks = old;
    assert_matches!(gossip.adopt(next, bench.core.view()), Err(Stop::OldProtocol { .. }));
}

#[test]
fn gossip_delays_an_upgrade_and_begins_to_wait_anew_after_a_rollback() {
    let mut bench = Bench::primary(Sum::<1>::default());
    let old = bench.core.me.membership().version;
    bench.core.me.speaks = old + 1;
    let mut gossip = Gossip::new(Box::new(Disk::default()), DiskId::FOUNDER, bench.core.view().now);
    gossip.upgrade_delay = Duration::from_secs(30);
    let roles = bench.core.me.membership().roles.clone();
    let mut upgrades_after = |seconds: u64, speaks| {
        bench.pass(1000 * seconds);
        let hear = |role| hear_version(&bench, &mut gossip, role, speaks);
        roles[1..].iter().flat_map(hear).count() > 0
    };
    for (seconds, speaks) in [(0, old + 1), (29, old + 1), (0, old), (9, old + 1), (29, old + 1)] {
        assert!(!upgrades_after(seconds, speaks));
    }
    assert!(upgrades_after(1, old + 1));
}

#[test]
fn gossip_refuses_a_change_that_names_another_version() {
    let bench = Bench::primary(Sum::<1>::default());
    let members = bench.core.me.membership();
    let mut gossip = Gossip::new(Box::new(Disk::default()), DiskId::FOUNDER, bench.core.view().now);
    let is_submitted = |version| {
        let close = Membership { version, ..members.draft() }.close().unwrap();
        let told = GossipMessage { close, ..Default::default() };
        let out =
            bench.call(|view, out| gossip.hear(ORIGIN, Party::Client, &told, Vec::new, view, out));
        !out.inputs.is_empty()
    };
    assert_eq!([members.version + 1, members.version].map(is_submitted), [false, true]);
}

const HEARTBEAT: Duration = Duration::from_millis(30);
const ELECTION: Duration = Duration::from_secs(1);

/// Sets an election timer whose range ends at this time. Returns the range from which its duration is drawn.
fn election_timeout(timeouts: &mut Timeouts, bench: &Bench, end: Duration) -> Range<Duration> {
    let view = bench.core.view();
    timeouts.on_election_timer(false, view);
    let duration = |fraction| {
        let asked = Asked { range: ELECTION..end, fraction };
        timeouts.duration(Timer::Election, &asked, &DiskLatency::default(), view)
    };
    duration(0.0)..duration(1.0)
}

#[test]
fn campaigns_come_soon_after_a_start_and_never_back_off_for_long() {
    let bench = Bench::follower(Sum::<1>::default());
    let mut timeouts = Timeouts::new(Some(HEARTBEAT));
    let ranges =
        [2, 2, 96].map(|factor| election_timeout(&mut timeouts, &bench, factor * ELECTION));
    let expected = [8 * HEARTBEAT..12 * HEARTBEAT, ELECTION..2 * ELECTION, ELECTION..4 * ELECTION];
    assert_eq!(ranges, expected);
}

#[test]
fn a_primary_that_has_resigned_tries_again_first_unless_that_has_decided_nothing() {
    let mut bench = Bench::primary(Sum::<1>::default());
    let mut timeouts = Timeouts::new(Some(HEARTBEAT));
    let mut is_first = |commands: &[Command]| {
        for command in commands {
            bench.step(Input::Message(client(), Message::Request(command.clone())));
            bench.step(Input::Timer(Timer::Propose));
        }
        while bench.core.view().is_primary() {
            // No acceptor gets these questions.
            bench.core.step(Input::Timer(Timer::Resend), &mut Outbox::default());
        }
        let range = election_timeout(&mut timeouts, &bench, 2 * ELECTION);
        bench.step(Input::Timer(Timer::Election));
        assert!(bench.core.view().is_primary());
        range.end == 8 * HEARTBEAT
    };
    assert_eq!([is_first(&[]), is_first(&[]), is_first(&[command(1)])], [true, false, true]);
}
