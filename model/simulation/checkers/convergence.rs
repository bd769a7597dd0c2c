//! Says what a cluster still lacks after the last fault. Most of that is work for which no client waits.

use synod_paxos::{Command, Instance, Stance, State, leader};

use super::Checkers;
use super::ledger::Ledger;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::role::Role;
use crate::status::{HealthState, topic};

/// Describes the first condition of a converged cluster that does not hold yet.
pub fn missing(cluster: &Cluster, checkers: &Checkers) -> Option<String> {
    if let Some(member) = cluster.listed().find(|member| !member.is_up()) {
        return Some(format!("{} is down", member.name));
    }
    let is_primary = |leader: &&leader::State| matches!(leader.stance(), Stance::Primary(_));
    let primaries = cluster.leaders().filter(is_primary).count();
    if primaries != 1 {
        return Some(format!("{primaries} leaders are primary"));
    }
    let ends: Vec<Instance> =
        cluster.leaders().map(|leader| leader.learner().first_unchosen()).collect();
    if ends.iter().any(|end| *end != ends[0]) {
        return Some(format!("leaders know the histories up to {ends:?}"));
    }
    if cluster.leaders().any(|leader| leader.learner().known_until() > ends[0]) {
        return Some("a leader has not applied all that it knows to be chosen".to_owned());
    }
    let expires_keys = checkers.expectations.queries.is_none();
    let has_locks = |leader: &leader::State| {
        let executor = leader.executor();
        executor.sessions().time.stamp.is_some()
            || !executor.machine().due(u64::MAX / 2, 1).is_empty()
    };
    if expires_keys && cluster.leaders().any(has_locks) {
        return Some("a lock has not expired".to_owned());
    }
    unknown_change(cluster, checkers.steps.closed())
        .or_else(|| undone_chore(cluster).map(str::to_owned))
        .or_else(|| untold_election(cluster, &checkers.ledger))
        .or_else(|| missing_votes(cluster, ends[0]))
        .or_else(|| lost_vote(cluster))
        .or_else(|| lasting_finding(cluster))
}

/// Returns how far all listed roles have come in the log up to `end`. It grows while one of them catches up.
pub fn position(cluster: &Cluster, end: Instance) -> u64 {
    let position = |state: &State| match state {
        State::Leader(leader) => leader.learner().first_unchosen(),
        State::Acceptor(acceptor) => acceptor.first_missing(),
        State::Client(_) => Instance(0),
    };
    cluster.listed_roles().filter_map(Role::state).map(|state| position(state).min(end).0).sum()
}

/// Finds a role that does not know that the last epoch is released, or that has not the newest common protocol.
pub fn unknown_change(cluster: &Cluster, closed_epochs: u32) -> Option<String> {
    let version = cluster.listed().map(|member| member.software.protocol).min()?;
    let last = (closed_epochs, true);
    let mut known = cluster.listed_roles().filter_map(|role| Some(role.me()?.membership()));
    let other = known.find(|known| known.stage() != last || known.version != version)?;
    Some(format!(
        "a member is at {:?} with version {}, and not at {last:?} with {version}",
        other.stage(),
        other.version
    ))
}

/// Returns the first instance whose decree the primary can still give to an acceptor. After a restart, it has none from
/// before its snapshot. A member that has skipped this snapshot may keep wrong votes below it, until the next one is due.
pub(super) fn first_at_primary(cluster: &Cluster) -> Instance {
    let primary = cluster.current_primary().and_then(|member| cluster.members[member].leader());
    primary.map(|primary| primary.learner().trimmed()).unwrap_or_default()
}

fn undone_chore(cluster: &Cluster) -> Option<&'static str> {
    for leader in cluster.leaders() {
        let snapshots = leader.snapshots();
        if snapshots.saving().is_some() || snapshots.kept_until() < leader.epoch().begin {
            return Some("a leader has not saved the snapshot that is due");
        }
        if leader.learner().trimmed() < snapshots.first_needed() {
            return Some("a leader keeps decrees that nobody needs");
        }
    }
    let kept = cluster.leaders().map(|leader| leader.snapshots().kept_until()).min()?;
    let lags =
        |state: &State| matches!(state, State::Acceptor(acceptor) if acceptor.trimmed() < kept);
    if cluster.listed_roles().filter_map(Role::state).any(lags) {
        return Some("an acceptor keeps votes that all leaders have in their snapshots");
    }
    let machines = || cluster.leaders().map(|leader| leader.executor().machine());
    let common = machines().map(|machine| machine.version()).min()?;
    if machines().any(|machine| machine.active() < common) {
        return Some("a version that all leaders have is not active");
    }
    None
}

/// Finds a primary whose state machine wants to hear of its election, and has not.
fn untold_election(cluster: &Cluster, ledger: &Ledger) -> Option<String> {
    let member = &cluster.members[cluster.current_primary()?];
    let primary = member.leader()?;
    let payload = primary.executor().machine().elected(&member.name)?;
    let expected = Command::elected(&payload, primary.stance().ballot()?, Instance(0)).id;
    let is_told = ledger.applied().any(|Command { id, .. }| {
        id.client.number == expected.client.number && id.sequence == expected.sequence
    });
    (!is_told).then(|| format!("the state machine does not know that {} is elected", member.name))
}

fn missing_votes(cluster: &Cluster, end: Instance) -> Option<String> {
    let first = cluster.members[cluster.current_primary()?].leader()?.snapshots().trimmed();
    cluster.listed_roles().find_map(|role| {
        let State::Acceptor(acceptor) = role.state()? else { return None };
        let from = first.max(acceptor.trimmed());
        let votes = acceptor.votes_from(from).count() as u64;
        (from.plus(votes) < end)
            .then(|| format!("{} has {votes} votes in the instances {from}..{end}", role.party))
    })
}

/// Finds a vote that would give a rescue from this one disk another log than the leaders have.
fn lost_vote(cluster: &Cluster) -> Option<String> {
    let log = cluster.leaders().map(leader::State::learner).max_by_key(|log| log.trimmed())?;
    cluster.listed_roles().find_map(|role| {
        let State::Acceptor(acceptor) = role.state()? else { return None };
        let mut votes = acceptor.votes_from(log.trimmed());
        let lost = votes.find(|vote| log.get(vote.instance) != Some(vote.decree.view()))?;
        Some(format!("{} keeps a vote at {} that has lost", role.party, lost.instance))
    })
}

/// Finds a role that is not healthy by its own account, such as one whose digest differs.
fn lasting_finding(cluster: &Cluster) -> Option<String> {
    cluster.listed_roles().find_map(|role| {
        let mut findings = role.running.as_ref()?.host.noticed().findings.into_iter();
        let lasting = findings.find(|finding| {
            finding.state > HealthState::Healthy
                && !may_last(cluster, &finding.about, &finding.words)
        })?;
        Some(format!("{} reports that it {}", role.party, lasting.words))
    })
}

/// Returns true for a finding that a converged cluster may have. A full store stays full. A failed compaction is tried
/// again only with the next snapshot; that no other snapshot waits to be saved is a [chore](undone_chore).
pub fn may_last(cluster: &Cluster, about: &str, words: &str) -> bool {
    match about {
        topic::STORE => cluster.settings.store_limit.is_some(),
        topic::SNAPSHOTS => words.contains("cannot save a snapshot"),
        _ => false,
    }
}
