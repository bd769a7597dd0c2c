//! Copies the keys and leases of a running etcd into a new cluster.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::io::{IsTerminal, stderr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use synod::{ClusterConfig, SharedClient};
use tokio::time::timeout;

use crate::api::*;
use crate::client::Client;
use crate::store::{Command, Import};
use crate::url::Url;
use crate::{Error, front, tls};

/// How long each request to etcd or to the new cluster may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The size that a page from etcd should have, and that of a command, in bytes.
const PAGE_BYTES: usize = 8 << 20;
const COMMAND_BYTES: usize = 512 << 10;
/// The most keys in a page.
const MAX_PAGE_KEYS: i64 = 2000;
/// What a key counts in a command beyond its bytes. Without it, a command of small keys would take long to apply.
const KEY_OVERHEAD: usize = 256;

/// Copy the keys and leases of a running etcd into a new cluster, which must be running too.
///
/// Keys keep their revisions and versions. The history is not copied, as after a compaction. Leases that have keys keep
/// their ids, and begin anew. Stop etcd's clients first: the import fails if one of them writes meanwhile.
///
/// An etcd with users enabled is refused, because their passwords cannot be copied. Take its snapshot for `init --from`.
#[derive(clap::Args)]
pub struct Options {
    /// The URL of a member of etcd
    #[arg(long, value_name = "URL")]
    from: Url,
    /// The file of the new cluster
    #[arg(long, value_name = "FILE", env = "SYNOD_CONFIG")]
    config: PathBuf,
    /// The keys of the new cluster, unless they are in cluster.keys beside its file
    #[arg(long, value_name = "FILE", env = "SYNOD_KEY_FILE")]
    key_file: Option<PathBuf>,
    /// The authority that has signed etcd's certificate
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// A certificate that etcd accepts
    #[arg(long, value_name = "FILE", requires_all = ["key", "cacert"])]
    cert: Option<PathBuf>,
    /// The private key of this certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Has no effect. Whoever gives it must learn what to do with a store that has users
    #[arg(long, value_name = "USER", hide = true)]
    user: Option<String>,
    /// Finish even if clients write to etcd meanwhile, as in a rehearsal. Their writes are not copied
    #[arg(long)]
    ignore_writes: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

struct Importer {
    source: Client,
    target: SharedClient,
    /// Tells this import from another one into the same cluster.
    id: u64,
    ignores_writes: bool,
}

/// What an import has copied.
struct Summary {
    keys: i64,
    leases: usize,
    /// The revision of the new store.
    revision: i64,
}

fn revision_of(header: &Header) -> i64 {
    header.as_ref().map_or(1, |header| header.revision)
}

/// Shows the beginning of a key in a message.
fn shown(key: &[u8]) -> impl std::fmt::Display {
    key[..key.len().min(200)].escape_ascii()
}

impl Importer {
    /// Makes a call at etcd.
    async fn ask<R: Message>(&self, method: &str, request: &impl Message) -> Result<R, Error> {
        match timeout(REQUEST_TIMEOUT, self.source.call(method, request)).await {
            Ok(Err(why)) if why == COMPACTED => {
                Err("etcd has compacted what was being copied: stop its clients, and import again"
                    .into())
            }
            Ok(response) => {
                Ok(response.map_err(|why| format!("etcd does not give its keys: {why}"))?)
            }
            Err(_) => Err("etcd does not answer".into()),
        }
    }

    /// Fails if etcd's users are enabled. Its API does not give their passwords, so the copy would serve everybody.
    async fn check_for_users(&self) -> Result<(), Error> {
        // Unlike `AuthStatus`, this call needs no rights, and each version of etcd has it.
        let nobody = AuthenticateRequest::default();
        let login =
            self.source.call::<AuthenticateResponse>("etcdserverpb.Auth/Authenticate", &nobody);
        match timeout(REQUEST_TIMEOUT, login).await.map_err(|_| "etcd does not answer")? {
            Err(why) if why == AUTH_NOT_ENABLED => Ok(()),
            Err(why) if why != AUTH_FAILED => {
                Err(format!("etcd does not say whether it has users: {why}").into())
            }
            _ => Err("etcd has users enabled, which an import cannot copy, so everybody could read its keys here. A \
                      snapshot keeps users: run `etcdctl snapshot save store.db` as root, and then \
                      `synod-etcd init FOLDER --from store.db`"
                .into()),
        }
    }

    /// Proposes one step of the import to the new cluster.
    async fn add(&self, step: Import) -> Result<(), Error> {
        // An import may exceed the quota. But only a command that has one is checked against the primary's memory.
        let quota = if step.keys.is_empty() { 0 } else { u64::MAX };
        let command = Command { quota, import: Some(Import { id: self.id, ..step }), ..default() };
        match front::propose(&self.target, &command, REQUEST_TIMEOUT).await.and_then(|(_, reply)| reply.result()) {
            Err(why) if why == NO_SPACE => Err("the members have too little memory for these keys: `synod-etcd status` shows the limit".into()),
            done => Ok(done.map(drop).map_err(|why| format!("the new cluster does not take the keys: {why}"))?),
        }
    }

    /// Fails if a client has written to etcd after the revision `after`, up to `until`. The copy would lack that write.
    async fn check_for_writes(&self, after: i64, until: i64) -> Result<(), Error> {
        if until <= after || self.ignores_writes {
            return Ok(());
        }
        let found = timeout(REQUEST_TIMEOUT, self.find_write(after, until)).await;
        let what = match found.unwrap_or_else(|why| Err(why.into())) {
            Ok(None) => return Ok(()),
            Ok(Some(key)) => {
                format!("a client of etcd has changed {} during the import", shown(&key))
            }
            Err(why) => format!("etcd has changed during the import, and does not say how ({why})"),
        };
        Err(format!(
            "{what}, so the copy is out of date: stop all clients of etcd, and import again. Until then, the new \
             cluster refuses clients. For a rehearsal, add --ignore-writes"
        )
        .into())
    }

    /// Returns the key of a change in these revisions that is not the end of a lease. Leases are expected to end, because
    /// their clients are stopped, and they will end in the copy too.
    async fn find_write(&self, after: i64, until: i64) -> Result<Option<Bytes>, Error> {
        let all = Bytes::from_static(&[0]);
        let watch = WatchCreateRequest {
            key: all.clone(),
            range_end: all,
            start_revision: after + 1,
            prev_kv: true,
            ..default()
        };
        let request = WatchRequest { create_request: Some(watch), ..default() };
        let mut stream = self.source.open("etcdserverpb.Watch/Watch", &request).await?;
        let mut ended_lease = 0;
        let mut seen = after;
        while seen < until {
            let response = stream.next::<WatchResponse>().await?;
            let response =
                response.filter(|response| !response.canceled).ok_or("it has ended the watch")?;
            for event in response.events {
                let change = event.kv.unwrap_or_default();
                let lease = event.prev_kv.map_or(0, |previous| previous.lease);
                if event.kind != DELETE || lease == 0 {
                    return Ok(Some(change.key.clone()));
                }
                if lease != ended_lease && self.lease(lease).await?.ttl >= 0 {
                    return Ok(Some(change.key.clone()));
                }
                ended_lease = lease;
                seen = change.mod_revision;
            }
        }
        Ok(None)
    }

    async fn lease(&self, id: i64) -> Result<LeaseResponse, Error> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        self.ask("etcdserverpb.Lease/LeaseTimeToLive", &request).await
    }

    /// Copies the keys of one page. `leases` has the ids of the leases that are copied already.
    async fn copy_page(
        &self,
        versions: &[SharedKv],
        leases: &mut BTreeSet<i64>,
    ) -> Result<(), Error> {
        let mut step = Import::default();
        let mut bytes = 0;
        for version in versions {
            let size = version.encoded_len();
            if size > synod::LARGEST_COMMAND - 1024 {
                let key = shown(&version.key);
                return Err(format!(
                    "{key} has {size} bytes, but keys must be below 10 MiB: shorten it in etcd"
                )
                .into());
            }
            if bytes > 0 && bytes + size > COMMAND_BYTES {
                self.add(std::mem::take(&mut step)).await?;
                bytes = 0;
            }
            if version.lease != 0 && leases.insert(version.lease) {
                // A lease that has ended meanwhile reports no time, and gets the shortest.
                let ttl = self.lease(version.lease).await?.granted_ttl;
                step.leases.push(LeaseGrantRequest { id: version.lease, ttl });
            }
            bytes += size + KEY_OVERHEAD;
            step.keys.push(version.to_kv());
        }
        self.add(step).await
    }

    /// Copies etcd's keys as of one revision, page by page.
    async fn run(&self) -> Result<Summary, Error> {
        self.check_for_users().await?;
        let all = Bytes::from_static(&[0]);
        let mut request = RangeRequest { key: all.clone(), range_end: all, limit: 16, ..default() };
        let mut page: RangeResponse = self.ask("etcdserverpb.KV/Range", &request).await?;
        let total = page.count;
        let mut leases = BTreeSet::new();
        request.revision = revision_of(&page.header);
        let mut newest = request.revision;
        self.add(Import { begins: true, ..default() }).await?;
        while let Some(last) = page.kvs.last() {
            self.copy_page(&page.kvs, &mut leases).await?;
            request.key = [&last.key, &[0][..]].concat().into();
            // The limit at most doubles, because the next values may be far larger than the last.
            let fitting = request.limit * PAGE_BYTES as i64 / page.encoded_len() as i64;
            request.limit = fitting.clamp(1, 2 * request.limit).min(MAX_PAGE_KEYS);
            page = self.ask("etcdserverpb.KV/Range", &request).await?;
            // The last page is empty, so this check also runs once after all keys are copied.
            let checked = std::mem::replace(&mut newest, revision_of(&page.header));
            self.check_for_writes(checked, newest).await?;
            if stderr().is_terminal() {
                eprint!("{} of {total} keys\r", total - page.count);
            }
        }
        if self.ignores_writes && newest > request.revision {
            let lacking = newest - request.revision;
            eprintln!("warning: the copy lacks the last {lacking} revisions of etcd");
        }
        // With a certificate of root, no call would have failed if users were enabled meanwhile.
        self.check_for_users().await?;
        // The store goes on one above etcd. At etcd's revision, a watch could ask for its events, which are not copied.
        let ends_at = newest + 1;
        self.add(Import { ends_at, ..default() }).await?;
        Ok(Summary { keys: total, leases: leases.len(), revision: ends_at })
    }
}

/// Reads the new cluster's file. Without `key_file`, it takes the keys from `cluster.keys` beside it, if that exists.
fn read_config(path: &Path, key_file: Option<PathBuf>) -> Result<ClusterConfig, Error> {
    let with_path = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let bytes = std::fs::read(path).map_err(|why| with_path(&why))?;
    let mut config = ClusterConfig::from_bytes(&bytes).map_err(|why| with_path(&why))?;
    let default_keys = path.with_file_name("cluster.keys");
    if let Some(key_file) = key_file {
        config.set_key_file(&key_file);
    } else if default_keys.exists() {
        config.set_key_file(&default_keys);
    }
    Ok(config)
}

/// Runs the command `import`, and returns what it should print.
pub async fn run(options: Options) -> Result<String, Error> {
    let Options { from, cacert, cert, key, ignore_writes, json, .. } = options;
    let config = read_config(&options.config, options.key_file)?;
    if from.is_tls != cacert.is_some() {
        return Err("a URL with https needs --cacert, and one with http takes none".into());
    }
    let identity = cert.as_deref().zip(key.as_deref());
    let tls = cacert.map(|cacert| tls::connector(&cacert, identity)).transpose()?;
    let source = timeout(REQUEST_TIMEOUT, Client::connect(&from, tls))
        .await
        .unwrap_or_else(|why| Err(why.into()));
    let source = source.map_err(|why| format!("cannot connect to {from}: {why}"))?;
    let importer = Importer {
        source,
        target: SharedClient::new(&config)?,
        id: RandomState::new().hash_one(0) | 1,
        ignores_writes: ignore_writes,
    };
    let Summary { keys, leases, revision } = importer.run().await?;
    if json {
        return Ok(
            serde_json::json!({"keys": keys, "leases": leases, "revision": revision}).to_string()
        );
    }
    Ok(format!("The store is at revision {revision}. Copied keys: {keys}, leases: {leases}."))
}
