//! The requests of a call. All that a client sends is read at once, and counted against one budget.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use hyper::body::{Body, Incoming};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::GREETING;
use crate::api::framing::Decoder;
use crate::api::*;

/// The memory of a call that needs no budget, in bytes.
const FREE: usize = 16 << 10;

pub struct Requests {
    /// `None` once the client has sent all.
    body: Option<Incoming>,
    decoder: Decoder,
    budget: Arc<Semaphore>,
    held: Option<OwnedSemaphorePermit>,
    /// When the request that is being read must be whole.
    deadline: Option<Instant>,
}

impl Requests {
    pub fn new(body: Incoming, decoder: Decoder, budget: Arc<Semaphore>) -> Self {
        Requests { body: Some(body), decoder, budget, held: None, deadline: None }
    }

    /// The request of a call that has only one. In JSON, it may be left out.
    pub async fn only<M: Message>(&mut self) -> Result<M> {
        self.deadline = Some(Instant::now() + GREETING);
        Ok(self.next().await?.unwrap_or_default())
    }

    /// `None` once the client has sent all. Nothing is lost if the wait is given up.
    pub async fn next<M: Message>(&mut self) -> Result<Option<M>> {
        loop {
            let message = self.decoder.take()?;
            self.charge()?;
            let is_between = self.decoder.buffer.is_empty();
            if message.is_some() || self.body.is_none() {
                self.deadline = None;
                let is_cut = message.is_none() && !is_between;
                return require(!is_cut, CUT_SHORT).map(|()| message);
            } else if !is_between {
                self.deadline.get_or_insert_with(|| Instant::now() + GREETING);
            }
            match self.deadline {
                Some(deadline) => {
                    timeout_at(deadline, self.read()).await.map_err(|_| TIMEOUT)??
                }
                None => self.read().await?,
            }
        }
    }

    /// Goes on reading during this work. The connection would otherwise keep what arrives, and nobody would count it.
    pub async fn during<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                read = self.read(), if self.body.is_some() => read.and_then(|()| self.charge())?,
            }
        }
    }

    async fn read(&mut self) -> Result<()> {
        let Some(body) = &mut self.body else { return Ok(()) };
        match poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await {
            Some(Ok(frame)) => self.decoder.buffer.extend(frame.into_data()),
            Some(Err(why)) => return Err(Status::new(UNAVAILABLE, why)),
            None => self.body = None,
        }
        Ok(())
    }

    fn charge(&mut self) -> Result<()> {
        let needs = self.decoder.memory().saturating_sub(FREE) as u32;
        self.held = None;
        if needs > 0 {
            let held = Arc::clone(&self.budget).try_acquire_many_owned(needs);
            self.held = Some(held.map_err(|_| TOO_MANY_REQUESTS)?);
        }
        Ok(())
    }
}
