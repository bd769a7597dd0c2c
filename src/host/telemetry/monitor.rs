//! The monitor logs what a host notices about its cluster: elections, silent peers, lost quorums, and catching up.
//! While nothing unusual happens, the monitor logs nothing.
//!
//! The monitor does not send any messages itself, but observes the messages of the protocol. A primary's heartbeats
//! arrive directly and through each acceptor, and acceptors answer every request of a leader. An acceptor counts as
//! silent if it has owed several messages for a while, and has not sent any. An acceptor that owes no message may stay
//! quiet for any length of time.

use std::time::{Duration, Instant};

use stateright::actor::Id;

use crate::env::rate_limit::RateLimit;
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::membership::{MemberRole, Membership};
use crate::paxos::leader::State;
use crate::paxos::{AcceptorId, Ballot, Instance, Invariants, LeaderId, Message, Stance, holds};
use crate::wire::me::Me;

/// The minimum time for which a peer must have owed an answer before the peer counts as silent.
const SILENCE: Duration = Duration::from_secs(2);
/// The minimum number of messages that a peer must owe before the peer counts as silent.
const REASONS: u32 = 10;
/// The number of missing instances above which a leader counts as catching up.
const MOST_BEHIND: u64 = 1000;
/// The number of resend periods after which a new primary logs which acceptors have not answered its campaign.
const PERIODS: u32 = 2;

/// Logs changes that a leader notices in its cluster.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    epoch: Option<u32>,
    /// The name of the leader's role, such as "n2/leader".
    me: String,
    names: Names,
    acceptors: Vec<Peer>,
    /// The number of acceptors that the larger quorum needs.
    needed: usize,
    pub(super) quorum_lost: bool,
    /// True from the beginning of an epoch until it has a primary.
    is_new_epoch: bool,
    /// The stance of the leader that was logged last; `None` if no stance was logged yet.
    stance: Option<Seen>,
    /// The time at which the leader's last campaign began.
    campaign: Option<Instant>,
    /// The number of resend periods until a new primary logs which acceptors have not answered; 0 if it has done so.
    periods: u32,
    /// The former primary, if it has asked the other leaders to take over.
    handed_over: Option<LeaderId>,
    /// The time of the primary's last heartbeat, which came directly or through an acceptor.
    pub(super) primary_heard: Option<Instant>,
    catching_up: bool,
    rate: RateLimit,
    /// The number of events that the rate limit has suppressed since the last log line.
    left_out: u64,
}

#[derive(Debug)]
struct Peer {
    party: Party,
    name: String,
    /// The time at which the peer began to owe a message; `None` if the peer owes no message.
    owes_since: Option<Instant>,
    /// The number of messages that the peer has owed since its last message.
    reasons: u32,
    silent: bool,
}

/// The stance of a leader. The monitor logs each change of the stance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seen {
    Follower(Option<LeaderId>),
    Candidate(Ballot),
    Primary(Ballot),
}

impl Seen {
    fn of(state: &State) -> Self {
        match state.stance() {
            Stance::Follower(primary) => Seen::Follower(*primary),
            Stance::Candidate(_) => Seen::Candidate(state.stance_name().1.unwrap_or_default()),
            Stance::Primary(_) => Seen::Primary(state.stance_name().1.unwrap_or_default()),
        }
    }
}

impl Monitor {
    pub(super) fn new(me: &Me) -> Self {
        let mut monitor =
            Monitor { me: me.name(), rate: RateLimit::of_events(), ..Monitor::default() };
        monitor.follow(me.membership());
        monitor
    }

    /// Continues with the members of the last epoch.
    pub(super) fn follow(&mut self, membership: &Membership) {
        if self.epoch.replace(membership.epoch.number) == Some(membership.epoch.number) {
            return;
        }
        let peer = |role: &MemberRole| Peer {
            party: role.party,
            name: role.name(),
            owes_since: None,
            reasons: 0,
            silent: false,
        };
        let (phase1, phase2) = membership.sizes();
        self.acceptors = membership.acceptors().map(peer).collect();
        (self.names, self.needed, self.quorum_lost) =
            (Names::of(membership), phase1.max(phase2), false);
        self.is_new_epoch = membership.epoch.number > 0;
    }

    pub(super) fn invariants(&self, membership: &Membership) -> Invariants {
        let watched = self.acceptors.iter().map(|peer| peer.party);
        let are_current = watched.eq(membership.acceptors().map(|role| role.party));
        holds(are_current, "other acceptors are watched than the epoch has")?;
        let answering = self.acceptors.iter().filter(|peer| !peer.silent).count();
        let is_lost = answering < self.needed;
        holds(self.quorum_lost == is_lost, "the reported quorum is not that of the acceptors")
    }

    /// Records that a role has sent something, so that it owes no message.
    pub(super) fn on_answer(&mut self, from: Party) {
        if let Some(peer) = self.acceptors.iter_mut().find(|peer| peer.party == from) {
            (peer.owes_since, peer.reasons) = (None, 0);
        }
    }

    pub(super) fn hear(&mut self, from: Party, message: &Message, now: Instant) {
        self.on_answer(from);
        if let (Party::Leader(former), Message::Handover { .. }) = (from, message) {
            self.handed_over = Some(former);
        }
        if let Message::Heartbeat { .. } = message {
            self.primary_heard = Some(now);
            (self.handed_over, self.is_new_epoch) = (None, false);
            // If a heartbeat comes directly from the primary, the primary has also sent it to the acceptors. Each
            // acceptor passes the heartbeat on, so each acceptor now owes a message.
            if matches!(from, Party::Leader(_)) {
                self.acceptors.iter_mut().for_each(|peer| peer.has_reason(now));
            }
        }
    }

    #[inline]
    pub(super) fn send(&mut self, to: Id, message: &Message, now: Instant) {
        if let Message::Prepare { .. } | Message::Accept(_) | Message::Confirm { .. } = message
            && let Some(peer) = self.acceptors.iter_mut().find(|peer| peer.party == Party::of(to))
        {
            peer.has_reason(now);
        }
    }

    /// Counts a resend period. After a few periods, a new primary logs which acceptors have not answered its campaign.
    pub(super) fn on_resend(&mut self, now: Instant) {
        let missing = self.unanswered(now);
        if !missing.is_empty() {
            self.tell(now, &format!("elected without {}", missing.join(", ")), "election");
        }
    }

    /// The acceptors that have not answered the campaign of a new primary; empty except after the last of [`PERIODS`]
    /// calls.
    fn unanswered(&mut self, now: Instant) -> Vec<String> {
        if self.periods == 0 || !matches!(self.stance, Some(Seen::Primary(_))) {
            return Vec::new();
        }
        self.periods -= 1;
        let is_missing = |peer: &&Peer| peer.owes_since.is_some_and(|it| Some(it) <= self.campaign);
        let missing = self.acceptors.iter().filter(|peer| self.periods == 0 && is_missing(peer));
        let in_words = |peer: &Peer| {
            format!("{} (no answer for {:.1} s)", peer.name, peer.silence(now).as_secs_f64())
        };
        missing.map(in_words).collect()
    }

    /// The silent acceptors, each with the time since its last answer, in seconds.
    pub(super) fn silent(&self, now: Instant) -> Vec<(AcceptorId, u64)> {
        let numbered =
            self.acceptors.iter().map(|peer| (AcceptorId(peer.party.place() as u8), peer));
        let silent = numbered.filter(|(_, peer)| peer.silent);
        silent.map(|(acceptor, peer)| (acceptor, peer.silence(now).as_secs())).collect()
    }

    /// Logs everything that has changed since the last call.
    pub(super) fn look(&mut self, state: &State, lag: u64, now: Instant) {
        self.look_at_stance(state, now);
        self.look_at_acceptors(now);
        self.look_at_history(state.learner().first_unchosen(), lag, now);
    }

    fn look_at_stance(&mut self, state: &State, now: Instant) {
        let seen = Seen::of(state);
        let before = self.stance.replace(seen);
        if before == Some(seen) || before.is_none() && seen == Seen::Follower(None) {
            return;
        }
        self.note_election(seen, now);
        let ballot = |ballot: Ballot| self.names.ballot_in_words(ballot);
        let before = match before {
            Some(Seen::Primary(_)) => "not primary any more: ",
            _ => "",
        };
        let words = match seen {
            Seen::Primary(own) => format!("primary from now on, under {}", ballot(own)),
            Seen::Candidate(own) => {
                let why = self.why_candidate(now);
                format!("{before}candidate from now on, under {}: {why}", ballot(own))
            }
            Seen::Follower(None) => {
                format!("{before}follower from now on: no primary is known{}", self.owing())
            }
            Seen::Follower(Some(leader)) if state.seen() == Ballot::NONE => {
                format!(
                    "{before}follower from now on: {} is to lead the new epoch",
                    self.names.leader(leader)
                )
            }
            // The highest ballot is still that of this leader, which has handed over.
            Seen::Follower(Some(leader)) if state.seen().leader != leader => {
                format!(
                    "{before}has handed over, and sends clients to {}",
                    self.names.leader(leader)
                )
            }
            Seen::Follower(Some(leader)) => format!(
                "{before}follower from now on: {} leads or campaigns, under {}",
                self.names.leader(leader),
                ballot(state.seen())
            ),
        };
        self.tell(now, &words, "election");
    }

    /// Names the acceptors that owe many answers, which is why a leader gives up or does not campaign.
    fn owing(&self) -> String {
        let owing = self.acceptors.iter().filter(|peer| peer.reasons >= REASONS / 2);
        match owing.map(|peer| peer.name.as_str()).collect::<Vec<_>>().join(", ") {
            names if names.is_empty() => names,
            names => format!(", and this leader hears nothing from {names}"),
        }
    }

    fn note_election(&mut self, seen: Seen, now: Instant) {
        match seen {
            Seen::Candidate(_) => self.campaign = Some(now),
            Seen::Primary(_) => (self.periods, self.is_new_epoch) = (PERIODS, false),
            Seen::Follower(_) => {}
        }
    }

    fn why_candidate(&self, now: Instant) -> String {
        match (self.handed_over, self.primary_heard) {
            (Some(former), _) => format!("{} has handed over", self.names.leader(former)),
            _ if self.is_new_epoch => "the epoch has no primary yet".to_owned(),
            (None, None) => "no primary has been heard".to_owned(),
            (None, Some(heard)) => {
                let silence = now.saturating_duration_since(heard).as_secs_f64();
                format!("no primary has been heard for {silence:.1} s")
            }
        }
    }

    fn look_at_acceptors(&mut self, now: Instant) {
        let mut changed = Vec::new();
        for peer in &mut self.acceptors {
            let silence = peer.silence(now);
            let silent = peer.reasons >= REASONS && silence >= SILENCE;
            // A silent peer stays silent until it owes no message any more.
            if silent != peer.silent && (silent || peer.reasons == 0) {
                peer.silent = silent;
                changed.push(match silent {
                    true => {
                        let seconds = silence.as_secs_f64();
                        format!("{} is silent: no answer for {seconds:.1} s", peer.name)
                    }
                    false => format!("{} answers again", peer.name),
                });
            }
        }
        if changed.is_empty() {
            return;
        }
        changed.iter().for_each(|words| self.tell(now, words, "peer"));
        let (all, needed) = (self.acceptors.len(), self.needed);
        let up = self.acceptors.iter().filter(|peer| !peer.silent).count();
        let lost = up < needed;
        if lost != self.quorum_lost {
            self.quorum_lost = lost;
            let what = if lost { "the quorum is lost" } else { "there is a quorum again" };
            self.tell(
                now,
                &format!(
                    "{what}: {up} of {all} acceptors answer, {needed} needed to serve clients"
                ),
                "quorum",
            );
        }
    }

    fn look_at_history(&mut self, first: Instance, lag: u64, now: Instant) {
        if !self.catching_up && lag > MOST_BEHIND {
            self.catching_up = true;
            self.tell(now, &format!("catches up: {lag} instances behind the primary"), "catch-up");
        } else if self.catching_up && lag <= MOST_BEHIND / 10 {
            self.catching_up = false;
            self.tell(now, &format!("has caught up, at instance {first}"), "catch-up");
        }
    }

    fn tell(&mut self, now: Instant, words: &str, event: &str) {
        if !self.rate.allows(now) {
            self.left_out += 1;
            return;
        }
        let left_out = match std::mem::take(&mut self.left_out) {
            0 => String::new(),
            left_out => format!(" ({left_out} more events before this one)"),
        };
        let me = &self.me;
        match event {
            "peer" | "quorum" => tracing::warn!(event, role = me, "{me}: {words}{left_out}"),
            _ => tracing::info!(event, role = me, "{me}: {words}{left_out}"),
        }
    }
}

impl Peer {
    fn has_reason(&mut self, now: Instant) {
        self.owes_since.get_or_insert(now);
        self.reasons = self.reasons.saturating_add(1);
    }

    /// The time for which the peer has owed a message.
    fn silence(&self, now: Instant) -> Duration {
        self.owes_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }
}

#[cfg(all(test, feature = "full"))]
mod tests {
    use super::*;
    use crate::tests::common::identity_of;

    fn monitor() -> Monitor {
        let cluster = identity_of(&[("n1", true, true), ("n2", true, true), ("n3", true, true)]);
        Monitor::new(&Me::new(Party::Leader(LeaderId(1)), cluster.into()))
    }

    fn acceptor(place: u8) -> Party {
        Party::Acceptor(AcceptorId(place))
    }

    const ASKED: Message = Message::Prepare { ballot: Ballot::NONE, from: Instance(0), pages: 1 };

    #[test]
    fn an_acceptor_is_silent_only_if_it_owes_several_messages() {
        let start = Instant::now();
        let silent = |effects: u32, seconds: u64| {
            let mut monitor = monitor();
            (0..effects).for_each(|_| monitor.send(acceptor(2).id().unwrap(), &ASKED, start));
            monitor.look_at_acceptors(start + Duration::from_secs(seconds));
            monitor.acceptors.iter().filter(|peer| peer.silent).count()
        };
        assert_eq!((silent(9, 60), silent(10, 1), silent(10, 2)), (0, 0, 1));
    }

    /// An acceptor must not count as silent if, after a quiet time, it gets many messages at once and its answers are
    /// still on their way.
    #[test]
    fn a_burst_after_a_calm_silences_nobody() {
        let start = Instant::now();
        let mut monitor = monitor();
        (0..3).for_each(|place| monitor.hear(acceptor(place), &ASKED, start));
        let burst = start + Duration::from_secs(60);
        for place in 0..3 {
            (0..100).for_each(|_| monitor.send(acceptor(place).id().unwrap(), &ASKED, burst));
        }
        monitor.look_at_acceptors(burst + Duration::from_millis(1));
        assert!(!monitor.quorum_lost && monitor.acceptors.iter().all(|peer| !peer.silent));
        monitor.look_at_acceptors(burst + SILENCE);
        assert!(monitor.quorum_lost && monitor.acceptors.iter().all(|peer| peer.silent));
    }

    #[test]
    fn a_quorum_is_lost_and_comes_back_with_one_answer() {
        let start = Instant::now();
        let mut monitor = monitor();
        let heartbeat = Message::Heartbeat { ballot: Ballot::NONE, chosen: Instance(0) };
        (0..REASONS).for_each(|_| monitor.hear(Party::Leader(LeaderId(0)), &heartbeat, start));
        let later = start + SILENCE;
        monitor.hear(acceptor(0), &heartbeat, later);
        monitor.look_at_acceptors(later);
        assert!(monitor.quorum_lost, "two of three are silent");
        monitor.hear(acceptor(2), &heartbeat, later);
        monitor.look_at_acceptors(later);
        assert!(!monitor.quorum_lost);
    }

    #[test]
    fn the_log_is_rate_limited() {
        let start = Instant::now();
        let mut monitor = monitor();
        (0..1000).for_each(|_| monitor.tell(start, "something happens", "election"));
        assert_eq!(monitor.left_out, 980);
        monitor.tell(start + Duration::from_secs(10), "something happens", "election");
        assert_eq!(monitor.left_out, 0);
    }

    #[test]
    fn a_new_primary_names_those_who_have_not_answered_its_campaign() {
        let start = Instant::now();
        let mut monitor = monitor();
        let ballot = Ballot { round: 1, leader: LeaderId(1) };
        (0..3).for_each(|place| monitor.send(acceptor(place).id().unwrap(), &ASKED, start));
        monitor.note_election(Seen::Candidate(ballot), start);
        let later = start + Duration::from_millis(300);
        (0..2).for_each(|place| monitor.hear(acceptor(place), &ASKED, later));
        monitor.stance = Some(Seen::Primary(ballot));
        monitor.note_election(Seen::Primary(ballot), later);
        // Others may owe an answer to a later message.
        monitor.send(acceptor(0).id().unwrap(), &ASKED, later);
        let named: Vec<Vec<String>> = (0..4).map(|_| monitor.unanswered(later)).collect();
        let expected = vec!["n3/acceptor (no answer for 0.3 s)".to_owned()];
        assert_eq!(named, [vec![], expected, vec![], vec![]]);
    }

    #[test]
    fn a_candidate_says_whether_the_primary_is_silent_or_has_handed_over() {
        let start = Instant::now();
        let mut monitor = monitor();
        let from = Party::Leader(LeaderId(0));
        assert_eq!(monitor.why_candidate(start), "no primary has been heard");
        let heartbeat = Message::Heartbeat { ballot: Ballot::NONE, chosen: Instance(0) };
        monitor.hear(from, &heartbeat, start);
        let later = start + Duration::from_millis(200);
        assert_eq!(monitor.why_candidate(later), "no primary has been heard for 0.2 s");
        monitor.hear(from, &Message::Handover { ballot: Ballot::NONE }, later);
        assert_eq!(monitor.why_candidate(later), "n1 has handed over");
        monitor.hear(from, &heartbeat, later);
        assert_eq!(monitor.why_candidate(later), "no primary has been heard for 0.0 s");
    }
}
