//! Turns datagrams into typed frames. It checks the version, the key and the addressee, joins fragments, and gives each
//! client a share of the turn. It does not know the actor.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ahash::AHashMap;
use stateright::actor::Id;

use super::handshake::Handshake;
use super::outbox::{Outbox, Parcel};
use super::view::View;
use crate::env::buggify::{Limit, Site};
use crate::env::rate_limit::RateLimit;
use crate::membership::party::Party;
use crate::paxos::{CommandRef, Invariants, Message, holds};
use crate::status::{Report, StatusRequest};
use crate::storage::snapshots::Transfer;
use crate::wire::datagram::Datagram;
use crate::wire::fragments::Assembly;
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::{Access, Quota};
use crate::wire::notice::Notice;
use crate::wire::reference::Reference;
use crate::wire::{Header, Kind, Opened, WireError, open, requests};

/// What a client may ask in one turn apart from requests, as a number of leases. A page costs as much as many leases.
const QUESTIONS: Limit = Limit::new(4096, Site::FewQuestions, 2 * PAGE_COST);
const PAGE_COST: usize = 128;

#[derive(Debug)]
pub struct Arrival<'a> {
    pub header: Header,
    /// The sender; of a client whose frame is meant for this role, it contains the address.
    pub src: Id,
    /// True for a client that names an earlier epoch, and must be told the members.
    pub is_behind: bool,
    pub content: Content<'a>,
}

#[derive(Debug)]
pub enum Content<'a> {
    /// Only requests that any client may send, for a leader.
    Requests(Vec<CommandRef<'a>>),
    Messages(Vec<Message>),
    References(Vec<Reference>),
    StatusRequest(StatusRequest),
    Report(Report),
    Handshake(Handshake),
    Gossip(GossipMessage),
    Transfer(Transfer),
    Notice(Notice),
    /// The last fragment of this frame has arrived.
    Assembled(Datagram),
    /// A frame of this kind that comes from another cluster, or is meant for another role.
    Foreign(Kind),
}

#[derive(Debug)]
pub struct Inbound {
    /// Fragments under a weaker key neither get into the frames of members, nor crowd them out.
    assemblies: BTreeMap<(Access, Option<Arc<Quota>>), Assembly>,
    /// What each client has spent of [`QUESTIONS`] in this turn.
    spent: AHashMap<Id, usize>,
    /// Members of another cluster repeat their requests for ever, and must not use up the notices to clients.
    notices_to_clients: RateLimit,
    notices_to_members: RateLimit,
    warnings: RateLimit,
}

impl Default for Inbound {
    fn default() -> Self {
        let ten = || RateLimit::new(10, Duration::from_secs(1));
        Inbound {
            assemblies: BTreeMap::new(),
            spent: AHashMap::new(),
            notices_to_clients: ten(),
            notices_to_members: ten(),
            warnings: RateLimit::default(),
        }
    }
}

impl Inbound {
    pub fn begin_turn(&mut self) {
        self.spent.clear();
    }

    /// Drops all that this client sends in the rest of the turn.
    pub fn exhaust(&mut self, client: Id, out: &mut Outbox) {
        self.spent.insert(client, QUESTIONS.usual);
        out.tally.beyond_share += 1;
    }

    pub fn invariants(&self, view: View<'_>) -> Invariants {
        let max = view.limit(QUESTIONS) + PAGE_COST;
        let is_within = |spent: &usize| *spent < max || *spent == QUESTIONS.usual;
        holds(
            self.spent.values().all(is_within),
            "a client has had more than its share of a turn",
        )?;
        self.assemblies.values().try_for_each(Assembly::invariants)
    }

    /// Returns `None` if the datagram is dropped, which is counted, or if it is a fragment that must wait for others.
    #[inline]
    pub fn receive<'a>(
        &mut self,
        datagram: &'a Datagram,
        id_of: impl FnOnce(SocketAddr) -> Id,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Option<Arrival<'a>> {
        self.open(datagram, id_of, view, out).unwrap_or_else(|error| {
            let from = datagram.from;
            if matches!(error, WireError::Version(_)) && self.warnings.allows(view.now) {
                tracing::warn!(
                    "{}: {from} has another version of synod and is not understood: {error}; CHANGELOG.md says \
                     which versions work together",
                    view.me.name()
                );
            }
            tracing::debug!(%from, %error, "malformed datagram");
            out.counters.malformed.add(1);
            None
        })
    }

    fn open<'a>(
        &mut self,
        datagram: &'a Datagram,
        id_of: impl FnOnce(SocketAddr) -> Id,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<Option<Arrival<'a>>, WireError> {
        let opened = open(&datagram.bytes)?;
        let Opened { kind, header, .. } = opened;
        if header.version > view.me.speaks {
            return Err(WireError::Version(header.version));
        }
        if !datagram.access.permits(&opened) {
            out.reject(header.from, &(datagram.access, kind));
            return Ok(None);
        }
        let is_client = header.from == Party::Client;
        let is_behind = kind == Kind::Protocol
            && is_client
            && (1..=u64::from(view.membership().epoch.number)).contains(&header.entry_count)
            && view.me.is_of_cluster(&header);
        let is_for_anybody = matches!(kind, Kind::Gossip | Kind::Fragment)
            && header.to == Party::Client
            && view.me.is_of_cluster(&header);
        if kind == Kind::Notice || !view.me.is_meant(&header) && !is_for_anybody {
            let content = match is_behind {
                true => Content::Foreign(kind),
                false => self.on_foreign(datagram.from, &opened, view, out),
            };
            return Ok(Some(Arrival { header, src: Id::default(), is_behind, content }));
        }
        // An address gets an id only if its datagram is meant for this role.
        let src = header.from.id().unwrap_or_else(|| id_of(datagram.from));
        let cost = if matches!(kind, Kind::Protocol | Kind::Fragment) { 0 } else { PAGE_COST };
        if is_client && !self.may_spend(src, cost, view, out) {
            return Ok(None);
        }
        let mut content = self.decode(datagram, opened, view, out)?;
        if let Some(Content::Messages(messages)) = content.as_mut().filter(|_| is_client) {
            messages.retain(|it| {
                !matches!(it, Message::Open { .. }) || self.may_spend(src, 1, view, out)
            });
        }
        Ok(content.map(|content| Arrival { header, src, is_behind, content }))
    }

    fn decode<'a>(
        &mut self,
        datagram: &Datagram,
        opened: Opened<'a>,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<Option<Content<'a>>, WireError> {
        Ok(Some(match (opened.kind, opened.header.from) {
            (Kind::Protocol, from) => {
                let is_to_leader = from == Party::Client && view.leader().is_some();
                match is_to_leader.then(|| requests::commands(opened.body())).flatten() {
                    Some(requests) => Content::Requests(requests),
                    None => Content::Messages(opened.messages()?),
                }
            }
            (Kind::References, _) => Content::References(opened.messages()?),
            (Kind::StatusRequest, _) => Content::StatusRequest(opened.message()?),
            (Kind::Handshake, _) => Content::Handshake(opened.message()?),
            (Kind::Gossip, _) => Content::Gossip(opened.message()?),
            (Kind::Transfer, Party::Client | Party::Leader(_)) => {
                Content::Transfer(opened.message()?)
            }
            (Kind::Report, Party::Leader(_)) => Content::Report(opened.message()?),
            (Kind::Fragment, _) => {
                return Ok(self.assemble(datagram, &opened, view, out)?.map(Content::Assembled));
            }
            (kind @ (Kind::Report | Kind::Notice | Kind::Transfer), from) => {
                out.reject(from, &kind);
                return Ok(None);
            }
        }))
    }

    /// Adds a fragment to its frame, and returns the frame if that completes it.
    fn assemble(
        &mut self,
        datagram: &Datagram,
        fragment: &Opened<'_>,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<Option<Datagram>, WireError> {
        let Datagram { from, access, .. } = *datagram;
        let quota = datagram.quota.clone();
        let known = self.assemblies.len();
        let new = || Assembly::new(view.environment.buggify());
        let assembly = self.assemblies.entry((access, quota.clone())).or_insert_with(new);
        let given_up = assembly.given_up();
        let added = assembly.add(from, fragment, view.now);
        out.counters.incomplete.add(assembly.given_up() - given_up);
        // Quotas change with the key file, and no fragment ever comes to the assembly of a former one.
        if self.assemblies.len() > known {
            self.assemblies.retain(|_, assembly| {
                let given_up = assembly.given_up();
                assembly.give_up_the_old(view.now);
                out.counters.incomplete.add(assembly.given_up() - given_up);
                !assembly.is_empty()
            });
        }
        Ok(added?.map(|bytes| Datagram { from, bytes, access, quota }))
    }

    /// Returns false, and counts a drop, if this client has had its share of the turn.
    fn may_spend(&mut self, client: Id, cost: usize, view: View<'_>, out: &mut Outbox) -> bool {
        let may = self.spent.get(&client).is_none_or(|spent| *spent < view.limit(QUESTIONS));
        if !may {
            out.tally.beyond_share += 1;
        } else if cost > 0 {
            *self.spent.entry(client).or_default() += cost;
        }
        may
    }

    /// Counts a frame of a stranger. One that expects an answer gets a [`Notice`] of who is here.
    fn on_foreign(
        &mut self,
        address: SocketAddr,
        opened: &Opened<'_>,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Content<'static> {
        let (Opened { kind, header, .. }, me) = (*opened, view.me);
        out.counters.foreign.add(1);
        tracing::debug!(from = %address, ?header, "foreign datagram");
        if let Ok(notice) = opened.message::<Notice>() {
            if self.warnings.allows(view.now) {
                tracing::warn!(at = %address, "{}", notice.to_member(me.running()));
            }
            return Content::Notice(notice);
        }
        let is_client = header.from == Party::Client;
        let asks = matches!(kind, Kind::StatusRequest | Kind::Handshake)
            || matches!(kind, Kind::Protocol | Kind::Fragment | Kind::Gossip) && is_client;
        // A role that joins learns its place a moment after the others.
        let is_early = me.since.is_none() && kind == Kind::Handshake && me.is_of_cluster(&header);
        let (notices, cluster) = match is_client {
            true => (&mut self.notices_to_clients, me.cluster()),
            false => (&mut self.notices_to_members, me.running()),
        };
        if asks && !is_early && me.party() != Party::Client && notices.allows(view.now) {
            let notice = Notice { here: me.name(), cluster: cluster.brief() };
            out.answer(address, Parcel::Notice(header.from, notice));
        }
        Content::Foreign(kind)
    }
}
