//! An interval tree: finds the spans that contain a key, without visiting the others.
//!
//! It is a treap, ordered by the start of each span. Each node knows the greatest end in its subtree, so a search skips
//! each subtree whose spans all end before the key. Random priorities keep it balanced, whatever spans clients choose.

use std::cmp::Ordering;
use std::hash::{BuildHasher, Hash, RandomState};

use bytes::Bytes;

use crate::store::span::Span;

/// A set of spans, each with an id of its own.
pub struct SpanIndex<Id> {
    root: Tree<Id>,
    hasher: RandomState,
}

type Tree<Id> = Option<Box<Node<Id>>>;

struct Node<Id> {
    start: Bytes,
    end: End,
    id: Id,
    /// No child has a higher one.
    priority: u64,
    /// The greatest `end` of this node and all below it.
    max_end: End,
    left: Tree<Id>,
    right: Tree<Id>,
}

/// The end of a span, in an order in which no end is the greatest.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Unbounded,
}

impl End {
    fn is_after(&self, key: &Bytes) -> bool {
        match self {
            End::Before(end) => key < end,
            End::Unbounded => true,
        }
    }
}

impl<Id> Default for SpanIndex<Id> {
    fn default() -> Self {
        SpanIndex { root: None, hasher: RandomState::new() }
    }
}

impl<Id: Copy + Ord + Hash> SpanIndex<Id> {
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// Adds a span. The id must not be in the index.
    pub fn insert(&mut self, span: &Span, id: Id) {
        let end = span.end.clone().map_or(End::Unbounded, End::Before);
        let node = Box::new(Node {
            start: span.start.clone(),
            max_end: end.clone(),
            end,
            id,
            priority: self.hasher.hash_one(id),
            left: None,
            right: None,
        });
        let (before, after) = split(self.root.take(), &span.start, id);
        self.root = merge(merge(before, Some(node)), after);
    }

    /// Removes the span with this id, if it is in the index.
    pub fn remove(&mut self, span: &Span, id: Id) {
        remove(&mut self.root, &span.start, id);
    }

    /// Adds the id of each span that contains the key to `found`. Returns the number of nodes that it has visited.
    pub fn find(&self, key: &Bytes, found: &mut Vec<Id>) -> usize {
        find(&self.root, key, found)
    }
}

impl<Id: Copy + Ord> Node<Id> {
    fn cmp_to(&self, start: &Bytes, id: Id) -> Ordering {
        (&self.start, self.id).cmp(&(start, id))
    }

    /// Restores `max_end` after a child has changed.
    fn update(&mut self) {
        let children = self.left.iter().chain(&self.right);
        let max_end = children.map(|child| &child.max_end).fold(&self.end, Ord::max);
        if *max_end != self.max_end {
            self.max_end = max_end.clone();
        }
    }
}

/// Divides a tree into the nodes before this start and id, and the others.
fn split<Id: Copy + Ord>(tree: Tree<Id>, start: &Bytes, id: Id) -> (Tree<Id>, Tree<Id>) {
    let Some(mut node) = tree else { return (None, None) };
    if node.cmp_to(start, id).is_lt() {
        let (before, after) = split(node.right.take(), start, id);
        node.right = before;
        node.update();
        (Some(node), after)
    } else {
        let (before, after) = split(node.left.take(), start, id);
        node.left = after;
        node.update();
        (before, Some(node))
    }
}

/// Joins two trees. All nodes of the first must be before those of the second.
fn merge<Id: Copy + Ord>(before: Tree<Id>, after: Tree<Id>) -> Tree<Id> {
    match (before, after) {
        (None, tree) | (tree, None) => tree,
        (Some(mut before), Some(after)) if before.priority > after.priority => {
            before.right = merge(before.right.take(), Some(after));
            before.update();
            Some(before)
        }
        (Some(before), Some(mut after)) => {
            after.left = merge(Some(before), after.left.take());
            after.update();
            Some(after)
        }
    }
}

fn remove<Id: Copy + Ord>(tree: &mut Tree<Id>, start: &Bytes, id: Id) {
    let Some(node) = tree else { return };
    match node.cmp_to(start, id) {
        Ordering::Less => remove(&mut node.right, start, id),
        Ordering::Greater => remove(&mut node.left, start, id),
        Ordering::Equal => {
            *tree = merge(node.left.take(), node.right.take());
            return;
        }
    }
    node.update();
}

fn find<Id: Copy>(tree: &Tree<Id>, key: &Bytes, found: &mut Vec<Id>) -> usize {
    let Some(node) = tree else { return 0 };
    if !node.max_end.is_after(key) {
        return 1;
    }
    let mut visited = 1 + find(&node.left, key, found);
    if node.start <= key {
        if node.end.is_after(key) {
            found.push(node.id);
        }
        visited += find(&node.right, key, found);
    }
    visited
}
