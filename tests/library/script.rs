//! A simulated cluster that a test drives step by step. All checkers of the simulator watch it, and fail the test.
//!
//! A [`Script`] has the verbs of its [`Cluster`], such as `kill`, `start`, `pause` and `stall`.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use synod_machine::kv::KvCommand;
use synod_paxos::limits::MAX_DATAGRAM;
use synod_paxos::{Answer, AnyStateMachine, Ballot, Limits, StateMachine, acceptor, leader};

use crate::client::net::Link as _;
use crate::env::Clock;
use crate::env::folder::Folder;
use crate::host::machine::readers::{Order, Wanted};
use crate::membership::party::{Party, RoleKind};
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::simulation::Options;
use crate::model::simulation::clients::Load;
use crate::model::simulation::clients::administrator::{Administrator, Plan};
use crate::model::simulation::clients::client::{Client, Pace};
use crate::model::simulation::clients::commands::{Commands, Mix};
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::{Carriage, Sent, messages_in};
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::links::Link;
use crate::model::simulation::cluster::machines::Program;
use crate::model::simulation::cluster::settings::{Machine, Settings};
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::Failure;
use crate::model::simulation::run::World;
use crate::model::simulation::scenario::{Scenario, Theme};
use crate::net::pump::Received;
use crate::status::{Report, StatusRequest};
use crate::storage::snapshots::is_snapshot;
use crate::wire::me::Me;
use crate::wire::{Framed, Header, encode_one};

pub(super) const MILLI: Duration = Duration::from_millis(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);

/// More bytes of commands than any script sends.
pub(super) const NO_SNAPSHOTS: u64 = 1 << 30;

/// The time for which a script waits for something that must happen.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the default settings of a cluster whose members all have both roles.
pub(super) fn members(count: usize) -> Settings {
    Settings::new(vec![Machine::USUAL; count])
}

/// Returns the settings of three members with acceptors, of which the first ones have leaders too. A snapshot is due
/// after `snapshot` bytes of commands.
pub(super) fn three_with(leaders: usize, snapshot: u64, machine: impl StateMachine) -> Settings {
    let mut machines = vec![Machine::USUAL; leaders];
    machines.resize(3, Machine::ACCEPTOR);
    Settings {
        program: Program::Given(AnyStateMachine::new(machine)),
        limits: Limits { snapshot, ..Limits::default() },
        ..Settings::new(machines)
    }
}

/// Returns a scenario without clients or faults.
pub(super) fn scenario(cluster: Settings) -> Scenario {
    Scenario {
        seed: 1,
        theme: Theme::Storms,
        cluster,
        load: Load::default(),
        faults: Vec::new(),
        healed_at: Time::ZERO,
        queries: None,
    }
}

pub(super) struct Script {
    pub(super) world: World,
    /// The client that sends the commands of [`ask`](Self::ask).
    asker: Option<usize>,
    /// The socket for the messages of [`send`](Self::send).
    socket: Option<Socket>,
    /// True if the test may have caused a fault since time has last passed.
    has_acted: bool,
}

impl Deref for Script {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.world.cluster
    }
}

impl DerefMut for Script {
    fn deref_mut(&mut self) -> &mut Cluster {
        self.has_acted = true;
        &mut self.world.cluster
    }
}

impl Script {
    /// Starts all members of a new cluster.
    pub(super) fn new(settings: Settings) -> Self {
        Script::of(&scenario(settings), Options::default())
    }

    /// Like [`new`](Self::new), with the seed and the clients of a scenario, and maybe with a mutant.
    pub(super) fn of(scenario: &Scenario, options: Options) -> Self {
        let mut world = World::new(scenario, options.0, Vec::new()).unwrap();
        // Spare machines bring an administrator who would make random changes.
        world.clients.administrator = None;
        for member in 0..world.cluster.members.len() {
            world.cluster.start(member);
        }
        Script { world, asker: None, socket: None, has_acted: false }
    }

    #[track_caller]
    pub(super) fn pass(&mut self, time: Duration) {
        let result = self.try_pass(time);
        self.expect(result);
    }

    pub(super) fn try_pass(&mut self, time: Duration) -> Result<(), Failure> {
        if std::mem::take(&mut self.has_acted) {
            self.world.on_fault()?;
        }
        self.world.pass(time)
    }

    /// Lets time pass until a condition holds, and returns how long that has taken.
    #[track_caller]
    pub(super) fn until(&mut self, mut holds: impl FnMut(&Script) -> bool) -> Duration {
        let began = self.now();
        while !holds(self) {
            assert!(self.now() < began + TIMEOUT, "this never happens");
            self.pass(MILLI);
        }
        self.now() - began
    }

    /// Lets the cluster converge, and checks all answers and states, as at the end of a seed's run.
    #[track_caller]
    pub(super) fn finish(&mut self) {
        let result = self.try_finish();
        self.expect(result);
    }

    pub(super) fn try_finish(&mut self) -> Result<(), Failure> {
        self.try_pass(Duration::ZERO)?;
        self.world.finish()
    }

    #[track_caller]
    fn expect(&self, result: Result<(), Failure>) {
        if let Err(failure) = result {
            panic!("after {:.3?}: {}", self.now(), failure.what);
        }
    }

    /// Waits for a primary that knows the whole log, and returns its member.
    #[track_caller]
    pub(super) fn primary(&mut self) -> usize {
        self.until(|script| script.current_primary().is_some());
        self.current_primary().unwrap()
    }

    #[track_caller]
    pub(super) fn leader(&self, member: usize) -> &leader::State {
        self.members[member].leader().expect("the leader runs")
    }

    #[track_caller]
    pub(super) fn acceptor(&self, member: usize) -> &acceptor::State {
        match self.members[member].roles.last().and_then(|role| role.state()) {
            Some(synod_paxos::State::Acceptor(acceptor)) => acceptor,
            _ => panic!("no acceptor runs"),
        }
    }

    /// Starts a member with this state machine. If it runs, it is killed first.
    pub(super) fn start_with_machine(&mut self, member: usize, machine: impl StateMachine) {
        self.members[member].software.machine = Some(AnyStateMachine::new(machine));
        self.members[member].end();
        self.start(member);
    }

    /// Removes the snapshots of a member that is down, as an operator does to mend its state.
    pub(super) fn remove_snapshots(&mut self, member: usize) {
        let mut disk = self.members[member].roles[0].disk.clone();
        for name in disk.files().keys().filter(|name| is_snapshot(name)) {
            disk.remove(name).unwrap();
        }
        self.members[member].has_damaged_snapshot = true;
    }

    /// Lets the program beside a member ask for a view. The member must have been started with `has_readers`.
    pub(super) fn order_view(&mut self, member: usize, wanted: Wanted) -> Arc<Order> {
        let leader = &self.members[member].roles[0];
        let (desk, _) = leader.running.as_ref().unwrap().desk.as_ref().unwrap();
        let order = desk.order(wanted, None);
        let place = leader.place;
        self.wake(place);
        order
    }

    /// Lets the administrator begin a change, once the founders are admitted.
    pub(super) fn begin_change(&mut self, plan: Plan) {
        self.until(|script| script.has_begun);
        self.has_acted = true;
        let World { cluster, clients, .. } = &mut self.world;
        let administrator =
            clients.administrator.get_or_insert_with(|| Administrator::scripted(cluster).unwrap());
        administrator.order(cluster, plan);
    }

    /// Waits until the administrator's change is complete, and returns how long that has taken.
    #[track_caller]
    pub(super) fn finish_change(&mut self) -> Duration {
        self.until(|script| script.world.clients.change().is_none())
    }

    #[track_caller]
    pub(super) fn change(&mut self, plan: Plan) -> Duration {
        self.begin_change(plan);
        self.finish_change()
    }

    /// Makes this member the primary.
    #[track_caller]
    pub(super) fn elect(&mut self, member: usize) {
        while self.primary() != member {
            self.change(Plan::HandOver(member));
        }
    }

    /// Returns each leader that has become primary so far, with the time.
    pub(super) fn elections(&self) -> &[(Time, Ballot)] {
        &self.world.checkers.elections.primaries
    }

    /// Cuts the links from all other members to this one. Returns them, for [`repair`](Self::repair).
    pub(super) fn deafen(&mut self, member: usize) -> Vec<Link> {
        self.cut((0..self.members.len()).map(|other| (other, member)).collect())
    }

    /// Cuts the links from this member to all others.
    pub(super) fn mute(&mut self, member: usize) -> Vec<Link> {
        self.cut((0..self.members.len()).map(|other| (member, other)).collect())
    }

    pub(super) fn isolate(&mut self, member: usize) -> Vec<Link> {
        [self.deafen(member), self.mute(member)].concat()
    }

    /// Cuts the links between two members.
    pub(super) fn separate(&mut self, one: usize, other: usize) -> Vec<Link> {
        self.cut(vec![(one, other), (other, one)])
    }

    fn cut(&mut self, links: Vec<Link>) -> Vec<Link> {
        self.links.cut(&links, 100);
        links
    }

    /// Drops the datagrams to a role that have more than this number of bytes, until `narrow` is cleared. The checker
    /// of progress does not know of that.
    pub(super) fn narrow_link(&mut self, member: usize, kind: RoleKind, bytes: usize) {
        let role = self.members[member].roles.iter().find(|role| role.kind == kind).unwrap();
        let place = role.place;
        self.narrow.insert(place, bytes);
    }

    pub(super) fn slow_down(&mut self, member: usize, sync: Duration) {
        self.slow_down_until(member, sync, None);
    }

    pub(super) fn repair(&mut self, links: &[Link]) {
        self.links.repair(links, 100);
    }

    /// Adds a client that sends small puts and gets, and returns its number.
    pub(super) fn add_client(&mut self, pace: Pace) -> usize {
        let World { cluster, clients, .. } = &mut self.world;
        let number = clients.own.len();
        let mix = Mix { keys: 3, ..Mix::default() };
        let commands = Commands::new(number as u64, Holder::Writer, &mix, cluster);
        let config = cluster.current_config.clone();
        let random = Rng::with_seed(number as u64);
        clients.own.push(Client::new(cluster, &config, commands, pace, random).unwrap());
        number
    }

    /// Adds a client that sends a request at this mean interval, without waiting for the answers.
    pub(super) fn add_load(&mut self, interval: Duration) -> usize {
        self.add_client(Pace { at_once: 64, pause: 2 * interval, ..Pace::PROBE })
    }

    /// Sends a command, and waits for its outcome. Returns the answer if it is done.
    #[track_caller]
    pub(super) fn ask(&mut self, command: &[u8]) -> Option<Answer> {
        let asker = self.asker.unwrap_or_else(|| self.add_client(Pace::default()));
        self.asker = Some(asker);
        let World { cluster, clients, .. } = &mut self.world;
        let client = &mut clients.own[asker];
        let before = client.exchanges.len();
        client.given.push_back(command.to_vec());
        cluster.wake_client(client.socket.place, cluster.now());
        self.until(|script| script.world.clients.own[asker].exchanges.len() > before);
        match &self.world.clients.own[asker].exchanges[before].told {
            Told::Done(done) => Some(done.answer.clone()),
            Told::Rejected | Told::Unknown => None,
        }
    }

    /// Sends a message as a client to the leader of a founder, once. No checker waits for an answer.
    pub(super) fn send(&mut self, member: usize, message: &impl Framed) {
        let client = Me::new(Party::Client, Arc::new(self.config.identity()));
        let header = client.header(self.members[member].roles[0].party, 0);
        self.send_as(Holder::Writer, header, member, message);
    }

    /// Like [`send`](Self::send), with any header. A script has one socket, with the key of its first message.
    pub(super) fn send_as(
        &mut self,
        holder: Holder,
        header: Header,
        member: usize,
        message: &impl Framed,
    ) {
        let cluster = &mut self.world.cluster;
        let socket = self.socket.get_or_insert_with(|| cluster.connect(holder));
        let leader = &cluster.members[member].roles[0];
        let frame = encode_one(header, message).unwrap();
        socket.clock.set(cluster.now());
        socket.endpoint.send_to(leader.place, &frame);
        cluster.end_client_turn(socket.place, None);
    }

    /// Takes all that has come in answer to [`send`](Self::send), and returns the messages of this type.
    pub(super) fn answers<M: Framed>(&mut self) -> Vec<M> {
        let Socket { endpoint, clock, place, .. } = self.socket.as_ref().expect("nothing was sent");
        let mut datagrams = Vec::new();
        while endpoint.has_news() {
            let mut bytes = vec![0; MAX_DATAGRAM];
            let received = endpoint.receive(&mut bytes, clock.now()).unwrap();
            let Received::Datagrams { length, .. } = received else { break };
            bytes.truncate(length);
            datagrams.push(Sent { at: self.now(), to: *place, bytes, by: Carriage::Memory });
        }
        messages_in(&datagrams)
    }

    /// Sends a message to the leader of a founder, and returns the answers of the next milliseconds.
    pub(super) fn exchange<M: Framed>(&mut self, member: usize, message: &impl Framed) -> Vec<M> {
        self.send(member, message);
        let round_trip = self.settings.network.longest_round_trip();
        self.pass((2 * round_trip).max(3 * MILLI));
        self.answers()
    }

    /// Returns what the leader of a founder has noticed, as it tells `synod status`.
    pub(super) fn reports(&mut self, member: usize) -> Vec<Report> {
        self.exchange(member, &StatusRequest::Noticed)
    }

    /// Waits until a put is done, and returns how long that has taken.
    #[track_caller]
    pub(super) fn put(&mut self) -> Duration {
        let began = self.now();
        let value = began.as_nanos().to_string().into_bytes();
        let put = KvCommand::Put { key: b"key".to_vec(), value }.encode().unwrap();
        assert!(self.ask(&put).is_some(), "the put is refused");
        self.now() - began
    }

    /// Returns for each request that is done the time at which it was sent, and the time at which it was done.
    pub(super) fn done(&self) -> impl Iterator<Item = (Time, Time)> {
        let is_done = |exchange: &&Exchange| matches!(exchange.told, Told::Done(_));
        let done = self.world.clients.exchanges().filter(is_done);
        done.map(|done| (Time::from_nanos(done.asked), Time::from_nanos(done.answered)))
    }
}
