//! Joins a running cluster, which expects a member at this URL after `etcdctl member add`.

use std::time::{Duration, Instant};

use synod::{ClusterConfig, Member};

use super::advice::FORCE;
use super::ask::{self, Connection, Failure, JoinRequest, JoinResponse};
use super::folder::{Folder, MemberName, Saved};
use super::start::Start;
use super::urls::texts;
use crate::Error;
use crate::api::{NOT_FOUND, PRECONDITION};
use crate::url::Url;

/// A new member asks the cluster for this long before it gives up.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
const JOIN_INTERVAL: Duration = Duration::from_millis(500);

impl Start<'_> {
    /// Returns a peer whose cluster expects a new member at this URL. A member that has begun to join is not new.
    pub(super) fn find_inviter(&self, peers: &[Url], own_id: Option<u64>) -> Option<Url> {
        for (url, answer) in ask::identify_all(peers, self.certificates.as_ref()) {
            let expected = answer.ok().and_then(|peer| peer.expected_at(&self.own_urls[0]));
            if expected.is_some() && expected != own_id {
                return Some(url);
            }
        }
        None
    }

    pub(super) fn join(&self, folder: &Folder, others: &[Url]) -> Result<(), Error> {
        let JoinResponse { name, config, mut names, places } = self.ask_to_join(others)?;
        let config: ClusterConfig = config.parse()?;
        // This checks the name, which becomes a part of paths.
        let config = config.with_member(self.own_config(&name, others)?).map_err(|why| why.what)?;
        Member::join(&config, folder.path(), &name)?;
        folder.save_config(&config)?;
        names.push(MemberName { of_synod: name.clone(), of_etcd: self.options.name.clone() });
        Ok(folder.save(&Saved { names, places, is_joining: true, ..self.saved(name, others) })?)
    }

    fn ask_to_join(&self, others: &[Url]) -> Result<JoinResponse, Error> {
        let own = &self.own_urls[0];
        let request =
            JoinRequest { etcd_name: self.options.name.clone(), peer_urls: texts(&self.own_urls) };
        let deadline = Instant::now() + JOIN_TIMEOUT;
        let mut told = Vec::new();
        while Instant::now() < deadline {
            for url in others {
                let mut connection = Connection::new(url.clone(), self.certificates.clone());
                let why = match ask::block_on(connection.join(&request))? {
                    Ok(response) => return Ok(response),
                    Err(Failure::Refused(why)) if why.code == NOT_FOUND => {
                        format!("the cluster expects no member at {own}")
                    }
                    Err(Failure::Refused(why)) if why.code == PRECONDITION => {
                        format!("the member at {own} has run before, and its data is not here")
                    }
                    Err(why) => {
                        if !told.contains(url) {
                            (self.tell)(&format!("cannot join at {url} yet: {why}"));
                            told.push(url.clone());
                        }
                        continue;
                    }
                };
                return Err(format!("{why}. {}", self.way_back(std::slice::from_ref(url))).into());
            }
            std::thread::sleep(JOIN_INTERVAL);
        }
        Err(format!("no member has let this one join: see why above. {FORCE}").into())
    }
}
