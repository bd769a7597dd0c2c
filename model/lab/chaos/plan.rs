//! Uses a seed to choose the schedule of faults for a chaos experiment. Faults are kills, pauses, datagram loss, and
//! operators' mistakes with a member that is down. After an operator's mistake, the member must refuse to start, its
//! error must name the mistake, and the cluster must take no harm.

use std::fmt::{self, Display, Formatter};
use std::path::Path;
use std::{fs, io};

use fastrand::Rng;

use crate::env::folder::Folder;
use crate::membership::identity::ClusterId;
use crate::storage::journal::disk::inspect;

/// The members with each role. A member with both roles is in both lists.
#[derive(Clone, Debug)]
pub struct Roster {
    pub leaders: Vec<String>,
    pub acceptors: Vec<String>,
}

impl Roster {
    /// As many members as possible have both roles, as `synod init` makes them. With fewer than three acceptors none of
    /// those could be killed, so the roles are then apart.
    pub fn new(leaders: u16, acceptors: u16) -> Self {
        let both = if acceptors < 3 { 0 } else { leaders.min(acceptors) };
        let name =
            |letter, number| format!("{}{number}", if number <= both { 'n' } else { letter });
        Roster {
            leaders: (1..=leaders).map(|number| name('l', number)).collect(),
            acceptors: (1..=acceptors).map(|number| name('a', number)).collect(),
        }
    }

    pub fn members(&self) -> Vec<&String> {
        let only_vote = self.acceptors.iter().filter(|name| !self.leaders.contains(name));
        self.leaders.iter().chain(only_vote).collect()
    }

    fn leads(&self, name: &str) -> bool {
        self.leaders.iter().any(|it| it == name)
    }

    pub fn votes(&self, name: &str) -> bool {
        self.acceptors.iter().any(|it| it == name)
    }

    /// Another member that has at least the roles of this one.
    pub fn with_the_roles_of(&self, name: &str) -> Option<&str> {
        let mut others = self.members().into_iter().map(String::as_str).filter(|it| *it != name);
        others.find(|it| self.leads(it) >= self.leads(name) && self.votes(it) >= self.votes(name))
    }

    /// Keeps as many of these members as may be down together. Leaders delete a log entry only after more than half of
    /// them know it, so at least one leader that knows the entry survives.
    pub fn spare(&self, mut members: Vec<String>) -> Vec<String> {
        let mut left = (self.leaders.len() / 2, (self.acceptors.len() - 1) / 2);
        members.retain(|name| {
            let [leads, votes] = [self.leads(name), self.votes(name)].map(usize::from);
            left.0
                .checked_sub(leads)
                .zip(left.1.checked_sub(votes))
                .map(|rest| left = rest)
                .is_some()
        });
        members
    }
}

/// The faults of one round. At the end of the round, killed members are started again, and all other faults end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// The members to kill with SIGKILL: less than half of the acceptors, and at most half of the leaders.
    pub kills: Vec<String>,
    /// True if the round kills the primary instead of the first leader in the list.
    pub primary: bool,
    /// The member to pause with SIGSTOP until the round ends.
    pub pause: Option<String>,
    /// The links that lose datagrams, each with its receiver, its sender, and the percentage of lost datagrams.
    pub losses: Vec<(String, String, u8)>,
    /// The operator's mistake with one of the killed members, which happens before this member is started correctly.
    pub mistake: Option<(Mistake, String)>,
    /// The minimum duration of the round, in milliseconds.
    pub millis: u64,
}

impl Round {
    pub fn next(random: &mut Rng, roster: &Roster) -> Self {
        let Roster { leaders, acceptors } = roster;
        let mut round = Round { millis: random.u64(50..250), ..Round::default() };
        while round.kills.is_empty() {
            let mut kills = some_of(random, leaders, leaders.len() / 2);
            round.primary = !kills.is_empty() && random.bool();
            let voters = some_of(random, acceptors, acceptors.len() / 2);
            kills.extend(voters.into_iter().filter(|it| !kills.contains(it)).collect::<Vec<_>>());
            round.kills = roster.spare(kills);
        }
        if random.u8(..4) == 0 {
            let up = |name: &&String| !round.kills.contains(name);
            let alive: Vec<&String> = roster.members().into_iter().filter(up).collect();
            round.pause = random.choice(alive).cloned();
        }
        if random.u8(..3) == 0 {
            round.losses = losses(random, roster);
        }
        if random.u8(..3) == 0 {
            round.mistake = mistake(random, &round.kills, acceptors);
        }
        round
    }

    pub fn only_kills(&self) -> bool {
        self.pause.is_none() && self.losses.is_empty()
    }
}

fn some_of(random: &mut Rng, names: &[String], most: usize) -> Vec<String> {
    let count = random.usize(..=most);
    random.choose_multiple(names.iter().cloned(), count)
}

fn mistake(random: &mut Rng, kills: &[String], acceptors: &[String]) -> Option<(Mistake, String)> {
    let mistake = random.choice(Mistake::ALL)?;
    // The journal of a leader hardly ever grows, so an old copy is usually still complete.
    let fits = |name: &&String| mistake != Mistake::OlderCopy || acceptors.contains(name);
    let victims: Vec<&String> = kills.iter().filter(fits).collect();
    random.choice(victims).map(|victim| (mistake, victim.clone()))
}

fn losses(random: &mut Rng, roster: &Roster) -> Vec<(String, String, u8)> {
    let (Roster { leaders, acceptors }, all) = (roster, roster.members());
    let pairs = || all.iter().flat_map(|one| all.iter().map(move |two| (*one, *two)));
    let pairs = || pairs().filter(|(one, two)| one != two);
    let lose =
        |(hearer, speaker): (&String, &String), percent| (hearer.clone(), speaker.clone(), percent);
    let Some(alone) = random.choice(&all) else { return Vec::new() };
    match random.u8(..4) {
        // All links lose some datagrams.
        0 => pairs().map(|pair| lose(pair, 25)).collect(),
        // A member is cut off from all others.
        1 => pairs().filter(|(a, b)| a == alone || b == alone).map(|p| lose(p, 100)).collect(),
        // A member receives nothing, but can send.
        2 => pairs().filter(|(hearer, _)| hearer == alone).map(|p| lose(p, 100)).collect(),
        // A leader reaches no acceptor of another member.
        _ => {
            let Some(leader) = random.choice(leaders) else { return Vec::new() };
            acceptors.iter().filter(|it| *it != leader).map(|it| lose((it, leader), 100)).collect()
        }
    }
}

/// A copy of a journal counts as an older copy only if it lacks at least this number of entries. A member may have been
/// killed before it sent its last journal entries to anybody. If a copy of the journal lacks only entries that were
/// never sent, the copy is as good as the original.
pub const OLDER: u64 = 5;

pub fn entries(journal: &dyn Folder) -> u64 {
    inspect(journal).map_or(0, |inspected| inspected.recovered.entries)
}

/// An operator's mistake with a member that is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// The configuration file lists the members in another order.
    Reordered,
    /// The configuration file has an additional member.
    Grown,
    /// The configuration file lacks a member.
    Shrunk,
    OtherQuorums,
    /// The configuration file is that of another cluster.
    OtherCluster,
    /// The data directory is an older copy.
    OlderCopy,
    Emptied,
    /// The data directory is empty, and the member is started with new journals.
    MadeAnew,
    /// The data directory is that of another member.
    Exchanged,
    /// The program has another state machine. Only simulated members can make this mistake.
    OtherMachine,
}

impl Mistake {
    /// The mistakes that an operator can make with `synod node`.
    pub const ALL: [Mistake; 9] = [
        Mistake::Reordered,
        Mistake::Grown,
        Mistake::Shrunk,
        Mistake::OtherQuorums,
        Mistake::OtherCluster,
        Mistake::OlderCopy,
        Mistake::Emptied,
        Mistake::MadeAnew,
        Mistake::Exchanged,
    ];

    /// A part of the error message that a member must print when it refuses to start after this mistake.
    pub fn refusal(self) -> &'static str {
        match self {
            Mistake::Reordered | Mistake::Grown | Mistake::Shrunk => "its members are",
            Mistake::OtherQuorums => "its quorums are",
            Mistake::OtherCluster => "it is cluster",
            Mistake::OlderCopy => "this is an older copy",
            Mistake::Emptied => "there is no journal here",
            Mistake::MadeAnew => "has run before with another journal",
            Mistake::Exchanged => "this is the journal of",
            Mistake::OtherMachine => "has taken part with the state machine",
        }
    }

    /// Returns the configuration file with this operator's mistake, or `None` if the mistake does not change the file.
    pub fn file(self, right: &File, victim: &str) -> io::Result<Option<File>> {
        let mut file = right.clone();
        let mut others = right.members.iter().filter(|member| member.name != victim);
        let spared = others.next().map_or("", |member| &member.name);
        match self {
            // The first two members are leaders, because the cluster has at least two leaders.
            Mistake::Reordered => file.members.swap(0, 1),
            // Adds an acceptor that is not running, so no process listens at its port.
            Mistake::Grown => file.members.push(FileMember {
                name: "a99".to_owned(),
                leader: None,
                acceptor: Some(1),
            }),
            // Leaves out one of several leaders.
            Mistake::Shrunk => file.members.retain(|member| member.name != spared),
            Mistake::OtherQuorums => file.quorums = Some((file.acceptors(), 1)),
            Mistake::OtherCluster => file.id = ClusterId::draw()?,
            Mistake::OlderCopy
            | Mistake::Emptied
            | Mistake::MadeAnew
            | Mistake::Exchanged
            | Mistake::OtherMachine => return Ok(None),
        }
        Ok(Some(file))
    }
}

/// Copies a folder with everything in it. The folder `to` must not exist yet.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let (entry, to) = (entry?, to.to_owned());
        let to = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy(&entry.path(), &to)?,
            false => fs::copy(entry.path(), to).map(drop)?,
        }
    }
    Ok(())
}

pub(super) fn replace(from: &Path, place: &Path) -> io::Result<()> {
    fs::remove_dir_all(place)?;
    copy(from, place)
}

/// Removes all files from the folders of a member's roles, and keeps the folders.
pub(super) fn empty(member: &Path) -> io::Result<()> {
    for role in fs::read_dir(member)? {
        let role = role?.path();
        fs::remove_dir_all(&role)?;
        fs::create_dir(&role)?;
    }
    Ok(())
}

#[derive(Clone, Debug)]
pub struct File {
    pub id: ClusterId,
    pub members: Vec<FileMember>,
    /// The quorum sizes; `None` for majorities.
    pub quorums: Option<(usize, usize)>,
    /// All other settings, as TOML text.
    pub settings: String,
}

#[derive(Clone, Debug)]
pub struct FileMember {
    pub name: String,
    /// The port of the member's leader, if it has one.
    pub leader: Option<u16>,
    /// The port of the member's acceptor, if it has one.
    pub acceptor: Option<u16>,
}

impl File {
    pub fn acceptors(&self) -> usize {
        self.members.iter().filter(|member| member.acceptor.is_some()).count()
    }
}

impl Display for File {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "cluster = \"chaos\"\nid = \"{}\"", self.id)?;
        if let Some((phase1, phase2)) = self.quorums {
            writeln!(f, "[quorums]\nphase1 = {phase1}\nphase2 = {phase2}")?;
        }
        f.write_str(&self.settings)?;
        self.members.iter().try_for_each(|FileMember { name, leader, acceptor }| {
            writeln!(f, "\n[[member]]\nname = \"{name}\"\ndata = \"data/{name}\"")?;
            let roles = [("leader", leader), ("acceptor", acceptor)];
            roles.into_iter().try_for_each(|(role, port)| match port {
                Some(port) => writeln!(f, "{role} = \"127.0.0.1:{port}\""),
                None => Ok(()),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roster() -> Roster {
        let names = |letter: &str, count| (1..=count).map(|n| format!("{letter}{n}")).collect();
        Roster { leaders: names("l", 4), acceptors: names("a", 5) }
    }

    fn rounds(seed: u64) -> Vec<Round> {
        let mut random = Rng::with_seed(seed);
        (0..500).map(|_| Round::next(&mut random, &roster())).collect()
    }

    #[test]
    fn a_seed_makes_one_schedule() {
        assert_eq!(rounds(1), rounds(1));
        assert_ne!(rounds(1), rounds(2));
    }

    #[test]
    fn a_quorum_and_half_of_the_leaders_are_never_killed_and_everything_happens() {
        let rounds = rounds(3);
        let killed = |round: &Round, all: &[String]| {
            round.kills.iter().filter(|name| all.contains(name)).count()
        };
        for round in &rounds {
            let (leaders, acceptors) =
                (killed(round, &roster().leaders), killed(round, &roster().acceptors));
            assert!(leaders <= 2 && acceptors <= 2 && leaders + acceptors > 0, "{round:?}");
            assert!(!round.primary || leaders > 0);
            assert!(round.pause.as_ref().is_none_or(|name| !round.kills.contains(name)));
        }
        for (leaders, acceptors) in [(0, 1), (0, 2), (1, 0), (2, 0), (1, 1), (2, 2)] {
            let same = |round: &&Round| {
                killed(round, &roster().leaders) == leaders
                    && killed(round, &roster().acceptors) == acceptors
            };
            assert!(rounds.iter().any(|r| same(&r)), "{leaders} leaders, {acceptors} acceptors");
        }
        let percents: Vec<u8> = rounds.iter().flat_map(|r| &r.losses).map(|l| l.2).collect();
        assert!(percents.contains(&25) && percents.contains(&100));
        for mistake in Mistake::ALL {
            let same = rounds.iter().filter_map(|round| Some((round, round.mistake.as_ref()?)));
            let same: Vec<_> = same.filter(|(_, (made, _))| *made == mistake).collect();
            assert!(!same.is_empty(), "{mistake:?}");
            for (round, (_, victim)) in same {
                assert!(round.primary || round.kills.contains(victim));
                assert!(mistake != Mistake::OlderCopy || victim.starts_with('a'));
            }
        }
        assert!(rounds.iter().any(|r| r.pause.is_some()) && rounds.iter().any(Round::only_kills));
    }
}
