//! The identity of a cluster and of its members.
//!
//! The identity of a cluster contains all settings that affect safety or the results of commands. If two members had
//! different settings in their identities, they might choose two values for one instance, or reach two different states
//! from the same history. Every journal and the header of every datagram contain the digest of the identity. Members
//! refuse any journal or datagram that contains the digest of another identity.
//!
//! Addresses, data directories, timeouts and window sizes are not part of the identity, so they may change between two
//! starts.
//!
//! Clients know only the name of the state machine in the configuration file, but an embedding program may run a state
//! machine with another name. So a member has two identities, which differ in this name: one for clients, journals and
//! snapshots, and one for the datagrams between members (`Me::running`).
//!
//! **Architecture invariant: members whose state machines have different names never take part together.** They ignore
//! each other like members of different clusters.

use std::fmt;
use std::io;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use synod_paxos::{AcceptorId, LeaderId};

use super::VERSION;
use super::party::Party;
use crate::env::{Random, SystemRandom};

/// The random id of a cluster. The command `synod init` draws this id, so two clusters have different ids even if their
/// names are equal.
///
/// The last ten digits of a drawn id are not random. They name the version of the protocol with which the cluster
/// begins, so all members agree on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u128);

/// Precedes the version in an id. One in four billion of the ids that older programs have drawn has it too.
const VERSION_MARK: u32 = u32::from_be_bytes(*b"syno");

impl ClusterId {
    /// Draws a new random id from the operating system.
    pub fn draw() -> io::Result<Self> {
        Ok(ClusterId(SystemRandom.unique()?).with_first_version(VERSION))
    }

    /// Derives an id from bytes that all founders have, for founders that cannot share a file. Clusters with the same id
    /// and the same founders take each other's members for their own, so the bytes must differ between clusters.
    pub fn derive(bytes: &[u8]) -> Self {
        let hash = blake3::derive_key("synod cluster id", bytes);
        let number = u128::from_be_bytes(hash.first_chunk().copied().unwrap_or_default());
        // Founders that run different programs must get the same id, so this does not follow the newest version.
        ClusterId(number).with_first_version(8)
    }

    #[doc(hidden)]
    pub fn with_first_version(self, version: u8) -> Self {
        ClusterId(self.0 & !0xff_ffff_ffff | u128::from(VERSION_MARK) << 8 | u128::from(version))
    }

    /// The version of the protocol in epoch 0.
    pub(crate) fn first_version(self) -> u8 {
        let is_marked = (self.0 >> 8) as u32 == VERSION_MARK;
        if is_marked { VERSION.max(self.0 as u8) } else { VERSION }
    }

    /// The first eight hexadecimal digits of the id, for display.
    fn short(self) -> u32 {
        (self.0 >> 96) as u32
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The error for text that is not a [`ClusterId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a cluster's id has 32 hexadecimal digits")]
pub struct ClusterIdError;

impl FromStr for ClusterId {
    type Err = ClusterIdError;

    fn from_str(text: &str) -> Result<Self, ClusterIdError> {
        let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u128::from_str_radix(text, 16).ok().filter(|_| digits);
        number.map(ClusterId).ok_or(ClusterIdError)
    }
}

/// The digest of a [`ClusterIdentity`]: the first 128 bits of its BLAKE3 hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterDigest(pub [u8; DIGEST]);

/// The size of a digest, in bytes.
pub(crate) const DIGEST: usize = 16;

impl fmt::Display for ClusterDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for ClusterDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ClusterDigest {
    type Err = ClusterIdError;

    fn from_str(text: &str) -> Result<Self, ClusterIdError> {
        text.parse().map(|ClusterId(number)| ClusterDigest(number.to_be_bytes()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founder {
    pub name: String,
    pub leader: bool,
    pub acceptor: bool,
}

impl Founder {
    /// Reads a name and its roles, such as "n1 leader acceptor".
    pub(crate) fn parse(text: &str) -> Option<Self> {
        // Read from the end, because a program may have founded its cluster with a space in a name.
        let before_acceptor = text.strip_suffix(" acceptor");
        let rest = before_acceptor.unwrap_or(text);
        let before_leader = rest.strip_suffix(" leader");
        let name = before_leader.unwrap_or(rest).to_owned();
        let member =
            Founder { name, leader: before_leader.is_some(), acceptor: before_acceptor.is_some() };
        (member.leader || member.acceptor || !text.contains(' ')).then_some(member)
    }
}

impl fmt::Display for Founder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        let roles = [(self.leader, " leader"), (self.acceptor, " acceptor")];
        roles.iter().filter(|(plays, _)| *plays).try_for_each(|(_, role)| f.write_str(role))
    }
}

/// All settings of a cluster that affect safety or the results of commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterIdentity {
    pub id: ClusterId,
    /// The name of the cluster, for display.
    pub name: String,
    pub machine: String,
    /// The number of instances for which a client's session is kept after the client's last command.
    pub lease: u64,
    /// The maximum size of all stored replies, in bytes. Leaders store replies to answer repeated requests.
    pub reply_bytes: u64,
    /// The number of acceptors in a phase 1 quorum, and the number in a phase 2 quorum.
    pub quorums: (usize, usize),
    /// The members in the order of the configuration file. The order of the members determines the indexes of leaders
    /// and acceptors.
    pub members: Vec<Founder>,
    /// The digest of the state with which the cluster began; `None` if it began empty.
    pub begins: Option<StateDigest>,
}

/// The digest of a state machine: the first 128 bits of the BLAKE3 hash of its snapshot. Equal states have equal
/// digests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StateDigest(pub u128);

impl StateDigest {
    /// Returns the digest of all bytes that this hasher has received.
    pub fn of(hasher: &blake3::Hasher) -> Self {
        let hash = *hasher.finalize().as_bytes();
        StateDigest(u128::from_be_bytes(hash.first_chunk().copied().unwrap_or_default()))
    }
}

impl fmt::Display for StateDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for StateDigest {
    type Err = ClusterIdError;

    fn from_str(text: &str) -> Result<Self, ClusterIdError> {
        text.parse().map(|ClusterId(number)| StateDigest(number))
    }
}

/// The maximum size of an identity as text, in bytes. The limit is large enough for 128 members with names of 32 bytes.
pub const MAX_IDENTITY: usize = 8 * 1024;

/// The first words of an identity as text, before the version.
pub(crate) const TITLE: &str = "synod cluster";
pub(crate) const FORMAT: u32 = 1;

impl ClusterIdentity {
    /// The digest of this identity, which journals and datagrams contain.
    pub fn digest(&self) -> ClusterDigest {
        let hash = blake3::hash(self.to_string().as_bytes());
        let mut digest = [0; DIGEST];
        digest.copy_from_slice(hash.as_bytes().split_at(DIGEST).0);
        ClusterDigest(digest)
    }

    /// The same identity with another state machine.
    pub fn with_machine(&self, machine: &str) -> Self {
        ClusterIdentity { machine: machine.to_owned(), ..self.clone() }
    }

    /// The name of the cluster and the start of its id, for display.
    pub fn called(&self) -> String {
        called(&self.name, self.id.short())
    }

    /// All roles of all members, leaders first.
    pub fn roles(&self) -> impl Iterator<Item = (Party, String, usize)> {
        let members = || self.members.iter().enumerate();
        let leaders = members().filter(|(_, member)| member.leader);
        let acceptors = members().filter(|(_, member)| member.acceptor);
        let leaders = (0..).zip(leaders).map(|(place, (at, member))| {
            (Party::Leader(LeaderId(place)), format!("{}/leader", member.name), at)
        });
        let acceptors = (0..).zip(acceptors).map(|(place, (at, member))| {
            (Party::Acceptor(AcceptorId(place)), format!("{}/acceptor", member.name), at)
        });
        leaders.chain(acceptors)
    }

    /// The name of a role, such as "n2/acceptor".
    pub fn role_name(&self, party: Party) -> String {
        let named = self.roles().find(|(role, ..)| *role == party);
        named.map_or_else(|| party.to_string(), |(_, name, _)| name)
    }

    /// Describes the differences between two identities, with one clause for each difference.
    pub fn differences(found: &Self, expected: &Self) -> Vec<String> {
        Brief::differences(&found.brief(), &expected.brief(), Some((found, expected)))
    }

    /// The summary of this identity that strangers may see.
    pub fn brief(&self) -> Brief {
        let members: Vec<String> = self.members.iter().map(ToString::to_string).collect();
        let hash = *blake3::hash(members.join("\n").as_bytes()).as_bytes();
        let first = hash.first_chunk().copied().unwrap_or_default();
        let few = |count: usize| u16::try_from(count).unwrap_or(u16::MAX);
        Brief {
            name: self.name.clone(),
            id: self.id.short(),
            machine: self.machine.clone(),
            lease: self.lease,
            reply_bytes: self.reply_bytes,
            quorums: (few(self.quorums.0), few(self.quorums.1)),
            members: few(members.len()),
            members_hash: u64::from_le_bytes(first),
            begins: self.begins,
        }
    }
}

/// A summary of an identity. The summary shows strangers what differs, but does not reveal the digest that datagrams
/// need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Brief {
    name: String,
    id: u32,
    machine: String,
    lease: u64,
    reply_bytes: u64,
    quorums: (u16, u16),
    members: u16,
    members_hash: u64,
    begins: Option<StateDigest>,
}

impl Brief {
    /// The name of the cluster and the start of its id, for display.
    pub fn called(&self) -> String {
        called(&self.name, self.id)
    }

    /// True if this summary has the same id as the cluster, even if the configuration files differ.
    pub fn is_of(&self, cluster: &ClusterIdentity) -> bool {
        self.id == cluster.id.short()
    }

    /// The name of the state machine in this summary, if this name is the only difference from the cluster.
    pub fn other_machine(&self, cluster: &ClusterIdentity) -> Option<String> {
        let alike = Brief { machine: self.machine.clone(), ..cluster.brief() };
        (*self == alike && self.machine != cluster.machine).then(|| shown(&self.machine))
    }

    /// Describes the differences between two summaries, with one clause for each difference.
    pub fn differences(
        found: &Brief,
        expected: &Brief,
        whole: Option<(&ClusterIdentity, &ClusterIdentity)>,
    ) -> Vec<String> {
        let differ = |what: &str, found: String, expected: String| {
            (found != expected).then(|| format!("{what} {found} and not {expected}"))
        };
        let quorums = |(phase1, phase2): (u16, u16)| format!("{phase1} and {phase2}");
        let begins = |begins: Option<StateDigest>| {
            begins.map_or("nothing".to_owned(), |digest| format!("state {digest}"))
        };
        let clauses = [
            differ("it is cluster", found.called(), expected.called()),
            whole.and_then(|(it, other)| {
                differ("its id is", it.id.to_string(), other.id.to_string())
            }),
            match whole {
                Some((it, other)) => {
                    differ("its members are", listed(&it.members), listed(&other.members))
                }
                None => Brief::other_members(found, expected),
            },
            differ("its quorums are", quorums(found.quorums), quorums(expected.quorums)),
            differ("its state machine is", shown(&found.machine), shown(&expected.machine)),
            differ("its lease is", found.lease.to_string(), expected.lease.to_string()),
            differ(
                "its limit reply_bytes is",
                found.reply_bytes.to_string(),
                expected.reply_bytes.to_string(),
            ),
            differ("it has begun with", begins(found.begins), begins(expected.begins)),
        ];
        clauses.into_iter().flatten().collect()
    }

    fn other_members(found: &Brief, expected: &Brief) -> Option<String> {
        let (count, wanted) = (found.members, expected.members);
        match found.members_hash == expected.members_hash {
            true => None,
            false if count == wanted => {
                Some(format!("its {count} members have other names, roles or places"))
            }
            false => Some(format!("it has {count} members and not {wanted}")),
        }
    }
}

fn called(name: &str, id: u32) -> String {
    format!("'{}' (id {id:08x}...)", shown(name))
}

/// A name in a form that is safe to print on a terminal, cut to 64 characters. The name may come from a stranger.
pub(crate) fn shown(name: &str) -> String {
    name.chars().take(64).flat_map(char::escape_default).collect()
}

fn listed(members: &[Founder]) -> String {
    let members: Vec<String> = members.iter().map(ToString::to_string).collect();
    members.join(", ")
}

/// Writes the identity as text. The digest is a hash of this text, and a copy of the text is stored beside each
/// journal.
impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClusterIdentity { id, name, machine, lease, reply_bytes, quorums, .. } = self;
        writeln!(f, "{TITLE} {FORMAT}\nid {id}\nname {name}\nmachine {machine}\nlease {lease}")?;
        writeln!(f, "replies {reply_bytes}\nquorums {} {}", quorums.0, quorums.1)?;
        self.begins.iter().try_for_each(|begins| writeln!(f, "begins {begins}"))?;
        self.members.iter().try_for_each(|member| writeln!(f, "member {member}"))
    }
}

/// The error for text that is not a [`ClusterIdentity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not the identity of a cluster")]
pub struct NoIdentity;

impl FromStr for ClusterIdentity {
    type Err = NoIdentity;

    fn from_str(text: &str) -> Result<Self, NoIdentity> {
        parse(text).filter(|identity| identity.to_string() == text).ok_or(NoIdentity)
    }
}

fn parse(text: &str) -> Option<ClusterIdentity> {
    let mut lines = text.lines();
    if text.len() > MAX_IDENTITY || lines.next()? != format!("{TITLE} {FORMAT}") {
        return None;
    }
    let mut value = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
    let id = value("id")?.parse().ok()?;
    let (name, machine) = (value("name")?.to_owned(), value("machine")?.to_owned());
    let lease = value("lease")?.parse().ok()?;
    let reply_bytes = value("replies")?.parse().ok()?;
    let (phase1, phase2) = value("quorums")?.split_once(' ')?;
    let quorums = (phase1.parse().ok()?, phase2.parse().ok()?);
    let mut lines = lines.peekable();
    let begins = lines.next_if(|line| line.starts_with("begins "));
    let begins = begins.map(|line| line.trim_start_matches("begins ").parse()).transpose().ok()?;
    let member = |line: &str| Founder::parse(line.strip_prefix("member ")?);
    let members = lines.map(member).collect::<Option<_>>()?;
    Some(ClusterIdentity { id, name, machine, lease, reply_bytes, quorums, members, begins })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Programs have founded clusters with spaces and dots in their names.
    fn names() -> impl Strategy<Value = String> {
        "[a-zA-Z0-9_. -]{1,32}"
    }

    fn identities() -> impl Strategy<Value = ClusterIdentity> {
        let roles = prop_oneof![Just((true, false)), Just((false, true)), Just((true, true))];
        let member = (names(), roles).prop_map(|(name, (leader, acceptor))| Founder {
            name,
            leader,
            acceptor,
        });
        let members = proptest::collection::vec(member, 0..=128);
        let begins = any::<Option<u128>>();
        let quorums = (0usize..65, 0usize..65);
        (any::<u128>(), names(), names(), any::<(u64, u64)>(), quorums, members, begins).prop_map(
            |(id, name, machine, (lease, reply_bytes), quorums, members, begins)| ClusterIdentity {
                id: ClusterId(id),
                begins: begins.map(StateDigest),
                name,
                machine,
                lease,
                reply_bytes,
                quorums,
                members,
            },
        )
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(identity in identities()) {
            let text = identity.to_string();
            prop_assert!(text.len() <= MAX_IDENTITY);
            prop_assert_eq!(text.parse(), Ok(identity));
        }

        #[test]
        fn no_text_panics(text in "(synod cluster 1\n)?(id [0-9a-f]{32}\n)?(\\PC{0,9}\n){0,6}") {
            let _: Result<ClusterIdentity, _> = text.parse();
        }
    }

    fn identity() -> ClusterIdentity {
        let member =
            |name: &str, leader, acceptor| Founder { name: name.to_owned(), leader, acceptor };
        ClusterIdentity {
            id: ClusterId(7 << 96),
            name: "c".to_owned(),
            machine: "kv".to_owned(),
            lease: 9,
            reply_bytes: 8,
            quorums: (2, 2),
            begins: None,
            members: vec![
                member("n1", true, true),
                member("n2", false, true),
                member("l", true, false),
            ],
        }
    }

    #[test]
    fn every_setting_changes_the_digest_and_is_named_among_the_differences() {
        let same = identity();
        assert_eq!(same.digest(), identity().digest());
        assert!(ClusterIdentity::differences(&same, &identity()).is_empty());
        type Change = fn(&mut ClusterIdentity);
        let changes: [(Change, &str); 11] = [
            (
                |it| it.begins = Some(StateDigest(15)),
                "it has begun with state 0000000000000000000000000000000f and not nothing",
            ),
            (|it| it.id = ClusterId(8 << 96), "it is cluster 'c' (id 00000008...) and not"),
            (|it| it.id = ClusterId((7 << 96) + 1), "its id is"),
            (|it| it.name = "d".to_owned(), "it is cluster 'd'"),
            (|it| it.machine = "ledger".to_owned(), "its state machine is ledger and not kv"),
            (|it| it.lease = 10, "its lease is 10 and not 9"),
            (|it| it.reply_bytes = 7, "its limit reply_bytes is 7 and not 8"),
            (|it| it.quorums = (3, 1), "its quorums are 3 and 1 and not 2 and 2"),
            (
                |it| it.members.swap(0, 1),
                "its members are n2 acceptor, n1 leader acceptor, l leader",
            ),
            (
                |it| drop(it.members.pop()),
                "its members are n1 leader acceptor, n2 acceptor and not",
            ),
            (|it| it.members[1].leader = true, "n2 leader acceptor"),
        ];
        for (change, words) in changes {
            let mut changed = identity();
            change(&mut changed);
            assert_ne!(changed.digest(), same.digest(), "{words}");
            let found = ClusterIdentity::differences(&changed, &same).join("; ");
            assert!(found.contains(words), "{found}");
        }
    }

    #[test]
    fn a_summary_tells_the_differences() {
        let (one, mut two) = (identity(), identity());
        two.members.swap(0, 1);
        let told = |a: &ClusterIdentity, b: &ClusterIdentity| {
            Brief::differences(&a.brief(), &b.brief(), None).join("; ")
        };
        assert_eq!(told(&two, &one), "its 3 members have other names, roles or places");
        two.members.pop();
        assert_eq!(told(&two, &one), "it has 2 members and not 3");
        assert_eq!(told(&one, &one), "");
    }

    #[test]
    fn roles_are_counted_in_the_order_of_the_file() {
        let identity = identity();
        let roles: Vec<String> =
            identity.roles().map(|(role, name, at)| format!("{role} {name} {at}")).collect();
        assert_eq!(
            roles,
            ["L1 n1/leader 0", "L2 l/leader 2", "A1 n1/acceptor 0", "A2 n2/acceptor 1"]
        );
        assert_eq!(identity.role_name(Party::Acceptor(AcceptorId(1))), "n2/acceptor");
    }

    #[test]
    fn ids_are_drawn_and_read_again() {
        let id = ClusterId::draw().unwrap();
        assert_ne!(id, ClusterId::draw().unwrap());
        let later = id.with_first_version(VERSION + 1);
        let ids = [id, id.with_first_version(8), later, ClusterId(later.0 ^ 1 << 8)];
        assert_eq!(ids.map(ClusterId::first_version), [VERSION, VERSION, VERSION + 1, VERSION]);
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in ["", "12", "+0000000000000000000000000000001", &"g".repeat(32), &"1".repeat(33)]
        {
            assert_eq!(bad.parse::<ClusterId>(), Err(ClusterIdError), "{bad}");
        }
    }
}
