//! The file format of bbolt, etcd's database: named buckets, each a B+ tree of keys and values.
//!
//! A backup must be written as a stream, and read as input that may be damaged. Both are simple, because nothing is
//! ever changed in place.
//!
//! The file consists of pages. A node of a tree takes one page or several in a row. Numbers are little-endian.
//!
//! ```text
//! node    = page: u64, kind: u16, count: u16, further pages: u32, count × element, the elements' keys and values
//! element = in a branch: offset: u32, key's length: u32, child's page: u64
//!           in a leaf:   flags: u32, offset: u32, key's length: u32, value's length: u32
//! bucket  = root's page: u64, sequence: u64, and a leaf if that page is 0
//! ```
//!
//! An offset counts from its element. Pages 0 and 1 each have a [`Meta`], and the newer one is valid. It leads to a tree
//! whose values are the buckets.

mod read;
mod write;

use bytes::{Buf, BufMut};

pub use self::read::{Reader, starts_like_database};
pub use self::write::{Bucket, Entry, Value, write};
use crate::store::fnv_1a;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// The sizes of a node's head, of an element and of a bucket, in bytes.
const HEAD: usize = 16;
const ELEMENT: usize = 16;
const BUCKET: usize = 16;

/// The kinds of nodes.
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;

/// The flag of an element whose value is a bucket.
const IS_BUCKET: u32 = 0x01;

#[derive(Clone, Copy, Debug)]
struct Meta {
    page_size: u32,
    /// The pages of the tree of buckets and of the list of free pages.
    root: u64,
    free_list: u64,
    /// The number of pages in use.
    pages: u64,
    transaction: u64,
}

impl Meta {
    const SIZE: usize = 64;

    fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for number in [MAGIC, VERSION, self.page_size, 0] {
            bytes.put_u32_le(number);
        }
        for number in [self.root, 0, self.free_list, self.pages, self.transaction] {
            bytes.put_u64_le(number);
        }
        bytes.put_u64_le(fnv_1a(&bytes));
        bytes
    }

    fn decode(bytes: &[u8; Meta::SIZE]) -> Option<Self> {
        let mut rest = &bytes[..];
        let [magic, version, page_size, _flags] = std::array::from_fn(|_| rest.get_u32_le());
        let [root, _sequence, free_list, pages, transaction, checksum] =
            std::array::from_fn(|_| rest.get_u64_le());
        let is_valid =
            magic == MAGIC && version == VERSION && checksum == fnv_1a(&bytes[..Meta::SIZE - 8]);
        is_valid.then_some(Meta { page_size, root, free_list, pages, transaction })
    }
}
