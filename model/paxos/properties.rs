//! The properties of the protocol, which say what must hold, what must be reachable, and what must stay reachable.
//!
//! Each property searches the facts, and describes its finding in words. The [`Kind`] of the property says whether a
//! finding is a violation, an example, or a goal.

use std::fmt;

use synod_checker::engine::observe::{Judged, Scope};
use synod_paxos::Members;

use super::application::{done_but_missing, half_applied, not_once, read_is_ahead};
use super::epochs::{
    self, begun_wrongly, has_later, learner_campaigns, next_epoch_decides, strays_from_the_chain,
    void_chosen,
};
use super::facts::{Fact, Facts, Topic};
use super::findings::*;
use super::linearizability::{
    no_order_explains, read_goes_back, read_sees_command, stale_read, what_came_first,
    what_reads_must_see,
};
use super::progress;
use super::terms::{applied_out_of_term, two_terms_work};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A finding is a violation. There must be no finding in any reachable state, or in any step from a reachable
    /// state.
    Always,
    /// A finding is a violation. There must be no finding in any reachable state. The property also uses facts that the
    /// checker remembers from the run. A property with remembered facts needs a separate search, since the remembered
    /// facts become part of the state.
    AlwaysWithHistory,
    /// A finding is an example. There must be a finding in some reachable state. If no state is an example, the system
    /// is too small to show anything.
    Sometimes,
    /// A finding means that the run has reached a goal. From every reachable state, some path must lead to a state with
    /// a finding.
    AlwaysReachable,
    /// A finding means that the run has reached a goal. Every fair run must reach a state with a finding. In a fair
    /// run, every delivery, timer or recovery that stays possible for ever happens at some point. A fair run does not
    /// need to contain any crashes.
    Eventually,
}

impl Kind {
    /// Returns true if a finding is a goal, so that only the runs from a state can show a violation.
    pub fn is_goal(self) -> bool {
        matches!(self, Kind::AlwaysReachable | Kind::Eventually)
    }

    pub fn name(self) -> &'static str {
        match self {
            Kind::Always => "always",
            Kind::AlwaysWithHistory => "throughout",
            Kind::Sometimes => "sometimes",
            Kind::AlwaysReachable => "stays possible",
            Kind::Eventually => "eventually",
        }
    }
}

#[derive(Debug)]
pub struct Property {
    /// The name of the property, which is the same in reports, mutants and proofs.
    pub name: &'static str,
    pub kind: Kind,
    pub topics: &'static [Topic],
    pub finds: Find,
    /// True if the property judges proposals one by one. If a property judges proposals one by one, the checker may
    /// judge each ballot and instance separately on decision diagrams.
    pub one_by_one: bool,
    /// Returns the facts to remember after a step. The arguments are the facts before the step and the facts after the
    /// step.
    pub remember: fn(&Members, before: &Facts, after: &Facts) -> Vec<Fact>,
}

#[derive(Clone, Copy, Debug)]
#[allow(clippy::enum_variant_names, reason = "each reads as where it is found")]
pub enum Find {
    InStates(fn(&Members, &Facts) -> Judged<String>),
    /// The predicate judges one actor at a time, together with the messages that the actor has sent.
    InEachActor(fn(&Members, &Facts) -> Judged<String>),
    InEachActorBy(&'static Judge),
    InSteps(fn(&Members, &StepSeen<'_>) -> Judged<String>),
}

type JudgeFacts = dyn Fn(&Facts) -> Judged<String> + Send + Sync;

pub struct Judge(pub Box<JudgeFacts>);

impl fmt::Debug for Judge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Judge")
    }
}

#[derive(Clone, Copy, Debug)]
pub struct StepSeen<'f> {
    /// All facts about the state before the step.
    pub all: &'f Facts,
    /// The facts about the acting actor before the step.
    pub before: &'f Facts,
    /// The facts about the acting actor after the step.
    pub after: &'f Facts,
}

impl<'f> StepSeen<'f> {
    pub fn news(&self) -> impl Iterator<Item = &'f Fact> + use<'f> {
        self.after.difference(self.before)
    }
}

impl Property {
    const fn new(
        name: &'static str,
        kind: Kind,
        topics: &'static [Topic],
        find: fn(&Members, &Facts) -> Judged<String>,
    ) -> Self {
        Property::that(name, kind, topics, Find::InStates(find))
    }

    const fn of_each(
        name: &'static str,
        topics: &'static [Topic],
        find: fn(&Members, &Facts) -> Judged<String>,
    ) -> Self {
        Property::that(name, Kind::Always, topics, Find::InEachActor(find))
    }

    pub(super) const fn that(
        name: &'static str,
        kind: Kind,
        topics: &'static [Topic],
        finds: Find,
    ) -> Self {
        let remember = |_: &Members, _: &Facts, _: &Facts| Vec::new();
        Property { name, kind, topics, finds, one_by_one: false, remember }
    }

    pub(super) const fn one_by_one(self) -> Self {
        Property { one_by_one: true, ..self }
    }

    pub fn judge(&self, members: &Members, facts: &Facts) -> Judged<String> {
        match self.finds {
            Find::InStates(find) | Find::InEachActor(find)
                if has_later(facts) && !self.topics.contains(&Topic::Epochs) =>
            {
                epochs::each(members, self.topics, [facts], |members, [facts]| find(members, facts))
            }
            Find::InStates(find) | Find::InEachActor(find) => find(members, facts),
            Find::InEachActorBy(judge) => judge.0(facts),
            Find::InSteps(_) => Judged::Nothing,
        }
    }

    pub fn judge_step(&self, members: &Members, step: &StepSeen<'_>) -> Judged<String> {
        match self.finds {
            Find::InStates(_) | Find::InEachActor(_) | Find::InEachActorBy(_) => Judged::Nothing,
            Find::InSteps(find) if has_later(step.all) || has_later(step.after) => epochs::each(
                members,
                self.topics,
                [step.all, step.before, step.after],
                |members, [all, before, after]| find(members, &StepSeen { all, before, after }),
            ),
            Find::InSteps(find) => find(members, step),
        }
    }

    /// Returns true for a property of [`progress`], which goes on from a state beyond the bounds of its system.
    pub fn is_of_progress(&self) -> bool {
        matches!(self.topics, [Topic::Probed | Topic::Calm])
    }

    pub fn looks_at(&self) -> Scope {
        match self.finds {
            Find::InStates(_) => Scope::States,
            Find::InEachActor(_) | Find::InEachActorBy(_) => Scope::EachActor,
            Find::InSteps(_) => Scope::Steps,
        }
    }

    /// Adds to the property a function that selects the facts to remember. Only predicates that judge states may use
    /// remembered facts.
    const fn remembering(self, remember: fn(&Members, &Facts, &Facts) -> Vec<Fact>) -> Self {
        assert!(matches!((self.kind, self.finds), (Kind::AlwaysWithHistory, Find::InStates(_))));
        Property { remember, ..self }
    }
}

/// All properties of the protocol. Every system is checked against all properties of kind [`Kind::Always`]. Properties
/// about snapshots or epochs apply only to systems that have them.
pub static PROPERTIES: [Property; 59] = [
    Property::new("one value per instance", Kind::Always, &[Topic::Cast], two_values_chosen),
    Property::new(
        "only what is chosen is learned",
        Kind::Always,
        &[Topic::Cast, Topic::Learned],
        learned_but_not_chosen,
    ),
    Property::new(
        "only what was submitted is chosen",
        Kind::Always,
        &[Topic::Cast, Topic::Submitted],
        chosen_but_not_submitted,
    ),
    Property::new(
        "one value per ballot",
        Kind::Always,
        &[Topic::Cast, Topic::Proposed],
        two_values_in_a_ballot,
    ),
    Property::of_each(
        "memory never goes back",
        &[Topic::Voted, Topic::Promised],
        said_but_not_remembered,
    ),
    Property::of_each("nothing is applied twice", &[Topic::Applied, Topic::Learned], applied_twice),
    Property::of_each(
        "every chosen command is applied",
        &[Topic::Applied, Topic::Learned, Topic::Late],
        chosen_but_not_applied,
    ),
    Property::new(
        "done is chosen and applied",
        Kind::Always,
        &[Topic::Cast, Topic::Learned, Topic::Applied, Topic::Answered, Topic::Settled],
        done_but_not_applied,
    ),
    Property::new(
        "rejected is never done",
        Kind::Always,
        &[Topic::Learned, Topic::Applied, Topic::Settled],
        rejected_but_done,
    ),
    Property::new(
        "unknown only if sent and not answered",
        Kind::Always,
        &[Topic::Requested, Topic::Settled],
        unknown_but_never_sent,
    ),
    Property::new(
        "only what has ended is acknowledged",
        Kind::Always,
        &[Topic::Submitted, Topic::Requested, Topic::Settled],
        unended_but_acknowledged,
    ),
    Property::new("one answer per request", Kind::Always, &[Topic::Answered], two_answers),
    Property::new(
        "equal logs, equal histories",
        Kind::Always,
        &[Topic::Executed],
        histories_differ,
    ),
    Property::of_each(
        "no gap is left",
        &[Topic::Neglected, Topic::Primary, Topic::Proposed],
        neglected_instance,
    ),
    Property::of_each(
        "no request is forgotten",
        &[Topic::Forgotten, Topic::Primary, Topic::Proposed],
        forgotten_request,
    ),
    Property::new(
        "what is trimmed is kept",
        Kind::Always,
        &[Topic::Snapshots],
        trimmed_but_not_kept,
    ),
    Property::new("one snapshot per instance", Kind::Always, &[Topic::Snapshots], snapshots_differ),
    Property::new(
        "what was chosen stays chosen",
        Kind::AlwaysWithHistory,
        &[Topic::Cast],
        chosen_otherwise_before,
    )
    .remembering(what_is_chosen),
    Property::new(
        "clients see one order",
        Kind::AlwaysWithHistory,
        &[Topic::Submitted, Topic::Requested, Topic::Answered],
        no_order_explains,
    )
    .remembering(what_came_first),
    Property::new("a command is chosen", Kind::Sometimes, &[Topic::Cast], command_chosen),
    Property::new("two primaries at once", Kind::Sometimes, &[Topic::Primary], two_primaries),
    Property::new(
        "a gap is filled by a no-op",
        Kind::Sometimes,
        &[Topic::Cast],
        noop_below_a_command,
    ),
    Property::new(
        "a recovered acceptor votes",
        Kind::Sometimes,
        &[Topic::Cast, Topic::Recovered],
        vote_since_recovery,
    ),
    Property::new(
        "a command is chosen at two instances",
        Kind::Sometimes,
        &[Topic::Cast],
        chosen_at_two_instances,
    ),
    Property::new("a request is answered", Kind::Sometimes, &[Topic::Answered], request_answered),
    Property::new("an acceptor makes up for a vote", Kind::Sometimes, &[Topic::Cast], made_up_for),
    Property::new("a session has expired", Kind::Sometimes, &[Topic::Late], too_late),
    Property::new("a reply is not kept", Kind::Sometimes, &[Topic::Answered], reply_not_kept),
    Property::new("a request is rejected", Kind::Sometimes, &[Topic::Settled], request_rejected),
    Property::new("an outcome is unknown", Kind::Sometimes, &[Topic::Settled], outcome_unknown),
    Property::new(
        "a client that came late is served",
        Kind::Sometimes,
        &[Topic::Answered],
        late_client_served,
    ),
    Property::new("an answer is forgotten", Kind::Sometimes, &[Topic::Refused], answer_forgotten),
    Property::new("two leaders have equal logs", Kind::Sometimes, &[Topic::Executed], equal_logs),
    Property::new(
        "a primary steps down",
        Kind::Sometimes,
        &[Topic::Proposed, Topic::Primary],
        stepped_down,
    ),
    Property::new("an acceptor trims", Kind::Sometimes, &[Topic::Snapshots], acceptor_trims),
    Property::new(
        "a leader goes on from a snapshot",
        Kind::Sometimes,
        &[Topic::Snapshots, Topic::Applied],
        leader_resumes,
    ),
    Property::new(
        "every command can still be chosen",
        Kind::AlwaysReachable,
        &[Topic::Cast, Topic::Submitted],
        all_submitted_are_chosen,
    ),
    Property::new(
        "a stable leader's commands are chosen",
        Kind::Eventually,
        &[Topic::Cast, Topic::Insisted],
        all_insisted_are_chosen,
    ),
    Property::new(
        "every request is answered",
        Kind::Eventually,
        &[Topic::Requested, Topic::Answered],
        all_requests_are_answered,
    ),
    Property::new(
        "one log through all epochs",
        Kind::Always,
        &[Topic::Epochs, Topic::Cast, Topic::Log],
        strays_from_the_chain,
    ),
    Property::new(
        "named disks begin an epoch empty",
        Kind::Always,
        &[Topic::Epochs, Topic::Cast, Topic::Proposed],
        begun_wrongly,
    ),
    Property::new("a void decree is chosen", Kind::Sometimes, CHAIN, void_chosen),
    Property::new("the next epoch decides", Kind::Sometimes, CHAIN, next_epoch_decides),
    Property::new("the next epoch can begin", Kind::AlwaysReachable, CHAIN, next_epoch_decides),
    Property::new(
        "reads see all that was applied",
        Kind::AlwaysWithHistory,
        &[Topic::Reads, Topic::Log],
        stale_read,
    )
    .remembering(what_reads_must_see),
    Property::new("a read sees a command", Kind::Sometimes, &[Topic::Reads], read_sees_command),
    Property::new("a primary is elected", Kind::Sometimes, &[Topic::Primary], primary_elected),
    Property::new(
        "a leader without a quorum steps down",
        Kind::Eventually,
        &[Topic::Follower],
        all_follow,
    ),
    Property::new(
        "only who hears a quorum campaigns",
        Kind::Always,
        &[Topic::Campaigns],
        campaign_without_quorum,
    ),
    Property::new(
        "all votes can still become right",
        Kind::AlwaysReachable,
        &[Topic::Cast, Topic::Voted],
        all_votes_are_right,
    ),
    Property::new(
        "a client reads what it was told",
        Kind::Always,
        &[Topic::OwnReads],
        read_goes_back,
    ),
    Property::new(
        "a learner never campaigns",
        Kind::Always,
        &[Topic::Campaigns, Topic::Epochs],
        learner_campaigns,
    ),
    Property::of_each("half a command is never applied", &[Topic::Machine], half_applied),
    Property::of_each("a machine has each command once", &[Topic::Machine], not_once),
    Property::new(
        "what is done has reached the machine",
        Kind::Always,
        &[Topic::Machine, Topic::Settled],
        done_but_missing,
    ),
    Property::of_each("a read shows the log up to its instance", &[Topic::Shown], read_is_ahead),
    Property::new(
        "a primary can still lose its quorum",
        Kind::AlwaysReachable,
        &[Topic::Follower],
        all_follow,
    ),
    Property::of_each("a deposed primary's work has no effect", TERMS, applied_out_of_term),
    Property::new("two primaries work in turn", Kind::Sometimes, TERMS, two_terms_work),
];

const TERMS: &[Topic] = &[Topic::Terms, Topic::Applied, Topic::Learned];

const CHAIN: &[Topic] = &[Topic::Epochs, Topic::Cast];

pub fn property(name: &str) -> Option<&'static Property> {
    PROPERTIES.iter().chain(progress::properties()).find(|property| property.name == name)
}
