//! Finds the address at which a role listens, and opens its socket.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use super::error::MemberError;
use crate::config::{Address, ClusterConfig, MemberConfig};
use crate::membership::party::{ROLE_KINDS, RoleKind};
use crate::net::local::LocalLink;
use crate::net::udp::{Network, Udp};
use crate::system::sockets;
use crate::wire::keys::Keyring;

impl ClusterConfig {
    /// Opens the sockets of a member's roles, that of the leader first. Roles with the same address share one.
    pub(super) fn bind_all(
        &self,
        member: &MemberConfig,
        keys: &Arc<Keyring>,
        link: &Arc<LocalLink>,
    ) -> Result<Vec<Udp>, MemberError> {
        let bind = |kind: RoleKind, address| {
            let role = format!("{}/{}", member.name, kind.name());
            let mut socket = self.bind(member, kind, address)?.with_keys(keys, Some(role));
            socket.set_local_link(link, member.local_address(address));
            Ok(socket)
        };
        if let Some(address) = &member.acceptor
            && member.leader == member.acceptor
        {
            let mut of_acceptor: Udp = bind(RoleKind::Acceptor, address)?;
            let of_leader = match of_acceptor.share_with_leader() {
                Ok(of_leader) => of_leader,
                Err(source) => {
                    return Err(MemberError::Bind { address: of_acceptor.address(), source });
                }
            };
            return Ok(vec![of_leader, of_acceptor]);
        }
        let roles = ROLE_KINDS.into_iter().filter_map(|kind| Some((kind, kind.address(member)?)));
        roles.map(|(kind, address)| bind(kind, address)).collect()
    }

    /// Opens the socket of a role.
    fn bind(
        &self,
        member: &MemberConfig,
        kind: RoleKind,
        address: &Address,
    ) -> Result<Udp, MemberError> {
        let (own, others) = self.listens_at(member, address)?;
        let socket = bind_first(own, &others, self.max_packet())?;
        let Network { buffer, buffer_wanted, .. } = socket.network();
        if buffer < buffer_wanted {
            let (name, role) = (&member.name, kind.name());
            tracing::info!(
                "{name}/{role} has a receive buffer of {} KiB, and asked for {}: sysctl -w \
                 {}={} allows it",
                buffer >> 10,
                buffer_wanted >> 10,
                sockets::BUFFER_SETTING,
                sockets::setting_for(buffer_wanted)
            );
        }

        Ok(socket)
    }

    /// The address at which a role listens, and the other addresses of the same name. IPv4 addresses come first,
    /// because more peers reach them.
    fn listens_at(
        &self,
        member: &MemberConfig,
        at: &Address,
    ) -> Result<(SocketAddr, Vec<SocketAddr>), MemberError> {
        if let Some(ip) = member.bind {
            return Ok((SocketAddr::new(ip, member.bind_port.unwrap_or(at.port())), Vec::new()));
        }
        let cannot = |source| MemberError::Resolve { address: at.clone(), source };
        let mut found = at.look_up().map_err(cannot)?;
        found.sort_by_key(SocketAddr::is_ipv6);
        let mut found = found.into_iter();
        let own = found.next().ok_or_else(|| cannot(io::Error::other("it has no address")))?;
        // Many systems resolve their own host name to a loopback address, which other machines cannot reach.
        let is_named = at.ip().is_none() && own.ip().is_loopback();
        let is_apart = |other: &Address| !other.is_loopback() && other.host() != at.host();
        match is_named && self.members.iter().flat_map(MemberConfig::addresses).any(is_apart) {
            true => Err(MemberError::Loopback { address: at.clone(), ip: own.ip() }),
            false => {
                let is_like_own = |it: &SocketAddr| it.ip().is_loopback() == own.ip().is_loopback();
                Ok((own, found.filter(is_like_own).collect()))
            }
        }
    }
}

/// Binds a socket to the address `own`. Falls back to one of `others` if the machine does not have that address, for
/// example because it has only IPv6.
fn bind_first(own: SocketAddr, others: &[SocketAddr], path: usize) -> Result<Udp, MemberError> {
    let bound = Udp::bind_to_path(own, path).or_else(|source| match source.kind() {
        io::ErrorKind::AddrInUse => Err(source),
        _ => others.iter().find_map(|it| Udp::bind_to_path(*it, path).ok()).ok_or(source),
    });
    bound.map_err(|source| MemberError::Bind { address: own, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name may have an address that this machine does not have, such as an IPv4 address on a machine with only IPv6.
    #[test]
    fn a_member_listens_at_an_address_that_its_machine_has() {
        let [elsewhere, here] = ["192.0.2.1:0", "127.0.0.1:0"].map(|at| at.parse().unwrap());
        let socket = bind_first(elsewhere, &[here], 1200).unwrap();
        assert_eq!(socket.address().ip(), here.ip());
        let taken = bind_first(socket.address(), &[here], 1200).unwrap_err();
        assert!(taken.to_string().contains("is the member running already"), "{taken}");
        assert!(bind_first(elsewhere, &[], 1200).is_err());
    }
}
