//! How far a sequence has been sent to one peer, and how much of it may still be on its way.
//!
//! The parts of a sequence arrive in order, or are lost. So a cursor needs no clock to tell a slow link from a loss: it sends
//! a **probe** behind them. Once that is answered, the peer has handled all earlier parts that will ever arrive.

use std::collections::VecDeque;

use synod_paxos::{Invariants, holds};

/// The limits on what one cursor has on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Window {
    /// A part of any size may leave while fewer bytes are on their way.
    pub bytes: usize,
    pub probes: u8,
}

impl Window {
    pub fn of(bytes: usize) -> Self {
        Window { bytes, probes: 16 }
    }

    /// Returns the bytes after which a probe is due. That leaves half of the probes for doubts.
    fn bytes_per_probe(self) -> usize {
        self.bytes.div_ceil(usize::from(self.probes).div_ceil(2))
    }

    /// Returns the number of the probe that comes `count` after this one. A late answer must not pass for a new one.
    fn number_after(self, number: u8, count: usize) -> u8 {
        ((usize::from(number) + count) % (2 * usize::from(self.probes))) as u8
    }
}

/// `P` is a position in the sequence: an instance, or an offset in a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cursor<P> {
    /// The first position that has not been sent.
    next: P,
    /// The probes without an answer, oldest first.
    probes: VecDeque<Probed<P>>,
    /// The number of the first of `probes`, or else of the next probe.
    first_number: u8,
    /// The bytes that were sent after the last probe.
    unprobed: usize,
    /// True if something may be lost, so that a probe is due.
    is_in_doubt: bool,
}

/// What was sent between a probe and the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Probed<P> {
    end: P,
    bytes: usize,
}

impl<P: Copy + Ord> Cursor<P> {
    pub fn next(&self) -> P {
        self.next
    }

    fn bytes_on_their_way(&self) -> usize {
        self.unprobed + self.probes.iter().map(|probed| probed.bytes).sum::<usize>()
    }

    pub fn is_idle(&self) -> bool {
        self.bytes_on_their_way() == 0
    }

    /// Returns the bytes that the window has left.
    pub fn room(&self, window: Window) -> usize {
        window.bytes.saturating_sub(self.bytes_on_their_way())
    }

    pub fn has_room(&self, window: Window) -> bool {
        self.room(window) > 0
    }

    /// Records that the part from `next` to `end` has left.
    pub fn on_sent(&mut self, end: P, bytes: usize) {
        self.next = end;
        self.unprobed += bytes;
    }

    /// Goes on at this position. The answers to earlier probes then say nothing about what is sent from there on.
    pub fn move_to(&mut self, position: P) {
        self.next = position;
        for probed in &mut self.probes {
            probed.end = probed.end.min(position);
        }
    }

    /// Makes a probe due, because the peer lacks something that was sent.
    pub fn doubt(&mut self) {
        self.is_in_doubt = true;
    }

    /// Handles the peer's request for all from this position on. The request may have crossed those parts, so it rewinds the
    /// cursor only if nothing is on its way. Returns true if the cursor is at this position now.
    pub fn on_request(&mut self, position: P, window: Window) -> bool {
        let is_taken = position >= self.next || self.is_idle();
        if is_taken {
            self.move_to(position);
        }
        if !is_taken || !self.has_room(window) {
            self.doubt();
        }
        is_taken
    }

    /// Returns the number of the probe that must be sent now, if one is due. If no new one is possible or needed, the last
    /// one is repeated.
    pub fn take_probe(&mut self, window: Window) -> Option<u8> {
        let is_in_doubt = std::mem::take(&mut self.is_in_doubt);
        let has_news = self.unprobed > 0 || self.probes.is_empty();
        let may_add = has_news && self.probes.len() < window.probes.into();
        let is_added = may_add && (is_in_doubt || self.unprobed >= window.bytes_per_probe());
        if is_added {
            let bytes = std::mem::take(&mut self.unprobed);
            self.probes.push_back(Probed { end: self.next, bytes });
        }
        (is_added || is_in_doubt)
            .then(|| window.number_after(self.first_number, self.probes.len() - 1))
    }

    /// Handles the answer to a probe. Returns the position up to which it has settled all; `None` if it was answered before.
    pub fn on_answer(&mut self, number: u8, window: Window) -> Option<P> {
        let is_answered = |index: &usize| window.number_after(self.first_number, *index) == number;
        let index = (0..self.probes.len()).find(is_answered)?;
        let answered = self.probes.drain(..=index).next_back()?;
        self.first_number = window.number_after(number, 1);
        Some(answered.end)
    }

    /// Handles an answer that names the first position that the peer lacks. Returns whether the cursor has gone back; `None`
    /// if the probe was answered before.
    pub fn on_position(&mut self, number: u8, position: P, window: Window) -> Option<bool> {
        let end = self.on_answer(number, window)?;
        if position < end || position > self.next {
            self.move_to(position);
        }
        Some(position < end)
    }

    pub fn invariants(&self, window: Window) -> Invariants {
        holds(self.probes.len() <= window.probes.into(), "too many probes are on their way")?;
        holds(self.has_room(window) || !self.probes.is_empty(), "a full window has no probe")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window { bytes: 8, probes: 8 };

    /// Returns a cursor that has sent so many parts of one byte.
    fn after(parts: u64) -> Cursor<u64> {
        let mut cursor = Cursor::default();
        cursor.on_sent(parts, parts as usize);
        cursor
    }

    #[test]
    fn a_probe_follows_a_part_of_the_window_and_its_answer_makes_room() {
        assert_eq!(after(1).take_probe(WINDOW), None);
        let mut cursor = after(2);
        assert_eq!(cursor.take_probe(WINDOW), Some(0));
        cursor.on_sent(3, 1000);
        assert_eq!(cursor.take_probe(WINDOW), Some(1));
        assert_eq!(cursor.on_answer(0, WINDOW), Some(2));
        assert!(!cursor.has_room(WINDOW));
        assert_eq!(cursor.on_answer(1, WINDOW), Some(3));
        assert_eq!(cursor.room(WINDOW), 8);
    }

    #[test]
    fn a_later_answer_stands_for_one_that_is_lost() {
        let mut cursor = after(2);
        cursor.take_probe(WINDOW);
        cursor.on_sent(4, 2);
        cursor.take_probe(WINDOW);
        assert_eq!(cursor.on_answer(1, WINDOW), Some(4));
        assert!(cursor.is_idle());
        assert_eq!(cursor.on_answer(0, WINDOW), None);
    }

    #[test]
    fn a_request_rewinds_only_what_cannot_be_on_its_way() {
        let mut cursor = after(1);
        for _ in 0..3 {
            assert!(!cursor.on_request(0, WINDOW));
            assert_eq!((cursor.next(), cursor.take_probe(WINDOW)), (1, Some(0)));
        }
        assert_eq!(cursor.on_position(0, 1, WINDOW), Some(false));
        assert!(cursor.on_request(0, WINDOW), "the peer has restarted");
        assert_eq!(cursor.next(), 0);
    }

    #[test]
    fn one_loss_rewinds_once() {
        let mut cursor = after(2);
        cursor.take_probe(WINDOW);
        cursor.on_sent(4, 2);
        cursor.take_probe(WINDOW);
        assert_eq!(cursor.on_position(0, 1, WINDOW), Some(true));
        cursor.on_sent(4, 3);
        assert_eq!([0, 1].map(|probe| cursor.on_position(probe, 1, WINDOW)), [None, Some(false)]);
        assert_eq!(cursor.next(), 4);
    }
}
