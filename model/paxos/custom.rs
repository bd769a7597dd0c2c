//! Checks a user's own state machine, by visiting every state of a small cluster of the real actors.

use std::fmt;
use std::time::{Duration, Instant};

use synod_checker::engine::observe::Judged;
use synod_checker::engine::universe::UniverseError;
use synod_paxos::Switch::{DistinguishedLearner, Nacks};
use synod_paxos::{
    Answer, AnyStateMachine, Context, Decree, Executor, Instance, LeaderId, StateMachine,
};
use thiserror::Error;

use super::backend::Backend;
use super::error::CheckError;
use super::explicit::check_explicit;
use super::facts::{Fact, Facts, Topic};
use super::properties::{Find, Judge, Kind, Property};
use super::report::{Outcome, Report, Verdict};
use super::system::{Bounds, ClientBounds, Crashes, Effort, LeaderBounds, System};
use super::systems::{BASIC, CLIENT, REDUCED, RETRYING, campaigner};

/// The reason why a check could not be run.
#[derive(Debug, Error)]
#[error(transparent)]
pub struct CheckFailed(#[from] CheckError);

/// A command that a leader applied, with the state machine before and after the command.
#[derive(Debug)]
pub struct Applied<'a, M> {
    /// The state machine before the command.
    pub before: &'a M,
    /// The command that the leader applied.
    pub command: &'a [u8],
    /// The answer that the client receives.
    pub answer: &'a Answer,
    /// The state machine after the command.
    pub after: &'a M,
}

/// An exhaustive check of a state machine that runs in a small cluster.
///
/// The check visits every state that the cluster can reach within its bounds. The network may lose, repeat and reorder
/// messages, and either leader may become primary. Members may crash at any time if [`crashes`](Check::crashes) allows
/// it.
///
/// The cluster consists of the same actors as in production: two leaders that campaign at the same time, acceptors, and
/// clients that retry when no answer comes. Each leader has its own copy of the state machine.
///
/// The check covers the properties of the protocol, the properties that every state machine must have (see
/// [`run`](Check::run)), and the properties that you add.
///
/// It does not try all of a state machine: [`CheckReport::not_tried`] lists the rest.
///
/// The number of states grows steeply with each bound. It is best to begin with two clients that send one command each.
///
/// ```
/// # mod synod { pub use synod_machine::kv::*; pub use synod_systems::custom as check; }
/// use synod::check::Check;
/// use synod::KvStore;
///
/// let get = synod::KvCommand::Get { key: b"k".to_vec() }.encode()?;
/// let report = Check::of(KvStore::default())
///     .client([get])
///     .always("it has no key yet", |store| *store == KvStore::default())
///     .run()?;
/// assert!(report.holds(), "{report}");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Check<M> {
    machine: M,
    clients: Vec<Vec<Vec<u8>>>,
    quorums: Overlap,
    retries: bool,
    crashes: u8,
    judges: Judges<M>,
}

/// The number of acceptors, and which acceptors each of the two leaders asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overlap {
    /// There is one acceptor, and both leaders ask it.
    One,
    /// There are three acceptors, and both leaders ask the second acceptor.
    OneOfThree,
}

impl<M: StateMachine> Check<M> {
    /// Begins the definition of a check. The argument `machine` is the state machine before the first command.
    pub fn of(machine: M) -> Self {
        Check {
            machine,
            clients: Vec::new(),
            quorums: Overlap::One,
            retries: true,
            crashes: 0,
            judges: Judges::default(),
        }
    }

    /// Adds a client that sends these commands in order. The client waits for the answer to each command before it
    /// sends the next command.
    pub fn client<C: Into<Vec<u8>>>(mut self, commands: impl IntoIterator<Item = C>) -> Self {
        self.clients.push(commands.into_iter().map(Into::into).collect());
        self
    }

    /// Makes the cluster use three acceptors instead of a single acceptor.
    ///
    /// With three acceptors, the check takes minutes or longer if clients retry. With three acceptors, a check finds
    /// hardly more faults in a state machine than with a single acceptor. The checks of the protocol itself already use
    /// several acceptors.
    pub fn three_acceptors(mut self) -> Self {
        self.quorums = Overlap::OneOfThree;
        self
    }

    /// Lets clients send each command only once. By default, clients retry when no answer comes.
    pub fn without_retries(mut self) -> Self {
        self.retries = false;
        self
    }

    /// Lets two actors crash and recover: the first leader, and the acceptor that both leaders ask. The argument
    /// `total` is the maximum number of crashes of both actors together.
    pub fn crashes(mut self, total: u8) -> Self {
        self.crashes = total;
        self
    }

    /// Adds a property of states. The function `holds` must return true for each leader's state machine in every
    /// reachable state.
    pub fn always(
        mut self,
        name: &str,
        holds: impl Fn(&M) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.judges.always(name, holds);
        self
    }

    /// Adds a property of commands. The function `holds` must return true for every command that a leader applies.
    pub fn each_command(
        mut self,
        name: &str,
        holds: impl Fn(&Applied<'_, M>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.judges.each_command(name, holds);
        self
    }

    /// Visits every reachable state, and checks all properties.
    ///
    /// Besides the properties that you add, every state machine must have these:
    /// - The state machine is deterministic: its state depends only on the commands, not on time, randomness or data
    ///   that its copies share.
    /// - The snapshot of a state machine contains its whole state.
    /// - No command makes the state machine panic.
    pub fn run(mut self) -> Result<CheckReport, CheckFailed> {
        let commands: Vec<Vec<u8>> = self.clients.concat();
        let judges = std::mem::take(&mut self.judges);
        let properties = judges.properties(&self.machine, &commands);
        let system = self.system();
        let held: Vec<&'static Property> = system.properties().chain(properties).collect();
        let start = Instant::now();
        match check_explicit(system, &held, Backend::Explicit, &|_| {}) {
            Ok(report) => Ok(CheckReport::of(&Report { elapsed: start.elapsed(), ..report })),
            // All other parts of the actors are deterministic, so the state machine must be the cause.
            Err(error @ CheckError::Universe(UniverseError::NotDeterministic { .. })) => {
                Ok(CheckReport::of_one(COMMANDS_DECIDE, error.to_string()))
            }
            Err(CheckError::Replay(_) | CheckError::NotShown(_)) => {
                let why = "a run that broke a property does not break it when it is run again";
                Ok(CheckReport::of_one(COMMANDS_DECIDE, why.to_owned()))
            }
            Err(error) => Err(error.into()),
        }
    }
}

impl<M: StateMachine> Check<M> {
    /// Defines the system to check. The memory of the system is never freed, because every system must be `'static`.
    fn system(self) -> &'static System {
        let (acceptors, leaders, shared) = match self.quorums {
            Overlap::One => (1, &ONE_ACCEPTOR, &["L1", "A1"]),
            Overlap::OneOfThree => (3, &THREE_ACCEPTORS, &["L1", "A2"]),
        };
        let client = |(number, commands): (u16, Vec<Vec<u8>>)| ClientBounds {
            // The clients alternate: the first client starts with one leader, the second client with the other leader.
            first: LeaderId(number % 2),
            commands: commands.len() as u64,
            payloads: leak_all(commands.into_iter().map(|command| &*Vec::leak(command))),
            ..if self.retries { RETRYING } else { CLIENT }
        };
        let bounds = Bounds {
            leaders,
            acceptors,
            machine: Some(leak(newest(self.machine))),
            instances: self.clients.iter().map(Vec::len).sum::<usize>() as u64,
            rounds: 1 + u32::from(self.crashes),
            clients: leak_all((0..).zip(self.clients).map(client)),
            crashes: Crashes { who: shared, total: self.crashes },
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        };
        leak(System {
            name: "own machine",
            about: "two leaders replicate a user's own state machine",
            bounds,
            also: &["a request is answered", "two leaders have equal logs"],
            left_out: &[],
            // The number of states is not known beforehand.
            states: 0,
            effort: Effort::Never,
            stock: None,
        })
    }
}

/// Both leaders campaign at once, and both ask the only acceptor.
static ONE_ACCEPTOR: [LeaderBounds; 2] = [campaigner(&[1], 0), campaigner(&[1], 0)];

/// Both leaders campaign at once, and each leader needs the second acceptor for its quorum.
static THREE_ACCEPTORS: [LeaderBounds; 2] = [campaigner(&[1, 2], 0), campaigner(&[2, 3], 0)];

fn leak<T>(value: T) -> &'static T {
    Box::leak(Box::new(value))
}

fn leak_all<T>(values: impl Iterator<Item = T>) -> &'static [T] {
    Vec::leak(values.collect())
}

/// The report of a check of a state machine.
#[derive(Clone, Debug)]
pub struct CheckReport {
    /// A description of the system's bounds.
    pub bounds: String,
    /// The number of visited states. The check visited all reachable states, unless it ended early.
    pub states: u64,
    /// The time that the check took.
    pub elapsed: Duration,
    /// The result for each checked property.
    pub properties: Vec<Checked>,
}

/// The result of checking one property.
#[derive(Clone, Debug)]
pub struct Checked {
    /// The name of the property.
    pub name: String,
    /// The verdict on the property.
    pub verdict: CheckVerdict,
}

/// The verdict on a property of a state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckVerdict {
    /// The property holds in every state.
    Holds,
    /// The property does not hold. The text describes a shortest run that violates the property.
    Fails(String),
    /// The property had nothing to judge within these bounds, for example because no request was refused.
    NothingToJudge,
}

impl CheckReport {
    fn of(report: &Report) -> Self {
        let checked = |outcome: &Outcome| Checked {
            name: outcome.property.name.to_owned(),
            verdict: CheckVerdict::of(outcome),
        };
        CheckReport {
            bounds: report.system.bounds.to_string(),
            states: report.visited.unwrap_or_default() as u64,
            elapsed: report.elapsed,
            properties: report.outcomes.iter().map(checked).collect(),
        }
    }

    /// Creates the report of a check that ended early because this property was violated.
    fn of_one(name: &str, why: String) -> Self {
        let checked = Checked { name: name.to_owned(), verdict: CheckVerdict::Fails(why) };
        CheckReport {
            bounds: "ended early".to_owned(),
            states: 0,
            elapsed: Duration::ZERO,
            properties: vec![checked],
        }
    }

    /// Lists what the check does not try, so that no verdict covers it. The simulator, `synod::lab::Simulation`, has a
    /// clock and elections.
    pub fn not_tried(&self) -> &[&str] {
        &[
            "time: `Context::time` is zero for every command",
            "`due`, `all_due` and `elected`: they are never called, so their commands are never applied",
            "`query`: no client reads",
            "`upgrade`: the machine has its newest version from the start",
            "`assemble` and `digest`: only `restore` is compared with the machine",
        ]
    }

    /// True if no property fails in what was tried. See [`not_tried`](Self::not_tried).
    pub fn holds(&self) -> bool {
        self.failures().next().is_none()
    }

    /// The properties that fail.
    pub fn failures(&self) -> impl Iterator<Item = &Checked> {
        self.properties.iter().filter(|checked| matches!(checked.verdict, CheckVerdict::Fails(_)))
    }
}

impl CheckVerdict {
    fn of(outcome: &Outcome) -> Self {
        let trace = || outcome.counterexample.as_ref().map(ToString::to_string);
        match &outcome.verdict {
            Verdict::Holds => CheckVerdict::Holds,
            Verdict::Fails => {
                CheckVerdict::Fails(trace().unwrap_or("in no state is it found".to_owned()))
            }
            _ => CheckVerdict::NothingToJudge,
        }
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CheckReport { bounds, states, elapsed, .. } = self;
        writeln!(f, "{bounds}: {states} states in {:.1} s", elapsed.as_secs_f64())?;
        for Checked { name, verdict } in &self.properties {
            match verdict {
                CheckVerdict::Holds => writeln!(f, "  holds  {name}")?,
                CheckVerdict::NothingToJudge => writeln!(f, "  -      {name}: nothing to judge")?,
                CheckVerdict::Fails(run) => writeln!(f, "  FAILS  {name}:\n{run}")?,
            }
        }
        self.not_tried().iter().try_for_each(|what| writeln!(f, "  not tried: {what}"))
    }
}

const COMMANDS_DECIDE: &str = "the commands alone decide";
const SNAPSHOT_IS_ALL: &str = "the snapshot is the whole state";
/// The name of the property "no command panics". A command that panics has no effect on the state, but the panic still
/// counts as a fault of the state machine.
const NO_PANIC: &str = "no command panics";

/// The commands that one leader has applied, and the resulting state machine. Each property of a state machine judges
/// the execution of one leader at a time.
struct Execution<'a> {
    leader: LeaderId,
    executor: &'a Executor,
    commands: Vec<&'a [u8]>,
}

impl<'a> Execution<'a> {
    fn of(leader: LeaderId, log: &'a [Decree], executor: &'a Executor) -> Self {
        let command = |instance: usize| log.get(instance)?.command().map(|c| &*c.payload);
        let applied = executor.applied().iter();
        Execution {
            leader,
            executor,
            commands: applied.filter_map(|i| command(i.0 as usize)).collect(),
        }
    }

    fn words(&self, what: &str) -> String {
        let commands = self.commands.iter().map(|command| quoted(command));
        let commands = commands.collect::<Vec<_>>().join(", ");
        let after = if commands.is_empty() { "no command" } else { &commands };
        format!("after {after}, the machine of {} {what}", self.leader)
    }
}

fn quoted(command: &[u8]) -> String {
    format!("'{}'", command.escape_ascii())
}

type Finding = Box<dyn Fn(&Execution<'_>) -> Option<String> + Send + Sync>;

type OfCommand<M> = Box<dyn Fn(&Applied<'_, M>) -> bool + Send + Sync>;

struct Judges<M> {
    of_machines: Vec<(String, Finding)>,
    of_commands: Vec<(String, OfCommand<M>)>,
}

impl<M> Default for Judges<M> {
    fn default() -> Self {
        Judges { of_machines: Vec::new(), of_commands: Vec::new() }
    }
}

impl<M: StateMachine> Judges<M> {
    fn always(&mut self, name: &str, holds: impl Fn(&M) -> bool + Send + Sync + 'static) {
        let find = move |execution: &Execution<'_>| {
            let machine = execution.executor.machine();
            let broken = machine.downcast_ref().is_some_and(|machine| !holds(machine));
            broken.then(|| execution.words(&format!("has the snapshot {}", shown(machine))))
        };
        self.of_machines.push((name.to_owned(), Box::new(find)));
    }

    fn each_command(
        &mut self,
        name: &str,
        holds: impl Fn(&Applied<'_, M>) -> bool + Send + Sync + 'static,
    ) {
        self.of_commands.push((name.to_owned(), Box::new(holds)));
    }

    /// Returns all properties to check: the properties that every state machine must have, and the user's own
    /// properties. The argument `commands` contains the commands that clients send.
    fn properties(self, machine: &M, commands: &[Vec<u8>]) -> Vec<&'static Property> {
        let (start, all) = (newest(machine.clone()), commands.to_vec());
        let replayed = start.clone();
        let decide = move |execution: &Execution<'_>| otherwise(&replayed, execution);
        let whole = move |execution: &Execution<'_>| lost_by_snapshot(execution, &all);
        let mut properties = vec![
            property(COMMANDS_DECIDE, Box::new(decide)),
            property(SNAPSHOT_IS_ALL, Box::new(whole)),
            property(NO_PANIC, Box::new(panicked)),
        ];
        for (name, find) in self.of_machines {
            properties.push(property(String::leak(name), find));
        }
        for (name, holds) in self.of_commands {
            let start = start.clone();
            let find = move |execution: &Execution<'_>| broken_command(&start, execution, &holds);
            properties.push(property(String::leak(name), Box::new(find)));
        }
        properties
    }
}

fn property(name: &'static str, find: Finding) -> &'static Property {
    let judge = move |facts: &Facts| -> Judged<String> {
        let executions = facts.iter().filter_map(|fact| match fact {
            Fact::Executed(leader, executed) => {
                Some(Execution::of(*leader, &executed.0, &executed.1))
            }
            _ => None,
        });
        executions.map(|execution| find(&execution)).collect()
    };
    let by = leak(Judge(Box::new(judge)));
    leak(Property::that(name, Kind::Always, &[Topic::Executed], Find::InEachActorBy(by)))
}

/// Applies the same commands to a second copy of the state machine, which must reach the same state and give the same
/// answers.
fn otherwise(start: &AnyStateMachine, execution: &Execution<'_>) -> Option<String> {
    let mut machine = start.clone();
    let mut answers = Vec::new();
    for (at, command) in execution.executor.applied().iter().zip(&execution.commands) {
        answers.push(apply(&mut machine, *at, command));
    }
    let remembered = execution.executor.sessions().answers();
    for (_, done) in remembered {
        let again = answers.get(done.position as usize)?;
        if !again.agrees_with(&done.answer) {
            let (place, answer) = (done.position + 1, &done.answer);
            let what = format!("answered command {place} with {answer}, and another {again}");
            return Some(execution.words(&what));
        }
    }
    (machine != *execution.executor.machine()).then(|| {
        let (one, other) = (shown(execution.executor.machine()), shown(&machine));
        execution.words(&format!("has the snapshot {one}, and another {other}"))
    })
}

/// Applies a command. A command that panics leaves the state machine unchanged.
fn apply(machine: &mut AnyStateMachine, instance: Instance, command: &[u8]) -> Answer {
    let mut next = machine.clone();
    match next.apply_in(Context::new(instance, Duration::ZERO), command) {
        Ok(answer) => {
            *machine = next;
            answer
        }
        Err(_) => Answer::Panicked,
    }
}

/// The state machine in its newest version.
fn newest<M: StateMachine>(machine: M) -> AnyStateMachine {
    AnyStateMachine::new(machine).with_active(M::version())
}

/// Restores a copy of the state machine from its snapshot. The restored copy must have the same snapshot as the
/// original, and must answer each command like the original.
fn lost_by_snapshot(execution: &Execution<'_>, commands: &[Vec<u8>]) -> Option<String> {
    let machine = execution.executor.machine();
    let restored = match machine.restored(&machine.snapshot()) {
        Ok(restored) => restored,
        Err(error) => return Some(execution.words(&format!("cannot be restored: {error}"))),
    };
    if restored != *machine {
        let (one, other) = (shown(machine), shown(&restored));
        return Some(execution.words(&format!("has the snapshot {one}, and restored {other}")));
    }
    commands.iter().find_map(|command| {
        let (mut original, mut other) = (machine.clone(), restored.clone());
        let at = execution.executor.applied().last().map_or(Instance(0), |last| last.next());
        let (one, two) = (apply(&mut original, at, command), apply(&mut other, at, command));
        let same = one == two && original == other;
        let command = quoted(command);
        let what = format!("takes {command} otherwise once it is restored: {two}, and not {one}");
        (!same).then(|| execution.words(&what))
    })
}

fn panicked(execution: &Execution<'_>) -> Option<String> {
    let (panics, count) = execution.executor.panics();
    let last = panics.last().filter(|_| count > 0)?;
    Some(execution.words(&format!("has panicked: {last}")))
}

fn broken_command<M: StateMachine>(
    start: &AnyStateMachine,
    execution: &Execution<'_>,
    holds: &OfCommand<M>,
) -> Option<String> {
    let mut machine = start.clone();
    for (at, command) in execution.executor.applied().iter().zip(&execution.commands) {
        let before = machine.clone();
        let answer = apply(&mut machine, *at, command);
        let (one, two) = (before.downcast_ref()?, machine.downcast_ref()?);
        if !holds(&Applied { before: one, command, answer: &answer, after: two }) {
            let (command, from, to) = (quoted(command), shown(&before), shown(&machine));
            let what = format!("took {command} from {from} to {to}, and answered {answer}");
            return Some(execution.words(&what));
        }
    }
    None
}

fn shown(machine: &AnyStateMachine) -> String {
    quoted(&machine.snapshot())
}
