//! Errors, with the codes of gRPC. Clients match etcd's texts, so these must not change.

use std::borrow::Cow;
use std::fmt;

pub type Result<T, E = Status> = std::result::Result<T, E>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub code: u32,
    pub message: Cow<'static, str>,
}

pub const OK: u32 = 0;
pub const CANCELLED: u32 = 1;
pub const UNKNOWN: u32 = 2;
pub const INVALID: u32 = 3;
pub const DEADLINE: u32 = 4;
pub const NOT_FOUND: u32 = 5;
pub const DENIED: u32 = 7;
pub const EXHAUSTED: u32 = 8;
pub const PRECONDITION: u32 = 9;
pub const OUT_OF_RANGE: u32 = 11;
pub const UNIMPLEMENTED: u32 = 12;
pub const INTERNAL: u32 = 13;
pub const UNAVAILABLE: u32 = 14;
pub const DATA_LOSS: u32 = 15;
pub const UNAUTHENTICATED: u32 = 16;

macro_rules! errors {
    ($($name:ident = $code:ident $text:literal;)*) => {
        $(pub const $name: Status = Status { code: $code, message: Cow::Borrowed($text) };)*
    };
}

errors! {
    EMPTY_KEY = INVALID "etcdserver: key is not provided";
    KEY_NOT_FOUND = INVALID "etcdserver: key not found";
    VALUE_PROVIDED = INVALID "etcdserver: value is provided";
    LEASE_PROVIDED = INVALID "etcdserver: lease is provided";
    TOO_MANY_OPS = INVALID "etcdserver: too many operations in txn request";
    DUPLICATE_KEY = INVALID "etcdserver: duplicate key given in txn request";
    INVALID_SORT = INVALID "etcdserver: invalid sort option";
    TOO_LARGE = INVALID "etcdserver: request is too large";
    COMPACTED = OUT_OF_RANGE "etcdserver: mvcc: required revision has been compacted";
    FUTURE_REVISION = OUT_OF_RANGE "etcdserver: mvcc: required revision is a future revision";
    NO_SPACE = EXHAUSTED "etcdserver: mvcc: database space exceeded";
    TOO_MANY_REQUESTS = EXHAUSTED "etcdserver: too many requests";
    LEASE_NOT_FOUND = NOT_FOUND "etcdserver: requested lease not found";
    LEASE_EXISTS = PRECONDITION "etcdserver: lease already exists";
    TTL_TOO_LARGE = OUT_OF_RANGE "etcdserver: too large lease TTL";
    NO_LEADER = UNAVAILABLE "etcdserver: no leader";
    TIMEOUT = UNAVAILABLE "etcdserver: request timed out";
    STOPPED = UNAVAILABLE "etcdserver: server stopped";
    NOT_LEADER = PRECONDITION "etcdserver: not leader";
    BAD_TRANSFEREE = PRECONDITION "etcdserver: bad leader transferee";
    CORRUPT = DATA_LOSS "etcdserver: corrupt cluster";
    DEADLINE_EXCEEDED = DEADLINE "context deadline exceeded";
    SESSION_EXPIRED = UNKNOWN "mutex: session is expired";
    NOBODY_ELECTED = UNKNOWN "election: no leader";
    NOT_ELECTED = UNKNOWN "election: not leader";
    NO_LEADER_KEY = UNKNOWN "\"leader\" field must be provided";

    MEMBER_EXISTS = PRECONDITION "etcdserver: member ID already exist";
    MEMBER_NOT_FOUND = NOT_FOUND "etcdserver: member not found";
    PEER_URL_EXISTS = PRECONDITION "etcdserver: Peer URLs already exists";
    BAD_PEER_URLS = INVALID "etcdserver: given member URLs are invalid";
    NOT_LEARNER = PRECONDITION "etcdserver: can only promote a learner member";
    LEARNER_NOT_READY = PRECONDITION "etcdserver: can only promote a learner member which is in sync with leader";
    NOT_ENOUGH_MEMBERS = PRECONDITION "etcdserver: re-configuration failed due to not enough started members";
    UNHEALTHY = UNAVAILABLE "etcdserver: unhealthy cluster";

    AUTH_NOT_ENABLED = PRECONDITION "etcdserver: authentication is not enabled";
    AUTH_FAILED = INVALID "etcdserver: authentication failed, invalid user ID or password";
    USER_WITHOUT_PASSWORD = UNKNOWN "auth: authentication failed, password was given for no password user";
    PASSWORD_TOO_LONG = UNKNOWN "bcrypt: password length exceeds 72 bytes";
    INVALID_TOKEN = UNAUTHENTICATED "etcdserver: invalid auth token";
    PERMISSION_DENIED = DENIED "etcdserver: permission denied";
    INVALID_AUTH_CHANGE = INVALID "etcdserver: invalid auth management";
    NO_ROOT_USER = PRECONDITION "etcdserver: root user does not exist";
    NO_ROOT_ROLE = PRECONDITION "etcdserver: root user does not have root role";
    USER_EMPTY = INVALID "etcdserver: user name is empty";
    USER_EXISTS = PRECONDITION "etcdserver: user name already exists";
    USER_NOT_FOUND = PRECONDITION "etcdserver: user name not found";
    ROLE_EMPTY = INVALID "etcdserver: role name is empty";
    ROLE_EXISTS = PRECONDITION "etcdserver: role name already exists";
    ROLE_NOT_FOUND = PRECONDITION "etcdserver: role name not found";
    ROLE_NOT_GRANTED = PRECONDITION "etcdserver: role is not granted to the user";
    PERMISSION_NOT_GIVEN = INVALID "etcdserver: permission not given";
    PERMISSION_NOT_GRANTED = PRECONDITION "etcdserver: permission is not granted to the role";

    RESPONSE_TOO_LARGE = EXHAUSTED "synod-etcd: the response is larger than --max-response-bytes: ask for fewer keys";
    TOO_MANY_KEYS = EXHAUSTED "synod-etcd: the transaction looks at too many keys: take smaller ranges";
    SEVERAL_CASES = INVALID "synod-etcd: a oneof has several fields: give each operation, comparison or request of a watch by itself";
    CUT_SHORT = INVALID "synod-etcd: the body ends within a request";
    RESPONSE_LOST = UNKNOWN "synod-etcd: the request was applied, but its response is too large or no longer known";
    PANICKED = INTERNAL "synod-etcd: the call has hit a bug: the member's log has the details";
    NO_EFFECT = INTERNAL "synod-etcd: the request has hit a bug, and has no effect";
    IMPORTING = UNAVAILABLE "synod-etcd: an import has not finished: wait for it, or run it again";
    NOT_NEW = PRECONDITION "synod-etcd: the store has been written to: import into a new cluster";
    BACKUP_NOT_READ = DEADLINE "synod-etcd: the client has read less than 1 MiB of the snapshot in two minutes";
    LOGIN_ENDED = UNAVAILABLE "synod-etcd: this stream needs a new login: open it again";
    NOT_UPGRADED = UNAVAILABLE "synod-etcd: this call must wait until all members have upgraded their stores: start those that are down";
    TOO_MANY_PLANS = EXHAUSTED "synod-etcd: 64 members are added or updated, and have not started: start or remove some";
    NO_PEERS = PRECONDITION "synod-etcd: no member could join, because this cluster was founded without peer URLs: use `synod-etcd member add`, or get a cluster with peer URLs by `etcdctl snapshot save` and `etcdutl snapshot restore`";
    OTHER_SCHEME = INVALID "synod-etcd: no member could join at this URL: give it the scheme of the others, since all peer URLs must have http, or all https";
    CANNOT_MOVE = PRECONDITION "synod-etcd: a cluster of two voters would stop while one moves: add a third first";
    NAME_TOO_LONG = INVALID "synod-etcd: the name of a user or a role may have at most 512 bytes";
    TOO_MANY_USERS = EXHAUSTED "synod-etcd: a user or a role may take at most 1 MiB, and all together 16 MiB";
}

impl Status {
    pub fn new(code: u32, message: impl fmt::Display) -> Self {
        Status { code, message: message.to_string().into() }
    }

    /// Returns the HTTP status that etcd's JSON gateway has for this code.
    pub fn http(&self) -> u16 {
        match self.code {
            INVALID | PRECONDITION | OUT_OF_RANGE => 400,
            UNAUTHENTICATED => 401,
            DENIED => 403,
            NOT_FOUND => 404,
            EXHAUSTED => 429,
            UNIMPLEMENTED => 501,
            UNAVAILABLE => 503,
            DEADLINE => 504,
            _ => 500,
        }
    }
}

/// Fails with this error unless the condition holds.
pub fn require(condition: bool, otherwise: Status) -> Result<()> {
    if condition { Ok(()) } else { Err(otherwise) }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Status {}
