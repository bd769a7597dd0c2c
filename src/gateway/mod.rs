//! A gateway through which Redis clients use the key-value store.
//!
//! The commands of a connection must take effect in order, and concurrent requests to a cluster need not. So a
//! connection has one request at a time: a batch of the reads, or of the writes, that have arrived in a row.
//!
//! Clients send a command again if their connection breaks. So an unknown outcome is an error on an open connection.

mod commands;
mod resp;
mod session;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use self::commands::{Cursors, Request};
use self::resp::{Parser, Reply};
use self::session::{Action, Session};
use crate::cluster::client::SharedClient;
use crate::machine::batch::{BatchBuilder, KvResult};
use crate::machine::kv::Bytes;
use crate::paxos::{Answer, Done, Outcome};
use crate::runtime::environment::Environment;
use crate::tcp;

/// With one request each, so many connections stay within the limits of a [`SharedClient`], and within 1,024 open files.
const CONNECTIONS: (usize, &str) = (1000, "-ERR max number of clients reached\r\n");

/// The number of bytes that a connection reads at a time.
const READ: usize = 16 * 1024;

/// Many clients send a whole pipeline before they read. A connection keeps this many bytes of replies for them, and then
/// waits until they read.
const UNREAD: usize = 4 << 20;

const TOO_LONG: &str =
    "ERR too long: a command and its reply have at most 32 KiB each, and 1024 keys";

#[derive(Debug)]
struct Gateway {
    client: SharedClient,
    timeout: Duration,
    password: Option<blake3::Hash>,
    cursors: Cursors,
}

/// Serves clients until the process ends, and returns the address.
pub fn serve(
    address: SocketAddr,
    client: SharedClient,
    timeout: Duration,
    password: Option<&[u8]>,
) -> io::Result<SocketAddr> {
    client.gather();
    let cursors = Cursors::new(Environment::system().unique()? as u64);
    let gateway =
        Arc::new(Gateway { client, timeout, password: password.map(blake3::hash), cursors });
    tcp::serve(address, CONNECTIONS, move |stream| {
        let (queued, output, is_resp3) = Default::default();
        Connection { gateway: Arc::clone(&gateway), stream, queued, output, is_resp3 }.run()
    })
}

impl Gateway {
    /// Returns one result for each operation, or the text of an error.
    async fn ask(&self, batch: &BatchBuilder, is_read: bool) -> Result<Vec<KvResult>, String> {
        let submit = if is_read { SharedClient::read } else { SharedClient::submit };
        let mut pending = submit(&self.client, &batch.bytes, self.timeout)
            .map_err(|error| format!("ERR not done: {error}"))?;
        match (&mut pending).await {
            Outcome::Done(Done { answer: Answer::Reply(reply), .. }) => KvResult::decode(&reply)
                .filter(|results| results.len() == batch.operations)
                .ok_or_else(|| {
                    "ERR not done: the members run an older version, or no key-value store"
                        .to_owned()
                }),
            Outcome::Done(Done { answer, .. }) => {
                Err(format!("UNKNOWN outcome: the cluster answers with {answer}"))
            }
            Outcome::Rejected(why) => Err(format!("ERR not done: {why}")),
            Outcome::Unknown(why) => Err(match pending.store_full() {
                Some(full) => {
                    format!("UNKNOWN outcome: refused, unless a copy is still on its way: {full}")
                }
                None => format!("UNKNOWN outcome: {why}"),
            }),
        }
    }
}

struct Connection {
    gateway: Arc<Gateway>,
    stream: TcpStream,
    queued: VecDeque<Request>,
    output: Bytes,
    /// The protocol of the queued requests.
    is_resp3: bool,
}

impl Connection {
    async fn run(mut self) -> io::Result<()> {
        let (mut input, mut parser, mut session) =
            (Vec::new(), Parser::default(), Session::default());
        while !session.has_ended && self.read(&mut input).await? {
            let mut rest = &input[..];
            while !session.has_ended
                && let Some(parsed) = parser.next(&mut rest).transpose()
            {
                session.has_ended = parsed.is_err();
                let parsed = parsed.map_err(|words| format!("ERR Protocol error: {words}"));
                let action = parsed.and_then(|mut words| session.handle(&mut words, &self.gateway));
                match action.unwrap_or_else(|words| Action::Reply(Reply::Error(words))) {
                    Action::Ask(request) => self.queued.push_back(request),
                    Action::Reply(reply) => {
                        self.answer_queued().await?;
                        self.is_resp3 = session.is_resp3;
                        self.reply(reply).await?;
                    }
                }
            }
            input.drain(..input.len() - rest.len());
            self.answer_queued().await?;
        }
        self.stream.write_all(&self.output).await
    }

    /// Writes replies until more input has arrived. Returns false at its end.
    async fn read(&mut self, input: &mut Bytes) -> io::Result<bool> {
        let (reader, mut writer) = self.stream.split();
        let mut reader = reader.take(READ as u64);
        input.reserve(READ);
        loop {
            tokio::select! {
                biased;
                written = writer.write(&self.output), if !self.output.is_empty() => drop(self.output.drain(..written?)),
                read = reader.read_buf(input) => return Ok(read? > 0),
            }
        }
    }

    async fn reply(&mut self, reply: Reply) -> io::Result<()> {
        reply.write(self.is_resp3, &mut self.output);
        if self.output.len() > UNREAD {
            self.stream.write_all(&std::mem::take(&mut self.output)).await?;
        }
        Ok(())
    }

    async fn answer_queued(&mut self) -> io::Result<()> {
        let mut most = usize::MAX;
        while let Some(is_read) = self.queued.front().map(Request::is_read) {
            let mut batch = BatchBuilder::default();
            let fits =
                |it: &&Request| it.is_read() == is_read && batch.push(&it.operations).is_ok();
            let count = self.queued.iter().take(most).take_while(fits).count();
            let results = if count > 0 {
                self.gateway.ask(&batch, is_read).await
            } else {
                Err(TOO_LONG.to_owned())
            };
            let mut results = results.map(VecDeque::from);
            most = most.saturating_add(1);
            for place in 0..count.max(1) {
                let Some(request) = self.queued.front() else { break };
                let reply = match (&mut results, ..request.operations.len()) {
                    (Err(words), _) => Reply::Error(words.clone()),
                    (Ok(results), own) if results.range(own).all(|it| *it != KvResult::TooLong) => {
                        request.reply(results.drain(own), &self.gateway.cursors)
                    }
                    // The other reads have taken its room.
                    _ if is_read && count > 1 => {
                        most = place.max(1);
                        break;
                    }
                    (Ok(results), own) => {
                        results.drain(own);
                        Reply::Error(TOO_LONG.to_owned())
                    }
                };
                self.queued.pop_front();
                self.reply(reply).await?;
            }
        }
        Ok(())
    }
}
