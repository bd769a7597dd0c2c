//! Tells an operator what is still sent in the clear, and by whom.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::Udp;
use crate::net::quic::MIN_PACKET;
use crate::wire::Kind;
use crate::wire::datagram::Datagram;
use crate::wire::keys::Access;

/// The number of machines that are named. The others get their turn once these have stopped.
const MAX_NAMED: usize = 8;

const MAX_AGE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct ReadableClients {
    /// The time of the last readable request from each machine, with each kind of key.
    named: BTreeMap<(IpAddr, Access), Instant>,
    /// The time of the last one for which `named` had no room.
    last_unnamed: Option<Instant>,
}

impl ReadableClients {
    fn note(&mut self, from: IpAddr, access: Access, now: Instant) {
        if let Some(last) = self.named.get_mut(&(from, access)) {
            *last = now;
            return;
        }
        self.expire(now);
        if self.named.len() < MAX_NAMED {
            self.named.insert((from, access), now);
        } else {
            self.last_unnamed = Some(now);
        }
    }

    fn expire(&mut self, now: Instant) {
        self.named.retain(|_, last| now < *last + MAX_AGE);
        self.last_unnamed.take_if(|last| now >= *last + MAX_AGE);
    }

    /// Names the clients of the last minute; `None` if there were none.
    fn in_words(&mut self, now: Instant) -> Option<String> {
        self.expire(now);
        let name = |(from, access): &(IpAddr, Access)| format!("{from} ({})", access.name());
        let mut names: Vec<String> = self.named.keys().map(name).collect();
        if self.last_unnamed.is_some() {
            names.push("other machines".to_owned());
        }
        if names.is_empty() { None } else { Some(names.join(", ")) }
    }
}

impl Udp {
    fn readable_clients(&self) -> MutexGuard<'_, ReadableClients> {
        self.readable_clients.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a plain datagram, if it is of a client that could have encrypted it, and may have a key or a value.
    #[inline]
    pub(super) fn note_if_readable_request(
        &self,
        datagram: &Datagram,
        clock: impl FnOnce() -> Instant,
    ) {
        let may_be_secret = || {
            matches!(
                Kind::of(&datagram.bytes),
                Some(Kind::Protocol | Kind::Transfer | Kind::Fragment)
            )
        };
        if !datagram.is_of_member() && may_be_secret() && self.quic.dials() {
            self.readable_clients().note(datagram.from.ip(), datagram.access, clock());
        }
    }

    pub(super) fn readable_traffic(&self, now: Instant) -> Option<String> {
        self.keyring().read().own?;
        if self.quic.dials() {
            let clients = self.readable_clients().in_words(now)?;
            Some(format!(
                "gets requests in the clear from {clients}. Upgrade these clients; `synod auth rotate` then \
                 refuses such requests"
            ))
        } else if self.quic.can_dial() {
            Some("sends in the clear, until all members have run synod 0.1.4 for 30 s".to_owned())
        } else {
            Some(format!(
                "sends in the clear, because `datagram` under [network] is below {MIN_PACKET}"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_clients_are_named_until_a_minute_after_their_last_request() {
        let (mut clients, start) = (ReadableClients::default(), Instant::now());
        for last in 1..=20 {
            clients.note([10, 0, 0, last].into(), Access::Writer, start);
        }
        let named = clients.in_words(start).unwrap();
        assert_eq!(named.matches("(writer)").count(), MAX_NAMED);
        assert!(named.ends_with(", other machines"), "{named}");

        clients.note([10, 0, 0, 1].into(), Access::Writer, start + MAX_AGE / 2);
        clients.note([10, 0, 0, 20].into(), Access::Reader, start + MAX_AGE);
        let named = clients.in_words(start + MAX_AGE).unwrap();
        assert_eq!(named, "10.0.0.1 (writer), 10.0.0.20 (reader)");
        assert_eq!(clients.in_words(start + 2 * MAX_AGE), None);
    }
}
