//! Lets a program look at the state machine of its own member.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use synod_paxos::Instance;
use thiserror::Error;

use crate::env::threads::waker;
use crate::env::{Environment, LONGEST};
use crate::host::machine::readers::{Desk, Failure, Order, Wanted};
use crate::storage::disk_machine::Place;

/// Looks at the state machine of a [`Member`](crate::Member), at any member that has a leader.
///
/// Each look gives a view of type `V`, which later commands do not change: a clone of a
/// [`StateMachine`](crate::StateMachine), or the [`View`](crate::DiskMachine::View) of a `DiskMachine`. Read from it as
/// much and as long as you like. The member goes on meanwhile.
///
/// While a member has a reader, it learns of commands at once, and not with the next heartbeat.
///
/// ```
/// # use std::time::Duration;
/// # use synod::*;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let free = [std::net::UdpSocket::bind("127.0.0.1:0")?, std::net::UdpSocket::bind("127.0.0.1:0")?];
/// # let mut ports = free.map(|socket| socket.local_addr().unwrap().port()).into_iter();
/// # let config: ClusterConfig = ClusterConfig::sample_at("read", 1, || ports.next().unwrap())?.parse()?;
/// # let base = std::env::temp_dir().join(format!("synod-reader-{}", std::process::id()));
/// # Member::create(&config, &base, "n1")?;
/// let member = Member::start(&config, &base, "n1", &AnyStateMachine::new(KvStore::default()))?;
/// let (reader, within) = (member.reader::<KvStore>(), Duration::from_secs(30));
/// let before = reader.stale().wait(within)?;
/// let next = reader.after(before.end()); // a task would await it
///
/// let put = KvCommand::Put { key: b"colour".to_vec(), value: b"red".to_vec() }.encode()?;
/// Client::new(&config)?.propose(&put, within)?;
/// assert!(next.wait(within)?.end() > before.end());
/// assert_eq!((before.count(), reader.current().wait(within)?.count()), (0, 1));
/// # drop(member);
/// # Ok(std::fs::remove_dir_all(base)?)
/// # }
/// ```
#[non_exhaustive]
pub struct Reader<V> {
    /// `None` at a member without a leader.
    desk: Option<(Arc<Desk>, Arc<()>)>,
    view: PhantomData<fn() -> V>,
}

impl<V> Reader<V> {
    pub(super) fn new(desk: Option<&Arc<Desk>>) -> Self {
        Reader {
            desk: desk.map(|desk| (Arc::clone(desk), Arc::clone(&desk.token))),
            view: PhantomData,
        }
    }

    /// The state as this member has it now. It asks no other member, so it also works without a quorum. It may lack
    /// commands that are done, and after a restart even some that an earlier look has shown.
    pub fn stale(&self) -> Look<V> {
        self.look(Wanted::Until(Instance(0)))
    }

    /// A state with all commands that were done before this call: the look is linearizable. It needs a round trip to the
    /// primary, and one from there to a quorum, but no disk. It waits for as long as there is no quorum.
    pub fn current(&self) -> Look<V> {
        self.look(Wanted::Current)
    }

    /// A state that has this instance, once this member has applied it.
    ///
    /// With the instance of a proposal's [`Done`](crate::Done), it has that command. With that of a read, or with the
    /// [end](Seen::end) of the last look, it comes as soon as the log has grown, so a loop misses no change. The new
    /// entries need not be commands.
    pub fn after(&self, instance: Instance) -> Look<V> {
        self.look(Wanted::Until(instance.next()))
    }

    fn look(&self, wanted: Wanted) -> Look<V> {
        Look { order: self.desk.as_ref().map(|(desk, _)| desk.order(wanted)), view: PhantomData }
    }
}

impl<V> Clone for Reader<V> {
    fn clone(&self) -> Self {
        Reader { desk: self.desk.clone(), view: PhantomData }
    }
}

impl<V> fmt::Debug for Reader<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reader<{}>", type_name::<V>())
    }
}

/// A look that may not have its view yet. A task awaits it under any async runtime, and a thread calls
/// [`wait`](Look::wait). Dropping it gives it up.
#[derive(Debug)]
#[must_use = "the view is lost if this is dropped"]
#[non_exhaustive]
pub struct Look<V> {
    order: Option<Arc<Order>>,
    view: PhantomData<fn() -> V>,
}

impl<V: Send + Sync + 'static> Future for Look<V> {
    type Output = Result<Seen<V>, LookError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(order) = &self.order else { return Poll::Ready(Err(LookError::NoLeader)) };
        order.poll(context.waker()).map(|delivery| match delivery {
            Ok((view, end, time, place)) => Ok(Seen {
                view: view.downcast().map_err(|_| LookError::OtherType(type_name::<V>()))?,
                end,
                time,
                place,
            }),
            Err(Failure::Ended) => Err(LookError::Ended),
            Err(Failure::Differs) => Err(LookError::Differs),
            Err(Failure::Machine(words)) => Err(LookError::Machine(words)),
        })
    }
}

impl<V: Send + Sync + 'static> Look<V> {
    /// Blocks until the view is there, but for at most this time.
    pub fn wait(mut self, within: Duration) -> Result<Seen<V>, LookError> {
        let (clock, waker) = (Environment::system(), waker(thread::current()));
        let deadline = clock.now() + within.min(LONGEST);
        loop {
            if let Poll::Ready(seen) = Pin::new(&mut self).poll(&mut Context::from_waker(&waker)) {
                return seen;
            }
            let left = deadline.checked_duration_since(clock.now()).filter(|left| !left.is_zero());
            thread::park_timeout(left.ok_or(LookError::Timeout)?);
        }
    }
}

/// The state of a member at one place in the log. It dereferences to the view.
#[derive(Debug)]
#[non_exhaustive]
pub struct Seen<V> {
    view: Arc<V>,
    end: Instance,
    time: Duration,
    /// It is dropped after the view.
    place: Option<Arc<Place>>,
}

impl<V> Seen<V> {
    /// The state has all commands before this instance, and no other.
    pub fn end(&self) -> Instance {
        self.end
    }

    /// Returns the cluster's time when the view was taken. It is the clock of [`Context::time`](crate::Context::time),
    /// and goes on while no command is applied. Compare a stored deadline with it, because a wall clock may have stepped.
    pub fn time(&self) -> Duration {
        self.time
    }
}

impl<V> Clone for Seen<V> {
    fn clone(&self) -> Self {
        Seen { view: Arc::clone(&self.view), place: self.place.clone(), ..*self }
    }
}

impl<V> Deref for Seen<V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.view
    }
}

/// The reason why a [`Look`] has no view.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LookError {
    /// The time of [`Look::wait`] is over.
    #[error(
        "the member does not have this state yet: `synod status` tells whether it lacks a quorum"
    )]
    Timeout,
    /// The member has stopped.
    #[error("the member has stopped")]
    Ended,
    /// The member has only an acceptor.
    #[error("this member has no leader, so it has no state machine")]
    NoLeader,
    /// The member's state differs from that of the others.
    #[error("this member has another state than the others: see docs/recovery.md")]
    Differs,
    /// The reader was made for this type, and the views have another.
    #[error(
        "the views of this state machine are no {0}: take a StateMachine's own type, or a DiskMachine's View"
    )]
    OtherType(&'static str),
    /// The state machine has failed to make a view, for this reason.
    #[error("the state machine gives no view: {0}")]
    Machine(String),
}
