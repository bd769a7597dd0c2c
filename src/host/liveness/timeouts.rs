//! Decides how long a leader's timers run. The actor names the usual durations, which suit fast disks and a near network.
//!
//! Each commit computes them again, so a timer that was set while a disk was slow is short again as soon as that is over.

use std::ops::Range;
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Ballot, Instance, Stance, Timer};

use super::disk_latency::{DiskLatency, ELECTION_SYNCS};
use crate::host::events;
use crate::host::outbox::{Outbox, TimerOrder};
use crate::host::view::View;
use crate::membership::party::Party;

/// The short election timeout, in heartbeats. It is long enough to hear a primary, if there is one.
const SHORT_TIMEOUT_HEARTBEATS: u32 = 8;

/// Failed campaigns raise the longest election timeout, but only to this multiple of the shortest, or to [`MIN_BACKOFF_CAP`].
/// A leader could otherwise wait for minutes after the fault has ended.
const MAX_BACKOFF_FACTOR: u32 = 4;
const MIN_BACKOFF_CAP: Duration = Duration::from_secs(2);

/// How often the connections to the acceptors are looked at.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// A longer round trip means that the peer was stalled, and not that the network is slow.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(500);

/// A primary whose connections work grants them this time for each byte of its commands, which is 1 Mbit/s.
const TIME_PER_BYTE: Duration = Duration::from_micros(8);

/// What a transport knows about the way to a peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Way {
    pub round_trip: Duration,
    /// True if the peer acknowledges packets.
    pub works: bool,
    /// True while a frame with a large command is arriving.
    pub has_large_arrival: bool,
}

#[derive(Debug, Default)]
pub struct Timeouts {
    /// `None` without heartbeats.
    heartbeat: Option<Duration>,
    /// Why the election timer was last set; `None` before the first time.
    wait: Option<Wait>,
    last_resignation: Option<Resignation>,
    /// The way to the slowest acceptor of the best quorum.
    to_quorum: Way,
    refresh_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
enum Wait {
    Usual,
    /// The leader has just started, maybe with the whole cluster.
    AfterStart,
    /// It has stepped down because the acceptors have stalled. Once they go on, the others first read its old heartbeats,
    /// and then wait for a whole timeout. So it tries again sooner, which deposes nobody: it sends only pre-votes.
    AfterResignation,
    /// It has a long backlog. Another leader could serve at once, and should win.
    FarBehind,
}

/// A primary or a candidate has stepped down, because the acceptors have not answered in time.
#[derive(Clone, Copy, Debug)]
struct Resignation {
    ballot: Ballot,
    /// The end of the log then.
    end: Instance,
    /// False if nothing was chosen since the resignation before. The fault may then lie with this leader.
    tries_again_soon: bool,
}

/// The duration that the actor has asked for: a range, and the fraction of it that was drawn.
#[derive(Clone, Debug)]
pub struct Asked {
    pub range: Range<Duration>,
    pub fraction: f64,
}

impl Asked {
    fn drawn(&self, Range { start, end }: Range<Duration>) -> Duration {
        start + end.saturating_sub(start).mul_f64(self.fraction)
    }
}

impl Timeouts {
    pub fn new(heartbeat: Option<Duration>) -> Self {
        Timeouts { heartbeat, ..Timeouts::default() }
    }

    /// Returns how long a timer runs.
    #[inline]
    pub fn duration(
        &self,
        timer: Timer,
        asked: &Asked,
        disks: &DiskLatency,
        view: View<'_>,
    ) -> Duration {
        match timer {
            Timer::Election => self.election_timeout(asked, disks),
            Timer::Resend => self.resend_timeout(asked, disks, view),
            _ => asked.drawn(asked.range.clone()),
        }
    }

    /// Returns how long a leader waits for a heartbeat before it campaigns.
    fn election_timeout(&self, asked: &Asked, disks: &DiskLatency) -> Duration {
        let Range { start, end } = asked.range;
        let end = end.min(MIN_BACKOFF_CAP.max(start * MAX_BACKOFF_FACTOR));
        let short = self.heartbeat.map_or(start, |it| start.min(it * SHORT_TIMEOUT_HEARTBEATS));
        let usual = match self.wait {
            Some(Wait::AfterResignation) => return short,
            Some(Wait::AfterStart) if short < start => asked.drawn(short..short + short / 2),
            Some(Wait::FarBehind) => end + asked.drawn(start..end),
            _ => asked.drawn(start..end),
        };
        // A role hears nothing while it syncs. An election takes two round trips: the pre-vote, and phase 1.
        usual + ELECTION_SYNCS * disks.of_quorum().max(disks.own()) + 2 * self.to_quorum.round_trip
    }

    /// Returns how long a leader waits for the acceptors before it asks again.
    fn resend_timeout(&self, asked: &Asked, disks: &DiskLatency, view: View<'_>) -> Duration {
        let mut timeout = asked.drawn(asked.range.clone());
        let Some((leader, setup)) = view.leader().zip(view.setup) else { return timeout };
        // An idle primary only checks on its acceptors. If it did so less often, they would seem silent.
        if leader.awaits_acceptors() {
            timeout += disks.of_quorum() + self.to_quorum.round_trip;
        }
        // Large commands may take seconds on a slow link, and would take no less under another primary.
        if self.to_quorum.works && leader.is_out_of_patience(setup) {
            let (_, bytes) = leader.unanswered(false);
            timeout += TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
        }
        timeout
    }

    /// Returns true if the actor must not get this timer yet. A page with a large vote may take seconds to reach a candidate.
    /// Until it is complete, the host repeats the candidacy, because any other candidate would begin from the start.
    pub fn postpones(&self, timer: Timer, view: View<'_>, out: &mut Outbox) -> bool {
        let Some((leader, heartbeat)) = view.leader().zip(self.heartbeat) else { return false };
        let Stance::Candidate(_) = leader.stance() else { return false };
        if timer != Timer::Resend || !self.to_quorum.has_large_arrival {
            return false;
        }
        if let Some(ballot) = leader.stance().ballot() {
            let candidacy = events::candidacy(leader.epoch().number, ballot);
            out.messages.extend(view.other_leader_ids().map(|to| (to, candidacy.clone())));
        }
        out.timers.insert(timer, TimerOrder::Start(heartbeat));
        true
    }

    /// Notes why the election timer is set now.
    pub fn on_election_timer(&mut self, is_far_behind: bool, view: View<'_>) {
        self.wait = Some(if self.tries_again_soon(view) {
            Wait::AfterResignation
        } else if self.wait.is_none() {
            Wait::AfterStart
        } else if is_far_behind {
            Wait::FarBehind
        } else {
            Wait::Usual
        });
    }

    /// Returns true if this leader has stepped down, and has seen no higher ballot since, unless it has done so twice with
    /// nothing chosen in between.
    fn tries_again_soon(&mut self, view: View<'_>) -> bool {
        let Some(leader) = view.leader() else { return false };
        let ballot = leader.seen();
        let is_own = ballot != Ballot::NONE && Party::Leader(ballot.leader) == view.me.party();
        if !is_own || !matches!(leader.stance(), Stance::Follower(None)) {
            return false;
        }
        let resignation = match self.last_resignation {
            Some(last) if last.ballot == ballot => last,
            previous => {
                let tries_again_soon = previous.is_none_or(|previous| previous.end < view.end());
                Resignation { ballot, end: view.end(), tries_again_soon }
            }
        };
        self.last_resignation = Some(resignation);
        resignation.tries_again_soon && self.heartbeat.is_some()
    }

    /// Looks at the ways to the acceptors, if that is due.
    #[inline]
    pub fn measure(&mut self, way_to: impl Fn(Id) -> Way, view: View<'_>) {
        if self.refresh_at > Some(view.now) || view.leader().is_none() {
            return;
        }
        self.refresh_at = Some(view.now + REFRESH_INTERVAL);
        let membership = view.membership();
        let own = membership.roles.iter().find(|role| role.party == view.me.party());
        let mut ways = Vec::new();
        for acceptor in membership.acceptors() {
            ways.push(match acceptor.party.id() {
                Some(id) if own.is_none_or(|own| own.member != acceptor.member) => way_to(id),
                _ => Way { works: true, ..Way::default() },
            });
        }
        ways.sort_unstable_by_key(|way| way.round_trip);
        let (phase1, phase2) = membership.sizes();
        let slowest = ways.get(phase1.max(phase2).saturating_sub(1)).copied().unwrap_or_default();
        self.to_quorum = Way {
            round_trip: slowest.round_trip.min(MAX_ROUND_TRIP),
            works: ways.iter().filter(|way| way.works).count() >= phase2,
            has_large_arrival: ways.iter().any(|way| way.has_large_arrival),
        };
    }
}
