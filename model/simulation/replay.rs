//! Replays recordings of real members in one process, and checks each step as in a simulation.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustc_hash::{FxBuildHasher, FxHashSet};
use serde::Serialize;
use stateright::actor::{Actor, Command, Out};
use synod_checker::story::Story;
use synod_paxos::budget::{Budget, Work};
use synod_paxos::epoch::actor_id::id_of;
use synod_paxos::spans::span;
use synod_paxos::{
    Acceptor, Ballot, Batch, DecreeRef, Instance, Leader, MembersError, Message, Node, Record,
    Reductions, Role, Saving, Setup, Standing, State, Storage, Switch, Vote,
};

use super::checkers::steps::EpochChecker;
use super::cluster::past::Past;
use super::cluster::processor::Processor;
use super::cluster::traced::TraceLevel;
use super::cluster::watched::{ActiveRules, Step, StepLog, Watched, votes_in};
use super::failure::Failure;
use super::trace::Tracer;
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::host::actor::HostedActor;
use crate::membership::identity::ClusterIdentity;
use crate::membership::party::Party;
use crate::storage::recording::{
    Digest, Interruption, MOST, RecordedBlock, RecordedInput, RecordingError, RecordingName,
};

#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    Members(#[from] MembersError),
    #[error("cannot read {path}: {source}", path = path.display())]
    Read {
        /// The path of the file or folder.
        path: PathBuf,
        source: io::Error,
    },
    #[error("{path}: {source}", path = path.display())]
    Recording {
        /// The path of the recording.
        path: PathBuf,
        source: RecordingError,
    },
    #[error(
        "{path} was recorded in another cluster: name the file that its members had by --config",
        path = path.display()
    )]
    OtherCluster {
        /// The path of the recording.
        path: PathBuf,
    },
    #[error(
        "there is no recording of this cluster in {0}: `synod node NAME --record FOLDER` makes them"
    )]
    Nothing(String),
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Replayed {
    /// The number of replayed incarnations, where each start of a role begins a new incarnation.
    pub lives: u64,
    /// The number of replayed inputs, each of which causes one step of an actor.
    pub steps: u64,
    /// The number of acts that were judged. An act is a promise, proposal, vote or learned decree at one instance.
    pub acts_judged: u64,
    /// The number of messages from roles that have no recording for the time of the message. The replay assumes that
    /// the contents of messages without a recording are true.
    pub trusted: u64,
    pub failure: Option<String>,
    #[serde(rename = "story")]
    pub words: Vec<String>,
}

#[derive(Debug)]
pub struct Replay {
    config: ClusterConfig,
    tapes: BTreeMap<Party, Tape>,
    folders: Vec<PathBuf>,
    environment: Environment,
    nodes: BTreeMap<Party, Node<ActiveRules>>,
    playing: BTreeMap<Party, Playing>,
    checker: EpochChecker,
    sent: Sent,
    tracer: Tracer,
    level: TraceLevel,
    replayed: Replayed,
    failure: Option<Failure>,
}

/// A role during one of its incarnations, each of which lasts from one start of the role to the next.
#[derive(Debug)]
struct Playing {
    actor: Watched,
    state: Option<Cow<'static, State>>,
    found: Storage,
    /// The records that the role had saved before this incarnation; `None` if no recording shows them.
    before: Option<Saved>,
    /// The votes that the role found on disk, but that are missing from all recordings.
    news: Vec<Vote>,
    /// A hash of all effects of the role's inputs since the last complete block of the recording.
    done: Digest,
}

impl Playing {
    /// The records that the role has saved, as far as its recordings show; `None` if they do not show it.
    fn saved(self) -> Option<Saved> {
        self.state.map(|state| Saved::new(state.durable())).or(self.before)
    }
}

/// Records of a role, and what they say together.
///
/// A role deletes its votes in trimmed instances, and repeats its other records at the start of a new journal segment.
/// So a later journal may have fewer records than an earlier one, although nothing is lost.
#[derive(Debug)]
struct Saved {
    records: Storage,
    standing: Standing,
    /// The ballot of the last vote in each instance.
    votes: BTreeMap<Instance, Ballot>,
}

impl Saved {
    fn new(records: Storage) -> Self {
        let mut standing = Standing::default();
        // The initial state of a role, which needs no records.
        let initial = [Record::Round(0), Record::Promised(Ballot::NONE)];
        initial.iter().chain(&records.0).for_each(|record| standing.add(record));
        let votes = records.0.iter().flat_map(Record::votes);
        let votes = votes.map(|vote| (vote.instance, vote.ballot)).collect();
        Saved { records, standing, votes }
    }

    /// True if these records make the other record unnecessary.
    fn covers(&self, record: &Record) -> bool {
        match record {
            Record::Voted(Vote { instance, ballot, .. }) => {
                let is_trimmed = self.standing.trimmed().is_some_and(|until| *instance < until);
                is_trimmed || self.votes.get(instance).is_some_and(|last| last >= ballot)
            }
            Record::VotedBatch(run) => run.votes().all(|vote| self.covers(&Record::Voted(vote))),
            // No recorded incarnation begins with a snapshot.
            Record::Snapshot(_) | Record::Machine(_) => false,
            _ => {
                let mut both = self.standing.clone();
                both.add(record);
                both == self.standing
            }
        }
    }
}

/// Hashes of the messages that were sent most recently: at least the last [`LATELY`] messages.
#[derive(Debug, Default)]
struct Sent {
    new: FxHashSet<u64>,
    old: FxHashSet<u64>,
}

/// Without the variant, a vote and a message may consist of the same numbers, and have the same hash.
#[derive(Hash)]
enum Said<'a> {
    Message(&'a Message),
    Vote(&'a Vote),
    Proposal(Ballot, Instance, DecreeRef<'a>),
    Chosen(Instance, DecreeRef<'a>),
}

/// The single decrees of a message that a host may have joined from several; `None` for all other messages.
fn decrees_in(message: &Message) -> Option<Vec<Said<'_>>> {
    match message {
        Message::Accept(Batch { ballot, first, decrees }) if !decrees.is_empty() => Some(
            first.number(decrees.iter()).map(|(at, it)| Said::Proposal(*ballot, at, it)).collect(),
        ),
        Message::Chosen { first, decrees, until }
            if first < until && span(*first, decrees).end == *until =>
        {
            Some(first.number(decrees.iter()).map(|(at, it)| Said::Chosen(at, it)).collect())
        }
        _ => None,
    }
}

/// The number of sent messages to remember, which is far higher than the number of messages in flight.
const LATELY: usize = 1 << 20;
/// The maximum number of lines that describe the steps before a failure.
const TOLD: usize = 40;

impl Sent {
    fn add(&mut self, who: (Party, Party), message: &Message) {
        match message {
            Message::Accepted(run) => run.votes().for_each(|vote| self.add_vote(who, &vote)),
            _ => Sent::parts(message).for_each(|part| self.insert((who, part))),
        }
    }

    fn parts(message: &Message) -> impl Iterator<Item = Said<'_>> {
        decrees_in(message).unwrap_or_else(|| vec![Said::Message(message)]).into_iter()
    }

    /// Remembers that a role may have sent this vote. The replay remembers votes one by one, because a killed process
    /// leaves no trace of which votes it sent together.
    fn add_vote(&mut self, who: (Party, Party), vote: &Vote) {
        self.insert((who, Said::Vote(vote)));
    }

    fn insert(&mut self, what: ((Party, Party), Said<'_>)) {
        if self.new.len() >= LATELY {
            self.old = std::mem::take(&mut self.new);
        }
        self.new.insert(FxBuildHasher.hash_one(what));
    }

    fn has(&self, what: ((Party, Party), Said<'_>)) -> bool {
        let hash = FxBuildHasher.hash_one(what);
        self.new.contains(&hash) || self.old.contains(&hash)
    }
}

/// Replays all recordings in these folders. After a failure, the result describes the last steps before the failure.
pub fn replay(config: &ClusterConfig, folders: &[PathBuf]) -> Result<Replayed, ReplayError> {
    let replay = Replay::whole(config, folders, TraceLevel::Nothing)?;
    if replay.failure.is_none() {
        return Ok(replay.replayed);
    }
    let Replay { replayed, tracer, failure, .. } =
        Replay::whole(config, folders, TraceLevel::Words(TOLD))?;
    Ok(Replayed { words: tracer.end(failure.as_ref()).0, ..replayed })
}

/// The story of one instance in these recordings, for the explorer's page. If no instance is given, the story shows the
/// instance of the first failure, or the last instance if nothing failed.
pub fn film(
    config: &ClusterConfig,
    folders: &[PathBuf],
    at: Option<Instance>,
) -> Result<Story, ReplayError> {
    let at = match at {
        Some(at) => at,
        None => {
            let replay = Replay::whole(config, folders, TraceLevel::Nothing)?;
            let failed = replay.failure.as_ref().and_then(|failure| failure.instance);
            failed.or(replay.checker.last()).unwrap_or_default()
        }
    };
    let replay = Replay::whole(config, folders, TraceLevel::Story(at))?;
    Ok(replay.tracer.end(replay.failure.as_ref()).1.unwrap_or_default())
}

impl Replay {
    fn whole(
        config: &ClusterConfig,
        folders: &[PathBuf],
        level: TraceLevel,
    ) -> Result<Self, ReplayError> {
        let mut replay = Replay::new(config, folders, level)?;
        if replay.go_on(None)?.lives == 0 {
            let folders: Vec<_> = folders.iter().map(|it| it.display().to_string()).collect();
            return Err(ReplayError::Nothing(folders.join(", ")));
        }
        Ok(replay)
    }

    pub fn new(
        config: &ClusterConfig,
        folders: &[PathBuf],
        level: TraceLevel,
    ) -> Result<Self, ReplayError> {
        let tape = |(party, _)| (party, Tape::new(&config.identity(), party));
        let node = |(party, _)| {
            let role = config.role(party, Default::default(), config.machine.start())?;
            let timing = config.timing.clone();
            Ok((party, Node::with_rulebook(role, Saving::Changes, timing, ActiveRules::default())))
        };
        let mut tracer = Tracer::new(level, config)?;
        for (party, _) in config.parties() {
            tracer.lose_sight_of(party);
        }
        Ok(Replay {
            tapes: config.parties().map(tape).collect(),
            folders: folders.to_vec(),
            environment: Environment::system(),
            nodes: config.parties().map(node).collect::<Result<_, MembersError>>()?,
            playing: BTreeMap::new(),
            checker: EpochChecker::new(config.roster()?, &Past::default()),
            sent: Sent::default(),
            tracer,
            level,
            replayed: Replayed::default(),
            failure: None,
            config: config.clone(),
        })
    }

    /// Reads the folders of this environment.
    pub(super) fn within(self, environment: Environment) -> Self {
        Replay { environment, ..self }
    }

    pub fn replayed(&self) -> &Replayed {
        &self.replayed
    }

    /// Replays the steps that were recorded before `until` (a time since 1970), as far as other recordings explain the
    /// inputs of these steps. If `until` is `None`, all steps are replayed. The function returns the result of the
    /// replay so far.
    pub fn go_on(&mut self, until: Option<Duration>) -> Result<&Replayed, ReplayError> {
        for tape in self.tapes.values_mut() {
            self.folders.iter().try_for_each(|folder| tape.read(&self.environment, folder))?;
        }
        while self.failure.is_none()
            && let Some(party) = self.next(until)
        {
            let next = self.tapes.get_mut(&party).and_then(Tape::take);
            let Some((at, item)) = next else { break };
            let played = match item {
                Item::Input(input) => self.play(party, at, input),
                Item::End(digest) => self.compare(party, digest),
            };
            if let Err(failure) = played {
                let name = self.config.identity().role_name(party);
                let what = format!("{name}: {}", failure.what);
                self.replayed.failure = Some(what.clone());
                self.failure = Some(Failure { what, ..failure });
            }
        }
        self.replayed.acts_judged = self.checker.steps();
        Ok(&self.replayed)
    }

    /// Chooses the role that takes the next step. No role receives a message before the sender has sent it. Steps that
    /// do not depend on each other follow the order of the members' clocks.
    fn next(&self, until: Option<Duration>) -> Option<Party> {
        let first = |(party, tape): (&Party, &Tape)| Some((tape.next()?.0, *party));
        let mut all: Vec<(Duration, Party)> = self.tapes.iter().filter_map(first).collect();
        all.retain(|(at, _)| until.is_none_or(|until| *at < until));
        all.sort_unstable();
        let first = all.iter().find(|(_, party)| self.is_explained(*party));
        // An input may still have no explanation because other members record later. If nothing more will be recorded,
        // the replay continues without an explanation.
        first.or(all.first().filter(|_| until.is_none())).map(|(_, party)| *party)
    }

    /// True if the replay has already reached everything on which the role's next input depends.
    fn is_explained(&self, party: Party) -> bool {
        match self.tapes.get(&party).and_then(Tape::next) {
            Some((_, Item::Input(RecordedInput::Heard(from, message)))) => {
                self.unrecorded((Party::of(id_of(*from)), party), message).is_some()
            }
            Some((_, Item::Input(RecordedInput::Start(_)))) => self
                .playing
                .get(&party)
                .is_none_or(|it| it.news.iter().all(|it| self.checker.knows(it))),
            _ => true,
        }
    }

    /// Returns the votes in this message that are missing from the sender's recording, because the sender was killed
    /// before it recorded them. Returns `None` if nothing explains why the message was sent.
    fn unrecorded(&self, who: (Party, Party), message: &Message) -> Option<Vec<Vote>> {
        if who.0 == Party::Client {
            return Some(Vec::new());
        }
        let Message::Accepted(run) = message else {
            return Sent::parts(message).all(|part| self.sent.has((who, part))).then(Vec::new);
        };
        let tape = self.tapes.get(&who.0);
        let is_left =
            |vote: &Vote| tape.is_some_and(|tape| tape.has_left(vote)) && self.checker.knows(vote);
        let votes: Vec<Vote> =
            run.votes().filter(|vote| !self.sent.has((who, Said::Vote(vote)))).collect();
        votes.iter().all(is_left).then_some(votes)
    }

    fn play(&mut self, party: Party, at: Duration, input: RecordedInput) -> Result<(), Failure> {
        if let RecordedInput::Heard(from, message) = &input {
            let by = id_of(*from);
            match self.unrecorded((Party::of(by), party), message) {
                Some(voted) => {
                    let step = Step { by, voted, ..Step::default() };
                    self.checker.check_step(step).inspect_err(|_| {
                        let words = || format!("{party} hears from {}: {message}", Party::of(by));
                        self.tracer.event(at, words);
                    })?;
                }
                None => {
                    self.replayed.trusted += 1;
                    self.checker.trust(by, message);
                }
            }
        }
        let Some(effects) = self.step(party, at, input)? else { return Ok(()) };
        for effect in effects.iter() {
            if let Command::Send(to, message) = effect {
                self.sent.add((party, Party::of(*to)), message);
            }
        }
        let Some(playing) = self.playing.get_mut(&party) else { return Ok(()) };
        playing.done.add(effects.iter());
        let log = playing.actor.log.clone();
        log.take_traffic();
        for step in log.take_steps() {
            self.tracer.step(at, || self.config.identity().role_name(party), &step);
            self.checker.check_step(step)?;
        }
        log.invariants().map_err(Failure::new)
    }

    fn compare(&mut self, party: Party, recorded: u64) -> Result<(), Failure> {
        let Some(playing) = self.playing.get_mut(&party) else { return Ok(()) };
        let is_same = playing.done.take() == recorded;
        is_same
            .then_some(())
            .ok_or_else(|| Failure::new("it did something else when it was recorded"))
    }

    /// Passes an input to an actor. Returns the effects, or `None` if the actor takes no step.
    fn step(
        &mut self,
        party: Party,
        at: Duration,
        input: RecordedInput,
    ) -> Result<Option<Out<Watched>>, Failure> {
        let mut out = Out::new();
        match input {
            RecordedInput::Incarnation(..) => self.begin_incarnation(party),
            RecordedInput::Start(_) => self.check_disk(party).inspect_err(|_| {
                self.tracer.event(at, || format!("{party} starts, and finds its disk"));
            })?,
            _ => {}
        }
        let Some(playing) = self.playing.get_mut(&party) else { return Ok(None) };
        let mut actor = playing.actor.clone();
        if let Some((_, Item::Input(RecordedInput::Interrupted(interruption)))) =
            self.tapes.get(&party).and_then(Tape::next)
        {
            actor.node.set_budget(Arc::new(RecordedBudget(Mutex::new(*interruption))));
        }
        match (input, &mut playing.state) {
            (RecordedInput::Found(records), _) => {
                if let Some(before) = &playing.before {
                    let news = records.iter().filter(|record| !before.covers(record));
                    playing.news.extend(news.flat_map(Record::votes));
                }
                playing.found.0.extend(records);
                return Ok(None);
            }
            (RecordedInput::Start(has_storage), state) => {
                let found = std::mem::take(&mut playing.found);
                let storage = has_storage.then_some(found);
                *state = Some(Cow::Owned(actor.on_start(actor.id, &storage, &mut out)));
            }
            (RecordedInput::Heard(from, message), Some(state)) => {
                let from = id_of(from);
                if !actor.admits(from, &message) {
                    return Ok(None);
                }
                actor.on_admitted(state, from, message, &mut out);
            }
            (RecordedInput::TimedOut(timer), Some(state)) => {
                actor.on_timeout(actor.id, state, &timer, &mut out);
            }
            (version @ (RecordedInput::Blocks | RecordedInput::Contact), _) => {
                let node = self.nodes.get(&party).map(|node| as_recorded(node, Some(&version)));
                playing.actor.node = node.unwrap_or(actor.node);
                return Ok(None);
            }
            (RecordedInput::Full, state) => {
                (*state, playing.before) = (None, None);
                self.tracer.lose_sight_of(party);
                return Ok(None);
            }
            (
                RecordedInput::Incarnation(..)
                | RecordedInput::Heard(..)
                | RecordedInput::TimedOut(_)
                | RecordedInput::Interrupted(_),
                _,
            ) => return Ok(None),
        }
        self.replayed.steps += 1;
        Ok(Some(out))
    }

    fn begin_incarnation(&mut self, party: Party) {
        let Some(node) = self.nodes.get(&party).map(|node| as_recorded(node, None)) else { return };
        let id = party.id().unwrap_or_default();
        let log = StepLog::new(self.level, None);
        let actor = Watched {
            id,
            node,
            fault: None,
            log,
            is_copied: false,
            processor: Processor::default(),
        };
        let before = self.playing.remove(&party).and_then(Playing::saved);
        let (found, news, done) = (Storage::default(), Vec::new(), Digest::default());
        self.playing.insert(party, Playing { actor, state: None, found, before, news, done });
        self.replayed.lives += 1;
    }

    /// Checks the records that a role found on disk when it started. The role must find everything that it had saved,
    /// except trimmed votes.
    fn check_disk(&mut self, party: Party) -> Result<(), Failure> {
        let Some(playing) = self.playing.get_mut(&party) else { return Ok(()) };
        if let Some(before) = playing.before.take() {
            let found = Saved::new(std::mem::take(&mut playing.found));
            let mut lost = before.records.0.iter().filter(|record| !found.covers(record));
            if let Some(first) = lost.next() {
                let (all, lost) = (found.records.0.len(), 1 + lost.count());
                let words = format!(
                    "it finds {all} records on disk, and has lost {lost}, such as: {first}"
                );
                return Err(Failure::new(words));
            }
            playing.found = found.records;
        } else {
            votes_in(&playing.found).for_each(|vote| self.checker.assume_proposed(&vote));
        }
        let leaders = self.tapes.keys().filter(|role| matches!(role, Party::Leader(_)));
        for vote in std::mem::take(&mut playing.news) {
            // No recording shows which leader proposed this vote's decree.
            if !self.checker.knows(&vote) {
                self.replayed.trusted += 1;
                self.checker.assume_proposed(&vote);
            }
            // The role may have sent the vote before it was killed, and others may have received it.
            leaders.clone().for_each(|to| self.sent.add_vote((party, *to), &vote));
        }
        Ok(())
    }
}

/// The same node, with the settings of the version whose recordings have this input after the start.
fn as_recorded(node: &Node<ActiveRules>, version: Option<&RecordedInput>) -> Node<ActiveRules> {
    let mut role = node.role().clone();
    if let Role::Leader(Leader { setup, .. }) | Role::Acceptor(Acceptor { setup, .. }) = &mut role {
        let reductions = Reductions::NONE.without(&[Switch::QuorumChecks, Switch::Audits]);
        let of_0_1_2 = Setup { reductions, ..Setup::clone(setup) };
        *setup = match version {
            None => {
                let reductions = reductions.without(&[Switch::Blocks]);
                Arc::new(Setup { reductions, trims: 8 * 1024, ..of_0_1_2 })
            }
            Some(RecordedInput::Blocks) => Arc::new(of_0_1_2),
            Some(_) => return node.clone(),
        };
    }
    Node::with_rulebook(role, Saving::Changes, node.timing().clone(), ActiveRules::default())
}

/// The recordings that one role has made.
#[derive(Debug)]
struct Tape {
    role: String,
    cluster: [u8; 16],
    /// Which of the role's incarnations is being read, and how many bytes of its recording have been read.
    incarnation: (u64, usize),
    items: VecDeque<(Duration, Item)>,
    /// Hashes of the votes that the role will find on disk when its next incarnation begins. The hashes are known only
    /// between the end of an incarnation and the next start of the role.
    left: FxHashSet<u64>,
}

#[derive(Debug)]
enum Item {
    Input(RecordedInput),
    /// The end of a block of recorded inputs, with a hash of the effects of these inputs.
    End(u64),
}

impl Tape {
    fn new(cluster: &ClusterIdentity, party: Party) -> Self {
        let role = cluster.role_name(party).replace('/', ".");
        let (items, left) = (VecDeque::new(), FxHashSet::default());
        Tape { role, cluster: cluster.digest().0, incarnation: (0, 0), items, left }
    }

    /// Reads what a role has recorded in a folder since the last call.
    fn read(&mut self, environment: &Environment, path: &Path) -> Result<(), ReplayError> {
        let folder = environment.look_at_folder(path);
        let failed = |path: &Path| {
            let path = path.to_owned();
            |source| ReplayError::Read { path, source }
        };
        let names = folder.names().map_err(failed(path))?;
        let own = names.iter().filter_map(|name| RecordingName::parse(name));
        let mut own: Vec<RecordingName> = own.filter(|name| name.role == self.role).collect();
        own.retain(|name| name.incarnation >= self.incarnation.0);
        own.sort_unstable();
        for name in own {
            let file = name.to_string();
            // A recording may be followed by a mark that its size limit was reached.
            let bytes = folder.read(&file, MOST + 64).map_err(failed(&path.join(&file)))?;
            let known = if name.incarnation == self.incarnation.0 { self.incarnation.1 } else { 0 };
            let mut rest = bytes.get(known..).unwrap_or_default();
            while let Some(block) = RecordedBlock::next(&mut rest)
                .map_err(|source| ReplayError::Recording { path: path.join(&file), source })?
            {
                if let Some(RecordedInput::Incarnation(cluster, _)) = block.inputs.first()
                    && *cluster != self.cluster
                {
                    return Err(ReplayError::OtherCluster { path: path.join(&file) });
                }
                let RecordedBlock { at, digest, inputs } = block;
                self.items.extend(inputs.into_iter().map(|input| (at, Item::Input(input))));
                self.items.push_back((at, Item::End(digest)));
            }
            self.incarnation = (name.incarnation, bytes.len() - rest.len());
        }
        self.look_ahead();
        Ok(())
    }

    fn next(&self) -> Option<&(Duration, Item)> {
        self.items.front()
    }

    fn take(&mut self) -> Option<(Duration, Item)> {
        let taken = self.items.pop_front();
        self.look_ahead();
        taken
    }

    /// True if the role finds this vote on disk when its next incarnation begins. The recording of the previous
    /// incarnation may lack a vote that is on disk.
    fn has_left(&self, vote: &Vote) -> bool {
        self.left.contains(&FxBuildHasher.hash_one(vote))
    }

    fn look_ahead(&mut self) {
        match self.items.front() {
            Some((_, Item::Input(RecordedInput::Incarnation(..)))) => self.left.clear(),
            // Until the replay reaches the next start, these votes may explain messages from the previous incarnation.
            Some((_, Item::Input(RecordedInput::Found(_) | RecordedInput::Start(_)))) => return,
            _ => return self.left.clear(),
        }
        let found = self.items.iter().skip(1).map_while(|(_, item)| match item {
            Item::Input(RecordedInput::Found(records)) => Some(records),
            _ => None,
        });
        let votes = found.flatten().flat_map(Record::votes);
        self.left.extend(votes.map(|vote| FxBuildHasher.hash_one(vote)));
    }
}

/// Lets a step do as much work as it did when it was recorded.
#[derive(Debug)]
struct RecordedBudget(Mutex<Interruption>);

impl Budget for RecordedBudget {
    fn is_spent(&self, work: Work) -> bool {
        let mut granted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let left = if work == Work::Apply { &mut granted.applies } else { &mut granted.queries };
        let is_spent = *left == 0;
        *left = left.saturating_sub(1);
        is_spent
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stateright::actor::Command;
    use synod_paxos::{AcceptorId, Ballot, Decree, Instance, LeaderId, Message, Storage};

    use super::*;
    use crate::env::Environment;
    use crate::fixtures::common::identity_of;
    use crate::model::lab::cleanup::Scratch;
    use crate::storage::recording::Recorder;
    use crate::wire::me::Me;

    #[test]
    fn no_other_message_explains_a_vote() {
        let (who, ballot) = ((Party::Acceptor(AcceptorId(0)), Party::Client), Ballot::default());
        let mut sent = Sent::default();
        sent.add(who, &Message::Confirmed { ballot, poll: 0 });
        for instance in (0..100).map(Instance) {
            assert!(!sent.has((who, Said::Vote(&Vote { instance, ballot, decree: Decree::Noop }))));
        }
    }

    #[test]
    fn a_joined_message_is_explained_by_its_parts_and_only_by_all_of_them() {
        let (who, ballot) = ((Party::Leader(LeaderId(0)), Party::Client), Ballot::default());
        let both = |from, until| {
            let (first, decrees) = (Instance(from), (from..until).map(|_| Decree::Noop).collect());
            let batch = Batch { ballot, first, decrees };
            [
                Message::Chosen { first, decrees: batch.decrees.clone(), until: Instance(until) },
                Message::Accept(batch),
            ]
        };
        for kind in 0..2 {
            let mut sent = Sent::default();
            [(0, 1), (1, 3)]
                .into_iter()
                .for_each(|(from, until)| sent.add(who, &both(from, until)[kind]));
            let is_explained = |it: Message| Sent::parts(&it).all(|part| sent.has((who, part)));
            assert_eq!(both(0, 3).map(is_explained), [kind == 0, kind == 1]);
            assert_eq!(both(0, 4).map(is_explained), [false; 2]);
        }
    }

    /// The replay must know the last votes of an incarnation before the next incarnation starts, because other roles
    /// may have received these votes.
    #[test]
    fn what_is_left_on_disk_is_known_until_the_next_incarnation_starts() {
        let scratch = Scratch::new(&std::env::temp_dir(), "tape").unwrap();
        let (party, cluster) = (Party::Acceptor(AcceptorId(0)), identity_of(&[("n1", true, true)]));
        let me = Me::new(party, Arc::new(cluster.clone()));
        let (instance, ballot, decree) = (Instance(0), Ballot::default(), Decree::Noop);
        let vote = Vote { instance, ballot, decree };
        let found = Storage(vec![Record::Voted(vote.clone())]);
        let begin = || Recorder::begin(&Environment::system(), scratch.path(), &me, MOST).unwrap();
        for storage in [None, Some(&found)] {
            let mut recorder = begin();
            recorder.start(storage);
            // The recorder writes to the file only when the role sends a message to another member.
            let heard = Message::Heartbeat { ballot, chosen: instance };
            recorder.note([Command::Send(Party::Leader(LeaderId(0)).id().unwrap(), heard)].iter());
            recorder.end_turn();
        }
        let mut tape = Tape::new(&cluster, party);
        tape.read(&Environment::system(), scratch.path()).unwrap();
        let mut known = Vec::new();
        while let Some((_, next)) = tape.next() {
            let is_end = matches!(next, Item::End(_));
            known.push((is_end, tape.has_left(&vote)));
            tape.take();
        }
        // The first incarnation has an incarnation mark, a start, its limits and an end. The second one also finds
        // records.
        let [no, yes, end] = [(false, false), (false, true), (true, false)];
        assert_eq!(known, [no, no, no, end, yes, yes, yes, no, end]);
    }
}
