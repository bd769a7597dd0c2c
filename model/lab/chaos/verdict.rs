//! Judges an experiment by checking whether the answers that clients got agree with the log.
//!
//! Answers are linearizable (Herlihy and Wing, "Linearizability", 1990) if some order of all commands explains the
//! answers and respects real time. The log is such an order if it meets three conditions:
//!
//! 1. Each applied command belongs to a request of its own, and each acknowledged request has an applied command.
//! 2. A state machine that applies the log gives the same answers that the clients got, including answers to reads.
//! 3. If command A was answered before command B was requested, A comes before B in the log.
//!
//! A read without a log entry takes its place directly before the position that its answer names.
//!
//! The module does not search for another order that explains the answers, because such a search takes exponential time
//! in general.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use synod_machine::kv::KvCommand;
use synod_paxos::payload::Payload;
use synod_paxos::pieces::{Label, Piece};
use synod_paxos::{
    Answer, AnyStateMachine, Command, Context, Decree, Done, Instance, Outcome, RequestId,
};

use super::workload::Workload;

/// A client's request, and its outcome.
#[derive(Clone, Debug)]
pub struct Exchange {
    /// The number of the client.
    pub client: u64,
    /// The command that the client requested.
    pub command: Vec<u8>,
    /// The time of the request, in nanoseconds since the experiment began.
    pub asked: u64,
    /// The time at which the client got the answer or gave up, in nanoseconds since the experiment began.
    pub answered: u64,
    /// The id under which the client sent the request. `None` if the client never sent the request, or ended before the
    /// id was recorded.
    pub id: Option<RequestId>,
    /// What the client knows about the outcome.
    pub told: Told,
}

/// A place in the order of all requests: a log position, and false for a read before its command.
type Rank = (u64, bool);

impl Exchange {
    fn is_read(&self) -> bool {
        self.id.is_some_and(|id| id.is_read())
    }

    fn rank(&self, done: &Done) -> Rank {
        (done.position, !self.is_read())
    }

    /// Names the request by its command and its client.
    pub(super) fn in_words(&self) -> String {
        format!("{} of client {}", in_words(&self.command), self.client)
    }
}

/// Describes a command of the key-value store in words, and any other command by its bytes. The description of a long
/// command is cut off.
fn in_words(command: &[u8]) -> String {
    let bytes = || command.escape_ascii().to_string();
    let words = KvCommand::decode(command).map_or_else(bytes, |command| command.to_string());
    format!("'{words:.80}'")
}

/// What a client knows about the outcome of its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Told {
    /// The cluster has applied the command.
    Done(Done),
    /// The cluster has not applied the command, and never will.
    Rejected,
    /// The cluster may have applied the command, or may still apply it.
    Unknown,
}

impl From<Outcome> for Told {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Done(done) => Told::Done(done),
            Outcome::Rejected(_) => Told::Rejected,
            Outcome::Unknown(_) => Told::Unknown,
        }
    }
}

/// The log of a leader: all chosen decrees, each with a flag that is true if the leader applied the decree.
pub type History = Vec<(Decree, bool)>;

/// The result of judging an experiment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The number of requests that the cluster acknowledged.
    pub acknowledged: u64,
    /// The number of requests whose outcome is unknown.
    pub unknown: u64,
    /// The number of lost requests. A request is lost if some leader's log does not have a command for this request at
    /// the instance and position that the acknowledgement names. One command in the log cannot belong to two requests.
    pub lost: u64,
    /// The number of commands that some leader applied without a request of their own: more often than clients
    /// requested them, or under the id of a request for another command.
    pub applied_twice: u64,
    /// The number of requests that the cluster rejected, but that some leader applied nevertheless.
    pub done_after_all: u64,
    /// The number of answers that do not follow from the log.
    pub wrong_answers: u64,
    /// True if all leaders have the same log.
    pub histories_equal: bool,
    /// The number of commands that come too early in the log. Command B comes too early if it is in the log before
    /// command A, although A was answered before B was requested.
    pub out_of_order: u64,
    /// The problem that [`Workload::judge`] found, if any. It is also a problem if there are requests, but no log.
    pub doubt: Option<String>,
}

impl Verdict {
    /// True if the verdict contains no problem.
    pub fn holds(&self) -> bool {
        self.is_linearizable() && self.histories_equal
    }

    /// True if the log explains all answers, and the order of the log respects real time.
    pub(super) fn is_linearizable(&self) -> bool {
        let faults = self.lost
            + self.applied_twice
            + self.done_after_all
            + self.wrong_answers
            + self.out_of_order;
        faults == 0 && self.doubt.is_none()
    }
}

/// A verdict, with the first problem in the log.
#[derive(Debug)]
pub struct Judged {
    pub verdict: Verdict,
    /// The instance of the problem, and a description that names the request.
    pub wrong: Option<(Instance, String)>,
}

impl Judged {
    /// Describes the problems of the verdict.
    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        let wrong = self.wrong.as_ref();
        let wrong = wrong.map(|(instance, words)| format!("at instance {instance}, {words}"));
        let unequal =
            (!self.verdict.histories_equal).then(|| "the leaders have different logs".to_owned());
        [wrong, self.verdict.doubt.clone(), unequal].into_iter().flatten()
    }
}

/// Judges the answers that clients got. The verdict depends on the logs of all leaders, and on the additional checks of
/// the workload. The exchanges must include all requests whose commands may be in the logs.
pub fn judge(workload: &impl Workload, exchanges: &[Exchange], histories: &[History]) -> Judged {
    judge_with_gap(workload, exchanges, histories, Range::default(), &ReadTimes::new())
}

/// The times that primaries have given to the copies of each read, in milliseconds since 1970.
pub type ReadTimes = BTreeMap<RequestId, BTreeSet<u64>>;

/// Like [`judge`], for logs that skip the instances of `gap`, except its last one. A cluster that begins with a backup
/// has such a log. A read without an entry in `times` has the time of the log.
pub fn judge_with_gap(
    workload: &impl Workload,
    exchanges: &[Exchange],
    histories: &[History],
    gap: Range<Instance>,
    times: &ReadTimes,
) -> Judged {
    let instances = (0..gap.start.0).chain(gap.end.0.saturating_sub(1)..).map(Instance);
    let applied = |log| Applied::of(workload, instances.clone().zip(log), exchanges, times);
    let logs: Vec<Applied> = histories.iter().map(applied).collect();
    let is_blind = histories.is_empty() && !exchanges.is_empty();
    let blind = is_blind.then(|| "there is no log by which to judge the answers".to_owned());
    let verdict = Verdict {
        histories_equal: histories.windows(2).all(|pair| pair.first() == pair.last()),
        doubt: workload.judge(exchanges).or(blind),
        ..Verdict::default()
    };
    let mut judged = Judged { verdict, wrong: None };
    let answered_before = answered_before(exchanges);
    for (number, exchange) in exchanges.iter().enumerate() {
        let found: Vec<Option<&Done>> = logs.iter().map(|log| log.done.get(&number)).collect();
        judged.add(exchange, &found, answered_before(exchange.asked));
    }
    let mut unasked = BTreeSet::new();
    for (instance, command) in logs.iter().flat_map(|log| &log.unasked) {
        unasked.insert(command);
        let command = in_words(command);
        judged.note(*instance, format!("the log has {command} without a request of its own"));
    }
    judged.verdict.applied_twice = unasked.len() as u64;
    judged
}

impl Judged {
    /// Judges one request. The argument `found` has the result of the request's command in each log, and `answered` is
    /// the highest log position that had been answered before the request.
    fn add(&mut self, exchange: &Exchange, found: &[Option<&Done>], answered: Option<Rank>) {
        let request = || exchange.in_words();
        let applied = found.iter().copied().flatten().next();
        let done = match &exchange.told {
            Told::Done(told) => {
                let is_there = |found: &Done| {
                    (found.instance, found.position) == (told.instance, told.position)
                };
                let is_right = |found: &Done| found.answer.agrees_with(&told.answer);
                self.verdict.acknowledged += 1;
                if !found.iter().all(|found| found.is_some_and(is_there)) {
                    self.verdict.lost += 1;
                    let words =
                        format!("a leader's log lacks {}, which was acknowledged", request());
                    self.note(told.instance, words);
                }
                if !found.iter().all(|found| found.is_some_and(is_right)) {
                    self.verdict.wrong_answers += 1;
                    let (request, answer) = (request(), told.answer.to_string());
                    let words =
                        format!("{request} got {answer:.80}, which does not follow from the log");
                    self.note(told.instance, words);
                }
                Some(told)
            }
            Told::Rejected => {
                if let Some(done) = applied {
                    self.verdict.done_after_all += 1;
                    self.note(
                        done.instance,
                        format!("the log has {}, which was rejected", request()),
                    );
                }
                None
            }
            Told::Unknown => {
                self.verdict.unknown += 1;
                applied
            }
        };
        // If a command with an unknown outcome is in the log, the command must not come too early either.
        if let Some(done) = done.filter(|done| answered > Some(exchange.rank(done))) {
            self.verdict.out_of_order += 1;
            let words =
                format!("the log has {} before a command that was answered earlier", request());
            self.note(done.instance, words);
        }
    }

    /// Keeps the description of a problem at this instance if it is the first problem in the log.
    fn note(&mut self, instance: Instance, words: String) {
        if self.wrong.as_ref().is_none_or(|(first, _)| instance < *first) {
            self.wrong = Some((instance, words));
        }
    }
}

/// Returns a function that takes a time, and gives the highest log position that had been answered before that time.
fn answered_before(exchanges: &[Exchange]) -> impl Fn(u64) -> Option<Rank> + use<> {
    let done = exchanges.iter().filter_map(|exchange| match &exchange.told {
        Told::Done(done) => Some((exchange.answered, exchange.rank(done))),
        Told::Rejected | Told::Unknown => None,
    });
    let mut answered: Vec<(u64, Rank)> = done.collect();
    answered.sort_unstable();
    // After this loop, each answer has the highest log position that had been answered by then.
    let mut highest = Rank::default();
    for (_, position) in &mut answered {
        highest = highest.max(*position);
        *position = highest;
    }
    move |time| {
        let before = answered.partition_point(|(at, _)| *at < time);
        answered.get(before.checked_sub(1)?).map(|(_, highest)| *highest)
    }
}

/// The commands that a leader applied.
struct Applied {
    /// For each request with an applied command, the answer of a state machine that applies the same log. The key is
    /// the request's place in the list of exchanges.
    done: BTreeMap<usize, Done>,
    /// The commands that belong to no request, with their instances.
    unasked: Vec<(Instance, Arc<[u8]>)>,
}

impl Applied {
    fn of<'h>(
        workload: &impl Workload,
        history: impl Iterator<Item = (Instance, &'h (Decree, bool))>,
        exchanges: &[Exchange],
        times: &ReadTimes,
    ) -> Self {
        let (mut machine, mut requests) = (workload.machine(), Requests::of(exchanges, times));
        let (mut done, mut unasked) = (BTreeMap::new(), Vec::new());
        let (mut log, mut position) = (PlainLog::default(), 0);
        for (instance, (decree, is_applied)) in history {
            let end = if *is_applied { Instance(u64::MAX) } else { instance };
            done.extend(requests.read(position, end, log.millis, &machine));
            let whole = log.next(instance, decree, *is_applied);
            let before = whole.is_some().then(|| machine.clone());
            let answer = whole.as_ref().zip(before).map(|((context, command), before)| {
                machine.execute(*context, command.view()).unwrap_or_else(|_| {
                    machine = before;
                    Answer::Panicked
                })
            });
            position += u64::from(*is_applied);
            let Some(((_, command), answer)) = whole.zip(answer) else { continue };
            let (command, position) = (&command, position - 1);
            // A primary submits some commands by itself.
            if command.view().is_reserved() {
                continue;
            }
            match requests.take(command) {
                Some(request) => drop(done.insert(request, Done { instance, position, answer })),
                None => unasked.push((instance, Arc::clone(&command.payload))),
            }
        }
        done.extend(requests.read(position, Instance(u64::MAX), log.millis, &machine));
        Applied { done, unasked }
    }
}

/// Reads a log as a state machine gets it, in the plainest way: with its time, without marks, and with pieces joined.
#[derive(Debug, Default)]
pub(crate) struct PlainLog {
    millis: u64,
    /// The bytes at each offset of the commands whose last piece has not come.
    pieces: BTreeMap<Label, BTreeMap<usize, Vec<u8>>>,
}

impl PlainLog {
    /// What the state machine gets for the next decree, if anything.
    pub(crate) fn next(
        &mut self,
        at: Instance,
        decree: &Decree,
        is_applied: bool,
    ) -> Option<(Context, Command)> {
        let command = decree.command()?;
        self.millis = self.millis.max(command.view().time().unwrap_or_default());
        let context = is_applied.then(|| Context::new(at, Duration::from_millis(self.millis)))?;
        let payload = match Payload::decode(&command.payload) {
            Payload::Command(payload) | Payload::Conditional(_, payload) => payload.into(),
            Payload::Piece(piece) => self.join(piece)?.into(),
        };
        Some((context, Command { payload, ..command.clone() }))
    }

    /// Returns the whole command if this is its last piece, and none is missing.
    fn join(&mut self, piece: Piece<'_>) -> Option<Vec<u8>> {
        self.pieces.entry(piece.label).or_default().insert(piece.offset, piece.bytes.to_vec());
        if !piece.is_last() {
            return None;
        }
        let mut whole = Vec::new();
        for (offset, bytes) in self.pieces.remove(&piece.label)? {
            whole.extend(bytes.get(whole.len().checked_sub(offset)?..)?);
        }
        Some(whole)
    }
}

/// The requests to which no command of a log belongs yet. Each request has its place in the list of exchanges.
struct Requests<'e> {
    exchanges: &'e [Exchange],
    /// An id keeps its entry after its command was found, so that no second command belongs to the request.
    by_id: BTreeMap<RequestId, Option<usize>>,
    /// The requests without a known id, for each command.
    nameless: BTreeMap<&'e [u8], VecDeque<usize>>,
    /// The answered reads, by the position and the instance in their answers.
    reads: BTreeMap<(u64, Instance), Vec<usize>>,
    times: &'e ReadTimes,
}

impl<'e> Requests<'e> {
    fn of(exchanges: &'e [Exchange], times: &'e ReadTimes) -> Self {
        let (mut by_id, mut nameless) = (BTreeMap::new(), BTreeMap::<_, VecDeque<_>>::new());
        let mut sorted: Vec<(usize, &Exchange)> = exchanges.iter().enumerate().collect();
        // A command belongs to a rejected request only if no other request explains it. If several requests without an
        // id explain it, the earliest of them gets it, because the command may come too early for the others.
        sorted.sort_by_key(|(_, Exchange { told, asked, .. })| {
            (*told == Told::Rejected, *told == Told::Unknown, *asked)
        });
        let mut reads = BTreeMap::<_, Vec<_>>::new();
        for (number, Exchange { id, command, told, .. }) in sorted {
            match id {
                Some(id) if id.is_read() => {
                    if let Told::Done(done) = told {
                        reads.entry((done.position, done.instance)).or_default().push(number);
                    }
                }
                Some(id) => drop(by_id.entry(*id).or_insert(Some(number))),
                None => nameless.entry(&**command).or_default().push_back(number),
            }
        }
        Requests { exchanges, by_id, nameless, reads, times }
    }

    /// Removes the reads at this position whose instance is at most `end`, and returns what they would get if they were
    /// applied to this state. `millis` is the time of the log.
    fn read(
        &mut self,
        position: u64,
        end: Instance,
        millis: u64,
        machine: &AnyStateMachine,
    ) -> Vec<(usize, Done)> {
        let mut answers = Vec::new();
        let due = self.reads.extract_if((position, Instance(0))..=(position, end), |_, _| true);
        for ((_, instance), numbers) in due {
            for number in numbers {
                let Some(Exchange { id, command, told, .. }) = self.exchanges.get(number) else {
                    continue;
                };
                let at = |time: u64| {
                    let context = Context::new(instance, Duration::from_millis(time.max(millis)));
                    Done { instance, position, answer: answer_to_read(machine, context, command) }
                };
                let times = id.and_then(|id| self.times.get(&id)).into_iter().flatten();
                let mut possible: Vec<Done> = times.copied().map(at).collect();
                possible.sort_by_key(|done| !matches!(told, Told::Done(told) if told == done));
                answers.push((number, possible.into_iter().next().unwrap_or_else(|| at(0))));
            }
        }
        answers
    }

    /// Finds the request to which an applied command belongs, and removes the request.
    fn take(&mut self, Command { id, payload, .. }: &Command) -> Option<usize> {
        let nameless = || self.nameless.get_mut(&**payload)?.pop_front();
        let number = self.by_id.entry(*id).or_insert_with(nameless).take()?;
        let exchange = self.exchanges.get(number)?;
        (*exchange.command == **payload).then_some(number)
    }
}

/// Applies a read to a copy of the machine. A machine on disk is only asked, because its copies would share the effects.
fn answer_to_read(machine: &AnyStateMachine, context: Context, command: &[u8]) -> Answer {
    let queried =
        machine.has_applied().and_then(|_| machine.query(context, command, &mut Vec::new()));
    queried
        .unwrap_or_else(|| machine.clone().apply_in(context, command).unwrap_or(Answer::Panicked))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use synod_machine::kv::KvStore;
    use synod_paxos::{AnyStateMachine, ClientId, Command};

    use super::*;
    use crate::model::lab::chaos::workload::StoreWorkload;

    fn id(sequence: u64) -> RequestId {
        RequestId { client: ClientId::original(1), sequence }
    }

    fn put(value: u64) -> KvCommand {
        KvCommand::Put { key: b"k".to_vec(), value: value.to_string().into_bytes() }
    }

    fn decree(sequence: u64) -> Decree {
        let payload = put(sequence).encode().unwrap().into();
        Decree::Command(Command { id: id(sequence), acknowledged: 0, payload })
    }

    /// Three correct puts, one after another, with their answers and the log.
    fn sound() -> (Vec<Exchange>, History) {
        let history: History = (0..3).map(|n| (decree(n), true)).collect();
        let mut machine = AnyStateMachine::new(KvStore::default());
        let asked = (0..3).map(|n| {
            let command = put(n).encode().unwrap();
            let answer = machine.apply(&command).unwrap();
            let told = Told::Done(Done { instance: Instance(n), position: n, answer });
            let (asked, answered) = (10 * n, 10 * n + 5);
            Exchange { client: 1, command, asked, answered, id: Some(id(n)), told }
        });
        (asked.collect(), history)
    }

    fn judge(exchanges: &[Exchange], histories: &[History]) -> Verdict {
        super::judge(&StoreWorkload::new(1), exchanges, histories).verdict
    }

    #[test]
    fn what_is_sound_holds() {
        let (asked, history) = sound();
        let verdict = judge(&asked, &[history.clone(), history]);
        assert!(verdict.holds() && verdict.acknowledged == 3, "{verdict:?}");
    }

    #[test]
    fn without_a_log_nothing_is_known_to_be_right() {
        assert!(!judge(&sound().0, &[]).is_linearizable());
        assert!(judge(&[], &[]).holds(), "there is nothing to judge");
    }

    #[test]
    fn an_acknowledged_command_that_one_leader_lacks_is_lost() {
        let (asked, history) = sound();
        let short = history[..2].to_vec();
        let verdict = judge(&asked, &[history, short]);
        assert!(!verdict.holds() && !verdict.histories_equal && verdict.lost == 1, "{verdict:?}");
    }

    #[test]
    fn a_command_at_another_place_than_was_told_is_lost() {
        let (asked, mut history) = sound();
        history.insert(1, (Decree::Noop, false));
        assert_eq!(judge(&asked, &[history]).lost, 2);
    }

    #[test]
    fn a_command_that_is_applied_twice_is_found() {
        let (asked, mut history) = sound();
        history.push((decree(1), true));
        let verdict = judge(&asked, &[history.clone()]);
        assert!(!verdict.holds() && verdict.applied_twice == 1, "{verdict:?}");
        let Decree::Command(again) = decree(1) else { unreachable!() };
        let other = Command { id: id(7), ..again };
        history[3].0 = Decree::Command(other);
        assert_eq!(judge(&asked, &[history.clone()]).applied_twice, 1, "under another name");
        history[3] = (decree(1), false);
        assert!(judge(&asked, &[history]).holds(), "chosen twice, and applied once");
    }

    #[test]
    fn what_was_said_not_to_be_done_must_not_be() {
        let (mut asked, history) = sound();
        asked[2].told = Told::Rejected;
        assert_eq!(judge(&asked, std::slice::from_ref(&history)).done_after_all, 1);
        asked[2].told = Told::Unknown;
        let verdict = judge(&asked, &[history]);
        assert!(verdict.holds() && verdict.unknown == 1, "{verdict:?}");
    }

    #[test]
    fn an_answer_that_the_history_does_not_explain_is_wrong() {
        let (mut asked, history) = sound();
        let Told::Done(done) = &mut asked[1].told else { unreachable!() };
        done.answer = Answer::TooLong(1);
        assert_eq!(judge(&asked, std::slice::from_ref(&history)).wrong_answers, 1);
        let Told::Done(done) = &mut asked[1].told else { unreachable!() };
        done.answer = Answer::NotKept(1);
        assert_eq!(judge(&asked, &[history]).wrong_answers, 1, "a reply of another length");
    }

    /// The answer to a repeated request may confirm that the command was applied, but lack the reply.
    #[test]
    fn an_answer_whose_reply_is_not_kept_is_right() {
        let (mut asked, history) = sound();
        let Told::Done(done) = &mut asked[1].told else { unreachable!() };
        done.answer = done.answer.without_reply();
        assert_matches!(done.answer, Answer::NotKept(_));
        let verdict = judge(&asked, &[history.clone(), history]);
        assert!(verdict.holds() && verdict.acknowledged == 3, "{verdict:?}");
    }

    #[test]
    fn a_command_before_one_that_had_been_answered_is_out_of_order() {
        let (mut asked, history) = sound();
        (asked[0].asked, asked[0].answered) = (16, 19);
        let verdict = judge(&asked, std::slice::from_ref(&history));
        assert!(!verdict.holds() && verdict.out_of_order == 1, "{verdict:?}");
        asked[0].asked = 15;
        assert_eq!(judge(&asked, &[history]).out_of_order, 0, "both at the same time");
    }

    #[test]
    fn a_read_must_see_what_was_answered_before_it() {
        let (writes, history) = sound();
        let last = writes.len() as u64;
        let read = |position: u64, value: Option<u64>| {
            let KvCommand::Put { key, value: written } = put(value.unwrap_or_default()) else {
                unreachable!()
            };
            let answer =
                Answer::Reply(crate::KvReply::Value(value.map(|_| written)).encode().into());
            let told = Told::Done(Done { instance: Instance(position), position, answer });
            let (command, id) =
                (KvCommand::Get { key }.encode().unwrap(), Some(RequestId::of_read(9, 0)));
            let read =
                Exchange { client: 9, command, asked: u64::MAX, answered: u64::MAX, id, told };
            judge(&[writes.clone(), vec![read]].concat(), std::slice::from_ref(&history))
        };
        assert!(read(last, Some(last - 1)).holds());
        assert_eq!(read(last - 1, Some(last - 2)).out_of_order, 1);
        assert_eq!(read(last, None).wrong_answers, 1);
        assert_eq!(read(last + 1, Some(last - 1)).lost, 1);
    }
}
