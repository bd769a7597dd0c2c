//! Chooses the address at which a role is reached.
//!
//! A role is expected at the addresses of its host. It may also have **called** from another one: it has moved and the name
//! server lags, it is behind a NAT, or it has several addresses. That connection takes the role's frames for as long as the
//! role does not answer where it is expected. So one direction of dialling is enough, and a copy of a member that runs
//! elsewhere takes nothing away from the original.

use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use super::Connections;
use crate::membership::party::Party;
use crate::net::quic::connection::{Connection, DIAL_INTERVAL};
use crate::net::quic::{Addressee, Event, Output, Ways};
use crate::wire::keys::Access;

/// Where a role has called from.
#[derive(Clone, Copy, Debug)]
pub(super) struct Calls {
    last: SocketAddr,
    former: Option<SocketAddr>,
}

impl Connections {
    /// Records the address from which a role's last frame has come.
    pub fn on_call(&mut self, role: Party, from: SocketAddr) {
        let former = self.callers.get(&role).map(|calls| calls.last);
        if former != Some(from) {
            self.callers.insert(role, Calls { last: from, former });
        }
    }

    fn working(&self, address: SocketAddr, now: Instant) -> Option<&Connection> {
        let (_, connection) = self.current(address)?;
        (!connection.is_silent(self.silence(), now)).then_some(connection)
    }

    /// Returns the connection that a role has opened from an unexpected address.
    fn call_of(&self, role: Party, expected: &[SocketAddr], now: Instant) -> Option<&Connection> {
        let from = Some(self.callers.get(&role)?.last).filter(|from| !expected.contains(from))?;
        // A client may have got that address since.
        let is_of_member = |call: &&Connection| {
            self.valid_key(call).is_some_and(|(access, _)| access == Access::Member)
        };
        self.working(from, now).filter(is_of_member)
    }

    /// Returns the address of the best connection that works.
    pub(super) fn best_way(&self, to: &Addressee, now: Instant) -> Option<SocketAddr> {
        let (role, expected) = match to {
            Addressee::Asker(address) => return Some(*address),
            Addressee::Role(role, expected) => (*role, expected),
        };
        let call = self.call_of(role, expected, now);
        let mut working = expected.iter().filter_map(|address| self.working(*address, now));
        // A connection to a role's former address takes half a second to count as silent.
        let proven = working.find(|it| call.is_none_or(|call| it.heard_at > call.began));
        proven.or(call).map(Connection::peer)
    }

    /// Returns whether a role is reached where it is expected; `None` if it is not reached at all, or if a dial may still
    /// be on its way.
    pub fn is_at_address(&self, to: &Addressee, now: Instant) -> Option<bool> {
        let Addressee::Role(_, expected) = to else { return None };
        let best = self.best_way(to, now)?;
        let is_expected = expected.contains(&best);
        (is_expected || now >= self.working(best, now)?.began + DIAL_INTERVAL)
            .then_some(is_expected)
    }

    /// Dials what is needed to reach a peer, and returns the addresses for which its next frame must wait.
    pub(super) fn open_ways(
        &mut self,
        to: &Addressee,
        now: Instant,
        output: &mut dyn Output,
    ) -> io::Result<Ways> {
        let (role, expected) = match to {
            Addressee::Asker(address) => {
                self.refresh(*address, now, output);
                return Ok(Ways::from([*address]));
            }
            Addressee::Role(role, expected) => (*role, &expected[..]),
        };
        for address in expected {
            self.refresh(*address, now, output);
        }
        let best = self.best_way(to, now);
        if let Some(best) = best {
            self.leave_other_ways(role, expected, best, now, output);
        }
        if let Some(best) = best.filter(|best| expected.contains(best)) {
            self.keep_connected(best, now, output)?;
            return Ok(Ways::from([best]));
        }
        for address in expected {
            self.keep_connected(*address, now, output)?;
        }
        let Some(caller) = best else { return Ok(expected.into()) };
        for address in expected {
            self.ping(*address, now, output);
        }
        self.refresh(caller, now, output);
        Ok(Ways::from([caller]))
    }

    /// Gives up the frames on those ways to a role that do not work. They would count as under way for seconds, and so
    /// would not be repeated on the way that works.
    fn leave_other_ways(
        &mut self,
        role: Party,
        expected: &[SocketAddr],
        best: SocketAddr,
        now: Instant,
        output: &mut dyn Output,
    ) {
        let calls = self.callers.get(&role).copied();
        let former = calls.and_then(|calls| calls.former);
        let called = calls.map(|calls| calls.last).into_iter().chain(former);
        for way in expected.iter().copied().chain(called).filter(|way| *way != best) {
            if self.working(way, now).is_some() {
                continue;
            }
            if let Some(peer) = self.peers.get_mut(&way) {
                peer.queue.clear();
            }
            if let Some((silent, _)) = self.current(way) {
                self.drop_connection(silent, "the peer is reached at another address", now, output);
                output.report(way, Event::Unanswered);
            }
            // Another role may get that address.
            if former == Some(way)
                && let Some(calls) = self.callers.get_mut(&role)
            {
                calls.former = None;
            }
        }
    }

    /// Ends the connections to an address that are over.
    fn refresh(&mut self, address: SocketAddr, now: Instant, output: &mut dyn Output) {
        // The owner may not have run the timers for long.
        if let Some((handle, connection)) = self.current(address)
            && connection.alarm.is_some_and(|alarm| alarm <= now)
        {
            self.on_alarm(handle, now, output);
        }
        // The next alarm of a replaced connection may be seconds away.
        self.drop_replaced(address, now, output);
    }

    fn ping(&mut self, address: SocketAddr, now: Instant, output: &mut dyn Output) {
        let Some((handle, _)) = self.current(address) else { return };
        if let Some(connection) = self.connections.get_mut(&handle) {
            connection.ping(now);
        }
        self.flush(handle, now, output);
    }
}
