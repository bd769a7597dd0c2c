//! Reads the buckets of a database that may be damaged. Its time and memory are bounded by the size of the file.

use std::io::{Read, Seek, SeekFrom};

use bytes::{Buf, Bytes};

use super::{BRANCH, BUCKET, ELEMENT, HEAD, IS_BUCKET, LEAF, MAGIC, Meta};
use crate::database::LoadError::{self, Damaged};

type Result<T> = std::result::Result<T, LoadError>;

/// Returns true if these first bytes of a file are those of a database.
pub fn starts_like_database(bytes: &[u8]) -> bool {
    bytes.get(HEAD..HEAD + 4) == Some(&MAGIC.to_le_bytes())
}

pub struct Reader<F> {
    file: F,
    meta: Meta,
}

/// An entry of a leaf.
struct Entry<'a> {
    flags: u32,
    key: &'a [u8],
    value: &'a [u8],
}

impl<F: Read + Seek> Reader<F> {
    /// Opens the database in the first `length` bytes of the file.
    pub fn open(mut file: F, length: u64) -> Result<Self> {
        // A snapshot has two valid ones: unlike the file of a running etcd, it cannot have been torn by a crash.
        let first = read_meta(&mut file, 0, length)?;
        let second = read_meta(&mut file, first.page_size.into(), length)?;
        let meta = if second.transaction > first.transaction { second } else { first };
        if meta.page_size < 512 || meta.pages > length / u64::from(meta.page_size) {
            return Err(Damaged("it is shorter than it says"));
        }
        Ok(Reader { file, meta })
    }

    /// Calls the function with each key and value of a bucket, in the order of the keys. Returns false if there is no
    /// such bucket.
    pub fn read_bucket(
        &mut self,
        name: &str,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
    ) -> Result<bool> {
        let mut bucket = None;
        let mut pages_left = self.meta.pages;
        let root = self.read_node(self.meta.root, &mut pages_left)?;
        self.walk(root, pages_left, |entry| {
            if entry.flags & IS_BUCKET != 0 && entry.key == name.as_bytes() {
                bucket = Some(Bytes::copy_from_slice(entry.value));
            }
            Ok(())
        })?;
        let Some(bucket) = bucket else { return Ok(false) };
        if bucket.len() < BUCKET {
            return Err(Damaged("a bucket is cut short"));
        }
        let root = match bucket.clone().get_u64_le() {
            0 => bucket[BUCKET..].to_vec(),
            page => self.read_node(page, &mut pages_left)?,
        };
        self.walk(root, pages_left, |entry| match entry.flags {
            0 => visit(entry.key, entry.value),
            _ => Err(Damaged("a bucket is inside another")),
        })?;
        Ok(true)
    }

    /// Visits the entries of the tree with this root. It reads at most so many pages, so it ends even in a cycle.
    fn walk(
        &mut self,
        root: Vec<u8>,
        mut pages_left: u64,
        mut visit: impl FnMut(Entry<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut node = root;
        let mut unread_pages = Vec::new();
        let mut last_key = Vec::new();
        loop {
            let (kind, count) = parse_head(&node).ok_or(Damaged("a node is cut short"))?;
            let elements = (0..count).map(|index| &node[HEAD + index * ELEMENT..]);
            match kind {
                BRANCH => unread_pages.extend(elements.rev().map(|it| (&it[8..]).get_u64_le())),
                LEAF => {
                    // Overlapping entries could stand for far more bytes than the file has.
                    let mut bytes_left = node.len();
                    for element in elements {
                        let entry = parse_entry(element).ok_or(Damaged("an entry is cut short"))?;
                        bytes_left = bytes_left
                            .checked_sub(entry.key.len() + entry.value.len())
                            .ok_or(Damaged("entries overlap"))?;
                        if entry.key <= &last_key[..] {
                            return Err(Damaged("its keys are out of order"));
                        }
                        entry.key.clone_into(&mut last_key);
                        visit(entry)?;
                    }
                }
                _ => return Err(Damaged("a tree leads to a page of another kind")),
            }
            let Some(page) = unread_pages.pop() else { return Ok(()) };
            node = self.read_node(page, &mut pages_left)?;
        }
    }

    fn read_node(&mut self, page: u64, pages_left: &mut u64) -> Result<Vec<u8>> {
        let outside = Damaged("a tree leads outside the file");
        if page >= self.meta.pages {
            return Err(outside);
        }
        let page_size = u64::from(self.meta.page_size);
        let mut node = vec![0; page_size as usize];
        self.file.seek(SeekFrom::Start(page * page_size))?;
        self.file.read_exact(&mut node)?;
        let further_pages = u64::from((&node[12..]).get_u32_le());
        if (&node[..]).get_u64_le() != page {
            return Err(Damaged("a page has another number than its place"));
        } else if further_pages >= self.meta.pages - page {
            return Err(outside);
        }
        *pages_left =
            pages_left.checked_sub(1 + further_pages).ok_or(Damaged("a tree has a cycle"))?;
        (&mut self.file).take(further_pages * page_size).read_to_end(&mut node)?;
        Ok(node)
    }
}

fn read_meta(file: &mut (impl Read + Seek), at: u64, length: u64) -> Result<Meta> {
    if at + (HEAD + Meta::SIZE) as u64 > length {
        return Err(Damaged("it is cut short"));
    }
    let mut bytes = [0; Meta::SIZE];
    file.seek(SeekFrom::Start(at + HEAD as u64))?;
    file.read_exact(&mut bytes)?;
    Meta::decode(&bytes).ok_or(Damaged("its first pages are not valid"))
}

/// Returns the kind of a node and the number of its elements, if it has room for them.
fn parse_head(node: &[u8]) -> Option<(u16, usize)> {
    let mut fields = node.get(8..HEAD)?;
    let kind = fields.get_u16_le();
    let count = usize::from(fields.get_u16_le());
    (HEAD + count * ELEMENT <= node.len()).then_some((kind, count))
}

/// Parses the element at the start of these bytes, which reach to the end of its leaf.
fn parse_entry(element: &[u8]) -> Option<Entry<'_>> {
    let mut fields = element;
    let [flags, offset, key_length, value_length] = std::array::from_fn(|_| fields.get_u32_le());
    let (key, rest) = element.get(offset as usize..)?.split_at_checked(key_length as usize)?;
    Some(Entry { flags, key, value: rest.get(..value_length as usize)? })
}
