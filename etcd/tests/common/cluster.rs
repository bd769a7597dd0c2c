//! Clusters of real processes on loopback: of synod-etcd, or of the program `etcd`.

use std::fs::{self, File};
use std::net::{TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use synod_etcd::api::*;
use synod_etcd::client::{Client, Stream};
use synod_etcd::tls;
use synod_etcd::url::Url;
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

use super::certificates::Holder;

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_synod-etcd");
pub const WATCH: &str = "etcdserverpb.Watch/Watch";
pub const KEEP_ALIVE: &str = "etcdserverpb.Lease/LeaseKeepAlive";

pub const EXISTING: &str = "--initial-cluster-state=existing";

/// Returns the `--name` of a member with peers. Like the names of many hosts, it is none that synod would take.
pub fn peer_name(n: usize) -> String {
    format!("n{}.example.org", n + 1)
}

/// Asks until there is an answer, for at most a minute.
pub async fn eventually<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let (began, mut pause) = (Instant::now(), tokio::time::interval(Duration::from_millis(20)));
    loop {
        pause.tick().await;
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "in vain: {what}");
    }
}

/// The first of 16 free ports, below those that the system hands out.
fn free_ports() -> u16 {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let is_free = |port| {
        TcpListener::bind(("127.0.0.1", port)).is_ok()
            && UdpSocket::bind(("127.0.0.1", port)).is_ok()
    };
    let next = || {
        10_000
            + (std::process::id() as u16 % 20 * 50 + TAKEN.fetch_add(1, Ordering::Relaxed)) % 1000
                * 16
    };
    std::iter::repeat_with(next).find(|first| (*first..first + 16).all(is_free)).unwrap()
}

pub struct Cluster {
    members: Vec<Option<Child>>,
    pub folder: TempDir,
    pub port: u16,
    pub options: Vec<String>,
    /// The environment of the members, beside that of the test.
    pub variables: Vec<(&'static str, &'static str)>,
    kind: Kind,
    /// The program of members with peers.
    program: String,
    peer_scheme: &'static str,
    /// How clients connect, if the members need TLS of them.
    tls: Option<TlsConnector>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Members of synod-etcd under `node`.
    Nodes,
    /// Members of synod-etcd with etcd's options for peers.
    Peers,
    Etcd,
}

impl Cluster {
    /// Nothing runs yet.
    pub fn empty(size: usize, options: &[&str]) -> Self {
        let (members, options) =
            ((0..size).map(|_| None).collect(), options.iter().map(|it| it.to_string()).collect());
        Cluster {
            members,
            folder: TempDir::new().unwrap(),
            port: free_ports(),
            options,
            variables: Vec::new(),
            kind: Kind::Nodes,
            program: PROGRAM.to_owned(),
            peer_scheme: "http",
            tls: None,
        }
    }

    pub async fn start(size: usize, options: &[&str]) -> Self {
        let mut cluster = Cluster::empty(size, options);
        cluster.init(&[]);
        cluster.start_all().await;
        cluster
    }

    pub async fn of_etcd(size: usize, options: &[&str]) -> Self {
        let mut cluster = Cluster::empty(size, options).for_etcd();
        cluster.start_all().await;
        cluster
    }

    /// Lets the members be the program `etcd`.
    pub fn for_etcd(mut self) -> Self {
        self.kind = Kind::Etcd;
        self
    }

    pub async fn of_peers(size: usize, options: &[&str]) -> Self {
        let mut cluster = Cluster::empty(size, options).for_peers();
        cluster.start_all().await;
        cluster
    }

    /// Lets the members start as those of etcd do.
    pub fn for_peers(mut self) -> Self {
        self.kind = Kind::Peers;
        self
    }

    /// Lets the members with peers be another build of synod-etcd.
    pub fn with_program(mut self, program: &str) -> Self {
        self.program = program.to_owned();
        self
    }

    pub fn with_https_for_peers(mut self) -> Self {
        self.peer_scheme = "https";
        self
    }

    /// Lets members and clients show each other certificates, as kubeadm sets etcd up.
    pub fn with_tls(self) -> Self {
        let root = Holder::root("root");
        self.with_certificate(&root.issue("holder"), &root)
    }

    /// The same, with this certificate for all.
    pub fn with_certificate(mut self, holder: &Holder, trusted: &Holder) -> Self {
        let files = [
            ("trusted-ca", &trusted.pem),
            ("key", &holder.key.serialize_pem()),
            ("cert", &holder.pem),
        ];
        for (name, text) in files {
            fs::write(self.path(name), text).unwrap();
            self.options.extend(["", "peer-"].map(|side| format!("--{side}{name}-file={name}")));
        }
        self.options.extend(["--client-cert-auth", "--peer-client-cert-auth"].map(String::from));
        let (cert, key) = (self.path("cert"), self.path("key"));
        self.tls = Some(tls::connector(&self.path("trusted-ca"), Some((&cert, &key))).unwrap());
        self.with_https_for_peers()
    }

    pub fn has_peers(&self) -> bool {
        self.kind == Kind::Peers
    }

    pub fn peer_url(&self, n: usize) -> String {
        format!("{}://127.0.0.1:{}", self.peer_scheme, self.url(n + 8).port)
    }

    /// The folder of a member with peers.
    pub fn data_dir(&self, n: usize) -> PathBuf {
        self.path(&format!("{}.etcd", peer_name(n)))
    }

    /// Starts a member with peers. Its `--initial-cluster` names these members, if there are any.
    pub fn run_among(&mut self, n: usize, members: &[usize], more: &[&str]) {
        let list: Vec<_> =
            members.iter().map(|n| format!("{}={}", peer_name(*n), self.peer_url(*n))).collect();
        let line = format!(
            "--name={} --listen-client-urls={} --listen-peer-urls={} --initial-cluster={}",
            peer_name(n),
            self.url(n),
            self.peer_url(n),
            list.join(",")
        );
        let arguments: Vec<_> = line.split(' ').chain(more.iter().copied()).collect();
        self.spawn(n, &self.program.clone(), &arguments);
    }

    pub fn wipe(&mut self, n: usize) {
        self.kill(n);
        fs::remove_dir_all(self.data_dir(n)).unwrap();
    }

    /// Removes a member with peers whose folder is gone, adds it again, and waits until it votes.
    pub async fn replace_by_api(&mut self, n: usize) {
        self.add_again(n).await;
        let etcd = self.client((n + 1) % self.members.len()).await;
        let has_joined = async || self.listed(&etcd, n).await?.filter(|it| !it.name.is_empty());
        eventually("the member has joined", has_joined).await;
    }

    /// Returns `None` if there is no answer.
    async fn listed(&self, etcd: &Etcd, n: usize) -> Option<Option<Member>> {
        let list = etcd.members(MemberListRequest { linearizable: true }).await.ok()?;
        Some(list.members.into_iter().find(|member| member.peer_urls == [self.peer_url(n)]))
    }

    /// Removes a member with peers whose folder is gone, adds it again, and starts it.
    pub async fn add_again(&mut self, n: usize) {
        let etcd = self.client((n + 1) % self.members.len()).await;
        let peer_urls = vec![self.peer_url(n)];
        let find = async || self.listed(&etcd, n).await;
        let remove = async || match find().await? {
            Some(Member { id, .. }) => etcd.remove_member(MemberId { id }).await.ok().map(drop),
            None => Some(()),
        };
        eventually("the member is removed", remove).await;
        let add = async || {
            let _ = etcd
                .add_member(MemberAddRequest { peer_urls: peer_urls.clone(), is_learner: false })
                .await;
            find().await?
        };
        eventually("the member is added", add).await;
        self.run(n, &[EXISTING]);
    }

    pub fn log(&self, n: usize) -> String {
        fs::read_to_string(self.path(&format!("{n}.log"))).unwrap_or_default()
    }

    pub async fn log_with(&self, n: usize, words: &str) -> String {
        eventually(words, async || Some(self.log(n)).filter(|log| log.contains(words))).await
    }

    /// Waits until the member has ended.
    pub async fn exit_code(&mut self, n: usize) -> Option<i32> {
        eventually("the member ends", async || self.exit_status(n)).await.code()
    }

    pub fn init(&self, more: &[&str]) {
        let (size, port) = (self.members.len().to_string(), (self.port + 8).to_string());
        self.must(&[&["init", "c", "--members", &size, "--port", &port], more].concat());
    }

    /// Changes a line of the cluster's file.
    pub fn set(&self, line: &str, new: &str) {
        let file = fs::read_to_string(self.path("c/cluster.toml")).unwrap();
        assert!(file.contains(line));
        fs::write(self.path("c/cluster.toml"), file.replace(line, new)).unwrap();
    }

    pub async fn start_all(&mut self) {
        (0..self.members.len()).for_each(|n| self.run(n, &[]));
        for n in 0..self.members.len() {
            self.client(n).await;
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn url(&self, n: usize) -> Url {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.port + n as u16).parse().unwrap()
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.folder.path()).env("SYNOD_CONFIG", "c/cluster.toml");
        command
    }

    pub fn output(&self, arguments: &[&str]) -> Output {
        self.command(PROGRAM).args(arguments).output().unwrap()
    }

    pub fn must(&self, arguments: &[&str]) -> String {
        let Output { status, stdout, stderr } = self.output(arguments);
        let text = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert!(status.success(), "{arguments:?}: {text}");
        text
    }

    /// Starts a process in the place of this member.
    pub fn spawn(&mut self, n: usize, program: &str, arguments: &[&str]) {
        self.kill(n);
        let log =
            File::options().create(true).append(true).open(self.path(&format!("{n}.log"))).unwrap();
        let child = self
            .command(program)
            .args(arguments)
            .args(&self.options)
            .envs(self.variables.iter().copied())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        self.members[n] = Some(child.unwrap_or_else(|why| panic!("cannot run {program}: {why}")));
    }

    pub fn run(&mut self, n: usize, more: &[&str]) {
        let (name, url) = (format!("n{}", n + 1), self.url(n).to_string());
        if self.kind == Kind::Peers {
            return self.run_among(n, &Vec::from_iter(0..self.members.len()), more);
        } else if self.kind == Kind::Nodes {
            return self.spawn(
                n,
                PROGRAM,
                &[&["node", &name, "--listen-client-urls", &url], more].concat(),
            );
        }
        let all: Vec<_> =
            (0..self.members.len()).map(|n| format!("n{}={}", n + 1, self.peer_url(n))).collect();
        let line = format!(
            "--name {name} --listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls {0} \
             --initial-advertise-peer-urls {0} --initial-cluster {1} --log-level error",
            self.peer_url(n),
            all.join(",")
        );
        self.spawn(n, "etcd", &line.split(' ').collect::<Vec<_>>());
    }

    pub fn kill(&mut self, n: usize) {
        if let Some(mut child) = self.members[n].take() {
            let _ = child.kill();
            child.wait().unwrap();
        }
    }

    /// Returns `None` while the member runs.
    pub fn exit_status(&mut self, n: usize) -> Option<ExitStatus> {
        self.members[n].as_mut().unwrap().try_wait().unwrap()
    }

    pub fn pid(&self, n: usize) -> Pid {
        Pid::from_child(self.members[n].as_ref().unwrap())
    }

    pub fn signal(&self, n: usize, signal: Signal) {
        kill_process(self.pid(n), signal).unwrap();
    }

    pub fn replace(&mut self, n: usize) {
        self.kill(n);
        fs::remove_dir_all(self.path(&format!("c/data/n{}", n + 1))).unwrap();
        self.run(n, &["--join"]);
        self.must(&["member", "replace", &format!("n{}", n + 1)]);
    }

    /// A field of the process's status on Linux, in megabytes.
    pub fn memory(&self, n: usize, field: &str) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.pid(n).as_raw_nonzero())).unwrap();
        let line = status.lines().find(|it| it.starts_with(field)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1000
    }

    /// The processor time that the process has used, on Linux.
    pub fn processor_time(&self, n: usize) -> Duration {
        const TICK: Duration = Duration::from_millis(10);
        let stat =
            fs::read_to_string(format!("/proc/{}/stat", self.pid(n).as_raw_nonzero())).unwrap();
        let after_name = stat.rsplit_once(')').unwrap().1;
        let user_and_system = after_name.split_whitespace().skip(11).take(2);
        user_and_system.map(|ticks| TICK * ticks.parse::<u32>().unwrap()).sum()
    }

    /// Waits until the member serves.
    pub async fn client(&self, n: usize) -> Etcd {
        let connect = async || {
            let client = Etcd(Client::connect(&self.url(n), self.tls.clone()).await.ok()?);
            let serves = match client.status().await {
                Ok(status) => status.leader != 0,
                Err(why) => why == USER_EMPTY,
            };
            serves.then_some(client)
        };
        eventually("a member serves", connect).await
    }

    pub async fn primary(&self) -> usize {
        let find = async || {
            for n in (0..self.members.len()).filter(|n| self.members[*n].is_some()) {
                let status = self.client(n).await.status().await.ok()?;
                if status.leader == status.header?.member_id {
                    return Some(n);
                }
            }
            None
        };
        eventually("there is a primary", find).await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for n in 0..self.members.len() {
            self.kill(n);
            if std::thread::panicking() {
                self.log(n)
                    .lines()
                    .rev()
                    .take(15)
                    .collect::<Vec<_>>()
                    .iter()
                    .rev()
                    .for_each(|line| eprintln!("n{}: {line}", n + 1));
            }
        }
    }
}

#[derive(Clone)]
pub struct Etcd(pub Client);

macro_rules! calls {
    ($($name:ident $method:literal $request:ty => $response:ty;)*) => {
        impl Etcd {$(
            pub async fn $name(&self, request: $request) -> Result<$response> {
                self.0.call($method, &request).await
            }
        )*}
    };
}

calls! {
    range "etcdserverpb.KV/Range" RangeRequest => RangeResponse;
    put "etcdserverpb.KV/Put" PutRequest => PutResponse;
    delete "etcdserverpb.KV/DeleteRange" DeleteRangeRequest => DeleteRangeResponse;
    txn "etcdserverpb.KV/Txn" TxnRequest => TxnResponse;
    compact "etcdserverpb.KV/Compact" CompactionRequest => Acknowledgement;
    grant "etcdserverpb.Lease/LeaseGrant" LeaseGrantRequest => LeaseResponse;
    revoke "etcdserverpb.Lease/LeaseRevoke" LeaseId => Acknowledgement;
    renew "etcdserverpb.Lease/LeaseKeepAlive" LeaseId => LeaseResponse;
    time_to_live "etcdserverpb.Lease/LeaseTimeToLive" LeaseTimeToLiveRequest => LeaseResponse;
    leases "etcdserverpb.Lease/LeaseLeases" Empty => LeaseLeasesResponse;
    members "etcdserverpb.Cluster/MemberList" MemberListRequest => MemberListResponse;
    add_member "etcdserverpb.Cluster/MemberAdd" MemberAddRequest => MemberAddResponse;
    remove_member "etcdserverpb.Cluster/MemberRemove" MemberId => MemberListResponse;
    update_member "etcdserverpb.Cluster/MemberUpdate" MemberUpdateRequest => MemberListResponse;
    promote_member "etcdserverpb.Cluster/MemberPromote" MemberId => MemberListResponse;
    alarm "etcdserverpb.Maintenance/Alarm" AlarmRequest => AlarmResponse;
    defragment "etcdserverpb.Maintenance/Defragment" Empty => Acknowledgement;
    hash "etcdserverpb.Maintenance/HashKV" HashKvRequest => HashKvResponse;
    move_leader "etcdserverpb.Maintenance/MoveLeader" MoveLeaderRequest => Acknowledgement;
    lock "v3lockpb.Lock/Lock" CampaignRequest => LockResponse;
    unlock "v3lockpb.Lock/Unlock" UnlockRequest => Acknowledgement;
    campaign "v3electionpb.Election/Campaign" CampaignRequest => CampaignResponse;
    proclaim "v3electionpb.Election/Proclaim" ProclaimRequest => Acknowledgement;
    leader "v3electionpb.Election/Leader" CampaignRequest => LeaderResponse;
    resign "v3electionpb.Election/Resign" ProclaimRequest => Acknowledgement;
}

impl Etcd {
    pub async fn status(&self) -> Result<StatusResponse> {
        self.0.call("etcdserverpb.Maintenance/Status", &Empty {}).await
    }

    pub async fn lease(&self, ttl: i64) -> i64 {
        self.grant(LeaseGrantRequest { ttl, id: 0 }).await.unwrap().id
    }

    /// Returns once the watcher is created.
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Stream> {
        let mut stream = self.0.open(WATCH, &super::create(request)).await?;
        let created = stream.next::<WatchResponse>().await?.ok_or(status::STOPPED)?;
        assert!(created.created && !created.canceled, "{created:?}");
        Ok(stream)
    }
}

pub async fn next(stream: &mut Stream) -> WatchResponse {
    tokio::time::timeout(Duration::from_secs(60), stream.next())
        .await
        .expect("a response")
        .unwrap()
        .unwrap()
}
