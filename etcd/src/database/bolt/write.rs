//! Writes a database from its first byte to its last, in bounded memory.
//!
//! The first pages name the root and the size. So the buckets are passed twice: first only to count their pages.

use std::io;

use bytes::BufMut;

use super::{BRANCH, ELEMENT, FREE_LIST, HEAD, IS_BUCKET, LEAF, META, Meta};

const PAGE_SIZE: usize = 4096;
/// A leaf ends with the entry that takes it to this size. With one page for each leaf, values of a little over half a
/// page would double the file, and etcd counts the file in its quota.
const LEAF_BYTES: usize = 8 * PAGE_SIZE;
/// The most children of a branch. Those of the bucket of keys fit into one page.
const MAX_CHILDREN: usize = 120;
const FREE_LIST_PAGE: u64 = 2;

pub struct Bucket<'a> {
    pub name: &'static str,
    /// In the order of their keys.
    pub entries: Box<dyn Iterator<Item = Entry<'a>> + 'a>,
}

pub type Entry<'a> = (Vec<u8>, Value<'a>);

/// It is encoded only when its node is written.
pub struct Value<'a> {
    pub length: usize,
    pub encode: Box<dyn FnOnce() -> Vec<u8> + 'a>,
}

impl From<Vec<u8>> for Value<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Value { length: bytes.len(), encode: Box::new(|| bytes) }
    }
}

/// The first key and the page of a node.
type Child = (Vec<u8>, u64);

enum Node<'a> {
    Meta(Meta),
    EmptyFreeList,
    Branch(Vec<Child>),
    Leaf { entries: Vec<Entry<'a>>, flags: u32 },
}

impl Node<'_> {
    fn pages(&self) -> usize {
        let body = match self {
            Node::Meta(_) => Meta::SIZE,
            Node::EmptyFreeList => 0,
            Node::Branch(children) => children.iter().map(|(key, _)| ELEMENT + key.len()).sum(),
            Node::Leaf { entries, .. } => entries.iter().map(size_in_leaf).sum(),
        };
        (HEAD + body).div_ceil(PAGE_SIZE)
    }

    fn encode(self, page: u64) -> Vec<u8> {
        let pages = self.pages();
        let mut out = Vec::with_capacity(pages * PAGE_SIZE);
        let (kind, count) = match &self {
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
            Node::Branch(children) => encode_children(&children, &mut out),
            Node::Leaf { entries, flags } => encode_entries(entries, flags, &mut out),
        }
        out.resize(pages * PAGE_SIZE, 0);
        out
    }
}

fn size_in_leaf((key, value): &Entry<'_>) -> usize {
    ELEMENT + key.len() + value.length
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

fn encode_entries(entries: Vec<Entry<'_>>, flags: u32, out: &mut Vec<u8>) {
    let mut offset = entries.len() * ELEMENT;
    for (key, value) in &entries {
        for number in [flags, offset as u32, key.len() as u32, value.length as u32] {
            out.put_u32_le(number);
        }
        offset = offset - ELEMENT + key.len() + value.length;
    }
    for (key, value) in entries {
        let bytes = (value.encode)();
        assert_eq!(bytes.len(), value.length, "a value has the length that it has announced");
        out.extend_from_slice(&key);
        out.extend_from_slice(&bytes);
    }
}

/// Gives each node its page, and passes both to `emit`.
struct Layout<F> {
    next_page: u64,
    emit: F,
}

impl<'a, F: FnMut(Node<'a>, u64) -> io::Result<()>> Layout<F> {
    fn add(&mut self, node: Node<'a>) -> io::Result<u64> {
        let page = self.next_page;
        self.next_page += node.pages() as u64;
        (self.emit)(node, page)?;
        Ok(page)
    }

    /// Adds all but the first two pages, and returns what those must say.
    fn add_buckets(&mut self, mut buckets: Vec<Bucket<'a>>) -> io::Result<Meta> {
        let free_list = self.add(Node::EmptyFreeList)?;
        buckets.sort_by_key(|bucket| bucket.name);
        let mut roots = Vec::new();
        for Bucket { name, entries } in buckets {
            let bucket = [self.add_tree(entries, 0)?, 0].map(u64::to_le_bytes).concat();
            roots.push((name.into(), bucket.into()));
        }
        let root = self.add_tree(roots.into_iter(), IS_BUCKET)?;
        let page_size = PAGE_SIZE as u32;
        Ok(Meta { page_size, root, free_list, pages: self.next_page, transaction: 0 })
    }

    /// Adds the nodes of a tree, and returns the page of its root.
    fn add_tree(&mut self, all: impl Iterator<Item = Entry<'a>>, flags: u32) -> io::Result<u64> {
        let mut rest = all.peekable();
        // The nodes of each level that have no parent yet, the leaves first.
        let mut orphans: Vec<Vec<Child>> = Vec::new();
        while orphans.is_empty() || rest.peek().is_some() {
            let mut entries = Vec::new();
            let mut bytes = HEAD;
            while bytes < LEAF_BYTES
                && let Some(entry) = rest.next()
            {
                bytes += size_in_leaf(&entry);
                entries.push(entry);
            }
            let first_key = entries.first().map(|(key, _)| key.clone()).unwrap_or_default();
            let leaf = (first_key, self.add(Node::Leaf { entries, flags })?);
            self.add_orphan(&mut orphans, 0, leaf)?;
        }
        let mut level = 0;
        while orphans[level].len() > 1 {
            let count = orphans[level].len();
            self.add_branch(
                &mut orphans,
                level,
                if count > MAX_CHILDREN { count / 2 } else { count },
            )?;
            level += usize::from(orphans[level].is_empty());
        }
        Ok(orphans[level][0].1)
    }

    /// A branch leaves two nodes for the next one, because bbolt panics at a branch with one child.
    fn add_orphan(
        &mut self,
        orphans: &mut Vec<Vec<Child>>,
        level: usize,
        node: Child,
    ) -> io::Result<()> {
        if orphans.len() == level {
            orphans.push(Vec::new());
        }
        orphans[level].push(node);
        if orphans[level].len() == MAX_CHILDREN + 2 {
            self.add_branch(orphans, level, MAX_CHILDREN)?;
        }
        Ok(())
    }

    fn add_branch(
        &mut self,
        orphans: &mut Vec<Vec<Child>>,
        level: usize,
        count: usize,
    ) -> io::Result<()> {
        let children: Vec<Child> = orphans[level].drain(..count).collect();
        let branch = (children[0].0.clone(), self.add(Node::Branch(children))?);
        self.add_orphan(orphans, level + 1, branch)
    }
}

/// Passes each node of a database to `emit`, with the number of bytes that follow it. `buckets` must return the same
/// each time.
pub fn write<'a>(
    buckets: impl Fn() -> Vec<Bucket<'a>>,
    mut emit: impl FnMut(Vec<u8>, u64) -> io::Result<()>,
) -> io::Result<()> {
    let meta = Layout { next_page: FREE_LIST_PAGE, emit: |_, _| Ok(()) }.add_buckets(buckets())?;
    let emit = |node: Node<'a>, page: u64| {
        let later_pages = meta.pages - page - node.pages() as u64;
        emit(node.encode(page), later_pages * PAGE_SIZE as u64)
    };
    let mut layout = Layout { next_page: 0, emit };
    for transaction in 0..FREE_LIST_PAGE {
        layout.add(Node::Meta(Meta { transaction, ..meta }))?;
    }
    layout.add_buckets(buckets()).map(drop)
}
