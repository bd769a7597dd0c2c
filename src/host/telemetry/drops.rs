//! Warns the operator about datagrams that the operating system has dropped at the socket, and says what to do.

use std::time::{Duration, Instant};

use crate::net::udp::Network;

/// The interval between two warnings about lost datagrams.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Drops {
    next_check_at: Instant,
    /// The operating system's count of dropped datagrams, as of the last warning.
    dropped: u64,
}

impl Drops {
    /// Starts to watch for lost datagrams. Those that were dropped before `now` are never reported.
    pub(super) fn new(network: Network, now: Instant) -> Self {
        let dropped = network.dropped.unwrap_or_default();
        Drops { next_check_at: now + REPORT_INTERVAL, dropped }
    }

    /// Returns a log line about the datagrams that were lost since the last check, at most once per [`REPORT_INTERVAL`].
    pub(super) fn look(
        &mut self,
        network: impl FnOnce() -> Network,
        now: Instant,
    ) -> Option<String> {
        if now < self.next_check_at {
            return None;
        }
        self.next_check_at = now + REPORT_INTERVAL;
        self.report_dropped(network())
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
        let mut look = |at, dropped, buffer| {
            drops.look(|| network(dropped, buffer), start + Duration::from_secs(at))
        };
        assert_eq!(look(11, Some(7), small), None);
        assert_eq!(look(12, Some(10), small), None, "too early");
        let words = look(22, Some(10), small).unwrap();
        assert!(
            words.contains("dropped 3 datagrams") && words.contains("rmem_max=4194304"),
            "{words}"
        );
        assert_eq!(look(33, None, small), None);
        assert!(look(44, Some(11), 4 << 20).unwrap().contains("more comes"));
    }
}
