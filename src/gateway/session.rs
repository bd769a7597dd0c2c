//! The state of one connection, and the commands that need no cluster.

use synod_machine::kv::Bytes;

use super::Gateway;
use super::commands::{COMMANDS, Request, shown};
use super::resp::{OK, Reply};

/// Clients choose their commands by the version of Redis. This one is the first with IFEQ.
const REDIS_VERSION: &str = "8.4.0";

const NO_TRANSACTIONS: &str =
    "synod has no transactions: nothing from MULTI to EXEC or DISCARD is done";

/// A connection ends after so many commands without the password, so that hardly any replies are kept for it.
const STRANGERS_COMMANDS: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Conversation {
    pub(super) is_resp3: bool,
    pub(super) has_ended: bool,
    is_authenticated: bool,
    /// The number of commands before the client was let in.
    attempts: usize,
    is_in_transaction: bool,
    name: Option<Bytes>,
}

#[derive(Debug)]
pub(super) enum Action {
    Reply(Reply),
    Ask(Request),
}

impl Conversation {
    pub(super) fn handle(
        &mut self,
        words: &mut [Bytes],
        gateway: &Gateway,
    ) -> Result<Action, String> {
        let (name, arguments) = words.split_first_mut().ok_or("ERR empty command")?;
        name.make_ascii_uppercase();
        self.attempts += usize::from(!self.is_let_in(gateway));
        if self.attempts > STRANGERS_COMMANDS {
            self.has_ended = true;
            return Err("NOAUTH too many commands without authentication".into());
        }
        Ok(Action::Reply(match (&**name, &*arguments) {
            (b"QUIT", _) => {
                self.has_ended = true;
                OK
            }
            // A web page can make a browser send commands in the body of a request.
            (b"POST" | b"HOST:", _) => {
                self.has_ended = true;
                return Err("ERR this is no web server".into());
            }
            (b"AUTH", [password]) => self.authenticate(b"default", password, gateway)?,
            (b"AUTH", [user, password]) => self.authenticate(user, password, gateway)?,
            (b"AUTH", []) => return Err("ERR wrong number of arguments for 'auth' command".into()),
            (b"AUTH", _) => return Err("ERR syntax error".into()),
            (b"HELLO", options) => self.hello(options, gateway)?,
            _ if !self.is_let_in(gateway) => return Err("NOAUTH Authentication required.".into()),
            // Clients expect MULTI to succeed, and some fail badly otherwise. Redis too aborts after refused commands.
            (b"MULTI", []) if !self.is_in_transaction => {
                self.is_in_transaction = true;
                OK
            }
            (name, _) if self.is_in_transaction => {
                self.is_in_transaction = !matches!(name, b"EXEC" | b"DISCARD");
                match name {
                    b"DISCARD" => OK,
                    b"EXEC" => return Err(format!("EXECABORT {NO_TRANSACTIONS}")),
                    _ => return Err(format!("ERR {NO_TRANSACTIONS}")),
                }
            }
            (b"EXEC", []) => return Err("ERR EXEC without MULTI".into()),
            (b"DISCARD", []) => return Err("ERR DISCARD without MULTI".into()),
            (b"PING", []) => Reply::Simple("PONG"),
            (b"PING" | b"ECHO", [text]) => Reply::Bulk(text.clone()),
            (b"SELECT", [database]) if database == b"0" => OK,
            (b"SELECT", [_]) => return Err("ERR synod has only database 0".into()),
            (b"CLIENT", [what, rest @ ..]) => self.client(what, rest)?,
            (b"INFO", _) => Reply::text(&format!(
                "# Server\r\nserver_name:synod\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nloading:0\r\nrole:master\r\n"
            )),
            (b"COMMAND", [what]) if what.eq_ignore_ascii_case(b"COUNT") => {
                Reply::Number(COMMANDS.len() as i64)
            }
            (b"COMMAND", _) => Reply::Array(Vec::new()),
            _ => {
                return Request::parse(name, arguments, &gateway.shared.cursors)
                    .map(Action::Ask)
                    .map_err(|words| format!("ERR {words}"));
            }
        }))
    }

    pub(super) fn is_let_in(&self, gateway: &Gateway) -> bool {
        self.is_authenticated || gateway.password.is_none()
    }

    fn authenticate(
        &mut self,
        user: &[u8],
        password: &[u8],
        gateway: &Gateway,
    ) -> Result<Reply, &'static str> {
        let right = gateway.password.ok_or("ERR Client sent AUTH, but no password is set")?;
        // `Hash` compares in constant time.
        let is_right = right == blake3::hash(password) && user == b"default";
        self.is_authenticated |= is_right;
        is_right.then_some(OK).ok_or("WRONGPASS invalid username-password pair")
    }

    fn hello(&mut self, options: &[Bytes], gateway: &Gateway) -> Result<Reply, String> {
        let (is_resp3, mut options) = match options {
            [] => (self.is_resp3, options),
            [version, rest @ ..] if version == b"2" || version == b"3" => (version == b"3", rest),
            _ => return Err("NOPROTO unsupported protocol version".into()),
        };
        while let [option, rest @ ..] = options {
            (_, options) = match (&*option.to_ascii_uppercase(), rest) {
                (b"AUTH", [user, password, rest @ ..]) => {
                    (self.authenticate(user, password, gateway)?, rest)
                }
                (b"SETNAME", [name, rest @ ..]) => {
                    (self.client(option, std::slice::from_ref(name))?, rest)
                }
                _ => return Err(format!("ERR syntax error at {}", shown(option))),
            };
        }
        if !self.is_let_in(gateway) {
            return Err("NOAUTH HELLO needs AUTH".into());
        }
        self.is_resp3 = is_resp3;
        Ok(Reply::Map(vec![
            ("server", Reply::text("synod")),
            ("version", Reply::text(REDIS_VERSION)),
            ("proto", Reply::Number(2 + i64::from(is_resp3))),
            ("id", Reply::Number(0)),
            ("mode", Reply::text("standalone")),
            ("role", Reply::text("master")),
            ("modules", Reply::Array(Vec::new())),
        ]))
    }

    fn client(&mut self, what: &[u8], arguments: &[Bytes]) -> Result<Reply, String> {
        match (&*what.to_ascii_uppercase(), arguments) {
            (b"SETINFO", [_, _]) => {}
            (b"SETNAME", [name]) => self.name = Some(name.clone()),
            (b"GETNAME", []) => return Ok(self.name.clone().map_or(Reply::Null, Reply::Bulk)),
            (b"SETINFO" | b"SETNAME" | b"GETNAME", _) => {
                let what = what.to_ascii_lowercase().escape_ascii().to_string();
                return Err(format!("ERR wrong number of arguments for 'client|{what}' command"));
            }
            _ => return Err(format!("ERR unknown subcommand {}", shown(what))),
        }
        Ok(OK)
    }
}
