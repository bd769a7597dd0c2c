//! Runs the files in `tests/conversations`, whose README has the notation.
//!
//! The crates for such files put all output after a block of commands. Here each answer stands below its cause.

use std::collections::VecDeque;
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;

use stateright::actor::Id;

use super::bench::{self, Bench};
use crate::*;

#[test]
fn each_actor_answers_as_its_conversations_say() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/conversations");
    let paths = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let paths: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|it| it == "txt")).collect();
    assert!(!paths.is_empty());
    for path in paths {
        let written = std::fs::read_to_string(&path).unwrap().replace('\r', "");
        let said = converse(&written);
        if std::env::var_os("SYNOD_RENEW").is_some() {
            std::fs::write(&path, &said).unwrap();
            continue;
        }
        let lines = |text| str::lines(text).chain(["the end"]);
        for (number, (said, written)) in (1..).zip(lines(&said).zip(lines(&written))) {
            assert_eq!(said, written, "{}:{number}; SYNOD_RENEW=1 rewrites it", path.display());
        }
    }
}

/// The same text, with the answers of today's actors.
fn converse(text: &str) -> String {
    let (mut said, mut bench) = (String::new(), Bench::acceptor(Limits::default()));
    for line in text.lines().filter(|line| !line.starts_with(' ')) {
        writeln!(said, "{line}").unwrap();
        let mut tell = |bench: &Bench, before: Option<&State>, prefix: &str| {
            answers(bench, before)
                .iter()
                .for_each(|it| writeln!(said, "    {prefix}{it}").unwrap());
        };
        match line.split_once(' ').unwrap_or((line, "")) {
            ("" | "#", _) => {}
            ("start", rest) => {
                bench = start(rest);
                tell(&bench, None, "");
            }
            ("crash", rest) => {
                let disk = if rest.is_empty() { bench.disk() } else { Words::of(rest).records() };
                bench = bench.restart(disk);
                tell(&bench, None, "");
            }
            ("timeout", rest) => {
                let mut words = Words::of(rest);
                let (timer, times) = (words.variant(), words.0.pop_front().map_or(1, number));
                for time in 1..=times {
                    let before = bench.state.clone();
                    bench.fire(timer);
                    tell(
                        &bench,
                        Some(&before),
                        &if times > 1 { format!("{time}. ") } else { String::new() },
                    );
                }
            }
            _ => {
                let (senders, rest) = line.split_once(": ").unwrap();
                let messages = Words::of(rest).messages();
                let all: Vec<_> = senders
                    .split(' ')
                    .flat_map(|from| messages.iter().map(move |it| (from, it)))
                    .collect();
                for (time, (from, message)) in (1..).zip(&all) {
                    let before = bench.state.clone();
                    bench.hear(id(from), (*message).clone());
                    tell(
                        &bench,
                        Some(&before),
                        &if all.len() > 1 { format!("{time}. ") } else { String::new() },
                    );
                }
            }
        }
    }
    said
}

fn settings(options: &str) -> (Limits, Reductions) {
    let (mut limits, mut reductions) = (Limits { run: 0, ..Limits::default() }, bench::PLAIN);
    for word in options.split_whitespace() {
        let switch =
            |name| [setup::NAMES.iter().find(|(it, _)| format!("{it:?}") == name).unwrap().0];
        match (word.split_at(1), word.split_once('=').unwrap_or((word, ""))) {
            (("+", name), _) => reductions = reductions.with(&switch(name)),
            (("-", name), _) => reductions = reductions.without(&switch(name)),
            (_, ("member", _)) => reductions = Reductions::NONE,
            (_, ("backoff", it)) => limits.backoff = it.parse().unwrap(),
            (_, ("client_window", it)) => limits.client_window = it.parse().unwrap(),
            (_, ("instances", it)) => limits.instances = it.parse().unwrap(),
            (_, ("lease", it)) => limits.lease = it.parse().unwrap(),
            (_, ("missed", it)) => limits.missed = it.parse().unwrap(),
            (_, ("page", it)) => limits.page = it.parse().unwrap(),
            (_, ("patience", it)) => limits.patience = it.parse().unwrap(),
            (_, ("resend", it)) => limits.resend = it.parse().unwrap(),
            (_, ("rounds", it)) => limits.rounds = it.parse().unwrap(),
            (_, ("run", it)) => limits.run = it.parse().unwrap(),
            (_, ("snapshot", it)) => limits.snapshot = it.parse().unwrap(),
            (_, ("waiting", it)) => limits.waiting = it.parse().unwrap(),
            (_, ("window", it)) => limits.window = it.parse().unwrap(),
            (_, ("candidate" | "primary" | "acceptors" | "quorums" | "asks" | "own", _)) => {}
            (_, ("commands" | "at_once" | "first", _)) => {}
            _ => panic!("'{word}' is no option"),
        }
    }
    (limits, reductions)
}

fn start(line: &str) -> Bench {
    let (name, options) = line.split_once(' ').unwrap_or((line, ""));
    let option =
        |key: &str| options.split(' ').find_map(|it| it.strip_prefix(key)?.strip_prefix('='));
    let count = |key, default| option(key).map_or(default, number);
    let (limits, reductions) = settings(options);
    let sets =
        |sets: [[u8; 2]; 2]| sets.map(|set| set.map(AcceptorId).into_iter().collect()).to_vec();
    let quorums = match option("quorums").map(|it| it.split_once(',')) {
        None => Quorums::Majority,
        Some(None) => {
            Quorums::Sets { phase1: sets([[0, 1], [2, 3]]), phase2: sets([[0, 2], [1, 3]]) }
        }
        Some(Some((one, two))) => {
            Quorums::Sizes { phase1: one.parse().unwrap(), phase2: two.parse().unwrap() }
        }
    };
    let members = bench::members(count("acceptors", 3) as usize, quorums);
    let setup = Arc::new(Setup { reductions, ..Setup::new(members, limits) });
    let is = |word| options.split(' ').any(|it| it == word);
    let role = match &name[..1] {
        "A" => Role::Acceptor(Acceptor { me: AcceptorId(0), setup }),
        "C" => {
            let first = LeaderId(option("first").map_or(0, index));
            Role::Client(Client::new(0, first, count("commands", 1), count("at_once", 1), setup))
        }
        _ => {
            let start =
                if is("candidate") || is("primary") { Start::Campaign } else { Start::Follow };
            let mut leader = bench::a_leader(index(name), start, setup);
            let asks = option("asks")
                .map(|all| all.split(',').map(|it| AcceptorId(index(it) as u8)).collect());
            leader.asks = asks.unwrap_or(leader.asks);
            leader.backlog = option("own").map(|own| Words::of(own).commands()).unwrap_or_default();
            Role::Leader(leader)
        }
    };
    let bench = Bench::start(role, Saving::Changes, None);
    if is("primary") { bench.elected() } else { bench }
}

fn number(word: &str) -> u64 {
    word.parse().unwrap_or_else(|_| panic!("'{word}' is no number"))
}

/// The index in a name such as `L2`, which counts from 1.
fn index(name: &str) -> u16 {
    number(&name[1..]) as u16 - 1
}

fn id(name: &str) -> Id {
    let kind = "LAC".find(&name[..1]).unwrap();
    [bench::leader, bench::acceptor, bench::client][kind](index(name).into())
}

fn name(id: Id) -> String {
    let names =
        ["L", "A", "C"].iter().flat_map(|kind| (1..=5).map(move |it| format!("{kind}{it}")));
    names.rev().find(|name| self::id(name) == id).unwrap()
}

/// The rest of a line.
struct Words<'a>(VecDeque<&'a str>);

impl<'a> Words<'a> {
    fn of(text: &'a str) -> Self {
        let is_filler = |word: &&str| {
            ["", "at", "below", "chosen", "done", "from", "poll", "to", "with"].contains(word)
        };
        Words(text.split([' ', ',', ':']).filter(|word| !is_filler(word)).collect())
    }

    fn word(&mut self) -> &'a str {
        self.0.pop_front().unwrap()
    }

    fn takes(&mut self, word: &str) -> bool {
        self.0.pop_front_if(|it| *it == word).is_some()
    }

    fn variant<T: serde::de::DeserializeOwned>(&mut self) -> T {
        serde_json::from_value(self.word().into()).unwrap()
    }

    fn instance(&mut self) -> Instance {
        Instance(number(self.word()))
    }

    fn ballot(&mut self) -> Ballot {
        let (round, leader) = self.word().split_once('.').unwrap();
        bench::ballot(number(round) as u32, index(leader))
    }

    fn decrees(&mut self) -> Vec<Decree> {
        let mut all = Vec::new();
        while let Some(word) = self.0.pop_front_if(|it| it.contains('#') || *it == "no-op") {
            let Some((client, rest)) = word.split_once('#') else {
                all.push(Decree::Noop);
                continue;
            };
            let (client, lease_start) = client.split_once('@').unwrap_or((client, "0"));
            let client = ClientId {
                number: index(client).into(),
                lease_start: Instance(number(lease_start)),
            };
            let (sequences, acknowledged) = rest.split_once('/').unwrap_or((rest, "0"));
            let sequences = match sequences.split_once("..") {
                Some((from, until)) => number(from)..=number(until) - 1,
                None => number(sequences)..=number(sequences),
            };
            all.extend(sequences.map(|sequence| {
                let (id, acknowledged) = (RequestId { client, sequence }, number(acknowledged));
                Decree::Command(Command { id, acknowledged, ..bench::command(sequence) })
            }));
        }
        all
    }

    fn commands(&mut self) -> Vec<Command> {
        self.decrees().iter().filter_map(Decree::command).cloned().collect()
    }

    fn id(&mut self) -> RequestId {
        self.commands()[0].id
    }

    fn vote(&mut self) -> Vote {
        Vote { ballot: self.ballot(), instance: self.instance(), decree: self.decrees().remove(0) }
    }

    fn batch(&mut self) -> Batch {
        Batch {
            ballot: self.ballot(),
            first: self.instance(),
            decrees: self.decrees().into_iter().collect(),
        }
    }

    fn promise(&mut self) -> Message {
        let (ballot, from) = (self.ballot(), self.0.pop_front_if(|it| it.parse::<u64>().is_ok()));
        let votes: Vec<Vote> =
            std::iter::from_fn(|| self.takes("voted").then(|| self.vote())).collect();
        let next = self.takes("more").then(|| self.instance());
        Message::Promise { ballot, from: Instance(from.map_or(0, number)), votes, next, end: next }
    }

    fn records(mut self) -> Storage {
        let record = || match self.0.pop_front()? {
            "round" => Some(Record::Round(number(self.word()) as u32)),
            "promised" => Some(Record::Promised(self.ballot())),
            _ => Some(Record::Voted(self.vote())),
        };
        Storage(std::iter::from_fn(record).collect())
    }

    fn messages(mut self) -> Vec<Message> {
        let message = match self.word() {
            "Request" => return self.commands().into_iter().map(Message::Request).collect(),
            "Reply" => {
                let (id, instance) = (self.id(), self.instance());
                Message::Reply {
                    id,
                    done: Done { instance, position: instance.0, answer: Answer::Reply([].into()) },
                }
            }
            "Redirect" => Message::Redirect {
                id: self.id(),
                primary: self.0.pop_front().map(index).map(LeaderId),
            },
            "Refused" => Message::Refused { id: self.id(), reason: self.variant() },
            "Open" => Message::Open { number: self.id().client.number },
            "Opened" => Message::Opened(self.id().client),
            "NotOpened" => Message::NotOpened { number: self.id().client.number, primary: None },
            "Prepare" => {
                let (ballot, from) = (self.ballot(), self.instance());
                Message::Prepare {
                    ballot,
                    from,
                    pages: self.0.drain(..).next().map_or(1, number) as u32,
                }
            }
            "Promise" => self.promise(),
            "Accept" => Message::Accept(self.batch()),
            "Accepted" => Message::Accepted(self.batch()),
            "Nack" => {
                Message::Nack { ballot: self.ballot(), promised: (self.word(), self.ballot()).1 }
            }
            "Candidacy" => Message::Candidacy { ballot: self.ballot() },
            "Heartbeat" => Message::Heartbeat { ballot: self.ballot(), chosen: self.instance() },
            "Confirmed" => Message::Confirmed { ballot: self.ballot(), poll: number(self.word()) },
            "Trimmed" => Message::Trimmed { until: self.instance() },
            "CatchUp" => self
                .word()
                .split_once("..")
                .map(|(a, b)| bench::catch_up(number(a), number(b)))
                .unwrap(),
            "Chosen" => {
                let (first, decrees) = (number(self.word()), self.decrees());
                let until =
                    self.0.drain(..).next_back().map_or(first + decrees.len() as u64, number);
                bench::chosen(first, &decrees, until)
            }
            other => panic!("'{other}' is not read yet"),
        };
        assert!(self.0.is_empty(), "{:?} is left after {message}", self.0);
        vec![message]
    }
}

/// A message with the fields that its usual words leave out.
fn in_words(message: &Message) -> String {
    match message {
        Message::Request(it) if it.acknowledged > 0 => format!("{message}/{}", it.acknowledged),
        Message::Prepare { pages: pages @ 2.., .. } => format!("{message}, {pages} pages"),
        Message::Promise { ballot, from, .. } if from.0 > 0 => {
            message.to_string().replacen(&ballot.to_string(), &format!("{ballot} from {from}"), 1)
        }
        Message::Chosen { first, decrees, until } if first.plus(decrees.len() as u64) != *until => {
            format!("{message}, of those below {until}")
        }
        _ => message.to_string(),
    }
}

/// What an actor is and knows.
fn facts(state: &State) -> Vec<String> {
    let spans = |all: Vec<Instance>| {
        let span = |it: &[Instance]| match it {
            [first, .., last] => format!("{first}..{}", last.next()),
            _ => it[0].to_string(),
        };
        all.chunk_by(|one, next| one.next() == *next).map(span).collect::<Vec<_>>().join(", ")
    };
    let facts = match state {
        State::Leader(leader) => {
            assert_eq!((leader.forgotten(), leader.neglected()), (vec![], vec![]));
            let (stance, ballot) = leader.stance_name();
            vec![
                format!("is {stance}{}", ballot.map_or(String::new(), |it| format!(" under {it}"))),
                format!("knows {}", spans(leader.learner().chosen().map(|(at, _)| at).collect())),
                format!("has applied {}", spans(leader.executor().applied().to_vec())),
            ]
        }
        State::Client(it) => {
            vec![format!("has {} answers, of which {} are refusals", it.answered(), it.refused())]
        }
        State::Acceptor(_) => Vec::new(),
    };
    facts.into_iter().filter(|it| !it.ends_with(' ')).collect()
}

/// What the last step has done. `before` is `None` for a start.
fn answers(bench: &Bench, before: Option<&State>) -> Vec<String> {
    let mut all = Vec::new();
    if let (None, State::Acceptor(acceptor)) = (before, &bench.state)
        && acceptor.recovered().is_some()
    {
        all.extend(bench.state.durable().0.iter().map(|record| format!("finds {record}")));
    }
    all.extend(bench.saved.iter().map(|record| format!("saves {record}")));
    for alike in bench.sent.chunk_by(|one, next| one.1 == next.1) {
        let to: Vec<String> = alike.iter().map(|(to, _)| name(*to)).collect();
        all.push(format!("sends {}: {}", to.join(" "), in_words(&alike[0].1)));
    }
    let timer = |(timer, after): (&Timer, &Option<_>)| match (timer, after) {
        (Timer::Election, Some(it)) if *after != Timing::default().election => {
            format!("Election to {it:?}")
        }
        _ => format!("{timer:?}"),
    };
    for (verb, is_set) in [("cancels", false), ("sets", true)] {
        let timers: Vec<_> =
            bench.timers.iter().filter(|it| it.1.is_some() == is_set).map(timer).collect();
        all.extend((!timers.is_empty()).then(|| format!("{verb} {}", timers.join(", "))));
    }
    let known = before.map(facts).unwrap_or_default();
    all.extend(facts(&bench.state).into_iter().filter(|it| !known.contains(it)));
    if all.is_empty() && before.is_some() {
        all.push(if before == Some(&bench.state) { "ignores it" } else { "notes it" }.to_owned());
    }
    all
}
