//! Compares the panics of a leader's state machine with those of the other leaders.
//!
//! A panic should depend only on the state and the command. If it comes from a full disk instead, one leader lacks a
//! command that the others have. So a leader whose state machine has panicked is **in doubt**: it delays its replies
//! and its snapshots until the other leaders have said what they did with the command, or for [`TIMEOUT`].
//!
//! The first command that two leaders have treated differently decides which of them **differs**:
//!
//! - The one that has panicked, because the other may have told a client that the command is done.
//! - But the one that has applied the command, if the panic is **final**: most leaders have panicked, not
//!   counting learners, and nobody objected in time. A client may have been told so. Leaders keep the final panics on
//!   disk, and skip these commands after a restart, even if they would not panic again.
//!
//! A leader that differs serves nobody until it is restarted, and has replayed the log as the others did. To the
//! protocol, all this is a network that delays and loses messages.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::outbox::{Input, Outbox, Parcel};
use super::view::{Soundness, View};
use crate::bounded::BoundedQueue;
use crate::env::buggify::{Buggify, Limit, Site};
use crate::env::folder::Folder;
use crate::env::rate_limit::RateLimit;
use crate::membership::party::Party;
use crate::paxos::machine::{MOST_SKIPPED, Skipped};
use crate::paxos::{Instance, Invariants, Message, Timer, holds};
use crate::status::{Panics, Report, StatusRequest, differs_in_words};
use crate::storage::journal::identity::PANICS;

/// The time for which a leader in doubt waits for the others. A silent leader must not stop the cluster.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The times between two questions, in doubt and otherwise.
const SOON: Duration = Duration::from_millis(20);
const RARELY: Duration = Duration::from_secs(1);

/// Further replies are dropped, and their clients ask again. The delayed ones have at most 32 MiB.
const MAX_DELAYED: Limit = Limit::new(1024, Site::FewDelayedReplies, 1);

#[derive(Clone, Copy, Debug)]
struct Panic {
    /// The end of the patience; `None` once the doubt is over.
    doubted_until: Option<Instant>,
    /// False during a replay. The command may have been done before the restart, so such a panic must not become final.
    is_new: bool,
}

/// A leader's state, as far as it matters here.
struct Own<'a> {
    skipped: &'a Skipped,
    end: Instance,
    replays: bool,
    /// The other leaders.
    peers: &'a [Party],
    /// The leaders that are no learners.
    electable: &'a [Party],
}

#[derive(Debug)]
pub struct Divergence {
    folder: Box<dyn Folder>,
    is_saved: bool,
    finals: BTreeSet<Instance>,
    /// The instance at which this leader differs.
    differs: Option<Instance>,
    /// The instance at which it differed before the restart, until the replay has passed it.
    differed: Option<Instance>,
    /// False once a restart has found no difference in the snapshot. Later snapshots are free of it.
    doubts_snapshot: bool,
    panics: BTreeMap<Instance, Panic>,
    heard: BTreeMap<Party, Panics>,
    /// The leaders for which nobody waits until they speak again.
    overdue: BTreeSet<Party>,
    /// The time of the last questions; `None` before the first look.
    asked_at: Option<Instant>,
    /// The time of the next look; `None` if there is news.
    looks_at: Option<Instant>,
    /// The first final panic that lay ahead at the last look.
    next_final: Option<Instance>,
    /// The number of panics at the last look.
    count: u64,
    /// Each reply with the end of the history from which it comes.
    delayed: BoundedQueue<(Instance, Id, Message)>,
    warnings: RateLimit,
}

impl Divergence {
    /// Reads the file in the folder of the leader's journal. Each line is a word and an instance: `final`, `differs`,
    /// or `differed` if the snapshot does not contain the difference.
    pub fn open(folder: Box<dyn Folder>) -> io::Result<Self> {
        let bytes = match folder.read(PANICS, 64 * MOST_SKIPPED) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            bytes => bytes?,
        };
        let (mut finals, mut differed, mut doubts_snapshot) = (BTreeSet::new(), None, false);
        for line in String::from_utf8_lossy(&bytes).lines() {
            match line.split_once(' ').map(|(word, number)| (word, number.parse().map(Instance))) {
                Some(("final", Ok(instance))) => drop(finals.insert(instance)),
                Some((word @ ("differs" | "differed"), Ok(instance))) => {
                    (differed, doubts_snapshot) = (Some(instance), word == "differs");
                }
                _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "it is damaged")),
            }
        }
        Ok(Divergence {
            folder,
            is_saved: true,
            finals,
            differs: None,
            differed,
            doubts_snapshot,
            panics: BTreeMap::new(),
            heard: BTreeMap::new(),
            overdue: BTreeSet::new(),
            asked_at: None,
            looks_at: None,
            next_final: None,
            count: 0,
            delayed: BoundedQueue::new(MAX_DELAYED.usual),
            warnings: RateLimit::default(),
        })
    }

    pub fn buggified(self, buggify: Buggify) -> Self {
        Divergence { delayed: BoundedQueue::new(buggify.limit(MAX_DELAYED)), ..self }
    }

    /// The instances whose commands a replay must skip.
    pub fn finals(&self) -> &BTreeSet<Instance> {
        &self.finals
    }

    /// The instance at which the leader has differed, if a state that was just read from its disk may do so too. A
    /// snapshot from after that instance contains the difference.
    pub fn taints(&self, skipped: &Skipped) -> Option<Instance> {
        self.differed
            .filter(|at| self.doubts_snapshot && skipped.since() > *at || self.lacks(skipped, *at))
    }

    /// Whether a state lacks the command of this instance, although its panic is not final.
    fn lacks(&self, skipped: &Skipped, at: Instance) -> bool {
        skipped.instances.contains(&at) && !self.finals.contains(&at)
    }

    fn first_doubt(&self) -> Option<Instance> {
        self.panics.iter().find(|(_, it)| it.doubted_until.is_some()).map(|(at, _)| *at)
    }

    pub(super) fn soundness(&self) -> Soundness {
        let doubted = || self.first_doubt().map(Soundness::Doubted);
        self.differs.map(Soundness::Differs).or_else(doubted).unwrap_or_default()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.first_doubt().and(self.looks_at)
    }

    pub(super) fn hear(&mut self, from: Party, panics: Panics) {
        self.add_finals(panics.finals.iter().copied());
        self.overdue.remove(&from);
        self.heard.insert(from, panics);
        self.looks_at = None;
    }

    fn add_finals(&mut self, more: impl Iterator<Item = Instance>) {
        let before = self.finals.clone();
        self.finals.extend(more);
        while self.finals.len() > MOST_SKIPPED {
            self.finals.pop_first();
        }
        self.is_saved &= self.finals == before;
    }

    /// Whether [`look`](Self::look) is due, given the number of panics so far and the end of the history.
    fn must_look(&mut self, count: u64, end: Instance, now: Instant) -> bool {
        std::mem::replace(&mut self.count, count) != count
            || self.looks_at <= Some(now)
            || self.next_final.is_some_and(|next| next < end)
    }

    /// Judges all that is known. Returns the leaders that must be asked.
    fn look(&mut self, own: &Own<'_>, now: Instant) -> Vec<Party> {
        let doubted = self.first_doubt();
        self.heard.retain(|peer, _| own.peers.contains(peer));
        self.panics.retain(|at, _| own.skipped.instances.contains(at));
        let new = Panic { doubted_until: Some(now + TIMEOUT), is_new: !own.replays };
        for at in &own.skipped.instances {
            self.panics.entry(*at).or_insert(new);
        }
        let marked = self.mark();
        self.differs = self.differs.or_else(|| self.recall(own)).or_else(|| self.compare(own));
        self.is_saved &= marked == self.mark();
        self.settle(own, now);
        self.next_final = self.finals.range(own.end..).next().copied();
        let doubt = self.first_doubt();
        let interval = if doubt.is_some() { SOON } else { RARELY };
        let is_due = self.asked_at.is_none_or(|at| now >= at + interval);
        let asks = is_due || doubt.is_some() && doubt != doubted;
        if asks {
            self.asked_at = Some(now);
        }
        self.looks_at = self.asked_at.map(|at| at + interval);
        own.peers.iter().copied().filter(|peer| asks && self.must_ask(peer)).collect()
    }

    /// Whether the difference from before the restart is still there.
    fn recall(&mut self, own: &Own<'_>) -> Option<Instance> {
        let tainted = self.taints(own.skipped);
        if tainted.is_none() {
            self.doubts_snapshot = false;
            self.differed.take_if(|at| own.end > *at);
        }
        tainted
    }

    /// What the file says about this leader's own state.
    fn mark(&self) -> Option<(&'static str, Instance)> {
        let word =
            if self.differs.is_some() || self.doubts_snapshot { "differs" } else { "differed" };
        self.differs.or(self.differed).map(|at| (word, at))
    }

    fn compare(&self, Own { skipped, end, .. }: &Own<'_>) -> Option<Instance> {
        let has_applied = |at: &&Instance| {
            (skipped.since()..*end).contains(*at) && !skipped.instances.contains(*at)
        };
        let lacks = self.heard.values().filter(|peer| !peer.differs).filter_map(|peer| {
            let both = skipped.since().max(peer.skipped.since())..peer.end.min(*end);
            // Later differences may only follow from the first.
            let mut differences = skipped.instances.symmetric_difference(&peer.skipped.instances);
            let first = differences.find(|at| both.contains(*at))?;
            self.lacks(skipped, *first).then_some(first)
        });
        lacks.chain(self.finals.iter().find(has_applied)).min().copied()
    }

    /// Ends the doubts that are over, and finds the panics that are final.
    fn settle(&mut self, own: &Own<'_>, now: Instant) {
        let mut finals = Vec::new();
        for (at, panic) in &mut self.panics {
            let Some(until) = panic.doubted_until else { continue };
            let has_told = |peer| self.heard.get(peer).is_some_and(|it| it.differs || it.end > *at);
            let awaited =
                own.peers.iter().filter(|it| !has_told(*it) && !self.overdue.contains(it));
            let awaited: Vec<Party> = awaited.copied().collect();
            if self.differs.is_some() || self.finals.contains(at) {
                panic.doubted_until = None;
            } else if awaited.is_empty() || now >= until {
                panic.doubted_until = None;
                self.overdue.extend(awaited);
                let agrees = |it: &Panics| !it.differs && it.skipped.instances.contains(at);
                let has_panicked =
                    |it: &&Party| !own.peers.contains(it) || self.heard.get(it).is_some_and(agrees);
                let agreeing = own.electable.iter().filter(has_panicked).count();
                finals.extend((panic.is_new && 2 * agreeing > own.electable.len()).then_some(*at));
            }
        }
        self.add_finals(finals.into_iter());
    }

    /// Whether this leader has not been heard yet, has not come to the last panic, or does not know that it is final.
    fn must_ask(&self, peer: &Party) -> bool {
        let lags = |it: &Panics| {
            self.panics.last_key_value().is_some_and(|(last, _)| it.end <= *last)
                || it.finals.last() < self.finals.last()
        };
        self.differs.is_none() && self.heard.get(peer).is_none_or(|it| !it.differs && lags(it))
    }

    /// Writes the file if it is out of date. After an error, the next call tries again.
    fn save(&mut self) -> io::Result<()> {
        if !self.is_saved {
            let finals = self.finals.iter().map(|at| format!("final {}\n", at.0));
            let differs = self.mark().map(|(word, at)| format!("{word} {}\n", at.0));
            self.folder.replace(PANICS, finals.chain(differs).collect::<String>().as_bytes())?;
            self.is_saved = true;
        }
        Ok(())
    }

    /// Takes out the messages that must not be sent now, and adds those whose delay is over.
    fn filter(&mut self, sends: &mut Vec<(Id, Message)>, end: Instance, is_full: bool) {
        if self.differs.is_some() {
            self.delayed.clear();
            return sends.retain(|(_, message)| match message.parts().1 {
                Message::Reply { .. }
                | Message::Snapshot(_)
                | Message::Prepare { .. }
                | Message::Candidacy { .. } => false,
                Message::CatchUp { .. } => !is_full,
                _ => true,
            });
        }
        let doubt = self.first_doubt();
        if doubt.is_some() {
            let replies = sends.extract_if(.., |(_, it)| matches!(it, Message::Reply { .. }));
            for (to, reply) in replies {
                self.delayed.push_if_room((end, to, reply));
            }
        }
        while let Some((_, to, reply)) =
            self.delayed.pop_if(|(end, ..)| doubt.is_none_or(|doubt| *end <= doubt))
        {
            sends.push((to, reply));
        }
    }
}

/// A leader that differs makes no snapshots, so its log only grows.
fn is_full(view: View<'_>) -> bool {
    let Some((leader, setup)) = view.leader().zip(view.setup) else { return false };
    leader.learner().bytes() > setup.capacities.log_slack
}

/// The service.
impl Divergence {
    /// A leader that differs does not lead, and learns only as much as fits into its memory.
    #[inline]
    pub(super) fn ignores(&self, input: &Input<'_>, view: View<'_>) -> bool {
        self.differs.is_some()
            && match input {
                Input::Timer(timer) => *timer == Timer::Election,
                Input::Message(_, message) => match message.parts().1 {
                    Message::Handover { .. } => true,
                    Message::Chosen { .. } => is_full(view),
                    _ => false,
                },
                Input::Requests(..) | Input::Own(_) => false,
            }
    }

    pub(super) fn forget_former_members(&mut self, view: View<'_>) {
        self.heard.retain(|peer, _| view.has_role(*peer));
        self.overdue.retain(|peer| view.has_role(*peer));
    }

    pub(super) fn invariants(&self, view: View<'_>) -> Invariants {
        let are_members = self.heard.keys().chain(&self.overdue).all(|peer| view.has_role(*peer));
        holds(are_members, "the panics of a former member are kept")?;
        let are_few = self.finals.len() <= MOST_SKIPPED && self.panics.len() <= MOST_SKIPPED;
        holds(are_few, "too many panics are kept")?;
        self.delayed.invariants("too many replies are delayed")?;
        let doubt = self.first_doubt();
        let is_doubted = |(end, ..): &(Instance, Id, Message)| doubt.is_some_and(|at| at < *end);
        holds(self.delayed.iter().all(is_doubted), "a reply is delayed that no panic concerns")?;
        holds(doubt.is_none() || self.looks_at.is_some(), "a panic in doubt has no deadline")?;
        holds(doubt.is_none() || self.differs.is_none(), "a leader that differs is still in doubt")
    }

    pub(super) fn resign(&self, view: View<'_>, out: &mut Outbox) {
        if self.differs.is_some() && view.is_primary() {
            out.submit(Input::Timer(Timer::Handover));
        }
    }

    pub(super) fn report(&self, view: View<'_>) -> Option<Report> {
        let machine = view.leader().filter(|_| view.takes_part)?.executor().machine();
        let (skipped, finals) = (machine.skipped().clone(), self.finals.clone());
        Some(Report::Panics(Panics {
            skipped,
            end: view.end(),
            finals,
            differs: self.differs.is_some(),
        }))
    }

    /// Judges the state from which the messages in the outbox come, and leaves only those that may be sent.
    pub(super) fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader().filter(|_| view.takes_part) else { return };
        let (executor, end, now) = (leader.executor(), view.end(), view.now);
        if self.must_look(executor.panics().1, end, now) {
            let (before, name) = (self.differs, view.me.name());
            let (skipped, peers) =
                (executor.machine().skipped(), &Vec::from_iter(view.other_leaders()));
            let electable = &Vec::from_iter(view.membership().electable().map(|role| role.party));
            let asked = self
                .look(&Own { skipped, end, replays: view.lag.replays(now), peers, electable }, now);
            if let (None, Some(at)) = (before, self.differs) {
                tracing::error!(event = "state", role = name, "{}", differs_in_words(&name, at));
            }
            if let Err(error) = self.save()
                && self.warnings.allows(now)
            {
                tracing::warn!("{name}: cannot save what it knows about panics: {error}");
            }
            for to in asked.into_iter().filter_map(Party::id) {
                // They can answer only for decrees that they know to be chosen.
                out.is_urgent = true;
                self.report(view).into_iter().for_each(|own| out.send(to, Parcel::Report(own)));
                out.send(to, Parcel::StatusRequest(StatusRequest::Panics));
            }
        }
        self.filter(&mut out.messages, end, self.differs.is_some() && is_full(view));
    }
}
