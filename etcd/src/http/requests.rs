//! Reads the requests of a call.
//!
//! All that a client sends is read at once, and counts against the member's memory for requests. A call that does not
//! fit is refused.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use h2::RecvStream;
use hyper::body::{Body, Incoming};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::READ_TIMEOUT;
use crate::api::framing::Decoder;
use crate::api::*;
use crate::front::admission::Ticket;
use crate::metrics::calls::RECEIVED_BYTES;

/// So many bytes of each call do not count, so that large requests cannot keep out small ones.
const UNCOUNTED_BYTES: usize = 16 << 10;

pub enum RequestBody {
    Http1(Incoming),
    Http2(RecvStream),
}

impl RequestBody {
    /// Returns the next bytes, or `None` once the client has sent all.
    async fn next(&mut self) -> Result<Option<Bytes>, crate::Error> {
        match self {
            RequestBody::Http1(body) => {
                let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await;
                Ok(frame.transpose()?.map(|frame| frame.into_data().unwrap_or_default()))
            }
            RequestBody::Http2(stream) => {
                let Some(bytes) = stream.data().await.transpose()? else { return Ok(None) };
                stream.flow_control().release_capacity(bytes.len())?;
                Ok(Some(bytes))
            }
        }
    }
}

pub struct Requests {
    /// `None` once the client has sent all.
    body: Option<RequestBody>,
    decoder: Decoder,
    /// Has a permit for each byte that the requests of all calls may still take.
    memory: Arc<Semaphore>,
    /// This call's part of `memory`.
    permit: Option<OwnedSemaphorePermit>,
    /// When the request that is being read must be whole.
    deadline: Option<Instant>,
    /// Counts a write as expected, until it is read.
    ticket: Option<Ticket>,
}

impl Requests {
    pub fn new(
        body: RequestBody,
        decoder: Decoder,
        memory: Arc<Semaphore>,
        ticket: Option<Ticket>,
    ) -> Self {
        Requests { body: Some(body), decoder, memory, permit: None, deadline: None, ticket }
    }

    /// Reads the request of a call that has only one. An empty body, as JSON allows, is a request without fields.
    pub async fn only<M: Message>(&mut self) -> Result<M> {
        self.deadline = Some(Instant::now() + READ_TIMEOUT);
        Ok(self.next().await?.unwrap_or_default())
    }

    /// Reads the next request, or returns `None` once the client has sent all. Nothing is lost if the wait is given up.
    pub async fn next<M: Message>(&mut self) -> Result<Option<M>> {
        loop {
            let message = self.decoder.take()?;
            self.count_memory()?;
            let has_part = !self.decoder.buffer.is_empty();
            if message.is_some() || self.body.is_none() {
                self.deadline = None;
                self.ticket = None;
                require(message.is_some() || !has_part, CUT_SHORT)?;
                return Ok(message);
            }
            // A stream may be quiet for ever, but half a request holds memory.
            if has_part && self.deadline.is_none() {
                self.deadline = Some(Instant::now() + READ_TIMEOUT);
            }
            match self.deadline {
                Some(deadline) => {
                    timeout_at(deadline, self.read()).await.map_err(|_| TIMEOUT)??
                }
                None => self.read().await?,
            }
        }
    }

    /// Awaits the work, and goes on reading meanwhile. Otherwise the connection would buffer what arrives, and nobody
    /// would count it.
    pub async fn during<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                read = self.read(), if self.body.is_some() => {
                    read?;
                    self.count_memory()?;
                }
            }
        }
    }

    async fn read(&mut self) -> Result<()> {
        let Some(body) = &mut self.body else { return Ok(()) };
        match body.next().await.map_err(|why| Status::new(UNAVAILABLE, why))? {
            Some(bytes) => {
                RECEIVED_BYTES.add(bytes.len() as u64);
                self.decoder.buffer.extend_from_slice(&bytes);
            }
            None => self.body = None,
        }
        Ok(())
    }

    /// Adjusts the call's permit to what it holds now.
    fn count_memory(&mut self) -> Result<()> {
        let bytes = self.decoder.memory().saturating_sub(UNCOUNTED_BYTES) as u32;
        self.permit = None;
        if bytes > 0 {
            let permit = Arc::clone(&self.memory).try_acquire_many_owned(bytes);
            self.permit = Some(permit.map_err(|_| TOO_MANY_REQUESTS)?);
        }
        Ok(())
    }
}
