//! As much of HTTP/1.1 as our pages need: one request for each connection, of a bounded size.
//!
//! `tiny_http` bounds neither connections nor what it allocates for a body. `hyper` would add several crates to the
//! operator's program.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size of the largest head, in bytes. Browsers send the cookies of all other servers on the machine too.
const MAX_HEAD: u64 = 64 * 1024;
const MAX_HEADERS: usize = 128;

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
    /// The 1 of HTTP/1.1.
    pub minor_version: u8,
    headers: Vec<(String, String)>,
}

impl Request {
    /// Reads up to the body. The inner error is the response to a head that is too long, or malformed.
    pub async fn read(
        stream: &mut (impl AsyncBufRead + Unpin),
    ) -> io::Result<Result<Request, Response>> {
        let mut stream = stream.take(MAX_HEAD);
        let mut head = Vec::new();
        // The head ends with an empty line.
        while stream.read_until(b'\n', &mut head).await? > "\r\n".len() {}
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Request::new(&mut headers);
        Ok(match parsed.parse(&head) {
            Ok(status) if status.is_complete() => Ok(Request::of(&parsed)),
            status if stream.limit() == 0 || status == Err(httparse::Error::TooManyHeaders) => {
                let why = "The headers are too long: delete the cookies for this host.";
                Err(Response::text("431 Request Header Fields Too Large", why))
            }
            _ => Err(Response::text("400 Bad Request", "This is no request of HTTP/1.")),
        })
    }

    fn of(parsed: &httparse::Request<'_, '_>) -> Self {
        let header = |header: &httparse::Header<'_>| {
            (header.name.to_ascii_lowercase(), String::from_utf8_lossy(header.value).into_owned())
        };
        Request {
            method: parsed.method.unwrap_or_default().to_owned(),
            path: parsed
                .path
                .and_then(|target| target.split('?').next())
                .unwrap_or_default()
                .to_owned(),
            minor_version: parsed.version.unwrap_or_default(),
            headers: parsed.headers.iter().map(header).collect(),
        }
    }

    /// The values of the headers with this name, which is in lower case.
    pub fn headers(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.headers.iter().filter(move |(found, _)| found == name);
        named.map(|(_, value)| value.as_str())
    }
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
        assert_eq!((&*request.method, &*request.path, request.minor_version), ("GET", "/a", 1));
        assert_eq!(request.headers("origin").collect::<Vec<_>>(), ["c"]);
        assert!(with_cookie(70_000).unwrap_err().status.starts_with("431"));
    }

    proptest! {
        #[test]
        fn no_head_causes_a_panic(head in "(GET / HTTP/1.1\n)?(\\?| |\r|\nHost:|\nOrigin:|://|:|\\[|\\]|\\.|1|é|\\PC){0,30}\n\n") {
            let hosts = crate::web::hosts::Hosts::new(([127, 0, 0, 1], 0).into(), &[]);
            let _ = read(head.as_bytes()).map(|request| hosts.check(&request));
        }
    }
}
