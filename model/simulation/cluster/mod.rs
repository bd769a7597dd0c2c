//! A cluster in virtual time, with members, disks, clocks and a network.
//!
//! Members run the product's hosts, journals and actors. The cluster knows no seed and no checker. Its owner causes
//! faults by the [`verbs`], and lets time pass by calling [`Cluster::next_event`] in a loop.
//!
//! **Architecture invariant: faults lie in the simulator's disks, its network and its wrapper of the actor.** The
//! product's only switch for a fault drops datagrams: `Conditions::losses`, or `synod node --faults`.

mod agenda;
mod certificates;
pub mod disk;
pub mod endpoint;
pub mod environment;
pub mod exit;
pub mod keys;
pub mod links;
mod machine_folder;
pub mod machines;
pub mod member;
pub mod past;
pub mod processor;
mod quic;
pub mod role;
pub mod settings;
pub mod sockets;
pub mod summary;
pub mod traced;
pub mod turn;
mod upkeep;
mod verbs;
pub mod watched;
mod whole;

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use rustc_hash::FxBuildHasher;
use stateright::actor::Id;
use synod_paxos::{AnyStateMachine, leader};

use self::agenda::{Agenda, Due};
use self::disk::Disk;
use self::endpoint::{Carriage, Endpoint, Place, Sent, Topology, address, place_of};
use self::environment::{Disks, Time};
use self::exit::Exit;
use self::links::{CLIENTS, LOOPBACK_DELAY, Links};
use self::member::{Member, Standing, base};
use self::past::Past;
use self::role::{RECORDINGS, Role};
use self::settings::Settings;
use self::sockets::Slot;
use self::traced::TraceLevel;
use self::turn::{Turn, Unfinished};
use self::watched::{ActiveRules, Traffic};
use super::failure::Failure;
use super::mutants::ShellFault;
use crate::config::{BEGINS, ClusterConfig, ConfigError};
use crate::env::folder::Folder;
use crate::model::lab::chaos::plan::File;
use crate::net::quic::has_long_header;
use crate::net::udp::shared::take_leaders_frames;
use crate::wire::datagram::Datagram;

/// The code that the cluster runs: the product or a mutant, and how much it tells about its steps.
#[derive(Clone, Copy, Debug, Default)]
pub struct Variant {
    pub rules: ActiveRules,
    pub fault: Option<ShellFault>,
    pub level: TraceLevel,
}

/// Something that has happened in a cluster.
#[derive(Debug)]
pub enum Event {
    /// A role has taken a turn. Its datagrams leave once the owner asks for the next event.
    Turn(Box<Turn>),
    /// A role has shut down in good order, with these last messages.
    Stop(Id, Traffic),
    /// The process of this member has ended by itself, or has not started.
    Exit(usize, Exit),
    /// It is the turn of the client at this place, which must call [`Cluster::end_client_turn`].
    Client(Place),
    /// A line for the trace.
    Note(String),
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Statistics {
    pub turns: u64,
    /// The number of datagrams that have arrived.
    pub datagrams: u64,
    /// A hash of these datagrams and their times of arrival.
    pub digest: u64,
    /// The bytes that were sent from one member to another.
    pub bytes_between_members: u64,
    /// Those of them that are [upkeep], if the cluster [counts](Cluster::counts_upkeep) it.
    pub bytes_of_upkeep: u64,
    /// The bytes in the frames of clients whose key the members accept. Their packets would include the search for each
    /// path's size, which does not depend on the load.
    pub bytes_from_clients: u64,
    /// The number of QUIC's packets that were sent.
    pub packets: u64,
}

#[derive(Debug)]
pub struct Cluster {
    pub settings: Settings,
    pub variant: Variant,
    /// The file of the founders.
    pub config: ClusterConfig,
    /// The file of the current members, which an administrator keeps up to date.
    pub current_config: ClusterConfig,
    pub past: Past,
    pub members: Vec<Member>,
    pub links: Links,
    pub recordings: Disk,
    pub statistics: Statistics,
    /// To count upkeep, each frame is decoded once more. So only runs that need the count ask for it.
    pub counts_upkeep: bool,
    /// True once all founders have been admitted at the same time.
    pub has_begun: bool,
    /// The size of the largest datagram that reaches the role at each of these places, in bytes.
    pub narrow: std::collections::BTreeMap<Place, usize>,
    unused_machine: AnyStateMachine,
    topology: Topology,
    /// The member and the index of the role at each place. The places after these are those of clients.
    roles: Vec<(usize, usize)>,
    clients: Vec<Slot>,
    now: Time,
    random: Rng,
    agenda: Agenda,
    events: VecDeque<Event>,
    unfinished: Option<Unfinished>,
}

impl Cluster {
    /// Creates the machines. No member runs yet.
    pub fn new(settings: &Settings, variant: Variant, mut random: Rng) -> Result<Self, Failure> {
        let machine = settings.program.machine();
        let plain_config = parse(&settings.file(), &Past::default()).map_err(Failure::new)?;
        let past = Past::new(settings, &plain_config, &machine).map_err(Failure::new)?;
        let mut config = parse(&settings.file(), &past).map_err(Failure::new)?;
        if let Some(quorums) = settings.named_quorums() {
            config.quorums = quorums;
        }
        let all = parse(&settings.file_of_all_machines(), &past).map_err(Failure::new)?;
        let topology = Topology::of(settings, &all, variant.fault);
        let recordings = Disk::default();

        // The other leaders must fetch the state of the backup.
        let leaders = settings.founders().iter().filter(|machine| machine.has_leader).count();
        let with_backup = random.usize(leaders / 2 + 1..=leaders);
        let mut members = Vec::new();
        let mut roles = vec![(0, 0); topology.places.len()];
        for (number, (entry, machine)) in all.members.iter().zip(&settings.machines).enumerate() {
            let disks = Disks::default();
            disks.mount(Path::new(RECORDINGS), &recordings);
            if let Some(backup) = &past.backup
                && number < with_backup
            {
                disks.at(base()).replace(BEGINS, &backup.bytes).map_err(Failure::new)?;
            }
            let member = Member::new(
                &entry.name,
                *machine,
                &all,
                &topology,
                &disks,
                settings.buggify,
                &mut random,
            )
            .map_err(Failure::new)?;
            for (index, role) in member.roles.iter().enumerate() {
                roles[role.place] = (number, index);
            }
            members.push(member);
        }
        Ok(Cluster {
            settings: settings.clone(),
            variant,
            current_config: config.clone(),
            config,
            unused_machine: machine,
            past,
            members,
            links: Links::new(settings.network, random.fork()),
            recordings,
            statistics: Statistics::default(),
            counts_upkeep: false,
            has_begun: false,
            narrow: Default::default(),
            topology,
            roles,
            clients: Vec::new(),
            now: Time::ZERO,
            random,
            agenda: Agenda::default(),
            events: VecDeque::new(),
            unfinished: None,
        })
    }

    pub fn now(&self) -> Time {
        self.now
    }

    /// Lets time pass until something happens. Returns `None` if nothing happens before `limit`, which is then the time.
    pub fn next_event(&mut self, limit: Time) -> Option<Event> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            if let Some(turn) = self.unfinished.take() {
                self.finish_turn(turn);
                continue;
            }
            let Some((at, due)) = self.agenda.take_before(limit) else {
                self.now = self.now.max(limit);
                return None;
            };
            self.now = at;
            match due {
                Due::Arrival(place, datagram) => self.deliver(place, datagram),
                Due::WholeFrame(place, frame) => self.deliver_whole(place, *frame),
                Due::LocalFrame(place, frame) => self.deliver_to_role(place, frame),
                Due::QuicFrame(place, endpoint, sent) => self.send_by_quic(place, &endpoint, *sent),
                Due::QuicTimer(place) => self.run_quic_timers(place),
                Due::Close(place, endpoint) => self.close_connections(place, &endpoint),
                Due::Turn(place) if self.is_role(place) => self.take_turn(place),
                Due::Turn(place) => self.begin_client_turn(place),
                Due::Start(member) => self.start_unless_kept_down(member),
            }
        }
    }

    /// Adds a line to the trace, if there is one.
    pub fn note(&mut self, words: impl FnOnce() -> String) {
        if self.variant.level != TraceLevel::Nothing {
            self.events.push_back(Event::Note(words()));
        }
    }

    /// Parses another file for this cluster, such as one with an operator's mistake.
    pub fn parse(&self, file: &File) -> Result<ClusterConfig, ConfigError> {
        parse(file, &self.past)
    }

    /// Returns the number of datagrams in flight, and of the few turns that are planned.
    pub fn in_flight(&self) -> usize {
        self.agenda.len()
    }

    /// Returns false for the place of a client.
    pub fn is_role(&self, place: Place) -> bool {
        place < self.roles.len()
    }

    /// Returns the number of the member that has a role at this place.
    pub fn member_at(&self, place: Place) -> usize {
        self.roles[place].0
    }

    pub fn role_at(&self, place: Place) -> &Role {
        let (member, index) = self.roles[place];
        &self.members[member].roles[index]
    }

    fn role_at_mut(&mut self, place: Place) -> &mut Role {
        let (member, index) = self.roles[place];
        &mut self.members[member].roles[index]
    }

    /// Returns the state machine of all members as it is before the first command. Each caller gets a clone, because a
    /// machine on disk that has been used shares its state with its later clones.
    pub fn new_state_machine(&self) -> AnyStateMachine {
        self.unused_machine.clone()
    }

    /// Returns the roles of all machines.
    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.members.iter().flat_map(|member| &member.roles)
    }

    /// Returns the members that the administrator wants the cluster to have.
    pub fn listed(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.standing == Standing::Listed)
    }

    pub fn listed_roles(&self) -> impl Iterator<Item = &Role> {
        self.listed().flat_map(|member| &member.roles)
    }

    /// Returns the states of the running leaders of the listed members.
    pub fn leaders(&self) -> impl Iterator<Item = &leader::State> {
        self.listed().filter_map(Member::leader)
    }

    /// Returns the listed member with the latest primary, if that knows all that was chosen before its election.
    ///
    /// A deposed primary that is cut off or paused still takes itself for the primary.
    pub fn current_primary(&self) -> Option<usize> {
        let (number, latest) = self
            .members
            .iter()
            .enumerate()
            .filter(|(_, member)| member.standing == Standing::Listed)
            .filter_map(|(number, member)| Some((number, member.leader()?)))
            .filter(|(_, state)| matches!(state.stance(), leader::Stance::Primary(_)))
            .max_by_key(|(_, state)| (state.epoch().number, state.stance().ballot()))?;
        latest.is_current().then_some(number)
    }

    pub fn all_are_admitted(&self) -> bool {
        self.listed_roles().all(Role::is_admitted)
    }

    /// Sends what the endpoint at this place has sent in a turn. `local` is what the sender's clock shows now.
    fn carry(&mut self, from: Place, endpoint: &Endpoint, local: Duration, all: Vec<Sent>) {
        for sent in all {
            let at = self.now + sent.at.saturating_sub(local);
            if self.counts_upkeep && self.is_between_members(from, sent.to) {
                self.statistics.bytes_of_upkeep += upkeep::bytes_in(&sent) as u64;
            }
            if !self.is_role(from) && self.accepts_client(from) {
                self.statistics.bytes_from_clients += sent.bytes.len() as u64;
            }
            match sent.by {
                Carriage::Memory => {
                    let frame = Datagram::new(self.address_of(from), sent.bytes);
                    self.agenda.add(at + LOOPBACK_DELAY, Due::LocalFrame(sent.to, frame));
                }
                Carriage::Network(..) if self.settings.has_quic => {
                    self.agenda.add(at, Due::QuicFrame(from, endpoint.clone(), Box::new(sent)));
                }
                Carriage::Network(..) => self.send_whole(from, endpoint, sent, at),
            }
        }
    }

    fn count_bytes(&mut self, from: Place, to: Place, bytes: usize) {
        if self.is_between_members(from, to) {
            self.statistics.bytes_between_members += bytes as u64;
        }
    }

    fn count_arrival(&mut self, place: Place, contents: u32) {
        let Statistics { digest, datagrams, .. } = &mut self.statistics;
        *digest = FxBuildHasher.hash_one((*digest, self.now, place as u64, contents));
        *datagrams += 1;
    }

    /// Returns the address at which the role at `peer` reaches the one at `place`, and from which it hears it.
    fn address_for(&self, peer: Place, place: Place) -> SocketAddr {
        let mut address = self.address_of(place);
        if self.is_between_members(place, peer)
            && self.settings.displaced == Some(self.member_at(place))
        {
            address.set_port(address.port() + 1 + self.members[self.member_at(place)].starts);
        }
        address
    }

    /// Puts a packet on its link.
    fn transmit(&mut self, from: Place, destination: SocketAddr, mut bytes: Vec<u8>) {
        let to = place_of(destination);
        let sent_at = self.now;
        let link = (self.machine_at(from), self.machine_at(to));
        self.count_bytes(from, to, bytes.len());
        if destination != self.address_for(from, to) {
            return;
        }
        let leaves_at = self.links.enqueue(link, bytes.len(), sent_at);
        let is_handshake = has_long_header(&bytes);
        tracing::trace!(
            ?sent_at,
            from,
            to,
            bytes = bytes.len(),
            is_handshake,
            ?leaves_at,
            "datagram"
        );
        let Some(leaves_at) = leaves_at else { return };
        let mut delays = self.links.delays(link, bytes.len());
        while let Some(delay) = delays.pop() {
            let mut copy =
                if delays.is_empty() { std::mem::take(&mut bytes) } else { bytes.clone() };
            // How far a damaged handshake gets depends on its bytes, which no seed fixes.
            if self.links.corrupt(&mut copy) && is_handshake {
                continue;
            }
            let datagram = Datagram::new(self.address_for(to, from), copy);
            self.agenda.add(leaves_at + delay, Due::Arrival(to, datagram));
        }
    }

    fn is_between_members(&self, from: Place, to: Place) -> bool {
        self.is_role(from) && self.is_role(to) && self.member_at(from) != self.member_at(to)
    }

    fn address_of(&self, place: Place) -> SocketAddr {
        address(self.topology.socket_of(place)).into()
    }

    fn machine_at(&self, place: Place) -> usize {
        self.roles.get(place).map_or(CLIENTS, |(member, _)| *member)
    }

    fn fits(&self, place: Place, datagram: &Datagram) -> bool {
        self.narrow.get(&place).is_none_or(|max| datagram.bytes.len() <= *max)
    }

    fn deliver(&mut self, place: Place, datagram: Datagram) {
        if !self.fits(place, &datagram) {
            return;
        }
        // No seed fixes the bytes of a packet.
        self.count_arrival(place, datagram.bytes.len() as u32);
        self.deliver_packet(place, datagram);
    }

    /// Gives a frame to the role at this place. If two roles share the port, the product decides who gets it.
    fn deliver_to_port(&mut self, place: Place, frame: Datagram) {
        let mut frames = vec![frame];
        self.role_at(place).local_link.divert_answers(&mut frames, 0);
        let Some(frame) = frames.pop() else { return self.wake_clients_of(self.member_at(place)) };
        let roles = &self.members[self.member_at(place)].roles;
        let ([leader, acceptor], true) = (&roles[..], self.settings.has_one_port) else {
            return self.deliver_to_role(place, frame);
        };
        let (leader, acceptor) = (leader.place, acceptor.place);
        let mut of_acceptor = vec![frame];
        let mut of_leader = take_leaders_frames(&mut of_acceptor, 0);
        if self.variant.fault == Some(ShellFault::GossipUndivided) && !of_acceptor.is_empty() {
            of_leader.clear();
        }
        for (place, frames) in [(leader, of_leader), (acceptor, of_acceptor)] {
            frames.into_iter().for_each(|frame| self.deliver_to_role(place, frame));
        }
    }

    /// Delivers a frame whose sender's key has been checked.
    fn deliver_frame(&mut self, place: Place, frame: Datagram) {
        if self.is_role(place) {
            self.deliver_to_port(place, frame);
        } else {
            self.deliver_to_client(place, frame);
        }
    }
}

fn parse(file: &File, past: &Past) -> Result<ClusterConfig, ConfigError> {
    let mut config: ClusterConfig = file.to_string().parse()?;
    config.begins = past.backup.as_ref().map(|backup| backup.begins);
    Ok(config)
}
