//! Checks every step of every actor against the model's properties, and against the specification that is proved.
//!
//! The checker checks each instance separately. Once ballots and decrees are renumbered, only few distinct steps remain.
//! Each distinct step is a [`Case`], and the checker checks each case only once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};

use rustc_hash::FxHashMap;
use stateright::actor::Id;
use synod_paxos::{
    AcceptorId, AcceptorSet, Ballot, ClientId, Command, CommandRef, Decree, Epoch, Instance,
    LeaderId, Members, Message, Quorums, RequestId, Vote,
};
use synod_systems::facts::{Fact, Facts};
use synod_systems::properties::{PROPERTIES, Property, StepSeen};
use synod_systems::refinement;

use crate::model::simulation::cluster::past::Past;
use crate::model::simulation::cluster::watched::Step;
use crate::model::simulation::failure::{Broken, Failure, fail};

/// Checks each epoch by itself. The Closes in the log say which epoch must have chosen a decree that a leader applies.
#[derive(Debug)]
pub struct StepChecker {
    /// Each epoch with its first instance.
    epochs: Vec<(Instance, EpochChecker)>,
    /// The cases of all kinds of clusters, and the commands of all epochs. An epoch borrows them for each step.
    cases: Vec<Cases>,
    submitted: BTreeSet<Command>,
}

impl StepChecker {
    pub(super) fn new(founders: Members, past: &Past, cases: Vec<Cases>) -> Self {
        let mut first = EpochChecker::new(founders, past);
        StepChecker {
            submitted: std::mem::take(&mut first.submitted),
            epochs: vec![(Instance(0), first)],
            cases,
        }
    }

    pub(super) fn check(&mut self, mut step: Step) -> Result<(), Failure> {
        let learned = std::mem::take(&mut step.learned);
        self.submitted.extend(std::mem::take(&mut step.submitted));
        if let Some((ballot, first)) = step.leads {
            self.in_epoch(step.epoch as usize, |checker| checker.check_leadership(ballot, first))?;
        }
        if !step.voted.is_empty() || !step.said.is_empty() {
            self.in_epoch(step.epoch as usize, |checker| checker.check_step(step))?;
        }
        for (at, decree, _) in learned {
            let next = self.epochs.partition_point(|(begin, _)| *begin <= at);
            self.in_epoch(next - 1, |checker| checker.act(at, &decree, Act::Learned))?;
            if next == self.epochs.len() {
                self.follow_close(at, &decree)?;
            }
        }
        Ok(())
    }

    /// Begins the next epoch if this decree closes the last one.
    fn follow_close(&mut self, at: Instance, decree: &Decree) -> Result<(), Failure> {
        if let Some(close) = decree.view().filter(CommandRef::is_close)
            && let Some(roster) = Epoch::after(at, close.payload).and_then(|epoch| epoch.roster())
            && roster.number as usize == self.epochs.len()
            && let Some(members) = roster.members()
        {
            // Without the gaps between places, epochs of one size share their cases.
            let leaders = members.leaders().to_vec();
            let acceptors = members.acceptors().to_vec();
            let members = Members::new(leaders, acceptors, members.quorums().clone())
                .map_err(Failure::new)?;
            self.epochs.push((at.next(), EpochChecker::new(members, &Past::default())));
        }
        Ok(())
    }

    fn in_epoch(
        &mut self,
        epoch: usize,
        check: impl FnOnce(&mut EpochChecker) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Some((_, checker)) = self.epochs.get_mut(epoch) else {
            fail!("a member acts in epoch {epoch}, whose Close nobody has applied");
        };
        let known = self.cases.iter().position(|cases| cases.are_of(&checker.members));
        let index = known.unwrap_or(self.cases.len());
        if known.is_none() {
            self.cases.push(Cases::new(checker.members.clone()));
        }
        let mut swap = |checker: &mut EpochChecker| {
            std::mem::swap(&mut checker.cases, &mut self.cases[index]);
            std::mem::swap(&mut checker.submitted, &mut self.submitted);
        };
        swap(checker);
        let result = check(checker);
        swap(checker);
        result
    }

    /// Returns true if some leader has got this command in a step that was checked.
    pub(super) fn was_submitted(&self, command: &Command) -> bool {
        self.submitted.contains(command)
    }

    /// Returns the number of epochs that were closed.
    pub fn closed(&self) -> u32 {
        self.epochs.len() as u32 - 1
    }

    /// Returns the last instance at which anything has happened.
    pub fn last(&self) -> Option<Instance> {
        self.epochs.iter().filter_map(|(_, checker)| checker.last()).max()
    }

    /// Returns the number of acts that were checked.
    pub fn acts(&self) -> u64 {
        self.epochs.iter().map(|(_, checker)| checker.steps).sum()
    }

    /// Returns the checked cases, for the next run.
    pub fn into_cases(self) -> Vec<Cases> {
        self.cases
    }
}

/// The checker of one epoch.
#[derive(Debug)]
pub struct EpochChecker {
    members: Members,
    cases: Cases,
    places: BTreeMap<Instance, Place>,
    promises: BTreeMap<(Ballot, AcceptorId), Vec<Page>>,
    highest: BTreeMap<AcceptorId, Ballot>,
    submitted: BTreeSet<Command>,
    /// Facts that the checker cannot check, because they depend on roles without a recording.
    trusted: Trusted,
    steps: u64,
}

/// Facts that depend on roles without a recording, and that the checker assumes to be true.
#[derive(Debug, Default)]
struct Trusted {
    /// The ballots that acceptors without a recording have promised.
    ballots: BTreeSet<Ballot>,
    /// The decrees that a leader without a recording has said to be chosen.
    chosen: BTreeSet<(Instance, Name)>,
}

#[derive(Debug, Default)]
struct Place {
    /// The decrees that the checker has met at this instance so far, in order of appearance.
    decrees: Vec<Decree>,
    acts: Vec<Act>,
}

/// A page of a promise, with an acceptor's votes at the instances from `from` up to, but excluding, `next`.
#[derive(Debug)]
struct Page {
    from: Instance,
    next: Option<Instance>,
    votes: BTreeMap<Instance, (Ballot, Name)>,
}

impl Page {
    fn covers(&self, instance: Instance) -> bool {
        self.from <= instance && self.next.is_none_or(|next| instance < next)
    }
}

impl Place {
    /// Returns the number of a decree at this instance. A decree that has not appeared at this instance before gets the
    /// next number.
    fn name(&mut self, decree: &Decree) -> Name {
        self.known(decree).unwrap_or_else(|| {
            self.decrees.push(decree.clone());
            Name::try_from(self.decrees.len()).unwrap_or(Name::MAX)
        })
    }

    fn known(&self, decree: &Decree) -> Option<Name> {
        if *decree == Decree::Noop {
            return Some(0);
        }
        let place = self.decrees.iter().position(|known| known == decree)?;
        Some(Name::try_from(place + 1).unwrap_or(Name::MAX))
    }

    fn has_vote_of(&self, acceptor: AcceptorId) -> bool {
        self.acts.iter().any(|act| matches!(act, Act::Voted(by, ..) if *by == acceptor))
    }
}

impl EpochChecker {
    pub fn new(members: Members, past: &Past) -> Self {
        let mut checker = EpochChecker {
            cases: Cases::new(members.clone()),
            members,
            places: BTreeMap::new(),
            promises: BTreeMap::new(),
            highest: BTreeMap::new(),
            submitted: BTreeSet::new(),
            trusted: Trusted::default(),
            steps: 0,
        };
        for vote in past.votes() {
            checker.assume_proposed(&vote);
        }
        checker
    }

    /// Assumes that a client submitted the decree of this vote, and that a leader proposed it.
    pub fn assume_proposed(&mut self, vote: &Vote) {
        self.assume(vote, |name| Act::Proposed(vote.ballot, name));
    }

    pub fn knows(&self, vote: &Vote) -> bool {
        let is_it = |name| Act::Proposed(vote.ballot, name);
        self.places.get(&vote.instance).is_some_and(|place| {
            place.known(&vote.decree).is_some_and(|name| place.acts.contains(&is_it(name)))
        })
    }

    fn assume_voted(&mut self, by: Id, vote: &Vote) {
        self.assume_proposed(vote);
        if let Some(acceptor) = self.members.acceptor_at(by) {
            self.assume(vote, |name| Act::Voted(acceptor, vote.ballot, name));
        }
    }

    fn assume(&mut self, vote: &Vote, act: impl FnOnce(Name) -> Act) {
        self.submitted.extend(vote.decree.command().cloned());
        let place = self.places.entry(vote.instance).or_default();
        let act = act(place.name(&vote.decree));
        if !place.acts.contains(&act) {
            place.acts.push(act);
        }
    }

    /// Assumes that the contents of a message are true, because the sender has no recording.
    pub fn trust(&mut self, by: Id, message: &Message) {
        match message {
            Message::Accept(run) => run.votes().for_each(|vote| self.assume_proposed(&vote)),
            Message::Accepted(run) => {
                run.votes().for_each(|vote| self.assume_voted(by, &vote));
            }
            // A leader also counts the votes that promises report.
            Message::Promise { ballot, votes, .. } => {
                self.trusted.ballots.insert(*ballot);
                votes.iter().for_each(|vote| self.assume_voted(by, vote));
            }
            Message::Chosen { first, decrees, .. } => {
                for (at, decree) in (first.0..).map(Instance).zip(decrees.decrees()) {
                    self.submitted.extend(decree.command().cloned());
                    let name = self.places.entry(at).or_default().name(&decree);
                    self.trusted.chosen.insert((at, name));
                }
            }
            _ => {}
        }
    }

    fn is_trusted(&self, at: Instance, act: Act) -> bool {
        let Trusted { ballots, chosen } = &self.trusted;
        match act {
            // A primary proposes chosen decrees again, to acceptors that have missed them.
            Act::Proposed(ballot, name) => {
                ballots.contains(&ballot) || chosen.contains(&(at, name))
            }
            Act::Learned(name) => chosen.contains(&(at, name)),
            _ => false,
        }
    }

    pub fn last(&self) -> Option<Instance> {
        self.places.last_key_value().map(|(instance, _)| *instance)
    }

    pub fn steps(&self) -> u64 {
        self.steps
    }

    pub fn check_step(&mut self, step: Step) -> Result<(), Failure> {
        self.submitted.extend(step.submitted);
        if !step.voted.is_empty() && self.members.acceptor_at(step.by).is_none() {
            return Err(Failure::new(format!(
                "an acceptor votes in epoch {}, which does not name it",
                step.epoch
            )));
        }
        step.voted.iter().try_for_each(|vote| self.voted(step.by, vote))?;
        for message in step.said {
            match message {
                Message::Accept(run) => run.votes().try_for_each(|vote| {
                    self.act(vote.instance, &vote.decree, |name| Act::Proposed(vote.ballot, name))
                })?,
                Message::Accepted(run) => {
                    run.votes().try_for_each(|vote| self.was_saved(step.by, &vote))?;
                }
                Message::Promise { ballot, from, votes, next, .. } => {
                    votes.iter().try_for_each(|vote| self.was_saved(step.by, vote))?;
                    self.promised(step.by, ballot, from, next, votes)?;
                }
                _ => {}
            }
        }
        step.learned.iter().try_for_each(|(at, decree, _)| self.act(*at, decree, Act::Learned))
    }

    fn voted(&mut self, by: Id, vote: &Vote) -> Result<(), Failure> {
        let Some(acceptor) = self.members.acceptor_at(by) else { return Ok(()) };
        let ballot = vote.ballot;
        self.act(vote.instance, &vote.decree, |name| Act::Voted(acceptor, ballot, name))
    }

    /// Checks that a primary has the promises of a quorum for the first instance whose decree it lacks. This finds a wrong
    /// election even if the primary steps down before it proposes anything.
    fn check_leadership(&mut self, ballot: Ballot, first: Instance) -> Result<(), Failure> {
        let mut promised = AcceptorSet::default();
        for ((_, acceptor), pages) in
            self.promises.range((ballot, AcceptorId(0))..=(ballot, AcceptorId(u8::MAX)))
        {
            if pages.iter().any(|page| page.covers(first)) {
                promised.insert(*acceptor);
            }
        }
        if !self.members.phase1(promised) {
            fail!(
                "the leader of {ballot} is primary, and no quorum has told it of its votes at {first}"
            );
        }
        Ok(())
    }

    /// Checks that an acceptor has saved a vote before it sends the vote.
    fn was_saved(&mut self, by: Id, vote: &Vote) -> Result<(), Failure> {
        let Some(acceptor) = self.members.acceptor_at(by) else { return Ok(()) };
        let place = self.places.entry(vote.instance).or_default();
        let cast = Act::Voted(acceptor, vote.ballot, place.name(&vote.decree));
        let Vote { instance, ballot, decree } = vote;
        place.acts.contains(&cast).ok_or_else(|| {
            let words =
                format!("{acceptor} tells of {decree} under {ballot}, and has not saved it");
            Failure::of(*instance, vec![("votes are saved before they are told of", words)])
        })
    }

    /// Checks an act at an instance, unless the checker has already seen the same act at this instance.
    fn act(
        &mut self,
        at: Instance,
        decree: &Decree,
        act: impl FnOnce(Name) -> Act,
    ) -> Result<(), Failure> {
        let place = self.places.entry(at).or_default();
        let now = act(place.name(decree));
        if place.acts.contains(&now) {
            return Ok(());
        }
        if self.is_trusted(at, now) {
            self.places.entry(at).or_default().acts.push(now);
            return Ok(());
        }
        self.check(at, now)
    }

    fn check(&mut self, at: Instance, now: Act) -> Result<(), Failure> {
        self.steps += 1;
        let Some(place) = self.places.get(&at) else { return Ok(()) };
        let mut before = place.acts.clone();
        // The votes that have chosen a trusted decree may come later in the replay.
        before.retain(|act| !(matches!(act, Act::Learned(_)) && self.is_trusted(at, *act)));
        for (name, decree) in (1..).zip(&place.decrees) {
            if decree.command().is_some_and(|command| self.submitted.contains(command)) {
                before.push(Act::Submitted(name));
            }
        }
        before.extend(self.highest.iter().map(|(acceptor, to)| Act::Promised(*acceptor, *to)));
        if let Act::Proposed(ballot, _) = now {
            before.extend(self.told(ballot, at));
        }
        let case = Case { before, now };
        let checked = self.cases.check(&case, at, &place.decrees);
        checked.map_err(|broken| Failure::of(at, broken))?;
        if let Some(place) = self.places.get_mut(&at)
            && !matches!(now, Act::Told(..))
        {
            place.acts.push(now);
        }
        Ok(())
    }

    /// Returns what all promises for a ballot say about this instance.
    fn told(&self, ballot: Ballot, at: Instance) -> impl Iterator<Item = Act> {
        let all = self.promises.range((ballot, AcceptorId(0))..=(ballot, AcceptorId(u8::MAX)));
        all.flat_map(move |((_, acceptor), pages)| {
            let told = pages.iter().filter(move |page| page.covers(at));
            let told =
                told.map(move |page| Act::Told(*acceptor, ballot, page.votes.get(&at).copied()));
            [Act::Promised(*acceptor, ballot)].into_iter().chain(told)
        })
    }

    /// Checks a page of a promise at each instance for which the page has a vote, or should have a vote.
    fn promised(
        &mut self,
        by: Id,
        ballot: Ballot,
        from: Instance,
        next: Option<Instance>,
        votes: Vec<Vote>,
    ) -> Result<(), Failure> {
        let Some(acceptor) = self.members.acceptor_at(by) else { return Ok(()) };
        let named = votes.into_iter().map(|vote| {
            let name = self.places.entry(vote.instance).or_default().name(&vote.decree);
            (vote.instance, (vote.ballot, name))
        });
        let page = Page { from, next, votes: named.collect() };
        let until = next.map_or(Unbounded, Excluded);
        let is_empty = next.is_some_and(|next| next <= from);
        let places = (!is_empty).then(|| self.places.range((Included(from), until)));
        let with_vote = places.into_iter().flatten().filter(|(_, it)| it.has_vote_of(acceptor));
        let concerned: BTreeSet<Instance> =
            with_vote.map(|(at, _)| *at).chain(page.votes.keys().copied()).collect();
        for at in concerned {
            let last = page.votes.get(&at).copied();
            self.check(at, Act::Told(acceptor, ballot, last))?;
        }
        self.promises.entry((ballot, acceptor)).or_default().push(page);
        let highest = self.highest.entry(acceptor).or_default();
        *highest = ballot.max(*highest);
        Ok(())
    }
}

/// The number of a decree at its instance, counted from 1 in order of appearance. The number 0 stands for the no-op.
type Name = u8;

/// An act: something that an actor does at one instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Act {
    Submitted(Name),
    Proposed(Ballot, Name),
    Voted(AcceptorId, Ballot, Name),
    Learned(Name),
    /// An acceptor promised this ballot, but no known page of the promise covers this instance.
    Promised(AcceptorId, Ballot),
    /// An acceptor promised this ballot, and reported its last vote at this instance, if there is one.
    Told(AcceptorId, Ballot, Option<(Ballot, Name)>),
}

/// An act to be checked, with all earlier acts at the same instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Case {
    before: Vec<Act>,
    now: Act,
}

const STATES: usize = 4;

/// The maximum number of ballots at one instance. A structure of the specification has at most 255 elements of a sort.
const MAX_BALLOTS: usize = 120;

/// The properties that the simulator checks for each step: the properties of steps, and the properties of the state
/// after the step.
pub fn checked_properties() -> impl Iterator<Item = &'static Property> {
    refinement::STEPS.iter().chain(PROPERTIES.iter().take(STATES))
}

#[derive(Debug)]
pub struct Cases {
    members: Members,
    /// For each case, true if the case violates no property.
    checked: FxHashMap<Case, bool>,
}

impl Act {
    fn ballots(&self) -> impl Iterator<Item = Ballot> + use<> {
        let (one, two) = match *self {
            Act::Submitted(_) | Act::Learned(_) => (None, None),
            Act::Proposed(ballot, _) | Act::Voted(_, ballot, _) | Act::Promised(_, ballot) => {
                (Some(ballot), None)
            }
            Act::Told(_, ballot, vote) => (Some(ballot), vote.map(|(under, _)| under)),
        };
        one.into_iter().chain(two)
    }

    fn under(self, ballot: impl Fn(Ballot) -> Ballot) -> Act {
        match self {
            Act::Submitted(_) | Act::Learned(_) => self,
            Act::Proposed(old, name) => Act::Proposed(ballot(old), name),
            Act::Voted(acceptor, old, name) => Act::Voted(acceptor, ballot(old), name),
            Act::Promised(acceptor, old) => Act::Promised(acceptor, ballot(old)),
            Act::Told(acceptor, old, vote) => {
                let vote = vote.map(|(under, name)| (ballot(under), name));
                Act::Told(acceptor, ballot(old), vote)
            }
        }
    }

    /// Converts the act to the facts that properties are defined on. The argument `at` is the instance, and the
    /// argument `decree` maps numbers to decrees.
    fn facts(self, (at, decree): (Instance, &dyn Fn(Name) -> Decree)) -> [Option<Fact>; 2] {
        let vote = |ballot, name| Vote { instance: at, ballot, decree: decree(name) };
        match self {
            Act::Submitted(name) => [decree(name).command().cloned().map(Fact::Submitted), None],
            Act::Proposed(ballot, name) => [Some(Fact::Proposed(vote(ballot, name))), None],
            Act::Voted(acceptor, ballot, name) => [
                Some(Fact::SaidVoted(acceptor, vote(ballot, name))),
                Some(Fact::Cast(acceptor, vote(ballot, name))),
            ],
            Act::Learned(name) => [Some(Fact::Learned(LeaderId(0), at, decree(name))), None],
            Act::Promised(acceptor, ballot) => [Some(Fact::Pledged(acceptor, ballot)), None],
            Act::Told(acceptor, ballot, last) => {
                let votes = last.map(|(ballot, name)| vote(ballot, name)).into_iter().collect();
                let next = Some(Instance(at.0 + 1));
                [Some(Fact::Page(acceptor, ballot, at, next, votes)), None]
            }
        }
    }
}

fn stand_in(name: Name) -> Decree {
    if name == 0 {
        return Decree::Noop;
    }
    let id = RequestId { client: ClientId::original(u128::from(name) - 1), sequence: 0 };
    Decree::Command(Command { id, acknowledged: 0, payload: [][..].into() })
}

impl Case {
    fn ballots(&self) -> Vec<Ballot> {
        let all = self.before.iter().chain([&self.now]).flat_map(Act::ballots);
        let all: BTreeSet<Ballot> = all.filter(|ballot| ballot.round > 0).collect();
        all.into_iter().collect()
    }

    /// Replaces the ballots of the case by the lowest ones that keep their order, and leave an unused ballot below each.
    /// The unused one stands for all that nobody has used there.
    fn in_low_ballots(&self, ballots: &[Ballot], leaders: usize) -> Case {
        let low = |ballot: Ballot| {
            let Ok(place) = ballots.binary_search(&ballot) else { return ballot };
            let number = 2 * place + 1;
            let leader = LeaderId((number % leaders) as u16);
            Ballot { round: (number / leaders) as u32 + 1, leader }
        };
        let mut before: Vec<Act> = self.before.iter().map(|act| act.under(low)).collect();
        before.sort_unstable();
        before.dedup();
        Case { before, now: self.now.under(low) }
    }
}

impl Cases {
    pub fn new(members: Members) -> Self {
        Cases { members, checked: FxHashMap::default() }
    }

    pub fn are_of(&self, members: &Members) -> bool {
        fn shape(of: &Members) -> (usize, usize, &Quorums) {
            (of.leaders().len(), of.acceptors().len(), of.quorums())
        }
        shape(&self.members) == shape(members)
    }

    pub fn len(&self) -> usize {
        self.checked.len()
    }

    /// Checks a case at the instance `at`, where `decrees` lists the decrees by number. The function describes
    /// violations with the ballots and decrees of the run, unless these ballots are too high for a structure.
    fn check(&mut self, whole: &Case, at: Instance, decrees: &[Decree]) -> Result<(), Vec<Broken>> {
        let members = &self.members;
        let ballots = whole.ballots();
        if ballots.len() > MAX_BALLOTS {
            let words =
                format!("{} ballots meet here, and it can check {MAX_BALLOTS}", ballots.len());
            return Err(vec![("the checker follows the run", words)]);
        }
        let case = whole.in_low_ballots(&ballots, members.leaders().len());
        let check = |case: &Case, most| violations(members, case, (Instance(0), &stand_in), most);
        let holds = self.checked.get(&case).copied().unwrap_or_else(|| {
            let holds = check(&case, 1).is_empty();
            self.checked.insert(case.clone(), holds);
            holds
        });
        if holds {
            return Ok(());
        }
        let named = |name: Name| {
            let place = usize::from(name).checked_sub(1);
            place.and_then(|place| decrees.get(place)).cloned().unwrap_or(Decree::Noop)
        };
        let round = ballots.last().map_or(0, |last| last.round as usize);
        let broken = match round * members.leaders().len() <= 2 * MAX_BALLOTS {
            true => violations(members, whole, (at, &named), usize::MAX),
            false => Vec::new(),
        };
        Err(if broken.is_empty() { check(&case, usize::MAX) } else { broken })
    }
}

/// Checks the step and the state after the step, and lists at most `most` violations.
fn violations(
    members: &Members,
    case: &Case,
    names: (Instance, &dyn Fn(Name) -> Decree),
    most: usize,
) -> Vec<Broken> {
    let facts = |acts: &[Act]| -> Facts {
        acts.iter().flat_map(|act| act.facts(names)).flatten().collect()
    };
    let all = facts(&case.before);
    let after = facts(&[case.now]);
    let step = StepSeen { all: &all, before: &Facts::new(), after: &after };
    let both: Facts = all.union(&after).cloned().collect();
    let broken = checked_properties().filter_map(|property| {
        let found = property.judge_step(members, &step).found();
        Some((property.name, found.or_else(|| property.judge(members, &both).found())?))
    });
    broken.take(most).collect()
}

#[cfg(test)]
mod tests {
    use stateright::actor::Id;
    use synod_paxos::{Batch, Quorums};

    use super::*;

    fn ballot(round: u32) -> Ballot {
        Ballot { round, leader: LeaderId(0) }
    }

    /// Checks that the checker rejects a vote without a proposal, and a proposal without a quorum of promises.
    #[test]
    fn steps_that_nothing_allows_are_found() {
        let members =
            Members::new(vec![Id::from(0)], (1..4).map(Id::from).collect(), Quorums::Majority);
        let mut cases = Cases::new(members.unwrap());
        let (first, second) = (AcceptorId(0), AcceptorId(1));
        let all = |round| {
            let ballot = ballot(round);
            let promised =
                [first, second].map(|by| [Act::Promised(by, ballot), Act::Told(by, ballot, None)]);
            [promised.concat(), vec![Act::Submitted(1), Act::Proposed(ballot, 1)]].concat()
        };
        let decrees = [stand_in(1)];
        let mut check = |before: &[Act], now| {
            cases.check(&Case { before: before.to_vec(), now }, Instance(0), &decrees)
        };
        for round in [1, 7] {
            let (all, vote) = (all(round), Act::Voted(first, ballot(round), 1));
            assert_eq!(check(&all[..5], Act::Proposed(ballot(round), 1)), Ok(()));
            assert_eq!(check(&all, vote), Ok(()));
            assert!(
                check(&all[..2], Act::Proposed(ballot(round), 1)).is_err(),
                "one promise of two"
            );
            assert!(check(&all[..5], vote).unwrap_err()[0].0.contains("vote as specified"));
        }
        assert_eq!(cases.checked.len(), 4, "ballots are told apart by their order only");
    }

    /// Each of nine leaders could use each round, which would be more ballots than a structure holds.
    #[test]
    fn many_campaigns_for_one_instance_are_checked_or_refused() {
        let (leaders, acceptor) = ((0..9).map(Id::from).collect(), AcceptorId(0));
        let mut cases =
            Cases::new(Members::new(leaders, vec![Id::from(9)], Quorums::Majority).unwrap());
        let mut check = |rounds: u32, told: Option<(Ballot, Name)>| {
            let mut before = vec![Act::Submitted(1), Act::Proposed(ballot(1), 1)];
            before.push(Act::Voted(acceptor, ballot(1), 1));
            before.extend((2..=rounds).map(|round| Act::Promised(acceptor, ballot(round))));
            before.extend(told.map(|vote| Act::Told(acceptor, ballot(rounds), Some(vote))));
            let case = Case { before, now: Act::Proposed(ballot(rounds), 1) };
            cases.check(&case, Instance(0), &[stand_in(1)]).map_err(|broken| broken[0].0)
        };
        assert_eq!(check(40, Some((ballot(1), 1))), Ok(()));
        assert_eq!(check(40, None), Err("leaders propose as specified"));
        assert_eq!(check(121, Some((ballot(1), 1))), Err("the checker follows the run"));
    }

    /// The primary has no recording, and a follower learns from it what is chosen. The votes of the acceptors are
    /// replayed later. The follower takes over, and proposes the decree again. No other decree is taken on trust.
    #[test]
    fn a_follower_may_learn_from_a_primary_without_a_recording() {
        let [primary, follower, acceptor] = [0, 1, 2].map(Id::from);
        let members = vec![primary, follower];
        let members = Members::new(members, vec![acceptor, Id::from(3)], Quorums::Majority);
        let past = Past::of_votes(1);
        let mut checker = EpochChecker::new(members.unwrap(), &past);
        let vote = past.votes().next().unwrap();
        let (first, decrees) = (vote.instance, vec![vote.decree.clone()]);
        let learned = vec![(first, vote.decree.clone(), true)];
        checker.trust(
            primary,
            &Message::Chosen { first, decrees: decrees.into_iter().collect(), until: first.next() },
        );
        checker.check_step(Step { by: follower, learned, ..Step::default() }).unwrap();
        let votes =
            |vote: &Vote| Step { by: acceptor, voted: vec![vote.clone()], ..Step::default() };
        checker.check_step(votes(&vote)).unwrap();

        let proposes = |vote: &Vote| Step {
            by: follower,
            said: vec![Message::Accept(Batch::of(vote.clone()))],
            ..Step::default()
        };
        let again = Vote { ballot: Ballot { round: 9, leader: LeaderId(1) }, ..vote };
        checker.check_step(proposes(&again)).unwrap();
        checker.check_step(votes(&again)).unwrap();

        let other = Vote { ballot: ballot(10), decree: stand_in(7), ..again };
        assert!(checker.check_step(proposes(&other)).is_err());
        let learned = vec![(first, other.decree, true)];
        assert!(checker.check_step(Step { by: follower, learned, ..Step::default() }).is_err());
    }
}
