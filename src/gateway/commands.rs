//! Translates Redis commands into operations of the store, and their results into replies.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use synod_machine::batch::{KvCondition, KvExpiry, KvOperation, KvResult};
use synod_machine::kv::Bytes;

use super::resp::{OK, Reply, number};
use super::time::ClusterTime;

pub(super) const COMMANDS: [&str; 22] = [
    "GET", "MGET", "SET", "SETEX", "PSETEX", "SETNX", "DEL", "UNLINK", "DELEX", "EXISTS", "TTL",
    "PTTL", "SCAN", "PING", "ECHO", "HELLO", "AUTH", "SELECT", "CLIENT", "INFO", "COMMAND", "QUIT",
];

/// These are known, but only to refuse transactions as clients expect it.
const TRANSACTIONS: [&str; 3] = ["MULTI", "EXEC", "DISCARD"];

/// A command for the store. It has at least one operation, and either all of them read or none.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) operations: Vec<KvOperation>,
    form: Form,
    /// The total length of its keys and values.
    bytes: usize,
}

/// A full store admits or refuses a request as a whole, so only commands of one kind share a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    Read,
    Delete,
    /// Sets only a key that exists, as the renewal of a lock does.
    Replace,
    Set,
}

impl RequestKind {
    pub(super) fn needs_room(self) -> bool {
        matches!(self, RequestKind::Replace | RequestKind::Set)
    }
}

/// The form of a reply.
#[derive(Clone, Copy, Debug)]
enum Form {
    Single,
    Array,
    Count,
    /// The time to live, in units of so many milliseconds.
    Time(u128),
}

/// A client's word, for a message.
pub(super) fn shown(word: &[u8]) -> String {
    format!("'{}'", word.get(..40).unwrap_or(word).escape_ascii())
}

impl Request {
    /// `name` is in capitals.
    pub(super) fn parse(
        name: &[u8],
        arguments: &mut [Bytes],
        cursors: &Cursors,
    ) -> Result<Self, String> {
        use KvCondition::{Absent, Always, Equal};
        let mut bytes = arguments.iter().map(Vec::len).sum();
        let each = |keys: &mut [Bytes], of: fn(Bytes) -> KvOperation| {
            keys.iter_mut().map(take).map(of).collect()
        };
        let delete = |key| KvOperation::Delete { key, condition: Always };
        let set = |key: &mut Bytes, value: &mut Bytes, (condition, expire)| {
            vec![KvOperation::Set { key: take(key), value: take(value), condition, expire }]
        };
        let (operations, form) = match (name, arguments) {
            (b"GET", key @ [_]) => (each(key, KvOperation::Get), Form::Single),
            (b"MGET", keys @ [_, ..]) => (each(keys, KvOperation::Get), Form::Array),
            (b"EXISTS", keys @ [_, ..]) => (each(keys, KvOperation::Expiry), Form::Count),
            (b"TTL", key @ [_]) => (each(key, KvOperation::Expiry), Form::Time(1000)),
            (b"PTTL", key @ [_]) => (each(key, KvOperation::Expiry), Form::Time(1)),
            (b"SCAN", [cursor, options @ ..]) => {
                let after = cursors.key(cursor)?;
                bytes += after.as_ref().map_or(0, Vec::len);
                (vec![scan(after, options)?], Form::Single)
            }
            (b"SET", [key, value, options @ ..]) => match set_options(options)? {
                Some(options) => (set(key, value, options), Form::Single),
                // It changes nothing, and its reply is null.
                None => (vec![KvOperation::Expiry(take(key))], Form::Single),
            },
            (b"SETEX", [key, time, value]) => {
                (set(key, value, (Always, Some(expiry(time, 1000)?))), Form::Single)
            }
            (b"PSETEX", [key, time, value]) => {
                (set(key, value, (Always, Some(expiry(time, 1)?))), Form::Single)
            }
            (b"SETNX", [key, value]) => (set(key, value, (Absent, None)), Form::Count),
            (b"DEL" | b"UNLINK", keys @ [_, ..]) | (b"DELEX", keys @ [_]) => {
                (each(keys, delete), Form::Count)
            }
            (b"DELEX", [key, option, value]) => match option.eq_ignore_ascii_case(b"IFEQ") {
                true => (
                    vec![KvOperation::Delete { key: take(key), condition: Equal(take(value)) }],
                    Form::Count,
                ),
                false => {
                    return Err(format!(
                        "syntax error at {}: DELEX takes only IFEQ here",
                        shown(option)
                    ));
                }
            },
            _ if COMMANDS.iter().chain(&TRANSACTIONS).any(|it| it.as_bytes() == name) => {
                return Err(format!(
                    "wrong number of arguments for {} command",
                    shown(name).to_lowercase()
                ));
            }
            _ => {
                let all = COMMANDS.join(", ");
                return Err(format!("unknown command {}: synod has only {all}", shown(name)));
            }
        };
        Ok(Request { operations, form, bytes })
    }

    pub(super) fn kind(&self) -> RequestKind {
        use KvCondition::{Equal, Present};
        match self.operations.first() {
            Some(KvOperation::Set { condition: Present | Equal(_), .. }) => RequestKind::Replace,
            Some(KvOperation::Set { .. }) => RequestKind::Set,
            Some(KvOperation::Delete { .. }) => RequestKind::Delete,
            _ => RequestKind::Read,
        }
    }

    /// The memory that the operations take, in bytes.
    pub(super) fn size(&self) -> usize {
        self.operations.capacity() * size_of::<KvOperation>() + self.bytes
    }

    pub(super) fn reply(
        &self,
        mut results: impl Iterator<Item = KvResult>,
        cursors: &Cursors,
        time: &ClusterTime,
    ) -> Reply {
        let single = |result| match result {
            KvResult::Value(Some(value)) => Reply::Bulk(value),
            KvResult::Changed(true) => OK,
            KvResult::Entries(entries, more) => {
                let cursor =
                    entries.last().filter(|_| more).map_or(0, |(key, _)| cursors.after(key));
                let keys = entries.into_iter().map(|(key, _)| Reply::Bulk(key.into_vec()));
                Reply::Array(vec![Reply::text(&cursor.to_string()), Reply::Array(keys.collect())])
            }
            _ => Reply::Null,
        };
        let counts = |result: &KvResult| {
            matches!(result, KvResult::Changed(true) | KvResult::Expiry(Some(_)))
        };
        match self.form {
            Form::Single => results.next().map_or(Reply::Null, single),
            Form::Array => Reply::Array(results.map(single).collect()),
            Form::Count => Reply::Number(results.filter(counts).count() as i64),
            Form::Time(unit) => {
                let Some(KvResult::Expiry(Some(expiry))) = results.next() else {
                    return Reply::Number(-2);
                };
                let left = match expiry {
                    KvExpiry::Never => return Reply::Number(-1),
                    KvExpiry::After(time) => time,
                    KvExpiry::At(end) => end.saturating_sub(time.now()),
                };
                Reply::Number(((left.as_millis() + unit / 2) / unit).try_into().unwrap_or(i64::MAX))
            }
        }
    }
}

fn expiry(time: &[u8], unit: i64) -> Result<Duration, &'static str> {
    let time: i64 = number(time).ok_or("value is not an integer or out of range")?;
    // As in Redis, the end must be a number of milliseconds too.
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    let is_valid = |millis: &i64| *millis > 0 && millis.checked_add(now).is_some();
    let millis = time.checked_mul(unit).filter(is_valid).ok_or("invalid expire time")?;
    Ok(Duration::from_millis(millis as u64))
}

/// As in Redis, an option may be repeated, and NX or XX may follow IFEQ. Returns `None` if no key meets the conditions.
fn set_options(options: &mut [Bytes]) -> Result<Option<(KvCondition, Option<Duration>)>, String> {
    let (mut exists, mut equal, mut time, mut options) = (None, None, None, options.iter_mut());
    while let Some(option) = options.next() {
        let mut argument = || options.next().map(take).ok_or("syntax error");
        match (&*option.to_ascii_uppercase(), exists, &time) {
            (b"NX", None | Some(false), _) => exists = Some(false),
            (b"XX", None | Some(true), _) => exists = Some(true),
            (b"IFEQ", None, _) => equal = Some(argument()?),
            (b"EX", _, None | Some((_, 1000))) => time = Some((argument()?, 1000)),
            (b"PX", _, None | Some((_, 1))) => time = Some((argument()?, 1)),
            _ => {
                return Err(format!(
                    "syntax error at {}: SET takes one of NX, XX and IFEQ here, and EX or PX",
                    shown(option)
                ));
            }
        }
    }
    let expire = time.map(|(time, unit)| expiry(&time, unit)).transpose()?;
    let condition = match (exists, equal) {
        (Some(false), Some(_)) => return Ok(None),
        (_, Some(value)) => KvCondition::Equal(value),
        (Some(false), None) => KvCondition::Absent,
        (Some(true), None) => KvCondition::Present,
        (None, None) => KvCondition::Always,
    };
    Ok(Some((condition, expire)))
}

fn scan(after: Option<Bytes>, options: &[Bytes]) -> Result<KvOperation, &'static str> {
    let (mut prefix, mut limit) = (Vec::new(), 100);
    for option in options.chunks(2) {
        match option {
            [name, it] if name.eq_ignore_ascii_case(b"MATCH") => {
                prefix = prefix_of(it)
                    .ok_or("MATCH takes only a prefix and a star here, such as user:*")?
            }
            [name, it] if name.eq_ignore_ascii_case(b"COUNT") => {
                limit = number::<i64>(it).filter(|it| *it > 0).ok_or("syntax error")? as u64
            }
            _ => return Err("syntax error: SCAN takes only MATCH and COUNT here"),
        }
    }
    let after = after.map(|key| {
        key.strip_prefix(&*prefix).map(Bytes::from).ok_or("the cursor is of another MATCH")
    });
    Ok(KvOperation::List { after: after.transpose()?, prefix, limit, values: false })
}

fn prefix_of(pattern: &[u8]) -> Option<Bytes> {
    let (mut letters, mut prefix) = (pattern.strip_suffix(b"*")?.iter(), Vec::new());
    while let Some(letter) = letters.next() {
        prefix.push(*match letter {
            b'\\' => letters.next()?,
            b'*' | b'?' | b'[' => return None,
            plain => plain,
        });
    }
    Some(prefix)
}

/// The last keys of recent pages. Clients take a cursor for a number, and may continue on another connection.
#[derive(Debug)]
pub(super) struct Cursors(Mutex<Recent>);

#[derive(Debug)]
struct Recent {
    first: u64,
    keys: VecDeque<Bytes>,
    bytes: usize,
}

const CURSOR_BYTES: usize = 16 << 20;

impl Cursors {
    /// Numbers begin at random, so that the cursor of another gateway is refused. JavaScript counts exactly up to 2^53.
    pub(super) fn new(random: u64) -> Self {
        Cursors(Mutex::new(Recent { first: (random >> 12) + 1, keys: VecDeque::new(), bytes: 0 }))
    }

    fn after(&self, key: &[u8]) -> u64 {
        let Recent { first, keys, bytes } =
            &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while *bytes + keys.len() * size_of::<Bytes>() > CURSOR_BYTES
            && let Some(oldest) = keys.pop_front()
        {
            (*first, *bytes) = (*first + 1, *bytes - oldest.len());
        }
        keys.push_back(key.to_vec());
        *bytes += key.len();
        *first + keys.len() as u64 - 1
    }

    fn key(&self, cursor: &[u8]) -> Result<Option<Bytes>, &'static str> {
        let recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = || {
            recent
                .keys
                .get(number::<u64>(cursor)?.checked_sub(recent.first)?.try_into().ok()?)
                .cloned()
        };
        if cursor == b"0" {
            Ok(None)
        } else {
            key().map(Some).ok_or("invalid cursor: it is too old, or of another gateway")
        }
    }
}
