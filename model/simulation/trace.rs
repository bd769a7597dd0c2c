//! The trace of a run. A trace can be empty, a full description in words, or a story about one instance for the
//! explorer's page.
//!
//! A simulated cluster takes thousands of steps per second. A story shows only steps that change ballots, and steps
//! that change an actor's state at the instances of the story. For each step that it shows, the story also shows the
//! messages. A story leaves out heartbeats and repeated messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use synod_checker::story;
use synod_checker::story::{Cell, Frame, Picture, Story, Verdict};
use synod_paxos::{Instance, Members, MembersError, Message, Record};
use synod_systems::explorer::picture;
use synod_systems::explorer::story::held_of;
use synod_systems::facts::{Fact, Facts};
use synod_systems::findings::chosen;

use super::checkers::steps::checked_properties;
use super::cluster::traced::{Cause, TraceLevel, TracedStep, shown_around};
use super::cluster::watched::Step;
use super::failure::Failure;
use crate::config::ClusterConfig;
use crate::membership::party::Party;

#[derive(Debug)]
pub(super) enum Tracer {
    Silent,
    Words(VecDeque<Line>, usize),
    Story(Box<StoryBuilder>),
}

/// What has happened, and when.
type Line = (Duration, String);

impl Tracer {
    pub(super) fn new(level: TraceLevel, config: &ClusterConfig) -> Result<Self, MembersError> {
        Ok(match level {
            TraceLevel::Nothing => Tracer::Silent,
            TraceLevel::Words(most) => Tracer::Words(VecDeque::new(), most),
            TraceLevel::Story(at) => Tracer::Story(Box::new(StoryBuilder::new(config, at)?)),
        })
    }

    /// Notes that no recording tells what a role does from now on, until its next step. It may well be running.
    pub(super) fn lose_sight_of(&mut self, role: Party) {
        if let Tracer::Story(story) = self {
            story.lose_sight_of(role);
        }
    }

    pub(super) fn event(&mut self, at: Duration, words: impl FnOnce() -> String) {
        match self {
            Tracer::Silent => {}
            Tracer::Words(lines, most) => add(lines, *most, [(at, words())]),
            Tracer::Story(story) => story.happen(at, &words()),
        }
    }

    pub(super) fn step(&mut self, at: Duration, member: impl FnOnce() -> String, step: &Step) {
        match self {
            Tracer::Silent => {}
            Tracer::Words(lines, most) => {
                let words = step.traced.as_ref().map(|told| told.lines(&member()));
                add(lines, *most, words.into_iter().flatten().map(|words| (at, words)));
            }
            Tracer::Story(story) => story.step(at, step),
        }
    }

    pub(super) fn ends(&mut self, at: Duration, roles: impl Iterator<Item = Party>) {
        if let Tracer::Story(story) = self {
            roles.for_each(|role| story.end(at, role));
        }
    }

    pub(super) fn end(self, failure: Option<&Failure>) -> (Vec<String>, Option<Story>) {
        match self {
            Tracer::Silent => (Vec::new(), None),
            Tracer::Words(mut lines, _) => {
                put_in_order(lines.iter_mut().map(|(at, _)| at));
                (lines.iter().map(|(at, words)| line(*at, words)).collect(), None)
            }
            Tracer::Story(story) => (Vec::new(), Some(story.finish(failure))),
        }
    }
}

/// Lowers each time to the earliest that follows it. A recorded step has the time at which it was written, which may be
/// long after it was taken, and is read from the clock of its own member.
fn put_in_order<'t, T: PartialOrd + Copy + 't>(times: impl DoubleEndedIterator<Item = &'t mut T>) {
    let mut next: Option<T> = None;
    for time in times.rev() {
        if let Some(next) = next
            && next < *time
        {
            *time = next;
        }
        next = Some(*time);
    }
}

fn add(lines: &mut VecDeque<Line>, most: usize, new: impl IntoIterator<Item = Line>) {
    lines.extend(new);
    lines.drain(..lines.len().saturating_sub(most));
}

fn line(at: Duration, words: &str) -> String {
    format!("{:10.6}  {words}", at.as_secs_f64())
}

/// The maximum number of steps in a story. If a story gets longer, the oldest steps that concern only ballots or faults
/// are removed first.
const MAX_FRAMES: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Bearing {
    /// The step or message changes nothing, or is a repetition.
    None,
    /// The step or message is about ballots, or the event is a fault.
    Ballots,
    /// The step or message is about the instances that the story shows.
    Instances,
}

#[derive(Debug)]
pub(super) struct StoryBuilder {
    at: Instance,
    /// The members of each epoch.
    members: BTreeMap<u32, Members>,
    /// For each epoch that is closed, the first instance of the next. What it has chosen from there on is void.
    ends: BTreeMap<u32, Instance>,
    /// The role of each lane: the founders, and then the others as they appear.
    parties: Vec<Party>,
    now: Vec<Picture>,
    /// The votes of each epoch.
    votes: BTreeMap<u32, Facts>,
    /// The messages that the story shows, each with its number. The key consists of the message, and of the lanes in
    /// which the story draws the sender and the receiver.
    sent: BTreeMap<(usize, usize, Message), usize>,
    heard: BTreeSet<usize>,
    frames: Vec<(Bearing, Frame)>,
    /// The last step, if the story does not show it yet. If the run fails at the last step, the story adds this step.
    last: Option<(Duration, usize, Cause)>,
    clients: ShortNames,
}

/// Short names for clients, whose real ids have up to 40 digits. Clients are numbered in the order of their appearance.
#[derive(Debug, Default)]
struct ShortNames(Vec<String>);

impl ShortNames {
    fn shorten(&mut self, text: &str) -> String {
        let mut parts = text.split('C');
        let mut short = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let digits = part.find(|it: char| !it.is_ascii_digit()).unwrap_or(part.len());
            let (name, rest) = part.split_at(digits);
            short.push('C');
            if !name.is_empty() {
                let known = self.0.iter().position(|known| known == name);
                let place = known.unwrap_or(self.0.len());
                if known.is_none() {
                    self.0.push(name.to_owned());
                }
                short.push_str(&(place + 1).to_string());
            }
            short.push_str(rest);
        }
        short
    }

    fn shorten_cell(&mut self, cell: &mut Cell) {
        cell.decree = self.shorten(&cell.decree);
    }
}

impl StoryBuilder {
    pub(super) fn new(config: &ClusterConfig, at: Instance) -> Result<Self, MembersError> {
        let parties: Vec<Party> = config.parties().map(|(party, _)| party).collect();
        Ok(StoryBuilder {
            at,
            members: BTreeMap::from([(0, config.roster()?)]),
            now: parties.iter().map(not_started).collect(),
            parties,
            ends: BTreeMap::new(),
            votes: BTreeMap::new(),
            sent: BTreeMap::new(),
            heard: BTreeSet::new(),
            frames: Vec::new(),
            last: None,
            clients: ShortNames::default(),
        })
    }

    fn lane(&self, party: Party) -> Option<usize> {
        self.parties.iter().position(|other| *other == party)
    }

    /// Returns the lane of a role, and adds one for a role that has joined. Clients have none.
    fn lane_for(&mut self, party: Party) -> Option<usize> {
        if party != Party::Client && !self.parties.contains(&party) {
            self.parties.push(party);
            self.now.push(not_started(&party));
            for (_, frame) in &mut self.frames {
                frame.actors.push(not_started(&party));
            }
        }
        self.lane(party)
    }

    fn lose_sight_of(&mut self, role: Party) {
        if let Some(now) = self.lane(role).and_then(|lane| self.now.get_mut(lane)) {
            *now = picture::not_recorded(matches!(role, Party::Acceptor(_)));
        }
    }

    pub(super) fn happen(&mut self, at: Duration, words: &str) {
        let frame = self.frame(at, words);
        self.show(Bearing::Ballots, frame);
    }

    pub(super) fn end(&mut self, at: Duration, role: Party) {
        let Some(lane) = self.lane(role) else { return };
        let Some(now) = self.now.get_mut(lane).filter(|picture| picture.is_up()) else { return };
        *now = now.clone().ended();
        let frame = self.frame(at, &format!("the process of {role} ends"));
        self.show(Bearing::Ballots, Frame { actor: Some(lane), down: true, ..frame });
    }

    pub(super) fn step(&mut self, at: Duration, step: &Step) {
        let by = Party::of(step.by);
        self.count(by, step);
        let (Some(lane), Some(told)) = (self.lane_for(by), &step.traced) else { return };
        let TracedStep { cause, saved, sent, after } = told;
        let heard = match cause {
            Cause::Heard(from, message) => {
                let from = self.lane(*from);
                from.and_then(|from| self.sent.get(&(from, lane, message.clone())).copied())
            }
            Cause::Start | Cause::Waited(_) => None,
        };
        let of_heard = match cause {
            Cause::Heard(_, message) if heard.is_some_and(|it| self.heard.insert(it)) => {
                bearing(message, self.at)
            }
            _ => Bearing::None,
        };
        let of_change = after.clone().map_or(Bearing::None, |after| self.change(lane, after));
        let saved = self.save(by, saved);
        let (of_sent, sent, told) = self.send(lane, sent);
        let matters = of_heard.max(of_change).max(of_sent);
        if matters == Bearing::None {
            self.last = Some((at, lane, cause.clone()));
            return;
        }
        let frame = self.frame(at, &cause.in_words(by));
        let saved = saved.into_iter().chain(told).collect();
        self.show(matters, Frame { actor: Some(lane), heard, saved, sent, ..frame });
    }

    /// Records the votes that an acceptor casts now, or has found on disk, and the members of an epoch that it begins.
    fn count(&mut self, by: Party, step: &Step) {
        let Party::Acceptor(acceptor) = by else { return };
        let shown = shown_around(self.at);
        let near = step.voted.iter().filter(|vote| shown.contains(&vote.instance));
        let votes = self.votes.entry(step.epoch).or_default();
        votes.extend(near.map(|vote| Fact::Cast(acceptor, vote.clone())));
        for record in step.traced.iter().flat_map(|traced| &traced.saved) {
            if let Record::Began(epoch) = record.parts().1
                && let Some(members) = epoch.roster().and_then(|roster| roster.members())
            {
                self.members.insert(epoch.number, members);
                self.ends.insert(epoch.number.saturating_sub(1), epoch.begin);
            }
        }
    }

    /// Updates the picture of an actor, and returns how relevant the change is.
    fn change(&mut self, lane: usize, mut after: Picture) -> Bearing {
        after.cells().iter_mut().for_each(|cell| self.clients.shorten_cell(cell));
        let Some(now) = self.now.get_mut(lane).filter(|now| **now != after) else {
            return Bearing::None;
        };
        let same = now.cells() == after.cells();
        *now = after;
        if same { Bearing::Ballots } else { Bearing::Instances }
    }

    fn save(&mut self, by: Party, records: &[Record]) -> Vec<String> {
        let shown = shown_around(self.at);
        let matters = |record: &&Record| match record.parts().1 {
            Record::In(..) | Record::Began(_) | Record::Released(_) => false,
            Record::Voted(_) | Record::VotedBatch(_) => {
                record.votes().any(|vote| shown.contains(&vote.instance))
            }
            Record::Trimmed(_) | Record::Snapshot(_) | Record::Machine(_) => false,
            Record::Round(_) | Record::Promised(_) => true,
        };
        let saved = records.iter().filter(matters);
        saved.map(|record| self.clients.shorten(&format!("{by} saves: {record}"))).collect()
    }

    /// Selects those messages that an actor sends for the first time, and that matter to the story. The function
    /// describes only messages to clients in words, because the story draws messages between roles as arrows.
    fn send(
        &mut self,
        from: usize,
        sent: &[(Party, Message)],
    ) -> (Bearing, Vec<story::Message>, Vec<String>) {
        let (mut most, mut new, mut told) = (Bearing::None, Vec::new(), Vec::new());
        for (to, message) in sent {
            let bearing = bearing(message, self.at);
            if bearing == Bearing::None {
                continue;
            }
            let words = self.clients.shorten(&message.to_string());
            let Some(to) = self.lane_for(*to) else {
                told.push(format!("a client is told: {words}"));
                continue;
            };
            let number = self.sent.len();
            if *self.sent.entry((from, to, message.clone())).or_insert(number) == number {
                new.push(story::Message { number, from, to, words });
                most = most.max(bearing);
            }
        }
        (most, new, told)
    }

    fn chosen(&self) -> Vec<Cell> {
        let mut cells = Vec::new();
        for (epoch, votes) in &self.votes {
            let Some(members) = self.members.get(epoch) else { continue };
            let mut all = chosen(members, votes);
            all.retain(|(instance, ..)| self.ends.get(epoch).is_none_or(|end| instance < end));
            cells.extend(all.iter().map(picture::cell_of_choice));
        }
        cells
    }

    fn frame(&mut self, at: Duration, words: &str) -> Frame {
        let mut chosen = self.chosen();
        chosen.iter_mut().for_each(|cell| self.clients.shorten_cell(cell));
        Frame {
            at: Some(at.as_secs_f64()),
            event: self.clients.shorten(words),
            actors: self.now.clone(),
            chosen,
            verdicts: checked_properties().map(|_| Verdict::Holds).collect(),
            ..Frame::default()
        }
    }

    fn show(&mut self, bearing: Bearing, frame: Frame) {
        self.last = None;
        self.frames.push((bearing, frame));
        if self.frames.len() > MAX_FRAMES {
            let spare = self.frames.iter().position(|(bearing, _)| *bearing < Bearing::Instances);
            self.frames.remove(spare.unwrap_or_default());
        }
    }

    pub(super) fn finish(mut self, failure: Option<&Failure>) -> Story {
        if let (Some(_), Some((at, lane, cause))) = (failure, self.last.take()) {
            let by = self.parties.get(lane).copied().unwrap_or(Party::Client);
            let frame = self.frame(at, &cause.in_words(by));
            self.show(Bearing::Instances, Frame { actor: Some(lane), ..frame });
        }
        put_in_order(self.frames.iter_mut().map(|(_, frame)| &mut frame.at));
        let broken = failure.map_or(&[][..], |failure| &failure.broken);
        let broken: Vec<_> =
            broken.iter().map(|(name, words)| (*name, self.clients.shorten(words))).collect();
        let shown = shown_around(self.at);
        let mut story = Story {
            legend: format!(
                "Shown is what has a bearing on the instances {} to {}, in {MAX_FRAMES} steps at most, without heartbeats \
                 and what is sent again. A property is marked as holding as long as no step has violated it. C1 is \
                 the first client that is heard of, C1#0 its first command",
                shown.start,
                shown.end.0 - 1
            ),
            actors: self.parties.iter().map(ToString::to_string).collect(),
            properties: checked_properties().map(|property| held_of(property, false)).collect(),
            frames: self.frames.into_iter().map(|(_, frame)| frame).collect(),
            ..Story::default()
        };
        broken.into_iter().for_each(|(name, words)| story.violate(name, words));
        story
    }
}

fn not_started(party: &Party) -> Picture {
    match party {
        Party::Acceptor(_) => picture::no_acceptor(),
        Party::Leader(_) | Party::Client => Picture::no_leader(),
    }
}

fn bearing(message: &Message, at: Instance) -> Bearing {
    let (_, message) = message.parts();
    let Range { start, end } = shown_around(at);
    let is_near = |from: Instance, until: Instance| from < end && start < until;
    let near = match message {
        Message::Accept(run) | Message::Accepted(run) => is_near(run.first, run.end()),
        Message::CatchUp { from, until } => is_near(*from, *until),
        Message::Chosen { first, decrees, .. } => {
            is_near(*first, Instance(first.0 + decrees.len() as u64))
        }
        Message::Reply { done, .. } => is_near(done.instance, done.instance.next()),
        Message::Promise { votes, .. } => {
            votes.iter().any(|vote| is_near(vote.instance, vote.instance.next()))
        }
        _ => false,
    };
    match message {
        _ if near => Bearing::Instances,
        Message::Prepare { .. }
        | Message::Promise { .. }
        | Message::Nack { .. }
        | Message::Candidacy { .. }
        | Message::Handover { .. } => Bearing::Ballots,
        _ => Bearing::None,
    }
}

#[cfg(test)]
mod tests {
    use crate::model::simulation::cluster::endpoint::Carriage;
    use synod_paxos::{AcceptorId, Ballot};

    use super::*;
    use crate::model::simulation::cluster::endpoint::Sent;
    use crate::wire::{Header, encode_one};

    /// After a failed turn, the trace must show only those messages that were really sent.
    #[test]
    fn what_was_not_saved_or_sent_is_not_told() {
        let to = Party::Acceptor(AcceptorId(0));
        let [sent, unsent] = [1, 2].map(|round| {
            let ballot = Ballot { round, ..Ballot::NONE };
            Message::Candidacy { ballot }
        });
        let told = TracedStep {
            cause: Cause::Start,
            saved: vec![Record::Round(1)],
            sent: vec![(to, sent.clone()), (to, unsent)],
            after: Some(Picture::no_leader()),
        };
        let step = Step { traced: Some(told), ..Step::default() };
        let bytes = encode_one(Header::NOBODYS, &sent).unwrap();
        let left = Step::cut_off(
            vec![step],
            &[Sent { at: Duration::ZERO, to: 0, bytes, by: Carriage::Memory }],
        );
        let told = left.into_iter().find_map(|step| step.traced).unwrap();
        assert_eq!((told.saved, told.sent, told.after), (vec![], vec![(to, sent)], None));
    }

    #[test]
    fn clients_are_numbered_as_they_come_and_other_words_stay() {
        let mut names = ShortNames::default();
        let long = "C78280550149758537498232844088101181435";
        assert_eq!(names.shorten(&format!("CatchUp for {long}#7")), "CatchUp for C1#7");
        assert_eq!(names.shorten(&format!("C1#0, C, {long}")), "C2#0, C, C1");
    }
}
