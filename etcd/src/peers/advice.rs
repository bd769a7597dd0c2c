//! Advice in the commands of etcd, for members that start with its options. They take none of `synod-etcd node`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod::cli::Remedy;

use super::ask::{self, Identity};
use crate::tls::peers::PeerCertificates;
use crate::url::Url;

/// After a power cut, the others may need this long to serve.
const PATIENCE: Duration = Duration::from_secs(5);
const ASK_INTERVAL: Duration = Duration::from_millis(250);

pub const FORCE: &str = "If most members are lost for good, or end because they run from older copies, start the one \
                         that is left with --force-new-cluster, or with `force-new-cluster: true` in its --config-file";

/// Returns words that hold for any member.
pub fn general(remedy: Remedy) -> String {
    let words = match remedy {
        Remedy::Rejoin => {
            "Run `etcdctl member remove` and `etcdctl member add` for it, and start it again"
        }
        Remedy::ReplaceDisk => {
            "run `etcdctl member remove` and `etcdctl member add` for it, and start it again"
        }
        Remedy::CompleteJoin => {
            "a member is added once it runs after `etcdctl member add`, and its peer port is open for UDP"
        }
        Remedy::AwaitAddition => "the leader to add it, which must reach its peer port over UDP",
        Remedy::CompleteFounding => {
            "A new cluster starts once all three of three members run, or four of five, with their peer ports open for \
             UDP. If one will never start, start the others with --without NAME, and then remove it"
        }
        Remedy::RegainQuorum => FORCE,
        Remedy::Move => {
            "A member moves by `etcdctl member update`, and a restart with its new peer URL"
        }
        Remedy::ListenEverywhere => "give --listen-peer-urls the address 0.0.0.0",
        Remedy::RecoveryPage => "docs/etcd/recover.md",
        Remedy::RenewFile => "",
        _ => "See docs/etcd/recover.md",
    };
    words.to_owned()
}

/// A member that cannot go on with its disk.
pub struct Outcast {
    pub etcd_name: String,
    pub own_url: Url,
    pub others: Vec<Url>,
    pub certificates: Option<Arc<PeerCertificates>>,
}

impl Outcast {
    /// Asks the others, and returns the command that brings this member back.
    pub fn way_back(&self) -> String {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline && !self.others.is_empty() {
            let mut answers =
                ask::identify_all(&self.others, self.certificates.as_ref()).into_iter();
            if let Some(peer) = answers.find_map(|(_, it)| it.ok().filter(Identity::serves)) {
                return self.command_for(&peer);
            }
            std::thread::sleep(ASK_INTERVAL);
        }
        format!("No other member serves: start those that are down. {FORCE}")
    }

    fn command_for(&self, peer: &Identity) -> String {
        if peer.expected_at(&self.own_url).is_some() {
            return "Start it again: the cluster expects a new member at its peer URL".to_owned();
        }
        let endpoints = peer.client_urls.iter().filter_map(|url| url.parse::<Url>().ok());
        let endpoints: Vec<String> = endpoints.map(|url| url.to_string()).collect();
        let mut etcdctl = "etcdctl".to_owned();
        if !endpoints.is_empty() {
            etcdctl += &format!(" --endpoints {}", for_shell(&endpoints.join(",")));
        }
        let name = for_shell(&self.etcd_name);
        let url = for_shell(&self.own_url.to_string());
        let mut command = format!("{etcdctl} member add {name} --peer-urls {url}");
        if let Some(listed) = peer.listed_at(&self.own_url) {
            command = format!("{etcdctl} member remove {:x} && {command}", listed.id);
        }
        format!("To bring it back, run this, and then start it with the same options: {command}")
    }
}

pub fn for_shell(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-.,:/=".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
