//! Users, roles and tokens in the state machine alone.

use bytes::Bytes;
use synod_etcd::api::*;
use synod_etcd::store::auth::Access;
use synod_etcd::store::auth::tokens::{MAX_TOKENS, Tokens};
use synod_etcd::store::span::Span;
use synod_etcd::store::{AuthChange, Caller, Command, Reply, Role, Token, User};

use crate::common::draw::Draw;
use crate::common::users::permission;
use crate::common::*;
use crate::store::Log;

fn certified(user: &str) -> Caller {
    Caller { user: user.into(), ..default() }
}

fn with_token(digest: &str) -> Caller {
    Caller { token: bytes(digest), ..default() }
}

fn named(name: &str) -> User {
    User { name: name.into(), ..default() }
}

impl Log {
    /// Returns a log with enabled users: root, and alice with a role of her name that has these permissions.
    pub fn with_alice(permissions: &[Permission]) -> Self {
        let mut log = Log::of_version(1);
        for name in ["root", "alice"] {
            log.change(AuthChange { add_user: Some(named(name)), ..default() });
            log.grant(name, name, if name == "alice" { permissions } else { &[] });
        }
        log.change(AuthChange { enable: true, ..default() });
        log
    }

    /// Adds a role, and gives it to a user.
    fn grant(&mut self, user: &str, role: &str, permissions: &[Permission]) {
        self.change(AuthChange { add_role: Some(NameRequest { name: role.into() }), ..default() });
        let grant = GrantRoleRequest { user: user.into(), role: role.into() };
        self.change(AuthChange { grant_role: Some(grant), ..default() });
        for permission in permissions {
            let grant =
                GrantPermissionRequest { name: role.into(), perm: Some(permission.clone()) };
            self.change(AuthChange { grant_permission: Some(grant), ..default() });
        }
    }

    pub fn run_as(&mut self, caller: &Caller, command: Command) -> Result<Reply> {
        self.run(Command { caller: Some(caller.clone()), ..command })
    }

    fn try_change(&mut self, change: AuthChange) -> Result<()> {
        self.run_as(&certified("root"), Command { auth: Some(change), ..default() }).map(drop)
    }

    fn change(&mut self, change: AuthChange) {
        self.try_change(change).unwrap();
    }

    fn write_as(&mut self, caller: &Caller, op: impl Into<RequestOp>) -> Result<()> {
        self.run_as(caller, Command { txn: Some(TxnRequest::of(op)), ..default() }).map(drop)
    }

    /// Returns the change by which alice gets a token for ten seconds, with the password that she has now.
    fn login_of_alice(&self, digest: &str) -> AuthChange {
        let password_revision = self.store.auth.user("alice").unwrap().password_revision;
        let user = "alice".into();
        let token =
            Token { digest: bytes(digest), user, password_revision, ttl: 10_000, expires: 0 };
        AuthChange { log_in: Some(token), ..default() }
    }
}

#[test]
fn a_range_is_permitted_if_each_of_its_keys_is() {
    // A gap between permissions begins at a key that they name, or right after one.
    let keys = ["a", "a\0", "ab", "b", "c", "d", "e", "\u{ff}"];
    let probes: Vec<Bytes> =
        keys.iter().flat_map(|key| [bytes(key), bytes(&format!("{key}\0"))]).collect();
    let mut verdicts = [0; 2];
    for seed in 0..200 {
        let mut draw = Draw::new(seed);
        let mut log = Log::with_alice(&[]);
        for role in ["one", "two"] {
            let is_valid = |it: &Permission| {
                !it.key.is_empty() && !Span::new(&it.key, &it.range_end).is_empty()
            };
            let drawn: Vec<_> = (0..4).map(|_| draw.permission()).filter(is_valid).collect();
            log.grant("alice", role, &drawn);
        }
        let may_read = |key: &Bytes| {
            let mut all = log.store.auth.roles().flat_map(|role| &role.permissions);
            all.any(|it| it.kind != WRITE && Span::new(&it.key, &it.range_end).contains(key))
        };
        let rights = log.store.rights(&certified("alice"), 0).unwrap();
        for _ in 0..30 {
            let RangeRequest { key, range_end, .. } = draw.range();
            let span = Span::new(&key, &range_end);
            let expected =
                may_read(&key) && probes.iter().filter(|key| span.contains(key)).all(may_read);
            assert_eq!(
                rights.check_span(&span, Access::Read).is_ok(),
                expected,
                "seed {seed}: {span:?}"
            );
            verdicts[usize::from(expected)] += 1;
        }
    }
    assert!(verdicts.iter().all(|count| *count > 1000), "{verdicts:?}");
}

/// etcd had these bugs: CVE-2026-33343 for nested transactions, and CVE-2026-44283 for `prev_kv` and leases in puts.
#[test]
fn no_depth_or_branch_of_a_transaction_escapes_the_check() {
    let mut log =
        Log::with_alice(&[permission(WRITE, "blind", ""), permission(READ_WRITE, "own", "")]);
    let root = certified("root");
    let alice = certified("alice");
    log.run_as(&root, Command { grant: Some(LeaseGrantRequest { ttl: 60, id: 7 }), ..default() })
        .unwrap();
    log.write_as(&root, PutRequest { lease: 7, ..put("secret", "") }).unwrap();
    let delete = |key, prev_kv| DeleteRangeRequest { key: bytes(key), prev_kv, ..default() };
    let compare =
        |key| TxnRequest { compare: vec![Compare { key: bytes(key), ..default() }], ..default() };
    let cases: [(RequestOp, RequestOp); 7] = [
        (get("own").into(), get("blind").into()),
        (put("own", "").into(), put("secret", "").into()),
        (put("blind", "").into(), PutRequest { prev_kv: true, ..put("blind", "") }.into()),
        (put("own", "").into(), PutRequest { lease: 7, ..put("own", "") }.into()),
        (delete("own", true).into(), delete("secret", false).into()),
        (delete("blind", false).into(), delete("blind", true).into()),
        (compare("own").into(), compare("secret").into()),
    ];
    for (mut allowed, mut denied) in cases {
        for _depth in 0..3 {
            assert_eq!(log.write_as(&alice, allowed.clone()), Ok(()), "{allowed:?}");
            assert_eq!(log.write_as(&alice, denied.clone()), Err(PERMISSION_DENIED), "{denied:?}");
            allowed = TxnRequest::of(allowed).into();
            denied = TxnRequest { failure: vec![denied], ..default() }.into();
        }
    }
}

#[test]
fn a_lease_with_a_foreign_key_is_neither_revoked_nor_renewed() {
    let mut log = Log::with_alice(&[permission(WRITE, "a", "b"), permission(WRITE, "c", "d")]);
    let alice = certified("alice");
    let renew = Command { renew: vec![7], ..default() };
    let revoke = Command { revoke: Some(LeaseId { id: 7 }), ..default() };
    log.run_as(&alice, Command { grant: Some(LeaseGrantRequest { ttl: 2, id: 7 }), ..default() })
        .unwrap();
    for key in ["a1", "a2", "c1"] {
        log.write_as(&alice, PutRequest { lease: 7, ..put(key, "") }).unwrap();
    }
    assert_eq!(log.run_as(&alice, renew.clone()).unwrap().leases[0].ttl, 2);
    log.write_as(&certified("root"), PutRequest { lease: 7, ..put("b", "") }).unwrap();
    assert_eq!(log.run_as(&alice, renew), Err(PERMISSION_DENIED));
    assert_eq!(log.run_as(&alice, revoke), Err(PERMISSION_DENIED));
    // The end of a lease needs no caller.
    log.pass(3000);
    assert_eq!(log.read(get_all()).unwrap(), []);
}

#[test]
fn a_revocation_holds_from_the_next_command_on() {
    let alice = || "alice".to_owned();
    let read_only = Some(permission(READ, "a", "c"));
    let revoke = RevokePermissionRequest { role: alice(), key: bytes("a"), range_end: bytes("c") };
    for change in [
        AuthChange { revoke_permission: Some(revoke), ..default() },
        AuthChange {
            grant_permission: Some(GrantPermissionRequest { name: alice(), perm: read_only }),
            ..default()
        },
        AuthChange {
            revoke_role: Some(RevokeRoleRequest { name: alice(), role: alice() }),
            ..default()
        },
        AuthChange { delete_role: Some(RoleRequest { role: alice() }), ..default() },
        AuthChange { delete_user: Some(NameRequest { name: alice() }), ..default() },
    ] {
        let mut log =
            Log::with_alice(&[permission(READ, "a", "b"), permission(READ_WRITE, "a", "c")]);
        assert_eq!(log.write_as(&certified("alice"), put("a", "")), Ok(()));
        log.change(change.clone());
        assert_eq!(
            log.write_as(&certified("alice"), put("a", "")),
            Err(PERMISSION_DENIED),
            "{change:?}"
        );
    }
}

#[test]
fn a_token_ends_with_its_password_its_user_or_its_time() {
    let is_valid = |log: &mut Log| match log.write_as(&with_token("t"), put("a", "")) {
        Err(why) if why == INVALID_TOKEN => false,
        other => other.map(|()| true).unwrap(),
    };
    let mut log = Log::with_alice(&[permission(WRITE, "a", "")]);
    assert!(!is_valid(&mut log));
    let login = log.login_of_alice("t");
    log.change(login.clone());
    assert!(is_valid(&mut log.clone()));

    let delete =
        AuthChange { delete_user: Some(NameRequest { name: "alice".into() }), ..default() };
    for changes in [
        vec![AuthChange { set_password: Some(named("alice")), ..default() }],
        vec![delete, AuthChange { add_user: Some(named("alice")), ..default() }],
    ] {
        let mut log = log.clone();
        for change in changes {
            log.change(change);
        }
        assert!(!is_valid(&mut log));
        assert_eq!(log.try_change(login.clone()), Err(AUTH_FAILED), "a login was under way");
    }
    let mut toggled = log.clone();
    toggled.change(AuthChange { disable: true, ..default() });
    toggled.change(AuthChange { enable: true, ..default() });
    assert!(!is_valid(&mut toggled));

    let renew = AuthChange { renew_tokens: vec![bytes("t")], ..default() };
    log.pass(14_000);
    log.change(renew.clone());
    log.pass(14_000);
    assert!(is_valid(&mut log));
    log.pass(1000);
    log.change(renew);
    assert!(!is_valid(&mut log));
}

#[test]
fn tokens_users_and_roles_are_bounded() {
    let mut tokens = Tokens::default();
    let token =
        |number: usize| Token { digest: bytes(&number.to_string()), ttl: 1_000_000, ..default() };
    for number in 0..=MAX_TOKENS {
        tokens.issue(token(number), number as u64);
    }
    assert_eq!(tokens.iter().count(), MAX_TOKENS);
    assert!(tokens.get(b"0", 0).is_none() && tokens.get(b"1", 0).is_some());
    tokens.issue(token(0), 9_000_000);
    assert!(tokens.iter().count() < MAX_TOKENS, "expired tokens are not freed");

    let mut log = Log::with_alice(&[]);
    let long_name = AuthChange { add_user: Some(named(&"n".repeat(513))), ..default() };
    assert_eq!(log.try_change(long_name), Err(NAME_TOO_LONG));
    let add = |number: usize, size: usize| {
        let user = User { password: vec![0; size].into(), ..named(&number.to_string()) };
        AuthChange { add_user: Some(user), ..default() }
    };
    assert_eq!(log.try_change(add(0, 1 << 20)), Err(TOO_MANY_USERS));
    for number in 0..16 {
        log.change(add(number, 1_000_000));
    }
    assert_eq!(log.try_change(add(16, 1_000_000)), Err(TOO_MANY_USERS));
    log.change(AuthChange { delete_user: Some(NameRequest { name: "0".into() }), ..default() });
    log.change(add(16, 1_000_000));
}

#[test]
fn an_old_permission_from_the_empty_key_on_grants_nothing() {
    let mut log = Log::with_alice(&[]);
    let role = Role { name: "alice".into(), permissions: vec![permission(READ_WRITE, "", "\0")] };
    log.store.auth.load_role(role).unwrap();
    assert_eq!(log.write_as(&certified("alice"), put("a", "")), Err(PERMISSION_DENIED));
}

#[test]
fn a_denied_write_raises_no_alarm() {
    let mut log = Log::with_alice(&[]);
    let too_large = Command { txn: Some(TxnRequest::of(put("a", "value"))), quota: 1, ..default() };
    assert_eq!(log.run(too_large.clone()), Err(USER_EMPTY));
    assert_eq!(log.store.meta.alarms, []);
    assert_eq!(log.run_as(&certified("root"), too_large), Err(NO_SPACE));
}

#[test]
fn version_0_ignores_users_as_its_program_does() {
    let mut log = Log::of_version(0);
    let mut twin = log.clone();
    let add = Command {
        auth: Some(AuthChange { add_user: Some(named("root")), ..default() }),
        ..default()
    };
    assert_eq!(log.run_as(&certified("root"), add), twin.run(Command::default()));
    assert_eq!(log.store.digest(), twin.store.digest());
}

#[test]
fn a_member_that_restarts_decides_alike() {
    let mut denied = 0;
    for seed in 0..20 {
        let mut draw = Draw::new(seed);
        let mut log = Log::with_alice(&[permission(READ_WRITE, "a", "c")]);
        let mut twin = log.clone();
        for step in 0..200 {
            let command = draw.command_of_user();
            let reply = log.run(command.clone());
            assert_eq!(reply, twin.run(command), "seed {seed}");
            denied += usize::from(reply == Err(PERMISSION_DENIED));
            if step % 10 == 0 {
                twin = twin.clone();
                assert_eq!(log.store.digest(), twin.store.digest());
            }
        }
    }
    assert!(denied > 200, "{denied}");
}
