//! Wraps the real actor, and logs what each step does for the checkers and the trace.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustc_hash::FxBuildHasher;
use stateright::actor::{Actor, Command as Effect, Id, Out};
use synod_paxos::budget::Budget;
use synod_paxos::{
    Ballot, Checks, Command, CommandRef, Decree, Instance, Invariants, Message, Node, PAXOS,
    Record, Rulebook, Rules, Setup, State, Storage, Timer, Vote,
};

use super::endpoint::{Sent, messages_in, whole_messages_in};
use super::processor::Processor;
use super::traced::{Cause, TraceLevel, TracedStep};
use crate::host::actor::HostedActor;
use crate::membership::party::Party;
use crate::model::simulation::mutants::ShellFault;
use crate::model::simulation::repeatable::Repeatable;
use crate::wire::log::{LogMessage, Reference};

/// The rules of the protocol, which are chosen when a run begins: the rules of Paxos, or the rules of a mutant.
#[derive(Clone, Copy, Debug)]
pub struct ActiveRules(pub &'static Rules);

impl Rulebook for ActiveRules {
    fn rules(&self) -> &Rules {
        self.0
    }
}

impl Default for ActiveRules {
    fn default() -> Self {
        ActiveRules(&SOUND)
    }
}

/// Unlike the constant, this has one address.
static SOUND: Rules = PAXOS;

impl ActiveRules {
    pub fn are_a_mutants(self) -> bool {
        !std::ptr::eq(self.0, &SOUND)
    }
}

/// A decree that a leader has learned, with its instance, and with a flag that is true if the leader applied the
/// decree.
pub type Learned = (Instance, Decree, bool);

#[derive(Clone, Debug, Default)]
pub struct Step {
    pub by: Id,
    /// The epoch of the votes and messages below, which have no envelopes.
    pub epoch: u32,
    pub submitted: Vec<Command>,
    /// True for the actor's first step after a start.
    pub is_first: bool,
    /// The votes that the actor saves in this step, or finds on disk when it starts.
    pub voted: Vec<Vote>,
    /// The promises, proposals and votes that the actor sends in this step. If the same message is sent several times
    /// in a row, it is listed only once.
    pub said: Vec<Message>,
    /// The decrees that the actor has learned in this step. Apart from the decrees of this step, the actor also knows
    /// the decrees of all earlier instances.
    pub learned: Vec<Learned>,
    /// The ballot of a heartbeat that a leader sends in this step, with the first instance whose decree it lacks.
    pub leads: Option<(Ballot, Instance)>,
    pub traced: Option<TracedStep>,
}

impl Step {
    /// Returns these steps without the details that are unknown because the steps' turn failed. Of the messages that
    /// belong to the failed steps, the actor has sent only those in `sent`.
    pub fn cut_off(steps: Vec<Step>, sent: &[Sent]) -> Vec<Step> {
        let epochs: BTreeSet<u32> = steps.iter().map(|step| step.epoch).collect();
        let own = |epoch| steps.iter().filter(|step| step.epoch == epoch).cloned().collect();
        epochs.into_iter().flat_map(|epoch| Step::cut_off_in(epoch, own(epoch), sent)).collect()
    }

    fn cut_off_in(epoch: u32, steps: Vec<Step>, sent: &[Sent]) -> Vec<Step> {
        let mut references = Vec::new();
        for message in messages_in(sent) {
            if let LogMessage::Accept(_, reference) | LogMessage::Accepted(reference) = message {
                references.push(reference);
            }
        }
        let whole = whole_messages_in(sent).into_iter().map(Message::into_parts);
        let mut sent: Vec<Message> =
            whole.filter(|(of, _)| *of == epoch).map(|(_, message)| message).collect();
        let is_sent = |message: &&Message| match message {
            Message::Accept(batch) | Message::Accepted(batch) => {
                references.contains(&Reference::of(epoch, batch))
            }
            _ => false,
        };
        sent.extend(steps.iter().flat_map(|step| &step.said).filter(is_sent).cloned());
        let by = steps.first().map(|step| step.by).unwrap_or_default();
        let tried = |step: Step| {
            let traced = step.traced.map(|traced| traced.cut_off(&sent));
            let voted = if step.is_first { step.voted } else { Vec::new() };
            Step { traced, voted, said: Vec::new(), ..step }
        };
        let votes = sent.iter().filter_map(|message| match message {
            Message::Accepted(run) => Some(run.votes()),
            _ => None,
        });
        let voted = votes.flatten().collect();
        let tried: Vec<Step> = steps.into_iter().map(tried).collect();
        let said = Step { by, epoch, voted, said: sent, ..Step::default() };
        tried.into_iter().chain([said]).collect()
    }
}

/// The messages between members in some steps of one actor.
#[derive(Debug, Default)]
pub struct Traffic {
    pub heard: Vec<(Id, Message)>,
    pub sent: Vec<Message>,
    /// The leader that the actor has last asked to take over.
    pub successor: Option<Id>,
    pub repeatable: Vec<Repetition>,
}

/// A message that must arrive if it is repeated.
#[derive(Debug)]
pub struct Repetition {
    pub peer: Id,
    /// False if the actor has sent it.
    pub is_heard: bool,
    pub epoch: u32,
    pub kind: Repeatable,
    pub instances: Range<Instance>,
}

impl Repetition {
    fn of(own: Id, peer: Id, is_heard: bool, message: &Message) -> Option<Self> {
        let is_leader = |id| matches!(Party::of(id), Party::Leader(_));
        let (kind, instances) = Repeatable::of(message, is_leader(own) && is_leader(peer))?;
        Some(Repetition { peer, is_heard, epoch: message.parts().0, kind, instances })
    }
}

impl Traffic {
    fn hear(&mut self, own: Id, from: Id, message: &Message) {
        self.repeatable.extend(Repetition::of(own, from, true, message));
        if Traffic::includes(message) {
            self.heard.push((from, message.clone()));
        }
    }

    fn send(&mut self, own: Id, to: Id, message: &Message) {
        self.repeatable.extend(Repetition::of(own, to, false, message));
        if Traffic::includes(message) && self.sent.last() != Some(message) {
            self.sent.push(message.clone());
        }
        if matches!(message.parts().1, Message::Handover { .. }) {
            self.successor = Some(to);
        }
    }

    /// Chosen decrees and snapshots may come from a disk, and not from an actor.
    fn includes(message: &Message) -> bool {
        !message.is_of_clients()
            && !matches!(message.parts().1, Message::Chosen { .. } | Message::Snapshot(_))
    }
}

/// The log of an actor's steps, which the actor and the simulator share.
#[derive(Clone, Debug, Default)]
pub struct StepLog(Arc<Mutex<Recorded>>);

#[derive(Debug, Default)]
struct Recorded {
    steps: Vec<Step>,
    traffic: Traffic,
    level: TraceLevel,
    broken: Option<&'static str>,
    checks: Checks,
    /// The number of steps that the actor has taken.
    seen: usize,
    /// Once the actor has taken this number of steps in total, the invariants are checked again.
    check_at: usize,
    /// The first instance whose learned decree has not been logged yet.
    known: Instance,
    fault: Option<ShellFault>,
}

impl StepLog {
    pub fn new(level: TraceLevel, fault: Option<ShellFault>) -> Self {
        StepLog(Arc::new(Mutex::new(Recorded { level, fault, ..Recorded::default() })))
    }

    fn with<T>(&self, act: impl FnOnce(&mut Recorded) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn take_steps(&self) -> Vec<Step> {
        self.with(|recorded| std::mem::take(&mut recorded.steps))
    }

    /// Takes what the actor has heard and sent since the last call.
    pub fn take_traffic(&self) -> Traffic {
        self.with(|recorded| std::mem::take(&mut recorded.traffic))
    }

    pub fn invariants(&self) -> Invariants {
        self.with(|recorded| recorded.broken.map_or(Ok(()), Err))
    }
}

impl Recorded {
    fn add(&mut self, mut step: Step, state: &State) {
        if let Some(leader) = state.as_leader() {
            let learner = leader.learner();
            let news =
                (self.known.max(learner.trimmed()).0..learner.first_unchosen().0).map(Instance);
            let applied = leader.executor().applied();
            let news = news.filter_map(|at| {
                Some((at, Decree::copy_of(learner.get(at)?), applied.binary_search(&at).is_ok()))
            });
            step.learned = news.collect();
            self.known = learner.first_unchosen();
        }
        if self.fault.is_some() {
            self.suffer(&step);
        }
        let Step { submitted, voted, said, learned, traced, .. } = &step;
        let is_empty =
            voted.is_empty() && said.is_empty() && learned.is_empty() && traced.is_none();
        if !submitted.is_empty() || !is_empty || step.leads.is_some() {
            self.steps.push(step);
        }
        self.seen += 1;
        if self.seen >= self.check_at {
            self.check_at = self.seen + CHECK_INTERVAL + self.seen / 64;
            self.broken = self.broken.or(self.checks.check(state).err());
        }
    }

    /// Records the failure that the simulated fault would cause in a real process.
    fn suffer(&mut self, step: &Step) {
        let mut learned = step.learned.iter().filter_map(|(_, decree, _)| decree.command());
        let mut voted = step.voted.iter().filter_map(|vote| vote.decree.command());
        let ended = match self.fault {
            Some(ShellFault::LengthBelieved)
                if learned.any(|it| it.payload.get(1) == Some(&0xfd)) =>
            {
                "it has asked for more memory than there is"
            }
            Some(ShellFault::EntryLimit)
                if step.is_first && voted.any(|it| it.payload.len() > MAX_READABLE) =>
            {
                "it cannot read its journal"
            }
            _ => return,
        };
        self.broken.get_or_insert(ended);
    }
}

/// The initial number of steps between two checks of the invariants. The interval between two checks grows with the
/// number of steps, because otherwise the checks would take most of the time.
const CHECK_INTERVAL: usize = 16;

/// The steps since a start that are also taken as the model checker takes them, if a message causes them.
const REPEATED_STEPS: [usize; 3] = [20, 200, 2_000];

/// A simulated fault makes the journal unable to read payloads that are longer than this, in bytes.
const MAX_READABLE: usize = 8 << 10;

fn is_left_out(
    by: Id,
    fault: Option<ShellFault>,
    effect: &Effect<Message, Timer, (), Storage>,
) -> bool {
    match (fault, effect) {
        (Some(ShellFault::SilentCandidates), Effect::Send(_, Message::Candidacy { .. })) => true,
        (Some(ShellFault::NoFillingUp), Effect::Send(_, Message::CatchUp { .. })) => {
            matches!(Party::of(by), Party::Acceptor(_))
        }
        _ => false,
    }
}

/// True for messages on which safety depends.
fn counts(message: &Message) -> bool {
    matches!(message, Message::Accept(_) | Message::Accepted(_) | Message::Promise { .. })
}

#[derive(Clone, Debug)]
pub struct Watched {
    pub id: Id,
    pub node: Node<ActiveRules>,
    pub fault: Option<ShellFault>,
    pub log: StepLog,
    /// True if the actor's state can be copied, so that some steps can be taken twice.
    pub is_copied: bool,
    pub processor: Processor,
}

impl Watched {
    /// Calls `cause` to describe the cause of a step, but only if the run has a trace.
    fn cause(&self, cause: impl FnOnce() -> Cause) -> Option<Cause> {
        self.log.with(|recorded| recorded.level != TraceLevel::Nothing).then(cause)
    }

    /// Now and then, takes a step as the model checker does, on a state that is only lent. Returns the next state.
    fn step_as_in_model(&self, state: &State, src: Id, message: &Message) -> Option<State> {
        let number = self.log.with(|recorded| recorded.seen);
        // A copy takes as long as the log is, so they become ever rarer. A step that takes time would stop elsewhere.
        if !self.is_copied || !REPEATED_STEPS.contains(&number) || !self.processor.is_free() {
            return None;
        }
        let mut lent = Cow::Borrowed(state);
        self.node.on_msg(self.id, &mut lent, src, message.clone(), &mut Out::new());
        Some(lent.into_owned())
    }

    fn sends(&self, kind: Repeatable, effect: &Effect<Message, Timer, (), Storage>) -> bool {
        let Effect::Send(to, message) = effect else { return false };
        Repetition::of(self.id, *to, false, message).is_some_and(|sent| sent.kind == kind)
    }

    fn saw(
        &self,
        submitted: Vec<Command>,
        cause: Option<Cause>,
        state: &State,
        mut effects: Out<Node<ActiveRules>>,
        out: &mut Out<Self>,
    ) {
        if self.fault.is_some() {
            effects = effects
                .into_iter()
                .filter(|effect| !is_left_out(self.id, self.fault, effect))
                .collect();
        }
        let epoch = state.as_leader().map_or(0, |leader| leader.epoch().number);
        let mut step = Step { by: self.id, submitted, epoch, ..Step::default() };
        for effect in effects.iter() {
            match effect {
                Effect::Send(_, message) => {
                    let (epoch, message) = message.parts();
                    if let (Message::Heartbeat { ballot, .. }, Some(leader)) =
                        (message, state.as_leader())
                        && epoch == leader.epoch().number
                    {
                        step.leads = Some((*ballot, leader.learner().backlog_end()));
                    }
                    if counts(message) && step.said.last() != Some(message) {
                        step.epoch = epoch;
                        step.said.push(message.clone());
                    }
                }
                Effect::Save(storage) => step.voted.extend(votes_in(storage)),
                _ => {}
            }
        }
        self.log.with(|recorded| {
            for effect in effects.iter() {
                if let Effect::Send(to, message) = effect {
                    recorded.traffic.send(self.id, *to, message);
                }
            }
            let level = recorded.level;
            step.traced = cause.map(|cause| TracedStep::new(level, cause, state, &effects));
            recorded.add(step, state);
        });
        if let Some(ShellFault::Withheld(kind)) = self.fault {
            effects = effects.into_iter().filter(|effect| !self.sends(kind, effect)).collect();
        }
        out.append(&mut effects);
    }
}

pub fn votes_in(Storage(records): &Storage) -> impl Iterator<Item = Vote> {
    records.iter().flat_map(Record::votes)
}

impl Actor for Watched {
    type Msg = Message;
    type Timer = Timer;
    type State = State;
    type Storage = Storage;
    type Random = ();

    fn on_start(&self, id: Id, storage: &Option<Storage>, out: &mut Out<Self>) -> State {
        let mut effects = Out::new();
        let state = self.node.on_start(id, storage, &mut effects);
        // A process may have ended after it saved a vote, and before it sent the vote.
        let records = storage.as_ref().map_or(&[][..], |storage| &storage.0);
        for own in records.chunk_by(|one, next| one.parts().0 == next.parts().0) {
            let epoch = own[0].parts().0;
            let voted = own.iter().flat_map(Record::votes).collect();
            let found = Step { by: self.id, epoch, is_first: true, voted, ..Step::default() };
            self.log.with(|recorded| recorded.add(found, &state));
        }
        if self.fault == Some(ShellFault::TimerLost) {
            effects = Out::new();
        }
        self.saw(Vec::new(), self.cause(|| Cause::Start), &state, effects, out);
        state
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<State>, timer: &Timer, out: &mut Out<Self>) {
        let mut effects = Out::new();
        self.node.on_timeout(id, state, timer, &mut effects);
        let cause = self.cause(|| Cause::Waited(*timer));
        self.saw(Vec::new(), cause, state, effects, out);
    }
}

impl HostedActor for Watched {
    fn set_budget(&mut self, budget: Arc<dyn Budget>) {
        self.node.set_budget(Arc::new(self.processor.charge(budget, self.fault)));
    }

    fn election_timeout(&self) -> Option<Duration> {
        self.node.timing().election.as_ref().map(|range| range.start)
    }

    fn heartbeat_interval(&self) -> Option<Duration> {
        self.node.timing().heartbeat.as_ref().map(|range| range.start)
    }

    fn leader_setup(&self) -> Option<&Setup> {
        self.node.leader_setup()
    }

    /// A trace shows each request with its own effects, so the actor then gets one after the other.
    fn on_requests(
        &self,
        state: &mut Cow<State>,
        src: Id,
        commands: &[CommandRef<'_>],
        out: &mut Out<Self>,
    ) {
        let is_traced = self.cause(|| Cause::Start).is_some();
        for commands in commands.chunks(if is_traced { 1 } else { usize::MAX }) {
            let submitted: Vec<Command> = commands.iter().map(|it| it.to_command()).collect();
            let heard = |command: &Command| {
                self.cause(|| Cause::Heard(Party::of(src), Message::Request(command.clone())))
            };
            let heard = submitted.first().and_then(heard);
            let mut effects = Out::new();
            self.node.on_requests(state, src, commands, &mut effects);
            self.saw(submitted, heard, state, effects, out);
        }
    }

    fn admits(&self, src: Id, message: &Message) -> bool {
        self.node.admits(src, message)
    }

    fn on_admitted(&self, state: &mut Cow<State>, src: Id, message: Message, out: &mut Out<Self>) {
        let submitted = match &message {
            Message::Request(command) => vec![command.clone()],
            _ => Vec::new(),
        };
        self.log.with(|recorded| recorded.traffic.hear(self.id, src, &message));
        let heard = self.cause(|| Cause::Heard(Party::of(src), message.clone()));
        let in_model = self.step_as_in_model(state, src, &message);
        let mut effects = Out::new();
        self.node.on_admitted(state, src, message, &mut effects);
        // The model checker tells states apart by their hashes too.
        let hash = |state: &State| FxBuildHasher.hash_one(state);
        if in_model.is_some_and(|other| other != **state || hash(&other) != hash(state)) {
            let words = "the model checker would come to another state";
            self.log.with(|recorded| recorded.broken = recorded.broken.or(Some(words)));
        }
        self.saw(submitted, heard, state, effects, out);
    }
}
