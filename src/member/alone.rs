//! Notices that the only acceptor of an epoch runs from an older copy of its disk.
//!
//! Such an acceptor is a quorum by itself, so its member asks no peer before it takes part. But nobody else can have
//! closed its epoch. If the cluster's file is of a later epoch, the journal must have the vote for that Close.

use synod_paxos::{DiskId, Record, Vote};

use crate::config::ClusterConfig;
use crate::membership::Membership;

/// The epoch that the acceptor `role` has decided alone, if its records lack the end of that epoch.
pub(super) fn forgotten_close(
    config: &ClusterConfig,
    (role, disk): (&str, DiskId),
    records: &[Record],
) -> Option<u32> {
    let begun = records.iter().filter_map(|record| match record {
        Record::Began(epoch) => Some(epoch),
        _ => None,
    });
    let last = match begun.max_by_key(|epoch| epoch.number) {
        Some(epoch) => Membership::of(epoch, false)?,
        None => config.founding(),
    };
    let epoch = last.epoch.number;
    let is_alone = last.acceptors().eq(last.role(role, disk));
    let mut votes = records.iter().filter(|it| it.parts().0 == epoch).flat_map(Record::votes);
    let closes = |vote: Vote| vote.decree.command().is_some_and(|it| it.view().is_close());
    (epoch < config.epoch() && is_alone && !votes.any(closes)).then_some(epoch)
}

#[cfg(test)]
mod tests {
    use synod_paxos::{Ballot, Command, Decree, Instance};

    use super::*;

    fn founded_by(members: u16) -> ClusterConfig {
        ClusterConfig::sample("c", members, 7101).unwrap().parse().unwrap()
    }

    fn after(membership: &Membership) -> (Record, Membership) {
        let close = membership.close().unwrap();
        let decree = Decree::Command(Command::close(&close, Instance(0)));
        let vote = Record::Voted(Vote { instance: Instance(0), ballot: Ballot::default(), decree });
        (vote.in_epoch(membership.epoch.number), membership.after(&close).unwrap())
    }

    #[test]
    fn only_a_lone_acceptor_without_the_close_is_refused() {
        let config = founded_by(1);
        let (close, first) = after(&config.founding());
        let (next_close, second) = after(&first);
        let journal = [close, Record::Began(first.epoch.clone()), next_close];
        let own = ("n1/acceptor", DiskId::FOUNDER);
        let forgotten = |file: &ClusterConfig| {
            [0, 1, 2, 3].map(|length| forgotten_close(file, own, &journal[..length]))
        };
        assert_eq!(forgotten(&config), [None; 4]);
        // A crash may come between the vote for a Close and the begin of the next epoch.
        assert_eq!(forgotten(&config.at(&first)), [Some(0), None, None, None]);
        assert_eq!(forgotten(&config.at(&second)), [Some(0), None, Some(1), None]);
        assert_eq!(forgotten_close(&config.at(&first), (own.0, DiskId(7)), &[]), None);
        let three = founded_by(3);
        assert_eq!(forgotten_close(&three.at(&after(&three.founding()).1), own, &[]), None);
    }
}
