//! Writes configuration files. That of a new cluster has a comment on each setting.

use std::fmt;
use std::io;

use synod_paxos::{Limits, Quorums, Timing};

use super::key_file::draw_secret;
use super::{Address, ClusterConfig, ConfigError, MemberConfig};
use crate::membership::identity::ClusterId;
use crate::membership::party::ROLE_KINDS;

impl ClusterConfig {
    /// Writes the configuration of a new cluster on this machine. The argument `members` is the number of members, each
    /// with a leader and an acceptor. The members' ports are consecutive and start at `port`.
    ///
    /// The cluster gets a random id and a secret key. Both are in the text, so keep that from other users.
    pub fn sample(cluster: &str, members: u16, port: u16) -> io::Result<String> {
        let mut ports = u32::from(port)..;
        ClusterConfig::sample_at(cluster, members, || ports.next().unwrap_or_default())
    }

    /// Like [`sample`](Self::sample). The function `port` is called once for each port, and each member has two ports.
    pub fn sample_at<P: fmt::Display>(
        cluster: &str,
        members: u16,
        port: impl FnMut() -> P,
    ) -> io::Result<String> {
        let secret = blake3::Hash::from(draw_secret()?);
        let key = format!(
            "\n# Whoever has this secret may do all that a member may. A key file overrides it.\nkey = \"{secret}\"\n\n"
        );
        Ok(without_keys(cluster, members, port)?.replacen("\n\n", &key, 1))
    }

    /// Writes the configuration of a new cluster with one member on each machine. Each machine has two addresses, one
    /// for the leader and one for the acceptor.
    ///
    /// Members with a host name listen on all addresses of their machine, since many machines resolve their own name to
    /// a loopback address. The timing is for machines that are busy now and then: a primary is replaced after a second.
    ///
    /// The text has no key. Members start once they have a [key file](Self::set_key_file) or
    /// [certificates](Self::set_certificates).
    pub fn sample_on(cluster: &str, machines: &[(Address, Address)]) -> io::Result<String> {
        let mut text = head("A cluster of machines. All of them have this very file.", cluster)?;
        let ips = || machines.iter().map(|(leader, _)| leader.ip());
        let some_v6 = ips().flatten().any(|ip| ip.is_ipv6());
        let all_v6 = ips().all(|ip| ip.is_some_and(|ip| ip.is_ipv6()));
        for (number, (leader, acceptor)) in (1..).zip(machines) {
            member(&mut text, number, &leader.to_string(), &acceptor.to_string());
            let bind = match leader.ip() {
                Some(_) if all_v6 || !some_v6 => continue,
                _ => "::",
            };
            text.push_str(&format!("bind = \"{bind}\"  # where it listens: everywhere\n"));
        }
        text.push_str(SETTINGS);
        Ok(with_tolerant_timing(&text))
    }

    /// Returns a new cluster of these members, with the settings of [`sample_on`](Self::sample_on). The members are not checked.
    pub(crate) fn of_machines(
        cluster: &str,
        members: Vec<MemberConfig>,
    ) -> Result<Self, ConfigError> {
        let text = without_keys(cluster, 1, || 1).map_err(|error| {
            ConfigError::in_code(format!("the system gives no random number for its id: {error}"))
        })?;
        Ok(ClusterConfig { members, ..with_tolerant_timing(&text).parse()? })
    }
}

impl ClusterConfig {
    /// The text of a file with this configuration. It has the secret `key`, if the configuration has one. Quorums by
    /// name, and timers that only programs can set, are left out.
    pub fn to_toml(&self) -> String {
        let ClusterConfig { cluster, id, machine, .. } = self;
        let mut lines =
            vec![format!("cluster = {}\nid = \"{id}\"\nmachine = \"{machine}\"", quoted(cluster))];
        lines.extend(self.begins.map(|state| format!("begins = \"{state}\"")));
        let secret = self.settings.keys.written.map(|key| blake3::Hash::from(key.secret));
        lines.extend(secret.map(|secret| format!("key = \"{secret}\"")));
        let keys = self.settings.keys.for_file();
        lines.extend(keys.map(|path| format!("key_file = {}", quoted(path.display()))));
        let founders = self.founders();
        let names: Vec<String> = founders.members.iter().map(quoted).collect();
        lines.push(format!("# The members below are those of this epoch. Only `synod member` changes them.\nepoch = {}\n\n\
             # The founders are part of the cluster's identity, even after they have left.\n[founders]\nmembers = [{}]", self.epoch(), names.join(", ")));
        if let Quorums::Sizes { phase1, phase2 } = founders.quorums {
            lines.push(format!("quorums = {{ phase1 = {phase1}, phase2 = {phase2} }}"));
        }
        for member in &self.members {
            lines.push(format!(
                "\n[[member]]\nname = {}\ndata = {}",
                quoted(&member.name),
                quoted(member.data.display())
            ));
            for kind in ROLE_KINDS {
                let (role, Some(address)) = (kind.name(), kind.address(member)) else { continue };
                lines.push(format!("{role} = \"{address}\""));
                lines.extend(member.place(kind).map(|place| format!("{role}_place = {place}")));
            }
            lines.extend(member.bind.map(|ip| format!("bind = \"{ip}\"")));
        }
        lines.push(self.sections());
        lines.join("\n")
    }

    fn sections(&self) -> String {
        let mut lines = Vec::new();
        if let Quorums::Sizes { phase1, phase2 } = self.quorums {
            lines.push(format!("\n[quorums]\nphase1 = {phase1}\nphase2 = {phase2}"));
        }
        lines.push("\n[timing]".to_owned());
        let Timing { heartbeat, election, resend, retry, .. } = &self.timing;
        for (name, range) in
            [("heartbeat", heartbeat), ("election", election), ("resend", resend), ("retry", retry)]
        {
            lines.extend(
                range.as_ref().map(|range| format!("{name} = {}", range.start.as_millis())),
            );
        }
        let Limits { window, waiting, client_window, lease, reply_bytes, snapshot, .. } =
            self.limits;
        lines.push(format!("\n[limits]\nwindow = {window}\nwaiting = {waiting}\nclient_window = {client_window}\nlease = {lease}\n\
             reply_bytes = {reply_bytes}\nsnapshot = {snapshot}"));
        lines.extend(self.store_limit().map(|bytes| format!("store = {bytes}")));
        lines.extend(self.datagram.map(|bytes| format!("\n[network]\ndatagram = {bytes}")));
        lines.join("\n") + "\n"
    }
}

/// Writes the configuration of a new cluster on this machine, which has no keys unless a key file is added.
pub fn without_keys<P: fmt::Display>(
    cluster: &str,
    members: u16,
    mut port: impl FnMut() -> P,
) -> io::Result<String> {
    let mut text = head("A cluster on this machine.", cluster)?;
    for number in 1..=members {
        let leader = format!("127.0.0.1:{}", port());
        let acceptor = format!("127.0.0.1:{}", port());
        member(&mut text, number, &leader, &acceptor);
    }
    text.push_str(SETTINGS);
    Ok(text)
}

/// A string of TOML.
pub(super) fn quoted(text: impl fmt::Display) -> String {
    let escaped = |letter: char| match letter.is_control() || "\"\\".contains(letter) {
        true => format!("\\u{:04x}", u32::from(letter)),
        false => letter.to_string(),
    };
    format!("\"{}\"", text.to_string().chars().map(escaped).collect::<String>())
}

/// Changes the configuration so that the cluster begins with the given state of a state machine.
pub fn begin_with(
    text: &str,
    machine: &str,
    state: crate::membership::identity::StateDigest,
) -> String {
    use super::BEGINS;
    let begins = format!(
        "machine = \"{machine}\"\n\
         # The state that the cluster begins with. It is in {BEGINS} beside this file.\n\
         begins = \"{state}\"\n"
    );
    text.replacen("machine = \"kv\"\n", &begins, 1)
}

/// Replaces the default timing in the configuration of a new cluster by [`TOLERANT_TIMING`].
pub fn with_tolerant_timing(text: &str) -> String {
    let default = "[timing]\nheartbeat = 30\nelection = 120\nresend = 20\nretry = 50\n";
    let tolerant = format!(
        "# These values outlast a busy moment. The defaults, 120 for `election` and 20 for `resend`, replace a primary\n\
         # sooner, but also one that has only stood still for a moment.\n\
         [timing]\n{TOLERANT_TIMING}"
    );
    text.replacen(default, &tolerant, 1)
}

/// Names the key file in a configuration, for programs that know its text and not its folder.
pub fn with_key_file(text: &str, path: &std::path::Path) -> String {
    use super::key_file::KEY_FILE;
    let line = format!(
        "\n# The secret keys, unless {KEY_FILE} is beside this file.\nkey_file = {}\n\n",
        quoted(path.display())
    );
    text.replacen("\n\n", &line, 1)
}

/// Writes the part of the configuration above the members, with a new cluster id.
fn head(title: &str, cluster: &str) -> io::Result<String> {
    let id = ClusterId::draw()?;
    Ok(format!(
        "# {title} Every member and every client reads this file, or a copy.\n\
         cluster = \"{cluster}\"\n\
         # No other cluster has this id.\n\
         id = \"{id}\"\n\
         # The replicated state machine: \"kv\", a key-value store, or \"ledger\", the list of all commands.\n\
         machine = \"kv\"\n\
         \n\
         # Once a member has run, do not change the id, the machine, the quorums, the lease,\n\
         # reply_bytes, or the order, names and roles of the members. A member with other values is\n\
         # refused, because two values might be chosen. Addresses, data directories, timings and the\n\
         # other limits can be changed while members are down. `synod member` changes the members.\n"
    ))
}

/// Appends a member with these addresses to the configuration.
fn member(text: &mut String, number: u16, leader: &str, acceptor: &str) {
    text.push_str(&format!(
        "\n[[member]]\nname = \"n{number}\"\ndata = \"data/n{number}\"\n\
         leader = \"{leader}\"\nacceptor = \"{acceptor}\"\n"
    ));
}

/// The lines under `[timing]` with which a primary outlasts a second in which it, or a quorum, stands still. Heartbeats
/// stay frequent after a write, because followers learn of commands with them.
pub const TOLERANT_TIMING: &str = "heartbeat = 30\nelection = 1000\nresend = 100\nretry = 50\n";

/// The optional settings of the configuration file, with their defaults.
const SETTINGS: &str = "
# All settings below are optional. They have their default values here, unless a comment says otherwise.

# How many acceptors must promise (phase 1) and vote (phase 2). By default a majority for both.
# [quorums]
# phase1 = 2
# phase2 = 2

# In milliseconds. A leader starts an election when it has heard of no primary for `election`, plus up to half
# of that at random. It waits longer if disks are slow, and after a failed election.
[timing]
heartbeat = 30
election = 120
resend = 20
retry = 50

[limits]
window = 4096           # open instances of a primary
waiting = 8192          # commands that wait for an open instance
client_window = 4096    # requests of one client without an answer
lease = 262144          # instances for which a client and its answers are remembered
reply_bytes = 33554432  # bytes of remembered answers, of all clients
snapshot = 8388608      # bytes of commands between two snapshots; older commands are deleted then
# store = 1000000000    # bytes of the store, above which puts are refused; by default a share of the memory

# The most bytes of a datagram. Members begin with 1200, and find out how much more each path carries. By default up to
# 1452, or as many as the loopback interface takes if all members are on this machine.
# [network]
# datagram = 1452
";
