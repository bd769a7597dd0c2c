//! Reports the datagrams that the system has dropped, and the frames that have arrived incomplete.

use std::time::{Duration, Instant};

use crate::net::udp::Network;

/// The interval between two reports about dropped datagrams.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum number of incomplete frames for a report, since any network loses a few datagrams.
const LEAST_INCOMPLETE: u64 = 10;

#[derive(Debug)]
pub(super) struct Drops {
    looks_at: Instant,
    dropped: u64,
    incomplete: u64,
}

impl Drops {
    /// Starts to count, beginning with the datagrams dropped so far.
    pub(super) fn new(network: Network, now: Instant) -> Self {
        let dropped = network.dropped.unwrap_or_default();
        Drops { looks_at: now + REPORT_INTERVAL, dropped, incomplete: 0 }
    }

    /// Once in every [`REPORT_INTERVAL`], returns log lines about what has happened since the last time. `incomplete` is
    /// the number of all incomplete frames so far.
    pub(super) fn look(
        &mut self,
        network: impl FnOnce() -> Network,
        incomplete: u64,
        now: Instant,
    ) -> Vec<String> {
        if now < self.looks_at {
            return Vec::new();
        }
        self.looks_at = now + REPORT_INTERVAL;
        let network = network();
        self.dropped(network).into_iter().chain(self.incomplete(incomplete, network)).collect()
    }

    fn dropped(&mut self, network: Network) -> Option<String> {
        let Network { buffer, buffer_wanted, dropped, .. } = network;
        let more = dropped?.checked_sub(self.dropped).filter(|more| *more > 0)?;
        self.dropped += more;
        let (kib, wanted) = (buffer >> 10, buffer_wanted);
        let advice = match buffer < wanted {
            true => format!(
                "allow a larger one with sysctl -w net.core.rmem_max={wanted}, and start the node again"
            ),
            false => "more comes than this machine can take".to_owned(),
        };
        Some(format!(
            "the system dropped {more} datagrams in {} s, most likely as the receive buffer of {kib} KiB was \
             full: {advice}",
            REPORT_INTERVAL.as_secs()
        ))
    }

    fn incomplete(&mut self, incomplete: u64, network: Network) -> Option<String> {
        let more = incomplete.saturating_sub(std::mem::replace(&mut self.incomplete, incomplete));
        (more >= LEAST_INCOMPLETE).then(|| {
            format!(
                "{more} messages came without all of their parts in {} s: the network loses some. If it \
                 loses all that are large, write less than {} as datagram into [network] of the file, at \
                 every member and client",
                REPORT_INTERVAL.as_secs(),
                network.datagram
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_reported_once_with_advice() {
        let network = |dropped, buffer| Network {
            datagram: 1400,
            together: 1,
            buffer_wanted: 4 << 20,
            buffer,
            dropped,
        };
        let (start, small) = (Instant::now(), 208 << 10);
        let mut drops = Drops::new(network(Some(7), small), start);
        let mut look = |at, dropped, buffer, incomplete| {
            drops
                .look(|| network(dropped, buffer), incomplete, start + Duration::from_secs(at))
                .concat()
        };
        assert_eq!(look(11, Some(7), small, 0), "");
        assert_eq!(look(12, Some(10), small, 0), "", "too early");
        let words = look(22, Some(10), small, 0);
        assert!(
            words.contains("dropped 3 datagrams") && words.contains("rmem_max=4194304"),
            "{words}"
        );
        assert_eq!(look(33, None, small, LEAST_INCOMPLETE - 1), "", "so many are lost anywhere");
        let words = look(44, Some(2), small, 2 * LEAST_INCOMPLETE - 1);
        assert!(words.starts_with("10 messages") && words.contains("less than 1400"), "{words}");
        assert!(look(55, Some(11), 4 << 20, 0).contains("more comes"));
    }
}
