//! Finds out what is current in a cluster, by a confirmed read. It does no IO.
//!
//! A leader that calls itself primary may have been deposed long ago. So a tool asks three questions, each after the
//! answer to the one before:
//!
//! 1. It sends an empty [read](synod_paxos::leader::reads). A primary answers once a quorum has confirmed its ballot,
//!    and it has applied all that was chosen before. A state machine without reads refuses the read, but no earlier.
//! 2. It greets that leader, which tells its members.
//! 3. It asks that leader where its history ends.
//!
//! A leader forgets things only when it restarts. The first and the last answer must come from the same incarnation of
//! the leader, so all three know what was chosen before the first question. Each answer repeats a token of its
//! question, so a late one does not count. Any key may ask these questions.

use synod_paxos::{Command, Instance, Message, Refusal, RequestId};

use crate::membership::Stage;
use crate::membership::party::Party;
use crate::status::{Report, StatusRequest};
use crate::wire::gossip::GossipMessage;
use crate::wire::me::Me;
use crate::wire::{Kind, Opened, WireError, encode_one};

/// What a leader has told after a quorum has confirmed it as primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Confirmed {
    pub(crate) leader: Party,
    /// All that was chosen before the confirmation began is below this instance.
    pub(crate) until: Instance,
}

/// The questions and answers that lead to a [`Confirmed`].
#[derive(Debug)]
pub(super) struct Confirmation {
    read: RequestId,
    /// The token of the second and the third question, which changes with the witness.
    token: u64,
    witness: Option<Witness>,
    confirmed: Option<Confirmed>,
}

/// The last leader that has answered the read.
#[derive(Clone, Copy, Debug)]
struct Witness {
    leader: Party,
    incarnation: u32,
    owes: Owed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owed {
    Members,
    End,
    Nothing,
}

impl Confirmation {
    /// `token` must be random.
    pub(super) fn new(token: u64) -> Self {
        let read = RequestId::of_read(token.into(), 0);
        Confirmation { read, token, witness: None, confirmed: None }
    }

    pub(super) fn confirmed(&self) -> Option<Confirmed> {
        self.confirmed
    }

    /// The first question, for a leader that calls itself primary.
    pub(super) fn read(&self, me: &Me, leader: Party) -> Result<Vec<u8>, WireError> {
        let read = Command { id: self.read, acknowledged: 0, payload: [][..].into() };
        encode_one(me.header(leader, 0), &Message::Request(read))
    }

    /// The second or the third question, and its addressee. The tool knows the members of this stage.
    pub(super) fn follow_up(
        &self,
        me: &Me,
        stage: Stage,
    ) -> Result<Option<(Party, Vec<u8>)>, WireError> {
        let Some(Witness { leader, owes, .. }) = self.witness else { return Ok(None) };
        let question = match owes {
            Owed::Members => {
                let gossip = GossipMessage {
                    stage,
                    token: self.token,
                    asks: true,
                    ..GossipMessage::default()
                };
                encode_one(me.header(Party::Client, 0), &gossip)?
            }
            Owed::End => encode_one(me.header(leader, 0), &StatusRequest::Log(self.page()))?,
            Owed::Nothing => return Ok(None),
        };
        Ok(Some((leader, question)))
    }

    /// The token as the first instance of a page, which lies beyond any history and so is empty.
    fn page(&self) -> Instance {
        Instance(self.token >> 2 | 1 << 63)
    }

    /// Handles a frame from this cluster. Returns true if it has answered a question.
    pub(super) fn hear(&mut self, frame: &Opened<'_>) -> bool {
        let (leader, incarnation) = (frame.header.from, frame.header.incarnation);
        let owed =
            self.witness.filter(|it| it.leader == leader).map(|it| (it.owes, it.incarnation));
        let (owes, incarnation) = match (frame.kind, owed) {
            (Kind::Protocol, _)
                if owed.is_none_or(|(_, known)| known != incarnation)
                    && self.answers_read(frame) =>
            {
                self.token = self.token.wrapping_add(4);
                (Owed::Members, incarnation)
            }
            // The next answer shows that the incarnation has not ended since.
            (Kind::Gossip, Some((Owed::Members, incarnation)))
                if frame.message().is_ok_and(|it: GossipMessage| it.token == self.token) =>
            {
                (Owed::End, incarnation)
            }
            (Kind::Report, Some(owed)) if owed == (Owed::End, incarnation) => {
                let Ok(Report::Log(page)) = frame.message() else { return false };
                if page.asked != self.page() {
                    return false;
                }
                self.confirmed = Some(Confirmed { leader, until: page.first_unchosen });
                (Owed::Nothing, incarnation)
            }
            _ => return false,
        };
        self.witness = Some(Witness { leader, incarnation, owes });
        true
    }

    fn answers_read(&self, frame: &Opened<'_>) -> bool {
        frame.messages().unwrap_or_default().iter().any(|message| match message {
            Message::Reply { id, .. } | Message::Refused { id, reason: Refusal::Expired } => {
                *id == self.read
            }
            _ => false,
        })
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::LeaderId;

    use super::*;
    use crate::status::Page;
    use crate::wire::{Framed, Header, open};

    const LEADER: Party = Party::Leader(LeaderId(1));

    impl Confirmation {
        fn hears(&mut self, incarnation: u32, answer: &impl Framed) -> bool {
            let header = Header { from: LEADER, incarnation, ..Header::NOBODYS };
            self.hear(&open(&encode_one(header, answer).unwrap()).unwrap())
        }

        fn refusal(&self, reason: Refusal) -> Message {
            Message::Refused { id: self.read, reason }
        }

        fn members(&self) -> GossipMessage {
            GossipMessage { token: self.token, ..GossipMessage::default() }
        }

        fn end(&self, until: u64) -> Report {
            let (asked, first_unchosen) = (self.page(), Instance(until));
            Report::Log(Page { asked, first: asked, entries: Vec::new(), first_unchosen })
        }
    }

    #[test]
    fn only_an_answer_that_has_waited_for_a_quorum_confirms() {
        let mut it = Confirmation::new(7);
        let earlier = Confirmation::new(8).refusal(Refusal::Expired);
        let redirect = Message::Redirect { id: it.read, primary: Some(LeaderId(1)) };
        for answer in [earlier, redirect, it.refusal(Refusal::Overloaded)] {
            assert!(!it.hears(1, &answer), "{answer:?}");
        }
        assert!(!it.hears(0, &it.members()) && !it.hears(1, &it.end(5)));
        assert!(it.hears(1, &it.refusal(Refusal::Expired)));
        assert!(!it.hears(1, &it.end(5)), "the members come first");
        assert!(it.hears(0, &it.members()) && it.hears(1, &it.end(6)));
        assert_eq!(it.confirmed(), Some(Confirmed { leader: LEADER, until: Instance(6) }));
    }

    #[test]
    fn a_leader_that_has_restarted_is_confirmed_anew() {
        let mut it = Confirmation::new(7);
        assert!(it.hears(1, &it.refusal(Refusal::Expired)));
        let (members, end) = (it.members(), it.end(0));
        assert!(it.hears(0, &members) && !it.hears(2, &end));
        assert!(it.hears(2, &it.refusal(Refusal::Expired)));
        assert!(!it.hears(0, &members) && it.hears(0, &it.members()));
        assert!(!it.hears(2, &end), "it was sent before the read was answered");
        assert_eq!(it.confirmed(), None);
        assert!(it.hears(2, &it.end(9)));
        assert_eq!(it.confirmed().unwrap().until, Instance(9));
    }
}
