//! Turns a cluster's configuration into the settings of the protocol.

use std::sync::Arc;

use synod_paxos::limits::MAX_COMMAND;
use synod_paxos::{
    Acceptor, AcceptorSet, AnyStateMachine, DiskId, Leader, Limits, MAX_ACCEPTORS, Members,
    MembersError, Role, Setup, Start,
};

use crate::config::ClusterConfig;
use crate::env::buggify::{Buggify, Site};
use crate::membership::party::Party;

// These numbers give the sizes of batches, in bytes. Stored recordings depend on them.
const DATAGRAM: usize = 1232;
const DATAGRAMS_PER_BLOCK: usize = 8;
const RESENT_FRAME: usize = 8 * 1024;
const FRAME_OVERHEAD: usize = 43;

impl ClusterConfig {
    /// The founders of the cluster, in the form that the protocol uses.
    pub(crate) fn roster(&self) -> Result<Members, MembersError> {
        let (leaders, acceptors): (Vec<Party>, Vec<Party>) = self
            .identity()
            .roles()
            .map(|(party, ..)| party)
            .partition(|it| matches!(it, Party::Leader(_)));
        let ids = |parties: Vec<Party>| parties.into_iter().filter_map(Party::id).collect();
        Members::new(ids(leaders), ids(acceptors), self.founders().quorums.clone())
    }

    /// The member's role of this kind, in the form that the protocol uses. The role applies commands to the state
    /// machine `machine`.
    #[doc(hidden)]
    pub fn role(
        &self,
        party: Party,
        disk: DiskId,
        machine: AnyStateMachine,
    ) -> Result<Role, MembersError> {
        self.buggified_role(party, disk, machine, Buggify::NONE)
    }

    /// Returns a [`role`](Self::role) with tiny settings at the sites that are on.
    pub(super) fn buggified_role(
        &self,
        party: Party,
        disk: DiskId,
        machine: AnyStateMachine,
        buggify: Buggify,
    ) -> Result<Role, MembersError> {
        let members = self.roster()?;
        let asks = AcceptorSet::all(MAX_ACCEPTORS);
        // A batch is a message with the decrees of several instances. If it must be sent again, it is smaller than at first.
        let datagram = self.known_path().unwrap_or(DATAGRAM);
        let block = datagram.saturating_mul(DATAGRAMS_PER_BLOCK).min(MAX_COMMAND);
        let run = datagram.min(RESENT_FRAME).saturating_sub(FRAME_OVERHEAD);
        let setup = Setup::new(members, Limits { run, ..self.limits.clone() });
        let mut setup = Setup {
            store: self.store_limit().unwrap_or(u64::MAX),
            block,
            disk,
            may_be_member: |id| Party::of(id) != Party::Client,
            ..setup
        };
        for site in buggify.sites() {
            shrink(&mut setup, site);
        }
        let setup = Arc::new(setup);
        Ok(match party {
            Party::Acceptor(me) => Role::Acceptor(Acceptor { me, setup }),
            Party::Leader(me) => {
                let (start, backlog) = (Start::Follow, Vec::new());
                Role::Leader(Leader { me, start, asks, backlog, machine, setup })
            }
            Party::Client => return Err(MembersError::Nobody("role")),
        })
    }
}

/// Makes the settings of a site tiny. The protocol itself knows nothing of sites.
fn shrink(setup: &mut Setup, site: Site) {
    let Setup { limits, capacities, .. } = setup;
    match site {
        Site::ShortBlocks => {
            setup.block = 200;
            limits.run = 100;
        }
        Site::ShortPages => {
            limits.page = 256;
            limits.pages = 16;
        }
        Site::ShortResends => limits.resend = 4 << 10,
        Site::ShortAudits => {
            limits.missed = 1;
            capacities.scanned_votes = 4;
            capacities.audited_instances = 16;
        }
        Site::ShortTrims => setup.trims = 16,
        Site::FewReads => setup.reads = 4,
        Site::OneReadPerStep => capacities.read_weight = 1,
        Site::OneLocalRead => capacities.local_reads = 1,
        Site::FewEarlyDecrees => capacities.beyond_bytes = 256,
        Site::FewOpenBytes => capacities.open_bytes = 1 << 10,
        Site::FewPendingBytes => capacities.pending_bytes = 4 * MAX_COMMAND,
        Site::ShortKeptLog => capacities.kept_bytes = 128,
        Site::LogSlack => capacities.log_slack = 4 << 10,
        _ => {}
    }
}
