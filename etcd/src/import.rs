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
/// their ids, and begin anew. Later writes to etcd are not copied, so stop its clients first.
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
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

struct Importer {
    source: Client,
    target: SharedClient,
    id: u64,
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

    /// Returns the numbers of keys and leases, and the revision.
    async fn run(&self) -> Result<(i64, usize, i64), Error> {
        let all = Bytes::from_static(&[0]);
        let mut request = RangeRequest { key: all.clone(), range_end: all, limit: 16, ..default() };
        let mut page: RangeResponse = self.ask("etcdserverpb.KV/Range", &request).await?;
        let (total, mut leases) = (page.count, BTreeSet::new());
        request.revision = page.header.as_ref().map_or(1, |it| it.revision);
        self.add(Import { begins: true, ..default() }).await?;
        while let Some(last) = page.kvs.last() {
            request.key = [&last.key, &[0][..]].concat().into();
            request.limit = (request.limit * PAGE as i64 / page.encoded_len() as i64)
                .clamp(1, 2 * request.limit)
                .min(2000);
            let (mut step, mut bytes) = (Import::default(), 0);
            for kv in page.kvs {
                if kv.encoded_len() > synod::LARGEST_COMMAND - 1024 {
                    let (key, size) =
                        (kv.key[..kv.key.len().min(200)].escape_ascii(), kv.encoded_len());
                    return Err(format!(
                        "{key} has {size} bytes, but keys must be below 2 MiB: shorten it in etcd"
                    )
                    .into());
                } else if bytes + kv.encoded_len() > COMMAND && bytes > 0 {
                    self.add(std::mem::take(&mut step)).await?;
                    bytes = 0;
                }
                if kv.lease != 0 && leases.insert(kv.lease) {
                    let ask = LeaseTimeToLiveRequest { id: kv.lease, keys: false };
                    // One that has ended meanwhile gets the shortest time.
                    let lease: LeaseResponse =
                        self.ask("etcdserverpb.Lease/LeaseTimeToLive", &ask).await?;
                    step.leases.push(LeaseGrantRequest { id: kv.lease, ttl: lease.granted_ttl });
                }
                // Small keys cost more time than their bytes tell.
                bytes += kv.encoded_len() + 256;
                step.keys.push(kv);
            }
            self.add(step).await?;
            page = self.ask("etcdserverpb.KV/Range", &request).await?;
            if stderr().is_terminal() {
                eprint!("{} of {total} keys\r", total - page.count);
            }
        }
        // A watch may begin at the compacted revision, and the events of etcd's last one are not known.
        let ends_at = request.revision + 1;
        self.add(Import { ends_at, ..default() }).await?;
        Ok((total, leases.len(), ends_at))
    }
}

pub async fn run(options: Options) -> Result<String, Error> {
    let Options { from, config: path, key_file, cacert, cert, key, json } = options;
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
