//! Writes a database from its first byte to its last.
//!
//! The first pages name the root and the size, so all nodes get their pages before any is encoded.

use std::sync::Arc;

use bytes::BufMut;
use prost::Message as _;

use super::{BRANCH, ELEMENT, FREE_LIST, HEAD, IS_BUCKET, LEAF, META, Meta};
use crate::api::KeyValue;

const PAGE_SIZE: usize = 4096;
/// A leaf ends with the entry that takes it to this size. With one page for each leaf, values of a little over half a
/// page would double the file, and etcd counts the file in its quota.
const LEAF_BYTES: usize = 8 * PAGE_SIZE;
/// The most children of a branch. Those of the bucket of keys fit into one page.
const MAX_CHILDREN: usize = 120;

pub struct Bucket {
    pub name: &'static str,
    /// Each key is there once.
    pub entries: Vec<(Vec<u8>, Value)>,
}

pub enum Value {
    Bytes(Vec<u8>),
    /// It is encoded only when its node is written.
    Version(Arc<KeyValue>),
}

impl Value {
    fn len(&self) -> usize {
        match self {
            Value::Bytes(bytes) => bytes.len(),
            Value::Version(version) => version.encoded_len(),
        }
    }
}

/// The first key and the page of a node.
type Child = (Vec<u8>, u64);

enum Node {
    Meta(Meta),
    EmptyFreeList,
    Branch(Vec<Child>),
    Leaf { entries: Vec<(Vec<u8>, Value)>, flags: u32 },
}

impl Node {
    fn pages(&self) -> usize {
        let body = match self {
            Node::Meta(_) => Meta::SIZE,
            Node::EmptyFreeList => 0,
            Node::Branch(children) => children.iter().map(|(key, _)| ELEMENT + key.len()).sum(),
            Node::Leaf { entries, .. } => entries.iter().map(size_in_leaf).sum(),
        };
        (HEAD + body).div_ceil(PAGE_SIZE)
    }

    fn encode(&self, page: u64, out: &mut Vec<u8>) {
        let pages = self.pages();
        let end = out.len() + pages * PAGE_SIZE;
        let (kind, count) = match self {
            Node::Meta(_) => (META, 0),
            Node::EmptyFreeList => (FREE_LIST, 0),
            Node::Branch(children) => (BRANCH, children.len()),
            Node::Leaf { entries, .. } => (LEAF, entries.len()),
        };
        out.put_u64_le(page);
        out.put_u16_le(kind);
        out.put_u16_le(count as u16);
        out.put_u32_le(pages as u32 - 1);
        match self {
            Node::Meta(meta) => out.extend(meta.encode()),
            Node::EmptyFreeList => {}
            Node::Branch(children) => encode_children(children, out),
            Node::Leaf { entries, flags } => encode_entries(entries, *flags, out),
        }
        out.resize(end, 0);
    }
}

fn size_in_leaf((key, value): &(Vec<u8>, Value)) -> usize {
    ELEMENT + key.len() + value.len()
}

fn encode_children(children: &[Child], out: &mut Vec<u8>) {
    let mut offset = children.len() * ELEMENT;
    for (key, page) in children {
        out.put_u32_le(offset as u32);
        out.put_u32_le(key.len() as u32);
        out.put_u64_le(*page);
        offset = offset - ELEMENT + key.len();
    }
    for (key, _) in children {
        out.extend_from_slice(key);
    }
}

fn encode_entries(entries: &[(Vec<u8>, Value)], flags: u32, out: &mut Vec<u8>) {
    let mut offset = entries.len() * ELEMENT;
    for (key, value) in entries {
        let value_length = value.len();
        for number in [flags, offset as u32, key.len() as u32, value_length as u32] {
            out.put_u32_le(number);
        }
        offset = offset - ELEMENT + key.len() + value_length;
    }
    for (key, value) in entries {
        out.extend_from_slice(key);
        match value {
            Value::Bytes(bytes) => out.extend_from_slice(bytes),
            Value::Version(version) => version.encode(out).expect("a vector grows"),
        }
    }
}

/// The nodes of the trees, in the order of their pages.
struct Layout {
    nodes: Vec<Node>,
    next_page: u64,
}

impl Layout {
    fn add(&mut self, node: Node) -> u64 {
        let page = self.next_page;
        self.next_page += node.pages() as u64;
        self.nodes.push(node);
        page
    }

    /// Adds the nodes of a tree, and returns the page of its root.
    fn add_tree(&mut self, mut entries: Vec<(Vec<u8>, Value)>, flags: u32) -> u64 {
        entries.sort_by(|(left, _), (right, _)| left.cmp(right));
        let mut rest = entries.into_iter();
        let mut level: Vec<Child> = Vec::new();
        while level.is_empty() || rest.len() > 0 {
            let mut entries = Vec::new();
            let mut bytes = HEAD;
            while bytes < LEAF_BYTES
                && let Some(entry) = rest.next()
            {
                bytes += size_in_leaf(&entry);
                entries.push(entry);
            }
            let first_key = entries.first().map(|(key, _)| key.clone()).unwrap_or_default();
            level.push((first_key, self.add(Node::Leaf { entries, flags })));
        }
        while level.len() > 1 {
            level = self.add_branches(level);
        }
        level[0].1
    }

    /// Adds the level above these nodes. It spreads them evenly, because bbolt panics at a branch with one child.
    fn add_branches(&mut self, children: Vec<Child>) -> Vec<Child> {
        let mut rest = children.into_iter();
        let mut branches = Vec::new();
        for branches_left in (1..=rest.len().div_ceil(MAX_CHILDREN)).rev() {
            let count = rest.len() / branches_left;
            let children: Vec<Child> = rest.by_ref().take(count).collect();
            branches.push((children[0].0.clone(), self.add(Node::Branch(children))));
        }
        branches
    }
}

/// A database that is being written. It frees each value once that is encoded.
pub struct Writer {
    nodes: std::vec::IntoIter<Node>,
    next_page: u64,
    pages: u64,
}

impl Writer {
    pub fn new(buckets: Vec<Bucket>) -> Self {
        let free_list = 2;
        let mut layout = Layout { nodes: Vec::new(), next_page: free_list };
        layout.add(Node::EmptyFreeList);
        let mut roots = Vec::new();
        for Bucket { name, entries } in buckets {
            let bucket = [layout.add_tree(entries, 0), 0].map(u64::to_le_bytes).concat();
            roots.push((name.into(), Value::Bytes(bucket)));
        }
        let root = layout.add_tree(roots, IS_BUCKET);
        let Layout { mut nodes, next_page: pages } = layout;
        let page_size = PAGE_SIZE as u32;
        let meta =
            |transaction| Node::Meta(Meta { page_size, root, free_list, pages, transaction });
        nodes.splice(0..0, [meta(0), meta(1)]);
        Writer { nodes: nodes.into_iter(), next_page: 0, pages }
    }

    pub fn remaining_bytes(&self) -> u64 {
        (self.pages - self.next_page) * PAGE_SIZE as u64
    }

    /// Returns the next bytes: at least so many, unless the database ends.
    pub fn next_bytes(&mut self, min_bytes: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        let first_page = self.next_page;
        while bytes.len() < min_bytes
            && let Some(node) = self.nodes.next()
        {
            node.encode(self.next_page, &mut bytes);
            self.next_page = first_page + (bytes.len() / PAGE_SIZE) as u64;
        }
        bytes
    }
}
