//! The service KV. Each call but `Compact` is a transaction.

use synod::StateMachine;

use super::output::Share;
use super::{Front, View};
use crate::api::*;
use crate::store::txn::Room;
use crate::store::{Command, Store};

/// Whether the transaction, or a nested one, has an operation that is no range with this property.
fn needs_more_than(txn: &TxnRequest, is_enough: fn(&RangeRequest) -> bool) -> bool {
    txn.ops().any(|op| match op {
        Op::Range(range) => !is_enough(range),
        Op::Txn(nested) => needs_more_than(nested, is_enough),
        Op::Put(_) | Op::Delete(_) => true,
    })
}

/// How a response reaches its client.
#[derive(Clone, Copy)]
enum Delivery {
    OneMessage,
    /// In many messages, so the limit for one does not apply.
    Stream,
}

impl Front {
    pub async fn range(&self, request: RangeRequest, share: &mut Share) -> Result<RangeResponse> {
        self.range_as(Delivery::OneMessage, request, share).await
    }

    /// Returns the messages of `RangeStream`, which are all of one revision.
    pub async fn range_stream(
        &self,
        request: RangeRequest,
        share: &mut Share,
    ) -> Result<impl Iterator<Item = RangeStreamResponse> + use<>> {
        Ok(self.range_as(Delivery::Stream, request, share).await?.into_stream())
    }

    async fn range_as(
        &self,
        delivery: Delivery,
        request: RangeRequest,
        share: &mut Share,
    ) -> Result<RangeResponse> {
        let txn = TxnRequest::of(RangeRequest { revision: request.revision.max(0), ..request });
        check::txn(&txn, self.limits.max_txn_ops as usize)?;
        let TxnResponse { header, mut responses, .. } = self.read(txn, delivery, share).await?;
        let response = responses.pop().and_then(|op| op.response_range);
        Ok(RangeResponse { header, ..response.unwrap_or_default() })
    }

    pub async fn put(&self, request: PutRequest, share: &mut Share) -> Result<PutResponse> {
        let (header, op) = self.single(request, share).await?;
        Ok(PutResponse { header, ..op.response_put.unwrap_or_default() })
    }

    pub async fn delete_range(
        &self,
        request: DeleteRangeRequest,
        share: &mut Share,
    ) -> Result<DeleteRangeResponse> {
        let (header, op) = self.single(request, share).await?;
        Ok(DeleteRangeResponse { header, ..op.response_delete_range.unwrap_or_default() })
    }

    async fn single(
        &self,
        op: impl Into<RequestOp>,
        share: &mut Share,
    ) -> Result<(Header, ResponseOp)> {
        let op = op.into();
        // A put alone misses its lease before its key, unlike one in a transaction.
        let lease = op.request_put.as_ref().map_or(0, |it| it.lease);
        let mut response = self.transact(TxnRequest::of(op), lease, share).await?;
        Ok((response.header, response.responses.pop().unwrap_or_default()))
    }

    pub async fn txn(&self, txn: TxnRequest, share: &mut Share) -> Result<TxnResponse> {
        self.transact(txn, 0, share).await
    }

    async fn transact(
        &self,
        txn: TxnRequest,
        needs_lease: i64,
        share: &mut Share,
    ) -> Result<TxnResponse> {
        check::txn(&txn, self.limits.max_txn_ops as usize)?;
        if !needs_more_than(&txn, |_| true) {
            return self.read(txn, Delivery::OneMessage, share).await;
        }
        let base = if txn.puts() { self.growing() } else { Command::default() };
        let (header, reply) =
            self.propose(Command { txn: Some(txn.clone()), needs_lease, ..base }).await?;
        let response = match reply.trace {
            None => reply.txn.unwrap_or_default(),
            Some(trace) => {
                let answer = move |store: &Store, room: &mut Room| store.answer(&txn, &trace, room);
                let view = self.local().await.map_err(|_| RESPONSE_LOST)?;
                self.answer(view, Delivery::OneMessage, share, answer)
                    .await
                    .map_err(|_| RESPONSE_LOST)?
            }
        };
        Ok(TxnResponse { header, ..response })
    }

    /// Answers a transaction that writes nothing.
    async fn read(
        &self,
        txn: TxnRequest,
        delivery: Delivery,
        share: &mut Share,
    ) -> Result<TxnResponse> {
        let is_local = txn.ops().next().is_some() && !needs_more_than(&txn, |it| it.serializable);
        let view = if is_local { self.local().await? } else { self.current().await? };
        require(view.meta.import == 0, IMPORTING)?;
        let header = self.header_of(&view);
        let answer = move |store: &Store, room: &mut Room| store.read(&txn, room);
        let response = self.answer(view, delivery, share, answer).await?;
        Ok(TxnResponse { header, ..response })
    }

    /// Works out a small response at once, and a large one on another thread.
    async fn answer(
        &self,
        view: View,
        delivery: Delivery,
        share: &mut Share,
        answer: impl Fn(&Store, &mut Room) -> Result<TxnResponse> + Send + Sync + 'static,
    ) -> Result<TxnResponse> {
        match answer(&view, &mut { Room::SMALL }) {
            Err(why) if why == RESPONSE_TOO_LARGE || why == TOO_MANY_KEYS => {}
            small => return small,
        }
        let most = match delivery {
            Delivery::OneMessage => self.limits.largest_response(view.size()),
            Delivery::Stream => usize::MAX,
        };
        let measured = move || {
            let mut room = Room::of(most);
            answer(&view, &mut room).map(|response| (response, most - room.bytes))
        };
        self.work(share, measured).await
    }

    pub async fn compact(&self, request: CompactionRequest) -> Result<Acknowledgement> {
        let (header, _) =
            self.propose(Command { compact: Some(request.clone()), ..default() }).await?;
        if request.physical {
            self.swept(request.revision).await?;
        }
        Ok(Acknowledgement { header })
    }

    /// Returns once the memory of all that is compacted is free. There is nothing else to do.
    pub async fn defragment(&self) -> Result<Acknowledgement> {
        self.swept(self.local().await?.keys.compacted).await.map(|_| Acknowledgement::default())
    }

    async fn swept(&self, revision: i64) -> Result<View> {
        self.until(|store| store.keys.kept.max(0) >= revision && store.keys.is_swept()).await
    }
}
