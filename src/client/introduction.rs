//! Asks a cluster for its configuration, of which only some addresses are known.

use std::collections::BTreeSet;
use std::time::Duration;

use super::net::{Inbox, Net};
use super::status_client::StatusError;
use crate::config::ClusterConfig;
use crate::env::LONGEST;
use crate::wire::introduction::{Asker, Introduction};
use crate::wire::keys::Access;
use crate::wire::{Header, encode_one};

/// The time after which the question is repeated.
const AGAIN: Duration = Duration::from_millis(200);

/// A founder waits this long for others that may know it. At the founding, they may not run yet.
pub(crate) const FOUNDER_WAITS: Duration = Duration::from_secs(1);

/// What a member has told of its cluster.
#[derive(Debug)]
pub(crate) struct Introduced {
    /// It has no keys.
    pub(crate) config: ClusterConfig,
    /// See [`Introduction::Answer`].
    pub(crate) may_found: bool,
}

/// Asks the members at the addresses of `contacts`, of which only the addresses and the keys count.
///
/// One member that knows of a lost disk outweighs all that do not. So an answer that lets the asker found the cluster is returned
/// only once all others have had time to object.
pub(crate) fn ask(
    contacts: &ClusterConfig,
    asker: Asker,
    within: Duration,
) -> Result<Introduced, StatusError> {
    let keys = contacts.client_keys()?;
    let net = Net::with_keys(contacts, &keys, false)?;
    net.may(Access::Member)?;
    let question = encode_one(Header::NOBODYS, &Introduction::Ask(asker))?;
    let mut deadline = net.now() + within.min(LONGEST);
    let mut inbox = Inbox::default();
    let mut consent = None;
    let mut answered = BTreeSet::new();
    while net.now() < deadline {
        for (party, _) in contacts.parties() {
            net.send(party, &question);
        }
        let until = deadline.min(net.now() + AGAIN);
        while let Some(frame) = net.receive(&mut inbox, until)? {
            let Ok(Introduction::Answer { config, may_found }) = frame.opened().message() else {
                continue;
            };
            let config = config.parse().map_err(|error| {
                StatusError::Stranger(format!("the cluster's configuration is wrong: {error}"))
            })?;
            let introduced = Introduced { config, may_found };
            answered.insert(frame.from);
            if !may_found || answered.len() >= contacts.members.len() {
                return Ok(introduced);
            }
            consent = Some(introduced);
            deadline = deadline.min(net.now() + FOUNDER_WAITS);
        }
        if let (Some(refusal), None) = (keys.refusal(), &consent) {
            return Err(StatusError::Stranger(refusal));
        }
    }
    let addresses: Vec<String> = contacts.parties().map(|(_, at)| at.to_string()).collect();
    consent.ok_or_else(|| StatusError::Silence(addresses.join(" or ")))
}
