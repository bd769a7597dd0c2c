//! What a response waits for, and when its reader is closed. The clock is virtual.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use synod_etcd::api::*;
use synod_etcd::front::response_memory::{Reservation, ResponseMemory};
use synod_etcd::front::workers::{Lane, Workers};
use synod_etcd::http::delivery::{MeteredSocket, Recipient, deliver};
use synod_etcd::store::Store;
use synod_etcd::store::budget::Budget;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::{advance, sleep, timeout};

use crate::common::*;
use crate::store::Log;

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn is_ready(future: impl Future) -> bool {
    pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

fn reserved(memory: &Arc<ResponseMemory>, bytes: usize) -> Reservation {
    let mut reservation = memory.reservation();
    assert!(reservation.try_reserve(bytes));
    reservation
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_only_for_reads_of_its_own_cost() {
    let mut log = Log::default();
    log.fill(2500, 0);
    log.write(put("value", vec![0; 20_000]));
    let store = Arc::new(log.store);
    let workers = Workers::default();
    let memory = Arc::new(ResponseMemory::new(8 * MIB));
    let _unread_lists = [4 * MIB, 4 * MIB, 8 * MIB].map(|bytes| reserved(&memory, bytes));
    let read = async |txn: TxnRequest| {
        let job = move |store: &Store, budget: &mut Budget| {
            Ok((store.read(&txn, budget)?, thread::current().id()))
        };
        let view = || ready(Ok(Arc::clone(&store)));
        let mut reservation = memory.reservation();
        let built = workers.build(Arc::clone(&store), view, &mut reservation, usize::MAX, job);
        timeout(SECOND, built).await.ok().map(|built| built.unwrap().1)
    };
    let page = RangeRequest { limit: 10, ..get_all() };
    let pages = TxnRequest { success: vec![page.clone().into(); 9], ..default() };
    let here = thread::current().id();

    let lists = (workers.long.enter().await, workers.long.enter().await);
    assert_ne!(read(TxnRequest::of(page)).await.unwrap(), here);
    assert_eq!(read(pages.clone()).await, None);
    let short_job = workers.short.enter().await;
    assert_eq!(read(TxnRequest::of(get("value"))).await, Some(here));
    drop((lists, short_job));
    assert_ne!(read(pages).await.unwrap(), here);
}

#[tokio::test]
async fn a_read_that_waits_for_memory_holds_no_view_and_keeps_its_turn() {
    let memory = Arc::new(ResponseMemory::new(8 * MIB));
    let unread = reserved(&memory, 8 * MIB);
    let workers = Workers::default();
    let first_view = Arc::new(Store::default());
    let is_held = Arc::downgrade(&first_view);
    let mut grown = Store::default();
    grown.keys.size = 100_000;
    let grown = Arc::new(grown);
    let job =
        |store: &Store, budget: &mut Budget| budget.spend_bytes(5 * MIB + store.keys.size as usize);
    let mut reservation = memory.reservation();
    let next_view = || ready(Ok(Arc::clone(&grown)));
    let mut read = pin!(workers.build(first_view, next_view, &mut reservation, usize::MAX, job));
    assert!(!is_ready(&mut read) && is_held.upgrade().is_none());

    let mut later = memory.reservation();
    let mut later = pin!(later.reserve(8 * MIB));
    assert!(!is_ready(&mut later));
    drop(unread);
    assert!(is_ready(&mut read));
}

/// Begins to send a response of 4 MiB in 100 pieces, and returns the body of its call.
fn send(memory: &Arc<ResponseMemory>, recipient: &Arc<Recipient>) -> mpsc::Receiver<Bytes> {
    let grant = reserved(memory, 4 * MIB).take_grant().unwrap();
    let (sender, body) = mpsc::channel(1);
    let encoding = Box::new(std::iter::repeat_n(vec![0], 100));
    tokio::spawn(deliver(encoding, grant, sender, Arc::clone(recipient), Lane::new(1)));
    body
}

fn wait_for_memory(memory: &Arc<ResponseMemory>) -> tokio::task::JoinHandle<()> {
    let mut reservation = memory.reservation();
    tokio::spawn(async move { reservation.reserve(4 * MIB).await })
}

fn is_closed(recipient: &Recipient) -> bool {
    is_ready(recipient.must_close.notified())
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_gets_all_while_others_wait() {
    let memory = Arc::new(ResponseMemory::new(4 * MIB));
    let recipient = Arc::default();
    let mut body = send(&memory, &recipient);
    let waiter = wait_for_memory(&memory);
    for _ in 0..100 {
        sleep(4 * SECOND).await;
        assert!(!waiter.is_finished());
        body.recv().await.unwrap();
    }
    waiter.await.unwrap();
    assert!(!is_closed(&recipient));
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_takes_bytes_but_no_whole_piece_is_not_closed() {
    let memory = Arc::new(ResponseMemory::new(4 * MIB));
    let recipient = Arc::default();
    let _body = send(&memory, &recipient);
    let _waiter = wait_for_memory(&memory);
    let mut socket = MeteredSocket::new(Vec::new(), Arc::clone(&recipient));
    for _ in 0..10 {
        sleep(4 * SECOND).await;
        socket.write_all(b"a frame").await.unwrap();
    }
    assert!(!is_closed(&recipient));
    sleep(6 * SECOND).await;
    assert!(is_closed(&recipient));
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_takes_nothing_is_closed_once_others_wait() {
    let memory = Arc::new(ResponseMemory::new(4 * MIB));
    let recipient = Arc::default();
    let body = send(&memory, &recipient);
    sleep(100 * SECOND).await;
    assert!(!is_closed(&recipient));
    let waiter = wait_for_memory(&memory);
    sleep(SECOND).await;
    assert!(is_closed(&recipient) && !waiter.is_finished());
    drop(body);
    waiter.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stall_of_the_member_is_not_blamed_on_a_reader() {
    let memory = Arc::new(ResponseMemory::new(4 * MIB));
    let recipient = Arc::default();
    let _body = send(&memory, &recipient);
    let _waiter = wait_for_memory(&memory);
    sleep(SECOND).await;
    advance(600 * SECOND).await;
    sleep(SECOND).await;
    assert!(!is_closed(&recipient));
    sleep(4 * SECOND).await;
    assert!(is_closed(&recipient));
}

#[tokio::test(start_paused = true)]
async fn a_response_may_stand_still_for_a_minute_while_its_connection_takes_others() {
    let memory = Arc::new(ResponseMemory::new(8 * MIB));
    let recipient = Arc::default();
    let _unread = send(&memory, &recipient);
    let mut body = send(&memory, &recipient);
    let _waiter = wait_for_memory(&memory);
    let mut seconds = 0;
    while !is_closed(&recipient) {
        sleep(SECOND).await;
        body.recv().await.unwrap();
        seconds += 1;
    }
    assert!((60..=61).contains(&seconds), "{seconds}");
}

#[tokio::test(start_paused = true)]
async fn a_huge_response_is_encoded_by_workers_and_its_reader_is_not_blamed_for_them() {
    let memory = Arc::new(ResponseMemory::new(8 * MIB));
    let grant = reserved(&memory, 8 * MIB).take_grant().unwrap();
    let mut waiter = memory.reservation();
    tokio::spawn(async move { waiter.reserve(8 * MIB).await });
    let serving = thread::current().id();
    let encoding = (0..20).map(move |_| vec![u8::from(thread::current().id() != serving)]);
    let encoders = Lane::new(1);
    let other_job = encoders.enter().await;
    let recipient = Arc::default();
    let (sender, mut body) = mpsc::channel(1);
    tokio::spawn(deliver(Box::new(encoding), grant, sender, Arc::clone(&recipient), encoders));
    sleep(100 * SECOND).await;
    assert!(!is_closed(&recipient));
    drop(other_job);
    let mut pieces = Vec::new();
    while let Some(piece) = body.recv().await {
        pieces.extend_from_slice(&piece);
    }
    assert_eq!(pieces, [1; 20]);
}
