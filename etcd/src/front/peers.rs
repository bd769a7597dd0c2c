//! Answers the [questions of peers](crate::peers::ask), and says why a peer is not heard.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use synod::cli::Remedy;
use synod::{Certificates, HealthState, MemberList, RoleState, StatusError};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::members::{Listed, address_in};
use super::{Front, member_id};
use crate::api::*;
use crate::peers::Peers;
use crate::peers::ask::{Failure, IdentifyRequest, Identity, JoinRequest, JoinResponse};
use crate::peers::folder::MemberName;
use crate::peers::places::Place;
use crate::store::auth::MAX_NAME;
use crate::store::plans::STARTED;
use crate::store::{Caller, Plan, Store};

/// The name of the finding about open places.
const PLACES: &str = "places";
/// The exit code of a start that cannot work.
const EXIT_REFUSED: i32 = 2;

const PLACES_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two searches for a cause, and the longer one after a search has found any.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(3);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// The time that members have to answer over UDP.
const CENSUS_TIMEOUT: Duration = Duration::from_secs(2);

impl Front {
    pub fn admits_peer(&self, chain: &[&[u8]], address: IpAddr) -> bool {
        let certificates = self.peers.as_ref().and_then(|peers| peers.certificates.as_ref());
        certificates.is_some_and(|certificates| certificates.admits(chain, address, true))
    }

    pub async fn identify(&self, request: IdentifyRequest) -> Result<Identity> {
        let peers = self.peers.as_ref().ok_or(NO_PEERS)?;
        let mut identity = Identity {
            cluster_id: self.config.id.to_string(),
            begins: self.config.begins.map(|digest| digest.to_string()).unwrap_or_default(),
            name: self.name.clone(),
            members: self.membership.borrow().clone().unwrap_or_default().members,
            urls_of_others: peers.urls_of_others().iter().map(ToString::to_string).collect(),
            key: peers.keys.as_ref().map(|keys| keys.own().to_owned()).unwrap_or_default(),
            places: peers.places().0,
            ..default()
        };
        peers.on_call(&request.caller, &identity.cluster_id).await;
        if *self.is_ready.borrow()
            && let Ok(view) = self.local().await
        {
            identity.started = view.meta.members.iter().map(|it| it.name.clone()).collect();
            let own = view.meta.published(&self.name);
            identity.client_urls = own.map(|own| own.client_urls.clone()).unwrap_or_default();
            if *self.has_quorum.borrow() {
                identity.listed = self.members_in(&view)?.into_iter().map(|it| it.member).collect();
            }
        }
        Ok(identity)
    }

    /// Lets a member start for which `MemberAdd` has made a plan.
    pub async fn join(&self, request: JoinRequest) -> Result<JoinResponse> {
        require(request.etcd_name.len() <= MAX_NAME, NAME_TOO_LONG)?;
        let address =
            request.peer_urls.first().and_then(|url| address_in(url)).ok_or(BAD_PEER_URLS)?;
        let mut members = self.members_in(&*self.current().await?)?.into_iter();
        let listed = members.find(|listed| {
            listed.member.peer_urls.first().and_then(|url| address_in(url)).as_ref()
                == Some(&address)
        });
        let name = listed.ok_or(MEMBER_NOT_FOUND)?.name;
        require(!self.is_member(&name), MEMBER_EXISTS)?;
        let list = self.census().await?.ok().filter(|list| list.confirmed).ok_or(NO_LEADER)?;
        let plan =
            Plan { name: name.clone(), etcd_name: request.etcd_name, stage: STARTED, ..default() };
        self.advance_plan(&Caller::member(), plan).await?;
        let config = list.config.to_toml();
        // That path is one of this machine.
        let lines: Vec<&str> =
            config.lines().filter(|line| !line.starts_with("key_file")).collect();
        let peers = self.peers.as_ref().ok_or(NO_PEERS)?;
        let mut places = peers.places().0;
        places.retain(|place| place.name != name);
        if let Some(keys) = &peers.keys {
            let url = peers.own_urls().into_iter().next().unwrap_or_default();
            places.push(Place {
                name: self.name.clone(),
                url,
                key: keys.own().to_owned(),
                ..default()
            });
        }
        Ok(JoinResponse { name, config: lines.join("\n"), names: peers.names(), places })
    }

    async fn census(&self) -> Result<Result<MemberList, StatusError>> {
        let config = self.config.clone();
        self.workers
            .census
            .enter()
            .await?
            .run(move || MemberList::ask(&config, CENSUS_TIMEOUT))
            .await
    }

    /// Keeps the URLs and the names of the members up to date.
    pub(super) async fn follow_peers(&self) {
        let Some(peers) = &self.peers else { return };
        loop {
            peers.call_others(self.config.id);
            self.next_chores().await;
            let Ok(view) = self.local().await else { continue };
            let Ok(members) = self.members_in(&view) else { continue };
            let names = names_in(&view, peers, |name| self.is_member(name));
            drop(view);
            let others = members.into_iter().filter(|listed| listed.name != self.name);
            let urls = others.filter_map(|listed| listed.member.peer_urls.into_iter().next());
            let has_new_members = peers.set_members(urls.collect(), names);
            let has_new_places = self.follow_places(peers).await.unwrap_or_default();
            let has_joined = self.is_member(&self.name) && peers.end_join();
            if (has_new_members || has_new_places || has_joined)
                && let Ok(worker) = self.workers.census.enter().await
            {
                let peers = Arc::clone(peers);
                let _ = worker.run(move || peers.save()).await;
            }
        }
    }

    /// Gives each other member a place. Returns true if that has changed anything.
    async fn follow_places(&self, peers: &Peers) -> Result<bool> {
        if peers.keys.is_none() {
            return Ok(false);
        }
        let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let members = self.other_members(&*self.local().await?)?;
        if peers.change_places(|places| places.add_recorded(&members)) {
            return Ok(true);
        }
        let mut followed = peers.places();
        followed.follow(&members, now());
        if followed == peers.places() {
            return Ok(false);
        }
        let members = self.other_members(&*self.current().await?)?;
        Ok(peers.change_places(|places| places.follow(&members, now())))
    }

    fn other_members(&self, store: &Store) -> Result<Vec<Place>> {
        let others = self.members_in(store)?.into_iter().filter(|listed| listed.name != self.name);
        let place = |Listed { name, member }| Place {
            key: store
                .meta
                .published(&name)
                .map(|published| published.key.clone())
                .unwrap_or_default(),
            url: member.peer_urls.into_iter().next().unwrap_or_default(),
            name,
            ..default()
        };
        Ok(others.map(place).collect())
    }

    /// Names the open places in the member's status. Ends a member that has never served if the others know another key
    /// under its name: they would never let it in.
    pub(super) async fn watch_places(&self) {
        let Some((peers, keys)) =
            self.peers.as_ref().and_then(|peers| Some((peers, peers.keys.as_ref()?)))
        else {
            return;
        };
        loop {
            let open = peers.places().open_urls().join(", ");
            if open.is_empty() {
                self.reporter.clear(PLACES);
            } else {
                let words = format!(
                    "has an open place at {open}: whoever answers there first becomes that member"
                );
                self.reporter.raise(PLACES, HealthState::Healthy, &words);
            }
            // The chores begin once the member is ready, which a refused one never gets.
            if *self.is_ready.borrow() && open.is_empty() {
                self.next_chores().await;
            } else {
                sleep(PLACES_INTERVAL).await;
            }
            let is_taken = |place: &Place| {
                let is_own = place.name == self.name
                    || (place.name.is_empty() && peers.own_urls().contains(&place.url));
                is_own && !place.key.is_empty() && place.key != keys.own()
            };
            // Only a store gives names to the places of founders.
            let is_new = peers.places().0.iter().all(|place| place.name.is_empty());
            let mut answers =
                peers.answers().into_iter().filter_map(|(url, answer)| Some((url, answer.ok()?)));
            let refusal = answers.find(|(_, peer)| {
                peer.cluster_id == self.config.id.to_string() && peer.places.iter().any(is_taken)
            });
            if let Some((url, _)) = refusal.filter(|_| is_new) {
                let peers = Arc::clone(peers);
                let advice =
                    spawn_blocking(move || peers.advice(Remedy::Rejoin)).await.unwrap_or_default();
                eprintln!(
                    "synod-etcd: {url} remembers that this member has run before with another key, so its disk is lost. \
                     {advice}"
                );
                std::process::exit(EXIT_REFUSED);
            }
        }
    }

    /// While a peer is missing, says what it answers over TCP. Operators of etcd have opened their firewalls only for that.
    pub(super) async fn diagnose_peers(&self) {
        let Some(peers) = &self.peers else { return };
        loop {
            sleep(DIAGNOSIS_INTERVAL).await;
            if *self.is_ready.borrow()
                && *self.has_quorum.borrow()
                && !self.metrics.has_silent_peer()
            {
                continue;
            }
            let causes = self.causes_of_silence(peers).await;
            for cause in &causes {
                tracing::warn!("{cause}");
            }
            if !causes.is_empty() {
                sleep(WARNING_INTERVAL).await;
            }
        }
    }

    async fn causes_of_silence(&self, peers: &Peers) -> Vec<String> {
        let mut causes = Vec::new();
        let mut running = Vec::new();
        for (url, answer) in peers.answers() {
            match answer {
                Ok(peer) if peer.cluster_id != self.config.id.to_string() => {
                    causes.push(format!("{url} belongs to another cluster"));
                }
                Ok(peer)
                    if peer.serves()
                        && !peer
                            .listed
                            .iter()
                            .any(|member| member.id == member_id(&self.config, &self.name)) =>
                {
                    causes.push(format!(
                        "{url} does not list this member, which was removed from the cluster"
                    ));
                }
                Ok(peer) => running.push((url, peer.name)),
                Err(Failure::Unreachable(_)) => {}
                Err(why) => causes.push(format!("{url}: {why}")),
            }
        }
        if running.is_empty() {
            return causes;
        }
        // This comes second, so that a member that has just started is not taken for a blocked one.
        let is_silent: Box<dyn Fn(&str) -> bool> = match self.census().await {
            Ok(Ok(list)) => Box::new(move |name| {
                let member = list.members.iter().find(|member| member.name == name);
                member
                    .and_then(|it| it.leader.as_ref())
                    .is_some_and(|it| it.state == RoleState::Silent)
            }),
            Ok(Err(StatusError::Silence(_))) => Box::new(|_| true),
            _ => return causes,
        };
        for (url, _) in running.iter().filter(|(_, name)| is_silent(name)) {
            causes.push(format!(
                "{url} answers over TCP, but not over UDP. Unlike etcd, synod-etcd needs port {} open for UDP too, \
                 between all members",
                url.port
            ));
        }
        causes
    }
}

/// Returns the members whose two names differ. One that the store does not know yet keeps the name that it has had.
fn names_in(store: &Store, peers: &Peers, is_member: impl Fn(&String) -> bool) -> Vec<MemberName> {
    let published = store.meta.members.iter().map(|member| (&member.name, &member.etcd_name));
    let joining = store.meta.plans.iter().map(|plan| (&plan.name, &plan.etcd_name));
    let mut names: BTreeMap<String, String> =
        peers.names().into_iter().map(MemberName::into_pair).collect();
    names.retain(|name, _| is_member(name));
    for (of_synod, of_etcd) in published.chain(joining) {
        if !of_etcd.is_empty() && of_synod != of_etcd {
            names.insert(of_synod.clone(), of_etcd.clone());
        }
    }
    names.into_iter().map(|(of_synod, of_etcd)| MemberName { of_synod, of_etcd }).collect()
}
