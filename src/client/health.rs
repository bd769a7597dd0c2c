//! Judges the health of a cluster by the status of its members.

mod concerns;
mod reported;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use synod_base::text::grouped;

use super::status_client::{Checkup, Digests, Endpoint, Found, Place};
use crate::advice::{Remedy, advice};
use crate::config::ClusterConfig;
use crate::membership::Membership;
use crate::membership::identity::ClusterIdentity;
use crate::membership::names::Names;
use crate::membership::party::{Party, RoleKind};
pub use crate::status::HealthState as State;
use crate::status::{AcceptorStatus, LeaderStatus, Noticed, RoleStatus, SlowDisk, Status};
use crate::storage::history_hash::HistoryDigest;

/// The health of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Health {
    /// The cluster's state, which is the worst state among all findings.
    pub verdict: State,
    /// All findings about the cluster, good and bad.
    pub findings: Vec<Finding>,
}

/// One observation about a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The topic of the finding: "quorum", "primary", "histories", "stranger", "silent", "waits", "behind", "votes",
    /// "snapshots", "disk", "refused", "store", "state", "clock", "writes", "encryption" or "application". A topic that
    /// only a later version knows is "member".
    pub about: &'static str,
    /// The state that the cluster would have if this were the only finding.
    pub state: State,
    /// The finding in words, for people. If the state is not healthy, the words say what to do next.
    pub words: String,
}

/// The data on which the findings are based.
struct Survey<'a> {
    cluster: &'a Membership,
    names: Names,
    /// The maximum number of open instances. A member counts as up to date if it lacks at most this many instances.
    window: u64,
    found: &'a [Place],
    noticed: &'a BTreeMap<Party, Noticed>,
    digests: &'a [Digests],
}

/// Judges the health of a cluster by the status of its members. The argument `window` is the maximum number of open
/// instances, according to the configuration. [`Checkup::health`] also finds slow disks, full stores and cut links.
pub fn judge(cluster: (&ClusterIdentity, u64), found: &[Place], digests: &[Digests]) -> Health {
    let (found, digests) = (found.to_vec(), digests.to_vec());
    health(&cluster.0.into(), cluster.1, &Checkup { found, noticed: BTreeMap::new(), digests })
}

impl Checkup {
    /// The health of the cluster with this configuration, as `synod status` shows it.
    pub fn health(&self, config: &ClusterConfig) -> Health {
        health(&config.listed(), config.limits.window, self)
    }
}

fn health(cluster: &Membership, window: u64, checkup: &Checkup) -> Health {
    let Checkup { found, noticed, digests } = checkup;
    let survey = Survey { cluster, names: Names::of(cluster), window, found, noticed, digests };
    let parts = [
        survey.primary(),
        survey.quorum(),
        survey.histories(),
        survey.states(),
        survey.reported(),
        survey.strangers(),
        survey.refused(),
        survey.silent(),
        survey.unheard(),
        survey.waits(),
        survey.slow_disks(),
        survey.behind(),
        survey.votes(),
        survey.snapshots(),
        survey.store(),
        survey.clocks(),
    ];
    let findings: Vec<Finding> = parts.into_iter().flatten().collect();
    let worst = findings.iter().map(|finding| finding.state).max();
    Health { verdict: worst.unwrap_or(State::Healthy), findings }
}

fn statuses(found: &[Place]) -> impl Iterator<Item = (&Endpoint, &Status)> {
    found.iter().filter_map(|(asked, found)| match found {
        Found::Up(status) => Some((asked, &**status)),
        Found::Stranger(_) | Found::Silence => None,
    })
}

fn acceptor(status: &Status) -> Option<&AcceptorStatus> {
    match &status.role {
        RoleStatus::Acceptor(acceptor) => Some(acceptor),
        _ => None,
    }
}

fn finding(about: &'static str, state: State, words: String) -> Vec<Finding> {
    vec![Finding { about, state, words }]
}

/// A duration for people, without needless precision.
fn lasted(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}

/// The names in their order, each only once.
fn distinct<'n>(names: impl Iterator<Item = &'n str>) -> Vec<&'n str> {
    let mut seen = BTreeSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}

fn listed<'n>(names: impl Iterator<Item = &'n str>) -> String {
    distinct(names).join(", ")
}

impl Survey<'_> {
    fn noticed(&self) -> impl Iterator<Item = (&Endpoint, &Noticed)> {
        statuses(self.found).filter_map(|(asked, _)| Some((asked, self.noticed.get(&asked.party)?)))
    }

    fn leaders(&self) -> impl Iterator<Item = (&Endpoint, &LeaderStatus)> {
        statuses(self.found).filter_map(|(asked, status)| Some((asked, status.as_leader()?)))
    }

    /// The length of the longest history among all leaders.
    fn most(&self) -> u64 {
        self.leaders().map(|(_, leader)| leader.first_unchosen.0).max().unwrap_or(0)
    }

    fn primary(&self) -> Vec<Finding> {
        let primaries: Vec<String> = self
            .leaders()
            .filter(|(_, leader)| leader.stance == "primary")
            .map(|(asked, leader)| {
                format!("{} under {}", asked.member, self.names.ballot_in_words(leader.ballot))
            })
            .collect();
        match primaries.as_slice() {
            [] => {
                let next = match self.has_quorum() {
                    true if !self.snapshots().is_empty() => "this needs a snapshot",
                    true => {
                        "an election usually ends within a second, so ask again. If there is still none, \
                         the members' logs say why"
                    }
                    false => "this needs a quorum",
                };
                finding("primary", State::Down, format!("nobody is primary now: {next}"))
            }
            [primary] => finding("primary", State::Healthy, format!("primary is {primary}")),
            several => {
                let words = format!(
                    "{} take themselves for primary: {}; only the one with the highest ballot can be, if \
                     they reach the same acceptors. Ask again: this ends when they hear of each other",
                    several.len(),
                    several.join(", ")
                );
                finding("primary", State::Inconsistent, words)
            }
        }
    }

    /// The acceptors that answer and take part.
    fn voters(&self) -> impl Iterator<Item = &Endpoint> {
        let takes_part =
            |status: &Status| acceptor(status).is_some() && status.waits_for.is_empty();
        statuses(self.found).filter(move |(_, status)| takes_part(status)).map(|(asked, _)| asked)
    }

    fn has_quorum(&self) -> bool {
        self.voters().count() >= self.cluster.sizes().0.max(self.cluster.sizes().1)
    }

    fn quorum(&self) -> Vec<Finding> {
        let up = self.voters().count();
        let all = self.cluster.acceptors().count();
        let (phase1, phase2) = self.cluster.sizes();
        let needed = match phase1 == phase2 {
            true => format!("{phase1} needed"),
            false => format!("{phase1} needed to elect a primary, {phase2} to decide"),
        };
        let answer = if up == 1 { "answers" } else { "answer" };
        let words = format!("{up} of {all} acceptors {answer}, {needed}");
        match self.has_quorum() {
            true => finding("quorum", State::Healthy, words),
            false if !self.strangers().is_empty() => {
                let words = format!(
                    "there is no quorum with this cluster.toml: {words}. Members with another file may be well"
                );
                finding("quorum", State::Down, words)
            }
            false => {
                let words = format!(
                    "the quorum is lost: {words}. Clients are served again as soon as enough acceptors answer"
                );
                finding("quorum", State::Down, words)
            }
        }
    }

    fn histories(&self) -> Vec<Finding> {
        let member = |party: &Party| self.names.party(*party);
        for (at, digests) in self.digests {
            // The groups have the order of the members, so that the text does not depend on the digests.
            let mut groups: Vec<(HistoryDigest, Vec<String>)> = Vec::new();
            for (party, digest) in digests {
                match groups.iter_mut().find(|(of, _)| of == digest) {
                    Some((_, group)) => group.push(member(party)),
                    None => groups.push((*digest, vec![member(party)])),
                }
            }
            if groups.len() > 1 {
                let groups: Vec<String> =
                    groups.iter().map(|(_, group)| group.join(" and ")).collect();
                let words = format!(
                    "histories differ before instance {at}: that of {}; stop the cluster, and keep all \
                     data directories: what was acknowledged may be lost",
                    groups.join(" is not that of ")
                );
                return finding("histories", State::Inconsistent, words);
            }
        }
        let compared = self.digests.iter().map(|(_, digests)| digests.len()).max().unwrap_or(0);
        match compared {
            0 | 1 => Vec::new(),
            _ => {
                let words = format!("histories agree, of {compared} leaders");
                finding("histories", State::Healthy, words)
            }
        }
    }

    fn strangers(&self) -> Vec<Finding> {
        let mut words: Vec<&String> = self
            .found
            .iter()
            .filter_map(|(_, found)| match found {
                Found::Stranger(words) => Some(words),
                Found::Up(_) | Found::Silence => None,
            })
            .collect();
        words.dedup();
        words.into_iter().flat_map(|it| finding("stranger", State::Degraded, it.clone())).collect()
    }

    fn refused_members(&self) -> Vec<&str> {
        let roles = self.noticed().flat_map(|(_, noticed)| &noticed.refused);
        distinct(roles.filter_map(|role| role.split('/').next()))
    }

    fn refused(&self) -> Vec<Finding> {
        let refused = self.refused_members().into_iter().flat_map(|member| {
            let words = format!(
                "the others refuse {member}: it was last started with an empty disk, or with an older copy of its \
                 disk. If you have its latest data directory, put it back and start {member}. If not, {}",
                advice(Remedy::ReplaceDisk, "replace its disk: read \"One disk is lost\" in docs/recovery.md")
            );
            finding("refused", State::Degraded, words)
        });
        refused.collect()
    }

    fn silent(&self) -> Vec<Finding> {
        // A refused member has a finding of its own, and must not simply be started again.
        let refused = self.refused_members();
        let is_silent = |(asked, found): &&Place| {
            *found == Found::Silence && !refused.contains(&&*asked.member)
        };
        let silent = |part: Option<RoleKind>| {
            let silent = self.found.iter().filter(is_silent);
            silent.filter(move |(asked, _)| part.is_none_or(|part| asked.part == part)).count()
        };
        if silent(None) == 0 {
            return Vec::new();
        }
        let roles = self.found.iter().filter(is_silent);
        let members = distinct(roles.map(|(asked, _)| asked.member.as_str()));
        let roles = match (silent(Some(RoleKind::Leader)), silent(Some(RoleKind::Acceptor))) {
            (0, acceptors) => format!("acceptors: {acceptors}"),
            (leaders, 0) => format!("leaders: {leaders}"),
            (leaders, acceptors) => format!("leaders: {leaders}, acceptors: {acceptors}"),
        };
        let longest = members.iter().filter_map(|member| {
            let unheard = self.unheard_acceptors().filter(|(_, acceptor, _)| acceptor == member);
            let seconds = unheard.map(|(.., seconds)| seconds).max()?;
            Some(format!("{member} has been silent for {}", lasted(seconds)))
        });
        let longest: Vec<String> = longest.collect();
        let members = members.join(", ");
        let since = if longest.is_empty() { "" } else { "; " };
        let words = format!(
            "no answer from {members} ({roles}): not up, or not to be reached{since}{}. See whether it runs. If not, \
             the end of its log says why, and {} says what to do. If the log gives no reason, the \
             member was killed: start it again. If it runs, it may be paused (state T in ps; kill -CONT resumes \
             it), cut off from the network, or of another version of synod",
            longest.join(", "),
            advice(Remedy::RecoveryPage, "docs/recovery.md")
        );
        finding("silent", State::Degraded, words)
    }

    /// The acceptors that do not answer a leader: the leader's member, the acceptor's member, and the time since the
    /// last answer, in seconds.
    fn unheard_acceptors(&self) -> impl Iterator<Item = (String, String, u64)> {
        self.noticed().flat_map(move |(leader, noticed)| {
            let silent = noticed.silent.iter().map(|(acceptor, seconds)| {
                let acceptor = self.names.party(Party::Acceptor(*acceptor));
                (leader.member.clone(), acceptor, *seconds)
            });
            silent.collect::<Vec<_>>()
        })
    }

    /// Finds acceptors that answer here, but do not answer a leader.
    fn unheard(&self) -> Vec<Finding> {
        let answers = |member: &str| self.voters().any(|asked| asked.member == member);
        let unheard = self.unheard_acceptors().filter(|(_, acceptor, _)| answers(acceptor));
        let unheard: Vec<_> = unheard.collect();
        let Some((one, other, _)) = unheard.first() else { return Vec::new() };
        let is_in_all = |member| unheard.iter().all(|(from, to, _)| from == member || to == member);
        let cut_off = match (is_in_all(one), is_in_all(other)) {
            (true, false) => format!("{one} is cut off: "),
            (false, true) => format!("{other} is cut off: "),
            _ => String::new(),
        };
        let links = unheard.iter().map(|(leader, acceptor, seconds)| {
            format!("{leader} has had no answer from {acceptor} for {}", lasted(*seconds))
        });
        let words = format!(
            "{cut_off}{}, although all of them answer here: look at the network and the firewalls between them",
            links.collect::<Vec<_>>().join(", ")
        );
        finding("silent", State::Degraded, words)
    }

    fn waits(&self) -> Vec<Finding> {
        let waiting = || statuses(self.found).filter(|(_, status)| !status.waits_for.is_empty());
        let others = || waiting().flat_map(|(_, status)| &status.waits_for);
        if waiting().count() == 0 {
            return Vec::new();
        }
        let members = listed(waiting().map(|(asked, _)| asked.member.as_str()));
        let them = match members.contains(", ") {
            true => "do not take part before they have heard from",
            false => "does not take part before it has heard from",
        };
        let is_role = |other: &String| self.cluster.active().any(|role| role.name() == *other);
        let next = match others().all(is_role) {
            true => {
                "If one of them has ended, the end of its log says why, and docs/recovery.md says whether to start \
                 it again. If all of them run, look whether they have the same cluster.toml and version of synod, \
                 and reach each other"
            }
            false
                if others().any(|other| {
                    other.contains(" disk is new") || other.contains("the members have changed")
                }) =>
            {
                "See docs/members.md"
            }
            false if others().any(|other| other.contains(" runs the state machine ")) => {
                "Start the same program on all members"
            }
            false => {
                "Compare its cluster.toml with that of the others: only a change of members adds one, and docs/recovery.md says \
                 which other settings cannot be changed"
            }
        };
        let words = format!("{members} {them} {}. {next}", listed(others().map(String::as_str)));
        finding("waits", State::Degraded, words)
    }

    fn slow_disks(&self) -> Vec<Finding> {
        // The roles of a member usually share a disk.
        let mut members: BTreeMap<&str, SlowDisk> = BTreeMap::new();
        for (asked, noticed) in self.noticed() {
            if let Some(slow) = noticed.slow_disk {
                let worst = members.entry(&asked.member).or_insert(slow);
                worst.sync_ms = worst.sync_ms.max(slow.sync_ms);
                worst.seconds = worst.seconds.max(slow.seconds);
            }
        }
        let slow = members.iter().flat_map(|(member, SlowDisk { sync_ms, seconds })| {
            let words = format!(
                "the disk of {member} has been slow for {}: a sync takes up to {sync_ms} ms. Writes may be \
                 slow, and so may the change to another primary. See whether other programs use the disk, \
                 and whether the system's log reports errors of the disk",
                lasted(*seconds)
            );
            finding("disk", State::Degraded, words)
        });
        slow.collect()
    }

    fn behind(&self) -> Vec<Finding> {
        let most = self.most();
        let behind = self.leaders().filter_map(|(asked, leader)| {
            let lag = most - leader.first_unchosen.0;
            (lag > 0).then(|| {
                let words = format!("{} is {lag} of {most} instances behind", asked.member);
                self.catching_up("behind", asked, lag, words)
            })
        });
        behind.collect()
    }

    /// A finding about a role that lacks some instances, and gets them from the other members without an operator.
    fn catching_up(
        &self,
        about: &'static str,
        role: &Endpoint,
        lacks: u64,
        words: String,
    ) -> Finding {
        let waits = statuses(self.found)
            .any(|(it, status)| it.party == role.party && !status.waits_for.is_empty());
        match lacks > self.window {
            false => Finding { about, state: State::Healthy, words },
            true if waits => Finding { about, state: State::Degraded, words },
            true => {
                let next = "The others send what is missing. If the number does not fall, read the member's log";
                Finding { about, state: State::Degraded, words: format!("{words}. {next}") }
            }
        }
    }

    /// Finds the acceptors that lack votes for chosen instances. Such gaps are allowed, but each one leaves the cluster
    /// with fewer copies of a chosen decree. If an instance is still open, a missing vote does not count.
    fn votes(&self) -> Vec<Finding> {
        let most = self.most();
        let lacking = statuses(self.found).filter_map(|(asked, status)| {
            let acceptor = acceptor(status)?;
            let votes = acceptor.trimmed.0.saturating_add(acceptor.votes);
            let lacks = most.saturating_sub(votes);
            let words =
                format!("acceptor {} lacks the votes of {lacks} of {most} instances", asked.member);
            (lacks > 0).then(|| self.catching_up("votes", asked, lacks, words))
        });
        lacking.collect()
    }

    /// Finds out whether acceptors have deleted votes for instances that no leader knows. Only snapshots contain these
    /// instances, and without them no leader can become primary.
    fn snapshots(&self) -> Vec<Finding> {
        let trimmed =
            statuses(self.found).filter_map(|(_, status)| Some(acceptor(status)?.trimmed));
        let trimmed = trimmed.max().unwrap_or_default();
        let is_known = self.most() >= trimmed.0 || self.leaders().count() == 0;
        // The answers are not from the same moment, so a leader may know more than it has reported.
        if is_known || self.leaders().any(|(_, leader)| leader.stance == "primary") {
            return Vec::new();
        }
        let silent = self.found.iter().filter(|(asked, found)| {
            asked.part == RoleKind::Leader && !matches!(found, Found::Up(_))
        });
        let silent = listed(silent.map(|(asked, _)| asked.member.as_str()));
        let first = match silent.is_empty() {
            true => String::new(),
            false => format!("start {silent}; if that does not help, "),
        };
        let words = format!(
            "no leader that answers has a snapshot of the state below instance {trimmed}: {first}bring a snapshot \
             back. If there is none, keep all data directories, and read \"All snapshots are lost\" in \
             docs/recovery.md: a new cluster from a backup would lack all later writes"
        );
        finding("snapshots", State::Down, words)
    }

    /// Compares the size of the store with the lowest limit of all leaders, because any of them may become primary.
    fn store(&self) -> Vec<Finding> {
        let stores = || self.noticed().filter_map(|(_, noticed)| noticed.store);
        let bytes = stores().map(|store| store.bytes).max();
        let limit = stores().map(|store| store.limit).min().filter(|limit| *limit < u64::MAX);
        let Some((bytes, limit)) = bytes.zip(limit) else { return Vec::new() };
        let mut words = format!("the store has {} bytes, limit {}", grouped(bytes), grouped(limit));
        if stores().any(|store| store.limit != limit) {
            let lowest =
                self.noticed().filter(|(_, it)| it.store.is_some_and(|store| store.limit == limit));
            let lowest = listed(lowest.map(|(asked, _)| asked.member.as_str()));
            words += &format!(" at {lowest}, and more at the others");
        }
        if bytes < limit / 5 * 4 {
            return finding("store", State::Healthy, words);
        }
        let advice = "puts are refused at the limit: delete keys, or raise `store` under [limits] in \
                      the cluster.toml of all members, if they have the memory, and restart them one after the \
                      other";
        finding("store", State::Degraded, format!("{words}; {advice}"))
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{AcceptorId, Ballot, Instance, LeaderId};

    use super::*;
    use crate::client::status_client::ends;
    use crate::env::counters::Counts;
    use crate::membership::identity::{ClusterId, Founder};
    use crate::net::udp::Network;
    use crate::status::{Concerns, StoreStatus};

    const WINDOW: u64 = 100;

    fn cluster() -> ClusterIdentity {
        let member = |name: &str| Founder { name: name.to_owned(), leader: true, acceptor: true };
        ClusterIdentity {
            id: ClusterId(1),
            name: "test".to_owned(),
            machine: "kv".to_owned(),
            lease: 1,
            reply_bytes: 1,
            quorums: (2, 2),
            begins: None,
            members: ["n1", "n2", "n3"].map(member).to_vec(),
        }
    }

    fn up(role: RoleStatus) -> Found {
        Found::Up(Box::new(Status {
            role,
            counts: Counts::default(),
            network: Network::default(),
            journal: None,
            waits_for: vec![],
        }))
    }

    /// A healthy cluster with three members, in which n2 is primary and all members know 500 instances.
    fn healthy() -> Vec<(Endpoint, Found)> {
        let asked = |part: RoleKind, place: usize| Endpoint {
            member: format!("n{}", place + 1),
            part,
            party: part.party(place),
            address: "127.0.0.1:7101".parse().unwrap(),
        };
        let leader = |place: usize| {
            let stance = if place == 1 { "primary" } else { "follower" }.to_owned();
            up(RoleStatus::Leader(LeaderStatus {
                stance,
                primary: Some(LeaderId(1)),
                ballot: Ballot { round: 3, leader: LeaderId(1) },
                current: place == 1,
                first_unchosen: Instance(500),
                applied: 490,
                beyond: 0,
                gaps: 0,
                sessions: 1,
                snapshot: Instance(0),
                trimmed: Instance(0),
            }))
        };
        let acceptor = || {
            let promised = Ballot { round: 3, leader: LeaderId(1) };
            up(RoleStatus::Acceptor(AcceptorStatus { promised, votes: 500, trimmed: Instance(0) }))
        };
        let leaders = (0..3).map(|place| (asked(RoleKind::Leader, place), leader(place)));
        let acceptors = (0..3).map(|place| (asked(RoleKind::Acceptor, place), acceptor()));
        leaders.chain(acceptors).collect()
    }

    fn with_leader(
        found: &mut [(Endpoint, Found)],
        place: u16,
        change: impl FnOnce(&mut LeaderStatus),
    ) {
        let party = Party::Leader(LeaderId(place));
        let role = found.iter_mut().find(|(asked, _)| asked.party == party);
        if let Some((_, Found::Up(status))) = role
            && let RoleStatus::Leader(leader) = &mut status.role
        {
            change(leader);
        }
    }

    fn digests(of: [u8; 3]) -> Digests {
        let digest = |place: u16| {
            (Party::Leader(LeaderId(place)), HistoryDigest([of[usize::from(place)]; 16]))
        };
        (Instance(500), (0..3).map(digest).collect())
    }

    /// Checks the verdict, and checks that each of these texts appears in a finding.
    #[track_caller]
    fn says(found: &[(Endpoint, Found)], digests: &[Digests], state: State, words: &[&str]) {
        has(&judge((&cluster(), WINDOW), found, digests), state, words);
    }

    #[track_caller]
    fn has(health: &Health, state: State, words: &[&str]) {
        let said: Vec<&str> = health.findings.iter().map(|it| it.words.as_str()).collect();
        assert_eq!(health.verdict, state, "{said:#?}");
        for words in words {
            assert!(said.iter().any(|said| said.contains(words)), "'{words}': {said:#?}");
        }
    }

    /// Like `says`, if the roles at these places in `found` have noticed something.
    #[track_caller]
    fn notices(found: &[Place], noticed: &[(usize, Noticed)], state: State, words: &[&str]) {
        let noticed =
            noticed.iter().map(|(place, it)| (found[*place].0.party, it.clone())).collect();
        let checkup = Checkup { found: found.to_vec(), noticed, digests: Vec::new() };
        has(&health(&(&cluster()).into(), WINDOW, &checkup), state, words);
    }

    #[test]
    fn a_refused_disk_is_named_once_for_each_member() {
        let mut found = healthy();
        (found[2].1, found[5].1) = (Found::Silence, Found::Silence);
        let refused = |role: &str| Noticed { refused: vec![role.to_owned()], ..Noticed::default() };
        let noticed = [(0, refused("n3/leader")), (1, refused("n3/acceptor"))];
        notices(&found, &noticed, State::Degraded, &["the others refuse n3: it was last started"]);
    }

    #[test]
    fn a_state_that_differs_and_clocks_that_differ_or_step_are_named() {
        let with = |concerns| Noticed { concerns, ..Noticed::default() };
        let differs = with(Concerns { differs: Some(Instance(7)), ..Concerns::default() });
        notices(&healthy(), &[(2, differs)], State::Inconsistent, &["n3 has another state"]);
        let mut concerns = Concerns::default();
        (concerns.clocks.step, concerns.clocks.time_ahead) = (Some((-5000, 9)), Some(5000));
        let words =
            ["n2 stepped 9 s ago, to 5.0 s behind", "time is 5.0 s ahead of the clock of n2"];
        notices(&healthy(), &[(1, with(concerns.clone()))], State::Healthy, &words);
        concerns.clocks.offsets.push((Party::Leader(LeaderId(0)), 1500));
        let words = ["the clock of n1 is 1.5 s ahead of that of n2"];
        notices(&healthy(), &[(1, with(concerns))], State::Degraded, &words);
    }

    #[test]
    fn a_cluster_that_is_well_is_healthy() {
        let words = [
            "primary is n2 under 3.n2",
            "3 of 3 acceptors answer, 2 needed",
            "agree, of 3 leaders",
        ];
        says(&healthy(), &[digests([1, 1, 1])], State::Healthy, &words);
    }

    #[test]
    fn a_member_that_is_down_is_named_and_a_lost_quorum_is_said() {
        let mut found = healthy();
        found[2].1 = Found::Silence;
        found[5].1 = Found::Silence;
        let words =
            ["no answer from n3 (leaders: 1, acceptors: 1)", "2 of 3 acceptors answer, 2 needed"];
        says(&found, &[], State::Degraded, &words);
        found[4].1 = Found::Silence;
        let lost = "the quorum is lost: 1 of 3 acceptors answers, 2 needed";
        says(&found, &[], State::Down, &[lost, "no answer from n3, n2 (leaders: 1, acceptors: 2)"]);
    }

    #[test]
    fn an_acceptor_that_waits_does_not_count() {
        let mut found = healthy();
        for (_, found) in &mut found[3..5] {
            if let Found::Up(status) = found {
                status.waits_for = vec!["n3/leader".to_owned()];
            }
        }
        let words = [
            "1 of 3 acceptors answers",
            "n1, n2 do not take part before they have heard from n3/leader",
        ];
        says(&found, &[], State::Down, &words);
    }

    #[test]
    fn nobody_primary_is_down_and_two_primaries_contradict() {
        let mut found = healthy();
        with_leader(&mut found, 1, |leader| leader.stance = "candidate".to_owned());
        says(&found, &[], State::Down, &["nobody is primary now"]);
        let mut found = healthy();
        with_leader(&mut found, 2, |leader| {
            leader.stance = "primary".to_owned();
            leader.ballot = Ballot { round: 4, leader: LeaderId(2) };
        });
        says(&found, &[], State::Inconsistent, &["primary: n2 under 3.n2, n3 under 4.n3"]);
    }

    #[test]
    fn histories_that_differ_are_seen_whoever_else_agrees() {
        let words = "before instance 500: that of n1 and n3 is not that of n2";
        says(&healthy(), &[digests([1, 1, 1]), digests([1, 2, 1])], State::Inconsistent, &[words]);
    }

    #[test]
    fn a_stranger_is_passed_on_in_its_words() {
        let mut found = healthy();
        found[0].1 = Found::Stranger("n9/leader of another cluster is here".to_owned());
        says(&found, &[], State::Degraded, &["n9/leader of another cluster is here"]);
    }

    /// A member counts as up to date if it lacks no more instances than can be open at the same time.
    #[test]
    fn who_is_behind_is_named_with_the_number() {
        let mut found = healthy();
        with_leader(&mut found, 2, |leader| leader.first_unchosen = Instance(400));
        says(&found, &[], State::Healthy, &["n3 is 100 of 500 instances behind"]);
        assert_eq!(ends(&found), [Instance(400), Instance(500)].into());
        with_leader(&mut found, 2, |leader| leader.first_unchosen = Instance(0));
        says(&found, &[], State::Degraded, &["n3 is 500 of 500 instances behind"]);
        assert_eq!(ends(&found), [Instance(500)].into());
    }

    /// Without a snapshot, the leaders elect for ever, although all acceptors answer.
    #[test]
    fn a_state_that_no_leader_has_is_missed() {
        let mut found = healthy();
        for (_, found) in &mut found[3..] {
            let (promised, trimmed) = (Ballot::NONE, Instance(400));
            *found = up(RoleStatus::Acceptor(AcceptorStatus { promised, votes: 100, trimmed }));
        }
        says(&found, &[], State::Healthy, &[]);
        for place in 0..3 {
            with_leader(&mut found, place, |leader| {
                (leader.first_unchosen, leader.stance) = (Instance(0), "candidate".to_owned());
            });
        }
        let words = "no leader that answers has a snapshot of the state below instance 400: bring";
        says(&found, &[], State::Down, &[words]);
        found[2].1 = Found::Silence;
        says(&found, &[], State::Down, &["below instance 400: start n3; if that does not help"]);
    }

    /// The lowest limit counts, because each leader may become primary.
    #[test]
    fn a_store_that_is_nearly_full_is_said_before_puts_are_refused() {
        for (bytes, state) in [(79, State::Healthy), (80, State::Degraded), (101, State::Degraded)]
        {
            let store =
                |limit| Noticed { store: Some(StoreStatus { bytes, limit }), ..Noticed::default() };
            let noticed = [(0, store(2000)), (1, store(100)), (2, store(u64::MAX))];
            let words = format!("the store has {bytes} bytes, limit 100 at n2");
            notices(&healthy(), &noticed, state, &[&words]);
            if state == State::Degraded {
                notices(&healthy(), &noticed, state, &["delete keys, or raise `store`"]);
            }
        }
    }

    #[test]
    fn an_acceptor_that_lacks_votes_is_named_with_the_number() {
        let mut found = healthy();
        let party = Party::Acceptor(AcceptorId(0));
        let promised = Ballot::NONE;
        for (votes, state) in [(499, State::Healthy), (4, State::Degraded)] {
            let role = found.iter_mut().find(|(asked, _)| asked.party == party).unwrap();
            role.1 =
                up(RoleStatus::Acceptor(AcceptorStatus { promised, votes, trimmed: Instance(0) }));
            let words = format!("acceptor n1 lacks the votes of {} of 500 instances", 500 - votes);
            says(&found, &[], state, &[&words]);
        }
    }

    #[test]
    fn a_slow_disk_is_named_once_for_each_member() {
        let slow = |sync_ms, seconds| {
            let slow_disk = Some(SlowDisk { sync_ms, seconds });
            Noticed { slow_disk, ..Noticed::default() }
        };
        let words = "the disk of n2 has been slow for 10 min: a sync takes up to 400 ms";
        notices(&healthy(), &[(1, slow(400, 7)), (4, slow(390, 600))], State::Degraded, &[words]);
    }

    #[test]
    fn what_leaders_do_not_hear_tells_since_when_a_member_is_down_or_where_the_network_is_cut() {
        let silent = vec![(AcceptorId(2), 300)];
        let mut found = healthy();
        let noticed = [(0, Noticed { silent, ..Noticed::default() })];
        let cut = "n1 has had no answer from n3 for 5 min, although all of them answer here";
        notices(&found, &noticed, State::Degraded, &[cut]);
        let by_two = [noticed[0].clone(), (1, noticed[0].1.clone())];
        notices(&found, &by_two, State::Degraded, &["n3 is cut off: n1 has had no answer"]);
        found[5].1 = Found::Silence;
        let since = "not to be reached; n3 has been silent for 5 min. See whether it runs";
        notices(&found, &noticed, State::Degraded, &[since]);
    }

    /// Any program can send a report with these numbers.
    #[test]
    fn impossible_numbers_are_shown_and_not_added_up() {
        let mut found = healthy();
        with_leader(&mut found, 0, |leader| leader.first_unchosen = Instance(u64::MAX));
        let promised = Ballot::NONE;
        let (votes, trimmed) = (u64::MAX, Instance(u64::MAX));
        found[3].1 = up(RoleStatus::Acceptor(AcceptorStatus { promised, votes, trimmed }));
        says(&found, &[], State::Degraded, &["n2 is 18446744073709551115 of"]);
    }
}
