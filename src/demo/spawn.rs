//! Runs an actor over UDP with Stateright's own `spawn`.
//!
//! That runtime panics if it looks at a timer in the very tick of the clock in which the timer is due, because a socket
//! takes no timeout of zero. With the coarse clocks of Windows and macOS, this happens now and then. So the state and the
//! timers are kept outside the runtime, and the actor goes on in a new one. It loses only datagrams.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use stateright::actor::{Actor, Command, Id, Out};
use synod_base::codec::EncodeError;
use synod_paxos::limits::MAX_DATAGRAM;
use synod_paxos::{Message, State, Storage, Timer};

use crate::host::actor::HostedActor;
use crate::wire::{self, Header, WireError};

/// An actor that outlives its runtime. A panic of the actor itself poisons the lock, and so ends it for good.
struct Lasting<A>(Arc<Mutex<Kept<A>>>);

struct Kept<A> {
    actor: A,
    /// `None` before the first start.
    state: Option<Cow<'static, State>>,
    timers: BTreeMap<Timer, Range<Duration>>,
    /// Whether a runtime has started the actor since the last look.
    has_started: bool,
}

impl<A: HostedActor> Lasting<A> {
    fn new(actor: A) -> Self {
        let kept = Kept { actor, state: None, timers: BTreeMap::new(), has_started: false };
        Lasting(Arc::new(Mutex::new(kept)))
    }

    /// False if the actor has panicked, or if the last runtime could not even start it.
    fn may_go_on(&self) -> bool {
        self.0.lock().is_ok_and(|mut kept| std::mem::take(&mut kept.has_started))
    }

    fn step(&self, out: &mut Out<Self>, step: impl FnOnce(&mut Kept<A>, &mut Out<A>)) {
        let (Ok(mut kept), mut own) = (self.0.lock(), Out::new()) else { return };
        step(&mut kept, &mut own);
        for command in own.iter() {
            match command {
                Command::SetTimer(timer, range) => drop(kept.timers.insert(*timer, range.clone())),
                Command::CancelTimer(timer) => drop(kept.timers.remove(timer)),
                _ => {}
            }
        }
        out.append(&mut own);
    }
}

impl<A: HostedActor> Actor for Lasting<A> {
    type Msg = Message;
    type Timer = Timer;
    type State = ();
    type Storage = Storage;
    type Random = ();

    fn on_start(&self, id: Id, _: &Option<Storage>, out: &mut Out<Self>) {
        self.step(out, |Kept { actor, state, timers, has_started }, out| {
            *has_started = true;
            timers.iter().for_each(|(timer, range)| out.set_timer(*timer, range.clone()));
            state.get_or_insert_with(|| Cow::Owned(actor.on_start(id, &None, out)));
        });
    }

    fn on_msg(&self, id: Id, _: &mut Cow<()>, src: Id, message: Message, out: &mut Out<Self>) {
        self.step(out, |Kept { actor, state, .. }, out| {
            if let Some(state) = state {
                actor.on_msg(id, state, src, message, out);
            }
        });
    }

    fn on_timeout(&self, id: Id, _: &mut Cow<()>, timer: &Timer, out: &mut Out<Self>) {
        self.step(out, |Kept { actor, state, timers, .. }, out| {
            timers.remove(timer);
            state.iter_mut().for_each(|state| actor.on_timeout(id, state, timer, out));
        });
    }
}

/// Encodes a message for plain UDP, which carries no large command.
fn as_datagram(message: &Message) -> Result<Vec<u8>, WireError> {
    let frame = wire::encode_one(Header::NOBODYS, message)?;
    if frame.len() > MAX_DATAGRAM {
        return Err(EncodeError::TooLong(MAX_DATAGRAM).into());
    }
    Ok(frame)
}

/// Runs an actor at the address that its id encodes, until the process ends, because this runtime cannot be stopped.
///
/// The actor must save nothing. Stateright's `spawn` truncates its files in place, never syncs them, and treats an
/// unreadable file as a fresh start, so its files are neither read nor written.
pub(super) fn spawn<A: HostedActor>(id: Id, actor: A) -> io::Result<()> {
    let lasting = Lasting::new(actor);
    let body = move || {
        loop {
            let _ = stateright::actor::spawn(
                as_datagram,
                |bytes| wire::open(bytes)?.message(),
                |_| Err(WireError::NoStorage),
                |_| Err(WireError::NoStorage),
                vec![(id, Lasting(Arc::clone(&lasting.0)))],
            );
            if !lasting.may_go_on() {
                return tracing::error!("an actor under Stateright's spawn panicked");
            }
            tracing::warn!("Stateright's spawn has panicked, and its actor goes on in a new one");
        }
    };
    thread::Builder::new().name("synod-spawn".to_owned()).spawn(body).map(drop)
}

#[cfg(test)]
mod tests {
    use synod_paxos::{LeaderId, Node, Saving};

    use super::*;
    use crate::config::ClusterConfig;
    use crate::membership::party::Party;

    #[test]
    fn an_actor_goes_on_with_its_state_and_its_timers() {
        let config: ClusterConfig = ClusterConfig::sample("one", 1, 7101).unwrap().parse().unwrap();
        let role = config
            .role(Party::Leader(LeaderId(0)), Default::default(), Default::default())
            .unwrap();
        let lasting = Lasting::new(Node::new(role, Saving::Nothing, config.timing.clone()));
        let (id, mut out) = (Id::default(), Out::new());
        assert!(!lasting.may_go_on(), "no runtime has started it");
        lasting.on_start(id, &None, &mut out);
        lasting.on_timeout(id, &mut Cow::Owned(()), &Timer::Election, &mut out);
        let state = || lasting.0.lock().unwrap().state.clone();
        let (before, mut again) = (state(), Out::new());
        assert!(lasting.may_go_on());
        lasting.on_start(id, &None, &mut again);
        assert_eq!(state(), before);
        let set = |it: &_| if let Command::SetTimer(timer, _) = it { Some(*timer) } else { None };
        assert!(again.iter().map(set).eq([Some(Timer::Election), Some(Timer::Resend)]));
    }
}
