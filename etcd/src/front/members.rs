//! The service Cluster: the list of members, and its changes.
//!
//! A removal and a promotion are made at once. An addition and a new URL are only [planned](crate::store::plans) here.

use std::time::Duration;

use synod::{Address, Change, ChangeError, MemberConfig};
use tokio::time::timeout;

use super::Front;
use super::cluster::member_id;
use crate::api::*;
use crate::peers::numbered_name;
use crate::store::plans::{ADDED, MOVING, WITHDRAWN};
use crate::store::{Caller, Command, Plan, Store};
use crate::url::Url;

/// A removal ends once the others have saved the state, which takes as long as a snapshot.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Clients repeat a promotion until the learner has caught up, and etcdctl gives each call five seconds.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(4);
/// A new cluster activates the newest version of the store just after its first election.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(2);

const MAX_URLS: usize = 16;
const MAX_URL: usize = 300;

/// A member as clients see it, with synod's name for it.
pub(super) struct Listed {
    pub name: String,
    pub member: Member,
}

impl Front {
    pub(super) fn members_in(&self, store: &Store) -> Result<Vec<Listed>> {
        let event = self.membership.borrow().clone().ok_or(NO_LEADER)?;
        let additions = store.meta.plans.iter().filter(|plan| plan.is_addition());
        let additions =
            additions.map(|plan| &plan.name).filter(|name| !event.members.contains(name));
        let mut members = Vec::new();
        for name in event.members.iter().chain(additions) {
            let mut member = self.published_member(store, name);
            member.is_learner = event.learners.contains(name);
            match store.meta.plan(name) {
                Some(plan) if plan.stage == WITHDRAWN => continue,
                Some(plan) if plan.is_addition() => {
                    // Clients take a member without a name for one that has not started.
                    member = Member { id: member.id, is_learner: plan.is_learner, ..default() };
                    member.peer_urls = plan.peer_urls.clone();
                }
                Some(plan) => member.peer_urls = plan.peer_urls.clone(),
                None => {}
            }
            members.push(Listed { name: name.clone(), member });
        }
        Ok(members)
    }

    fn published_member(&self, store: &Store, name: &str) -> Member {
        let id = member_id(&self.config, name);
        let Some(published) = store.meta.published(name).cloned() else {
            // A founder that has never served is where the options of this one say.
            let scheme =
                self.peers.as_ref().and_then(|peers| peers.own_urls().first()?.parse::<Url>().ok());
            let address = self.config.member(name).ok().and_then(|member| member.leader.as_ref());
            let url =
                scheme.zip(address).map(|(own, address)| format!("{}://{address}", own.scheme()));
            return Member { id, name: name.into(), peer_urls: Vec::from_iter(url), ..default() };
        };
        Member {
            id,
            name: if published.etcd_name.is_empty() { published.name } else { published.etcd_name },
            peer_urls: published.peer_urls,
            client_urls: published.client_urls,
            is_learner: false,
        }
    }

    fn find_member(&self, store: &Store, id: u64) -> Result<Listed> {
        self.members_in(store)?.into_iter().find(|it| it.member.id == id).ok_or(MEMBER_NOT_FOUND)
    }

    pub async fn member_list(&self, request: MemberListRequest) -> Result<MemberListResponse> {
        let view = if request.linearizable { self.current().await? } else { self.local().await? };
        let members = self.members_in(&view)?.into_iter().map(|listed| listed.member).collect();
        Ok(MemberListResponse { header: self.header(0, view.meta.term), members })
    }

    pub async fn member_add(
        &self,
        caller: &Caller,
        request: MemberAddRequest,
    ) -> Result<MemberAddResponse> {
        let view = self.current_for_root(caller).await?;
        let peers = self.peers.as_ref().ok_or(NO_PEERS)?;
        let urls = self.unused_urls(&view, &request.peer_urls, None)?;
        drop(view);
        let is_tls = peers.own_urls().first().is_some_and(|url| url.starts_with("https://"));
        require(urls[0].is_tls == is_tls, OTHER_SCHEME)?;
        // The member's name is not known yet, and its id must be new even if that name is not.
        let random = aws_lc_rs::rand::generate(&aws_lc_rs::rand::SystemRandom::new())
            .map_err(|_| PANICKED)?;
        let name = numbered_name(urls[0].bare_host(), u32::from_le_bytes(random.expose()));
        let id = member_id(&self.config, &name);
        let peer_urls: Vec<String> = urls.iter().map(Url::to_string).collect();
        let is_learner = request.is_learner;
        let member = Member { id, peer_urls: peer_urls.clone(), is_learner, ..default() };
        self.advance_plan(caller, Plan { name, peer_urls, is_learner, stage: ADDED, ..default() })
            .await?;
        let MemberListResponse { header, members } = self.member_list(default()).await?;
        Ok(MemberAddResponse { header, member: Some(member), members })
    }

    pub async fn member_update(
        &self,
        caller: &Caller,
        request: MemberUpdateRequest,
    ) -> Result<MemberListResponse> {
        let view = self.current_for_root(caller).await?;
        let urls = self.unused_urls(&view, &request.peer_urls, Some(request.id))?;
        let Listed { name, member } = self.find_member(&view, request.id)?;
        drop(view);
        let moves = member.peer_urls.first().and_then(|url| address_in(url)) != urls[0].address();
        // The change needs a quorum while this member is at an address that the other does not know.
        let voters = self.voters();
        require(!(moves && voters.len() == 2 && voters.contains(&name)), CANNOT_MOVE)?;
        let peer_urls = urls.iter().map(Url::to_string).collect();
        self.advance_plan(caller, Plan { name, peer_urls, stage: MOVING, ..default() }).await?;
        self.member_list(default()).await
    }

    pub async fn member_remove(
        &self,
        caller: &Caller,
        MemberId { id }: MemberId,
    ) -> Result<MemberListResponse> {
        let view = self.current_for_root(caller).await?;
        let Listed { name, .. } = self.find_member(&view, id)?;
        let is_addition = view.meta.plan(&name).is_some_and(Plan::is_addition);
        drop(view);
        if is_addition {
            self.advance_plan(caller, Plan { name: name.clone(), stage: WITHDRAWN, ..default() })
                .await?;
        }
        // A member that removes itself has stopped afterwards.
        let mut response = self.member_list(default()).await?;
        response.members.retain(|member| member.id != id);
        if self.is_member(&name) {
            let change = Change::remove(&name).without_spare();
            self.apply(change, REMOVAL_TIMEOUT).await?.map_err(|why| match why {
                ChangeError::Refused(_) => UNHEALTHY,
                ChangeError::Invalid(_) => NOT_ENOUGH_MEMBERS,
                _ => TIMEOUT,
            })?;
        }
        Ok(response)
    }

    pub async fn member_promote(
        &self,
        caller: &Caller,
        MemberId { id }: MemberId,
    ) -> Result<MemberListResponse> {
        let view = self.current_for_root(caller).await?;
        let Listed { name, member } = self.find_member(&view, id)?;
        require(member.is_learner, NOT_LEARNER)?;
        require(!view.meta.plan(&name).is_some_and(Plan::is_addition), LEARNER_NOT_READY)?;
        drop(view);
        let learner = self.config_at(&name, &member.peer_urls).ok_or(LEARNER_NOT_READY)?;
        match self.apply(Change::promote(&learner), PROMOTION_TIMEOUT).await? {
            Ok(()) => {}
            // The member votes. Only the snapshot that ends the change is missing.
            Err(ChangeError::Unfinished(_)) if self.voters().contains(&name) => {}
            Err(ChangeError::Unfinished(_)) => return Err(TIMEOUT),
            Err(_) => return Err(LEARNER_NOT_READY),
        }
        let mut response = self.member_list(default()).await?;
        // This member may hear of the change later than the others.
        for member in response.members.iter_mut().filter(|member| member.id == id) {
            member.is_learner = false;
        }
        Ok(response)
    }

    /// Makes a change on another thread. etcd's errors have no room for the reason of a refusal, so the log gets it.
    async fn apply(&self, change: Change, within: Duration) -> Result<Result<(), ChangeError>> {
        let config = self.config.clone();
        let apply = move || {
            let applied = change.apply(&config, within, |_| {}).map(drop);
            applied.inspect_err(|why| tracing::warn!("cannot {change}: {why}"))
        };
        self.workers.changes.enter().await?.run(apply).await
    }

    pub(super) async fn advance_plan(&self, caller: &Caller, plan: Plan) -> Result<()> {
        // A store of version 0 would ignore the plan, and report success.
        let upgraded = timeout(UPGRADE_TIMEOUT, self.until(Store::supports_plans)).await;
        upgraded.map_err(|_| NOT_UPGRADED)??;
        self.propose(caller, Command { plan: Some(plan), ..default() }).await.map(drop)
    }

    /// Parses peer URLs, and fails if a member other than `owner` has one of their addresses.
    fn unused_urls(&self, store: &Store, texts: &[String], owner: Option<u64>) -> Result<Vec<Url>> {
        let members = self.members_in(store)?;
        let others = members.iter().filter(|listed| Some(listed.member.id) != owner);
        let taken: Vec<&String> = others.flat_map(|listed| &listed.member.peer_urls).collect();
        let urls = parse_urls(texts)?;
        let is_taken = |url: &Url| taken.iter().any(|taken| address_in(taken) == url.address());
        require(!urls.iter().any(is_taken), PEER_URL_EXISTS)?;
        Ok(urls)
    }

    /// Returns true if synod has this member, if only as a learner.
    pub(super) fn is_member(&self, name: &String) -> bool {
        self.membership.borrow().as_ref().is_some_and(|event| event.members.contains(name))
    }

    pub(super) fn voters(&self) -> Vec<String> {
        let mut event = self.membership.borrow().clone().unwrap_or_default();
        event.members.retain(|name| !event.learners.contains(name));
        event.members
    }

    /// Returns both roles of the member with these peer URLs. Under `node`, the acceptor has a port of its own.
    pub(super) fn config_at(&self, name: &str, urls: &[String]) -> Option<MemberConfig> {
        let leader = address_in(urls.first()?)?;
        let acceptor = match urls {
            _ if self.peers.is_some() => leader.clone(),
            [_, second] if second.starts_with("udp://") => address_in(second)?,
            _ => {
                let host = leader.to_string().rsplit_once(':')?.0.to_owned();
                format!("{host}:{}", leader.port().checked_add(1)?).parse().ok()?
            }
        };
        Some(MemberConfig::new(name, Some(leader), Some(acceptor)))
    }
}

/// Returns the address in a peer URL of any scheme.
pub(super) fn address_in(url: &str) -> Option<Address> {
    url.replace("udp://", "http://").parse::<Url>().ok()?.address()
}

/// The result has at least one URL, and each has an address.
fn parse_urls(urls: &[String]) -> Result<Vec<Url>> {
    require((1..=MAX_URLS).contains(&urls.len()), BAD_PEER_URLS)?;
    let parse = |text: &String| {
        let url =
            text.parse::<Url>().ok().filter(|url| text.len() <= MAX_URL && url.address().is_some());
        url.ok_or(BAD_PEER_URLS)
    };
    urls.iter().map(parse).collect()
}
