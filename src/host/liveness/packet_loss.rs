//! Notices that the primary's links lose many packets.
//!
//! One answer of a quorum in each election timeout keeps a primary in office. So one with a bad network card or cable would
//! keep its place, and serve a small part of the load. It [hands over](super::handover) instead.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use stateright::actor::Id;

use crate::host::view::View;
use crate::net::quic::Packets;

const PERIOD: Duration = Duration::from_secs(2);

/// Congestion control loses many packets only for a moment.
const MIN_PERIODS: u8 = 2;

/// Fewer packets in a period say nothing about their link.
const MIN_PACKETS: u64 = 10;

/// A link is bad if it loses one in so many packets.
const ONE_IN: u64 = 4;

/// A leader that has handed over does not do so again for this time. All links may be bad, and the members would
/// otherwise take turns for ever.
const REST: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub struct PacketLoss {
    /// The counts for each acceptor of another member, at the beginning of this period.
    counts: BTreeMap<Id, Packets>,
    period_ends: Option<Instant>,
    /// The number of periods in a row in which each quorum has needed a bad link.
    bad_periods: u8,
}

impl PacketLoss {
    /// Returns true if this primary should hand over.
    #[inline]
    pub fn poll(&mut self, packets: impl Fn(Id) -> Option<Packets>, view: View<'_>) -> bool {
        if !view.is_primary() {
            if std::mem::take(&mut self.bad_periods) >= MIN_PERIODS {
                self.period_ends = Some(view.now + REST);
            }
            self.counts.clear();
        } else if self.period_ends <= Some(view.now) {
            self.end_period(packets, view);
        }
        self.bad_periods >= MIN_PERIODS
    }

    fn end_period(&mut self, packets: impl Fn(Id) -> Option<Packets>, view: View<'_>) {
        self.period_ends = Some(view.now + PERIOD);
        let before = std::mem::take(&mut self.counts);
        let mut good_links = 0;
        for acceptor in view.membership().acceptors().filter_map(|role| role.party.id()) {
            let count = packets(acceptor);
            self.counts.extend(count.map(|count| (acceptor, count)));
            good_links += usize::from(!count.zip(before.get(&acceptor)).is_some_and(is_bad));
        }
        let (_, quorum) = view.membership().sizes();
        self.bad_periods = if good_links < quorum { self.bad_periods.saturating_add(1) } else { 0 };
        if self.bad_periods == MIN_PERIODS {
            let role = view.me.name();
            tracing::warn!(
                event = "drops",
                role,
                "{role}: loses at least one in {ONE_IN} of its packets, and hands over. Look at this machine's network"
            );
        }
    }
}

/// A new connection counts from zero.
fn is_bad((now, before): (Packets, &Packets)) -> bool {
    let sent = now.sent.saturating_sub(before.sent);
    sent >= MIN_PACKETS && now.lost.saturating_sub(before.lost) * ONE_IN >= sent
}
