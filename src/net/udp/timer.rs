//! The thread that runs the QUIC timers of a member's socket, and begins its handshakes.
//!
//! The pump cannot do that. Its turns wait for the disk and for the state machine, and queued packets must leave
//! meanwhile. A client needs no such thread: it runs the timers whenever it waits for a datagram.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, at, bounded, never, select};

use super::Udp;

/// Lets other threads wake the timer's thread before the time for which it waits.
#[derive(Debug)]
pub(super) struct Alarm {
    /// The thread wakes at this time at the latest.
    due: Mutex<Option<Instant>>,
    ring: Sender<()>,
    rung: Receiver<()>,
}

impl Default for Alarm {
    fn default() -> Self {
        let (ring, rung) = bounded(1);
        Alarm { due: Mutex::default(), ring, rung }
    }
}

impl Alarm {
    /// Notes for which time the thread is about to wait.
    pub(super) fn set(&self, deadline: Option<Instant>) {
        *self.due.lock().unwrap_or_else(PoisonError::into_inner) = deadline;
    }

    /// Wakes the thread if it waits for a later time.
    pub(super) fn advance(&self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return };
        let mut due = self.due.lock().unwrap_or_else(PoisonError::into_inner);
        if due.is_none_or(|due| deadline < due) {
            *due = Some(deadline);
            // If the channel is full, the thread wakes anyway.
            let _ = self.ring.try_send(());
        }
    }
}

/// Ends the thread when it is dropped, and waits for that: the socket must be free once its role has ended.
#[derive(Debug)]
pub struct QuicTimer(Option<(Sender<()>, JoinHandle<()>)>);

impl QuicTimer {
    pub fn start(socket: Arc<Udp>) -> io::Result<Self> {
        let (runs, ended) = bounded::<()>(0);
        let body = move || {
            loop {
                let due = socket.run_timers().map_or_else(never, at);
                select! {
                    recv(ended) -> _ => return,
                    recv(socket.alarm.rung) -> _ => {}
                    recv(due) -> _ => {}
                }
            }
        };
        let thread = thread::Builder::new().name("synod-quic".to_owned()).spawn(body)?;
        Ok(QuicTimer(Some((runs, thread))))
    }
}

impl Drop for QuicTimer {
    fn drop(&mut self) {
        if let Some((runs, thread)) = self.0.take() {
            drop(runs);
            let _ = thread.join();
        }
    }
}
