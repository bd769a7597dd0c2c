//! Checks and decodes the datagrams that a role (a leader or an acceptor) receives. This first stage of the host never
//! calls the protocol's code.
//!
//! For each frame, this module checks the protocol version, the rights of the
//! sender's key, and the addressee.
//!
//! Each client also has a **budget** for each turn of the host (one pass over the waiting
//! datagrams), so that it cannot keep the role busy with status requests or new sessions.

use std::net::SocketAddr;
use std::time::Duration;

use ahash::AHashMap;
use stateright::actor::Id;
use synod_paxos::{CommandRef, Invariants, Message, holds};

use super::events::Heard;
use super::membership::handshake::Handshake;
use super::outbox::{Origin, Outbox, Parcel};
use super::view::View;
use crate::env::buggify::{Limit, Site};
use crate::env::rate_limit::RateLimit;
use crate::membership::party::{Party, on_channel};
use crate::status::{Report, StatusRequest};
use crate::storage::snapshots::Transfer;
use crate::wire::datagram::Datagram;
use crate::wire::gossip::GossipMessage;
use crate::wire::introduction::{Asker, Introduction};
use crate::wire::keys::Access;
use crate::wire::log::LogMessage;
use crate::wire::notice::Notice;
use crate::wire::{Header, Kind, Opened, WireError, open, requests};

/// How much work one client may cause in one turn. Opening a session costs 1, and a query costs
/// [`QUERY_COST`]. Commands and reads cost nothing here, because they have their own limits.
const CLIENT_BUDGET: Limit = Limit::new(4096, Site::FewQuestions, 2 * QUERY_COST);

/// How much of a client's [`CLIENT_BUDGET`] one query uses up. A query is a request outside the Paxos protocol, such as
/// a status request. The cost is high because the answer may be a large piece of the log or of a snapshot.
const QUERY_COST: usize = 128;

/// A received frame (a header with its messages) that has been checked and decoded.
#[derive(Debug)]
pub struct Arrival<'a> {
    pub header: Header,
    /// The sender's id, to which answers go. A client's id stands for its network address. If the frame has reached the
    /// wrong addressee, the id is only a placeholder.
    pub src: Id,
    /// True if the sender is a client with an outdated membership, and must be sent the current one.
    pub is_behind: bool,
    pub content: Content<'a>,
}

#[derive(Debug)]
pub enum Content<'a> {
    /// Ordinary commands and reads from a client to a leader, if the frame contains nothing else. Their payloads are
    /// borrowed from the datagram, which saves a copy.
    Requests(Vec<CommandRef<'a>>),
    Messages(Vec<Message>),
    Log(Vec<LogMessage>),
    StatusRequest(StatusRequest),
    Report(Report),
    Handshake(Handshake),
    Gossip(GossipMessage),
    Transfer(Transfer),
    Notice(Notice),
    /// The holder of a member's key asks what the cluster is.
    Introduction(Asker),
    /// A frame that comes from another cluster, or is addressed to another leader or acceptor. Only its kind is kept.
    Foreign(Kind),
}

/// The stage of the host that checks and decodes received datagrams.
#[derive(Debug)]
pub struct Inbound {
    /// How much of its [`CLIENT_BUDGET`] each client has spent in this turn.
    spent: AHashMap<Id, usize>,
    /// Limits how often clients are told which cluster they have reached.
    notices_to_clients: RateLimit,
    /// The same limit for members. It is separate because a misconfigured member retries for ever, and would use up a
    /// shared limit.
    notices_to_members: RateLimit,
    warnings: RateLimit,
}

impl Default for Inbound {
    fn default() -> Self {
        let ten_a_second = || RateLimit::new(10, Duration::from_secs(1));
        Inbound {
            spent: AHashMap::new(),
            notices_to_clients: ten_a_second(),
            notices_to_members: ten_a_second(),
            warnings: RateLimit::default(),
        }
    }
}

impl Inbound {
    pub fn begin_turn(&mut self) {
        self.spent.clear();
    }

    /// Drops all further datagrams of `client` in this turn, by using up its work budget.
    pub fn exhaust(&mut self, client: Id, out: &mut Outbox) {
        self.spent.insert(client, CLIENT_BUDGET.usual);
        out.tally.beyond_share += 1;
    }

    pub fn invariants(&self, view: View<'_>) -> Invariants {
        let max = view.limit(CLIENT_BUDGET) + QUERY_COST;
        let is_within = |spent: &usize| *spent < max || *spent == CLIENT_BUDGET.usual;
        holds(self.spent.values().all(is_within), "a client has had more than its share of a turn")
    }

    /// Checks and decodes a datagram. Returns `None` if it is dropped, and counts that in `out`.
    ///
    /// `id_of` turns a client's network address into an id.
    #[inline]
    pub fn receive<'a>(
        &mut self,
        datagram: &'a Datagram,
        id_of: impl FnOnce(SocketAddr) -> Id,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Option<Arrival<'a>> {
        match self.try_receive(datagram, id_of, view, out) {
            Ok(arrival) => arrival,
            Err(error) => {
                self.on_malformed(datagram.from, &error, view, out);
                None
            }
        }
    }

    fn on_malformed(&mut self, from: SocketAddr, error: &WireError, view: View<'_>, out: &Outbox) {
        if matches!(error, WireError::Version(_)) && self.warnings.allows(view.now) {
            tracing::warn!(
                "{}: {from} has another version of synod and is not understood: {error}; CHANGELOG.md says \
                 which versions work together",
                view.me.name()
            );
        }
        tracing::debug!(%from, %error, "malformed datagram");
        out.counters.malformed.add(1);
    }

    fn try_receive<'a>(
        &mut self,
        datagram: &'a Datagram,
        id_of: impl FnOnce(SocketAddr) -> Id,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<Option<Arrival<'a>>, WireError> {
        let opened = open(&datagram.bytes)?;
        let Opened { kind, header, .. } = opened;
        if !datagram.access.permits(&opened) {
            out.reject(header.from, &(datagram.access, kind));
            return Ok(None);
        }
        if datagram.access < Access::Member && is_closed_to(&opened, view) {
            if self.warnings.allows(view.now) {
                tracing::warn!(
                    event = "keys",
                    "{}: drops the requests of {}: the state machine admits no key of a {} now",
                    view.me.name(),
                    datagram.from,
                    datagram.access.name()
                );
            }
            out.reject(header.from, &(datagram.access, kind));
            return Ok(None);
        }
        if kind == Kind::Introduction
            && let Introduction::Ask(asker) = opened.message()?
        {
            let content = Content::Introduction(asker);
            let arrival = Arrival { header, src: Id::default(), is_behind: false, content };
            return Ok(self.notices_to_clients.allows(view.now).then_some(arrival));
        }
        let is_client = header.from == Party::Client;
        let is_behind = kind == Kind::Protocol && is_client && has_old_membership(&header, view);
        // `Party::Client` as the addressee means that the sender does not know who is at this address. Any leader or
        // acceptor of the cluster takes gossip with that addressee.
        let is_for_any_role =
            kind == Kind::Gossip && header.to == Party::Client && view.me.is_of_cluster(&header);
        if kind == Kind::Notice || !(view.me.is_meant(&header) || is_for_any_role) {
            // A client with an outdated membership may name the wrong addressee. Such a client is sent the current
            // membership later, and must not be told that it is misconfigured.
            let content = if is_behind {
                Content::Foreign(kind)
            } else {
                self.on_foreign(datagram.from, &opened, view, out)
            };
            return Ok(Some(Arrival { header, src: Id::default(), is_behind, content }));
        }
        // Call `id_of` only now that the sender is known to be of this cluster. The call stores an IPv6 address in the
        // transport's table of ids, and senders from other clusters must not fill that table.
        let src =
            header.from.id().unwrap_or_else(|| on_channel(id_of(datagram.from), header.channel));
        let cost = if kind == Kind::Protocol { 0 } else { QUERY_COST };
        if is_client && !self.try_spend(src, cost, view, out) {
            return Ok(None);
        }
        let Some(mut content) = self.decode(opened, view, out)? else { return Ok(None) };
        if is_client && let Content::Messages(messages) = &mut content {
            messages.retain(|message| {
                Heard::of(message) != Heard::Open || self.try_spend(src, 1, view, out)
            });
        }
        Ok(Some(Arrival { header, src, is_behind, content }))
    }

    /// Decodes the body of a received frame. Returns `None` if the sender may not send this kind of frame.
    fn decode<'a>(
        &mut self,
        opened: Opened<'a>,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<Option<Content<'a>>, WireError> {
        let content = match (opened.kind, opened.header.from) {
            (Kind::Protocol, from) => {
                if from == Party::Client
                    && view.leader().is_some()
                    && let Some(requests) = requests::commands(opened.body())
                {
                    Content::Requests(requests)
                } else {
                    Content::Messages(opened.messages()?)
                }
            }
            (Kind::Log, Party::Leader(_) | Party::Acceptor(_)) => Content::Log(opened.messages()?),
            (Kind::StatusRequest, _) => Content::StatusRequest(opened.message()?),
            (Kind::Handshake, _) => Content::Handshake(opened.message()?),
            (Kind::Gossip, _) => Content::Gossip(opened.message()?),
            (Kind::Transfer, Party::Client | Party::Leader(_)) => {
                Content::Transfer(opened.message()?)
            }
            (Kind::Report, Party::Leader(_) | Party::Acceptor(_)) => {
                Content::Report(opened.message()?)
            }
            (
                kind @ (Kind::Log
                | Kind::Report
                | Kind::Notice
                | Kind::Transfer
                | Kind::Receipts
                | Kind::Introduction),
                from,
            ) => {
                out.reject(from, &kind);
                return Ok(None);
            }
        };
        Ok(Some(content))
    }

    /// Charges `cost` to the client's work budget for this turn. If the budget was already used
    /// up, counts a dropped request and returns false.
    fn try_spend(&mut self, client: Id, cost: usize, view: View<'_>, out: &mut Outbox) -> bool {
        if self.spent.get(&client).is_some_and(|spent| *spent >= view.limit(CLIENT_BUDGET)) {
            out.tally.beyond_share += 1;
            return false;
        }
        if cost > 0 {
            *self.spent.entry(client).or_default() += cost;
        }
        true
    }

    /// Handles a frame that comes from another cluster, or is addressed to another leader or acceptor. If the sender
    /// expects an answer, replies with a [`Notice`] that says whom the sender has really reached. If the frame is
    /// itself such a notice, logs it.
    fn on_foreign(
        &mut self,
        address: SocketAddr,
        opened: &Opened<'_>,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Content<'static> {
        let Opened { kind, header, .. } = *opened;
        let me = view.me;
        out.counters.foreign.add(1);
        tracing::debug!(from = %address, ?header, "foreign datagram");
        if let Ok(notice) = opened.message::<Notice>() {
            if self.warnings.allows(view.now) {
                tracing::warn!(at = %address, "{}", notice.to_member(me.running()));
            }
            return Content::Notice(notice);
        }
        let is_client = header.from == Party::Client;
        let expects_answer = match kind {
            Kind::StatusRequest | Kind::Handshake => true,
            Kind::Protocol | Kind::Gossip => is_client,
            _ => false,
        };
        // A joining member learns a moment later than its peers that it is in the membership. Until then, do not answer
        // their handshakes with a "wrong addressee" notice: the peers would log a false warning.
        let is_early = me.since.is_none() && kind == Kind::Handshake && me.is_of_cluster(&header);
        let (rate_limit, cluster) = if is_client {
            (&mut self.notices_to_clients, me.cluster())
        } else {
            (&mut self.notices_to_members, me.running())
        };
        if expects_answer && !is_early && me.party() != Party::Client && rate_limit.allows(view.now)
        {
            let notice = Notice { here: me.name(), cluster: cluster.brief() };
            out.answer(
                Origin { address, channel: header.channel },
                Parcel::Notice(header.from, notice),
            );
        }
        Content::Foreign(kind)
    }
}

/// Returns true if the state machine [admits no clients](crate::StateMachine::admits_clients), and this frame would read
/// or change its data. A leader serves only the log that it has applied, so one that is behind tells nothing later.
fn is_closed_to(frame: &Opened<'_>, view: View<'_>) -> bool {
    if view.leader().is_none_or(|leader| leader.executor().machine().admits_clients()) {
        return false;
    }
    match frame.kind {
        Kind::Gossip => false,
        Kind::StatusRequest => matches!(frame.message(), Ok(StatusRequest::Log(_))),
        _ => true,
    }
}

/// Returns true if `header` comes from a client of this cluster that knows only an outdated membership.
fn has_old_membership(header: &Header, view: View<'_>) -> bool {
    header.epoch.is_some_and(|known| known < view.membership().epoch.number)
        && view.me.is_of_cluster(header)
}
