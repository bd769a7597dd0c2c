//! Keeps calling the other members over TCP. Their answers close [open places](super::places).
//!
//! A member that has lost its disk may have options that name only itself, as the first member of a grown cluster has.
//! It then founds an empty store, and cannot know of the cluster. These calls tell it. A call from another cluster is a
//! **claim** once that cluster has confirmed, in a call back, that it has a member at this one's URL.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use synod::ClusterId;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::ask::{self, Connection, Failure, Identity};
use super::folder::{NEW_FOUNDER, OF_CLUSTER, SERVING_FOUNDER, Saved};
use super::places::Place;
use super::{Peers, lock};
use crate::api::default;
use crate::url::Url;

const CALL_INTERVAL: Duration = Duration::from_millis(250);
/// The further pause after a member of this cluster has answered. It ends with the connection, so it delays no claim unless
/// a machine fails, which takes longer to return.
const REST: Duration = Duration::from_secs(2);
/// A new lone founder serves nobody for this long. A caller whose first packet is lost tries again after a second.
const CLAIM_WAIT: Duration = Duration::from_secs(2);

impl Peers {
    /// Begins to call each other member that is not being called yet.
    pub fn call_others(self: &Arc<Self>, own_cluster: ClusterId) {
        for url in self.urls_of_others() {
            let mut answers = lock(&self.answers);
            if answers.iter().all(|(called, _)| *called != url) {
                answers.push((url.clone(), Err(Failure::Unreachable(String::new()))));
                tokio::spawn(Arc::clone(self).keep_calling(url, own_cluster));
            }
        }
    }

    async fn keep_calling(self: Arc<Self>, url: Url, own_cluster: ClusterId) {
        let mut connection = Connection::new(url.clone(), self.certificates.clone());
        while self.urls_of_others().contains(&url) {
            let own_url = self.own_urls().into_iter().next().unwrap_or_default();
            let answer = connection.identify(own_url).await;
            let is_member =
                answer.as_ref().is_ok_and(|peer| peer.cluster_id == own_cluster.to_string());
            if let Ok(peer) = &answer
                && is_member
                && self.learn_keys(&url, peer)
            {
                let peers = Arc::clone(&self);
                let _ = spawn_blocking(move || peers.save()).await;
            }
            if let Some((_, last)) = lock(&self.answers).iter_mut().find(|(it, _)| *it == url) {
                *last = answer;
            }
            if is_member && self.places().open_urls().is_empty() && !self.saved().is_joining {
                connection.rest(REST).await;
            }
            sleep(CALL_INTERVAL).await;
        }
        lock(&self.answers).retain(|(called, _)| *called != url);
    }

    /// Takes the key of the member that has answered at this URL. Returns true if the places have changed.
    ///
    /// A member that joins also takes the keys that this one knows. Others may have been added since it has asked to join.
    fn learn_keys(&self, url: &Url, peer: &Identity) -> bool {
        let Saved { name: own_name, is_joining, .. } = self.saved().clone();
        let Identity { name, key, places: mut known, .. } = peer.clone();
        known.retain(|place| is_joining && place.name != own_name);
        self.change_places(|places| {
            places.on_answer(&Place { name, url: url.to_string(), key, ..default() });
            places.add_recorded(&known);
        })
    }

    /// Notes that this member is in the membership. Returns true if that is news, which [`save`](Self::save) keeps.
    pub fn end_join(&self) -> bool {
        std::mem::take(&mut self.saved().is_joining)
    }

    /// Returns the result of the last call to each other member.
    pub fn answers(&self) -> Vec<(Url, Result<Identity, Failure>)> {
        lock(&self.answers).clone()
    }

    /// Waits until a cluster has had the time to claim this member, if it has just founded one alone.
    pub async fn wait_for_claims(&self) {
        if self.saved().founding != NEW_FOUNDER {
            return;
        }
        sleep(CLAIM_WAIT).await;
        drop(self.calls_back.lock().await);
        self.saved().founding = SERVING_FOUNDER;
        self.save();
    }

    /// Handles a call from the member at this URL. After a claim, the process starts again, and does not return.
    pub async fn on_call(&self, caller: &str, own_cluster: &str) {
        if self.saved().founding == OF_CLUSTER {
            return;
        }
        let Ok(caller) = caller.parse::<Url>() else { return };
        // Anybody may call, and must not make this member open many connections.
        let Ok(_only_one) = self.calls_back.try_lock() else { return };
        let Ok(peer) = ask::identify(&caller, self.certificates.as_ref()).await else { return };
        let own_urls = self.own_urls();
        let is_named = peer.urls_of_others.iter().any(|url| own_urls.contains(url));
        if peer.cluster_id == own_cluster || !is_named {
            return;
        }
        let _saving = lock(&self.saving);
        let claimed = Saved { claimed_by: caller.to_string(), ..self.saved().clone() };
        // The start joins that cluster, or says why it cannot. To the store that is left, this is a crash.
        let why = self.folder.save(&claimed).err().unwrap_or_else(restart);
        eprintln!("synod-etcd: the cluster of {caller} has a member at this peer URL: {why}");
        std::process::exit(1);
    }
}

/// Replaces this process by a new one with the same arguments. Returns only with the reason why that has failed.
fn restart() -> String {
    let why = match env::current_exe() {
        Ok(program) => Command::new(program).args(env::args_os().skip(1)).exec(),
        Err(why) => why,
    };
    format!("cannot start again: {why}")
}
