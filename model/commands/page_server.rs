//! The web server of `synod explore`: it serves the page, and answers the page's questions.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use serde::Serialize;
use synod_systems::explorer::questions::{Question, reply};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::cli::output::{Verdict, fail, say_bytes};
use crate::model::lab::cleanup::{ChildProcess, obey_parent};
use crate::tcp::{self, Seat};
use crate::web::hosts::Hosts;
use crate::web::http::{self, NOT_FOUND, Request, Response};

/// A browser opens up to six connections to a server.
const MAX_CONNECTIONS: usize = 32;

/// The time for a request to arrive, and for a response to be taken.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum length of a question, in bytes. A link that describes a thousand steps has a length of ten thousand
/// bytes.
const MAX_QUESTION: usize = 64 * 1024;

/// The content security policy of the page, which allows only the page's own scripts and requests to this server.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; \
                      img-src data:";

/// The option that passes a question to the child process of a search.
pub(super) const ANSWER: &str = "answer";

/// The time between two checks whether somebody still waits for the answer of a search.
const PULSE: Duration = Duration::from_secs(1);

/// An interim response, which says that the final response will take longer (RFC 2518).
const PROCESSING: &[u8] = b"HTTP/1.1 102 Processing\r\n\r\n";

type Browser = BufReader<TcpStream>;

struct Server {
    hosts: Hosts,
    page: String,
    /// The search that is running now, if any. Each search runs in a child process, so that the server can stop it and
    /// free its memory. A search may use a whole processor and much memory, so only one search runs at a time.
    search: Mutex<Weak<ChildProcess>>,
}

/// Serves on other threads until the process ends. Returns the address with its port.
pub(super) fn start(address: SocketAddr, hosts: Hosts, page: String) -> io::Result<SocketAddr> {
    let server = Arc::new(Server { hosts, page, search: Mutex::default() });
    let handle = move |stream, seat| Arc::clone(&server).handle(BufReader::new(stream), seat);
    Ok(tcp::serve(address, (MAX_CONNECTIONS, http::BUSY), handle)?.address)
}

impl Server {
    async fn handle(self: Arc<Self>, mut browser: Browser, seat: Seat) -> io::Result<()> {
        let request = timeout(TIMEOUT, Request::read(&mut browser)).await??;
        let method = request.as_ref().map(|request| request.method.clone()).unwrap_or_default();
        let checked = request.and_then(|request| self.hosts.check(&request).map(|()| request));
        let response = match checked {
            Ok(request) => self.respond(&request, &mut browser, &seat).await?,
            // The page shows the reason only if it is JSON.
            Err(refusal) if method == "POST" => {
                let why = String::from_utf8_lossy(refusal.body.trim_ascii());
                Response { status: refusal.status, ..bad_request(why) }
            }
            Err(refusal) => refusal,
        };
        timeout(TIMEOUT, response.send(&mut browser, &method, POLICY)).await?
    }

    async fn respond(
        &self,
        request: &Request,
        browser: &mut Browser,
        seat: &Seat,
    ) -> io::Result<Response> {
        match (&*request.method, &*request.path) {
            ("GET" | "HEAD", "/") => {
                seat.keep();
                return Ok(Response::ok("text/html", self.page.clone()));
            }
            ("POST", "/ask") => {}
            _ => return Ok(Response::text(NOT_FOUND, "there is nothing here")),
        }
        let length = request.headers("content-length").next().map(str::parse::<usize>);
        let mut question = match length {
            None => return Ok(bad_request("the question has no Content-Length")),
            Some(Ok(length)) if length <= MAX_QUESTION => vec![0; length],
            Some(_) => return Ok(bad_request("the question is too long")),
        };
        timeout(TIMEOUT, browser.read_exact(&mut question)).await??;
        seat.keep();
        let answer = if let Ok(Question::Search { .. }) = serde_json::from_slice(&question) {
            // HTTP 1.0 has no interim responses.
            let pulse = if request.minor_version == 0 { &[] } else { PROCESSING };
            let found = self.search(&String::from_utf8_lossy(&question), browser, pulse).await;
            found.map_err(|error| error.to_string())
        } else {
            spawn_blocking(move || reply(&question).map_err(|error| error.to_string())).await?
        };
        Ok(match answer {
            Ok(answer) => Response::ok("application/json", answer),
            Err(error) => bad_request(error),
        })
    }

    /// Stops the previous search, and answers a question in a new child process. Meanwhile it sends `pulse` again and
    /// again, which fails and ends the search once the browser has closed the connection.
    async fn search(
        &self,
        question: &str,
        browser: &mut Browser,
        pulse: &[u8],
    ) -> io::Result<Vec<u8>> {
        let (mut output, input) = io::pipe()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["explore", &format!("--{ANSWER}={question}")]);
        // Dropping the child kills it.
        let child = Arc::new(ChildProcess::start(command.stdout(input).stderr(Stdio::null()))?);
        // The output ends only after all writing ends of the pipe are closed, so this process must close its own
        // writing end.
        drop(command);
        if let Some(before) = self.replace_search(&child) {
            let _ = before.kill();
        }
        // The thread is free again when the child has ended.
        let mut reading = spawn_blocking(move || {
            let mut answer = Vec::new();
            output.read_to_end(&mut answer).map(|_| answer)
        });
        let answer = loop {
            match timeout(PULSE, &mut reading).await {
                Ok(answer) => break answer??,
                Err(_) => browser.write_all(pulse).await?,
            }
        };
        if answer.is_empty() {
            return Err(io::Error::other("the search was stopped, or ran out of memory"));
        }
        Ok(answer)
    }

    fn replace_search(&self, next: &Arc<ChildProcess>) -> Option<Arc<ChildProcess>> {
        let mut now = self.search.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *now, Arc::downgrade(next)).upgrade()
    }
}

#[derive(Serialize)]
struct Error {
    error: String,
}

fn in_json(error: impl ToString) -> Vec<u8> {
    serde_json::to_vec(&Error { error: error.to_string() }).unwrap_or_default()
}

fn bad_request(error: impl ToString) -> Response {
    Response { status: "400 Bad Request", kind: "application/json", body: in_json(error) }
}

/// Answers a single question. The child process that runs a search calls this function.
pub(super) fn answer_as_child(question: &str) -> Verdict {
    if let Err(error) = obey_parent(|_| ()) {
        return fail(
            format_args!("cannot wait for the end of its parent: {error}"),
            Verdict::NotDone,
        );
    }
    match reply(question.as_bytes()) {
        Ok(answer) => {
            say_bytes(&answer);
            Verdict::Holds
        }
        Err(error) => {
            say_bytes(&in_json(error));
            Verdict::NotDone
        }
    }
}
