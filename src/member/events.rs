//! Follows the changes of a cluster for one role: updates the addresses of its socket, and tells the embedding program.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crossbeam_channel::{Receiver, Sender, TryRecvError, bounded};
use synod_paxos::Term;

use crate::config::ClusterConfig;
use crate::config::key_watch::KeySource;
use crate::config::resolver::Resolver;
use crate::env::bell::Bell;
use crate::host::membership::gossip::Observer;
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::system::files::free_bytes;
use crate::wire::trial::Room;

/// The number of events that wait for a slow listener. Beyond it, the oldest event is dropped.
const KEPT: usize = 64;

/// What a member knows about its cluster, after the primary, its term, the members or the epoch have changed.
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
    /// The term of that primary, once this member has applied all commands of earlier terms. A command that is
    /// [conditional](crate::SharedClient::submit_in) on it has no effect after the next primary has taken over.
    pub term: Option<Term>,
    /// The names of those members that only follow.
    pub learners: Vec<String>,
}

/// The events of a member for one listener, from [`Member::subscribe`](crate::Member::subscribe).
///
/// A thread iterates over it, and a task under any async runtime awaits [`next_event`](Events::next_event). Both end when
/// the member has ended. The member never waits for a listener: it keeps the last 64 events for each.
#[derive(Debug)]
#[non_exhaustive]
pub struct Events {
    receiver: Arc<Receiver<Event>>,
    bell: Bell,
}

impl Events {
    /// Waits for the next event; `None` once the member has ended. Dropping the future loses no event.
    pub async fn next_event(&mut self) -> Option<Event> {
        self.bell.until(|| try_next(&self.receiver)).await
    }

    /// Returns the channel of this listener, to wait with a timeout or for several channels. It gets events for as long
    /// as this value lives.
    pub fn channel(&self) -> &Receiver<Event> {
        &self.receiver
    }
}

impl Iterator for Events {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.receiver.recv().ok()
    }
}

/// Returns `None` if a listener must wait, and `Some(None)` if the member has ended.
pub(super) fn try_next(receiver: &Receiver<Event>) -> Option<Option<Event>> {
    match receiver.try_recv() {
        Err(TryRecvError::Empty) => None,
        event => Some(event.ok()),
    }
}

#[derive(Debug, Default)]
struct Listeners {
    /// The current state; `None` before the first event.
    last: Option<Event>,
    /// Both ends of each listener's channel, in the order of subscription.
    channels: Vec<(Sender<Event>, Weak<Receiver<Event>>)>,
    has_ended: bool,
}

/// What the roles of a member tell the tasks that wait for it.
#[derive(Clone, Debug, Default)]
pub(super) struct News {
    /// Rings at each event, and when a role begins to take part or ends.
    pub(super) bell: Bell,
    is_learner: Arc<AtomicBool>,
    listeners: Arc<Mutex<Listeners>>,
}

impl News {
    pub(super) fn is_learner(&self) -> bool {
        self.is_learner.load(Ordering::Relaxed)
    }

    fn listeners(&self) -> MutexGuard<'_, Listeners> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn subscribe(&self) -> Events {
        let (sender, receiver) = bounded(KEPT);
        let receiver = Arc::new(receiver);
        let mut listeners = self.listeners();
        if let Some(current) = &listeners.last {
            let _ = sender.try_send(current.clone());
        }
        listeners.channels.retain(|(_, receiver)| receiver.strong_count() > 0);
        if !listeners.has_ended {
            listeners.channels.push((sender, Arc::downgrade(&receiver)));
        }
        Events { receiver, bell: self.bell.clone() }
    }

    fn publish(&self, event: Event) {
        let mut listeners = self.listeners();
        listeners.channels.retain(|(sender, receiver)| {
            let Some(receiver) = receiver.upgrade() else { return false };
            if sender.is_full() {
                let _ = receiver.try_recv();
            }
            sender.try_send(event.clone()).is_ok()
        });
        listeners.last = Some(event);
        // A waker may subscribe at once.
        drop(listeners);
        self.bell.ring();
    }

    fn end(&self) {
        let mut listeners = self.listeners();
        listeners.has_ended = true;
        listeners.channels.clear();
        drop(listeners);
        self.bell.ring();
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
    resolver: Resolver,
    last: Event,
    news: News,
    /// True for the one role of a member whose events the listeners get.
    publishes: bool,
}

impl Announcer {
    pub(super) fn new(
        config: &ClusterConfig,
        (role, folder): (String, PathBuf),
        memory: u64,
        resolver: Resolver,
        news: &News,
        publishes: bool,
    ) -> Self {
        Announcer {
            config: config.clone(),
            role,
            folder,
            memory,
            resolver,
            last: Event::default(),
            news: news.clone(),
            publishes,
        }
    }

    fn tell(&mut self, event: Event) {
        if self.publishes && self.last != event {
            self.last = event.clone();
            self.news.publish(event);
        }
    }
}

impl Drop for Announcer {
    fn drop(&mut self) {
        if self.publishes {
            self.news.end();
        }
    }
}

impl Observer for Announcer {
    fn on_members(&mut self, membership: &Membership) -> Vec<Party> {
        let (book, seeds) = self.config.address_book(membership);
        self.resolver.place(&book);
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
        self.resolver.book().renew(|party| !tried.contains(&party));
        self.resolver.place(&book);
        tried
    }

    fn config(&self, membership: &Membership) -> Option<String> {
        let mut config = self.config.at(membership);
        config.settings.keys = KeySource::default();
        Some(config.to_toml())
    }

    fn room(&self) -> Room {
        Room { memory: self.memory, disk: free_bytes(&self.folder).unwrap_or(Room::UNKNOWN.disk) }
    }

    fn on_primary(&mut self, primary: Option<String>, term: Option<Term>) {
        self.tell(Event { primary, term, ..self.last.clone() });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn event(epoch: u32) -> Event {
        Event { epoch, ..Event::default() }
    }

    fn epochs(events: Events) -> Vec<u32> {
        events.map(|event| event.epoch).collect()
    }

    #[test]
    fn each_listener_gets_the_current_state_and_all_later_events() {
        let news = News::default();
        let early = news.subscribe();
        news.publish(event(1));
        news.publish(event(2));
        let mut late = news.subscribe();
        let mut poll = || pin!(late.next_event()).poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!([poll(), poll()], [Poll::Ready(Some(event(2))), Poll::Pending]);
        news.publish(event(3));
        news.end();
        assert_eq!([poll(), poll()], [Poll::Ready(Some(event(3))), Poll::Ready(None)]);
        assert_eq!(epochs(early), [1, 2, 3]);
        assert_eq!(epochs(news.subscribe()), [3]);
    }

    #[test]
    fn slow_and_former_listeners_take_bounded_memory() {
        let news = News::default();
        let slow = news.subscribe();
        for _ in 0..10 {
            news.subscribe();
        }
        assert_eq!(news.listeners().channels.len(), 2);
        for epoch in 0..100 {
            news.publish(event(epoch));
        }
        assert_eq!(news.listeners().channels.len(), 1);
        news.end();
        assert_eq!(epochs(slow), Vec::from_iter(100 - KEPT as u32..100));
    }
}
