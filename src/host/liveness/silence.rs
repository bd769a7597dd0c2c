//! Detects acceptors that have stopped answering a leader. The result is logged, shown by `synod status`, and checked
//! before a change of membership.
//!
//! The detector sends nothing. It counts the messages that each acceptor **owes**: an answer to each request of this
//! leader, and a copy of each heartbeat of the primary, because acceptors forward those. An acceptor is **silent** if
//! it has owed several messages for a while, and has sent none. One that owes nothing may be quiet for any time.
//!
//! Only Paxos messages count as answers. Other messages, such as handshakes and gossip, prove nothing: an acceptor
//! sends them even if it cannot hear this leader.

use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{AcceptorId, Invariants, Message, holds};

use crate::host::events::{Heard, Said};
use crate::host::outbox::Input;
use crate::host::view::View;
use crate::membership::Membership;
use crate::membership::party::Party;

/// An acceptor counts as silent once it owes this many messages, and has owed the oldest for [`MIN_SILENCE`].
const MIN_OWED: u32 = 10;
const MIN_SILENCE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Silence {
    /// The number of the membership from which `acceptors` was built.
    epoch: u32,
    acceptors: Vec<Acceptor>,
    /// The size of the phase 1 quorum or of the phase 2 quorum, whichever is larger.
    quorum_size: usize,
}

#[derive(Debug)]
pub struct Acceptor {
    party: Party,
    pub name: String,
    /// Since when this leader has been waiting for a message from the acceptor; `None` if it expects no message.
    owes_since: Option<Instant>,
    /// The number of messages that this leader has expected from the acceptor since it last heard from the acceptor.
    owed: u32,
    is_silent: bool,
}

/// The event that an acceptor has stopped answering, or answers again.
#[derive(Debug)]
pub struct Change {
    pub name: String,
    /// How long this leader has been waiting for the acceptor; `None` if the acceptor answers again.
    pub silent_for: Option<Duration>,
}

impl Acceptor {
    fn expect_message(&mut self, now: Instant) {
        self.owes_since.get_or_insert(now);
        self.owed = self.owed.saturating_add(1);
    }

    /// Returns how long this leader has been waiting for a message from the acceptor.
    pub fn owes_for(&self, now: Instant) -> Duration {
        self.owes_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }
}

impl Silence {
    pub fn new(membership: &Membership) -> Self {
        let acceptors = membership.acceptors().map(|role| Acceptor {
            party: role.party,
            name: role.name(),
            owes_since: None,
            owed: 0,
            is_silent: false,
        });
        let (phase1, phase2) = membership.sizes();
        Silence {
            epoch: membership.epoch.number,
            acceptors: acceptors.collect(),
            quorum_size: phase1.max(phase2),
        }
    }

    fn acceptor(&mut self, party: Party) -> Option<&mut Acceptor> {
        self.acceptors.iter_mut().find(|acceptor| acceptor.party == party)
    }

    /// Records that a message has arrived from `from`. If the sender is an acceptor, stops waiting for it.
    pub fn on_answer(&mut self, from: Party) {
        if let Some(acceptor) = self.acceptor(from) {
            acceptor.owes_since = None;
            acceptor.owed = 0;
        }
    }

    #[inline]
    pub fn on_input(&mut self, input: &Input<'_>, now: Instant) {
        if let Some((from, heard)) = Heard::of_input(input) {
            self.on_message(Party::of(from), heard, now);
        }
    }

    fn on_message(&mut self, from: Party, heard: Heard, now: Instant) {
        self.on_answer(from);
        // Expect a copy from every acceptor: the primary sends each heartbeat to the acceptors, which forward it.
        if let (Party::Leader(_), Heard::Heartbeat(_)) = (from, heard) {
            for acceptor in &mut self.acceptors {
                acceptor.expect_message(now);
            }
        }
    }

    /// Records which of these outgoing messages an acceptor must answer.
    pub fn on_sending(&mut self, messages: &[(Id, Message)], view: View<'_>) {
        if self.epoch != view.membership().epoch.number {
            *self = Silence::new(view.membership());
        }
        for (to, message) in messages {
            self.on_send(Party::of(*to), message, view.now);
        }
    }

    #[inline]
    pub fn on_send(&mut self, to: Party, message: &Message, now: Instant) {
        if let Said::Prepare(..) | Said::Proposals(_) | Said::Poll = Said::of(message).1
            && let Some(acceptor) = self.acceptor(to)
        {
            acceptor.expect_message(now);
        }
    }

    /// Updates which acceptors count as silent (unresponsive), and returns the changes.
    pub fn update(&mut self, now: Instant) -> Vec<Change> {
        let mut changes = Vec::new();
        for acceptor in &mut self.acceptors {
            let owes_for = acceptor.owes_for(now);
            if !acceptor.is_silent && acceptor.owed >= MIN_OWED && owes_for >= MIN_SILENCE {
                acceptor.is_silent = true;
                changes.push(Change { name: acceptor.name.clone(), silent_for: Some(owes_for) });
            } else if acceptor.is_silent && acceptor.owed == 0 {
                acceptor.is_silent = false;
                changes.push(Change { name: acceptor.name.clone(), silent_for: None });
            }
        }
        changes
    }

    /// Returns the acceptors that have stopped answering, each with the seconds that this leader has waited for it.
    pub fn silent(&self, now: Instant) -> Vec<(AcceptorId, u64)> {
        let mut silent = Vec::new();
        for acceptor in self.acceptors.iter().filter(|acceptor| acceptor.is_silent) {
            let id = AcceptorId(acceptor.party.place() as u8);
            silent.push((id, acceptor.owes_for(now).as_secs()));
        }
        silent
    }

    /// Returns the acceptors that may be down: at least half of [`MIN_OWED`] expected messages are missing from each.
    pub fn suspects(&self) -> impl Iterator<Item = &Acceptor> {
        self.acceptors.iter().filter(|acceptor| acceptor.owed >= MIN_OWED / 2)
    }

    /// Returns the acceptors for which this leader was already waiting at `time`, and which have sent nothing since.
    pub fn owing_since(&self, time: Instant) -> impl Iterator<Item = &Acceptor> {
        let owed_then = move |since| since <= time;
        self.acceptors.iter().filter(move |acceptor| acceptor.owes_since.is_some_and(owed_then))
    }

    /// Returns true if an acceptor has owed a message for longer than `time`, and does not count as silent yet.
    pub fn is_any_late(&self, time: Duration, now: Instant) -> bool {
        self.acceptors.iter().any(|acceptor| !acceptor.is_silent && acceptor.owes_for(now) > time)
    }

    pub fn acceptor_count(&self) -> usize {
        self.acceptors.len()
    }

    pub fn answering_count(&self) -> usize {
        self.acceptors.iter().filter(|acceptor| !acceptor.is_silent).count()
    }

    pub fn quorum_size(&self) -> usize {
        self.quorum_size
    }

    pub fn has_quorum(&self) -> bool {
        self.answering_count() >= self.quorum_size
    }

    pub fn invariants(&self, membership: &Membership) -> Invariants {
        let watched = self.acceptors.iter().map(|acceptor| acceptor.party);
        let are_current = watched.eq(membership.acceptors().map(|role| role.party));
        holds(are_current, "other acceptors are watched than the epoch has")
    }
}

#[cfg(all(test, feature = "full"))]
mod tests {
    use synod_paxos::{Ballot, Instance, LeaderId};

    use super::*;
    use crate::fixtures::common::identity_of;
    use crate::wire::me::Me;

    const PREPARE: Message = Message::Prepare { ballot: Ballot::NONE, from: Instance(0), pages: 1 };
    const HEARTBEAT: Heard = Heard::Heartbeat(Instance(0));

    fn of_three() -> Silence {
        let cluster = identity_of(&[("n1", true, true), ("n2", true, true), ("n3", true, true)]);
        Silence::new(Me::new(Party::Leader(LeaderId(1)), cluster.into()).membership())
    }

    fn acceptor(place: u8) -> Party {
        Party::Acceptor(AcceptorId(place))
    }

    #[test]
    fn an_acceptor_is_silent_only_if_it_owes_several_messages() {
        let start = Instant::now();
        let silent_after = |requests: u32, seconds: u64| {
            let mut silence = of_three();
            for _ in 0..requests {
                silence.on_send(acceptor(2), &PREPARE, start);
            }
            silence.update(start + Duration::from_secs(seconds)).len()
        };
        assert_eq!((silent_after(9, 60), silent_after(10, 1), silent_after(10, 2)), (0, 0, 1));
    }

    /// After an idle period, acceptors get many requests at once. They must not count as unresponsive while their
    /// answers are still on the way.
    #[test]
    fn a_burst_after_a_quiet_time_makes_nobody_silent() {
        let start = Instant::now();
        let burst = start + Duration::from_secs(60);
        let mut silence = of_three();
        for place in 0..3 {
            silence.on_message(acceptor(place), Heard::Other, start);
            for _ in 0..100 {
                silence.on_send(acceptor(place), &PREPARE, burst);
            }
        }
        silence.update(burst + Duration::from_millis(1));
        assert_eq!((silence.has_quorum(), silence.answering_count()), (true, 3));
        silence.update(burst + MIN_SILENCE);
        assert_eq!((silence.has_quorum(), silence.answering_count()), (false, 0));
    }

    #[test]
    fn a_quorum_is_lost_and_comes_back_with_one_answer() {
        let start = Instant::now();
        let mut silence = of_three();
        for _ in 0..MIN_OWED {
            silence.on_message(Party::Leader(LeaderId(0)), HEARTBEAT, start);
        }
        let later = start + MIN_SILENCE;
        silence.on_message(acceptor(0), HEARTBEAT, later);
        silence.update(later);
        assert!(!silence.has_quorum(), "two of three are silent");
        silence.on_message(acceptor(2), HEARTBEAT, later);
        silence.update(later);
        assert!(silence.has_quorum());
    }
}
