//! The code that stands for a step in links and in saved tests.
//!
//! Users keep links, so a code follows only from what the step means: who acts, on what, and where it crashes. It is a
//! checksum of words and numbers that are spelt out here, and not of how a message is shown or encoded elsewhere.
//! **Never change what this file computes for an existing step.** `tests/fixtures/links.txt` has links of each release.

use serde::Serialize;
use stateright::actor::Actor;
use synod_checker::engine::universe::Event;
use synod_paxos::{
    Answer, Ballot, Batch, ClientId, Command, Decree, Done, LeaderId, Message, Refusal, RequestId,
};

/// Releases differ in how they write a list of decrees.
#[derive(Clone, Copy)]
pub(super) enum Spelling {
    /// That of new links, and of 0.1.2.
    Current,
    /// That of 0.1.1.
    First,
}

impl Spelling {
    pub(super) fn code<A: Actor<Msg = Message>>(
        self,
        actor: usize,
        event: &Event<A>,
        cut: Option<usize>,
    ) -> String {
        let (what, numbers) = match event {
            Event::Recover => ("recovers".to_owned(), Vec::new()),
            Event::Crash => ("crashes".to_owned(), Vec::new()),
            Event::Fire(timer) => (format!("{timer:?}"), Vec::new()),
            Event::Hear(from, message) => {
                (format!("{} {}", usize::from(*from), words(message)), self.numbers(message))
            }
        };
        let words = format!("{actor} {what} {cut:?}").into_bytes();
        format!("{:x}", crc32fast::hash(&[words, numbers].concat()))
    }

    /// A number for the kind of the message, and all its fields.
    fn numbers(self, message: &Message) -> Vec<u8> {
        let run = |kind: u8, Batch { ballot: under, first, decrees }: &Batch| {
            [put((kind, ballot(under), first.0)), self.list(decrees.decrees().collect())].concat()
        };
        match message {
            Message::Request(it) => put((0_u8, command(it))),
            Message::Reply { id, done: Done { instance, position, answer: it } } => {
                [put((1_u8, request(id), instance.0, position)), answer(it).1].concat()
            }
            Message::Redirect { id, primary } => put((2_u8, request(id), primary.map(|it| it.0))),
            Message::Refused { id, reason } => put((3_u8, request(id), refusal(reason).1)),
            Message::Prepare { ballot: it, from, pages } => put((4_u8, ballot(it), from.0, pages)),
            Message::Promise { ballot: it, from, votes, next, end } => {
                let mut all = put((5_u8, ballot(it), from.0, votes.len()));
                for vote in votes {
                    let decree = vote.decree.command().map(command);
                    all.extend(put((vote.instance.0, ballot(&vote.ballot), decree)));
                }
                [all, put((next.map(|it| it.0), end.map(|it| it.0)))].concat()
            }
            Message::Accept(it) => run(6, it),
            Message::Accepted(it) => run(7, it),
            Message::Nack { ballot: it, promised } => put((8_u8, ballot(it), ballot(promised))),
            Message::Candidacy { ballot: it } => put((9_u8, ballot(it))),
            Message::Handover { ballot: it } => put((10_u8, ballot(it))),
            Message::Heartbeat { ballot: it, chosen } => put((11_u8, ballot(it), chosen.0)),
            Message::CatchUp { from, until } => put((12_u8, from.0, until.0)),
            Message::Chosen { first, decrees, until } => {
                let decrees = self.list(decrees.decrees().collect());
                [put((13_u8, first.0)), decrees, put(until.0)].concat()
            }
            Message::Open { number } => put((14_u8, number)),
            Message::Opened(it) => put((15_u8, it.lease_start.0, it.number)),
            Message::NotOpened { number, primary } => put((16_u8, number, primary.map(|it| it.0))),
            Message::Kept { until } => put((17_u8, until.0)),
            Message::Trimmed { until } => put((18_u8, until.0)),
            // Its words tell enough.
            Message::Snapshot(_) => Vec::new(),
            Message::In(_, inner) if matches!(**inner, Message::Snapshot(_)) => Vec::new(),
            Message::In(epoch, inner) => [put((20_u8, epoch)), self.numbers(inner)].concat(),
            Message::Begin(it) => put((21_u8, it.number, it.begin.0, &*it.close)),
            Message::NotBegun => put(22_u8),
            Message::Confirm { ballot: it, poll } => put((23_u8, ballot(it), poll)),
            Message::Confirmed { ballot: it, poll } => put((24_u8, ballot(it), poll)),
        }
    }

    fn list(self, decrees: Vec<Decree>) -> Vec<u8> {
        let commands: Vec<_> = decrees.iter().map(|it| it.command().map(command)).collect();
        if let Spelling::First = self {
            return put(commands);
        }
        let (mut heads, mut payloads) = (Vec::new(), Vec::<u8>::new());
        for command in &commands {
            let ((lease_start, number, sequence), acknowledged, payload) =
                command.unwrap_or_default();
            payloads.extend(payload);
            heads.extend(number.to_le_bytes());
            heads.extend([lease_start, sequence, acknowledged].map(u64::to_le_bytes).concat());
            heads.extend((payloads.len() as u32).to_le_bytes());
            heads.push(command.is_some().into());
        }
        put((0xffff_u64, [heads, payloads, (commands.len() as u32).to_le_bytes().into()].concat()))
    }
}

/// Writes plain numbers and lists of them.
fn put(numbers: impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(numbers, bincode::config::standard()).unwrap_or_default()
}

fn ballot(ballot: &Ballot) -> (u32, u16) {
    (ballot.round, ballot.leader.0)
}

fn request(RequestId { client, sequence }: &RequestId) -> (u64, u128, u64) {
    (client.lease_start.0, client.number, *sequence)
}

fn command(command: &Command) -> ((u64, u128, u64), u64, &[u8]) {
    (request(&command.id), command.acknowledged, &command.payload)
}

fn answer(answer: &Answer) -> (String, Vec<u8>) {
    let reply = |bytes, what| format!("a reply of {bytes} bytes, which is {what}");
    match answer {
        Answer::Reply(bytes) => (format!("'{}'", bytes.escape_ascii()), put((0_u8, &**bytes))),
        Answer::TooLong(bytes) => (reply(bytes, "too long"), put((1_u8, bytes))),
        Answer::Panicked => ("a panic: the command has no effect".to_owned(), put(2_u8)),
        Answer::NotKept(bytes) => (reply(bytes, "not kept any more"), put((3_u8, bytes))),
    }
}

fn refusal(reason: &Refusal) -> (&'static str, u8) {
    match reason {
        Refusal::TooLarge => ("the command is too large", 0),
        Refusal::Overloaded => ("too many commands are waiting; try again", 1),
        Refusal::WindowExceeded => ("the client has too many requests unanswered", 2),
        Refusal::Expired => ("the client's session has expired", 3),
        Refusal::Forgotten => ("what became of the request is not remembered any more", 4),
        Refusal::HistoryFull => ("the history is full", 5),
        Refusal::StoreFull(_) => ("the store is full", 6),
        Refusal::Malformed => ("malformed", 7),
        Refusal::Deposed => ("deposed", 8),
    }
}

/// Ballots, leaders, clients and requests are written in the notation of the lessons, such as `1.L2` and `C101#0`.
fn words(message: &Message) -> String {
    let run = |run: &Batch| {
        let votes = run.votes().map(|it| format!("at {}: {}", it.instance, it.decree));
        format!("{} {}", run.ballot, votes.collect::<Vec<_>>().join(", "))
    };
    let name =
        |leader: &Option<LeaderId>| leader.map_or("nobody known".into(), |it| it.to_string());
    match message {
        Message::Request(command) => format!("Request {}", command.id),
        Message::Reply { id, done: Done { instance, position, answer: it } } => {
            format!("Reply {id} done at {instance} after {position}, with {}", answer(it).0)
        }
        Message::Redirect { id, primary } => format!("Redirect {id} to {}", name(primary)),
        Message::Refused { id, reason } => format!("Refused {id}: {}", refusal(reason).0),
        Message::Prepare { ballot, from, .. } => format!("Prepare {ballot} from {from}"),
        Message::Promise { ballot, votes, next, .. } => {
            let mut all = vec![format!("Promise {ballot}")];
            all.extend(votes.is_empty().then(|| "no votes".to_owned()));
            for vote in votes {
                all.push(format!("voted {} at {}: {}", vote.ballot, vote.instance, vote.decree));
            }
            all.extend(next.map(|next| format!("more from {next}")));
            all.join(", ")
        }
        Message::Accept(it) => format!("Accept {}", run(it)),
        Message::Accepted(it) => format!("Accepted {}", run(it)),
        Message::Nack { ballot, promised } => format!("Nack {ballot}, promised {promised}"),
        Message::Candidacy { ballot } => format!("Candidacy {ballot}"),
        Message::Handover { ballot } => format!("Handover {ballot}"),
        Message::Heartbeat { ballot, chosen } => {
            format!("Heartbeat {ballot}, chosen below {chosen}")
        }
        Message::CatchUp { from, until } => format!("CatchUp {from}..{until}"),
        Message::Chosen { first, decrees, .. } => {
            let decrees: Vec<_> = decrees.decrees().map(|it| it.to_string()).collect();
            format!("Chosen from {first}: [{}]", decrees.join(", "))
        }
        Message::Open { number } => format!("Open {}", ClientId::original(*number)),
        Message::Opened(client) => format!("Opened {client} from {}", client.lease_start),
        Message::NotOpened { number, primary } => {
            let but = if primary.is_some() { "but " } else { "" };
            format!("NotOpened {}, {but}by {}", ClientId::original(*number), name(primary))
        }
        Message::Kept { until } => format!("Kept below {until}"),
        Message::Trimmed { until } => format!("Trimmed below {until}"),
        Message::Snapshot(it) => {
            format!("Snapshot: snapshot of all below {}, {} commands applied", it.until, it.applied)
        }
        Message::In(epoch, inner) => format!("{} (epoch {epoch})", words(inner)),
        Message::Begin(epoch) => format!("Begin at {}", epoch.begin),
        Message::NotBegun => "NotBegun".to_owned(),
        Message::Confirm { ballot, poll } => format!("Confirm {ballot}, poll {poll}"),
        Message::Confirmed { ballot, poll } => format!("Confirmed {ballot}, poll {poll}"),
    }
}
