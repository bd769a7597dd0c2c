//! The parties of a run that are no members: clients, and the tools of an operator. Their places follow those of the
//! roles, clients first.

use super::Failure;
use super::backups::BackupClient;
use super::changes::Administrator;
use super::client::Client;
use super::keys::Holder;
use super::member::{Member, Standing};
use super::network::{CLIENTS, End, Place};
use super::scenario::Time;
use super::watcher::{Source, Watcher};
use super::world::{Event, World};
use crate::config::{ClusterConfig, MemberConfig};
use crate::membership::identity::ClusterId;
use crate::storage::snapshots::MOST_HISTORIES;
use crate::wire::datagram::Datagram;

#[derive(Clone, Copy, Debug)]
enum Visitor {
    Client(usize),
    Backups,
    Administrator,
    Watcher,
}

const TOOLS: [Visitor; 3] = [Visitor::Backups, Visitor::Administrator, Visitor::Watcher];

impl World<'_> {
    /// Creates the visitors. `machines` are those of the founders, and the spare ones.
    pub(super) fn invite(&mut self, machines: Vec<MemberConfig>) -> Result<(), Failure> {
        let (scenario, config, net) = (self.scenario, &self.config, &self.net);
        let other = ClusterConfig { id: ClusterId(config.id.0 ^ 1), ..config.clone() };
        let clients = std::iter::repeat_n((config, Holder::Writer), scenario.load.clients)
            .chain(scenario.has_stranger.then_some((&other, Holder::Writer)))
            .chain(scenario.uses.intruder.map(|holder| (config, holder)));
        let clients = (0..).zip(clients).map(|(number, (config, holder))| {
            let who = (number, scenario.seed.wrapping_add(1_000 + number));
            Client::new(who, config, scenario, (net, holder, self.rules)).map_err(Failure::new)
        });
        let (seed, clients) = (scenario.seed, clients.collect::<Result<_, _>>()?);
        self.clients = clients;
        self.clients.iter_mut().for_each(|client| client.patience = scenario.client_timeout());
        self.backups = scenario.backups.map(|full| {
            let full = self.members.get(full).into_iter().flat_map(Member::disks);
            full.for_each(|(_, disk)| disk.refuse_snapshots(true));
            BackupClient::new(seed, config, net, self.machine.clone())
        });
        self.administrator =
            (!scenario.spares.is_empty()).then(|| Administrator::new(seed, config, machines, net));
        self.watcher = scenario.uses.watcher.then(|| Watcher::new(seed, config, net));
        Ok(())
    }

    fn visitor(&self, place: Place) -> Option<(Visitor, &End)> {
        let number = place.checked_sub(self.roles.len())?;
        let visitor = match number.checked_sub(self.clients.len()) {
            None => Visitor::Client(number),
            Some(tool) => *TOOLS.get(tool)?,
        };
        let end = match visitor {
            Visitor::Client(number) => &self.clients.get(number)?.end,
            Visitor::Backups => &self.backups.as_ref()?.end,
            Visitor::Administrator => &self.administrator.as_ref()?.end,
            Visitor::Watcher => &self.watcher.as_ref()?.end,
        };
        Some((visitor, end))
    }

    pub(super) fn arrive_at_visitor(&mut self, place: Place, datagram: Datagram) {
        if let Some((_, end)) = self.visitor(place) {
            end.bring(datagram);
            self.wake_visitor(place, self.now);
        }
    }

    pub(super) fn wake_visitors(&mut self) {
        let places = (self.roles.len()..).take(self.clients.len() + TOOLS.len());
        places.for_each(|place| self.wake_visitor(place, self.now));
    }

    fn wake_visitor(&mut self, place: Place, at: Time) {
        if self.visits.get(&place).is_none_or(|planned| at < *planned) {
            self.visits.insert(place, at);
            self.plan(at, Event::Wake(place));
        }
    }

    pub(super) fn visit(&mut self, place: Place) -> Result<(), Failure> {
        let Some((visitor, end)) =
            self.visitor(place).filter(|_| self.visits.get(&place) == Some(&self.now))
        else {
            return Ok(());
        };
        let end = end.clone();
        self.visits.remove(&place);
        let next = self.let_act(visitor)?;
        self.carry((place, CLIENTS, self.now), end.take_sent());
        next.into_iter().for_each(|at| self.wake_visitor(place, at));
        Ok(())
    }

    /// Returns the time of the visitor's next turn.
    fn let_act(&mut self, visitor: Visitor) -> Result<Option<Time>, Failure> {
        let now = self.now;
        match visitor {
            Visitor::Client(number) => {
                let Some(client) = self.clients.get_mut(number) else { return Ok(None) };
                let next = client.turn(now).map_err(Failure::new)?;
                client.invariants().map_err(Failure::new).map(|()| next)
            }
            Visitor::Backups => {
                let turn = self.backups.as_mut().map(|it| it.turn(now, &mut self.ledger));
                turn.transpose().map_err(Failure::new)
            }
            Visitor::Administrator => {
                let Some(mut admin) = self.administrator.take() else { return Ok(None) };
                let next = self.administer(&mut admin);
                self.administrator = Some(admin);
                next
            }
            Visitor::Watcher => {
                let sources = self.sources();
                let turn = self.watcher.as_mut().map(|it| it.turn(now, &sources, &self.ledger));
                turn.transpose().map_err(Failure::new)
            }
        }
    }

    /// The running roles of the members.
    fn sources(&self) -> Vec<Source> {
        let may_trim = self.scenario.may_exceed_limit(self.config.limits.snapshot)
            || self.judge.closed() > MOST_HISTORIES as u64;
        let members = self.members.iter().filter(|it| it.standing >= Standing::Leaving);
        let sources = members.flat_map(|member| &member.roles).filter_map(|role| {
            let (party, place) = (role.running.as_ref()?.host.me().party(), role.place);
            Some(Source { party, place, may_lack_instances: may_trim || role.disk.has_fetched() })
        });
        sources.collect()
    }
}
