//! Notices that nobody reaches this leader at its address.
//!
//! A member that has moved, or is behind a NAT, takes part through the connections that it opens. But clients could not
//! dial it. So as the primary it [hands over](super::handover). Those whom it has dialled do not have this problem.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::host::view::View;
use crate::membership::party::Party;

/// Each peer reports every three seconds, and one report may be lost.
const MAX_AGE: Duration = Duration::from_secs(7);

/// What each role of the other members has last said, and when.
#[derive(Debug, Default)]
pub struct Reachability(BTreeMap<Party, (bool, Instant)>);

impl Reachability {
    /// Records whether a role reaches this one at its address.
    pub fn on_report(&mut self, from: Party, is_reached: bool, view: View<'_>) {
        self.0.retain(|_, (_, at)| view.now < *at + MAX_AGE);
        let roles = &view.membership().roles;
        let member_of =
            |party| roles.iter().find(|role| role.party == party).map(|role| &role.member);
        if member_of(from).is_some_and(|member| Some(member) != member_of(view.me.party())) {
            self.0.insert(from, (is_reached, view.now));
        }
    }

    #[inline]
    pub fn is_unreachable(&self, now: Instant) -> bool {
        let mut recent = self.0.values().filter(|(_, at)| now < *at + MAX_AGE).peekable();
        recent.peek().is_some() && recent.all(|(is_reached, _)| !is_reached)
    }
}
