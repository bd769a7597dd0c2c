//! The turns of roles. Here the simulator takes the place of the product's message pump.

use std::time::Duration;

use stateright::actor::Id;
use synod_paxos::Invariants;

use super::agenda::Due;
use super::disk::Copies;
use super::endpoint::{Endpoint, Place, Sent};
use super::environment::{Disks, Time};
use super::exit::Exit;
use super::machines::ailing_if;
use super::role::{Receiver, Running};
use super::summary::Summary;
use super::watched::{Step, Traffic};
use super::{Cluster, Event};
use crate::host::liveness::keep_alive::MAX_BUSY;
use crate::host::stop::Stop;
use crate::model::simulation::mutants::ShellFault;
use crate::net::pump::Turn as _;
use crate::wire::datagram::Datagram;
use crate::wire::{Kind, open};

/// The duration of a turn without its datagrams and its syncs.
const TURN_TIME: Duration = Duration::from_micros(4);

/// The time that each datagram adds to a turn.
const DATAGRAM_TIME: Duration = Duration::from_micros(2);

/// What a role has done in one turn.
#[derive(Debug)]
pub struct Turn {
    pub place: Place,
    pub by: Id,
    /// The number of earlier turns since the role has started.
    pub number: u64,
    /// The number of datagrams that were waiting.
    pub queued: usize,
    /// True if the turn had no datagram, has applied nothing, and has left something that was already due.
    pub has_spun: bool,
    pub before: Summary,
    pub after: Summary,
    pub steps: Vec<Step>,
    pub traffic: Traffic,
    /// The result of the checks of the actor, of its host, and of its queue.
    pub invariants: Invariants,
    /// What the disk has kept from within the turn, if it was [watched](super::disk::Disk::watch).
    pub copies: Copies,
    /// True if the host has stopped with an error. The process ends with the next event.
    pub has_failed: bool,
}

/// The effects of a turn that wait until the cluster's owner has seen it. So a fault can hit exactly this turn.
#[derive(Debug)]
pub(super) struct Unfinished {
    place: Place,
    /// What the role's clock showed when the turn began.
    began: Duration,
    endpoint: Endpoint,
    sent: Vec<Sent>,
    exit: Option<Exit>,
}

impl Cluster {
    fn running_at(&mut self, place: Place) -> Option<&mut Running> {
        self.role_at_mut(place).running.as_mut()
    }

    pub(super) fn deliver_to_role(&mut self, place: Place, datagram: Datagram) {
        let now = self.now;
        let Some(running) = self.running_at(place) else { return };
        if running.busy_since.is_some()
            && now < running.free_at
            && self.answer_for(place, &datagram)
        {
            return;
        }
        let Some(running) = self.running_at(place) else { return };
        // The queue drops the datagram if it is full.
        running.inbox.push(datagram);
        let at = running.reads_at(now);
        self.plan_turn(place, at);
    }

    /// Offers a datagram to the keep-alive of a leader that is in a long turn. Returns true if that has answered it.
    fn answer_for(&mut self, place: Place, datagram: &Datagram) -> bool {
        let member = &self.members[self.member_at(place)];
        let local = member.machine.local(self.now);
        let role = self.role_at(place);
        let Some(Running { speaker: Some(speaker), busy_since: Some(since), .. }) = &role.running
        else {
            return false;
        };
        let busy_for = self.now - *since;
        if member.is_paused || !(speaker.interval..MAX_BUSY).contains(&busy_for) {
            return false;
        }
        // The role's clock is at the end of its turn.
        let end = role.clock.elapsed();
        role.clock.set(local);
        let is_answered = speaker.keep_alive.answerer(busy_for, &speaker.endpoint)(datagram);
        role.clock.set(end);
        let endpoint = speaker.endpoint.clone();
        self.carry(place, &endpoint, local, endpoint.take_sent());
        is_answered
    }

    /// Lets a role take a turn as soon as it is free.
    pub fn wake(&mut self, place: Place) {
        self.plan_turn(place, self.now);
    }

    /// Plans a turn of a role, unless an earlier one is planned.
    fn plan_turn(&mut self, place: Place, at: Time) {
        if self.members[self.member_at(place)].is_paused {
            return;
        }
        let Some(running) = self.running_at(place) else { return };
        let at = at.max(running.free_at);
        if running.wakes_at.is_none_or(|planned| at < planned) {
            running.wakes_at = Some(at);
            self.agenda.add(at, Due::Turn(place));
        }
    }

    pub(super) fn take_turn(&mut self, place: Place) {
        let now = self.now;
        let (number, index) = self.roles[place];
        let member = &mut self.members[number];
        let began = member.machine.local(now);
        let neighbour = member.roles.iter().map(|role| role.place).find(|other| *other != place);
        let role = &mut member.roles[index];
        let Some(running) = &mut role.running else { return };
        if running.wakes_at.take_if(|at| *at == now).is_none() || member.is_paused {
            return;
        }

        // The first turn does not wait for the quick syncs of the start.
        assert!(running.turns == 0 || role.clock.elapsed() <= began, "a role's clock goes back");
        running.processor.set_cost(member.machine.apply);
        let queued = running.inbox.len();
        let mut batch = Vec::new();
        running.inbox.fill(&mut batch);
        let count = batch.len() as u32;
        role.clock.set(began + member.machine.receive * kibibytes(&batch));
        let before = Summary::of(running.host.state());
        let result = ailing_if(member.software.is_ailing, || running.host.turn(&mut batch));
        let ends = now + (role.clock.elapsed() - began) + TURN_TIME + DATAGRAM_TIME * count;
        // A clock that runs slow needs longer to reach the end of a long turn.
        let ends = ends.max(member.machine.global(role.clock.elapsed()));
        running.free_at = ends;
        let after = Summary::of(running.host.state());
        let has_applied = after.chosen > before.chosen;
        running.busy_since = (has_applied && !member.machine.apply.is_zero()).then_some(now);
        let has_more = running.inbox.len() > 0;
        let deadline = running.host.deadline().map(|at| role.clock.until(at));
        let calls_neighbour = neighbour.is_some_and(|neighbour| send_local(running, neighbour));

        let endpoint = running.endpoint.clone();
        let sent = endpoint.take_sent();
        let by = running.host.me().id();
        // A member that joins may get another place than the one with which it has started.
        let steps = running.log.take_steps().into_iter().map(|step| Step { by, ..step }).collect();
        let turn = Turn {
            place,
            by,
            number: running.turns,
            queued,
            has_spun: count == 0 && !has_applied && deadline.is_some_and(|at| at <= began),
            before,
            after,
            steps: if result.is_ok() { steps } else { Step::cut_off(steps, &sent) },
            traffic: running.log.take_traffic(),
            invariants: running.invariants(&result, &member.files),
            copies: role.disk.end_watch(),
            has_failed: result.is_err(),
        };
        running.turns += 1;
        member.was_admitted = member.was_admitted || member.roles.iter().all(|it| it.is_admitted());
        let next = if has_more { Some(ends) } else { deadline.map(|at| member.machine.global(at)) };

        self.has_begun = self.has_begun || self.all_are_admitted();
        self.statistics.turns += 1;
        if let Some(neighbour) = neighbour {
            self.move_receivers(place, neighbour, calls_neighbour && !has_more, ends);
        }
        if let Some(next) = next {
            self.plan_turn(place, next);
        }
        self.events.push_back(Event::Turn(Box::new(turn)));
        self.unfinished =
            Some(Unfinished { place, began, endpoint, sent, exit: result.err().map(Exit::from) });
    }

    /// Returns the datagrams of the turn that the cluster's owner is seeing.
    pub fn sending(&self) -> &[Sent] {
        self.unfinished.as_ref().map_or(&[], |turn| &turn.sent)
    }

    /// Returns true if the turn that the cluster's owner is seeing has sent a frame of this kind, to a client or to a member.
    pub fn is_sending(&self, kind: Kind, to_client: bool) -> bool {
        self.sending().iter().any(|Sent { to, bytes, .. }| {
            (*to >= self.roles.len()) == to_client
                && open(bytes).is_ok_and(|frame| frame.kind == kind)
        })
    }

    pub(super) fn finish_turn(&mut self, turn: Unfinished) {
        let Unfinished { place, began, endpoint, sent, exit } = turn;
        self.carry(place, &endpoint, began, sent);
        if let Some(exit) = exit {
            self.on_exit(self.member_at(place), exit);
        }
    }

    /// Follows the threads that read the sockets of a member, after a turn of the role `own` that `ends` at this time.
    /// If the neighbour's thread has taken this turn, it goes back. If the role `calls` its neighbour, its own thread may
    /// take the neighbour's next turn.
    fn move_receivers(&mut self, own: Place, neighbour: Place, calls: bool, ends: Time) {
        let is_held = self.variant.fault == Some(ShellFault::HeldInVisit);
        let Some(other) = self.running_at(neighbour) else { return };
        if other.receiver == Receiver::Leaving {
            other.receiver = Receiver::BackAt(ends);
            if is_held {
                other.free_at = other.free_at.max(ends);
                other.wakes_at = None;
                self.wake(neighbour);
                return;
            }
        }
        if calls
            && other.free_at <= ends
            && other.host.is_quick()
            && let Some(running) = self.running_at(own)
        {
            running.receiver = Receiver::Leaving;
        }
    }
}

impl Running {
    /// Checks the role after a turn with this result.
    fn invariants(&self, result: &Result<(), Stop>, files: &Disks) -> Invariants {
        match result {
            Err(Stop::Broken(words)) => Err(words),
            Err(_) => Ok(()),
            Ok(()) => {
                self.log.invariants()?;
                self.inbox.invariants()?;
                self.endpoint.invariants()?;
                files.invariants()
            }
        }
    }
}

/// Returns the size of these datagrams, each rounded up to whole KiB.
fn kibibytes(datagrams: &[Datagram]) -> u32 {
    datagrams.iter().map(|datagram| datagram.bytes.len().div_ceil(1024) as u32).sum()
}

/// Sends the frames for the member's other role to its place, whatever address it has. Returns false if there are none.
fn send_local(running: &mut Running, neighbour: Place) -> bool {
    let mut frames = Vec::new();
    running.host.take_local(&mut frames);
    for frame in &frames {
        running.endpoint.send_to_neighbour(neighbour, &frame.bytes);
    }
    !frames.is_empty()
}
