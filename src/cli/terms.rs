//! The words for the roles of members, in tables and pages. JSON, metrics and the log always have those of Paxos.
//!
//! Those who know Raft call the primary the leader. To them, "3 leaders" reads as a split brain.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::config::ClusterConfig;

pub(super) static ARE_OF_RAFT: AtomicBool = AtomicBool::new(false);

const OF_RAFT: [(&str, &str); 8] = [
    ("primary", "leader"),
    ("primaries", "leaders"),
    ("leader", "replica"),
    ("leaders", "replicas"),
    ("acceptor", "voter"),
    ("acceptors", "voters"),
    ("stance", "role"),
    ("chosen", "committed"),
];

pub(super) fn are_of_raft() -> bool {
    ARE_OF_RAFT.load(Relaxed)
}

/// Returns each word of Paxos that the program replaces, with its own.
pub(super) fn replacements() -> &'static [(&'static str, &'static str)] {
    if are_of_raft() { &OF_RAFT } else { &[] }
}

pub(super) fn term(word: &str) -> &str {
    replacements().iter().find(|(of_paxos, _)| *of_paxos == word).map_or(word, |(_, own)| own)
}

/// Replaces the words of a sentence about this cluster.
pub(super) fn in_terms(text: &str, config: &ClusterConfig) -> String {
    replace(text, replacements(), |word| config.member(word).is_ok())
}

fn replace(text: &str, replacements: &[(&str, &str)], is_member: impl Fn(&str) -> bool) -> String {
    let replace_word = |token: &str| {
        let word = token.trim_matches(|letter| "(),.:;".contains(letter));
        // A role is called as in `n1/leader`. In a path, the same word is the name of a folder.
        let role =
            word.split_once('/').filter(|(member, _)| is_member(member)).map(|(_, role)| role);
        let word = role.or(Some(word).filter(|word| !is_member(word)));
        match replacements.iter().find(|(of_paxos, _)| Some(*of_paxos) == word) {
            Some((of_paxos, own)) => {
                let (before, after) = token.rsplit_once(of_paxos).unwrap_or_default();
                format!("{before}{own}{after}")
            }
            None => token.to_owned(),
        }
    };
    text.split(' ').map(replace_word).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_are_replaced_once_and_names_and_paths_are_not() {
        let text =
            "primary is leader (leaders: 1): leader/acceptor lacks data/n1/leader, see --leader";
        assert_eq!(
            replace(text, &OF_RAFT, |word| word == "leader"),
            "leader is leader (replicas: 1): leader/voter lacks data/n1/leader, see --leader"
        );
    }
}
