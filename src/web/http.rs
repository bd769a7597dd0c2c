//! As much of HTTP/1.1 as our pages need: one request for each connection, of a bounded size.
//!
//! `tiny_http` bounds neither connections nor what it allocates for a body. `hyper` would add several crates to the
//! operator's program.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size of the largest head, in bytes. Browsers send the cookies of all other servers on the machine too.
const MAX_HEAD: u64 = 64 * 1024;

/// The whole response of a server that has too many connections.
pub const BUSY: &str = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n";

const OK: &str = "200 OK";
pub const NOT_FOUND: &str = "404 Not Found";

/// The head of a request.
#[derive(Debug, Default)]
pub struct Request {
    pub method: String,
    /// Without the query.
    pub path: String,
    pub version: String,
    headers: Vec<(String, String)>,
}

impl Request {
    /// Reads up to the body. The inner error is the response to a head that is too long.
    pub async fn read(
        stream: &mut (impl AsyncBufRead + Unpin),
    ) -> io::Result<Result<Request, Response>> {
        let mut stream = stream.take(MAX_HEAD);
        let first = read_line(&mut stream).await?;
        let mut words = first.split(' ').map(str::to_owned);
        let mut request =
            Request { method: words.next().unwrap_or_default(), ..Request::default() };
        request.path = words.next().unwrap_or_default();
        request.path.truncate(request.path.find('?').unwrap_or(request.path.len()));
        request.version = words.next().unwrap_or_default();
        loop {
            let line = read_line(&mut stream).await?;
            if line.is_empty() {
                break;
            } else if let Some((name, value)) = line.split_once(':') {
                request.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
            }
        }
        if stream.limit() == 0 {
            // What was not read may be a header for which the request would be refused.
            let why = "The headers are too long: delete the cookies for this host.";
            return Ok(Err(Response::text("431 Request Header Fields Too Large", why)));
        }
        Ok(Ok(request))
    }

    /// The values of the headers with this name, which is in lower case.
    pub fn headers(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.headers.iter().filter(move |(found, _)| found == name);
        named.map(|(_, value)| value.as_str())
    }
}

/// Returns an empty line at the end of the stream.
async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = Vec::new();
    stream.read_until(b'\n', &mut line).await?;
    Ok(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']).to_owned())
}

#[derive(Debug)]
pub struct Response {
    pub status: &'static str,
    /// The type of the body, which is in UTF-8.
    pub kind: &'static str,
    pub body: Vec<u8>,
}

impl Response {
    pub fn ok(kind: &'static str, body: impl Into<Vec<u8>>) -> Self {
        Response { status: OK, kind, body: body.into() }
    }

    pub fn text(status: &'static str, line: impl std::fmt::Display) -> Self {
        Response { status, kind: "text/plain", body: format!("{line}\n").into() }
    }

    pub fn is_ok(&self) -> bool {
        self.status == OK
    }

    /// Sends the response with this content security policy, and closes the sending half. `HEAD` gets no body.
    pub async fn send(
        self,
        stream: &mut (impl AsyncBufRead + AsyncWrite + Unpin),
        method: &str,
        policy: &str,
    ) -> io::Result<()> {
        let is_ok = self.is_ok();
        let Response { status, kind, body } = self;
        let length = body.len();
        let mut bytes = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {kind}; charset=utf-8\r\nContent-Length: {length}\r\n\
             Content-Security-Policy: {policy}\r\nX-Content-Type-Options: nosniff\r\nCache-Control: no-store\r\n\
             Connection: close\r\n\r\n"
        )
        .into_bytes();
        if method != "HEAD" {
            bytes.extend(body);
        }
        stream.write_all(&bytes).await?;
        stream.shutdown().await?;
        if !is_ok {
            // A socket that is closed with unread input is reset, and the client could lose the reason for the refusal.
            tokio::io::copy_buf(&mut stream.take(16 * MAX_HEAD), &mut tokio::io::sink()).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub fn read(mut bytes: &[u8]) -> Result<Request, Response> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(Request::read(&mut bytes)).unwrap()
    }

    #[test]
    fn a_head_is_read_whole_or_refused() {
        let with_cookie = |length| {
            let cookie = "a".repeat(length);
            read(format!("GET /a?b HTTP/1.1\r\nCookie: {cookie}\r\nORIGIN:  c \r\n\r\n").as_bytes())
        };
        let request = with_cookie(60_000).unwrap();
        assert_eq!([&request.method, &request.path, &request.version], ["GET", "/a", "HTTP/1.1"]);
        assert_eq!(request.headers("origin").collect::<Vec<_>>(), ["c"]);
        assert!(with_cookie(70_000).unwrap_err().status.starts_with("431"));
    }

    proptest! {
        #[test]
        fn no_head_causes_a_panic(head in "(GET|/|\\?| |\r|\n|Host:|Origin:|://|:|\\[|\\]|\\.|1|é|\\PC){0,30}") {
            let hosts = crate::web::hosts::Hosts::new(([127, 0, 0, 1], 0).into(), &[]);
            let _ = hosts.check(&read(head.as_bytes()).unwrap());
        }
    }
}
