//! Follows the changes of a cluster for one role: updates the addresses of its socket, and tells the embedding program.

use std::sync::{Arc, Weak};

use crossbeam_channel::{Receiver, Sender, bounded};

use super::config::ClusterConfig;
use super::resolver::place;
use crate::runtime::host::Observer;
use crate::runtime::identity::{Me, Party};
use crate::runtime::membership::Membership;
use crate::runtime::udp::Udp;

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
    /// The member that this one takes for the primary. It may be out of date, so it cannot serve as a lock. It is always
    /// `None` at a member without a leader.
    pub primary: Option<String>,
}

#[derive(Debug)]
pub(super) struct Follower {
    config: ClusterConfig,
    socket: Weak<Udp>,
    last: Event,
    sender: Sender<Event>,
    pub(super) events: Receiver<Event>,
}

impl Follower {
    pub(super) fn new(config: &ClusterConfig, socket: &Arc<Udp>) -> Self {
        let (sender, events) = bounded(KEPT);
        Follower {
            config: config.clone(),
            socket: Arc::downgrade(socket),
            last: Event::default(),
            sender,
            events,
        }
    }

    fn tell(&mut self, event: Event) {
        if self.last != event {
            self.last = event.clone();
            if self.sender.is_full() {
                let _ = self.events.try_recv();
            }
            let _ = self.sender.try_send(event);
        }
    }
}

impl Observer for Follower {
    fn on_members(&mut self, membership: &Membership) -> Vec<Party> {
        let (book, seeds) = self.config.address_book(membership);
        if let Some(socket) = self.socket.upgrade() {
            place(&socket, &Me::new(Party::Client, Arc::new(self.config.identity())), &book);
        }
        let members = membership.members().into_iter().map(str::to_owned).collect();
        self.tell(Event { epoch: membership.epoch.number, members, ..self.last.clone() });
        seeds
    }

    fn on_primary(&mut self, primary: Option<String>) {
        self.tell(Event { primary, ..self.last.clone() });
    }
}
