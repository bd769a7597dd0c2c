//! Scenarios for a pump with one reader, beside the thread that serves questions while a turn is long.

use std::assert_matches;
use std::sync::Arc;
use std::time::Instant;

use synod::internals::net::pump::{Pump, Turn};
use synod::internals::wire::datagram::Datagram;
use synod::{Counters, End};

use super::scenarios::{Scripted, World};

/// An actor that calls a function with the number of each datagram. It ends the pump once that returns true.
struct Actor<F> {
    handle: F,
    deadline: Option<Instant>,
}

impl<F: FnMut(u8) -> bool> Turn for Actor<F> {
    type Error = ();

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn turn(&mut self, batch: &mut Vec<Datagram>) -> Result<(), ()> {
        let is_last = batch.drain(..).any(|datagram| (self.handle)(datagram.bytes[0]));
        if is_last { Err(()) } else { Ok(()) }
    }
}

/// The turn for datagram 0 ends only after datagram 1 has been served beside it. Datagram 2 is for the actor.
pub(crate) fn a_long_turn_leaves_no_question_waiting<W: World>() {
    let socket = Arc::new(W::Script::new(1, false));
    let counters = Arc::new(Counters::default());
    let mut pump =
        Pump::<W, _>::new(Arc::clone(&socket), 4, Arc::clone(&counters)).with_one_reader();
    let door = pump.side_door();
    let handle = move |number| {
        assert_ne!(number, 1, "it was served already");
        if number == 0 {
            socket.add();
            socket.add();
            let door = door.clone();
            let serve = move || door.serve_waiting(&mut |datagram| datagram.bytes == [1]);
            W::join(W::spawn("keep-alive", serve).unwrap()).unwrap();
        }
        number == 2
    };
    let (end, _) = pump.run(Actor { handle, deadline: None });
    assert_matches!(end, End::Turn(()));
    let counts = counters.read();
    assert_eq!((counts.received, counts.queued, counts.handled), (3, 3, 3));
}

/// The other thread looks at any time, also after the turn. Whoever reads datagram 1, the actor gets it.
pub(crate) fn a_look_at_the_socket_steals_nothing<W: World>() {
    let socket = Arc::new(W::Script::new(1, false));
    let mut pump = Pump::<W, _>::new(Arc::clone(&socket), 4, Arc::default()).with_one_reader();
    let door = pump.side_door();
    let handle = move |number| {
        if number == 0 {
            socket.add();
            let door = door.clone();
            W::spawn_stopper(move || door.serve_waiting(&mut |_| false));
        }
        number == 1
    };
    let (end, _) = pump.run(Actor { handle, deadline: None });
    assert_matches!(end, End::Turn(()));
}
