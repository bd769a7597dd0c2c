//! Tells what the payload of a decree stands for. Most payloads are the client's command itself.
//!
//! ```text
//! payload = command | mark, 0, command | mark, 1, term, command | piece
//! term    = epoch and round (32 bits each), leader (16 bits), all little-endian
//! ```
//!
//! A command that would be read as one of the others is sent in the second form. So a machine gets the bytes that its client
//! has given, whatever they are.

use std::sync::Arc;

use super::pieces::Piece;
use super::term::Term;

/// These bits were drawn at random, so no command or piece in the log of an earlier release begins with them.
const MARK: [u8; 16] = 0xc7e1_5b93_0a4f_d268_91bc_3e75_f80d_a6f5_u128.to_le_bytes();

const PLAIN: u8 = 0;
const CONDITIONAL: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payload<'a> {
    Command(&'a [u8]),
    /// A command that is applied only in this [term](super::term).
    Conditional(Term, &'a [u8]),
    Piece(Piece<'a>),
}

impl<'a> Payload<'a> {
    #[inline]
    pub fn decode(payload: &'a [u8]) -> Self {
        let special = match payload.strip_prefix(&MARK) {
            Some([PLAIN, command @ ..]) => Some(Payload::Command(command)),
            Some([CONDITIONAL, rest @ ..]) => {
                Term::decode(rest).map(|(term, command)| Payload::Conditional(term, command))
            }
            _ => Piece::decode(payload).map(Payload::Piece),
        };
        special.unwrap_or(Payload::Command(payload))
    }

    /// Returns the payload for a command, which may be conditional on a term.
    #[inline]
    pub fn encode(command: Arc<[u8]>, term: Option<Term>) -> Arc<[u8]> {
        match (term, Payload::decode(&command)) {
            (Some(term), _) => {
                [&MARK[..], &[CONDITIONAL], &term.encode(), &command].concat().into()
            }
            (None, Payload::Command(read)) if read.len() == command.len() => command,
            (None, _) => [&MARK[..], &[PLAIN], &command].concat().into(),
        }
    }

    /// Returns the client's command; `None` for a piece.
    #[inline]
    pub fn command(self) -> Option<&'a [u8]> {
        match self {
            Payload::Command(command) | Payload::Conditional(_, command) => Some(command),
            Payload::Piece(_) => None,
        }
    }

    /// Returns the size of the whole command.
    pub fn size(self) -> usize {
        match self {
            Payload::Command(command) | Payload::Conditional(_, command) => command.len(),
            Payload::Piece(piece) => piece.whole,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MAX_COMMAND;
    use crate::message::{Ballot, LeaderId};

    const TERM: Term = Term::new(1, Ballot { round: 2, leader: LeaderId(3) });

    #[test]
    fn the_format_of_a_condition_never_changes() {
        let payload = Payload::encode(b"x"[..].into(), Some(TERM));
        assert_eq!(payload[..2], [0xf5, 0xa6]);
        assert_eq!(payload[16..], [1, 1, 0, 0, 0, 2, 0, 0, 0, 3, 0, b'x']);
    }

    #[test]
    fn any_command_is_read_as_itself_and_few_are_marked() {
        let piece = Piece::of(&[7; 2 * MAX_COMMAND], (1, 0), MAX_COMMAND, 0);
        let marked = Payload::encode(Arc::clone(&piece), None);
        let conditional = Payload::encode([].into(), Some(TERM));
        let cut = conditional[..conditional.len() - 1].into();
        let plain = [cut, MARK.into(), [].into(), vec![7; piece.len()].into()];
        let all = [piece, marked, conditional].map(|it| (it, true));
        for (command, is_marked) in all.into_iter().chain(plain.map(|it| (it, false))) {
            let payload = Payload::encode(Arc::clone(&command), None);
            assert_eq!(payload != command, is_marked);
            assert!(Payload::decode(&payload) == Payload::Command(&command));
            let payload = Payload::encode(Arc::clone(&command), Some(TERM));
            assert!(Payload::decode(&payload) == Payload::Conditional(TERM, &command));
        }
    }
}
