//! A lossy network for experiments, which drops datagrams after a socket has received them, and so needs no support
//! from the operating system.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::pump::{Received, Source};
use crate::env::Random;
use crate::membership::party::Party;
use crate::wire::datagram::Datagram;
use crate::wire::open;

/// The percentage of datagrams to drop for each sender, which may change at any time.
#[derive(Debug)]
pub struct Losses {
    percent: Mutex<BTreeMap<Party, u8>>,
    random: Arc<dyn Random>,
}

impl Losses {
    /// Creates a lossy network that does not drop any datagrams yet. The generator `random` decides which datagrams are
    /// dropped.
    pub fn new(random: Arc<dyn Random>) -> Self {
        Losses { percent: Mutex::default(), random }
    }

    /// Sets the percentage of datagrams to drop from this sender.
    pub fn set(&self, from: Party, percent: u8) {
        self.percent().insert(from, percent);
    }

    fn loses(&self, from: Party) -> bool {
        let percent = self.percent().get(&from).copied();
        percent.is_some_and(|percent| 100.0 * self.random.fraction() < f64::from(percent))
    }

    fn percent(&self) -> MutexGuard<'_, BTreeMap<Party, u8>> {
        self.percent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
pub struct Lossy<S> {
    source: Arc<S>,
    losses: Arc<Losses>,
}

impl<S: Source> Lossy<S> {
    pub fn new(source: Arc<S>, losses: Arc<Losses>) -> Self {
        Lossy { source, losses }
    }
}

impl<S: Source> Source for Lossy<S> {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<Received> {
        self.source.receive(buffer)
    }

    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        let earlier = frames.len();
        self.source.admit(received, buffer, frames);
        let is_lost = |frame: &mut Datagram| {
            open(&frame.bytes).is_ok_and(|opened| self.losses.loses(opened.header.from))
        };
        frames.extract_if(earlier.., is_lost).for_each(drop);
    }

    fn has_more(&self) -> bool {
        self.source.has_more()
    }

    fn wake(&self) {
        self.source.wake();
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{Instance, LeaderId};

    use super::*;
    use crate::env::SystemRandom;
    use crate::status::StatusRequest;
    use crate::wire::{Header, encode_one};

    const ONE: Party = Party::Leader(LeaderId(1));
    const TWO: Party = Party::Leader(LeaderId(2));

    /// A source that delivers datagrams alternately from two leaders.
    struct Alternating(Mutex<Party>);

    impl Source for Alternating {
        fn receive(&self, buffer: &mut [u8]) -> io::Result<Received> {
            let mut turn = self.0.lock().unwrap();
            *turn = if *turn == ONE { TWO } else { ONE };
            let header = Header { from: *turn, ..Header::NOBODYS };
            let bytes = encode_one(header, &StatusRequest::Digest(Instance(0))).unwrap();
            buffer[..bytes.len()].copy_from_slice(&bytes);
            Ok(Received::one(bytes.len(), "127.0.0.1:7".parse().unwrap()))
        }

        fn wake(&self) {}
    }

    #[test]
    fn losses_depend_on_the_sender() {
        let losses = Arc::new(Losses::new(Arc::new(SystemRandom)));
        let lossy = Lossy::new(Arc::new(Alternating(Mutex::new(TWO))), Arc::clone(&losses));
        let heard = |from: Party| {
            let mut buffer = [0; 200];
            let mut came = Vec::new();
            for _ in 0..2000 {
                let received = lossy.receive(&mut buffer).unwrap();
                lossy.admit(received, &buffer, &mut came);
            }
            came.iter().filter(|it| open(&it.bytes).unwrap().header.from == from).count()
        };
        assert_eq!((heard(ONE), heard(TWO)), (1000, 1000));
        losses.set(ONE, 100);
        assert_eq!((heard(ONE), heard(TWO)), (0, 1000));
        losses.set(ONE, 20);
        assert!((700..900).contains(&heard(ONE)));
        losses.set(ONE, 0);
        assert_eq!(heard(ONE), 1000);
    }
}
