//! Refuses the commands of a client that exceed its [`Quota`].
//!
//! A client's authentication key may come with a quota. The client may then write only those entries
//! of the key-value store that begin with a given prefix, and only up to a given total size.

use std::borrow::Cow;

use stateright::actor::Id;
use synod_machine::kv::KvStore;
use synod_paxos::payload::Payload;
use synod_paxos::{CommandRef, Message, Refusal, StoreFull, leader};

use crate::host::outbox::Outbox;
use crate::host::view::View;
use crate::wire::keys::Quota;

/// Returns the requests that the client's quota allows, and sends the client a refusal for each other request.
///
/// A refusal does not promise that the command was never applied. So it is safe to refuse a resent request, even if an
/// earlier copy got through.
#[inline]
pub fn within_quota<'a>(
    src: Id,
    requests: &'a [CommandRef<'a>],
    quota: Option<&Quota>,
    view: View<'_>,
    out: &mut Outbox,
) -> Cow<'a, [CommandRef<'a>]> {
    let (Some(quota), Some(leader)) = (quota, view.leader()) else {
        return Cow::Borrowed(requests);
    };
    let mut allowed = Vec::new();
    for request in requests {
        match violation(quota, *request, leader) {
            Some(store_full) => {
                let reason = Refusal::StoreFull(store_full);
                out.messages.push((src, Message::Refused { id: request.id, reason }));
            }
            None => allowed.push(*request),
        }
    }
    Cow::Owned(allowed)
}

/// Returns the reason why `quota` forbids `request`, or `None` if the request is allowed.
fn violation(quota: &Quota, request: CommandRef<'_>, leader: &leader::State) -> Option<StoreFull> {
    let id = request.id;
    if id.is_read() {
        return None;
    }
    let executor = leader.executor();
    let machine = executor.machine();
    let prefix = quota.prefix.as_bytes();
    // A client may use only the client ids that are reserved for its quota. Otherwise it could send a command under
    // another client's request id, and so displace that client's command.
    let has_own_number = quota.client_number(id.client.number) == id.client.number;
    let command = Payload::decode(request.payload).command().unwrap_or(request.payload);
    if !has_own_number || !KvStore::writes_only(prefix, command) {
        return Some(StoreFull::FORBIDDEN);
    }
    let Some(store) = machine.downcast_ref::<KvStore>() else { return Some(StoreFull::FORBIDDEN) };
    // Apply the size limit only to a request that this member would newly propose. A follower must redirect the client
    // instead of refusing. A resent request must get the same answer as its first copy.
    let is_new = leader.stance().ballot().is_some() && !executor.has(id) && !leader.is_pending(id);
    let bytes = store.footprint_of(prefix);
    if is_new && bytes >= quota.bytes && machine.may_grow(command) {
        return Some(StoreFull { bytes, limit: quota.bytes, is_quota: true });
    }
    None
}
