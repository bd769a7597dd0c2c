//! A client with typed commands and replies.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_paxos::{Answer, Outcome, Rejected, StoreFull, Term, Unknown};
use thiserror::Error;

use super::encoding::{EncodingError, decode_trusted, encode};
use crate::client::driver::ClientError;
use crate::client::{Pending, SharedClient};
use crate::env::task::block_on;

/// The default timeout. It outlasts the election of a new primary.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Sends commands of the type `C`, and gives replies of the type `R`. [`SharedClient::typed`] makes one. Its clones share
/// that client, and are cheap.
///
/// The client finds the primary, and repeats a request until it is answered or its timeout is over. The cluster applies it at
/// most once.
///
/// ```no_run
/// # #[derive(serde::Serialize)]
/// # enum Command { Add(i64) }
/// # async fn run(member: &synod::Member) -> Result<(), synod::ClientError> {
/// let client = member.client()?.typed::<Command, i64>();
/// match client.propose(&Command::Add(2)).await {
///     Ok(sum) => println!("the sum is {sum}"),
///     Err(error) if error.may_have_applied() => println!("look before you try again: {error}"),
///     Err(error) => println!("it is safe to try again: {error}"),
/// }
/// # Ok(())
/// # }
/// ```
pub struct TypedClient<C, R> {
    client: SharedClient,
    timeout: Duration,
    types: PhantomData<fn(&C) -> R>,
}

impl SharedClient {
    /// Returns this client for a [`TypedMachine`](crate::TypedMachine) or a [`TypedDiskMachine`](crate::TypedDiskMachine) with
    /// these types of commands and replies. Its timeout is five seconds.
    pub fn typed<C: Serialize, R: DeserializeOwned>(&self) -> TypedClient<C, R> {
        TypedClient { client: self.clone(), timeout: TIMEOUT, types: PhantomData }
    }
}

impl<C: Serialize, R: DeserializeOwned> TypedClient<C, R> {
    /// Returns the same client with another timeout. Give it the time for which the caller really waits: an overloaded
    /// cluster refuses at once what it could not answer by then.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        TypedClient { timeout, ..self.clone() }
    }

    /// Sends a command at once. Dropping the result does not take it back.
    pub fn propose(&self, command: &C) -> Proposal<R> {
        Proposal::of(command, |bytes| self.client.submit(bytes, self.timeout))
    }

    /// Sends a command that has no effect once another primary has taken over: see [`SharedClient::submit_in`] and
    /// [`Member::while_primary`](crate::Member::while_primary).
    pub fn propose_in(&self, term: Term, command: &C) -> Proposal<R> {
        Proposal::of(command, |bytes| self.client.submit_in(term, bytes, self.timeout))
    }

    /// Sends a command that changes nothing. If the machine answers it in `query`, it needs no log entry and no disk, and
    /// still sees all that was done before. Otherwise it goes through the log.
    pub fn read(&self, command: &C) -> Proposal<R> {
        Proposal::of(command, |bytes| self.client.read(bytes, self.timeout))
    }
}

impl<C, R> Clone for TypedClient<C, R> {
    fn clone(&self) -> Self {
        TypedClient { client: self.client.clone(), ..*self }
    }
}

impl<C, R> fmt::Debug for TypedClient<C, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypedClient").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

/// A request of a [`TypedClient`]. A task awaits its reply under any async runtime, and a thread calls
/// [`wait`](Proposal::wait). Both end by the client's timeout.
#[derive(Debug)]
#[must_use = "the reply is lost if this is dropped"]
pub struct Proposal<R> {
    /// The error is taken when it is returned.
    sent: Result<Pending, Option<ProposeError>>,
    reply: PhantomData<fn() -> R>,
}

impl<R: DeserializeOwned> Proposal<R> {
    fn of(
        command: &impl Serialize,
        send: impl FnOnce(&[u8]) -> Result<Pending, ClientError>,
    ) -> Self {
        let bytes = encode(command).map_err(ProposeError::Unencodable);
        let sent = bytes.and_then(|bytes| send(&bytes).map_err(ProposeError::NotSent));
        Proposal { sent: sent.map_err(Some), reply: PhantomData }
    }

    /// Blocks until the reply is there, or the timeout is over.
    pub fn wait(self) -> Result<R, ProposeError> {
        block_on(self)
    }
}

impl<R: DeserializeOwned> Future for Proposal<R> {
    type Output = Result<R, ProposeError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.get_mut().sent {
            Ok(pending) => {
                let outcome = ready!(Pin::new(&mut *pending).poll(context));
                Poll::Ready(reply_in(outcome, || pending.store_full()))
            }
            Err(error) => error.take().map_or(Poll::Pending, |error| Poll::Ready(Err(error))),
        }
    }
}

fn reply_in<R: DeserializeOwned>(
    outcome: Outcome,
    store_full: impl FnOnce() -> Option<StoreFull>,
) -> Result<R, ProposeError> {
    match outcome {
        Outcome::Done(done) => match done.answer {
            Answer::Reply(bytes) => decode_trusted(&bytes).map_err(|why| {
                ProposeError::NoReply(format!("a reply that this client cannot decode: {why}"))
            }),
            Answer::Panicked => Err(ProposeError::Panicked),
            lost @ (Answer::TooLong(_) | Answer::NotKept(_)) => {
                Err(ProposeError::NoReply(lost.to_string()))
            }
        },
        Outcome::Rejected(why) => Err(ProposeError::Rejected(why)),
        Outcome::Unknown(why) => {
            Err(store_full().map_or(ProposeError::Unknown(why), ProposeError::StoreFull))
        }
    }
}

/// The reason why a [`Proposal`] has no reply. Most callers need only [`may_have_applied`](Self::may_have_applied).
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// The command cannot be encoded. It has no effect.
    #[error("the command cannot be encoded: {0}")]
    Unencodable(EncodingError),
    /// The client has not taken the command, as when too many others are unanswered. It has no effect.
    #[error(transparent)]
    NotSent(ClientError),
    /// The command has no effect, and never will.
    #[error("not applied: {0}")]
    Rejected(Rejected),
    /// The state machine has panicked. The command has no effect.
    #[error("not applied: the state machine has panicked")]
    Panicked,
    /// The primary has refused the command. Another copy of it may have been applied, or may yet be.
    #[error(transparent)]
    StoreFull(StoreFull),
    /// The command may have been applied, or may yet be.
    #[error(transparent)]
    Unknown(Unknown),
    /// The command was applied. The text says why its reply is missing.
    #[error("the command was applied, with {0}")]
    NoReply(String),
}

impl ProposeError {
    /// Returns false if the command certainly has no effect, so that it is safe to propose it again.
    pub fn may_have_applied(&self) -> bool {
        match self {
            Self::Unencodable(_) | Self::NotSent(_) | Self::Rejected(_) | Self::Panicked => false,
            Self::StoreFull(_) | Self::Unknown(_) | Self::NoReply(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{Done, Instance};

    use super::*;

    #[test]
    fn an_error_says_whether_the_command_may_have_been_applied() {
        let done = |answer| Outcome::Done(Done { instance: Instance(0), position: 0, answer });
        let reply =
            |outcome, full| reply_in::<u8>(outcome, || full).map_err(|it| it.may_have_applied());
        assert_eq!(reply(done(Answer::Reply([7].into())), None), Ok(7));
        for (outcome, full, may_have_applied) in [
            (done(Answer::Panicked), None, false),
            (Outcome::Rejected(Rejected::Deposed), None, false),
            (done(Answer::Reply(b"\xa1x"[..].into())), None, true),
            (done(Answer::TooLong(1 << 20)), None, true),
            (done(Answer::NotKept(0)), None, true),
            (Outcome::Unknown(Unknown::Silence), None, true),
            (Outcome::Unknown(Unknown::Silence), Some(StoreFull::FORBIDDEN), true),
        ] {
            assert_eq!(reply(outcome.clone(), full), Err(may_have_applied), "{outcome:?}");
        }
    }
}
