//! Chooses the size of the frames that answer a client.
//!
//! A [wide](Width) frame saves system calls, and takes a stream. Only a connection that has carried one has room for many
//! streams. So a leader answers in the width that the client used last.

use stateright::actor::Id;
use synod_paxos::Invariants;

use crate::bounded::BoundedQueue;
use crate::env::buggify::{Limit, Site};
use crate::host::view::View;
use crate::wire::Width;

/// The maximum number of clients at a time whose replies are packed into wide frames, which span several datagrams.
const MAX_CLIENTS: Limit = Limit::new(16, Site::OneWideClient, 1);

/// The clients that last packed their requests into a wide frame: one that spans several datagrams.
#[derive(Debug)]
pub struct WideClients(BoundedQueue<Id>);

impl WideClients {
    pub fn new(view: View<'_>) -> Self {
        WideClients(BoundedQueue::new(view.limit(MAX_CLIENTS)))
    }

    /// Records whether a client has packed several requests into a frame that spans several datagrams. If so, its
    /// replies are packed in the same way.
    pub fn on_frame(&mut self, client: Id, bytes: usize, requests: usize) {
        self.0.remove(&client);
        // Count only a client that has chosen to pack several requests into more than one datagram. With a single
        // large request, the client had no choice.
        if requests > 1 && bytes > Width::Narrow.bytes() {
            self.0.push_evicting(client);
        }
    }

    pub fn width(&self, to: Id) -> Width {
        if self.0.contains(&to) { Width::Wide } else { Width::Narrow }
    }

    pub fn invariants(&self) -> Invariants {
        self.0.invariants("too many clients get wide frames")
    }
}
