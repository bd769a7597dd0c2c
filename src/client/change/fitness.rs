//! Judges the findings of a [trial](crate::wire::trial): whether the members reach a role that a
//! change names, and whether that role has room for the state.

use crate::client::census::Census;
use crate::membership::MemberRole;
use crate::membership::party::Party;
use crate::wire::gossip::GossipMessage;
use crate::wire::trial::{Findings, Room, Trial};

/// A leader has a snapshot that it has fetched on disk while it writes its own.
const SNAPSHOTS: u64 = 2;

fn findings(answer: &GossipMessage) -> Option<&Findings> {
    match &answer.trial {
        Some(Trial::Found(findings)) => Some(findings),
        _ => None,
    }
}

/// The roles of other members that answer, with their findings.
fn others<'c>(
    census: &'c Census,
    new: &'c MemberRole,
) -> impl Iterator<Item = (&'c MemberRole, &'c Findings)> {
    let others = census.membership.active().filter(|role| role.member != new.member);
    others.filter_map(|role| Some((role, findings(census.of(role)?)?)))
}

/// Names a role whose probes do not arrive at this one.
pub(super) fn unreached(census: &Census, new: &MemberRole) -> Option<String> {
    let own = findings(census.of(new)?)?;
    let is_recent = matches!(census.trial, Some(Trial::Ask { number, .. }) if number == own.number);
    let has_arrived = |from: &MemberRole| is_recent && own.reached_by.contains(&from.name());
    let (other, _) = others(census, new).find(|(other, _)| !has_arrived(other))?;
    Some(format!(
        "{} does not reach {} at {}. See whether that address means the same on the machine of {}, and whether the \
         port is open to it",
        other.name(),
        new.name(),
        new.address,
        other.member
    ))
}

/// True if this member answers the tool, and its acceptor does not answer the primary.
pub(super) fn is_cut_off(census: &Census, member: &str) -> bool {
    let Some(Findings { silent, .. }) = census.primary().and_then(findings) else { return false };
    let is_silent = |role: &MemberRole| silent.iter().any(|it| Party::Acceptor(*it) == role.party);
    let mut own = census.membership.acceptors().filter(|role| role.member == member);
    own.any(|role| is_silent(role) && census.of(role).is_some())
}

/// Says what a new leader lacks to hold the state.
pub(super) fn cramped(census: &Census, new: &MemberRole) -> Option<String> {
    let (own, primary) = (findings(census.of(new)?)?, findings(census.primary()?)?);
    let lack = lack(own.room, primary.state.filter(|_| new.is_leader())?, primary.room)?;
    Some(format!(
        "{} cannot hold the state: {lack}. Say {} if you know better",
        new.member,
        crate::advice::force()
    ))
}

/// A full store is a little larger than the limit of the primary, and like machines differ a little. Limits are
/// cautious, so a quarter less is accepted.
fn lack(own: Room, state: Room, primary: Room) -> Option<String> {
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    let disk = state.disk.saturating_mul(SNAPSHOTS);
    if own.memory < state.memory.min(primary.memory) / 4 * 3 {
        let (has, needs) = (mib(own.memory), mib(state.memory));
        Some(format!("its memory allows a store of {has} MiB, and the store has {needs} MiB"))
    } else if own.disk < disk {
        let (has, needs) = (own.disk >> 20, mib(disk));
        Some(format!("its disk has {has} MiB free, and snapshots need {needs} MiB"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_like_the_primarys_has_room_for_a_full_store_and_a_smaller_one_has_not() {
        let room = |memory: u64, disk: u64| Room { memory: memory << 20, disk: disk << 20 };
        let lack = |own| lack(own, room(1010, 800), room(1000, 0));
        assert_eq!([room(990, 1600), Room::UNKNOWN].map(lack), [None, None]);
        assert!(lack(room(700, 1600)).unwrap().contains("allows a store of 700 MiB"));
        assert!(lack(room(990, 1599)).unwrap().contains("1599 MiB free, and snapshots need 1600"));
    }
}
