//! An ordered map whose clones share memory: a copy-on-write B+ tree, which copies a node only if a
//! clone still shares it. A clone costs nothing, and a change allocates only when a page grows.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::{Deserialize, Deserializer};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_bytes::Bytes;
use smallvec::SmallVec;

use super::sorted_page::{SortedPage, common_prefix};

/// A node is split once it has more keys than this.
const KEYS: usize = if cfg!(test) { 8 } else { 128 };
/// A node is also split once it has more bytes than this, unless it has too few keys.
const BYTES: usize = 16 * 1024;

/// A map from bytes to bytes.
#[derive(Clone, Debug, Default)]
pub struct SharedMap {
    root: Arc<Node>,
}

/// A number of entries, and the total size of their keys and values. In a difference, the numbers wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    pub len: u64,
    pub bytes: u64,
}

impl Size {
    fn of((key, value): (&[u8], &[u8])) -> Self {
        Size { len: 1, bytes: (key.len() + value.len()) as u64 }
    }

    fn plus(self, other: Size) -> Self {
        Size { len: self.len.wrapping_add(other.len), bytes: self.bytes.wrapping_add(other.bytes) }
    }

    fn minus(self, other: Size) -> Self {
        Size { len: self.len.wrapping_sub(other.len), bytes: self.bytes.wrapping_sub(other.bytes) }
    }
}

#[derive(Clone, Debug, Default)]
struct Node {
    /// The entries of a leaf. In other nodes, the lower bound of each child except the first.
    page: SortedPage,
    /// Invariant: each child has at least one entry below it.
    children: Vec<Arc<Node>>,
    /// Invariant: this is the size of all entries below this node.
    size: Size,
}

impl Node {
    /// The index of the child that has this key, or would have it.
    #[inline]
    fn child_for(&self, key: &[u8]) -> usize {
        self.page.find(key).map_or_else(|place| place, |place| place + 1)
    }

    /// The size of the first entries, whose keys meet a condition that no later key meets.
    fn size_while(&self, is_early: &dyn Fn(&[u8]) -> bool) -> Size {
        let early = self.page.entries().take_while(|(key, _)| is_early(key));
        if self.children.is_empty() {
            return early.map(Size::of).fold(Size::default(), Size::plus);
        }
        let (whole, rest) = self.children.split_at(early.count());
        let part = rest.first().map(|child| child.size_while(is_early)).unwrap_or_default();
        whole.iter().map(|child| child.size).fold(part, Size::plus)
    }

    /// Calls `change` with the leaf for this key; it also returns what it has added.
    #[inline]
    fn change<T>(&mut self, key: &[u8], change: impl FnOnce(&mut SortedPage) -> (T, Size)) -> T {
        let (mut node, mut way) = (&mut *self, SmallVec::<usize, 8>::new());
        let (result, added) = loop {
            let place = if node.children.is_empty() { 0 } else { node.child_for(key) };
            let Some(child) = node.children.get_mut(place) else { break change(&mut node.page) };
            way.push(place);
            node = Arc::make_mut(child);
        };
        // A value of the same length changes nothing else.
        if added != Size::default() {
            self.mend(&way, added);
        }
        result
    }

    /// Adds to the sizes on the way to a leaf. Splits the nodes there that have become too large, and removes those that
    /// have become empty.
    fn mend(&mut self, way: &[usize], added: Size) {
        self.size = self.size.plus(added);
        let Some((&place, rest)) = way.split_first() else { return };
        let Some(child) = self.children.get_mut(place).map(Arc::make_mut) else { return };
        child.mend(rest, added);
        if child.is_too_large() {
            self.split_child(place);
        } else if child.page.len() == 0 && child.children.is_empty() {
            self.children.remove(place);
            if self.page.len() > 0 {
                self.page.remove(place.saturating_sub(1));
            }
        }
    }

    #[inline]
    fn is_too_large(&self) -> bool {
        let fewest = if self.children.is_empty() { 2 } else { 7 };
        self.page.len() > KEYS || self.page.bytes() > BYTES && self.page.len() >= fewest
    }

    fn split_child(&mut self, place: usize) {
        let Some(child) = self.children.get_mut(place).map(Arc::make_mut) else { return };
        let middle = child.page.len() / 2;
        let mut later = Node { page: child.page.split_off(middle), ..Node::default() };
        let (last, bound) = (child.page.entry(middle - 1).0, later.page.entry(0).0);
        if child.children.is_empty() {
            let shortest = bound.get(..=common_prefix(last, bound)).unwrap_or(bound);
            self.page.insert(place, shortest, &[]);
        } else {
            self.page.insert(place, bound, &[]);
            later.page.remove(0);
            later.children = child.children.split_off(middle + 1);
        }
        later.size = later.size_while(&|_| true);
        child.size = child.size.minus(later.size);
        self.children.insert(place + 1, Arc::new(later));
    }
}

impl SharedMap {
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let mut node = &self.root;
        while !node.children.is_empty() {
            node = node.children.get(node.child_for(key))?;
        }
        Some(node.page.entry(node.page.find(key).ok()?).1)
    }

    /// Sets the value of a key. Returns the result of calling `look` on the previous value.
    pub fn insert<T>(
        &mut self,
        key: &[u8],
        value: &[u8],
        look: impl FnOnce(Option<&[u8]>) -> T,
    ) -> T {
        let root = Arc::make_mut(&mut self.root);
        let new = Size::of((key, value));
        let seen = root.change(key, |page| match page.find(key) {
            Ok(place) => {
                let before = page.entry(place);
                let result = (look(Some(before.1)), new.minus(Size::of(before)));
                page.replace(place, key, value);
                result
            }
            Err(place) => {
                page.insert(place, key, value);
                (look(None), new)
            }
        });
        if root.is_too_large() {
            let old = std::mem::take(root);
            (root.size, root.children) = (old.size, vec![Arc::new(old)]);
            root.split_child(0);
        }
        seen
    }

    pub fn remove(&mut self, key: &[u8]) {
        // If the key is absent, no node is copied.
        let Some(value) = self.get(key) else { return };
        let added = Size::default().minus(Size::of((key, value)));
        let remove =
            |page: &mut SortedPage| (page.find(key).map(|place| page.remove(place)), added);
        let _ = Arc::make_mut(&mut self.root).change(key, remove);
        while let [only] = &self.root.children[..] {
            self.root = Arc::clone(only);
        }
    }

    pub fn size(&self) -> Size {
        self.root.size
    }

    /// The size of the entries whose keys have this prefix. It takes logarithmic time.
    pub fn size_of(&self, prefix: &[u8]) -> Size {
        let end = self.root.size_while(&|key| key < prefix || key.starts_with(prefix));
        end.minus(self.root.size_while(&|key| key < prefix))
    }

    pub fn bytes(&self) -> u64 {
        self.size().bytes
    }

    pub fn len(&self) -> usize {
        self.size().len as usize
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.from(&[])
    }

    /// The entries from this key on, in the order of their keys.
    pub fn from<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let mut unvisited = vec![&self.root];
        let leaves = std::iter::from_fn(move || {
            let mut node = unvisited.pop()?;
            while !node.children.is_empty() {
                unvisited.extend(node.children.iter().skip(node.child_for(key)).rev());
                node = unvisited.pop()?;
            }
            Some(&node.page)
        });
        leaves.flat_map(|page| page.entries().skip(page.find(key).unwrap_or_else(|place| place)))
    }
}

impl PartialEq for SharedMap {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for SharedMap {}

/// A shared map has the same encoding as an ordinary map, whatever the shape of its tree.
impl Serialize for SharedMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.iter()
            .try_for_each(|(key, value)| map.serialize_entry(Bytes::new(key), Bytes::new(value)))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for SharedMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map = SharedMap::default();
        for (key, value) in BTreeMap::<&[u8], &[u8]>::deserialize(deserializer)? {
            map.insert(key, value, |_| ());
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{encode, restore};

    /// Keys that are prefixes of each other, end in zeros, or differ only after a long common part.
    fn keys() -> impl Strategy<Value = Vec<u8>> {
        let parts: &[&[u8]] = &[b"\0", b"a", b"\xff", b"nine byte", &[7; 3000]];
        prop::collection::vec(prop::sample::select(parts), 0..5).prop_map(|parts| parts.concat())
    }

    fn is_sound(node: &Node) -> bool {
        let is_used = |child: &Arc<Node>| child.page.len() + child.children.len() > 0;
        node.page.len() <= KEYS && node.children.iter().all(|it| is_used(it) && is_sound(it))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(60))]

        /// A shared map behaves like an ordinary map, and no clone sees the changes of another
        /// clone.
        #[test]
        fn a_shared_map_is_a_map(
            steps in prop::collection::vec((keys(), prop::option::weighted(0.7, 0..4_usize)), 1..2_000),
            copied in any::<prop::sample::Index>(),
            from in keys(),
        ) {
            let (mut tree, mut map, mut copies) = (SharedMap::default(), BTreeMap::new(), Vec::new());
            for (number, (key, length)) in steps.iter().enumerate() {
                if number == copied.index(steps.len()) {
                    copies.push((tree.clone(), map.clone()));
                }
                if let Some(length) = length {
                    let value = vec![number as u8; length.pow(8)];
                    let before = tree.insert(key, &value, |before| before.map(<[u8]>::to_vec));
                    prop_assert!(before == map.insert(key.clone(), value));
                } else {
                    prop_assert!(tree.get(key) == map.remove(key).as_deref());
                    tree.remove(key);
                }
            }
            for (mut tree, map) in copies.into_iter().chain([(tree, map)]) {
                let bytes = map.iter().map(|(key, value)| (key.len() + value.len()) as u64);
                prop_assert_eq!((tree.len(), tree.bytes()), (map.len(), bytes.sum()));
                let within = tree.iter().filter(|(key, _)| key.starts_with(&from)).map(Size::of);
                prop_assert_eq!(tree.size_of(&from), within.fold(Size::default(), Size::plus));
                prop_assert!(is_sound(&tree.root));
                prop_assert!(tree.from(&from).eq(map.range(from.clone()..).map(|it| (&it.0[..], &it.1[..]))));
                let written = encode(&tree);
                prop_assert!(written == encode(&map) && restore(&written) == Ok(tree.clone()));
                steps.iter().for_each(|(key, _)| tree.remove(key));
                prop_assert_eq!((tree.len(), tree.root.page.len(), tree.root.children.len()), (0, 0, 0));
            }
        }
    }
}
