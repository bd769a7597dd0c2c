//! Responses that are encoded in pieces, or sent in several messages.

use bytes::Bytes;
use clap::{Args, FromArgMatches};
use fastrand::Rng;
use prost::Message as _;
use synod_etcd::api::framing::Format;
use synod_etcd::api::pieces::Pieces;
use synod_etcd::api::*;
use synod_etcd::options::Limits;

use crate::common::cluster::*;
use crate::common::*;

/// Returns bytes whose number is small, or near the size of one or two pieces.
fn some_bytes(random: &mut Rng) -> Bytes {
    let length = [0, 0, 0, 20_000, (48 << 10) - 2, (96 << 10) - 2][random.usize(..6)];
    let mut bytes = vec![0; length + random.usize(..5)];
    random.fill(&mut bytes);
    bytes.into()
}

#[derive(Debug)]
struct OnDisk(Bytes);

impl Unread for OnDisk {
    fn length(&self) -> usize {
        self.0.len()
    }

    fn read(&self) -> Bytes {
        self.0.clone()
    }
}

fn some_versions(random: &mut Rng) -> Vec<SharedKv> {
    let version = |_| {
        let value = some_bytes(random);
        let version = KeyValue { key: bytes("k"), value, lease: random.i64(-1..2), ..default() };
        match random.bool() {
            true => version.into(),
            false => SharedKv::with_unread(
                KeyValue { value: default(), ..version.clone() },
                OnDisk(version.value),
            ),
        }
    };
    (0..3).map(version).collect()
}

fn some_txn(random: &mut Rng, depth: u32) -> TxnResponse {
    let header = Some(ResponseHeader { revision: random.i64(..), ..default() });
    let kvs = some_versions(random);
    let mut op = ResponseOp::default();
    match random.u8(..3) {
        0 => op.response_range = Some(RangeResponse { header, kvs, more: true, count: 9 }),
        1 => op.response_put = Some(PutResponse { header, prev_kv: kvs.into_iter().next() }),
        _ => op.response_delete_range = Some(DeleteRangeResponse { prev_kvs: kvs, ..default() }),
    }
    let nested =
        ResponseOp { response_txn: (depth > 0).then(|| some_txn(random, depth - 1)), ..default() };
    TxnResponse { header: Some(default()), succeeded: random.bool(), responses: vec![op, nested] }
}

/// Returns the number of pieces.
fn assert_pieces_add_up(message: impl Message + Clone) -> usize {
    let mut count = 0;
    for format in [Format::Grpc, Format::Json, Format::JsonStream] {
        let pieces: Vec<_> = Pieces::new(format, message.clone()).collect();
        assert!(pieces.concat() == format.encode(&message), "{format:?}");
        assert!(pieces.iter().all(|piece| piece.len() < 128 << 10));
        count += pieces.len();
    }
    count
}

#[test]
fn the_pieces_of_a_response_are_small_and_add_up_to_its_encoding() {
    let mut random = Rng::with_seed(1);
    let mut count = assert_pieces_add_up(Empty {});
    for _ in 0..6 {
        count += assert_pieces_add_up(some_txn(&mut random, 2));
        let event = |kv| Event { kind: DELETE, kv: Some(kv), prev_kv: Some(default()) };
        let events = some_versions(&mut random).into_iter().map(event).collect();
        let cancel_reason = "{\"why\"}".into();
        count += assert_pieces_add_up(WatchResponse { events, cancel_reason, ..default() });
        let keys = vec![some_bytes(&mut random), Bytes::new(), some_bytes(&mut random)];
        count += assert_pieces_add_up(LeaseResponse { keys, ttl: 1, ..default() });
    }
    assert!(count > 100, "{count}");
}

#[test]
fn a_response_may_be_as_large_as_the_store_unless_an_option_limits_it() {
    for (options, store_size, largest) in [
        ("--quota-backend-bytes=0", 0, 2 << 30),
        ("--quota-backend-bytes=1000", 0, 256 << 20),
        ("--quota-backend-bytes=1000", 1 << 30, 1 << 30),
        ("--quota-backend-bytes=-1", 0, u32::MAX as usize),
        ("--max-response-bytes=9000000", 1 << 30, 9_000_000),
    ] {
        let matches = Limits::augment_args(clap::Command::new("")).get_matches_from(["", options]);
        let limits = Limits::from_arg_matches(&matches).unwrap();
        assert_eq!(limits.largest_response(store_size), largest, "{options}");
    }
}

#[tokio::test]
async fn a_response_of_280_mb_begins_without_being_in_memory() {
    let cluster = Cluster::start(1, &[]).await;
    let etcd = cluster.client(0).await;
    etcd.put(put("a", vec![7; 1_400_000])).await.unwrap();
    let reads = TxnRequest { success: vec![get("a").into(); 50], ..default() };
    let txn = TxnRequest { success: vec![reads.into(); 4], ..default() };
    // This returns with the first piece of the response, or with the call's error.
    let _unread = etcd.0.open("etcdserverpb.KV/Txn", &txn).await.unwrap();
    if cfg!(target_os = "linux") {
        let megabytes = cluster.memory(0, "VmHWM");
        assert!(megabytes < 200, "{megabytes} MB");
    }
}

async fn stream_of(etcd: &Etcd, request: &RangeRequest) -> Result<Vec<RangeResponse>> {
    let mut stream = etcd.0.open("etcdserverpb.KV/RangeStream", request).await?;
    let mut parts = Vec::new();
    while let Some(message) = stream.next::<RangeStreamResponse>().await? {
        parts.push(message.range_response.unwrap());
    }
    Ok(parts)
}

#[tokio::test]
async fn a_range_stream_has_many_messages_and_only_the_last_has_the_header() {
    let cluster = Cluster::start(1, &["--max-response-bytes", "8388608"]).await;
    let etcd = cluster.client(0).await;
    for key in 0..8 {
        etcd.put(put(&key.to_string(), vec![key; 1_100_000])).await.unwrap();
    }
    assert_eq!(etcd.range(get_all()).await, Err(status::RESPONSE_TOO_LARGE));
    let parts = stream_of(&etcd, &get_all()).await.unwrap();
    assert_eq!(parts.len(), 8);
    for (key, RangeResponse { header, kvs, count, .. }) in (0..).zip(parts) {
        assert!(kvs.len() == 1 && kvs[0].value == vec![key; 1_100_000]);
        assert_eq!((header.is_some(), count), if key == 7 { (true, 8) } else { (false, 0) });
    }
    for request in [
        RangeRequest { limit: 2, sort_order: DESCEND, ..get_all() },
        RangeRequest { keys_only: true, revision: 4, ..get_all() },
        RangeRequest { count_only: true, ..get_all() },
        get("none"),
    ] {
        let mut merged = RangeResponse::default();
        for part in stream_of(&etcd, &request).await.unwrap() {
            merged.merge(&part.encode_to_vec()[..]).unwrap();
        }
        assert!(merged == etcd.range(request.clone()).await.unwrap(), "{request:?}");
    }
    let future = RangeRequest { revision: 100, ..get_all() };
    assert_eq!(stream_of(&etcd, &future).await, Err(status::FUTURE_REVISION));
}
