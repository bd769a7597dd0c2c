//! Feeds each decoder with valid input that is changed at random. `SYNOD_FUZZ` sets the number of inputs.

use std::fmt::Debug;
use std::io::Write;
use std::time::Duration;

use fastrand::Rng;
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message as _;
use synod::Instance;
use synod_etcd::api::framing::{Decoder, Format};
use synod_etcd::api::*;
use synod_etcd::http::authority::Lenient;
use synod_etcd::http::timeout;
use synod_etcd::store::budget::Budget;
use synod_etcd::store::watcher::Watcher;
use synod_etcd::store::{Command, Store, VERSION};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::common::{draw::Draw, *};
use crate::store::{context, restore, snapshot};

pub fn rounds() -> u64 {
    std::env::var("SYNOD_FUZZ").map_or(3000, |it| it.parse().unwrap())
}

pub fn spoil(mut bytes: Vec<u8>, random: &mut Rng) -> Vec<u8> {
    for _ in 0..random.usize(1..4) {
        let (at, from) = (random.usize(..=bytes.len()), random.usize(..=bytes.len()));
        let new = match random.u8(..4) {
            0 => vec![random.u8(..)],
            1 => [[0xff; 9].as_slice(), &[random.u8(..2)]].concat(),
            2 => bytes[from..].iter().take(random.usize(..40)).copied().collect(),
            _ => Vec::new(),
        };
        bytes.splice(at..(at + random.usize(..2)).min(bytes.len()), new);
    }
    bytes
}

/// Gives the bytes to a decoder in random parts.
fn decode<M: Message>(format: Format, mut bytes: &[u8], random: &mut Rng) -> Result<Vec<M>> {
    let (mut decoder, mut all) = (Decoder::new(format, 1 << 20), Vec::new());
    decoder.is_gzip = true;
    while !bytes.is_empty() {
        decoder.buffer.extend_from_slice(bytes.split_off(..random.usize(1..=bytes.len())).unwrap());
        while let Some(message) = decoder.take()? {
            all.push(message);
        }
    }
    Ok(all)
}

/// Returns a compressed message of gRPC.
pub fn in_gzip(contents: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(contents).unwrap();
    let message = encoder.finish().unwrap();
    [&[1][..], &(message.len() as u32).to_be_bytes(), &message].concat()
}

#[test]
fn a_compressed_message_counts_with_its_contents() {
    let request = |bytes| in_gzip(&put("a", vec![0; bytes]).encode_to_vec());
    let mut decoder = Decoder::new(Format::Grpc, 1 << 20);
    decoder.buffer.extend_from_slice(&request(1_000_000));
    assert_eq!(decoder.take::<PutRequest>().unwrap_err().code, UNIMPLEMENTED, "not announced");
    decoder.is_gzip = true;
    assert_eq!(decoder.take(), Ok(Some(put("a", vec![0; 1_000_000]))));
    assert!(decoder.memory() >= 1_000_000);
    decoder.buffer.extend_from_slice(&request(2 << 20));
    assert_eq!(decoder.take::<PutRequest>().unwrap_err().code, EXHAUSTED);
}

/// Returns what the changed bytes have become.
fn fuzz<M: Message + Debug + PartialEq + Clone>(message: M, random: &mut Rng) -> Vec<M> {
    let format = if random.bool() { Format::Grpc } else { Format::Json };
    let mut bytes = format.encode(&message);
    if format == Format::Grpc && random.u8(..8) == 0 {
        bytes = in_gzip(&message.encode_to_vec());
    }
    assert_eq!(decode(format, &bytes.repeat(2), random), Ok(vec![message; 2]));
    bytes = spoil(bytes, random);
    if format == Format::Grpc && bytes.len() > 5 && random.bool() {
        let length = (bytes.len() as u32 - 5).to_be_bytes();
        bytes[1..5].copy_from_slice(&length);
    }
    decode(format, &bytes, random).unwrap_or_default()
}

#[test]
fn no_request_makes_a_decoder_or_the_store_panic() {
    let (mut draw, mut store, mut taken) = (Draw::new(1), Store::default(), 0);
    for round in 0..rounds() {
        let context = context(Instance(0), 0, round as u32 / 20 % (VERSION + 1));
        for txn in
            fuzz(draw.txn(2), &mut draw.random).into_iter().filter(|it| check::txn(it, 128).is_ok())
        {
            store.apply(context, Command { txn: Some(txn), ..default() }.encode_to_vec().into());
            taken += 1;
        }
        for request in
            fuzz(create(draw.watch()), &mut draw.random).iter().flat_map(|it| &it.create_request)
        {
            Watcher::new(request, &store.keys).step(&store.keys, &default(), &mut Budget::of(1000));
        }
        store.apply(context, spoil(draw.command().encode_to_vec(), &mut draw.random).into());
        store
            .apply(context, spoil(draw.command_of_user().encode_to_vec(), &mut draw.random).into());
        draw.revision = store.keys.revision;
        if round % 20 == 19 {
            let snapshot = snapshot(&std::mem::take(&mut store));
            assert!(restore(&snapshot[..draw.random.usize(..snapshot.len())]).is_err());
            let _ = restore(&spoil(snapshot, &mut draw.random));
        }
    }
    assert!(taken > rounds() / 20, "{taken}");
}

#[test]
fn json_is_read_as_people_write_it() {
    let read =
        |text: &str| decode::<RangeRequest>(Format::Json, text.as_bytes(), &mut Rng::with_seed(1));
    let expected =
        RangeRequest { range_end: bytes("a>?>"), limit: 2, sort_order: DESCEND, ..get("a") };
    for text in [
        r#"{"key":"YQ==","range_end":"YT4/Pg==","limit":2.0,"sort_order":2,"Revision":5,"keysonly":true}"#,
        r#"{"key":"YQ==","RangeEnd":"YQ==","rangeEnd":"YT4/Pg==","limit":"0.2e1","sort_order":2}"#,
        r#"{"key":"YQ==","range_end":"YT4/Pg==","limit":"2","sort_order":"DESCEND"}"#,
        "\u{feff} {\"key\": \"YQ\\n\", \"rangeEnd\": \"YT4_Pg\", \"limit\": 2,\r\n \"sortOrder\": 2, \"new\": [\"}\"], \"revision\": null}\r\n",
    ] {
        assert_eq!(read(text), Ok(vec![expected.clone()]));
    }
    assert_eq!(read(r#"{"key":"a b"}"#).unwrap_err().message, "key: expected base64");
    for text in [r#"{"limit":2.5}"#, r#"{"limit":1e17}"#, r#"{"keys_only":true,"keysOnly":false}"#]
    {
        assert_eq!(read(text).unwrap_err().code, INVALID, "{text}");
    }
    assert!(read("\u{fffd}{}").unwrap_err().message.contains("UTF-8"));
    let grant = decode(Format::Json, br#"{"ttl":60,"id":7}"#, &mut Rng::with_seed(1));
    assert_eq!(grant, Ok(vec![LeaseGrantRequest { ttl: 60, id: 7 }]));
}

async fn through_filter(bytes: &[u8], part: usize) -> Vec<u8> {
    let (mut near, far) = tokio::io::duplex(part);
    let mut read = Vec::new();
    let write = async move { near.write_all(bytes).await.unwrap() };
    tokio::join!(write, async {
        Lenient::new(far).await.unwrap().read_to_end(&mut read).await.unwrap()
    });
    read
}

/// The start of a connection, with two frames HEADERS.
fn connection(flags: u8, payload: &[u8]) -> Vec<u8> {
    let [_, _, high, low] = (payload.len() as u32).to_be_bytes();
    let frame = [&[0, high, low, 1, flags, 0, 0, 0, 1], payload].concat();
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &frame[..], &frame].concat()
}

#[tokio::test]
async fn only_the_value_of_the_authority_is_overwritten() {
    // The path has what looks like such a field.
    let fields =
        |field: &[u8]| [&[0x83, 0x86, 0x44, 3, 0x41, 1, b'#'], field, b"\x7a\x01#"].concat();
    let long = |letter| [&b"\x41\x7f\xad\x01"[..], &[letter; 300]].concat();
    let cases: [(&[u8], &[u8]); 8] = [
        (b"\x41\x02#i", b"\x41\x02aa"),
        (b"\x11\x02#i", b"\x11\x02aa"),
        (b"\x40\x0a:authority\x03,%:", b"\x40\x0a:authority\x03aaa"),
        (
            b"\x00\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x01,",
            b"\x00\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x01a",
        ),
        // `www.example.com` in RFC 7541, C.4.1, becomes `XXXXXXXaaaaaaaa`.
        (
            b"\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff",
            b"\x41\x8c\xfc\xfc\xfc\xfc\xfc\xfc\xfc\x18\xc6\x31\x8c\x63",
        ),
        (b"\x41\x00", b"\x7a\x00"),
        (&long(b','), &long(b'a')),
        (b"\x41\x00\x41\x01#", b"\x7a\x00\x41\x01a"),
    ];
    for (sent, read) in cases {
        for part in [1, 7, 1000] {
            let passed = through_filter(&connection(4, &fields(sent)), part).await;
            assert_eq!(passed, connection(4, &fields(read)));
        }
        let padded =
            |field| connection(0x2c, &[&[2, 0, 0, 0, 1, 1], &fields(field)[..], &[0, 0]].concat());
        assert_eq!(through_filter(&padded(sent), 1000).await, padded(read));
    }
    let mut random = Rng::with_seed(1);
    for _ in 0..rounds() {
        let (field, _) = cases[random.usize(..6)];
        let bytes = spoil(connection(4, &fields(field)), &mut random);
        let read = through_filter(&bytes, random.usize(1..50)).await;
        assert!(read.len() <= bytes.len());
        // The letters decode to as many symbols as they have replaced, so a second pass changes nothing.
        assert!(read.starts_with(&through_filter(&read, 1000).await), "{bytes:?}");
    }
}

#[test]
fn a_timeout_has_a_number_and_a_unit() {
    let parse = |text: &str| timeout::parse(text.as_bytes(), Format::Grpc);
    for text in ["2H", "120M", "7200S", "7200000m", "7200000000u", "7200000000000n"] {
        assert_eq!(parse(text), Ok(Some(Duration::from_secs(7200))));
    }
    for text in ["5", "S", "5s", "-1S", "1.5S", "é"] {
        assert!(parse(text).unwrap_err().message.contains("grpc-timeout"), "{text}");
    }
    assert_eq!(parse(""), Ok(None));
    assert_eq!(timeout::parse(b"0S", Format::Json), Ok(None));
    let mut random = Rng::with_seed(1);
    for _ in 0..rounds() {
        let _ = timeout::parse(&spoil(b"9999999999999999999H".into(), &mut random), Format::Grpc);
    }
}
