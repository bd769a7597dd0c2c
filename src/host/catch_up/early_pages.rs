//! Holds the pages of a later epoch until the leader can take them.
//!
//! A leader that has not reached the current epoch, such as that of a new member, takes the log only in order, and only
//! as fast as it applies it. It would ignore a page that has overtaken another, and all pages after that one.

use std::collections::BTreeMap;

use stateright::actor::Id;

use crate::host::view::View;
use crate::paxos::limits::{ANSWERS_UNDER_WAY, MAX_DATAGRAM};
use crate::paxos::{Instance, Invariants, Message, holds};

/// Each page counts as at least this many bytes, so that their number is bounded too.
const MIN_PAGE_BYTES: usize = 256;

#[derive(Debug, Default)]
pub struct EarlyPages {
    /// Each page with its sender and its size, by its first instance.
    pages: BTreeMap<Instance, (Id, Message, usize)>,
    /// Invariant: this is the size of `pages`.
    bytes: usize,
}

/// Returns the size of all answers that may be under way. The last decree of each may exceed its limit.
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
    /// Keeps a received message if it is an early page and there is room. Returns it otherwise.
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

    /// Returns the first page, if its time has come.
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
