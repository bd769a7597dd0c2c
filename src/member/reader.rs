//! Lets a program look at the state machine of its own member.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{self, Poll, ready};
use std::time::Duration;

use synod_paxos::{Context, Instance};
use thiserror::Error;

use crate::env::task::block_for;
use crate::host::machine::readers::{Desk, Failure, Order, Visitor, Wanted};
use crate::storage::disk_machine::Place;

/// Looks at the state machine of a [`Member`](crate::Member), at any member that has a leader.
///
/// `V` is the type of the [`StateMachine`](crate::StateMachine), such as [`Typed<M>`](crate::Typed), or the
/// [`View`](crate::DiskMachine::View) of a machine on disk. There are two ways to read it:
///
/// - [`read`](Self::read), [`read_stale`](Self::read_stale) and [`wait_for`](Self::wait_for) call a function with the state, and
///   clone nothing. **The member waits for that function,** so it must be as quick as a command.
/// - [`current`](Self::current), [`stale`](Self::stale) and [`after`](Self::after) give a view, which later commands do not
///   change. The member goes on meanwhile. For a state in memory, each view is a clone. Drop one of a database before you
///   wait, because that cannot reuse what an open transaction may still read.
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
        self.order(wanted, None)
    }

    fn order<T>(&self, wanted: Wanted, visitor: Option<Visitor>) -> Look<T> {
        Look {
            order: self.desk.as_ref().map(|(desk, _)| desk.order(wanted, visitor)),
            view: PhantomData,
        }
    }
}

impl<V: 'static> Reader<V> {
    /// Calls `read` with a state that has all commands which were done before this call, as [`current`](Self::current) does. Its
    /// [`Context`] has the end of the log, and the cluster's time by this member's clock.
    pub fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&V, Context) -> T + Send + 'static,
    ) -> Visit<T> {
        self.visit_once(Wanted::Current, read)
    }

    /// Like [`read`](Self::read), with the state that this member has now: see [`stale`](Self::stale).
    pub fn read_stale<T: Send + 'static>(
        &self,
        read: impl FnOnce(&V, Context) -> T + Send + 'static,
    ) -> Visit<T> {
        self.visit_once(Wanted::Until(Instance(0)), read)
    }

    /// Calls `find` with this member's state, now and whenever the log has grown, until it returns something.
    ///
    /// Several commands may be applied between two calls. To tell watchers of each change, keep a history in the state, and
    /// read on from a cursor.
    pub fn wait_for<T: Send + 'static>(
        &self,
        find: impl FnMut(&V, Context) -> Option<T> + Send + 'static,
    ) -> Visit<T> {
        self.visit(Wanted::Until(Instance(0)), find)
    }

    fn visit_once<T: Send + 'static>(
        &self,
        wanted: Wanted,
        read: impl FnOnce(&V, Context) -> T + Send + 'static,
    ) -> Visit<T> {
        let mut read = Some(read);
        self.visit(wanted, move |state, context| Some(read.take()?(state, context)))
    }

    fn visit<T: Send + 'static>(
        &self,
        wanted: Wanted,
        mut find: impl FnMut(&V, Context) -> Option<T> + Send + 'static,
    ) -> Visit<T> {
        let visitor = Visitor(Box::new(move |state, context| {
            let found = match state.downcast_ref() {
                Some(state) => Ok(find(state, context)?),
                None => Err(LookError::OtherType(type_name::<V>())),
            };
            Some(Arc::new(Found::<T>::new(Some(found))))
        }));
        Visit(self.order(wanted, Some(visitor)))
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

impl<V> Drop for Look<V> {
    fn drop(&mut self) {
        if let Some(order) = &self.order {
            order.abandon();
        }
    }
}

impl<V: Send + Sync + 'static> Future for Look<V> {
    type Output = Result<Seen<V>, LookError>;

    fn poll(self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<Self::Output> {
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
            Err(Failure::Panicked) => Err(LookError::Panicked),
        })
    }
}

impl<V: Send + Sync + 'static> Look<V> {
    /// Blocks until the view is there, but for at most this time.
    pub fn wait(self, within: Duration) -> Result<Seen<V>, LookError> {
        block_for(within, self).unwrap_or(Err(LookError::Timeout))
    }
}

/// The result of a visitor, until it is taken.
type Found<T> = Mutex<Option<Result<T, LookError>>>;

/// The result of a function that [reads](Reader::read) the state. A task awaits it under any async runtime, and a thread calls
/// [`wait`](Visit::wait). Dropping it gives it up.
#[derive(Debug)]
#[must_use = "the function may not be called if this is dropped"]
pub struct Visit<T>(Look<Found<T>>);

impl<T: Send + 'static> Future for Visit<T> {
    type Output = Result<T, LookError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<Self::Output> {
        let found = ready!(Pin::new(&mut self.0).poll(context))?;
        let found = found.lock().unwrap_or_else(PoisonError::into_inner).take();
        found.map_or(Poll::Pending, Poll::Ready)
    }
}

impl<T: Send + 'static> Visit<T> {
    /// Blocks until the result is there, but for at most this time.
    pub fn wait(self, within: Duration) -> Result<T, LookError> {
        block_for(within, self).unwrap_or(Err(LookError::Timeout))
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
    #[error("the member does not have this state yet: it may lack a quorum")]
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
        "the views of this state machine are no {0}: take the type of the machine in memory, such as Typed<M>, or the View of one on disk"
    )]
    OtherType(&'static str),
    /// The state machine has failed to make a view, for this reason.
    #[error("the state machine gives no view: {0}")]
    Machine(String),
    /// The function that reads the state has panicked.
    #[error("the function that reads the state has panicked")]
    Panicked,
}
