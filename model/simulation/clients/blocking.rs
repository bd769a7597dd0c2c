//! Runs a blocking function of the library in virtual time.
//!
//! The function has a thread of its own, which runs only while the simulator waits for it. When it would block on its
//! socket, it hands control back. So the run stays deterministic.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};

use crate::client::net::{Link, Net};
use crate::config::{Address, ClusterConfig};
use crate::env::Clock;
use crate::membership::party::Party;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::{Failure, fail};
use crate::net::pump::Received;
use crate::net::quic::Ways;
use crate::wire::datagram::Datagram;

/// The real time after which a thread that has not handed control back counts as hung.
const HUNG: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub enum Progress<T> {
    /// The function waits for a datagram, until this time at the latest.
    Waits(Time),
    Returned(T),
}

/// A call that is under way.
#[derive(Debug)]
pub struct Call<T> {
    /// Lets the thread run. Once this is dropped, its socket returns errors.
    resume: Option<Sender<()>>,
    waits: Receiver<Time>,
    thread: Option<JoinHandle<Option<T>>>,
}

impl<T: Send + 'static> Call<T> {
    /// Prepares a call of `function`, which gets this socket of a client with this file.
    pub fn new(
        socket: &Socket,
        config: &ClusterConfig,
        function: impl FnOnce(Net) -> T + Send + 'static,
    ) -> io::Result<Self> {
        let (resume, resumed) = bounded(1);
        let (wait, waits) = bounded(1);
        // The channel stays open until the function has returned, even if that drops its socket earlier.
        let is_running = wait.clone();
        let link = BlockingLink {
            socket: socket.clone(),
            wait,
            resumed: resumed.clone(),
            is_woken: AtomicBool::new(false),
        };
        let net = Net::over(Box::new(link), config, socket.environment.clone());
        let thread = thread::Builder::new().spawn(move || {
            let result = resumed.recv().ok().map(|()| function(net));
            drop(is_running);
            result
        })?;
        Ok(Call { resume: Some(resume), waits, thread: Some(thread) })
    }

    /// Runs the function until it waits again, or returns.
    pub fn resume(&mut self) -> Result<Progress<T>, Failure> {
        if let Some(resume) = &self.resume {
            let _ = resume.send(());
        }
        match self.waits.recv_timeout(HUNG) {
            Ok(until) => return Ok(Progress::Waits(until)),
            Err(RecvTimeoutError::Timeout) => {
                fail!("a thread of the library has panicked, or hangs")
            }
            Err(RecvTimeoutError::Disconnected) => {}
        }
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(Some(result))) => Ok(Progress::Returned(result)),
            _ => fail!("a blocking function of the library has panicked"),
        }
    }
}

impl<T> Drop for Call<T> {
    fn drop(&mut self) {
        self.resume = None;
        while self.waits.recv().is_ok() {}
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

#[derive(Debug)]
struct BlockingLink {
    socket: Socket,
    wait: Sender<Time>,
    resumed: Receiver<()>,
    is_woken: AtomicBool,
}

impl Link for BlockingLink {
    fn receive(&self, buffer: &mut [u8], until: Instant) -> io::Result<Received> {
        let Socket { endpoint, clock, .. } = &self.socket;
        while !endpoint.has_news()
            && clock.now() < until
            && !self.is_woken.swap(false, Ordering::SeqCst)
        {
            if self.wait.send(clock.until(until)).is_err() || self.resumed.recv().is_err() {
                return Err(io::Error::other("the run has ended"));
            }
        }
        endpoint.receive(buffer, until)
    }

    fn wake(&self) {
        self.is_woken.store(true, Ordering::SeqCst);
    }

    fn send(&self, to: Party, frame: &[u8]) -> io::Result<()> {
        self.socket.endpoint.send(to, frame)
    }

    fn addresses(&self, of: Party) -> Ways {
        self.socket.endpoint.addresses(of)
    }

    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        self.socket.endpoint.admit(received, buffer, frames);
    }

    fn handshake_wait(&self, member: Party) -> Option<Duration> {
        self.socket.endpoint.handshake_wait(member)
    }

    fn place(&self, book: &[(Party, Address)]) {
        Link::place(&self.socket.endpoint, book);
    }
}
