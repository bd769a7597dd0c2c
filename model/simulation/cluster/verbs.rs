//! What can be done to a cluster. Members are numbered as in the file of all machines.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::agenda::Due;
use super::disk::{Flakiness, Slowness};
use super::environment::Time;
use super::exit::{Cause, Exit};
use super::member::{Launch, Standing, StartOptions};
use super::settings::SLOW_SYNC;
use super::{Cluster, Event};
use crate::config::ClusterConfig;
use crate::wire::datagram::Datagram;

/// An address that no party of the cluster has.
const NOBODY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);

/// Processes.
impl Cluster {
    /// Starts a member. After several faults that keep it down, it needs one call for each.
    pub fn start(&mut self, member: usize) {
        let kept_down = &mut self.members[member].kept_down;
        *kept_down = kept_down.saturating_sub(1);
        self.start_after(member, Duration::ZERO);
    }

    /// Starts a member after this time, unless it runs by then, or a fault keeps it down.
    pub fn start_after(&mut self, member: usize, delay: Duration) {
        self.agenda.add(self.now + delay, Due::Start(member));
    }

    /// Kills the process of a member, and starts it again.
    pub fn restart(&mut self, member: usize) {
        self.members[member].end();
        self.start_after(member, Duration::ZERO);
    }

    /// Like [`restart`](Self::restart). The new process is killed too, once a disk has handled this number of system calls.
    pub fn restart_briefly(&mut self, member: usize, calls: usize) {
        self.restart(member);
        let roles = &self.members[member].roles;
        roles[calls % roles.len()].disk.works(Some(calls / roles.len()));
    }

    /// Kills the process of a member. It stays down until it is [started](Self::start).
    pub fn kill(&mut self, member: usize) {
        self.members[member].kept_down += 1;
        self.members[member].end();
    }

    /// Like [`kill`](Self::kill), once one of the member's disks has handled this number of further system calls.
    pub fn kill_after(&mut self, member: usize, calls: usize) {
        let member = &mut self.members[member];
        member.kept_down += 1;
        member.roles[calls % member.roles.len()].disk.works(Some(calls));
    }

    /// Shuts a member down in good order. It stays down until it is [started](Self::start).
    pub fn stop(&mut self, member: usize) {
        let local = self.members[member].machine.local(self.now);
        for index in 0..self.members[member].roles.len() {
            let role = &mut self.members[member].roles[index];
            let Some(mut running) = role.running.take() else { continue };
            role.clock.set(local);
            // The process ends anyway.
            let _ = running.host.hand_over();
            let by = running.host.me().id();
            running.host.into_state();
            let place = role.place;
            self.events.push_back(Event::Stop(by, running.log.take_traffic()));
            self.carry(place, &running.endpoint, local, running.endpoint.take_sent());
            self.agenda.add(self.now, Due::Close(place, running.endpoint));
        }
        self.kill(member);
    }

    /// From its next start on, the member lacks the newest version of the state machine.
    pub fn install_old_program(&mut self, member: usize) {
        let member = &mut self.members[member];
        member.software.is_old = true;
        member.software.was_rolled_back = member.installations > 0;
    }

    pub fn pause(&mut self, member: usize) {
        self.members[member].is_paused = true;
    }

    pub fn resume(&mut self, member: usize) {
        self.members[member].is_paused = false;
        for index in 0..self.members[member].roles.len() {
            self.resume_connections(self.members[member].roles[index].place);
        }
        self.wake_member(member);
    }

    fn wake_member(&mut self, member: usize) {
        for index in 0..self.members[member].roles.len() {
            self.wake(self.members[member].roles[index].place);
        }
    }

    pub(super) fn start_unless_kept_down(&mut self, number: usize) {
        let member = &self.members[number];
        let is_unused = matches!(member.standing, Standing::Spare | Standing::Lost);
        if is_unused || member.kept_down > 0 || member.is_up() {
            return;
        }
        let options = StartOptions { is_new: member.installations == 0, ..Default::default() };
        if let Err(exit) = self.start_with(number, &self.config.clone(), options) {
            self.on_exit(number, exit);
        }
    }

    /// Starts a member at once, with this file unless it has joined. After an error, its process must be ended.
    pub fn start_with(
        &mut self,
        number: usize,
        config: &ClusterConfig,
        options: StartOptions,
    ) -> Result<(), Exit> {
        let Cluster { settings, variant, topology, past, members, now, .. } = self;
        let member = &mut members[number];
        let launch = Launch { config, settings, variant: *variant, topology, past, options };
        let started = member.start(&launch, *now);
        let local = member.machine.local(*now);
        for role in &mut member.roles {
            // A slow disk has advanced the role's clock. An earlier turn would set it back.
            let took = role.clock.elapsed() - local;
            if let Some(running) = &mut role.running
                && took > SLOW_SYNC
            {
                running.free_at = *now + took;
            }
        }
        let name = member.name.clone();
        self.note(|| {
            format!("{name} {}", if started.is_ok() { "is started" } else { "cannot start" })
        });
        self.wake_member(number);
        started
    }

    /// Opens the files of a running member, as a second process of it would.
    pub fn start_twice(&self, member: usize) -> Result<(), Exit> {
        let Cluster { config, settings, variant, topology, past, .. } = self;
        let options = StartOptions::default();
        let launch = Launch { config, settings, variant: *variant, topology, past, options };
        let member = &self.members[member];
        for role in &member.roles {
            member.prepare(role, &launch)?;
        }
        Ok(())
    }

    pub(super) fn on_exit(&mut self, number: usize, mut exit: Exit) {
        let member = &mut self.members[number];
        if member.disks().any(|disk| disk.has_ended()) {
            exit.cause = Cause::Killed;
        } else {
            // A process that ends with an error still saves what it saves at any stop.
            let local = member.machine.local(self.now);
            for role in &mut member.roles {
                if let Some(running) = role.running.take() {
                    role.clock.set(local);
                    running.host.into_state();
                }
            }
        }
        member.end();
        let name = member.name.clone();
        self.note(|| format!("{name} ends: {}", exit.words));
        self.events.push_back(Event::Exit(number, exit));
    }
}

/// Machines.
impl Cluster {
    /// Cuts the power of a member. Each part of its unsynced data survives with this probability.
    pub fn power_off(&mut self, member: usize, survival: f64) {
        self.kill(member);
        for role in &self.members[member].roles {
            role.disk.lose_power(|| self.random.f64() < survival);
        }
    }

    /// Cuts the power of a member for an instant. Its machine stays off if another fault has switched it off.
    pub fn reboot(&mut self, member: usize, survival: f64) {
        self.restart(member);
        for role in &self.members[member].roles {
            role.disk.lose_power(|| self.random.f64() < survival);
        }
    }

    /// Lets each sync of a member take this long, until [`speed_up`](Self::speed_up). `end` is the time of that
    /// call, if it is known.
    pub fn slow_down_until(&mut self, member: usize, sync: Duration, end: Option<Time>) {
        let member = &mut self.members[member];
        member.slow_until = Time::MAX;
        let until = end.map_or(Duration::MAX, |end| member.machine.local(end));
        for disk in member.disks() {
            disk.set_slowness(Some(Slowness { sync, until }));
        }
    }

    /// Gives a member's disks their usual speed again. A sync that is in progress still takes the longer time.
    pub fn speed_up(&mut self, member: usize) {
        let member = &mut self.members[member];
        member.slow_until = self.now;
        for role in &member.roles {
            role.disk.set_slowness(None);
            if let Some(running) = &role.running {
                member.slow_until = member.slow_until.max(running.free_at);
            }
        }
    }

    /// Holds up the syncs of all disks for this time, as shared storage may.
    pub fn stall(&mut self, time: Duration) {
        for member in &mut self.members {
            member.slow_until = member.slow_until.max(self.now + time);
            for disk in member.disks() {
                disk.stall_until(member.machine.local(self.now + time));
            }
        }
    }

    /// Makes the disks of a member full, or frees their space again.
    pub fn fill_disks(&mut self, member: usize, is_full: bool) {
        for disk in self.members[member].disks() {
            disk.fill(is_full);
        }
    }

    /// Lets the next sync of each disk of a member fail.
    pub fn fail_syncs(&mut self, member: usize) {
        for disk in self.members[member].disks() {
            disk.fail_sync();
        }
    }

    /// Makes the disks of a member flaky, or reliable again.
    pub fn set_flakiness(&mut self, member: usize, flakiness: Option<Flakiness>) {
        for disk in self.members[member].disks() {
            disk.set_flakiness(flakiness.map(|flakiness| (flakiness, self.random.fork())));
        }
    }

    /// Lets the wall clock of a member jump by this many milliseconds.
    pub fn step_clock(&mut self, member: usize, millis: i64) {
        for role in &self.members[member].roles {
            role.clock.step(millis);
        }
    }
}

/// The network. [`Links`](super::links::Links) has the verbs for cuts and noise.
impl Cluster {
    /// Sends this number of random datagrams from an unknown address to each role of a member.
    pub fn flood(&mut self, member: usize, datagrams: usize) {
        for role in &self.members[member].roles {
            for _ in 0..datagrams {
                let mut bytes = vec![0; self.random.usize(..40)];
                self.random.fill(&mut bytes);
                self.agenda.add(self.now, Due::Arrival(role.place, Datagram::new(NOBODY, bytes)));
            }
        }
    }

    /// Makes the next [change](super::keys::KeyFile) to half of the key files. Six calls are a rotation.
    pub fn change_keys(&mut self) {
        self.topology.key_steps += 1;
        let of_roles = self.roles().filter_map(|role| Some(&role.running.as_ref()?.endpoint));
        for endpoint in of_roles.chain(self.clients.iter().map(|slot| &slot.socket.endpoint)) {
            endpoint.read_keys(self.topology.key_steps);
        }
    }
}
