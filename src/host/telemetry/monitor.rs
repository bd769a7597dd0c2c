//! Logs what a leader notices about its cluster: elections, silent acceptors, a lost quorum, and catching up. While
//! nothing unusual happens, it logs nothing.

use std::time::Instant;

use synod_paxos::leader::State;
use synod_paxos::{Ballot, Instance, Invariants, LeaderId, Stance, holds};

use crate::env::rate_limit::RateLimit;
use crate::host::events::Heard;
use crate::host::liveness::silence::{Change, Silence};
use crate::membership::Membership;
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::wire::me::Me;

/// A follower logs that it is catching up once it is more than this many log entries behind the primary.
const MAX_LAG: u64 = 1000;

/// A new primary logs which acceptors did not answer in its election. To give them time, it first waits until its resend
/// timer, which repeats unanswered requests, has fired this many times.
const RESENDS_AFTER_ELECTION: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct Monitor {
    /// The version number (epoch) of the membership from which `names` are taken.
    epoch: Option<u32>,
    /// The name of the leader's role, such as "n2/leader".
    me: String,
    names: Names,
    /// True if the last log message about the quorum has reported its loss.
    is_quorum_lost: bool,
    /// True from a change of membership until the new membership has a primary.
    is_new_epoch: bool,
    /// The state (follower, candidate or primary) that was logged last; `None` until one is recorded.
    stance: Option<LoggedStance>,
    /// When this leader last became a candidate.
    campaign_began: Option<Instant>,
    /// Counts down from [`RESENDS_AFTER_ELECTION`] each time a new primary's resend timer fires. On reaching zero, the
    /// primary logs which acceptors did not answer in its election.
    resends_left: u32,
    /// The former primary, if it has asked the other leaders to take over.
    handed_over: Option<LeaderId>,
    /// When the primary's last heartbeat arrived, either directly or forwarded by an acceptor.
    pub(super) primary_heard: Option<Instant>,
    is_catching_up: bool,
    rate: RateLimit,
    /// The number of events that the rate limit has suppressed since the last log line.
    suppressed: u64,
}

/// Whether a leader is follower, candidate or primary. `Follower` holds the primary, if one is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LoggedStance {
    Follower(Option<LeaderId>),
    Candidate(Ballot),
    Primary(Ballot),
}

impl LoggedStance {
    fn of(state: &State) -> Self {
        let ballot = || state.stance_name().1.unwrap_or_default();
        match state.stance() {
            Stance::Follower(primary) => LoggedStance::Follower(*primary),
            Stance::Candidate(_) => LoggedStance::Candidate(ballot()),
            Stance::Primary(_) => LoggedStance::Primary(ballot()),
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

    /// Switches to `membership`, if the membership has changed: takes the members' names from it, and forgets that a
    /// loss of the quorum was logged.
    pub(super) fn follow(&mut self, membership: &Membership) {
        let epoch = membership.epoch.number;
        if self.epoch == Some(epoch) {
            return;
        }
        self.epoch = Some(epoch);
        self.names = Names::of(membership);
        self.is_quorum_lost = false;
        self.is_new_epoch = epoch > 0;
    }

    pub(super) fn invariants(&self, silence: &Silence) -> Invariants {
        let is_current = self.is_quorum_lost != silence.has_quorum();
        holds(is_current, "the reported quorum is not that of the acceptors")
    }

    pub(super) fn on_message(&mut self, from: Party, heard: Heard, now: Instant) {
        match (from, heard) {
            (Party::Leader(former), Heard::Handover) => self.handed_over = Some(former),
            (_, Heard::Heartbeat(_)) => {
                self.primary_heard = Some(now);
                self.handed_over = None;
                self.is_new_epoch = false;
            }
            _ => {}
        }
    }

    /// Handles the resend timer. Soon after this leader has won an election, logs the acceptors that did not answer in
    /// that election, and have not answered since.
    pub(super) fn on_resend(&mut self, silence: &Silence, now: Instant) {
        let missing = self.missing_at_election(silence, now);
        if !missing.is_empty() {
            self.log(now, &format!("elected without {}", missing.join(", ")), "election");
        }
    }

    fn missing_at_election(&mut self, silence: &Silence, now: Instant) -> Vec<String> {
        if self.resends_left == 0 || !matches!(self.stance, Some(LoggedStance::Primary(_))) {
            return Vec::new();
        }
        self.resends_left -= 1;
        let (0, Some(began)) = (self.resends_left, self.campaign_began) else { return Vec::new() };
        let mut missing = Vec::new();
        for acceptor in silence.owing_since(began) {
            let seconds = acceptor.owes_for(now).as_secs_f64();
            missing.push(format!("{} (no answer for {seconds:.1} s)", acceptor.name));
        }
        missing
    }

    /// Logs that the leader has become follower, candidate or primary, or follows another primary.
    pub(super) fn log_stance(&mut self, state: &State, silence: &Silence, now: Instant) {
        let stance = LoggedStance::of(state);
        let before = self.stance.replace(stance);
        // Do not log the initial state: every leader starts as a follower that knows no primary.
        if before.unwrap_or(LoggedStance::Follower(None)) == stance {
            return;
        }
        self.note_election(stance, now);
        let ballot = |ballot: Ballot| self.names.ballot_in_words(ballot);
        let before = match before {
            Some(LoggedStance::Primary(_)) => "not primary any more: ",
            _ => "",
        };
        let words = match stance {
            LoggedStance::Primary(own) => format!("primary from now on, under {}", ballot(own)),
            LoggedStance::Candidate(own) => {
                let why = self.why_candidate(now);
                format!("{before}candidate from now on, under {}: {why}", ballot(own))
            }
            LoggedStance::Follower(None) => {
                let suspects = suspects_in_words(silence);
                format!("{before}follower from now on: no primary is known{suspects}")
            }
            LoggedStance::Follower(Some(primary)) => {
                let name = self.names.leader(primary);
                let highest = state.seen();
                if highest == Ballot::NONE {
                    format!("{before}follower from now on: {name} is to lead the new epoch")
                } else if highest.leader != primary {
                    // This leader was primary, and has asked `primary` to take over. That successor is not a candidate
                    // yet, so the highest known ballot is still this leader's own.
                    format!("{before}has handed over, and sends clients to {name}")
                } else {
                    let ballot = ballot(highest);
                    format!(
                        "{before}follower from now on: {name} leads or campaigns, under {ballot}"
                    )
                }
            }
        };
        self.log(now, &words, "election");
    }

    fn note_election(&mut self, stance: LoggedStance, now: Instant) {
        match stance {
            LoggedStance::Candidate(_) => self.campaign_began = Some(now),
            LoggedStance::Primary(_) => {
                self.resends_left = RESENDS_AFTER_ELECTION;
                self.is_new_epoch = false;
            }
            LoggedStance::Follower(_) => {}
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

    /// Logs the acceptors that have stopped answering, or answer again. Also logs if the quorum is lost or restored as
    /// a result.
    pub(super) fn log_acceptors(&mut self, silence: &Silence, changes: &[Change], now: Instant) {
        if changes.is_empty() {
            return;
        }
        for Change { name, silent_for } in changes {
            let words = match silent_for {
                Some(time) => {
                    format!("{name} is silent: no answer for {:.1} s", time.as_secs_f64())
                }
                None => format!("{name} answers again"),
            };
            self.log(now, &words, "peer");
        }
        let is_lost = !silence.has_quorum();
        if is_lost != self.is_quorum_lost {
            self.is_quorum_lost = is_lost;
            let what = if is_lost { "the quorum is lost" } else { "there is a quorum again" };
            let words = format!(
                "{what}: {} of {} acceptors answer, {} needed to serve clients",
                silence.answering_count(),
                silence.acceptor_count(),
                silence.quorum_size()
            );
            self.log(now, &words, "quorum");
        }
    }

    /// Logs that this follower has fallen far behind the primary, or has caught up. `end` is the end of its log.
    pub(super) fn log_catch_up(&mut self, end: Instance, lag: u64, now: Instant) {
        if !self.is_catching_up && lag > MAX_LAG {
            self.is_catching_up = true;
            self.log(now, &format!("catches up: {lag} instances behind the primary"), "catch-up");
        } else if self.is_catching_up && lag <= MAX_LAG / 10 {
            self.is_catching_up = false;
            self.log(now, &format!("has caught up, at instance {end}"), "catch-up");
        }
    }

    fn log(&mut self, now: Instant, words: &str, event: &str) {
        if !self.rate.allows(now) {
            self.suppressed += 1;
            return;
        }
        let suppressed = match std::mem::take(&mut self.suppressed) {
            0 => String::new(),
            count => format!(" ({count} more events before this one)"),
        };
        let me = &self.me;
        match event {
            "peer" | "quorum" => tracing::warn!(event, role = me, "{me}: {words}{suppressed}"),
            _ => tracing::info!(event, role = me, "{me}: {words}{suppressed}"),
        }
    }
}

/// Returns a suffix for the log line that says that no primary is known. The suffix names each acceptor from which
/// several expected messages are missing, because such acceptors are a likely cause.
fn suspects_in_words(silence: &Silence) -> String {
    let names: Vec<&str> = silence.suspects().map(|acceptor| acceptor.name.as_str()).collect();
    if names.is_empty() {
        return String::new();
    }
    format!(", and this leader hears nothing from {}", names.join(", "))
}

#[cfg(all(test, feature = "full"))]
mod tests {
    use std::time::Duration;

    use synod_paxos::{AcceptorId, Message};

    use super::*;
    use crate::fixtures::common::identity_of;

    const PREPARE: Message = Message::Prepare { ballot: Ballot::NONE, from: Instance(0), pages: 1 };

    fn me() -> Me {
        let cluster = identity_of(&[("n1", true, true), ("n2", true, true), ("n3", true, true)]);
        Me::new(Party::Leader(LeaderId(1)), cluster.into())
    }

    fn acceptor(place: u8) -> Party {
        Party::Acceptor(AcceptorId(place))
    }

    #[test]
    fn the_log_is_rate_limited() {
        let start = Instant::now();
        let mut monitor = Monitor::new(&me());
        for _ in 0..1000 {
            monitor.log(start, "something happens", "election");
        }
        assert_eq!(monitor.suppressed, 980);
        monitor.log(start + Duration::from_secs(10), "something happens", "election");
        assert_eq!(monitor.suppressed, 0);
    }

    #[test]
    fn a_new_primary_names_those_who_have_not_answered_its_campaign() {
        let start = Instant::now();
        let mut monitor = Monitor::new(&me());
        let mut silence = Silence::new(me().membership());
        let ballot = Ballot { round: 1, leader: LeaderId(1) };
        for place in 0..3 {
            silence.on_send(acceptor(place), &PREPARE, start);
        }
        monitor.note_election(LoggedStance::Candidate(ballot), start);
        let later = start + Duration::from_millis(300);
        silence.on_answer(acceptor(0));
        silence.on_answer(acceptor(1));
        monitor.stance = Some(LoggedStance::Primary(ballot));
        monitor.note_election(LoggedStance::Primary(ballot), later);
        // This acceptor has answered during the election. A later unanswered message must not make it count as absent.
        silence.on_send(acceptor(0), &PREPARE, later);
        let named: Vec<_> = (0..4).map(|_| monitor.missing_at_election(&silence, later)).collect();
        let expected = vec!["n3/acceptor (no answer for 0.3 s)".to_owned()];
        assert_eq!(named, [vec![], expected, vec![], vec![]]);
    }

    #[test]
    fn a_candidate_says_whether_the_primary_is_silent_or_has_handed_over() {
        let start = Instant::now();
        let mut monitor = Monitor::new(&me());
        let from = Party::Leader(LeaderId(0));
        assert_eq!(monitor.why_candidate(start), "no primary has been heard");
        let heartbeat = Heard::Heartbeat(Instance(0));
        monitor.on_message(from, heartbeat, start);
        let later = start + Duration::from_millis(200);
        assert_eq!(monitor.why_candidate(later), "no primary has been heard for 0.2 s");
        monitor.on_message(from, Heard::Handover, later);
        assert_eq!(monitor.why_candidate(later), "n1 has handed over");
        monitor.on_message(from, heartbeat, later);
        assert_eq!(monitor.why_candidate(later), "no primary has been heard for 0.0 s");
    }
}
