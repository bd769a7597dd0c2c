//! Follows the changes of a cluster for one role: updates the addresses of its socket, and tells the embedding program.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::config::resolver::place;
use crate::config::{Address, ClusterConfig};
use crate::env::bell::Bell;
use crate::host::gossip::Observer;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::net::udp::Udp;
use crate::system::files::free_bytes;
use crate::wire::me::Me;
use crate::wire::trial::Room;

/// The number of events that wait for a slow reader. Beyond it, the oldest event is dropped.
const KEPT: usize = 64;

/// What a member knows about its cluster, after the primary, the members or the epoch have changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The number of the epoch.
    pub epoch: u32,
    /// The names of its members.
    pub members: Vec<String>,
    /// The member that this one takes for the primary. It may be out of date, so it cannot serve as a lock. It is
    /// always `None` at a member without a leader.
    pub primary: Option<String>,
    /// The names of those members that only follow.
    pub learners: Vec<String>,
}

/// What the roles of a member tell the tasks that wait for it.
#[derive(Clone, Debug, Default)]
pub(super) struct News {
    /// Rings at each event, and when a role begins to take part or ends.
    pub(super) bell: Bell,
    is_learner: Arc<AtomicBool>,
}

impl News {
    pub(super) fn is_learner(&self) -> bool {
        self.is_learner.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
pub(super) struct Announcer {
    config: ClusterConfig,
    /// The name of the role, such as "n2/leader".
    role: String,
    /// The folder of the role's journal.
    folder: PathBuf,
    /// The largest store that the member's memory allows, whatever the configuration says.
    memory: u64,
    socket: Weak<Udp>,
    last: Event,
    news: News,
    sender: Sender<Event>,
    pub(super) events: Receiver<Event>,
}

impl Announcer {
    pub(super) fn new(
        config: &ClusterConfig,
        (role, folder): (String, PathBuf),
        memory: u64,
        socket: &Arc<Udp>,
        news: &News,
    ) -> Self {
        let (sender, events) = bounded(KEPT);
        Announcer {
            config: config.clone(),
            role,
            folder,
            memory,
            socket: Arc::downgrade(socket),
            last: Event::default(),
            news: news.clone(),
            sender,
            events,
        }
    }

    fn place(&self, book: &[(Party, Address)]) {
        if let Some(socket) = self.socket.upgrade() {
            place(&socket, &Me::new(Party::Client, Arc::new(self.config.identity())), book);
        }
    }

    fn tell(&mut self, event: Event) {
        if self.last != event {
            self.last = event.clone();
            if self.sender.is_full() {
                let _ = self.events.try_recv();
            }
            let _ = self.sender.try_send(event);
            self.news.bell.ring();
        }
    }
}

impl Observer for Announcer {
    fn on_members(&mut self, membership: &Membership) -> Vec<Party> {
        let (book, seeds) = self.config.address_book(membership);
        self.place(&book);
        let own = membership.active().find(|listed| listed.name() == self.role);
        if let Some((_, words)) = own.and_then(|listed| self.config.overruled(listed)) {
            tracing::warn!(event = "epoch", role = self.role, "{words}");
        }
        let members = membership.members().into_iter().map(str::to_owned).collect();
        let learners = membership.learners().map(str::to_owned).collect();
        own.filter(|it| it.is_leader())
            .inspect(|it| self.news.is_learner.store(it.is_learner, Ordering::Relaxed));
        self.tell(Event { epoch: membership.epoch.number, members, learners, ..self.last.clone() });
        seeds
    }

    fn on_trial(&mut self, membership: &Membership, addresses: &[String]) -> Vec<Party> {
        let (book, tried) = self.config.trial_book(membership, addresses);
        // A party keeps its address until its name has another, and the last trial's must prove nothing.
        if let Some(socket) = self.socket.upgrade() {
            socket.addresses().renew(|party| !tried.contains(&party));
        }
        self.place(&book);
        tried
    }

    fn room(&self) -> Room {
        Room { memory: self.memory, disk: free_bytes(&self.folder).unwrap_or(Room::UNKNOWN.disk) }
    }

    fn on_primary(&mut self, primary: Option<String>) {
        self.tell(Event { primary, ..self.last.clone() });
    }
}
