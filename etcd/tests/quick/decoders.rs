//! Feeds each decoder with valid input that is changed at random. `SYNOD_FUZZ` sets the number of inputs.

use std::fmt::Debug;

use fastrand::Rng;
use prost::Message as _;
use synod::StateMachine;
use synod_etcd::api::framing::{Decoder, Format};
use synod_etcd::api::*;
use synod_etcd::http::authority::Lenient;
use synod_etcd::store::watcher::Watcher;
use synod_etcd::store::{Command, Store};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::common::{draw::Draw, *};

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
    while !bytes.is_empty() {
        decoder.buffer.extend_from_slice(bytes.split_off(..random.usize(1..=bytes.len())).unwrap());
        while let Some(message) = decoder.take()? {
            all.push(message);
        }
    }
    Ok(all)
}

/// Returns what the changed bytes have become.
fn fuzz<M: Message + Debug + PartialEq + Clone>(message: M, random: &mut Rng) -> Vec<M> {
    let format = if random.bool() { Format::Grpc } else { Format::Json };
    let mut bytes = format.encode(&message);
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
        for txn in
            fuzz(draw.txn(2), &mut draw.random).into_iter().filter(|it| check::txn(it, 128).is_ok())
        {
            store.apply(&Command { txn: Some(txn), ..default() }.encode_to_vec());
            taken += 1;
        }
        for request in
            fuzz(create(draw.watch()), &mut draw.random).iter().flat_map(|it| &it.create_request)
        {
            Watcher::new(request, &store.keys).step(&store.keys, 1000);
        }
        store.apply(&spoil(draw.command().encode_to_vec(), &mut draw.random));
        draw.revision = store.keys.revision;
        if round % 20 == 19 {
            let snapshot = std::mem::take(&mut store).snapshot();
            assert!(Store::restore(&snapshot[..draw.random.usize(..snapshot.len())]).is_err());
            let _ = Store::restore(&spoil(snapshot, &mut draw.random));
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
        r#"{"key":"YQ==","range_end":"YT4/Pg==","limit":"2","sort_order":"DESCEND"}"#,
        "\u{feff} {\"key\": \"YQ\\n\", \"rangeEnd\": \"YT4_Pg\", \"limit\": 2,\r\n \"sortOrder\": 2, \"new\": [\"}\"], \"revision\": null}\r\n",
    ] {
        assert_eq!(read(text), Ok(vec![expected.clone()]));
    }
    assert_eq!(read(r#"{"key":"a b"}"#).unwrap_err().message, "key: expected base64");
    assert!(read("\u{fffd}{}").unwrap_err().message.contains("UTF-8"));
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

#[tokio::test]
async fn only_an_authority_that_begins_with_a_hash_is_renamed() {
    let stream = |name: u8, value: &[u8]| {
        // The path has what looks like such a field.
        let fields = [&[0x83, 0x86, 0x44, 3, 0x41, 1, b'#', name], value].concat();
        let frame =
            |kind: u8| [&[0, 0, fields.len() as u8, kind, 4, 0, 0, 0, 1], &fields[..]].concat();
        [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(1), frame(1)].concat()
    };
    for part in [1, 7, 1000] {
        for (value, name) in
            [(&b"\x02#i"[..], 0x7a), (b"\x83\xff\xa3\x7f", 0x7a), (b"\x04host", 0x41)]
        {
            assert_eq!(through_filter(&stream(0x41, value), part).await, stream(name, value));
        }
    }
    let mut random = Rng::with_seed(1);
    for _ in 0..rounds() {
        let bytes = spoil(stream(0x41, b"\x02#i"), &mut random);
        let read = through_filter(&bytes, random.usize(1..50)).await;
        assert!(
            read.len() <= bytes.len()
                && bytes.iter().zip(read).all(|(a, b)| *a == b || (*a, b) == (0x41, 0x7a))
        );
    }
}
