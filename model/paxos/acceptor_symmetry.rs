//! Symmetry reduction over acceptors. If several states differ only in the acceptors' names, the checker visits just
//! one of these states.
//!
//! Leaders are not symmetric, because their names break ties between ballots.

use synod_checker::engine::symmetry::Symmetry;
use synod_paxos::{AcceptorId, Message, Node, Quorums, Rulebook, State, Storage};

use super::backend::Backend;
use super::error::CheckError;
use super::system::{Bounds, Crashes, System};

#[derive(Clone, Copy, Debug)]
pub struct AcceptorSymmetry {
    leaders: usize,
    acceptors: usize,
    clients: usize,
}

impl AcceptorSymmetry {
    /// Returns the symmetry of a system's acceptors, or `None` if the system treats its acceptors differently. The
    /// acceptors are symmetric if every leader asks every acceptor, if either all acceptors or none of them may crash,
    /// and if quorums are defined by their size. If a leader may crash, the acceptors are not symmetric: the leader
    /// sends a message to one acceptor after another, so a crash in between leaves some acceptors without the message.
    pub fn acceptors(bounds: &Bounds) -> Option<Self> {
        let acceptors = usize::from(bounds.acceptors);
        let Crashes { who, .. } = bounds.crashes;
        let may_crash = (1..=acceptors).filter(|a| who.contains(&format!("A{a}").as_str())).count();
        let leaders_crash = who.iter().any(|name| name.starts_with('L'));
        let everybody = |asks: &[u8]| (1..=bounds.acceptors).all(|a| asks.contains(&a));
        let alike = bounds.leaders.iter().all(|leader| everybody(leader.asks))
            && !leaders_crash
            && bounds.epochs.is_none()
            && (may_crash == 0 || may_crash == acceptors)
            && !matches!(bounds.quorums, Quorums::Sets { .. });
        let (leaders, clients) = (bounds.leaders.len(), bounds.clients.len());
        alike.then_some(AcceptorSymmetry { leaders, acceptors, clients })
    }
}

/// All permutations of the numbers below `things`, starting with the identity.
fn orders(things: usize) -> Vec<Vec<usize>> {
    if things == 0 {
        return vec![Vec::new()];
    }
    let with_last = |order: Vec<usize>| {
        (0..things).map(move |place| {
            let mut order = order.clone();
            order.insert(place, things - 1);
            order
        })
    };
    let mut all: Vec<Vec<usize>> = orders(things - 1).into_iter().flat_map(with_last).collect();
    all.sort();
    all
}

impl<R: Rulebook> Symmetry<Node<R>> for AcceptorSymmetry {
    fn group(&self) -> Vec<Vec<usize>> {
        let AcceptorSymmetry { leaders, acceptors, clients } = *self;
        let places = |order: Vec<usize>| {
            let acceptors_go = order.into_iter().map(|place| leaders + place);
            let others = leaders + acceptors..leaders + acceptors + clients;
            (0..leaders).chain(acceptors_go).chain(others).collect()
        };
        orders(acceptors).into_iter().map(places).collect()
    }

    fn state(&self, state: &State, places: &[usize]) -> State {
        state.with_acceptors_renamed(&|AcceptorId(acceptor)| {
            let place = places.get(self.leaders + usize::from(acceptor));
            AcceptorId(place.map_or(acceptor, |place| (place - self.leaders) as u8))
        })
    }

    fn storage(&self, storage: &Storage, _: &[usize]) -> Storage {
        storage.clone()
    }

    fn message(&self, message: &Message, _: &[usize]) -> Message {
        message.clone()
    }
}

/// Returns the symmetry of a system's acceptors, or `None` if the back end does not use symmetry reduction. Returns an
/// error if the back end uses symmetry reduction although the acceptors are not symmetric.
pub(super) fn symmetry_for(
    system: &'static System,
    backend: Backend,
) -> Result<Option<AcceptorSymmetry>, CheckError> {
    if backend != Backend::Symmetry {
        return Ok(None);
    }
    let alike =
        AcceptorSymmetry::acceptors(&system.bounds).ok_or(CheckError::NotAlike(system.name))?;
    Ok(Some(alike))
}
