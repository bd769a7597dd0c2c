//! Scenarios for the two pumps of a member: a leader hands each datagram to its acceptor, which hands back a vote.

use std::assert_matches;
use std::sync::Arc;
use std::time::Instant;

use synod::internals::net::pump::door::Door;
use synod::internals::net::pump::{Pump, Source, Turn};
use synod::internals::wire::datagram::Datagram;
use synod::{Counters, Counts, End};

use super::scenarios::{Scripted, World};

/// A vote has the number of its datagram, plus this one.
const VOTE: u8 = 100;

/// An actor whose turns are given by a function. That gets each number that the actor has seen, and returns its
/// deadline, or ends the pump.
struct Role<F> {
    is_acceptor: bool,
    seen: Vec<u8>,
    local: Vec<Datagram>,
    deadline: Option<Instant>,
    after_turn: F,
}

type Turned = Result<Option<Instant>, ()>;

impl<F: FnMut(&[u8]) -> Turned> Turn for Role<F> {
    type Error = ();

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn turn(&mut self, batch: &mut Vec<Datagram>) -> Result<(), ()> {
        for Datagram { from, bytes, .. } in batch.drain(..) {
            self.seen.push(bytes[0]);
            if bytes[0] < VOTE {
                let number = bytes[0] + if self.is_acceptor { VOTE } else { 0 };
                self.local.push(Datagram::new(from, vec![number]));
            }
        }
        (self.after_turn)(&self.seen).map(|deadline| self.deadline = deadline)
    }

    fn take_local(&mut self, frames: &mut Vec<Datagram>) {
        frames.append(&mut self.local);
    }

    fn is_quick(&self) -> bool {
        self.is_acceptor
    }
}

/// How a pump has ended, and what its actor has seen.
type Ended = (End<()>, Option<Vec<u8>>);

/// The sockets of a leader and of its acceptor.
type Sockets<W> = [Arc<<W as World>::Script>; 2];

fn sockets<W: World>() -> Sockets<W> {
    [(); 2].map(|()| Arc::new(W::Script::new(0, false)))
}

/// Runs both pumps, each with one reader. The leader gets a datagram once both run. When one pump has ended, it stops
/// the other. `acceptor` also gets a way to stop its own pump.
fn run<W: World>(
    sockets: &Sockets<W>,
    leader: impl FnMut(&[u8]) -> Turned + Send + 'static,
    mut acceptor: impl FnMut(&[u8], &dyn Fn()) -> Turned + Send + 'static,
) -> [Ended; 2] {
    let counters = [(); 2].map(|()| Arc::new(Counters::default()));
    let doors = counters.clone().map(Door::<W>::new);
    let [one, other] = [0, 1].map(|own| {
        let pump = Pump::<W, _>::new(Arc::clone(&sockets[own]), 4, Arc::clone(&counters[own]));
        pump.with_one_reader().with_doors(Some([doors[own].clone(), doors[1 - own].clone()]))
    });
    let (stops_leader, stops_acceptor, own) = (one.stopper(), other.stopper(), other.stopper());
    let (mut first, now) = (Some(Arc::clone(&sockets[0])), W::begin());
    let acceptor = move |seen: &[u8]| match first.take() {
        Some(socket) => {
            socket.add();
            Ok(None)
        }
        None => acceptor(seen, &|| own.stop()),
    };
    let thread = W::spawn("acceptor", move || {
        let (end, actor) = other.run(role(true, Some(now), acceptor));
        stops_leader.stop();
        (end, actor.map(|it| it.seen))
    });
    let (end, actor) = one.run(role(false, None, leader));
    stops_acceptor.stop();
    let both = [(end, actor.map(|it| it.seen)), W::join(thread.unwrap()).unwrap()];
    both.iter().zip(counters).for_each(|(ended, counters)| settle(ended, counters.read()));
    both
}

fn role<F>(is_acceptor: bool, deadline: Option<Instant>, after_turn: F) -> Role<F> {
    Role { is_acceptor, seen: Vec::new(), local: Vec::new(), deadline, after_turn }
}

fn settle((end, seen): &Ended, counts: Counts) {
    assert_eq!(counts.received, counts.queued + counts.dropped, "{counts:?}");
    assert_eq!(counts.queued, counts.handled + counts.abandoned, "{counts:?}");
    if matches!(end, End::Stopped) {
        let seen = seen.as_ref().expect("the actor is lost");
        assert_eq!((counts.handled, counts.abandoned), (seen.len() as u64, 0), "{counts:?}");
    }
}

/// Ends a leader once it has seen this number.
fn until(last: u8) -> impl FnMut(&[u8]) -> Turned {
    move |seen| if seen.contains(&last) { Err(()) } else { Ok(None) }
}

/// The vote comes back, whether the acceptor is visited or is busy.
pub(crate) fn a_vote_comes_back<W: World>() {
    let [(_, leader), (_, acceptor)] = run::<W>(&sockets::<W>(), until(VOTE), |_, _| Ok(None));
    assert_eq!((leader, acceptor), (Some(vec![0, VOTE]), Some(vec![0])));
}

/// The acceptor's sync ends only after the leader has read a further datagram, and has then had a turn by its timer.
/// That datagram waits for the acceptor, and gets its vote too.
pub(crate) fn a_stalled_disk_stops_no_heartbeat<W: World>() {
    let (sockets, disk) = (sockets::<W>(), Arc::new(W::Script::new(0, false)));
    let (socket, heartbeats, mut is_due) = (Arc::clone(&sockets[0]), Arc::clone(&disk), None);
    let leader = move |seen: &[u8]| {
        match is_due {
            None if seen.contains(&1) => is_due = Some(true),
            Some(true) => {
                heartbeats.add();
                is_due = Some(false);
            }
            _ => {}
        }
        if seen.len() < 4 { Ok((is_due == Some(true)).then(W::begin)) } else { Err(()) }
    };
    let acceptor = move |seen: &[u8], _: &dyn Fn()| {
        if seen == [0] {
            socket.add();
            disk.receive(&mut [0]).unwrap();
        }
        Ok(None)
    };
    let [(_, leader), _] = run::<W>(&sockets, leader, acceptor);
    let mut seen = leader.unwrap();
    seen.sort_unstable();
    assert_eq!(seen, [0, 1, VOTE, VOTE + 1]);
}

/// The acceptor is stopped in its turn, which a visitor may run.
pub(crate) fn a_stop_waits_for_the_visitor<W: World>() {
    let acceptor = |_: &[u8], stop: &dyn Fn()| {
        stop();
        Ok(None)
    };
    let ends = run::<W>(&sockets::<W>(), |_| Ok(None), acceptor);
    assert_matches!(ends, [(End::Stopped, _), (End::Stopped, _)]);
}

/// A turn of the acceptor fails. That ends its own pump, whichever thread has run it, and its vote is never sent.
pub(crate) fn a_visit_fails<W: World>() {
    let ends = run::<W>(&sockets::<W>(), until(VOTE), |_, _| Err(()));
    assert_matches!(ends, [(End::Stopped, _), (End::Turn(()), Some(_))]);
}
