//! Measures the **upkeep** in a frame: heartbeats, ticks of the clock and polls for reads. Members send these as time
//! passes, however few requests are done.

use serde::Serialize;
use synod_base::codec;
use synod_paxos::{Block, Decree, Message};

use super::endpoint::{Sent, whole_messages};

/// Returns how many bytes of a frame are upkeep. Its header counts only if it has nothing else.
pub(super) fn bytes_in(sent: &Sent) -> usize {
    let messages: Vec<Message> = whole_messages(&sent.bytes);
    if !messages.is_empty() && messages.iter().all(is_upkeep) {
        return sent.bytes.len();
    }
    messages.iter().map(bytes_in_message).sum()
}

fn is_upkeep(message: &Message) -> bool {
    match message.parts().1 {
        // The primary repeats its trim point with each heartbeat.
        Message::Heartbeat { .. } | Message::Trimmed { .. } => true,
        Message::Confirm { .. } | Message::Confirmed { .. } => true,
        other => decrees_of(other).is_some_and(|block| block.decrees().all(|it| is_tick(&it))),
    }
}

fn bytes_in_message(message: &Message) -> usize {
    if is_upkeep(message) {
        return encoded_size(message);
    }
    let Some(block) = decrees_of(message.parts().1) else { return 0 };
    let without_ticks: Block = block.decrees().filter(|decree| !is_tick(decree)).collect();
    encoded_size(block).saturating_sub(encoded_size(&without_ticks))
}

fn decrees_of(message: &Message) -> Option<&Block> {
    match message {
        Message::Accept(batch) | Message::Accepted(batch) => Some(&batch.decrees),
        Message::Chosen { decrees, .. } => Some(decrees),
        _ => None,
    }
}

fn is_tick(decree: &Decree) -> bool {
    decree.command().is_some_and(|command| command.view().time().is_some())
}

fn encoded_size(value: &impl Serialize) -> usize {
    codec::to_vec(value, usize::MAX).map_or(0, |bytes| bytes.len())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use synod_paxos::{Ballot, Batch, Command, Instance};

    use super::*;
    use crate::wire::{BUNDLE, Frame, Header};

    const BALLOT: Ballot = Ballot::NONE;

    fn frame(messages: &[Message]) -> Sent {
        let mut frame = Frame::new(Header::NOBODYS, BUNDLE);
        for message in messages {
            frame.push(message).unwrap();
        }
        Sent {
            at: Duration::ZERO,
            to: 0,
            bytes: frame.finish().unwrap(),
            by: super::super::endpoint::Carriage::Memory,
        }
    }

    fn accept(commands: &[&Command]) -> Message {
        let decrees = commands.iter().map(|&command| Decree::Command(command.clone())).collect();
        Message::Accept(Batch { ballot: BALLOT, first: Instance(7), decrees })
    }

    #[test]
    fn upkeep_is_all_that_a_frame_has_beside_commands() {
        let tick = Command::tick(1_800_000_000_000, Instance(7));
        let command = Command::due(&[1; 100], Instance(7));
        let heartbeat = Message::Heartbeat { ballot: BALLOT, chosen: Instance(7) }.in_epoch(2);
        let poll = Message::Confirm { ballot: BALLOT, poll: 3 };

        let only_upkeep = frame(&[heartbeat.clone(), poll.clone(), accept(&[&tick])]);
        assert_eq!(bytes_in(&only_upkeep), only_upkeep.bytes.len());

        let only_work = frame(&[accept(&[&command])]);
        assert_eq!(bytes_in(&only_work), 0);

        let both = frame(&[heartbeat, accept(&[&tick, &command]), poll]);
        assert_eq!(bytes_in(&both), both.bytes.len() - only_work.bytes.len());
    }
}
