//! Users at real members: logins, certificates, the guard of each call, and calls that outlast a change.

use std::fs;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use synod_etcd::api::*;
use synod_etcd::client::{Client, Stream};
use synod_etcd::http::routes_in_grpc;
use synod_etcd::settings::{Mode, Settings};
use synod_etcd::tls;
use synod_etcd::url::Url;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::common::certificates::Holder;
use crate::common::cluster::*;
use crate::common::users::{CHEAP_PASSWORDS, permission};
use crate::common::*;
use crate::services::http;

fn watch_of(key: &str, range_end: &str) -> WatchCreateRequest {
    WatchCreateRequest { key: bytes(key), range_end: bytes(range_end), ..default() }
}

/// Makes a call about the key `k`, or about the lease 7. Returns the text of its refusal, or "served".
async fn outcome(client: &Etcd, path: &str) -> String {
    async fn first<R: Message>(client: &Etcd, path: &str, request: impl Message) -> Result<R> {
        Ok(client.0.open(&path[1..], &request).await?.next().await?.unwrap())
    }
    let leader = Some(LeaderKey { key: bytes("k"), ..default() });
    let result = match path.rsplit_once('/').unwrap().1 {
        "Watch" if path.contains("etcdserverpb") => {
            let response = first::<WatchResponse>(client, path, create(watch_of("k", ""))).await;
            let reason = response.unwrap().cancel_reason;
            return reason.split_once("desc = ").map_or("served", |(_, text)| text).into();
        }
        "Put" | "Range" | "RangeStream" | "DeleteRange" | "Unlock" | "Lock" | "Campaign"
        | "Leader" | "Observe" => {
            first::<Empty>(client, path, UnlockRequest { key: bytes("k") }).await
        }
        "Txn" => first(client, path, TxnRequest::of(get("k"))).await,
        "Proclaim" | "Resign" => first(client, path, ProclaimRequest { leader, ..default() }).await,
        "LeaseRevoke" | "LeaseKeepAlive" => first(client, path, LeaseId { id: 7 }).await,
        "LeaseTimeToLive" => {
            first(client, path, LeaseTimeToLiveRequest { id: 7, keys: true }).await
        }
        _ => first(client, path, Empty {}).await,
    };
    result.map_or_else(|why| why.message.into(), |Empty {}| "served".into())
}

/// etcd had these bugs: CVE-2026-33413 for calls without a guard, and CVE-2023-32082 for the keys of a lease.
#[tokio::test]
async fn each_call_refuses_who_lacks_the_right() {
    let cluster = Cluster::start(1, &[CHEAP_PASSWORDS]).await;
    let anonymous = cluster.client(0).await;
    anonymous.grant(LeaseGrantRequest { ttl: 600, id: 7 }).await.unwrap();
    anonymous.put(PutRequest { lease: 7, ..put("k", "") }).await.unwrap();
    anonymous.add_user("alice", &[permission(READ_WRITE, "other", "")]).await;
    let root = anonymous.enable_users().await;
    let alice = anonymous.log_in("alice").await.unwrap();
    let forger = anonymous.with_token("forged");
    for (_, path) in routes_in_grpc() {
        let name = path.rsplit_once('/').unwrap().1;
        if name == "Authenticate" || path.starts_with("/synod.Peer/") {
            continue;
        }
        let expected = if path.starts_with("/grpc.health") {
            ["served"; 3]
        } else if ["LeaseGrant", "MemberList", "Status", "Alarm"].contains(&name) {
            [&*USER_EMPTY.message, &INVALID_TOKEN.message, "served"]
        } else {
            [&*USER_EMPTY.message, &INVALID_TOKEN.message, &PERMISSION_DENIED.message]
        };
        for (client, expected) in [&anonymous, &forger, &alice].into_iter().zip(expected) {
            assert_eq!(outcome(client, path).await, expected, "{path}");
        }
    }
    let raise = AlarmRequest { action: ACTIVATE, alarm: NOSPACE, ..default() };
    assert_eq!(alice.alarm(raise).await, Err(PERMISSION_DENIED));
    assert_eq!(revision(&root.range(get("k")).await.unwrap().header), 2);
    assert_eq!(http(&cluster.url(0), "GET /health", "").await.0, 200);
}

#[tokio::test]
async fn a_token_works_at_each_member_and_no_secret_is_stored() {
    let mut cluster = Cluster::start(3, &[CHEAP_PASSWORDS, "--log=debug"]).await;
    let first = cluster.client(0).await;
    first.add_user("alice", &[permission(READ, "a", "")]).await;
    let root = first.enable_users().await;
    let change =
        ChangePasswordRequest { name: "alice".into(), password: "open sesame".into(), ..default() };
    root.change_auth("UserChangePassword", change).await;
    assert_eq!(first.log_in("alice").await.err(), Some(AUTH_FAILED));
    assert_eq!(first.log_in("nobody").await.err(), Some(AUTH_FAILED));

    let login = r#"{"name": "alice", "password": "open sesame"}"#;
    let (_, response) = http(&cluster.url(0), "POST /v3/auth/authenticate", login).await;
    let token = response["token"].as_str().unwrap();
    let stale_read = RangeRequest { serializable: true, ..get("a") };
    cluster.kill(2);
    cluster.run(2, &[]);
    for member in 1..3 {
        cluster.client(member).await.with_token(token).range(stale_read.clone()).await.unwrap();
    }
    for (header, status) in
        [(token.into(), 200), (format!("Bearer {token}"), 200), ("wrong".into(), 401)]
    {
        let head = format!("POST /v3/kv/range\r\nAuthorization: {header}");
        assert_eq!(http(&cluster.url(1), &head, r#"{"key": "YQ=="}"#).await.0, status);
    }

    // etcd had this bug: CVE-2021-28235 showed passwords in its traces.
    cluster.must(&["snapshot", "save", "backup"]);
    for name in ["backup", "0.log", "1.log"] {
        let text = String::from_utf8_lossy_owned(fs::read(cluster.path(name)).unwrap());
        assert!(!text.contains("open sesame") && !text.contains(token), "{name}");
        assert_eq!(text.contains("$2a$04$"), name == "backup");
    }
}

async fn assert_is_denied(stream: &mut Stream) {
    let response = next(stream).await;
    assert!(response.canceled && response.events.is_empty(), "{response:?}");
    assert!(response.cancel_reason.ends_with(&*PERMISSION_DENIED.message), "{response:?}");
}

#[tokio::test]
async fn running_calls_end_with_their_permission() {
    let cluster = Cluster::start(1, &[CHEAP_PASSWORDS]).await;
    let anonymous = cluster.client(0).await;
    let mut from_before = anonymous.watch(watch_of("a", "")).await.unwrap();
    let permissions = [permission(READ, "a", ""), permission(READ_WRITE, "b", "c")];
    anonymous.add_user("alice", &permissions).await;
    let root = anonymous.enable_users().await;
    assert_eq!(from_before.next::<WatchResponse>().await, Err(LOGIN_ENDED));

    let alice = anonymous.log_in("alice").await.unwrap();
    // etcd had this bug: GHSA-xg4h-6gfc-h4m8 took the permission for one key as one for all keys from it on.
    let mut too_wide = alice.0.open(WATCH, &create(watch_of("a", "\0"))).await.unwrap();
    assert_is_denied(&mut too_wide).await;

    let mut kept = alice.watch(watch_of("a", "")).await.unwrap();
    let mut revoked = alice.watch(watch_of("b", "c")).await.unwrap();
    let lease = alice.lease(600).await;
    let holder = CampaignRequest { name: bytes("b"), lease: root.lease(600).await, ..default() };
    root.lock(holder.clone()).await.unwrap();
    let waiter = alice.clone();
    let waiting =
        tokio::spawn(async move { waiter.lock(CampaignRequest { lease, ..holder }).await });
    let mut candidates = 0;
    while candidates < 2 {
        candidates += next(&mut revoked).await.events.len();
    }
    let mut renewals = alice.0.open(KEEP_ALIVE, &LeaseId { id: lease }).await.unwrap();
    assert_eq!(renewals.next::<LeaseResponse>().await.unwrap().unwrap().ttl, 600);
    alice.put(PutRequest { lease, ..put("bb", "") }).await.unwrap();
    next(&mut revoked).await;

    let revoke =
        RevokePermissionRequest { role: "alice".into(), key: bytes("b"), range_end: bytes("c") };
    root.change_auth("RoleRevokePermission", revoke).await;
    assert_is_denied(&mut revoked).await;
    // The lease without keys is still renewed.
    let other = alice.lease(600).await;
    renewals.send_together(&[LeaseId { id: lease }, LeaseId { id: other }]);
    assert_eq!(renewals.next::<LeaseResponse>().await.unwrap().unwrap().id, other);
    assert_eq!(renewals.next::<LeaseResponse>().await, Err(PERMISSION_DENIED));
    assert_eq!(waiting.await.unwrap().unwrap_err().message, PERMISSION_DENIED.message);
    let queue = RangeRequest { range_end: bytes("b0"), ..get("b/") };
    let is_withdrawn = async || (root.range(queue.clone()).await.unwrap().count == 1).then_some(());
    eventually("the waiter's key is withdrawn", is_withdrawn).await;

    root.put(put("a", "")).await.unwrap();
    assert_eq!(next(&mut kept).await.events.len(), 1);
    let change =
        ChangePasswordRequest { name: "alice".into(), password: "new".into(), ..default() };
    root.change_auth("UserChangePassword", change).await;
    assert_eq!(kept.next::<WatchResponse>().await, Err(LOGIN_ENDED));
}

#[tokio::test]
async fn a_waiter_that_may_only_read_does_not_get_the_lock() {
    let cluster = Cluster::start(1, &[CHEAP_PASSWORDS]).await;
    let anonymous = cluster.client(0).await;
    anonymous.add_user("alice", &[permission(READ_WRITE, "b", "c")]).await;
    let root = anonymous.enable_users().await;
    let alice = anonymous.log_in("alice").await.unwrap();
    let request = CampaignRequest { name: bytes("b"), ..default() };
    let key = root.lock(request.clone()).await.unwrap().key;
    let mut candidates = root.watch(watch_of("b", "c")).await.unwrap();
    let waiting = tokio::spawn(async move { alice.lock(request).await });
    next(&mut candidates).await;
    let perm = Some(permission(READ, "b", "c"));
    root.change_auth("RoleGrantPermission", GrantPermissionRequest { name: "alice".into(), perm })
        .await;
    root.unlock(UnlockRequest { key }).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap_err().message, PERMISSION_DENIED.message);
}

#[tokio::test]
async fn a_token_lasts_while_it_is_used_and_a_stream_outlasts_it() {
    let options = [CHEAP_PASSWORDS, "--auth-token-ttl=4", "--auto-compaction-retention=200ms"];
    let cluster = Cluster::start(1, &options).await;
    let anonymous = cluster.client(0).await;
    let used = anonymous.enable_users().await;
    let idle = anonymous.log_in("root").await.unwrap();
    let began = Instant::now();
    let mut stream = idle.watch(watch_of("a", "")).await.unwrap();
    used.put(put("b", "")).await.unwrap();
    let is_long_enough = async || {
        used.range(get("a")).await.expect("a token in use stays valid");
        (began.elapsed() > Duration::from_secs(7)).then_some(())
    };
    eventually("the time of a token has passed", is_long_enough).await;
    assert_eq!(idle.range(get("a")).await, Err(INVALID_TOKEN));
    stream.send(&create(watch_of("c", "")));
    assert!(!next(&mut stream).await.canceled);

    // The member's own commands need no user.
    let oldest = RangeRequest { revision: 1, ..get("a") };
    assert_eq!(
        eventually("a compaction", async || used.range(oldest.clone()).await.err()).await,
        COMPACTED
    );
}

#[test]
fn auth_token_says_whether_there_are_tokens_and_for_how_long() {
    let folder = tempfile::TempDir::new().unwrap();
    let seconds = |flag: String| {
        let mut settings = Settings::read(Mode::Node, vec![flag.into()], []).unwrap();
        Some(settings.options().ok()?.limits.token_ttl().map(|ttl| ttl.as_secs()))
    };
    for (value, expected) in [
        ("", Some(None)),
        ("simple", Some(Some(300))),
        ("jwt,pub-key=a,sign-method=RS256", Some(None)),
        ("jwt,pub-key=a,priv-key=b", Some(Some(300))),
        ("jwt,priv-key=b,ttl=10m", Some(Some(600))),
        ("jwt,priv-key=b,ttl=soon", None),
        ("other", None),
    ] {
        assert_eq!(seconds(format!("--auth-token={value}")), expected, "{value}");
    }
    let file = folder.path().join("etcd.yaml");
    for (value, expected) in [("''", None), ("", Some(300))] {
        fs::write(&file, format!("auth-token: {value}")).unwrap();
        assert_eq!(seconds(format!("--config-file={}", file.display())), Some(expected), "{value}");
    }
}

#[tokio::test]
async fn a_member_without_tokens_takes_no_password_and_no_earlier_token() {
    let mut cluster = Cluster::start(1, &[CHEAP_PASSWORDS]).await;
    let root = cluster.client(0).await.enable_users().await;
    cluster.run(0, &["--auth-token="]);
    let anonymous = cluster.client(0).await;
    assert_eq!(anonymous.log_in("root").await.err(), Some(AUTH_FAILED));
    let root = anonymous.with_token(root.token());
    assert_eq!(root.range(get("a")).await, Err(INVALID_TOKEN));
    assert_eq!(root.put(put("a", "")).await, Err(INVALID_TOKEN));
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[tokio::test]
async fn a_step_of_the_clock_neither_ends_nor_prolongs_tokens() {
    let mut cluster = Cluster::empty(1, &[CHEAP_PASSWORDS, "--auth-token-ttl=2"]);
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/quick/clock_step.c");
    let mut compile = std::process::Command::new("cc");
    compile.args(["-shared", "-fPIC", source, "-o"]).arg(cluster.path("clock.so"));
    assert!(compile.status().unwrap().success());
    cluster.variables.push(("LD_PRELOAD", "./clock.so"));
    cluster.init(&[]);
    cluster.start_all().await;
    let anonymous = cluster.client(0).await;
    anonymous.enable_users().await;
    for (seconds, steps) in [("3600", 1), ("-3600", 2)] {
        std::os::unix::fs::symlink(seconds, cluster.path("next")).unwrap();
        fs::rename(cluster.path("next"), cluster.path("step")).unwrap();
        let has_stepped = async || {
            (cluster.log(0).matches("its clock has stepped").count() >= steps).then_some(())
        };
        eventually("the member notices the step", has_stepped).await;
        let reads = async || {
            let root = anonymous.log_in("root").await.unwrap();
            root.range(get("a")).await.ok().map(|_| root)
        };
        let root = eventually("a new token is valid", reads).await;
        // Each use would renew the token, and no command may move the store's time.
        let began = Instant::now();
        let is_over = async || (began.elapsed() > Duration::from_secs(5)).then_some(());
        eventually("the time of a token has passed", is_over).await;
        assert_eq!(root.range(get("a")).await, Err(INVALID_TOKEN), "{seconds}");
        let mut stream = root.0.open(WATCH, &create(watch_of("a", ""))).await.unwrap();
        assert!(next(&mut stream).await.canceled, "{seconds}");
    }
}

/// etcd had these bugs: 13300 for a token after a change of other users, and 11123 and 13975 for a lease that never ends.
#[tokio::test]
async fn changes_of_users_hold_up_no_other_token_and_no_lease() {
    let cluster = Cluster::start(1, &[CHEAP_PASSWORDS]).await;
    let anonymous = cluster.client(0).await;
    anonymous.add_user("alice", &[permission(READ_WRITE, "a", "")]).await;
    let root = anonymous.enable_users().await;
    let alice = anonymous.log_in("alice").await.unwrap();
    root.add_user("bob", &[]).await;
    alice.put(PutRequest { lease: alice.lease(2).await, ..put("a", "") }).await.unwrap();
    let change = ChangePasswordRequest { name: "root".into(), password: "new".into(), ..default() };
    root.change_auth("UserChangePassword", change).await;
    assert_eq!(root.range(get("a")).await, Err(INVALID_TOKEN));
    let is_gone = async || (alice.range(get("a")).await.unwrap().count == 0).then_some(());
    eventually("the lease has ended", is_gone).await;
}

#[tokio::test]
async fn a_certificate_names_a_user_only_with_client_cert_auth() {
    let options =
        ["--cert-file=root.crt", "--key-file=root.key", "--trusted-ca-file=ca", CHEAP_PASSWORDS];
    let mut cluster = Cluster::empty(1, &options);
    let authority = Holder::root("authority");
    fs::write(cluster.path("ca"), &authority.pem).unwrap();
    // A comparison of only the first 64 characters would take the last one for the second.
    let long = "a".repeat(64);
    let longer = format!("{long}b");
    for name in ["root", &long, &longer] {
        let holder = authority.issue_with_serial(name, name.len() as u64);
        fs::write(cluster.path(&format!("{name}.crt")), &holder.pem).unwrap();
        fs::write(cluster.path(&format!("{name}.key")), holder.key.serialize_pem()).unwrap();
    }
    let url = Url { is_tls: true, ..cluster.url(0) };
    let folder = cluster.path("");
    let connect = async |name: &str| {
        let [cert, key] = ["crt", "key"].map(|ending| folder.join(format!("{name}.{ending}")));
        let tls = tls::connector(&folder.join("ca"), Some((&cert, &key))).unwrap();
        let is_served = async || {
            let client = Etcd(Client::connect(&url, Some(tls.clone())).await.ok()?);
            (client.status().await.err() != Some(NO_LEADER)).then_some(client)
        };
        eventually("the member serves", is_served).await
    };
    cluster.spawn(0, PROGRAM, &["--listen-client-urls", &url.to_string(), "--client-cert-auth"]);
    let root = connect("root").await;
    root.add_user(&long, &[permission(READ, "a", "")]).await;
    let token = root.enable_users().await.token().to_owned();
    root.put(put("a", "")).await.unwrap();
    let user = connect(&long).await;
    user.range(get("a")).await.unwrap();
    // etcd had this bug: CVE-2018-16886 let a request act as the common name of the server's own certificate.
    assert_eq!(user.put(put("a", "")).await, Err(PERMISSION_DENIED));
    assert_eq!(connect(&longer).await.range(get("a")).await, Err(PERMISSION_DENIED));
    user.with_token(&token).put(put("a", "")).await.unwrap();

    cluster.spawn(0, PROGRAM, &["--listen-client-urls", &url.to_string()]);
    assert_eq!(connect("root").await.range(get("a")).await, Err(USER_EMPTY));
}

#[tokio::test]
async fn slow_logins_leave_room_for_other_calls() {
    let cluster = Cluster::start(1, &[CHEAP_PASSWORDS, "--max-concurrent-streams=16"]).await;
    let anonymous = cluster.client(0).await;
    let root = anonymous.enable_users().await;
    // With this cost, a check takes days.
    let hashed_password = STANDARD.encode(format!("$2a$31${}", ".".repeat(53)));
    root.change_auth(
        "UserAdd",
        UserAddRequest { name: "slow".into(), hashed_password, ..default() },
    )
    .await;
    let mut logins = JoinSet::new();
    for _ in 0..12 {
        let client = anonymous.clone();
        logins.spawn(async move { client.log_in("slow").await.err() });
    }
    for _ in 0..8 {
        let ended = timeout(Duration::from_secs(60), logins.join_next()).await.expect("a refusal");
        assert_eq!(ended.unwrap().unwrap(), Some(TOO_MANY_REQUESTS));
    }
    root.put(put("a", "")).await.unwrap();
}

#[tokio::test]
async fn an_import_of_a_store_with_users_is_refused() {
    let (source, target) =
        tokio::join!(Cluster::start(1, &[CHEAP_PASSWORDS]), Cluster::start(1, &[]));
    source.client(0).await.enable_users().await.put(put("a", "")).await.unwrap();
    let url = source.url(0).to_string();
    for user in [&[][..], &["--user=root:root"]] {
        let output = target.output(&[&["import", "--from", &url], user].concat());
        assert_eq!(output.status.code(), Some(4));
        assert!(String::from_utf8_lossy(&output.stderr).contains("snapshot save"), "{output:?}");
    }
    assert_eq!(target.client(0).await.range(get_all()).await.unwrap().count, 0);
}

#[tokio::test]
async fn with_users_the_keys_of_readers_and_writers_give_only_the_status() {
    let cluster = Cluster::start(1, &[CHEAP_PASSWORDS]).await;
    for role in ["writer", "member"] {
        cluster.must(&["auth", "export", role, role]);
    }
    let works_with = |role: &str| {
        let mut config: synod::ClusterConfig =
            fs::read_to_string(cluster.path("c/cluster.toml")).unwrap().parse().unwrap();
        config.set_key_file(&cluster.path(role));
        let caller = Some(synod_etcd::store::Caller::member());
        let write = synod_etcd::store::Command {
            txn: Some(TxnRequest::of(put("a", role))),
            caller,
            ..default()
        };
        let write = prost::Message::encode_to_vec(&write);
        let outcome = synod::Client::new(&config).unwrap().propose(&write, Duration::from_secs(3));
        let _ = fs::remove_file(cluster.path("backup"));
        let run = |command: &[&str]| {
            cluster
                .output(&[command, &["--key-file", role, "--timeout=3"]].concat())
                .status
                .success()
        };
        let has_written = matches!(outcome, Ok(synod::Outcome::Done(_)));
        [has_written, run(&["log"]), run(&["snapshot", "save", "backup"])]
    };
    assert_eq!(works_with("writer"), [true; 3]);
    cluster.client(0).await.enable_users().await;
    assert_eq!(works_with("writer"), [false; 3]);
    assert!(cluster.log(0).contains("admits no key of a writer"));
    cluster.must(&["status", "--key-file", "writer"]);
    assert_eq!(works_with("member"), [true; 3]);
}
