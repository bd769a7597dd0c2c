//! Warns the operator about lost network traffic, and says what to do about it.
//!
//! A member can see two kinds of loss: datagrams that the operating system dropped at the socket, and large messages of
//! which only some fragments arrived.

use std::time::{Duration, Instant};

use crate::net::udp::Network;

/// The interval between two warnings about lost datagrams.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The number of messages with missing fragments in one [`REPORT_INTERVAL`] that causes a warning. Fewer are normal,
/// because any network loses a few datagrams.
const MIN_INCOMPLETE: u64 = 10;

#[derive(Debug)]
pub(super) struct Drops {
    next_check_at: Instant,
    /// The operating system's count of dropped datagrams, as of the last warning.
    dropped: u64,
    /// The total number of messages with missing fragments, as of the last check.
    incomplete: u64,
}

impl Drops {
    /// Starts to watch for lost datagrams. Those that were dropped before `now` are never reported.
    pub(super) fn new(network: Network, now: Instant) -> Self {
        let dropped = network.dropped.unwrap_or_default();
        Drops { next_check_at: now + REPORT_INTERVAL, dropped, incomplete: 0 }
    }

    /// Returns log lines about the datagrams that were lost since the last check, at most once per [`REPORT_INTERVAL`].
    /// `incomplete` is the total number of messages with missing fragments.
    pub(super) fn look(
        &mut self,
        network: impl FnOnce() -> Network,
        incomplete: u64,
        now: Instant,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        if now >= self.next_check_at {
            self.next_check_at = now + REPORT_INTERVAL;
            let network = network();
            lines.extend(self.report_dropped(network));
            lines.extend(self.report_incomplete(incomplete, network));
        }
        lines
    }

    /// Returns a log line if the operating system has dropped datagrams since the last such line.
    fn report_dropped(&mut self, network: Network) -> Option<String> {
        let more = network.dropped?.saturating_sub(self.dropped);
        if more == 0 {
            return None;
        }
        self.dropped += more;
        let kib = network.buffer >> 10;
        let wanted = network.buffer_wanted;
        let advice = if network.buffer < wanted {
            format!(
                "allow a larger one with sysctl -w net.core.rmem_max={wanted}, and start the node again"
            )
        } else {
            "more comes than this machine can take".to_owned()
        };
        Some(format!(
            "the system dropped {more} datagrams in {} s, most likely as the receive buffer of {kib} KiB was \
             full: {advice}",
            REPORT_INTERVAL.as_secs()
        ))
    }

    /// Returns a log line if many messages have lost fragments since the last check.
    fn report_incomplete(&mut self, incomplete: u64, network: Network) -> Option<String> {
        let more = incomplete.saturating_sub(self.incomplete);
        self.incomplete = incomplete;
        if more < MIN_INCOMPLETE {
            return None;
        }
        Some(format!(
            "{more} messages came without all of their parts in {} s: the network loses some. If it \
             loses all that are large, write less than {} as datagram into [network] of the file, at \
             every member and client",
            REPORT_INTERVAL.as_secs(),
            network.datagram
        ))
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
        let start = Instant::now();
        let small = 208 << 10;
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
        assert_eq!(look(33, None, small, MIN_INCOMPLETE - 1), "", "so many are lost anywhere");
        let words = look(44, Some(2), small, 2 * MIN_INCOMPLETE - 1);
        assert!(words.starts_with("10 messages") && words.contains("less than 1400"), "{words}");
        assert!(look(55, Some(11), 4 << 20, 0).contains("more comes"));
    }
}
