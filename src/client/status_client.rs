//! Asks members for their status and for their histories. If a member does not answer in time, it may be down or
//! unreachable, and a client cannot distinguish these two cases.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use synod_paxos::{Decree, Instance, LeaderId};
use thiserror::Error;

use super::net::{Inbox, Net};
use crate::config::{Address, ClusterConfig};
use crate::env::LONGEST;
use crate::membership::Membership;
use crate::membership::party::{Party, ROLE_KINDS, RoleKind};
use crate::status::{
    LeaderStatus, Noticed, Page, Report, RoleStatus, Status, StatusRequest, Versions,
};
use crate::storage::history_hash::HistoryDigest;
use crate::wire::gossip::GossipMessage;
use crate::wire::notice::Notice;
use crate::wire::{Kind, Opened, WireError, encode_one};

const TIMEOUT: Duration = Duration::from_millis(100);

/// How often a role is asked again for findings that have not arrived.
const MAX_REPEATS: usize = 2;

/// The reason why a status request failed.
#[derive(Debug, Error)]
pub enum StatusError {
    /// The network cannot be used.
    #[error("{}: {}", super::driver::blame(.0), .0)]
    Network(#[from] io::Error),
    /// The status request cannot be encoded.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// All answers came from processes that are not members of this cluster.
    #[error("{0}")]
    Stranger(String),
    /// No member has answered.
    #[error("no answer from {0}: it is not up, or cannot be reached from here")]
    Silence(String),
}

/// The reason why [`StatusClient::wait_for_version`] failed.
#[derive(Debug, Error)]
pub enum VersionError {
    /// The leaders cannot be asked.
    #[error(transparent)]
    Status(#[from] StatusError),
    /// The cluster does not run the requested version of the state machine yet.
    #[error("the cluster does not run version {version} of its state machine yet: {missing}")]
    Missing {
        /// The requested version.
        version: u32,
        /// A text that names the leaders without this version.
        missing: String,
    },
}

/// A client that asks the members of a cluster for their status.
#[derive(Debug)]
pub struct StatusClient {
    net: Net,
    members: Vec<Endpoint>,
    /// The members of the configuration, or those of a later epoch that an answer to a gossip message has told of.
    latest: Mutex<Membership>,
}

/// The result of a status request to the address of a member's role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The role has answered with its status.
    Up(Box<Status>),
    /// Another process has answered at this address, and the text describes that process.
    Stranger(String),
    /// No answer has arrived in time.
    Silence,
}

impl Found {
    /// The status, if a leader has answered.
    pub(crate) fn leader(&self) -> Option<&LeaderStatus> {
        match self {
            Found::Up(status) => status.as_leader(),
            Found::Stranger(_) | Found::Silence => None,
        }
    }
}

/// A role of a member, and the result of the status request to its address.
pub type Place = (Endpoint, Found);

/// An instance, and the digest of each leader's history before this instance.
pub type Digests = (Instance, BTreeMap<Party, HistoryDigest>);

/// Everything that the members of a cluster have said about themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkup {
    /// All roles with their answers, in the order of the configuration.
    pub found: Vec<Place>,
    /// What each role has noticed.
    pub noticed: BTreeMap<Party, Noticed>,
    /// The digests of the leaders' histories, at the end of each history.
    pub digests: Vec<Digests>,
}

/// The end of each leader's history. At each of these instances, the longer histories can be compared.
pub(super) fn ends(found: &[Place]) -> BTreeSet<Instance> {
    let end = |(_, found): &Place| Some(found.leader()?.first_unchosen);
    found.iter().filter_map(end).filter(|end| *end > Instance(0)).collect()
}

fn answering_leaders(found: &[Place]) -> Vec<&Endpoint> {
    let up = found.iter().filter(|(_, found)| matches!(found, Found::Up(_)));
    up.map(|(asked, _)| asked).filter(|asked| asked.part == RoleKind::Leader).collect()
}

#[derive(Debug, Default)]
struct Heard {
    reports: BTreeMap<Party, Report>,
    /// The answers to [`StatusRequest::Noticed`], which the client sends together with [`StatusRequest::Status`].
    noticed: BTreeMap<Party, Noticed>,
    /// For each role at whose address another process has answered, a description of this process.
    strangers: BTreeMap<Party, String>,
}

impl Heard {
    /// Describes in one text all processes that have answered in place of a role; `None` if there are none.
    fn strangers_words(&self) -> Option<String> {
        let mut words: Vec<&str> = self.strangers.values().map(String::as_str).collect();
        words.dedup();
        (!words.is_empty()).then(|| words.join("; "))
    }

    fn of(&self, party: Party) -> bool {
        self.reports.contains_key(&party) || self.strangers.contains_key(&party)
    }

    /// True if a role has reported its status, but not what it has noticed.
    fn lacks_noticed(&self) -> bool {
        let lacks = |(party, report): (&Party, &Report)| {
            matches!(report, Report::Status(_)) && !self.noticed.contains_key(party)
        };
        self.reports.iter().any(lacks)
    }

    /// True if this role has reported its status, but not what it has noticed.
    fn is_incomplete(&self, party: Party) -> bool {
        self.reports.contains_key(&party) && !self.noticed.contains_key(&party)
    }

    /// The reports of the members, or an error if only other processes have answered.
    fn or_strangers(self) -> Result<BTreeMap<Party, Report>, StatusError> {
        match self.strangers_words().filter(|_| self.reports.is_empty()) {
            Some(words) => Err(StatusError::Stranger(words)),
            None => Ok(self.reports),
        }
    }
}

/// A role of a member, with its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The name of the role's member.
    pub member: String,
    /// The kind of the role: leader or acceptor.
    pub part: RoleKind,
    /// The role, with its index in the cluster.
    pub party: Party,
    /// The configured address of the role.
    pub address: Address,
}

impl ClusterConfig {
    /// Gives this configuration the latest members, and makes a [check-up](StatusClient::check_up) of all of them. Also returns
    /// the client that has made it.
    pub(crate) fn check_up_current(
        &mut self,
        within: Duration,
    ) -> Result<(Checkup, StatusClient), StatusError> {
        loop {
            *self = self.current();
            let client = StatusClient::new(self)?;
            let checkup = client.check_up(within)?;
            match client.later_config(self) {
                Some(later) => *self = later,
                None => return Ok((checkup, client)),
            }
        }
    }
}

impl StatusClient {
    pub(crate) fn is_refused(&self) -> bool {
        self.net.is_refused()
    }

    /// Creates a status client for the members in this configuration. If they may have changed, pass
    /// [`ClusterConfig::current`].
    pub fn new(config: &ClusterConfig) -> io::Result<Self> {
        Ok(StatusClient::over(Net::new(config)?, config))
    }

    pub(crate) fn over(net: Net, config: &ClusterConfig) -> Self {
        let mut members = Vec::new();
        let mut places = [0, 0];
        for member in &config.members {
            for (part, place) in ROLE_KINDS.into_iter().zip(&mut places) {
                let Some(address) = part.address(member) else { continue };
                let party = part.party(member.place(part).map_or(*place, usize::from));
                let (member, address) = (member.name.clone(), address.clone());
                members.push(Endpoint { member, part, party, address });
                *place += 1;
            }
        }
        StatusClient { net, members, latest: Mutex::new(config.listed()) }
    }

    fn latest(&self) -> MutexGuard<'_, Membership> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks all roles for later members, without waiting. Their answers arrive together with those of the next requests, and
    /// [`later_config`](Self::later_config) then has them.
    pub(crate) fn watch_members(&self) -> Result<(), StatusError> {
        self.members.iter().try_for_each(|asked| self.ask_for_members(asked))
    }

    fn ask_for_members(&self, asked: &Endpoint) -> Result<(), StatusError> {
        let gossip =
            GossipMessage { stage: self.latest().stage(), asks: true, ..GossipMessage::default() };
        let _sent = self
            .net
            .send(asked.party, &encode_one(self.net.me().header(Party::Client, 0), &gossip)?);
        Ok(())
    }

    /// Returns this client's configuration with later members, if a role has told of any with its status. A
    /// [check-up](Self::check_up) has then missed some, and must be repeated by a client with the result.
    pub fn later_config(&self, config: &ClusterConfig) -> Option<ClusterConfig> {
        let latest = self.latest();
        (latest.epoch.number > config.epoch()).then(|| config.at(&latest))
    }

    /// All roles of all members, in the order of the configuration.
    pub fn members(&self) -> &[Endpoint] {
        &self.members
    }

    /// Asks all roles for their status, in the order of [`members`](StatusClient::members), with `None` for a role that
    /// has not answered within the time `within`.
    pub fn status(&self, within: Duration) -> Result<Vec<Option<Status>>, StatusError> {
        let status = |found| match found {
            Found::Up(status) => Some(*status),
            Found::Stranger(_) | Found::Silence => None,
        };
        Ok(self.survey(within)?.into_iter().map(status).collect())
    }

    /// Asks all roles for their status, in the order of [`members`](StatusClient::members). The result also reports
    /// processes that have answered in place of a role.
    pub fn survey(&self, within: Duration) -> Result<Vec<Found>, StatusError> {
        Ok(self.ask_everybody(within)?.0)
    }

    /// Asks all roles for the data that determines the cluster's [health](Checkup::health). The client waits at most
    /// `within` for the answers to each of its questions.
    pub fn check_up(&self, within: Duration) -> Result<Checkup, StatusError> {
        let (found, noticed) = self.ask_everybody(within)?;
        let found: Vec<Place> = self.members.iter().cloned().zip(found).collect();
        let mut leaders = answering_leaders(&found);
        let digests = |at| Ok((at, self.ask_for_digests(at, &mut leaders, within)?));
        let digests = ends(&found).into_iter().map(digests).collect::<Result<_, StatusError>>()?;
        Ok(Checkup { found, noticed, digests })
    }

    fn ask_everybody(
        &self,
        within: Duration,
    ) -> Result<(Vec<Found>, BTreeMap<Party, Noticed>), StatusError> {
        let everybody: Vec<&Endpoint> = self.members.iter().collect();
        let mut heard = self.ask(StatusRequest::Status, &everybody, within)?;
        for _ in 0..MAX_REPEATS {
            let mut incomplete = everybody.clone();
            incomplete.retain(|role| heard.is_incomplete(role.party));
            heard
                .noticed
                .extend(self.ask(StatusRequest::Status, &incomplete, within.min(TIMEOUT))?.noticed);
        }
        let mut found = |asked: &Endpoint| match heard.reports.remove(&asked.party) {
            Some(Report::Status(status)) => Found::Up(status),
            _ => heard.strangers.remove(&asked.party).map_or(Found::Silence, Found::Stranger),
        };
        Ok((self.members.iter().map(&mut found).collect(), heard.noticed))
    }

    /// Asks the leaders in `found` for a digest of their history before the instance `at`. The result omits a leader if
    /// it has no status in `found`, does not answer in time, or does not know the history up to this instance.
    pub fn digests(
        &self,
        at: Instance,
        found: &[(Endpoint, Found)],
        within: Duration,
    ) -> Result<BTreeMap<Party, HistoryDigest>, StatusError> {
        self.ask_for_digests(at, &mut answering_leaders(found), within)
    }

    /// Removes the leaders that do not answer, so that a check-up waits only once for each.
    fn ask_for_digests(
        &self,
        at: Instance,
        leaders: &mut Vec<&Endpoint>,
        within: Duration,
    ) -> Result<BTreeMap<Party, HistoryDigest>, StatusError> {
        let heard = self.ask(StatusRequest::Digest(at), leaders, within)?;
        leaders.retain(|asked| heard.of(asked.party));
        let digest = |(party, report)| match report {
            Report::Digest(_, digest) => Some((party, digest?)),
            _ => None,
        };
        Ok(heard.reports.into_iter().filter_map(digest).collect())
    }

    /// Asks a leader for a page of chosen decrees in its history, starting at the instance `from`.
    pub fn page(
        &self,
        leader: &Endpoint,
        from: Instance,
        within: Duration,
    ) -> Result<Page, StatusError> {
        let heard = self.ask(StatusRequest::Log(from), &[leader], within)?;
        match heard.or_strangers()?.remove(&leader.party) {
            Some(Report::Log(page)) => Ok(page),
            _ => Err(StatusError::Silence(leader.address.to_string())),
        }
    }

    /// Asks all leaders for a page. Returns the one with decrees that begins soonest, if any.
    pub(crate) fn earliest_page(
        &self,
        from: Instance,
        within: Duration,
    ) -> Result<Option<(&Endpoint, Page)>, StatusError> {
        let leaders = self.members.iter().filter(|asked| asked.part == RoleKind::Leader);
        let leaders: Vec<&Endpoint> = leaders.collect();
        let mut heard = self.ask(StatusRequest::Log(from), &leaders, within)?.reports;
        let pages = leaders.into_iter().filter_map(|asked| match heard.remove(&asked.party)? {
            Report::Log(page) if !page.entries.is_empty() => Some((asked, page)),
            _ => None,
        });
        Ok(pages.min_by_key(|(_, page)| page.first))
    }

    /// Finds the leader of the member `name`. If no name is given, the leader whose history reaches furthest is chosen,
    /// and among several the one that has trimmed least.
    pub fn most_advanced_leader(
        &self,
        name: Option<&str>,
        within: Duration,
    ) -> Result<&Endpoint, StatusError> {
        let leaders = self.members.iter().filter(|asked| asked.part == RoleKind::Leader);
        if let Some(name) = name {
            let named = leaders.into_iter().find(|asked| asked.member == name);
            let nobody = || StatusError::Silence(name.to_owned());
            return named.ok_or_else(nobody);
        }
        let leaders: Vec<&Endpoint> = leaders.collect();
        let within = within.min(Duration::from_secs(1));
        let heard = self.ask(StatusRequest::Status, &leaders, within)?.or_strangers()?;
        let known = leaders
            .into_iter()
            .filter_map(|asked| Some((leader(heard.get(&asked.party)?)?, asked)));
        let most = known.max_by_key(|(it, _)| (it.first_unchosen, Reverse(it.trimmed)));
        most.map(|(_, at)| at).ok_or_else(|| StatusError::Silence("any leader".to_owned()))
    }

    /// Reads the history of a leader page by page, except the trimmed part. Returns the first instance after the
    /// trimmed part, and all chosen decrees from this instance on. Each decree has a flag, which is true if the leader
    /// has applied the decree. The client waits at most `within` for each page.
    pub fn history(
        &self,
        leader: &Endpoint,
        within: Duration,
    ) -> Result<(Instance, Vec<(Decree, bool)>), StatusError> {
        let (mut first, mut history) = (Instance(0), Vec::new());
        loop {
            let end = first.plus(history.len() as u64);
            let page = self.page(leader, end, within)?;
            if page.first > end {
                first = page.first;
                history.clear();
            }
            if page.entries.is_empty() {
                return Ok((first, history));
            }
            history.extend(page.entries);
        }
    }

    /// The name of the member whose leader is primary, and the id of that leader. If several leaders claim to be
    /// primary, the one with the longest history counts, and then the highest ballot: ballots begin anew in each epoch.
    /// No quorum confirms the claim, as it does for [`MemberList::ask`](crate::MemberList::ask).
    pub fn primary(&self, within: Duration) -> Result<Option<(String, LeaderId)>, StatusError> {
        let asked = self.members.iter().zip(self.status(within)?);
        let primary = asked.filter_map(|(asked, status)| match status?.role {
            RoleStatus::Leader(leader) if leader.stance == "primary" => {
                Some((leader.first_unchosen, leader.ballot, asked.member.clone()))
            }
            _ => None,
        });
        Ok(primary.max().map(|(_, ballot, name)| (name, ballot.leader)))
    }

    /// Waits until there is a primary, and all leaders have equally long histories. Returns false if the leaders do not
    /// reach this state within the time `within`.
    pub fn wait_until_level(&self, within: Duration) -> Result<bool, StatusError> {
        let (deadline, mut inbox) = (self.net.now() + within.min(LONGEST), Inbox::default());
        while self.net.now() < deadline {
            let statuses = self.status(TIMEOUT)?;
            let leaders: Option<Vec<LeaderStatus>> = self
                .members
                .iter()
                .zip(statuses)
                .filter(|(asked, _)| asked.part == RoleKind::Leader)
                .map(|(_, status)| match status?.role {
                    RoleStatus::Leader(leader) => Some(leader),
                    _ => None,
                })
                .collect();
            if leaders.is_some_and(|leaders| are_level(&leaders)) {
                return Ok(true);
            }
            self.net.rest(&mut inbox, self.net.now() + TIMEOUT / 5)?;
        }
        Ok(false)
    }

    /// Waits until the cluster runs this version of its state machine, or a newer one. From then on, no leader behaves
    /// like an older version.
    ///
    /// Call this method before a client sends commands that older versions do not understand. After the time `within`,
    /// the method returns an error that names the leaders without this version.
    pub fn wait_for_version(&self, version: u32, within: Duration) -> Result<(), VersionError> {
        let leaders = self.members.iter().filter(|asked| asked.part == RoleKind::Leader);
        let leaders: Vec<&Endpoint> = leaders.collect();
        let deadline = self.net.now() + within.min(crate::env::LONGEST);
        let mut inbox = Inbox::default();
        loop {
            let heard = self.ask(StatusRequest::Versions, &leaders, TIMEOUT)?;
            let versions = |asked: &Endpoint| match heard.reports.get(&asked.party) {
                Some(Report::Versions(versions)) => *versions,
                _ => None,
            };
            let mut known = leaders.iter().filter_map(|asked| versions(asked));
            if known.any(|versions| versions.active >= version) {
                return Ok(());
            }
            if self.net.now() >= deadline {
                let missing = leaders.iter().filter_map(|asked| match versions(asked) {
                    None => Some(format!("{} does not answer", asked.member)),
                    Some(Versions { newest, .. }) if newest < version => {
                        Some(format!("{} has version {newest}", asked.member))
                    }
                    Some(_) => None,
                });
                let missing: Vec<String> = missing.collect();
                let missing = match missing.is_empty() {
                    true => "all leaders have it, and a primary must activate it".to_owned(),
                    false => missing.join(", "),
                };
                return Err(VersionError::Missing { version, missing });
            }
            self.net
                .rest(&mut inbox, deadline.min(self.net.now() + TIMEOUT / 5))
                .map_err(StatusError::from)?;
        }
    }

    /// The cluster's time since 1970; `None` if this leader does not tell it in time. Each question needs a
    /// number of its own, so that a late answer is not taken for a new one.
    pub(crate) fn time(
        &self,
        leader: &Endpoint,
        question: u64,
        within: Duration,
    ) -> Option<Duration> {
        let mut heard = self.ask(StatusRequest::Clocks(question), &[leader], within).ok()?;
        match heard.reports.remove(&leader.party)? {
            Report::Clocks(clocks) => clocks.time,
            _ => None,
        }
    }

    /// Repeats a request until all endpoints have answered, but for no longer than `within`.
    fn ask(
        &self,
        request: StatusRequest,
        whom: &[&Endpoint],
        within: Duration,
    ) -> Result<Heard, StatusError> {
        let deadline = self.net.now() + within.min(LONGEST);
        let (mut heard, mut inbox) = (Heard::default(), Inbox::default());
        while wants_more(&heard, whom) && self.net.now() < deadline {
            for asked in whom.iter().filter(|asked| !heard.of(asked.party)) {
                if request == StatusRequest::Status {
                    self.ask_for_members(asked)?;
                }
                let requests = match request {
                    StatusRequest::Status => &[StatusRequest::Noticed, request][..],
                    _ => &[request],
                };
                for request in requests {
                    let question = encode_one(self.net.me().header(asked.party, 0), request)?;
                    let _sent = self.net.send(asked.party, &question);
                }
            }
            let until = deadline.min(self.net.now() + TIMEOUT);
            self.listen(request, whom, until, &mut inbox, &mut heard)?;
        }
        Ok(heard)
    }

    fn listen(
        &self,
        request: StatusRequest,
        whom: &[&Endpoint],
        until: Instant,
        inbox: &mut Inbox,
        heard: &mut Heard,
    ) -> Result<(), StatusError> {
        while wants_more(heard, whom) || heard.lacks_noticed() {
            let Some(datagram) = self.net.receive(inbox, until)? else { break };
            let (at, opened) = (datagram.from, datagram.opened());
            let by = |asked: &&&Endpoint| asked.party == opened.header.from;
            if opened.kind == Kind::Notice {
                self.note(whom, at, &opened, heard);
            } else if opened.kind == Kind::Gossip && self.net.me().is_meant(&opened.header) {
                let mut latest = self.latest();
                if let Some(later) =
                    opened.message().ok().and_then(|it: GossipMessage| it.news(&latest))
                {
                    *latest = later;
                }
            } else if self.net.me().is_meant(&opened.header)
                && let (Some(asked), Ok(report)) = (whom.iter().find(by), opened.message())
            {
                if let Report::Noticed(noticed) = report {
                    heard.noticed.insert(asked.party, noticed);
                } else if answers(request, &report) {
                    heard.strangers.remove(&asked.party);
                    heard.reports.insert(asked.party, report);
                }
            }
        }
        Ok(())
    }

    /// Stores the description of another process that has answered at the address of a member.
    fn note(&self, whom: &[&Endpoint], at: SocketAddr, opened: &Opened<'_>, heard: &mut Heard) {
        let Ok(notice) = opened.message::<Notice>() else { return };
        let is_there = |asked: &&&Endpoint| self.net.is_at(asked.party, at);
        for asked in whom.iter().filter(is_there) {
            if !heard.of(asked.party) {
                let expected = format!("{}/{}", asked.member, asked.part.name());
                let words = notice.in_words(&expected, self.net.me().cluster());
                heard.strangers.insert(asked.party, words);
            }
        }
    }
}

/// True if some endpoint has not answered yet.
fn wants_more(heard: &Heard, whom: &[&Endpoint]) -> bool {
    whom.iter().any(|asked| !heard.of(asked.party))
}

fn leader(report: &Report) -> Option<&LeaderStatus> {
    match report {
        Report::Status(status) => status.as_leader(),
        _ => None,
    }
}

fn are_level(leaders: &[LeaderStatus]) -> bool {
    let knows = |leader: &LeaderStatus| (leader.first_unchosen, leader.beyond, leader.applied);
    leaders.iter().any(|leader| leader.stance == "primary")
        && leaders.windows(2).all(|pair| pair.first().map(knows) == pair.last().map(knows))
}

/// True if the report answers this request. A late report may belong to an earlier request.
fn answers(request: StatusRequest, report: &Report) -> bool {
    match (request, report) {
        (StatusRequest::Status, Report::Status(_)) => true,
        (StatusRequest::Log(from), Report::Log(page)) => page.asked == from,
        (StatusRequest::Digest(of), Report::Digest(at, _)) => *at == of,
        (StatusRequest::Versions, Report::Versions(_)) => true,
        (StatusRequest::Clocks(question), Report::Clocks(clocks)) => clocks.question == question,
        _ => false,
    }
}
