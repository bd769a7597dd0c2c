//! Buffers log entries that reach a lagging leader before it can accept them. A **leader** is the role that learns and
//! applies the log, whether it is the primary (Raft's leader) or a follower.
//!
//! The entries arrive in **pages**: `Chosen` messages, each with consecutive committed entries. Each page carries its
//! sender's **epoch** (membership version). A leader that is still in an older epoch, such as that of a new member,
//! accepts pages only in log order, and only as fast as it applies them. A page from a later epoch that the leader
//! cannot accept yet is an **early page**.
//!
//! Without this buffer, the leader would ignore a page that has overtaken another. That would leave a gap in its log,
//! so it would ignore all following pages too.

use std::collections::BTreeMap;

use stateright::actor::Id;
use synod_paxos::limits::{ANSWERS_UNDER_WAY, MAX_DATAGRAM};
use synod_paxos::{Instance, Invariants, Message, holds};

use crate::host::view::View;

/// Each page counts as at least this many bytes, so that the limit on bytes also limits the number of pages.
const MIN_PAGE_BYTES: usize = 256;

#[derive(Debug, Default)]
pub struct EarlyPages {
    /// The early pages, each with its sender and its size. The key is the log position of the page's first entry.
    pages: BTreeMap<Instance, (Id, Message, usize)>,
    /// Invariant: this is the sum of the sizes in `pages`.
    bytes: usize,
}

/// Returns the capacity of the buffer, in bytes: enough for all answers that a peer may have in flight to this leader.
/// An answer is the pages for one request. Its last entry may exceed the limit on its size, so each answer gets one
/// datagram of extra room.
fn max_bytes(view: View<'_>) -> usize {
    let answer = view.setup.map_or(0, |setup| setup.limits.resend.saturating_add(MAX_DATAGRAM));
    answer.saturating_mul(ANSWERS_UNDER_WAY)
}

fn is_early(first: Instance, page: &Message, view: View<'_>) -> bool {
    view.leader().is_some_and(|leader| {
        page.parts().0 > leader.epoch().number && !leader.takes_page_of_later_epoch(first)
    })
}

impl EarlyPages {
    /// Buffers a received message if it is an early page and there is room. Otherwise returns the message.
    #[inline]
    pub fn hold(&mut self, from: Id, message: Message, view: View<'_>) -> Option<Message> {
        let &Message::Chosen { first, ref decrees, .. } = message.parts().1 else {
            return Some(message);
        };
        let size = decrees.size().max(MIN_PAGE_BYTES);
        if !is_early(first, &message, view) || self.bytes + size > max_bytes(view) {
            return Some(message);
        }
        self.bytes += size;
        if let Some((.., replaced)) = self.pages.insert(first, (from, message, size)) {
            self.bytes -= replaced;
        }
        None
    }

    /// Removes and returns the page with the lowest log position, and its sender, if that page is no longer early.
    pub fn release(&mut self, view: View<'_>) -> Option<(Id, Message)> {
        let first =
            self.pages.first_entry().filter(|it| !is_early(*it.key(), &it.get().1, view))?;
        let (from, page, size) = first.remove();
        self.bytes -= size;
        Some((from, page))
    }

    pub fn invariants(&self, view: View<'_>) -> Invariants {
        holds(self.bytes <= max_bytes(view), "too many early pages are held")?;
        holds(self.pages.is_empty() == (self.bytes == 0), "the early pages are miscounted")
    }
}
