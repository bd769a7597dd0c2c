//! The service KV. Each call but `Compact` is run as a transaction.

use std::time::Duration;

use tokio::time::timeout;

use super::login::now;
use super::response_memory::Reservation;
use super::{Front, View};
use crate::api::*;
use crate::store::budget::Budget;
use crate::store::{Caller, Command, Store, Trace};

/// How long the large response of a write may wait for a worker and for memory. Meanwhile it holds a view of the store,
/// which keeps a compaction from freeing anything.
const MAX_WRITE_RESPONSE_WAIT: Duration = Duration::from_secs(60);

/// How a response reaches its client.
#[derive(Clone, Copy)]
enum Delivery {
    OneMessage,
    /// In many messages, so the limit for one does not apply.
    Stream,
}

/// Returns true if each operation of the transaction, and of nested ones, is a range that meets the condition.
fn has_only_ranges(txn: &TxnRequest, condition: fn(&RangeRequest) -> bool) -> bool {
    txn.ops().all(|op| match op {
        Op::Range(range) => condition(range),
        Op::Txn(nested) => has_only_ranges(nested, condition),
        Op::Put(_) | Op::Delete(_) => false,
    })
}

impl Front {
    pub async fn range(
        &self,
        caller: &Caller,
        request: RangeRequest,
        reservation: &mut Reservation,
    ) -> Result<RangeResponse> {
        self.read_range(caller, request, Delivery::OneMessage, reservation).await
    }

    /// Returns the messages of `RangeStream`, which are all of one revision.
    pub async fn range_stream(
        &self,
        caller: &Caller,
        request: RangeRequest,
        reservation: &mut Reservation,
    ) -> Result<impl Iterator<Item = RangeStreamResponse> + use<>> {
        Ok(self.read_range(caller, request, Delivery::Stream, reservation).await?.into_stream())
    }

    async fn read_range(
        &self,
        caller: &Caller,
        request: RangeRequest,
        delivery: Delivery,
        reservation: &mut Reservation,
    ) -> Result<RangeResponse> {
        let txn = TxnRequest::of(RangeRequest { revision: request.revision.max(0), ..request });
        check::txn(&txn, self.limits.max_txn_ops as usize)?;
        let mut response = self.read(caller, txn, delivery, reservation).await?;
        let range = response.responses.pop().and_then(|op| op.response_range);
        Ok(RangeResponse { header: response.header, ..range.unwrap_or_default() })
    }

    pub async fn put(
        &self,
        caller: &Caller,
        request: PutRequest,
        reservation: &mut Reservation,
    ) -> Result<PutResponse> {
        // At etcd, a put alone reports a missing lease before a missing key, unlike one in a transaction.
        let lease = request.lease;
        let mut response =
            self.transact(caller, TxnRequest::of(request), lease, reservation).await?;
        let put = response.responses.pop().and_then(|op| op.response_put);
        Ok(PutResponse { header: response.header, ..put.unwrap_or_default() })
    }

    pub async fn delete_range(
        &self,
        caller: &Caller,
        request: DeleteRangeRequest,
        reservation: &mut Reservation,
    ) -> Result<DeleteRangeResponse> {
        let mut response = self.txn(caller, TxnRequest::of(request), reservation).await?;
        let deletion = response.responses.pop().and_then(|op| op.response_delete_range);
        Ok(DeleteRangeResponse { header: response.header, ..deletion.unwrap_or_default() })
    }

    pub async fn txn(
        &self,
        caller: &Caller,
        txn: TxnRequest,
        reservation: &mut Reservation,
    ) -> Result<TxnResponse> {
        self.transact(caller, txn, 0, reservation).await
    }

    /// Runs a transaction, which fails first of all if the lease `needs_lease` does not exist. Zero is no lease.
    async fn transact(
        &self,
        caller: &Caller,
        txn: TxnRequest,
        needs_lease: i64,
        reservation: &mut Reservation,
    ) -> Result<TxnResponse> {
        check::txn(&txn, self.limits.max_txn_ops as usize)?;
        if has_only_ranges(&txn, |_| true) {
            return self.read(caller, txn, Delivery::OneMessage, reservation).await;
        }
        // Deletions must work in a full store.
        let base = if txn.puts() { self.command_with_quota() } else { Command::default() };
        let command = Command { txn: Some(txn.clone()), needs_lease, ..base };
        let (header, reply) = self.propose(caller, command).await?;
        let response = match reply.trace {
            None => reply.txn.unwrap_or_default(),
            Some(trace) => {
                // Boxed, because few writes need it, and all would carry its state.
                let building = Box::pin(self.build_from_trace(txn, trace, reservation));
                // The write has taken effect. Any other error could make the client repeat it.
                match timeout(MAX_WRITE_RESPONSE_WAIT, building).await {
                    Ok(Ok(response)) => response,
                    _ => return Err(RESPONSE_LOST),
                }
            }
        };
        Ok(TxnResponse { header, ..response })
    }

    /// Builds the response of a write that was too large for the reply of the state machine.
    async fn build_from_trace(
        &self,
        txn: TxnRequest,
        trace: Trace,
        reservation: &mut Reservation,
    ) -> Result<TxnResponse> {
        // Each attempt gets the same view, because a later one may have lost the history to a compaction.
        let view = self.local().await?;
        let same_view = || std::future::ready(Ok(view.clone()));
        let max_bytes = self.limits.largest_response(view.size());
        let job = move |store: &Store, budget: &mut Budget| {
            // The budget counts only the keys of ranges, but each deleted key may be listed too.
            budget.spend_keys(trace.deleted.iter().sum::<u64>() as usize)?;
            store.answer(&txn, &trace, budget)
        };
        self.workers.build(view.clone(), same_view, reservation, max_bytes, job).await
    }

    /// Answers a transaction that writes nothing.
    async fn read(
        &self,
        caller: &Caller,
        txn: TxnRequest,
        delivery: Delivery,
        reservation: &mut Reservation,
    ) -> Result<TxnResponse> {
        let is_serializable =
            txn.ops().next().is_some() && has_only_ranges(&txn, |range| range.serializable);
        let view =
            if is_serializable { self.local_for(caller).await? } else { self.current().await? };
        let max_bytes = match delivery {
            Delivery::OneMessage => self.limits.largest_response(view.size()),
            Delivery::Stream => usize::MAX,
        };
        let caller = caller.clone();
        let now = now(&view);
        let job = move |store: &Store, budget: &mut Budget| {
            store.rights(&caller, now)?.check_txn(&txn)?;
            require(store.meta.import == 0, IMPORTING)?;
            store.read(&txn, budget)
        };
        let (header, response) = self.build_read(view, reservation, max_bytes, job).await?;
        Ok(TxnResponse { header, ..response })
    }

    /// Builds the response of a read from this view, or from a later one if it must wait. A later view is as good: the
    /// member has reached it while the call lasted. Returns the header of the view that was used.
    pub(super) async fn build_read<T: Send + 'static>(
        &self,
        view: View,
        reservation: &mut Reservation,
        max_bytes: usize,
        job: impl Fn(&Store, &mut Budget) -> Result<T> + Send + Sync + 'static,
    ) -> Result<(Header, T)> {
        let job = move |store: &Store, budget: &mut Budget| {
            Ok((store.keys.revision, store.meta.term, job(store, budget)?))
        };
        let (revision, term, response) =
            self.workers.build(view, || self.local(), reservation, max_bytes, job).await?;
        Ok((self.header(revision, term), response))
    }

    pub async fn compact(
        &self,
        caller: &Caller,
        request: CompactionRequest,
    ) -> Result<Acknowledgement> {
        let command = Command { compact: Some(request.clone()), ..default() };
        let (header, _) = self.propose(caller, command).await?;
        if request.physical {
            self.wait_for_sweep(request.revision).await?;
        }
        Ok(Acknowledgement { header })
    }

    /// Waits until this member has freed what only earlier revisions than this one need.
    pub(super) async fn wait_for_sweep(&self, revision: i64) -> Result<()> {
        self.until(|store| store.keys.kept.max(0) >= revision && store.keys.is_swept()).await?;
        Ok(())
    }
}
