//! Sends a large command in [pieces](crate::pieces).
//!
//! Only the last piece lets the command be applied, and it is sent once all others are done. Until then, it is certain
//! that this request has had no effect.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Asking, Handle, Outcome, Rejected, Session, Settled, Unknown};
use crate::limits::{MAX_COMMAND, MAX_JOINED};
use crate::message::RequestId;
use crate::pieces::{INCOMPLETE, Label, Piece};

/// How a session sends pieces. Only simulations change the first two settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PieceSettings {
    /// The number of pieces of one command that are under way at a time. Usually all are, as far as the client's
    /// window has room.
    pub at_once: usize,
    /// True if some commands lack their first piece at the first attempt, as they do after an eviction.
    pub loses_pieces: bool,
}

impl PieceSettings {
    pub const USUAL: PieceSettings =
        PieceSettings { at_once: MAX_JOINED / MAX_COMMAND, loses_pieces: false };
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Large {
    pub(super) handle: Handle,
    command: Arc<[u8]>,
    /// The name for the last piece, if the command is resumed.
    pub(super) name: Option<RequestId>,
    label: Label,
    /// The bytes of the command in each piece.
    stride: usize,
    /// True if the next piece goes under another label, so that it is taken and then missed.
    loses_piece: bool,
    /// The number of pieces that have been proposed.
    proposed: usize,
    /// Those of them that have no outcome yet.
    pub(super) open: BTreeSet<Handle>,
}

impl Large {
    fn pieces(&self) -> usize {
        self.command.len().div_ceil(self.stride)
    }

    fn is_at_last(&self) -> bool {
        self.proposed == self.pieces()
    }

    /// What it means for the command if a piece before the last one fails. An earlier process may have got further.
    fn fails(&self, outcome: Outcome) -> Outcome {
        match outcome {
            Outcome::Rejected(why) if self.name.is_some() && why != Rejected::TooLarge => {
                Outcome::Unknown(Unknown::Silence)
            }
            outcome => outcome,
        }
    }
}

impl Session {
    pub(super) fn propose_large(
        &mut self,
        command: Arc<[u8]>,
        name: Option<RequestId>,
        asking: &mut Asking,
    ) -> Handle {
        let idle = self.is_idle();
        let handle = self.number_apart();
        let label = (self.number, handle.0);
        let open = BTreeSet::new();
        // A resumed command has no second attempt.
        let loses_piece = self.piece_settings.loses_pieces && name.is_none() && self.apart % 3 == 1;
        let stride = Piece::even_stride(command.len());
        self.large.push(Large {
            handle,
            command,
            name,
            label,
            stride,
            loses_piece,
            proposed: 0,
            open,
        });
        self.go_on(idle, asking);
        handle
    }

    /// Takes the outcomes of pieces out of `asking`, and proposes the next pieces.
    #[cold]
    pub(super) fn send_pieces(&mut self, asking: &mut Asking) {
        for mut large in std::mem::take(&mut self.large) {
            let mut end = None;
            let own = asking.settled.extract_if(.., |it| large.open.remove(&it.handle));
            for Settled { id, outcome, .. } in own.collect::<Vec<_>>() {
                end = end.or(match outcome {
                    Outcome::Done(done) if done.answer == INCOMPLETE && large.name.is_none() => {
                        large.label.1 = self.number_apart().0;
                        large.proposed = 0;
                        None
                    }
                    Outcome::Done(done) if done.answer == INCOMPLETE => {
                        Some((id, Outcome::Rejected(Rejected::NoRoom)))
                    }
                    outcome if large.is_at_last() => Some((id, outcome)),
                    Outcome::Done(_) => None,
                    outcome => Some((large.name, large.fails(outcome))),
                });
            }
            match end {
                None => self.propose_pieces(large, asking),
                Some((id, outcome)) => {
                    for piece in large.open.iter() {
                        self.abandon(*piece, asking);
                    }
                    asking.settled.retain(|it| !large.open.contains(&it.handle));
                    asking.settled.push(Settled { handle: large.handle, id, outcome });
                }
            }
        }
    }

    fn propose_pieces(&mut self, mut large: Large, asking: &mut Asking) {
        let last = large.pieces() - 1;
        while large.proposed < last && large.open.len() < self.piece_settings.at_once
            || large.proposed == last && large.open.is_empty()
        {
            let mut label = large.label;
            if std::mem::take(&mut large.loses_piece) {
                label.1 = self.number_apart().0;
            }
            let piece = Piece::of(&large.command, label, large.stride, large.proposed);
            let handle = match large.name {
                Some(name) if large.proposed == last => self.send_again(name, piece, asking),
                _ => self.enqueue(Some(piece)),
            };
            large.open.insert(handle);
            large.proposed += 1;
        }
        self.large.push(large);
    }
}
