//! Moves the bytes of one connection. It reads, writes and waits for the cluster at the same time.

use std::io;
use std::mem::MaybeUninit;
use std::sync::Arc;
use std::time::Instant;

use socket2::SockRef;
use synod_machine::batch::KvResult;
use synod_machine::kv::Bytes;
use synod_paxos::{Answer, Done, Outcome};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep_until;

use super::Gateway;
use super::pipeline::{Failure, Pipeline, Question};
use super::resp::{Parsed, Parser, Reply, TOO_LONG};
use super::session::{Action, Conversation};
use crate::client::{Pending, SharedClient};
use crate::tcp::Seat;

/// The number of bytes that a connection reads at a time.
const READ: usize = 16 * 1024;

/// A request at the cluster, and the number of its operations.
type Asked = (Pending, usize);

pub(super) struct Connection {
    gateway: Arc<Gateway>,
    seat: Seat,
    input: Bytes,
    parser: Parser,
    session: Conversation,
    pipeline: Pipeline,
    asked: Option<Asked>,
}

impl Connection {
    pub(super) fn new(gateway: Arc<Gateway>, seat: Seat) -> Self {
        if gateway.password.is_none() {
            seat.keep();
        }
        let pipeline = Pipeline::new(Arc::clone(&gateway.shared));
        let (input, parser, session, asked) = Default::default();
        Connection { gateway, seat, input, parser, session, pipeline, asked }
    }

    pub(super) async fn run(mut self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let now = Instant::now();
            self.ask(now);
            // Half a pipeline would be sent again whole, so a gateway that stops waits for a pause.
            let is_stopped = self.pipeline.stopped.is_some();
            let is_over = || is_stopped && self.input.is_empty() && !has_input(&stream);
            if self.pipeline.is_done() && (self.session.has_ended || is_over()) {
                return Ok(());
            }
            self.pipeline.catch_up(now, || has_input(&stream));
            let reads = !self.session.has_ended && self.pipeline.wants_input();
            let (alarm, output) = (self.pipeline.alarm(), self.pipeline.output.front());
            let (reader, mut writer) = stream.split();
            let mut reader = reader.take(READ as u64);
            self.input.reserve(READ);
            tokio::select! {
                biased;
                Some(results) = results(self.asked.as_mut()) => {
                    self.asked = None;
                    self.pipeline.answer(results, Instant::now());
                }
                written = writer.write(output), if !output.is_empty() => self.pipeline.output.consume(written?),
                read = reader.read_buf(&mut self.input), if reads => match read? {
                    0 => self.session.has_ended = true,
                    _ => self.parse(),
                },
                Some(()) = async { sleep_until(alarm?.into()).await; Some(()) } => {}
                () = self.seat.stopped(), if !is_stopped => self.pipeline.stopped = Some(Instant::now()),
                else => return Ok(()),
            }
        }
    }

    /// Moves the whole commands of the input to the pipeline.
    fn parse(&mut self) {
        let Connection { gateway, input, parser, session, pipeline, .. } = self;
        let (mut rest, now) = (&input[..], Instant::now());
        while !session.has_ended
            && let Some(parsed) = parser.next(&mut rest, session.is_let_in(gateway)).transpose()
        {
            session.has_ended = parsed.is_err();
            let action = match parsed {
                Ok(Parsed::Words(mut words)) => session.handle(&mut words, gateway),
                Ok(Parsed::TooLong) => Err(TOO_LONG.to_owned()),
                Err(words) => Err(format!("ERR Protocol error: {words}")),
            };
            match action.unwrap_or_else(|words| Action::Reply(Reply::Error(words))) {
                Action::Ask(request) => pipeline.ask(request, session.is_resp3, now),
                Action::Reply(reply) => pipeline.reply(&reply, session.is_resp3, now),
            }
        }
        input.drain(..input.len() - rest.len());
        if session.is_let_in(gateway) {
            self.seat.keep();
        }
    }

    /// Sends the next request, if the pipeline has one.
    fn ask(&mut self, now: Instant) {
        while let Some(Question { batch, is_read, within }) = self.pipeline.advance(now) {
            let submit = if is_read { SharedClient::read } else { SharedClient::submit };
            match submit(&self.gateway.client, &batch.bytes, within) {
                Ok(pending) => self.asked = Some((pending, batch.operations)),
                Err(error) => {
                    let failure = Failure::Unsent(format!("ERR not done: {error}"));
                    self.pipeline.answer(Err(failure), now);
                }
            }
        }
    }
}

fn has_input(stream: &TcpStream) -> bool {
    SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]).is_ok()
}

/// Waits for one result for each operation. Returns `None` if nothing was asked.
async fn results(asked: Option<&mut Asked>) -> Option<Result<Vec<KvResult>, Failure>> {
    let (pending, operations) = asked?;
    let words = match (&mut *pending).await {
        Outcome::Done(Done { answer: Answer::Reply(reply), .. }) => {
            match KvResult::decode(&reply).filter(|results| results.len() == *operations) {
                Some(results) => return Some(Ok(results)),
                None => "ERR not done: the members run no key-value store".into(),
            }
        }
        Outcome::Done(Done { answer, .. }) => {
            format!("UNKNOWN outcome: the cluster answers with {answer}")
        }
        Outcome::Rejected(why) => format!("ERR not done: {why}"),
        Outcome::Unknown(why) => match pending.store_full() {
            Some(full) => {
                let words = "UNKNOWN outcome: refused, unless a copy is still on its way";
                return Some(Err(Failure::Full(format!("{words}: {full}"))));
            }
            None => format!("UNKNOWN outcome: {why}"),
        },
    };
    Some(Err(Failure::Other(words)))
}
