//! What a running role counts.

use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

/// A counter that never decreases, and that any thread may read.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Defines [`Counters`] and [`Counts`], which have the same fields.
macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The counters of a running role. Every datagram is counted, so no datagram disappears unnoticed.
        #[derive(Debug, Default)]
        pub struct Counters {
            $($(#[$doc])* pub $name: Counter,)*
        }

        /// The values of the counters of one role, or their sums over several roles.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        pub struct Counts {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Counters {
            /// Reads the current values of all counters.
            pub fn read(&self) -> Counts {
                Counts { $($name: self.$name.get(),)* }
            }
        }

        impl std::iter::Sum for Counts {
            fn sum<I: Iterator<Item = Counts>>(counts: I) -> Counts {
                counts.fold(Counts::default(), |a, b| Counts { $($name: a.$name + b.$name,)* })
            }
        }
    };
}

counters! {
    /// The number of datagrams from the socket or from the member's other role, each of which was either queued or dropped.
    received,
    /// The number of datagrams put into the queue, each of which is still in the queue, or was handled or abandoned.
    queued,
    /// The number of datagrams dropped because the queue was full.
    dropped,
    /// The number of datagrams that the role has handled.
    handled,
    /// The number of datagrams that were left in the queue when the role ended with an error.
    abandoned,
    /// The number of handled datagrams that could not be decoded.
    malformed,
    /// The number of handled datagrams that came from another cluster or were addressed to another role.
    foreign,
    /// The number of rejected messages and handshakes. A message is rejected if its sender may not send it, or if it
    /// arrives before the role takes part.
    rejected,
    /// The number of frames sent.
    sent,
    /// The number of frames that the operating system refused to send, and of messages that were too large for a frame.
    unsent,
}
