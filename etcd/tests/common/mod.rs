//! What the tests share. Each of them uses a part.
#![allow(dead_code)]

pub mod certificates;
pub mod cluster;
pub mod draw;
pub mod users;

use bytes::Bytes;
use synod_etcd::api::*;

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub fn put(key: &str, value: impl AsRef<[u8]>) -> PutRequest {
    PutRequest { key: bytes(key), value: value.as_ref().to_vec().into(), ..default() }
}

pub fn get(key: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), ..default() }
}

pub fn get_all() -> RangeRequest {
    RangeRequest { range_end: bytes("\0"), ..get("\0") }
}

pub fn delete_all() -> DeleteRangeRequest {
    DeleteRangeRequest { key: bytes("\0"), range_end: bytes("\0"), prev_kv: false }
}

pub fn all_from(start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { range_end: bytes("\0"), start_revision, ..default() }
}

pub fn create(request: WatchCreateRequest) -> WatchRequest {
    WatchRequest { create_request: Some(request), ..default() }
}

pub fn progress() -> WatchRequest {
    WatchRequest { progress_request: Some(Empty {}), ..default() }
}

pub fn revision(header: &Header) -> i64 {
    header.as_ref().unwrap().revision
}
