//! A watcher's place in the log. Each instance after the first is delivered once and in order, or is reported as missing.

use std::ops::Range;

use synod_paxos::{Decree, Instance};

use crate::status::Page;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    next: Instance,
    /// False as long as the watcher may begin wherever the log begins.
    has_begun: bool,
}

#[derive(Debug)]
pub(crate) enum Seen<'p> {
    /// The log begins after these instances.
    Trimmed(Range<Instance>),
    /// The watcher misses these instances.
    Gap(Range<Instance>),
    /// A chosen decree, and whether it was applied.
    Entry(Instance, &'p Decree, bool),
}

impl Cursor {
    /// At instance 0, a watcher begins with the first instance that is kept.
    pub(crate) fn at(next: Instance) -> Self {
        Cursor { next, has_begun: next > Instance(0) }
    }

    /// The instance to ask for.
    pub(crate) fn next(&self) -> Instance {
        self.next
    }

    /// True if this answer leaves instances out, which another leader may still have.
    pub(crate) fn is_skipped_by(&self, page: &Page) -> bool {
        self.next < page.first
    }

    /// Moves past the answer to a question for [`next`](Self::next).
    pub(crate) fn pass<'p>(&mut self, page: &'p Page) -> impl Iterator<Item = Seen<'p>> + use<'p> {
        let skip = if self.has_begun { Seen::Gap } else { Seen::Trimmed };
        let skipped = self.is_skipped_by(page).then(|| skip(self.next..page.first));
        *self = Cursor { next: page.first.plus(page.entries.len() as u64), has_begun: true };
        let entries = page.first.number(&page.entries);
        skipped.into_iter().chain(entries.map(|(at, (it, applied))| Seen::Entry(at, it, *applied)))
    }
}
