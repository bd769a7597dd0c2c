//! Faults that stay, as in the liveness mode of TigerBeetle's simulator. After a last storm only a **core** of members is
//! healed, which is just enough to elect and to decide. All other faults stay as they are until the core has served.
//!
//! A fault that ends by itself hides a member that keeps the others from working, such as a primary that hears nothing.

use std::time::Duration;

use fastrand::Rng;

use super::faults::{Fault, Planned};
use super::scenario::{Time, magnitude};
use crate::model::lab::chaos::plan::{File, FileMember};

/// Draws a storm that begins at `now`. Returns its faults and its end, or `None` if the cluster needs all its members.
pub(super) fn draw(random: &mut Rng, file: &File, now: Time) -> Option<(Vec<Planned>, Time)> {
    let outside = outside_the_core(random, file);
    let length = Duration::from_millis(magnitude(random, 100, 3_000));
    let mut all = Vec::new();
    for Planned { at, lasts, fault } in Fault::storm(random, file, now, length) {
        let (stays, ends) = split(fault, &outside);
        all.extend(stays.map(|fault| Planned { at, lasts, fault: Fault::Stays(Box::new(fault)) }));
        all.extend(ends.map(|fault| Planned { at, lasts, fault }));
    }
    for member in &outside {
        let fault = match random.u8(..6) {
            0 => Fault::Power(vec![*member]),
            1 => Fault::Pause(*member),
            2..5 => Fault::cut_off(random, *member, file.members.len()),
            _ => continue,
        };
        let at = now + length.mul_f64(random.f64());
        all.push(Planned { at, lasts: now + length - at, fault: Fault::Stays(Box::new(fault)) });
    }
    (!outside.is_empty()).then_some((all, now + length))
}

/// The core keeps both quorums of acceptors, and a majority of the leaders, of which one has each trimmed decree.
fn outside_the_core(random: &mut Rng, file: &File) -> Vec<usize> {
    let leads = |member: &FileMember| usize::from(member.leader.is_some());
    let quorum = file.quorums.map_or(file.acceptors() / 2 + 1, |(one, two)| one.max(two));
    let leaders: usize = file.members.iter().map(leads).sum();
    let mut spare = (leaders - (leaders / 2 + 1), file.acceptors() - quorum);
    let mut members: Vec<_> = file.members.iter().enumerate().collect();
    random.shuffle(&mut members);
    let outside = members.into_iter().filter_map(|(number, member)| {
        let votes = usize::from(member.acceptor.is_some());
        spare = (spare.0.checked_sub(leads(member))?, spare.1.checked_sub(votes)?);
        Some(number)
    });
    outside.collect()
}

/// Splits a fault into the part outside the core, which stays, and the part that ends.
fn split(fault: Fault, outside: &[usize]) -> (Option<Fault>, Option<Fault>) {
    match fault {
        Fault::Power(members) => {
            let (stay, end) = members.into_iter().partition(|it| outside.contains(it));
            (Some(Fault::Power(stay)), Some(Fault::Power(end)))
        }
        Fault::Cut(links, percent) => {
            let leaves =
                |(from, to): &(usize, usize)| outside.contains(from) || outside.contains(to);
            let (stay, end) = links.into_iter().partition(leaves);
            (Some(Fault::Cut(stay, percent)), Some(Fault::Cut(end, percent)))
        }
        Fault::Kill(member, _)
        | Fault::Stop(member)
        | Fault::Pause(member)
        | Fault::Slow(member, _)
        | Fault::Full(member)
            if outside.contains(&member) =>
        {
            (Some(fault), None)
        }
        _ => (None, Some(fault)),
    }
}
