//! The predicates of all properties. Each predicate is a function that judges facts, and describes its finding in
//! words.
//!
//! Because each predicate iterates over the things that it judges, it always reports correctly whether there was
//! anything to judge.

use std::collections::{BTreeMap, BTreeSet};

use synod_checker::engine::observe::Judged;
use synod_paxos::{
    AcceptorId, AcceptorSet, Answer, Ballot, Command, Decree, Done, Executor, Instance, LeaderId,
    Members, Outcome, Refusal, RequestId, Snapshot, Vote,
};

use super::application::Applied;
use super::facts::{Fact, Facts, Memory, RequestName};

// Properties about agreement, the memory of acceptors, and the execution of decrees.

pub(super) fn two_values_chosen(members: &Members, facts: &Facts) -> Judged<String> {
    let chosen = chosen(members, facts);
    let by = |c: &Choice<'_>| format!("{} was chosen under {} by {}", c.1, c.2, c.3);
    let each = chosen.iter().map(|one| {
        let two = chosen.iter().find(|two| one.0 == two.0 && one.1 < two.1)?;
        Some(format!("instance {}: {}, and {}", one.0, by(one), by(two)))
    });
    each.collect()
}

pub(super) fn learned_but_not_chosen(members: &Members, facts: &Facts) -> Judged<String> {
    let chosen = chosen(members, facts);
    let learned = facts.iter().filter_map(|fact| match fact {
        Fact::Learned(leader, instance, decree) => Some((leader, *instance, decree)),
        _ => None,
    });
    let each = learned.map(|(leader, instance, decree)| {
        (!is_chosen(&chosen, instance, decree))
            .then(|| format!("{leader} takes {decree} to be chosen at {instance}, which it is not"))
    });
    each.collect()
}

pub(super) fn chosen_but_not_submitted(members: &Members, facts: &Facts) -> Judged<String> {
    let chosen = chosen(members, facts);
    let each = commands(&chosen).map(|(instance, command)| {
        let submitted = |fact: &Fact| matches!(fact, Fact::Submitted(other) if other == command);
        (!facts.iter().any(submitted))
            .then(|| format!("{command} is chosen at {instance}, but nobody has submitted it"))
    });
    each.collect()
}

pub(super) fn two_values_in_a_ballot(_: &Members, facts: &Facts) -> Judged<String> {
    let mut seen: BTreeMap<(Instance, Ballot), &Decree> = BTreeMap::new();
    let votes = facts.iter().filter_map(|fact| match fact {
        Fact::Proposed(vote) | Fact::Cast(_, vote) => Some(vote),
        _ => None,
    });
    let each = votes.map(|Vote { instance, ballot, decree }| {
        let first = *seen.entry((*instance, *ballot)).or_insert(decree);
        (first != decree)
            .then(|| format!("ballot {ballot} has both {first} and {decree} at {instance}"))
    });
    each.collect()
}

/// Finds an acceptor whose memory or disk contradicts a promise or a vote that the acceptor has sent.
pub(super) fn said_but_not_remembered(_: &Members, facts: &Facts) -> Judged<String> {
    let memories = facts.iter().filter_map(|fact| match fact {
        Fact::Promised(acceptor, memory, promised) => Some((acceptor, *memory, promised)),
        _ => None,
    });
    let pairs = memories.flat_map(|memory| facts.iter().map(move |said| (memory, said)));
    let each = pairs.filter_map(|((acceptor, memory, promised), said)| match said {
        Fact::SaidPromised(who, ballot) if who == acceptor => {
            Some((ballot > promised).then(|| {
                format!("{acceptor} has promised {ballot}, but now its promise is {promised}")
            }))
        }
        Fact::SaidVoted(who, vote) if who == acceptor => {
            let Vote { instance, ballot, decree } = vote;
            let last = last_vote(facts, *acceptor, memory, vote);
            let is_gone = last < *ballot && !is_trimmed(facts, *acceptor, memory, *instance);
            Some(is_gone.then(|| {
                format!(
                    "{acceptor} has reported a vote for {decree} at {instance} under {ballot}, but \
                     the ballot of its last vote there is {last}"
                )
            }))
        }
        _ => None,
    });
    each.collect()
}

fn is_trimmed(facts: &Facts, acceptor: AcceptorId, memory: Memory, instance: Instance) -> bool {
    facts.iter().any(|fact| match fact {
        Fact::Trimmed(who, of, until) => (*who, *of) == (acceptor, memory) && instance < *until,
        _ => false,
    })
}

fn last_vote(facts: &Facts, acceptor: AcceptorId, memory: Memory, like: &Vote) -> Ballot {
    let ballot = |fact: &Fact| match fact {
        Fact::Voted(who, where_, vote)
            if (*who, *where_, vote.instance) == (acceptor, memory, like.instance) =>
        {
            Some(vote.ballot)
        }
        _ => None,
    };
    facts.iter().filter_map(ballot).max().unwrap_or(Ballot::NONE)
}

pub(super) fn learned(facts: &Facts) -> BTreeMap<(LeaderId, Instance), &Decree> {
    let learned = |fact| match fact {
        &Fact::Learned(leader, instance, ref decree) => Some(((leader, instance), decree)),
        _ => None,
    };
    facts.iter().filter_map(learned).collect()
}

fn applied(facts: &Facts) -> Vec<(LeaderId, Instance, Option<RequestId>)> {
    let learned = learned(facts);
    let request = |fact: &Fact| match fact {
        Fact::Applied(leader, _, instance) => {
            let decree = learned.get(&(*leader, *instance));
            Some((*leader, *instance, decree.and_then(|d| d.command()).map(|c| c.id)))
        }
        _ => None,
    };
    facts.iter().filter_map(request).collect()
}

/// Finds a request that was applied twice. Requests are compared by name, so two different commands with the same name
/// count as one request that was applied twice. Requests with the same name count as the same request, even if they
/// were sent under different leases.
pub(super) fn applied_twice(_: &Members, facts: &Facts) -> Judged<String> {
    let mut seen = BTreeMap::new();
    let each = applied(facts).into_iter().map(|(leader, instance, request)| {
        let request = request.map(RequestName::from);
        let first = seen.insert((leader, request), instance)?;
        let request = request.map_or("something unknown".to_owned(), |name| name.to_string());
        Some(format!("{leader} has applied {request} twice, at {first} and at {instance}"))
    });
    each.collect()
}

pub(super) fn chosen_but_not_applied(_: &Members, facts: &Facts) -> Judged<String> {
    let applied: BTreeSet<_> = applied(facts).into_iter().map(|(l, _, id)| (l, id)).collect();
    let learned = learned(facts);
    let due = learned.iter().filter_map(|((leader, instance), decree)| {
        let in_prefix = (0..=instance.0).map(Instance).all(|at| {
            learned.contains_key(&(*leader, at)) && !facts.contains(&Fact::Deferred(*leader, at))
        });
        let in_time = !facts.contains(&Fact::Late(*leader, *instance))
            && !facts.contains(&Fact::Waived(*leader, *instance))
            && !facts.contains(&Fact::OutOfTerm(*leader, *instance));
        let id = decree.view().filter(|command| command.is_for_machine())?.id;
        (in_prefix && in_time).then_some((*leader, instance, id))
    });
    let each = due.map(|(leader, instance, id)| {
        (!applied.contains(&(leader, Some(id)))).then(|| {
            format!("{leader} knows all up to {id}, chosen at {instance}, but has not applied it")
        })
    });
    each.collect()
}

/// Returns the primaries that have proposed something under their current ballots. A primary that has proposed
/// something could have neglected an instance or forgotten a request, unless earlier votes determined all its
/// proposals.
fn proposers(facts: &Facts) -> impl Iterator<Item = LeaderId> {
    let primaries = facts.iter().filter_map(|fact| match fact {
        Fact::Primary(leader, ballot) => Some((*leader, *ballot)),
        _ => None,
    });
    let proposed = |ballot| {
        facts.iter().any(|fact| matches!(fact, Fact::Proposed(vote) if vote.ballot == ballot))
    };
    primaries.filter(move |(_, ballot)| proposed(*ballot)).map(|(leader, _)| leader)
}

/// Finds an instance that a primary neglects. Leaders themselves compute which instances they neglect, so each fact
/// about a neglected instance is a violation.
pub(super) fn neglected_instance(_: &Members, facts: &Facts) -> Judged<String> {
    let neglected = facts.iter().filter_map(|fact| match fact {
        Fact::Neglected(leader, instance) => Some(Some(format!(
            "{leader} is primary and goes on behind instance {instance}, without proposing in it"
        ))),
        _ => None,
    });
    neglected.chain(proposers(facts).map(|_| None)).collect()
}

pub(super) fn forgotten_request(_: &Members, facts: &Facts) -> Judged<String> {
    let forgotten = facts.iter().filter_map(|fact| match fact {
        Fact::Forgotten(leader, id) => Some(Some(format!(
            "{leader} has taken {id} on, but neither waits to propose it, nor has proposed it, nor \
             knows it to be chosen"
        ))),
        _ => None,
    });
    forgotten.chain(proposers(facts).map(|_| None)).collect()
}

pub(super) fn what_is_chosen(members: &Members, _: &Facts, after: &Facts) -> Vec<Fact> {
    let chosen = chosen(members, after).into_iter();
    chosen.map(|(instance, decree, ..)| Fact::WasChosen(instance, decree.clone())).collect()
}

pub(super) fn chosen_otherwise_before(_: &Members, facts: &Facts) -> Judged<String> {
    let mut seen = BTreeMap::new();
    let was_chosen = facts.iter().filter_map(|fact| match fact {
        Fact::WasChosen(instance, decree) => Some((*instance, decree)),
        _ => None,
    });
    let each = was_chosen.map(|(instance, decree)| {
        let first = *seen.entry(instance).or_insert(decree);
        (first != decree).then(|| format!("{first} and {decree} were both chosen at {instance}"))
    });
    each.collect()
}

// Properties about the answers to clients, and about what leaders remember of these answers.

fn answers(facts: &Facts) -> impl Iterator<Item = (&RequestId, &Done)> {
    facts.iter().filter_map(|fact| match fact {
        Fact::Answered(id, done) => Some((id, done)),
        _ => None,
    })
}

/// Finds two different answers to the same request. An answer without a reply counts as equal to the same answer with a
/// reply, because leaders do not keep replies for ever.
pub(super) fn two_answers(_: &Members, facts: &Facts) -> Judged<String> {
    let mut seen = BTreeMap::new();
    let in_words = |Done { instance, position, answer }: &Done| {
        format!("at {instance} in position {position} with {answer}")
    };
    let each = answers(facts).map(|(id, done)| {
        // Facts are sorted, so an answer with a reply comes before an answer to the same request without the reply.
        let first: &Done = seen.entry(id).or_insert(done);
        let same_place = (first.instance, first.position) == (done.instance, done.position);
        (!same_place || !first.answer.agrees_with(&done.answer)).then(|| {
            format!("{id} was answered as done {}, and {}", in_words(first), in_words(done))
        })
    });
    each.collect()
}

fn executed(facts: &Facts) -> impl Iterator<Item = (LeaderId, &[Decree], &Executor)> {
    facts.iter().filter_map(|fact| match fact {
        Fact::Executed(leader, executed) => Some((*leader, &executed.0[..], &executed.1)),
        _ => None,
    })
}

/// Finds two leaders that have executed the same decrees with different results. The property judges something only if
/// two leaders have executed the same nonempty sequence of decrees.
pub(super) fn histories_differ(_: &Members, facts: &Facts) -> Judged<String> {
    let mut seen = BTreeMap::new();
    let each = executed(facts).filter_map(|(leader, log, history)| {
        let (first, same) = *seen.entry(log).or_insert((leader, history));
        let end = Instance(log.len() as u64);
        let agree = same == history
            || Applied::of_executor(same).agrees_on_disk(&Applied::of_executor(history), end);
        let differ = (!agree).then(|| {
            let (one, two) = (remembered(same), remembered(history));
            format!("after the same {log:?}, {first} remembers {one}, and {leader} {two}")
        });
        let nothing_yet = log.is_empty() && differ.is_none();
        (first != leader && !nothing_yet).then_some(differ)
    });
    each.collect()
}

fn remembered(history: &Executor) -> String {
    let sessions = history.sessions();
    let answers = sessions.answers().map(|(id, done)| format!("{id} with {}", done.answer));
    let answers: Vec<String> = answers.collect();
    if answers.is_empty() { "nothing".to_owned() } else { answers.join(", ") }
}

pub(super) fn equal_logs(_: &Members, facts: &Facts) -> Judged<String> {
    let mut seen = BTreeMap::new();
    let applied = executed(facts).filter(|(_, _, history)| !history.applied().is_empty());
    let each = applied.map(|(leader, log, _)| {
        let first = *seen.entry(log).or_insert(leader);
        (first != leader).then(|| format!("{first} and {leader} have both applied {log:?}"))
    });
    each.collect()
}

pub(super) fn reply_not_kept(_: &Members, facts: &Facts) -> Judged<String> {
    let each = answers(facts).map(|(id, Done { answer, .. })| {
        let not_kept = matches!(answer, Answer::NotKept(_));
        not_kept.then(|| format!("{id} was answered with {answer}"))
    });
    each.collect()
}

pub(super) fn answer_forgotten(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().filter_map(|fact| match fact {
        Fact::Refused(id, reason @ Refusal::Forgotten) => {
            Some(Some(format!("the client of {id} was told: {reason}")))
        }
        _ => None,
    });
    each.collect()
}

pub(super) fn request_answered(_: &Members, facts: &Facts) -> Judged<String> {
    let each = answers(facts);
    each.map(|(id, done)| Some(format!("{id} is answered as done at {}", done.instance))).collect()
}

// Properties about the outcomes that clients believe.

fn settled(facts: &Facts) -> impl Iterator<Item = (u128, RequestName, &Outcome)> {
    facts.iter().filter_map(|fact| match fact {
        Fact::Settled { asker, name, outcome } => Some((*asker, *name, outcome)),
        _ => None,
    })
}

pub(super) fn rejected_but_done(_: &Members, facts: &Facts) -> Judged<String> {
    let each = settled(facts).filter_map(|(_, name, outcome)| {
        let Outcome::Rejected(why) = outcome else { return None };
        let applied = applied(facts).into_iter();
        let mut done = applied.filter(|(.., id)| id.map(RequestName::from) == Some(name));
        Some(done.next().map(|(leader, instance, _)| {
            format!("{name} was rejected ({why}), and {leader} has applied it at {instance}")
        }))
    });
    each.collect()
}

/// Finds a request that counts as done although it was not applied. Replies are judged when leaders send them, since
/// the client may receive and believe any reply. What clients believe about their requests is judged as well, since a
/// client may assign a reply to the wrong request.
pub(super) fn done_but_not_applied(members: &Members, facts: &Facts) -> Judged<String> {
    let (chosen, learned) = (chosen(members, facts), learned(facts));
    let told = answers(facts).map(|(id, done)| (RequestName::from(*id), done));
    let taken = settled(facts).filter_map(|(_, name, outcome)| match outcome {
        Outcome::Done(done) => Some((name, done)),
        _ => None,
    });
    let each = told.chain(taken).map(|(name, Done { instance, position, .. })| {
        let mut commands = commands(&chosen);
        if !commands.any(|(i, command)| i == *instance && name == command.id.into()) {
            return Some(format!("{name} was told done at {instance}, where it is not chosen"));
        }
        let knows = |leader| (0..=instance.0).all(|i| learned.contains_key(&(leader, Instance(i))));
        let leaders = learned.keys().filter(|(leader, i)| i == instance && knows(*leader));
        let mut others = leaders.map(|(leader, _)| *leader);
        let leader = others
            .find(|leader| !facts.contains(&Fact::Applied(*leader, *position, *instance)))?;
        Some(format!(
            "{name} was told done at {instance} after {position} others, and {leader} has not applied \
             it so"
        ))
    });
    each.collect()
}

pub(super) fn unknown_but_never_sent(_: &Members, facts: &Facts) -> Judged<String> {
    let each = settled(facts).filter_map(|(asker, name, outcome)| {
        let Outcome::Unknown(why) = outcome else { return None };
        let mut requests = facts.iter().filter_map(|fact| match fact {
            Fact::Requested(id) => Some(RequestName::from(*id)),
            _ => None,
        });
        let mut own = settled(facts).filter(|(who, which, _)| (*who, *which) == (asker, name));
        let was_done = own.any(|(.., outcome)| matches!(outcome, Outcome::Done(_)));
        let never_sent = !requests.any(|request| request == name);
        let wrong =
            if never_sent { Some("was never sent") } else { was_done.then_some("was answered") };
        Some(wrong.map(|wrong| format!("of {name}, which {wrong}, its client was told: {why}")))
    });
    each.collect()
}

/// Finds a client that acknowledges a request although the request has not ended yet. Leaders forget the answers to
/// acknowledged requests, so it is dangerous to acknowledge a request too early.
pub(super) fn unended_but_acknowledged(_: &Members, facts: &Facts) -> Judged<String> {
    let requests = || {
        facts.iter().filter_map(|fact| match fact {
            Fact::Requested(id) => Some(*id),
            _ => None,
        })
    };
    let commands = facts.iter().filter_map(|fact| match fact {
        Fact::Submitted(command) if requests().any(|id| id == command.id) => Some(command),
        _ => None,
    });
    let each = commands.map(|Command { id, acknowledged, .. }| {
        let ended = |id: RequestId| settled(facts).any(|(_, name, _)| name == id.into());
        let mut earlier =
            requests().filter(|other| other.client == id.client && other.sequence < *acknowledged);
        let open = earlier.find(|other| !ended(*other))?;
        Some(format!("{id} acknowledges {open}, which has not ended"))
    });
    each.collect()
}

pub(super) fn request_rejected(_: &Members, facts: &Facts) -> Judged<String> {
    let each = settled(facts).map(|(_, name, outcome)| match outcome {
        Outcome::Rejected(why) => Some(format!("{name} is rejected: {why}")),
        _ => None,
    });
    each.collect()
}

pub(super) fn outcome_unknown(_: &Members, facts: &Facts) -> Judged<String> {
    let each = settled(facts).map(|(_, name, outcome)| match outcome {
        Outcome::Unknown(why) => Some(format!("of {name} its client knows nothing: {why}")),
        _ => None,
    });
    each.collect()
}

/// Finds an answered request whose client got its lease after instance 0.
pub(super) fn late_client_served(_: &Members, facts: &Facts) -> Judged<String> {
    let each = answers(facts).map(|(id, done)| {
        let late = id.client.lease_start > Instance(0);
        late.then(|| {
            format!("{id}, of a lease from {}, is done at {}", id.client.lease_start, done.instance)
        })
    });
    each.collect()
}

// Properties about snapshots, and about the votes that acceptors delete because of snapshots.

fn kept(facts: &Facts) -> impl Iterator<Item = (LeaderId, &Snapshot)> {
    facts.iter().filter_map(|fact| match fact {
        Fact::Kept(leader, snapshot) => Some((*leader, &**snapshot)),
        _ => None,
    })
}

/// Returns the acceptors that have deleted votes, each with the first instance whose vote the acceptor has kept.
fn dropped(facts: &Facts) -> impl Iterator<Item = (AcceptorId, Instance)> {
    facts.iter().filter_map(|fact| match fact {
        Fact::Trimmed(acceptor, _, until) => Some((*acceptor, *until)),
        _ => None,
    })
}

/// Finds an acceptor that deleted votes before a majority of the leaders had a snapshot of the chosen decrees. If an
/// acceptor deletes votes too early, crashes of some leaders could make it impossible to learn the chosen decrees.
pub(super) fn trimmed_but_not_kept(members: &Members, facts: &Facts) -> Judged<String> {
    // Not `Members::copies`: a fault there would excuse itself.
    let needed = members.electable().count() / 2 + 1;
    let each = dropped(facts).map(|(acceptor, until)| {
        let having = kept(facts).filter(|(_, snapshot)| snapshot.until >= until);
        let leaders: BTreeSet<LeaderId> = having.map(|(leader, _)| leader).filter(|it| members.is_electable(*it)).collect();
        (leaders.len() < needed).then(|| {
            let count = leaders.len();
            format!(
                "{acceptor} has dropped its votes below {until}; leaders with a snapshot of all that: {count}, \
                 needed: {needed}"
            )
        })
    });
    each.collect()
}

pub(super) fn snapshots_differ(_: &Members, facts: &Facts) -> Judged<String> {
    let mut seen: BTreeMap<Instance, (LeaderId, &Snapshot)> = BTreeMap::new();
    let each = kept(facts).map(|(leader, snapshot)| {
        let (first, same) = *seen.entry(snapshot.until).or_insert((leader, snapshot));
        let until = snapshot.until;
        let agree = same == snapshot
            || Applied::of_snapshot(same).agrees_on_disk(&Applied::of_snapshot(snapshot), until);
        (!agree).then(|| {
            format!(
                "the snapshots of {first} and {leader} differ, which are both of all below {until}"
            )
        })
    });
    each.collect()
}

pub(super) fn acceptor_trims(_: &Members, facts: &Facts) -> Judged<String> {
    let each = dropped(facts);
    each.map(|(acceptor, until)| Some(format!("{acceptor} has dropped its votes below {until}")))
        .collect()
}

/// Finds a leader that restores its state from a snapshot, and applies a command after that.
pub(super) fn leader_resumes(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().filter_map(|fact| match fact {
        Fact::Resumed(leader, since) => Some((leader, since)),
        _ => None,
    });
    let applied = |who: &LeaderId| {
        let has = |fact: &Fact| matches!(fact, Fact::Applied(leader, ..) if leader == who);
        facts.iter().any(has)
    };
    let each = each.map(|(leader, since)| {
        applied(leader).then(|| format!("{leader} goes on from a snapshot of all below {since}"))
    });
    each.collect()
}

// Examples that must be reachable, and goals that must be reached.

pub(super) fn command_chosen(members: &Members, facts: &Facts) -> Judged<String> {
    let chosen = chosen(members, facts);
    let each = chosen.iter().map(|(instance, decree, ballot, voters)| {
        let command = decree.command()?;
        Some(format!("{command} is chosen at {instance} under {ballot} by {voters}"))
    });
    each.collect()
}

pub(super) fn too_late(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().filter_map(|fact| match fact {
        Fact::Late(leader, instance) => {
            Some(Some(format!("{leader} knows that the command at {instance} came too late")))
        }
        _ => None,
    });
    each.collect()
}

pub(super) fn two_primaries(_: &Members, facts: &Facts) -> Judged<String> {
    let primaries = facts.iter().filter_map(|fact| match fact {
        Fact::Primary(leader, ballot) => Some(format!("{leader} is primary under {ballot}")),
        _ => None,
    });
    let primaries: Vec<String> = primaries.collect();
    match primaries.len() {
        0 => Judged::Nothing,
        1 => Judged::Clear,
        _ => Judged::Found(primaries.join(", and ")),
    }
}

pub(super) fn noop_below_a_command(members: &Members, facts: &Facts) -> Judged<String> {
    let chosen = chosen(members, facts);
    let noops = chosen.iter().filter(|(_, decree, ..)| **decree == Decree::Noop);
    let each = noops.map(|(gap, ..)| {
        let (above, command) = commands(&chosen).find(|(above, _)| above > gap)?;
        Some(format!("a no-op is chosen at {gap}, below {command} at {above}"))
    });
    each.collect()
}

pub(super) fn vote_since_recovery(_: &Members, facts: &Facts) -> Judged<String> {
    let recovered = facts.iter().filter_map(|fact| match fact {
        Fact::Recovered(acceptor, promised) => Some((acceptor, promised)),
        _ => None,
    });
    let each = recovered.map(|(acceptor, promised)| {
        let later = |(vote, who): &(&Vote, AcceptorId)| who == acceptor && vote.ballot > *promised;
        let (vote, _) = votes(facts).into_iter().find(later)?;
        Some(format!(
            "{acceptor} came back with promise {promised}, and voted under {}",
            vote.ballot
        ))
    });
    each.collect()
}

pub(super) fn chosen_at_two_instances(members: &Members, facts: &Facts) -> Judged<String> {
    let mut seen = BTreeMap::new();
    let chosen = chosen(members, facts);
    let each = commands(&chosen).map(|(instance, command)| {
        let first = *seen.entry(command.id).or_insert(instance);
        (first != instance).then(|| format!("{command} is chosen at {first} and at {instance}"))
    });
    each.collect()
}

/// Finds a late vote: when the acceptor voted for the decree, other acceptors had already chosen this decree under a
/// lower ballot.
pub(super) fn made_up_for(members: &Members, facts: &Facts) -> Judged<String> {
    let (chosen, votes) = (chosen(members, facts), votes(facts));
    let each = chosen.iter().map(|(instance, decree, ballot, voters)| {
        let later = |(vote, who): &(&Vote, AcceptorId)| {
            (vote.instance, &vote.decree) == (*instance, *decree)
                && vote.ballot > *ballot
                && !voters.contains(*who)
        };
        let (vote, who) = votes.iter().copied().find(later)?;
        Some(format!("{who} votes for {decree} under {}, chosen by {voters}", vote.ballot))
    });
    each.collect()
}

/// The last votes of each single acceptor then give only chosen decrees.
pub(super) fn all_votes_are_right(members: &Members, facts: &Facts) -> Judged<String> {
    let chosen = chosen(members, facts);
    let all = facts.iter().all(|fact| match fact {
        Fact::Voted(_, _, vote) => is_chosen(&chosen, vote.instance, &vote.decree),
        _ => true,
    });
    [all.then(|| "each acceptor's last votes are for chosen decrees".to_owned())]
        .into_iter()
        .collect()
}

pub(super) fn primary_elected(_: &Members, facts: &Facts) -> Judged<String> {
    let each = facts.iter().map(|fact| match fact {
        Fact::Primary(leader, ballot) => Some(format!("{leader} is primary under {ballot}")),
        _ => None,
    });
    each.collect()
}

pub(super) fn all_follow(members: &Members, facts: &Facts) -> Judged<String> {
    let all = members.leader_places().all(|leader| facts.contains(&Fact::Follower(leader)));
    [all.then(|| "no leader leads or campaigns".to_owned())].into_iter().collect()
}

pub(super) fn campaign_without_quorum(members: &Members, facts: &Facts) -> Judged<String> {
    let campaigns = facts.iter().filter_map(|fact| match fact {
        Fact::Campaigned(ballot) => Some(*ballot),
        _ => None,
    });
    let each = campaigns.map(|ballot| {
        let confirmer = |fact: &Fact| match *fact {
            Fact::Confirmed(acceptor, to, _) if to == ballot => Some(acceptor),
            _ => None,
        };
        let heard = facts.iter().filter_map(confirmer).collect();
        let words =
            || format!("{} campaigns under {ballot}, and no quorum has answered it", ballot.leader);
        (!members.phase1(heard)).then(words)
    });
    each.collect()
}

pub(super) fn stepped_down(_: &Members, facts: &Facts) -> Judged<String> {
    let primary =
        |leader| facts.iter().any(|f| matches!(f, Fact::Primary(who, _) if *who == leader));
    let ballots = facts.iter().filter_map(|fact| match fact {
        Fact::Proposed(vote) => Some(vote.ballot),
        _ => None,
    });
    let each = ballots.map(|ballot| {
        let leader = ballot.leader;
        (!primary(leader))
            .then(|| format!("{leader} has proposed under {ballot}, and is not primary any more"))
    });
    each.collect()
}

/// Judges a goal, which is reached if there is something to do and all of it is done. If there is nothing to do, the
/// goal is not reached.
fn all_done(each: &[bool], words: &str) -> Judged<String> {
    match each {
        [] => Judged::Nothing,
        _ if each.contains(&false) => Judged::Clear,
        _ => Judged::Found(words.to_owned()),
    }
}

fn are_chosen<'a>(
    members: &Members,
    facts: &Facts,
    wanted: impl Iterator<Item = &'a Command>,
) -> Vec<bool> {
    let chosen = chosen(members, facts);
    let chosen: BTreeSet<_> = commands(&chosen).map(|(_, command)| command).collect();
    wanted.map(|command| chosen.contains(command)).collect()
}

pub(super) fn all_submitted_are_chosen(members: &Members, facts: &Facts) -> Judged<String> {
    let submitted = facts.iter().filter_map(|fact| match fact {
        Fact::Submitted(command) => Some(command),
        _ => None,
    });
    all_done(&are_chosen(members, facts, submitted), "every submitted command is chosen")
}

pub(super) fn all_insisted_are_chosen(members: &Members, facts: &Facts) -> Judged<String> {
    let insisted = facts.iter().filter_map(|fact| match fact {
        Fact::Insisted(command) => Some(command),
        _ => None,
    });
    all_done(&are_chosen(members, facts, insisted), "every command of a stable leader is chosen")
}

pub(super) fn all_requests_are_answered(_: &Members, facts: &Facts) -> Judged<String> {
    let requests = facts.iter().filter_map(|fact| match fact {
        Fact::Requested(id) => Some(id),
        _ => None,
    });
    let each = requests.map(|id| answers(facts).any(|(other, _)| other == id));
    all_done(&each.collect::<Vec<_>>(), "every request is answered")
}

// Functions that compute the chosen decrees from votes.

/// All votes that were ever cast, each with its acceptor. In the acceptor's memory, a later vote replaces an earlier
/// vote, but the earlier vote still counts if the acceptor has sent it.
fn votes(facts: &Facts) -> BTreeSet<(&Vote, AcceptorId)> {
    let vote = |fact| match fact {
        &Fact::Cast(acceptor, ref vote) => Some((vote, acceptor)),
        _ => None,
    };
    facts.iter().filter_map(vote).collect()
}

/// A chosen decree with its instance, its ballot, and the acceptors that voted for it. A decree is chosen if all
/// acceptors of a phase 2 quorum have voted for it under the same ballot.
pub type Choice<'a> = (Instance, &'a Decree, Ballot, AcceptorSet);

/// Computes the chosen decrees only from the votes, and not from what leaders believe (PMS 2.3).
pub fn chosen<'a>(members: &Members, facts: &'a Facts) -> Vec<Choice<'a>> {
    let mut voters: BTreeMap<&Vote, AcceptorSet> = BTreeMap::new();
    for (vote, acceptor) in votes(facts) {
        voters.entry(vote).or_default().insert(acceptor);
    }
    let quorums = voters.into_iter().filter(|(_, voters)| members.phase2(*voters));
    quorums.map(|(vote, voters)| (vote.instance, &vote.decree, vote.ballot, voters)).collect()
}

fn commands<'a>(chosen: &[Choice<'a>]) -> impl Iterator<Item = (Instance, &'a Command)> {
    chosen.iter().filter_map(|(instance, decree, ..)| Some((*instance, decree.command()?)))
}

fn is_chosen(chosen: &[Choice<'_>], instance: Instance, decree: &Decree) -> bool {
    chosen.iter().any(|choice| (choice.0, choice.1) == (instance, decree))
}

#[cfg(test)]
mod tests {
    use synod_paxos::{ClientId, Command, Quorums};

    use super::*;

    fn members() -> Members {
        Members::new(vec![0.into()], vec![1.into()], Quorums::Majority).unwrap()
    }

    /// A decree that was once chosen still counts as chosen after all acceptors have lost their votes for it.
    #[test]
    fn what_was_chosen_otherwise_is_found_when_its_votes_are_lost() {
        let members = members();
        let cast = |client, round| {
            let id = RequestId { client: ClientId::original(client), sequence: 0 };
            let command = Command { id, acknowledged: 0, payload: [][..].into() };
            let ballot = Ballot { round, leader: LeaderId(0) };
            let decree = Decree::Command(command);
            Facts::from([Fact::Cast(AcceptorId(0), Vote { instance: Instance(0), ballot, decree })])
        };
        let after = |votes: &[&Facts]| -> Facts {
            votes.iter().flat_map(|v| what_is_chosen(&members, &Facts::new(), v)).collect()
        };
        let (one, again, other) = (cast(1, 1), cast(1, 2), cast(2, 2));
        assert_eq!(chosen_otherwise_before(&members, &after(&[&one, &again])), Judged::Clear);
        assert!(chosen_otherwise_before(&members, &after(&[&one, &other])).is_found());
        assert!(!two_values_chosen(&members, &other).is_found(), "which the votes do not tell");
    }

    /// A repeated answer may lack the reply, but must otherwise be the same as the first answer.
    #[test]
    fn an_answer_without_its_reply_is_the_same_and_any_other_is_another() {
        let reply = |text: &str| Answer::Reply(text.as_bytes().into());
        let answered = |(instance, position, answer): (u64, u64, Answer)| {
            Fact::Answered(
                RequestId::default(),
                Done { instance: Instance(instance), position, answer },
            )
        };
        let two = |one, other| {
            let facts = [(1, 0, one), other].map(answered).into_iter().collect();
            two_answers(&members(), &facts).is_found()
        };
        assert!(!two(reply("a"), (1, 0, Answer::NotKept(1))));
        assert!(!two(Answer::NotKept(1), (1, 0, reply("a"))));
        assert!(two(reply("a"), (1, 0, reply("b"))));
        assert!(two(reply("a"), (1, 0, Answer::NotKept(2))));
        assert!(two(reply("a"), (2, 0, Answer::NotKept(1))));
        assert!(two(reply("a"), (1, 1, Answer::NotKept(1))));
        let all =
            [reply("a"), Answer::NotKept(1), reply("b")].map(|answer| answered((1, 0, answer)));
        assert!(
            two_answers(&members(), &all.into()).is_found(),
            "the reply that is gone hides nothing"
        );
    }
}
