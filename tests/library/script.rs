//! A simulated cluster that a test drives step by step. All checkers of the simulator watch it, and fail the test.
//!
//! A [`Script`] has the verbs of its [`Cluster`], such as `kill`, `start`, `pause` and `stall`.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use fastrand::Rng;

use crate::machine::kv::KvCommand;
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::simulation::Options;
use crate::model::simulation::clients::Load;
use crate::model::simulation::clients::client::{Client, Pace};
use crate::model::simulation::clients::commands::{Commands, Mix};
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::links::Link;
use crate::model::simulation::cluster::settings::{Machine, Settings};
use crate::model::simulation::failure::Failure;
use crate::model::simulation::run::World;
use crate::model::simulation::scenario::{Scenario, Theme};
use crate::paxos::{Answer, Ballot};

pub(super) const MILLI: Duration = Duration::from_millis(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);

/// The time for which a script waits for something that must happen.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the default settings of a cluster whose members all have both roles.
pub(super) fn members(count: usize) -> Settings {
    Settings::new(vec![Machine::USUAL; count])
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
        for member in 0..world.cluster.members.len() {
            world.cluster.start(member);
        }
        Script { world, asker: None, has_acted: false }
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
        let find = |script: &Script| {
            let mut members = script.members.iter();
            members.position(|member| member.leader().is_some_and(|leader| leader.is_current()))
        };
        self.until(|script| find(script).is_some());
        find(self).unwrap()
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
