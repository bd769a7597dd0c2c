//! Copies the keys and leases of a running etcd into a new cluster.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::io::{IsTerminal, stderr};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use synod::{ClusterConfig, SharedClient};
use tokio::time::timeout;

use crate::api::*;
use crate::client::Client;
use crate::options::Url;
use crate::store::{Command, Import};
use crate::{Error, front, tls};

const PATIENCE: Duration = Duration::from_secs(30);
/// The size that a page from etcd should have, and that of a command, in bytes.
const PAGE: usize = 8 << 20;
const COMMAND: usize = 512 << 10;

/// Copy the keys and leases of a running etcd into a new cluster, which must be running too.
///
/// Keys keep their revisions and versions. The history is not copied, as after a compaction. Leases that have keys keep
/// their ids, and begin anew. Stop etcd's clients first: the import fails if one of them writes meanwhile.
#[derive(clap::Args, Debug)]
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
    id: u64,
    ignores_writes: bool,
}

fn revision_of(header: &Header) -> i64 {
    header.as_ref().map_or(1, |header| header.revision)
}

/// Shows the beginning of a key in a message.
fn shown(key: &[u8]) -> impl std::fmt::Display {
    key[..key.len().min(200)].escape_ascii()
}

impl Importer {
    async fn ask<R: Message>(&self, method: &str, request: &impl Message) -> Result<R, Error> {
        match timeout(PATIENCE, self.source.call(method, request)).await {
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

    async fn add(&self, step: Import) -> Result<(), Error> {
        // The quota is for clients, but the limit of the primary's memory holds.
        let quota = if step.keys.is_empty() { 0 } else { u64::MAX };
        let command = Command { quota, import: Some(Import { id: self.id, ..step }), ..default() };
        match front::propose(&self.target, &command, PATIENCE).await.and_then(|(_, reply)| reply.result()) {
            Err(why) if why == NO_SPACE => Err("the members have too little memory for these keys: `synod-etcd status` shows the limit".into()),
            done => Ok(done.map(drop).map_err(|why| format!("the new cluster does not take the keys: {why}"))?),
        }
    }

    /// Fails if a client has made one of the changes in these revisions of etcd, which the copy lacks.
    async fn check_for_writes(&self, after: i64, until: i64) -> Result<(), Error> {
        if until <= after || self.ignores_writes {
            return Ok(());
        }
        let found = timeout(PATIENCE, self.find_write(after, until)).await;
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

    /// Returns the key of a change that is not the end of a lease. Leases end just because their clients were stopped,
    /// and will end in the copy too.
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
            let response = response.filter(|it| !it.canceled).ok_or("it has ended the watch")?;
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

    /// Returns the numbers of keys and leases, and the revision.
    async fn run(&self) -> Result<(i64, usize, i64), Error> {
        let all = Bytes::from_static(&[0]);
        let mut request = RangeRequest { key: all.clone(), range_end: all, limit: 16, ..default() };
        let mut page: RangeResponse = self.ask("etcdserverpb.KV/Range", &request).await?;
        let (total, mut leases) = (page.count, BTreeSet::new());
        request.revision = revision_of(&page.header);
        let mut newest = request.revision;
        self.add(Import { begins: true, ..default() }).await?;
        while let Some(last) = page.kvs.last() {
            request.key = [&last.key, &[0][..]].concat().into();
            request.limit = (request.limit * PAGE as i64 / page.encoded_len() as i64)
                .clamp(1, 2 * request.limit)
                .min(2000);
            let (mut step, mut bytes) = (Import::default(), 0);
            for kv in page.kvs {
                if kv.encoded_len() > synod::LARGEST_COMMAND - 1024 {
                    let key = shown(&kv.key);
                    let size = kv.encoded_len();
                    return Err(format!(
                        "{key} has {size} bytes, but keys must be below 2 MiB: shorten it in etcd"
                    )
                    .into());
                } else if bytes + kv.encoded_len() > COMMAND && bytes > 0 {
                    self.add(std::mem::take(&mut step)).await?;
                    bytes = 0;
                }
                if kv.lease != 0 && leases.insert(kv.lease) {
                    // One that has ended meanwhile gets the shortest time.
                    let lease = self.lease(kv.lease).await?;
                    step.leases.push(LeaseGrantRequest { id: kv.lease, ttl: lease.granted_ttl });
                }
                // Small keys cost more time than their bytes tell.
                bytes += kv.encoded_len() + 256;
                step.keys.push(kv.to_kv());
            }
            self.add(step).await?;
            page = self.ask("etcdserverpb.KV/Range", &request).await?;
            // The last page is empty, so it is read once all keys are copied.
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
        // A watch may begin at the compacted revision, and the events of etcd's last one are not known.
        let ends_at = newest + 1;
        self.add(Import { ends_at, ..default() }).await?;
        Ok((total, leases.len(), ends_at))
    }
}

pub async fn run(options: Options) -> Result<String, Error> {
    let Options { from, config: path, key_file, cacert, cert, key, ignore_writes, json } = options;
    let named = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let mut config = ClusterConfig::from_bytes(&std::fs::read(&path).map_err(|why| named(&why))?)
        .map_err(|why| named(&why))?;
    if let Some(keys) =
        key_file.or(Some(path.with_file_name("cluster.keys")).filter(|it| it.exists()))
    {
        config.set_key_file(&keys);
    }
    if from.is_tls != cacert.is_some() {
        return Err("a URL with https needs --cacert, and one with http takes none".into());
    }
    let tls =
        cacert.map(|it| tls::connector(&it, cert.as_deref().zip(key.as_deref()))).transpose()?;
    let source =
        timeout(PATIENCE, Client::connect(&from, tls)).await.unwrap_or_else(|why| Err(why.into()));
    let source = source.map_err(|why| format!("cannot connect to {from}: {why}"))?;
    let importer = Importer {
        source,
        target: SharedClient::new(&config)?,
        id: RandomState::new().hash_one(0) | 1,
        ignores_writes: ignore_writes,
    };
    let (keys, leases, revision) = importer.run().await?;
    Ok(match json {
        true => {
            serde_json::json!({"keys": keys, "leases": leases, "revision": revision}).to_string()
        }
        false => {
            format!("The store is at revision {revision}. Copied keys: {keys}, leases: {leases}.")
        }
    })
}
