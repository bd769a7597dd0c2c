//! Which state machine a backup is of, so that no cluster is founded with the state of another.
//!
//! The `machine` of a cluster's identity does not tell: it is `kv` whatever the program runs. The format of snapshots has
//! no field for the names, so they follow the members in the backup's copy of the identity, as members without roles. No
//! real member has a colon in its name.
//!
//! ```text
//! member machine:etcd
//! member program:synod-etcd
//! ```

use synod_paxos::AnyStateMachine;

use crate::membership::identity::{ClusterIdentity, Founder};

const MACHINE: &str = "machine:";
const PROGRAM: &str = "program:";

/// The longest name that is stored, in bytes.
const MAX_NAME: usize = 64;

/// The program that runs the state machine which the cluster's file names.
const SYNOD: &str = "synod";

/// What has made a state. Backups of 0.1.3 and earlier, and the snapshots in a leader's folder, have neither name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// `None` for an embedder's state machine without a name.
    pub machine: Option<String>,
    /// The name of the program, if it has synod's command line.
    pub program: Option<String>,
}

impl Origin {
    /// The origin of the states that this program has in this cluster.
    pub fn of(cluster: &ClusterIdentity, machine: &AnyStateMachine, program: Option<&str>) -> Self {
        let built_in = if program == Some(SYNOD) { Some(cluster.machine.as_str()) } else { None };
        let machine = machine.name().or(built_in);
        Origin { machine: machine.and_then(storable), program: program.and_then(storable) }
    }

    /// Returns the identity that a backup of this cluster contains.
    pub fn added_to(&self, cluster: &ClusterIdentity) -> ClusterIdentity {
        let mut cluster = cluster.clone();
        for (prefix, name) in [(MACHINE, &self.machine), (PROGRAM, &self.program)] {
            if let Some(name) = name {
                let name = format!("{prefix}{name}");
                cluster.members.push(Founder { name, leader: false, acceptor: false });
            }
        }
        cluster
    }

    /// Takes the origin out of the identity that a file contains.
    pub(super) fn take_from(cluster: &mut ClusterIdentity) -> Self {
        let mut take = |prefix: &str| {
            let last = cluster.members.pop_if(|last| last.name.starts_with(prefix))?;
            storable(last.name.strip_prefix(prefix)?)
        };
        let program = take(PROGRAM);
        Origin { machine: take(MACHINE), program }
    }

    /// Returns an error that names both, if the state is known to be of another state machine than the one with this name.
    pub fn check(&self, own: &str) -> Result<(), String> {
        match &self.machine {
            Some(machine) if machine != own => Err(format!(
                "it is a state of the state machine {machine}, and this program runs {own}"
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the name if it fits on a line of an identity, and is safe to print.
fn storable(name: &str) -> Option<String> {
    let is_plain = name.len() <= MAX_NAME && name.bytes().all(|byte| byte.is_ascii_graphic());
    is_plain.then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = "synod cluster 1\nid 00000000000000000000000000000001\nname old\nmachine kv\nlease 8\n\
                           replies 0\nquorums 1 1\nmember machine leader acceptor\n";

    #[test]
    fn an_origin_is_stored_in_an_identity() {
        let cluster: ClusterIdentity = CLUSTER.parse().unwrap();
        for (program, lines) in [
            (None, ""),
            (Some("synod"), "member machine:kv\nmember program:synod\n"),
            (Some("mine"), "member program:mine\n"),
            (Some("two words\n"), ""),
        ] {
            let origin = Origin::of(&cluster, &AnyStateMachine::default(), program);
            let text = origin.added_to(&cluster).to_string();
            assert_eq!(text, format!("{CLUSTER}{lines}"));
            let mut read: ClusterIdentity = text.parse().unwrap();
            assert_eq!(Origin::take_from(&mut read), origin);
            assert_eq!(read, cluster);
        }
    }
}
