//! Builds each response on a thread that suits its cost.
//!
//! One thread serves all clients, so it must do nothing long. The cost of a response is the number of keys that it
//! examines: it reads few values, and leaves the others to its encoding. That number is not known beforehand. So a response is
//! first tried on the serving thread with a small budget, then on a worker for short jobs, and only then on one for long
//! jobs. A small read never queues behind a list.

use std::ops::Deref;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::response_memory::Reservation;
use crate::api::{Result, STOPPED, TOO_MANY_KEYS};
use crate::store::Store;
use crate::store::budget::Budget;

/// The most threads that the lanes of a member use together, with one to spare for freeing memory, and one for
/// looking up names.
pub const MAX_THREADS: usize = 12;
/// The most keys that a short job examines.
const MAX_SHORT_KEYS: usize = 20_000;

/// A queue for a fixed number of threads.
#[derive(Clone, Debug)]
pub struct Lane(Arc<Semaphore>);

/// The right to run one job in a lane.
#[derive(Debug)]
pub struct Worker {
    _permit: OwnedSemaphorePermit,
}

impl Lane {
    pub fn new(threads: usize) -> Self {
        Lane(Arc::new(Semaphore::new(threads)))
    }

    /// Waits until a thread is free. Callers take their view of the store only afterwards, because a view keeps the
    /// space of old versions from being reused.
    pub async fn enter(&self) -> Result<Worker> {
        let permit = Arc::clone(&self.0).acquire_owned().await.map_err(|_| STOPPED)?;
        Ok(Worker { _permit: permit })
    }
}

impl Worker {
    /// Runs the job on another thread. The lane stays occupied until the job ends, even if the caller gives up.
    pub async fn run<T: Send + 'static>(
        self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let task = tokio::task::spawn_blocking(move || {
            let _worker = self;
            job()
        });
        task.await.map_err(|_| STOPPED)
    }
}

#[derive(Debug)]
pub struct Workers {
    /// For jobs of a few milliseconds.
    pub short: Lane,
    pub long: Lane,
    /// For encoding the largest responses.
    pub encoders: Lane,
    /// For `MoveLeader` and the changes of members, which block their thread until the cluster has answered.
    pub changes: Lane,
    /// For the changes that no client waits for.
    pub plans: Lane,
    /// For asking synod who its members are, and for saving that.
    pub census: Lane,
    /// For bcrypt. It has one thread, because anybody can ask for a login.
    pub passwords: Lane,
    pub defragmenter: Lane,
}

impl Default for Workers {
    fn default() -> Self {
        Workers {
            short: Lane::new(1),
            long: Lane::new(2),
            encoders: Lane::new(2),
            changes: Lane::new(1),
            plans: Lane::new(1),
            census: Lane::new(1),
            passwords: Lane::new(1),
            defragmenter: Lane::new(1),
        }
    }
}

/// Where a response is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tier {
    ServingThread,
    Short,
    Long,
}

impl Tier {
    fn budget(self, max_bytes: usize) -> Budget {
        let keys = match self {
            Tier::ServingThread => Budget::SMALL.keys,
            Tier::Short => MAX_SHORT_KEYS,
            Tier::Long => Budget::MAX_KEYS,
        };
        Budget { bytes: max_bytes, keys }
    }
}

enum Attempt<T> {
    /// The response, for which memory is reserved.
    Built(T),
    /// The response has this size, and must wait for memory.
    MustWait(usize),
}

impl Workers {
    /// Builds a response of at most `max_bytes`, and reserves its memory. `job` builds it from a store within a budget,
    /// and may run several times. Its first run gets `first_view`, and each later one a view from `next_view`.
    ///
    /// While it waits for a worker or for memory, it holds neither a response nor a view.
    pub async fn build<V, F, T>(
        &self,
        first_view: V,
        next_view: impl Fn() -> F,
        reservation: &mut Reservation,
        max_bytes: usize,
        job: impl Fn(&Store, &mut Budget) -> Result<T> + Send + Sync + 'static,
    ) -> Result<T>
    where
        V: Deref<Target = Store> + Send + 'static,
        F: Future<Output = Result<V>>,
        T: Send + 'static,
    {
        let mut tier = Tier::ServingThread;
        let mut result = attempt(&job, first_view, tier.budget(max_bytes), reservation);
        let job = Arc::new(job);
        loop {
            match result {
                Ok(Attempt::Built(response)) => return Ok(response),
                Ok(Attempt::MustWait(bytes)) => reservation.reserve(bytes).await,
                Err(why) if why != TOO_MANY_KEYS => return Err(why),
                Err(why) => match tier {
                    Tier::ServingThread => tier = Tier::Short,
                    Tier::Short => tier = Tier::Long,
                    Tier::Long => return Err(why),
                },
            }
            let budget = tier.budget(max_bytes);
            if tier == Tier::ServingThread {
                result = attempt(&*job, next_view().await?, budget, reservation);
                continue;
            }
            let lane = if tier == Tier::Short { &self.short } else { &self.long };
            let worker = lane.enter().await?;
            let view = next_view().await?;
            let job = Arc::clone(&job);
            // The worker reserves the memory too, so that it is the one to free a response that gets none.
            let mut lent = reservation.take();
            let run = move || (attempt(&*job, view, budget, &mut lent), lent);
            (result, *reservation) = worker.run(run).await?;
        }
    }
}

fn attempt<T>(
    job: &impl Fn(&Store, &mut Budget) -> Result<T>,
    view: impl Deref<Target = Store>,
    budget: Budget,
    reservation: &mut Reservation,
) -> Result<Attempt<T>> {
    let mut left = budget;
    let response = job(&view, &mut left)?;
    let bytes = budget.bytes - left.bytes;
    if reservation.try_reserve(bytes) {
        Ok(Attempt::Built(response))
    } else {
        Ok(Attempt::MustWait(bytes))
    }
}
